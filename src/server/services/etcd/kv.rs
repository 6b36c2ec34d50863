//! etcd's service `KV`, and the hash of its keys.

use std::{sync::Arc, time::Duration};

use meshstore_api::{
    Error,
    model::{
        document::Permission,
        policy::{Resource, Rule, Surface},
    },
};
use meshstore_core::{View, history::EPOCH_GAP};
use meshstore_etcd::{
    errors::TIMED_OUT,
    history, import,
    keys::Keys,
    range,
    wire::{
        TxnRequest, TxnResponse, response_op, {self},
    },
};
use tonic::Response;

use super::{Etcd, transaction::WatchHistory};
use crate::{
    execution::{Decision, DependsOn, blocking, change},
    middleware::{call::Call, request::Request},
    services::handlers::RpcResult,
};

/// How often a physical compaction checks whether the changes are dropped.
const TRIM_POLL: Duration = Duration::from_millis(100);

impl Etcd {
    pub(super) async fn range(self: Arc<Self>, request: Request<wire::RangeRequest>) -> RpcResult<wire::RangeResponse> {
        let accepts_chunks = request.head.accepts_chunks;
        let (call, request) = Call::open(request).await?;
        range::check(&request)?;
        Ok(Response::new(self.read_range(&call, &request, accepts_chunks).await?))
    }

    pub(super) async fn put(self: Arc<Self>, request: Request<wire::PutRequest>) -> RpcResult<wire::PutResponse> {
        let (call, put) = Call::open(request).await?;
        Ok(Response::new(self.put_key(call, put).await?))
    }

    pub(super) async fn delete_range(
        self: Arc<Self>,
        request: Request<wire::DeleteRangeRequest>,
    ) -> RpcResult<wire::DeleteRangeResponse> {
        let (call, delete) = Call::open(request).await?;
        match self.transact_one(call, delete.into()).await? {
            (header, Some(response_op::Response::ResponseDeleteRange(deleted))) => {
                Ok(Response::new(wire::DeleteRangeResponse { header, ..deleted }))
            }
            _ => Err(Error::Unexpected("a deletion returned another kind of response".into()).into()),
        }
    }

    pub(super) async fn txn(self: Arc<Self>, request: Request<TxnRequest>) -> RpcResult<TxnResponse> {
        let (call, txn) = Call::open(request).await?;
        Ok(Response::new(self.transact(call, &txn).await?))
    }

    pub(super) async fn compact(self: Arc<Self>, request: Request<wire::CompactionRequest>) -> RpcResult<wire::Done> {
        let (call, wire::CompactionRequest { revision, physical }) = Call::open(request).await?;
        let deadline = call.deadline;
        let decide = |view: &View| Ok(Decision { write: Some(history::compact(view, revision)?), found: () });
        let done = self.change(call.caller(None)?, DependsOn::View, decide).await?;
        let is_unfinished =
            || history::stores_changes_before(&self.node.local_view_until(deadline)?, revision.cast_unsigned());
        // The compaction is already applied, so an error must not look as if the call could be repeated.
        while physical && blocking(is_unfinished).map_err(|_| Error::from(TIMED_OUT))? {
            tokio::time::sleep(TRIM_POLL).await;
        }
        Ok(Response::new(wire::Done { header: self.header(done.revision) }))
    }

    pub(super) async fn import(self: Arc<Self>, request: Request<wire::ImportRequest>) -> RpcResult<wire::Done> {
        let (mut call, request) = Call::open(request).await?;
        // Such a jump looks like a restore to all clients of the cluster, and ends their watches.
        if request.revision.cast_unsigned().saturating_sub(self.node.revision()) >= EPOCH_GAP / 2 {
            call.require(Rule { permission: Permission::Admin, resource: Resource::all(Surface::Cluster) }).await?;
        }
        // The guards of other transactions would not notice a write with an old revision.
        let _exclusive = self.write_exclusively(call.deadline).await?;
        let principal = call.principal.clone();
        let decide = |view: &View| Ok(Decision { write: import::decide(view, &principal, &request)?, found: () });
        let done = change(self.node.as_ref(), call.caller(None)?, DependsOn::View, decide).await?;
        Ok(Response::new(wire::Done { header: self.header(done.revision) }))
    }

    pub(super) async fn hash(
        self: Arc<Self>,
        request: Request<wire::HashKvRequest>,
    ) -> RpcResult<wire::HashKvResponse> {
        let (call, wire::HashKvRequest { revision }) = Call::open(request).await?;
        let view = self.view(&call, revision <= 0).await?;
        let hash = blocking(|| range::hash(Keys::new(&view)?, &WatchHistory(&self.node), revision))?;
        let compact_revision =
            Some(history::compacted(&view)?).filter(|revision| *revision > 0).map_or(-1, u64::cast_signed);
        let hash_revision = if revision > 0 { revision } else { view.revision().cast_signed() };
        let header = self.header(view.revision());
        Ok(Response::new(wire::HashKvResponse { header, hash, compact_revision, hash_revision }))
    }
}
