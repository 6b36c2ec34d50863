//! Transactions that read before they write. There are two kinds:
//!
//! | | [`OpenTransaction`] (optimistic) | [`HeldTransaction`] |
//! |---|---|---|
//! | begin with | [`begin`](crate::Client::begin) | [`begin_held`](crate::Client::begin_held) |
//! | with retries | [`transact`](crate::Client::transact) | [`transact_held`](crate::Client::transact_held) |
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

pub use self::{
    failed_writes::{FailedWrites, PendingWrite},
    interactive::HeldTransaction,
    optimistic::OpenTransaction,
    preconditions::Unmet,
};
