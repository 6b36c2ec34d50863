//! A set: each element is added once, and every read shows all elements at one revision.

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};

use futures_util::future::BoxFuture;
use meshstore_api::Result;
use rand::RngExt;

use super::{Worker, Workload, number};
use crate::history::{
    Recorded, Recorder, Verdict,
    set::{self, Call, Reply},
};

#[derive(Default)]
pub(super) struct Set {
    recorder: Recorder<Call, Reply>,
    next: AtomicU64,
}

impl Set {
    async fn add(&self, worker: &Worker) {
        let element = self.next.fetch_add(1, Ordering::SeqCst);
        let state = worker.client.state();
        let add =
            async { state.put(&format!("set/{element:08}"), element.to_string()).await.map(|_| Some(Reply::Added)) };
        worker.record(&self.recorder, Call::Add(element), add).await;
    }

    async fn read(&self, worker: &Worker) -> Option<Reply> {
        let state = worker.client.state();
        let read = async {
            let all = state.list_all("set/").await?;
            Ok(Some(Reply::Read(all.iter().map(|(_, stored)| number(&stored.value)).collect())))
        };
        worker.record(&self.recorder, Call::Read, read).await
    }
}

impl Workload for Set {
    fn name(&self) -> &'static str {
        "set"
    }

    fn work(self: Arc<Self>, mut worker: Worker) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            while worker.next().await {
                match worker.rng.random_bool(0.9) {
                    true => self.add(&worker).await,
                    false => drop(self.read(&worker).await),
                }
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
        set::check(&self.recorder.history())
    }

    fn histories(&self) -> Vec<&dyn Recorded> {
        vec![&self.recorder]
    }
}
