//! The limits that apply uses, by apply version. All replicas must use the same ones at the same log index. So a change of any of
//! them is a new apply version, which only a log entry can put in force. `limits` is for checks before the log and may change
//! with any release; this module must not import it.

/// The newest apply version that this release knows.
pub const APPLY_VERSION: u32 = 1;
/// Max records that one transaction may delete, with cascades.
pub const DELETES: usize = 4_096;
/// Max expired records that one expiry transaction deletes, without cascades.
pub const EXPIRIES: usize = 1_024;
/// From feature level 19 on, an expiry that exceeds [`DELETES`] or [`REPLACED_BYTES`] may delete this many records.
pub const LARGE_EXPIRY_RECORDS: usize = 1 << 18;
/// The size limit that goes with [`LARGE_EXPIRY_RECORDS`], in bytes.
pub const LARGE_EXPIRY_BYTES: usize = 256 << 20;
/// `DropChanges` drops no further change after this many bytes.
pub const DROPPED_CHANGES_BYTES: usize = 4 << 20;
/// The highest revision that `RaiseRevision` can set. It leaves 2^52 more revisions that a JSON number can represent
/// exactly.
pub const RAISED_REVISION: u64 = 1 << 52;
/// When an expiry must be split, the search for the records to delete first descends into the cascade at most this many
/// times.
pub const PART_HOPS: usize = 64;
/// When an expiry is split, at most this many records are examined.
pub const PART_RECORDS: usize = 16 * DELETES;
/// The size of an expiry with at most this many records is not checked against [`REPLACED_BYTES`].
pub const UNWEIGHED_RECORDS: usize = 16;
/// How long an expiry is postponed if a `restrict` reference prevents it, in milliseconds of log time.
pub const EXPIRY_PUT_OFF_MS: u64 = 60_000;
/// `Unchanged` checks each record in a range of up to this many. For larger ranges, the whole scope must be unchanged.
pub const UNCHANGED_KEYS: u64 = 1_000;
/// Max records or keys that `Range` and `Referrers` return.
pub const RANGE_RECORDS: usize = 1_000;
/// `Range` returns no further record after this many bytes (as counted by [`crate::scope::answer_bytes`]).
pub const RANGE_BYTES: usize = 1 << 20;
/// Max bytes of records and keys that one transaction returns, over all operations.
pub const ANSWER_BYTES: usize = 8 << 20;
/// Max bytes of old records that one transaction replaces or deletes, since they are in memory together.
pub const REPLACED_BYTES: usize = 64 << 20;
/// Max older versions that a scope keeps of a record.
pub const HISTORY: u32 = 64;
/// Bytes counted for a key in addition to its own bytes and those of its value.
pub const KEY_OVERHEAD_BYTES: u64 = 64;
/// Max open sessions.
pub const SESSIONS: usize = 10_000;
/// Max outcomes that a session remembers.
pub const SESSION_OUTCOMES: usize = 1_024;
/// If an encoded outcome is larger than this, a session remembers only its revision and which branch ran. If the call
/// needs the full results, they are stored as a record.
pub const OUTCOME_BYTES: usize = 4_096;
