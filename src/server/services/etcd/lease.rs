//! etcd's service `Lease`, implemented on our leases. etcd's ids are signed, and its TTLs are in seconds.

use std::sync::Arc;

use meshstore_api::{
    Error, Result, limits,
    model::{mesh::PageRequest, policy::Surface},
};
use meshstore_core::View;
use meshstore_domain::{kv::raw, lease};
use meshstore_etcd::{
    NAMESPACE,
    errors::{LEASE_NOT_FOUND, TTL_TOO_LARGE},
    wire,
};
use tonic::Response;

use super::Etcd;
use crate::{
    execution::{self, Decision, DependsOn, blocking},
    middleware::{call::Call, request::Request},
    services::{handlers::RpcResult, lease::operations},
};

/// The shortest TTL that etcd grants, in seconds.
const MIN_TTL_S: i64 = 2;

fn seconds(milliseconds: u64) -> i64 {
    (milliseconds / 1_000).cast_signed()
}

impl Etcd {
    pub(super) async fn grant(
        self: Arc<Self>,
        request: Request<wire::LeaseGrantRequest>,
    ) -> RpcResult<wire::LeaseGrantResponse> {
        let (call, wire::LeaseGrantRequest { ttl, id }) = Call::open(request).await?;
        let ttl = ttl.max(MIN_TTL_S);
        if ttl.cast_unsigned() > limits::ETCD_LEASE_TTL_MAX_S {
            return Err(Error::from(TTL_TOO_LARGE).into());
        }
        let is_explicit_id = id != 0;
        let id = if is_explicit_id { id.cast_unsigned() } else { lease::generate_id(self.node.id_parts().1) };
        let principal = call.principal.clone();
        let create =
            |view: &View| lease::create_for_any_time(view, &principal, id, is_explicit_id, ttl.cast_unsigned() * 1_000);
        let revision = call.change(&self.node, None, create).await?.into_inner().revision;
        Ok(Response::new(wire::LeaseGrantResponse { header: self.header(revision), id: id.cast_signed(), ttl }))
    }

    pub(super) async fn revoke(self: Arc<Self>, request: Request<wire::LeaseRevokeRequest>) -> RpcResult<wire::Done> {
        let (call, wire::LeaseRevokeRequest { id }) = Call::open(request).await?;
        let decide = |view: &View| match id {
            0 => Err(LEASE_NOT_FOUND.into()),
            id => Ok(Decision { write: Some(lease::revoke(view, id.cast_unsigned())?), found: () }),
        };
        let done = execution::change(self.node.as_ref(), call.caller(None)?, DependsOn::View, decide).await?;
        Ok(Response::new(wire::Done { header: self.header(done.revision) }))
    }

    /// A lease that does not exist has a TTL of 0.
    pub(super) async fn keep_alive(
        self: Arc<Self>,
        request: Request<wire::LeaseKeepAliveRequest>,
    ) -> RpcResult<wire::LeaseKeepAliveResponse> {
        let (call, wire::LeaseKeepAliveRequest { id }) = Call::open(request).await?;
        let renewal = operations::keep_alive(self.node.as_ref(), call.caller(None)?, &[id.cast_unsigned()]).await;
        let (revision, ttl) = match renewal {
            Ok((revision, renewal)) => (revision, renewal.kept.first().map_or(0, |(_, ttl_ms)| seconds(*ttl_ms))),
            Err(Error::NotFound { .. } | Error::InvalidArgument { .. }) => (self.node.revision(), 0),
            Err(error) => return Err(error.into()),
        };
        Ok(Response::new(wire::LeaseKeepAliveResponse { header: self.header(revision), id, ttl }))
    }

    /// A lease that does not exist has a TTL of -1.
    pub(super) async fn time_to_live(
        self: Arc<Self>,
        request: Request<wire::LeaseTimeToLiveRequest>,
    ) -> RpcResult<wire::LeaseTimeToLiveResponse> {
        let (call, wire::LeaseTimeToLiveRequest { id, keys }) = Call::open(request).await?;
        let view = self.view(&call, false).await?;
        let header = self.header(view.revision());
        let mut response = wire::LeaseTimeToLiveResponse { header, id, ttl: -1, ..Default::default() };
        if let Some(found) = lease::find(&view, id.cast_unsigned(), self.node.log_time_ms())? {
            if let Some(permit) = call.permit {
                permit.check_lease_in(&view, found.id, &found.principal)?;
            }
            response.ttl = seconds(found.remaining_ms);
            response.granted_ttl = seconds(found.ttl_ms);
            if keys {
                let scope = raw::scope(&view, NAMESPACE)?;
                let attached = lease::keys(&view, found.id)?.into_iter().filter(|key| Some(key.scope()) == scope);
                response.keys = attached.map(|key| key.user_bytes()).collect();
            }
        }
        Ok(Response::new(response))
    }

    pub(super) async fn leases(self: Arc<Self>, request: Request<wire::Empty>) -> RpcResult<wire::LeaseLeasesResponse> {
        let (call, _) = Call::open(request).await?;
        let view = self.view(&call, false).await?;
        let is_restricted = call.permit.as_ref().is_some_and(|permit| !permit.administers(Surface::Leases));
        let leases = blocking(|| list_leases(&view, is_restricted.then_some(&call.principal)))?;
        Ok(Response::new(wire::LeaseLeasesResponse { header: self.header(view.revision()), leases }))
    }
}

/// The leases of a principal, or of everybody.
fn list_leases(view: &View, owner: Option<&str>) -> Result<Vec<wire::LeaseStatus>> {
    let mut all = Vec::new();
    let mut page = PageRequest::default();
    loop {
        let read = lease::list(&page)?.read(view, 0, owner)?;
        all.extend(read.items.iter().map(|lease| wire::LeaseStatus { id: lease.id.cast_signed() }));
        if read.next_cursor.is_empty() {
            return Ok(all);
        }
        page.cursor = read.next_cursor;
    }
}
