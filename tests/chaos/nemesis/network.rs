//! Partitions and bad links between nodes. Clients still reach every node, except where a fault cuts them off. So they
//! also send requests to an isolated leader, which must not return stale data.

use std::time::Duration;

use meshstore_dev::{Links, Party};
use meshstore_test_support::lasting::Lasting;
use rand::RngExt;

use super::{Nemesis, World, processes::names};
use crate::chaos::network::{Link, Network};

pub async fn inject(nemesis: Nemesis, world: &mut World) -> String {
    let id = match nemesis {
        Nemesis::IsolateLeader | Nemesis::CutClients | Nemesis::LargePackets => world.leader().await,
        _ => world.any(),
    };
    let minority = world.minority();
    let mut ids = world.cluster.ids();
    ids.rotate_left(world.rng.random_range(0..world.cluster.nodes.len()));
    let one = parties(&[id]);
    let all = parties(&ids);
    let links = &mut world.links;
    let description = match (nemesis, &world.cluster.network) {
        (Nemesis::IsolateOne | Nemesis::IsolateLeader, _) => {
            links.cut(&one, &all);
            format!("isolate node {id}")
        }
        (Nemesis::Halves, _) => {
            ids.retain(|id| !minority.contains(id));
            links.cut(&parties(&minority), &parties(&ids));
            format!("cut off {}", names(&minority))
        }
        (Nemesis::OneWayIn, _) => {
            links.cut_one_way(&all, &one);
            format!("nothing to node {id}")
        }
        (Nemesis::OneWayOut, _) => {
            links.cut_one_way(&one, &all);
            format!("nothing from node {id}")
        }
        (Nemesis::Ring, _) => {
            links.ring(&all);
            "each node reaches its neighbours only".into()
        }
        (Nemesis::Bridge, _) => {
            links.bridge(&all);
            format!("two parts, node {} between them", ids[ids.len() / 2])
        }
        (Nemesis::CutClients, _) => {
            links.cut(&one, &[Party::Clients]);
            format!("clients do not reach node {id}")
        }
        (Nemesis::Throttle, _) => {
            let mbit: u64 = world.rng.random_range(1..=20);
            all.iter().for_each(|node| links.throttle(*node, mbit * 1_000_000));
            format!("links of {mbit} Mbit/s")
        }
        (Nemesis::LargePackets, _) => {
            Lasting::LargePacketsLost.add_to(links, id, &ids);
            format!("large packets of node {id} are lost")
        }
        (Nemesis::Delay, None) => {
            ids.iter().for_each(|id| links.delay(*id, Duration::from_millis(50)));
            "delay of 50 ms".into()
        }
        (_, network) => return impair_links(nemesis, network.as_ref().expect("this fault has asked for it")),
    };
    apply_link_faults(world);
    description
}

fn parties(ids: &[u64]) -> Vec<Party> {
    ids.iter().copied().map(Party::Node).collect()
}

/// Applies the link faults in the switch or, if there is no switch, inside the nodes.
pub fn apply_link_faults(world: &mut World) {
    let nodes = &mut world.cluster.nodes;
    let Some(network) = &world.cluster.network else {
        let peers = nodes.iter().map(|node| (node.id, node.peer.clone())).collect();
        for node in nodes {
            let id = node.id;
            node.change_faults(|faults| world.links.apply(id, &peers, faults));
        }
        return;
    };
    let others = nodes.iter().map(|node| (Party::Node(node.id), node.slot as usize)).chain([(Party::Clients, 0)]);
    for node in nodes.iter() {
        for (other, port) in others.clone() {
            let link = world.links.link(node.id, other);
            // A link without a fault here keeps the rules that another fault has set.
            if link != meshstore_dev::Link::default() {
                let meshstore_dev::Link { delay, bits_per_second, max_packet_bytes, .. } = link;
                let rules = Link { delay, bits_per_second, max_packet_bytes, ..Link::default() };
                network.set(node.slot as usize, port, Link { cut: link.cannot_send, ..rules });
                network.set(port, node.slot as usize, Link { cut: link.cannot_receive, ..rules });
            }
        }
    }
}

fn impair_links(nemesis: Nemesis, network: &Network) -> String {
    let whole = Link::default();
    match nemesis {
        Nemesis::Delay => {
            let delay = Duration::from_millis(20);
            let jitter = Duration::from_millis(60);
            network.set_all(Link { delay, jitter, ..whole });
            "delay of 20 to 80 ms".into()
        }
        Nemesis::Loss => {
            network.set_all(Link { loss: 0.1, ..whole });
            "loss of 10 %".into()
        }
        Nemesis::Duplicates => {
            network.set_all(Link { duplicate: 0.33, ..whole });
            "duplicates".into()
        }
        Nemesis::Reorder => {
            network.set_all(Link { delay: Duration::from_millis(2), reorder: 0.25, ..whole });
            "reordering".into()
        }
        Nemesis::Damage => {
            network.set_all(Link { damage: 0.02, ..whole });
            "damaged payloads".into()
        }
        _ => unreachable!("{nemesis:?} is of another family"),
    }
}

pub fn heal(world: &mut World) {
    world.links = Links::default();
    if let Some(network) = &world.cluster.network {
        network.clear();
    }
}
