//! Calls by their gRPC path, with encoded messages: how bindings for other languages use a store in the process.
//!
//! It is the counterpart of `Client::call_encoded`, so a binding builds the same messages for every backend.

use bytes::Bytes;
use meshstore_api::{
    Error, Result,
    proto::{storage_service::StorageRequest, v1},
    with_storage_calls,
};
use meshstore_client::storage::transport::{Transport, query_full_page};
use meshstore_server::{protocol::methods, services::documents::in_process::InProcess};
use prost::Message;

use crate::storage::{Backend, SEARCHES, Store, deadline};

/// Calls that can be part of a transaction only in a cluster. Their methods in the `Storage` trait take no transaction
/// id.
const TRANSACTIONAL_IN_CLUSTERS: [&str; 4] = [
    v1::ModifyNamespaceRequest::PATH,
    v1::ShowNamespaceRequest::PATH,
    v1::ListNamespacesRequest::PATH,
    v1::MatchNamespacesRequest::PATH,
];

impl<B: Backend> Store<B> {
    /// Makes the call with this path, for example `/meshstore.v1.Storage/Get`, in the given transaction if there is one. Takes
    /// and returns encoded protobuf messages.
    ///
    /// Errors: `Refused` if the call is not about values, collections or documents, or cannot be part of a transaction;
    /// `InvalidArgument` if the request cannot be decoded; those of the call.
    pub async fn call_encoded(&self, path: &str, request: Bytes, transaction: Option<&str>) -> Result<Vec<u8>> {
        if transaction.is_some() && !is_transactional(path) {
            return Err(Error::Refused(format!("{path} cannot be part of a transaction")));
        }
        match path {
            v1::BeginTransactionRequest::PATH => Ok(self.open_transaction(decode(request)?).await?.encode_to_vec()),
            v1::CommitTransactionRequest::PATH => {
                let request: v1::CommitTransactionRequest = decode(request)?;
                let revision = self.commit_transaction(&request.transaction, request.despite_refusals).await?;
                Ok(v1::WriteResponse { revision, leader_id: 0 }.encode_to_vec())
            }
            v1::RollbackTransactionRequest::PATH => {
                let request: v1::RollbackTransactionRequest = decode(request)?;
                self.roll_back_transaction(&request.transaction).await?;
                Ok(v1::RollbackTransactionResponse {}.encode_to_vec())
            }
            // Within a process, a page is not limited to the size of a gRPC message.
            v1::StorageQueryRequest::PATH => {
                let request: v1::StorageQueryRequest = decode(request)?;
                let response = match request.explain {
                    true => self.call(transaction, request).await?,
                    false => query_full_page(self, transaction, request).await?,
                };
                Ok(response.encode_to_vec())
            }
            _ => self.dispatch_encoded(path, request, transaction).await,
        }
    }

    async fn dispatch_encoded(&self, path: &str, request: Bytes, transaction: Option<&str>) -> Result<Vec<u8>> {
        macro_rules! match_path {
            ($($kind:ident $name:ident($request:ident) -> $response:ident, $path:literal;)*) => {
                match path {
                    $($path => Ok(self.call(transaction, decode::<v1::$request>(request)?).await?.encode_to_vec()),)*
                    _ => self.call_broker(path, request, transaction).await,
                }
            };
        }
        with_storage_calls!(match_path)
    }

    async fn call_broker(&self, path: &str, request: Bytes, transaction: Option<&str>) -> Result<Vec<u8>> {
        let Self { transactions, principal, .. } = self;
        let call = InProcess {
            store: self.core(),
            transactions,
            searches: &SEARCHES,
            principal,
            transaction,
            deadline: deadline(),
        };
        let is_write = methods::method(path).is_some_and(|method| method.is_leaders);
        let write = self.failed_writes.begin(transaction.filter(|_| is_write), "a write of documents");
        write.finish(call.call_encoded(path, request).await)
    }
}

fn is_transactional(path: &str) -> bool {
    !TRANSACTIONAL_IN_CLUSTERS.contains(&path) && methods::method(path).is_some_and(|method| method.is_transactional)
}

fn decode<M: Message + Default>(request: Bytes) -> Result<M> {
    M::decode(request).map_err(|error| Error::invalid("request", "", error.to_string()))
}
