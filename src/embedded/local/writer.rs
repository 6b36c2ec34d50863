//! The writer thread, which alone changes the store.

use std::{
    any::Any,
    ops::Deref,
    panic::{self, AssertUnwindSafe},
    sync::{Arc, Mutex, OnceLock, PoisonError, atomic::Ordering},
    thread::{self, JoinHandle},
    time::Duration,
};

use meshstore_api::{
    Error,
    error::{Cause, Fault},
    model::proposal::Batch,
};
use meshstore_core::{Applied, Change, Meta, State};
use meshstore_domain::{documents, kv};
use meshstore_platform::Environment;

use super::{Keeper, Local, RETRY_AFTER_MS, Reader, index_builder::IndexBuilder, queue::QueuedProposal, stopped};

/// A handle on an open store. The store is closed when the last handle is dropped.
#[derive(Clone)]
pub struct Handle(Arc<OpenStore>);

struct OpenStore {
    local: Arc<Local>,
    /// The writer thread, which returns its keeper when it ends.
    thread: Mutex<Option<JoinHandle<Box<dyn Any + Send>>>>,
}

impl Deref for Handle {
    type Target = Local;

    fn deref(&self) -> &Local {
        &self.0.local
    }
}

impl Handle {
    /// Writes what is still in the queue, and closes the store. Later calls fail. May block until the disk has synced.
    pub fn close(&self) {
        self.0.close();
    }
}

impl OpenStore {
    fn close(&self) {
        drop(self.local.reader.lock().unwrap_or_else(PoisonError::into_inner).take());
        self.local.queue.close();
        let thread = self.thread.lock().unwrap_or_else(PoisonError::into_inner).take();
        // `join` cannot fail: the thread catches panics and records them as faults.
        let keeper = thread.map(JoinHandle::join);
        // Snapshots are closed before the keeper, so that the keeper closes the last connection and can clean up (a SQLite file
        // needs this).
        self.local.end_views(u64::MAX);
        drop(keeper);
    }
}

impl Drop for OpenStore {
    fn drop(&mut self) {
        self.close();
    }
}

/// Starts the writer thread of a store. `meta` is the core's metadata that was stored with the pairs.
///
/// Errors: the thread cannot be started, or the pairs cannot be read.
pub fn start(
    environment: &Environment,
    mut keeper: impl Keeper,
    reader: impl Reader,
    meta: Meta,
) -> Result<Handle, Fault> {
    let clock = Arc::clone(&environment.clock);
    let opened_log_time_ms = meta.log_time_ms;
    let opened_at = clock.monotonic();
    let mut state = State::from_meta(meta);
    let next_expiry_ms = state.next_expiry_ms(&keeper)?.unwrap_or(u64::MAX).into();
    let local = Arc::new(Local {
        reader: Mutex::new(Some(Arc::new(reader))),
        // The lower 64 of the 128 random bits.
        epoch: u64::try_from(clock.random() & u128::from(u64::MAX)).unwrap_or_default(),
        clock,
        opened_log_time_ms,
        opened_at,
        state: Mutex::new(state),
        next_expiry_ms,
        queue: Default::default(),
        pages: Default::default(),
        open_snapshots: Default::default(),
        first_fault: Arc::new(OnceLock::new()),
        scope_turn: Default::default(),
        ids: Default::default(),
        capacity: OnceLock::new(),
    });
    let shared = Arc::clone(&local);
    let body = move || {
        let written = panic::catch_unwind(AssertUnwindSafe(|| write_all(&shared, &mut keeper)));
        let panicked = |_| Err(Fault::bug("the thread of the store panicked (see above)"));
        if let Err(fault) = written.unwrap_or_else(panicked) {
            drop(super::record_fault(&shared.first_fault, fault.clone()));
            fail_queued(&shared, &fault);
        }
        Box::new(keeper) as Box<dyn Any + Send>
    };
    let thread = thread::Builder::new().name("store".into()).spawn(body);
    let thread = thread.map_err(|error| Fault::new(format!("cannot start the thread of the store: {error}")))?;
    Ok(Handle(Arc::new(OpenStore { local, thread: Mutex::new(Some(thread)) })))
}

/// Writes batches until the queue is closed and empty.
fn write_all(local: &Local, keeper: &mut impl Keeper) -> Result<(), Fault> {
    let mut value_indexes = IndexBuilder::<kv::index::build::Build>::default();
    let mut document_indexes = IndexBuilder::<documents::index::Build>::default();
    let mut wait = Duration::ZERO;
    // While there is space to reclaim or an index to build, `wait` is zero: a part of that work alternates with a batch of
    // writes.
    while let Some(mut batch) = local.queue.pop_batch(wait) {
        // The index parts go first in the batch, since they were prepared from the state before the other proposals.
        batch.splice(..0, value_indexes.take_part().into_iter().chain(document_indexes.take_part()));
        if !batch.is_empty() {
            write(local, keeper, batch)?;
        }
        local.pages.expire();
        let has_more_garbage = keeper.reclaim()?;
        if keeper.is_held_up() {
            local.end_views(local.state().meta().revision);
        }
        wait = value_indexes.prepare_next(local).min(document_indexes.prepare_next(local));
        if has_more_garbage {
            wait = Duration::ZERO;
        }
    }
    Ok(())
}

fn write(local: &Local, keeper: &mut impl Keeper, batch: Vec<QueuedProposal>) -> Result<(), Fault> {
    let (proposals, replies): (Vec<_>, Vec<_>) =
        batch.into_iter().map(|pending| (pending.proposal, pending.reply)).unzip();
    let stamped = Batch { log_time_ms: local.now_ms(), wall_ms: local.clock.wall_ms(), proposals };
    let mut state = local.state();
    match apply(&mut state, keeper, &stamped) {
        Ok(applied) => {
            let next_expiry_ms = state.next_expiry_ms(&*keeper)?.unwrap_or(u64::MAX);
            local.next_expiry_ms.store(next_expiry_ms, Ordering::Release);
            drop(state);
            for (reply, outcome) in replies.into_iter().zip(applied.outcomes) {
                // If the caller has given up, it already got an unknown-outcome error.
                let _ = reply.send(Ok(outcome));
            }
            Ok(())
        }
        Err(fault) => {
            let Some(meta) = keeper.take_back() else {
                for reply in replies {
                    // The commit may have reached the disk.
                    let _ = reply.send(Err(Error::Unknown(format!("the store has stopped: {fault}"))));
                }
                return Err(fault);
            };
            *state = State::from_meta(meta);
            drop(state);
            let error = Error::ResourceExhausted {
                cause: Cause::DiskFull,
                reason: fault.to_string(),
                retry_after_ms: RETRY_AFTER_MS,
            };
            for reply in replies {
                let _ = reply.send(Err(error.clone()));
            }
            Ok(())
        }
    }
}

/// Applies a batch, and commits its changes.
fn apply(state: &mut State, keeper: &mut impl Keeper, batch: &Batch) -> Result<Applied, Fault> {
    let applied = state.apply(keeper, batch)?;
    for change in applied.commits.iter().flat_map(|commit| &commit.changes) {
        if let Change::ScopeDropped { scope } = change {
            keeper.forget(&scope.prefix())?;
            for derived in scope.derived() {
                keeper.forget(&derived.prefix())?;
            }
        }
    }
    // If only log time has changed, no commit is made: the next change saves it.
    if !applied.commits.is_empty() {
        keeper.commit(state.meta())?;
    }
    Ok(applied)
}

fn fail_queued(local: &Local, fault: &Fault) {
    local.queue.close();
    while let Some(batch) = local.queue.pop_batch(Duration::ZERO) {
        for pending in batch {
            let _ = pending.reply.send(Err(stopped(fault)));
        }
    }
}
