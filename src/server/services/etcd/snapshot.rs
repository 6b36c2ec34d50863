//! `Maintenance.Snapshot`: a backup of the whole store, padded to a length that `etcdctl snapshot save` accepts.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::{
    StreamExt as _, TryFutureExt as _,
    stream::{self, BoxStream},
};
use meshstore_api::model::ReadMode;
use meshstore_etcd::{
    CLUSTER_VERSION,
    wire::{Empty, SnapshotResponse},
};
use meshstore_node::backup::{Outgoing, padding};
use tonic::{Response, Status};

use super::Etcd;
use crate::{
    middleware::{call::Call, request::Request},
    services::handlers::RpcResult,
};

/// etcdctl treats a file as complete if its length is a whole number of sectors plus a SHA-256 digest.
const SECTOR_BYTES: usize = 512;
const DIGEST_BYTES: usize = 32;

impl Etcd {
    pub(super) async fn snapshot(
        self: Arc<Self>,
        request: Request<Empty>,
    ) -> RpcResult<BoxStream<'static, Result<SnapshotResponse, Status>>> {
        let (call, _) = Call::open(request).await?;
        self.node.check_unencrypted_backups()?;
        let outgoing = self.node.backup(ReadMode::Linearizable, call.deadline).await?;
        let messages = async move {
            let Outgoing { contents, bytes: about_bytes, pieces } = outgoing.await?;
            call.check_permit()?;
            let header = self.header(contents.revision);
            let response = move |remaining_bytes, blob| SnapshotResponse {
                header,
                remaining_bytes,
                blob,
                version: CLUSTER_VERSION.into(),
            };
            let mut sent = 0;
            let message = move |piece: Option<Result<Bytes, String>>| {
                let Some(blob) = piece.transpose().map_err(Status::internal)? else {
                    return Ok(response(0, padding(sent, SECTOR_BYTES, DIGEST_BYTES)));
                };
                sent += blob.len();
                Ok(response(about_bytes.saturating_sub(sent as u64).max(1), blob))
            };
            Ok::<_, Status>(pieces.map(Some).chain(stream::iter([None])).map(message))
        };
        Ok(Response::new(messages.try_flatten_stream().boxed()))
    }
}
