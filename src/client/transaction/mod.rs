//! Transactions that read before they write. There are two kinds: optimistic and interactive.
//!
//! The documentation for users is that of `meshstore::client::transaction`, in `src/lib.rs`.

mod failed_writes;
mod interactive;
mod optimistic;
mod preconditions;

pub use self::{
    failed_writes::{FailedWrites, PendingWrite},
    interactive::InteractiveTransaction,
    optimistic::OpenTransaction,
    preconditions::UnmetPrecondition,
};
