//! The alarm for disk space: it is measured here and reported to the leader, which decides what writes are accepted.
//!
//! A node is *short* of space while less is free than it needs for the next compaction, two segments of the log, and
//! the reserve. A leader that is short refuses writes that grow the data, and transfers leadership to a voter that is
//! not. A follower that is short is reported, and the cluster keeps accepting writes as long as a quorum of the voters
//! has space: one full disk out of three is tolerated, just like one dead node. Without such a quorum writes that grow
//! the data are refused, even if a majority is alive, since each entry would have to go to a disk that is about to
//! fill. Deletes, reads, and session and lease keep-alives are still served. While a node is short, deletions are
//! compacted soon, so that they free space.
//!
//! Free space beyond that need is *spare*. It is the shared budget for everything that a node can do without: garbage
//! in the data files, the index, and log that is retained for other members. Each of these shrinks with the budget, so
//! that none of them makes the node short.
//!
//! The reserve is [held](meshstore_platform::disk::reserve), so if something else fills the disk to the last byte the
//! node still has it, and deletes get their space from it. It counts as free. A node is *full* when half of the reserve
//! is gone. It then rejects entries from a leader, and as the leader it rejects even deletes. It lags but keeps
//! running, and resumes when there is space. Both alarms clear by themselves, with hysteresis.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    sync::{Arc, Weak, atomic::Ordering},
    time::Duration,
};

use meshstore_api::{
    error::{Cause, Error, Fault, Result},
    model::proposal::{Action, Proposal},
};
use meshstore_platform::{Disk, Step, Worker, disk::reserve::Reserve};
use meshstore_raft::{
    consensus::{Leadership, RaftStatus},
    monitor::space::{DiskUsage, Level},
    types::NodeId,
};

use crate::{Node, Shared, write::urgency::Urgency};

/// How often free space is measured. File systems send no notice when they fill up.
const MEASURE_INTERVAL: Duration = Duration::from_secs(1);
/// The interval on a nearly full (*tight*) disk, on which writes could use up the reserve within a second.
const TIGHT_MEASURE_INTERVAL: Duration = Duration::from_millis(100);
/// A disk with fewer spare bytes is tight.
const TIGHT_SPARE_BYTES: u64 = 1 << 30;
/// How often a leader checks the other nodes' disk reports.
const ENFORCE_INTERVAL: Duration = Duration::from_millis(500);
/// The retry-after hint, in milliseconds. It is long, since an operator has to free up space.
const RETRY_AFTER_MS: u64 = 60_000;

/// How much extra log may be retained for a lagging member, in bytes. The size of the files that the member may be sent
/// is added to it.
const LAGGING_MEMBER_BYTES: u64 = 1 << 30;

/// How many bytes of log are retained although their entries are flushed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct LogRetention {
    /// The bytes retained for members that are temporarily down.
    pub(crate) keep_bytes: u64,
    /// The most bytes retained for members that respond, but lag.
    pub(crate) max_bytes: u64,
}

/// The directories of a node, and the sizes from which its need for disk space is computed.
#[derive(Clone)]
pub(crate) struct DiskLayout {
    /// The node's disk, with its reserve.
    pub(crate) reserve: Arc<Reserve>,
    /// Where base, runs and index are.
    pub(crate) storage: PathBuf,
    /// Where the log is.
    pub(crate) log: PathBuf,
    /// Size of a segment of the log, in bytes.
    pub(crate) segment_bytes: u64,
    /// How many bytes of log are retained although their entries are flushed.
    pub(crate) keep_bytes: u64,
    /// The configured size of the reserve.
    pub(crate) reserve_bytes: u64,
}

impl DiskLayout {
    /// Measures free and needed bytes, on the file system with the least to spare. `compaction_bytes` is the bytes that a compaction
    /// would write.
    fn measure(&self, disk: &dyn Disk, compaction_bytes: u64) -> std::io::Result<(u64, u64)> {
        let free = |path: &Path| disk.available_bytes(path);
        let log = self.log_required_bytes();
        if disk.same_file_system(&self.storage, &self.log)? {
            return Ok((free(&self.storage)?, log.saturating_add(compaction_bytes)));
        }
        let storage = (free(&self.storage)?, compaction_bytes.saturating_add(self.reserve_bytes));
        let log = (free(&self.log)?, log);
        let spare = |(free, needed): (u64, u64)| i128::from(free) - i128::from(needed);
        Ok(if spare(log) < spare(storage) { log } else { storage })
    }

    /// The free bytes that the file system of the log needs.
    fn log_required_bytes(&self) -> u64 {
        self.segment_bytes.saturating_mul(2).saturating_add(self.reserve_bytes)
    }

    /// The free bytes that the file system of the store needs, other than for compaction.
    fn store_required_bytes(&self, disk: &dyn Disk) -> u64 {
        let is_shared = disk.same_file_system(&self.storage, &self.log).unwrap_or(true);
        if is_shared { self.log_required_bytes() } else { self.reserve_bytes }
    }

    /// How much log to retain on a disk with this usage, for data files of this size: at most half of the spare bytes.
    pub(crate) fn log_retention(&self, usage: Option<DiskUsage>, file_bytes: u64) -> LogRetention {
        let spare = usage.map_or(u64::MAX, spare_bytes);
        // The log is purged in whole segments.
        let affordable = spare / 2 / self.segment_bytes * self.segment_bytes;
        let keep_bytes = self.keep_bytes.min(affordable);
        // Even a healthy member lags a little, and a snapshot would cost it more space than that.
        let for_lagging = affordable.min(LAGGING_MEMBER_BYTES + file_bytes).max(2 * self.segment_bytes);
        LogRetention { keep_bytes, max_bytes: keep_bytes.saturating_add(for_lagging) }
    }

    /// The level of a disk that was at level `before`. With hysteresis, or else the level would flap
    /// with every segment of the log.
    fn level(&self, before: Level, free: u64, needed: u64) -> Level {
        let full_below = self.reserve_bytes / 2;
        let full_below =
            if before == Level::Full { full_below.saturating_add(self.reserve_bytes / 4) } else { full_below };
        let short_below = if before >= Level::Short { needed.saturating_add(self.segment_bytes) } else { needed };
        match free {
            free if free < full_below => Level::Full,
            free if free < short_below => Level::Short,
            _ => Level::Ample,
        }
    }
}

/// Refills the reserve after blocks were taken from it.
pub(crate) fn refill(reserve: &Reserve) {
    if let Err(error) = reserve.refill() {
        // A broken disk is detected by the next write.
        tracing::debug!(%error, "the reserve cannot be held");
    }
}

/// Measures this node's disk.
pub(crate) fn measure(shared: &Shared) {
    refill(&shared.disk_layout.reserve);
    let store = shared.machine.store();
    let compaction_bytes = store.compaction_bytes().saturating_sub(store.status().compacting_bytes);
    let space = shared.network.space();
    let layout = &shared.disk_layout;
    store.leave_free(layout.store_required_bytes(&*shared.environment.disk));
    let before = space.level();
    let (free, needed) = match layout.measure(&*shared.environment.disk, compaction_bytes) {
        Ok(measured) => measured,
        // The last measurement stays. A broken disk is detected by the next write.
        Err(error) => {
            return tracing::debug!(path = %space.path().display(), %error, "free space cannot be measured");
        }
    };
    let usage = DiskUsage { free, needed, level: layout.level(before, free, needed) };
    space.measured(usage);
    store.set_short_of_space(usage.level >= Level::Short);
    if usage.level == before {
        return;
    }
    let path = space.path().display();
    match usage.level {
        Level::Ample => tracing::info!(%path, "the disk has free space again: {usage}"),
        Level::Short => tracing::warn!(%path, "short of disk space: {usage}"),
        Level::Full => tracing::error!(%path, "the disk is full: {usage}; this node accepts no more entries"),
    }
}

/// The worker that measures disk space periodically until the node stops.
pub(crate) struct SpaceMonitor(pub(crate) Weak<Shared>);

impl Worker for SpaceMonitor {
    fn step(&mut self) -> Result<Step, Fault> {
        let Some(shared) = self.0.upgrade().filter(|shared| !shared.stopping.load(Ordering::Acquire)) else {
            return Ok(Step::Done);
        };
        measure(&shared);
        let is_tight = shared.network.space().own().is_some_and(|usage| spare_bytes(usage) < TIGHT_SPARE_BYTES);
        Ok(Step::WaitFor(if is_tight { TIGHT_MEASURE_INTERVAL } else { MEASURE_INTERVAL }))
    }
}

fn spare_bytes(usage: DiskUsage) -> u64 {
    usage.free.saturating_sub(usage.needed)
}

/// On the leader: decides whether there is space for writes, and transfers leadership to a voter with space if this one has none.
pub(crate) async fn enforce_on_leader(shared: Arc<Shared>) {
    let mut ticks = tokio::time::interval(ENFORCE_INTERVAL);
    ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let mut known = BTreeMap::new();
    loop {
        ticks.tick().await;
        let Ok(status) = shared.consensus.status() else { return };
        if !matches!(shared.consensus.leadership(), Leadership::Me { .. }) {
            shared.write_refusal.store(None);
            known.clear();
            continue;
        }
        let space = shared.network.space();
        let own = shared.node_id;
        let others = space.others();
        log_level_changes(&mut known, &others);
        let refusal = quorum_refusal(&status, own, space.level(), &others);
        let before = shared.write_refusal.load_full();
        match (&before, &refusal) {
            (None, Some(reason)) => tracing::warn!(reason, "writes that grow the data are refused"),
            (Some(_), None) => tracing::info!("all writes are accepted again"),
            _ => {}
        }
        shared.write_refusal.store(refusal.map(Arc::new));
        if let Some(to) = transfer_target(&status, own, space.level(), &others) {
            tracing::info!(to, "short of disk space: transferring leadership");
            shared.consensus.hand_over(to).await;
        }
    }
}

fn log_level_changes(known: &mut BTreeMap<NodeId, Level>, others: &BTreeMap<NodeId, DiskUsage>) {
    for (node, usage) in others {
        let before = known.insert(*node, usage.level).unwrap_or_default();
        match usage.level {
            level if level == before => {}
            Level::Ample => tracing::info!(node, "a follower has free disk space again: {usage}"),
            _ => tracing::warn!(node, "a follower is short of disk space: {usage}"),
        }
    }
}

/// Why writes that grow the data are refused because of the other nodes: the voters that are known to have space do not form a
/// quorum, and at least one is short of space (not just down).
fn quorum_refusal(
    status: &RaftStatus,
    own: NodeId,
    level: Level,
    others: &BTreeMap<NodeId, DiskUsage>,
) -> Option<String> {
    let voters: Vec<NodeId> = status.members.iter().filter(|(.., voter)| *voter).map(|(id, ..)| *id).collect();
    let short: Vec<_> =
        others.iter().filter(|(id, usage)| voters.contains(id) && usage.level >= Level::Short).collect();
    let mut with_space = others.iter().filter(|(id, usage)| voters.contains(id) && usage.level == Level::Ample).count();
    with_space += usize::from(voters.contains(&own) && level == Level::Ample);
    if short.is_empty() || with_space > voters.len() / 2 {
        return None;
    }
    let named: Vec<String> = short.iter().map(|(id, usage)| format!("node {id} ({usage})")).collect();
    Some(format!(
        "only {with_space} of {} voters are known to have room on their disks; short of space: {}",
        voters.len(),
        named.join(", ")
    ))
}

/// The target of a leadership transfer if the leader is short of space: of the voters with space the one with the most
/// complete log.
fn transfer_target(
    status: &RaftStatus,
    own: NodeId,
    level: Level,
    others: &BTreeMap<NodeId, DiskUsage>,
) -> Option<NodeId> {
    if level == Level::Ample {
        return None;
    }
    let has_space = |id: &NodeId| others.get(id).is_some_and(|usage| usage.level == Level::Ample);
    status.furthest_voter(|id| id != own && has_space(&id))
}

/// On the leader: how many bytes of temporary files fit on the disk of every member that accepts entries.
pub fn spill_capacity(node: &Node) -> u64 {
    let shared = &node.shared;
    let space = shared.network.space();
    let disks = space.others().into_values().filter(|usage| usage.level < Level::Full).chain(space.own());
    let reserved_bytes =
        shared.disk_layout.reserve_bytes.saturating_add(shared.machine.store().spill_space().floor_bytes);
    disks.map(|usage| usage.free.saturating_sub(reserved_bytes)).min().unwrap_or(u64::MAX)
}

impl Shared {
    /// Why writes that grow the data are refused, if this node leads and refuses them.
    pub(crate) fn writes_refused(&self) -> Option<String> {
        if !matches!(self.consensus.leadership(), Leadership::Me { .. }) {
            return None;
        }
        let space = self.network.space();
        match space.own().filter(|usage| usage.level >= Level::Short) {
            Some(usage) => {
                let path = space.path().display();
                Some(format!("node {} is short of disk space ({path}: {usage})", self.node_id))
            }
            None => self.write_refusal.load().as_deref().cloned(),
        }
    }

    /// Whether there is space for a proposal. Errors: `ResourceExhausted`, naming the nodes that are short of space;
    /// `Unavailable` if a node with space is about to lead.
    pub(crate) fn check_disk_space(&self, proposal: &Proposal) -> Result<()> {
        let full = self.network.space().level() == Level::Full;
        let needs_space = match &proposal.action {
            Action::Transact(transaction) => full || (transaction.grows() && Urgency::of(proposal) == Urgency::Bulk),
            Action::OpenSession { .. } => full,
            // The other actions are small, and free space by ending sessions or expiring records.
            _ => false,
        };
        let Some(reason) = needs_space.then(|| self.writes_refused()).flatten() else { return Ok(()) };
        let space = self.network.space();
        let status = self.consensus.status().unwrap_or_default();
        if transfer_target(&status, self.node_id, space.level(), &space.others()).is_some() {
            let reason = format!("{reason}, and transfers leadership; try another node");
            return Err(Error::unavailable(Cause::Other, reason));
        }
        let consequence =
            if full { "no writes are accepted" } else { "deletes are accepted, but no writes that grow the data" };
        Err(Error::ResourceExhausted {
            cause: Cause::DiskFull,
            reason: format!("{reason}: {consequence}"),
            retry_after_ms: RETRY_AFTER_MS,
        })
    }
}

#[cfg(test)]
mod tests {
    use meshstore_platform::disk::RealDisk;
    use meshstore_raft::types::Member;

    use super::*;

    const MIB: u64 = 1 << 20;

    fn layout() -> DiskLayout {
        let storage = "storage".into();
        let log = "log".into();
        let reserve = Reserve::new(Arc::new(RealDisk), "reserve".into(), 256 * MIB);
        DiskLayout {
            reserve: Arc::new(reserve),
            storage,
            log,
            segment_bytes: 64 * MIB,
            keep_bytes: 128 * MIB,
            reserve_bytes: 256 * MIB,
        }
    }

    #[test]
    fn the_log_retains_what_the_disk_can_spare() {
        let retention = |spare_mib: u64| {
            let usage = DiskUsage { free: (500 + spare_mib) * MIB, needed: 500 * MIB, level: Level::Ample };
            let LogRetention { keep_bytes, max_bytes } = layout().log_retention(Some(usage), 100 * MIB);
            [keep_bytes / MIB, max_bytes / MIB]
        };
        assert_eq!([100_000, 1_000, 200, 0].map(retention), [[128, 1_252], [128, 576], [64, 192], [0, 128]]);
    }

    #[test]
    fn disk_space_levels_have_hysteresis() {
        let layout = layout();
        let needed = 1_000 * MIB;
        let level = |before, free: u64| layout.level(before, free * MIB, needed);
        assert_eq!(level(Level::Ample, 1_000), Level::Ample);
        assert_eq!(level(Level::Ample, 999), Level::Short);
        assert_eq!(level(Level::Short, 1_063), Level::Short);
        assert_eq!(level(Level::Short, 1_064), Level::Ample);
        assert_eq!(level(Level::Short, 128), Level::Short);
        assert_eq!(level(Level::Ample, 127), Level::Full);
        assert_eq!(level(Level::Full, 191), Level::Full);
        assert_eq!(level(Level::Full, 192), Level::Short);
        assert_eq!(level(Level::Full, 5_000), Level::Ample);
    }

    fn status(voters: u64) -> RaftStatus {
        let members = (1..=voters).map(|id| (id, Member::default(), true)).collect();
        RaftStatus { members, matched: BTreeMap::from([(2, 10), (3, 12)]), ..RaftStatus::default() }
    }

    fn others(levels: &[(NodeId, Level)]) -> BTreeMap<NodeId, DiskUsage> {
        levels.iter().map(|(id, level)| (*id, DiskUsage { free: 5 * MIB, needed: 9 * MIB, level: *level })).collect()
    }

    #[test]
    fn writes_stop_when_no_quorum_has_free_space() {
        use Level::{Ample, Short};
        let refusal = |levels: &[_]| quorum_refusal(&status(3), 1, Ample, &others(levels));
        assert_eq!(refusal(&[(2, Ample), (3, Ample)]), None);
        assert_eq!(refusal(&[(2, Short), (3, Ample)]), None, "one small disk stops nobody's writes");
        assert_eq!(refusal(&[(2, Ample)]), None);
        assert_eq!(refusal(&[]), None, "that others are down is for Raft to say");
        let reason = refusal(&[(2, Short), (3, Short)]).unwrap();
        assert!(
            reason.ends_with("short of space: node 2 (5 MiB free, 9 MiB needed), node 3 (5 MiB free, 9 MiB needed)")
        );
        assert!(refusal(&[(2, Short)]).is_some(), "with node 3 down each write would need the room of node 2");
        assert_eq!(quorum_refusal(&status(1), 1, Short, &others(&[])), None, "the own disk is asked elsewhere");
        assert_eq!(refusal(&[(2, Ample), (3, Ample), (9, Short)]), None, "not a voter");
    }

    #[test]
    fn leadership_moves_to_the_most_up_to_date_voter_with_free_space() {
        use Level::{Ample, Full, Short};
        let to = |own, levels: &[_]| transfer_target(&status(3), 1, own, &others(levels));
        assert_eq!(to(Ample, &[(2, Ample), (3, Ample)]), None);
        assert_eq!(to(Short, &[(2, Ample), (3, Ample)]), Some(3));
        assert_eq!(to(Full, &[(2, Ample), (3, Short)]), Some(2));
        assert_eq!(to(Short, &[(2, Short), (9, Ample)]), None);
        assert_eq!(to(Short, &[]), None, "who is not heard of may not be there");
        let far = RaftStatus { last_log_index: 1_000_000, ..status(3) };
        let to = transfer_target(&far, 1, Short, &others(&[(2, Ample), (3, Ample)]));
        assert_eq!(to, None, "nobody could take writes until they have all that");
    }
}
