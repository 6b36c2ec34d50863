//! Shortest paths in the graph of a mesh, with all next hops of equal cost (ECMP).
//!
//! Nodes and clients call the same function, and clients in other languages follow the rules at `Paths` in `presence.proto`. Those
//! rules are deterministic: weights are integers, so that equal costs are exactly equal, and ties are broken by name. Each weight
//! is at least 1. So every next hop is strictly nearer to the destination, and engines that forward by the same revision form no
//! loop.

use std::collections::{BTreeMap, BTreeSet};

use petgraph::{
    algo::dijkstra,
    graph::{DiGraph, NodeIndex},
    visit::{EdgeFiltered, EdgeRef},
};

use crate::{
    Error, Result,
    model::{
        kind,
        presence::{DRAINED, Graph},
        topology::{Node, Route},
    },
};

/// The metric by which paths are compared.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Metric {
    /// The configured costs of the routes.
    #[default]
    Cost,
    /// The reported latencies in microseconds, or the configured ones where none is reported.
    Latency,
}

/// An unordered pair of node names. It stands for the routes between the two nodes in both directions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodePair {
    /// One node.
    pub a: String,
    /// The other.
    pub b: String,
}

/// How paths are chosen. The default is by cost, over all routes that are observed up.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PathOptions {
    /// The metric by which paths are compared.
    pub metric: Metric,
    /// The names of nodes that count as failed.
    pub without_nodes: Vec<String>,
    /// Routes that count as failed.
    pub without_routes: Vec<NodePair>,
    /// Whether to ignore presence and link reports, so that all configured nodes and routes count as up.
    pub assume_up: bool,
}

/// The shortest paths to one destination.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Path {
    /// The name of the destination.
    pub to: String,
    /// The sum of the costs, or of the latencies in microseconds.
    pub cost: u64,
    /// All neighbours over which a shortest path leads, in order of their names.
    pub next_hops: Vec<String>,
    /// The node names along the lexicographically first shortest path, including both ends.
    pub nodes: Vec<String>,
}

/// The paths to some destinations.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FoundPaths {
    /// The revision of the graph.
    pub revision: u64,
    /// The paths, in order of their destinations.
    pub paths: Vec<Path>,
    /// The destinations that no path reaches, in order.
    pub unreachable: Vec<String>,
}

/// The shortest paths from one node to all others. It keeps only the last hop of each, so its size is linear in that of the mesh.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PathTree {
    /// The names of all nodes, sorted. A node is identified by its position here.
    names: Vec<String>,
    /// The nodes that a path reaches.
    reached: BTreeMap<NodeIndex, Reached>,
}

/// The cost, next hops and predecessor of a reachable node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Reached {
    cost: u64,
    next_hops: BTreeSet<NodeIndex>,
    /// The predecessor on the lexicographically first shortest path; `None` for the origin.
    previous: Option<NodeIndex>,
}

/// The usable hops, with their weights.
type Hops = DiGraph<(), u64>;

impl Graph {
    /// The shortest paths from the node with this name.
    ///
    /// Errors: `NotFound` if `from`, or a node or route in `options`, is not in the graph.
    pub fn paths(&self, from: &str, options: &PathOptions) -> Result<PathTree> {
        let mut tree = PathTree::without_paths(self);
        let origin = tree.position(from)?;
        let hops = self.hops(&tree, options, |node| node.status != DRAINED || node.name == from)?;
        for (node, cost) in dijkstra(&hops, origin, None, |hop| *hop.weight()) {
            tree.reached.insert(node, Reached { cost, ..Reached::default() });
        }
        tree.find_next_hops(&hops, origin);
        tree.find_first_paths(&hops, origin);
        Ok(tree)
    }

    /// Builds the graph of usable hops. A node has outgoing hops only if `forwards` returns true for it.
    fn hops(&self, tree: &PathTree, options: &PathOptions, forwards: impl Fn(&Node) -> bool) -> Result<Hops> {
        let failed_nodes: BTreeSet<NodeIndex> =
            options.without_nodes.iter().map(|name| tree.position(name)).collect::<Result<_>>()?;
        let mut failed_routes = BTreeSet::new();
        for NodePair { a, b } in &options.without_routes {
            failed_routes.insert(unordered(tree.position(a)?, tree.position(b)?));
        }
        let mut connected = BTreeSet::new();
        let mut hops = Hops::with_capacity(tree.names.len(), 2 * self.routes.len());
        for _ in &tree.names {
            hops.add_node(());
        }
        for route in self.routes.values() {
            let Some(source) = self.nodes.get(&route.source_node_id) else { continue };
            let Some(target) = self.nodes.get(&route.target_node_id) else { continue };
            let start = tree.position(&source.name)?;
            let end = tree.position(&target.name)?;
            if failed_routes.contains(&unordered(start, end)) {
                connected.insert(unordered(start, end));
                continue;
            }
            if route.status == DRAINED || failed_nodes.contains(&start) || failed_nodes.contains(&end) {
                continue;
            }
            if forwards(source)
                && let Some(weight) = self.weight(route, source, target, options)
            {
                hops.add_edge(start, end, weight);
            }
            if route.bidirectional
                && forwards(target)
                && let Some(weight) = self.weight(route, target, source, options)
            {
                hops.add_edge(end, start, weight);
            }
        }
        match failed_routes.difference(&connected).next() {
            None => Ok(hops),
            Some([a, b]) => {
                let name = format!("between {} and {}", tree.name(*a), tree.name(*b));
                Err(Error::NotFound { kind: kind::MESH_ROUTE, name })
            }
        }
    }

    /// The weight of a hop over a route; `None` if its link is not observed up.
    fn weight(&self, route: &Route, from: &Node, to: &Node, options: &PathOptions) -> Option<u64> {
        let reported_us = match options.assume_up {
            true => None,
            false => self.link(from, to).filter(|link| link.up)?.latency_us,
        };
        let weight = match options.metric {
            Metric::Cost => route.cost,
            // The cast saturates.
            Metric::Latency => reported_us.unwrap_or((route.latency * 1_000.0 + 0.5).floor() as u32),
        };
        Some(u64::from(weight.max(1)))
    }
}

fn unordered(a: NodeIndex, b: NodeIndex) -> [NodeIndex; 2] {
    [a.min(b), a.max(b)]
}

/// The hops of a mesh, weighted by cost. It is built once, and can then compute the routes from any node.
#[derive(Debug)]
pub struct HopTable {
    /// Only maps node names to positions; it holds no paths.
    nodes: PathTree,
    hops: Hops,
    /// The nodes at which paths may begin or end, but which carry no transit traffic.
    stubs: BTreeSet<NodeIndex>,
}

/// The cost and the first next hop from one node of a [`HopTable`] to each other, by position.
#[derive(Debug, Default)]
pub struct RoutingTable(Vec<Option<(u64, NodeIndex)>>);

impl HopTable {
    /// Prepares the hops that are up. No path leads through a node that is drained, or that does not `forward`.
    pub fn new(graph: &Graph, forwards: impl Fn(&Node) -> bool) -> Self {
        let nodes = PathTree::without_paths(graph);
        // Cannot fail: only options can name a node or route that is not in the graph.
        let hops = graph.hops(&nodes, &PathOptions::default(), |_| true).unwrap_or_default();
        let stubs = graph.nodes.values().filter(|node| node.status == DRAINED || !forwards(node));
        let stubs = stubs.filter_map(|node| nodes.position(&node.name).ok()).collect();
        Self { nodes, hops, stubs }
    }

    /// The routes from the node with this name; none if it is not in the mesh.
    pub fn routes_from(&self, from: &str) -> RoutingTable {
        let Ok(origin) = self.nodes.position(from) else { return RoutingTable::default() };
        let usable =
            EdgeFiltered::from_fn(&self.hops, |hop| hop.source() == origin || !self.stubs.contains(&hop.source()));
        // The low bits of a distance hold the position of its first hop, so ties between equal costs are broken by the name of
        // that hop.
        let distances = dijkstra(&usable, origin, None, |hop| {
            let first_hop = if hop.source() == origin { hop.target().index() } else { 0 };
            u128::from(*hop.weight()) << u64::BITS | first_hop as u128
        });
        let route = |distance: &u128| ((distance >> u64::BITS) as u64, NodeIndex::new(*distance as u32 as usize));
        RoutingTable(self.hops.node_indices().map(|node| distances.get(&node).map(route)).collect())
    }

    /// The cost of the shortest path to a node, if there is one.
    pub fn cost(&self, routes: &RoutingTable, to: &str) -> Option<u64> {
        self.route(routes, to).map(|(cost, _)| cost)
    }

    /// Like [`PathTree::next_hop`].
    pub fn next_hop(&self, routes: &RoutingTable, to: &str) -> Option<&str> {
        self.route(routes, to).filter(|(cost, _)| *cost > 0).map(|(_, hop)| self.nodes.name(hop))
    }

    fn route(&self, routes: &RoutingTable, to: &str) -> Option<(u64, NodeIndex)> {
        *routes.0.get(self.nodes.position(to).ok()?.index())?
    }
}

impl PathTree {
    fn without_paths(graph: &Graph) -> Self {
        let mut names: Vec<String> = graph.nodes.values().map(|node| node.name.clone()).collect();
        names.sort_unstable();
        Self { names, reached: BTreeMap::new() }
    }

    /// The next hop on a shortest path to a node, with ties broken by name; `None` if no path reaches it, and for the
    /// origin.
    pub fn next_hop(&self, to: &str) -> Option<&str> {
        let reached = self.reached.get(&self.position(to).ok()?)?;
        reached.next_hops.first().map(|hop| self.name(*hop))
    }

    /// The shortest paths to a node; `None` if no path reaches it.
    pub fn path(&self, to: &str) -> Option<Path> {
        let destination = self.position(to).ok()?;
        let reached = self.reached.get(&destination)?;
        let backwards = std::iter::successors(Some(destination), |node| self.reached.get(node)?.previous);
        let mut nodes: Vec<String> = backwards.map(|node| self.name(node).to_owned()).collect();
        nodes.reverse();
        let next_hops = reached.next_hops.iter().map(|hop| self.name(*hop).to_owned()).collect();
        Some(Path { to: to.to_owned(), cost: reached.cost, next_hops, nodes })
    }

    /// The names of all nodes of the mesh, in order, whether a path reaches them or not.
    pub fn nodes(&self) -> &[String] {
        &self.names
    }

    fn position(&self, name: &str) -> Result<NodeIndex> {
        let position = self.names.binary_search_by(|known| known.as_str().cmp(name));
        position.map(NodeIndex::new).map_err(|_| Error::NotFound { kind: kind::NODE, name: name.into() })
    }

    fn name(&self, node: NodeIndex) -> &str {
        self.names.get(node.index()).map_or("", String::as_str)
    }

    /// The nodes to which a shortest path continues from this one, in order of their names.
    fn successors(&self, hops: &Hops, node: NodeIndex) -> BTreeSet<NodeIndex> {
        let cost = |node| self.reached.get(&node).map(|reached| reached.cost);
        let shortest = hops.edges(node).filter(|hop| cost(node).map(|cost| cost + hop.weight()) == cost(hop.target()));
        shortest.map(|hop| hop.target()).collect()
    }

    /// Passes the next hops of each node on to its successors. Nodes are visited nearest first, so a node's own set is complete
    /// by then.
    fn find_next_hops(&mut self, hops: &Hops, origin: NodeIndex) {
        let mut nearest_first: Vec<NodeIndex> = self.reached.keys().copied().collect();
        nearest_first.sort_by_cached_key(|node| self.reached.get(node).map(|reached| reached.cost));
        for node in nearest_first {
            let inherited = self.reached.get(&node).map(|reached| reached.next_hops.clone()).unwrap_or_default();
            for successor in self.successors(hops, node) {
                let next_hops = &mut self.reached.entry(successor).or_default().next_hops;
                next_hops.extend(&inherited);
                if node == origin {
                    next_hops.insert(successor);
                }
            }
        }
    }

    /// Sets the predecessor of each node. A depth-first search in name order reaches each node first by its
    /// lexicographically first shortest path.
    fn find_first_paths(&mut self, hops: &Hops, origin: NodeIndex) {
        let mut visited = BTreeSet::new();
        let mut stack = vec![(origin, None)];
        while let Some((node, previous)) = stack.pop() {
            if visited.insert(node) {
                self.reached.entry(node).or_default().previous = previous;
                stack.extend(self.successors(hops, node).into_iter().rev().map(|successor| (successor, Some(node))));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::model::{
        presence::{Link, PresenceInfo},
        topology::Status,
    };

    const NODES: usize = 7;

    /// A mesh with numbers for its nodes.
    #[derive(Clone, Debug)]
    struct Sample {
        present: Vec<bool>,
        drained: Vec<bool>,
        routes: BTreeMap<(usize, usize), SampleRoute>,
        reports: BTreeMap<(usize, usize), Link>,
        failed_node: Option<usize>,
        /// Whether the first route counts as failed.
        fails_route: bool,
        metric: Metric,
        assume_up: bool,
    }

    #[derive(Clone, Debug)]
    struct SampleRoute {
        bidirectional: bool,
        drained: bool,
        cost: u32,
        latency_us: u32,
    }

    /// Weights are small, so that there are many ties.
    fn sample() -> impl Strategy<Value = Sample> {
        use prop::{bool::weighted, collection};
        let ends = || (0..NODES, 1..NODES).prop_map(|(from, step)| (from, (from + step) % NODES));
        let route =
            (weighted(0.7), weighted(0.05), 0..4u32, 0..4u32).prop_map(|(bidirectional, drained, cost, latency_us)| {
                SampleRoute { bidirectional, drained, cost, latency_us }
            });
        let link = (weighted(0.93), prop::option::of(0..4u32));
        let link = link.prop_map(|(up, latency_us)| Link { up, latency_us, loss: 0.0 });
        let nodes = (collection::vec(weighted(0.93), NODES), collection::vec(weighted(0.1), NODES));
        let edges = (collection::btree_map(ends(), route, 1..25), collection::btree_map(ends(), link, 15..35));
        let metric = prop_oneof![Just(Metric::Cost), Just(Metric::Latency)];
        let options = (prop::option::weighted(0.2, 0..NODES), weighted(0.3), metric, weighted(0.2));
        (nodes, edges, options).prop_map(
            |((present, drained), (routes, reports), (failed_node, fails_route, metric, assume_up))| Sample {
                present,
                drained,
                routes,
                reports,
                failed_node,
                fails_route,
                metric,
                assume_up,
            },
        )
    }

    fn name(node: usize) -> String {
        format!("n{node}")
    }

    /// Ids are in the opposite order of names, so that an order by id would be noticed.
    fn id(node: usize) -> String {
        format!("node_{}", NODES - node)
    }

    fn status(drained: bool) -> Status {
        if drained { DRAINED } else { Status::Disconnected }
    }

    impl Sample {
        fn failed_route(&self) -> Option<(usize, usize)> {
            self.routes.keys().next().copied().filter(|_| self.fails_route)
        }

        fn options(&self) -> PathOptions {
            PathOptions {
                metric: self.metric,
                without_nodes: self.failed_node.map(name).into_iter().collect(),
                without_routes: self
                    .failed_route()
                    .iter()
                    .map(|(a, b)| NodePair { a: name(*b), b: name(*a) })
                    .collect(),
                assume_up: self.assume_up,
            }
        }

        fn graph(&self) -> Graph {
            let mut graph = Graph::default();
            for at in 0..NODES {
                let node = Node {
                    id: id(at),
                    mesh_id: String::new(),
                    name: name(at),
                    description: String::new(),
                    platform: String::new(),
                    version: String::new(),
                    region_id: None,
                    public_key: String::new(),
                    ip_address: String::new(),
                    port: 1,
                    status: status(self.drained[at]),
                };
                graph.nodes.insert(id(at), node);
                if self.present[at] {
                    let principal = String::new();
                    let presence = PresenceInfo {
                        node_id: id(at),
                        node_name: name(at),
                        token: 1,
                        lease: 1,
                        principal,
                        since_ms: 0,
                    };
                    graph.presences.insert(id(at), presence);
                }
            }
            for ((source, target), sample) in &self.routes {
                let route = Route {
                    id: format!("route_{source}{target}"),
                    source_node_id: id(*source),
                    target_node_id: id(*target),
                    bidirectional: sample.bidirectional,
                    latency: f64::from(sample.latency_us) / 1_000.0,
                    bandwidth: 0.0,
                    cost: sample.cost,
                    status: status(sample.drained),
                };
                graph.routes.insert(route.id.clone(), route);
            }
            for ((reporter, peer), link) in &self.reports {
                graph.links.entry(id(*reporter)).or_default().insert(name(*peer), *link);
            }
            graph
        }

        /// The weight of a hop, by the rules in the proto.
        fn weight(&self, origin: usize, a: usize, b: usize) -> Option<u64> {
            let reports: Vec<&Link> = [(a, b), (b, a)].iter().filter_map(|ends| self.reports.get(ends)).collect();
            let is_observed = self.present[a] && self.present[b] && !reports.is_empty();
            let is_up = self.assume_up || (is_observed && reports.iter().all(|report| report.up));
            let has_failed = [Some(a), Some(b)].contains(&self.failed_node)
                || [Some((a, b)), Some((b, a))].contains(&self.failed_route());
            if !is_up || has_failed || (self.drained[a] && a != origin) {
                return None;
            }
            let reported = reports.iter().find_map(|report| report.latency_us).filter(|_| !self.assume_up);
            let back = self.routes.get(&(b, a)).filter(|route| route.bidirectional);
            let routes = self.routes.get(&(a, b)).into_iter().chain(back).filter(|route| !route.drained);
            let weights = routes.map(|route| match self.metric {
                Metric::Cost => route.cost,
                Metric::Latency => reported.unwrap_or(route.latency_us),
            });
            weights.min().map(|weight| u64::from(weight.max(1)))
        }

        /// The paths to each node, from the distances between all pairs by Floyd-Warshall.
        fn expected(&self, origin: usize) -> Vec<Option<Path>> {
            const FAR: u64 = u64::MAX / 4;
            let direct = |a, b| if a == b { 0 } else { self.weight(origin, a, b).unwrap_or(FAR) };
            let mut distance: Vec<Vec<u64>> = (0..NODES).map(|a| (0..NODES).map(|b| direct(a, b)).collect()).collect();
            for via in 0..NODES {
                for (a, b) in (0..NODES).flat_map(|a| (0..NODES).map(move |b| (a, b))) {
                    distance[a][b] = distance[a][b].min(distance[a][via] + distance[via][b]);
                }
            }
            let next_hops = |at: usize, to: usize| -> Vec<usize> {
                (0..NODES)
                    .filter(|hop| *hop != at && direct(at, *hop) + distance[*hop][to] == distance[at][to])
                    .collect()
            };
            let path = |to: usize| Path {
                to: name(to),
                cost: distance[origin][to],
                next_hops: next_hops(origin, to).into_iter().map(name).collect(),
                nodes: std::iter::successors(Some(origin), |at| next_hops(*at, to).first().copied())
                    .map(name)
                    .collect(),
            };
            (0..NODES).map(|to| (distance[origin][to] < FAR).then(|| path(to))).collect()
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(2_000))]

        #[test]
        fn routing_tables_agree_with_floyd_warshall(sample in sample(), origin in 0..NODES) {
            let sample = Sample { failed_node: None, fails_route: false, metric: Metric::Cost, assume_up: false, ..sample };
            let hops = HopTable::new(&sample.graph(), |_| true);
            let routes = hops.routes_from(&name(origin));
            for (to, expected) in sample.expected(origin).into_iter().enumerate() {
                let first_hop = expected.as_ref().and_then(|path| path.nodes.get(1));
                prop_assert_eq!(hops.next_hop(&routes, &name(to)), first_hop.map(String::as_str));
                prop_assert_eq!(hops.cost(&routes, &name(to)), expected.map(|path| path.cost));
            }
        }

        #[test]
        fn paths_agree_with_floyd_warshall(sample in sample(), origin in 0..NODES) {
            let tree = sample.graph().paths(&name(origin), &sample.options()).unwrap();
            for (to, expected) in sample.expected(origin).into_iter().enumerate() {
                let first_hop = expected.as_ref().and_then(|path| path.nodes.get(1));
                prop_assert_eq!(tree.next_hop(&name(to)), first_hop.map(String::as_str));
                prop_assert_eq!(tree.path(&name(to)), expected);
            }
        }
    }
}
