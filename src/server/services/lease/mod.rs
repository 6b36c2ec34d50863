//! The `Lease` service: leases with a time to live (TTL), whose attached keys are deleted when they expire.

pub mod operations;

use std::sync::Arc;

use meshstore_api::{
    model::{
        mesh::{Page, PageRequest},
        policy::Surface,
    },
    proto::v1,
};
use meshstore_core::{View, epoch};
use meshstore_domain::{lease, lease_keys, presence::last_presence};
use meshstore_node::Node;
use tonic::Response;

use super::handlers::{self, RpcResult};
use crate::middleware::{call::Call, request::Request};

/// The `Lease` service.
pub(super) struct Lease {
    node: Arc<Node>,
}

impl Lease {
    pub(super) fn new(node: Arc<Node>) -> Self {
        Self { node }
    }
}

impl handlers::Lease for Lease {
    async fn grant(self: Arc<Self>, request: Request<v1::GrantLeaseRequest>) -> RpcResult<v1::GrantLeaseResponse> {
        let (call, v1::GrantLeaseRequest { attempt, ttl_ms, id }) = Call::open(request).await?;
        let id = Some(id).filter(|id| *id > 0);
        let random = || self.node.id_parts().1;
        let (revision, id) = operations::grant(self.node.as_ref(), call.caller(attempt)?, id, random, ttl_ms).await?;
        Ok(Response::new(v1::GrantLeaseResponse { revision, leader_id: self.node.id(), id }))
    }

    async fn keep_alive(self: Arc<Self>, request: Request<v1::KeepAliveRequest>) -> RpcResult<v1::KeepAliveResponse> {
        let (call, v1::KeepAliveRequest { ids }) = Call::open(request).await?;
        let (revision, renewal) = operations::keep_alive(self.node.as_ref(), call.caller(None)?, &ids).await?;
        let restored_at_revision = self.node.last_change(&[epoch::SCOPE]);
        Ok(Response::new(v1::KeepAliveResponse {
            revision,
            leader_id: self.node.id(),
            restored_at_revision,
            ..renewal.into()
        }))
    }

    async fn revoke(self: Arc<Self>, request: Request<v1::RevokeLeaseRequest>) -> RpcResult<v1::WriteResponse> {
        let (call, v1::RevokeLeaseRequest { attempt, id }) = Call::open(request).await?;
        call.change(&self.node, attempt, |view| last_presence::revoke(view, id)).await
    }

    async fn show(self: Arc<Self>, request: Request<v1::ShowLeaseRequest>) -> RpcResult<v1::ShowLeaseResponse> {
        let (call, v1::ShowLeaseRequest { read, id }) = Call::open(request).await?;
        let permit = call.permit.clone();
        let show = |view: &View| {
            let (info, attached) = lease_keys::show(view, id, self.node.log_time_ms())?;
            if let Some(permit) = permit {
                permit.check_lease_in(view, id, &info.principal)?;
            }
            Ok((info, attached))
        };
        call.read(&self.node, read, None, show).await
    }

    async fn list(self: Arc<Self>, request: Request<v1::ListLeasesRequest>) -> RpcResult<v1::ListLeasesResponse> {
        let (call, v1::ListLeasesRequest { read, page }) = Call::open(request).await?;
        let page = PageRequest::from(page);
        let list = lease::list(&page)?;
        // Callers who may not see the leases of others get only their own.
        let owner =
            call.permit.as_ref().filter(|permit| !permit.administers(Surface::Leases)).map(|_| call.principal.clone());
        let read_page = |view: &View| -> meshstore_api::Result<Page<_>> {
            list.read(view, self.node.log_time_ms(), owner.as_deref())
        };
        call.list(&self.node, read, list.revision(), page.limit, read_page).await
    }
}
