//! etcd's services `Lock` and `Election`, built from its other calls.
//!
//! Each candidate puts the key `NAME/LEASE`, and the one whose key is oldest holds the lock. The others each watch the
//! key before their own. etcd's client libraries do the same without these services, so locks taken in either way are
//! mutually exclusive.

use std::collections::BTreeMap;

use bytes::Bytes;
use futures_util::{
    StreamExt as _, TryStreamExt as _,
    future::ready,
    stream::{self, BoxStream},
};
use meshstore_api::model::key::prefix_end;
use meshstore_etcd::{
    errors::{COMPACTED, LEADER_KEY_MISSING, NOBODY_ELECTED, NOT_ELECTED, SESSION_EXPIRED, TOO_MANY_REQUESTS},
    wire::{
        self, Compare, DeleteRangeRequest, Done, KeyValue, LeaderKey, LeaderResponse, PutRequest, RangeRequest,
        RangeResponse, RequestOp, ResponseHeader, TxnRequest, TxnResponse, WatchCreateRequest, WatchResponse,
        compare::{CompareTarget, TargetUnion},
        event::EventType,
        path,
        range_request::{SortOrder, SortTarget},
        watch_request::RequestUnion,
    },
};
use prost::Message;
use tonic::Status;

use super::caller::{CallResponse, Caller, decode, to_etcd_status};
use crate::{middleware::load_limits::Part, protocol::unary::Framed};

/// The TTL of the lease that a candidate without one gets, in seconds.
const DEFAULT_LEASE_S: i64 = 60;

fn encoded(message: &impl Message) -> Bytes {
    message.encode_to_vec().into()
}

/// Makes a call of these services.
pub(super) async fn call(caller: &Caller, path: &str, request: Bytes) -> Result<CallResponse, Status> {
    let owned_caller = caller.clone();
    let streamed = |response: BoxStream<'static, _>| Ok(CallResponse::Many(caller.with_stream_end(response)));
    let response = match path {
        path::LOCK => {
            let wire::LockRequest { name, lease } = decode(request)?;
            let acquired =
                stream::once(campaign(owned_caller, wire::CampaignRequest { name, lease, value: Bytes::new() }));
            return streamed(
                acquired.map_ok(|(header, LeaderKey { key, .. })| encoded(&wire::LockResponse { header, key })).boxed(),
            );
        }
        path::CAMPAIGN => {
            let won = stream::once(campaign(owned_caller, decode(request)?));
            return streamed(
                won.map_ok(|(header, key)| encoded(&wire::CampaignResponse { header, leader: Some(key) })).boxed(),
            );
        }
        path::OBSERVE => return streamed(observe(owned_caller, decode::<wire::LeaderRequest>(request)?.name).await?),
        path::UNLOCK => {
            let delete = DeleteRangeRequest { key: decode::<wire::UnlockRequest>(request)?.key, ..Default::default() };
            let deleted: wire::DeleteRangeResponse = caller.subcall(path::DELETE_RANGE, delete).await?;
            encoded(&Done { header: deleted.header })
        }
        path::PROCLAIM => {
            let wire::ProclaimRequest { leader, value } = decode(request)?;
            let leader = leader.ok_or(LEADER_KEY_MISSING)?;
            let done = if_created(caller, &leader, put(&leader, value)).await?;
            done.succeeded.then(|| encoded(&Done { header: done.header })).ok_or(NOT_ELECTED)?
        }
        path::RESIGN => {
            let leader = decode::<wire::ResignRequest>(request)?.leader.ok_or(LEADER_KEY_MISSING)?;
            encoded(&Done { header: resign(caller, &leader).await?.header })
        }
        path::LEADER => {
            let oldest = RangeRequest { limit: 1, ..candidates(&decode::<wire::LeaderRequest>(request)?.name) };
            let RangeResponse { header, mut kvs, .. } = caller.subcall(path::RANGE, oldest).await?;
            encoded(&LeaderResponse { header, kv: Some(kvs.pop().ok_or(NOBODY_ELECTED)?) })
        }
        _ => return Err(Status::unimplemented(format!("meshstore does not serve {path}"))),
    };
    Ok(CallResponse::One(Framed::copy_of(&response)))
}

/// The range request for the candidates, oldest first.
fn candidates(name: &[u8]) -> RangeRequest {
    let key = Bytes::from([name, b"/"].concat());
    RangeRequest {
        range_end: prefix_end(&key).unwrap_or_default(),
        key,
        sort_order: SortOrder::Ascend.into(),
        sort_target: SortTarget::Create.into(),
        ..RangeRequest::default()
    }
}

fn put(candidate: &LeaderKey, value: Bytes) -> RequestOp {
    PutRequest { key: candidate.key.clone(), value, lease: candidate.lease, ..PutRequest::default() }.into()
}

/// Runs an operation if the create revision of the candidate's key equals `candidate.rev`. If that is 0, the key must
/// not exist.
async fn if_created(caller: &Caller, candidate: &LeaderKey, operation: RequestOp) -> Result<TxnResponse, Status> {
    let compare = Compare {
        key: candidate.key.clone(),
        target: CompareTarget::Create.into(),
        target_union: Some(TargetUnion::CreateRevision(candidate.rev)),
        ..Compare::default()
    };
    caller.subcall(path::TXN, TxnRequest { compare: vec![compare], success: vec![operation], failure: vec![] }).await
}

async fn resign(caller: &Caller, candidate: &LeaderKey) -> Result<TxnResponse, Status> {
    if_created(caller, candidate, DeleteRangeRequest { key: candidate.key.clone(), ..Default::default() }.into()).await
}

async fn own_key(caller: &Caller, candidate: &LeaderKey) -> Result<(Option<ResponseHeader>, KeyValue), Status> {
    let own = RangeRequest { key: candidate.key.clone(), ..RangeRequest::default() };
    let RangeResponse { header, mut kvs, .. } = caller.subcall(path::RANGE, own).await?;
    Ok((header, kvs.pop().ok_or(SESSION_EXPIRED)?))
}

/// Removes a candidate from the queue if its call is cancelled or fails.
struct ResignOnDrop(Option<(Caller, LeaderKey)>);

impl Drop for ResignOnDrop {
    fn drop(&mut self) {
        if let Some((caller, candidate)) = self.0.take()
            && let Ok(runtime) = tokio::runtime::Handle::try_current()
        {
            // If this fails, the key is deleted when its lease ends.
            runtime.spawn(async move { resign(&caller, &candidate).await });
        }
    }
}

/// Joins the queue, or keeps the lease's position in it, and waits until all earlier candidates are gone.
async fn campaign(
    caller: Caller,
    request: wire::CampaignRequest,
) -> Result<(Option<ResponseHeader>, LeaderKey), Status> {
    let wire::CampaignRequest { name, mut lease, value } = request;
    if lease == 0 {
        let granted: wire::LeaseGrantResponse =
            caller.subcall(path::GRANT, wire::LeaseGrantRequest { ttl: DEFAULT_LEASE_S, id: 0 }).await?;
        lease = granted.id;
    }
    let all_candidates = candidates(&name);
    let key = [&all_candidates.key, format!("{lease:x}").as_bytes()].concat().into();
    let mut candidate = LeaderKey { name, key, rev: 0, lease };
    let enqueue_response = if_created(&caller, &candidate, put(&candidate, value.clone())).await?;
    candidate.rev = enqueue_response.header.map_or(0, |header| header.revision);
    if !enqueue_response.succeeded {
        // Nothing was attached to the lease, so nothing has checked yet that it is the caller's. This call does.
        let own_lease = wire::LeaseTimeToLiveRequest { id: lease, keys: false };
        caller.subcall::<wire::LeaseTimeToLiveResponse>(path::TIME_TO_LIVE, own_lease).await?;
        let (_, own) = own_key(&caller, &candidate).await?;
        candidate.rev = own.create_revision;
        if own.value != value {
            if_created(&caller, &candidate, put(&candidate, value)).await?;
        }
    }
    // A key from an earlier call may hold the lock, which the failure of this call must not release.
    let mut resign_guard = ResignOnDrop(enqueue_response.succeeded.then(|| (caller.clone(), candidate.clone())));
    let predecessor = RangeRequest {
        limit: 1,
        sort_order: SortOrder::Descend.into(),
        max_create_revision: candidate.rev - 1,
        ..all_candidates
    };
    loop {
        let RangeResponse { header, mut kvs, .. } = caller.subcall(path::RANGE, predecessor.clone()).await?;
        let Some(KeyValue { key, .. }) = kvs.pop() else { break };
        resign_guard.0.get_or_insert_with(|| (caller.clone(), candidate.clone()));
        // On any change to that key, or the end of the watch, the predecessor is looked up again.
        changes(&caller, WatchCreateRequest { key, ..WatchCreateRequest::default() }, header).await?.try_next().await?;
    }
    let (header, own) = own_key(&caller, &candidate).await?;
    resign_guard.0 = None;
    if own.create_revision == candidate.rev { Ok((header, candidate)) } else { Err(SESSION_EXPIRED.into()) }
}

/// The messages of a watch that starts after the revision of a read, without the initial `created` message.
async fn changes(
    caller: &Caller,
    watch: WatchCreateRequest,
    after: Option<ResponseHeader>,
) -> Result<BoxStream<'static, Result<WatchResponse, Status>>, Status> {
    let watch = WatchCreateRequest { start_revision: after.map_or(0, |header| header.revision) + 1, ..watch };
    let request = wire::WatchRequest { request_union: Some(RequestUnion::CreateRequest(watch)) };
    let messages = caller.watch(stream::iter([Ok(encoded(&request))]).boxed()).await?;
    let messages = messages.and_then(|message| ready(decode::<WatchResponse>(message)));
    let changes = messages.try_filter_map(|message| {
        ready(match (message.created, message.canceled) {
            // The node has no memory for the watch.
            (true, true) => Err(TOO_MANY_REQUESTS.into()),
            (true, false) => Ok(None),
            (false, _) => Ok(Some(message)),
        })
    });
    Ok(changes.boxed())
}

/// The elected candidate, now and after each change of it or its value.
async fn observe(caller: Caller, name: Bytes) -> Result<BoxStream<'static, Result<Bytes, Status>>, Status> {
    let all = candidates(&name);
    let watch = WatchCreateRequest { key: all.key.clone(), range_end: all.range_end.clone(), ..Default::default() };
    let RangeResponse { header, kvs, .. } = caller.subcall(path::RANGE, all).await?;
    let events = kvs.into_iter().map(|kv| wire::Event { kv: Some(kv), ..wire::Event::default() }).collect();
    let initial = stream::iter([Ok(WatchResponse { header, events, ..WatchResponse::default() })]);
    let mut candidates_by_key = BTreeMap::new();
    let mut last_sent = None;
    let memory = caller.memory.clone();
    let on_change = move |message: WatchResponse| {
        for event in message.events {
            match (event.r#type(), event.kv) {
                (EventType::Put, Some(kv)) => candidates_by_key.insert(kv.key.clone(), kv),
                (_, deleted) => deleted.and_then(|kv| candidates_by_key.remove(&kv.key)),
            };
        }
        if let Err(refusal) = memory.reserve(Part::State, candidates_by_key.values().map(KeyValue::encoded_len).sum()) {
            return ready(Err(to_etcd_status(refusal.into())));
        }
        let current_leader = candidates_by_key.values().min_by_key(|kv| kv.create_revision).cloned();
        let kv = current_leader.clone().filter(|_| current_leader != last_sent);
        last_sent = current_leader;
        let response = kv.map(|kv| encoded(&LeaderResponse { header: message.header, kv: Some(kv) }));
        ready(if message.canceled { Err(COMPACTED.into()) } else { Ok(response) })
    };
    Ok(initial.chain(changes(&caller, watch, header).await?).try_filter_map(on_change).boxed())
}
