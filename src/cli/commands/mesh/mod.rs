//! `meshstore mesh`: the definition of meshes, and their observed state.

mod address;
mod change;
mod cut_off;
mod file;
mod health;
mod inspect;
mod item;
mod path;
pub(super) mod presence;
pub(super) mod render;
mod up;

use clap::{Args, Subcommand};
use meshstore_client::{
    mesh_file::{policy, status},
    topology::{Edit, Topology},
};
use serde_json::json;

use self::cut_off::CutOff;
use crate::{failure::Failure, input, session::Session};

/// Author and reason of a change.
#[derive(Args, Debug)]
pub(crate) struct Attribution {
    /// On whose behalf you make the change; it is recorded after your own name
    #[arg(long, default_value = "", hide_default_value = true)]
    author: String,
    /// Reason for the change; `mesh history` shows both
    #[arg(long, default_value = "", hide_default_value = true)]
    reason: String,
}

/// Parses a port as a plain number. The node checks its range, as it does for ports in a mesh file.
fn port(text: &str) -> Result<u32, &'static str> {
    text.parse().map_err(|_| "must be a port from 1 to 65535")
}

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    #[command(flatten)]
    Change(change::Change),
    #[command(flatten)]
    Item(item::Item),
    #[command(flatten)]
    Inspect(inspect::Inspect),
    #[command(flatten)]
    Presence(presence::Presence),
    /// Show the shortest paths from a node over the routes that are up; exits with 3 if none leads to TO
    #[command(after_help = path::HELP)]
    Path(path::PathArgs),
}

/// Reads the value of `--join-key`, without the line break at the end of a file.
fn read_join_key(argument: Option<String>) -> Result<Option<String>, Failure> {
    let text = argument.map(|argument| input::text(&argument)).transpose()?;
    Ok(text.map(|text| text.trim_end_matches(['\r', '\n']).to_owned()))
}

fn writer(session: &Session, attribution: Attribution) -> Result<Topology, Failure> {
    Ok(session.writer()?.topology().by(attribution.author, attribution.reason))
}

/// Looks up the names of the endpoints of changed routes, except those that the edits already contain.
async fn names(topology: &Topology, edits: &[Edit]) -> render::Names {
    let mut names = render::Names::new();
    for id in render::unnamed_nodes(edits) {
        // A node that no longer exists is shown by its id.
        if let Ok(node) = topology.node(&id).await {
            names.insert(id, node.value.name);
        }
    }
    names
}

async fn print_plan(session: &Session, topology: &Topology, edits: &[Edit], cut_off: CutOff) -> Result<(), Failure> {
    let mut json = json!({ "edits": edits.iter().map(render::edit_json).collect::<Vec<_>>() });
    let mut text = render::edits_text(edits, &names(topology, edits).await);
    if let Some((warning, fields)) = cut_off.warning().zip(json.as_object_mut()) {
        fields.insert("cut_off".into(), cut_off.json());
        text = format!("{text}\n{warning}");
    }
    session.out.print(&json, || text)
}

impl Command {
    pub(crate) async fn run(self, session: &Session) -> Result<(), Failure> {
        match self {
            Self::Change(change) => change.run(session).await,
            Self::Item(item) => item.run(session).await,
            Self::Inspect(inspect) => inspect.run(session).await,
            Self::Presence(presence) => presence.run(session).await,
            Self::Path(path) => path.run(session).await,
        }
    }
}
