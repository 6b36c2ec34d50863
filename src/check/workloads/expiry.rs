//! Sessions whose keep-alives are sent in time, late, or not at all.

use std::{sync::Arc, time::Duration};

use futures_util::future::BoxFuture;
use meshstore_api::{
    Error, Result,
    proto::v1::{KeepSessionRequest, OpenSessionRequest, session_client::SessionClient},
};
use rand::RngExt;

use super::{
    Worker, Workload,
    wire::{attempt_result, request},
};
use crate::history::{
    Recorded, Recorder, Verdict,
    expiry::{self, Call, Reply},
};

/// Lifetimes of sessions, in milliseconds; the server allows none shorter than a second.
const TTL_MS: std::ops::Range<u64> = 1_000..2_500;

#[derive(Default)]
pub(super) struct Expiry {
    recorder: Recorder<Call, Reply>,
}

impl Expiry {
    fn client(worker: &mut Worker) -> SessionClient<tonic::transport::Channel> {
        SessionClient::new((worker.stage.channel)(&worker.random_endpoint()))
    }

    async fn open(&self, worker: &mut Worker) -> Option<Reply> {
        let ttl_ms = worker.rng.random_range(TTL_MS);
        let mut client = Self::client(worker);
        let open = async {
            let opened = attempt_result(client.open_session(request(OpenSessionRequest { ttl_ms }))).await?;
            Ok(Some(Reply::Opened { session: opened.session, ttl_ms: opened.ttl_ms }))
        };
        worker.record(&self.recorder, Call::Open, open).await
    }

    async fn keep_alive(&self, worker: &mut Worker, session: u64) -> Option<Reply> {
        let mut client = Self::client(worker);
        let keep_alive = async {
            match attempt_result(client.keep_session(request(KeepSessionRequest { session }))).await {
                Ok(_) => Ok(Some(Reply::Kept)),
                Err(Error::SessionExpired { .. }) => Ok(Some(Reply::Expired)),
                Err(error) => Err(error),
            }
        };
        worker.record(&self.recorder, Call::Keep { session }, keep_alive).await
    }
}

impl Workload for Expiry {
    fn name(&self) -> &'static str {
        "expiry"
    }

    fn work(self: Arc<Self>, mut worker: Worker) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            while worker.next().await {
                let Some(Reply::Opened { session, ttl_ms }) = self.open(&mut worker).await else { continue };
                while worker.next().await {
                    // Usually in time, sometimes a little too late.
                    let wait_ms = worker.rng.random_range(0..ttl_ms * 5 / 4);
                    tokio::time::sleep(Duration::from_millis(wait_ms)).await;
                    if self.keep_alive(&mut worker, session).await == Some(Reply::Expired) {
                        break;
                    }
                }
            }
        })
    }

    /// Waits until every session has expired, which must happen once its keep-alives stop for long enough.
    fn conclude(self: Arc<Self>, mut worker: Worker) -> BoxFuture<'static, Result<()>> {
        Box::pin(async move {
            let opened = self.recorder.history().into_iter().filter_map(|operation| match operation.reply() {
                Some(Reply::Opened { session, .. }) => Some(*session),
                _ => None,
            });
            let mut alive: Vec<u64> = opened.collect();
            let mut wait = Duration::from_millis(TTL_MS.end);
            while !alive.is_empty() {
                tokio::time::sleep(wait).await;
                wait *= 2;
                let mut left = Vec::new();
                for session in alive {
                    let result = loop {
                        if let Some(result) = self.keep_alive(&mut worker, session).await {
                            break result;
                        }
                    };
                    if result != Reply::Expired {
                        left.push(session);
                    }
                }
                alive = left;
            }
            Ok(())
        })
    }

    fn verdict(&self) -> Verdict {
        expiry::check(&self.recorder.history())
    }

    fn histories(&self) -> Vec<&dyn Recorded> {
        vec![&self.recorder]
    }
}
