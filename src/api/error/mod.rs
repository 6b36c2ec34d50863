//! The two kinds of failure.
//!
//! An [`Error`] is a *response* to a caller. Its few variants are chosen by what the caller should do next. Where a program needs
//! to know more, the error has a [`Cause`]; its text is only for people.
//!
//! A [`Fault`] means a *broken node* (I/O, a checksum, an impossible state). It stops the node with its reason and never becomes a
//! response: nothing converts a `Fault` into an `Error`.

mod cause;

use std::{fmt, io, path::Path, sync::Arc};

pub use self::cause::Cause;
use crate::{
    limits,
    model::{duplicate::Duplicate, lookalike},
};

/// The result of a user's call.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// The failure of a call. [`Error::is_retryable`] and [`Error::may_have_applied`] determine what the caller may do
/// next.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The request is invalid, so retrying it cannot help. Nothing changed.
    #[error("invalid {field}: {rule}{}", describe_value(value))]
    InvalidArgument {
        /// The field, as it is named in the API.
        field: String,
        /// The given value, shortened; empty if it is missing or secret.
        value: String,
        /// The rule that the value violates.
        rule: String,
    },
    /// The named item does not exist. Nothing changed.
    #[error("{kind} not found: {name}")]
    NotFound {
        /// The kind of item: `message`, `state`, `node state`, `route`, `config`...
        kind: &'static str,
        /// Its name.
        name: String,
    },
    /// An item with this name exists, and the request does not allow overwriting it. Nothing changed.
    #[error("{kind} exists already: {name}")]
    AlreadyExists {
        /// The kind of item, as in [`Error::NotFound`].
        kind: &'static str,
        /// Its name.
        name: String,
        /// What collides, if a document was refused because its id or a unique value is taken.
        duplicate: Option<Box<Duplicate>>,
    },
    /// The stored state does not allow the change (a limit, a reference, a unique field). Nothing changed.
    #[error("refused: {0}")]
    Refused(String),
    /// Data that this call relied on was changed concurrently. Nothing changed; try again.
    #[error("{0} was changed by others meanwhile; try again")]
    Conflict(String),
    /// A condition set by the caller is false. Nothing changed; reread and decide again.
    #[error("the condition does not hold: {0}")]
    ConditionFailed(String),
    /// The write's fencing token is stale or invalid: the lock is not held with that token. Nothing changed. The previous holder
    /// of the lock must stop.
    #[error("{}", describe_fence(lock, token, newest))]
    Fenced {
        /// The lock.
        lock: String,
        /// The token of the write.
        token: u64,
        /// The token with which the lock is held now; 0 if nobody holds it.
        newest: u64,
    },
    /// The session is unknown or has expired, or has discarded the result of this call. This attempt was not executed,
    /// but an earlier one with the same sequence number may have been.
    #[error("session {session} has expired or is unknown; open a new one")]
    SessionExpired {
        /// The session's id.
        session: u64,
    },
    /// The requested revision is no longer kept. Start the read again.
    #[error(
        "revision {revision} is no longer readable (the oldest is {oldest}); start the list again without a cursor"
    )]
    ViewTooOld {
        /// The requested revision.
        revision: u64,
        /// The oldest readable revision.
        oldest: u64,
    },
    /// The node no longer keeps all changes after this revision. Another node may have them; otherwise read the current content.
    #[error("this node no longer has all changes since revision {revision}; it has those since revision {oldest}")]
    NoLongerCovered {
        /// The requested revision.
        revision: u64,
        /// The oldest revision after which all changes are kept.
        oldest: u64,
    },
    /// The read requires fresher data than this node can guarantee.
    #[error(
        "this node's data is {age_ms} ms old, more than the {max_age_ms} ms allowed; ask another node or the leader"
    )]
    TooStale {
        /// An upper bound on the age of the node's data, in milliseconds; `u64::MAX` if unknown.
        age_ms: u64,
        /// The allowed age, in milliseconds.
        max_age_ms: u64,
    },
    /// The node cannot serve the call now, and certainly did not apply it. Another node may be able to.
    #[error("unavailable: {reason}")]
    Unavailable {
        /// Why, for programs.
        cause: Cause,
        /// Why, for people.
        reason: String,
        /// The client address of the leader, if known.
        leader: Option<String>,
    },
    /// The outcome is unknown: the change may have been applied, or may still be.
    #[error("outcome unknown: {0}; it may have been applied")]
    Unknown(String),
    /// The deadline has passed. `may_have_applied` says whether the outcome of a write is unknown.
    #[error("deadline of {deadline_ms} ms passed, waiting for {waiting_for}")]
    DeadlineExceeded {
        /// Why, for programs.
        cause: Cause,
        /// The deadline, in milliseconds.
        deadline_ms: u64,
        /// What the call was waiting for.
        waiting_for: String,
        /// Whether the change may have been applied.
        may_have_applied: bool,
    },
    /// A queue or a disk is full. Certainly not applied; try again after the given time.
    #[error("no room: {reason}{}", retry_advice(*retry_after_ms))]
    ResourceExhausted {
        /// What is full, for programs.
        cause: Cause,
        /// What is full, for people.
        reason: String,
        /// When to retry, in milliseconds.
        retry_after_ms: u64,
    },
    /// The caller lacks the permission.
    #[error("permission denied: {0}")]
    PermissionDenied(String),
    /// The caller could not be authenticated: a token or certificate is missing, wrong or expired. Nothing changed.
    #[error("not authenticated: {0}")]
    Unauthenticated(String),
    /// The transaction has ended without a commit: data that it had read was changed, it has timed out, or it was lost with its
    /// leader. None of its writes took effect; begin a new one.
    #[error("the transaction was aborted: {0}")]
    TransactionAborted(String),
    /// The server sent a response that this client does not understand.
    #[error("unexpected response: {0}")]
    Unexpected(String),
}

fn describe_fence(lock: &str, token: &u64, newest: &u64) -> String {
    match (crate::model::presence::fenced_node(lock), newest) {
        (None, 0) => format!("the lock {lock} is not held with token {token}: nobody holds it"),
        (None, _) => format!("the lock {lock} is not held with token {token}: it is held with token {newest}"),
        (Some(node), 0) => {
            format!("{node} is not present with token {token}: it has left, its lease has ended, or it was removed")
        }
        (Some(node), _) => {
            format!("{node} is not present with token {token}: another process has joined as it, with token {newest}")
        }
    }
}

fn describe_value(value: &str) -> String {
    match lookalike::odd_space_in(value) {
        Some(space) => format!(" (given: {value}); it has {space}"),
        None if value.is_empty() => String::new(),
        None => format!(" (given: {value})"),
    }
}

/// The retry hint for an error message; empty if the delay is at least the maximum deadline of a call.
fn retry_advice(retry_after_ms: u64) -> String {
    if retry_after_ms >= limits::DEADLINE_MAX_MS {
        return String::new();
    }
    format!("; try again in {retry_after_ms} ms")
}

impl Error {
    /// Creates an [`Error::InvalidArgument`]; the value is shortened to 80 characters.
    pub fn invalid(field: impl Into<String>, value: impl AsRef<str>, rule: impl Into<String>) -> Self {
        let value = value.as_ref();
        let mut truncated: String = value.chars().take(80).collect();
        if truncated.len() < value.len() {
            truncated.push('…');
        }
        Self::InvalidArgument { field: field.into(), value: truncated, rule: rule.into() }
    }

    /// Creates an [`Error::AlreadyExists`] for anything but a document.
    pub fn already_exists(kind: &'static str, name: impl Into<String>) -> Self {
        Self::AlreadyExists { kind, name: name.into(), duplicate: None }
    }

    /// Creates an [`Error::Unavailable`] that names no leader.
    pub fn unavailable(cause: Cause, reason: impl Into<String>) -> Self {
        Self::Unavailable { cause, reason: reason.into(), leader: None }
    }

    /// The error for a call to a node that is shutting down.
    pub fn stopping() -> Self {
        Self::unavailable(Cause::Stopping, "the node is stopping")
    }

    /// Why the call failed, beyond what the variant says.
    pub fn cause(&self) -> Cause {
        match self {
            Self::Unavailable { cause, .. }
            | Self::DeadlineExceeded { cause, .. }
            | Self::ResourceExhausted { cause, .. } => *cause,
            _ => Cause::Other,
        }
    }

    /// The collection, fields and values, if a document was refused because its id or a unique value is taken.
    pub fn duplicate(&self) -> Option<Duplicate> {
        match self {
            Self::AlreadyExists { duplicate, .. } => duplicate.as_deref().cloned(),
            _ => None,
        }
    }

    /// Whether the same call may succeed if it is retried unchanged. A write without a session is safe to retry only if
    /// [`Error::may_have_applied`] is false.
    pub fn is_retryable(&self) -> bool {
        matches!(
            self,
            Self::Conflict(_)
                | Self::Unavailable { .. }
                | Self::Unknown(_)
                | Self::ResourceExhausted { .. }
                | Self::TooStale { .. }
                | Self::DeadlineExceeded { .. }
        )
    }

    /// Whether a resource stays exhausted until an operator frees it, such as a full disk. Retrying does not help.
    pub fn is_full(&self) -> bool {
        matches!(self, Self::ResourceExhausted { retry_after_ms, .. } if *retry_after_ms >= limits::DEADLINE_MAX_MS)
    }

    /// Whether the requested change may have been made, or may still be.
    pub fn may_have_applied(&self) -> bool {
        match self {
            Self::Unknown(_) | Self::SessionExpired { .. } | Self::Unexpected(_) => true,
            Self::DeadlineExceeded { may_have_applied, .. } => *may_have_applied,
            _ => false,
        }
    }
}

/// Whether a read failed because the data is damaged. A disk never reports this, but readers of sealed (encrypted) files do.
pub fn is_corruption(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::InvalidData | io::ErrorKind::UnexpectedEof)
}

/// Whether an operation failed because the disk is full.
pub fn is_disk_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

/// A failure that stops the node, with its reason. Cheap to clone, so that every waiter can be notified.
#[derive(Clone, Debug)]
pub struct Fault {
    reason: Arc<str>,
    kind: FaultKind,
}

/// What must happen before the node can be restarted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum FaultKind {
    /// An operator must intervene.
    Broken,
    /// The files are damaged and must be replaced by copies from other nodes.
    Damage,
    /// Like `Damage`, but the process repairs this itself, immediately.
    Rebuild,
    /// No action: a component was used after it was closed, because the node is shutting down.
    Closed,
    /// The disk needs more free space.
    Full,
    /// The node was removed from its cluster, and cannot be restarted.
    Removed,
}

impl Fault {
    /// A fault with a complete reason: what happened, to what, and what to do.
    pub fn new(reason: impl Into<String>) -> Self {
        Self { reason: Arc::from(reason.into()), kind: FaultKind::Broken }
    }

    /// A fault caused by damaged files. `reason` must name them.
    pub fn damage(reason: impl Into<String>) -> Self {
        Self { kind: FaultKind::Damage, ..Self::new(reason) }
    }

    /// Whether files are damaged, in which case copies from other nodes may repair the node.
    pub fn is_damage(&self) -> bool {
        matches!(self.kind, FaultKind::Damage | FaultKind::Rebuild)
    }

    /// The node's state is known to be wrong, and is marked as such. The node must restart to fetch the state from a
    /// peer.
    pub fn rebuild(reason: impl Into<String>) -> Self {
        Self { kind: FaultKind::Rebuild, ..Self::new(reason) }
    }

    /// Whether the process should restart the node automatically.
    pub fn asks_for_rebuild(&self) -> bool {
        self.kind == FaultKind::Rebuild
    }

    /// A component was used after it was closed. This is a consequence of a shutdown, not a cause of one.
    pub fn closed(what: impl fmt::Display) -> Self {
        Self { kind: FaultKind::Closed, ..Self::new(format!("{what} is closed")) }
    }

    /// Whether this is only the consequence of a shutdown.
    pub fn is_closed(&self) -> bool {
        self.kind == FaultKind::Closed
    }

    /// Whether the disk was full. If the operation certainly changed nothing, the caller may retry it instead of
    /// stopping the node.
    pub fn is_full(&self) -> bool {
        self.kind == FaultKind::Full
    }

    /// The disk was full.
    pub fn full(reason: impl Into<String>) -> Self {
        Self { kind: FaultKind::Full, ..Self::new(reason) }
    }

    /// The node was removed from its cluster, which stops it although nothing is broken.
    pub fn removed(reason: impl Into<String>) -> Self {
        Self { kind: FaultKind::Removed, ..Self::new(reason) }
    }

    /// Whether the node was removed from its cluster.
    pub fn is_removal(&self) -> bool {
        self.kind == FaultKind::Removed
    }

    /// Appends a remediation hint to the reason.
    #[must_use]
    pub fn with_advice(&self, advice: impl fmt::Display) -> Self {
        Self { reason: Arc::from(format!("{}; {advice}", self.reason)), kind: self.kind }
    }

    /// An I/O failure on a file or directory.
    pub fn io(action: &str, path: &Path, error: &io::Error) -> Self {
        let reason = format!("{action} {}: {error}", path.display());
        if is_disk_full(error) { Self::full(reason) } else { Self::new(reason) }
    }

    /// Damage at an offset in a file.
    pub fn damaged(path: &Path, offset: u64, what: impl fmt::Display) -> Self {
        Self::damage(format!("{} is damaged at offset {offset}: {what}", path.display()))
    }

    /// A violated invariant of our own code.
    pub fn bug(what: impl fmt::Display) -> Self {
        Self::new(format!("internal invariant broken: {what}"))
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.reason)
    }
}

impl std::error::Error for Fault {}
