//! Translates committed transactions into the change events of a watch (change stream).
//!
//! A [`Subscription`] turns the changed records of a commit into changes of values, documents and so on, in the order
//! of the records. It also reads the initial snapshot in parts. The name of a namespace or collection may come to refer
//! to other scopes, so the subscription also watches its definition.

use std::{collections::VecDeque, sync::Arc};

use bytes::Bytes;
use meshstore_api::{
    Error, Result, limits,
    model::{
        Key, Record, ScopeId,
        topology::HistoryEntry,
        watch::{Change, Keys, Target},
    },
};

use meshstore_core::{ChangedRecords as _, Commit, Interest, LargeCommit, View};

use super::{
    documents::{access::Actor, watch as documents},
    kv::watch::WatchedNamespace,
    list::successor,
    mesh::watch::{self as mesh, Versions, WatchedMailbox, WatchedTable},
    presence::graph::WatchedGraph,
    topology::history,
    watch_filter::Filter,
};
pub use crate::watch_filter::Part;

#[derive(Debug)]
enum Source {
    Values(Box<WatchedNamespace>),
    Documents(Box<documents::DocumentWatch>),
    Table(WatchedTable),
    Mailbox(WatchedMailbox),
    History,
    Graph(WatchedGraph),
}

/// The target of a watch, with the state that is needed to turn commits into its change events.
#[derive(Debug)]
pub struct Subscription {
    source: Source,
    name: Arc<str>,
    filter: Filter,
    /// Whether events include the state before the change.
    include_previous: bool,
    /// Set when the target's scopes or permissions change; cleared by [`has_moved`](Self::has_moved).
    definition_changed: bool,
}

impl Subscription {
    /// Subscribes to `target`. With `previous`, events also include the state before each change. `actor` is the
    /// watcher, and matters only for documents. Errors: `InvalidArgument`.
    pub fn open(actor: &Actor, target: Target, previous: bool) -> Result<Self> {
        // The `Debug` output is unambiguous: it shows every field and quotes the caller's strings. The actor matters only for
        // documents.
        let watcher = matches!(target, Target::Documents { .. }).then_some(actor);
        let name = format!("{target:?} {previous} {watcher:?}").into();
        let table = |watched: WatchedTable, keys: Keys| {
            watched.check(&keys)?;
            Ok::<_, Error>((Source::Table(watched), keys))
        };
        let (source, keys) = match target {
            Target::Values { namespace, keys, attributes } => {
                check_prefix(&keys)?;
                (Source::Values(Box::new(WatchedNamespace::open(&namespace, &keys, attributes)?)), keys)
            }
            Target::Messages(keys) => table(mesh::MESSAGES, keys)?,
            Target::Mailbox { to, from } => (Source::Mailbox(WatchedMailbox::open(to, from)?), Keys::All),
            Target::State(keys) => table(mesh::STATE, keys)?,
            Target::NodeStates(keys) => table(mesh::NODE_STATES, keys)?,
            Target::Routes(keys) => table(mesh::ROUTES, keys)?,
            Target::Config(keys) => table(mesh::CONFIG, keys)?,
            Target::Topology => (Source::History, Keys::All),
            Target::Graph { mesh_id } => (Source::Graph(WatchedGraph::open(&mesh_id)?), Keys::All),
            Target::Documents { service: _, collection, filter } => {
                let watched = documents::DocumentWatch::open(actor.clone(), &collection, &filter)?;
                (Source::Documents(Box::new(watched)), Keys::All)
            }
        };
        Ok(Self { source, name, filter: Filter::new(keys), include_previous: previous, definition_changed: false })
    }

    /// Identifies what is watched. Subscriptions with the same name translate a commit into the same changes.
    pub fn name(&self) -> &Arc<str> {
        &self.name
    }

    /// Whether the target is a history, which is stored completely.
    pub fn is_history(&self) -> bool {
        matches!(self.source, Source::History)
    }

    /// Whether [`changes`](Self::changes) reads its view: the copy of a publication has neither its content nor its envelope.
    pub fn needs_state(&self) -> bool {
        match &self.source {
            Source::Mailbox(_) => true,
            Source::Table(table) => table.scope() == mesh::MESSAGES.scope(),
            _ => false,
        }
    }

    /// The scopes that it reads now.
    pub fn scopes(&self) -> Vec<ScopeId> {
        match &self.source {
            Source::Values(values) => values.scopes(),
            Source::Documents(documents) => documents.scopes(),
            Source::Table(table) => vec![table.scope()],
            Source::Mailbox(_) => vec![mesh::MESSAGES.scope()],
            Source::History => vec![history::scope()],
            Source::Graph(_) => WatchedGraph::scopes(),
        }
    }

    /// The records that it reads now. A change of any other record neither produces an event nor moves the target.
    pub fn interests(&self) -> Vec<Interest> {
        match &self.source {
            Source::Values(values) => values.interests(&self.filter),
            Source::Documents(documents) => documents.interests(),
            Source::Table(table) => vec![self.filter.interest(table.scope())],
            Source::Mailbox(mailbox) => vec![mailbox.interest()],
            Source::History | Source::Graph(_) => self.scopes().into_iter().map(Interest::all_of).collect(),
        }
    }

    /// The scope of the definitions that determine where the target is stored, if that can change.
    pub fn definition_scope(&self) -> Option<ScopeId> {
        match &self.source {
            Source::Values(values) => Some(values.definition_scope()),
            Source::Documents(documents) => Some(documents.definition_scope()),
            Source::Table(_) | Source::Mailbox(_) | Source::History | Source::Graph(_) => None,
        }
    }

    /// Checks on the newest state that the watcher may still read the target. Errors: `NotFound`; `PermissionDenied`.
    pub fn check(&self, newest: impl FnOnce() -> Result<View>) -> Result<()> {
        match &self.source {
            Source::Documents(documents) => documents.check(&newest()?),
            Source::Values(_) | Source::Table(_) | Source::Mailbox(_) | Source::History | Source::Graph(_) => Ok(()),
        }
    }

    /// Whether, since the last call, a change has affected where the target is stored or who may read it. Clears that flag.
    pub fn has_moved(&mut self) -> bool {
        std::mem::take(&mut self.definition_changed)
    }

    /// Looks up in a view which scopes hold the target.
    pub fn resolve(&mut self, view: &View) -> Result<()> {
        match &mut self.source {
            Source::Values(values) => values.resolve(view),
            Source::Documents(documents) => documents.seek(view),
            Source::Table(_) | Source::Mailbox(_) | Source::History | Source::Graph(_) => Ok(()),
        }
    }

    /// If a commit changes which scopes hold the target, switches to the scopes from before it and returns true. Faults are
    /// reported to `view`.
    pub fn resolve_before(&mut self, view: &View, commit: &Commit) -> Result<bool> {
        match &mut self.source {
            Source::Values(values) => values.resolve_before(view, commit),
            Source::Documents(documents) => documents.seek_before(view, commit),
            Source::Table(_) | Source::Mailbox(_) | Source::History | Source::Graph(_) => Ok(false),
        }
    }

    /// The changes of a transaction, beginning at change number `from`, as many as fit into a message. Also returns where to
    /// continue, if there are more. The subscription advances past these changes. Faults are reported to `view`.
    pub fn changes(&mut self, view: &View, commit: &Commit, from: usize) -> Result<(Vec<Change>, Option<usize>)> {
        let mut changes = Vec::new();
        let mut bytes = 0;
        for (position, change) in commit.changes.iter().enumerate().skip(from) {
            // Dropped scopes are ignored: the record of their namespace or collection changes in the same transaction.
            let meshstore_core::Change::Record { key, old, new } = change else { continue };
            if !self.selects(key, commit) {
                continue;
            }
            if bytes >= limits::PAGE_BYTES {
                return Ok((changes, Some(position)));
            }
            if let Some(change) = self.translate(view, commit, key, old, new)? {
                bytes += change.bytes();
                changes.push(change);
            }
        }
        Ok((changes, None))
    }

    /// Like [`changes`](Self::changes), for a commit whose records are on disk. It begins at the key `from`, and returns the key at
    /// which to continue. `outline` has the scopes that the commit drops, and `view` shows the current state.
    ///
    /// Errors: `NoLongerCovered` if a history has dropped the commit meanwhile.
    pub fn changes_of_large(
        &mut self,
        view: &View,
        outline: &Commit,
        large: &LargeCommit,
        mut from: Bytes,
    ) -> Result<(Vec<Change>, Option<Bytes>)> {
        let mut changes = Vec::new();
        let mut bytes = 0;
        let mut rest = None;
        // The interests are looked up again for each range, since a change may move the target.
        while let Some((start, end)) = self.next_key_range(&from) {
            large.scan(view, &start, end.as_deref(), &mut |change| {
                let meshstore_core::Change::Record { key, old, new } = &change else { return Ok(true) };
                if bytes >= limits::PAGE_BYTES {
                    rest = Some(key.as_bytes().clone());
                    return Ok(false);
                }
                // Build a reduced commit with only the other changes that are needed to translate this one.
                let mut context = Commit { revision: outline.revision, changes: Vec::new() };
                if let Source::Values(values) = &self.source
                    && let Some(counterpart) = values.counterpart(key)
                {
                    context.changes.extend(large.find(view, &counterpart)?);
                }
                context.changes.extend_from_slice(&outline.changes);
                if self.selects(key, &context)
                    && let Some(change) = self.translate(view, &context, key, old, new)?
                {
                    bytes += change.bytes();
                    changes.push(change);
                }
                Ok(true)
            })?;
            let Some(end) = end.filter(|_| rest.is_none()) else { break };
            from = end;
        }
        Ok((changes, rest))
    }

    /// The first range of keys from `from` on that the subscription reads.
    fn next_key_range(&self, from: &Bytes) -> Option<(Bytes, Option<Bytes>)> {
        let ranges = self.interests().into_iter().map(|interest| interest.key_range());
        let (start, end) = ranges.filter(|(_, end)| end.as_ref().is_none_or(|end| from < end)).min()?;
        Some((start.max(from.clone()), end))
    }

    /// The event for a changed record that the subscription selects, if there is one.
    fn translate(
        &mut self,
        view: &View,
        commit: &Commit,
        key: &Key,
        old: &Option<Record>,
        new: &Option<Record>,
    ) -> Result<Option<Change>> {
        Ok(match &mut self.source {
            Source::Values(values) => {
                self.definition_changed |= key.scope() == values.definition_scope();
                values.decode_change(view, key, old, new, commit, self.include_previous)?
            }
            Source::Documents(documents) => {
                self.definition_changed |= documents.depends_on(key);
                documents.translate_change(view, key, old, new, commit, self.include_previous)?
            }
            Source::Table(table) => {
                let before = old.as_ref().filter(|_| self.include_previous).cloned();
                Some(table.decode_change(view, key, Versions { now: new.clone(), before })?)
            }
            Source::Mailbox(mailbox) => {
                mailbox.decode_change(view, key, old.as_ref(), new.as_ref(), self.include_previous)?
            }
            Source::History => {
                // An entry is overwritten only by compaction, which does not change the topology.
                let added = new.as_ref().filter(|_| old.is_none());
                let entry = added.map(|record| history::entry(view, key, record)).transpose()?;
                entry.map(Change::Topology)
            }
            Source::Graph(graph) => graph.decode_change(view, key, old.as_ref(), new.as_ref())?,
        })
    }

    /// Whether a changed record may concern the watcher.
    fn selects(&self, key: &Key, commit: &Commit) -> bool {
        match &self.source {
            Source::Values(values) => values.selects(key, &self.filter, commit),
            Source::Documents(documents) => documents.selects(key),
            Source::Table(table) => key.scope() == table.scope() && self.filter.selects(&key.user_bytes()),
            Source::Mailbox(_) => key.scope() == mesh::MESSAGES.scope(),
            Source::History => key.scope() == history::scope(),
            Source::Graph(_) => WatchedGraph::selects(key),
        }
    }

    /// Reads a part of the current content, beginning at a position; an empty position starts from the beginning.
    pub fn part(&self, view: &View, from: &[u8]) -> Result<Part> {
        match &self.source {
            Source::Values(values) => values.part(view, &self.filter, from),
            Source::Documents(documents) => documents.part(view, &self.filter, from),
            Source::Table(table) => table.part(view, &self.filter, from),
            Source::Mailbox(mailbox) => mailbox.part(view, &self.filter, from),
            Source::History => Ok(Part::default()),
            Source::Graph(graph) => graph.part(view, from),
        }
    }
}

/// Checks a prefix. An empty one selects every key; one that is longer than any key is a mistake.
fn check_prefix(keys: &Keys) -> Result<()> {
    match keys {
        Keys::Prefix(prefix) if !prefix.is_empty() => super::check::check_name("prefix", prefix, limits::KEY_BYTES),
        _ => Ok(()),
    }
}

/// The topology's history after a revision, transaction by transaction.
#[derive(Debug)]
pub struct TopologyReplay {
    /// Where to continue reading.
    next: Vec<u8>,
    /// Entries that were read but not returned yet.
    buffered: VecDeque<HistoryEntry>,
}

impl TopologyReplay {
    /// Begins after a revision.
    pub fn after(revision: u64) -> Self {
        Self { next: history::after(revision), buffered: VecDeque::new() }
    }

    /// Begins after a revision, unless an erasure has removed some of the later changes. Errors: `NoLongerCovered`.
    pub fn begin(view: &View, revision: u64) -> Result<Self> {
        if let Some(oldest) = history::erased_up_to(view, revision)? {
            return Err(Error::NoLongerCovered { revision, oldest });
        }
        let past = if revision == 0 { history::erased_past(view)? } else { Vec::new() };
        Ok(Self { next: history::after(past.last().map_or(revision, |last| last.revision)), buffered: past.into() })
    }

    /// The next transaction: its revision and entries; `None` if the view has no more.
    pub fn next(&mut self, view: &View) -> Result<Option<(u64, Vec<Change>)>> {
        let mut changes = Vec::new();
        let mut revision = None;
        loop {
            if self.buffered.is_empty() {
                for (position, entry) in history::read_from(view, &self.next)? {
                    self.next = successor(&position);
                    self.buffered.push_back(entry);
                }
            }
            match self.buffered.pop_front_if(|entry| revision.is_none_or(|revision| revision == entry.revision)) {
                Some(entry) => {
                    revision = Some(entry.revision);
                    changes.push(Change::Topology(entry));
                }
                None => return Ok(revision.map(|revision| (revision, changes))),
            }
        }
    }
}
