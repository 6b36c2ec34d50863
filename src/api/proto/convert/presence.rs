//! Conversions of presence, link reports, graphs and paths.

use super::{
    expected, list,
    v1::{self, graph_change, paths_request},
};
use crate::{
    Error, Result,
    model::{
        paths::{FoundPaths, Metric, NodePair, Path, PathOptions},
        presence::{ApplyFailure, Graph, GraphChange, GraphItem, Link, Links, Observation, PresenceInfo},
        topology::{Applied, Node, Route},
    },
};

convert_struct!(PresenceInfo <=> PresenceInfo { node_id, node_name, token, lease, principal, since_ms });
convert_struct!(NodePair <=> NodePair { a, b });
convert_struct!(Path <=> PathInfo { to, cost, next_hops, nodes });

/// Converts link reports to messages.
pub fn link_reports(links: Links) -> Vec<v1::LinkReport> {
    let report = |(peer, Link { up, latency_us, loss })| v1::LinkReport { peer, up, latency_us, loss };
    links.into_iter().map(report).collect()
}

/// Converts messages to link reports. Errors: `InvalidArgument` if two are about the same peer.
pub fn links(reports: Vec<v1::LinkReport>) -> Result<Links> {
    let mut links = Links::new();
    for v1::LinkReport { peer, up, latency_us, loss } in reports {
        if links.contains_key(&peer) {
            return Err(Error::invalid("links.peer", peer, "must be named only once in a call"));
        }
        links.insert(peer, Link { up, latency_us, loss });
    }
    Ok(links)
}

read_response!(ShowPresenceResponse, Observation, |observation| Self {
    presence: observation.presence.map(Into::into),
    links: link_reports(observation.links),
});

impl TryFrom<v1::ShowPresenceResponse> for Observation {
    type Error = Error;

    fn try_from(response: v1::ShowPresenceResponse) -> Result<Self> {
        Ok(Self { presence: response.presence.map(Into::into), links: links(response.links)? })
    }
}

fn node_links(node_id: String, links: Links) -> v1::NodeLinks {
    v1::NodeLinks { node_id, links: link_reports(links) }
}

read_response!(ShowGraphResponse, Graph, |graph| Self {
    mesh_id: graph.mesh_id,
    nodes: graph.nodes.into_values().map(Into::into).collect(),
    routes: graph.routes.into_values().map(Into::into).collect(),
    presences: graph.presences.into_values().map(Into::into).collect(),
    links: graph.links.into_iter().map(|(node_id, links)| node_links(node_id, links)).collect(),
});

impl TryFrom<v1::ShowGraphResponse> for Graph {
    type Error = Error;

    fn try_from(response: v1::ShowGraphResponse) -> Result<Self> {
        let revision = expected("header", response.header)?.revision;
        let mut graph = Self { mesh_id: response.mesh_id, revision, ..Self::default() };
        for node in response.nodes {
            graph.nodes.insert(node.node_id.clone(), Node::try_from(node)?);
        }
        for route in response.routes {
            graph.routes.insert(route.route_id.clone(), Route::try_from(route)?);
        }
        for presence in response.presences {
            graph.presences.insert(presence.node_id.clone(), presence.into());
        }
        for reports in response.links {
            graph.links.insert(reports.node_id, links(reports.links)?);
        }
        Ok(graph)
    }
}

impl From<GraphChange> for v1::GraphChange {
    fn from(GraphChange { key, mod_revision, item }: GraphChange) -> Self {
        let item = item.map(|item| match item {
            GraphItem::Node(node) => graph_change::Item::Node(node.into()),
            GraphItem::Route(route) => graph_change::Item::Route(route.into()),
            GraphItem::Presence(presence) => graph_change::Item::Presence(presence.into()),
            GraphItem::Links { node_id, links } => graph_change::Item::Links(node_links(node_id, links)),
        });
        Self { key, mod_revision, item }
    }
}

impl TryFrom<v1::GraphChange> for GraphChange {
    type Error = Error;

    fn try_from(v1::GraphChange { key, mod_revision, item }: v1::GraphChange) -> Result<Self> {
        let item = match item {
            None => None,
            Some(graph_change::Item::Node(node)) => Some(GraphItem::Node(node.try_into()?)),
            Some(graph_change::Item::Route(route)) => Some(GraphItem::Route(route.try_into()?)),
            Some(graph_change::Item::Presence(presence)) => Some(GraphItem::Presence(presence.into())),
            Some(graph_change::Item::Links(reports)) => {
                Some(GraphItem::Links { node_id: reports.node_id, links: links(reports.links)? })
            }
        };
        Ok(Self { key, mod_revision, item })
    }
}

impl v1::PathsRequest {
    /// Requests the paths from the node `from` to the nodes in `to`, or to all nodes if `to` is empty.
    pub fn new(from: String, to: Vec<String>, options: PathOptions) -> Self {
        let PathOptions { metric, without_nodes, without_routes, assume_up } = options;
        let metric = match metric {
            Metric::Cost => paths_request::Metric::Cost,
            Metric::Latency => paths_request::Metric::Latency,
        };
        let without_routes = list::convert(without_routes);
        Self { read: None, from, to, metric: metric.into(), without_nodes, without_routes, assume_up }
    }

    /// How the paths are to be chosen. Errors: `InvalidArgument` for an unknown metric.
    pub fn options(&self) -> Result<PathOptions> {
        let metric = match paths_request::Metric::try_from(self.metric) {
            Ok(paths_request::Metric::Cost) => Metric::Cost,
            Ok(paths_request::Metric::Latency) => Metric::Latency,
            Err(_) => return Err(Error::invalid("metric", self.metric.to_string(), "must be COST or LATENCY")),
        };
        Ok(PathOptions {
            metric,
            without_nodes: self.without_nodes.clone(),
            without_routes: list::convert(self.without_routes.clone()),
            assume_up: self.assume_up,
        })
    }
}

read_response!(PathsResponse, FoundPaths, |found| Self {
    paths: list::convert(found.paths),
    unreachable: found.unreachable,
});

impl TryFrom<v1::PathsResponse> for FoundPaths {
    type Error = Error;

    fn try_from(v1::PathsResponse { header, paths, unreachable }: v1::PathsResponse) -> Result<Self> {
        Ok(Self { revision: expected("header", header)?.revision, paths: list::convert(paths), unreachable })
    }
}

impl From<Applied> for v1::AppliedInfo {
    fn from(Applied { node_id, node_name, revision, reported_at_ms }: Applied) -> Self {
        Self { node_id, node_name, revision, reported_at_ms, failure: None }
    }
}

impl From<v1::AppliedInfo> for Applied {
    fn from(v1::AppliedInfo { node_id, node_name, revision, reported_at_ms, failure: _ }: v1::AppliedInfo) -> Self {
        Self { node_id, node_name, revision, reported_at_ms }
    }
}

impl From<ApplyFailure> for v1::ApplyFailure {
    fn from(ApplyFailure { revision, reason, reported_at_ms, .. }: ApplyFailure) -> Self {
        Self { revision, reason, reported_at_ms }
    }
}

impl v1::AppliedInfo {
    /// The revision that the node could not apply, if its last report names one.
    pub fn into_failure(self) -> Option<ApplyFailure> {
        let v1::ApplyFailure { revision, reason, reported_at_ms } = self.failure?;
        Some(ApplyFailure { node_id: self.node_id, node_name: self.node_name, revision, reason, reported_at_ms })
    }
}
