//! Runs workloads against real nodes. The caller injects faults between [`Run::start`] and [`Run::finish`], and heals them.

use std::{
    sync::{Arc, LazyLock},
    time::Duration,
};

use futures_util::future::try_join_all;
use meshstore_api::Result;
use meshstore_client::{Client, ReadMode, Status};
use rand::{SeedableRng, rngs::StdRng};
use tokio::{
    task::JoinSet,
    time::{Instant, sleep, timeout},
};
use tonic::transport::{Channel, Endpoint};

use crate::{
    report::{History, Report},
    workloads::{Stage, Worker, Workload},
};

/// Number of clients of each workload.
const CLIENTS: u64 = 6;
/// Request deadlines of the clients. Clients with a short deadline often do not learn the outcome of their calls.
const DEADLINES_MS: [u64; 3] = [3_000, 600, 1_500];
/// Deadline of the calls before and after the faults.
const HEALTHY_DEADLINE: Duration = Duration::from_secs(20);
/// Longest pause of a client between two calls.
const PAUSE: Duration = Duration::from_millis(40);
/// A step that takes longer than this on a healthy cluster counts as a violation.
const STEP_LIMIT: Duration = Duration::from_secs(120);
/// The process number of the final reads.
const FINAL_READER: u64 = 100;

/// The clock of histories: the time since the first call of this function.
pub fn now_ns() -> u64 {
    static STARTED: LazyLock<Instant> = LazyLock::new(Instant::now);
    u64::try_from(STARTED.elapsed().as_nanos()).unwrap_or(u64::MAX)
}

/// A run in progress: the workloads and their client tasks.
pub struct Run {
    workloads: Vec<Arc<dyn Workload>>,
    stage: Arc<Stage>,
    seed: u64,
    clients: JoinSet<()>,
    begin_ns: u64,
}

impl Run {
    /// Writes the initial data, and starts the clients. They read in the mode `read`, unless a workload chooses another.
    pub async fn start(
        workloads: Vec<Arc<dyn Workload>>,
        endpoints: Vec<String>,
        read: ReadMode,
        seed: u64,
    ) -> Result<Self> {
        let stage = Stage::new(now_ns, endpoints, channel, PAUSE, u64::MAX);
        for workload in &workloads {
            let client = client(&stage.endpoints, HEALTHY_DEADLINE)?;
            retry(|| Arc::clone(workload).prepare(client.clone())).await?;
        }
        let begin_ns = now_ns();
        let mut clients = JoinSet::new();
        for (number, workload) in (0..).zip(&workloads) {
            for process in 0..CLIENTS {
                let client = client_of_process(&stage.endpoints, process as usize)?.with_read(read);
                let rng = StdRng::seed_from_u64(seed ^ (number * CLIENTS + process) << 32);
                clients.spawn(Arc::clone(workload).work(Worker { client, process, rng, stage: Arc::clone(&stage) }));
            }
        }
        Ok(Self { workloads, stage, seed, clients, begin_ns })
    }

    /// Stops the clients, makes the final reads, compares the replicas, and checks the histories. The caller adds its faults to the
    /// report.
    pub async fn finish(mut self) -> Result<Report> {
        let end_ns = now_ns();
        self.stage.close();
        let mut violations = self.join_clients().await;
        for workload in &self.workloads {
            let client = client(&self.stage.endpoints, HEALTHY_DEADLINE)?;
            let rng = StdRng::seed_from_u64(self.seed);
            let worker = Worker { client, process: FINAL_READER, rng, stage: Arc::clone(&self.stage) };
            let mut reader = JoinSet::new();
            reader.spawn(Arc::clone(workload).conclude(worker));
            let reason = match timeout(STEP_LIMIT, reader.join_next()).await.ok().flatten() {
                Some(Ok(Ok(()))) => continue,
                Some(Ok(Err(error))) => error.to_string(),
                Some(Err(panic)) => panic.to_string(),
                None => format!("no response within {STEP_LIMIT:?}"),
            };
            violations.push(format!("{}: the last reads failed: {reason}", workload.name()));
        }
        violations.extend(compare_replicas(&self.stage.endpoints).await.err());
        Ok(self.check(violations, end_ns).await)
    }

    /// Checks the histories as they are, for a cluster that has not recovered and so would not serve the final reads.
    pub async fn abandon(mut self) -> Report {
        self.clients.shutdown().await;
        self.check(Vec::new(), now_ns()).await
    }

    async fn check(self, violations: Vec<String>, end_ns: u64) -> Report {
        // Checking may take long, and the caller may be waiting for Ctrl-C.
        let checking = tokio::task::spawn_blocking(|| self.workloads.into_iter().map(History::check).collect());
        let histories = checking.await.expect("panics of checkers are caught");
        Report { histories, violations, begin_ns: self.begin_ns, end_ns, ..Report::default() }
    }

    /// Waits for the last calls of the clients. Returns violations.
    async fn join_clients(&mut self) -> Vec<String> {
        let mut violations = Vec::new();
        loop {
            match timeout(STEP_LIMIT, self.clients.join_next()).await {
                Ok(Some(Ok(()))) => {}
                Ok(Some(Err(panic))) => violations.push(format!("a client met what it never wrote: {panic}")),
                Ok(None) => return violations,
                Err(_) => {
                    violations.push(format!("a client has not ended {STEP_LIMIT:?} after the last fault"));
                    self.clients.shutdown().await;
                }
            }
        }
    }
}

/// Waits until all nodes have applied the whole log, and compares their states by hash. Errors: how they differ.
pub async fn compare_replicas(endpoints: &[String]) -> Result<Vec<Status>, String> {
    let client = client(endpoints, Duration::from_secs(2)).map_err(|error| error.to_string())?;
    let status = async |endpoint: &String| client.clone().pin(endpoint)?.cluster().status(true).await;
    let caught_up = || async {
        let statuses = try_join_all(endpoints.iter().map(&status)).await.map_err(|error| error.to_string())?;
        let first = &statuses[0];
        let agrees = |status: &Status| {
            status.applied_index == first.last_log_index
                && status.last_log_index == first.last_log_index
                && status.leader_id == first.leader_id
        };
        if statuses.iter().all(agrees) {
            Ok(statuses)
        } else {
            Err(statuses.iter().map(summarize_status).collect::<Vec<_>>().join("; "))
        }
    };
    let statuses =
        retry(caught_up).await.map_err(|reason| format!("the nodes do not agree after {STEP_LIMIT:?}: {reason}"))?;
    let first = &statuses[0];
    let differs = |other: &&Status| {
        other.revision != first.revision || other.state_hash != first.state_hash || other.keyspaces != first.keyspaces
    };
    match statuses.iter().find(differs) {
        None => Ok(statuses),
        Some(other) => Err(format!("replicas differ: {} and {}", summarize_status(first), summarize_status(other))),
    }
}

fn summarize_status(status: &Status) -> String {
    let Status { node_id, role, term, leader_id, last_log_index, applied_index, revision, state_hash, .. } = status;
    format!(
        "node {node_id} ({role}, term {term}, leader {leader_id}, log {last_log_index}, applied {applied_index}, revision \
         {revision}, hash {state_hash})"
    )
}

/// Retries an attempt until it succeeds, for up to [`STEP_LIMIT`]. It polls, since nodes do not announce that they have caught up.
async fn retry<T, E, F: Future<Output = Result<T, E>>>(attempt: impl Fn() -> F) -> Result<T, E> {
    let deadline = Instant::now() + STEP_LIMIT;
    loop {
        match attempt().await {
            Err(_) if Instant::now() < deadline => sleep(Duration::from_millis(20)).await,
            result => return result,
        }
    }
}

fn client(endpoints: &[String], deadline: Duration) -> Result<Client> {
    Client::builder().endpoints(endpoints).deadline(deadline).connect_lazy()
}

/// Every second client is pinned to one node, even if that node is isolated.
fn client_of_process(endpoints: &[String], process: usize) -> Result<Client> {
    let client = client(endpoints, Duration::from_millis(DEADLINES_MS[process % DEADLINES_MS.len()]))?;
    if process.is_multiple_of(2) { Ok(client) } else { client.pin(&endpoints[process / 2 % endpoints.len()]) }
}

/// A connection to a real node.
pub fn channel(endpoint: &str) -> Channel {
    let endpoint = Endpoint::from_shared(format!("http://{endpoint}")).expect("a client has accepted the address");
    endpoint.connect_timeout(Duration::from_secs(1)).connect_lazy()
}
