//! The writes of mailboxes, except for [receiving](super::receive).

use std::time::Duration;

use meshstore_api::{
    Error, Result,
    model::{
        Outcome, features,
        mailbox::{Ack, MailboxSettings, Nack, OutgoingMessage, SentMessage},
        update_mask::UpdateMask,
    },
};
use meshstore_core::View;
use meshstore_domain::{
    Write, WriteResult,
    mesh::mailbox::{
        backfill, check_mailbox, dead_letters,
        send::{self, Outbox},
        settings,
        settle::{self, Claims},
    },
};
use meshstore_node::{Node, Request};
use meshstore_platform::sabotage::Bug;
use tokio::time::{Instant, timeout_at};

use crate::execution::{
    Caller, Decision, DependsOn, Done, blocking, change_depending,
    results::{Executed, Keep, change_with_result},
};

/// The time limit of a step of the backfill.
const STEP_TIMEOUT: Duration = Duration::from_secs(10);

/// Makes sure that every message is in its queue: raises the feature level, and goes on with the backfill until the deadline.
///
/// Errors: `Unavailable` if it is not done by then; `Refused` if a member is too old; those of a write.
pub(super) async fn require_queues(node: &Node, deadline: Instant) -> Result<()> {
    if backfill::is_done(&node.local_view_until(deadline)?)? {
        return Ok(());
    }
    node.require(features::ENGINES, deadline).await?;
    let run = async {
        let _turn = node.watches().queues().backfill.lock().await;
        while let Some(Write { guards, transaction, .. }) = blocking(|| backfill::step(&node.local_view()?))? {
            match node.propose(Request::own(guards, transaction), Instant::now() + STEP_TIMEOUT).await? {
                Outcome::Applied { .. } | Outcome::Raced => {}
                other => return Err(Error::Unexpected(format!("messages were not put into their queues: {other:?}"))),
            }
        }
        Ok(())
    };
    let unfinished = |why: String| Error::Unavailable {
        reason: format!("the stored messages are being put into their queues, which happens once{why}; try again"),
        leader: None,
    };
    match timeout_at(deadline, run).await {
        // The caller's own write has certainly not been made.
        Ok(Err(error)) if error.may_have_applied() => Err(unfinished(format!(" ({error})"))),
        Ok(done) => done,
        Err(_) => Err(unfinished(String::new())),
    }
}

/// A write without operations is not proposed.
fn unless_empty<T>(write: Write, found: T) -> Decision<T> {
    Decision { write: Some(write).filter(|write| !write.transaction.then.is_empty()), found }
}

/// Makes a write whose guards cover all that it was decided on.
pub(super) async fn change_guarded<T>(
    node: &Node,
    caller: Caller,
    decide: impl Fn(&View) -> Result<(Write, T)>,
) -> Result<Done<T>> {
    let decide = |view: &View| decide(view).map(|(write, found)| unless_empty(write, found));
    change_depending(node, caller, DependsOn::Guards, decide).await
}

/// What a session keeps of a call that sends these messages.
fn keep_for(outbox: &Outbox) -> Keep {
    if outbox.deduplicates() { Keep::Found } else { Keep::Nothing }
}

/// What became of the messages of an outbox. If an earlier attempt has sent them and its result was not kept, it is derived again.
fn sent_messages(node: &Node, outbox: &Outbox, found: Option<Vec<SentMessage>>) -> Result<Vec<SentMessage>> {
    found.map_or_else(|| Ok(outbox.write(&node.local_view()?)?.1), Ok)
}

/// Sends messages. Returns the revision, and what became of each. Errors: `InvalidArgument`; `ResourceExhausted` if a mailbox is
/// full; those of a write.
pub(super) async fn send(
    node: &Node,
    caller: Caller,
    messages: Vec<OutgoingMessage>,
) -> Result<(u64, Vec<SentMessage>)> {
    let (wall_ms, random) = node.id_parts();
    let outbox = Outbox::of_send(messages, send::call_id(caller.attempt, random), wall_ms)?;
    require_queues(node, caller.deadline).await?;
    let decide = |view: &View| outbox.write(view).map(|(write, sent)| unless_empty(write, sent));
    let Executed { done, .. } = change_with_result(node, caller, DependsOn::Guards, keep_for(&outbox), decide).await?;
    Ok((done.revision, sent_messages(node, &outbox, done.found)?))
}

/// Acknowledges messages, with all that goes with it. Errors: `NotFound` if a claim is lost; as for [`send`].
pub(super) async fn ack(
    node: &Node,
    caller: Caller,
    mailbox: String,
    ack: Ack,
) -> Result<(WriteResult, Vec<SentMessage>)> {
    let claims = Claims::new(mailbox, ack.claims)?;
    let (wall_ms, random) = node.id_parts();
    let outbox = Outbox::of_ack(ack.send, send::call_id(caller.attempt, random), wall_ms)?;
    let changes = settle::changes(ack.transaction)?;
    let decide = |view: &View| {
        let (write, sent) = match settle::ack(view, &claims, &outbox, &changes, node.log_time_ms()) {
            Err(Error::NotFound { .. }) if Bug::ClaimNotChecked.is_on() => outbox.write(view)?,
            decided => decided?,
        };
        Ok(unless_empty(write, sent))
    };
    // The counters of leases are not guarded against all that they were decided on.
    let depends_on = if changes.attached.is_empty() { DependsOn::Guards } else { DependsOn::View };
    let Executed { done, .. } = change_with_result(node, caller, depends_on, keep_for(&outbox), decide).await?;
    let result = done.decided();
    let sent = if result.succeeded { sent_messages(node, &outbox, done.found)? } else { Vec::new() };
    Ok((result, sent))
}

/// Gives messages back. Returns the revision. Errors: `InvalidArgument`; `NotFound` if a claim is lost; those of a write.
pub(super) async fn nack(node: &Node, caller: Caller, claims: &Claims, nack: &Nack) -> Result<u64> {
    let done =
        change_guarded(node, caller, |view| Ok((settle::nack(view, claims, nack, node.log_time_ms())?, ()))).await?;
    // A change of state is no event, so apply wakes nobody.
    node.watches().queues().wake_one(claims.mailbox().as_bytes());
    Ok(done.revision)
}

/// Extends claims. Returns the revision. Errors: as for [`nack`].
pub(super) async fn extend(node: &Node, caller: Caller, claims: &Claims, claim_ms: u64) -> Result<u64> {
    let decide = |view: &View| Ok((settle::extend(view, claims, claim_ms, node.log_time_ms())?, ()));
    Ok(change_guarded(node, caller, decide).await?.revision)
}

/// Puts dead letters back. Returns the revision, and their number. Errors: `InvalidArgument`; `NotFound`; those of a write.
pub(super) async fn redrive(node: &Node, caller: Caller, mailbox: &str, ids: &[String]) -> Result<(u64, u64)> {
    check_mailbox(mailbox)?;
    let decide = |view: &View| Ok(unless_empty(dead_letters::redrive(view, mailbox, ids)?, ()));
    let Executed { done, .. } =
        change_with_result(node, caller, DependsOn::Guards, Keep::FoundAndOperations, decide).await?;
    node.watches().queues().wake_one(mailbox.as_bytes());
    // Counted in the outcome, which may be that of an earlier attempt.
    let count = match done.outcome {
        Some(Outcome::Applied { results, .. }) => results.len(),
        Some(_) => return Err(Error::Unexpected("dead letters were put back, but their number is lost".into())),
        None => 0,
    };
    Ok((done.revision, count as u64))
}

/// Replaces the settings of a mailbox. Returns the revision. Errors: `InvalidArgument`; those of a write.
pub(super) async fn configure(
    node: &Node,
    caller: Caller,
    mailbox: &str,
    settings: &MailboxSettings,
    mask: &UpdateMask,
) -> Result<u64> {
    // Only checks the input here, since bad input must not raise the feature level. These settings can stand in for the stored
    // ones, because they are valid with any change.
    let valid = MailboxSettings { max_messages: Some(1), ..MailboxSettings::default() };
    settings::configure(mailbox, &mask.merge(settings, valid)?)?;
    // A mailbox refuses senders by the length of its queue, which lacks older messages until the backfill is done.
    require_queues(node, caller.deadline).await?;
    Ok(change_guarded(node, caller, |view| Ok((settings::edit(view, mailbox, settings, mask)?, ()))).await?.revision)
}
