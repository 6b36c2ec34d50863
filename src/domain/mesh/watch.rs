//! Watching a table of mesh storage.

use meshstore_api::{
    Result,
    model::{
        Key, Record, ScopeId,
        mesh::Stored,
        watch::{Change, Changed, Keys},
    },
};
use meshstore_core::View;

use super::{
    config, message, node_state, route, state,
    table::{self, Table, check_prefix, stored_json},
};
use crate::{
    check::stored,
    watch::{Filter, Part},
};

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
