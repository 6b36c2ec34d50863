//! Histories: the changes that a namespace, a collection or a table of the mesh keeps on disk.

use std::{fmt, str::FromStr};

use serde::{Deserialize, Serialize};

use crate::{
    Error,
    model::{policy::Surface, watch::Change},
};

/// A resource that can keep a history. Its text form is that of a resource in a grant: `namespace:NAME`, `route`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum HistoryTarget {
    /// The values of a namespace, and their attributes.
    Namespace(String),
    /// The documents of `service.collection`.
    Collection(String),
    /// Shared state.
    State,
    /// The states of nodes.
    NodeStates,
    /// The routing table.
    Routes,
    /// Runtime configuration.
    Config,
    /// Messages.
    Messages,
}

impl HistoryTarget {
    /// The resource type whose grants control access to this history.
    pub fn surface(&self) -> Surface {
        match self {
            Self::Namespace(_) => Surface::Namespaces,
            Self::Collection(_) => Surface::Collections,
            Self::State => Surface::State,
            Self::NodeStates => Surface::NodeState,
            Self::Routes => Surface::Routes,
            Self::Config => Surface::Config,
            Self::Messages => Surface::Messages,
        }
    }
}

impl fmt::Display for HistoryTarget {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Namespace(name) => write!(f, "namespace:{name}"),
            Self::Collection(name) => write!(f, "collection:{name}"),
            Self::State => f.write_str("state"),
            Self::NodeStates => f.write_str("node-state"),
            Self::Routes => f.write_str("route"),
            Self::Config => f.write_str("config"),
            Self::Messages => f.write_str("messages"),
        }
    }
}

impl FromStr for HistoryTarget {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self, Error> {
        let tables = [Self::State, Self::NodeStates, Self::Routes, Self::Config, Self::Messages];
        let target = match text.split_once(':') {
            Some((_, "")) => None,
            Some(("namespace", name)) => Some(Self::Namespace(name.into())),
            Some(("collection", name)) => Some(Self::Collection(name.into())),
            _ => tables.into_iter().find(|table| table.to_string() == text),
        };
        let rule = "must be namespace:NAME, collection:SERVICE.NAME, state, node-state, route, config or messages";
        target.ok_or_else(|| Error::invalid("target", text, rule))
    }
}

/// The retention limits of a history. Old changes are dropped as soon as any limit is exceeded; 0 means no limit.
/// Frozen.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HistoryLimits {
    /// The maximum age of a change, in milliseconds.
    pub max_age_ms: u64,
    /// The maximum size of all changes before compression.
    pub max_bytes: u64,
    /// The maximum number of revisions by which a change may trail the store's current revision.
    pub max_revisions: u64,
}

/// The limits, oldest revision and size of a history.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HistoryStatus {
    /// Its limits.
    pub limits: HistoryLimits,
    /// The oldest revision that can be read.
    pub oldest_revision: u64,
    /// The earliest time that can be read, in milliseconds since 1970.
    pub oldest_at_ms: u64,
    /// How many changes are stored, including those that are about to be dropped.
    pub changes: u64,
    /// Their size before compression.
    pub bytes: u64,
}

/// One change of a key.
#[derive(Clone, Debug, PartialEq)]
pub struct PastChange {
    /// The revision that made it.
    pub revision: u64,
    /// When, in milliseconds since 1970.
    pub at_ms: u64,
    /// The principal that made it. Empty if the key or its lease expired.
    pub principal: String,
    /// The key before and after.
    pub change: Change,
}
