//! The `Lock` service: distributed locks with fencing tokens, also for leader election.

pub mod operations;

use std::sync::Arc;

use meshstore_api::{
    model::ReadMode,
    proto::{ReadResponse, convert::read_header, v1},
};
use meshstore_domain::lock::{self, Claim};
use meshstore_node::Node;
use tonic::Response;

use super::handlers::{self, RpcResult};
use crate::middleware::{call::Call, request::Request};

/// The `Lock` service.
pub(super) struct Lock {
    node: Arc<Node>,
}

impl Lock {
    pub(super) fn new(node: Arc<Node>) -> Self {
        Self { node }
    }
}

impl handlers::Lock for Lock {
    async fn acquire(self: Arc<Self>, request: Request<v1::AcquireLockRequest>) -> RpcResult<v1::AcquireLockResponse> {
        let (call, v1::AcquireLockRequest { name, lease, value, only_if_free }) = Call::open(request).await?;
        let claim = Claim { name, lease, value, only_if_free };
        let (revision, token) = operations::acquire(&self.node, call.caller(None)?, &claim).await?;
        let node_id = self.node.id();
        let token = token.unwrap_or_default();
        Ok(Response::new(v1::AcquireLockResponse { revision, node_id, token }))
    }

    async fn release(self: Arc<Self>, request: Request<v1::ReleaseLockRequest>) -> RpcResult<v1::WriteResponse> {
        let (call, v1::ReleaseLockRequest { attempt, name, lease, end_lease }) = Call::open(request).await?;
        call.change(&self.node, attempt, |view| lock::release(view, &name, lease, end_lease)).await
    }

    async fn show(self: Arc<Self>, request: Request<v1::ShowLockRequest>) -> RpcResult<v1::ShowLockResponse> {
        let (call, v1::ShowLockRequest { read, name }) = Call::open(request).await?;
        call.read(&self.node, read, None, |view| lock::show(view, &name)).await
    }

    async fn observe(self: Arc<Self>, request: Request<v1::ObserveLockRequest>) -> RpcResult<v1::ShowLockResponse> {
        let (call, v1::ObserveLockRequest { read, name, known_token }) = Call::open(request).await?;

        let (status, stamp) =
            operations::observe(&self.node, &name, known_token, ReadMode::from(read), call.deadline).await?;
        call.check_permit()?;
        Ok(Response::new(ReadResponse::with_header(read_header(stamp, self.node.id()), status)))
    }
}
