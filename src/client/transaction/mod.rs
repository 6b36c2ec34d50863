//! Transactions that read before they write. The leader keeps them, and a client has two handles on one: an [`OpenTransaction`], which
//! saves round trips, and an [`InteractiveTransaction`], whose id other clients can use.

mod buffer;
mod failed_writes;
mod interactive;
mod open;
mod preconditions;
mod records;

pub(crate) use self::buffer::{Buffer, Passage};
pub use self::{
    buffer::Answers,
    failed_writes::{FailedWrites, PendingWrite},
    interactive::InteractiveTransaction,
    open::{BeginOptions, OpenTransaction},
    preconditions::UnmetPrecondition,
};
