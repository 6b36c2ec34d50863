//! `meshstore mesh up`, `link`, `status`, `drain` and `undrain`: which nodes are present, and which links work.

use std::time::Duration;

use clap::{Args, Subcommand, ValueEnum};
use meshstore_api::Error;
use meshstore_client::{
    presence::{ApplyFailure, DRAINED, Graph, GraphItem, Link, Links, PresenceInfo},
    topology::{Node, NodeChange, Route, Status},
};
use serde_json::{Value, json};

use super::{Attribution, address, render, status, writer};
use crate::{
    failure::Failure,
    input::{self, options::duration},
    output,
    session::Session,
    signals::Signals,
};

/// How long `up` asks the cluster why its presence has ended. The reason may be that no node responds.
const EXPLAIN_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum LinkState {
    /// The link works
    Up,
    /// The link does not work
    Down,
}

#[derive(Args, Debug)]
pub(crate) struct UpArgs {
    /// Name of the mesh
    mesh: String,
    /// Name of the node, which must be in the mesh
    node: String,
    /// How long the node stays present if this process is killed; 1s to 30d
    #[arg(long, value_name = "TIME", default_value = "10s", value_parser = duration)]
    ttl: Duration,
    /// Node state as JSON, which is stored under the address of the node while it is present; @FILE reads a file, - standard input
    #[arg(long, value_name = "JSON")]
    state: Option<String>,
    /// Report the links to all nodes that routes now connect with this one as up
    #[arg(long)]
    all_links: bool,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Presence {
    /// Keep a node present until interrupted, as a mesh engine does; exits with 5 if it is replaced or removed
    #[command(
        after_help = "Prints a line once the node is present. A process that is present under the same name is replaced. Writes with the printed --fence are refused once this presence has ended.\n\nExample:\n  meshstore mesh up geant de1.de --all-links &"
    )]
    Up(UpArgs),
    /// Report whether the link from a present node to another works
    #[command(
        after_help = "The report replaces the node's earlier one about this peer, and ends with its presence.\n\nExamples:\n  meshstore mesh link de1.de nl1.nl up --latency 7.2\n  meshstore mesh link de1.de nl1.nl down"
    )]
    Link {
        /// Name of the node that reports, or MESH/NAME
        node: String,
        /// Name of the node at the other end
        peer: String,
        /// Whether the link works
        #[arg(value_enum)]
        state: LinkState,
        /// Measured latency in milliseconds
        #[arg(long, value_name = "MS", value_parser = latency, allow_negative_numbers = true)]
        latency: Option<Duration>,
        /// Packet loss rate, 0 to 1
        #[arg(long, default_value_t = 0.0, allow_negative_numbers = true)]
        loss: f64,
    },
    /// Show which nodes of a mesh are present, and which of its routes are up
    #[command(after_help = "Examples:\n  meshstore mesh status geant\n  meshstore mesh status geant --json")]
    Status {
        /// Name of the mesh
        mesh: String,
    },
    /// Move transit traffic off a node, which still sends and receives; this sets its status to stopping
    #[command(after_help = "Example:\n  meshstore mesh drain de1.de --reason 'new line cards'")]
    Drain {
        /// Name of the node, or MESH/NAME
        node: String,
        #[command(flatten)]
        attribution: Attribution,
    },
    /// Let a drained node carry transit again
    #[command(after_help = "Example:\n  meshstore mesh undrain de1.de")]
    Undrain {
        /// Name of the node, or MESH/NAME
        node: String,
        /// New status of the node
        #[arg(long, value_parser = status, default_value = "active")]
        status: Status,
        #[command(flatten)]
        attribution: Attribution,
    },
}

fn latency(text: &str) -> Result<Duration, &'static str> {
    let microseconds = text.parse::<f64>().map(|ms| (ms * 1_000.0).round());
    match microseconds {
        Ok(us) if (0.0..=f64::from(u32::MAX)).contains(&us) => Ok(Duration::from_micros(us as u64)),
        _ => Err("must be a number of milliseconds, from 0 to 4294967"),
    }
}

impl Presence {
    pub(super) async fn run(self, session: &Session) -> Result<(), Failure> {
        match self {
            Self::Up(args) => args.run(session).await,
            Self::Link { node, peer, state, latency, loss } => {
                let link = Link { up: state == LinkState::Up, latency_us: None, loss };
                let link = latency.map_or(link, |latency| link.latency(latency));
                let topology = session.writer()?.topology();
                let address = address::resolve(&topology, node).await;
                let revision = topology.report_links(&address, [(peer, link)].into()).await?.revision;
                session.out.answer(&json!({ "revision": revision }), || format!("reported at revision {revision}"))
            }
            Self::Status { mesh } => {
                let graph = session.reader()?.topology().graph(&mesh).await?;
                session.out.answer(&status_json(&graph), || status_text(&graph))
            }
            Self::Drain { node, attribution } => {
                let topology = writer(session, attribution)?;
                let node = topology.node_by_name(&node).await?.value;
                let change = NodeChange { status: Some(DRAINED), ..NodeChange::default() };
                session.out.written(topology.modify_node(&node.mesh_id, &node.id, change).await?)
            }
            Self::Undrain { node, status, attribution } => {
                if status == DRAINED {
                    return Err(Failure::usage("--status must be another one: this one marks a node as drained"));
                }
                let topology = writer(session, attribution)?;
                let node = topology.node_by_name(&node).await?.value;
                if node.status != DRAINED {
                    let text = format!("node {} is not drained: its status is {}", node.name, node.status);
                    return Err(Failure::Unmet(text));
                }
                let change = NodeChange { status: Some(status), ..NodeChange::default() };
                session.out.written(topology.modify_node(&node.mesh_id, &node.id, change).await?)
            }
        }
    }
}

impl UpArgs {
    async fn run(self, session: &Session) -> Result<(), Failure> {
        let client = session.writer()?;
        let mut builder = client.presence(&self.mesh, &self.node).ttl(self.ttl);
        if let Some(state) = &self.state {
            builder = builder.state_json(input::json(state)?);
        }
        let mut links = Links::new();
        if self.all_links {
            let graph = client.topology().graph(&self.mesh).await?;
            links.extend(graph.neighbours(&self.node).into_iter().map(|peer| (peer.to_owned(), Link::up())));
        }
        // Signals are caught first, so that none ends the process before it has left.
        let mut signals = Signals::listen()?;
        let presence = builder.join().await?;
        let stayed = async {
            if !links.is_empty() {
                presence.report_links(links).await?;
            }
            let fence = presence.fence();
            let fence = format!("{}:{}", fence.lock, fence.token);
            let json = json!({
                "node": self.node, "address": presence.address(), "token": presence.token(), "lease": presence.lease(),
                "fence": fence,
            });
            session.out.answer(&json, || {
                let node = address::label(&self.node, presence.address());
                format!("{} is present (--lease {} --fence {fence})", output::visible(&node), presence.lease())
            })?;
            presence.lost().await;
            let why = match tokio::time::timeout(EXPLAIN_TIMEOUT, presence.check()).await {
                Ok(Err(Error::Fenced { newest: 0, .. })) => "its lease has ended, or it was removed from the mesh",
                Ok(Err(Error::Fenced { .. })) => "another process has joined under its name",
                _ => "its lease could not be renewed in time",
            };
            Err(Failure::Unmet(format!("this process no longer keeps {} present: {why}", self.node)))
        };
        let result = tokio::select! {
            result = stayed => result,
            _ = signals.next() => Ok(()),
        };
        if presence.is_lost() {
            return result;
        }
        let left = presence.leave().await;
        result.and(left.map_err(Failure::from))
    }
}

/// Microseconds as milliseconds, without trailing zeros.
pub(super) fn milliseconds(microseconds: u64) -> String {
    (microseconds as f64 / 1_000.0).to_string()
}

/// A route with its ends, and what is observed about it.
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

fn status_json(graph: &Graph) -> Value {
    let node = |node: &Node| {
        json!({
            "node_id": node.id, "node_name": node.name, "drained": node.status == DRAINED,
            "presence": graph.presences.get(&node.id).map(presence_json),
            "links": graph.links.get(&node.id).map_or_else(|| json!([]), links_json),
        })
    };
    let route = |ObservedRoute { route, source, target, link, state }| {
        json!({
            "route_id": route.id, "source": source.name, "target": target.name, "bidirectional": route.bidirectional,
            "state": state, "latency_us": link.and_then(|link| link.latency_us), "loss": link.map(|link| link.loss),
        })
    };
    json!({
        "revision": graph.revision,
        "nodes": nodes_by_name(graph).into_iter().map(node).collect::<Vec<_>>(),
        "routes": observed_routes(graph).into_iter().map(route).collect::<Vec<_>>(),
    })
}

fn status_text(graph: &Graph) -> String {
    let node = |node: &Node| {
        let presence = graph.presences.get(&node.id);
        let state = if presence.is_some() { "up" } else { "down" };
        vec![
            output::cell(&node.name),
            if node.status == DRAINED { format!("{state}, drained") } else { state.into() },
            presence.map_or_else(String::new, |presence| output::cell(&presence.principal)),
            presence.map_or_else(String::new, |presence| output::time(presence.since_ms)),
        ]
    };
    let route = |ObservedRoute { route, source, target, link, state }| {
        let arrow = if route.bidirectional { "<->" } else { "->" };
        vec![
            output::cell(&format!("{} {arrow} {}", source.name, target.name)),
            state.into(),
            link.and_then(|link| link.latency_us).map_or_else(String::new, |us| milliseconds(us.into())),
            link.map_or_else(String::new, |link| link.loss.to_string()),
        ]
    };
    let mut text = output::table(&["node", "state", "by", "since"], nodes_by_name(graph).into_iter().map(node));
    if !graph.routes.is_empty() {
        text.push_str("\n\n");
        let rows = observed_routes(graph).into_iter().map(route);
        text.push_str(&output::table(&["route", "state", "latency ms", "loss"], rows));
    }
    text
}

fn presence_json(presence: &PresenceInfo) -> Value {
    json!({
        "node_id": presence.node_id, "node_name": presence.node_name, "token": presence.token, "lease": presence.lease,
        "principal": presence.principal, "since_ms": presence.since_ms,
    })
}

fn links_json(links: &Links) -> Value {
    let report = |(peer, link): (&String, &Link)| json!({ "peer": peer, "up": link.up, "latency_us": link.latency_us, "loss": link.loss });
    links.iter().map(report).collect()
}

/// An item of a graph, for `watch graph`.
pub(crate) fn item_json(item: &GraphItem) -> Value {
    match item {
        GraphItem::Node(node) => render::node_json(node),
        GraphItem::Route(route) => render::route_json(route),
        GraphItem::Presence(presence) => presence_json(presence),
        GraphItem::Links { node_id, links } => json!({ "node_id": node_id, "links": links_json(links) }),
    }
}

/// An item of a graph in a few words, for `watch graph`.
pub(crate) fn item_text(item: &GraphItem) -> String {
    let text = match item {
        GraphItem::Node(node) => format!("{} {}", node.name, node.status),
        GraphItem::Route(route) => format!("{} -> {} cost {}", route.source_node_id, route.target_node_id, route.cost),
        GraphItem::Presence(presence) => format!("{} is present with token {}", presence.node_name, presence.token),
        GraphItem::Links { links, .. } => {
            let report = |(peer, link): (&String, &Link)| format!("{peer} {}", if link.up { "up" } else { "down" });
            links.iter().map(report).collect::<Vec<_>>().join(", ")
        }
    };
    output::visible(&text).into_owned()
}

pub(super) fn failures_json(failures: &[ApplyFailure]) -> Value {
    let failure = |failure: &ApplyFailure| {
        json!({
            "node_id": failure.node_id, "node_name": failure.node_name, "revision": failure.revision,
            "reason": failure.reason, "reported_at_ms": failure.reported_at_ms,
        })
    };
    failures.iter().map(failure).collect()
}

/// A paragraph to be appended, with a line for each node that could not apply a revision; empty if there is none.
pub(super) fn failures_text(failures: &[ApplyFailure]) -> String {
    let mut text = String::from(if failures.is_empty() { "" } else { "\n" });
    for ApplyFailure { node_name, revision, reason, .. } in failures {
        let line = format!("{node_name} could not apply revision {revision}: {reason}");
        text.push('\n');
        text.push_str(&output::key(&line));
    }
    text
}
