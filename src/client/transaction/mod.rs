//! Transactions that read before they write. There are two kinds:
//!
//! | | [`OpenTransaction`] (optimistic) | [`InteractiveTransaction`] |
//! |---|---|---|
//! | begin with | [`begin`](crate::Client::begin) | [`begin_interactive`](crate::Client::begin_interactive) |
//! | with retries | [`transact`](crate::Client::transact) | [`transact_interactive`](crate::Client::transact_interactive) |
//! | writes are buffered | in the client | on the leader |
//! | covers | mesh storage and group logs | also key-value namespaces, documents and topology |
//! | isolation | serializable | the chosen [`Isolation`](crate::Isolation) |
//! | error after a conflict | `Conflict` | `TransactionAborted` |
//!
//! If the preconditions and changes are known in advance, [`Client::commit`](crate::Client::commit) applies them in one call.

mod failed_writes;
mod interactive;
mod optimistic;
mod preconditions;

#[doc(hidden)] // Released name.
pub use self::UnmetPrecondition as Unmet;
pub use self::{
    failed_writes::{FailedWrites, PendingWrite},
    interactive::InteractiveTransaction,
    optimistic::OpenTransaction,
    preconditions::UnmetPrecondition,
};
