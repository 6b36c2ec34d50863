//! `meshstore node-state`: the runtime state of mesh nodes, as JSON by node id.

use clap::Subcommand;
use meshstore_client::HistoryTarget;

use crate::{
    failure::Failure,
    input::{
        self,
        at::At,
        options::LeaseArgs,
        paging::{Listing, Paging},
    },
    output::{self, List},
    session::Session,
};

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Create or overwrite the state of a node
    #[command(
        after_help = "Pass JSON as text, @FILE to read a file, or - to read standard input.\n\nExamples:\n  meshstore node-state save node-1 '{\"load\":0.5}'\n  meshstore node-state save node-1 @node-state.json"
    )]
    Save {
        /// Id of the mesh node, at most 255 bytes
        node_id: String,
        /// State as JSON, at most 1 MiB; stored unchanged [default: standard input]
        #[arg(value_name = "JSON", allow_hyphen_values = true)]
        value: Option<String>,
        #[command(flatten)]
        attachment: LeaseArgs,
    },
    /// Print the state of a node
    #[command(
        after_help = "Examples:\n  meshstore node-state get node-1\n  meshstore node-state get node-1 --raw | jq ."
    )]
    Get {
        /// Id of the mesh node
        node_id: String,
        /// Print only the JSON text, exactly as it was stored
        #[arg(long, conflicts_with = "json")]
        raw: bool,
        #[command(flatten)]
        at: At,
    },
    /// List the states of nodes, ordered by node id
    #[command(after_help = "Examples:\n  meshstore node-state list\n  meshstore node-state list --all --json")]
    List {
        #[command(flatten)]
        paging: Paging,
        #[command(flatten)]
        at: At,
    },
    /// Delete the state of a node
    #[command(after_help = "Example:\n  meshstore node-state delete node-1")]
    Delete {
        /// Id of the mesh node
        node_id: String,
    },
}

impl Command {
    pub(crate) async fn run(self, session: &Session) -> Result<(), Failure> {
        let out = &session.out;
        match self {
            Self::Save { node_id, value, attachment } => {
                let value = input::json(&input::or_stdin(value)?)?;
                out.written(attachment.writer(session)?.node_state().save_json(&node_id, &value).await?)
            }
            Self::Get { node_id, raw, at } => {
                let stored = at.reader(session, HistoryTarget::NodeStates).await?.node_state().get(&node_id).await?;
                if raw {
                    return out.raw(stored.value.raw().as_bytes());
                }
                let (json, text) = output::stored_json("node_id", &node_id, "state", &stored);
                out.answer(&json, || text)
            }
            Self::List { paging, at } => {
                let states = at.reader(session, HistoryTarget::NodeStates).await?.node_state();
                let Listing { items: found, next_cursor, revision } =
                    paging.fetch(states.list_all(), states.list(paging.request())).await?;
                let object = |(key, stored): &(String, _)| output::stored_json("node_id", key, "state", stored).0;
                let items = found.iter().map(object).collect();
                let rows = found.iter().map(|(key, stored)| output::json_row(key, stored)).collect();
                let list = List { items, rows, next_cursor, revision };
                out.list(&["node id", "state", "version", "revision", "updated"], list)
            }
            Self::Delete { node_id } => out.written(session.writer()?.node_state().delete(&node_id).await?),
        }
    }
}
