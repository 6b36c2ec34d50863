//! `meshstore mesh list`, `show`, `nodes`, `export`, `history`, `diff` and `converged`: the commands that only read.

use std::time::Duration;

use clap::Subcommand;
use meshstore_client::{
    presence::ApplyFailure,
    topology::{Applied, Convergence, Selector, Topology},
};
use serde_json::json;

use super::{address, cut_off::CutOff, file, presence, print_plan, render};
use crate::{
    failure::Failure,
    input::{options::duration, paging::Paging},
    output::{self, List},
    session::Session,
};

/// How long `converged` waits by default.
const DEFAULT_WAIT: &str = "10s";

#[derive(Debug, Subcommand)]
pub(crate) enum Inspect {
    /// List all meshes
    #[command(after_help = "Example:\n  meshstore mesh list")]
    List,
    /// Show a mesh with its nodes and routes, and the nodes that could not apply a change
    #[command(after_help = "Examples:\n  meshstore mesh show geant\n  meshstore mesh show geant --json")]
    Show {
        /// Name of the mesh
        mesh: String,
    },
    /// List the nodes of a mesh
    #[command(after_help = "Example:\n  meshstore mesh nodes geant")]
    Nodes {
        /// Name of the mesh
        mesh: String,
    },
    /// Print a mesh as JSON, as `mesh apply` reads it
    #[command(after_help = "Example:\n  meshstore mesh export geant > geant.json")]
    Export {
        /// Name of the mesh
        mesh: String,
    },
    /// List the changes of all meshes, oldest first
    #[command(
        after_help = "Examples:\n  meshstore mesh history --last 10\n  meshstore mesh history --since 1000 --all"
    )]
    History {
        /// List only the last N changes
        #[arg(long, value_name = "N", conflicts_with_all = ["limit", "cursor", "all"])]
        last: Option<usize>,
        /// List only changes after this revision
        #[arg(long, default_value_t = 0, hide_default_value = true, value_name = "REVISION")]
        since: u64,
        #[command(flatten)]
        paging: Paging,
    },
    /// Show the differences between two revisions
    #[command(after_help = "Examples:\n  meshstore mesh diff 1000\n  meshstore mesh diff 1000 1042")]
    Diff {
        /// Earlier revision
        from: u64,
        /// Later revision [default: the current one]
        #[arg(default_value_t = 0, hide_default_value = true)]
        to: u64,
    },
    /// Wait until all nodes of a mesh have applied its last change, and list them; exits with 4 if some have not
    #[command(
        after_help = "Examples:\n  meshstore mesh converged geant\n  meshstore mesh converged geant --within 1m --revision 1042"
    )]
    Converged {
        /// Name of the mesh
        mesh: String,
        /// How long to wait, up to 5m
        #[arg(long, value_name = "TIME", value_parser = duration, default_value = DEFAULT_WAIT)]
        within: Duration,
        /// Revision to wait for [default: that of the last change]
        #[arg(long, default_value_t = 0, hide_default_value = true)]
        revision: u64,
    },
}

impl Inspect {
    pub(super) async fn run(self, session: &Session) -> Result<(), Failure> {
        let topology = session.reader()?.topology();
        let out = &session.out;
        let id_of = async |name: &str| topology.mesh_by_name(name).await.map(|mesh| mesh.value.id);
        match self {
            Self::List => {
                let meshes = topology.meshes().await?;
                let items = meshes.iter().map(|mesh| render::mesh_json(&mesh.value)).collect();
                let rows = meshes.iter().map(render::mesh_row).collect();
                out.list(&["mesh", "id", "join", "declared", "updated"], List { items, rows, ..List::default() })
            }
            Self::Nodes { mesh } => {
                let nodes = topology.nodes(&id_of(&mesh).await?).await?;
                let addresses = address::of_all(&topology, &mesh).await?;
                let mut items = Vec::new();
                let mut rows = Vec::new();
                for node in &nodes {
                    let address = addresses.get(&node.value.id).unwrap_or(&node.value.name);
                    let mut item = render::node_json(&node.value);
                    address::put(&mut item, address);
                    items.push(item);
                    rows.push(render::node_row(node, address));
                }
                out.list(&["node", "id", "address", "declared", "updated"], List { items, rows, ..List::default() })
            }
            Self::Show { mesh } => {
                let snapshot = topology.show(&id_of(&mesh).await?).await?;
                let nodes = Selector { mesh_id: snapshot.mesh.id.clone(), ..Selector::default() };
                // Reports cannot be read in a transaction.
                let failures = if out.in_transaction { Vec::new() } else { topology.failures(nodes).await? };
                let mut json = render::topology_json(&snapshot);
                if let Some(members) = json.as_object_mut().filter(|_| !out.in_transaction) {
                    members.insert("failures".into(), presence::failures_json(&failures));
                }
                out.print(&json, || render::topology_text(&snapshot) + &presence::failures_text(&failures))
            }
            Self::Export { mesh } => {
                let json = file::write(&topology.show(&id_of(&mesh).await?).await?)?;
                out.json_text(&format!("{json}\n"))
            }
            Self::History { since, last, paging } => history(session, &topology, since, last, paging).await,
            Self::Diff { from, to } => {
                print_plan(session, &topology, &topology.diff(from, to).await?, CutOff::default()).await
            }
            Self::Converged { mesh, within, revision } => {
                let nodes = Selector { mesh_id: id_of(&mesh).await?, ..Selector::default() };
                let convergence = topology.wait_until_applied(nodes.clone(), revision, within).await?;
                converged(session, &convergence, &topology.failures(nodes).await?)
            }
        }
    }
}

async fn history(
    session: &Session,
    topology: &Topology,
    since: u64,
    last: Option<usize>,
    paging: Paging,
) -> Result<(), Failure> {
    let mut entries = Vec::new();
    let paging = if last.is_some() { paging.without_default_limit() } else { paging };
    let mut pages = paging.pages(&session.out, |page| topology.history(since, page));
    let mut next_cursor = String::new();
    while let Some(page) = pages.next().await? {
        entries.extend(page.items);
        if let Some(last) = last {
            entries.drain(..entries.len().saturating_sub(last));
        }
        next_cursor = page.next_cursor;
    }
    let items: Vec<_> = entries.iter().map(render::entry_json).collect();
    session.out.print(&json!({ "items": items, "next_cursor": next_cursor }), || {
        let names = render::names(&entries);
        let mut text: Vec<_> = entries.iter().map(|entry| render::entry_text(entry, &names)).collect();
        if text.is_empty() {
            text.push("no changes".into());
        }
        if !next_cursor.is_empty() {
            text.push(format!("\n{}", output::more(&next_cursor)));
        }
        text.join("\n")
    })
}

fn converged(session: &Session, convergence: &Convergence, failures: &[ApplyFailure]) -> Result<(), Failure> {
    let Convergence { revision, converged, nodes } = convergence;
    let item = |node: &Applied| {
        json!({
            "node_id": node.node_id, "node_name": node.node_name, "revision": node.revision,
            "reported_at_ms": node.reported_at_ms,
        })
    };
    let items: Vec<_> = nodes.iter().map(item).collect();
    let json = json!({ "revision": revision, "converged": converged, "nodes": items, "failures": presence::failures_json(failures) });
    session.out.print(&json, || {
        let rows = nodes.iter().map(|node| {
            let behind = if node.revision >= *revision { "" } else { "behind" };
            vec![output::cell(&node.node_name), node.revision.to_string(), behind.into()]
        });
        output::table(&["node", "applied revision", ""], rows) + &presence::failures_text(failures)
    })?;
    let lagging = nodes.iter().filter(|node| node.revision < *revision).count();
    if *converged {
        return Ok(());
    }
    Err(Failure::Unavailable(format!("{lagging} of {} nodes have not applied revision {revision}", nodes.len())))
}
