//! Orders and invoices. Each client sends orders to one mailbox, and consumes it with prefetching. It bills an order with one
//! transaction, which inserts an invoice, increments a counter and acknowledges the order.
//!
//! Orders are sent slowly enough that consumers wait, so that many are claimed on arrival, often while the previous one with their key
//! is still claimed. Bursts form batches, and some consumers crash with one in their buffer.
//!
//! A lost prefetched claim is excused only from the feature level `DETAILED_QUEUE_ENTRIES` on. Every new cluster starts there.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use futures_util::future::{BoxFuture, join};
use meshstore_api::Result;
use meshstore_client::{
    Client, Declaration, Delivery, Documents, Message, MessageFilter, ReadMode, Stored, Value,
    mailbox::{Consumer, Mail},
};
use rand::{RngExt, SeedableRng, rngs::StdRng};
use serde_json::{Value as Json, json};
use tokio::time::sleep;

use super::{Worker, Workload, number};
use crate::history::{
    Recorded, Recorder, Verdict,
    orders::{self, Books, Call, Delivered, Order, Reply},
};

const MAILBOX: &str = "shop/orders";
const SENDER: &str = "shop/customer";
const NAMESPACE: &str = "orders";
const COUNTER: &str = "billed";
const KEYS: u64 = 3;
const PREFETCH: u32 = 8;
/// Outlasts any run, so that claims end only with their lease. The checker relies on that.
const CLAIM_TIME: Duration = Duration::from_hours(12);
const LEASE_TTL: Duration = Duration::from_secs(3);
/// How long a consumer waits for an order, and for a second one while it holds the first.
const FIRST_WAIT: Duration = Duration::from_secs(2);
const SECOND_WAIT: Duration = Duration::from_millis(100);
/// The longest pause of a sender.
const SEND_PAUSE: Duration = Duration::from_secs(1);
/// How often a consumer tries to bill an order. All transactions increment one counter, so conflicts are common.
const BILL_TRIES: u32 = 6;

#[derive(Default)]
pub(super) struct Orders {
    recorder: Recorder<Call, Reply>,
    numbers: AtomicU64,
    /// How many consumers are in a receive. While none is, no orders are sent, or a backlog would keep consumers from ever waiting.
    receiving: AtomicU64,
}

/// How a consumer ends.
enum End {
    Close,
    Crash,
}

fn invoices(client: &Client) -> Documents {
    client.broker("orders").collection("invoices")
}

fn order(stored: &Stored<Message>) -> Order {
    let Message { content, envelope, .. } = &stored.value;
    Order { number: number(content), key: envelope.ordering_key.clone(), position: stored.mod_revision }
}

fn claimed<'a>(deliveries: impl IntoIterator<Item = &'a Delivery>) -> Reply {
    let delivered = |delivery: &Delivery| Delivered {
        order: order(delivery.stored()),
        delivery_count: delivery.delivery_count(),
        attempt: delivery.attempt(),
    };
    Reply::Claimed(deliveries.into_iter().map(delivered).collect())
}

async fn commit_invoice(delivery: &Delivery, order: u64) -> Result<Option<Reply>> {
    let committed = delivery.transaction(async move |transaction| {
        invoices(transaction).insert(&json!({ "order": order })).await?;
        transaction.kv(NAMESPACE).increment(COUNTER, 1u64, None).await
    });
    committed.await.map(|_| Some(Reply::Done))
}

async fn read_counter(client: &Client) -> Result<u64> {
    Ok(match client.kv(NAMESPACE).get(COUNTER).await?.value {
        Value::Json(text) => number(text.as_bytes()),
        Value::Bytes(bytes) => number(&bytes),
    })
}

/// Returns `None` if a late transaction has committed between the reads.
async fn read_books(client: &Client) -> Result<Option<Reply>> {
    let client = client.clone().with_read(ReadMode::Linearizable);
    let counter = read_counter(&client).await?;
    let filter = MessageFilter { to: Some(MAILBOX.into()), ..MessageFilter::default() };
    let waiting = client.messages().list_all(filter).await?.iter().map(order).collect();
    let mut billed = Vec::new();
    for invoice in invoices(&client).find(&json!({}))?.all().await? {
        billed.push(invoice.parse::<Json>()?["order"].as_u64().expect("an invoice names its order"));
    }
    let books = Books { invoices: billed, counter, waiting };
    Ok((read_counter(&client).await? == counter).then_some(Reply::Books(books)))
}

impl Orders {
    async fn keep_sending(&self, mut worker: Worker) {
        while worker.next().await {
            if self.receiving.load(Ordering::SeqCst) > 0 {
                self.send_some(&mut worker).await;
            }
            sleep(SEND_PAUSE.mul_f64(worker.rng.random())).await;
        }
    }

    /// Sends a burst in one transaction, or a few orders with one key one after the other.
    async fn send_some(&self, worker: &mut Worker) {
        let rng = &mut worker.rng;
        if rng.random_ratio(1, 3) {
            let size = rng.random_range(4..12);
            let keys = (0..size).map(|_| rng.random_ratio(1, 3).then(|| rng.random_range(0..KEYS))).collect();
            return self.send(worker, keys).await;
        }
        let key = rng.random_range(0..KEYS);
        for _ in 0..rng.random_range(1..4) {
            self.send(worker, vec![Some(key)]).await;
        }
    }

    /// Sends one order for each of these ordering keys.
    async fn send(&self, worker: &Worker, keys: Vec<Option<u64>>) {
        let mut orders = Vec::new();
        let mut mail = Vec::new();
        for key in keys {
            let order = self.numbers.fetch_add(1, Ordering::SeqCst);
            let key = key.map(|key| key.to_string()).unwrap_or_default();
            orders.push(order);
            mail.push(Mail::new(SENDER, MAILBOX, order.to_string()).with_ordering_key(key));
        }
        let send = async { worker.client.mailboxes().commit_mail(mail).await.map(|_| Some(Reply::Done)) };
        worker.record(&self.recorder, Call::Send { orders }, send).await;
    }

    /// Runs one consumer after the other, each under a lease of its own.
    async fn keep_consuming(&self, mut worker: Worker) {
        while worker.next().await {
            let Ok(lease) = worker.client.leases().grant(LEASE_TTL).await else { continue };
            let id = lease.id();
            let mailbox = worker.client.mailbox(MAILBOX).with_claim_time(CLAIM_TIME).with_lease(id);
            let consumer = mailbox.consumer(PREFETCH).unwrap();
            match self.consume(&mut worker, &consumer, id).await {
                // If this fails, the claims end with the lease.
                End::Close => drop(consumer.close().await),
                End::Crash => {
                    // Emptying the buffer shows the checker what is lost, and leaves the consumer nothing to release.
                    let buffer: Vec<Delivery> = std::iter::from_fn(|| consumer.try_next()).collect();
                    let crash = async { Ok(Some(claimed(&buffer))) };
                    worker.record(&self.recorder, Call::Crash { consumer: id }, crash).await;
                }
            }
            let revoke = async { lease.revoke().await.map(|()| Some(Reply::Done)) };
            worker.record(&self.recorder, Call::Revoke { consumer: id }, revoke).await;
        }
    }

    async fn consume(&self, worker: &mut Worker, consumer: &Consumer, id: u64) -> End {
        loop {
            let Some(first) = self.receive(worker, consumer, id, FIRST_WAIT).await else { return End::Close };
            let mut second = None;
            // Asking again at once looks like a fast handler, so the consumer prefetches however slow the cluster is.
            if worker.rng.random_bool(0.5) {
                second = self.receive(worker, consumer, id, SECOND_WAIT).await;
                if worker.rng.random_ratio(1, 5) {
                    return End::Crash;
                }
            }
            for delivery in [Some(first), second].into_iter().flatten() {
                if !self.bill(worker, &delivery).await {
                    return End::Close;
                }
            }
            if !worker.next().await {
                return End::Close;
            }
        }
    }

    /// The next order; `None` if none has arrived in time, or the call has failed.
    async fn receive(&self, worker: &Worker, consumer: &Consumer, id: u64, wait: Duration) -> Option<Delivery> {
        let mut delivery = None;
        let receive = async {
            delivery = consumer.next_within(wait).await?;
            Ok(Some(claimed(&delivery)))
        };
        self.receiving.fetch_add(1, Ordering::SeqCst);
        worker.record(&self.recorder, Call::Receive { consumer: id }, receive).await;
        self.receiving.fetch_sub(1, Ordering::SeqCst);
        delivery
    }

    /// Returns whether a transaction is known to have committed. It also tries again after an unknown outcome, which must not yield a
    /// second invoice.
    async fn bill(&self, worker: &Worker, delivery: &Delivery) -> bool {
        let order = number(&delivery.message().content);
        for _ in 0..BILL_TRIES {
            if worker.record(&self.recorder, Call::Bill { order }, commit_invoice(delivery, order)).await.is_some() {
                return true;
            }
        }
        false
    }
}

impl Workload for Orders {
    fn name(&self) -> &'static str {
        "orders"
    }

    fn prepare(self: Arc<Self>, client: Client) -> BoxFuture<'static, Result<()>> {
        Box::pin(async move {
            invoices(&client).declare(Declaration::new()).await?;
            client.kv(NAMESPACE).increment(COUNTER, 0u64, None).await.map(drop)
        })
    }

    fn work(self: Arc<Self>, mut worker: Worker) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let sender = Worker {
                client: worker.client.clone(),
                process: worker.process,
                rng: StdRng::seed_from_u64(worker.rng.random()),
                stage: Arc::clone(&worker.stage),
            };
            join(self.keep_sending(sender), self.keep_consuming(worker)).await;
        })
    }

    fn conclude(self: Arc<Self>, worker: Worker) -> BoxFuture<'static, Result<()>> {
        Box::pin(async move {
            while worker.record(&self.recorder, Call::ReadBooks, read_books(&worker.client)).await.is_none() {}
            Ok(())
        })
    }

    fn verdict(&self) -> Verdict {
        orders::check(&self.recorder.history())
    }

    fn histories(&self) -> Vec<&dyn Recorded> {
        vec![&self.recorder]
    }
}
