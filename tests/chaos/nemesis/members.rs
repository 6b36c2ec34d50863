//! Member replacement. A removed node never comes back: a new node with a new id takes over its disk and addresses, and
//! joins.
//!
//! During other faults a change may be refused, or its outcome unknown. Then `heal` completes it: a node that was to be removed
//! is replaced once the other faults are over.

use std::time::Duration;

use super::{Nemesis, World};
use crate::chaos::cluster::{LIMIT, within};

/// Deadline of a membership change while other faults are active.
const DEADLINE: Duration = Duration::from_secs(5);
/// How long a removed node has to notice it and stop.
const STOP_TIMEOUT: Duration = Duration::from_secs(3);

pub async fn inject(nemesis: Nemesis, world: &mut World) -> String {
    let id = match nemesis {
        Nemesis::Replace => world.any(),
        Nemesis::ReplaceLeader => world.leader().await,
        Nemesis::Transfer => return transfer(world).await,
        _ => unreachable!("{nemesis:?} is of another family"),
    };
    if world.cluster.nodes.len() == 1 {
        return "nobody is left if the only node goes".into();
    }
    world.leaving.insert(id);
    match world.cluster.client(DEADLINE).cluster().remove(id).await {
        Ok(_) if world.broken.contains(&id) || world.is_aside(id) => {
            format!("node {id} is taken out, its place waits for a new disk")
        }
        Ok(_) => format!("node {id} is taken out, node {} takes its place", replace(world, id).await),
        Err(error) => format!("node {id} is to be taken out: {error}"),
    }
}

async fn transfer(world: &World) -> String {
    match world.cluster.client(DEADLINE).cluster().transfer_leadership(0).await {
        Ok(written) => format!("node {} leads", written.leader_id),
        Err(error) => format!("another is to lead: {error}"),
    }
}

/// Starts a new node to replace a removed one. Returns its id.
async fn replace(world: &mut World, id: u64) -> u64 {
    let node = world.cluster.node(id);
    // The node stops by itself, unless it is cut off from all nodes that could notify it.
    if node.runs() && node.exit(STOP_TIMEOUT).await.is_none() {
        node.kill();
    }
    world.leaving.remove(&id);
    // If the disk is full, that affects the new node, too.
    let may_end = world.cluster.node(id).may_end;
    let new = world.cluster.renew(id);
    world.cluster.node(new).start();
    world.cluster.node(new).may_end = may_end;
    new
}

pub async fn heal(world: &mut World) {
    while let Some(id) = world.leaving.first().copied() {
        for node in world.cluster.nodes.iter_mut().filter(|node| node.id != id && !node.runs()) {
            node.start();
        }
        let client = world.cluster.client(DEADLINE);
        let out = within(LIMIT, async || {
            let members = client.cluster().members().await.ok()?;
            let is_member =
                members.members.iter().filter_map(|known| known.member.as_ref()).any(|known| known.node_id == id);
            if is_member {
                // This may be refused until the other nodes are ready; then it is retried.
                drop(client.cluster().remove(id).await);
            }
            (!is_member).then_some(())
        });
        if out.await.is_none() {
            world.violations.push(format!("node {id} could not be taken out within {LIMIT:?}"));
            world.leaving.clear();
            return;
        }
        replace(world, id).await;
    }
}
