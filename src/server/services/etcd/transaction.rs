//! Executes etcd's ranges and transactions within the memory of the call, and retries writes that lose a race.

use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use meshstore_api::{
    Error, Result, limits,
    model::{ReadMode, ScopeId},
};
use meshstore_core::{Commit, View};
use meshstore_domain::{Write, large_deletion, lease};
use meshstore_etcd::{
    chunks,
    history::History,
    keys::Keys,
    range::{self, ResponseBudget},
    txn,
    wire::{self, TxnRequest, TxnResponse, request_op, response_op},
};
use meshstore_node::Node;
use prost::Message as _;
use tokio::{sync::RwLockWriteGuard, time::Instant};

use super::{Etcd, has_caught_up};
use crate::{
    execution::{Caller, Decision, DependsOn, Done, blocking, change},
    middleware::{call::Call, load_limits::Part},
};

/// How often a write is decided concurrently with others before it takes the write lock exclusively.
const SHARED_DECISIONS: usize = 2;

/// The size of a range is not known before it is read. It is read with memory for each of these sizes in turn.
const RANGE_BUDGETS: [usize; 3] = [2 << 20, WHOLE_RANGE_BYTES, limits::ETCD_RANGE_BYTES];
/// A response larger than this is sent in chunks if possible. Chunked ranges are read twice, and an error between
/// chunks cannot be reported with a status.
const WHOLE_RANGE_BYTES: usize = 16 << 20;

/// Bytes of memory for each encoded byte of a response that is being built: for short keys, struct overhead dominates.
const MEMORY_FACTOR: usize = 3;

impl Etcd {
    pub(super) async fn read_range(
        &self,
        call: &Call,
        request: &wire::RangeRequest,
        accepts_chunks: bool,
    ) -> Result<wire::RangeResponse> {
        let max = max_response_bytes(call);
        let mut budgets = RANGE_BUDGETS.into_iter().filter(|bytes| *bytes < max);
        let mut view = self.range_view(call, request).await?;
        let mut bytes = budgets.next().unwrap_or(max);
        call.reserve_response(MEMORY_FACTOR * bytes).await?;
        loop {
            let mut budget = ResponseBudget::new(bytes);
            let read = || match !request.range_end.is_empty() && chunks::serve(&view, request)? {
                true => self.chunks(&view, request.clone())?.join(&view, &mut budget),
                false => range::read(&mut Keys::new(&view)?, &WatchHistory(&self.node), request, &mut budget),
            };
            let response = run_by_size(reads_one_current_key(request), read);
            let is_large = budget.was_too_small() && bytes >= WHOLE_RANGE_BYTES.min(max);
            if is_large && accepts_chunks && chunks::serve(&view, request)? {
                return Ok(wire::RangeResponse::default());
            }
            if !budget.was_too_small() || bytes == max {
                return Ok(wire::RangeResponse { header: self.header(view.revision()), ..response? });
            }
            // The wait may be long, so the call holds neither memory nor a view meanwhile.
            drop(view);
            call.memory.count(Part::Response, 0);
            bytes = budgets.next().unwrap_or(max);
            call.reserve_response(MEMORY_FACTOR * bytes).await?;
            view = Box::pin(self.range_view(call, request)).await?;
        }
    }

    pub(super) async fn range_view(&self, call: &Call, request: &wire::RangeRequest) -> Result<View> {
        self.view(call, request.serializable && has_caught_up(&self.node)).await
    }

    /// The view for a read. A "serializable" one uses the local state, however stale; it waits only briefly
    /// for writes that this node has acknowledged.
    pub(super) async fn view(&self, call: &Call, is_serializable: bool) -> Result<View> {
        let (view, _) = match is_serializable {
            false => self.node.read(ReadMode::Linearizable, None, call.deadline).await?,
            true => {
                self.state.catch_up(&self.node).await;
                self.node.read(ReadMode::AtLeast(0), None, call.deadline).await?
            }
        };
        call.check_permit()?;
        Ok(view)
    }

    /// Puts a key. A plain overwrite needs no read; one that keeps the value or the lease runs as a transaction.
    pub(super) async fn put_key(&self, call: Call, put: wire::PutRequest) -> Result<wire::PutResponse> {
        txn::check_put(&put)?;
        if put.ignore_value || put.ignore_lease {
            // If both the lease and the key are missing, etcd reports the lease here, but the key in a transaction.
            if put.lease != 0 {
                lease::check_exists(&Box::pin(self.view(&call, false)).await?, put.lease.cast_unsigned())?;
            }
            return match Box::pin(self.transact_one(call, put.into())).await? {
                (header, Some(response_op::Response::ResponsePut(put))) => Ok(wire::PutResponse { header, ..put }),
                _ => Err(Error::Unexpected("a put returned another kind of response".into())),
            };
        }
        let principal = call.principal.clone();
        let decide = |view: &View| Ok(Decision { write: Some(txn::overwrite(view, &principal, &put)?), found: () });
        let done = self.change(call.caller(None)?, DependsOn::Guards, decide).await?;
        let prev_kv = put.prev_kv.then(|| txn::replaced(&self.node.empty_view(), done.outcome.as_ref())).transpose()?;
        Ok(wire::PutResponse { header: self.header(done.revision), prev_kv: prev_kv.flatten() })
    }

    /// Runs one operation as a transaction.
    pub(super) async fn transact_one(
        &self,
        call: Call,
        operation: wire::RequestOp,
    ) -> Result<(Option<wire::ResponseHeader>, Option<response_op::Response>)> {
        let TxnResponse { header, mut responses, .. } =
            self.transact(call, &TxnRequest::always(vec![operation])).await?;
        Ok((header, responses.pop().and_then(|only| only.response)))
    }

    pub(super) async fn transact(&self, call: Call, txn: &TxnRequest) -> Result<TxnResponse> {
        txn::check(txn)?;
        let principal = call.principal.clone();
        let is_small = is_small(txn);
        if !is_small {
            call.reserve_response(limits::MANY_BYTES).await?;
        }
        let memory = call.memory.clone();
        let max = max_response_bytes(&call);
        let decide = |view: &View| {
            let mut bytes = limits::MANY_BYTES;
            // Nothing is proposed yet, so the transaction can still be refused if there is no memory for its response.
            loop {
                let mut budget = ResponseBudget::new(bytes);
                let evaluate = || txn::decide(view, &WatchHistory(&self.node), &principal, txn, &mut budget);
                let decided = run_by_size(is_small && bytes == limits::MANY_BYTES, evaluate);
                if !budget.was_too_small() || bytes >= max {
                    let (write, found) = decided?;
                    let deletion_bytes = match &write {
                        Some(write) => self.unspillable_bytes(view, write, memory.max_bytes())?,
                        None => 0,
                    };
                    memory.reserve(Part::Response, MEMORY_FACTOR * found.encoded_len() + deletion_bytes)?;
                    return Ok(Decision { write, found });
                }
                bytes = max.min(4 * bytes);
                memory.reserve(Part::Response, MEMORY_FACTOR * bytes)?;
            }
        };
        let (revision, mut response) = if txn::writes(txn) {
            let Done { revision, found, .. } = self.change(call.caller(None)?, DependsOn::View, decide).await?;
            (revision, found.unwrap_or_default())
        } else {
            let view = self.view(&call, false).await?;
            (view.revision(), decide(&view)?.found)
        };
        txn::finish(&mut response, super::header(&self.node, revision));
        Ok(response)
    }

    /// How much of a large deletion some member would have to keep in memory, because its disk cannot hold the spill.
    ///
    /// Errors: `Refused` if that is more than `max_bytes`.
    fn unspillable_bytes(&self, view: &View, write: &Write, max_bytes: usize) -> Result<usize> {
        if !write.transaction.then.contains(&large_deletion::RAISE_LIMITS) {
            return Ok(0);
        }
        let capacity = usize::try_from(meshstore_node::spill_capacity(&self.node)).unwrap_or(usize::MAX);
        if capacity / 2 >= limits::LARGE_DELETION_BYTES as usize {
            return Ok(0);
        }
        let needed = blocking(|| large_deletion::spill_bytes(view, write))?;
        let unspillable = needed.saturating_sub(capacity);
        if unspillable > max_bytes {
            return Err(Error::Refused(format!(
                "the deletion needs {} MiB of temporary space, but a member has only {} MiB on its disk and {} MiB in memory, \
                 so nothing was deleted; delete smaller ranges",
                needed >> 20,
                capacity >> 20,
                max_bytes >> 20
            )));
        }
        Ok(unspillable)
    }

    /// Executes a write. etcd never refuses a write because of concurrent writers. So a write that keeps losing races
    /// takes the write lock exclusively: it waits for the writes in flight, and blocks new ones.
    pub(super) async fn change<T>(
        &self,
        caller: Caller,
        depends_on: DependsOn,
        decide: impl Fn(&View) -> Result<Decision<T>> + Sync,
    ) -> Result<Done<T>> {
        let node = self.node.as_ref();
        let deadline = caller.deadline;
        let decisions = AtomicUsize::new(0);
        let decide_limited = |view: &View| match decisions.fetch_add(1, Relaxed) {
            ..SHARED_DECISIONS => decide(view),
            _ => Err(conflict()),
        };
        let shared = tokio::time::timeout_at(deadline, self.state.write_lock.read()).await.map_err(|_| conflict())?;
        match change(node, caller.clone(), depends_on, decide_limited).await {
            Err(Error::Conflict(_)) => drop(shared),
            done => return done,
        }
        let _exclusive = self.write_exclusively(deadline).await?;
        Box::pin(change(node, caller, depends_on, &decide)).await
    }

    /// Takes the write lock exclusively: waits for the writes in flight, and blocks new ones.
    pub(super) async fn write_exclusively(&self, deadline: Instant) -> Result<RwLockWriteGuard<'_, ()>> {
        tokio::time::timeout_at(deadline, self.state.write_lock.write()).await.map_err(|_| conflict())
    }
}

/// The size of the largest response that is built whole.
fn max_response_bytes(call: &Call) -> usize {
    limits::ETCD_RANGE_BYTES.min(call.memory.max_bytes() / (MEMORY_FACTOR + 1))
}

fn conflict() -> Error {
    Error::Conflict("what the request reads".into())
}

/// Runs small work inline, and large work so that it does not hold up the other calls of its thread.
fn run_by_size<T>(is_small: bool, work: impl FnOnce() -> T) -> T {
    if is_small { work() } else { blocking(work) }
}

fn reads_one_current_key(range: &wire::RangeRequest) -> bool {
    range.range_end.is_empty() && range.revision <= 0
}

/// Whether a transaction touches only single keys, and none at an old revision.
fn is_small(txn: &TxnRequest) -> bool {
    let mut operations = txn.success.iter().chain(&txn.failure).filter_map(|operation| operation.request.as_ref());
    let is_small_operation = |request: &request_op::Request| match request {
        request_op::Request::RequestRange(range) => reads_one_current_key(range),
        request_op::Request::RequestDeleteRange(delete) => delete.range_end.is_empty(),
        request_op::Request::RequestPut(_) => true,
        request_op::Request::RequestTxn(nested) => is_small(nested),
    };
    txn.compare.iter().all(|compare| compare.range_end.is_empty()) && operations.all(is_small_operation)
}

/// The changes that a node keeps for watchers.
pub(super) struct WatchHistory<'n>(pub(super) &'n Node);

impl History for WatchHistory<'_> {
    fn replay(
        &self,
        mut revision: u64,
        view: &View,
        scopes: Vec<ScopeId>,
        visit: &mut dyn FnMut(&Commit) -> Result<()>,
    ) -> Result<()> {
        let mut watcher = self.0.watches().watcher()?;
        watcher.follow(scopes.clone());
        while revision < view.revision() {
            view.check()?;
            let batch = watcher.changes_after(revision)?;
            revision = batch.until;
            for commit in batch.group.iter().flat_map(|group| group.commits()) {
                if commit.revision > revision && commit.revision <= view.revision() {
                    match batch.group.as_ref().and_then(|group| group.large_commit(commit.revision)) {
                        Some(large) => {
                            scopes.iter().try_for_each(|scope| large.for_each_in(view, *scope, &mut *visit))?
                        }
                        None => visit(commit)?,
                    }
                }
                revision = revision.max(commit.revision);
            }
            if batch.newest && revision < view.revision() {
                // Apply has published the revision, and is about to put it into the ring.
                std::thread::yield_now();
            }
        }
        Ok(())
    }
}
