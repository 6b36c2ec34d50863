//! etcd's service `KV`, and the hash of its keys.

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering::Relaxed},
};

use meshstore_api::{
    Error, Result, limits,
    model::{ReadMode, ScopeId, features},
};
use meshstore_core::{Commit, View};
use meshstore_domain::lease;
use meshstore_etcd::{
    keys::Keys,
    past::{self, History},
    range::{self, Room},
    txn,
    wire::{self, TxnRequest, TxnResponse, request_op, response_op},
};
use meshstore_node::Node;
use prost::Message as _;
use tonic::{Request, Response, Status};

use super::Etcd;
use crate::{
    door::{
        audit::{About, Open, Shown},
        call::Call,
        load_limits::Part,
    },
    execution::{Caller, Decision, DependsOn, Done, apart, change_depending},
    services::handlers::Answer,
};

/// How often a write is decided beside others, before it waits until it is alone.
const SHARED_DECISIONS: usize = 2;
/// The size of a range is not known before it is read. It is read with room for each of these sizes in turn.
const RANGE_ROOMS: [usize; 3] = [2 << 20, 16 << 20, limits::ETCD_RANGE_BYTES];
/// The memory that an answer takes while it is built, for each byte of its room: short keys are mostly struct.
const BYTES_PER_BYTE: usize = 3;

/// The changes that a node keeps for watchers.
pub(super) struct Ring<'n>(pub(super) &'n Node);

impl History for Ring<'_> {
    fn replay(
        &self,
        mut revision: u64,
        view: &View,
        scopes: Vec<ScopeId>,
        visit: &mut dyn FnMut(&Commit) -> Result<()>,
    ) -> Result<()> {
        let mut watcher = self.0.watches().watcher()?;
        watcher.follow(scopes);
        while revision < view.revision() {
            view.check()?;
            let look = watcher.look(revision)?;
            revision = look.until;
            for commit in look.group.iter().flat_map(|group| group.commits()) {
                if commit.revision > revision && commit.revision <= view.revision() {
                    visit(commit)?;
                }
                revision = revision.max(commit.revision);
            }
            if look.newest && revision < view.revision() {
                // Apply has published the revision, and is about to put it into the ring.
                std::thread::yield_now();
            }
        }
        Ok(())
    }
}

/// Runs large work apart, so that it does not hold up the other calls of its thread.
fn by_extent<T>(is_small: bool, work: impl FnOnce() -> T) -> T {
    if is_small { work() } else { apart(work) }
}

fn reads_one_present_key(range: &wire::RangeRequest) -> bool {
    range.range_end.is_empty() && range.revision <= 0
}

/// Whether a transaction touches only single keys, and none of the past.
fn is_small(txn: &TxnRequest) -> bool {
    let mut operations = txn.success.iter().chain(&txn.failure).filter_map(|operation| operation.request.as_ref());
    let is_small = |request: &request_op::Request| match request {
        request_op::Request::RequestRange(range) => reads_one_present_key(range),
        request_op::Request::RequestDeleteRange(delete) => delete.range_end.is_empty(),
        request_op::Request::RequestPut(_) => true,
        request_op::Request::RequestTxn(nested) => is_small(nested),
    };
    txn.compare.iter().all(|compare| compare.range_end.is_empty()) && operations.all(is_small)
}

fn first_key(txn: &TxnRequest) -> &[u8] {
    let of_operation = txn::operations(txn).into_iter().find_map(|request| match request {
        request_op::Request::RequestPut(put) => Some(&put.key),
        request_op::Request::RequestDeleteRange(delete) => Some(&delete.key),
        request_op::Request::RequestRange(range) => Some(&range.key),
        request_op::Request::RequestTxn(_) => None,
    });
    of_operation.map_or(&[], |key| key)
}

impl Etcd {
    pub(super) async fn range(
        self: Arc<Self>,
        mut request: Request<wire::RangeRequest>,
    ) -> Answer<wire::RangeResponse> {
        let open = self.audit(&mut request, ("etcd-range", false), |range| &range.key).await?;
        let answer = async {
            let (call, request) = Call::open(request).await?;
            range::check(&request)?;
            Ok(Response::new(self.read_range(&call, &request).await?))
        };
        let shown = |answer: &wire::RangeResponse| Shown {
            revision: answer.header.map_or(0, |header| header.revision.cast_unsigned()),
            count: answer.kvs.len() as u64,
        };
        self.auditor.end(open, answer.await, shown).await
    }

    async fn read_range(&self, call: &Call, request: &wire::RangeRequest) -> Result<wire::RangeResponse> {
        let most = limits::ETCD_RANGE_BYTES.min(call.memory.most() / (BYTES_PER_BYTE + 1));
        let mut rooms = RANGE_ROOMS.into_iter().filter(|bytes| *bytes < most);
        let mut view = self.view(call, request.serializable).await?;
        let mut bytes = rooms.next().unwrap_or(most);
        call.reserve_answer(BYTES_PER_BYTE * bytes).await?;
        loop {
            let mut room = Room::new(bytes);
            let read = || range::read(&mut Keys::of(&view)?, &Ring(&self.node), request, &mut room);
            let answer = by_extent(reads_one_present_key(request), read);
            if !room.was_too_small() || bytes == most {
                return Ok(wire::RangeResponse { header: self.header(view.revision()), ..answer? });
            }
            // The wait may be long, so the call holds neither memory nor a view meanwhile.
            drop(view);
            call.memory.count(Part::Answer, 0);
            bytes = rooms.next().unwrap_or(most);
            call.reserve_answer(BYTES_PER_BYTE * bytes).await?;
            view = Box::pin(self.view(call, request.serializable)).await?;
        }
    }

    pub(super) async fn put(self: Arc<Self>, mut request: Request<wire::PutRequest>) -> Answer<wire::PutResponse> {
        let open = self.audit(&mut request, ("etcd-put", true), |put| &put.key).await?;
        let answer = async {
            let (call, put) = Call::open(request).await?;
            txn::check_put(&put)?;
            if put.ignore_value || put.ignore_lease {
                // If both the lease and the key are missing, etcd reports the lease here, but the key in a transaction.
                if put.lease != 0 {
                    lease::check_exists(&Box::pin(self.view(&call, false)).await?, put.lease.cast_unsigned())?;
                }
                return match Box::pin(self.only(call, put.into())).await? {
                    (header, Some(response_op::Response::ResponsePut(put))) => Ok(wire::PutResponse { header, ..put }),
                    _ => Err(Error::Unexpected("a put was not answered as one".into())),
                };
            }
            let principal = call.principal.clone();
            let decide = |view: &View| Ok(Decision { write: Some(txn::overwrite(view, &principal, &put)?), found: () });
            let done = self.change(call.caller(None)?, DependsOn::Guards, decide).await?;
            let prev_kv = put.prev_kv.then(|| txn::replaced(&self.node.blind(), done.outcome.as_ref())).transpose()?;
            Ok(wire::PutResponse { header: self.header(done.revision), prev_kv: prev_kv.flatten() })
        };
        self.audited(open, answer.await).await
    }

    pub(super) async fn delete_range(
        self: Arc<Self>,
        mut request: Request<wire::DeleteRangeRequest>,
    ) -> Answer<wire::DeleteRangeResponse> {
        let open = self.audit(&mut request, ("etcd-delete", true), |delete| &delete.key).await?;
        let answer = async {
            let (call, delete) = Call::open(request).await?;
            match self.only(call, delete.into()).await? {
                (header, Some(response_op::Response::ResponseDeleteRange(deleted))) => {
                    Ok(wire::DeleteRangeResponse { header, ..deleted })
                }
                _ => Err(Error::Unexpected("a deletion was not answered as one".into())),
            }
        };
        self.audited(open, answer.await).await
    }

    pub(super) async fn txn(self: Arc<Self>, mut request: Request<TxnRequest>) -> Answer<TxnResponse> {
        let writes = txn::writes(request.get_ref());
        let open = self.audit(&mut request, ("etcd-txn", writes), first_key).await?;
        let answer = async {
            let (call, txn) = Call::open(request).await?;
            self.transact(call, &txn).await
        };
        self.audited(open, answer.await).await
    }

    pub(super) async fn compact(self: Arc<Self>, request: Request<wire::CompactionRequest>) -> Answer<wire::Done> {
        let (call, wire::CompactionRequest { revision, .. }) = Call::open(request).await?;
        let decide = |view: &View| Ok(Decision { write: Some(past::compact(view, revision)?), found: () });
        let done = self.change(call.caller(None)?, DependsOn::View, decide).await?;
        Ok(Response::new(wire::Done { header: self.header(done.revision) }))
    }

    pub(super) async fn hash(self: Arc<Self>, request: Request<wire::HashKvRequest>) -> Answer<wire::HashKvResponse> {
        let (call, wire::HashKvRequest { revision }) = Call::open(request).await?;
        let view = self.view(&call, revision <= 0).await?;
        let hash = apart(|| range::hash(Keys::of(&view)?, &Ring(&self.node), revision))?;
        let compact_revision =
            Some(past::compacted(&view)?).filter(|revision| *revision > 0).map_or(-1, u64::cast_signed);
        Ok(Response::new(wire::HashKvResponse { header: self.header(view.revision()), hash, compact_revision }))
    }

    /// The view for a read. A "serializable" one takes what this node has, however old that is; it waits only a moment
    /// for writes that this node has acknowledged.
    pub(super) async fn view(&self, call: &Call, is_serializable: bool) -> Result<View> {
        let (view, _) = match is_serializable {
            false => self.node.read(ReadMode::Linearizable, None, call.deadline).await?,
            true => {
                self.kept.catch_up(&self.node).await;
                self.node.read(ReadMode::AtLeast(0), None, call.deadline).await?
            }
        };
        call.check_permit()?;
        Ok(view)
    }

    /// Runs one operation as a transaction.
    async fn only(
        &self,
        call: Call,
        operation: wire::RequestOp,
    ) -> Result<(Option<wire::ResponseHeader>, Option<response_op::Response>)> {
        let TxnResponse { header, mut responses, .. } =
            self.transact(call, &TxnRequest::always(vec![operation])).await?;
        Ok((header, responses.pop().and_then(|only| only.response)))
    }

    async fn transact(&self, call: Call, txn: &TxnRequest) -> Result<TxnResponse> {
        txn::check(txn)?;
        let principal = call.principal.clone();
        let is_small = is_small(txn);
        if !is_small {
            call.reserve_answer(limits::MANY_BYTES).await?;
        }
        let memory = call.memory.clone();
        let decide = |view: &View| {
            let (write, found) = by_extent(is_small, || txn::decide(view, &Ring(&self.node), &principal, txn))?;
            // The answer is held until the write is acknowledged. Nothing is proposed yet, so it can still be refused.
            memory.reserve(Part::Answer, BYTES_PER_BYTE * found.encoded_len())?;
            Ok(Decision { write, found })
        };
        let (revision, mut answer) = if txn::writes(txn) {
            let Done { revision, found, .. } = self.change(call.caller(None)?, DependsOn::View, decide).await?;
            (revision, found.unwrap_or_default())
        } else {
            let view = self.view(&call, false).await?;
            (view.revision(), decide(&view)?.found)
        };
        txn::finish(&mut answer, super::header(&self.node, revision));
        Ok(answer)
    }

    /// Makes a change. etcd never refuses one because of other writers. So one that keeps losing races waits for those under way,
    /// and holds back the next ones.
    async fn change<T>(
        &self,
        caller: Caller,
        depends_on: DependsOn,
        decide: impl Fn(&View) -> Result<Decision<T>> + Sync,
    ) -> Result<Done<T>> {
        let node = self.node.as_ref();
        let deadline = caller.deadline;
        node.require(features::ETCD, deadline).await?;
        let crowded = || Error::Conflict("what the request reads".into());
        let decisions = AtomicUsize::new(0);
        let for_a_while = |view: &View| match decisions.fetch_add(1, Relaxed) {
            ..SHARED_DECISIONS => decide(view),
            _ => Err(crowded()),
        };
        let shared = tokio::time::timeout_at(deadline, self.kept.turns.read()).await.map_err(|_| crowded())?;
        match change_depending(node, caller.clone(), depends_on, for_a_while).await {
            Err(Error::Conflict(_)) => drop(shared),
            done => return done,
        }
        let _alone = tokio::time::timeout_at(deadline, self.kept.turns.write()).await.map_err(|_| crowded())?;
        Box::pin(change_depending(node, caller, depends_on, &decide)).await
    }

    /// Begins to record a call, if the configuration asks for that.
    async fn audit<T: Sync>(
        &self,
        request: &mut Request<T>,
        operation: (&str, bool),
        key: fn(&T) -> &[u8],
    ) -> Result<Option<Open>, Status> {
        if !self.kept.is_audited {
            return Ok(None);
        }
        let about = |asked: &T| About::of_etcd_key(key(asked));
        Box::pin(self.auditor.begin(request, operation, about)).await
    }

    async fn audited<A>(&self, open: Option<Open>, answer: Result<A>) -> Answer<A> {
        self.auditor.end(open, answer.map(Response::new).map_err(Status::from), |_| Shown::default()).await
    }
}
