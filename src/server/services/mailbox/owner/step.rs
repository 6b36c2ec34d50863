//! The steps that an owner waits for. Each takes its call along, and brings it back with what has happened.

use std::{sync::Arc, time::Duration};

use meshstore_api::{
    Result,
    model::{Key, Outcome, ReadMode, transaction::Transaction},
    redact,
};
use meshstore_domain::{
    Meaning, Write,
    mesh::mailbox::settle::{self, Claimant, Claims},
};
use meshstore_node::{Node, Request};
use tokio::{sync::oneshot, time::Instant};

use super::{ReceiveCall, plan::Plan};
use crate::execution::Core;

/// The timeout for releasing claims that no caller will get.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(10);

/// A step that has ended.
pub(super) enum Ended {
    /// A plan was proposed. The result is its revision, or `None` if it has lost a race.
    Proposed { call: Box<ReceiveCall>, plan: Box<Plan>, result: Result<Option<u64>> },
    /// The call is to be planned again, unless there is an error.
    Waited { call: Box<ReceiveCall>, result: Result<()> },
    /// The claims of a call that is gone were released.
    Released { request_id: u64 },
}

/// Proposes the write of a plan, to which the rules of all writes were applied.
pub(super) async fn propose(node: Arc<Node>, call: Box<ReceiveCall>, mut plan: Box<Plan>) -> Ended {
    let Write { guards, transaction, .. } = std::mem::take(&mut plan.write);
    let mut request = call.caller.request(guards, transaction);
    request.source.consumes_mail = true;
    let proposed = Core::propose(node.as_ref(), request, call.caller.deadline).await;
    let result = proposed.and_then(|proposed| match proposed.outcome {
        Outcome::Raced => Ok(None),
        outcome => Ok(Some(Meaning::default().translate(outcome, None)?.revision)),
    });
    Ended::Proposed { call, plan, result }
}

/// Asks a quorum whether this node still leads.
pub(super) async fn confirm(node: Arc<Node>, mut call: Box<ReceiveCall>) -> Ended {
    let result = node.read(ReadMode::Linearizable, None, call.caller.deadline).await.map(drop);
    call.is_confirmed = true;
    Ended::Waited { call, result }
}

/// Waits for the write that has taken a call's offer.
pub(super) async fn await_handover(
    node: Arc<Node>,
    mut call: Box<ReceiveCall>,
    written: oneshot::Receiver<Key>,
) -> Ended {
    call.handed_over = written.await.ok();
    call.is_confirmed |= call.handed_over.is_some();
    if call.handed_over.is_none() {
        release(&node, call.request.mailbox.clone(), call.token).await;
    }
    Ended::Waited { call, result: Ok(()) }
}

/// Releases the messages that have been claimed with a token, or are about to be. If that fails, the claims expire like those of a
/// dead consumer.
pub(super) async fn release(node: &Node, mailbox: String, token: u64) {
    let deadline = Instant::now() + RELEASE_TIMEOUT;
    // Under another leader, a retry may have returned these messages.
    let term = Some(node.applied_term());
    let release = async {
        // The write with the claim has ended, so it was withdrawn or is in an earlier entry. After this one its outcome is known.
        node.propose(Request::own(Vec::new(), Transaction::default()), deadline).await?;
        let claims = Claims::new(mailbox, Vec::new())?;
        let write = settle::release(&node.local_view_until(deadline)?, &claims, Some(Claimant::Token(token)), 0)?;
        if !write.transaction.then.is_empty() {
            node.propose(Request { term, ..Request::own(write.guards, write.transaction) }, deadline).await?;
        }
        Result::<()>::Ok(())
    };
    if let Err(error) = release.await {
        tracing::debug!(error = redact::error(&error), "the claims of a call that has ended were not released");
    }
}
