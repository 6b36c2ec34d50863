//! Leases with keys attached. They are kept alive, abandoned or revoked, while all clients read their keys.

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use futures_util::future::BoxFuture;
use meshstore_api::{Error, Result};
use meshstore_client::{Change, PageRequest, ReadMode, Transaction};
use rand::RngExt;

use super::{Worker, Workload};
use crate::history::{
    Recorded, Recorder, Verdict,
    lease::{self, Call, KEYS, Reply},
};

/// Lifetimes, in milliseconds; the server allows none shorter than a second.
const TTL_MS: std::ops::Range<u64> = 1_000..2_500;
/// Clients use only this many of the newest leases.
const RECENT_LEASES: usize = 6;

#[derive(Default)]
pub(super) struct Leases {
    recorder: Recorder<Call, Reply>,
    granted: Mutex<Vec<u64>>,
}

fn prefix(lease: u64) -> String {
    format!("lease/{lease}/")
}

/// "Not found" is an expected reply: the lease may be gone.
fn reply_or_gone<T>(result: Result<T>, reply: Reply) -> Result<Option<Reply>> {
    match result {
        Ok(_) => Ok(Some(reply)),
        Err(Error::NotFound { .. }) => Ok(Some(Reply::Gone)),
        Err(error) => Err(error),
    }
}

impl Leases {
    async fn grant(&self, worker: &mut Worker) {
        let ttl_ms = worker.rng.random_range(TTL_MS);
        let client = worker.client.clone();
        let grant = async {
            let lease = client.leases().grant_only(Duration::from_millis(ttl_ms), None).await?;
            Ok(Some(Reply::Granted { lease, ttl_ms }))
        };
        let Some(Reply::Granted { lease, .. }) = worker.record(&self.recorder, Call::Grant, grant).await else {
            return;
        };
        let mut attach = Transaction::default();
        for key in 0..KEYS {
            let put = Change::PutState { key: format!("{}{key}", prefix(lease)), value: "1".into() };
            attach = attach.change(put.attached_to(lease));
        }
        let attach = async { reply_or_gone(client.commit(attach).await, Reply::Attached) };
        worker.record(&self.recorder, Call::Attach { lease }, attach).await;
        self.granted.lock().unwrap().push(lease);
    }

    fn random_lease(&self, worker: &mut Worker) -> Option<u64> {
        let granted = self.granted.lock().unwrap();
        let newest = &granted[granted.len().saturating_sub(RECENT_LEASES)..];
        (!newest.is_empty()).then(|| newest[worker.rng.random_range(0..newest.len())])
    }

    async fn renew(&self, worker: &Worker, lease: u64) -> Option<Reply> {
        let renew = async { reply_or_gone(worker.client.leases().keep_alive(lease).await, Reply::Kept) };
        worker.record(&self.recorder, Call::Keep { lease }, renew).await
    }

    async fn count_keys(&self, worker: &Worker, lease: u64) -> Option<Reply> {
        let state = worker.client.state().with_read(ReadMode::Linearizable);
        let count = async {
            let page = state.list(&prefix(lease), PageRequest::default()).await?;
            Ok(Some(Reply::KeyCount { keys: page.items.len() as u64 }))
        };
        worker.record(&self.recorder, Call::Look { lease }, count).await
    }

    async fn step(&self, worker: &mut Worker) {
        let Some(lease) = self.random_lease(worker) else { return self.grant(worker).await };
        match worker.rng.random_range(0..100) {
            0..12 => self.grant(worker).await,
            12..50 => drop(self.renew(worker, lease).await),
            50..55 => {
                let revoke = async { reply_or_gone(worker.client.leases().revoke(lease).await, Reply::Revoked) };
                worker.record(&self.recorder, Call::Revoke { lease }, revoke).await;
            }
            _ => drop(self.count_keys(worker, lease).await),
        }
    }
}

impl Workload for Leases {
    fn name(&self) -> &'static str {
        "lease"
    }

    fn work(self: Arc<Self>, mut worker: Worker) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            while worker.next().await {
                self.step(&mut worker).await;
            }
        })
    }

    /// Waits until the keys of every lease are gone, which must happen once the leases are not renewed for long enough.
    fn conclude(self: Arc<Self>, worker: Worker) -> BoxFuture<'static, Result<()>> {
        Box::pin(async move {
            let mut left = self.granted.lock().unwrap().clone();
            let mut wait = Duration::from_millis(TTL_MS.end);
            while !left.is_empty() {
                tokio::time::sleep(wait).await;
                wait *= 2;
                let mut remaining = Vec::new();
                for lease in left {
                    let seen = loop {
                        if let Some(seen) = self.count_keys(&worker, lease).await {
                            break seen;
                        }
                    };
                    if seen != (Reply::KeyCount { keys: 0 }) {
                        remaining.push(lease);
                    }
                }
                left = remaining;
            }
            Ok(())
        })
    }

    fn verdict(&self) -> Verdict {
        lease::check(&self.recorder.history())
    }

    fn histories(&self) -> Vec<&dyn Recorded> {
        vec![&self.recorder]
    }
}
