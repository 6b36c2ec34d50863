//! Mailboxes: the messages to one receiver, as a work queue.
//!
//! A queued message has no record besides its own. It has one extra index entry, its [queue entry](entry), and the index that
//! holds this entry determines the state of the message:
//!
//! ```text
//!   sent --> ready ----receive----> claimed --ack--> deleted
//!    |  |     ^ ^                   ^ | | |
//!    |  |     | +--nack, lost claim-|-+ | +--too many deliveries--> dead --redrive--> ready
//!    |  +-> blocked                 |   | nack with a delay
//!    +----> delayed --due, receive--+   |
//!              ^------------------------+
//! ```
//!
//! The core orders these indexes by the revision that stored the message, and counts them. A change of state is a
//! `Reindex`, guarded by the entry that it replaces. So it keeps the message's position and version, and watchers do
//! not see it. Whatever deletes or overwrites a message ends its claim, without having to be aware of queues.
//!
//! Claims and delays expire lazily. An expired claim is refused, and the next consumer that polls the mailbox [requeues
//! the message](receive::requeue) or claims it. A message is *blocked* while an earlier one has its [ordering
//! key](ordering), and *parked* while no [path](routing) leads to its destination.
//!
//! Messages that an earlier release stored without a queue entry get theirs from [`backfill`].

pub mod backfill;
pub mod dead_letters;
pub mod discarded;
mod enqueue;
mod entry;
pub(super) mod envelope;
mod expiry;
pub mod moves;
mod ordering;
pub mod purge;
pub mod receive;
pub mod request;
pub mod routing;
pub mod send;
pub mod settings;
pub mod settle;
pub mod status;
pub mod topics;

pub use enqueue::enqueue;
pub use expiry::Expire;
use meshstore_api::{Result, limits};
pub use ordering::Unblock;

use crate::check::check_name;

/// Max total size of the messages whose state one transaction changes, since apply holds them in memory. The last
/// message may exceed it.
const BATCH_BYTES: usize = 8 << 20;

/// The time at which a call is evaluated, on both clocks.
#[derive(Clone, Copy, Debug)]
pub struct Now {
    /// Log time, by which claims and delays expire.
    pub log_time_ms: u64,
    /// Milliseconds since 1970, by which messages age and expire.
    pub wall_ms: u64,
}

/// Checks the name of a mailbox. Errors: `InvalidArgument`.
pub fn check_mailbox(mailbox: &str) -> Result<()> {
    check_name("mailbox", mailbox, limits::ID_BYTES)
}
