//! Reads in all consistency modes, sent to each node in turn without a pause. No read may be staler than its mode
//! allows.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use futures_util::future::BoxFuture;
use meshstore_api::Result;
use meshstore_client::{Client, PageRequest, ReadMode};
use rand::RngExt;

use super::{Worker, Workload};
use crate::history::{
    Recorded, Recorder, Verdict,
    freshness::{self, Call, Reply},
};

#[derive(Default)]
pub(super) struct Freshness {
    recorder: Recorder<Call, Reply>,
    acknowledged: AtomicU64,
}

fn mode(call: &Call) -> ReadMode {
    match call {
        Call::Write | Call::Linearizable => ReadMode::Linearizable,
        Call::AtLeast(revision) => ReadMode::AtLeast(*revision),
        Call::Stale { max_age_ms } => ReadMode::Stale(Duration::from_millis(*max_age_ms)),
    }
}

impl Freshness {
    async fn write(&self, worker: &Worker) {
        let state = worker.client.state();
        let write = async {
            let written = state.put(&format!("freshness/{}", worker.process), "x").await?;
            self.acknowledged.fetch_max(written.revision, Ordering::SeqCst);
            Ok(Some(Reply { revision: written.revision }))
        };
        worker.record(&self.recorder, Call::Write, write).await;
    }

    /// Reads at each node, until one does not respond.
    async fn read_at_each_node(&self, worker: &mut Worker) {
        for client in worker.pinned_clients() {
            let call = match worker.rng.random_range(0..4) {
                0 => Call::AtLeast(self.acknowledged.load(Ordering::SeqCst)),
                1 => Call::Stale { max_age_ms: worker.rng.random_range(10..2_000) },
                _ => Call::Linearizable,
            };
            if self.read(worker, client, call).await.is_none() {
                return;
            }
        }
    }

    async fn read(&self, worker: &Worker, client: Client, call: Call) -> Option<Reply> {
        let state = client.with_read(mode(&call)).state();
        let read = async {
            let page = state.list("freshness/", PageRequest { limit: 1, ..PageRequest::default() }).await?;
            Ok(Some(Reply { revision: page.revision }))
        };
        worker.record(&self.recorder, call, read).await
    }
}

impl Workload for Freshness {
    fn name(&self) -> &'static str {
        "freshness"
    }

    fn work(self: Arc<Self>, mut worker: Worker) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            while worker.next().await {
                if worker.rng.random_bool(0.4) {
                    self.write(&worker).await;
                } else {
                    self.read_at_each_node(&mut worker).await;
                }
            }
        })
    }

    fn conclude(self: Arc<Self>, worker: Worker) -> BoxFuture<'static, Result<()>> {
        Box::pin(async move {
            while self.read(&worker, worker.client.clone(), Call::Linearizable).await.is_none() {}
            Ok(())
        })
    }

    fn verdict(&self) -> Verdict {
        freshness::check(&self.recorder.history())
    }

    fn histories(&self) -> Vec<&dyn Recorded> {
        vec![&self.recorder]
    }
}
