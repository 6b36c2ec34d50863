//! Membership changes during the faults of a seed. About half of the seeds have them.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use meshstore::{Client, Error};
use meshstore_test_support::sim_disk::Loss;
use rand::{RngExt, rngs::StdRng};
use tokio::sync::Notify;

use super::{
    clients::{Ended, Plan},
    faults::Fault,
    ledger::Event,
};

/// Pause between two attempts to invite a node.
const RETRY_PAUSE: Duration = Duration::from_millis(500);

/// One change of the membership.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Churn {
    /// Starts a new node, which asks to join or is invited.
    Join(u64),
    /// An operator removes a node. It may not be a member, or be the last one.
    Remove(u64),
    /// An operator removes the current leader.
    RemoveLeader,
    /// An operator transfers leadership to another node.
    Transfer,
}

/// Keeps a node waiting until it is to start for the first time.
#[derive(Clone, Default)]
pub struct Gate {
    open: Arc<AtomicBool>,
    opened: Arc<Notify>,
}

impl Gate {
    /// An open gate, for a node that runs from the beginning.
    pub fn opened() -> Self {
        let gate = Self::default();
        gate.open();
        gate
    }

    pub fn is_open(&self) -> bool {
        self.open.load(Ordering::SeqCst)
    }

    pub fn open(&self) {
        self.open.store(true, Ordering::SeqCst);
        self.opened.notify_one();
    }

    /// Waits until the gate is open. It stays open when the node restarts.
    pub async fn pass(&self) {
        while !self.is_open() {
            self.opened.notified().await;
        }
    }
}

/// The plan of a seed: the number of spare nodes, the changes, and the faults that hit new nodes, each in order of time.
#[derive(Default)]
pub struct ChurnPlan {
    pub spares: u64,
    pub changes: Vec<(Duration, Churn)>,
    pub faults: Vec<(Duration, Fault)>,
}

/// Chooses the plan of a seed.
pub fn plan(rng: &mut StdRng, founders: u64, length: Duration) -> ChurnPlan {
    let mut churn_plan = ChurnPlan::default();
    if rng.random_bool(0.5) {
        return churn_plan;
    }
    let part = |rng: &mut StdRng, from: f64, to: f64| length.mul_f64(rng.random_range(from..to));
    churn_plan.spares = rng.random_range(1..=2);
    let all = founders + churn_plan.spares;
    for id in founders + 1..=all {
        let at = part(rng, 0.05, 0.6);
        churn_plan.changes.push((at, Churn::Join(id)));
        if rng.random_bool(0.6) {
            let at = at + Duration::from_millis(rng.random_range(0..1_500));
            churn_plan.faults.push((at, Fault::Crash(id, Loss::Torn)));
            churn_plan.faults.push((at + Duration::from_millis(rng.random_range(10..2_000)), Fault::Restart(id)));
        }
    }
    for _ in 0..rng.random_range(0..=all.min(3)) {
        let at = part(rng, 0.3, 1.0);
        let change = if rng.random_bool(0.3) { Churn::RemoveLeader } else { Churn::Remove(rng.random_range(1..=all)) };
        churn_plan.changes.push((at, change));
    }
    if rng.random_bool(0.5) {
        churn_plan.changes.push((part(rng, 0.1, 1.0), Churn::Transfer));
    }
    churn_plan.changes.sort_by_key(|(at, _)| *at);
    churn_plan
}

/// The operator: makes the changes at their times, one after the other. A change that is refused or times out is not
/// retried.
pub async fn operate(plan: Plan, changes: Vec<(Duration, Churn)>, gates: Vec<Gate>, seed: u64) -> Ended {
    let client = plan.client(seed)?;
    for (at, change) in changes {
        let now = turmoil::sim_elapsed().unwrap_or_default();
        tokio::time::sleep(at.saturating_sub(now)).await;
        let outcome = make(&client, &change, &gates).await.map_or_else(|error| error.to_string(), |()| "done".into());
        plan.ledger.record(Event::Churned { change: format!("{change:?}"), outcome });
    }
    plan.working.fetch_sub(1, Ordering::SeqCst);
    Ok(())
}

/// Whether a new node waits for an invitation; the others ask to join by themselves.
pub fn is_invited(id: u64) -> bool {
    id.is_multiple_of(2)
}

/// Invites a started node, and retries until it is a member, since the node does not request to join by itself.
async fn invite(client: &Client, id: u64) -> meshstore::Result<()> {
    loop {
        match client.cluster().add(id, format!("n{id}:7501"), false).await {
            Ok(_) => return Ok(()),
            Err(Error::Refused(reason)) if !reason.contains("start the node there first") => {
                return Err(Error::Refused(reason));
            }
            Err(_) => tokio::time::sleep(RETRY_PAUSE).await,
        }
    }
}

async fn make(client: &Client, change: &Churn, gates: &[Gate]) -> meshstore::Result<()> {
    let cluster = client.cluster();
    match change {
        Churn::Join(id) => {
            gates[usize::try_from(id - 1).unwrap()].open();
            if is_invited(*id) {
                invite(client, *id).await?;
            }
        }
        Churn::Remove(id) => drop(cluster.remove(*id).await?),
        Churn::RemoveLeader => drop(cluster.remove(cluster.members().await?.leader_id).await?),
        Churn::Transfer => drop(cluster.transfer_leadership(0).await?),
    }
    Ok(())
}
