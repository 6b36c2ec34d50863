//! Replaces all files of a running node by new ones. Afterwards none is under an old key, and none has anything that was gone from
//! the state before.
//!
//! It only asks for what a node does anyway: a new segment, a flush, a purge of the log, a compaction. So a crash at any point
//! leaves what a crash always may. A member that is down meanwhile needs a snapshot when it is back.

use std::{sync::Arc, time::Duration};

use arc_swap::ArcSwapOption;
use meshstore_api::{
    error::{Error, Fault, Result},
    model::transaction::Transaction,
};
use meshstore_raft::{log::Retirement, monitor::space::Level};
use meshstore_store::RewriteProgress;
use tokio::{
    sync::Mutex,
    time::{Instant, sleep},
};

use crate::{INTERNAL_TIMEOUT, Node, Shared, peers::flush_up_to};

/// How often a rewrite looks whether it can go on.
const POLL: Duration = Duration::from_millis(100);

#[derive(Default)]
pub(crate) struct Rewrites {
    turn: Mutex<()>,
    stage: ArcSwapOption<String>,
}

impl Node {
    /// Rewrites the log, the data files and the index. Waits as long as it takes, also for a leader or for room on the disk.
    pub async fn rewrite_files(&self) -> Result<()> {
        let rewrites = &self.shared.rewrites;
        let _one_at_a_time = rewrites.turn.lock().await;
        let rewritten = async {
            let applied = self.applied_index();
            // What is flushed is durable in the log, so none of it is still on its way into a segment.
            self.flush(applied).await?;
            self.replace_segments().await?;
            self.replace_storage().await?;
            self.take_inventory().await.map(drop)
        }
        .await;
        rewrites.stage.store(None);
        rewritten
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
            sleep(POLL).await;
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
                    // An idle cluster would never get beyond the indexes of truncated entries.
                    let is_short = log.last().is_none_or(|last| last.index < index);
                    if is_short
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
            sleep(POLL).await;
        }
    }

    async fn replace_storage(&self) -> Result<()> {
        let store = self.shared.machine.store();
        let rewrite = store.rewrite();
        loop {
            let examined = store.clone();
            let progress = self.run_blocking("rewrite", move || examined.rewrite_progress(rewrite)).await?;
            match progress.map_err(|fault| self.stop_for(fault))? {
                RewriteProgress::Done => return Ok(()),
                RewriteProgress::OldViews => self.enter_stage("waiting for earlier transactions and cursors to end")?,
                RewriteProgress::Compacting if self.shared.network.space().level() >= Level::Short => {
                    self.enter_stage("short of disk space for a new copy of its data")?;
                }
                RewriteProgress::Compacting => self.enter_stage("writing a new copy of its data")?,
                RewriteProgress::InUse(name) => self.enter_stage(format!("waiting for the last reader of {name}"))?,
            }
            sleep(POLL).await;
        }
    }
}
