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
//! key](ordering), and *parked* while no [path](routing) leads to its destination. If a consumer waits, a message can
//! [arrive claimed](handover).
//!
//! A mailbox is identified by an address, which belongs to a mesh node, to a [service](crate::presence::instances) or to nobody
//! ([`crate::topology::owners`]). Changes of the
//! topology never touch mail: a removal only [suspends](suspension) a mailbox.
//!
//! Two migrations complete what an earlier release has stored: [`backfill`] and [`moves`].

pub mod backfill;
pub mod dead_letters;
pub mod discarded;
mod enqueue;
mod entry;
pub(super) mod envelope;
mod expiry;
pub mod handover;
pub mod metered;
pub mod moves;
pub(super) mod oldest;
mod ordering;
pub mod outbox_cursor;
pub mod purge;
pub mod receive;
pub mod request;
pub mod routing;
pub mod send;
pub(crate) mod services;
pub mod settings;
pub mod settle;
pub mod status;
pub mod suspension;
pub mod topics;
pub mod trace;
pub mod usage;

pub use enqueue::enqueue;
pub use entry::{acknowledged, requeued};
pub use expiry::Expire;
use meshstore_api::{Result, limits};
use meshstore_core::View;
pub use ordering::Unblock;

use crate::check::check_name;

/// Max total size of the messages whose state one transaction changes, since apply holds them in memory. The last
/// message may exceed it.
const BATCH_BYTES: usize = 8 << 20;

/// The end of a delay is a wall time if it is at least this, which is in the year 2001, and otherwise a log time.
const MIN_WALL_MS: u64 = 1_000_000_000_000;

/// The time at which a call is evaluated, on both clocks.
#[derive(Clone, Copy, Debug, Default)]
pub struct Now {
    /// Log time, by which claims expire.
    pub log_time_ms: u64,
    /// Milliseconds since 1970, by which messages age and expire, and delays end.
    pub wall_ms: u64,
    /// Whether the cluster has reached the feature level `DETAILED_QUEUE_ENTRIES`. Until then, delays run in log time.
    pub is_upgraded: bool,
}

impl Now {
    /// The end of a delay that begins now.
    fn after(self, delay_ms: u64) -> u64 {
        delay_ms + if self.is_upgraded && self.wall_ms >= MIN_WALL_MS { self.wall_ms } else { self.log_time_ms }
    }

    /// The time until a claim or a delay ends, in milliseconds.
    fn until(self, end_ms: u64) -> u64 {
        end_ms.saturating_sub(if end_ms >= MIN_WALL_MS { self.wall_ms } else { self.log_time_ms })
    }
}

/// Whether the migrations are done, so that every message is in its queue.
pub fn is_migrated(view: &View) -> Result<bool> {
    Ok(backfill::is_done(view)? && moves::are_done(view)?)
}

/// Checks the name of a mailbox. Errors: `InvalidArgument`.
pub fn check_mailbox(mailbox: &str) -> Result<()> {
    check_name("mailbox", mailbox, limits::ID_BYTES)
}
