//! `meshstore mesh up`, `link`, `status`, `drain` and `undrain`: which nodes are present, and which links work.

use std::time::Duration;

use clap::{Subcommand, ValueEnum};
use meshstore_client::{
    presence::{ApplyFailure, DRAINED, GraphItem, Link, Links, PresenceInfo},
    topology::{Edit, Item, Node, NodeChange, Status},
};
use serde_json::{Value, json};

use super::{Attribution, cut_off::Guard, health, render, status, up::UpArgs, writer};
use crate::{failure::Failure, output, session::Session};

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum LinkState {
    /// The link works
    Up,
    /// The link does not work
    Down,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Presence {
    /// Keep a node present until interrupted, as a mesh engine does; exits with 5 if it is replaced or removed
    #[command(
        after_help = "Prints a line once the node is present. A process that is present under the same name is replaced. Writes with the printed --fence are refused once this presence has ended.\n\nExamples:\n  meshstore mesh up geant de1.de --all-links &\n  meshstore mesh up geant de1.de --all-links --advertise billing:8443,v2 \\\n    --check billing=http://127.0.0.1:8443/health &"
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
    /// Show the observed health of a mesh, its nodes and its routes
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
        guard: Guard,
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
                let revision = topology.report_links(&node, [(peer, link)].into()).await?.revision;
                session.out.print(&json!({ "revision": revision }), || format!("reported at revision {revision}"))
            }
            Self::Status { mesh } => health::show(session, &mesh).await,
            Self::Drain { node, guard, attribution } => {
                let topology = writer(session, attribution)?;
                let node = topology.node_by_name(&node).await?.value;
                let mesh = topology.mesh(&node.mesh_id).await?.value.name;
                let drained = Node { status: DRAINED, ..node.clone() };
                let edit = Edit { before: Some(Item::Node(node.clone())), after: Some(Item::Node(drained)) };
                if !guard.admits(session, &mesh, edit).await? {
                    return Ok(());
                }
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

/// Microseconds as milliseconds, without trailing zeros.
pub(super) fn milliseconds(microseconds: u64) -> String {
    (microseconds as f64 / 1_000.0).to_string()
}

pub(super) fn presence_json(presence: &PresenceInfo) -> Value {
    json!({
        "node_id": presence.node_id, "node_name": presence.node_name, "token": presence.token, "lease": presence.lease,
        "principal": presence.principal, "since_ms": presence.since_ms,
    })
}

pub(super) fn links_json(links: &Links) -> Value {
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
    match item {
        GraphItem::Node(node) => format!("{} {}", node.name, node.status),
        GraphItem::Route(route) => format!("{} -> {} cost {}", route.source_node_id, route.target_node_id, route.cost),
        GraphItem::Presence(presence) => format!("{} is present with token {}", presence.node_name, presence.token),
        GraphItem::Links { links, .. } => {
            let report = |(peer, link): (&String, &Link)| format!("{peer} {}", if link.up { "up" } else { "down" });
            links.iter().map(report).collect::<Vec<_>>().join(", ")
        }
    }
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

/// A paragraph to append to the output, with a line for each node that could not apply a revision; empty if there is
/// none.
pub(super) fn failures_text(failures: &[ApplyFailure]) -> String {
    let mut text = String::from(if failures.is_empty() { "" } else { "\n" });
    for ApplyFailure { node_name, revision, reason, .. } in failures {
        let line = format!("{node_name} could not apply revision {revision}: {reason}");
        text.push('\n');
        text.push_str(&output::key(&line));
    }
    text
}
