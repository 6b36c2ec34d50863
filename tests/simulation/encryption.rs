//! Encrypted nodes under the faults of a seed, while an operator rotates their keys and erases, again and again.
//!
//! The operator destroys a node's old keys the moment that it reports a rotation as finished. A node that needs one afterwards, for
//! example after a power cut, stops, and that fails the run. Keys and nonces do not follow from the seed.

use std::{sync::atomic::Ordering, time::Duration};

use futures_util::future::join_all;
use meshstore::Client;
use meshstore_test_support::keys::KeyFile;
use tokio::time::sleep;

use super::{
    LENGTH,
    clients::{Ended, Plan},
    invariants,
    ledger::Event,
    number,
    world::{Script, run_script},
};

const POLL: Duration = Duration::from_millis(50);

/// The operator. `keys` are those of the nodes 1, 2 and so on.
pub async fn operate(plan: Plan, keys: Vec<KeyFile>, seed: u64) -> Ended {
    let client = plan.client(seed)?;
    let rotations = (1..).zip(&keys).map(|(node, keys)| rotate(&plan, &client, node, keys));
    tokio::join!(join_all(rotations), erase(&plan, &client));
    plan.working.fetch_sub(1, Ordering::SeqCst);
    Ok(())
}

async fn rotate(plan: &Plan, client: &Client, node: u64, keys: &KeyFile) {
    let client = client.clone().pin(&format!("n{node}:7401")).unwrap();
    while !*plan.healed.lock().unwrap() {
        let status = client.cluster().rotate_key().await;
        if status.is_ok_and(|status| status.rotation.is_none() && status.old_key_bytes == 0) {
            keys.drop_old_keys();
            keys.add_key();
            plan.ledger.record(Event::Rotated { node });
        }
        sleep(POLL).await;
    }
}

/// Ends with a complete erasure.
async fn erase(plan: &Plan, client: &Client) {
    while !*plan.healed.lock().unwrap() {
        sleep(LENGTH / 4).await;
        while client.cluster().erase(vec!["audit".into()], false).await.is_err() {
            sleep(POLL).await;
        }
        while !client.cluster().erasure().await.is_ok_and(|erasure| erasure.stage.is_empty()) {
            sleep(POLL * 10).await;
        }
    }
}

#[test]
#[ignore = "second tier"]
fn rotations_and_erasures_lose_nothing() {
    // Workloads that read past revisions are excluded, since they would miss the erased data.
    const WORKLOADS: [&str; 6] = ["freshness", "bank", "register", "counter", "documents", "mailbox"];
    let first = number("SIMULATION_SEED").unwrap_or(0);
    let mut rotations = 0;
    for seed in first..first + number("SIMULATION_SEEDS").unwrap_or(6) {
        println!("seed {seed}");
        let workload = Some(WORKLOADS[seed as usize % WORKLOADS.len()]);
        let report = run_script(seed, LENGTH, Script { encrypted: true, workload, ..Script::default() });
        invariants::check(&report).unwrap_or_else(|broken| panic!("{broken}\n{}", report.ledger.history()));
        rotations += report.ledger.events().iter().filter(|(_, event)| matches!(event, Event::Rotated { .. })).count();
    }
    println!("{rotations} rotations");
    assert!(rotations > 30);
}
