//! The backups that a cluster makes of itself: the leader makes one when it is due, deletes those that need not be kept, and
//! verifies one by a test restore from time to time.
//!
//! The state says what is due, and which node is working on it ([`meshstore_domain::backups`]). The leader does the
//! work, since only a leader can propose, and so knows whether its *claim*, a lease on this work, still holds. A leader
//! that loses its claim, or its leadership, drops what it was writing. The claim expires, and the next leader starts
//! over.

use std::{
    path::PathBuf,
    sync::{
        Arc, Mutex, PoisonError, Weak,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use futures_util::TryStreamExt as _;
use meshstore_api::{
    Error, Result,
    error::Fault,
    model::{Outcome, ReadMode},
    proto::v1::RunningBackup,
};
use meshstore_core::sweep::Step;
use meshstore_domain::{
    Write,
    backups::{
        Backup, CLAIM_MS, Due, Failures, Ledger, Trial, {self},
    },
};
use meshstore_node::{Job, Node, Request, recover};
use meshstore_platform::{
    Environment,
    config::{
        Config, {self},
    },
};
use tokio::{
    runtime::Handle,
    time::{Instant, sleep},
};

use super::{BackupSource, Description, Keep, Key, Location, Name, Recipients, expendable_at, upload};

/// How often a leader checks whether something is due.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// How long one proposal may take.
const PROPOSAL_TIMEOUT: Duration = Duration::from_secs(5);
/// How often a claim is renewed, and how long it is relied on without a renewal: soon afterwards it expires, and
/// another node may take it.
const RENEW_INTERVAL: Duration = Duration::from_millis(CLAIM_MS / 6);
const CLAIM_VALIDITY: Duration = Duration::from_millis(CLAIM_MS / 2);
/// An unfinished backup older than this is considered abandoned.
const ABANDONED_AFTER_MS: u64 = 86_400_000;
/// Prefix of the directories in the data directory used for test restores.
const TRIAL_PREFIX: &str = "backup-trial-";
/// A test restore needs at most this many times the size of the records.
const TRIAL_SPACE_FACTOR: u64 = 3;

/// The in-memory status of scheduled backups. The state has no ledger until every member can read one; until then the leader
/// records here why the first backup is blocked.
#[derive(Clone, Default)]
pub struct Backups {
    blocked_ledger: Arc<Mutex<Option<Ledger>>>,
    /// Weak, so that it is cleared when the backup finishes, fails or is cancelled.
    running: Arc<Mutex<Weak<Progress>>>,
}

/// A backup's progress.
struct Progress {
    every_ms: u64,
    at_ms: u64,
    bytes: AtomicU64,
    about_bytes: u64,
}

impl Backups {
    /// The ledger in this node's newest state; `None` if no backups are scheduled, or the ledger cannot be read now.
    pub fn ledger(&self, node: &Node) -> Option<Ledger> {
        let stored = Ledger::read(&node.local_view().ok()?).ok()?;
        let while_blocked = || self.blocked_ledger.lock().unwrap_or_else(PoisonError::into_inner).clone();
        let during_first_backup = |progress: Arc<Progress>| Ledger {
            every_ms: progress.every_ms,
            since_ms: progress.at_ms,
            ..Ledger::default()
        };
        stored.or_else(while_blocked).or_else(|| self.progress().map(during_first_backup))
    }

    /// The backup that this node is making now.
    pub fn running(&self) -> Option<RunningBackup> {
        let progress = self.progress()?;
        let Progress { at_ms, ref bytes, about_bytes, .. } = *progress;
        Some(RunningBackup { at_ms, bytes: bytes.load(Relaxed), about_bytes })
    }

    fn progress(&self) -> Option<Arc<Progress>> {
        self.running.lock().unwrap_or_else(PoisonError::into_inner).upgrade()
    }

    /// Records why the first backup is blocked. Returns whether the reason has changed.
    fn record_blocker(&self, empty_ledger: Ledger, failed: Failures) -> bool {
        let mut status = self.blocked_ledger.lock().unwrap_or_else(PoisonError::into_inner);
        let before = status.take();
        let is_new =
            before.as_ref().and_then(|ledger| ledger.failed.as_ref()).is_none_or(|last| last.why != failed.why);
        *status = Some(Ledger { failed: Some(failed), ..before.unwrap_or(empty_ledger) });
        is_new
    }

    fn clear_blocker(&self) {
        *self.blocked_ledger.lock().unwrap_or_else(PoisonError::into_inner) = None;
    }
}

/// The backup scheduler of a node.
pub struct Schedule {
    environment: Environment,
    config: config::Backup,
    recipients: Recipients,
    key: Option<Arc<Key>>,
    data_dir: PathBuf,
    status: Backups,
}

/// Runs the backups and test restores that are due.
impl Job for Schedule {
    async fn step(&mut self, node: &Node) -> Result<Step> {
        match self.run_due(node).await {
            Ok(()) => self.status.clear_blocker(),
            Err(error) => {
                let failed = Failures { times: 1, at_ms: node.wall_ms(), node: node.id(), why: error.to_string() };
                if self.status.record_blocker(self.empty_ledger(node), failed) {
                    tracing::warn!(%error, "a scheduled backup could not be made; trying again");
                }
            }
        }
        Ok(Step::Rest(meshstore_api::model::millis(CHECK_INTERVAL)))
    }

    fn begin_anew(&mut self) {
        self.status.clear_blocker();
    }
}

impl Schedule {
    /// The schedule in the configuration; `None` if it has none. `status` receives the backups' progress.
    ///
    /// Errors: a key is invalid, or cannot be read.
    pub fn new(environment: &Environment, config: &Config, status: Backups) -> Result<Option<Self>, Fault> {
        let Some(backup) = config.cluster.backup.clone() else { return Ok(None) };
        let recipients = Recipients::parse(&backup.recipients)?;
        let key =
            backup.identity.as_deref().map(|path| Key::read(&environment.disk, path).map(Arc::new)).transpose()?;
        let environment = environment.clone();
        let data_dir = config.data_dir.clone();
        Ok(Some(Self { environment, config: backup, recipients, key, data_dir, status }))
    }

    fn every_ms(&self) -> u64 {
        u64::try_from(self.config.every.as_millis()).unwrap_or(u64::MAX)
    }

    /// The ledger before the first backup.
    fn empty_ledger(&self, node: &Node) -> Ledger {
        Ledger { every_ms: self.every_ms(), since_ms: node.wall_ms(), ..Ledger::default() }
    }

    /// Removes what interrupted test restores left.
    pub fn remove_trial_directories(&self) {
        let disk = &self.environment.disk;
        let names = disk.list(&self.data_dir).unwrap_or_default();
        for name in names.iter().filter(|name| name.starts_with(TRIAL_PREFIX)) {
            if let Err(error) = disk.remove_dir_all(&self.data_dir.join(name)) {
                tracing::warn!(name, %error, "cannot remove the files of a test restore");
            }
        }
    }

    async fn run_due(&self, node: &Node) -> Result<()> {
        let view = node.local_view()?;
        let now_ms = node.wall_ms();
        let ledger =
            Ledger { every_ms: self.every_ms(), ..Ledger::read(&view)?.unwrap_or_else(|| self.empty_ledger(node)) };
        let Some(due) = ledger.due(now_ms, self.config.trial_every) else { return Ok(()) };
        let Some(claim) = backups::claim(&view, node.id())? else { return Ok(()) };
        let Some(token) = propose(node, claim).await? else { return Ok(()) };
        let work = async {
            match due {
                Due::Backup => self.back_up(node, ledger).await,
                Due::Trial => self.test_restore(node, ledger).await,
            }
        };
        let ledger = tokio::select! {
            ledger = work => ledger,
            lost = renew_claim(node, token) => return Err(lost),
        };
        propose(node, backups::finish(token, &ledger)).await.map(drop)
    }

    /// Makes a backup, and returns the new ledger.
    async fn back_up(&self, node: &Node, mut ledger: Ledger) -> Ledger {
        let at_ms = node.wall_ms();
        let started_at = Instant::now();
        let times = ledger.failed.take().map_or(0, |failed| failed.times);
        let failed = |times, fault: Fault| {
            tracing::warn!(%fault, "a scheduled backup failed");
            Failures { times, at_ms: node.wall_ms(), node: node.id(), why: fault.to_string() }
        };
        match self.create_backup(node, at_ms).await {
            Ok((location, name, Description { bytes, revision, .. })) => {
                let took_ms = u64::try_from(started_at.elapsed().as_millis()).unwrap_or(u64::MAX);
                let backup = format!("{location}/{name}.backup");
                tracing::info!(backup, revision, bytes, took_ms, "made a backup");
                ledger.made += 1;
                ledger.last = Some(Backup { backup, at_ms, took_ms, revision, bytes, node: node.id() });
                // While new backups cannot be restored, no old ones are deleted.
                let is_trial_ok = ledger.trial.as_ref().is_none_or(|trial| !trial.has_failed());
                ledger.failed = match is_trial_ok {
                    true => {
                        self.prune(&location, &name, node.earliest_wall_ms()).await.err().map(|fault| failed(1, fault))
                    }
                    false => None,
                };
            }
            Err(fault) => ledger.failed = Some(failed(times + 1, fault)),
        }
        ledger
    }

    async fn create_backup(&self, node: &Node, at_ms: u64) -> Result<(Location, Name, Description), Fault> {
        let location = Location::make(&self.environment.disk, &self.config.place)?;
        let unavailable = |error: Error| Fault::new(error.to_string());
        let outgoing =
            node.backup(ReadMode::Linearizable, Instant::now() + PROPOSAL_TIMEOUT).await.map_err(unavailable)?;
        let outgoing = outgoing.await.map_err(unavailable)?;
        let progress = Arc::new(Progress {
            every_ms: self.every_ms(),
            at_ms,
            bytes: AtomicU64::new(0),
            about_bytes: outgoing.bytes,
        });
        *self.status.running.lock().unwrap_or_else(PoisonError::into_inner) = Arc::downgrade(&progress);
        let pieces = outgoing.pieces.inspect_ok(move |piece| {
            progress.bytes.fetch_add(piece.len() as u64, Relaxed);
        });
        let (name, description) = upload(&location, &self.recipients, at_ms, outgoing.bytes, pieces).await?;
        Ok((location, name, description))
    }

    /// Deletes this cluster's backups that the retention policy does not keep, and its abandoned incomplete ones, but
    /// never `newest`.
    async fn prune(&self, location: &Location, newest: &Name, now_ms: u64) -> Result<(), Fault> {
        let (mut complete, mut unfinished) = location.look().await?;
        complete.retain(|name| name.cluster() == newest.cluster());
        unfinished.retain(|name| {
            name.cluster() == newest.cluster()
                && name.made_at_ms() + ABANDONED_AFTER_MS < newest.made_at_ms().min(now_ms)
        });
        let keep = Keep { daily: self.config.keep_daily, monthly: self.config.keep_monthly };
        for name in expendable_at(&complete, keep, now_ms).into_iter().filter(|name| name != newest).chain(unfinished) {
            location.delete(&name).await?;
            tracing::info!(backup = %name, "deleted an old backup");
        }
        Ok(())
    }

    /// Test-restores the last backup, and returns the new ledger.
    async fn test_restore(&self, node: &Node, mut ledger: Ledger) -> Ledger {
        let backup = ledger.last.as_ref().map(|last| last.backup.clone()).unwrap_or_default();
        let restorable = self.recipients.names().is_empty() || self.key.is_some();
        let result = match self.find(&backup).await {
            Ok(source) if restorable => self.restore(node, source).await,
            Ok(source) => self.verify_file(source).await,
            Err(fault) => Err(fault),
        };
        // Only damage means that the backup is bad. Any other error concerns this node or the location.
        let (restored, problem) = match result {
            Ok(()) => (restorable, String::new()),
            Err(fault) => (fault.is_damage(), fault.to_string()),
        };
        let trial = Trial { backup, made: ledger.made, at_ms: node.wall_ms(), restored, problem };
        let Trial { backup, problem, .. } = &trial;
        match (trial.has_failed(), trial.was_hindered()) {
            (true, _) => tracing::error!(backup, problem, "a test restore failed: the backup cannot be restored"),
            (_, true) => tracing::warn!(backup, problem, "a test restore could not be made"),
            _ => tracing::info!(backup, restored, "a test restore succeeded"),
        }
        ledger.trial = Some(trial);
        ledger
    }

    /// The backup with this name, in the location that is configured now.
    async fn find(&self, backup: &str) -> Result<BackupSource, Fault> {
        let location = Location::open(&self.environment.disk, &self.config.place)?;
        let name: Name = backup.rsplit_once('/').map_or(backup, |(_, name)| name).parse()?;
        let description = location.describe(&name).await?;
        Ok(BackupSource::Stored(location, name, description.into()))
    }

    async fn restore(&self, node: &Node, source: BackupSource) -> Result<(), Fault> {
        let status = node.status(false);
        let disk = status.disk.unwrap_or_default();
        let records = status.keyspaces.iter().map(|(_, _, bytes)| bytes);
        let required = disk.needed.saturating_add(records.sum::<u64>().saturating_mul(TRIAL_SPACE_FACTOR));
        if disk.free < required {
            let free = disk.free >> 20;
            let required = required >> 20;
            let text = format!(
                "node {} has no disk space for a test restore: {free} MiB are free, {required} MiB are needed",
                node.id()
            );
            return Err(Fault::new(text));
        }
        let environment = self.environment.clone();
        let key = self.key.clone();
        let directory = self.data_dir.join(format!("{TRIAL_PREFIX}{:016x}", environment.clock.random() >> 64));
        spawn_trial(move || {
            let file = source.open(&environment.disk, key.as_deref(), Arc::new(|_, _| {}))?;
            Handle::current().block_on(recover::rehearse(&environment, file, &directory)).map(drop)
        })
        .await
    }

    async fn verify_file(&self, source: BackupSource) -> Result<(), Fault> {
        let disk = Arc::clone(&self.environment.disk);
        spawn_trial(move || source.compare(&disk, Arc::new(|_, _| {}))).await
    }
}

/// Reads a backup on a thread that may block.
async fn spawn_trial(work: impl FnOnce() -> Result<(), Fault> + Send + 'static) -> Result<(), Fault> {
    let result = tokio::task::spawn_blocking(work).await;
    result.map_err(|error| Fault::new(format!("the trial panicked: {error}")))?
}

/// Proposes a change, and returns its revision; `None` if it lost a race.
async fn propose(node: &Node, write: Write) -> Result<Option<u64>> {
    match node.propose(Request::own(write.guards, write.transaction), Instant::now() + PROPOSAL_TIMEOUT).await? {
        Outcome::Applied { revision, .. } => Ok(Some(revision)),
        Outcome::Raced => Ok(None),
        outcome => Err(Error::Refused(format!("{outcome:?}"))),
    }
}

/// Renews a claim as long as this is polled. Returns the error with which the claim was lost.
async fn renew_claim(node: &Node, token: u64) -> Error {
    let mut renewed_at = Instant::now();
    loop {
        sleep(RENEW_INTERVAL).await;
        let started_at = Instant::now();
        match propose(node, backups::renew(node.id(), token)).await {
            Ok(Some(_)) => renewed_at = started_at,
            Ok(None) => return Error::Conflict("the claim to make backups".into()),
            Err(error) if node.leads().is_none() || renewed_at.elapsed() >= CLAIM_VALIDITY => return error,
            Err(_) => {}
        }
    }
}
