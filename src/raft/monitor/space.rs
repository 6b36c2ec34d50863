//! Disk space of the nodes: what this node measured of its own disk, and what the others reported.
//!
//! A node reports its space in every response to an append, so a leader's knowledge of its followers is a few heartbeats old at
//! most. A node that has not reported recently counts neither as short of space nor as having space.

use std::{
    collections::BTreeMap,
    fmt,
    path::{Path, PathBuf},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use meshstore_api::proto::v1;
use meshstore_platform::Clock;

use crate::types::NodeId;

/// Older reports are ignored.
const MAX_REPORT_AGE: Duration = Duration::from_secs(3);

/// How full a disk is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Level {
    /// There is enough space.
    #[default]
    Ample,
    /// Less is free than a compaction and the log may need: writes that grow the data are refused.
    Short,
    /// Even the reserve is being used up: nothing that takes space is accepted, not even entries from the leader.
    Full,
}

/// Free and needed space on a node's disk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DiskUsage {
    /// Free bytes.
    pub free: u64,
    /// The bytes that should be free.
    pub needed: u64,
    /// How full the disk is, judged by these two.
    pub level: Level,
}

impl fmt::Display for DiskUsage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} MiB free, {} MiB needed", self.free >> 20, self.needed.div_ceil(1 << 20))
    }
}

impl From<DiskUsage> for v1::DiskSpace {
    fn from(DiskUsage { free, needed, level }: DiskUsage) -> Self {
        Self { free_bytes: free, needed_bytes: needed, short: level >= Level::Short, full: level == Level::Full }
    }
}

impl From<v1::DiskSpace> for DiskUsage {
    fn from(space: v1::DiskSpace) -> Self {
        let level = match (space.full, space.short) {
            (true, _) => Level::Full,
            (false, true) => Level::Short,
            (false, false) => Level::Ample,
        };
        Self { free: space.free_bytes, needed: space.needed_bytes, level }
    }
}

/// The latest disk usage of this node and of its peers.
pub struct Space {
    clock: Arc<dyn Clock>,
    /// The data directory, for use in error messages.
    path: PathBuf,
    reports: Mutex<Reports>,
}

#[derive(Default)]
struct Reports {
    own: Option<DiskUsage>,
    /// The last report of each node, and when it came (monotonic).
    others: BTreeMap<NodeId, (DiskUsage, Duration)>,
}

impl Space {
    /// Starts without any reports. `path` is this node's data directory.
    pub fn new(clock: Arc<dyn Clock>, path: &Path) -> Self {
        Self { clock, path: path.to_owned(), reports: Mutex::default() }
    }

    fn reports(&self) -> MutexGuard<'_, Reports> {
        // A panic cannot leave this half changed: each report is replaced as a whole.
        self.reports.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// This node's data directory.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// The last measurement of this node's disk; `None` before the first.
    pub fn own(&self) -> Option<DiskUsage> {
        self.reports().own
    }

    /// How full this node's disk is.
    pub fn level(&self) -> Level {
        self.own().unwrap_or_default().level
    }

    /// Records a measurement of this node's disk.
    pub fn measured(&self, usage: DiskUsage) {
        self.reports().own = Some(usage);
    }

    /// Records the disk usage that another node has reported.
    pub fn reported(&self, node: NodeId, usage: DiskUsage) {
        let now = self.clock.monotonic();
        self.reports().others.insert(node, (usage, now));
    }

    /// The reports of the other nodes, without old ones.
    pub fn others(&self) -> BTreeMap<NodeId, DiskUsage> {
        let now = self.clock.monotonic();
        let reports = self.reports();
        let fresh =
            reports.others.iter().filter(|(_, (_, received_at))| now.saturating_sub(*received_at) <= MAX_REPORT_AGE);
        fresh.map(|(node, (usage, _))| (*node, *usage)).collect()
    }
}

#[cfg(test)]
mod tests {
    use meshstore_platform::clock::testing::ManualClock;

    use super::*;

    #[test]
    fn stale_reports_are_ignored() {
        let clock = Arc::new(ManualClock::default());
        let space = Space::new(clock.clone(), Path::new("data"));
        let short = DiskUsage { free: 1, needed: 2, level: Level::Short };
        space.reported(2, short);
        clock.set_ms(2_000);
        space.reported(3, DiskUsage::default());
        assert_eq!(space.others(), BTreeMap::from([(2, short), (3, DiskUsage::default())]));
        clock.set_ms(4_000);
        assert_eq!(space.others(), BTreeMap::from([(3, DiskUsage::default())]));
        assert_eq!((space.own(), space.level()), (None, Level::Ample));
        space.measured(short);
        assert_eq!((space.own(), space.level()), (Some(short), Level::Short));
    }

    #[test]
    fn a_report_survives_the_wire() {
        for level in [Level::Ample, Level::Short, Level::Full] {
            let usage = DiskUsage { free: 5, needed: 7, level };
            assert_eq!(DiskUsage::from(v1::DiskSpace::from(usage)), usage);
        }
        let usage = DiskUsage { free: 5 << 20, needed: (6 << 20) + 1, level: Level::Short };
        assert_eq!(usage.to_string(), "5 MiB free, 7 MiB needed");
    }
}
