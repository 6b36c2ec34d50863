//! The released paths of `meshstore_core`. They are internal, so this list does not grow.

pub use meshstore_core::{Applied, Base, Change, Commit, Interest, Meta, Pending, State, View};

pub use crate::state::{integrity as audit, transaction_view as shown};

pub mod apply {
    pub use meshstore_core::apply::{Applied, State};
}

pub mod base {
    pub use meshstore_core::base::Base;
}

pub mod batch {
    pub use meshstore_core::batch::{Requests, decode, version};
}

pub mod cache {
    pub use meshstore_core::cache::{Cache, ScopeCache};
}

pub mod change {
    pub use meshstore_core::change::{Change, Commit, Interest};
}

pub mod constants {
    pub use meshstore_core::constants::{
        ANSWER_BYTES, APPLY_VERSION, DELETES, DROPPED_CHANGES_BYTES, EXPIRIES, EXPIRY_PUT_OFF_MS, HISTORY,
        KEY_OVERHEAD_BYTES, LARGE_EXPIRY_BYTES, LARGE_EXPIRY_RECORDS, OUTCOME_BYTES, PART_HOPS, PART_RECORDS,
        RAISED_REVISION, RANGE_BYTES, RANGE_RECORDS, REPLACED_BYTES, SESSION_OUTCOMES, SESSIONS, UNCHANGED_KEYS,
        UNWEIGHED_RECORDS,
    };
}

pub mod history {
    pub use meshstore_core::history::{
        Commits, EPOCH_GAP, History, KeptChange, Past, SCOPE, Start, begin, changes_scope, commits_after, guard,
        record_key, replacements_scope,
    };
}

pub mod integrity {
    pub use meshstore_core::integrity::Accounts;
}

pub mod key_index {
    pub use meshstore_core::key_index::{count, scope};
}

pub mod meta {
    pub use meshstore_core::meta::{Meta, unknown_version};
}

pub mod pending {
    pub use meshstore_core::pending::{
        Allowed, CommittedState, Ground, Pending, Scopes, StageOutcome, Taken, WriteLimits,
    };
}

pub mod queue {
    pub use meshstore_core::queue::QueueLengths;
}

pub mod scope {
    pub use meshstore_core::scope::{
        Account, Delta, Scope, Weight, answer_bytes, is_permanent, weigh_derived, weigh_record,
    };
}

pub mod session {
    pub use meshstore_core::session::{CallStatus, Kept, Known, RememberedCall, Session, Sessions};
}

pub mod stored {
    pub use meshstore_core::stored::{decode, decode_copied, encode};
}

pub mod sweep {
    pub use meshstore_core::sweep::{Sight, Step, Sweep, SweepContext};
}

pub mod transaction_view {
    pub use meshstore_core::transaction_view::{Noted, ReadLimits, Reads, Room, SharedReads, Shown, TransactionView};
}

pub mod view {
    pub use meshstore_core::view::{IndexEntry, Source, Version, View};
}
