//! Rewrites all files of a running node. Afterwards no file is encrypted with an old key, and none contains data that
//! was deleted before the rewrite.
//!
//! A rewrite only triggers routine operations: a segment roll, a flush, a log purge and a compaction. So a crash at any
//! point needs no special recovery. A member that is down during the rewrite needs a snapshot when it returns.
//!
//! Readers pin old files. A key rotation waits for them indefinitely, but no caller may block an erasure: while one is
//! waiting, cursors are no longer renewed, and the remaining views are closed after [`VIEW_GRACE`].

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

use arc_swap::ArcSwapOption;
use meshstore_api::{
    error::{Error, Fault, Result},
    limits,
    model::transaction::Transaction,
};
use meshstore_raft::{log::Retirement, monitor::space::Level};
use meshstore_store::{Rewrite, RewriteProgress};
use tokio::{
    sync::Mutex,
    time::{Instant, sleep},
};

use crate::{INTERNAL_TIMEOUT, Node, Shared, peers::flush_up_to};

/// How often a rewrite checks whether it can continue.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// How long an erasure waits for open views: as long as a transaction may last.
const VIEW_GRACE: Duration = Duration::from_millis(limits::TRANSACTION_TIMEOUT_MAX_MS);

#[derive(Default)]
pub(crate) struct Rewrites {
    running: Mutex<()>,
    stage: ArcSwapOption<String>,
    /// Whether an erasure waits for the rewrite in progress: its own, or an earlier key rotation.
    is_erasure_waiting: AtomicBool,
    /// Open views before this revision block the rewrite in progress.
    blocking_views_before: AtomicU64,
}

impl Node {
    /// Rewrites the log, the data files and the index. Has no timeout, even when it waits for a leader or for disk
    /// space.
    pub async fn rewrite_files(&self) -> Result<()> {
        let rewrites = &self.shared.rewrites;
        let _one_at_a_time = rewrites.running.lock().await;
        let rewritten = async {
            let applied = self.applied_index();
            // Flushed entries are durable in the log, so none of them still has a segment write pending.
            self.flush(applied).await?;
            self.replace_segments().await?;
            self.replace_storage().await?;
            self.take_inventory().await.map(drop)
        }
        .await;
        rewrites.stage.store(None);
        rewrites.blocking_views_before.store(0, Ordering::Relaxed);
        rewritten
    }

    /// Like [`Node::rewrite_files`], but waits for readers only for a limited time.
    pub async fn rewrite_files_for_erasure(&self) -> Result<()> {
        let is_waiting = &self.shared.rewrites.is_erasure_waiting;
        is_waiting.store(true, Ordering::Relaxed);
        let rewritten = self.rewrite_files().await;
        is_waiting.store(false, Ordering::Relaxed);
        rewritten
    }

    /// The revision before which open views block a rewrite; 0 if none does.
    pub fn rewrite_held_up_before(&self) -> u64 {
        self.shared.rewrites.blocking_views_before.load(Ordering::Relaxed)
    }

    /// What a rewrite is doing or waiting for; `None` if there is none.
    pub fn rewrite_stage(&self) -> Option<String> {
        self.shared.rewrites.stage.load().as_deref().cloned()
    }

    /// Errors: `Unavailable` if the node is stopping.
    fn enter_stage(&self, stage: impl Into<String>) -> Result<()> {
        self.shared.rewrites.stage.store(Some(Arc::new(stage.into())));
        self.shared.check_running()
    }

    pub(super) fn stop_for(&self, fault: Fault) -> Error {
        let error = Error::Unexpected(fault.to_string());
        self.faults().report(fault);
        error
    }

    async fn flush(&self, index: u64) -> Result<()> {
        loop {
            self.enter_stage("flushing")?;
            if flush_up_to(&self.shared.machine, index).await.is_ok() {
                return Ok(());
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    async fn replace_segments(&self) -> Result<()> {
        let Shared { log, consensus, elections, .. } = &*self.shared;
        log.retire_segments();
        loop {
            match log.retirement() {
                Retirement::Done => return Ok(()),
                Retirement::Rolling => self.enter_stage("beginning a new segment of the log")?,
                Retirement::AwaitsPurge(index) if self.applied_index() < index => {
                    self.enter_stage("waiting for the leader to commit the end of the log")?;
                    // Propose a no-op, since an idle cluster would never advance past the indexes of truncated entries.
                    let is_log_behind = log.last().is_none_or(|last| last.index < index);
                    if is_log_behind
                        && self
                            .propose_at_leader(Transaction::default(), Instant::now() + INTERNAL_TIMEOUT)
                            .await
                            .is_ok()
                    {
                        continue;
                    }
                }
                Retirement::AwaitsPurge(index) => {
                    self.flush(index).await?;
                    self.enter_stage("purging the log")?;
                    consensus.purge(index, elections.max * 2).await;
                }
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    async fn replace_storage(&self) -> Result<()> {
        let store = self.shared.machine.store();
        let rewrite = store.rewrite();
        let mut grace_deadline = None;
        loop {
            let store_handle = store.clone();
            let progress = self.run_blocking("rewrite", move || store_handle.rewrite_progress(rewrite)).await?;
            let reason = self.limit_readers(rewrite, &mut grace_deadline);
            match progress.map_err(|fault| self.stop_for(fault))? {
                RewriteProgress::Done => return Ok(()),
                RewriteProgress::OldViews => self.enter_stage(reason.unwrap_or("waiting for earlier reads to end"))?,
                RewriteProgress::Compacting if self.shared.network.space().level() >= Level::Short => {
                    self.enter_stage("short of disk space for rewriting its data")?;
                }
                RewriteProgress::Compacting => self.enter_stage("writing a new copy of its data")?,
                RewriteProgress::InUse(name) => match reason {
                    Some(reason) => self.enter_stage(reason)?,
                    None => self.enter_stage(format!(
                        "waiting for the last reader of {name}, such as a backup or a snapshot"
                    ))?,
                },
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// If an erasure is waiting, puts a time limit on the views that block the rewrite. Returns a stage text that
    /// describes the blocking views; `None` if there are none.
    fn limit_readers(&self, rewrite: Rewrite, grace_deadline: &mut Option<Instant>) -> Option<&'static str> {
        let Shared { machine, pages, rewrites, .. } = &*self.shared;
        let before = machine.store().views_holding_up(rewrite);
        rewrites.blocking_views_before.store(before, Ordering::Relaxed);
        if before == 0 {
            return None;
        }
        if !rewrites.is_erasure_waiting.load(Ordering::Relaxed) {
            return Some("waiting for earlier transactions, cursors and watches to end");
        }
        pages.stop_renewing_before(before);
        if Instant::now() >= *grace_deadline.get_or_insert_with(|| Instant::now() + VIEW_GRACE) {
            tracing::warn!("ending the reads that hold up an erasure");
            machine.store().end_views_holding_up(rewrite);
        }
        Some(match pages.has_any_before(before) {
            true => "waiting up to a minute for the cursors of earlier lists to expire",
            false => {
                "waiting up to five minutes for earlier transactions, and for watches that still send their initial data"
            }
        })
    }
}
