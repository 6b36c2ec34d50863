//! `meshstore kv index`: the secondary indexes of a namespace.

use clap::Subcommand;
use meshstore_client::Index;
use serde_json::{Value as Json, json};

use super::NamespaceArg;
use crate::{
    failure::Failure,
    input::sort_order,
    output::{self, List},
    session::Session,
};

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Create an index; queries use it as soon as it is built
    #[command(after_help = "\
            An index speeds up queries on its leading fields: = and `in` on any number of them, then one of >, >=, \
            <, <= and ^= on the next. It also saves sorting by its fields. Existing values are added in the \
            background; every later write updates the index.\n\n\
            Examples:\n  \
            meshstore kv index create by-age age -n users\n  \
            meshstore kv index create by-city address.city,-age -n users")]
    Create {
        /// Name of the index
        name: String,
        /// Up to 4 fields, separated by commas; a minus marks descending ones
        #[arg(allow_hyphen_values = true)]
        fields: String,
        #[command(flatten)]
        target: NamespaceArg,
    },
    /// Drop an index
    #[command(after_help = "Example:\n  meshstore kv index drop by-age -n users")]
    Drop {
        /// Name of the index
        name: String,
        #[command(flatten)]
        target: NamespaceArg,
    },
    /// List the indexes of a namespace, and the progress of building them
    #[command(after_help = "Example:\n  meshstore kv index list -n users")]
    List {
        #[command(flatten)]
        target: NamespaceArg,
    },
}

impl Command {
    pub(super) async fn run(self, session: &Session) -> Result<(), Failure> {
        match self {
            Self::Create { name, fields, target } => session
                .out
                .written(target.writer(session)?.create_index(&name, sort_order::parse_fields(&fields)?).await?),
            Self::Drop { name, target } => session.out.written(target.writer(session)?.drop_index(&name).await?),
            Self::List { target } => {
                let indexes = target.reader(session)?.indexes().await?;
                let items = indexes.iter().map(object).collect();
                let rows = indexes.iter().map(row).collect();
                session.out.list(&["name", "fields", "state"], List { items, rows, ..List::default() })
            }
        }
    }
}

/// An index as JSON.
pub(super) fn object(index: &Index) -> Json {
    let Index { name, fields, ready, built } = index;
    let fields: Vec<_> = fields
        .iter()
        .map(|sort_field| json!({ "field": sort_field.field, "descending": sort_field.descending }))
        .collect();
    json!({ "name": name, "fields": fields, "ready": ready, "built": built })
}

/// Whether an index is ready, or how far its build is.
pub(super) fn state(index: &Index) -> String {
    if index.ready { "ready".into() } else { format!("being built: {} values so far", index.built) }
}

fn row(index: &Index) -> Vec<String> {
    let fields = sort_order::format_fields(&index.fields);
    vec![output::cell(&index.name), output::cell(&fields), state(index)]
}
