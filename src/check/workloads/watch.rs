//! Values that are written several at a time, and watchers of all of them: state values, and values of a namespace.
//!
//! Every third client watches both. It reads the current content first, then each change, through all faults. In the end, new
//! watches resume where the watchers stopped.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
    time::Duration,
};

use futures_util::future::{BoxFuture, join};
use meshstore_api::{Error, Result};
use meshstore_client::{
    self as client, Filter, Isolation, Keys, PageRequest, RecordId, Set, Stored, Target, Transaction, Value,
    WatchBuilder, Watched,
};
use rand::{RngExt, SeedableRng, rngs::StdRng};

use super::{Worker, Workload, number};
use crate::history::{
    Outcome, Recorded, Recorder, Verdict,
    watch::{self, Call, Change, Event, Reply, Values},
};

const NAME: &str = "watch";
const KEYS: u64 = 8;
/// One in this many clients is a watcher.
const CLIENTS_PER_WATCHER: u64 = 3;
/// How often a watcher checks whether it should stop.
const STOP_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Where the values are stored.
#[derive(Clone, Copy)]
enum KeyStore {
    State,
    Namespace,
}

/// The keys of one [`KeyStore`], with the history of their writers and watchers.
struct WatchedKeys {
    key_store: KeyStore,
    recorder: Recorder<Call, Reply>,
    /// The stopped watchers, each with the revision up to which it has received all changes.
    stopped: Mutex<BTreeMap<u64, u64>>,
}

pub(super) struct Watch {
    targets: [WatchedKeys; 2],
}

impl Default for Watch {
    fn default() -> Self {
        let target = |key_store| WatchedKeys { key_store, recorder: Recorder::default(), stopped: Mutex::default() };
        Self { targets: [KeyStore::State, KeyStore::Namespace].map(target) }
    }
}

fn name(key: u64) -> String {
    format!("{NAME}/{key}")
}

fn key(name: &str) -> u64 {
    name.rsplit('/').next().and_then(|key| key.parse().ok()).unwrap_or_else(|| panic!("a key {name:?}"))
}

fn change(change: Watched) -> Option<Change> {
    let of_state = |stored: Option<Stored<bytes::Bytes>>| stored.map(|stored| number(&stored.value));
    let of_value = |entry: Option<client::Entry>| entry.map(|entry| entry.value.parse().expect("a number"));
    match change {
        Watched::State(changed) => {
            Some(Change { key: key(&changed.key), before: of_state(changed.before), now: of_state(changed.now) })
        }
        Watched::Value { key: name, now, before } => {
            Some(Change { key: key(&name), before: of_value(before), now: of_value(now) })
        }
        // The first write creates the namespace; that event is not a change of a value.
        Watched::Namespace(_) => None,
        other => panic!("nobody watches this: {other:?}"),
    }
}

fn event(event: client::Event) -> Event {
    match event {
        client::Event::Content { records, .. } => {
            let records = records.into_iter().filter_map(change).map(|change| (change.key, change.now.unwrap()));
            Event::Content(records.collect())
        }
        client::Event::Current { revision } => Event::Current(revision),
        client::Event::Changes { revision, changes, resynced } => {
            Event::Changes { revision, changes: changes.into_iter().filter_map(change).collect(), resynced }
        }
        client::Event::Reset { after, .. } => Event::Reset(after),
        client::Event::Progress { revision } => Event::Until(revision),
    }
}

impl WatchedKeys {
    fn watch_builder(&self, worker: &Worker) -> WatchBuilder {
        let target = match self.key_store {
            KeyStore::State => Target::State(Keys::Prefix(format!("{NAME}/"))),
            KeyStore::Namespace => Target::Values { namespace: NAME.into(), keys: Keys::All, attributes: false },
        };
        worker.client.watch(target).progress(STOP_POLL_INTERVAL)
    }

    fn record_event(&self, worker: &Worker, watcher: u64, event: Event) {
        let now = worker.stage.now_ns;
        let number = self.recorder.invoke(worker.process, Call::Watch(watcher), now());
        self.recorder.complete(number, Outcome::Ok(Reply::Event(event)), now());
    }

    async fn watch(&self, worker: &mut Worker) {
        while worker.next().await {
            let Ok(mut watch) = self.watch_builder(worker).current().start().await else { continue };
            let mut until = 0;
            let mut is_resumable = false;
            while !worker.stage.closed.load(std::sync::atomic::Ordering::SeqCst) {
                match tokio::time::timeout(STOP_POLL_INTERVAL, watch.next()).await {
                    // There are many progress events; recording the last is enough.
                    Ok(Ok(client::Event::Progress { revision })) => until = revision,
                    Ok(Ok(received)) => {
                        let received = event(received);
                        is_resumable = !matches!(received, Event::Reset(_))
                            && (is_resumable || matches!(received, Event::Current(_)));
                        self.record_event(worker, worker.process, received);
                    }
                    Ok(Err(error)) => panic!("a watch ended: {error}"),
                    Err(_) => {}
                }
            }
            self.record_event(worker, worker.process, Event::Until(until));
            // A watch can only be resumed once its initial content, or the difference after a reset, is complete.
            if is_resumable {
                self.stopped.lock().unwrap().insert(worker.process, watch.revision());
            }
            return;
        }
    }

    async fn write(&self, worker: &mut Worker, last_value: &mut u64) {
        let first = worker.rng.random_range(0..KEYS);
        let mut write = BTreeMap::new();
        for key in 0..worker.rng.random_range(1..4) {
            *last_value += 1;
            write.insert((first + key) % KEYS, (key == 0 || worker.rng.random_bool(0.7)).then_some(*last_value));
        }
        let written = async {
            let revision = match self.key_store {
                KeyStore::State => write_state(&worker.client, &write).await?,
                KeyStore::Namespace => write_values(&worker.client, &write).await?,
            };
            Ok(Some(Reply::Written(revision)))
        };
        worker.record(&self.recorder, Call::Write(write.clone()), written).await;
    }

    /// Reads all values, after the last write. Returns their revision.
    async fn read(&self, worker: &Worker) -> Option<u64> {
        let read = async {
            let (revision, values): (u64, Values) = match self.key_store {
                KeyStore::State => read_state(&worker.client).await?,
                KeyStore::Namespace => match worker.client.kv(NAME).query(Filter::default()).page().await {
                    // No write succeeded under the faults, so the namespace does not exist. All writers have stopped.
                    Err(Error::NotFound { .. }) => (read_state(&worker.client).await?.0, Values::new()),
                    page => {
                        let page = page?;
                        let value = |entry: &client::Entry| Ok((key(&entry.key), entry.value.parse()?));
                        (page.revision, page.items.iter().map(value).collect::<Result<_>>()?)
                    }
                },
            };
            Ok(Some(Reply::Read { revision, values }))
        };
        match worker.record(&self.recorder, Call::Read, read).await? {
            Reply::Read { revision, .. } => Some(revision),
            _ => None,
        }
    }

    /// Resumes a stopped watcher, and records its events up to a revision.
    async fn resume(&self, worker: &Worker, watcher: u64, after: u64, until: u64) -> Result<()> {
        let mut watch = match self.watch_builder(worker).after(after).start().await {
            // The nodes restarted meanwhile and no longer keep these changes. A running watch would have received a reset.
            Err(Error::NoLongerCovered { .. }) => return Ok(()),
            started => started?,
        };
        while watch.revision() < until {
            match watch.next().await? {
                client::Event::Progress { .. } => {}
                // The node lost the changes after the watch started, for example by installing a snapshot. This watch
                // does not know the keys that the resumed one had seen, so it reports that its reset cannot include
                // deletions.
                client::Event::Reset { complete: false, .. } => return Ok(()),
                received => self.record_event(worker, watcher, event(received)),
            }
        }
        // Up to `until` there are no further changes of these values.
        self.record_event(worker, watcher, Event::Until(until));
        Ok(())
    }

    async fn conclude(&self, worker: &Worker) -> Result<()> {
        let until = loop {
            if let Some(revision) = self.read(worker).await {
                break revision;
            }
        };
        let mut stopped = std::mem::take(&mut *self.stopped.lock().unwrap()).into_iter();
        while let Some((watcher, after)) = stopped.next() {
            if let Err(error) = self.resume(worker, watcher, after, until).await {
                self.stopped.lock().unwrap().extend(stopped.chain([(watcher, after)]));
                return Err(error);
            }
        }
        Ok(())
    }
}

type Write = BTreeMap<u64, Option<u64>>;

async fn read_state(client: &client::Client) -> Result<(u64, Values)> {
    let page = PageRequest { limit: 1_000, ..PageRequest::default() };
    let page = client.state().list(&format!("{NAME}/"), page).await?;
    let values = page.items.iter().map(|(name, stored)| (key(name), number(&stored.value)));
    Ok((page.revision, values.collect()))
}

async fn write_state(client: &client::Client, write: &Write) -> Result<u64> {
    let mut transaction = Transaction::default();
    for (key, value) in write {
        transaction = match value {
            Some(value) => transaction.put_state(name(*key), value.to_string()),
            None => transaction.delete(RecordId::State(name(*key))),
        };
    }
    Ok(client.commit(transaction).await?.revision)
}

async fn write_values(client: &client::Client, write: &Write) -> Result<u64> {
    let transaction = client.begin_interactive(Isolation::Serializable).await?;
    let values = transaction.kv(NAME);
    for (key, value) in write {
        match value {
            Some(value) => drop(values.set(Set::new(name(*key), Value::json(value)?)).await?),
            None => drop(values.delete(&name(*key)).await?),
        }
    }
    Ok(transaction.commit().await?.revision)
}

impl Workload for Watch {
    fn name(&self) -> &'static str {
        NAME
    }

    fn work(self: Arc<Self>, mut worker: Worker) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let [state, namespace] = &self.targets;
            if worker.process % CLIENTS_PER_WATCHER == 1 {
                let client = worker.client.clone();
                let stage = worker.stage.clone();
                let mut other = Worker { client, stage, rng: StdRng::seed_from_u64(worker.rng.random()), ..worker };
                join(state.watch(&mut worker), namespace.watch(&mut other)).await;
                return;
            }
            let mut last_value = worker.process << 32;
            while worker.next().await {
                let target = if worker.rng.random_bool(0.5) { state } else { namespace };
                target.write(&mut worker, &mut last_value).await;
            }
        })
    }

    fn conclude(self: Arc<Self>, worker: Worker) -> BoxFuture<'static, Result<()>> {
        Box::pin(async move {
            for target in &self.targets {
                target.conclude(&worker).await?;
            }
            Ok(())
        })
    }

    fn verdict(&self) -> Verdict {
        let verdicts = self.targets.iter().map(|target| watch::check(&target.recorder.history()));
        verdicts.reduce(|first, second| if first.is_valid() { second } else { first }).unwrap()
    }

    fn histories(&self) -> Vec<&dyn Recorded> {
        self.targets.iter().map(|target| &target.recorder as &dyn Recorded).collect()
    }
}
