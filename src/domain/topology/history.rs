//! The history of the topology: a list of changes, and the difference between two revisions.

use std::collections::BTreeMap;

use bytes::Bytes;
use meshstore_api::{
    Error, Result,
    model::{
        Key, Record, ScopeId, keyspace,
        mesh::{Page, PageRequest},
        topology::{Cause, Change, Edit, HistoryEntry, Item, ItemKind, Note},
        transaction::{Operation, Put},
    },
};
use meshstore_core::View;
use meshstore_store::codec::{self, Kind};

use super::draft::{Draft, corrupt};
use crate::{
    erasure_state,
    list::{Pager, Range, records, successor},
};

const SCOPE: ScopeId = ScopeId::new(keyspace::TOPOLOGY_CHANGES, keyspace::NO_SCOPE);
/// The total size of edits at which a change is split into another entry. An entry may exceed it by one edit.
const ENTRY_BYTES: usize = 128 << 10;
/// How many entries are read at once.
const READ_BATCH: usize = 64;
/// How many entries are read at once for a watcher, which may be slow and hold them for long.
const WATCH_BATCH: usize = 16;

/// Divides the edits of a change among entries.
fn split(edits: Vec<Edit>) -> Vec<Vec<Edit>> {
    let mut parts = vec![Vec::new()];
    let mut bytes = 0;
    for edit in edits {
        bytes += codec::payload_len(&edit);
        if bytes > ENTRY_BYTES && parts.last().is_some_and(|part| !part.is_empty()) {
            parts.push(Vec::new());
            bytes = 0;
        }
        if let Some(part) = parts.last_mut() {
            part.push(edit);
        }
    }
    parts
}

/// The operations that store the history entries of a change.
pub(super) fn entries(note: &Note, cause: &Cause, edits: Vec<Edit>) -> Vec<Operation> {
    let entry = |edits| {
        let Note { author, reason } = note.clone();
        let change = Change { author, reason, cause: cause.clone(), edits };
        let put = Put::value(codec::encode(Kind::TopologyChange, &change));
        Operation::PutStamped { prefix: SCOPE.key(&[]), put }
    };
    split(edits).into_iter().map(entry).collect()
}

/// The edits in the entries that an uncommitted transaction has written under these keys.
///
/// Errors: those of the view.
pub fn uncommitted_edits(view: &View, keys: &[Key]) -> Result<Vec<Edit>> {
    let mut edits = Vec::new();
    for key in keys {
        if let Some(record) = view.record(key)? {
            edits.extend(entry(view, key, &record)?.change.edits);
        }
    }
    Ok(edits)
}

/// Whether this is the key of a history entry.
pub fn is_entry(key: &Key) -> bool {
    key.scope() == SCOPE
}

fn decode(view: &View, key: &Key, value: &[u8], at_ms: u64) -> Result<HistoryEntry> {
    let change = codec::decode(Kind::TopologyChange, value).map_err(|error| corrupt(view, key, &error))?;
    let position = key.user_bytes();
    let revision = position.first_chunk::<8>().ok_or_else(|| corrupt(view, key, &"no revision"))?;
    Ok(HistoryEntry { revision: u64::from_be_bytes(*revision), at_ms, change })
}

/// A request for a page of the history, oldest entries first.
#[derive(Debug)]
pub struct List {
    since: u64,
    pager: Pager,
}

/// Requests a page of the entries after a revision. Errors: `InvalidArgument`.
pub fn list(since: u64, page: &PageRequest) -> Result<List> {
    let range = Range { start: after(since), end: None };
    Ok(List { since, pager: Pager::open(keyspace::TOPOLOGY_CHANGES, &since, range, page)? })
}

/// The position right after the entries of a revision.
pub(crate) fn after(revision: u64) -> Vec<u8> {
    revision.saturating_add(1).to_be_bytes().to_vec()
}

impl List {
    /// The revision at which the page must be read, if it continues a list; `None` for the first page.
    pub fn revision(&self) -> Option<u64> {
        self.pager.revision()
    }

    /// Reads the page. Errors: `InvalidArgument` for a cursor that this store did not issue, or an erased revision.
    pub fn read(&self, view: &View) -> Result<Page<HistoryEntry>> {
        check_not_erased(view, "since_revision", self.since)?;
        self.pager.read(view, records(view, SCOPE), |_, (key, record)| {
            Ok((decode(view, &key, &record.value, record.created_at_ms)?, record.value.len()))
        })
    }
}

/// The scope of the history entries.
pub(crate) const fn scope() -> ScopeId {
    SCOPE
}

/// Decodes an entry from its record.
pub(crate) fn entry(view: &View, key: &Key, record: &Record) -> Result<HistoryEntry> {
    decode(view, key, &record.value, record.created_at_ms)
}

/// The next few entries from a position on, each with its position.
pub(crate) fn read_from(view: &View, position: &[u8]) -> Result<Vec<(Bytes, HistoryEntry)>> {
    let records = view.records(SCOPE, position, None, WATCH_BATCH)?;
    records.iter().map(|(key, record)| Ok((key.user_bytes(), entry(view, key, record)?))).collect()
}

/// Calls `visit` for the entries with `since < revision <= until`, in order.
pub(super) fn for_each_entry(view: &View, since: u64, until: u64, mut visit: impl FnMut(HistoryEntry)) -> Result<()> {
    let mut start = after(since);
    let end = after(until);
    loop {
        let records = view.records(SCOPE, &start, Some(&end), READ_BATCH)?;
        let count = records.len();
        for (key, record) in records {
            start = successor(&key.user_bytes());
            visit(decode(view, &key, &record.value, record.created_at_ms)?);
        }
        if count < READ_BATCH {
            return Ok(());
        }
    }
}

/// Searches from the newest entry backwards, and returns the first `Some` of `find`.
pub(super) fn find_last<T>(view: &View, find: impl Fn(&Change) -> Option<T>) -> Result<Option<T>> {
    let mut end = None;
    while let Some((key, record)) = view.records_back(SCOPE, &[], end.as_deref(), 1)?.pop() {
        if let Some(found) = find(&entry(view, &key, &record)?.change) {
            return Ok(Some(found));
        }
        end = Some(key.user_bytes());
    }
    Ok(None)
}

/// The difference between two revisions, item by item. Errors: `InvalidArgument` for future or erased revisions.
pub fn diff(view: &View, from: u64, to: u64) -> Result<Vec<Edit>> {
    let to = if to == 0 { view.revision() } else { to };
    check_revision(view, "to", to)?;
    if from > to {
        return Err(Error::invalid("from", from.to_string(), format!("must not be after revision {to}")));
    }
    check_not_erased(view, "from", from)?;
    let mut edits: BTreeMap<String, Edit> = BTreeMap::new();
    for_each_entry(view, from, to, |entry| {
        for edit in entry.change.edits {
            let Some(id) = edit.item().map(|item| item.id().to_owned()) else {
                continue;
            };
            // While the history is being compacted, its first edit of an item may not be the creation.
            let edit = Edit { before: edit.before.filter(|_| from > 0), ..edit };
            edits.entry(id).and_modify(|earlier| earlier.after.clone_from(&edit.after)).or_insert(edit);
        }
    })?;
    let mut edits: Vec<Edit> = edits.into_values().filter(|edit| edit.before != edit.after).collect();
    edits.sort_by_key(|edit| edit.item().map(Item::kind));
    Ok(edits)
}

/// If an erasure has [compacted](super::compaction) the history past `revision`, the oldest revision that is still
/// available. Revision 0 is always available.
pub(crate) fn erased_up_to(view: &View, revision: u64) -> Result<Option<u64>> {
    Ok(Some(erasure_state::floor(view, SCOPE)?).filter(|floor| (1..*floor).contains(&revision)))
}

/// One synthetic change that replaces the compacted history, and creates each item after those that it refers to. Empty if
/// nothing was compacted.
pub(crate) fn erased_past(view: &View) -> Result<Vec<HistoryEntry>> {
    let revision = erasure_state::floor(view, SCOPE)?;
    let Some(last) = erasure_state::Erasure::last(view)?.filter(|_| revision > 0) else { return Ok(Vec::new()) };
    let entry = |edits| {
        let change =
            Change { author: String::new(), reason: "earlier changes were erased".into(), cause: Cause::Edit, edits };
        HistoryEntry { revision, at_ms: last.begun().at_ms, change }
    };
    Ok(split(diff(view, 0, revision)?).into_iter().map(entry).collect())
}

fn check_not_erased(view: &View, field: &str, revision: u64) -> Result<()> {
    let Some(floor) = erased_up_to(view, revision)? else { return Ok(()) };
    Err(Error::invalid(field, revision.to_string(), format!("is too old: the past before revision {floor} was erased")))
}

fn check_revision(view: &View, field: &str, revision: u64) -> Result<()> {
    if revision <= view.revision() {
        return check_not_erased(view, field, revision);
    }
    let rule = format!("must not be after the current revision, {}", view.revision());
    Err(Error::invalid(field, revision.to_string(), rule))
}

/// The difference between a revision and the present. Errors: `InvalidArgument` for a future or erased revision.
pub(super) fn since(view: &View, revision: u64) -> Result<Vec<Edit>> {
    check_revision(view, "revision", revision)?;
    diff(view, revision, 0)
}

/// The edits of the change at a revision.
pub(super) fn edits_at(view: &View, revision: u64) -> Result<Vec<Edit>> {
    let mut edits = Vec::new();
    for_each_entry(view, revision.saturating_sub(1), revision, |entry| edits.extend(entry.change.edits))?;
    Ok(edits)
}

/// A change, and how its wait for a confirmation ended.
pub(super) struct Resolution {
    pub(super) change: Cause,
    /// The change that confirmed or undid it, with its revision.
    pub(super) end: Option<(u64, Cause)>,
}

/// The change at a revision, and how it ended; `None` if there was none at that revision.
pub(super) fn resolution(view: &View, revision: u64) -> Result<Option<Resolution>> {
    let earlier = view.records_back(SCOPE, &[], Some(&revision.to_be_bytes()), 1)?;
    let previous = earlier.first().map(|(key, record)| entry(view, key, record)).transpose()?;
    // The change was prepared at some revision between the previous change and itself, and its rollback names that
    // revision.
    let decided_on = previous.map_or(0, |previous| previous.revision)..revision;
    let resolves_change = |cause: &Cause| match cause {
        Cause::Confirm(target) => *target == revision,
        Cause::Unconfirmed(before) => decided_on.contains(before),
        Cause::Rollback(_) => true,
        Cause::Edit | Cause::Apply | Cause::ApplyUnconfirmed(_) => false,
    };
    let mut change = None;
    let mut end = None;
    for_each_entry(view, revision.saturating_sub(1), view.revision(), |entry| {
        if entry.revision == revision {
            change = Some(entry.change.cause);
        } else if resolves_change(&entry.change.cause)
            // A rollback may have been that of another mesh.
            && (end.is_none() || !matches!(entry.change.cause, Cause::Rollback(_)))
        {
            end = Some((entry.revision, entry.change.cause));
        }
    })?;
    Ok(change.map(|change| Resolution { change, end }))
}

/// The revision of the last change that concerns a mesh: the mesh itself, its nodes, their routes, or a region of its nodes.
/// Errors: `InvalidArgument`; `NotFound`.
pub fn last_change_of(view: &View, mesh_id: &str) -> Result<u64> {
    let listed =
        last_change_among(view, mesh_id, &[ItemKind::Mesh, ItemKind::Region, ItemKind::Node, ItemKind::Route])?;
    Ok(listed.max(erasure_state::read_revision(view, &erasure_state::last_change_key(mesh_id))?))
}

/// Like [`last_change_of`], but only of what the graph of the mesh shows: its nodes and routes. Changes that an erasure has
/// removed from the history do not count, since their kind is unknown.
pub(crate) fn last_graph_change_of(view: &View, mesh_id: &str) -> Result<u64> {
    last_change_among(view, mesh_id, &[ItemKind::Node, ItemKind::Route])
}

fn last_change_among(view: &View, mesh_id: &str, kinds: &[ItemKind]) -> Result<u64> {
    let draft = Draft::open_anyway(view)?;
    let nodes = draft.nodes_of(&draft.mesh(mesh_id)?.id)?;
    // Routes of deleted nodes need no attention: the deletion of the node is a later change of this mesh.
    let concerns = |item: &Item| match item {
        _ if !kinds.contains(&item.kind()) => false,
        Item::Mesh(mesh) => mesh.id == mesh_id,
        Item::Node(node) => node.mesh_id == mesh_id,
        Item::Route(route) => nodes.iter().any(|node| node.id == route.source_node_id),
        Item::Region(region) => nodes.iter().any(|node| node.region_id.as_ref() == Some(&region.id)),
    };
    let mut end = None;
    loop {
        let records = view.records_back(SCOPE, &[], end.as_deref(), READ_BATCH)?;
        for (key, record) in &records {
            let HistoryEntry { revision, change, .. } = entry(view, key, record)?;
            if change.edits.iter().any(|edit| edit.before.iter().chain(&edit.after).any(concerns)) {
                return Ok(revision);
            }
        }
        match records.last() {
            Some((oldest, _)) if records.len() == READ_BATCH => end = Some(oldest.user_bytes()),
            _ => return Ok(0),
        }
    }
}
