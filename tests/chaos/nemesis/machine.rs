//! CPU contention from other programs.

use super::World;

pub fn starve(world: &mut World) -> String {
    let id = world.any();
    match world.cluster.node(id).limit_cpu(Some(5)) {
        Ok(()) => format!("node {id} at 5 % of a processor"),
        Err(error) => format!("node {id} could not be starved: {error}"),
    }
}

pub fn heal(world: &mut World) {
    for id in world.cluster.ids() {
        if let Err(error) = world.cluster.node(id).limit_cpu(None) {
            world.violations.push(format!("the limits of node {id} stay: {error}"));
        }
    }
}
