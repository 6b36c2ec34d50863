//! Processes that are killed, paused, shut down and started.

use std::time::Duration;

use rand::RngExt;

use super::{Nemesis, World};
use crate::chaos::cluster::within;

/// How long each node has to become ready before the next one is stopped.
const READY_TIMEOUT: Duration = Duration::from_secs(5);

pub async fn inject(nemesis: Nemesis, world: &mut World) -> String {
    match nemesis {
        Nemesis::KillOne => {
            let id = world.any();
            kill(world, &[id])
        }
        Nemesis::KillLeader => {
            let id = world.leader().await;
            kill(world, &[id])
        }
        Nemesis::KillMajority => {
            let ids = world.majority();
            kill(world, &ids)
        }
        Nemesis::KillAll => {
            let ids = world.cluster.ids();
            kill(world, &ids)
        }
        Nemesis::KillAtSync => {
            let id = world.leader().await;
            let when = world.rng.random_range(1..60);
            let node = world.cluster.node(id);
            node.may_end = true;
            node.inject("fdatasync", &format!("signal=SIGKILL:when={when}"));
            format!("kill node {id} in fdatasync {when}")
        }
        Nemesis::PauseOne => {
            let id = world.any();
            pause(world, &[id])
        }
        Nemesis::PauseLeader => {
            let id = world.leader().await;
            pause(world, &[id])
        }
        Nemesis::PauseMajority => {
            let ids = world.majority();
            pause(world, &ids)
        }
        Nemesis::Restart => roll(world, false).await,
        Nemesis::Upgrade => roll(world, true).await,
        _ => unreachable!("{nemesis:?} is of another family"),
    }
}

fn kill(world: &mut World, ids: &[u64]) -> String {
    world.cluster.kill(ids);
    // Half of the time the nodes restart at once, before the others have noticed.
    let at_once = world.rng.random_bool(0.5);
    if at_once {
        for id in ids {
            world.cluster.node(*id).start();
        }
    }
    format!("kill {}{}", names(ids), if at_once { ", start" } else { "" })
}

fn pause(world: &mut World, ids: &[u64]) -> String {
    for id in ids {
        world.cluster.node(*id).pause();
    }
    format!("pause {}", names(ids))
}

/// Shuts down and restarts one node after the other, with the same build or the other one.
async fn roll(world: &mut World, upgrade: bool) -> String {
    let other_binary = world.other_binary.clone();
    for id in world.cluster.ids() {
        // A node that is being removed stops by itself, and with an error.
        if world.leaving.contains(&id) {
            continue;
        }
        let node = world.cluster.node(id);
        if node.runs()
            && let Err(error) = node.terminate().await
        {
            world.violations.push(error);
        }
        let node = world.cluster.node(id);
        if let (true, Some(binary)) = (upgrade, &other_binary) {
            // The next upgrade switches back to the other binary.
            node.binary =
                if node.binary == *binary { meshstore_test_support::processes::binary() } else { binary.clone() };
        }
        node.start();
        // During another fault the node may not find the others. Then `heal` waits for it.
        let node = world.cluster.node(id);
        within(READY_TIMEOUT, async || (node.has_ended() || node.is_ready().await).then_some(())).await;
    }
    if upgrade { "start all with the other build".into() } else { "stop and start all in turn".into() }
}

pub fn heal(world: &mut World) {
    for node in &mut world.cluster.nodes {
        node.resume();
        node.detach();
    }
}

pub fn names(ids: &[u64]) -> String {
    let names: Vec<String> = ids.iter().map(u64::to_string).collect();
    format!("node {}", names.join("+"))
}
