//! Writers that continue during all faults, and a ledger with the outcome of each write.
//!
//! Every message and key is written exactly once, under a unique name. So at the end, each acknowledged write must exist with
//! version 1, each write that certainly failed must not exist, and one with an unknown outcome may exist or not.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
    time::Duration,
};

use meshstore::{
    Client, Error,
    client::{Message, Set, Value},
};
use meshstore_test_support::processes::Cluster;
use tokio::{
    sync::watch,
    task::JoinSet,
    time::{Instant, timeout},
};

/// Number of concurrent writers, each with its own session.
const WRITERS: usize = 8;
/// Pause after each write. It limits the amount of data that must be read back at the end.
const WRITE_PAUSE: Duration = Duration::from_millis(2);
/// Maximum time without any acknowledged write.
const ACK_TIMEOUT: Duration = Duration::from_secs(60);

/// The outcome of a write, as the writer knows it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum WriteOutcome {
    Acknowledged,
    /// The write may have been applied.
    Unknown(Error),
    /// The write was certainly not applied.
    Refused(Error),
}

/// The outcomes of all attempted writes, by id or key.
#[derive(Default)]
pub struct Ledger {
    pub messages: BTreeMap<String, WriteOutcome>,
    pub states: BTreeMap<String, WriteOutcome>,
    /// In the namespace [`NAMESPACE`].
    pub values: BTreeMap<String, WriteOutcome>,
}

/// Namespace of the values.
pub const NAMESPACE: &str = "load";

/// The kind of a write.
#[derive(Clone, Copy)]
enum WriteKind {
    Message,
    State,
    Value,
}

impl WriteKind {
    async fn write(self, client: &Client, name: &str, bytes: usize) -> Result<(), Error> {
        match self {
            Self::Message => client.messages().store(message(name, bytes)).await.map(drop),
            Self::State => client.state().put(name, content(name, bytes)).await.map(drop),
            Self::Value => {
                let set = Set::new(name, Value::Bytes(content(name, bytes).into()));
                client.kv(NAMESPACE).set(set).await.map(drop)
            }
        }
    }
}

impl Ledger {
    fn record(&mut self, name: String, kind: WriteKind, outcome: WriteOutcome) {
        let writes = match kind {
            WriteKind::Message => &mut self.messages,
            WriteKind::State => &mut self.states,
            WriteKind::Value => &mut self.values,
        };
        writes.insert(name, outcome);
    }

    /// All writes that were not acknowledged.
    pub fn failures(&self) -> Vec<(&String, &WriteOutcome)> {
        self.messages
            .iter()
            .chain(&self.states)
            .chain(&self.values)
            .filter(|(_, outcome)| **outcome != WriteOutcome::Acknowledged)
            .collect()
    }
}

/// Running writers.
pub struct Load {
    ledger: Arc<Mutex<Ledger>>,
    acknowledged: watch::Receiver<usize>,
    stop: watch::Sender<bool>,
    writers: JoinSet<()>,
}

impl Load {
    /// Starts the writers. Half of their writes are messages, a quarter state keys, and a quarter values, all with `bytes` bytes.
    pub fn start(cluster: &Cluster, bytes: usize) -> Self {
        let (acknowledge, acknowledged) = watch::channel(0);
        let (stop, stopped) = watch::channel(false);
        let ledger = Arc::new(Mutex::new(Ledger::default()));
        let acknowledge = Arc::new(acknowledge);
        let mut writers = JoinSet::new();
        for writer in 0..WRITERS {
            let client = cluster.client();
            let ledger = ledger.clone();
            let acknowledge = acknowledge.clone();
            let stopped = stopped.clone();
            writers.spawn(async move {
                for number in 0.. {
                    if *stopped.borrow() {
                        break;
                    }
                    let name = format!("{writer}-{number}");
                    let kind = match number % 4 {
                        1 => WriteKind::Value,
                        3 => WriteKind::State,
                        _ => WriteKind::Message,
                    };
                    let outcome = match kind.write(&client, &name, bytes).await {
                        Ok(()) => WriteOutcome::Acknowledged,
                        Err(error) if error.may_have_applied() => WriteOutcome::Unknown(error),
                        Err(error) => WriteOutcome::Refused(error),
                    };
                    if outcome == WriteOutcome::Acknowledged {
                        acknowledge.send_modify(|count| *count += 1);
                    }
                    ledger.lock().unwrap().record(name, kind, outcome);
                    tokio::time::sleep(WRITE_PAUSE).await;
                }
            });
        }
        Self { ledger, acknowledged, stop, writers }
    }

    /// Waits until `count` more writes are acknowledged.
    pub async fn more(&mut self, count: usize) {
        let begin = *self.acknowledged.borrow();
        let limit = Instant::now() + ACK_TIMEOUT;
        while *self.acknowledged.borrow_and_update() < begin + count {
            let change = timeout(limit - Instant::now(), self.acknowledged.changed()).await;
            change.ok().and_then(Result::ok).unwrap_or_else(|| {
                let ledger = self.ledger.lock().unwrap();
                let acknowledged = *self.acknowledged.borrow() - begin;
                panic!("{acknowledged} of {count} writes acknowledged in {ACK_TIMEOUT:?}: {:?}", ledger.failures())
            });
        }
    }

    /// Stops the writers after their current writes, and returns the ledger.
    pub async fn finish(mut self) -> Ledger {
        self.stop.send_replace(true);
        while let Some(ended) = self.writers.join_next().await {
            ended.unwrap();
        }
        Arc::into_inner(self.ledger).unwrap().into_inner().unwrap()
    }
}

/// The message that is written with this id.
pub fn message(id: &str, bytes: usize) -> Message {
    let from = format!("from-{}", &id[..1]);
    let to = "to".to_owned();
    let timestamp = id.len() as i64;
    Message { id: id.into(), from, to, content: content(id, bytes).into(), timestamp, ..Message::default() }
}

/// The value that is written with this name.
pub fn content(name: &str, bytes: usize) -> Vec<u8> {
    name.bytes().cycle().take(bytes).collect()
}
