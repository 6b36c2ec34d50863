//! `meshstore mesh path`: the shortest paths from a node, and how a simulated failure would affect them.
//!
//! The command reads the graph once and computes the paths locally, so the results with and without the failure refer
//! to the same revision.

use clap::{Args, ValueEnum};
use meshstore_api::{Error, model::kind};
use meshstore_client::presence::{Graph, Metric, NodePair, Path, PathOptions, PathTree};
use serde_json::{Value, json};

use super::presence::milliseconds;
use crate::{
    failure::{Failure, NOT_FOUND},
    output,
    session::Session,
};

pub(super) const HELP: &str = "\
A route is up if both its nodes are present, one of them reports the link as up, and neither as down. Drained nodes carry no transit.

Examples:
  meshstore mesh path de1.de pt1.pt
  meshstore mesh path de1.de pt1.pt --by latency --without fr1.fr
  meshstore mesh path de1.de --without es1.es,pt1.pt --assume-up";

#[derive(Clone, Copy, Debug, ValueEnum)]
enum By {
    /// The configured costs of the routes
    Cost,
    /// The reported latencies, or the configured ones where none is reported
    Latency,
}

#[derive(Args, Debug)]
pub(crate) struct PathArgs {
    /// Name of the node where the paths begin, or MESH/NAME
    from: String,
    /// Name of the destination [default: all other nodes of the mesh]
    to: Option<String>,
    /// Metric to minimize
    #[arg(long, value_enum, default_value = "cost")]
    by: By,
    /// Simulate this failure, and list the nodes that it would cut off: a node by its name, or the routes between two nodes
    /// as A,B or by the ID of one. Can be repeated
    #[arg(long, value_name = "NODE|ROUTE")]
    without: Vec<String>,
    /// Ignore presence and link reports, and use the mesh as configured
    #[arg(long)]
    assume_up: bool,
}

impl PathArgs {
    pub(super) async fn run(mut self, session: &Session) -> Result<(), Failure> {
        let topology = session.reader()?.topology();
        let from = topology.node_by_name(&self.from).await?.value;
        let graph = topology.graph(&topology.mesh(&from.mesh_id).await?.value.name).await?;
        // The graph identifies nodes by their plain names, not by `MESH/NAME`.
        self.from = from.name;
        let metric = match self.by {
            By::Cost => Metric::Cost,
            By::Latency => Metric::Latency,
        };
        let mut options = PathOptions { metric, assume_up: self.assume_up, ..PathOptions::default() };
        let baseline = graph.paths(&self.from, &options)?;
        for failure in &self.without {
            add_failure(&graph, failure, &mut options)?;
        }
        let tree = graph.paths(&self.from, &options)?;
        let is_cut_off = |name: &&String| {
            !options.without_nodes.contains(name) && baseline.next_hop(name).is_some() && tree.next_hop(name).is_none()
        };
        let cut_off: Vec<&String> = tree.nodes().iter().filter(is_cut_off).collect();

        let destinations = self.destinations(&tree)?;
        let paths: Vec<Path> = destinations.iter().filter_map(|name| tree.path(name)).collect();
        let unreachable: Vec<&String> = destinations.into_iter().filter(|name| tree.path(name).is_none()).collect();
        let json = json!({
            "revision": graph.revision, "paths": paths.iter().map(path_json).collect::<Vec<_>>(),
            "unreachable": unreachable, "cut_off": cut_off,
        });
        session.out.print(&json, || {
            let mut lines = Vec::new();
            if !paths.is_empty() {
                let weight = if metric == Metric::Cost { "cost" } else { "latency ms" };
                lines.push(output::table(
                    &["to", weight, "next hops", "path"],
                    paths.iter().map(|path| row(path, metric)),
                ));
            }
            if !unreachable.is_empty() {
                lines.push(format!("no path to {}", names(&unreachable, ", ")));
            }
            if !self.without.is_empty() {
                let nodes = if cut_off.is_empty() { "no other node".into() } else { names(&cut_off, ", ") };
                lines.push(format!("the failure would cut off {nodes}"));
            }
            if lines.is_empty() { "the mesh has no other node".into() } else { lines.join("\n") }
        })?;
        if !self.assume_up && !session.out.json && !graph.is_present(&self.from) {
            let from = &self.from;
            session.out.note(&format!("{from} is not present; --assume-up uses the mesh as it is configured"));
        }
        if self.to.is_some() && paths.is_empty() { Err(Failure::Exit(NOT_FOUND)) } else { Ok(()) }
    }

    fn destinations<'a>(&'a self, tree: &'a PathTree) -> Result<Vec<&'a String>, Error> {
        match &self.to {
            None => Ok(tree.nodes().iter().filter(|name| **name != self.from).collect()),
            Some(to) if tree.nodes().contains(to) => Ok(vec![to]),
            Some(to) => Err(Error::NotFound { kind: kind::NODE, name: format!("{to} in the mesh of {}", self.from) }),
        }
    }
}

/// Adds the node or route that a value of `--without` names.
fn add_failure(graph: &Graph, text: &str, options: &mut PathOptions) -> Result<(), Error> {
    if graph.node(text).is_some() {
        options.without_nodes.push(text.into());
        return Ok(());
    }
    let by_id = || {
        let route = graph.routes.get(text)?;
        let a = graph.nodes.get(&route.source_node_id)?.name.clone();
        let b = graph.nodes.get(&route.target_node_id)?.name.clone();
        Some(NodePair { a, b })
    };
    // Names may contain commas themselves, so each comma is tried as the separator.
    let split_at = |(comma, _)| {
        let a = graph.node(text.get(..comma)?)?.name.clone();
        let b = graph.node(text.get(comma + 1..)?)?.name.clone();
        Some(NodePair { a, b })
    };
    let pair = by_id().or_else(|| text.match_indices(',').find_map(split_at));
    let rule =
        "must be the name of a node of this mesh, two such names with a comma between them, or the ID of a route";
    options.without_routes.push(pair.ok_or_else(|| Error::invalid("--without", text, rule))?);
    Ok(())
}

fn names(names: &[impl AsRef<str>], separator: &str) -> String {
    names.iter().map(AsRef::as_ref).collect::<Vec<_>>().join(separator)
}

fn row(path: &Path, metric: Metric) -> Vec<String> {
    let weight = match metric {
        Metric::Cost => path.cost.to_string(),
        Metric::Latency => milliseconds(path.cost),
    };
    vec![output::cell(&path.to), weight, names(&path.next_hops, ", "), names(&path.nodes, " -> ")]
}

fn path_json(path: &Path) -> Value {
    json!({ "to": path.to, "cost": path.cost, "next_hops": path.next_hops, "nodes": path.nodes })
}
