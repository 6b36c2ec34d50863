//! A claimed message, and the calls that settle it: acknowledge, reply, forward, nack or reject.

use std::{
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use bytes::Bytes;
use meshstore_api::{
    Error, Result, limits,
    model::{
        kind,
        mail::{SERVICE_HEADER, request_of},
        mailbox::ClaimedMessage,
        millis,
        trace::{TRACEPARENT, TRACESTATE},
    },
    telemetry,
};
use opentelemetry::{Context, trace::FutureExt};

use super::{Claim, Committed, Envelope, Mail, MailReceipt, MailTransaction, Mailbox, Nack};
use crate::{Message, ReadMode, Stored, Transaction, Written};

/// A message that this consumer has claimed. If it is dropped, the message is delivered again when the claim expires.
///
/// All of its calls fail with `NotFound` of the kind `claim` once the claim is lost, and then change nothing. The calls
/// belong to the [message's trace](Self::trace_context), unless the caller is in a span of its own.
#[derive(Clone, Debug)]
#[must_use = "a message that is not acknowledged is delivered again"]
pub struct Delivery {
    mailbox: Arc<Mailbox>,
    claimed: ClaimedMessage,
    progress: Arc<Progress>,
}

/// What the clones of a delivery share, so that a runner knows what its handler has done.
#[derive(Debug, Default)]
struct Progress {
    is_settled: AtomicBool,
    /// Whether the last attempt to commit has lost a race.
    has_conflict: AtomicBool,
    /// The conditions of the last commit. If the same ones fail again, that is no race.
    conditions: Mutex<Transaction>,
}

impl Delivery {
    pub(super) fn new(mailbox: Arc<Mailbox>, claimed: ClaimedMessage) -> Self {
        Self { mailbox, claimed, progress: Arc::default() }
    }

    /// The message, with its content of any size.
    pub fn message(&self) -> &Message {
        &self.claimed.stored.value
    }

    /// The message with its position in the queue (`mod_revision`) and the time of its arrival (`updated_at_ms`).
    pub fn stored(&self) -> &Stored<Message> {
        &self.claimed.stored
    }

    /// What the message carries besides its content. It is empty if the sender gave none.
    pub fn envelope(&self) -> &Envelope {
        &self.message().envelope
    }

    /// The service to which the message was sent, if it was sent to one.
    pub fn service(&self) -> Option<&str> {
        self.envelope().headers.get(SERVICE_HEADER).map(String::as_str)
    }

    /// Whether the sender waits for a [reply](Self::reply) in [`Mailbox::request`].
    pub fn is_request(&self) -> bool {
        request_of(&self.envelope().reply_to).is_some()
    }

    /// The OpenTelemetry context in which the message was sent, as the parent for a handler's span. It is empty if the message has
    /// no valid header `traceparent`.
    pub fn trace_context(&self) -> Context {
        let header = |name: &str| self.envelope().headers.get(name).map(String::as_str);
        telemetry::context_of_headers(header(TRACEPARENT), header(TRACESTATE))
    }

    /// Short for `message().content`. It cannot fail.
    #[expect(clippy::unused_async, reason = "released programs await it")]
    pub async fn content(&self) -> Result<Bytes> {
        Ok(self.message().content.clone())
    }

    /// Fetches the content, if it is too large to have come with the claim. Errors: `NotFound` if the message was deleted or
    /// overwritten; those of [`Messages::get_large`](crate::Messages::get_large).
    pub(in crate::mesh) async fn with_content(mut self) -> Result<Self> {
        if self.message().large.is_none() {
            return Ok(self);
        }
        let position = self.stored().mod_revision;
        let messages = self.mailbox.client.without_fence().messages().with_read(ReadMode::AtLeast(position));
        let stored = Box::pin(messages.get_large(&self.message().id)).await?;
        if stored.mod_revision != position {
            return Err(Error::NotFound { kind: kind::CLAIM, name: stored.value.id });
        }
        // The delivery has the names as this consumer sees them.
        let message = &mut self.claimed.stored.value;
        (message.content, message.large) = (stored.value.content, stored.value.large);
        Ok(self)
    }

    /// How many times the message was delivered, including this one: 1 at first.
    pub fn delivery_count(&self) -> u32 {
        self.claimed.delivery_count
    }

    /// Like [`delivery_count`](Self::delivery_count), without the deliveries that were lost in a prefetched batch. This is what counts
    /// towards `max_attempts` and `max_deliveries`.
    pub fn attempt(&self) -> u32 {
        self.claimed.delivery_count.saturating_sub(self.claimed.excused_deliveries)
    }

    /// The duration of the claim at the time when the message was received.
    pub fn claim_time(&self) -> Duration {
        Duration::from_millis(self.claimed.claim_ms)
    }

    /// The claim, to settle several messages in one call of [`Mailbox`].
    pub fn claim(&self) -> Claim {
        self.claimed.claim()
    }

    /// Deletes the message.
    pub async fn ack(&self) -> Result<Committed> {
        self.settle(self.mailbox.ack([self.claim()])).await
    }

    /// Deletes the message and sends a reply in the same transaction.
    ///
    /// Errors: `InvalidArgument` if the message has no `reply_to`; `NotFound` of the kind `claim` also if a request has timed out.
    pub async fn reply(&self, content: impl Into<Bytes>) -> Result<MailReceipt> {
        self.commit_mail(vec![self.reply_mail(content)?]).await?.into_receipt()
    }

    /// The mail that [`reply`](Self::reply) sends. Add headers or other changes, and pass it to [`commit_mail`](Self::commit_mail).
    ///
    /// Errors: `InvalidArgument` if the message has no `reply_to`.
    pub fn reply_mail(&self, content: impl Into<Bytes>) -> Result<Mail> {
        let Envelope { reply_to, correlation_id, .. } = self.envelope();
        if reply_to.is_empty() {
            return Err(Error::invalid("reply_to", "", "is not set, so the sender of this message expects no reply"));
        }
        Ok(self.mailbox.mail_to(reply_to, content).with_correlation_id(correlation_id))
    }

    /// Deletes the message and passes it on in the same transaction, with its id, envelope and content. The content may have any
    /// size, and is not sent again.
    pub async fn relay(&self, to: impl Into<String>) -> Result<MailReceipt> {
        self.commit_mail(vec![self.relayed(to)]).await?.into_receipt()
    }

    /// The mail that [`relay`](Self::relay) sends. Add headers or a delay, and pass it to [`commit_mail`](Self::commit_mail).
    pub fn relayed(&self, to: impl Into<String>) -> Mail {
        Mail::forwarding(self.message(), to)
    }

    /// Deletes the message and sends another in the same transaction, so that the hop happens exactly once. The new
    /// message gets this one's envelope, but other content makes this mailbox its origin. Its content can have up to 1 MiB, unless it is identical to this message's
    /// content.
    pub async fn forward(&self, to: impl Into<String>, content: impl Into<Bytes>) -> Result<Committed> {
        let content = content.into();
        let mail = if content.len() > limits::VALUE_BYTES && content == self.message().content {
            self.relayed(to)
        } else if self.envelope().is_empty() {
            self.mailbox.mail_to(to, content)
        } else {
            self.relayed(to).with_content(content)
        };
        self.commit_mail(vec![mail]).await
    }

    /// Deletes the message, sends mail and changes records: [`commit_mail`](Self::commit_mail) of these two parts.
    pub async fn commit(&self, mail: Vec<Mail>, transaction: Transaction) -> Result<Committed> {
        self.commit_mail(MailTransaction { claims: Vec::new(), mail, transaction }).await
    }

    /// Deletes the message in a transaction that also sends, forwards or publishes mail; see [`Mailbox::commit_mail`].
    pub async fn commit_mail(&self, transaction: impl Into<MailTransaction>) -> Result<Committed> {
        let transaction = transaction.into().ack(self.claim());
        let conditions = Transaction { changes: Vec::new(), ..transaction.transaction.clone() };
        self.settle(self.mailbox.commit_mail(transaction)).await.inspect_err(|error| {
            let mut previous = self.progress.conditions.lock().unwrap_or_else(PoisonError::into_inner);
            self.set_conflict(matches!(error, Error::ConditionFailed(_)) && *previous != conditions);
            *previous = conditions;
        })
    }

    /// Returns the message to the queue, to be delivered again after a delay.
    pub async fn nack(&self, delay: Duration) -> Result<Written> {
        let nack = Nack { delay_ms: millis(delay), ..Nack::default() };
        self.settle(self.mailbox.nack([self.claim()], nack)).await
    }

    /// Makes the message a dead letter.
    pub async fn reject(&self, reason: impl Into<String>) -> Result<Written> {
        let nack = Nack { dead_letter: true, reason: reason.into(), ..Nack::default() };
        self.settle(self.mailbox.nack([self.claim()], nack)).await
    }

    /// Extends the claim to `claim_time` from now.
    pub async fn extend(&self, claim_time: Duration) -> Result<Written> {
        self.in_trace(self.mailbox.extend([self.claim()], Some(claim_time))).await
    }

    pub(in crate::mesh) fn mailbox(&self) -> &Mailbox {
        &self.mailbox
    }

    /// The client that has claimed the message, with its fence.
    #[doc(hidden)] // For the Python package.
    pub fn client(&self) -> &crate::Client {
        &self.mailbox.client
    }

    /// The lease with which the claim ends; 0 if there is none.
    #[doc(hidden)] // For the Python package.
    pub fn lease(&self) -> u64 {
        self.mailbox.lease
    }

    pub(in crate::mesh) fn is_settled(&self) -> bool {
        self.progress.is_settled.load(Relaxed)
    }

    #[doc(hidden)] // For the Python package, which settles messages with calls of its own.
    pub fn mark_settled(&self) {
        self.progress.is_settled.store(true, Relaxed);
    }

    pub(super) fn set_conflict(&self, has_conflict: bool) {
        self.progress.has_conflict.store(has_conflict, Relaxed);
    }

    /// Whether a commit has lost a race since this was last called.
    pub(in crate::mesh) fn take_conflict(&self) -> bool {
        self.progress.has_conflict.swap(false, Relaxed)
    }

    pub(super) async fn settle<T>(&self, call: impl Future<Output = Result<T>>) -> Result<T> {
        self.in_trace(call).await.inspect(|_| self.mark_settled())
    }

    fn in_trace<F: Future>(&self, call: F) -> impl Future<Output = F::Output> + use<F> {
        call.with_context(telemetry::current().unwrap_or_else(|| self.trace_context()))
    }
}
