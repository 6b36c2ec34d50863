//! A change of the topology that is being prepared. Reads see what was written before in the same draft.
//!
//! Every change writes the record `head` and is guarded by its revision. So changes take effect one after the other,
//! each prepared on the result of the previous one. If another change commits first, the call is retried. There is one
//! head for all meshes, because changes are rare and small, and a total order keeps history, rollback and confirmation
//! simple. The core also enforces unique names and addresses, one route for each pair of nodes, and references, so that
//! no other code can violate them.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use meshstore_api::{
    Error, Result,
    error::Fault,
    limits,
    model::{
        Key, ScopeId,
        keyspace::{self, INDEX_NODE_MESH, INDEX_NODE_REGION, INDEX_ROUTE_SOURCE, INDEX_ROUTE_TARGET},
        topology::{Cause, Edit, Item, ItemKind, Mesh, Node, Note, Pending, Region, Route},
        transaction::{Compare, Operation, Put},
    },
    redact,
};
use meshstore_core::{View, constants};
use meshstore_store::codec::{self, Kind};
use serde::{Deserialize, Serialize};

use super::{
    address::{self, Assignment, Mailboxes, Names},
    history,
    holds::Footprint,
    item, read, tombstone,
};
use crate::Write;

pub(crate) const SCOPE: ScopeId = ScopeId::new(keyspace::TOPOLOGY, keyspace::NO_SCOPE);
/// The [presence](crate::presence) of each node, by its id.
pub(crate) const PRESENCES: ScopeId = ScopeId::new(keyspace::PRESENCE, keyspace::NO_SCOPE);
/// The records of running engines, by the ids of their nodes.
pub(crate) const ENGINES: ScopeId = ScopeId::new(keyspace::ENGINES, keyspace::NO_SCOPE);
/// How many index entries are read at once.
pub(super) const READ_BATCH: usize = 256;
/// Deletions reserved for the identity records of storage nodes, which are deleted with their mesh nodes.
const RESERVED_DELETES: usize = 96;
/// Allowance for the note of a rollback in each history entry, and for what a transaction adds to its operations, in bytes.
const NOTE_BYTES: usize = 1 << 10;

/// The record that every change writes. Frozen (kind `TopologyHead`, version 1).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Head {
    /// The change that wrote the head, if it waits for a confirmation.
    pending: Option<Pending>,
}

/// A change that awaits confirmation. If any such change is older than the last write of the head, the head record
/// stores a list of these instead of a [`Head`]. Frozen (kind `PendingChanges`, version 1).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Waiting {
    /// The revision of the change. The change itself stores 0 here, since it cannot know its revision in advance.
    pub(super) revision: u64,
    /// The number of the timer record, which expires at the confirmation deadline.
    timer: u32,
    pub(super) pending: Pending,
}

impl Waiting {
    /// The key of the timer record, which expires at the confirmation deadline.
    pub(super) fn timer_key(&self) -> Key {
        match self.timer {
            0 => SCOPE.key(b"pending"),
            number => SCOPE.key(format!("pending/{number}").as_bytes()),
        }
    }

    /// The error for a change that this one blocks.
    pub(super) fn refusal(&self) -> Error {
        Error::Refused(format!(
            "a change of the topology by {:?} at revision {} is waiting to be confirmed: confirm it, or wait until it \
             is rolled back",
            self.pending.author, self.revision
        ))
    }

    /// Whether a change with this cause confirms or undoes the pending change. `rolled_back` has the revisions of those that a
    /// rollback ends.
    fn is_ended_by(&self, cause: &Cause, rolled_back: &BTreeSet<u64>) -> bool {
        match cause {
            Cause::Rollback(_) => rolled_back.contains(&self.revision),
            Cause::Confirm(revision) => self.revision == *revision,
            Cause::Unconfirmed(before) => self.pending.before == *before,
            Cause::Edit | Cause::Apply | Cause::ApplyUnconfirmed(_) => false,
        }
    }
}

/// The head as read from a view.
pub(super) struct HeadState {
    /// The changes that wait for a confirmation, the oldest first.
    pub(super) waiting: Vec<Waiting>,
    /// The revision of the last change; 0 before the first.
    pub(super) revision: u64,
}

fn head_key() -> Key {
    SCOPE.key(b"head")
}

impl HeadState {
    pub(super) fn read(view: &View) -> Result<Self> {
        let Some(record) = view.record(&head_key())? else { return Ok(Self { waiting: Vec::new(), revision: 0 }) };
        let unreadable = |error| corrupt(view, &head_key(), &error);
        let mut waiting: Vec<Waiting> = if is_list(&record.value) {
            codec::decode(Kind::PendingChanges, &record.value).map_err(unreadable)?
        } else {
            let Head { pending } = codec::decode(Kind::TopologyHead, &record.value).map_err(unreadable)?;
            pending.into_iter().map(|pending| Waiting { revision: 0, timer: 0, pending }).collect()
        };
        for change in waiting.iter_mut().filter(|change| change.revision == 0) {
            change.revision = record.mod_revision;
        }
        Ok(Self { waiting, revision: record.mod_revision })
    }

    /// A guard that fails if another change was made since the head was read.
    fn guard(&self) -> Compare {
        Compare::written_at(head_key(), self.revision)
    }
}

fn is_list(head: &[u8]) -> bool {
    codec::kind(head) == Some(Kind::PendingChanges as u8)
}

/// The operation that stores the head, in its shortest form.
fn put_head(waiting: &[Waiting]) -> Operation {
    let value = match waiting {
        [] => codec::encode(Kind::TopologyHead, &Head::default()),
        [Waiting { revision: 0, timer: 0, pending }] => {
            codec::encode(Kind::TopologyHead, &Head { pending: Some(pending.clone()) })
        }
        _ => codec::encode(Kind::PendingChanges, &waiting),
    };
    Operation::Put { key: head_key(), put: Put::value(value) }
}

/// Reports a stored record that cannot be valid.
pub(super) fn corrupt(view: &View, key: &Key, error: &dyn std::fmt::Display) -> Error {
    view.fault(Fault::bug(format!("{} in the topology: {error}", redact::key(key.as_bytes()))))
}

/// A change that is being prepared.
pub struct Draft<'v> {
    pub(super) view: &'v View,
    state: HeadState,
    /// Changed items by id; `None` marks a deleted item.
    overlay: BTreeMap<String, Option<Item>>,
    /// The ids of changed items by name.
    names: BTreeMap<ScopedName, String>,
    /// The revisions of the pending changes that this one ends, if it is a rollback.
    rolled_back: BTreeSet<u64>,
    /// `None` if the change only undoes a pending one, or reads.
    pub(super) mailboxes: Option<&'v dyn Mailboxes>,
}

/// An item's name together with the scope in which it must be unique.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct ScopedName {
    kind: ItemKind,
    /// The mesh of a node.
    mesh_id: Option<String>,
    name: String,
}

impl ScopedName {
    fn of(item: &Item) -> Option<Self> {
        let mesh_id = if let Item::Node(node) = item { Some(node.mesh_id.clone()) } else { None };
        Some(Self { kind: item.kind(), mesh_id, name: item.name()?.into() })
    }
}

impl<'v> Draft<'v> {
    /// Begins a change. Errors: `Refused` while a change of any mesh waits for a confirmation.
    pub fn open(view: &'v View) -> Result<Self> {
        let draft = Self::open_anyway(view)?;
        match draft.state.waiting.first() {
            None => Ok(draft),
            Some(waiting) => Err(waiting.refusal()),
        }
    }

    /// Begins a change even if others wait for a confirmation; [`finish`](Self::finish) refuses it if one of them
    /// blocks it. Also used for reading.
    pub fn open_anyway(view: &'v View) -> Result<Self> {
        Ok(Self {
            view,
            state: HeadState::read(view)?,
            overlay: BTreeMap::new(),
            names: BTreeMap::new(),
            rolled_back: BTreeSet::new(),
            mailboxes: None,
        })
    }

    /// Keeps the nodes that the change creates or renames away from the mailboxes that are in use.
    #[must_use]
    pub fn respecting(self, mailboxes: &'v dyn Mailboxes) -> Self {
        Self { mailboxes: Some(mailboxes), ..self }
    }

    /// The ids of the meshes that have a pending change.
    pub(super) fn pending_meshes(&self) -> Result<BTreeSet<String>> {
        let mut meshes = BTreeSet::new();
        for waiting in &self.state.waiting {
            meshes.extend(Footprint::of_change(self.view, waiting.revision)?.meshes);
        }
        Ok(meshes)
    }

    /// Makes this rollback end the pending changes of these meshes, and those that change only regions.
    pub(super) fn end_pending_of(&mut self, mesh_ids: &BTreeSet<String>) -> Result<()> {
        for waiting in &self.state.waiting {
            if Footprint::of_change(self.view, waiting.revision)?.meshes.is_subset(mesh_ids) {
                self.rolled_back.insert(waiting.revision);
            }
        }
        Ok(())
    }

    pub(super) fn state(&self) -> &HeadState {
        &self.state
    }

    /// Sets or deletes an item without checks.
    fn set(&mut self, id: String, item: Option<Item>) {
        if let Some(name) = self.overlay.get(&id).and_then(Option::as_ref).and_then(ScopedName::of)
            && self.names.get(&name) == Some(&id)
        {
            self.names.remove(&name);
        }
        if let Some(name) = item.as_ref().and_then(ScopedName::of) {
            self.names.insert(name, id.clone());
        }
        self.overlay.insert(id, item);
    }

    fn item_in_view(&self, id: &str) -> Result<Option<Item>> {
        item::read(self.view, id)
    }

    /// An item, including the draft's changes.
    pub(super) fn item(&self, id: &str) -> Result<Option<Item>> {
        match self.overlay.get(id) {
            Some(item) => Ok(item.clone()),
            None => self.item_in_view(id),
        }
    }

    pub(super) fn mesh(&self, id: &str) -> Result<Mesh> {
        match self.item(item::check_id("mesh_id", id, ItemKind::Mesh)?)? {
            Some(Item::Mesh(mesh)) => Ok(mesh),
            _ => Err(item::missing(ItemKind::Mesh, id)),
        }
    }

    pub(super) fn region(&self, id: &str) -> Result<Region> {
        match self.item(item::check_id("region_id", id, ItemKind::Region)?)? {
            Some(Item::Region(region)) => Ok(region),
            _ => Err(item::missing(ItemKind::Region, id)),
        }
    }

    pub(super) fn node(&self, field: &str, id: &str) -> Result<Node> {
        match self.item(item::check_id(field, id, ItemKind::Node)?)? {
            Some(Item::Node(node)) => Ok(node),
            _ => Err(item::missing(ItemKind::Node, id)),
        }
    }

    /// A node that must belong to this mesh.
    pub(super) fn member(&self, field: &str, mesh_id: &str, id: &str) -> Result<Node> {
        let node = self.node(field, id)?;
        if node.mesh_id == mesh_id { Ok(node) } else { Err(item::missing(ItemKind::Node, id)) }
    }

    /// Errors: `InvalidArgument`; `NotFound`.
    pub(super) fn check_mesh_exists(&self, id: &str) -> Result<()> {
        self.mesh(id).map(drop)
    }

    /// Errors: `InvalidArgument`; `NotFound`.
    pub(super) fn check_region_exists(&self, id: &str) -> Result<()> {
        self.region(id).map(drop)
    }

    /// Checks that a node exists and belongs to this mesh. Errors: `InvalidArgument`; `NotFound`.
    pub(super) fn check_member(&self, field: &str, mesh_id: &str, id: &str) -> Result<()> {
        self.member(field, mesh_id, id).map(drop)
    }

    /// The route from one node to another.
    pub(super) fn route(&self, source: &str, target: &str) -> Result<Option<Route>> {
        let connects = |route: &Route| route.source_node_id == source && route.target_node_id == target;
        for item in self.overlay.values().flatten() {
            if let Item::Route(route) = item
                && connects(route)
            {
                return Ok(Some(route.clone()));
            }
        }
        let Some(owner) = self.view.owner(keyspace::UNIQUE_ROUTE_ENDS, &item::ends(source, target))? else {
            return Ok(None);
        };
        match self.item(&item::id_of(&owner))? {
            Some(Item::Route(route)) if connects(&route) => Ok(Some(route)),
            _ => Ok(None),
        }
    }

    /// The mesh or region with this name.
    pub(super) fn find_by_name(&self, kind: ItemKind, name: &str) -> Result<Option<Item>> {
        self.find(&ScopedName { kind, mesh_id: None, name: name.into() })
    }

    /// The node of a mesh that has this name.
    pub(super) fn node_named(&self, mesh_id: &str, name: &str) -> Result<Option<Node>> {
        let found =
            self.find(&ScopedName { kind: ItemKind::Node, mesh_id: Some(mesh_id.into()), name: name.into() })?;
        Ok(nodes(found.into_iter().collect()).pop())
    }

    fn find(&self, scoped_name: &ScopedName) -> Result<Option<Item>> {
        if let Some(id) = self.names.get(scoped_name) {
            return self.item(id);
        }
        let owner = match (&scoped_name.mesh_id, item::unique_names(scoped_name.kind)) {
            (Some(mesh_id), _) => read::node_id_in_mesh(self.view, mesh_id, &scoped_name.name)?,
            (None, Some(index)) => self.view.owner(index, scoped_name.name.as_bytes())?.as_ref().map(item::id_of),
            (None, None) => None,
        };
        let Some(owner) = owner else { return Ok(None) };
        // The draft may have renamed it.
        Ok(self.item(&owner)?.filter(|item| ScopedName::of(item).as_ref() == Some(scoped_name)))
    }

    /// The mesh with this name.
    pub fn mesh_named(&self, name: &str) -> Result<Option<Mesh>> {
        Ok(self.find_by_name(ItemKind::Mesh, name)?.and_then(|item| match item {
            Item::Mesh(mesh) => Some(mesh),
            _ => None,
        }))
    }

    /// The items that an index lists under a key, corrected by what the draft has changed. `belongs` says whether an item still
    /// belongs there.
    fn items_in_index(&self, index: u32, parent_id: &str, belongs: impl Fn(&Item) -> bool) -> Result<Vec<Item>> {
        let mut found = BTreeMap::new();
        for id in item::ids_under(self.view, index, parent_id, READ_BATCH)? {
            if let Some(item) = self.item(&id)?.filter(&belongs) {
                found.insert(id, item);
            }
        }
        let added =
            self.overlay.iter().filter_map(|(id, item)| Some((id, item.as_ref().filter(|item| belongs(item))?)));
        found.extend(added.map(|(id, item)| (id.clone(), item.clone())));
        Ok(found.into_values().collect())
    }

    /// The nodes of a mesh.
    pub(super) fn nodes_of(&self, mesh_id: &str) -> Result<Vec<Node>> {
        let items = self.items_in_index(
            INDEX_NODE_MESH,
            mesh_id,
            |item| matches!(item, Item::Node(node) if node.mesh_id == mesh_id),
        )?;
        Ok(nodes(items))
    }

    /// The nodes in a region.
    pub(super) fn nodes_in(&self, region_id: &str) -> Result<Vec<Node>> {
        let inside = |item: &Item| matches!(item, Item::Node(node) if node.region_id.as_deref() == Some(region_id));
        Ok(nodes(self.items_in_index(INDEX_NODE_REGION, region_id, inside)?))
    }

    /// The routes that begin at a node.
    pub(super) fn routes_from(&self, node_id: &str) -> Result<Vec<Route>> {
        let from = |item: &Item| matches!(item, Item::Route(route) if route.source_node_id == node_id);
        Ok(routes(self.items_in_index(INDEX_ROUTE_SOURCE, node_id, from)?))
    }

    fn routes_to(&self, node_id: &str) -> Result<Vec<Route>> {
        let to = |item: &Item| matches!(item, Item::Route(route) if route.target_node_id == node_id);
        Ok(routes(self.items_in_index(INDEX_ROUTE_TARGET, node_id, to)?))
    }

    /// Creates or replaces an item. Errors: `Refused` if another one has its name.
    pub(super) fn put(&mut self, item: Item) -> Result<()> {
        if let Some(scoped) = ScopedName::of(&item)
            && let Some(other) = self.find(&scoped)?
            && other.id() != item.id()
        {
            let name = scoped.name;
            let kind = item.kind().prefix();
            return Err(Error::Refused(format!("a {kind} with the name {name:?} already exists ({})", other.id())));
        }
        self.set(item.id().to_owned(), Some(item));
        Ok(())
    }

    /// Restores an item to an earlier state, or deletes it. Names are not checked: while several items are restored they may
    /// clash for a moment.
    pub(super) fn restore(&mut self, id: String, item: Option<Item>) {
        self.set(id, item);
    }

    /// Deletes a route.
    pub(super) fn delete_route(&mut self, route: &Route) {
        self.set(route.id.clone(), None);
    }

    /// Deletes a node and all its routes.
    pub(super) fn delete_node(&mut self, node: &Node) -> Result<()> {
        let mut deleted = self.routes_from(&node.id)?;
        deleted.extend(self.routes_to(&node.id)?);
        deleted.iter().for_each(|route| self.delete_route(route));
        self.set(node.id.clone(), None);
        Ok(())
    }

    /// Deletes a region. Its nodes stay, without a region.
    pub(super) fn delete_region(&mut self, region: &Region) -> Result<()> {
        for node in self.nodes_in(&region.id)? {
            self.set(node.id.clone(), Some(Item::Node(Node { region_id: None, ..node })));
        }
        self.set(region.id.clone(), None);
        Ok(())
    }

    /// Deletes a mesh, its nodes and their routes.
    pub(super) fn delete_mesh(&mut self, mesh: &Mesh) -> Result<()> {
        for node in self.nodes_of(&mesh.id)? {
            self.delete_node(&node)?;
        }
        self.set(mesh.id.clone(), None);
        Ok(())
    }

    /// The changes so far, ordered so that items come after those that they refer to.
    pub fn edits(&self) -> Result<Vec<Edit>> {
        let mut edits = Vec::new();
        for (id, after) in &self.overlay {
            let before = self.item_in_view(id)?;
            if before != *after {
                edits.push(Edit { before, after: after.clone() });
            }
        }
        edits.sort_by_key(|edit| edit.item().map(Item::kind));
        Ok(edits)
    }

    /// Checks that no change that awaits confirmation blocks this one. Errors: `Refused`.
    fn check_not_held(&self) -> Result<()> {
        if self.state.waiting.is_empty() {
            return Ok(());
        }
        // Items that were set to their current value count, too: "nothing to change" would become untrue if the pending
        // change were rolled back.
        let mut touched = Vec::new();
        for (id, after) in &self.overlay {
            touched.push(Edit { before: self.item_in_view(id)?, after: after.clone() });
        }
        let footprint = Footprint::of(self.view, &touched)?;
        for waiting in self.state.waiting.iter().filter(|waiting| !self.rolled_back.contains(&waiting.revision)) {
            if Footprint::of_change(self.view, waiting.revision)?.overlaps(&footprint) {
                return Err(waiting.refusal());
            }
        }
        Ok(())
    }

    /// Checks that no two nodes of a mesh have the same name. Only a rollback can cause such a clash, since it bypasses
    /// the checks of `put`. Errors: `Refused`.
    fn check_node_names(&self, edits: &[Edit]) -> Result<()> {
        for edit in edits {
            let Some(Item::Node(node)) = &edit.after else { continue };
            let Some(holder) = read::node_id_in_mesh(self.view, &node.mesh_id, &node.name)? else { continue };
            if holder != node.id && self.item(&holder)?.is_some_and(|other| other.name() == Some(&node.name)) {
                return Err(Error::Refused(format!("a node with the name {:?} already exists ({holder})", node.name)));
            }
        }
        Ok(())
    }

    /// Checks what [`finish`](Self::finish) would, apart from the size of the change. Errors: `Refused`.
    pub fn check(&self, cause: &Cause) -> Result<()> {
        self.assign_addresses(&self.edits()?, cause).map(drop)
    }

    /// Errors: `Refused` if a pending change blocks this one, or if a node cannot have its name.
    fn assign_addresses(&self, edits: &[Edit], cause: &Cause) -> Result<Assignment> {
        if !matches!(cause, Cause::Confirm(_) | Cause::Unconfirmed(_)) {
            self.check_not_held()?;
        }
        self.check_node_names(edits)?;
        address::assign(self, edits, matches!(cause, Cause::Rollback(_) | Cause::Unconfirmed(_)))
    }

    /// The transaction that makes the change, with its history entry; `None` if nothing changes and no pending change
    /// is confirmed or undone. Errors: `Refused` if a pending change blocks it, or if it deletes too much;
    /// `InvalidArgument` if it is too large.
    pub fn finish(self, note: Note, cause: Cause) -> Result<Option<Write>> {
        let edits = self.edits()?;
        let addresses = self.assign_addresses(&edits, &cause)?;
        let (ended, mut waiting): (Vec<_>, Vec<_>) =
            self.state.waiting.iter().cloned().partition(|waiting| waiting.is_ended_by(&cause, &self.rolled_back));
        if edits.is_empty() && ended.is_empty() {
            return Ok(None);
        }
        check_deletes(&edits)?;
        let Write { mut guards, transaction, .. } = addresses.write;
        guards.push(self.state.guard());
        let mut operations = operations(&edits, &addresses.names);
        operations.extend(transaction.then);
        operations.extend(ended.iter().map(|ended| Operation::Delete { key: ended.timer_key() }));
        if let Cause::ApplyUnconfirmed(confirm_ms) = cause {
            check_rollback_fits(&edits)?;
            let pending = Pending { before: self.view.revision(), author: note.author.clone(), confirm_ms };
            let change = Waiting { revision: 0, timer: free_timer(&waiting)?, pending };
            let put = Put { ttl_ms: Some(confirm_ms), ..Put::value(Bytes::new()) };
            operations.push(Operation::Put { key: change.timer_key(), put });
            waiting.push(change);
        }
        operations.extend(history::entries(&note, &cause, edits));
        operations.push(put_head(&waiting));
        // The audit record is one more operation.
        if operations.len() >= limits::LAYER_OPERATIONS {
            let rule = format!("must change at most {} items at once", limits::LAYER_OPERATIONS / 2);
            return Err(Error::invalid("topology", "", rule));
        }
        Ok(Some(Write::guarded(guards, operations)))
    }
}

/// The lowest timer number that no pending change uses. Errors: `Refused` if too many changes are pending.
fn free_timer(waiting: &[Waiting]) -> Result<u32> {
    let max = limits::PENDING_CHANGES;
    let free = (0..).take(max).find(|number| waiting.iter().all(|change| change.timer != *number));
    free.ok_or_else(|| {
        Error::Refused(format!("{max} changes are waiting to be confirmed, which is the limit: confirm or reject one"))
    })
}

/// Checks that the core can delete everything in one transaction. For each node the revision that it reported is deleted, too.
fn check_deletes(edits: &[Edit]) -> Result<()> {
    let deleted = edits.iter().filter(|edit| edit.after.is_none()).filter_map(|edit| edit.before.as_ref());
    let records = deleted.map(|item| if item.kind() == ItemKind::Node { 2 } else { 1 }).sum::<usize>();
    if records + RESERVED_DELETES <= constants::DELETES {
        return Ok(());
    }
    let max = constants::DELETES - RESERVED_DELETES;
    Err(Error::Refused(format!(
        "the change deletes too much at once: {records} records, of {max} allowed in one change (a node counts as \
         two, a route as one); delete some of the nodes or routes first"
    )))
}

/// Checks that the change could be rolled back in one transaction if nobody confirms it.
fn check_rollback_fits(edits: &[Edit]) -> Result<()> {
    let inverse: Vec<Edit> =
        edits.iter().map(|edit| Edit { before: edit.after.clone(), after: edit.before.clone() }).collect();
    let too_large = |reason: String| {
        Error::Refused(format!(
            "a change of this size could not be rolled back at once if it is not confirmed ({reason}); split it into \
             smaller changes, or make it without a time limit for the confirmation"
        ))
    };
    check_deletes(&inverse).map_err(|error| too_large(error.to_string()))?;
    let mut bytes = operations(&inverse, &BTreeMap::new()).iter().map(codec::payload_len).sum::<usize>();
    for edit in edits.iter().filter(|edit| edit.before.is_none()) {
        let Some(Item::Node(node)) = &edit.after else { continue };
        bytes += tombstone::BYTES + node.name.len();
    }
    let note = Note { author: String::new(), reason: String::new() };
    let entries = history::entries(&note, &Cause::Unconfirmed(0), inverse);
    bytes += entries.iter().map(|entry| codec::payload_len(entry) + NOTE_BYTES).sum::<usize>();
    if bytes + NOTE_BYTES > limits::TRANSACTION_BYTES {
        return Err(too_large(format!(
            "{bytes} bytes, of {} in a transaction",
            limits::TRANSACTION_BYTES - NOTE_BYTES
        )));
    }
    Ok(())
}

fn nodes(items: Vec<Item>) -> Vec<Node> {
    let node = |item| match item {
        Item::Node(node) => Some(node),
        _ => None,
    };
    items.into_iter().filter_map(node).collect()
}

fn routes(items: Vec<Item>) -> Vec<Route> {
    let route = |item| match item {
        Item::Route(route) => Some(route),
        _ => None,
    };
    items.into_iter().filter_map(route).collect()
}

/// The operations for these edits. The core checks unique names and references after the last one, so names may even be swapped.
fn operations(edits: &[Edit], names: &BTreeMap<String, Names>) -> Vec<Operation> {
    let put = |item: &Item| Operation::Put { key: item::key(item.id()), put: item::put(item, names.get(item.id())) };
    let mut operations: Vec<Operation> = edits.iter().filter_map(|edit| edit.after.as_ref().map(put)).collect();
    for edit in edits.iter().rev().filter(|edit| edit.after.is_none()) {
        operations.extend(edit.before.as_ref().map(|item| Operation::Delete { key: item::key(item.id()) }));
    }
    operations
}
