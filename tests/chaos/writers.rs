//! Writers that keep going through all faults, and a ledger of the outcomes. Each write is a transaction with two new keys. So an
//! acknowledged write must be there, with both keys at the same revision and at version 1; a refused one must not.

use std::{
    collections::BTreeMap,
    sync::{
        Arc, Mutex,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use meshstore::{
    Client, Error,
    client::{ReadMode, Transaction},
};
use tokio::{sync::watch, task::JoinSet, time::timeout};

use super::cluster::Cluster;

const WRITERS: u64 = 8;
/// Pause of a writer after each write, which limits how much must be read back.
const WRITE_PAUSE: Duration = Duration::from_millis(2);
/// Longest time to wait for an acknowledgement.
const ACK_TIMEOUT: Duration = Duration::from_secs(60);
/// Size of a value in bytes.
const BYTES: usize = 120;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum WriteOutcome {
    Acknowledged,
    /// The write may have been applied.
    Unknown,
    /// The write was certainly not applied.
    Refused,
}

/// Outcomes of the writes, by the cycle in which they began.
pub type Ledger = BTreeMap<u64, BTreeMap<String, WriteOutcome>>;

pub struct Writers {
    ledger: Arc<Mutex<Ledger>>,
    cycle: Arc<AtomicU64>,
    acknowledged: watch::Receiver<u64>,
    /// When the latest acknowledged write began.
    newest_start: watch::Receiver<Option<Instant>>,
    pause: Arc<Mutex<Pause>>,
    stop: watch::Sender<bool>,
    running: JoinSet<()>,
}

/// The last acknowledgement, and the longest pause between two.
#[derive(Clone, Copy)]
struct Pause {
    last: Instant,
    longest: Duration,
}

struct Shared {
    ledger: Arc<Mutex<Ledger>>,
    cycle: Arc<AtomicU64>,
    acknowledged: watch::Sender<u64>,
    newest_start: watch::Sender<Option<Instant>>,
    pause: Arc<Mutex<Pause>>,
}

impl Writers {
    pub fn start(cluster: &Cluster, cycle: u64) -> Self {
        let ledger = Arc::<Mutex<Ledger>>::default();
        let cycle = Arc::new(AtomicU64::new(cycle));
        let (count, acknowledged) = watch::channel(0);
        let (newest, newest_start) = watch::channel(None);
        let pause = Arc::new(Mutex::new(Pause { last: Instant::now(), longest: Duration::ZERO }));
        let shared = Shared {
            ledger: ledger.clone(),
            cycle: cycle.clone(),
            acknowledged: count,
            newest_start: newest,
            pause: pause.clone(),
        };
        let shared = Arc::new(shared);
        let (stop, stopped) = watch::channel(false);
        let mut running = JoinSet::new();
        for writer in 0..WRITERS {
            let client = cluster.client(Duration::from_secs(40));
            running.spawn(shared.clone().write(client, writer, stopped.clone()));
        }
        Self { ledger, cycle, acknowledged, newest_start, pause, stop, running }
    }

    /// Assigns later writes to this cycle.
    pub fn turn(&self, cycle: u64) {
        self.cycle.store(cycle, Ordering::SeqCst);
    }

    /// Waits until this many further writes are acknowledged.
    pub async fn more(&mut self, count: u64) -> Result<(), String> {
        let begin = *self.acknowledged.borrow();
        while *self.acknowledged.borrow_and_update() < begin + count {
            if !matches!(timeout(ACK_TIMEOUT, self.acknowledged.changed()).await, Ok(Ok(()))) {
                return Err(format!("no write was acknowledged for {ACK_TIMEOUT:?}"));
            }
        }
        Ok(())
    }

    /// Waits until a write that began after `started` is acknowledged. Returns the time of the acknowledgement.
    pub async fn acknowledged_after(&mut self, started: Instant) -> Result<Instant, String> {
        let newer = self.newest_start.wait_for(|newest| newest.is_some_and(|newest| newest > started));
        match timeout(ACK_TIMEOUT, newer).await {
            Ok(Ok(_)) => Ok(Instant::now()),
            _ => Err(format!("no write was acknowledged for {ACK_TIMEOUT:?}")),
        }
    }

    /// Starts a new measurement of the longest pause.
    pub fn forget_pauses(&self) {
        *self.pause.lock().unwrap() = Pause { last: Instant::now(), longest: Duration::ZERO };
    }

    /// The longest time without an acknowledgement since [`forget_pauses`](Self::forget_pauses).
    pub fn longest_pause(&self) -> Duration {
        self.pause.lock().unwrap().longest
    }

    /// The outcomes so far.
    pub fn ledger(&self) -> Ledger {
        self.ledger.lock().unwrap().clone()
    }

    /// Stops the writers after their current writes, and returns all outcomes.
    pub async fn finish(mut self) -> Ledger {
        self.stop.send_replace(true);
        while let Some(ended) = self.running.join_next().await {
            ended.unwrap();
        }
        self.ledger()
    }
}

impl Shared {
    async fn write(self: Arc<Self>, client: Client, writer: u64, stopped: watch::Receiver<bool>) {
        for number in 0.. {
            if *stopped.borrow() {
                return;
            }
            let cycle = self.cycle.load(Ordering::SeqCst);
            let name = format!("{writer}-{number}");
            let [a, b] = keys(cycle, &name);
            let started = Instant::now();
            let write = Transaction::default().put_state(&a, content(&a)).put_state(&b, content(&b));
            let outcome = match client.commit(write).await {
                Ok(_) => WriteOutcome::Acknowledged,
                Err(error) if error.may_have_applied() => WriteOutcome::Unknown,
                Err(_) => WriteOutcome::Refused,
            };
            if outcome == WriteOutcome::Acknowledged {
                self.acknowledged.send_modify(|count| *count += 1);
                self.newest_start.send_modify(|newest| *newest = (*newest).max(Some(started)));
                let mut pause = self.pause.lock().unwrap();
                let now = Instant::now();
                *pause = Pause { last: now, longest: pause.longest.max(now - pause.last) };
            }
            self.ledger.lock().unwrap().entry(cycle).or_default().insert(name, outcome);
            tokio::time::sleep(WRITE_PAUSE).await;
        }
    }
}

fn keys(cycle: u64, name: &str) -> [String; 2] {
    ["a", "b"].map(|half| format!("cycle/{cycle:05}/{name}/{half}"))
}

fn content(key: &str) -> Vec<u8> {
    key.bytes().cycle().take(BYTES).collect()
}

/// Number of writes with this outcome.
pub fn count(ledger: &Ledger, outcome: &WriteOutcome) -> usize {
    ledger.values().flat_map(BTreeMap::values).filter(|other| *other == outcome).count()
}

/// Compares the stored data with the outcomes of one cycle. Returns the contradictions.
pub async fn check(client: &Client, ledger: &Ledger, cycle: u64) -> Result<Vec<String>, Error> {
    let empty = BTreeMap::new();
    let outcomes = ledger.get(&cycle).unwrap_or(&empty);
    let found = client.state().list_all(&format!("cycle/{cycle:05}/")).await?;
    let found: BTreeMap<_, _> = found.into_iter().collect();
    let mut wrong = Vec::new();
    for (name, outcome) in outcomes {
        let [a, b] = keys(cycle, name).map(|key| found.get(&key));
        match (outcome, a, b) {
            (WriteOutcome::Acknowledged, None, None) => {
                wrong.push(format!("LOST: {name} of cycle {cycle} was acknowledged"))
            }
            (WriteOutcome::Refused, Some(_), _) | (WriteOutcome::Refused, _, Some(_)) => {
                wrong.push(format!("{name} of cycle {cycle} is there, but was refused"));
            }
            (_, Some(a), Some(b)) if a.mod_revision != b.mod_revision => {
                wrong.push(format!("TORN: {name} of cycle {cycle} is of two revisions"));
            }
            (_, Some(_), None) | (_, None, Some(_)) => {
                wrong.push(format!("TORN: {name} of cycle {cycle} is half there"))
            }
            _ => {}
        }
    }
    for (key, stored) in found {
        if stored.version != 1 || *stored.value != content(&key) {
            wrong.push(format!("{key} has version {} or other bytes", stored.version));
        }
    }
    Ok(wrong)
}

/// Checks all data on every node.
pub async fn check_all(cluster: &Cluster, ledger: &Ledger) -> Vec<String> {
    let revision = match cluster.settle().await {
        Ok(statuses) => statuses[0].revision,
        Err(error) => return vec![error],
    };
    let mut wrong = Vec::new();
    for node in &cluster.nodes {
        let client = node.pinned(Duration::from_secs(20)).with_read(ReadMode::AtLeast(revision));
        for cycle in ledger.keys() {
            match check(&client, ledger, *cycle).await {
                Ok(found) => {
                    wrong.extend(found.into_iter().map(|description| format!("on node {}: {description}", node.id)))
                }
                Err(error) => wrong.push(format!("node {} did not respond: {error}", node.id)),
            }
        }
    }
    wrong
}
