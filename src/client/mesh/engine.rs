//! A mesh engine: the [`Presence`] of a node, and the [`Mailbox`] with the node's address, tied together.
//!
//! The mailbox writes with the presence's fence and claims with its lease. So a process that was replaced can neither
//! send nor acknowledge, and the messages that a dead process had claimed go to its successor immediately.

use std::time::Duration;

use meshstore_api::{Error, Result, error::Cause, model::kind};

use super::presence::{Link, Paths, Presence, PresenceBuilder};
use crate::{
    Client, Delivery, Mailbox, Written,
    mailbox::{Mail, MailReceipt, Recipient, Subscription},
};

/// The settings of an engine; see [`Client::engine`].
#[derive(Clone, Debug)]
#[must_use = "the engine does nothing until it runs or joins"]
pub struct EngineBuilder {
    pub(super) presence: PresenceBuilder,
    pub(super) claim_time: Option<Duration>,
}

impl EngineBuilder {
    pub(crate) fn new(presence: PresenceBuilder) -> Self {
        Self { presence, claim_time: None }
    }

    /// How long the node stays present after its process has died, from 1 second to 30 days. Default: 10 seconds.
    pub fn ttl(self, ttl: Duration) -> Self {
        Self { presence: self.presence.ttl(ttl), ..self }
    }

    /// Stores this JSON text as the node state under the node's address, for as long as it is present.
    pub fn state_json(self, json_text: impl Into<String>) -> Self {
        Self { presence: self.presence.state_json(json_text), ..self }
    }

    /// How long the engine may work on a message before it is delivered again. Default: the claim time in the mailbox's
    /// settings.
    pub fn claim_time(self, claim_time: Duration) -> Self {
        Self { claim_time: Some(claim_time), ..self }
    }

    /// Makes the node present for as long as the returned [`Engine`] lives. A process that runs under the same name is replaced.
    ///
    /// Errors: those of [`PresenceBuilder::join`].
    pub async fn join(self) -> Result<Engine> {
        let presence = self.presence.join().await?;
        let mailbox =
            presence.client().mailbox(presence.address()).of_engine(presence.mesh(), presence.lease(), self.claim_time);
        Ok(Engine { presence, mailbox })
    }
}

/// A node of a mesh that is present until this handle is dropped. The methods here are the common ones;
/// [`presence`](Self::presence) and [`mailbox`](Self::mailbox) have the rest.
///
/// ```no_run
/// use std::time::Duration;
///
/// use meshstore::{Client, client::presence::Link};
///
/// # async fn example(client: Client) -> meshstore::Result<()> {
/// let engine = client.engine("geant", "de1.de").join().await?;
/// engine.report_link("nl1.nl", Link::up().latency(Duration::from_millis(7))).await?;
/// if let Some(hop) = engine.paths().await?.next_hop("pt1.pt") {
///     engine.send(hop, "for pt1.pt").await?;
/// }
/// while let Some(delivery) = engine.receive().await? {
///     println!("{:?}", delivery.message().content);
///     delivery.ack().await?;
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
pub struct Engine {
    presence: Presence,
    mailbox: Mailbox,
}

impl Engine {
    /// The name of the node in its mesh.
    pub fn name(&self) -> &str {
        self.presence.node()
    }

    /// The name of its mailbox; see [`Presence::address`].
    pub fn address(&self) -> &str {
        self.presence.address()
    }

    /// The presence: its state, reports about revisions of the topology, and whether it is lost.
    pub fn presence(&self) -> &Presence {
        &self.presence
    }

    /// The mailbox: routing, requests, batches, dead letters, settings. Receiver names are resolved to nodes of this engine's
    /// mesh.
    pub fn mailbox(&self) -> &Mailbox {
        &self.mailbox
    }

    /// A client whose writes are refused with `Fenced` once this engine's presence has ended.
    pub fn client(&self) -> &Client {
        self.presence.client()
    }

    /// Reports the state of the link to another node; see [`Presence::report_link`].
    pub async fn report_link(&self, peer: &str, link: Link) -> Result<()> {
        self.presence.report_link(peer, link).await
    }

    /// The paths from this node, which are served locally and follow every change; see [`Presence::paths`].
    pub async fn paths(&self) -> Result<Paths> {
        self.presence.paths().await
    }

    /// Puts a message into the mailbox of a node of this mesh, whether or not that node is present. Returns its id.
    ///
    /// Errors: `Fenced`; those of [`Mailbox::send`].
    pub async fn send(&self, to: impl Into<Recipient>, mail: impl Into<Mail>) -> Result<String> {
        self.mailbox.send(to, mail).await
    }

    /// Sends a message to each mailbox that subscribes to the subject, except to the nodes of other meshes. To reach those,
    /// begin the subject with `MESH/`.
    ///
    /// Errors: `Fenced`; those of [`Mailbox::publish`].
    pub async fn publish(&self, subject: impl Into<String>, mail: impl Into<Mail>) -> Result<MailReceipt> {
        self.mailbox.publish(subject, mail).await
    }

    /// Subscribes to a subject for as long as this engine is present. [`Mailbox::subscribe`] subscribes durably.
    ///
    /// Errors: `Fenced`; those of [`Mailboxes::subscribe`](crate::Mailboxes::subscribe).
    pub async fn subscribe(&self, subject: impl Into<String>) -> Result<Written> {
        let subscription = Subscription::new(self.address(), subject).with_lease(self.presence.lease());
        self.client().mailboxes().subscribe(subscription).await
    }

    /// Claims the next message. Waits until one arrives, even across leader changes. Returns `None` if the node was removed or
    /// renamed.
    ///
    /// Errors: `Unavailable` if the presence has expired in an outage, so that you must join again; `Fenced` if another process has
    /// joined as this node; `PermissionDenied`.
    pub async fn receive(&self) -> Result<Option<Delivery>> {
        loop {
            let received = tokio::select! {
                biased;
                () = self.presence.lost() => break,
                received = self.mailbox.next() => received,
            };
            match received {
                Ok(delivery) => return Ok(Some(delivery)),
                Err(Error::Fenced { .. } | Error::NotFound { kind: kind::LEASE, .. }) => break,
                // Retry. If the timeouts persist, the presence is lost, which ends the loop.
                Err(Error::DeadlineExceeded { .. }) => {}
                Err(error) => return Err(error),
            }
        }
        let has_timed_out = self.presence.has_timed_out();
        match self.presence.check().await {
            Err(replaced @ Error::Fenced { newest: 1.., .. }) => Err(replaced),
            _ if has_timed_out => {
                let reason =
                    "could not be renewed within its time to live; join again, or use a runner, which does that itself";
                Err(Error::unavailable(Cause::Other, format!("the presence of {} {reason}", self.name())))
            }
            _ => Ok(None),
        }
    }

    /// Ends the presence now. Claimed messages are delivered again to the next engine of this name.
    ///
    /// Errors: those of [`Presence::leave`].
    pub async fn leave(self) -> Result<()> {
        self.presence.leave().await
    }
}
