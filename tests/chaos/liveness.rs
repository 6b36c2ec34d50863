//! The liveness phase with real processes: permanent faults hit a minority, and the cluster must make progress under
//! load (`meshstore_check::liveness`). Link faults are injected in the switch if there is one; disk and clock faults
//! are those of `meshstore dev`.

use std::time::Duration;

use meshstore_check::{
    liveness::{AgeLimits, Load, Phase, Usage},
    run::{channel, now_ns},
};
use meshstore_dev::{Party, used_bytes};
use meshstore_test_support::{
    lasting::{EXCURSION, Lasting, Scenario, THIN_LINK_DELAY, YEAR_MS, gauge},
    processes::http_get,
};

use super::{
    cluster::{Cluster, LIMIT},
    nemesis::{World, network},
    node::Node,
};

/// The free space of a size-limited disk when the phase begins.
const FREE_BYTES: u64 = 64 << 20;

/// Runs the phase on a healthy cluster, and heals it afterwards. Returns a summary, or the violation.
pub async fn run(world: &mut World, scenario: &Scenario) -> Result<String, String> {
    let ages = AgeLimits::prepare(&world.cluster.client(LIMIT)).await.map_err(|error| error.to_string())?;
    let leader = world.leader().await;
    let victims = scenario.victims(&world.cluster.ids(), leader);
    if scenario.limits_disks() {
        world.cluster.nodes.iter_mut().for_each(|node| node.shrink_disk(FREE_BYTES));
    }
    inject_scenario(world, scenario, &victims);

    let overwritten_bytes = if scenario.small_disks { 20 << 20 } else { 4 << 20 };
    let load = Load { overwritten_bytes, deleted_keys: 8_192, total_bytes: 128 << 20, bytes_per_second: 8 << 20 };
    let phase = phase(&world.cluster, scenario, &victims, load);
    let is_healthy = |node: &Node| phase.healthy.contains(&node.client);
    let serving = world.cluster.nodes.iter().filter(|node| node.serves());
    let measured: Vec<_> =
        serving.map(|node| (node.id, node.http.clone(), is_healthy(node).then(|| node.data.clone()))).collect();
    let measure = async || {
        let mut usage = Vec::new();
        for (node, http, data) in &measured {
            let node = *node;
            usage.extend(data.as_ref().map(|data| Usage { node, resource: "disk", bytes: used_bytes(data) }));
            let resident = http_get(http, "/metrics").await.and_then(|(_, metrics)| gauge(&metrics, "memory_bytes"));
            usage.extend(resident.map(|bytes| Usage { node, resource: "memory", bytes }));
        }
        usage
    };
    let excursion = async {
        if scenario.clock_excursion {
            world.cluster.node(leader).change_faults(|faults| faults.skew_ms = YEAR_MS);
            tokio::time::sleep(EXCURSION).await;
            world.cluster.node(leader).change_faults(|faults| faults.skew_ms = 0);
        }
    };
    let ((), outcome) = tokio::join!(excursion, phase.run(&ages, measure));
    world.heal().await;
    outcome
}

/// The progress requirements for a cluster with these faults.
pub fn phase(cluster: &Cluster, scenario: &Scenario, victims: &[(u64, Lasting)], load: Load) -> Phase {
    let fault_of = |node: &Node| victims.iter().find(|(id, _)| *id == node.id).map(|(_, fault)| *fault);
    let endpoints = |is_selected: fn(Option<Lasting>) -> bool| {
        let nodes = cluster.nodes.iter().filter(|node| is_selected(fault_of(node)));
        nodes.map(|node| node.client.clone()).collect()
    };
    Phase {
        client: cluster.client(LIMIT),
        now_ns,
        channel,
        healthy: endpoints(|fault| fault.is_none()),
        reachable: endpoints(|fault| fault.is_some_and(Lasting::is_reachable)),
        partly_connected: Vec::new(),
        bits_per_second: scenario.thinnest(),
        recovery: Duration::ZERO,
        has_small_disks: scenario.small_disks,
        load,
    }
}

/// Injects the scenario's link faults and the victims' faults.
pub fn inject_scenario(world: &mut World, scenario: &Scenario, victims: &[(u64, Lasting)]) {
    let all = world.cluster.ids();
    for node in &world.cluster.nodes {
        if let Some(bits_per_second) = scenario.bits_per_second {
            world.links.throttle(Party::Node(node.id), bits_per_second);
            world.links.delay(node.id, THIN_LINK_DELAY);
        }
    }
    for (id, fault) in victims {
        fault.add_to(&mut world.links, *id, &all);
        let node = world.cluster.node(*id);
        match fault {
            Lasting::Down => node.kill(),
            // Every earlier fault was healed, so the node gets one that only real processes can have.
            Lasting::Unhealed => node.pause(),
            Lasting::HungDisk => node.change_faults(|faults| faults.is_disk_hung = true),
            Lasting::FullDisk => node.shrink_disk(0),
            Lasting::ClockAhead => node.change_faults(|faults| faults.skew_ms = YEAR_MS),
            Lasting::Isolated | Lasting::Deaf | Lasting::Mute | Lasting::ThinLinks(_) | Lasting::LargePacketsLost => {}
        }
    }
    network::apply_link_faults(world);
}
