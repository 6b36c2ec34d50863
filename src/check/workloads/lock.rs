//! Locks with fencing tokens. Clients hold a lock for a while and write with its token, also after they have lost it.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use futures_util::future::BoxFuture;
use meshstore_api::{Error, Result};
use meshstore_client::{Client, Fence, ReadMode};
use rand::RngExt;

use super::{Worker, Workload};
use crate::history::{
    Recorded, Recorder, Verdict,
    lock::{self, Call, Reply},
};

const LOCKS: u64 = 2;
/// Lifetime of the holders' leases; the server allows none shorter than a second.
const TTL: Duration = Duration::from_secs(1);
/// How long a client waits for a lock.
const ACQUIRE_TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Default)]
pub(super) struct Locks {
    recorder: Recorder<Call, Reply>,
    numbers: AtomicU64,
}

fn name(lock: u64) -> String {
    format!("lock/{lock}")
}

async fn write(client: &Client, lock: u64, token: u64, number: u64) -> Result<Option<Reply>> {
    let fence = Fence { lock: name(lock), token };
    match client.with_fence(fence).state().put(&name(lock), format!("{token} {number}")).await {
        Ok(written) => Ok(Some(Reply::Written { revision: written.revision })),
        Err(Error::Fenced { newest, .. }) => Ok(Some(Reply::Fenced { newest })),
        Err(error) => Err(error),
    }
}

async fn read(client: &Client, lock: u64) -> Result<Option<Reply>> {
    match client.state().with_read(ReadMode::Linearizable).get(&name(lock)).await {
        Ok(stored) => {
            let text = std::str::from_utf8(&stored.value).expect("it was written as text");
            let (token, number) = text.split_once(' ').expect("two numbers were written");
            let token = token.parse().expect("a number");
            let number = number.parse().expect("a number");
            Ok(Some(Reply::Found { token, number, revision: stored.mod_revision }))
        }
        Err(Error::NotFound { .. }) => Ok(Some(Reply::Nothing)),
        Err(error) => Err(error),
    }
}

impl Locks {
    async fn read(&self, worker: &Worker, lock: u64) -> Option<Reply> {
        worker.record(&self.recorder, Call::Read { lock }, read(&worker.client, lock)).await
    }

    async fn write(&self, worker: &Worker, lock: u64, token: u64) -> Option<Reply> {
        let number = self.numbers.fetch_add(1, Ordering::SeqCst);
        let call = Call::Write { lock, token, number };
        worker.record(&self.recorder, call, write(&worker.client, lock, token, number)).await
    }

    /// Acquires a lock and writes under its token. Some writes come after the lock is lost; the store must refuse those.
    async fn hold(&self, worker: &mut Worker, lock: u64) {
        let client = worker.client.clone();
        let mut held = None;
        let acquire = async {
            let guard = client.lock(name(lock)).with_ttl(TTL).acquire(ACQUIRE_TIMEOUT).await?;
            let token = guard.token();
            held = Some(guard);
            Ok(Some(Reply::Acquired { token }))
        };
        let acquired = worker.record(&self.recorder, Call::Acquire { lock }, acquire).await;
        let Some(Reply::Acquired { token }) = acquired else { return };
        // One in three releases the lock and continues writing, like a client that has not noticed that it lost its lock.
        if worker.rng.random_range(0..3) == 0 {
            drop(held.take());
        }
        for _ in 0..worker.rng.random_range(1..6) {
            self.write(worker, lock, token).await;
            if !worker.next().await {
                break;
            }
            if held.is_none() {
                tokio::time::sleep(TTL.mul_f64(worker.rng.random_range(0.0..0.7))).await;
            }
        }
        if let Some(held) = held {
            // If no node responds, the lease expires.
            let _ = held.release().await;
            // A late write, like that of a client that has not noticed that it lost its lock.
            self.write(worker, lock, token).await;
        }
    }
}

impl Workload for Locks {
    fn name(&self) -> &'static str {
        "lock"
    }

    fn work(self: Arc<Self>, mut worker: Worker) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            while worker.next().await {
                let lock = worker.rng.random_range(0..LOCKS);
                if worker.rng.random_bool(0.3) {
                    self.read(&worker, lock).await;
                } else {
                    self.hold(&mut worker, lock).await;
                }
            }
        })
    }

    fn conclude(self: Arc<Self>, worker: Worker) -> BoxFuture<'static, Result<()>> {
        Box::pin(async move {
            for lock in 0..LOCKS {
                while self.read(&worker, lock).await.is_none() {}
            }
            Ok(())
        })
    }

    fn verdict(&self) -> Verdict {
        lock::check(&self.recorder.history())
    }

    fn histories(&self) -> Vec<&dyn Recorded> {
        vec![&self.recorder]
    }
}
