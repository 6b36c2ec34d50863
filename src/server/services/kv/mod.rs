//! The `Storage` service: the storage contract, with its transactions.
//!
//! [`Handler`] serves each call, for nodes and embedded stores alike, and [`operations`] has the logic that needs more
//! than one read. This file connects a node's gRPC calls to the handler. [`audited`] records the calls on the namespace
//! `etcd`.

mod audited;
mod handler;
pub mod operations;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use meshstore_api::{
    proto::{storage_service::StorageService, v1},
    with_storage_calls,
};
use meshstore_node::Node;
use tonic::Response;

pub use self::handler::Handler;
use super::handlers::{self, RpcResult};
use crate::{
    execution::{searches::Searches, transactions::Transactions},
    middleware::{call::Call, request::Request},
};

/// The `Storage` service.
pub(super) struct Storage {
    node: Arc<Node>,
    transactions: Transactions,
    searches: Searches,
}

impl Storage {
    pub(super) fn new(node: Arc<Node>, transactions: Transactions, searches: Searches) -> Self {
        Self { node, transactions, searches }
    }
}

macro_rules! implement_service {
    ($($kind:ident $name:ident($request:ident) -> $response:ident, $path:literal;)*) => {
        impl handlers::Storage for Storage {$(
            async fn $name(self: Arc<Self>, request: Request<v1::$request>) -> RpcResult<v1::$response> {
                let (call, request) = Call::open(request).await?;
                Ok(Response::new(Handler::new(&self, call).$name(request).await?))
            }
        )*}
    };
}

with_storage_calls!(implement_service);
