//! `meshstore kv namespace`: manages namespaces, with their history depth and quotas.

use clap::Subcommand;
use futures_util::TryFutureExt;
use meshstore_api::model::glob;
use meshstore_client::{Namespace, NamespaceChange, NamespaceSettings, Page, PageRequest};
use serde_json::{Value as Json, json};

use super::index;
use crate::{
    failure::Failure,
    input::{paging::Paging, sort_order},
    output::{self, time},
    session::Session,
};

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Create a namespace
    #[command(after_help = "\
            A name must not contain *. It may contain / and : only if it starts with principal://.\n\n\
            Examples:\n  \
            meshstore kv namespace create users --history 5\n  \
            meshstore kv namespace create cache --max-entries 10000 \\\n    \
            --metadata '{\"owner\": \"billing\"}'")]
    Create {
        /// Name of the namespace
        name: String,
        /// Metadata of the namespace, a JSON object
        #[arg(long, value_name = "JSON", default_value = "", hide_default_value = true)]
        metadata: String,
        /// Number of older versions to keep of each value, up to 64
        #[arg(long, value_name = "N", default_value_t = 0)]
        #[arg(allow_negative_numbers = true)]
        history: u32,
        /// Maximum number of values; 0 for no limit
        #[arg(long, value_name = "N", default_value_t = 0)]
        max_entries: u64,
        /// Maximum size in bytes, counted as key + value + 64 for each; 0 for no limit
        #[arg(long, value_name = "BYTES", default_value_t = 0)]
        max_bytes: u64,
    },
    /// Change only the given settings of a namespace
    #[command(after_help = "Example:\n  meshstore kv namespace modify users --history 10 --max-entries 0")]
    Modify {
        /// Name of the namespace
        name: String,
        /// Metadata of the namespace, a JSON object
        #[arg(long, value_name = "JSON")]
        metadata: Option<String>,
        /// Number of older versions to keep of each value, up to 64
        #[arg(long, value_name = "N")]
        #[arg(allow_negative_numbers = true)]
        history: Option<u32>,
        /// Maximum number of values; 0 for no limit
        #[arg(long, value_name = "N")]
        max_entries: Option<u64>,
        /// Maximum size in bytes, counted as key + value + 64 for each; 0 for no limit
        #[arg(long, value_name = "BYTES")]
        max_bytes: Option<u64>,
    },
    /// Delete a namespace
    #[command(
        after_help = "Examples:\n  meshstore kv namespace delete users\n  meshstore kv namespace delete users --recursive"
    )]
    Delete {
        /// Name of the namespace
        name: String,
        /// Also delete all its values; otherwise the namespace must be empty
        #[arg(long)]
        recursive: bool,
    },
    /// Swap the names of two namespaces, at one revision; for example to put a restored copy in use
    #[command(after_help = "Example:\n  meshstore kv namespace swap billing billing-before")]
    Swap {
        /// Name of the namespace
        name: String,
        /// Name of the other namespace
        other: String,
    },
    /// Show the settings, indexes and size of a namespace
    #[command(after_help = "Example:\n  meshstore kv namespace show users")]
    Show {
        /// Name of the namespace
        name: String,
    },
    /// List namespaces, sorted by name
    #[command(after_help = "Examples:\n  meshstore kv namespace list\n  meshstore kv namespace list 'billing*'")]
    List {
        /// Only names with this prefix, or that match this pattern; * matches any characters
        pattern: Option<String>,
        #[command(flatten)]
        paging: Paging,
    },
    /// Count namespaces
    #[command(after_help = "Example:\n  meshstore kv namespace count 'billing*'")]
    Count {
        /// Only names with this prefix, or that match this pattern; * matches any characters
        pattern: Option<String>,
    },
}

impl Command {
    pub(super) async fn run(self, session: &Session) -> Result<(), Failure> {
        let out = &session.out;
        match self {
            Self::Create { name, metadata, history, max_entries, max_bytes } => {
                let settings = NamespaceSettings { history, max_entries, max_bytes };
                out.written(session.writer()?.namespaces().create(&name, &metadata, settings).await?)
            }
            Self::Modify { name, metadata, history, max_entries, max_bytes } => {
                let change = NamespaceChange { metadata, history, max_entries, max_bytes };
                if change == NamespaceChange::default() {
                    return Err(Failure::usage(
                        "nothing to change: pass --metadata, --history, --max-entries or --max-bytes",
                    ));
                }
                out.written(session.writer()?.namespaces().modify(&name, change).await?)
            }
            Self::Delete { name, recursive } => {
                out.written(session.writer()?.namespaces().delete(&name, recursive).await?)
            }
            Self::Swap { name, other } => out.written(session.writer()?.namespaces().swap(&name, &other).await?),
            Self::Show { name } => {
                let namespace = session.reader()?.namespaces().show(&name).await?;
                out.print(&object(&namespace), || lines(&namespace))
            }
            Self::List { pattern, paging } => {
                let namespaces = session.reader()?.namespaces();
                let columns = ["name", "values", "bytes", "history", "limits"];
                let Some(pattern) = pattern else {
                    return paging.print(out, &columns, |page| namespaces.list(page), object, row).await;
                };
                let pattern = glob::pattern_or_prefix(&pattern)?;
                let fetch = |page| namespaces.matching(&pattern, page).map_ok(|(page, _)| page);
                paging.print(out, &columns, fetch, object, row).await
            }
            Self::Count { pattern } => {
                let single_item = PageRequest { limit: 1, cursor: String::new() };
                let pattern = glob::pattern_or_prefix(&pattern.unwrap_or_default())?;
                let (Page { revision, .. }, count) =
                    session.reader()?.namespaces().matching(&pattern, single_item).await?;
                out.print(&json!({ "count": count, "revision": revision }), || count.to_string())
            }
        }
    }
}

fn object(namespace: &Namespace) -> Json {
    let Namespace { name, settings, metadata, entries, bytes, indexes } = namespace;
    let indexes: Vec<_> = indexes.iter().map(index::object).collect();
    let NamespaceSettings { history, max_entries, max_bytes } = settings;
    let parsed = output::parsed(&metadata.value);
    json!({
        "name": name, "metadata": parsed, "entries": entries, "bytes": bytes, "history": history, "indexes": indexes,
        "max_entries": max_entries, "max_bytes": max_bytes, "version": metadata.version,
        "create_revision": metadata.create_revision, "mod_revision": metadata.mod_revision,
        "created_at_ms": metadata.created_at_ms, "updated_at_ms": metadata.updated_at_ms,
    })
}

/// The limits of a namespace.
fn limits_text(settings: &NamespaceSettings) -> String {
    let bounds = [(settings.max_entries, "values"), (settings.max_bytes, "bytes")];
    let bounds: Vec<_> = bounds.iter().filter(|(max, _)| *max > 0).map(|(max, unit)| format!("{max} {unit}")).collect();
    if bounds.is_empty() { "none".into() } else { bounds.join(", ") }
}

fn lines(namespace: &Namespace) -> String {
    let Namespace { name, settings, metadata, entries, bytes, indexes } = namespace;
    let mut lines = vec![
        ("name", name.to_owned()),
        ("values", format!("{entries} ({bytes} bytes)")),
        ("limits", limits_text(settings)),
        ("history", format!("{} older versions", settings.history)),
        ("metadata", metadata.value.clone()),
    ];
    for index in indexes {
        let fields = sort_order::format_fields(&index.fields);
        lines.push(("index", format!("{} on {fields} ({})", index.name, index::state(index))));
    }
    if metadata.version > 0 {
        lines.push((
            "created",
            format!("{} ({})", time(metadata.created_at_ms), output::revision(metadata.create_revision)),
        ));
        lines.push((
            "changed",
            format!("{} ({})", time(metadata.updated_at_ms), output::revision(metadata.mod_revision)),
        ));
    }
    output::fields(&lines)
}

fn row(namespace: &Namespace) -> Vec<String> {
    vec![
        output::cell(&namespace.name),
        namespace.entries.to_string(),
        namespace.bytes.to_string(),
        namespace.settings.history.to_string(),
        limits_text(&namespace.settings),
    ]
}
