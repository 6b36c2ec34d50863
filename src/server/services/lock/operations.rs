//! Locks: taking them, waiting for them, and watching who holds them.
//!
//! Waiting is a long poll: calls are woken when any lock changes, and then read one record: most find that the lock is
//! still taken. A call waits for a few seconds at most, so that it does not delay a node that stops. The position in
//! the wait queue belongs to the caller's lease and outlives the call, so the client simply calls again.

use std::time::Duration;

use meshstore_api::{
    Error, Result,
    model::{ReadMode, ReadStamp, lease::Holder},
};
use meshstore_core::View;
use meshstore_domain::lock::{
    Claim, ClaimStatus, {self},
};
use meshstore_node::Node;
use tokio::{
    sync::watch,
    time::{Instant, timeout_at},
};

use crate::execution::{Caller, Decision, DependsOn, change};

/// How much time before its deadline a waiting call returns. If the response is late, the caller reports a timeout, and not that
/// the lock is held.
const RESPONSE_MARGIN: Duration = Duration::from_millis(250);
/// The longest time that a call waits.
const MAX_WAIT: Duration = Duration::from_secs(3);

/// When a call with this deadline stops waiting. If the deadline is near, the call still waits for half of the time that is
/// left; otherwise its caller would ask in a busy loop.
fn wait_deadline(deadline: Instant) -> Instant {
    wait_deadline_within(deadline, MAX_WAIT)
}

/// Like [`wait_deadline`], for a call that waits for at most `max_wait`.
pub(crate) fn wait_deadline_within(deadline: Instant, max_wait: Duration) -> Instant {
    let now = Instant::now();
    let left = deadline.saturating_duration_since(now);
    now + left.saturating_sub(RESPONSE_MARGIN).max(left / 2).min(max_wait)
}

/// Waits until a lock changes. Returns false if none did in time. Errors: `Unavailable` when the node stops.
async fn wait_for_change(locks: &mut watch::Receiver<u64>, until: Instant) -> Result<bool> {
    match timeout_at(until, locks.changed()).await {
        Ok(Ok(())) => Ok(true),
        Ok(Err(_)) => Err(Error::stopping()),
        Err(_) => Ok(false),
    }
}

/// Takes a lock, waiting for it if necessary. Returns a revision, and the fencing token if the caller holds the lock.
///
/// Errors: `PermissionDenied` for another principal's lease; those of [`lock::acquire`] and of a write.
pub async fn acquire(node: &Node, caller: Caller, claim: &Claim) -> Result<(u64, Option<u64>)> {
    let until = wait_deadline(caller.deadline);
    let principal = caller.principal.clone();
    let mut locks = node.locks();
    loop {
        // Marks all changes so far as seen, before deciding. A change during the decision then ends the wait below at once.
        locks.borrow_and_update();
        let decide = |view: &View| {
            // A lease that already holds the lock or waits for it needs no write, and so no proposal checks the caller.
            if let Some(permit) = &caller.permit {
                permit.check_with_lease(view, claim.lease)?;
            }
            let (write, found) = lock::acquire(view, &principal, claim)?;
            Ok(Decision { write, found })
        };
        let done = change(node, caller.clone(), DependsOn::View, decide).await?;
        match done.found {
            Some(ClaimStatus::Holds(token)) => return Ok((done.revision, Some(token))),
            Some(ClaimStatus::Takes) => return Ok((done.revision, Some(done.revision))),
            _ if claim.only_if_free => return Ok((done.revision, None)),
            _ => {}
        }
        loop {
            if !wait_for_change(&mut locks, until).await? {
                return Ok((done.revision, None));
            }
            if lock::is_due(&node.local_view()?, claim)? {
                break;
            }
        }
    }
}

/// The holder of a lock and the length of its queue. Returns as soon as the holder's token differs from `known_token` (0: nobody holds
/// it), or after some time. Errors: `InvalidArgument`; those of a read.
pub async fn observe(
    node: &Node,
    name: &str,
    known_token: Option<u64>,
    mut mode: ReadMode,
    deadline: Instant,
) -> Result<((Option<Holder>, u64), ReadStamp)> {
    let until = wait_deadline(deadline);
    let mut locks = node.locks();
    locks.borrow_and_update();
    // This reads the holder only. The queue is counted once, for the response.
    let is_known = |view: &View| {
        let token = lock::holder(view, name)?.map_or(0, |holder| holder.token);
        Ok::<_, Error>(known_token == Some(token))
    };
    loop {
        let (view, stamp) = node.read(mode, None, deadline).await?;
        if !is_known(&view)? {
            return Ok((lock::show(&view, name)?, stamp));
        }
        mode = ReadMode::AtLeast(stamp.revision);
        drop(view);
        if !wait_for_change(&mut locks, until).await? {
            let (view, stamp) = node.read(mode, None, deadline).await?;
            return Ok((lock::show(&view, name)?, stamp));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_lock_wait_is_bounded_and_leaves_time_to_respond() {
        let waits_ms = |ms| (wait_deadline(Instant::now() + Duration::from_millis(ms)) - Instant::now()).as_millis();
        assert_eq!([0, 200, 1_000, 10_000].map(waits_ms), [0, 100, 750, 3_000]);
    }
}
