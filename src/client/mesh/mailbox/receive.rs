//! Receiving messages, and returning them to the queue.
//!
//! A node may have claimed messages for a call whose response never reaches the caller. So each call has a request id, and a
//! [`PendingReceive`] that releases whatever was claimed under this id unless the response arrives.

use std::{sync::Arc, time::Duration};

use meshstore_api::{
    Error, Result,
    model::millis,
    proto::{convert::list, v1},
};
use tokio::time::Instant;

use super::{Claim, Delivery, Mailbox, Nack};
use crate::{Written, transport::endpoints::Preference};

/// The longest time that one long poll waits for messages. A frozen node is detected only after this time.
pub(in crate::mesh) const MAX_POLL_WAIT: Duration = Duration::from_secs(5);

/// The claim duration as sent on the wire, where 0 means the mailbox's setting.
pub(super) fn claim_ms(claim_time: Option<Duration>) -> u64 {
    claim_time.map_or(0, |time| millis(time).max(1))
}

/// Fetches the large contents. A message that was deleted or overwritten since is left out, since that has ended its claim.
pub(super) async fn with_content(claimed: Vec<Delivery>) -> Result<Vec<Delivery>> {
    if claimed.iter().all(|delivery| delivery.message().large.is_none()) {
        return Ok(claimed);
    }
    let mut deliveries = Vec::new();
    for delivery in claimed {
        match Box::pin(delivery.with_content()).await {
            Err(Error::NotFound { .. }) => {}
            whole => deliveries.push(whole?),
        }
    }
    Ok(deliveries)
}

impl Mailbox {
    /// Claims the next message, and waits for as long as there is none.
    ///
    /// Errors: as for [`receive`](Self::receive).
    pub async fn next(&self) -> Result<Delivery> {
        loop {
            if let Some(delivery) = self.poll(1, MAX_POLL_WAIT).await?.pop() {
                return Ok(delivery);
            }
        }
    }

    /// Claims up to `max_messages` (1 to 1,000) of the next messages. Returns as soon as there is one, or with none
    /// after `wait`. If the future is dropped, any messages that it claimed are [released](Self::release) in the
    /// background.
    ///
    /// Errors: `InvalidArgument`; `NotFound` if the [lease](Self::with_lease) has ended; `DeadlineExceeded` if no leader responds.
    pub async fn receive(&self, max_messages: u32, wait: Duration) -> Result<Vec<Delivery>> {
        if max_messages == 0 {
            return Err(Error::invalid("max_messages", "0", "must be at least 1"));
        }
        let started_at = Instant::now();
        loop {
            let remaining = wait.saturating_sub(started_at.elapsed());
            let deliveries = self.poll(max_messages, remaining.min(MAX_POLL_WAIT)).await?;
            if !deliveries.is_empty() || millis(wait.saturating_sub(started_at.elapsed())) == 0 {
                return Ok(deliveries);
            }
        }
    }

    async fn poll(&self, max_messages: u32, wait: Duration) -> Result<Vec<Delivery>> {
        let pending = PendingReceive::begin(self);
        let outcome = async { with_content(self.claim_as(pending.request_id, max_messages, wait).await?).await }.await;
        pending.finish(outcome)
    }

    /// Waits in a call that receives nothing, which shows the store that the mailbox has a consumer.
    pub(in crate::mesh) async fn stand_by(&self) -> Result<()> {
        let request =
            v1::ConsumeRequest { mailbox: self.name.clone(), wait_ms: millis(MAX_POLL_WAIT), ..Default::default() };
        self.client.long_poll(MAX_POLL_WAIT, request).await.map(drop)
    }

    async fn claim_as(&self, request_id: u64, max_messages: u32, wait: Duration) -> Result<Vec<Delivery>> {
        let request = v1::ReceiveRequest {
            mailbox: self.name.clone(),
            max_messages,
            wait_ms: millis(wait),
            claim_ms: claim_ms(self.claim_time),
            lease: self.lease,
            request_id,
        };
        let v1::ReceiveResponse { revision, leader_id, deliveries } = self.client.long_poll(wait, request).await?;
        self.client.observe_write(Written { revision, leader_id });
        self.deliveries(deliveries)
    }

    pub(super) fn deliveries(&self, received: Vec<v1::Delivery>) -> Result<Vec<Delivery>> {
        let mailbox = Arc::new(self.clone());
        received.into_iter().map(|delivery| Ok(Delivery::new(Arc::clone(&mailbox), delivery.try_into()?))).collect()
    }

    /// Returns claimed messages to the queue, or makes them dead letters, as `nack` specifies.
    ///
    /// Errors: `InvalidArgument`; `NotFound` of the kind `claim` if one of the claims is lost.
    pub async fn nack(&self, claims: impl IntoIterator<Item = Claim>, nack: Nack) -> Result<Written> {
        let Nack { delay_ms, dead_letter, reason } = nack;
        let claims = claims.into_iter().map(Into::into).collect();
        let mailbox = self.name.clone();
        self.client.write(v1::NackRequest { attempt: None, mailbox, claims, delay_ms, dead_letter, reason }).await
    }

    /// Extends claims to `claim_time` from now; `None` means the duration of a new claim.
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

    /// Releases up to 1,000 messages that no handler has seen. Unlike [`nack`](Self::nack) it does not count the
    /// delivery, and skips claims that are lost.
    ///
    /// Errors: `InvalidArgument`.
    pub async fn release(&self, claims: impl IntoIterator<Item = Claim>) -> Result<()> {
        self.send_release(claims.into_iter().collect(), 0).await
    }

    /// Forwards or parks the messages in an engine's mailbox that are addressed to other nodes: those in `claims`, and
    /// with `include_ready` also unclaimed ones at the head of the queue. Returns whether there were any.
    #[doc(hidden)] // For the workloads, which forward without a runner.
    pub async fn forward_transit(&self, claims: Vec<Claim>, include_ready: bool) -> Result<bool> {
        let request = v1::RouteMailRequest { mailbox: self.name.clone(), claims: list::convert(claims), include_ready };
        Ok(self.client.call(Preference::Leader, request).await?.routed)
    }

    #[doc(hidden)] // For the CLI and the Python package, whose callers may stop waiting after the response has arrived.
    pub fn release_in_background(&self, claims: Vec<Claim>) {
        self.spawn_release(claims, 0);
    }

    fn spawn_release(&self, claims: Vec<Claim>, request_id: u64) {
        let mailbox = self.clone();
        self.client.shared.cleanups.spawn(async move { mailbox.send_release(claims, request_id).await });
    }

    async fn send_release(&self, claims: Vec<Claim>, request_id: u64) -> Result<()> {
        let request =
            v1::ReleaseClaimsRequest { mailbox: self.name.clone(), claims: list::convert(claims), request_id };
        // Unfenced, so that a consumer that has lost its lock can still release its messages.
        self.client.without_fence().call(Preference::Leader, request).await.map(drop)
    }
}

/// A call that may claim messages. If it is dropped without a definite outcome, they are released in the background.
pub(super) struct PendingReceive<'a> {
    mailbox: &'a Mailbox,
    pub(super) request_id: u64,
    may_have_claimed: bool,
}

impl<'a> PendingReceive<'a> {
    pub(super) fn begin(mailbox: &'a Mailbox) -> Self {
        // On the wire 0 means none.
        let request_id = mailbox.client.shared.trace_ids.next().max(1);
        Self { mailbox, request_id, may_have_claimed: true }
    }

    /// Records the outcome of the call, and returns it.
    pub(super) fn finish<T>(mut self, outcome: Result<T>) -> Result<T> {
        // The call is idempotent, so its errors do not say whether an attempt was executed.
        self.may_have_claimed = outcome.as_ref().is_err_and(|error| error.is_retryable() || error.may_have_applied());
        outcome
    }
}

impl Drop for PendingReceive<'_> {
    fn drop(&mut self) {
        if self.may_have_claimed {
            self.mailbox.spawn_release(Vec::new(), self.request_id);
        }
    }
}
