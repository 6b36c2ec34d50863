//! The feature level that each other node supported when it last responded, and the file that keeps this across restarts.
//!
//! It lets a cluster raise its level while a member is down ([`crate::members`]). The file is only a cache: without it, the first
//! use of a feature waits for that member. So damage in it is not a fault, and it is written in place.

use std::{
    io,
    path::Path,
    sync::{Mutex, MutexGuard, PoisonError},
};

use meshstore_api::error::Fault;
use meshstore_platform::disk::{Disk, OpenMode};
use meshstore_raft::peer::report::{Levels, format_levels, parse_levels};

/// The name of the file in the data directory.
pub(super) const FILE: &str = "MEMBER_LEVELS";
/// How much of the file is read: enough for over a thousand nodes.
const MAX_FILE_BYTES: usize = 64 << 10;

/// The levels that were reported to this node.
pub(crate) struct MemberLevels(Mutex<State>);

struct State {
    levels: Levels,
    is_unsaved: bool,
}

impl MemberLevels {
    pub(super) fn load(disk: &dyn Disk, data_dir: &Path) -> Self {
        let mut bytes = vec![0; MAX_FILE_BYTES];
        let file = disk.open(&data_dir.join(FILE), OpenMode::Read);
        let length = file.and_then(|file| file.read_at(&mut bytes, 0)).unwrap_or(0);
        bytes.truncate(length);
        Self(Mutex::new(State { levels: parse_levels(&String::from_utf8_lossy(&bytes)), is_unsaved: false }))
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The level of the node with this data directory.
    pub(crate) fn get(&self, directory: u128) -> Option<u32> {
        self.state().levels.get(&directory).copied()
    }

    /// Records a node's own response.
    pub(crate) fn record(&self, directory: u128, level: u32) {
        let mut state = self.state();
        let before = state.levels.insert(directory, level);
        state.is_unsaved |= before != Some(level);
    }

    /// Records what another member knows of a node that does not respond. Either report may be newer, so the lower
    /// level is kept.
    pub(crate) fn record_indirect(&self, directory: u128, level: u32) {
        let mut state = self.state();
        if state.levels.get(&directory).is_none_or(|known| level < *known) {
            state.levels.insert(directory, level);
            state.is_unsaved = true;
        }
    }

    pub(crate) fn is_unsaved(&self) -> bool {
        self.state().is_unsaved
    }

    /// Writes the file. A write that fails is not repeated until a level changes.
    pub(super) fn save(&self, disk: &dyn Disk, data_dir: &Path) -> Result<(), Fault> {
        let text = {
            let mut state = self.state();
            state.is_unsaved = false;
            format_levels(&state.levels)
        };
        let path = data_dir.join(FILE);
        let write = || -> io::Result<()> {
            let file = disk.open(&path, OpenMode::Create)?;
            file.write_all_at(text.as_bytes(), 0)?;
            file.sync()?;
            disk.sync_dir(data_dir)
        };
        write().map_err(|error| Fault::io("cannot write", &path, &error))
    }
}
