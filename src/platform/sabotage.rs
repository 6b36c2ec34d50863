//! Deliberate bugs (mutation testing), with which the tests prove that they would find such bugs.
//!
//! They are compiled only with the feature `sabotage`, which tests have and no release. The environment variable `MESHSTORE_SABOTAGE`
//! selects one. Without the feature, [`on`] is a constant `false`. `scripts/sabotage` shows that each bug is found.

/// A deliberate bug.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sabotage {
    /// Linearizable reads are answered from local data, however old that is.
    StaleRead,
    /// The leader does not ask a quorum whether it still leads.
    NoReadIndex,
    /// Reads under the leader's lease go on for a hundred times as long as it lasts.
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
    /// A process that joins under the name of another leaves that one's lease alive.
    ReplacedLeaseKept,
    /// A read of the past takes every scope for unchanged since.
    PastNotUndone,
}

impl Sabotage {
    /// All of them.
    pub const ALL: [Self; 13] = [
        Self::StaleRead,
        Self::NoReadIndex,
        Self::LongLease,
        Self::AckBeforeSync,
        Self::VoteNotSynced,
        Self::ApplyTwice,
        Self::SessionSkipped,
        Self::PurgeEarly,
        Self::AppliedReadIndex,
        Self::DeadRangeKept,
        Self::ClaimNotChecked,
        Self::ReplacedLeaseKept,
        Self::PastNotUndone,
    ];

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
        }
    }
}

/// Whether this bug is active in the process.
#[cfg(feature = "sabotage")]
pub fn on(sabotage: Sabotage) -> bool {
    static CHOSEN: std::sync::OnceLock<Option<Sabotage>> = std::sync::OnceLock::new();
    *CHOSEN.get_or_init(|| {
        let name = std::env::var("MESHSTORE_SABOTAGE").ok()?;
        Sabotage::ALL.into_iter().find(|sabotage| sabotage.name() == name)
    }) == Some(sabotage)
}

/// Always false, because the feature is off.
#[cfg(not(feature = "sabotage"))]
pub const fn on(_: Sabotage) -> bool {
    false
}
