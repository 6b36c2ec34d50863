//! The faults that `meshstore dev` injects inside a node: slow, hung and small disks, delayed apply, wrong clocks, lost
//! responses.

use std::time::Duration;

use meshstore_dev::{Drift, NodeFaults};
use meshstore_platform::{Clock as _, clock::RealClock};
use meshstore_test_support::lasting::YEAR_MS;
use rand::RngExt;

use super::{Nemesis, World};

pub async fn inject(nemesis: Nemesis, world: &mut World) -> String {
    let hits_leader = matches!(nemesis, Nemesis::LeaderLags | Nemesis::HungDisk | Nemesis::ClockYear);
    let id = if hits_leader { world.leader().await } else { world.any() };
    let node = world.cluster.node(id);
    match nemesis {
        Nemesis::SlowSync => {
            node.change_faults(|faults| faults.sync_delay = Duration::from_millis(300));
            format!("syncs of node {id} take 300 ms more")
        }
        Nemesis::LeaderLags => {
            node.change_faults(|faults| faults.apply_delay = Duration::from_millis(150));
            format!("node {id} applies up to 150 ms late")
        }
        Nemesis::ClockJump => {
            let by_s: i32 = world.rng.random_range(-86_400..=86_400);
            node.change_faults(|faults| faults.skew_ms = i64::from(by_s) * 1_000);
            format!("clock of node {id}: {by_s:+} s")
        }
        Nemesis::ClockRate => {
            let rate = [0.5, 0.8, 1.2, 2.0, 5.0][world.rng.random_range(0..5)];
            node.change_faults(|faults| faults.drift = Some(Drift { since_ms: RealClock.wall_ms(), rate }));
            format!("clock of node {id}: x{rate}")
        }
        Nemesis::ClockYear => {
            node.change_faults(|faults| faults.skew_ms = YEAR_MS);
            format!("clock of node {id}: a year ahead")
        }
        Nemesis::HungDisk => {
            node.change_faults(|faults| faults.is_disk_hung = true);
            format!("the disk of node {id} hangs")
        }
        Nemesis::SmallDisk => {
            let free_mib: u64 = world.rng.random_range(0..=16);
            node.shrink_disk(free_mib << 20);
            format!("the disk of node {id} has {free_mib} MiB free")
        }
        Nemesis::DropResponses => {
            for node in &mut world.cluster.nodes {
                node.change_faults(|faults| faults.dropped_answers_percent = 50);
            }
            "half of the responses to writes are lost".into()
        }
        _ => unreachable!("{nemesis:?} is of another family"),
    }
}

pub fn heal(world: &mut World) {
    for node in &mut world.cluster.nodes {
        node.change_faults(|faults| *faults = NodeFaults::default());
    }
}
