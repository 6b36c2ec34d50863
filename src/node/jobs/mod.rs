//! Background jobs of a node: TTL expiry, the log clock, freezing the memtable, log compaction (purging what is flushed), and
//! the supervision of Raft and the workers.

pub(crate) mod leader;
pub(crate) mod wakeups;

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use meshstore_api::{error::Fault, model::proposal::Action};
use meshstore_platform::sabotage::Bug;
use meshstore_raft::{consensus::Leadership, state_machine::Observer, types::NodeId};

use self::wakeups::Wakeups;
use crate::{
    Shared,
    identity::{self, Address},
    lifecycle::fault::Faults,
};

/// How often the age of the memtable is checked. A timer, because an idle node applies nothing that could trigger the check.
const FREEZE_CHECK: Duration = Duration::from_secs(1);
/// How long a leader waits at most before it checks again whether a record is due to expire.
const EXPIRY_CHECK: Duration = Duration::from_secs(1);
/// The pause after a tick for expiry was refused.
const EXPIRY_RETRY: Duration = Duration::from_millis(100);
/// How often a purge that is due, but not done, is reconsidered.
const PENDING_PURGE_CHECK: Duration = Duration::from_millis(200);
/// How often the log's size is checked against the disk space while no purge is pending.
const PURGE_CHECK: Duration = Duration::from_secs(1);

/// Records in the directory's identity that an entry was applied: from then on an empty log means that the log was
/// lost.
pub(crate) async fn mark_started(shared: Arc<Shared>) {
    let mut progress = shared.machine.progress();
    if progress.wait_for(|progress| progress.position.index > 0).await.is_ok()
        && let Err(fault) = shared.directory.set_started()
    {
        shared.faults.report(fault);
    }
}

/// Freezes the memtable when it is old enough, and drops the expired views of paged reads and the queues without consumers.
pub(crate) async fn freeze_memtable(shared: Arc<Shared>) {
    let mut ticks = tokio::time::interval(FREEZE_CHECK);
    loop {
        ticks.tick().await;
        shared.machine.freeze_if_due();
        shared.pages.expire();
        shared.watches.queues().drop_unused();
    }
}

/// After every flush: allows the log to be purged up to the flushed position, and notifies Raft of the newer snapshot.
/// Raft is notified only when every responsive member has the entries that would then be purged. Otherwise a member
/// that installs a snapshot, which takes long for large data, would find the entries after it purged, need another
/// snapshot, and so on.
///
/// A lagging member cannot hold back more log than the disk can spare, since a member that never catches up would fill
/// the disk.
pub(crate) async fn advance_snapshot(shared: Arc<Shared>) {
    let store = shared.machine.store();
    let mut flushed = store.flushed();
    let response_timeout = shared.elections.max * 2;
    let mut announced = None;
    loop {
        let position = *flushed.borrow_and_update();
        let files = store.status();
        let usage = shared.network.space().own();
        let retention = shared.disk_layout.log_retention(usage, files.base_bytes + files.run_bytes);
        if shared.log.excess(retention.max_bytes) > position.map(|position| position.index) && files.frozen_tables == 0
        {
            // Writes to few keys fill the log, but not the memtable.
            store.request_flush();
        }
        let mut is_pending = false;
        if let Some(position) = position {
            if Bug::PurgeEarly.is_on() {
                let applied = shared.machine.progress().borrow().position;
                shared.log.set_purge_floor(applied);
                let _ = shared.log.purge(applied).await;
            }
            shared.log.set_purge_floor(position);
            let purged = shared.log.purged().map(|purged| purged.index);
            let purgeable_beyond = |bytes| {
                shared.log.excess(bytes).map(|index| index.min(position.index)).filter(|index| Some(*index) > purged)
            };
            let due = purgeable_beyond(retention.keep_bytes);
            let overdue = purgeable_beyond(retention.max_bytes).filter(|_| !Bug::UnboundedLog.is_on());
            let member_lags = shared.network.installs() || shared.consensus.holds_up(position.index, response_timeout);
            if overdue.is_some() || (announced != Some(position) && !member_lags) {
                shared.consensus.snapshot_advanced().await;
                announced = Some(position);
            }
            if let Some(index) = due.filter(|_| !member_lags) {
                shared.consensus.purge(index, response_timeout).await;
            }
            if let Some(index) = overdue {
                shared.consensus.force_purge(index).await;
            }
            shared.log.set_overdue(overdue.unwrap_or(0));
            is_pending = due.is_some() || announced != Some(position);
        }
        tokio::select! {
            changed = flushed.changed() => {
                if changed.is_err() {
                    return;
                }
                shared.measures.record_flush(shared.environment.clock.monotonic());
            }
            () = tokio::time::sleep(if is_pending { PENDING_PURGE_CHECK } else { PURGE_CHECK }) => {}
        }
    }
}

/// Starts the log clock when this node has become the leader and has applied its first own entry. Keeps it running while a
/// quorum responds.
pub(crate) async fn run_log_clock(shared: Arc<Shared>) {
    let progress = shared.machine.progress();
    let mut wakeups = Wakeups::new(&shared);
    loop {
        let leadership = shared.consensus.leadership();
        let leads = if let Leadership::Me { term } = leadership {
            // The time is read first: if the process is paused between the two, the ack seems older than it is, and log time
            // is slow, never fast.
            let now = shared.environment.clock.monotonic();
            let age = shared.consensus.quorum_age_ms();
            shared.log_clock.start(term, &progress.borrow(), now);
            if let Some(acked_at) = age.and_then(|age| now.checked_sub(Duration::from_millis(age))) {
                shared.log_clock.record_quorum_ack(term, acked_at);
            }
            true
        } else {
            false
        };
        let stopped = if leads {
            matches!(tokio::time::timeout(shared.log_clock.tick_interval(), wakeups.next()).await, Ok(Err(_)))
        } else {
            wakeups.next().await.is_err()
        };
        if stopped {
            return;
        }
    }
}

/// On the leader: proposes a tick when a record's TTL has run out, so that it expires even if nobody writes.
pub(crate) async fn expire_records(shared: Arc<Shared>) {
    let progress = shared.machine.progress();
    let mut wakeups = Wakeups::new(&shared);
    loop {
        let due = progress.borrow().next_expiry_ms;
        let wait = match (due, shared.consensus.leadership()) {
            (Some(due), Leadership::Me { term }) => {
                let now = shared.log_clock.now_ms(term, shared.environment.clock.monotonic());
                if now < due {
                    Duration::from_millis(due - now).min(EXPIRY_CHECK)
                } else if shared.propose_own(Action::Tick).await.is_ok() {
                    continue;
                } else {
                    // A node that has lost leadership may be refused before it knows that.
                    EXPIRY_RETRY
                }
            }
            _ => EXPIRY_CHECK,
        };
        // A change in the meantime may bring the next expiry forward.
        if let Ok(Err(_)) = tokio::time::timeout(wait, wakeups.next()).await {
            return;
        }
    }
}

/// Stops a node whose data directory belongs to another cluster. It is known to be in the right one if it is the leader now, or
/// has heard from one; a stored vote from before a restart does not count.
pub(crate) async fn stop_if_wrong_cluster(shared: Arc<Shared>, nodes: BTreeMap<NodeId, Address>) {
    let in_right_cluster = || {
        let leads = matches!(shared.consensus.leadership(), Leadership::Me { .. });
        leads || shared.network.freshness().has_heard()
    };
    if let Err(fault) = identity::recognise(&shared.directory, &shared.environment.net, &nodes, in_right_cluster).await
    {
        shared.faults.report(fault);
    }
}

/// Logs leadership changes.
pub(crate) async fn log_leader_changes(shared: Arc<Shared>) {
    let mut watch = shared.consensus.watch_leadership();
    let mut before = Leadership::Unknown;
    loop {
        let leadership = shared.consensus.leadership();
        if leadership != before {
            match &leadership {
                Leadership::Me { term } => {
                    tracing::info!(term, "this node leads");
                    shared.watches.leads(*term);
                }
                Leadership::Other { id, .. } => tracing::info!(leader = id, "another node leads"),
                Leadership::Unknown => tracing::info!("no leader is known"),
            }
            before = leadership;
        }
        if shared.consensus.leadership_changed(&mut watch).await.is_err() {
            return;
        }
    }
}

/// Reports a fault if Raft has stopped by itself.
pub(crate) async fn watch_raft(shared: Arc<Shared>) {
    let mut watch = shared.consensus.watch_leadership();
    while shared.consensus.leadership_changed(&mut watch).await.is_ok() {}
    if let Err(fault) = shared.consensus.check_running() {
        shared.faults.report(fault);
    }
}

/// Stops the node if a worker ends with a fault, or its thread ends unexpectedly.
pub(crate) async fn watch_worker(name: &'static str, running: meshstore_platform::executor::Running, faults: Faults) {
    match running.await {
        Ok(Ok(())) => {}
        Ok(Err(fault)) => faults.report(fault),
        Err(_) => faults.report(Fault::new(format!("the {name} thread ended unexpectedly (see the log for a panic)"))),
    }
}
