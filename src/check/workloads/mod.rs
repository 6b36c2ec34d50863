//! Workloads: the calls that clients make while faults happen. There is one file for each, used in simulated clusters and in real
//! ones.
//!
//! A [`Workload`] makes calls through the public client, records each in a history, and has the history checked. It does not know
//! where the cluster runs, nor which faults happen: clock, randomness and connections come with its [`Worker`]. To add a workload,
//! write a file with a type that implements the trait, its checker in `history`, and a line in [`all`].

mod append;
mod bank;
mod constraints;
mod counter;
mod documents;
mod etcd;
mod expiry;
mod freshness;
mod journal;
mod lease;
mod lock;
mod mailbox;
mod meshes;
mod messages;
mod orders;
mod outboxes;
mod past;
mod presence;
mod query;
mod register;
mod services;
mod session;
mod set;
mod topics;
mod topology;
mod values;
mod watch;
mod wire;

use std::{
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use futures_util::future::BoxFuture;
use meshstore_api::Result;
use meshstore_client::Client;
use rand::{RngExt, rngs::StdRng, seq::SliceRandom};
use tonic::transport::Channel;

use crate::{
    export::Export,
    history::{Outcome, Recorded, Recorder, Verdict},
};

/// The state that all clients of a run share: clock, endpoints, rate limit and stop flag.
pub struct Stage {
    /// The clock of the run, in nanoseconds.
    pub now_ns: fn() -> u64,
    /// `host:port` of the nodes' client listeners.
    pub endpoints: Vec<String>,
    /// Opens a connection to one of them.
    pub channel: fn(&str) -> Channel,
    /// Longest pause of a client between two calls.
    pub pause: Duration,
    /// How many calls of all clients together may begin in each [`TURN`].
    pub calls: u64,
    /// The number of the current rate limit window, and how many calls have begun in it.
    started: Mutex<(u64, u64)>,
    closed: AtomicBool,
}

/// Period of the rate limit. It is short, so that some calls are in flight at most times, however short the clients' pauses are.
const TURN: Duration = Duration::from_millis(250);

/// Time limit of a read that only one node may serve. It is short, since that node may be down.
const PINNED_READ_TIMEOUT: Duration = Duration::from_millis(500);

impl Stage {
    pub fn new(
        now_ns: fn() -> u64,
        endpoints: Vec<String>,
        channel: fn(&str) -> Channel,
        pause: Duration,
        calls: u64,
    ) -> Arc<Self> {
        let started = Mutex::default();
        let closed = AtomicBool::new(false);
        Arc::new(Self { now_ns, endpoints, channel, pause, calls, started, closed })
    }

    /// Waits until the rate limit admits another call.
    async fn wait_for_rate_limit(&self) {
        let window_ns = u64::try_from(TURN.as_nanos()).unwrap();
        loop {
            let now = (self.now_ns)();
            {
                let mut started = self.started.lock().unwrap();
                if started.0 != now / window_ns {
                    *started = (now / window_ns, 0);
                }
                if started.1 < self.calls {
                    started.1 += 1;
                    return;
                }
            }
            tokio::time::sleep(Duration::from_nanos(window_ns - now % window_ns)).await;
        }
    }

    /// Stops the clients: no new call begins.
    pub fn close(&self) {
        self.closed.store(true, Ordering::SeqCst);
    }
}

/// One client of a run.
pub struct Worker {
    pub client: Client,
    pub process: u64,
    pub rng: StdRng,
    pub stage: Arc<Stage>,
}

impl Worker {
    /// Waits for a random pause and the rate limit. Returns whether to make another call.
    async fn next(&mut self) -> bool {
        let max_us = u64::try_from(self.stage.pause.as_micros()).unwrap().max(1);
        tokio::time::sleep(Duration::from_micros(self.rng.random_range(0..max_us))).await;
        self.stage.wait_for_rate_limit().await;
        !self.stage.closed.load(Ordering::SeqCst)
    }

    /// A random endpoint. Its node may be down, or removed from the cluster.
    fn random_endpoint(&mut self) -> String {
        let at = self.rng.random_range(0..self.stage.endpoints.len());
        self.stage.endpoints[at].clone()
    }

    /// One client pinned to each node, in random order. Unpinned linearizable reads go to the leader, so a node that
    /// returns older data than another has just returned would go unnoticed.
    fn pinned_clients(&mut self) -> Vec<Client> {
        let mut endpoints = self.stage.endpoints.clone();
        endpoints.shuffle(&mut self.rng);
        let pinned = |endpoint: &String| self.client.clone().with_deadline(PINNED_READ_TIMEOUT).pin(endpoint).unwrap();
        endpoints.iter().map(pinned).collect()
    }

    /// Makes a call and records it. A result of `Ok(None)` means that the call certainly changed nothing.
    async fn record<C, R: Clone>(
        &self,
        recorder: &Recorder<C, R>,
        call: C,
        result: impl Future<Output = Result<Option<R>>>,
    ) -> Option<R> {
        let number = recorder.invoke(self.process, call, (self.stage.now_ns)());
        let outcome = match result.await {
            Ok(Some(reply)) => Outcome::Ok(reply),
            Ok(None) => Outcome::Failed,
            Err(error) => {
                recorder.explain(number, error.to_string());
                if error.may_have_applied() { Outcome::Unknown } else { Outcome::Failed }
            }
        };
        recorder.complete(number, outcome.clone(), (self.stage.now_ns)());
        match outcome {
            Outcome::Ok(reply) => Some(reply),
            Outcome::Failed | Outcome::Unknown => None,
        }
    }
}

/// Calls that test one guarantee, and the check of their replies; see the module docs.
pub trait Workload: Send + Sync + 'static {
    fn name(&self) -> &'static str;
    /// Whether a simulation can replay it from a seed. One that uses real files or threads runs only on real clusters.
    fn is_deterministic(&self) -> bool {
        true
    }
    /// Writes the initial data before the clients begin. Repeated until it succeeds.
    fn prepare(self: Arc<Self>, _client: Client) -> BoxFuture<'static, Result<()>> {
        Box::pin(async { Ok(()) })
    }
    /// Makes one client's calls, until the stage closes.
    fn work(self: Arc<Self>, worker: Worker) -> BoxFuture<'static, ()>;
    /// Makes the final reads, after all faults are healed. Implementations repeat a read until it succeeds.
    fn conclude(self: Arc<Self>, worker: Worker) -> BoxFuture<'static, Result<()>>;
    /// Checks the history.
    fn verdict(&self) -> Verdict;
    /// The histories that it has recorded.
    fn histories(&self) -> Vec<&dyn Recorded>;
    /// The history in the formats of other checkers, if they have a model for it.
    fn exports(&self) -> Vec<Export> {
        Vec::new()
    }

    /// How many calls succeeded.
    fn answered(&self) -> usize {
        self.histories().iter().flat_map(|history| history.timings()).filter(|call| call.is_ok()).count()
    }

    /// Calls and responses, as lines of JSON.
    fn lines(&self) -> String {
        self.histories().iter().map(|history| history.json_lines()).collect()
    }
}

/// A new workload of this name.
pub fn named(name: &str) -> Option<Arc<dyn Workload>> {
    all().into_iter().find(|workload| workload.name() == name)
}

/// A new instance of each workload.
pub fn all() -> Vec<Arc<dyn Workload>> {
    vec![
        Arc::<register::Register>::default(),
        Arc::<set::Set>::default(),
        Arc::<append::Append>::default(),
        Arc::new(append::Append::new(append::Kind::Interactive)),
        Arc::<bank::Bank>::default(),
        Arc::<counter::Counter>::default(),
        Arc::<messages::Messages>::default(),
        Arc::<session::Sessions>::default(),
        Arc::<freshness::Freshness>::default(),
        Arc::<expiry::Expiry>::default(),
        Arc::<topology::Topology>::default(),
        Arc::<journal::Journal>::default(),
        Arc::<values::Values>::default(),
        Arc::<query::Queries>::default(),
        Arc::<documents::Documents>::default(),
        Arc::<watch::Watch>::default(),
        Arc::<lease::Leases>::default(),
        Arc::<lock::Locks>::default(),
        Arc::<presence::Presences>::default(),
        Arc::<constraints::Constraints>::default(),
        Arc::new(register::Register::through_etcd()),
        Arc::<mailbox::Mailboxes>::default(),
        Arc::<past::Past>::default(),
        Arc::<topics::Topics>::default(),
        Arc::new(append::Append::new(append::Kind::Indexed)),
        Arc::<meshes::Meshes>::default(),
        Arc::<orders::Orders>::default(),
        Arc::<services::Services>::default(),
        Arc::<outboxes::Outboxes>::default(),
    ]
}

/// Parses a number that a workload stored as text.
fn number(value: &[u8]) -> u64 {
    let parsed = std::str::from_utf8(value).ok().and_then(|text| text.parse().ok());
    parsed.unwrap_or_else(|| panic!("{:?} is no number that was written", String::from_utf8_lossy(value)))
}
