//! The writes of mailboxes, except for [receiving](super::owner).

use std::time::Duration;

use meshstore_api::{
    Error, Result,
    error::Cause,
    model::{
        Outcome, kind,
        mail::{MailReceipt, MailTransaction, Subscription},
        mailbox::{MailboxSettings, Nack},
        mesh::LargeContent,
        update_mask::UpdateMask,
    },
};
use meshstore_core::View;
use meshstore_domain::{
    Write, WriteResult,
    mesh::large::{self, UploadId},
    mesh::mailbox::{
        self, check_mailbox,
        dead_letters::Redrive,
        purge::{self, Purge, Purged},
        send::{self, OutgoingMail, SendContext, TraceContext},
        settings,
        settle::{self, Claimant, Claims},
        topics::subscriptions,
    },
};
use meshstore_node::Node;
use meshstore_platform::sabotage::Bug;
use serde::{Serialize, de::DeserializeOwned};
use tokio::time::{Instant, sleep};

use super::{now, routing::MeshCache, sabotage};
use crate::execution::{
    Caller, Decision, DependsOn, Done, change,
    permissions::Permit,
    results::{Keep, change_with_result},
    transactions::Target,
};

/// How often a call looks whether the migrations are done.
const MIGRATION_POLL: Duration = Duration::from_millis(20);

/// Waits until every message is in its queue. Only the first leader after an upgrade may still be working on that.
///
/// Errors: `Unavailable` if it is not done by the deadline, or this node does not lead.
pub(super) async fn wait_for_queues(node: &Node, deadline: Instant) -> Result<()> {
    while !mailbox::is_migrated(&node.local_view()?)? {
        node.check_leads()?;
        if Instant::now() + MIGRATION_POLL >= deadline {
            let reason = "the stored messages are being put into their queues, which happens once; try again";
            return Err(Error::unavailable(Cause::Other, reason));
        }
        sleep(MIGRATION_POLL).await;
    }
    Ok(())
}

/// Turns a write into a decision. A write without operations is not proposed.
fn unless_empty<T>(mut write: Write, found: T) -> Decision<T> {
    sabotage::damage(&mut write);
    Decision { write: Some(write).filter(|write| !write.transaction.then.is_empty()), found }
}

/// Executes a write whose guards cover everything that its decision read.
pub(super) async fn change_guarded<T>(
    node: &Node,
    caller: Caller,
    decide: impl Fn(&View) -> Result<(Write, T)>,
) -> Result<Done<T>> {
    let decide = |view: &View| decide(view).map(|(write, found)| unless_empty(write, found));
    change(node, caller, DependsOn::Guards, decide).await
}

/// Mail to be committed, and where it goes.
pub(in crate::services) struct MailRequest {
    /// The name of the request's field with the mail, for errors.
    pub(in crate::services) field: &'static str,
    /// The mailbox of the claims; `None` for a call that has none.
    pub(in crate::services) mailbox: Option<String>,
    pub(in crate::services) mesh: String,
    pub(in crate::services) trace: Option<TraceContext>,
    pub(in crate::services) content: MailTransaction,
    /// The content of the only message, if that was uploaded in chunks.
    pub(in crate::services) upload: Option<(UploadId, LargeContent)>,
}

/// Acknowledges claims, sends mail and applies changes in one transaction. Returns a receipt for each message, as the
/// type `R` that the session stores.
///
/// Errors: `InvalidArgument`; `NotFound` if a claim is lost; `ResourceExhausted` if a mailbox is full; `AlreadyExists`; those of a
/// write.
pub(in crate::services) async fn commit<R>(
    node: &Node,
    meshes: &MeshCache,
    target: &Target<'_, Node>,
    caller: Caller,
    mut request: MailRequest,
) -> Result<(WriteResult, Vec<R>)>
where
    R: From<MailReceipt> + Serialize + DeserializeOwned,
{
    sabotage::damage_request(&mut request);
    let MailRequest { field, mailbox, mesh, trace, content, upload } = request;
    let claims = mailbox.map(|mailbox| Claims::new(mailbox, content.claims)).transpose()?;
    let (wall_ms, random) = node.id_parts();
    let context = SendContext { call_id: send::call_id(caller.attempt, random), wall_ms, mesh, trace };
    let outgoing = OutgoingMail::new(field, content.mail, context)?;
    let (outgoing, changes) = match upload {
        Some((upload, content)) => (outgoing.with_upload(upload, content), large::close(upload, content)),
        None => (outgoing, settle::changes(content.transaction)?),
    };
    wait_for_queues(node, caller.deadline).await?;
    let is_retry = caller.is_retry();
    let decide = |view: &View| {
        let now = now(node);
        let outgoing = outgoing.with_receivers(|lookup| meshes.resolve(node, view, lookup))?;
        let (write, receipts) = match settle::commit(view, claims.as_ref(), &outgoing, &changes, now) {
            Err(Error::NotFound { .. }) if Bug::ClaimNotChecked.is_on() => {
                settle::commit(view, None, &outgoing, &Write::default(), now)?
            }
            decided => decided?,
        };
        // Conditions must be checked. So must the absence of subscribers if the call gets a later revision than this view's: at the
        // commit of its open transaction, or when the session records a retry.
        let ends_later = view.is_uncommitted() || is_retry;
        let is_needed = !write.transaction.compares.is_empty() || (outgoing.publishes() && ends_later);
        let found = receipts.into_iter().map(R::from).collect();
        Ok(if is_needed { Decision { write: Some(write), found } } else { unless_empty(write, found) })
    };
    let keep = if outgoing.deduplicates() || outgoing.publishes() { Keep::Found } else { Keep::Nothing };
    let done = change_with_result(target, caller, DependsOn::at_least_for(&changes), keep, decide).await;
    // The rest of the transaction is the work for this message, which another consumer now does.
    if let (Target::Inside(transaction), Err(error @ Error::NotFound { kind: kind::CLAIM, .. })) = (target, &done) {
        transaction.abort(error.to_string());
    }
    let mut done = done?;
    let result = done.decided();
    if !result.succeeded {
        return Ok((result, Vec::new()));
    }
    let receipts = match keep {
        Keep::Nothing if done.found.is_none() => outgoing.plain_receipts().map(R::from).collect(),
        _ => done.take_found()?,
    };
    Ok((result, receipts))
}

/// Deletes some messages of a mailbox. Returns the revision, and what was deleted. Errors: `InvalidArgument`; those of a write.
pub(super) async fn purge(node: &Node, caller: Caller, request: &Purge) -> Result<(u64, Purged)> {
    check_mailbox(&request.mailbox)?;
    wait_for_queues(node, caller.deadline).await?;
    let decide = |view: &View| purge::step(view, request).map(|(write, purged)| unless_empty(write, purged));
    let mut done = change_with_result(node, caller, DependsOn::View, Keep::Found, decide).await?;
    Ok((done.revision, done.take_found()?))
}

/// Creates or replaces a subscription. Returns the revision. Errors: `InvalidArgument`; `NotFound`; `Refused`; those of a write.
pub(super) async fn subscribe(node: &Node, caller: Caller, subscription: &Subscription) -> Result<u64> {
    subscriptions::check(subscription)?;
    wait_for_queues(node, caller.deadline).await?;
    let subscriber = caller.permit.as_ref().and_then(Permit::holder);
    let decide = |view: &View| {
        let (_, accounts) = node.accounts(&[subscriptions::SCOPE]);
        let account = accounts.into_iter().flatten().next().unwrap_or_default();
        // The account may be newer than the view, and each revision may have added a subscription.
        let total = account.count.saturating_sub(account.last_revision.saturating_sub(view.revision()));
        Ok((subscriptions::subscribe(view, subscription, subscriber.as_ref(), total)?, ()))
    };
    Ok(change_guarded(node, caller, decide).await?.revision)
}

/// Negatively acknowledges claimed messages. Returns the revision. Errors: `InvalidArgument`; `NotFound` if a claim is
/// lost; those of a write.
pub(super) async fn nack(node: &Node, caller: Caller, claims: &Claims, nack: &Nack) -> Result<u64> {
    Ok(change_guarded(node, caller, |view| Ok((settle::nack(view, claims, nack, now(node))?, ()))).await?.revision)
}

/// Releases claims without counting their deliveries, and all that the receive call with `request_id` has claimed, unless that is 0.
/// Returns the revision. Errors: those of a write.
pub(super) async fn release(node: &Node, caller: Caller, claims: &Claims, request_id: u64) -> Result<u64> {
    let claimant = (request_id != 0).then_some(Claimant::Request(request_id));
    let decide = |view: &View| Ok((settle::release(view, claims, claimant, node.log_time_ms())?, ()));
    Ok(change_guarded(node, caller, decide).await?.revision)
}

/// Extends claims. Returns the revision. Errors: as for [`nack`].
pub(super) async fn extend(node: &Node, caller: Caller, claims: &Claims, claim_ms: u64) -> Result<u64> {
    let decide = |view: &View| Ok((settle::extend(view, claims, claim_ms, node.log_time_ms())?, ()));
    Ok(change_guarded(node, caller, decide).await?.revision)
}

/// Moves dead letters back into a queue. Returns the revision, and their number. Errors: `InvalidArgument`;
/// `NotFound`; those of a write.
pub(super) async fn redrive(node: &Node, caller: Caller, request: &Redrive) -> Result<(u64, u64)> {
    check_mailbox(&request.mailbox)?;
    let decide = |view: &View| Ok(unless_empty(request.decide(view, now(node))?, ()));
    let done = change_with_result(node, caller, DependsOn::Guards, Keep::FoundAndOperations, decide).await?;
    // Counted in the outcome, which may be that of an earlier attempt.
    let count = match done.outcome {
        Some(Outcome::Applied { results, .. }) => results.len(),
        Some(_) => return Err(Error::Unexpected("dead letters were requeued, but their count is unknown".into())),
        None => 0,
    };
    Ok((done.revision, count as u64))
}

/// Changes the settings of a mailbox that `mask` selects. Returns the revision. Errors: `InvalidArgument`; those of a
/// write.
pub(super) async fn configure(
    node: &Node,
    caller: Caller,
    mailbox: &str,
    settings: &MailboxSettings,
    mask: &UpdateMask,
) -> Result<u64> {
    // A mailbox rejects senders based on the length of its queue, which does not include older messages until the
    // backfill is done.
    wait_for_queues(node, caller.deadline).await?;
    Ok(change_guarded(node, caller, |view| Ok((settings::edit(view, mailbox, settings, mask)?, ()))).await?.revision)
}

#[cfg(test)]
mod tests {
    use meshstore_api::model::{mail::Mail, session::Attempt};

    use super::*;
    use crate::services::testing::SingleNode;

    #[tokio::test]
    async fn a_retried_publication_reaches_whoever_is_subscribed_at_its_revision() {
        let single = SingleNode::start().await;
        let node = &single.running.node;
        let deadline = Instant::now() + Duration::from_secs(120);
        let caller = Caller::new("ada".into(), deadline);
        let session = node.open_session("ada".into(), 60_000, deadline).await.unwrap();
        let meshes = MeshCache::default();
        for sequence in 1..=20 {
            let subject = format!("news.{sequence}");
            let attempt = Some(Attempt { session, sequence, answered_below: 0, attempt: 2, request: None });
            let content = MailTransaction::from(vec![Mail::publication("ada", subject.clone(), "hello")]);
            let request =
                MailRequest { field: "mail", mailbox: None, mesh: String::new(), trace: None, content, upload: None };
            let subscription = Subscription::new("reader", &subject);
            let target = Target::Store(node);
            let (subscribed, published) = tokio::join!(
                subscribe(node, caller.clone(), &subscription),
                commit::<MailReceipt>(node, &meshes, &target, Caller { attempt, ..caller.clone() }, request),
            );
            let (published, receipts) = published.unwrap();
            assert_eq!(receipts[0].subscribers == 1, subscribed.unwrap() <= published.revision);
        }
        single.running.stop().await.unwrap();
    }
}
