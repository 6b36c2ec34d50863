//! etcd's service `KV`, and the hash of its keys.

use std::sync::Arc;

use meshstore_api::Error;
use meshstore_core::View;
use meshstore_etcd::{
    history,
    keys::Keys,
    range,
    wire::{
        TxnRequest, TxnResponse, response_op, {self},
    },
};
use tonic::{Request, Response};

use super::{Etcd, transaction::WatchHistory};
use crate::{
    door::call::Call,
    execution::{Decision, DependsOn, blocking},
    services::handlers::Answer,
};

impl Etcd {
    pub(super) async fn range(self: Arc<Self>, request: Request<wire::RangeRequest>) -> Answer<wire::RangeResponse> {
        let (call, request) = Call::open(request).await?;
        range::check(&request)?;
        Ok(Response::new(self.read_range(&call, &request).await?))
    }

    pub(super) async fn put(self: Arc<Self>, request: Request<wire::PutRequest>) -> Answer<wire::PutResponse> {
        let (call, put) = Call::open(request).await?;
        Ok(Response::new(self.put_key(call, put).await?))
    }

    pub(super) async fn delete_range(
        self: Arc<Self>,
        request: Request<wire::DeleteRangeRequest>,
    ) -> Answer<wire::DeleteRangeResponse> {
        let (call, delete) = Call::open(request).await?;
        match self.transact_one(call, delete.into()).await? {
            (header, Some(response_op::Response::ResponseDeleteRange(deleted))) => {
                Ok(Response::new(wire::DeleteRangeResponse { header, ..deleted }))
            }
            _ => Err(Error::Unexpected("a deletion was not answered as one".into()).into()),
        }
    }

    pub(super) async fn txn(self: Arc<Self>, request: Request<TxnRequest>) -> Answer<TxnResponse> {
        let (call, txn) = Call::open(request).await?;
        Ok(Response::new(self.transact(call, &txn).await?))
    }

    pub(super) async fn compact(self: Arc<Self>, request: Request<wire::CompactionRequest>) -> Answer<wire::Done> {
        let (call, wire::CompactionRequest { revision, .. }) = Call::open(request).await?;
        let decide = |view: &View| Ok(Decision { write: Some(history::compact(view, revision)?), found: () });
        let done = self.change(call.caller(None)?, DependsOn::View, decide).await?;
        Ok(Response::new(wire::Done { header: self.header(done.revision) }))
    }

    pub(super) async fn hash(self: Arc<Self>, request: Request<wire::HashKvRequest>) -> Answer<wire::HashKvResponse> {
        let (call, wire::HashKvRequest { revision }) = Call::open(request).await?;
        let view = self.view(&call, revision <= 0).await?;
        let hash = blocking(|| range::hash(Keys::new(&view)?, &WatchHistory(&self.node), revision))?;
        let compact_revision =
            Some(history::compacted(&view)?).filter(|revision| *revision > 0).map_or(-1, u64::cast_signed);
        Ok(Response::new(wire::HashKvResponse { header: self.header(view.revision()), hash, compact_revision }))
    }
}
