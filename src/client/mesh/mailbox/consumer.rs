//! The loop that receives and acknowledges in batches, for runners and for programs that take one message at a time.
//!
//! The next batch is requested only when the previous one is used up, and the request carries the acknowledgements. So
//! a suspected poison message, which the node sends alone, is never held together with prefetched messages.
//!
//! Each batch is *due* shortly after its arrival. Then a background task releases what the handler has not taken, and
//! sends the acknowledgements, so that a slow handler does not withhold messages from other consumers. With a fast
//! handler that never happens.

use std::{
    collections::{BTreeMap, HashSet, VecDeque},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use meshstore_api::{
    Error, Result, limits,
    model::millis,
    proto::{convert::list, v1},
};
use tokio::{
    sync::{Mutex as AsyncMutex, Notify, watch},
    task::AbortHandle,
    time::{Instant, sleep, sleep_until, timeout, timeout_at},
};

use super::{
    Claim, Delivery, Mailbox,
    receive::{MAX_POLL_WAIT, PendingReceive, claim_ms, with_content},
};
use crate::{Written, transport::endpoints::Preference};

/// The longest time for which prefetched messages and acknowledgements are held back.
const MAX_HOLD: Duration = Duration::from_millis(250);
/// How long an acknowledgement waits for others, if no request for a batch is about to carry it.
const ACK_DELAY: Duration = Duration::from_millis(1);
/// A batch is at most this many times as large as the previous one.
const MAX_GROWTH: u32 = 8;
/// The pause after the acknowledgements could not be sent in the background.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

impl Mailbox {
    /// A consumer that claims up to `prefetch` messages (1 to 1,000) at a time, and hands them out one by one. If in doubt, pass
    /// [`Consumer::DEFAULT_PREFETCH`]. Must be called within a tokio runtime.
    ///
    /// Errors: `InvalidArgument`.
    pub fn consumer(&self, prefetch: u32) -> Result<Consumer> {
        if !(1..=limits::MAILBOX_BATCH).contains(&(prefetch as usize)) {
            let rule = format!("must be from 1 to {}", limits::MAILBOX_BATCH);
            return Err(Error::invalid("prefetch", prefetch.to_string(), rule));
        }
        Ok(Consumer::start(Inner::new(self.clone(), prefetch)))
    }
}

/// Hands out the messages of a mailbox one at a time, and receives and acknowledges them in batches; see [`Mailbox::consumer`].
///
/// The batch size starts at one message, and grows to as many as the handler finishes in about 100 ms. Prefetched messages
/// that have waited for 250 ms are released. If the consumer is dropped, it [closes](Self::close) in
/// the background.
///
/// ```no_run
/// use meshstore::client::mailbox::Consumer;
///
/// # async fn example(client: meshstore::Client) -> meshstore::Result<()> {
/// let consumer = client.mailbox("billing").consumer(Consumer::DEFAULT_PREFETCH)?;
/// while let Some(delivery) = consumer.next().await? {
///     println!("{:?}", delivery.message().content);
///     consumer.ack(delivery.claim());
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
pub struct Consumer {
    inner: Arc<Inner>,
    timers: AbortHandle,
}

impl Consumer {
    /// A maximum batch size that suits most handlers.
    pub const DEFAULT_PREFETCH: u32 = 64;

    fn start(inner: Inner) -> Self {
        let inner = Arc::new(inner);
        Self { timers: tokio::spawn(Arc::clone(&inner).run_timers()).abort_handle(), inner }
    }

    /// A consumer that leaves large content in the store, since a runner keeps the claim alive while it fetches that.
    pub(in crate::mesh) fn for_runner(mailbox: Mailbox, prefetch: u32) -> Self {
        Self::start(Inner { fetches_content: false, ..Inner::new(mailbox, prefetch) })
    }

    /// Makes one call for the next batch, unless a message is prefetched. Returns whether the next message must be handled with no
    /// other. Cancel-safe.
    pub(in crate::mesh) async fn fill(&self, demand: Demand) -> Result<bool> {
        let _receiving = self.inner.receiving.lock().await;
        self.inner.fill(demand).await
    }

    /// The next message, if one is prefetched and `accepts` it.
    pub(in crate::mesh) fn take_if(&self, accepts: impl FnOnce(&Delivery) -> bool) -> Option<Delivery> {
        let mut state = self.inner.state();
        if state.buffer.front().is_some_and(accepts) { state.take() } else { None }
    }

    /// Takes the prefetched messages that `selects` accepts.
    pub(in crate::mesh) fn take_all(&self, selects: impl Fn(&Delivery) -> bool) -> VecDeque<Delivery> {
        let buffer = &mut self.inner.state().buffer;
        let selected;
        (selected, *buffer) = match buffer.iter().any(&selects) {
            true => std::mem::take(buffer).into_iter().partition(selects),
            false => (VecDeque::new(), std::mem::take(buffer)),
        };
        selected
    }

    /// The next message. It waits for as long as there is none, and returns `None` once the consumer is closed. Cancel-safe.
    ///
    /// Errors: as for [`Mailbox::receive`]. The consumer can still be used, and has lost no acknowledgement.
    pub async fn next(&self) -> Result<Option<Delivery>> {
        self.next_within(Duration::MAX).await
    }

    /// Like [`next`](Self::next), and also returns `None` if no message has arrived after `wait`.
    pub async fn next_within(&self, wait: Duration) -> Result<Option<Delivery>> {
        if let Some(delivery) = self.try_next() {
            return Ok(Some(delivery));
        }
        let mut closed = self.inner.closed.subscribe();
        tokio::select! {
            biased;
            _ = closed.wait_for(|closed| *closed) => Ok(None),
            received = self.inner.receive(wait) => received,
        }
    }

    /// The next message, if one is prefetched.
    #[doc(hidden)] // For the Python package, where waiting is much more expensive than this.
    pub fn try_next(&self) -> Option<Delivery> {
        self.inner.state().take()
    }

    /// Acknowledges a message with the request for the next batch, or within 250 ms. If the process dies before that,
    /// the message is delivered again. To wait until it is deleted, call [`Delivery::ack`] instead.
    pub fn ack(&self, claim: Claim) {
        // An id of invalid length matches no message, and the node would refuse every request that carries it.
        if (1..=limits::ID_BYTES).contains(&claim.id.len()) {
            let is_first = self.inner.state().add_ack(claim);
            if is_first {
                self.inner.has_acks.notify_one();
            }
        }
    }

    /// How many acknowledgements came after their claims were lost. Those messages are delivered again.
    pub fn lost(&self) -> u64 {
        self.inner.state().lost
    }

    /// Sends the acknowledgements, releases the prefetched messages, and ends any wait in [`next`](Self::next). Messages that were
    /// handed out stay claimed, and can still be acknowledged.
    ///
    /// Errors: as for [any call](crate::Client#errors). It can be called again.
    pub async fn close(&self) -> Result<()> {
        self.inner.close().await
    }
}

impl Drop for Consumer {
    fn drop(&mut self) {
        self.timers.abort();
        let inner = Arc::clone(&self.inner);
        self.inner.mailbox.client.shared.cleanups.spawn(async move { inner.close().await });
    }
}

/// What the caller of [`Consumer::fill`] asks for.
#[derive(Clone, Copy, Debug, Default)]
pub(in crate::mesh) struct Demand {
    /// How many messages it can handle at once. More may be prefetched.
    pub(in crate::mesh) messages: u32,
    pub(in crate::mesh) wait: Duration,
    /// How many messages of the latest batch are still being handled.
    pub(in crate::mesh) unfinished: usize,
    /// Whether any message is being handled.
    pub(in crate::mesh) is_busy: bool,
}

/// What a consumer shares with its background task.
#[derive(Debug)]
struct Inner {
    mailbox: Mailbox,
    fetches_content: bool,
    state: Mutex<State>,
    /// Held while messages are received or released, so that no later message overtakes those that are being released.
    receiving: AsyncMutex<()>,
    has_messages: Notify,
    has_acks: Notify,
    closed: watch::Sender<bool>,
}

impl Inner {
    fn new(mailbox: Mailbox, prefetch: u32) -> Self {
        Self {
            mailbox,
            fetches_content: true,
            state: Mutex::new(State::new(prefetch)),
            receiving: AsyncMutex::default(),
            has_messages: Notify::new(),
            has_acks: Notify::new(),
            closed: watch::Sender::new(false),
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Takes the next message from the buffer, which it fills if necessary.
    async fn receive(&self, wait: Duration) -> Result<Option<Delivery>> {
        let started_at = Instant::now();
        let remaining = || wait.saturating_sub(started_at.elapsed());
        // The lock may be held by another caller with a longer wait, so this needs a timeout. The timeout is at least
        // `MAX_HOLD`, because a background release holds the lock for one round trip.
        let Ok(_receiving) = timeout(wait.max(MAX_HOLD), self.receiving.lock()).await else { return Ok(None) };
        loop {
            self.fill(Demand { messages: 1, wait: remaining().min(MAX_POLL_WAIT), ..Demand::default() }).await?;
            let next = self.state().take();
            if next.is_some() || millis(remaining()) == 0 {
                return Ok(next);
            }
        }
    }

    /// Makes one call for the next batch, unless the buffer has a message. The caller holds `receiving`.
    async fn fill(&self, demand: Demand) -> Result<bool> {
        self.release_if_due().await?;
        if !self.state().buffer.is_empty() {
            return Ok(false);
        }
        let max_messages = self.state().next_window(demand.unfinished).max(demand.messages);
        let (batch, is_exclusive) = self.consume(max_messages, demand).await?;
        self.state().begin_batch(batch, max_messages);
        self.has_messages.notify_one();
        Ok(is_exclusive)
    }

    /// Sends the acknowledgements, and waits for up to `max_messages`. Returns them, and whether the next message is exclusive.
    async fn consume(&self, max_messages: u32, Demand { wait, is_busy, .. }: Demand) -> Result<(Vec<Delivery>, bool)> {
        let mailbox = &self.mailbox;
        let (acks, request) = PendingAcks::begin(self);
        let pending = PendingReceive::begin(mailbox);
        let request = v1::ConsumeRequest {
            max_messages,
            wait_ms: millis(wait),
            claim_ms: claim_ms(mailbox.claim_time),
            lease: mailbox.lease,
            request_id: pending.request_id,
            prefetch: true,
            busy: is_busy,
            ..request
        };
        let receive = async {
            let response = mailbox.client.long_poll(wait, request).await?;
            acks.confirm(&response);
            let deliveries = mailbox.deliveries(response.deliveries)?;
            let deliveries = if self.fetches_content { with_content(deliveries).await? } else { deliveries };
            Ok((deliveries, response.exclusive))
        };
        pending.finish(receive.await)
    }

    /// Sends the acknowledgements on their own.
    async fn flush(&self) -> Result<()> {
        loop {
            let (acks, request) = PendingAcks::begin(self);
            if request.acknowledge.is_empty() {
                return Ok(());
            }
            let response = self.mailbox.client.call(Preference::Leader, request).await?;
            acks.confirm(&response);
        }
    }

    /// Releases the rest of a batch that is due.
    async fn release_if_due(&self) -> Result<()> {
        let claims = self.state().overdue_claims();
        if claims.is_empty() {
            return Ok(());
        }
        // The messages stay in the buffer until they are released, so that they are not forgotten if this call fails or
        // is cancelled.
        self.mailbox.release(claims).await?;
        self.state().drop_released();
        Ok(())
    }

    async fn close(&self) -> Result<()> {
        self.state().is_closed = true;
        self.closed.send_replace(true);
        let (flushed, released) = tokio::join!(self.flush(), self.release_if_due());
        flushed.and(released)
    }

    async fn run_timers(self: Arc<Self>) {
        tokio::join!(self.release_when_due(), self.flush_when_due());
    }

    async fn release_when_due(&self) {
        loop {
            self.has_messages.notified().await;
            self.sleep_until_due().await;
            // Do not wait for `receiving` if there is nothing to release: a receiver may hold it until a message
            // arrives.
            if self.state().buffer.is_empty() {
                continue;
            }
            let _receiving = self.receiving.lock().await;
            if let Err(error) = self.release_if_due().await {
                tracing::debug!(%error, "prefetched messages were not released");
            }
        }
    }

    async fn flush_when_due(&self) {
        loop {
            self.has_acks.notified().await;
            sleep(ACK_DELAY).await;
            while let Some(due_at) = self.ack_deadline() {
                if Instant::now() < due_at {
                    // Whether woken or timed out, the loop checks again.
                    let _ = timeout_at(due_at, self.has_acks.notified()).await;
                    sleep(ACK_DELAY).await;
                } else if let Err(error) = self.flush().await {
                    tracing::debug!(%error, "acknowledgements were not sent");
                    sleep(RETRY_INTERVAL).await;
                }
            }
        }
    }

    /// When the waiting acknowledgements must be sent on their own; `None` if there are none. A request that is on its way cannot
    /// carry them, and may wait long.
    fn ack_deadline(&self) -> Option<Instant> {
        let state = self.state();
        let is_receiving = self.receiving.try_lock().is_err();
        state.has_unsent_acks.then(|| if is_receiving { Instant::now() } else { state.due_at })
    }

    /// Waits until the latest batch is due. A batch that arrives in the meantime extends the wait.
    async fn sleep_until_due(&self) {
        while !self.state().is_due() {
            let due_at = self.state().due_at;
            sleep_until(due_at).await;
        }
    }
}

#[derive(Debug)]
struct State {
    /// The messages of the latest batch that the handler has not taken.
    buffer: VecDeque<Delivery>,
    /// That batch, until the window has been adapted to it.
    batch: Option<Batch>,
    due_at: Instant,
    /// The maximum number of messages in a batch, from 1 to `prefetch`.
    window: u32,
    prefetch: u32,
    /// The acknowledgements that no node has confirmed, by sequence number.
    acks: BTreeMap<u64, UnconfirmedAck>,
    has_unsent_acks: bool,
    last_ack: u64,
    lost: u64,
    is_closed: bool,
}

#[derive(Debug)]
struct Batch {
    arrived_at: Instant,
    /// How many of its messages were not released.
    used: usize,
    /// Whether it had as many messages as were requested.
    is_full: bool,
}

#[derive(Debug)]
struct UnconfirmedAck {
    claim: Claim,
    is_in_flight: bool,
}

impl State {
    fn new(prefetch: u32) -> Self {
        Self {
            buffer: VecDeque::new(),
            batch: None,
            due_at: Instant::now(),
            window: 1,
            prefetch,
            acks: BTreeMap::new(),
            has_unsent_acks: false,
            last_ack: 0,
            lost: 0,
            is_closed: false,
        }
    }

    fn begin_batch(&mut self, messages: Vec<Delivery>, requested: u32) {
        let Some(first) = messages.first() else { return };
        let arrived_at = Instant::now();
        self.due_at = arrived_at + MAX_HOLD.min(first.claim_time() / 3);
        self.batch = Some(Batch { arrived_at, used: messages.len(), is_full: messages.len() == requested as usize });
        self.buffer = messages.into();
    }

    fn drop_released(&mut self) {
        if let Some(batch) = &mut self.batch {
            batch.used -= self.buffer.len();
        }
        self.buffer.clear();
    }

    fn is_due(&self) -> bool {
        self.is_closed || self.due_at <= Instant::now()
    }

    /// The next message, unless the batch is due: then it is being released, or its claim may have expired.
    fn take(&mut self) -> Option<Delivery> {
        if self.is_due() { None } else { self.buffer.pop_front() }
    }

    /// Returns whether it is the only one that waits.
    fn add_ack(&mut self, claim: Claim) -> bool {
        self.last_ack += 1;
        self.acks.insert(self.last_ack, UnconfirmedAck { claim, is_in_flight: false });
        !std::mem::replace(&mut self.has_unsent_acks, true)
    }

    /// The acknowledgements for one call, which may name each message only once, with their sequence numbers.
    ///
    /// A closed consumer also resends the acknowledgements that are in flight: `close` must see them confirmed, and
    /// cannot wait for a call that may be suspended.
    fn take_acks_to_send(&mut self) -> Vec<(u64, Claim)> {
        let mut ids = HashSet::new();
        let mut sent = Vec::new();
        let unsent = self.acks.iter_mut().filter(|(_, ack)| self.is_closed || !ack.is_in_flight);
        for (number, UnconfirmedAck { claim, is_in_flight }) in unsent.take(limits::MAILBOX_BATCH) {
            if !ids.insert(&claim.id) {
                break;
            }
            *is_in_flight = true;
            sent.push((*number, claim.clone()));
        }
        self.has_unsent_acks = self.acks.values().any(|ack| !ack.is_in_flight);
        sent
    }

    fn overdue_claims(&self) -> Vec<Claim> {
        if self.is_due() { self.buffer.iter().map(Delivery::claim).collect() } else { Vec::new() }
    }

    /// Adapts the window to the speed of the handler in the latest batch, so that the next takes well under its hold time. The window
    /// grows only if that batch was full.
    fn next_window(&mut self, unfinished: usize) -> u32 {
        if let Some(Batch { arrived_at, used, is_full }) = self.batch.take() {
            let [used, finished] = [used, used.saturating_sub(unfinished)].map(|count| count as u32);
            let target = (self.due_at - arrived_at) * 2 / 5;
            let affordable = (target * finished).as_nanos() / arrived_at.elapsed().as_nanos().max(1);
            let largest = if is_full { used.saturating_mul(MAX_GROWTH).min(self.prefetch) } else { self.window };
            self.window = u32::try_from(affordable).unwrap_or(u32::MAX).min(largest).max(1);
        }
        self.window
    }
}

/// Acknowledgements that a call is sending. If they are dropped without a response, they are sent again, which is harmless.
struct PendingAcks<'a> {
    consumer: &'a Inner,
    numbers: Vec<u64>,
}

impl<'a> PendingAcks<'a> {
    /// Takes as many acknowledgements as fit into one call, and returns them with a request that sends them and
    /// receives nothing.
    fn begin(consumer: &'a Inner) -> (Self, v1::ConsumeRequest) {
        let (numbers, claims): (_, Vec<Claim>) = consumer.state().take_acks_to_send().into_iter().unzip();
        let request = v1::ConsumeRequest {
            mailbox: consumer.mailbox.name.clone(),
            acknowledge: list::convert(claims),
            ..Default::default()
        };
        (Self { consumer, numbers }, request)
    }

    fn confirm(mut self, response: &v1::ConsumeResponse) {
        let written = Written { revision: response.revision, leader_id: response.leader_id };
        self.consumer.mailbox.client.observe_write(written);
        let mut state = self.consumer.state();
        // Of two calls with the same acknowledgement, only the first response counts.
        let confirmed = self.numbers.drain(..).filter_map(|number| state.acks.remove(&number));
        let lost = confirmed.filter(|ack| response.lost.contains(&ack.claim.id)).count();
        state.lost += lost as u64;
    }
}

impl Drop for PendingAcks<'_> {
    fn drop(&mut self) {
        let mut state = self.consumer.state();
        for number in &self.numbers {
            if let Some(ack) = state.acks.get_mut(number) {
                ack.is_in_flight = false;
                state.has_unsent_acks = true;
                self.consumer.has_acks.notify_one();
            }
        }
    }
}
