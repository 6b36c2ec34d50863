//! `meshstore route`: the routing table, as JSON by destination.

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
    /// Create or overwrite the route to a destination
    #[command(
        after_help = "Pass JSON as text, @FILE to read a file, or - to read standard input.\n\nExamples:\n  meshstore route save 10.0.0.0/8 '{\"via\":\"node-2\"}'\n  meshstore route save 10.0.0.0/8 @route.json"
    )]
    Save {
        /// Destination, such as 10.0.0.0/8; at most 1,024 bytes
        destination: String,
        /// Route as JSON, at most 1 MiB; stored unchanged [default: standard input]
        #[arg(value_name = "JSON", allow_hyphen_values = true)]
        value: Option<String>,
        #[command(flatten)]
        attachment: LeaseArgs,
    },
    /// Print the route to a destination
    #[command(
        after_help = "Examples:\n  meshstore route get 10.0.0.0/8\n  meshstore route get 10.0.0.0/8 --raw | jq ."
    )]
    Get {
        /// Destination of the route
        destination: String,
        /// Print only the JSON text, exactly as it was stored
        #[arg(long, conflicts_with = "json")]
        raw: bool,
        #[command(flatten)]
        at: At,
    },
    /// List routes, ordered by destination
    #[command(
        after_help = "Examples:\n  meshstore route list\n  meshstore route list 10.\n  meshstore route list --all --json"
    )]
    List {
        /// List only destinations that begin with this text [default: all]
        #[arg(default_value = "", hide_default_value = true)]
        prefix: String,
        #[command(flatten)]
        paging: Paging,
        #[command(flatten)]
        at: At,
    },
    /// Delete the route to a destination
    #[command(after_help = "Example:\n  meshstore route delete 10.0.0.0/8")]
    Delete {
        /// Destination of the route
        destination: String,
    },
}

impl Command {
    pub(crate) async fn run(self, session: &Session) -> Result<(), Failure> {
        let out = &session.out;
        match self {
            Self::Save { destination, value, attachment } => {
                let value = input::json(&input::or_stdin(value)?)?;
                out.written(attachment.writer(session)?.routes().save_json(&destination, &value).await?)
            }
            Self::Get { destination, raw, at } => {
                let stored = at.reader(session, HistoryTarget::Routes).await?.routes().get(&destination).await?;
                if raw {
                    return out.raw(stored.value.raw().as_bytes());
                }
                let (json, text) = output::stored_json("destination", &destination, "route", &stored);
                out.answer(&json, || text)
            }
            Self::List { prefix, paging, at } => {
                let routes = at.reader(session, HistoryTarget::Routes).await?.routes();
                let Listing { items: found, next_cursor, revision } =
                    paging.fetch(routes.list_all(&prefix), routes.list(&prefix, paging.request())).await?;
                let object = |(key, stored): &(String, _)| output::stored_json("destination", key, "route", stored).0;
                let items = found.iter().map(object).collect();
                let rows = found.iter().map(|(key, stored)| output::json_row(key, stored)).collect();
                let list = List { items, rows, next_cursor, revision };
                out.list(&["destination", "route", "version", "revision", "updated"], list)
            }
            Self::Delete { destination } => out.written(session.writer()?.routes().delete(&destination).await?),
        }
    }
}
