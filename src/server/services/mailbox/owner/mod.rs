//! Receiving: a long poll on the leader. Each mailbox that is being consumed has one task, its *owner*, which serves all receive calls.
//!
//! The owner [plans](plan) a step for each call on the local state, and runs the steps of different calls concurrently. It knows which
//! messages they are about to change, so they do not race. A step always runs to its end, even if its call is gone; messages that were
//! claimed for such a call are then released.
//!
//! A call for which there is nothing waits until a write wakes the owner, or a claim or a delay ends. Meanwhile the first waiting
//! call's claim is on offer, so that the next message can [arrive claimed](meshstore_domain::mesh::mailbox::handover).
//!
//! The calls of an engine also claim from the mailboxes of its [services](meshstore_domain::presence::instances), in turns with its own.

mod plan;
mod source;
mod step;
mod task;

use std::{
    collections::HashMap,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use meshstore_api::{
    Error, Result, limits,
    model::{
        Key,
        mailbox::{ClaimedMessage, Receive},
    },
};
use meshstore_domain::mesh::mailbox::{receive, settle::Claims};
use meshstore_node::Node;
use tokio::{
    sync::{mpsc, oneshot},
    time::Instant,
};

use self::{source::Sources, task::Owner};
use super::{operations::wait_for_queues, routing::MeshCache};
use crate::{execution::Caller, services::lock::operations::wait_deadline_within};

/// The owners of a node's mailboxes. Clones share them.
#[derive(Clone, Default)]
pub struct Owners(Arc<Shared>);

#[derive(Default)]
struct Shared {
    by_mailbox: Mutex<HashMap<String, mpsc::UnboundedSender<Command>>>,
    sources: Sources,
    meshes: Arc<MeshCache>,
}

/// The result of a receive call.
#[derive(Default)]
pub(in crate::services) struct Received {
    pub(super) revision: u64,
    pub(super) mail: Vec<ClaimedMessage>,
    pub(super) is_exclusive: bool,
    /// The ids of the messages that could not be acknowledged.
    pub(super) lost: Vec<String>,
}

enum Command {
    Receive(Box<ReceiveCall>),
    /// Ends the calls with this id, and any that arrive later. `ended` is dropped once none can claim anything.
    Cancel {
        request_id: u64,
        ended: oneshot::Sender<()>,
    },
}

/// A receive call in the hands of the owner.
struct ReceiveCall {
    caller: Caller,
    request: Receive,
    /// `None` once they are acknowledged.
    to_acknowledge: Option<Claims>,
    /// When it stops waiting for messages.
    until: Instant,
    /// The token of all its claims.
    token: u64,
    /// Whether it also claims the mail of services.
    is_instance: bool,
    /// The message that has arrived with this call's claim, and has yet to be checked.
    handed_over: Option<Key>,
    /// Whether a quorum has confirmed this leader since the call began. Until then a result without a write could be stale.
    is_confirmed: bool,
    /// False after a step that has requeued messages, so that a steady stream of expiring claims cannot keep it from claiming.
    may_requeue: bool,
    /// Until when it needs no plan of its own, if there is nothing to claim.
    rests_until: Instant,
    lost: Vec<String>,
    reply: oneshot::Sender<Result<Received>>,
}

impl Owners {
    pub(in crate::services) fn meshes(&self) -> Arc<MeshCache> {
        Arc::clone(&self.0.meshes)
    }

    /// Acknowledges the claims that have not expired, then claims up to `max_messages` messages, and waits for them if necessary.
    ///
    /// Errors: `InvalidArgument`; `NotFound` for the lease; `PermissionDenied`, also for another principal's lease; those of a write.
    pub(super) async fn receive(
        &self,
        node: &Arc<Node>,
        caller: Caller,
        request: Receive,
        to_acknowledge: Option<Claims>,
    ) -> Result<Received> {
        receive::check(&request)?;
        let wait = Duration::from_millis(request.wait_ms.min(limits::RECEIVE_WAIT_MAX_MS));
        let until = wait_deadline_within(caller.deadline, wait);
        wait_for_queues(node, caller.deadline).await?;
        let mailbox = request.mailbox.clone();
        let (reply, result) = oneshot::channel();
        let call = ReceiveCall {
            caller,
            request,
            to_acknowledge,
            until,
            token: receive::generate_token(node.id_parts().1),
            is_instance: false,
            handed_over: None,
            is_confirmed: false,
            may_requeue: true,
            rests_until: Instant::now(),
            lost: Vec::new(),
            reply,
        };
        self.send(node, &mailbox, Command::Receive(Box::new(call)));
        result.await.map_err(|_| Error::stopping())?
    }

    /// Cancels the receive call with this id, and waits until it can claim nothing more.
    pub(super) async fn cancel(&self, node: &Arc<Node>, mailbox: &str, request_id: u64) {
        let (ended, end) = oneshot::channel();
        self.send(node, mailbox, Command::Cancel { request_id, ended });
        // The sender is only ever dropped.
        let _ = end.await;
    }

    /// Gives a command to the owner of a mailbox, which is started if there is none.
    fn send(&self, node: &Arc<Node>, mailbox: &str, mut command: Command) {
        let mut owners = self.0.by_mailbox.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(owner) = owners.get(mailbox) {
            let Err(unsent) = owner.send(command) else { return };
            command = unsent.0;
        }
        let (owner, commands) = mpsc::unbounded_channel();
        owners.insert(mailbox.into(), owner);
        tokio::spawn(Owner::new(Arc::clone(node), self.clone(), mailbox.into()).run(command, commands, self.clone()));
    }

    /// Forgets an idle owner, unless a command has just arrived. Returns whether it is forgotten.
    fn retire(&self, mailbox: &str, commands: &mpsc::UnboundedReceiver<Command>) -> bool {
        let mut owners = self.0.by_mailbox.lock().unwrap_or_else(PoisonError::into_inner);
        commands.is_empty() && owners.remove(mailbox).is_some()
    }
}
