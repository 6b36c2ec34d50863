//! The load of a soak: overwrites and reads of large values, messages, documents, and a watch. The live data stays the same size.
//! Every call must succeed, and every read must return the last write.

use std::{
    cell::Cell,
    time::{Duration, Instant},
};

use futures_util::{StreamExt as _, TryStreamExt as _, future::try_join_all, stream};
use meshstore::{
    Client, Result,
    client::{Declaration, IndexSpec, Keys, Set, Target, Value},
};
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};
use serde_json::json;
use tokio::time::{Interval, MissedTickBehavior};

const NAME: &str = "soak";
const LIVE_BYTES: usize = 768 << 20;
const VALUE_BYTES: usize = 32 << 10;
const KEYS: usize = LIVE_BYTES / VALUE_BYTES;
/// Number of writers. Each has its own keys.
const WRITERS: usize = 8;
/// The time between the rounds of each client. The writers together overwrite 1.25 MiB per second.
const ROUND: Duration = Duration::from_millis(200);
const DOCUMENTS: u64 = 1_000;
/// Larger than the window of any compressor that a node uses.
const NOISE_BYTES: usize = 16 << 20;

pub struct MixedLoad {
    client: Client,
    /// Random bytes from which the values are sliced.
    noise: Vec<u8>,
    /// For each key, where its value begins in the noise; `None` while it is being written.
    offsets: Vec<Cell<Option<usize>>>,
    written_bytes: Cell<u64>,
    last_write: Cell<Instant>,
}

impl MixedLoad {
    pub fn new(client: Client) -> Self {
        let mut noise = vec![0; NOISE_BYTES + VALUE_BYTES];
        StdRng::seed_from_u64(0).fill(&mut noise[..]);
        let offsets = vec![Cell::new(None); KEYS];
        Self { client, noise, offsets, written_bytes: Cell::new(0), last_write: Cell::new(Instant::now()) }
    }

    pub fn written_bytes(&self) -> u64 {
        self.written_bytes.get()
    }

    /// The time since a value was last acknowledged.
    pub fn write_pause(&self) -> Duration {
        self.last_write.get().elapsed()
    }

    /// Writes every key once, as fast as possible.
    pub async fn fill(&self) -> Result<()> {
        let write = |key| self.write(key, key * VALUE_BYTES % NOISE_BYTES);
        stream::iter(0..KEYS).map(Ok).try_for_each_concurrent(4 * WRITERS, write).await
    }

    /// Runs until a call fails.
    pub async fn run(&self) -> Result<()> {
        let writers = try_join_all((0..WRITERS).map(|writer| self.overwrite(writer)));
        tokio::try_join!(writers, self.pass_messages(), self.update_documents(), self.watch()).map(drop)
    }

    /// Reads every key.
    pub async fn verify(&self) -> Result<()> {
        stream::iter(0..KEYS).map(Ok).try_for_each_concurrent(4 * WRITERS, |key| self.read(key)).await
    }

    async fn overwrite(&self, writer: usize) -> Result<()> {
        let own_keys = writer * KEYS / WRITERS..(writer + 1) * KEYS / WRITERS;
        let mut rng = StdRng::seed_from_u64(writer as u64);
        let mut rounds = rounds();
        loop {
            rounds.tick().await;
            self.write(rng.random_range(own_keys.clone()), rng.random_range(0..NOISE_BYTES)).await?;
            self.read(rng.random_range(own_keys.clone())).await?;
        }
    }

    async fn write(&self, key: usize, offset: usize) -> Result<()> {
        let name = format!("{NAME}/{key}");
        let value = self.noise[offset..][..VALUE_BYTES].to_vec();
        self.offsets[key].set(None);
        if is_in_state(key) {
            self.client.state().put(&name, value).await?;
        } else {
            self.client.kv(NAME).set(Set::new(name, Value::Bytes(value.into()))).await?;
        }
        self.offsets[key].set(Some(offset));
        self.written_bytes.update(|bytes| bytes + VALUE_BYTES as u64);
        self.last_write.set(Instant::now());
        Ok(())
    }

    async fn read(&self, key: usize) -> Result<()> {
        let Some(offset) = self.offsets[key].get() else { return Ok(()) };
        let name = format!("{NAME}/{key}");
        let value = if is_in_state(key) {
            Value::Bytes(self.client.state().get(&name).await?.value)
        } else {
            self.client.kv(NAME).get(&name).await?.value
        };
        let is_right = matches!(value, Value::Bytes(bytes) if bytes == self.noise[offset..][..VALUE_BYTES]);
        assert!(is_right, "{name} does not have the value that was written last");
        Ok(())
    }

    async fn pass_messages(&self) -> Result<()> {
        // Longer than any call, so that no claim expires during a failover.
        let mailbox = self.client.mailbox(NAME).with_claim_time(Duration::from_mins(2));
        let mut rounds = rounds();
        loop {
            rounds.tick().await;
            let id = mailbox.send(NAME, self.noise[..256].to_vec()).await?;
            let delivery = mailbox.next().await?;
            assert_eq!(delivery.message().id, id);
            delivery.ack().await?;
        }
    }

    async fn update_documents(&self) -> Result<()> {
        let documents = self.client.broker(NAME).collection(NAME);
        documents.declare(Declaration::new().index(IndexSpec::ascending("round"))).await?;
        let mut rounds = rounds();
        let mut round = 0;
        loop {
            rounds.tick().await;
            round += 1;
            let fields = json!({"round": round});
            documents.upsert(&json!({"_id": (round % DOCUMENTS).to_string()}), &fields).await?;
            assert_eq!(documents.count(&fields).await?, 1);
        }
    }

    async fn watch(&self) -> Result<()> {
        let mut watch = self.client.watch(Target::State(Keys::Prefix(format!("{NAME}/10")))).start().await?;
        loop {
            watch.next().await?;
        }
    }
}

/// A quarter of the values are state, which is also kept in the index. The others are in a namespace.
fn is_in_state(key: usize) -> bool {
    key.is_multiple_of(4)
}

fn rounds() -> Interval {
    let mut rounds = tokio::time::interval(ROUND);
    rounds.set_missed_tick_behavior(MissedTickBehavior::Delay);
    rounds
}
