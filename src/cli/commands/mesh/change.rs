//! `meshstore mesh seed`, `join`, `leave`, `evict`, `delete`, `report`, `apply`, `confirm`, `reject` and `rollback`.

use std::time::Duration;

use clap::{Args, Subcommand};
use meshstore_api::limits;
use meshstore_client::topology::{Changed, Item, JoinPolicy, Mesh, MeshChange, Node, NodeChange, Topology};
use serde_json::json;

use super::{
    Attribution, address,
    cut_off::{self, CutOff, Guard, removal},
    file, item, names, policy, port, print_plan, read_join_key, render, writer,
};
use crate::{
    failure::Failure,
    input::{self, options::duration},
    output::Output,
    session::Session,
};

/// The options for a new node.
#[derive(Args, Debug)]
pub(crate) struct NewNode {
    /// Host name or IP address of the node, without a port
    #[arg(long)]
    address: String,
    /// Port of the node
    #[arg(long, default_value_t = 8443, value_parser = port, allow_negative_numbers = true)]
    port: u32,
    /// Description of the node
    #[arg(long)]
    node_description: Option<String>,
    /// Name of the region of the node, which must exist; `mesh region add` creates one
    #[arg(long)]
    region: Option<String>,
}

impl NewNode {
    async fn fields(self, topology: &Topology, name: &str) -> meshstore_api::Result<NodeChange> {
        let region_id = match &self.region {
            Some(region) => Some(item::region_id(topology, region).await?),
            None => None,
        };
        Ok(NodeChange {
            name: Some(name.into()),
            ip_address: Some(self.address),
            port: Some(self.port),
            description: self.node_description,
            region_id,
            ..NodeChange::default()
        })
    }
}

#[derive(Debug, Subcommand)]
pub(crate) enum Change {
    /// Create a mesh with its first node
    #[command(
        after_help = "Pass the join key as text, @FILE to read a file, or - to read standard input. Only its hash is stored.\n\nExamples:\n  meshstore mesh seed geant amsterdam --address 10.0.0.1 \\\n    --join-key @key.txt\n  meshstore mesh seed lab first --address lab-1 --join open"
    )]
    Seed {
        /// Name of the mesh; no other mesh may have it
        mesh: String,
        /// Name of the first node
        node: String,
        #[command(flatten)]
        new: NewNode,
        /// Who may join: open (every node), key-required (nodes with the join key) or closed (none)
        #[arg(long, value_parser = policy, default_value = "key-required")]
        join: JoinPolicy,
        /// Join key that joining nodes need; required with key-required
        #[arg(long, value_name = "KEY")]
        join_key: Option<String>,
        /// Description of the mesh
        #[arg(long)]
        description: Option<String>,
        #[command(flatten)]
        attribution: Attribution,
    },
    /// Add a node to a mesh
    #[command(after_help = "Example:\n  meshstore mesh join geant paris --address 10.0.0.2 --join-key @key.txt")]
    Join {
        /// Name of the mesh
        mesh: String,
        /// Name of the node; no other node of this mesh may have it
        node: String,
        #[command(flatten)]
        new: NewNode,
        /// Join key, if the mesh requires one: the key itself, @FILE, or - for standard input
        #[arg(long, value_name = "KEY")]
        join_key: Option<String>,
        #[command(flatten)]
        attribution: Attribution,
    },
    /// Remove a node from its mesh, with the routes from and to it
    #[command(after_help = "Example:\n  meshstore mesh leave geant paris")]
    Leave {
        /// Name of the mesh
        mesh: String,
        /// Name of the node
        node: String,
        #[command(flatten)]
        guard: Guard,
        #[command(flatten)]
        attribution: Attribution,
    },
    /// Remove a node that others want to remove, as `leave` does; needs --reason
    #[command(after_help = "Example:\n  meshstore mesh evict geant paris --reason 'it babbles'")]
    Evict {
        /// Name of the mesh
        mesh: String,
        /// Name of the node
        node: String,
        #[command(flatten)]
        guard: Guard,
        #[command(flatten)]
        attribution: Attribution,
    },
    /// Delete a mesh with its nodes and their routes
    #[command(after_help = "Example:\n  meshstore mesh delete lab --reason 'it was a trial'")]
    Delete {
        /// Name of the mesh
        mesh: String,
        #[command(flatten)]
        guard: Guard,
        #[command(flatten)]
        attribution: Attribution,
    },
    /// Report which revision a node has applied, as mesh engines do; `converged` shows it
    #[command(
        after_help = "Examples:\n  meshstore mesh report paris 1042\n  meshstore mesh report paris 1043 --failed 'port 8443 is in use'"
    )]
    Report {
        /// Name of the node, or MESH/NAME
        node: String,
        /// Revision that the node has applied; it must exist already
        revision: u64,
        /// Report that the node could not apply the revision, and why; `show` and `confirm` then say so
        #[arg(long, value_name = "REASON")]
        failed: Option<String>,
    },
    /// Make a mesh match a file, in one change
    #[command(
        after_help = "FILE is YAML or JSON, as `mesh export` prints it. The mesh is created if it does not exist.\n\nWhat the file does not mention stays as it is: single fields, regions, all nodes if it has no `nodes:`, all routes if it has no `routes:`. If it has one of these two lists, nodes or routes that are not in the list are removed; `routes: []` removes all routes. `region: ''` takes a node out of its region.\n\nExamples:\n  meshstore mesh apply geant.yaml --dry-run\n  meshstore mesh apply geant.yaml --confirm-within 2m \\\n    && ./check && meshstore mesh confirm"
    )]
    Apply {
        /// File that describes the mesh; - is standard input
        file: String,
        #[command(flatten)]
        guard: Guard,
        /// Roll the change back unless it is confirmed within this time, 1s to 24h. Until then other changes of
        /// the mesh are refused
        #[arg(long, value_name = "TIME", value_parser = duration, conflicts_with = "dry_run")]
        confirm_within: Option<Duration>,
        #[command(flatten)]
        attribution: Attribution,
    },
    /// Confirm a change that was made with `apply --confirm-within`, so that it stays; refused if a node could not apply it
    #[command(after_help = "Examples:\n  meshstore mesh confirm\n  meshstore mesh confirm 1042")]
    Confirm {
        /// Revision of the change [default: the change that waits to be confirmed]
        #[arg(default_value_t = 0, hide_default_value = true)]
        revision: u64,
        /// Confirm it even if nodes have reported that they could not apply it
        #[arg(long)]
        despite_failures: bool,
        #[command(flatten)]
        attribution: Attribution,
    },
    /// Undo a change that awaits confirmation, now; other changes stay
    #[command(
        after_help = "Examples:\n  meshstore mesh reject --reason 'paris cannot apply it'\n  meshstore mesh reject 1042"
    )]
    Reject {
        /// Revision of the change [default: the change that waits to be confirmed]
        #[arg(default_value_t = 0, hide_default_value = true)]
        revision: u64,
        #[command(flatten)]
        attribution: Attribution,
    },
    /// Restore a mesh as it was at a revision, in one change; it keeps its join key
    #[command(after_help = "Example:\n  meshstore mesh rollback 1000 --mesh staging --dry-run")]
    Rollback {
        /// Revision to restore
        revision: u64,
        /// Name of the mesh [default: the only one that has changed since]
        #[arg(long)]
        mesh: Option<String>,
        /// Only show what would change
        #[arg(long)]
        dry_run: bool,
        #[command(flatten)]
        attribution: Attribution,
    },
}

/// Looks up a mesh and one of its nodes by name.
async fn member(topology: &Topology, mesh: &str, node: &str) -> Result<(Mesh, Node), Failure> {
    Ok((topology.mesh_by_name(mesh).await?.value, address::node_in(topology, mesh, node).await?))
}

/// A node that a command has added.
struct AddedNode {
    mesh: String,
    mesh_id: String,
    name: String,
    id: String,
}

impl AddedNode {
    /// Prints the ids, and the address if it is not the name.
    async fn print(&self, session: &Session, topology: &Topology, mut text: String) -> Result<(), Failure> {
        let mut json = json!({ "mesh_id": self.mesh_id, "node_id": self.id });
        // The command has succeeded even if the caller may not read the topology.
        if let Ok(address) = address::of_new(topology, &self.mesh, &self.id, &self.name).await
            && address != self.name
        {
            text.push_str(&format!("\nanother mailbox has this name, so its address is {address}"));
            address::put(&mut json, &address);
        }
        session.out.print(&json, || text)
    }
}

async fn print_change(session: &Session, topology: &Topology, changed: &Changed, message: &str) -> Result<(), Failure> {
    let Changed { revision, edits } = changed;
    let json = json!({ "revision": revision, "edits": edits.iter().map(render::edit_json).collect::<Vec<_>>() });
    let names = names(topology, edits).await;
    session.out.print(&json, || {
        let text = render::edits_text(edits, &names);
        match (edits.is_empty(), session.out.in_transaction) {
            (true, _) => text,
            (false, true) => format!("{text}\n{}", Output::pending_commit(*revision)),
            (false, false) => format!("{text}\n{message}"),
        }
    })
}

impl Change {
    pub(super) async fn run(self, session: &Session) -> Result<(), Failure> {
        match self {
            Self::Seed { mesh, node, new, join, join_key, description, attribution } => {
                if join == JoinPolicy::KeyRequired && join_key.is_none() {
                    return Err(Failure::usage(
                        "the mesh needs a join key: pass --join-key KEY, or --join open or closed",
                    ));
                }
                let change = MeshChange { join: Some(join), description, ..MeshChange::default() };
                let topology = writer(session, attribution)?;
                let join_key = read_join_key(join_key)?;
                let fields = new.fields(&topology, &node).await?;
                let (mesh_id, node_id) = topology.create_mesh(&mesh, change, join_key, fields).await?;
                let text = format!("mesh {mesh} has ID {mesh_id}, and its first node {node} has ID {node_id}");
                AddedNode { mesh, mesh_id, name: node, id: node_id }.print(session, &topology, text).await
            }
            Self::Join { mesh, node, new, join_key, attribution } => {
                let topology = writer(session, attribution)?;
                let mesh_id = topology.mesh_by_name(&mesh).await?.value.id;
                let fields = new.fields(&topology, &node).await?;
                let node_id = topology.join_mesh(&mesh_id, read_join_key(join_key)?.as_deref(), fields).await?;
                let text = format!("node {node} of mesh {mesh} has ID {node_id}");
                AddedNode { mesh, mesh_id, name: node, id: node_id }.print(session, &topology, text).await
            }
            Self::Leave { mesh, node, guard, attribution } => {
                let topology = writer(session, attribution)?;
                let (mesh, node) = member(&topology, &mesh, &node).await?;
                if !guard.admits(session, &mesh.name, removal(Item::Node(node.clone()))).await? {
                    return Ok(());
                }
                session.out.written(topology.leave_mesh(&mesh.id, &node.id).await?)
            }
            Self::Evict { mesh, node, guard, attribution } => {
                let topology = writer(session, attribution)?;
                let (mesh, node) = member(&topology, &mesh, &node).await?;
                if !guard.admits(session, &mesh.name, removal(Item::Node(node.clone()))).await? {
                    return Ok(());
                }
                session.out.written(topology.evict_node(&mesh.id, &node.id).await?)
            }
            Self::Delete { mesh, guard, attribution } => {
                let topology = writer(session, attribution)?;
                let mesh = topology.mesh_by_name(&mesh).await?.value;
                if !guard.admits(session, &mesh.name, removal(Item::Mesh(mesh.clone()))).await? {
                    return Ok(());
                }
                session.out.written(topology.delete_mesh(&mesh.id).await?)
            }
            Self::Report { node, revision, failed: Some(reason) } => {
                session.out.written(session.writer()?.topology().report_failure(&node, revision, &reason).await?)
            }
            Self::Report { node, revision, failed: None } => {
                let topology = session.writer()?.topology();
                let node_id = topology.node_by_name(&node).await?.value.id;
                session.out.written(topology.report_applied(&node_id, revision).await?)
            }
            Self::Apply { file, guard, confirm_within, attribution } => {
                apply(session, file, guard, confirm_within, attribution).await
            }
            Self::Confirm { revision, despite_failures: false, attribution } => {
                session.out.written(writer(session, attribution)?.confirm(revision).await?)
            }
            Self::Confirm { revision, despite_failures: true, attribution } => {
                session.out.written(writer(session, attribution)?.confirm_despite_failures(revision).await?)
            }
            Self::Reject { revision, attribution } => {
                let topology = writer(session, attribution)?;
                let changed = topology.reject(revision).await?;
                print_change(session, &topology, &changed, &format!("undone at revision {}", changed.revision)).await
            }
            Self::Rollback { revision, mesh, dry_run, attribution } => {
                let topology = writer(session, attribution)?;
                let changed = match (mesh, dry_run) {
                    (None, true) => {
                        let plan = topology.plan_rollback(revision).await?;
                        return print_plan(session, &topology, &plan, CutOff::default()).await;
                    }
                    (Some(mesh), true) => {
                        let plan = topology.plan_mesh_rollback(&mesh, revision).await?;
                        return print_plan(session, &topology, &plan, CutOff::default()).await;
                    }
                    (None, false) => topology.rollback(revision).await?,
                    (Some(mesh), false) => topology.rollback_mesh(&mesh, revision).await?,
                };
                let message = format!("restored the state of revision {revision}, at revision {}", changed.revision);
                print_change(session, &topology, &changed, &message).await
            }
        }
    }
}

/// Makes the mesh match a file, or shows what that would change.
async fn apply(
    session: &Session,
    file: String,
    guard: Guard,
    confirm_within: Option<Duration>,
    attribution: Attribution,
) -> Result<(), Failure> {
    let text = input::file_text(&file, limits::TRANSACTION_BYTES)?;
    let file::MeshDefinition { spec, omitted_lists, join_key } =
        file::read(&text).map_err(|failure| failure.in_file(&file))?;
    let topology = writer(session, attribution)?.keeping(omitted_lists);
    let mesh = spec.mesh.clone();
    let plan = topology.plan(spec.clone(), join_key.clone());
    if guard.dry_run {
        let edits = plan.await?;
        let cut_off = cut_off::forecast(session, &mesh, async { Ok(edits.clone()) }).await?;
        return print_plan(session, &topology, &edits, cut_off).await;
    }
    guard.check(session, cut_off::forecast(session, &mesh, plan).await)?;
    let (changed, message) = match confirm_within {
        None => {
            let changed = topology.apply(spec, join_key).await?;
            let message = format!("applied at revision {}", changed.revision);
            (changed, message)
        }
        Some(within) => {
            let changed = topology.apply_to_confirm(spec, join_key, within).await?;
            let message = format!(
                "applied at revision {}; it is rolled back unless you confirm it within {within:?} (meshstore mesh confirm)",
                changed.revision
            );
            (changed, message)
        }
    };
    // The command has succeeded even if the caller may not read the topology.
    for note in address::notes(&topology, &mesh, &changed.edits).await.unwrap_or_default() {
        session.out.note(&note);
    }
    print_change(session, &topology, &changed, &message).await
}
