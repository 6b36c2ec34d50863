//! A table with a history. Clients record its states, and later reread them at each node, either by a read at the
//! recorded revision or by a watch from one recorded state to another. The oldest states are occasionally compacted.

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use futures_util::future::BoxFuture;
use meshstore_api::{Error, Result};
use meshstore_client::{Changed, Client, Event, HistoryLimits, HistoryTarget, Keys, PageRequest, Target, Watched};
use rand::RngExt;

use super::{Worker, Workload};
use crate::history::{
    Recorded, Recorder, Verdict,
    past::{self, Call, Reply, Values},
};

const PREFIX: &str = "past/";
const KEYS: u64 = 12;
/// The maximum number of recorded states that one watch spans.
const WATCHED_STATES: usize = 20;
const PROGRESS_INTERVAL: Duration = Duration::from_millis(50);
/// A timeout is needed because a watch on a node that is down never ends by itself.
const WATCH_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Clone)]
struct State {
    revision: u64,
    values: Values,
}

#[derive(Default)]
pub(super) struct Past {
    recorder: Recorder<Call, Reply>,
    recorded_states: Mutex<Vec<State>>,
}

async fn read(client: Client) -> Result<Option<Reply>> {
    let page = match client.routes().list(PREFIX, PageRequest::default()).await {
        Err(Error::ViewTooOld { .. }) => return Ok(Some(Reply::TooOld)),
        page => page?,
    };
    let values = page.items.into_iter().map(|(key, stored)| (key, stored.value.raw().to_owned())).collect();
    Ok(Some(Reply::State { revision: page.revision, values }))
}

/// Applies the events of a watch to `from`, and returns the state at revision `until`.
async fn replay(client: Client, from: State, until: u64) -> Result<Reply> {
    let target = Target::Routes(Keys::Prefix(PREFIX.into()));
    let mut watch = client.watch(target).after(from.revision).progress(PROGRESS_INTERVAL).start().await?;
    let mut values = from.values;
    loop {
        match watch.next().await? {
            Event::Changes { revision, changes, .. } if revision <= until => {
                for change in changes {
                    let Watched::Route(Changed { key, now, before }) = change else { panic!("{change:?}") };
                    if values.remove(&key) != before.map(|stored| stored.value) {
                        return Ok(Reply::Gap { revision });
                    }
                    values.extend(now.map(|stored| (key, stored.value)));
                }
            }
            Event::Progress { revision } if revision < until => {}
            Event::Changes { .. } | Event::Progress { .. } => return Ok(Reply::State { revision: until, values }),
            _ => return Ok(Reply::TooOld),
        }
    }
}

impl Past {
    async fn write(&self, worker: &mut Worker) {
        let key = format!("{PREFIX}{}", worker.rng.random_range(0..KEYS));
        let value = worker.rng.random_bool(0.75).then(|| worker.rng.random::<u32>());
        let routes = worker.client.routes();
        let write = async {
            match value {
                Some(value) => routes.save(&key, &value).await?,
                None => routes.delete(&key).await?,
            };
            Ok(Some(Reply::Done))
        };
        worker.record(&self.recorder, Call::Write, write).await;
    }

    async fn record_state(&self, worker: &Worker) {
        let reply = worker.record(&self.recorder, Call::ReadPresent, read(worker.client.clone())).await;
        if let Some(Reply::State { revision, values }) = reply {
            self.recorded_states.lock().unwrap().push(State { revision, values });
        }
    }

    async fn compact(&self, worker: &Worker) {
        let oldest_quarter = |states: &[State]| states.get(states.len() / 4).map(|state| state.revision);
        let Some(revision) = oldest_quarter(&self.recorded_states.lock().unwrap()) else { return };
        let history = worker.client.history(&HistoryTarget::Routes);
        let compact = async { history.compact(revision).await.map(|_| Some(Reply::Done)) };
        worker.record(&self.recorder, Call::Compact(revision), compact).await;
    }

    /// A random recorded state, and a revision that was recorded soon after it.
    fn choose(&self, worker: &mut Worker) -> Option<(State, u64)> {
        let states = self.recorded_states.lock().unwrap();
        let later = states.get(worker.rng.random_range(0..states.len().max(1))..)?;
        Some((later.first()?.clone(), later.iter().take(WATCHED_STATES).map(|state| state.revision).max()?))
    }

    async fn read_past(&self, worker: &mut Worker) {
        let Some((from, until)) = self.choose(worker) else { return };
        let call = Call::Recall(from.revision);
        for client in worker.pinned_clients() {
            if worker
                .record(&self.recorder, call.clone(), read(client.clone().at_revision(from.revision)))
                .await
                .is_none()
            {
                return;
            }
            let watched = async {
                match tokio::time::timeout(WATCH_TIMEOUT, replay(client, from.clone(), until)).await {
                    Ok(Err(Error::NoLongerCovered { .. })) => Ok(Some(Reply::TooOld)),
                    replayed => replayed.ok().transpose(),
                }
            };
            worker.record(&self.recorder, call.clone(), watched).await;
        }
    }
}

impl Workload for Past {
    fn name(&self) -> &'static str {
        "past"
    }

    fn prepare(self: Arc<Self>, client: Client) -> BoxFuture<'static, Result<()>> {
        Box::pin(async move { client.history(&HistoryTarget::Routes).keep(HistoryLimits::default()).await.map(drop) })
    }

    fn work(self: Arc<Self>, mut worker: Worker) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            while worker.next().await {
                match worker.rng.random_range(0..100) {
                    0..60 => self.write(&mut worker).await,
                    60..85 => self.record_state(&worker).await,
                    85..98 => self.read_past(&mut worker).await,
                    _ => self.compact(&worker).await,
                }
            }
        })
    }

    fn conclude(self: Arc<Self>, mut worker: Worker) -> BoxFuture<'static, Result<()>> {
        Box::pin(async move {
            self.record_state(&worker).await;
            for _ in 0..5 {
                self.read_past(&mut worker).await;
            }
            Ok(())
        })
    }

    fn verdict(&self) -> Verdict {
        past::check(&self.recorder.history())
    }

    fn histories(&self) -> Vec<&dyn Recorded> {
        vec![&self.recorder]
    }
}
