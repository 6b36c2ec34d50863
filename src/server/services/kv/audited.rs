//! Records the calls of the `Storage` service on the namespace `etcd`, under the names that the same calls of etcd's API have.
//!
//! Otherwise a caller could read and change etcd's keys unaudited, through our own API.

use meshstore_api::proto::v1;
use meshstore_etcd::NAMESPACE;

use super::Storage;
use crate::{
    middleware::{
        audit::{Audited, Subject, Summary, audited},
        request::Request,
    },
    services::handlers::{self, RpcResult},
};

/// A request that may concern etcd's keys.
trait OnNamespace {
    fn is_on_etcd(&self) -> bool;
}

macro_rules! on_namespace {
    ($field:ident: $($request:ident)*) => {$(
        impl OnNamespace for v1::$request {
            fn is_on_etcd(&self) -> bool {
                self.$field == NAMESPACE
            }
        }
    )*};
}

on_namespace!(namespace: StorageSetRequest StorageSetManyRequest StorageDeleteRequest StorageDeleteManyRequest);
on_namespace!(namespace: StorageRestoreRequest SetMetadataRequest StorageGetRequest StorageGetManyRequest StorageHasRequest);
on_namespace!(namespace: StorageListRequest StorageCountRequest StorageQueryRequest StorageHistoryRequest GetMetadataRequest);
on_namespace!(namespace: StorageIncrementRequest StorageTimeToLiveRequest);
on_namespace!(name: CreateNamespaceRequest ModifyNamespaceRequest DeleteNamespaceRequest);

impl OnNamespace for v1::SwapNamespacesRequest {
    fn is_on_etcd(&self) -> bool {
        self.name == NAMESPACE || self.other == NAMESPACE
    }
}

impl OnNamespace for v1::StorageClearRequest {
    fn is_on_etcd(&self) -> bool {
        self.namespace.as_deref() == Some(NAMESPACE)
    }
}

fn on_etcd(request: &impl OnNamespace) -> bool {
    request.is_on_etcd()
}

fn key(key: &str) -> Subject {
    Subject::etcd_key(key.as_bytes())
}

fn first_key<'k>(keys: impl IntoIterator<Item = &'k String>) -> Subject {
    key(keys.into_iter().next().map_or("", String::as_str))
}

audited! {
    handlers::Storage, for Storage;
    changes {
        set(StorageSetRequest) -> StorageSetResponse:
            "etcd-put", |request| first_key(request.set.iter().map(|set| &set.key)), if on_etcd;
        set_many(StorageSetManyRequest) -> StorageSetManyResponse:
            "etcd-put", |request| first_key(request.sets.iter().map(|set| &set.key)), if on_etcd;
        increment(StorageIncrementRequest) -> StorageIncrementResponse: "etcd-put", |request| key(&request.key), if on_etcd;
        restore(StorageRestoreRequest) -> StorageSetResponse: "etcd-put", |request| key(&request.key), if on_etcd;
        set_metadata(SetMetadataRequest) -> WriteResponse: "etcd-put", |request| key(&request.key), if on_etcd;
        delete(StorageDeleteRequest) -> StorageDeleteResponse: "etcd-delete", |request| key(&request.key), if on_etcd;
        delete_many(StorageDeleteManyRequest) -> StorageDeleteManyResponse:
            "etcd-delete", |request| first_key(&request.keys), if on_etcd;
        clear(StorageClearRequest) -> WriteResponse: "etcd-delete", |_request| key(""), if on_etcd;
        delete_namespace(DeleteNamespaceRequest) -> WriteResponse: "etcd-delete", |_request| key(""), if on_etcd;
        create_namespace(CreateNamespaceRequest) -> WriteResponse: "etcd-txn", |_request| key(""), if on_etcd;
        modify_namespace(ModifyNamespaceRequest) -> WriteResponse: "etcd-txn", |_request| key(""), if on_etcd;
        swap_namespaces(SwapNamespacesRequest) -> WriteResponse: "etcd-txn", |_request| key(""), if on_etcd;
    }
    reads {
        get(StorageGetRequest) -> StorageGetResponse: "etcd-range", |request| key(&request.key), |_response| 1, if on_etcd;
        has(StorageHasRequest) -> StorageHasResponse: "etcd-range", |request| key(&request.key), |_response| 0, if on_etcd;
        get_many(StorageGetManyRequest) -> StorageGetManyResponse:
            "etcd-range", |request| first_key(&request.keys), |response| response.entries.len(), if on_etcd;
        get_time_to_live(StorageTimeToLiveRequest) -> StorageTimeToLiveResponse:
            "etcd-range", |request| first_key(&request.keys), |_response| 0, if on_etcd;
        list(StorageListRequest) -> StorageListResponse: "etcd-range", |_request| key(""), |response| response.keys.len(), if on_etcd;
        count(StorageCountRequest) -> StorageCountResponse: "etcd-range", |_request| key(""), |_response| 0, if on_etcd;
        query(StorageQueryRequest) -> StorageQueryResponse:
            "etcd-range", |_request| key(""), |response| response.entries.len(), if on_etcd;
        get_metadata(GetMetadataRequest) -> GetMetadataResponse: "etcd-range", |request| key(&request.key), |_response| 1, if on_etcd;
        history(StorageHistoryRequest) -> StorageHistoryResponse:
            "etcd-range", |request| key(&request.key), |response| response.versions.len(), if on_etcd;
    }
    others {
        clear_all(StorageClearAllRequest) -> WriteResponse;
        create_index(CreateIndexRequest) -> WriteResponse;
        drop_index(DropIndexRequest) -> WriteResponse;
        list_indexes(ListIndexesRequest) -> ListIndexesResponse;
        show_namespace(ShowNamespaceRequest) -> ShowNamespaceResponse;
        list_namespaces(ListNamespacesRequest) -> ListNamespacesResponse;
        match_namespaces(MatchNamespacesRequest) -> MatchNamespacesResponse;
        get_status(StorageStatusRequest) -> StorageStatusResponse;
        begin_transaction(BeginTransactionRequest) -> BeginTransactionResponse;
        commit(CommitTransactionRequest) -> WriteResponse;
        rollback(RollbackTransactionRequest) -> RollbackTransactionResponse;
    }
}
