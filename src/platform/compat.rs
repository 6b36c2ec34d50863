//! Released types and functions that have a successor.

use crate::sabotage::Bug;

/// A deliberate bug.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "each variant is that of `Bug` with the same name")]
pub enum Sabotage {
    StaleRead,
    NoReadIndex,
    LongLease,
    AckBeforeSync,
    VoteNotSynced,
    ApplyTwice,
    SessionSkipped,
    PurgeEarly,
    AppliedReadIndex,
    DeadRangeKept,
    ClaimNotChecked,
    ReplacedLeaseKept,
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
        self.bug().name()
    }

    const fn bug(self) -> Bug {
        match self {
            Self::StaleRead => Bug::StaleRead,
            Self::NoReadIndex => Bug::NoReadIndex,
            Self::LongLease => Bug::LongLease,
            Self::AckBeforeSync => Bug::AckBeforeSync,
            Self::VoteNotSynced => Bug::VoteNotSynced,
            Self::ApplyTwice => Bug::ApplyTwice,
            Self::SessionSkipped => Bug::SessionSkipped,
            Self::PurgeEarly => Bug::PurgeEarly,
            Self::AppliedReadIndex => Bug::AppliedReadIndex,
            Self::DeadRangeKept => Bug::DeadRangeKept,
            Self::ClaimNotChecked => Bug::ClaimNotChecked,
            Self::ReplacedLeaseKept => Bug::ReplacedLeaseKept,
            Self::PastNotUndone => Bug::PastNotUndone,
        }
    }
}

/// Whether this bug is active in the process.
#[cfg(feature = "sabotage")]
pub fn on(sabotage: Sabotage) -> bool {
    sabotage.bug().is_on()
}

/// Always false, because the feature `sabotage` is off.
#[cfg(not(feature = "sabotage"))]
pub const fn on(_: Sabotage) -> bool {
    false
}
