//! Sessions at the protocol level: each write is attempted several times under one sequence number, at several nodes
//! concurrently, and again later.

use std::sync::Arc;

use futures_util::future::{BoxFuture, join_all};
use meshstore_api::{
    Error, Result,
    proto::v1::{
        Attempt, GetStateRequest, OpenSessionRequest, PutStateRequest, mesh_client::MeshClient,
        session_client::SessionClient,
    },
};
use rand::RngExt;

use super::{
    Worker, Workload,
    wire::{attempt_result, request},
};
use crate::history::{
    Recorded, Recorder, Verdict,
    session::{self, Call, Reply},
};

#[derive(Default)]
pub(super) struct Sessions {
    recorder: Recorder<Call, Reply>,
}

impl Sessions {
    async fn open(&self, worker: &mut Worker) -> Option<u64> {
        let mut client = SessionClient::new((worker.stage.channel)(&worker.random_endpoint()));
        let open = request(OpenSessionRequest { ttl_ms: 86_400_000 });
        attempt_result(client.open_session(open)).await.ok().map(|opened| opened.session)
    }

    async fn attempt(&self, worker: &Worker, endpoint: &str, session: u64, sequence: u64, answered_below: u64) -> bool {
        let mut client = MeshClient::new((worker.stage.channel)(endpoint));
        let attempt = Some(Attempt { session, sequence, answered_below, attempt: 1 });
        let key = format!("session/{session}");
        let value = sequence.to_string().into();
        let put = PutStateRequest { attempt, key, value, lease: 0 };
        let write = async {
            attempt_result(client.put_state(request(put)))
                .await
                .map(|written| Some(Reply::Written { revision: written.revision }))
        };
        worker.record(&self.recorder, Call::Attempt { session, sequence }, write).await.is_some()
    }

    /// Makes the writes of one session, repeating each until at least one attempt succeeds.
    async fn session(&self, worker: &mut Worker, session: u64) {
        for sequence in 1..=worker.rng.random_range(1..30u64) {
            // Keeps the results of the last few writes on the server, so that late attempts find them.
            let answered_below = sequence.saturating_sub(4).max(1);
            loop {
                if !worker.next().await {
                    return;
                }
                let endpoints = worker.stage.endpoints.clone();
                let chosen: Vec<_> = endpoints.iter().filter(|_| worker.rng.random_bool(0.6)).collect();
                let shared_worker = &*worker;
                let attempts = chosen
                    .iter()
                    .map(|endpoint| self.attempt(shared_worker, endpoint, session, sequence, answered_below));
                if join_all(attempts).await.contains(&true) {
                    break;
                }
            }
            if sequence > 2 && worker.rng.random_bool(0.2) {
                let late = sequence - worker.rng.random_range(0..3);
                let endpoint = worker.random_endpoint();
                self.attempt(worker, &endpoint, session, late, answered_below).await;
            }
        }
        self.read(worker, session).await;
    }

    async fn read(&self, worker: &mut Worker, session: u64) -> Option<Reply> {
        let mut client = MeshClient::new((worker.stage.channel)(&worker.random_endpoint()));
        let get = GetStateRequest { read: None, key: format!("session/{session}") };
        let read = async {
            match attempt_result(client.get_state(request(get))).await {
                Ok(found) => {
                    let version = found.version.unwrap_or_default();
                    Ok(Some(Reply::Read { version: version.version, revision: version.mod_revision }))
                }
                Err(Error::NotFound { .. }) => Ok(Some(Reply::Read { version: 0, revision: 0 })),
                Err(error) => Err(error),
            }
        };
        worker.record(&self.recorder, Call::Read { session }, read).await
    }
}

impl Workload for Sessions {
    fn name(&self) -> &'static str {
        "session"
    }

    fn work(self: Arc<Self>, mut worker: Worker) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            while worker.next().await {
                if let Some(session) = self.open(&mut worker).await {
                    self.session(&mut worker, session).await;
                }
            }
        })
    }

    fn conclude(self: Arc<Self>, mut worker: Worker) -> BoxFuture<'static, Result<()>> {
        Box::pin(async move {
            let history = self.recorder.history();
            let sessions: std::collections::BTreeSet<u64> = history
                .iter()
                .map(|operation| match operation.call {
                    Call::Attempt { session, .. } | Call::Read { session } => session,
                })
                .collect();
            for session in sessions {
                while self.read(&mut worker, session).await.is_none() {}
            }
            Ok(())
        })
    }

    fn verdict(&self) -> Verdict {
        session::check(&self.recorder.history())
    }

    fn histories(&self) -> Vec<&dyn Recorded> {
        vec![&self.recorder]
    }
}
