//! The network of a cluster: partitions, delays, bandwidth limits and packet loss.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use crate::channel::{Link, NodeFaults};

/// One end of a link.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Party {
    /// The node with this id.
    Node(u64),
    /// All clients.
    Clients,
    /// The clients in the process with this id, and in its descendants.
    Process(u32),
}

/// The faults of the network. They are cumulative.
#[derive(Clone, Debug, Default)]
pub struct Links {
    /// The cut links, as (sender, receiver).
    cuts: BTreeSet<(Party, Party)>,
    delays: BTreeMap<u64, Duration>,
    pub(crate) bits_per_second: Limits,
    pub(crate) max_packet_bytes: Limits,
}

/// Per-party link limits. A node's limit applies to its links to other nodes, but not to its link to the clients.
#[derive(Clone, Debug, Default)]
pub(crate) struct Limits(BTreeMap<Party, u64>);

impl Limits {
    /// 0 removes the limit.
    fn set(&mut self, party: Party, limit: u64) {
        self.0.insert(party, limit);
    }

    pub(crate) fn of(&self, party: Party) -> Option<u64> {
        self.0.get(&party).copied().filter(|limit| *limit > 0)
    }

    fn between(&self, node: u64, other: Party) -> Option<u64> {
        let shared = if let Party::Node(_) = other { Party::Node(node) } else { Party::Clients };
        self.of(shared).into_iter().chain(self.of(other)).min()
    }
}

impl Links {
    /// Blocks all traffic from `from` to `to`.
    pub fn cut_one_way(&mut self, from: &[Party], to: &[Party]) {
        for from in from {
            self.cuts.extend(to.iter().filter(|to| *to != from).map(|to| (*from, *to)));
        }
    }

    /// Cuts two groups off from each other.
    pub fn cut(&mut self, one: &[Party], other: &[Party]) {
        self.cut_one_way(one, other);
        self.cut_one_way(other, one);
    }

    /// Cuts links so that each node reaches only its two neighbours. With three nodes that would cut nothing, so the
    /// ring is left open.
    pub fn ring(&mut self, nodes: &[Party]) {
        for (position, one) in nodes.iter().enumerate() {
            let closes_ring = position == 0 && nodes.len() > 3;
            self.cut(&[*one], nodes.get(position + 2..nodes.len() - usize::from(closes_ring)).unwrap_or_default());
        }
    }

    /// Splits the nodes into two halves that both reach the middle node, but not each other.
    pub fn bridge(&mut self, nodes: &[Party]) {
        let (left, rest) = nodes.split_at(nodes.len() / 2);
        self.cut(left, rest.get(1..).unwrap_or_default());
    }

    /// Puts a new node on the same side of every partition as another.
    pub(crate) fn copy_partitions(&mut self, new: u64, other: u64) {
        let replace = |party| if party == Party::Node(other) { Party::Node(new) } else { party };
        let cuts: Vec<_> = self.cuts().map(|(from, to)| (replace(from), replace(to))).collect();
        self.cuts.extend(cuts);
    }

    /// Delays a node's traffic in both directions. Between two delayed nodes, the longer delay applies.
    pub fn delay(&mut self, node: u64, delay: Duration) {
        self.delays.insert(node, delay);
    }

    /// Limits the bandwidth of each link between a party and the other nodes; 0 removes the limit.
    pub fn throttle(&mut self, party: Party, bits_per_second: u64) {
        self.bits_per_second.set(party, bits_per_second);
    }

    /// Drops larger packets between a party and the other nodes, as an MTU black hole does; 0 removes the limit.
    pub fn drop_packets(&mut self, party: Party, max_bytes: u64) {
        self.max_packet_bytes.set(party, max_bytes);
    }

    /// The cut links, as (sender, receiver).
    fn cuts(&self) -> impl Iterator<Item = (Party, Party)> {
        self.cuts.iter().copied()
    }

    /// The ids of the processes that a fault names.
    pub(crate) fn processes(&self) -> BTreeSet<u32> {
        let limited = self.bits_per_second.0.keys().chain(self.max_packet_bytes.0.keys()).copied();
        let parties = self.cuts().flat_map(<[Party; 2]>::from).chain(limited);
        parties.filter_map(|party| if let Party::Process(pid) = party { Some(pid) } else { None }).collect()
    }

    /// Writes a node's links into its faults. `peers` has the peer address of each node.
    pub fn apply(&self, node: u64, peers: &BTreeMap<u64, String>, faults: &mut NodeFaults) {
        faults.clients = self.link(node, Party::Clients);
        faults.processes =
            self.processes().into_iter().map(|pid| (pid, self.link(node, Party::Process(pid)))).collect();
        faults.peers = peers.iter().map(|(id, address)| (address.clone(), self.link(node, Party::Node(*id)))).collect();
    }

    /// Whether two nodes can reach each other in both directions.
    pub(crate) fn connects(&self, one: u64, other: u64) -> bool {
        let link = self.link(one, Party::Node(other));
        !link.cannot_send && !link.cannot_receive
    }

    /// The link between a node and another party.
    pub fn link(&self, node: u64, other: Party) -> Link {
        let (delay_of_other, group) = match other {
            Party::Node(id) => (self.delays.get(&id), other),
            Party::Clients | Party::Process(_) => (None, Party::Clients),
        };
        Link {
            cannot_send: [other, group].iter().any(|to| self.cuts.contains(&(Party::Node(node), *to))),
            cannot_receive: [other, group].iter().any(|from| self.cuts.contains(&(*from, Party::Node(node)))),
            delay: self.delays.get(&node).max(delay_of_other).copied().unwrap_or_default(),
            bits_per_second: self.bits_per_second.between(node, other),
            max_packet_bytes: self.max_packet_bytes.between(node, other),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The pairs among this many nodes that a shape leaves connected.
    fn connected(nodes: u64, shape: fn(&mut Links, &[Party])) -> String {
        let mut links = Links::default();
        shape(&mut links, &(1..=nodes).map(Party::Node).collect::<Vec<_>>());
        let pairs = (1..=nodes).flat_map(|one| (one + 1..=nodes).map(move |other| (one, other)));
        let pairs: Vec<_> = pairs
            .filter(|(one, other)| links.connects(*one, *other))
            .map(|(one, other)| format!("{one}{other}"))
            .collect();
        pairs.join(" ")
    }

    #[test]
    fn partition_shapes_keep_the_expected_links() {
        assert_eq!(connected(5, Links::ring), "12 15 23 34 45");
        assert_eq!(connected(3, Links::ring), "12 23");
        assert_eq!(connected(5, Links::bridge), "12 13 23 34 35 45");
        assert_eq!(connected(3, Links::bridge), "12 23");
    }
}
