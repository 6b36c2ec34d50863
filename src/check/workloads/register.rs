//! Registers: reads, writes, and compare-and-set of a few live keys. One workload uses our client, and one etcd's API.
//!
//! Every write has a unique value. So the revision of a key changes exactly when its value does, and a condition on the revision
//! acts as a compare-and-set of the value.

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};

use futures_util::{FutureExt as _, TryFutureExt as _, future::BoxFuture};
use meshstore_api::{Error, Result};
use meshstore_client::{Client, Condition, RecordId, Transaction};
use rand::RngExt;

use super::{Worker, Workload, etcd, number};
use crate::{
    export::{self, Export},
    history::{
        Recorded, Recorder, Verdict,
        linearizable::{self, Action, Call, Reply, Value},
    },
};

/// Keys in use at a time.
const LIVE_KEYS: u64 = 5;
/// Approximate number of operations on a key before another key replaces it. More would make the checker's search too
/// large.
const OPERATIONS_PER_KEY: u64 = 200;

#[derive(Default)]
pub(super) struct Register {
    through_etcd: bool,
    recorder: Recorder<Call, Reply>,
    started: AtomicU64,
    written: AtomicU64,
}

fn name(key: u64) -> String {
    format!("register/{key}")
}

fn random_channel(worker: &mut Worker) -> tonic::transport::Channel {
    (worker.stage.channel)(&worker.random_endpoint())
}

async fn read(client: &Client, key: u64) -> Result<(Value, Condition)> {
    match client.state().get(&name(key)).await {
        Ok(stored) => Ok((Some(number(&stored.value)), Condition::ModRevision(stored.mod_revision))),
        Err(Error::NotFound { .. }) => Ok((None, Condition::Missing)),
        Err(error) => Err(error),
    }
}

impl Register {
    pub(super) fn through_etcd() -> Self {
        Self { through_etcd: true, ..Self::default() }
    }

    async fn step(&self, worker: &mut Worker) {
        let first_live_key = self.started.fetch_add(1, Ordering::SeqCst) / (LIVE_KEYS * OPERATIONS_PER_KEY) * LIVE_KEYS;
        let key = first_live_key + worker.rng.random_range(0..LIVE_KEYS);
        let client = worker.client.clone();
        let to = self.written.fetch_add(1, Ordering::SeqCst) + 1;
        match worker.rng.random_range(0..10) {
            0..2 => drop(self.read(worker, &client, key).await),
            2..4 => self.read_at_each_node(worker, key).await,
            choice @ 4..8 if self.through_etcd => {
                let to = (choice < 7).then_some(to);
                let write = etcd::write(random_channel(worker), name(key), to).map_ok(|()| Some(Reply::Written));
                worker.record(&self.recorder, Call { key, action: Action::Write(to) }, write).await;
            }
            _ if self.through_etcd => {
                let Ok(from) = etcd::read(random_channel(worker), name(key)).await else { return };
                let swap = etcd::swap(random_channel(worker), name(key), from, to)
                    .map_ok(|swapped| Some(Reply::Swapped(swapped)));
                worker.record(&self.recorder, Call { key, action: Action::Swap { from, to: Some(to) } }, swap).await;
            }
            4..7 => {
                let write =
                    async { client.state().put(&name(key), to.to_string()).await.map(|_| Some(Reply::Written)) };
                let call = Call { key, action: Action::Write(Some(to)) };
                worker.record(&self.recorder, call, write).await;
            }
            7 => {
                let delete = Transaction::default().delete(RecordId::State(name(key)));
                let write = async { client.commit(delete).await.map(|_| Some(Reply::Written)) };
                worker.record(&self.recorder, Call { key, action: Action::Write(None) }, write).await;
            }
            _ => {
                let Ok((from, condition)) = read(&client, key).await else { return };
                let swap = Transaction::default()
                    .require(RecordId::State(name(key)), condition)
                    .put_state(name(key), to.to_string());
                let swap = async { client.commit(swap).await.map(|swapped| Some(Reply::Swapped(swapped.succeeded))) };
                let call = Call { key, action: Action::Swap { from, to: Some(to) } };
                worker.record(&self.recorder, call, swap).await;
            }
        }
    }

    /// Reads once per node, without a pause, until one does not respond.
    async fn read_at_each_node(&self, worker: &mut Worker, key: u64) {
        for client in worker.pinned_clients() {
            if self.read(worker, &client, key).await.is_none() {
                return;
            }
        }
    }

    /// Reads a key. Through etcd's API each read goes to a random node, and `client` is not used.
    async fn read(&self, worker: &mut Worker, client: &Client, key: u64) -> Option<Reply> {
        let read = match self.through_etcd {
            true => etcd::read(random_channel(worker), name(key)).left_future(),
            false => read(client, key).map_ok(|(value, _)| value).right_future(),
        };
        worker
            .record(&self.recorder, Call { key, action: Action::Read }, read.map_ok(|value| Some(Reply::Read(value))))
            .await
    }
}

impl Workload for Register {
    fn name(&self) -> &'static str {
        if self.through_etcd { "etcd" } else { "register" }
    }

    fn work(self: Arc<Self>, mut worker: Worker) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            while worker.next().await {
                self.step(&mut worker).await;
            }
        })
    }

    fn conclude(self: Arc<Self>, mut worker: Worker) -> BoxFuture<'static, Result<()>> {
        Box::pin(async move {
            let keys = self.started.load(Ordering::SeqCst) / (LIVE_KEYS * OPERATIONS_PER_KEY) * LIVE_KEYS + LIVE_KEYS;
            let client = worker.client.clone();
            for key in 0..keys {
                while self.read(&mut worker, &client, key).await.is_none() {
                    // A call to a removed node fails immediately, and simulated time advances only while a task waits.
                    tokio::time::sleep(std::time::Duration::from_millis(10)).await;
                }
            }
            Ok(())
        })
    }

    fn verdict(&self) -> Verdict {
        linearizable::check(&self.recorder.history())
    }

    fn exports(&self) -> Vec<Export> {
        let history = self.recorder.history();
        let mut files = export::knossos(self.name(), &history);
        files.push(export::porcupine(self.name(), &history));
        files
    }

    fn histories(&self) -> Vec<&dyn Recorded> {
        vec![&self.recorder]
    }
}
