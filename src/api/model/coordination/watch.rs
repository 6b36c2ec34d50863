//! Watches (change streams), as clients and layers use them: what can be watched, and the messages about changes.

use bytes::Bytes;

use crate::model::{
    document::Document,
    kv::Entry,
    mesh::{Message, Stored},
    presence::{GraphChange, GraphItem},
    topology::HistoryEntry,
};

/// Selects keys.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Keys {
    /// All keys.
    #[default]
    All,
    /// This key.
    One(String),
    /// All keys with this prefix.
    Prefix(String),
}

/// What to watch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Target {
    /// The values of a namespace, which need not exist yet.
    Values {
        /// The name; empty for `default`.
        namespace: String,
        /// Selects the values.
        keys: Keys,
        /// Whether to report the attributes, too.
        attributes: bool,
    },
    /// Messages, by id.
    Messages(Keys),
    /// State values, by key.
    State(Keys),
    /// Runtime states of nodes, by node id.
    NodeStates(Keys),
    /// Routes, by destination.
    Routes(Keys),
    /// Configuration values, by key.
    Config(Keys),
    /// The history of the topology.
    Topology,
    /// The nodes, routes, presences and link reports of a mesh, which need not exist.
    Graph {
        /// The id of the mesh.
        mesh_id: String,
    },
    /// Documents of a collection, by id.
    Documents {
        /// The service for which the documents are watched; empty for the caller's own.
        service: String,
        /// The collection: the service's own, or `service.collection`.
        collection: String,
        /// A filter as JSON; empty for all documents. The watcher sees only documents that match.
        filter: String,
    },
    /// The messages to a receiver, from a sender, or both. At least one must be given.
    Mailbox {
        /// The receiver.
        to: Option<String>,
        /// The sender.
        from: Option<String>,
    },
}

/// Where a watch starts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Start {
    /// With the changes from now on.
    #[default]
    Now,
    /// With the changes after this revision.
    After(u64),
    /// With the current content, at one revision.
    Current,
}

/// The change of a record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Changed<T> {
    /// The key.
    pub key: String,
    /// The new value; `None` if the record was deleted or has expired.
    pub now: Option<Stored<T>>,
    /// The previous value; `None` if the record was created, or the value is not known.
    pub before: Option<Stored<T>>,
}

/// A change of a whole namespace.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NamespaceEvent {
    /// It was created. It is empty, except for values that are reported with the same revision.
    Created,
    /// All its values were deleted.
    Cleared,
    /// It was deleted, including all its values.
    Deleted,
}

/// A change, or an existing record in the initial content of a watch.
#[derive(Clone, Debug, PartialEq)]
#[expect(clippy::large_enum_variant, reason = "a box would cost each message an allocation, and users a plain pattern")]
pub enum Change {
    /// A value was written or deleted. Attributes are included if they are watched and the same transaction wrote them.
    Value {
        /// The key.
        key: String,
        /// The new value; `None` if it was deleted or has expired.
        now: Option<Entry>,
        /// The previous value; `None` if it was created, or the value is not known.
        before: Option<Entry>,
    },
    /// Only the attributes of a value were written.
    Attributes {
        /// The key.
        key: String,
        /// The new attributes as a JSON object; `None` if there are none.
        now: Option<String>,
        /// The previous attributes; `None` if there were none, or they are not known.
        before: Option<String>,
        /// The revision of this write.
        revision: u64,
    },
    /// A whole namespace was changed.
    Namespace(NamespaceEvent),
    /// A message.
    Message(Changed<Message>),
    /// A state value.
    State(Changed<Bytes>),
    /// The runtime state of a node, JSON.
    NodeState(Changed<String>),
    /// A route, JSON.
    Route(Changed<String>),
    /// A configuration value, JSON.
    Config(Changed<String>),
    /// An entry of the topology's history. A very large change is split into several entries.
    Topology(HistoryEntry),
    /// An item of the graph of a mesh.
    Graph(GraphChange),
    /// A document was inserted, changed or deleted, or has started or stopped matching the filter.
    Document {
        /// The id.
        id: String,
        /// The new version; `None` if the document was deleted, has expired, or no longer matches the filter.
        now: Option<Document>,
        /// The previous version; `None` if the document was inserted, did not match the filter, or its version is not known.
        before: Option<Document>,
    },
}

impl Change {
    /// The key of the changed record; `None` if the change concerns more than one.
    pub fn key(&self) -> Option<&str> {
        match self {
            Self::Value { key, .. } | Self::Attributes { key, .. } => Some(key),
            Self::Message(changed) => Some(&changed.key),
            Self::State(changed) => Some(&changed.key),
            Self::NodeState(changed) | Self::Route(changed) | Self::Config(changed) => Some(&changed.key),
            Self::Document { id, .. } => Some(id),
            Self::Graph(change) => Some(&change.key),
            Self::Namespace(_) | Self::Topology(_) => None,
        }
    }

    /// The approximate size in memory, in bytes.
    pub fn bytes(&self) -> usize {
        const OVERHEAD_BYTES: usize = 128;
        const HISTORY_ENTRY_BYTES: usize = 128 << 10;
        fn changed_bytes<T>(changed: &Changed<T>, length: impl Fn(&T) -> usize) -> usize {
            let stored = [&changed.now, &changed.before].into_iter().flatten();
            changed.key.len() + stored.map(|stored| length(&stored.value) + OVERHEAD_BYTES).sum::<usize>()
        }
        let text = |text: &Option<String>| text.as_ref().map_or(0, String::len);
        let entry = |entry: &Entry| entry.value.len() + text(&entry.metadata.attributes) + OVERHEAD_BYTES;
        OVERHEAD_BYTES
            + match self {
                Self::Value { key, now, before } => {
                    key.len() + [now, before].into_iter().flatten().map(entry).sum::<usize>()
                }
                Self::Attributes { key, now, before, .. } => key.len() + text(now) + text(before),
                Self::Message(changed) => changed_bytes(changed, |message| {
                    message.content.len() + message.from.len() + message.to.len() + message.envelope.bytes()
                }),
                Self::State(changed) => changed_bytes(changed, Bytes::len),
                Self::NodeState(changed) | Self::Route(changed) | Self::Config(changed) => {
                    changed_bytes(changed, String::len)
                }
                Self::Namespace(_) => 0,
                Self::Topology(_) => HISTORY_ENTRY_BYTES,
                Self::Graph(change) => change.key.len() + change.item.as_ref().map_or(0, GraphItem::bytes),
                Self::Document { id, now, before } => {
                    let sides = [now, before].into_iter().flatten();
                    id.len() + sides.map(|side| side.id.len() + side.json.len() + OVERHEAD_BYTES).sum::<usize>()
                }
            }
    }

    /// The revision of the record's last write; `None` if the record no longer exists, or the change concerns several
    /// records.
    pub fn mod_revision(&self) -> Option<u64> {
        match self {
            Self::Value { now, .. } => {
                now.as_ref().map(|entry| entry.metadata.mod_revision.max(entry.metadata.attributes_revision))
            }
            Self::Attributes { revision, .. } => Some(*revision),
            Self::Message(changed) => changed.now.as_ref().map(|stored| stored.mod_revision),
            Self::State(changed) => changed.now.as_ref().map(|stored| stored.mod_revision),
            Self::NodeState(changed) | Self::Route(changed) | Self::Config(changed) => {
                changed.now.as_ref().map(|stored| stored.mod_revision)
            }
            Self::Document { now, .. } => now.as_ref().map(|document| document.revision),
            Self::Graph(change) => change.item.as_ref().map(|_| change.mod_revision),
            Self::Namespace(_) | Self::Topology(_) => None,
        }
    }
}

/// A message from a node to a watcher.
#[derive(Clone, Debug, PartialEq)]
pub enum WatchMessage {
    /// The first message. Changes after this revision will follow.
    Started {
        /// The node that sends the messages.
        node_id: u64,
        /// The revision.
        revision: u64,
    },
    /// A part of the current content, in order of the keys.
    Content {
        /// The revision of the content.
        revision: u64,
        /// The records.
        records: Vec<Change>,
        /// Whether this is the last part.
        last: bool,
    },
    /// The changes of one transaction.
    Changes {
        /// The revision of the transaction.
        revision: u64,
        /// The changes.
        changes: Vec<Change>,
        /// Whether the next message contains more changes of the same transaction.
        more: bool,
    },
    /// All changes up to this revision have been sent.
    Progress {
        /// The revision.
        revision: u64,
        /// The maximum age of the node's data, in milliseconds.
        age_ms: u64,
    },
}

/// A request for a watch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WatchRequest {
    /// What to watch.
    pub target: Target,
    /// Where to start.
    pub start: Start,
    /// The read consistency of the state from which the watch starts, if `start` names no revision.
    pub mode: crate::model::ReadMode,
    /// How often to report progress, in milliseconds.
    pub progress_ms: u64,
    /// Whether to include previous values.
    pub previous: bool,
}
