//! Topics and ordering keys. Clients publish packets with a few keys, and let mailboxes subscribe and unsubscribe. They consume with
//! and without prefetching, nack messages, and let claims expire.

use std::{
    sync::{
        Arc, Mutex,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use futures_util::future::BoxFuture;
use meshstore_api::Result;
use meshstore_client::{Client, Delivery, Mailbox, ReadMode, mailbox::Mail};
use rand::RngExt;
use tokio::time::Instant;

use super::{Worker, Workload, number};
use crate::history::{
    Recorded, Recorder, Verdict,
    topics::{self, Call, Delivered, Reply},
};

const CLAIM_TIME: Duration = Duration::from_millis(400);
/// The claim time for draining the mailboxes at the end. It must be long enough for a slow machine.
const FINAL_CLAIM_TIME: Duration = Duration::from_secs(3);
/// A mailbox that delivers nothing for this long is considered stuck.
const IDLE_TIMEOUT: Duration = Duration::from_secs(10);
const KEYS: u64 = 4;
/// The first mailboxes stay subscribed. The others subscribe and unsubscribe.
const PERMANENT_MAILBOXES: u64 = 2;
const MAX_MAILBOXES: u64 = 40;

#[derive(Default)]
pub(super) struct Topics {
    recorder: Recorder<Call, Reply>,
    packets: AtomicU64,
    /// How many mailboxes have tried to subscribe.
    mailboxes: AtomicU64,
    /// The mailboxes that have yet to unsubscribe.
    temporary: Mutex<Vec<u64>>,
}

fn open(client: &Client, mailbox: u64) -> Mailbox {
    client.mailbox(format!("fan/{mailbox}")).with_claim_time(CLAIM_TIME)
}

/// The subject pattern of a mailbox. Both patterns match all subjects of this workload.
fn pattern(mailbox: u64) -> &'static str {
    if mailbox.is_multiple_of(2) { "fan.*" } else { "fan.>" }
}

fn delivered(delivery: &Delivery) -> Delivered {
    Delivered {
        id: delivery.message().id.clone(),
        packet: number(&delivery.message().content),
        key: delivery.envelope().ordering_key.clone(),
        position: delivery.stored().mod_revision,
    }
}

fn ack_call(mailbox: u64, deliveries: &[Delivery]) -> Call {
    Call::Ack { mailbox, packets: deliveries.iter().map(|delivery| delivered(delivery).packet).collect() }
}

impl Topics {
    async fn publish(&self, worker: &mut Worker) {
        let packet = self.packets.fetch_add(1, Ordering::SeqCst);
        let key = worker.rng.random_range(0..KEYS).to_string();
        let delay = if worker.rng.random_ratio(1, 10) { CLAIM_TIME } else { Duration::ZERO };
        let mail = Mail::publication("fan/sender", format!("fan.{key}"), packet.to_string());
        let mail = mail.with_ordering_key(key).with_delay(delay);
        let publish = async {
            Ok(Some(Reply::Done { revision: worker.client.mailboxes().commit_mail(vec![mail]).await?.revision }))
        };
        worker.record(&self.recorder, Call::Publish { packet }, publish).await;
    }

    async fn change_subscriptions(&self, worker: &Worker) {
        let leaving = self.temporary.lock().unwrap().pop();
        if let Some(mailbox) = leaving {
            let unsubscribe = async {
                let written = open(&worker.client, mailbox).unsubscribe(pattern(mailbox)).await?;
                Ok(Some(Reply::Done { revision: written.revision }))
            };
            worker.record(&self.recorder, Call::Unsubscribe { mailbox }, unsubscribe).await;
            return;
        }
        let next = |count| (count < MAX_MAILBOXES).then_some(count + 1);
        let Ok(mailbox) = self.mailboxes.try_update(Ordering::SeqCst, Ordering::SeqCst, next) else { return };
        let subscribe = async {
            let written = open(&worker.client, mailbox).subscribe(pattern(mailbox)).await?;
            Ok(Some(Reply::Done { revision: written.revision }))
        };
        worker.record(&self.recorder, Call::Subscribe { mailbox }, subscribe).await;
        if mailbox >= PERMANENT_MAILBOXES {
            self.temporary.lock().unwrap().push(mailbox);
        }
    }

    /// Records a receive, and returns its deliveries; `None` if the call failed.
    async fn receive(
        &self,
        worker: &Worker,
        mailbox: u64,
        receiving: impl Future<Output = Result<Vec<Delivery>>>,
    ) -> Option<Vec<Delivery>> {
        let mut deliveries = Vec::new();
        let receive = async {
            deliveries = receiving.await?;
            Ok(Some(Reply::Received(deliveries.iter().map(delivered).collect())))
        };
        worker.record(&self.recorder, Call::Receive { mailbox }, receive).await.map(|_| deliveries)
    }

    async fn ack(&self, worker: &Worker, mailbox: u64, deliveries: &[Delivery]) {
        let ack = async {
            let sent = open(&worker.client, mailbox).ack(deliveries.iter().map(Delivery::claim)).await?;
            Ok(Some(Reply::Done { revision: sent.revision }))
        };
        worker.record(&self.recorder, ack_call(mailbox, deliveries), ack).await;
    }

    async fn consume(&self, worker: &mut Worker, mailbox: u64) {
        let max_messages = worker.rng.random_range(1..5);
        let source = open(&worker.client, mailbox);
        let deliveries = self.receive(worker, mailbox, source.receive(max_messages, Duration::from_millis(50))).await;
        for delivery in deliveries.unwrap_or_default() {
            match worker.rng.random_range(0..12) {
                0 => {}
                // Whether this succeeds makes no difference to what may be delivered.
                1 => drop(delivery.nack(CLAIM_TIME * worker.rng.random_range(0..2)).await),
                _ => self.ack(worker, mailbox, &[delivery]).await,
            }
        }
    }

    async fn consume_with_prefetch(&self, worker: &mut Worker, mailbox: u64) {
        let consumer = open(&worker.client, mailbox).consumer(4).unwrap();
        for _ in 0..worker.rng.random_range(1..8) {
            let next = async { Ok(consumer.next_within(Duration::from_millis(50)).await?.into_iter().collect()) };
            let deliveries = self.receive(worker, mailbox, next).await.unwrap_or_default();
            let Some(delivery) = deliveries.first() else { break };
            // The acknowledgement is sent later, so its outcome stays unknown.
            self.recorder.invoke(worker.process, ack_call(mailbox, &deliveries), (worker.stage.now_ns)());
            consumer.ack(delivery.claim());
        }
        drop(consumer.close().await);
    }

    /// Consumes until the mailbox is empty, or delivers nothing more.
    async fn drain(&self, worker: &Worker, mailbox: u64) {
        let source =
            open(&worker.client.clone().with_read(ReadMode::Linearizable), mailbox).with_claim_time(FINAL_CLAIM_TIME);
        let mut idle_since = Instant::now();
        loop {
            let received = self.receive(worker, mailbox, source.receive(100, Duration::ZERO)).await;
            if !received.as_ref().is_some_and(Vec::is_empty) {
                self.ack(worker, mailbox, &received.unwrap_or_default()).await;
                idle_since = Instant::now();
                continue;
            }
            let count = async { Ok(Some(Reply::Left(source.status().await?.depth()))) };
            match worker.record(&self.recorder, Call::Count { mailbox }, count).await {
                Some(Reply::Left(left)) if left == 0 || idle_since.elapsed() > IDLE_TIMEOUT => return,
                // What is left is claimed or delayed, and only time makes it deliverable again.
                _ => tokio::time::sleep(CLAIM_TIME / 2).await,
            }
        }
    }
}

impl Workload for Topics {
    fn name(&self) -> &'static str {
        "topics"
    }

    fn work(self: Arc<Self>, mut worker: Worker) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            while worker.next().await {
                let mailbox = worker.rng.random_range(0..PERMANENT_MAILBOXES);
                match worker.rng.random_range(0..10) {
                    0 => self.change_subscriptions(&worker).await,
                    1..5 => self.publish(&mut worker).await,
                    5..8 => self.consume(&mut worker, mailbox).await,
                    _ => self.consume_with_prefetch(&mut worker, mailbox).await,
                }
            }
        })
    }

    fn conclude(self: Arc<Self>, worker: Worker) -> BoxFuture<'static, Result<()>> {
        Box::pin(async move {
            let mailboxes = 0..self.mailboxes.load(Ordering::SeqCst);
            futures_util::future::join_all(mailboxes.map(|mailbox| self.drain(&worker, mailbox))).await;
            Ok(())
        })
    }

    fn verdict(&self) -> Verdict {
        topics::check(&self.recorder.history())
    }

    fn histories(&self) -> Vec<&dyn Recorded> {
        vec![&self.recorder]
    }
}
