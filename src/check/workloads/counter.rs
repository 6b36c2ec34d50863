//! A counter: additions by compare-and-set, and reads.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use meshstore_api::{Error, Result};
use meshstore_client::{Client, Condition, RecordId, Transaction};
use rand::RngExt;

use super::{Worker, Workload, number};
use crate::history::{
    Recorded, Recorder, Verdict,
    counter::{self, Call, Reply},
};

const NAME: &str = "counter";

#[derive(Default)]
pub(super) struct Counter {
    recorder: Recorder<Call, Reply>,
}

async fn read(client: &Client) -> Result<(u64, Condition)> {
    match client.state().get(NAME).await {
        Ok(stored) => Ok((number(&stored.value), Condition::Version(stored.version))),
        Err(Error::NotFound { .. }) => Ok((0, Condition::Missing)),
        Err(error) => Err(error),
    }
}

async fn add(client: &Client, amount: u64) -> Result<Option<Reply>> {
    let (value, condition) = read(client).await?;
    let sum = value + amount;
    let add = Transaction::default().require(RecordId::State(NAME.into()), condition).put_state(NAME, sum.to_string());
    Ok(client.commit(add).await?.succeeded.then_some(Reply::Added(Some(sum))))
}

impl Counter {
    async fn read(&self, worker: &Worker) -> Option<Reply> {
        let read = async { read(&worker.client).await.map(|(value, _)| Some(Reply::Read(value))) };
        worker.record(&self.recorder, Call::Read, read).await
    }
}

impl Workload for Counter {
    fn name(&self) -> &'static str {
        "counter"
    }

    fn work(self: Arc<Self>, mut worker: Worker) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            while worker.next().await {
                if worker.rng.random_bool(0.2) {
                    self.read(&worker).await;
                    continue;
                }
                let client = worker.client.clone();
                let amount = worker.rng.random_range(1..5);
                worker.record(&self.recorder, Call::Add(amount), add(&client, amount)).await;
            }
        })
    }

    fn conclude(self: Arc<Self>, worker: Worker) -> BoxFuture<'static, Result<()>> {
        Box::pin(async move {
            while self.read(&worker).await.is_none() {}
            Ok(())
        })
    }

    fn verdict(&self) -> Verdict {
        counter::check(&self.recorder.history())
    }

    fn histories(&self) -> Vec<&dyn Recorded> {
        vec![&self.recorder]
    }
}
