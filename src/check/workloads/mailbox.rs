//! Mailboxes. Clients send packets, forward them one hop and acknowledge them. Some deliveries are nacked, some are
//! acknowledged after their claim has expired, and some are never acknowledged.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use futures_util::future::BoxFuture;
use meshstore_api::Result;
use meshstore_client::{Client, Delivery, Mailbox, Message, MessageFilter, ReadMode, Stored, mailbox::Mail};
use rand::RngExt;

use super::{Worker, Workload, number};
use crate::history::{
    Recorded, Recorder, Verdict,
    mailbox::{self, Call, Delivered, Letter, Reply, Stage},
};

const CLAIM_TIME: Duration = Duration::from_millis(400);
const SENDER: &str = "hop/sender";

#[derive(Default)]
pub(super) struct Mailboxes {
    recorder: Recorder<Call, Reply>,
    packets: AtomicU64,
}

fn name(stage: Stage) -> &'static str {
    match stage {
        Stage::First => "hop/first",
        Stage::Last => "hop/last",
    }
}

fn open(client: &Client, stage: Stage) -> Mailbox {
    client.mailbox(name(stage)).with_claim_time(CLAIM_TIME)
}

fn letter(stage: Stage, stored: &Stored<Message>) -> Letter {
    Letter { stage, packet: number(&stored.value.content), position: stored.mod_revision }
}

fn delivered(stage: Stage, delivery: &Delivery) -> Delivered {
    Delivered { letter: letter(stage, delivery.stored()), count: delivery.delivery_count() }
}

/// Lists the first mailbox before the last, so that a packet that a late attempt forwards in between is not missed.
async fn list(client: &Client) -> Result<Option<Reply>> {
    let messages = client.messages().with_read(ReadMode::Linearizable);
    let mut remaining = Vec::new();
    for stage in [Stage::First, Stage::Last] {
        let filter = MessageFilter { to: Some(name(stage).into()), ..MessageFilter::default() };
        remaining.extend(messages.list_all(filter).await?.iter().map(|stored| letter(stage, stored)));
    }
    Ok(Some(Reply::Remaining(remaining)))
}

impl Mailboxes {
    /// Sends a packet. Every other one is stored as a plain message, which works even before the cluster supports
    /// queues.
    async fn send(&self, worker: &Worker) {
        let packet = self.packets.fetch_add(1, Ordering::SeqCst);
        let outgoing = Mail::new(SENDER, name(Stage::First), packet.to_string());
        let send = async {
            let revision = match packet % 2 {
                0 => worker.client.messages().store(outgoing.with_id(format!("hop/{packet}")).message).await?.revision,
                _ => worker.client.mailboxes().commit_mail(vec![outgoing]).await?.revision,
            };
            Ok(Some(Reply::Done { revision }))
        };
        worker.record(&self.recorder, Call::Send { packet }, send).await;
    }

    async fn consume(&self, worker: &mut Worker, stage: Stage) {
        let max_messages = worker.rng.random_range(1..4);
        let wait = Duration::from_millis(worker.rng.random_range(0..100));
        let mut deliveries = Vec::new();
        let receive = async {
            deliveries = open(&worker.client, stage).receive(max_messages, wait).await?;
            Ok(Some(Reply::Received(deliveries.iter().map(|delivery| delivered(stage, delivery)).collect())))
        };
        worker.record(&self.recorder, Call::Receive(stage), receive).await;
        for delivery in deliveries {
            match worker.rng.random_range(0..12) {
                0 => {}
                1 => self.nack(worker, stage, &delivery).await,
                2 => {
                    tokio::time::sleep(CLAIM_TIME.mul_f64(worker.rng.random_range(0.8..2.0))).await;
                    self.ack(worker, stage, &delivery).await;
                }
                _ => self.ack(worker, stage, &delivery).await,
            }
        }
    }

    async fn ack(&self, worker: &Worker, stage: Stage, delivery: &Delivery) {
        let ack = async {
            let sent = match stage {
                Stage::First => delivery.forward(name(Stage::Last), delivery.message().content.clone()).await?,
                Stage::Last => delivery.ack().await?,
            };
            Ok(Some(Reply::Done { revision: sent.revision }))
        };
        worker.record(&self.recorder, Call::Ack(delivered(stage, delivery)), ack).await;
    }

    async fn nack(&self, worker: &mut Worker, stage: Stage, delivery: &Delivery) {
        let delay = CLAIM_TIME * worker.rng.random_range(0..2);
        let nack = async { Ok(Some(Reply::Done { revision: delivery.nack(delay).await?.revision })) };
        worker.record(&self.recorder, Call::Nack(delivered(stage, delivery)), nack).await;
    }
}

impl Workload for Mailboxes {
    fn name(&self) -> &'static str {
        "mailbox"
    }

    fn work(self: Arc<Self>, mut worker: Worker) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            while worker.next().await {
                match worker.rng.random_range(0..10) {
                    0..4 => self.send(&worker).await,
                    4..7 => self.consume(&mut worker, Stage::First).await,
                    _ => self.consume(&mut worker, Stage::Last).await,
                }
            }
        })
    }

    fn conclude(self: Arc<Self>, worker: Worker) -> BoxFuture<'static, Result<()>> {
        Box::pin(async move {
            while worker.record(&self.recorder, Call::List, list(&worker.client)).await.is_none() {}
            Ok(())
        })
    }

    fn verdict(&self) -> Verdict {
        mailbox::check(&self.recorder.history())
    }

    fn histories(&self) -> Vec<&dyn Recorded> {
        vec![&self.recorder]
    }
}
