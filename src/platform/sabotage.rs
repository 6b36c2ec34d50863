//! Deliberate bugs (mutation testing), with which the tests prove that they would find such bugs.
//!
//! They are compiled only with the feature `sabotage`, which tests enable and releases never do. The environment
//! variable `MESHSTORE_SABOTAGE` selects one. Without the feature, [`Bug::is_on`] is a constant `false`.
//! `scripts/sabotage` shows that each bug is found.

use std::{env, sync::LazyLock};

/// A deliberate bug.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Bug {
    /// Linearizable reads are served from local data, however old that is.
    StaleRead,
    /// The leader does not confirm its leadership with a quorum.
    NoReadIndex,
    /// Reads under the leader's lease continue for a hundred times the lease's duration.
    LongLease,
    /// The log reports entries as durable before writing them.
    AckBeforeSync,
    /// The log reports a vote as durable before writing it.
    VoteNotSynced,
    /// Some entries are applied twice.
    ApplyTwice,
    /// Repeated attempts of a call are executed again.
    SessionSkipped,
    /// The log is purged up to the applied position instead of the flushed one.
    PurgeEarly,
    /// The leader uses its applied index as the read index, although followers may have applied more.
    AppliedReadIndex,
    /// A range of tombstones that scans jump over is kept when a key in it is written again.
    DeadRangeKept,
    /// An acknowledgement is accepted whatever the state of its claim.
    ClaimNotChecked,
    /// A process that joins under the name of another process does not revoke that process's lease.
    ReplacedLeaseKept,
    /// A historical read treats every scope as unchanged since its revision.
    PastNotUndone,
    /// A request to a peer times out although its bytes are still arriving.
    ProgressIgnored,
    /// A leader that can neither commit nor apply does not transfer leadership.
    StalledLeaderStays,
    /// The log is retained for a lagging member, however little disk space is left.
    UnboundedLog,
    /// A node uses its own clock as the cluster time.
    OwnClockTrusted,
    /// A publication is applied although the subscriptions have changed since it was prepared.
    SubscribersNotGuarded,
    /// A claimed message no longer blocks other messages with its ordering key.
    OrderKeyDropped,
    /// A message that waits for an earlier one with its ordering key is never unblocked.
    NeverUnblocked,
    /// Renewals, joins and link reports queue with all other writes.
    UrgencyIgnored,
    /// Log time passes the expiry of a lease whose renewal is on its way through the log.
    LogTimeNotHeld,
    /// Cached settings are used although they have been changed.
    SettingsNotRefreshed,
    /// A transaction guards a range of an index only up to the last entry that it has read.
    RangeTooNarrow,
    /// A routed message that is on its way no longer holds back the next one with its ordering key.
    TransitUnordered,
    /// A removed node leaves no tombstone, so its mail is not suspended.
    RemovalForgotten,
    /// The receivers of an engine are not resolved in its mesh.
    BorderOpen,
    /// The origin of routed mail is taken from its destination.
    OriginMixedUp,
    /// Mail for a service goes to the mailbox of its nearest instance.
    TiedToInstance,
    /// A batch of an outbox is sent without its cursor, so that a retry sends it again.
    CursorNotMoved,
    /// A message that was claimed on its arrival is delivered although an earlier one should come first.
    HandoverOutOfTurn,
    /// A lost claim on a prefetched message counts as an attempt.
    PrefetchCounted,
    /// Writes wait for the log however little time they have left.
    EverythingAdmitted,
    /// The writes of all tenants wait in one queue.
    OneQueueForAll,
}

impl Bug {
    /// Its name in `MESHSTORE_SABOTAGE`.
    pub const fn name(self) -> &'static str {
        match self {
            Self::StaleRead => "stale-read",
            Self::NoReadIndex => "no-read-index",
            Self::LongLease => "long-lease",
            Self::AckBeforeSync => "ack-before-sync",
            Self::VoteNotSynced => "vote-not-synced",
            Self::ApplyTwice => "apply-twice",
            Self::SessionSkipped => "session-skipped",
            Self::PurgeEarly => "purge-early",
            Self::AppliedReadIndex => "applied-read-index",
            Self::DeadRangeKept => "dead-range-kept",
            Self::ClaimNotChecked => "claim-not-checked",
            Self::ReplacedLeaseKept => "replaced-lease-kept",
            Self::PastNotUndone => "past-not-undone",
            Self::ProgressIgnored => "progress-ignored",
            Self::StalledLeaderStays => "stalled-leader-stays",
            Self::UnboundedLog => "unbounded-log",
            Self::OwnClockTrusted => "own-clock-trusted",
            Self::SubscribersNotGuarded => "subscribers-not-guarded",
            Self::OrderKeyDropped => "order-key-dropped",
            Self::NeverUnblocked => "never-unblocked",
            Self::UrgencyIgnored => "urgency-ignored",
            Self::LogTimeNotHeld => "log-time-not-held",
            Self::SettingsNotRefreshed => "settings-not-refreshed",
            Self::RangeTooNarrow => "range-too-narrow",
            Self::TransitUnordered => "transit-unordered",
            Self::RemovalForgotten => "removal-forgotten",
            Self::BorderOpen => "border-open",
            Self::OriginMixedUp => "origin-mixed-up",
            Self::TiedToInstance => "tied-to-instance",
            Self::CursorNotMoved => "cursor-not-moved",
            Self::HandoverOutOfTurn => "handover-out-of-turn",
            Self::PrefetchCounted => "prefetch-counted",
            Self::EverythingAdmitted => "everything-admitted",
            Self::OneQueueForAll => "one-queue-for-all",
        }
    }

    /// Whether this bug is active in the process.
    #[inline]
    pub fn is_on(self) -> bool {
        static CHOSEN: LazyLock<Option<String>> = LazyLock::new(|| env::var("MESHSTORE_SABOTAGE").ok());
        cfg!(feature = "sabotage") && CHOSEN.as_deref() == Some(self.name())
    }
}
