//! The audit trail (audit log): who did what with whose data, and with what result. *Seals*, SHA-256 hashes over its records,
//! make it tamper-evident.

use serde::{Deserialize, Serialize};

/// One operation, in the form in which it is stored. Frozen: part of the kind `AuditRecord`, version 1.
///
/// The operation is a string, so that further kinds of calls can be audited without changing the format.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    /// When the operation ended, in milliseconds since 1970. In stored entries 0 means the time of the record.
    pub at_ms: u64,
    /// The service for which the call was made; empty for the operator of the cluster.
    pub service: String,
    /// The caller, such as `person/ada`. In stored entries empty means the service itself.
    pub principal: String,
    /// The name of the operation, such as `insert`.
    pub operation: String,
    /// The collection, as `service.collection`; empty if the operation concerns none.
    pub collection: String,
    /// The filter or the id that selected the documents, as JSON, truncated if it is long.
    pub filter: String,
    /// How many documents or other items were changed or returned.
    pub count: u64,
    /// What permitted the operation, such as `owner`; empty if it was refused, or needed no permission.
    pub allowed_by: String,
    /// The trace id of the call; 0 if it is unknown.
    pub request: u128,
    /// The revision that was read. For a write it is the revision of the audit record, and is stored as 0.
    pub revision: u64,
    /// The result of the operation.
    pub outcome: Outcome,
}

impl Entry {
    /// The trace id of the call as 32 hexadecimal digits; empty if it is unknown.
    pub fn request_id(&self) -> String {
        if self.request == 0 { String::new() } else { format!("{:032x}", self.request) }
    }
}

/// The names of all operations that are recorded.
pub const OPERATIONS: [&str; 67] = [
    "declare",
    "drop",
    "swap",
    "show",
    "list-collections",
    "validate",
    "apply-manifest",
    "insert",
    "get",
    "find",
    "count",
    "aggregate",
    "distinct",
    "update",
    "find-and-update",
    "replace",
    "delete",
    "watch",
    "grant",
    "revoke",
    "list-grants",
    "list-requests",
    "decide-request",
    "grant-rule",
    "revoke-rule",
    "put-role",
    "delete-role",
    "put-quota",
    "delete-quota",
    "put-user",
    "delete-user",
    "enable-auth",
    "disable-auth",
    "migrate",
    "undo-migration",
    "steer-migration",
    "list-migrations",
    "set-retention",
    "clear-retention",
    "show-retention",
    "retention",
    "list-sizes",
    "list-archives",
    "read-archive",
    "push",
    "create",
    "act",
    "configure",
    "rebuild",
    "search",
    "diff",
    "statistics",
    "etcd-range",
    "etcd-put",
    "etcd-delete",
    "etcd-txn",
    "etcd-import",
    "keep-history",
    "drop-history",
    "compact-history",
    "show-history",
    "list-changes",
    "change-topology",
    "erase",
    "authenticate",
    "left-out",
    "unreadable",
];

/// Whether there is an operation with this name.
pub const fn is_operation(name: &str) -> bool {
    contains(&OPERATIONS, name)
}

// Recursive, because constant functions cannot use iterators yet.
const fn contains(names: &[&str], name: &str) -> bool {
    match names {
        [] => false,
        [first, rest @ ..] => bytes_equal(first.as_bytes(), name.as_bytes()) || contains(rest, name),
    }
}

const fn bytes_equal(left: &[u8], right: &[u8]) -> bool {
    match (left, right) {
        ([], []) => true,
        ([first, left @ ..], [second, right @ ..]) => *first == *second && bytes_equal(left, right),
        _ => false,
    }
}

/// The result of an operation. Frozen: new variants go at the end, behind a feature level.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Outcome {
    /// It succeeded.
    #[default]
    Done,
    /// The caller had no permission.
    Denied,
    /// It failed: nothing was changed or returned.
    Failed,
}

impl Outcome {
    /// All variants, in their order.
    pub const ALL: [Self; 3] = [Self::Done, Self::Denied, Self::Failed];

    /// The name in text form.
    pub fn name(self) -> &'static str {
        match self {
            Self::Done => "done",
            Self::Denied => "denied",
            Self::Failed => "failed",
        }
    }
}

impl std::str::FromStr for Outcome {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        Self::ALL.into_iter().find(|outcome| outcome.name() == text).ok_or("write done, denied or failed")
    }
}

/// An operation, and its position in the trail.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Audited {
    /// The revision that recorded it.
    pub recorded: u64,
    /// The number of its record among those of that revision, from 0.
    pub ordinal: u32,
    /// The number of the operation within the record, from 0.
    pub part: u32,
    /// The operation, including the fields that the stored form omits.
    pub entry: Entry,
}

/// Selects operations. Fields that are empty do not restrict the selection.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AuditFilter {
    /// Operations that ended at or after this time, in milliseconds since 1970.
    pub since_ms: Option<u64>,
    /// Operations that ended before this time, in milliseconds since 1970.
    pub until_ms: Option<u64>,
    /// Operations for this service.
    pub service: String,
    /// Operations by this caller, such as `person/ada`, or by any with this name, such as `ada`.
    pub principal: String,
    /// Operations on this collection, by its full name.
    pub collection: String,
    /// Operations with this name.
    pub operation: String,
    /// Operations with this result.
    pub outcome: Option<Outcome>,
}

/// A position where the trail is damaged or was changed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Flaw {
    /// The record, such as `42.0`: the revision that wrote it, and its number among those of that revision.
    pub record: String,
    /// What is wrong with it.
    pub what: String,
}

/// The result of verifying a part of the trail.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AuditVerification {
    /// How many seals were checked.
    pub seals: u64,
    /// How many sealed operations are present.
    pub operations: u64,
    /// How many sealed operations have been deleted by retention.
    pub dropped: u64,
    /// The positions where the trail is damaged or was changed.
    pub flaws: Vec<Flaw>,
    /// How many operations at the end of the trail are not sealed yet.
    pub unsealed: u64,
    /// The last seal that was checked, as 64 hexadecimal digits; empty if there is none.
    pub last_seal: String,
    /// Whether the trail contains the seal that the caller had saved outside the cluster.
    pub known: bool,
    /// The cursor for the next part; empty at the end.
    pub next_cursor: String,
    /// The revision of the trail that was verified.
    pub revision: u64,
}

/// Whether and when reads are audited.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Reads {
    /// Before the response is sent.
    Sync,
    /// In batches, a moment later, by the node that served them.
    #[default]
    Batched,
    /// Not at all.
    Off,
}

/// The audit settings: what is recorded, and how long it is kept.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Rules {
    /// Whether anything is recorded.
    pub on: bool,
    /// Whether and when reads are recorded.
    pub reads: Reads,
    /// How long records are kept, in milliseconds.
    pub keep_ms: u64,
    /// The maximum size of the trail in bytes; the oldest records are deleted first.
    pub keep_bytes: u64,
}

impl AuditVerification {
    /// Adds the result of the next part.
    pub fn join(&mut self, next: Self) {
        let Self { seals, operations, dropped, flaws, unsealed, last_seal, known, next_cursor, revision } = next;
        self.seals += seals;
        self.operations += operations;
        self.dropped += dropped;
        self.flaws.extend(flaws);
        self.unsealed += unsealed;
        self.known |= known;
        self.next_cursor = next_cursor;
        self.revision = revision;
        if !last_seal.is_empty() {
            self.last_seal = last_seal;
        }
    }
}

impl AuditFilter {
    /// Whether an entry matches.
    pub fn selects(&self, entry: &Entry) -> bool {
        let Self { since_ms, until_ms, service, principal, collection, operation, outcome } = self;
        let matches = |selector: &str, text: &str| selector.is_empty() || selector == text;
        let name = entry.principal.split_once('/').map(|(_, name)| name);
        since_ms.is_none_or(|since| entry.at_ms >= since)
            && until_ms.is_none_or(|until| entry.at_ms < until)
            && matches(service, &entry.service)
            && (matches(principal, &entry.principal) || name == Some(principal.as_str()))
            && matches(collection, &entry.collection)
            && matches(operation, &entry.operation)
            && outcome.is_none_or(|outcome| outcome == entry.outcome)
    }

    /// Whether entries from this period may match.
    pub fn overlaps(&self, from_ms: u64, until_ms: u64) -> bool {
        self.since_ms.is_none_or(|since| until_ms >= since) && self.until_ms.is_none_or(|until| from_ms < until)
    }
}
