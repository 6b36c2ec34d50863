//! The register operations through etcd's API, as a plain etcd client makes them: once, at any node, without a session.

use meshstore_api::{Error, Result, error::Cause};
use meshstore_etcd::{
    errors::NO_LEADER,
    wire::{
        Compare, DeleteRangeRequest, PutRequest, RangeRequest, RangeResponse, RequestOp, TxnRequest, TxnResponse,
        compare::{CompareTarget, TargetUnion},
        path,
    },
};
use prost::Message;
use tonic::{client::Grpc, transport::Channel};
use tonic_prost::ProstCodec;

use super::{
    number,
    wire::{ATTEMPT_TIMEOUT, request},
};
use crate::history::linearizable::Value;

/// Makes one attempt. Of all errors, only "no leader" proves that a write was not applied.
async fn call<A: Message + Default + 'static>(
    channel: Channel,
    path: &'static str,
    message: impl Message + 'static,
) -> Result<A> {
    let result = async {
        let mut grpc = Grpc::new(channel);
        grpc.ready().await.map_err(|error| tonic::Status::unknown(error.to_string()))?;
        grpc.unary(request(message), path.parse().unwrap(), ProstCodec::default()).await
    };
    match tokio::time::timeout(ATTEMPT_TIMEOUT * 2, result).await {
        Ok(Ok(result)) => Ok(result.into_inner()),
        Ok(Err(status)) if NO_LEADER.is(&status) => Err(Error::unavailable(Cause::NoLeader, "no leader")),
        Ok(Err(status)) => Err(Error::Unknown(status.message().into())),
        Err(_) => Err(Error::Unknown("no answer".into())),
    }
}

/// Like [`call`], but first checks that the node is reachable, and does not send the write if not. Otherwise all writes
/// to a dead node would have an unknown outcome, which would make the checker's search space too large.
async fn send<A: Message + Default + 'static>(
    channel: Channel,
    path: &'static str,
    write: impl Message + 'static,
) -> Result<A> {
    let ping = call::<()>(channel.clone(), path::AUTH_STATUS, ()).await;
    ping.map_err(|error| Error::unavailable(Cause::Unreachable, error.to_string()))?;
    call(channel, path, write).await
}

fn put(key: String, value: u64) -> PutRequest {
    // Every other put requests the previous value.
    PutRequest {
        key: key.into(),
        value: value.to_string().into(),
        prev_kv: value.is_multiple_of(2),
        ..Default::default()
    }
}

pub(super) async fn read(channel: Channel, key: String) -> Result<Value> {
    let found: RangeResponse =
        call(channel, path::RANGE, RangeRequest { key: key.into(), ..Default::default() }).await?;
    Ok(found.kvs.first().map(|found| number(&found.value)))
}

pub(super) async fn write(channel: Channel, key: String, value: Value) -> Result<()> {
    // The bodies of the responses are ignored; only their headers matter.
    match value {
        Some(value) => send(channel, path::PUT, put(key, value)).await,
        None => send(channel, path::DELETE_RANGE, DeleteRangeRequest { key: key.into(), ..Default::default() }).await,
    }
}

/// Every third swap compares a range that holds only this key, so that the guards of ranges are tested.
pub(super) async fn swap(channel: Channel, key: String, from: Value, to: u64) -> Result<bool> {
    let (target, expected) = match from {
        Some(from) => (CompareTarget::Value, TargetUnion::Value(from.to_string().into())),
        None => (CompareTarget::Version, TargetUnion::Version(0)),
    };
    let range_end = if to.is_multiple_of(3) { format!("{key}\0") } else { String::new() };
    let compare = Compare {
        key: key.clone().into(),
        range_end: range_end.into(),
        target: target.into(),
        target_union: Some(expected),
        ..Compare::default()
    };
    let txn = TxnRequest { compare: vec![compare], success: vec![RequestOp::from(put(key, to))], failure: vec![] };
    Ok(send::<TxnResponse>(channel, path::TXN, txn).await?.succeeded)
}
