//! Ends the suspension of removed nodes' mailboxes.
//!
//! While a node has a [tombstone], its subscriptions deliver nothing and count what they miss, and mail
//! that is routed to it is parked. A rollback resumes both. After a day the subscriptions are deleted, and the routed mail becomes
//! dead letters. The mail in the mailbox stays.

use meshstore_api::{
    Result, limits,
    model::transaction::{Compare, Operation},
};
use meshstore_core::{
    View,
    sweep::{Step, Sweep, SweepContext},
};

use super::{moves, topics::subscriptions};
use crate::{
    Write,
    erasure_state::{Erasure, Progress},
    topology::tombstone::{self, Tombstone},
};

/// The pause between two passes, in milliseconds.
const PAUSE_MS: u64 = 600_000;
/// How many tombstones a step examines.
const STEP_TOMBSTONES: usize = 256;

/// The write that deletes the suspended subscriptions of a removed node, and then does `last` to its tombstone.
fn end(view: &View, tombstone: &Tombstone, last: Operation) -> Result<Write> {
    let guard = Compare::written_at(tombstone::key(&tombstone.address), tombstone.mod_revision);
    let mut write = Write::guarded(vec![guard], vec![last]);
    if tombstone.is_void(view)? {
        write.transaction.then = vec![Operation::Delete { key: tombstone::key(&tombstone.address) }];
    } else {
        subscriptions::transfer(view, &mut write, &tombstone.address, None, tombstone.revision())?;
    }
    Ok(write)
}

/// The leader's sweep.
#[derive(Debug, Default)]
pub struct EndSuspensions {
    /// The last address that was examined.
    after: String,
}

impl Sweep for EndSuspensions {
    fn step(&mut self, context: &SweepContext<'_>) -> Result<Step> {
        let view = (context.view)()?;
        let tombstones = Tombstone::after(&view, &self.after, STEP_TOMBSTONES)?;
        if tombstones.is_empty() {
            self.begin_anew();
            return Ok(Step::Rest(PAUSE_MS));
        }
        for tombstone in tombstones {
            self.after.clone_from(&tombstone.address);
            if !tombstone.has_ended() && tombstone.updated_at_ms + limits::SUSPENSION_MS <= context.wall_ms {
                let Write { guards, transaction, .. } = end(&view, &tombstone, tombstone.end())?;
                return Ok(Step::Propose(guards, transaction));
            }
        }
        Ok(Step::Next)
    }

    fn begin_anew(&mut self) {
        self.after.clear();
    }
}

/// Erasure cleanup: deletes the tombstones of empty mailboxes with their subscriptions, since they name nodes that are gone. So do
/// unfinished moves.
pub(crate) fn erase_tombstones(view: &View, erasure: &Erasure) -> Result<Progress> {
    if let Some(write) = moves::step(view)? {
        return Ok(Progress::Write(write.guards, write.transaction.then));
    }
    let mut write = Write::default();
    for tombstone in Tombstone::after(view, "", usize::MAX)? {
        if write.transaction.then.len() >= limits::MAILBOX_BATCH {
            break;
        }
        if tombstone.revision() <= erasure.until() && view.queue_lengths(tombstone.address.as_bytes())?.total() == 0 {
            write = write.with(end(view, &tombstone, Operation::Delete { key: tombstone::key(&tombstone.address) })?);
        }
    }
    let Write { guards, transaction, .. } = write;
    Ok(if transaction.then.is_empty() { Progress::Done } else { Progress::Write(guards, transaction.then) })
}
