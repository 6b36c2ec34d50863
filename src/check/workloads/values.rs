//! Values in namespaces: reads, sets, creations, deletions, compare-and-set, writes of several keys at once, and namespaces that
//! are cleared or deleted while others write to them.
//!
//! Each key is checked as a register. An operation on all keys of a namespace is recorded as one operation on each key.

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};

use futures_util::future::BoxFuture;
use meshstore_api::{Error, Result};
use meshstore_client::{Client, Condition, Kv, Set, Value};
use rand::RngExt;

use super::{Worker, Workload};
use crate::history::{
    Outcome, Recorded, Recorder, Verdict,
    linearizable::{self, Action, Call, Reply},
};

/// Keys of a namespace.
const KEYS: u64 = 4;
/// Approximate number of operations on a namespace before another replaces it. More would make the checker's search too
/// large.
const OPERATIONS_PER_NAMESPACE: u64 = 400;

#[derive(Default)]
pub(super) struct Values {
    recorder: Recorder<Call, Reply>,
    started: AtomicU64,
    written: AtomicU64,
}

fn namespace(client: &Client, number: u64) -> Kv {
    client.kv(format!("values-{number}"))
}

fn name(key: u64) -> String {
    format!("key/{}", key % KEYS)
}

fn set(key: u64, to: u64) -> Set {
    Set::new(name(key), Value::Json(to.to_string())).attributes(format!("{{\"by\":{to}}}"))
}

/// The value of a key, and a condition that holds as long as it stays unchanged. Checks that value and attributes come from one
/// write.
async fn read(kv: &Kv, key: u64) -> Result<(linearizable::Value, Condition)> {
    match kv.get(&name(key)).await {
        Ok(entry) => {
            let value: u64 = entry.value.parse()?;
            let attributes = entry.metadata.attributes;
            assert_eq!(attributes, Some(format!("{{\"by\":{value}}}")), "a value and its attributes are of one write");
            Ok((Some(value), Condition::ModRevision(entry.metadata.mod_revision)))
        }
        Err(Error::NotFound { .. }) => Ok((None, Condition::Missing)),
        Err(error) => Err(error),
    }
}

/// A conditional write; a failed condition is an expected reply.
fn swapped<T>(result: Result<T>) -> Result<Option<Reply>> {
    match result {
        Ok(_) => Ok(Some(Reply::Swapped(true))),
        Err(Error::ConditionFailed(_) | Error::AlreadyExists { .. }) => Ok(Some(Reply::Swapped(false))),
        Err(error) => Err(error),
    }
}

/// Deleting from a namespace that does not exist counts as a deletion.
fn deleted<T>(result: Result<T>) -> Result<Option<Reply>> {
    match result {
        Ok(_) | Err(Error::NotFound { .. }) => Ok(Some(Reply::Written)),
        Err(error) => Err(error),
    }
}

impl Values {
    async fn step(&self, worker: &mut Worker) {
        let number = self.started.fetch_add(1, Ordering::SeqCst) / OPERATIONS_PER_NAMESPACE;
        let key = number * KEYS + worker.rng.random_range(0..KEYS);
        let kv = namespace(&worker.client, number);
        let to = self.written.fetch_add(1, Ordering::SeqCst) + 1;
        let call = |action| Call { key, action };
        match worker.rng.random_range(0..100) {
            0..40 => drop(self.read(worker, key).await),
            40..60 => {
                let write = async { kv.set(set(key, to)).await.map(|_| Some(Reply::Written)) };
                worker.record(&self.recorder, call(Action::Write(Some(to))), write).await;
            }
            60..65 => {
                let create = async { swapped(kv.set(set(key, to).create()).await) };
                worker.record(&self.recorder, call(Action::Swap { from: None, to: Some(to) }), create).await;
            }
            65..72 => {
                let delete = async { deleted(kv.delete(&name(key)).await) };
                worker.record(&self.recorder, call(Action::Write(None)), delete).await;
            }
            72..87 => {
                let Ok((from, condition)) = read(&kv, key).await else { return };
                let swap = async { swapped(kv.set(set(key, to).only_if(condition)).await) };
                worker.record(&self.recorder, call(Action::Swap { from, to: Some(to) }), swap).await;
            }
            87..95 => {
                let sets = (0..KEYS).map(|key| set(key, to)).collect();
                self.record_all(worker, number, Some(to), async { kv.set_many(sets).await.map(drop) }).await;
            }
            95..98 => self.record_all(worker, number, None, async { kv.clear().await.map(drop) }).await,
            _ => {
                let namespaces = worker.client.namespaces();
                let name = format!("values-{number}");
                let drop = async { deleted(namespaces.delete(&name, true).await).map(drop) };
                self.record_all(worker, number, None, drop).await;
            }
        }
    }

    /// Records an operation on all keys of a namespace as one operation on each.
    async fn record_all(
        &self,
        worker: &Worker,
        namespace: u64,
        to: linearizable::Value,
        result: impl Future<Output = Result<()>>,
    ) {
        let now = worker.stage.now_ns;
        let calls = (0..KEYS).map(|key| Call { key: namespace * KEYS + key, action: Action::Write(to) });
        let numbers: Vec<_> = calls.map(|call| self.recorder.invoke(worker.process, call, now())).collect();
        let outcome = match result.await {
            Ok(()) => Outcome::Ok(Reply::Written),
            Err(error) if error.may_have_applied() => Outcome::Unknown,
            Err(_) => Outcome::Failed,
        };
        for number in numbers {
            self.recorder.complete(number, outcome.clone(), now());
        }
    }

    async fn read(&self, worker: &Worker, key: u64) -> Option<Reply> {
        let kv = namespace(&worker.client, key / KEYS);
        let read = async { read(&kv, key).await.map(|(value, _)| Some(Reply::Read(value))) };
        worker.record(&self.recorder, Call { key, action: Action::Read }, read).await
    }
}

impl Workload for Values {
    fn name(&self) -> &'static str {
        "values"
    }

    fn work(self: Arc<Self>, mut worker: Worker) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            while worker.next().await {
                self.step(&mut worker).await;
            }
        })
    }

    fn conclude(self: Arc<Self>, worker: Worker) -> BoxFuture<'static, Result<()>> {
        Box::pin(async move {
            let namespaces = self.started.load(Ordering::SeqCst).div_ceil(OPERATIONS_PER_NAMESPACE);
            for key in 0..namespaces * KEYS {
                while self.read(&worker, key).await.is_none() {}
            }
            Ok(())
        })
    }

    fn verdict(&self) -> Verdict {
        linearizable::check(&self.recorder.history())
    }

    fn histories(&self) -> Vec<&dyn Recorded> {
        vec![&self.recorder]
    }
}
