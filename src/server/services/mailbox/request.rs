//! Request-reply: the leader sends the request message, and keeps the call open until the reply is applied.

use std::time::Duration;

use meshstore_api::{
    Error, Result, limits,
    model::{ReadMode, kind, mail::ERROR_HEADER, service::Selector},
};
use meshstore_core::{Interest, View};
use meshstore_domain::{
    Write,
    mesh::mailbox::{
        request::{Request, RequestState},
        status,
    },
    presence::engine,
};
use meshstore_node::Node;
use tokio::time::{Instant, timeout_at};

use super::{
    now,
    operations::{change_guarded, wait_for_queues},
    routing::MeshCache,
};
use crate::{
    execution::{Caller, Core},
    services::lock::operations::wait_deadline_within,
};

/// How often a waiting call checks whether this node is still the leader.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// One `Request` call: a long poll for the reply.
pub(super) struct RequestCall<'a> {
    pub(super) node: &'a Node,
    pub(super) meshes: &'a MeshCache,
    pub(super) request: &'a Request,
    pub(super) sender: &'a str,
    /// The mailbox of the receiver, which may be a service.
    pub(super) mailbox: &'a str,
    pub(super) expires_at: Instant,
}

impl RequestCall<'_> {
    /// Sends the request unless it was already sent, and waits a limited time for the reply. Errors: `NotFound` if the
    /// mailbox has no consumer or no node offers the service; those of sending.
    pub(super) async fn run(self, caller: Caller) -> Result<RequestState> {
        let Self { node, request, expires_at, .. } = &self;
        let deadline = caller.deadline;
        let until = wait_deadline_within(deadline, Duration::from_millis(limits::REQUEST_POLL_MS)).min(*expires_at);
        wait_for_queues(node, deadline).await?;
        if !node.is_current() {
            node.read(ReadMode::Linearizable, None, deadline).await?;
        }
        let mut watcher = node.watches().watcher()?;
        if request.state(&node.local_view()?)?.is_none() {
            self.send(caller, until).await?;
        }
        watcher.follow_only([Interest::Key(request.key())]);
        loop {
            let state = request.state(&node.local_view()?)?.unwrap_or(RequestState::TimedOut);
            if state != RequestState::Pending {
                self.count(&state)?;
                return Ok(state);
            }
            watcher.check_open()?;
            node.check_leads()?;
            if Instant::now() >= *expires_at {
                self.time_out(deadline).await?;
            } else if Instant::now() >= until {
                return Ok(state);
            } else {
                // Whether woken or timed out, the loop checks again.
                let _ = timeout_at(until.min(Instant::now() + CHECK_INTERVAL), watcher.woken()).await;
            }
        }
    }

    async fn send(&self, caller: Caller, until: Instant) -> Result<()> {
        let Self { node, meshes, request, sender, mailbox, .. } = *self;
        let missing = match Selector::of_mailbox(mailbox) {
            Some((_, selector)) if !meshes.has_instance(node, &node.local_view()?, mailbox, sender)? => {
                Some(Error::NotFound { kind: kind::SERVICE, name: selector.to_string() })
            }
            None if !self.is_served(mailbox, until).await? => {
                Some(Error::NotFound { kind: kind::CONSUMER, name: mailbox.into() })
            }
            _ => None,
        };
        let decide = |view: &View| match (request.state(view)?, &missing) {
            (Some(_), _) => Ok((Write::default(), ())),
            (None, Some(missing)) => Err(missing.clone()),
            (None, None) => Ok((request.send(view, |lookup| meshes.resolve(node, view, lookup))?, ())),
        };
        change_guarded(node, caller, decide).await.map(drop)
    }

    /// Adds the outcome of the request to the statistics of its receiver.
    fn count(&self, outcome: &RequestState) -> Result<()> {
        let Some(duration_ms) = self.request.duration_ms(&self.node.local_view()?)? else { return Ok(()) };
        let has_succeeded =
            matches!(outcome, RequestState::Replied { headers, .. } if !headers.contains_key(ERROR_HEADER));
        let queue = self.node.watches().queues().open(self.mailbox.as_bytes());
        let mut activity = queue.activity();
        activity.requests.add(1);
        activity.failed_requests.add(usize::from(!has_succeeded));
        activity.request_ms.add(duration_ms as usize);
        Ok(())
    }

    /// Whether a mailbox has a consumer. It waits for one that is between two calls, or has yet to find a new leader.
    async fn is_served(&self, mailbox: &str, until: Instant) -> Result<bool> {
        let queues = self.node.watches().queues();
        let queue = queues.open(mailbox.as_bytes());
        let next_call = queue.next_call();
        let view = self.node.local_view()?;
        if queue.has_calls()
            || engine::has_handler(&view, mailbox)?
            || status::status(&view, mailbox, now(self.node))?.claimed > 0
        {
            return Ok(true);
        }
        drop(view);
        let Some(expected_until) = queues.expects_consumer_until(&queue) else { return Ok(false) };
        Ok(timeout_at(expected_until.min(until), next_call).await.is_ok())
    }

    /// Times the request out, with the node as the principal: the message may have been forwarded, and the caller's fence may
    /// have ended.
    async fn time_out(&self, deadline: Instant) -> Result<()> {
        let write = self.request.time_out(&self.node.local_view()?)?;
        let Some(Write { guards, transaction, .. }) = write else { return Ok(()) };
        Core::propose(self.node, meshstore_node::Request::own(guards, transaction), deadline).await.map(drop)
    }
}
