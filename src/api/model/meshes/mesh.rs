//! The entities of mesh storage, as clients and layers use them.

use bytes::Bytes;

use crate::model::{
    consensus_log::{EntryId, Indexes, LogEntry},
    mail::Envelope,
};

/// A message between two mesh nodes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Message {
    /// The id. Storing another message with the same id overwrites this one.
    pub id: String,
    /// The sender.
    pub from: String,
    /// The receiver.
    pub to: String,
    /// The content.
    pub content: Bytes,
    /// The sender's time, by which lists are ordered. The unit is up to the application.
    pub timestamp: i64,
    /// Set on reads if the content is too large to be returned inline; `content` is then empty.
    pub large: Option<LargeContent>,
    /// Headers, destination, expiry and other metadata. A message that is stored or sent again keeps all of it but the
    /// subject, which only a publication sets.
    pub envelope: Envelope,
}

/// Describes content that is transferred in chunks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LargeContent {
    /// The size in bytes.
    pub size: u64,
    /// The number of chunks.
    pub chunks: u32,
    /// The CRC32C of the whole content.
    pub crc32c: u32,
}

/// The beginning of a large message; its content follows in chunks.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct UploadHeader {
    /// The message without its content.
    pub message: Message,
    /// The size of the content in bytes.
    pub size: u64,
    /// The number of chunks.
    pub chunks: u32,
    /// The CRC32C of the whole content, if it is to be verified.
    pub crc32c: Option<u32>,
}

/// A part of a message's content.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Chunk {
    /// The position of the chunk in the content, from 0.
    pub number: u32,
    /// The bytes.
    pub data: Bytes,
    /// Their CRC32C.
    pub crc32c: u32,
}

/// The retention rule for the messages to one receiver.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Retention {
    /// Messages are deleted this long after they were stored, in milliseconds; at least 1,000.
    pub max_age_ms: Option<u64>,
    /// The maximum number of messages. If there are more, those that arrived first are deleted.
    pub max_count: Option<u64>,
}

/// A value with its revisions and times.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Stored<T> {
    /// The value itself.
    pub value: T,
    /// When it was created, in milliseconds since 1970.
    pub created_at_ms: u64,
    /// When it was last written, in milliseconds since 1970.
    pub updated_at_ms: u64,
    /// The revision that created it.
    pub create_revision: u64,
    /// The revision of the last write.
    pub mod_revision: u64,
    /// 1 when it was created, and 1 more after each write.
    pub version: u64,
}

/// Selects messages. They are listed in order of time, then id.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MessageFilter {
    /// Only from this sender.
    pub from: Option<String>,
    /// Only to this receiver.
    pub to: Option<String>,
    /// Only at or after this time.
    pub since: Option<i64>,
    /// Only before this time.
    pub until: Option<i64>,
}

impl MessageFilter {
    /// Whether a message matches the filter.
    pub fn selects(&self, message: &Message) -> bool {
        let Self { from, to, since, until } = self;
        from.as_ref().is_none_or(|from| *from == message.from)
            && to.as_ref().is_none_or(|to| *to == message.to)
            && since.is_none_or(|since| message.timestamp >= since)
            && until.is_none_or(|until| message.timestamp < until)
    }
}

/// A request for one page of a list.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PageRequest {
    /// The maximum number of items; 0 for the default of 100.
    pub limit: u32,
    /// The `next_cursor` of the previous page; empty for the first.
    pub cursor: String,
}

/// One page of a list.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Page<T> {
    /// The items, in order.
    pub items: Vec<T>,
    /// The cursor for the next page; empty on the last one.
    pub next_cursor: String,
    /// The revision at which all pages of this list are read.
    pub revision: u64,
}

/// Identifies a record of mesh storage or of a group's log.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum RecordId {
    /// A message, by id.
    Message(String),
    /// A state value, by key.
    State(String),
    /// The runtime state of a node, by node id.
    NodeState(String),
    /// A route, by destination.
    Route(String),
    /// A configuration value, by key.
    Config(String),
    /// An entry of a group's log.
    LogEntry(EntryId),
}

/// A condition on a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Condition {
    /// It exists.
    Exists,
    /// It does not exist.
    Missing,
    /// It has this version; 0 means that it does not exist.
    Version(u64),
    /// It was last written at this revision; 0 means that it does not exist.
    ModRevision(u64),
}

/// The key range that a list has scanned. Transactions guard it against phantoms: see [`Transaction::unchanged`].
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Extent {
    /// State values whose keys start with this prefix.
    State(String),
    /// All node states.
    NodeStates,
    /// Routes whose destinations start with this prefix.
    Routes(String),
    /// Configuration values whose keys start with this prefix.
    Config(String),
    /// All messages, even if the list was filtered.
    Messages,
    /// Entries of a group's log.
    LogEntries(String, Indexes),
}

/// The state of a range when it was read. The range is unchanged if none of its records was written, created or deleted since.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Listed {
    /// The number of records. If there are more than 1,000, any change of a record of this kind counts as a change of the
    /// range.
    pub count: u64,
    /// The revision that was read.
    pub since_revision: u64,
}

/// One change of a transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(clippy::large_enum_variant, reason = "a box would cost each message an allocation, and users a plain pattern")]
pub enum Change {
    /// Stores a message.
    StoreMessage(Message),
    /// Creates or overwrites a state value.
    PutState {
        /// Its key.
        key: String,
        /// Its value.
        value: Bytes,
    },
    /// Creates or overwrites the runtime state of a node.
    SaveNodeState {
        /// The node.
        node_id: String,
        /// Its state.
        state_json: String,
    },
    /// Creates or overwrites a route.
    SaveRoute {
        /// Its destination.
        destination: String,
        /// The route.
        route_json: String,
    },
    /// Creates or overwrites a configuration value.
    SaveConfig {
        /// Its key.
        key: String,
        /// Its value.
        value_json: String,
    },
    /// Appends an entry to a group's log. The transaction fails if the log already has an entry with this term and index.
    AppendEntry {
        /// The group.
        group: String,
        /// The entry.
        entry: LogEntry,
    },
    /// Deletes a record, if it exists.
    Delete(RecordId),
    /// Writes a record and attaches it to a lease. Not possible for log entries and deletions.
    Attached {
        /// The lease.
        lease: u64,
        /// The write.
        change: Box<Change>,
    },
}

impl Change {
    /// Attaches the written record to a lease.
    #[must_use]
    pub fn attached_to(self, lease: u64) -> Self {
        Self::Attached { lease, change: Box::new(self) }
    }
}

/// Changes that are applied atomically, at one revision, if all preconditions hold. Each record can be changed only once.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Transaction {
    /// Conditions on records, evaluated before the changes.
    pub preconditions: Vec<(RecordId, Condition)>,
    /// Ranges that must not have changed since they were read.
    pub unchanged: Vec<(Extent, Listed)>,
    /// The changes.
    pub changes: Vec<Change>,
}

impl Transaction {
    /// Adds a precondition.
    #[must_use]
    pub fn require(mut self, record: RecordId, condition: Condition) -> Self {
        self.preconditions.push((record, condition));
        self
    }

    /// Adds a range that must not have changed since it was read.
    #[must_use]
    pub fn require_unchanged(mut self, extent: Extent, listed: Listed) -> Self {
        self.unchanged.push((extent, listed));
        self
    }

    /// Adds a change.
    #[must_use]
    pub fn change(mut self, change: Change) -> Self {
        self.changes.push(change);
        self
    }

    /// Adds a write of a state value.
    #[must_use]
    pub fn put_state(self, key: impl Into<String>, value: impl Into<Bytes>) -> Self {
        self.change(Change::PutState { key: key.into(), value: value.into() })
    }

    /// Adds a deletion.
    #[must_use]
    pub fn delete(self, record: RecordId) -> Self {
        self.change(Change::Delete(record))
    }
}
