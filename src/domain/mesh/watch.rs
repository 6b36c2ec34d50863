//! Watching a table of mesh storage.

use std::collections::BTreeSet;

use meshstore_api::{
    Error, Result, limits,
    model::{
        Key, Record, ScopeId,
        keyspace::{INDEX_MESSAGE_FROM, INDEX_MESSAGE_TO},
        mesh::{MessageFilter, Stored},
        watch::{Change, Changed, Keys},
    },
};
use meshstore_core::{Interest, View};

use super::{
    config,
    message::{
        self, Parties,
        index::{self, Selection},
    },
    node_state, route, state,
    table::{self, Table, check_prefix, stored_json},
};
use crate::{
    check::stored,
    list::Range,
    watch_filter::{Filter, Part},
};

/// The most messages of a mailbox that are sorted by id in memory.
const MAX_SORTED_MESSAGES: usize = 4_096;

/// Turns the states of a record into a change.
type Decode = fn(&View, &Key, Versions) -> Result<Change>;

/// A record after and before a change.
pub(crate) struct Versions {
    pub(crate) now: Option<Record>,
    pub(crate) before: Option<Record>,
}

/// A watched table.
#[derive(Clone, Copy)]
pub(crate) struct WatchedTable {
    table: &'static Table,
    decode: Decode,
}

impl std::fmt::Debug for WatchedTable {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.table.kind)
    }
}

pub(crate) const MESSAGES: WatchedTable = WatchedTable {
    table: &message::TABLE,
    decode: |view, key, versions| {
        decode_versions(view, key, versions, |view, record| message::decode(view, key, &record)).map(Change::Message)
    },
};
pub(crate) const STATE: WatchedTable = WatchedTable {
    table: &state::TABLE,
    decode: |view, key, versions| {
        let decode = |_: &View, record: Record| Ok(stored(&record, record.value.clone()));
        decode_versions(view, key, versions, decode).map(Change::State)
    },
};
pub(crate) const NODE_STATES: WatchedTable = WatchedTable {
    table: &node_state::TABLE,
    decode: |view, key, versions| decode_versions(view, key, versions, stored_json).map(Change::NodeState),
};
pub(crate) const ROUTES: WatchedTable = WatchedTable {
    table: &route::TABLE,
    decode: |view, key, versions| decode_versions(view, key, versions, stored_json).map(Change::Route),
};
pub(crate) const CONFIG: WatchedTable = WatchedTable {
    table: &config::TABLE,
    decode: |view, key, versions| decode_versions(view, key, versions, stored_json).map(Change::Config),
};

/// Selects the messages to a receiver, from a sender, or both.
#[derive(Debug)]
pub(crate) struct WatchedMailbox(MessageFilter);

impl WatchedMailbox {
    /// Errors: `InvalidArgument`.
    pub(crate) fn open(to: Option<String>, from: Option<String>) -> Result<Self> {
        if to.is_none() && from.is_none() {
            return Err(Error::invalid("mailbox", "", "must have a receiver (to), a sender (from), or both"));
        }
        let filter = MessageFilter { to, from, ..MessageFilter::default() };
        message::check_filter(&filter)?;
        Ok(Self(filter))
    }

    /// The messages to its receiver, or else those from its sender.
    pub(crate) fn interest(&self) -> Interest {
        let records = MESSAGES.scope();
        let (index, name) = match &self.0 {
            MessageFilter { to: Some(to), .. } => (INDEX_MESSAGE_TO, to),
            MessageFilter { from: Some(from), .. } => (INDEX_MESSAGE_FROM, from),
            _ => return Interest::all_of(records),
        };
        Interest::Entries { records, index, prefix: index::names_key(&[name]).into() }
    }

    fn selects(&self, record: &Record) -> bool {
        let MessageFilter { to, from, .. } = &self.0;
        Parties::of(&record.entries).is_some_and(|parties| {
            to.as_ref().is_none_or(|to| *to == parties.to) && from.as_ref().is_none_or(|from| *from == parties.from)
        })
    }

    /// The change as the watcher sees it, if it concerns a selected message. A version that is not selected is left out.
    pub(crate) fn decode_change(
        &self,
        view: &View,
        key: &Key,
        old: Option<&Record>,
        new: Option<&Record>,
        include_previous: bool,
    ) -> Result<Option<Change>> {
        let before = old.filter(|record| self.selects(record));
        let now = new.filter(|record| self.selects(record));
        if before.is_none() && now.is_none() {
            return Ok(None);
        }
        let versions = Versions { now: now.cloned(), before: before.filter(|_| include_previous).cloned() };
        MESSAGES.decode_change(view, key, versions).map(Some)
    }

    /// Reads a part of the selected messages in id order, starting at the id `from`. No index has that order, so a
    /// small selection is read from an index and sorted, and a large one is found by scanning all messages.
    pub(crate) fn part(&self, view: &View, all_keys: &Filter, from: &[u8]) -> Result<Part> {
        let to_change = |key: &Key, record: &Record| self.decode_change(view, key, None, Some(record), false);
        let Range { start, end } = index::range(&self.0);
        let entries = Selection::open(view, &self.0)?.read(view, &start, end.as_deref(), MAX_SORTED_MESSAGES + 1)?;
        if entries.len() > MAX_SORTED_MESSAGES {
            return all_keys.part(view, MESSAGES.scope(), from, |key, record| to_change(&key, &record));
        }
        let keys: BTreeSet<Key> = entries.into_iter().map(|(_, key)| key).collect();
        let mut part = Part::default();
        let mut bytes = 0;
        for key in keys.range(MESSAGES.scope().key(from)..) {
            if bytes >= limits::PAGE_BYTES {
                part.next = Some(key.user_bytes().to_vec());
                break;
            }
            let Some(record) = view.record(key)? else { continue };
            let change = to_change(key, &record)?;
            bytes += change.as_ref().map_or(0, Change::bytes);
            part.changes.extend(change);
        }
        Ok(part)
    }
}

fn decode_versions<T>(
    view: &View,
    key: &Key,
    Versions { now, before }: Versions,
    decode: impl Fn(&View, Record) -> Result<Stored<T>>,
) -> Result<Changed<T>> {
    let side = |record: Option<Record>| record.map(|record| decode(view, record)).transpose();
    Ok(Changed { key: table::text(view, "key", key.user_bytes())?, now: side(now)?, before: side(before)? })
}

impl WatchedTable {
    /// Checks that the watched keys can exist. Errors: `InvalidArgument`.
    pub(crate) fn check(self, keys: &Keys) -> Result<()> {
        match keys {
            Keys::All => Ok(()),
            Keys::One(key) => self.table.key(key).map(drop),
            Keys::Prefix(prefix) => check_prefix(prefix),
        }
    }

    pub(crate) fn scope(self) -> ScopeId {
        self.table.scope()
    }

    /// Turns a changed record into a change event.
    pub(crate) fn decode_change(self, view: &View, key: &Key, versions: Versions) -> Result<Change> {
        (self.decode)(view, key, versions)
    }

    /// Reads a part of the current records, beginning at a position.
    pub(crate) fn part(self, view: &View, filter: &Filter, from: &[u8]) -> Result<Part> {
        filter.part(view, self.scope(), from, |key, record| {
            (self.decode)(view, &key, Versions { now: Some(record), before: None }).map(Some)
        })
    }
}
