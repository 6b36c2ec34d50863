//! `meshstore mesh status`: the observed health of a mesh.

use meshstore_api::{
    Error,
    model::{
        health::{Backlog, Health, MeshHealth, NodeHealth, NodeState, ServiceHealth},
        mailbox::MailboxActivity,
        service::{self, Service},
    },
};
use meshstore_client::{
    presence::{DRAINED, Graph, Link},
    topology::{Node, Route},
};
use serde_json::{Value, json};

use super::presence::{links_json, milliseconds, presence_json};
use crate::{failure::Failure, output, session::Session};

pub(super) async fn show(session: &Session, mesh: &str) -> Result<(), Failure> {
    let client = session.reader()?;
    let (graph, health) = (client.topology().graph(mesh).await?, client.topology().health(mesh).await?);
    // A caller that may not see the backlogs may not see the traffic, either.
    let activity = match health.services.iter().any(|service| service.backlog.is_some()) {
        true => client.mailboxes().activity(&service::mailbox_prefix(&graph.mesh_id)).await,
        false => Ok(Vec::new()),
    };
    // The rest can be shown by any node, also without a leader.
    let activity = activity.or_else(|error: Error| if error.is_retryable() { Ok(Vec::new()) } else { Err(error) })?;
    let status = MeshStatus { graph, health, activity };
    session.out.print(&status_json(&status), || status_text(&status))
}

struct MeshStatus {
    graph: Graph,
    health: MeshHealth,
    activity: Vec<MailboxActivity>,
}

impl MeshStatus {
    fn of(&self, node: &Node) -> Option<&NodeHealth> {
        let nodes = &self.health.nodes;
        nodes.get(nodes.binary_search_by(|other| other.node_name.cmp(&node.name)).ok()?)
    }

    /// The health report of a node that is absent for a known reason; `None` for any other node.
    fn absence(&self, node: &Node) -> Option<&NodeHealth> {
        let health = self.of(node).filter(|_| !self.graph.presences.contains_key(&node.id));
        health.filter(|health| !matches!(health.state, NodeState::Present | NodeState::Absent))
    }

    /// The errors per second of a service, and its mean wait and reply times in milliseconds.
    fn traffic(&self, service: &ServiceHealth) -> [Option<f64>; 3] {
        let activity = self.activity.iter().find(|activity| activity.mailbox == service.address);
        activity.map_or([None; 3], |seen| {
            [Some(seen.failed_requests_per_second + seen.redeliveries_per_second), seen.wait_ms, seen.reply_ms]
        })
    }

    fn is_damped(&self, a: &Node, b: &Node) -> bool {
        let damps = |node, peer: &Node| self.of(node).is_some_and(|health| health.damped_peers.contains(&peer.name));
        damps(a, b) || damps(b, a)
    }
}

/// A route with its two nodes and its observed state.
struct ObservedRoute<'a> {
    route: &'a Route,
    source: &'a Node,
    target: &'a Node,
    link: Option<Link>,
    state: &'static str,
}

fn observed_routes(graph: &Graph) -> Vec<ObservedRoute<'_>> {
    let mut routes = Vec::new();
    for route in graph.routes.values() {
        let Some(source) = graph.nodes.get(&route.source_node_id) else { continue };
        let Some(target) = graph.nodes.get(&route.target_node_id) else { continue };
        let link = graph.link(source, target);
        let state = match link {
            _ if route.status == DRAINED => "drained",
            Some(Link { up: true, .. }) => "up",
            None if [source, target].iter().all(|node| graph.presences.contains_key(&node.id)) => "unreported",
            _ => "down",
        };
        routes.push(ObservedRoute { route, source, target, link, state });
    }
    routes.sort_by_key(|observed| (&observed.source.name, &observed.target.name));
    routes
}

fn nodes_by_name(graph: &Graph) -> Vec<&Node> {
    let mut nodes: Vec<&Node> = graph.nodes.values().collect();
    nodes.sort_by_key(|node| &node.name);
    nodes
}

fn status_json(status: &MeshStatus) -> Value {
    let MeshStatus { graph, health, .. } = status;
    let node = |node: &Node| {
        json!({
            "node_id": node.id, "node_name": node.name, "drained": node.status == DRAINED,
            "presence": graph.presences.get(&node.id).map(presence_json),
            "links": graph.links.get(&node.id).map_or_else(|| json!([]), links_json),
            "absence": status.absence(node).map(|node| json!({ "reason": node.state.name(), "since_ms": node.since_ms })),
            "services": status.of(node).map(|node| node.services.iter().map(service_json).collect::<Value>()),
            "backlog": status.of(node).and_then(|node| node.backlog).map(backlog_json),
        })
    };
    let route = |ObservedRoute { route, source, target, link, state }| {
        json!({
            "route_id": route.id, "source": source.name, "target": target.name, "bidirectional": route.bidirectional,
            "state": state, "latency_us": link.and_then(|link| link.latency_us), "loss": link.map(|link| link.loss),
            "damped": status.is_damped(source, target),
        })
    };
    let service = |service: &ServiceHealth| {
        let ServiceHealth { name, address, instances, ready, degraded, backlog } = service;
        let [errors_per_second, wait_ms, reply_ms] = status.traffic(service);
        json!({
            "name": name, "address": address, "instances": instances, "ready": ready, "degraded": degraded,
            "backlog": backlog.map(backlog_json), "errors_per_second": errors_per_second, "wait_ms": wait_ms, "reply_ms": reply_ms,
        })
    };
    json!({
        "revision": graph.revision,
        "health": health.health.name(),
        "partitions": health.partitions,
        "nodes": nodes_by_name(graph).into_iter().map(node).collect::<Vec<_>>(),
        "routes": observed_routes(graph).into_iter().map(route).collect::<Vec<_>>(),
        "services": health.services.iter().map(service).collect::<Vec<_>>(),
    })
}

fn status_text(status: &MeshStatus) -> String {
    let MeshStatus { graph, health, .. } = status;
    let node = |node: &Node| {
        let presence = graph.presences.get(&node.id);
        let state = if presence.is_some() { "up" } else { "down" };
        let absence = status.absence(node);
        let since_ms = presence.map(|presence| presence.since_ms).or(absence.map(|absence| absence.since_ms));
        vec![
            output::cell(&node.name),
            if node.status == DRAINED { format!("{state}, drained") } else { state.into() },
            presence.map_or_else(String::new, |presence| output::cell(&presence.principal)),
            since_ms.map_or_else(String::new, output::time),
            absence.map_or_else(String::new, |absence| absence.state.name().replace('_', " ")),
            status.of(node).and_then(|node| node.backlog).map_or_else(String::new, backlog_text),
            status.of(node).map_or_else(String::new, services_text),
        ]
    };
    let route = |ObservedRoute { route, source, target, link, state }| {
        let arrow = if route.bidirectional { "<->" } else { "->" };
        vec![
            output::cell(&format!("{} {arrow} {}", source.name, target.name)),
            if status.is_damped(source, target) { format!("{state}, damped") } else { state.into() },
            link.and_then(|link| link.latency_us).map_or_else(String::new, |us| milliseconds(us.into())),
            link.map_or_else(String::new, |link| link.loss.to_string()),
        ]
    };
    let mut text = output::table(
        &["node", "state", "by", "since", "why", "mail", "services"],
        nodes_by_name(graph).into_iter().map(node),
    );
    if !graph.routes.is_empty() {
        text.push_str("\n\n");
        let rows = observed_routes(graph).into_iter().map(route);
        text.push_str(&output::table(&["route", "state", "latency ms", "loss"], rows));
    }
    if !health.services.is_empty() {
        text.push_str("\n\n");
        text.push_str(&services_table(status));
    }
    format!("{text}\n\n{}", summary(health))
}

/// The services, and below them why instances are degraded.
fn services_table(status: &MeshStatus) -> String {
    let row = |service: &ServiceHealth| {
        let mut cells = vec![
            output::cell(&service.name),
            format!("{} of {}", service.ready, service.instances),
            service.backlog.map_or_else(String::new, backlog_text),
        ];
        cells
            .extend(status.traffic(service).map(|value| value.map_or_else(String::new, |value| format!("{value:.1}"))));
        cells
    };
    let columns = ["service", "ready", "mail", "errors/s", "wait ms", "reply ms"];
    let mut lines = vec![output::table(&columns, status.health.services.iter().map(row))];
    for node in &status.health.nodes {
        for Service { name, problem, .. } in node.services.iter().filter(|service| service.is_degraded()) {
            lines.push(format!("{name} on {} {problem}", output::cell(&node.node_name)));
        }
    }
    lines.dedup();
    lines.join("\n")
}

fn summary(MeshHealth { health, partitions, links_down, nodes, services }: &MeshHealth) -> String {
    let present = nodes.iter().filter(|node| node.state == NodeState::Present).count();
    let mut text = format!("health: {} ({present} of {} nodes present", health.name(), nodes.len());
    if *health == Health::Split {
        text += &format!(", in {partitions} partitions");
    }
    if *links_down > 0 {
        text += &format!(", {links_down} {} down", if *links_down == 1 { "link" } else { "links" });
    }
    let degraded = nodes.iter().flat_map(|node| &node.services).filter(|service| service.is_degraded()).count();
    if degraded > 0 {
        text += &format!(", {degraded} {} degraded", if degraded == 1 { "instance" } else { "instances" });
    }
    for ServiceHealth { name, .. } in services.iter().filter(|service| service.is_unserved()) {
        text += &format!(", no instance for {}", output::cell(name));
    }
    text + ")"
}

fn service_json(service: &Service) -> Value {
    let problem = Some(&service.problem).filter(|problem| !problem.is_empty());
    json!({ "name": service.name, "port": service.port, "tags": service.tags, "ready": service.ready, "problem": problem })
}

fn services_text(health: &NodeHealth) -> String {
    let text = |Service { name, port, ready, problem, .. }: &Service| {
        let port = if *port == 0 { String::new() } else { format!(":{port}") };
        let state = match (problem.is_empty(), ready) {
            (false, _) => " (degraded)",
            (true, false) => " (not ready)",
            (true, true) => "",
        };
        format!("{name}{port}{state}")
    };
    output::cell(&health.services.iter().map(text).collect::<Vec<_>>().join(", "))
}

fn backlog_json(Backlog { messages, parked, dead_letters }: Backlog) -> Value {
    json!({ "messages": messages, "parked": parked, "dead_letters": dead_letters })
}

fn backlog_text(Backlog { messages, parked, dead_letters }: Backlog) -> String {
    let counts = [(messages.saturating_sub(parked), "waiting"), (parked, "parked"), (dead_letters, "dead")];
    let parts = counts.iter().filter(|(count, _)| *count > 0).map(|(count, label)| format!("{count} {label}"));
    parts.collect::<Vec<_>>().join(", ")
}
