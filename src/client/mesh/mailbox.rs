//! Mailboxes: the messages to one receiver, as a work queue.
//!
//! The documentation for users is that of `meshstore::client::mailbox`, in `src/exports/client.rs`.

use std::time::Duration;

use bytes::Bytes;
pub use meshstore_api::model::mailbox::{
    Ack, Claim, ClaimedMessage, DeadLetter, MailboxSettings, MailboxStatus, MailboxTotals, Nack, OutgoingMessage,
    SentMessage, WhenFull,
};
use meshstore_api::{
    Error, Result,
    model::{millis, update_mask::UpdateMask},
    proto::{
        convert::{expected, list},
        latest, v1,
    },
};
use tokio::time::Instant;

use crate::{Client, Message, Page, PageRequest, Stored, Transaction, Written, pages};

/// The longest time that one request waits for messages. A node that has frozen is noticed only after it.
const POLL: Duration = Duration::from_secs(5);

/// The length of a claim on the wire, where 0 stands for that of the mailbox.
fn claim_ms(claim_time: Option<Duration>) -> u64 {
    claim_time.map_or(0, |time| millis(time).max(1))
}

/// The outcome of sending, or of an acknowledgement.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Sent {
    /// The first revision at which the change is visible.
    pub revision: u64,
    /// What became of each message that was to be sent.
    pub messages: Vec<SentMessage>,
}

/// All mailboxes; see [`Client::mailboxes`].
#[derive(Clone, Debug)]
pub struct Mailboxes {
    client: Client,
}

impl Mailboxes {
    pub(crate) fn new(client: Client) -> Self {
        Self { client }
    }

    /// Sends up to 1,000 messages of up to 1 MiB, all or none, in this order.
    ///
    /// Errors: `InvalidArgument`; `ResourceExhausted` with [`Error::is_full`] if a mailbox is full and refuses senders.
    pub async fn send(&self, messages: Vec<OutgoingMessage>) -> Result<Sent> {
        let response =
            self.client.execute(v1::SendRequest { attempt: None, messages: list::convert(messages) }).await?;
        Ok(Sent { revision: response.revision, messages: list::convert(response.sent) })
    }

    /// One page of the mailboxes that have messages and whose names have a prefix, in order of their names.
    ///
    /// Errors: `InvalidArgument` if the cursor is not from this list; `ViewTooOld` if its revision can no longer be read.
    pub async fn list(&self, prefix: &str, page: PageRequest) -> Result<Page<MailboxStatus>> {
        let request = v1::ListMailboxesRequest { read: None, prefix: prefix.into(), page: Some(page.into()) };
        self.client.read(request).await?.try_into()
    }

    /// All mailboxes that have messages and whose names have a prefix, at one revision.
    ///
    /// Errors: as for [`list`](Self::list).
    pub async fn list_all(&self, prefix: &str) -> Result<Vec<MailboxStatus>> {
        pages::all(|page| self.list(prefix, page)).await
    }

    /// The messages of all mailboxes together; `None` if the cluster has not used mailboxes yet.
    ///
    /// Errors: those of a read.
    pub async fn totals(&self) -> Result<Option<MailboxTotals>> {
        Ok(self.client.read(v1::CountMailboxesRequest { read: None }).await?.totals.map(Into::into))
    }

    /// Replaces the settings of all mailboxes that have none of their own.
    ///
    /// Errors: `InvalidArgument`.
    pub async fn configure(&self, settings: MailboxSettings) -> Result<Written> {
        self.client.mailbox("").configure(settings).await
    }

    /// The settings of all mailboxes that have none of their own.
    ///
    /// Errors: those of a read.
    pub async fn settings(&self) -> Result<MailboxSettings> {
        self.client.mailbox("").settings().await
    }
}

/// The messages to one receiver; see [`Client::mailbox`]. It need not be created.
#[derive(Clone, Debug)]
pub struct Mailbox {
    client: Client,
    name: String,
    claim_time: Option<Duration>,
    lease: u64,
}

impl Mailbox {
    pub(crate) fn new(client: Client, name: String) -> Self {
        Self { client, name, claim_time: None, lease: 0 }
    }

    /// The name of the receiver.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns this handle with claims that last this long, instead of as long as the mailbox's settings say.
    #[must_use]
    pub fn with_claim_time(self, claim_time: Duration) -> Self {
        Self { claim_time: Some(claim_time), ..self }
    }

    /// Returns this handle with claims that also end when a lease does, so that a dead consumer's messages do not wait.
    #[must_use]
    pub fn with_lease(self, lease: u64) -> Self {
        Self { lease, ..self }
    }

    /// A message from this mailbox's owner, for [`Mailboxes::send`] and [`Ack::send`].
    pub fn message_to(&self, to: impl Into<String>, content: impl Into<Bytes>) -> OutgoingMessage {
        OutgoingMessage::new(&self.name, to, content)
    }

    /// Sends a message *from* this mailbox's owner to another. Returns its id.
    ///
    /// Errors: as for [`Mailboxes::send`].
    pub async fn send(&self, to: impl Into<String>, content: impl Into<Bytes>) -> Result<String> {
        let sent = self.client.mailboxes().send(vec![self.message_to(to, content)]).await?;
        Ok(expected("sent", sent.messages.into_iter().next())?.id)
    }

    /// Claims the next message, and waits for as long as there is none.
    ///
    /// Errors: as for [`receive`](Self::receive).
    pub async fn next(&self) -> Result<Delivery> {
        loop {
            if let Some(delivery) = self.poll(1, POLL).await?.pop() {
                return Ok(delivery);
            }
        }
    }

    /// Claims up to `max_messages` (1 to 1,000) of the next messages. Returns as soon as there is one, or with none after `wait`. If
    /// the future is dropped, what it may have claimed is delivered again when the claims run out.
    ///
    /// Errors: `InvalidArgument`; `NotFound` if the [lease](Self::with_lease) has ended; `DeadlineExceeded` if no leader responds.
    pub async fn receive(&self, max_messages: u32, wait: Duration) -> Result<Vec<Delivery>> {
        if max_messages == 0 {
            return Err(Error::invalid("max_messages", "0", "must be at least 1"));
        }
        let began = Instant::now();
        loop {
            let left = wait.saturating_sub(began.elapsed());
            let deliveries = self.poll(max_messages, left.min(POLL)).await?;
            if !deliveries.is_empty() || millis(wait.saturating_sub(began.elapsed())) == 0 {
                return Ok(deliveries);
            }
        }
    }

    async fn poll(&self, max_messages: u32, wait: Duration) -> Result<Vec<Delivery>> {
        let request = v1::ReceiveRequest {
            mailbox: self.name.clone(),
            max_messages,
            wait_ms: millis(wait),
            claim_ms: claim_ms(self.claim_time),
            lease: self.lease,
            request_id: self.client.shared.trace_ids.next(),
        };
        let v1::ReceiveResponse { revision, leader_id, deliveries } = self.client.long_poll(wait, request).await?;
        self.client.observe_write(Written { revision, leader_id });
        let to_delivery =
            |delivery: v1::Delivery| Ok(Delivery { mailbox: self.clone(), claimed: delivery.try_into()? });
        deliveries.into_iter().map(to_delivery).collect()
    }

    /// Deletes up to 1,000 claimed messages, all or none.
    ///
    /// Errors: `NotFound` of the kind `claim` if one of the claims is lost.
    pub async fn ack(&self, claims: impl IntoIterator<Item = Claim>) -> Result<Sent> {
        self.commit(Ack { claims: claims.into_iter().collect(), ..Ack::default() }).await
    }

    /// Deletes claimed messages, sends others and changes records, in one transaction.
    ///
    /// Errors: `NotFound` of the kind `claim` if one of the claims is lost; `ConditionFailed` if a precondition does not hold, and
    /// then the claims remain; as for [`Mailboxes::send`].
    pub async fn commit(&self, ack: Ack) -> Result<Sent> {
        let response = self.client.execute(v1::AckRequest::new(self.name.clone(), ack)?).await?;
        if !response.succeeded {
            return Err(Error::ConditionFailed("a precondition of the acknowledgement; the claims remain".into()));
        }
        Ok(Sent { revision: response.revision, messages: list::convert(response.sent) })
    }

    /// Gives claimed messages back.
    ///
    /// Errors: `InvalidArgument`; `NotFound` of the kind `claim` if one of the claims is lost.
    pub async fn nack(&self, claims: impl IntoIterator<Item = Claim>, nack: Nack) -> Result<Written> {
        let Nack { delay_ms, dead_letter, reason } = nack;
        let claims = claims.into_iter().map(Into::into).collect();
        let mailbox = self.name.clone();
        self.client.write(v1::NackRequest { attempt: None, mailbox, claims, delay_ms, dead_letter, reason }).await
    }

    /// Lets claims last for `claim_time` from now; `None`: as long as a new claim would.
    ///
    /// Errors: as for [`nack`](Self::nack).
    pub async fn extend(
        &self,
        claims: impl IntoIterator<Item = Claim>,
        claim_time: Option<Duration>,
    ) -> Result<Written> {
        let claims = claims.into_iter().map(Into::into).collect();
        let claim_ms = claim_ms(claim_time.or(self.claim_time));
        self.client.write(v1::ExtendRequest { attempt: None, mailbox: self.name.clone(), claims, claim_ms }).await
    }

    /// One page of the dead letters, in the order of their arrival.
    ///
    /// Errors: `InvalidArgument` if the cursor is not from this list; `ViewTooOld` if its revision can no longer be read.
    pub async fn dead_letters(&self, page: PageRequest) -> Result<Page<DeadLetter>> {
        let request = |page: PageRequest| v1::ListDeadLettersRequest {
            read: None,
            mailbox: self.name.clone(),
            page: Some(page.into()),
        };
        pages::whole(page, async |page| self.client.read(request(page)).await?.try_into()).await
    }

    /// All dead letters, at one revision. They must fit into memory.
    ///
    /// Errors: as for [`dead_letters`](Self::dead_letters).
    pub async fn all_dead_letters(&self) -> Result<Vec<DeadLetter>> {
        pages::all(|page| self.dead_letters(page)).await
    }

    /// Puts up to 1,000 dead letters back into the queue, all or none. Returns their number.
    ///
    /// Errors: `NotFound` if an id is not that of a dead letter of this mailbox.
    pub async fn redrive(&self, ids: Vec<String>) -> Result<u64> {
        if ids.is_empty() { Ok(0) } else { self.redrive_some(ids).await }
    }

    /// Puts the dead letters back into the queue, in as many transactions as that takes. Returns their number.
    ///
    /// Errors: those of a write.
    pub async fn redrive_all(&self) -> Result<u64> {
        // Consumers may make dead letters of them again at once, so this cannot continue until none is left.
        let dead_letters =
            self.client.clone().with_read(Default::default()).mailbox(&self.name).status().await?.dead_letters;
        let mut total = 0;
        while total < dead_letters {
            match self.redrive_some(Vec::new()).await? {
                0 => break,
                count => total += count,
            }
        }
        Ok(total)
    }

    async fn redrive_some(&self, ids: Vec<String>) -> Result<u64> {
        Ok(self.client.execute(v1::RedriveRequest { attempt: None, mailbox: self.name.clone(), ids }).await?.count)
    }

    /// Replaces the settings of the mailbox.
    ///
    /// Errors: `InvalidArgument`.
    pub async fn configure(&self, settings: MailboxSettings) -> Result<Written> {
        self.configure_masked(settings, UpdateMask::ALL).await
    }

    #[doc(hidden)] // For the CLI.
    pub async fn configure_masked(&self, settings: MailboxSettings, mask: UpdateMask) -> Result<Written> {
        let mailbox = self.name.clone();
        let settings = Some(settings.into());
        self.client
            .write(latest::ConfigureMailboxRequest { attempt: None, mailbox, settings, update_mask: mask.0 })
            .await
    }

    /// The settings that apply: the mailbox's own, or else those of all mailboxes.
    ///
    /// Errors: those of a read.
    pub async fn settings(&self) -> Result<MailboxSettings> {
        expected("settings", self.show().await?.settings)?.try_into()
    }

    /// How many messages the mailbox has, and how old they are.
    ///
    /// Errors: those of a read.
    pub async fn status(&self) -> Result<MailboxStatus> {
        Ok(expected("status", self.show().await?.status)?.into())
    }

    async fn show(&self) -> Result<v1::ShowMailboxResponse> {
        self.client.read(v1::ShowMailboxRequest { read: None, mailbox: self.name.clone() }).await
    }
}

/// A message that this consumer has claimed. If it is dropped, the message is delivered again when the claim runs out.
///
/// All of its calls fail with `NotFound` of the kind `claim` once the claim is lost, and then change nothing.
#[derive(Clone, Debug)]
#[must_use = "a message that is not acknowledged is delivered again"]
pub struct Delivery {
    mailbox: Mailbox,
    claimed: ClaimedMessage,
}

impl Delivery {
    /// The message. Content of more than 1 MiB is missing; see [`content`](Self::content).
    pub fn message(&self) -> &Message {
        &self.claimed.stored.value
    }

    /// The message with its position in the queue (`mod_revision`) and the time of its arrival (`updated_at_ms`).
    pub fn stored(&self) -> &Stored<Message> {
        &self.claimed.stored
    }

    /// The content of the message, which is fetched if it has more than 1 MiB.
    ///
    /// Errors: those of [`Messages::get_large`](crate::Messages::get_large).
    pub async fn content(&self) -> Result<Bytes> {
        if self.message().large.is_none() {
            return Ok(self.message().content.clone());
        }
        let messages = self.mailbox.client.messages().with_read(crate::ReadMode::AtLeast(self.stored().mod_revision));
        let stored = messages.get_large(&self.message().id).await?;
        if stored.mod_revision != self.stored().mod_revision {
            return Err(Error::NotFound { kind: meshstore_api::model::kind::CLAIM, name: stored.value.id });
        }
        Ok(stored.value.content)
    }

    /// How many times the message was delivered, including this one: 1 at first.
    pub fn delivery_count(&self) -> u32 {
        self.claimed.delivery_count
    }

    /// For how long the claim lasted when the message was received.
    pub fn claim_time(&self) -> Duration {
        Duration::from_millis(self.claimed.claim_ms)
    }

    /// The claim, to settle several messages in one call of [`Mailbox`].
    pub fn claim(&self) -> Claim {
        self.claimed.claim()
    }

    /// Deletes the message.
    pub async fn ack(&self) -> Result<Sent> {
        self.mailbox.ack([self.claim()]).await
    }

    /// Deletes the message and sends another in the same transaction, so that the hop happens exactly once.
    pub async fn forward(&self, to: impl Into<String>, content: impl Into<Bytes>) -> Result<Sent> {
        self.commit(vec![self.mailbox.message_to(to, content)], Transaction::default()).await
    }

    /// Deletes the message, sends others and changes records, in one transaction; see [`Mailbox::commit`].
    pub async fn commit(&self, send: Vec<OutgoingMessage>, transaction: Transaction) -> Result<Sent> {
        self.mailbox.commit(Ack { claims: vec![self.claim()], send, transaction }).await
    }

    /// Gives the message back, to be delivered again after a delay.
    pub async fn nack(&self, delay: Duration) -> Result<Written> {
        self.mailbox.nack([self.claim()], Nack { delay_ms: millis(delay), ..Nack::default() }).await
    }

    /// Makes the message a dead letter.
    pub async fn reject(&self, reason: impl Into<String>) -> Result<Written> {
        self.mailbox.nack([self.claim()], Nack { dead_letter: true, reason: reason.into(), ..Nack::default() }).await
    }

    /// Lets the claim last for `claim_time` from now.
    pub async fn extend(&self, claim_time: Duration) -> Result<Written> {
        self.mailbox.extend([self.claim()], Some(claim_time)).await
    }
}
