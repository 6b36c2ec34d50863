//! Which present nodes and which services a change of the topology would cut off, by the paths before and after it.

use std::collections::{BTreeMap, BTreeSet};

use meshstore_api::model::{paths::HopTable, service::Service};
use meshstore_client::{
    presence::{DRAINED, Graph, Link},
    topology::{Edit, Item, Route},
};

/// A mesh as it is now.
pub(super) struct Observed {
    pub(super) graph: Graph,
    /// The instances, by the id of their node.
    pub(super) services: BTreeMap<String, Vec<Service>>,
}

/// The names of what a change cuts off.
#[derive(Debug, Default)]
pub(in crate::commands::mesh) struct CutOff {
    /// The present nodes that it removes, or separates from others.
    pub(super) nodes: BTreeSet<String>,
    /// The services whose ready instances, or whose healthy ones, would all be on such nodes or on drained ones.
    pub(super) services: BTreeSet<String>,
}

impl Observed {
    pub(super) fn cut_off_by(&self, edits: &[Edit]) -> CutOff {
        let before = &self.graph;
        let mut after = before.clone();
        edits.iter().for_each(|edit| apply(&mut after, edit));
        let remaining = present_nodes(&after);
        let removed = &present_nodes(before) - &remaining;
        let separated = separated_nodes(before, &after, &remaining);
        let nodes = removed.union(&separated).map(|name| (*name).to_owned()).collect();
        let lost_among = |counts: fn(&Service) -> bool| {
            &self.selectors(before, &BTreeSet::new(), counts) - &self.selectors(&after, &nodes, counts)
        };
        let lost =
            &lost_among(|service| service.ready) | &lost_among(|service| service.ready && !service.is_degraded());
        // A service that is lost as a whole is named without its tags.
        let is_implied = |selector: &str| selector.rsplit_once('.').is_some_and(|(_, name)| lost.contains(name));
        let services = lost.iter().filter(|selector| !is_implied(selector)).cloned().collect();
        CutOff { nodes, services }
    }

    /// Each `NAME` and `TAG.NAME` that has an instance that `counts`, on a node that is neither drained nor cut off.
    fn selectors(&self, graph: &Graph, cut_off: &BTreeSet<String>, counts: fn(&Service) -> bool) -> BTreeSet<String> {
        let nodes = graph.nodes.values().filter(|node| node.status != DRAINED && !cut_off.contains(&node.name));
        let instances = nodes.filter_map(|node| self.services.get(&node.id)).flatten();
        instances
            .filter(|service| counts(service))
            .flat_map(Service::selectors)
            .map(|selector| selector.to_string())
            .collect()
    }
}

fn apply(graph: &mut Graph, edit: &Edit) {
    match (&edit.before, &edit.after) {
        (Some(Item::Mesh(_)), None) => graph.nodes.clear(),
        (Some(Item::Node(node)), None) => drop(graph.nodes.remove(&node.id)),
        (Some(Item::Route(route)), None) => drop(graph.routes.remove(&route.id)),
        (_, Some(Item::Node(node))) => drop(graph.nodes.insert(node.id.clone(), node.clone())),
        (before, Some(Item::Route(route))) => {
            // Nobody has had a reason to report the link of a new route. It counts as up, unless a report says otherwise.
            if before.is_none()
                && let Some(target) = graph.nodes.get(&route.target_node_id)
            {
                let reports = graph.links.entry(route.source_node_id.clone()).or_default();
                reports.entry(target.name.clone()).or_insert_with(Link::up);
            }
            graph.routes.insert(route.id.clone(), route.clone());
        }
        _ => {}
    }
}

fn present_nodes(graph: &Graph) -> BTreeSet<&str> {
    graph.presences.keys().filter_map(|id| graph.nodes.get(id)).map(|node| node.name.as_str()).collect()
}

/// Those of `nodes` that lose a path to or from another. Of the two ends of a lost path, it takes the one that keeps fewer paths, or
/// both if they keep as many: a leaf is cut off from the mesh, not the mesh from the leaf.
fn separated_nodes<'a>(before: &Graph, after: &Graph, nodes: &BTreeSet<&'a str>) -> BTreeSet<&'a str> {
    let old_hops = HopTable::new(before, |_| true);
    let new_hops = HopTable::new(after, |_| true);
    let reached = |hops: &HopTable, from: &str| -> BTreeSet<&'a str> {
        let routes = hops.routes_from(from);
        nodes.iter().copied().filter(|to| hops.cost(&routes, to).is_some()).collect()
    };
    let lost = |from: &str| &reached(&old_hops, from) - &reached(&new_hops, from);
    // A path that breaks has a detour if each changed part of it has one. So most changes need no search from every node.
    if ends_of_changed_routes(before, after).into_iter().all(|from| !nodes.contains(from) || lost(from).is_empty()) {
        return BTreeSet::new();
    }
    let mut kept_paths: BTreeMap<&str, usize> = BTreeMap::new();
    for &from in nodes {
        for to in reached(&new_hops, from) {
            *kept_paths.entry(from).or_default() += 1;
            *kept_paths.entry(to).or_default() += 1;
        }
    }
    let mut separated = BTreeSet::new();
    for &from in nodes {
        for to in lost(from) {
            let order = kept_paths.get(from).cmp(&kept_paths.get(to));
            separated.extend(order.is_le().then_some(from));
            separated.extend(order.is_ge().then_some(to));
        }
    }
    separated
}

/// The names of the nodes at the ends of each route that has changed, or one of whose nodes has.
fn ends_of_changed_routes<'a>(before: &'a Graph, after: &Graph) -> BTreeSet<&'a str> {
    let mut names = BTreeSet::new();
    for route @ Route { id, source_node_id, target_node_id, .. } in before.routes.values() {
        let ends = [source_node_id, target_node_id];
        if after.routes.get(id) != Some(route) || ends.iter().any(|id| after.nodes.get(*id) != before.nodes.get(*id)) {
            names.extend(ends.iter().filter_map(|id| before.nodes.get(*id)).map(|node| node.name.as_str()));
        }
    }
    names
}

#[cfg(test)]
mod tests {
    use meshstore_client::{
        presence::{PathOptions, PresenceInfo},
        topology::{Node, Status},
    };
    use proptest::prelude::*;

    use super::{super::removal, *};

    fn node(name: &str) -> Node {
        Node {
            id: name.into(),
            mesh_id: String::new(),
            name: name.into(),
            description: String::new(),
            platform: String::new(),
            version: String::new(),
            region_id: None,
            public_key: String::new(),
            ip_address: String::new(),
            port: 1,
            status: Status::Active,
        }
    }

    /// `a-b` works in both directions, `a>b` in one.
    fn route(text: &str) -> Route {
        let (source, target) = text.split_once(['-', '>']).unwrap();
        Route {
            id: text.into(),
            source_node_id: source.into(),
            target_node_id: target.into(),
            bidirectional: text.contains('-'),
            latency: 0.0,
            bandwidth: 0.0,
            cost: 1,
            status: Status::Active,
        }
    }

    fn add(text: &str) -> Edit {
        Edit { before: None, after: Some(Item::Route(route(text))) }
    }

    fn delete(text: &str) -> Edit {
        removal(Item::Route(route(text)))
    }

    fn drain(name: &str) -> Edit {
        Edit { before: Some(Item::Node(node(name))), after: Some(Item::Node(Node { status: DRAINED, ..node(name) })) }
    }

    /// A mesh in which all nodes are present, and all links up.
    fn mesh(routes: &str) -> Observed {
        let mut graph = Graph::default();
        for text in routes.split(' ') {
            for name in text.split(['-', '>']) {
                graph.nodes.insert(name.into(), node(name));
                let presence = PresenceInfo {
                    node_id: name.into(),
                    node_name: name.into(),
                    token: 1,
                    lease: 1,
                    principal: String::new(),
                    since_ms: 0,
                };
                graph.presences.insert(name.into(), presence);
            }
            apply(&mut graph, &add(text));
        }
        Observed { graph, services: BTreeMap::new() }
    }

    fn nodes(mesh: &Observed, edits: &[Edit]) -> String {
        mesh.cut_off_by(edits).nodes.into_iter().collect()
    }

    #[test]
    fn the_smaller_side_is_cut_off() {
        let chain = mesh("a-b b-c c-d");
        assert_eq!(nodes(&chain, &[delete("c-d")]), "d");
        assert_eq!(nodes(&chain, &[delete("b-c")]), "abcd");
        assert_eq!(nodes(&chain, &[drain("c")]), "d");
        assert_eq!(nodes(&chain, &[drain("d")]), "");
        assert_eq!(nodes(&chain, &[removal(Item::Node(node("c")))]), "cd");
        assert_eq!(nodes(&mesh("a-b b>c c>b"), &[delete("b>c")]), "c");
    }

    #[test]
    fn a_detour_counts_unless_it_is_observed_down() {
        let mut ring = mesh("a-b b-c c-a");
        assert_eq!(nodes(&ring, &[delete("b-c")]), "");
        ring.graph.links.entry("a".into()).or_default().insert("c".into(), Link::down());
        assert_eq!(nodes(&ring, &[delete("b-c")]), "c");
        assert_eq!(nodes(&ring, &[delete("b-c"), add("a>c")]), "c");
        assert_eq!(nodes(&mesh("a-b b-c"), &[delete("b-c"), add("a-c")]), "");
        ring.graph.presences.remove("c");
        assert_eq!(nodes(&ring, &[delete("b-c")]), "");
    }

    #[test]
    fn a_service_is_cut_off_with_its_last_ready_instance() {
        let mut chain = mesh("a-b b-c");
        chain.services.insert("a".into(), vec![Service::new("dns"), Service::new("shop").ready(false)]);
        chain
            .services
            .insert("c".into(), vec![Service::new("dns"), Service::new("shop"), Service::new("old").ready(false)]);
        for edit in [drain("c"), delete("b-c"), removal(Item::Node(node("c")))] {
            assert_eq!(Vec::from_iter(chain.cut_off_by(&[edit]).services), ["shop"]);
        }
        assert!(chain.cut_off_by(&[drain("a")]).services.is_empty());
        chain.services.insert("a".into(), vec![Service::new("dns").tag("v2"), Service::new("web").tag("v2")]);
        assert_eq!(Vec::from_iter(chain.cut_off_by(&[drain("a")]).services), ["v2.dns", "web"]);
    }

    #[test]
    fn a_degraded_instance_does_not_replace_a_healthy_one() {
        let mut chain = mesh("a-b b-c");
        let mut hung = Service::new("shop");
        hung.problem = "it hangs".into();
        chain.services.insert("a".into(), vec![hung]);
        assert_eq!(Vec::from_iter(chain.cut_off_by(&[drain("a")]).services), ["shop"]);
        chain.services.insert("c".into(), vec![Service::new("shop")]);
        assert_eq!(Vec::from_iter(chain.cut_off_by(&[drain("c")]).services), ["shop"]);
        assert!(chain.cut_off_by(&[drain("a")]).services.is_empty());
    }

    proptest! {
        #[test]
        fn something_is_cut_off_exactly_if_a_path_is_lost(
            routes in prop::collection::vec("[a-c][->][d-f]|[d-f][->][a-c]", 1..10),
            deleted in prop::collection::vec(any::<prop::sample::Index>(), 0..3),
            drained in prop::collection::vec(any::<prop::sample::Index>(), 0..3),
        ) {
            let mesh = mesh(&routes.join(" "));
            let names: Vec<&String> = mesh.graph.nodes.keys().collect();
            let mut edits: Vec<Edit> = deleted.iter().map(|index| delete(index.get(&routes).as_str())).collect();
            edits.extend(drained.iter().map(|index| drain(index.get(&names).as_str())));
            let mut after = mesh.graph.clone();
            edits.iter().for_each(|edit| apply(&mut after, edit));
            let count_paths = |graph: &Graph| -> usize {
                let trees = names.iter().map(|from| graph.paths(from, &PathOptions::default()).unwrap());
                trees.map(|tree| names.iter().filter_map(|to| tree.path(to)).count()).sum()
            };
            prop_assert_eq!(nodes(&mesh, &edits).is_empty(), count_paths(&after) == count_paths(&mesh.graph));
        }
    }
}
