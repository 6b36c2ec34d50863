//! Receiving messages with the Rust client, which prefetches them, and releases what a cancelled call has claimed.
//!
//! Python may also stop waiting after a call has completed. The outcome is therefore a [`Received`], which releases the
//! messages on drop unless they were taken.

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use meshstore_api::{Result, model::millis, proto::v1};
use meshstore_client::{
    Client, Delivery, Mailbox,
    mailbox::{self, Claim},
};
use pyo3::prelude::*;

use crate::{
    decoded::Decoded,
    errors,
    pending::Pending,
    runtime::{ProcessLocal, ProcessRuntime, locked},
};

/// The mailbox that a request names, with its claim time and lease.
pub(crate) fn mailbox_of(client: &Client, request: &v1::ReceiveRequest) -> Mailbox {
    let mailbox = client.mailbox(&request.mailbox).with_lease(request.lease);
    match request.claim_ms {
        0 => mailbox,
        ms => mailbox.with_claim_time(Duration::from_millis(ms)),
    }
}

/// Messages that were claimed for Python.
#[pyclass(frozen, module = "meshstore._native")]
pub(crate) struct Received(ProcessLocal<PendingDeliveries>);

struct PendingDeliveries {
    mailbox: Mailbox,
    deliveries: Mutex<Vec<Delivery>>,
}

impl Received {
    pub(crate) fn new(runtime: ProcessRuntime, mailbox: Mailbox, deliveries: Vec<Delivery>) -> Self {
        Self(runtime.bind(PendingDeliveries { mailbox, deliveries: Mutex::new(deliveries) }))
    }
}

#[pymethods]
impl Received {
    /// The messages.
    fn take(&self) -> PyResult<Vec<DeliveryFields>> {
        let deliveries = std::mem::take(&mut *locked(&self.0.get()?.deliveries));
        deliveries.iter().map(DeliveryFields::of).collect::<Result<_>>().map_err(errors::to_exception)
    }
}

impl Drop for PendingDeliveries {
    fn drop(&mut self) {
        let claims: Vec<Claim> = locked(&self.deliveries).iter().map(Delivery::claim).collect();
        if !claims.is_empty() {
            self.mailbox.release_in_background(claims);
        }
    }
}

/// A prefetching consumer.
#[pyclass(frozen, weakref, module = "meshstore._native")]
pub(crate) struct Consumer {
    consumer: ProcessLocal<Arc<mailbox::Consumer>>,
    mailbox: ProcessLocal<Mailbox>,
}

impl Consumer {
    pub(crate) fn start(runtime: ProcessRuntime, mailbox: Mailbox, prefetch: u32) -> Result<Self> {
        let _context = runtime.tokio.enter();
        Ok(Self { consumer: runtime.bind(Arc::new(mailbox.consumer(prefetch)?)), mailbox: runtime.bind(mailbox) })
    }
}

#[pymethods]
impl Consumer {
    /// The next message, if one is prefetched.
    fn try_next(&self) -> PyResult<Option<DeliveryFields>> {
        self.consumer.get()?.try_next().as_ref().map(DeliveryFields::of).transpose().map_err(errors::to_exception)
    }

    /// Waits for the next message. The outcome is empty on timeout, or if the consumer is closed.
    fn next(&self, wait_ms: u64) -> PyResult<Pending> {
        let runtime = self.consumer.runtime;
        let consumer = Arc::clone(self.consumer.get()?);
        let mailbox = self.mailbox.get()?.clone();
        Ok(Pending::new(runtime, async move {
            let delivery = consumer.next_within(Duration::from_millis(wait_ms)).await?;
            Ok(Received::new(runtime, mailbox, delivery.into_iter().collect()))
        }))
    }

    fn ack(&self, id: String, token: u64) -> PyResult<()> {
        self.consumer.get()?.ack(Claim { id, token });
        Ok(())
    }

    fn lost(&self) -> PyResult<u64> {
        Ok(self.consumer.get()?.lost())
    }

    fn close(&self) -> PyResult<Pending> {
        let consumer = Arc::clone(self.consumer.get()?);
        Ok(Pending::new(self.consumer.runtime, async move { Ok(consumer.close().await?) }))
    }
}

/// What Python needs of a delivery. Every message is converted, so this takes no detour through its protobuf form.
#[derive(IntoPyObject)]
pub(crate) struct DeliveryFields {
    id: String,
    sender: String,
    receiver: String,
    content: Vec<u8>,
    timestamp: i64,
    envelope: Option<Decoded>,
    token: u64,
    delivery_count: u32,
    attempt: u32,
    claim_ms: u64,
    arrived_at_ms: u64,
}

impl DeliveryFields {
    pub(crate) fn of(delivery: &Delivery) -> Result<Self> {
        let message = delivery.message();
        let envelope = Some(&message.envelope).filter(|envelope| !envelope.is_empty());
        let envelope = envelope.map(|envelope| Decoded::from_typed("Envelope", &v1::Envelope::from(envelope.clone())));
        let Claim { id, token } = delivery.claim();
        Ok(Self {
            id,
            sender: message.from.clone(),
            receiver: message.to.clone(),
            content: message.content.to_vec(),
            timestamp: message.timestamp,
            envelope: envelope.transpose()?,
            token,
            delivery_count: delivery.delivery_count(),
            attempt: delivery.attempt(),
            claim_ms: millis(delivery.claim_time()),
            arrived_at_ms: delivery.stored().updated_at_ms,
        })
    }
}
