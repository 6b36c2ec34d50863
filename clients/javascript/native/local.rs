//! Answers the calls of the service `meshstore.v1.Storage` from a store in this process.
//!
//! This is the reverse of the client's `Remote`, and like it decides nothing. What the trait `Storage` does not return, such as
//! the revision of a deletion, is 0 in the answer; the package does not show these fields.

use std::time::Duration;

use bytes::Bytes;
use meshstore_api::{
    Error, Result,
    model::kv::Set,
    proto::{
        kv::{condition, isolation},
        query::{fields, filter},
        v1,
    },
};
use meshstore_client::storage::{self as contract, Page, PageRequest, Saved, SetEntry, Storage};
use prost::Message;

/// Makes the call with this path, and returns the encoded answer.
pub(crate) async fn call(
    storage: &dyn Storage,
    path: &str,
    request: Bytes,
    transaction: Option<String>,
) -> Result<Vec<u8>> {
    let call = Call { storage, transaction };
    match path.strip_prefix("/meshstore.v1.Storage/").unwrap_or_default() {
        "Get" => encoded(call.get(decoded(request)?).await),
        "Set" => encoded(call.set(decoded(request)?).await),
        "Delete" => encoded(call.delete(decoded(request)?).await),
        "Has" => encoded(call.has(decoded(request)?).await),
        "GetMany" => encoded(call.get_many(decoded(request)?).await),
        "SetMany" => encoded(call.set_many(decoded(request)?).await),
        "DeleteMany" => encoded(call.delete_many(decoded(request)?).await),
        "List" => encoded(call.list(decoded(request)?).await),
        "Count" => encoded(call.count(decoded(request)?).await),
        "Query" => encoded(call.query(decoded(request)?).await),
        "GetMetadata" => encoded(call.get_metadata(decoded(request)?).await),
        "SetMetadata" => written(call.set_metadata(decoded(request)?).await),
        "History" => encoded(call.history(decoded(request)?).await),
        "Restore" => encoded(call.restore(decoded(request)?).await),
        "CreateNamespace" => written(call.create_namespace(decoded(request)?).await),
        _ if call.transaction.is_some() => Err(Error::Refused(format!("{path} cannot be part of a transaction"))),
        name => call_outside_transactions(storage, name, request).await,
    }
}

async fn call_outside_transactions(storage: &dyn Storage, name: &str, request: Bytes) -> Result<Vec<u8>> {
    match name {
        "CreateIndex" => {
            let request: v1::CreateIndexRequest = decoded(request)?;
            written(storage.create_index(&request.namespace, &request.name, fields(request.fields)).await)
        }
        "DropIndex" => {
            let request: v1::DropIndexRequest = decoded(request)?;
            written(storage.drop_index(&request.namespace, &request.name).await)
        }
        "ListIndexes" => {
            let indexes = storage.list_indexes(&decoded::<v1::ListIndexesRequest>(request)?.namespace).await?;
            Ok(v1::ListIndexesResponse { header: None, indexes: fields(indexes) }.encode_to_vec())
        }
        "ModifyNamespace" => {
            let (name, change) = decoded::<v1::ModifyNamespaceRequest>(request)?.open();
            written(storage.modify_namespace(&name, change).await)
        }
        "DeleteNamespace" => {
            let v1::DeleteNamespaceRequest { name, recursive, .. } = decoded(request)?;
            written(storage.delete_namespace(&name, contract::DeleteNamespaceOptions { recursive }).await)
        }
        "ShowNamespace" => {
            let namespace = storage.show_namespace(&decoded::<v1::ShowNamespaceRequest>(request)?.name).await?;
            Ok(v1::ShowNamespaceResponse { header: None, namespace: Some(namespace.into()) }.encode_to_vec())
        }
        "ListNamespaces" => {
            let v1::PageRequest { limit, cursor } =
                decoded::<v1::ListNamespacesRequest>(request)?.page.unwrap_or_default();
            let Page { items, next_cursor, revision } = storage.list_namespaces(PageRequest { limit, cursor }).await?;
            let header = Some(header(revision));
            let namespaces = fields(items);
            Ok(v1::ListNamespacesResponse { header, namespaces, next_cursor }.encode_to_vec())
        }
        "Clear" => {
            let v1::StorageClearRequest { namespace, .. } = decoded(request)?;
            written(storage.clear(contract::ClearOptions { namespace }).await)
        }
        "GetStatus" => Ok(v1::StorageStatusResponse::from((header(0), storage.get_status().await?)).encode_to_vec()),
        "BeginTransaction" => {
            let request: v1::BeginTransactionRequest = decoded(request)?;
            let timeout = (request.timeout_ms > 0).then(|| Duration::from_millis(request.timeout_ms));
            let options = contract::BeginTransactionOptions { isolation: isolation(request.isolation)?, timeout };
            Ok(v1::BeginTransactionResponse::from((0, storage.begin_transaction(options).await?)).encode_to_vec())
        }
        "Commit" => {
            let v1::CommitTransactionRequest { transaction, despite_refusals, .. } = decoded(request)?;
            written(match despite_refusals {
                true => storage.commit_despite_failures(&transaction).await,
                false => storage.commit(&transaction).await,
            })
        }
        "Rollback" => {
            storage.rollback(&decoded::<v1::RollbackTransactionRequest>(request)?.transaction).await?;
            Ok(v1::RollbackTransactionResponse {}.encode_to_vec())
        }
        _ => Err(Error::Refused("this call needs the backend cluster".into())),
    }
}

/// A call that may be part of a transaction.
struct Call<'a> {
    storage: &'a dyn Storage,
    transaction: Option<String>,
}

impl Call<'_> {
    async fn get(self, request: v1::StorageGetRequest) -> Result<v1::StorageGetResponse> {
        let v1::StorageGetRequest { namespace, key, include_metadata, as_of_revision, .. } = request;
        let options =
            contract::GetOptions { namespace, include_metadata, as_of_revision, transaction: self.transaction };
        Ok((header(0), self.storage.get(&key, options).await?).into())
    }

    async fn set(self, request: v1::StorageSetRequest) -> Result<v1::StorageSetResponse> {
        let Set { key, value, attributes: metadata, overwrite, condition, .. } =
            request.set.unwrap_or_default().try_into()?;
        let namespace = request.namespace;
        let transaction = self.transaction;
        let options = contract::SetOptions { namespace, metadata, overwrite, condition, transaction };
        self.storage.set(&key, value, options).await.map(saved)
    }

    async fn delete(self, request: v1::StorageDeleteRequest) -> Result<v1::StorageDeleteResponse> {
        let namespace = request.namespace;
        let condition = condition(request.condition)?;
        let options = contract::DeleteOptions { namespace, condition, transaction: self.transaction };
        let deleted = self.storage.delete(&request.key, options).await?;
        Ok(v1::StorageDeleteResponse { deleted, ..Default::default() })
    }

    async fn has(self, request: v1::StorageHasRequest) -> Result<v1::StorageHasResponse> {
        let options = contract::HasOptions { namespace: request.namespace, transaction: self.transaction };
        Ok((header(0), self.storage.has(&request.key, options).await?).into())
    }

    async fn get_many(self, request: v1::StorageGetManyRequest) -> Result<v1::StorageGetManyResponse> {
        let v1::StorageGetManyRequest { read, namespace, keys, include_metadata } = request;
        let revision = read.and_then(|read| read.revision);
        let options = contract::GetManyOptions { namespace, include_metadata, revision, transaction: self.transaction };
        Ok((header(0), self.storage.get_many(keys, options).await?).into())
    }

    async fn set_many(self, request: v1::StorageSetManyRequest) -> Result<v1::StorageSetManyResponse> {
        let v1::StorageSetManyRequest { namespace, sets, per_key, .. } = request;
        let entry = |set: v1::SetValue| {
            let Set { key, value, attributes: metadata, overwrite, condition, .. } = set.try_into()?;
            Ok(SetEntry { key, value, metadata, overwrite: Some(overwrite), condition })
        };
        let entries = sets.into_iter().map(entry).collect::<Result<_>>()?;
        let options =
            contract::SetManyOptions { namespace, per_key, transaction: self.transaction, ..Default::default() };
        let results = fields(self.storage.set_many(entries, options).await?);
        Ok(v1::StorageSetManyResponse { results, ..Default::default() })
    }

    async fn delete_many(self, request: v1::StorageDeleteManyRequest) -> Result<v1::StorageDeleteManyResponse> {
        let namespace = request.namespace.clone();
        let per_key = request.per_key;
        let options = contract::DeleteManyOptions { namespace, per_key, transaction: self.transaction };
        let results = fields(self.storage.delete_many(request.deletions()?, options).await?);
        Ok(v1::StorageDeleteManyResponse { results, ..Default::default() })
    }

    async fn list(self, request: v1::StorageListRequest) -> Result<v1::StorageListResponse> {
        let v1::StorageListRequest { read, namespace, pattern, limit, offset, cursor } = request;
        let keep_revision = read.is_some_and(|read| read.keep);
        let transaction = self.transaction;
        let options = contract::ListOptions { namespace, pattern, limit, offset, cursor, keep_revision, transaction };
        let Page { items: keys, next_cursor, revision } = self.storage.list(options).await?;
        Ok(v1::StorageListResponse { header: Some(header(revision)), keys, next_cursor })
    }

    async fn count(self, request: v1::StorageCountRequest) -> Result<v1::StorageCountResponse> {
        let filter = request.filter.map(|given| filter(Some(given))).transpose()?;
        let options = contract::CountOptions { namespace: request.namespace, filter, transaction: self.transaction };
        Ok(v1::StorageCountResponse { header: None, count: self.storage.count(options).await? })
    }

    async fn query(self, request: v1::StorageQueryRequest) -> Result<v1::StorageQueryResponse> {
        let v1::StorageQueryRequest { namespace, limit, offset, cursor, include_metadata, .. } = request;
        let filter = filter(request.filter)?;
        let sort = fields(request.sort);
        let transaction = self.transaction;
        let options = contract::QueryOptions { namespace, sort, limit, offset, cursor, include_metadata, transaction };
        if request.explain {
            return Ok((header(0), self.storage.explain(filter, options).await?, true).into());
        }
        let Page { items, next_cursor, revision } = self.storage.query(filter, options).await?;
        let header = Some(header(revision));
        let entries = fields(items);
        Ok(v1::StorageQueryResponse { header, entries, next_cursor, explanation: None })
    }

    async fn get_metadata(self, request: v1::GetMetadataRequest) -> Result<v1::GetMetadataResponse> {
        let options = contract::GetMetadataOptions { namespace: request.namespace, transaction: self.transaction };
        Ok((header(0), self.storage.get_metadata(&request.key, options).await?).into())
    }

    async fn set_metadata(self, request: v1::SetMetadataRequest) -> Result<u64> {
        let v1::SetMetadataRequest { namespace, key, metadata_json, merge, if_attributes_revision, .. } = request;
        let merge = merge.unwrap_or(true);
        let transaction = self.transaction;
        let options = contract::SetMetadataOptions { namespace, merge, if_attributes_revision, transaction };
        self.storage.set_metadata(&key, &metadata_json, options).await
    }

    async fn history(self, request: v1::StorageHistoryRequest) -> Result<v1::StorageHistoryResponse> {
        let options = contract::HistoryOptions { namespace: request.namespace, transaction: self.transaction };
        Ok((header(0), (self.storage.history(&request.key, options).await?, None)).into())
    }

    async fn restore(self, request: v1::StorageRestoreRequest) -> Result<v1::StorageSetResponse> {
        let namespace = request.namespace;
        let condition = condition(request.condition)?;
        let options = contract::RestoreOptions { namespace, condition, transaction: self.transaction };
        self.storage.restore(&request.key, request.as_of_revision, options).await.map(saved)
    }

    async fn create_namespace(self, request: v1::CreateNamespaceRequest) -> Result<u64> {
        let metadata = Some(request.metadata_json).filter(|json| !json.is_empty());
        let settings = request.settings.unwrap_or_default().into();
        let options = contract::CreateNamespaceOptions { metadata, settings, transaction: self.transaction };
        self.storage.create_namespace(&request.name, options).await
    }
}

fn decoded<M: Message + Default>(request: Bytes) -> Result<M> {
    M::decode(request).map_err(|error| Error::invalid("request", "", error.to_string()))
}

fn encoded(answer: Result<impl Message>) -> Result<Vec<u8>> {
    answer.map(|answer| answer.encode_to_vec())
}

fn written(revision: Result<u64>) -> Result<Vec<u8>> {
    encoded(revision.map(|revision| v1::WriteResponse { revision, leader_id: 0 }))
}

fn saved(Saved { revision, version }: Saved) -> v1::StorageSetResponse {
    v1::StorageSetResponse { revision, leader_id: 0, version }
}

fn header(revision: u64) -> v1::ReadHeader {
    v1::ReadHeader { revision, ..Default::default() }
}
