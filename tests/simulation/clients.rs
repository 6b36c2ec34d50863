//! The simulated clients: workloads during the faults, and the final checks once all faults are over.

use std::{
    sync::{
        Arc, Mutex,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use futures_util::future::LocalBoxFuture;
use meshstore::{Client, client::Status, proto::v1::MemberStatus};
use meshstore_check::workloads::{Stage, Worker, Workload};
use meshstore_test_support::simulated;
use rand::{SeedableRng, rngs::StdRng};
use tonic::transport::{Channel, Endpoint};

use super::ledger::{Event, Ledger};

/// What the clients share with the world.
#[derive(Clone)]
pub struct Plan {
    pub ledger: Ledger,
    pub stage: Arc<Stage>,
    pub workloads: Vec<Arc<dyn Workload>>,
    /// How many workloads have written their initial data.
    pub prepared: Arc<AtomicUsize>,
    /// How many clients are still working.
    pub working: Arc<AtomicUsize>,
    /// Set by the world when all faults are undone.
    pub healed: Arc<Mutex<bool>>,
    /// What the final checks are waiting for, to explain a run that does not end.
    pub waiting_for: Arc<Mutex<String>>,
}

pub type Ended = Result<(), Box<dyn std::error::Error>>;

/// Pause between two attempts.
const PAUSE: Duration = Duration::from_millis(50);
/// Pause between two rounds of polling all nodes. It is longer, since the simulated network uses up a port for each
/// refused connection.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

pub fn now_ns() -> u64 {
    u64::try_from(turmoil::sim_elapsed().unwrap_or_default().as_nanos()).unwrap()
}

/// A connection to a node's client listener.
pub fn channel(endpoint: &str) -> Channel {
    simulated::channel(Endpoint::from_shared(format!("http://{endpoint}")).unwrap())
}

impl Plan {
    pub fn client(&self, seed: u64) -> meshstore::Result<Client> {
        Client::builder()
            .endpoints(self.stage.endpoints.clone())
            .deadline(Duration::from_secs(5))
            .seed(seed)
            .connector(simulated::channel)
            .clock(simulated::elapsed)
            .connect_lazy()
    }

    /// Explains why the run does not end.
    pub fn stuck(&self) -> String {
        match self.working.load(Ordering::SeqCst) {
            0 => format!("it waits for {}", self.waiting_for.lock().unwrap()),
            clients => format!("{clients} clients still work"),
        }
    }

    fn worker(&self, process: u64, seed: u64) -> meshstore::Result<Worker> {
        let rng = StdRng::seed_from_u64(seed);
        Ok(Worker { client: self.client(seed)?, process, rng, stage: self.stage.clone() })
    }
}

/// Runs these tasks concurrently on one simulated machine.
pub async fn run_concurrently(tasks: Vec<LocalBoxFuture<'static, Ended>>) -> Ended {
    let tasks: Vec<_> = tasks.into_iter().map(tokio::task::spawn_local).collect();
    for task in tasks {
        task.await??;
    }
    Ok(())
}

/// Runs one client of a workload.
pub async fn work(plan: Plan, workload: usize, process: u64, seed: u64) -> Ended {
    while plan.prepared.load(Ordering::SeqCst) < plan.workloads.len() {
        tokio::time::sleep(PAUSE).await;
    }
    plan.workloads[workload].clone().work(plan.worker(process, seed)?).await;
    plan.working.fetch_sub(1, Ordering::SeqCst);
    Ok(())
}

/// Writes the initial data of all workloads.
pub async fn prepare(plan: Plan, seed: u64) -> Ended {
    for workload in &plan.workloads {
        while workload.clone().prepare(plan.client(seed)?).await.is_err() {
            tokio::time::sleep(PAUSE).await;
        }
        plan.prepared.fetch_add(1, Ordering::SeqCst);
    }
    Ok(())
}

/// After all faults: makes the last reads, waits until the nodes agree, and records the final status of each.
pub async fn conclude(plan: Plan, seed: u64) -> Ended {
    while !*plan.healed.lock().unwrap() || plan.working.load(Ordering::SeqCst) > 0 {
        tokio::time::sleep(PAUSE).await;
    }
    let waits_for = |description: String| *plan.waiting_for.lock().unwrap() = description;
    for workload in &plan.workloads {
        waits_for(format!("the last reads of {}", workload.name()));
        workload.clone().conclude(plan.worker(0, seed)?).await?;
    }
    let client = plan.client(seed)?;
    let (statuses, members) = loop {
        let members = settled(&client).await;
        let results = client.cluster().status_of_all(true).await;
        let mut statuses: Vec<_> = results.into_iter().filter_map(|(_, status)| status.ok()).collect();
        statuses.sort_by_key(|status| status.node_id);
        let has_leader = statuses.iter().any(|status| status.leader_id != 0);
        let same_applied_index = statuses.windows(2).all(|pair| pair[0].applied_index == pair[1].applied_index);
        let fully_applied = statuses.iter().all(|status| status.applied_index == status.last_log_index);
        // Removed nodes must have stopped, so only members may respond.
        let only_members = statuses.iter().map(|status| status.node_id).eq(members.iter().copied());
        if !members.is_empty() && only_members && has_leader && same_applied_index && fully_applied {
            break (statuses, members);
        }
        let summary = |status: &Status| (status.node_id, status.leader_id, status.applied_index, status.last_log_index);
        waits_for(format!("the members {members:?}; there are {:?}", statuses.iter().map(summary).collect::<Vec<_>>()));
        tokio::time::sleep(POLL_INTERVAL).await;
    };
    plan.ledger.record(Event::Members { nodes: members });
    for status in statuses {
        plan.ledger.record(Event::Final {
            node: status.node_id,
            applied_index: status.applied_index,
            revision: status.revision,
            state_hash: status.state_hash,
        });
    }
    Ok(())
}

/// The members, once no change of the membership is pending; until then an empty list.
async fn settled(client: &Client) -> Vec<u64> {
    let Ok(listed) = client.cluster().members().await else { return Vec::new() };
    let is_pending = |status: &MemberStatus| status.to_be_voter || status.to_be_removed || status.to_be_added;
    if listed.members.iter().any(is_pending) {
        return Vec::new();
    }
    listed.members.into_iter().filter_map(|status| Some(status.member?.node_id)).collect()
}
