//! The topology stage of an [erasure](crate::erasure): compacts the history of the topology, so that no removed or
//! replaced item remains in it.
//!
//! For each existing item only its last edit is kept, rewritten as if it had created the item. So replaying the history
//! from the start still yields the current topology, and a watcher can begin at revision 0.

use std::collections::BTreeMap;

use meshstore_api::{
    Error, Result,
    model::{
        topology::{Change, Edit, HistoryEntry, ItemKind},
        transaction::{Operation, Put},
    },
};
use meshstore_core::View;
use meshstore_store::codec::{self, Kind};

use super::{confirm, history};
use crate::{
    erasure_state::{self, Progress},
    list::successor,
};

/// A step stops once it has written this many bytes.
const STEP_BYTES: usize = 1 << 20;

/// Compacts the oldest entries first, so that a new leader still finds the last edit of each item.
#[derive(Default)]
pub(crate) struct Compaction {
    /// `None` before the first step.
    summary: Option<HistorySummary>,
    /// The entries before this position are already compacted.
    from: Vec<u8>,
}

#[derive(Default)]
struct HistorySummary {
    /// The revision of the last edit of each item, by its id.
    last_edits: BTreeMap<String, u64>,
    /// The last revision that has removed or replaced an item. Later entries stay as they are.
    floor: u64,
    /// The ids of the meshes whose last change may still have to be recorded.
    meshes: Vec<String>,
}

impl Compaction {
    pub(crate) fn step(&mut self, view: &View, until: u64) -> Result<Progress> {
        if obstacle(view, until)?.is_some() {
            return Ok(Progress::Wait);
        }
        let summary = match &mut self.summary {
            Some(summary) => summary,
            None => self.summary.insert(HistorySummary::of(view, until)?),
        };
        if let Some(mesh_id) = summary.meshes.last() {
            let operation = record_last_change(view, mesh_id, summary.floor)?;
            summary.meshes.pop_if(|_| operation.is_none());
            return Ok(operation.map_or(Progress::More, |operation| Progress::Write(vec![], vec![operation])));
        }
        let mut page = history::read_from(view, &self.from)?;
        page.retain(|(_, entry)| entry.revision <= summary.floor);
        let Some((last, _)) = page.last() else { return Ok(Progress::Done) };
        let mut operations = Vec::new();
        let mut bytes = 0;
        for (position, entry) in &page {
            let key = history::scope().key(position);
            let change = Change { edits: summary.surviving_edits(entry), ..entry.change.clone() };
            if bytes >= STEP_BYTES {
                break;
            } else if change.edits.is_empty() {
                operations.push(Operation::Delete { key });
            } else if change != entry.change {
                let value = codec::encode(Kind::TopologyChange, &change);
                bytes += value.len();
                operations.push(Operation::Put { key, put: Put::value(value) });
            }
        }
        if operations.is_empty() {
            self.from = successor(last);
            return Ok(Progress::More);
        }
        operations.push(erasure_state::put_floor(history::scope(), summary.floor));
        Ok(Progress::Write(vec![], operations))
    }
}

/// Describes what blocks the compaction, if anything: rolling back an unconfirmed change needs the items that it replaced.
pub(crate) fn obstacle(view: &View, until: u64) -> Result<Option<String>> {
    let pending = confirm::pending(view)?.filter(|(revision, _)| *revision <= until);
    Ok(pending.map(|(revision, _)| format!("the change of revision {revision} waits for its confirmation")))
}

/// The operation that stores the revision of a mesh's last change, if that is needed. The change may be a removal,
/// whose history entry compaction deletes, but the mesh's nodes must still apply that revision to count as converged.
fn record_last_change(view: &View, mesh_id: &str, floor: u64) -> Result<Option<Operation>> {
    let last = match history::last_change_of(view, mesh_id) {
        Err(Error::NotFound { .. }) => return Ok(None),
        last => last?,
    };
    let key = erasure_state::last_change_key(mesh_id);
    let is_needed = last <= floor && erasure_state::read_revision(view, &key)? < last;
    Ok(is_needed.then(|| erasure_state::put_revision(key, last)))
}

impl HistorySummary {
    fn of(view: &View, until: u64) -> Result<Self> {
        let mut summary = Self { floor: erasure_state::floor(view, history::scope())?, ..Self::default() };
        history::for_each_entry(view, 0, until, |HistoryEntry { revision, change, .. }| {
            for edit in &change.edits {
                summary.last_edits.extend(edit.item().map(|item| (item.id().to_owned(), revision)));
                if edit.before.is_some() {
                    summary.floor = summary.floor.max(revision);
                }
            }
        })?;
        summary.meshes =
            summary.last_edits.keys().filter(|id| id.starts_with(ItemKind::Mesh.prefix())).cloned().collect();
        Ok(summary)
    }

    fn surviving_edits(&self, entry: &HistoryEntry) -> Vec<Edit> {
        let items = entry.change.edits.iter().filter_map(|edit| edit.after.as_ref());
        let surviving = items.filter(|item| self.last_edits.get(item.id()) == Some(&entry.revision));
        surviving.map(|item| Edit { before: None, after: Some(item.clone()) }).collect()
    }
}
