//! `meshstore broker`: collections, and the access of services to them.

mod declare;
mod grants;
mod validate;

use std::time::Duration;

use clap::{Args, Subcommand};
use meshstore_api::limits;
use meshstore_client::{
    AppliedManifest, Collection, CollectionIndex, CollectionSettings, DeclaredCollection, IndexState, ManifestOptions,
    Permission, RequestState, RequestedAccess, TextIndex,
};
use serde_json::{Value as Json, json};

use crate::{
    failure::Failure,
    input::{
        options::duration,
        paging::Paging,
        sort_order::format_fields,
        {self},
    },
    output::{self, time},
    session::Session,
};

#[derive(Args, Debug)]
pub(crate) struct Broker {
    /// Act as this service [default: your own service, or an operator of the cluster if you are not a service]
    #[arg(long, global = true, default_value = "", hide_default_value = true, value_name = "SERVICE")]
    service: String,
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Create a collection, or change only the given settings of an existing one
    Declare(declare::Declare),
    /// Show the settings, indexes and size of a collection
    #[command(after_help = "Example:\n  meshstore broker show shop.orders")]
    Show {
        /// Collection: SERVICE.COLLECTION, or only COLLECTION if it belongs to your service
        collection: String,
    },
    /// List collections, sorted by name
    #[command(after_help = "Examples:\n  meshstore broker list\n  meshstore broker list --owner shop --all")]
    List {
        /// Only collections of this service
        #[arg(long, default_value = "", hide_default_value = true, value_name = "SERVICE")]
        owner: String,
        #[command(flatten)]
        paging: Paging,
    },
    /// Find documents that do not match the collection's schema
    #[command(after_help = "\
            A new schema applies only to later writes, so older documents may not fit it. Exits with 5 if some do \
            not.\n\n\
            Example:\n  \
            meshstore broker validate shop.orders")]
    Validate {
        /// Collection: SERVICE.COLLECTION, or only COLLECTION if it belongs to your service
        collection: String,
    },
    /// Drop a collection and all its documents, immediately
    #[command(after_help = "Example:\n  meshstore broker drop shop.orders")]
    Drop {
        /// Collection: SERVICE.COLLECTION, or only COLLECTION if it belongs to your service
        collection: String,
    },
    /// Swap the names of two collections of a service, at one revision
    #[command(after_help = "\
            Documents, schema and indexes are swapped; grants and retention stay with the names. Refused if \
            documents of another collection refer to those of one of the two, or while a migration of the service \
            is running. Also refused if the name that has existed longer would lose a schema rule, a unique index, \
            or a migration or rollback since the other collection was created.\n\n\
            Example:\n  \
            meshstore broker swap shop.orders shop.before")]
    Swap {
        /// Collection: SERVICE.COLLECTION, or only COLLECTION if it belongs to your service
        collection: String,
        /// The other collection, in the same form
        other: String,
    },
    /// Grant a service access to a collection, replacing its earlier grant
    #[command(after_help = "\
            Permissions:\n  \
            read   query documents\n  \
            write  query and change documents\n  \
            admin  all of that, and declare, drop and grant the collection\n\n\
            Examples:\n  \
            meshstore broker grant shop.orders analytics read --reason 'monthly report'\n  \
            meshstore broker grant shop.orders audit read --for 24h")]
    Grant {
        /// Collection: SERVICE.COLLECTION, or only COLLECTION if it belongs to your service
        collection: String,
        /// Service that gets access
        target: String,
        /// read, write or admin; see below
        #[arg(value_parser = permission)]
        permission: Permission,
        /// Reason, shown with the grant
        #[arg(long, default_value = "", hide_default_value = true)]
        reason: String,
        /// How long the grant is valid, such as 24h [default: until it is revoked]
        #[arg(long = "for", value_name = "TIME", value_parser = duration)]
        ttl: Option<Duration>,
    },
    /// Revoke a service's access to a collection
    #[command(after_help = "Example:\n  meshstore broker revoke shop.orders analytics")]
    Revoke {
        /// Collection: SERVICE.COLLECTION, or only COLLECTION if it belongs to your service
        collection: String,
        /// Service that loses access
        target: String,
    },
    /// List grants; list, approve and deny requests for access
    #[command(subcommand)]
    Grants(grants::Command),
    /// Apply a manifest: declare its collections and indexes, and request access to others
    #[command(after_help = "\
            Everything that is possible is done in one transaction. Exits with 5 if a part of the manifest is not \
            possible; the output says why.\n\n\
            Examples:\n  \
            meshstore broker apply manifest.yaml --dry-run\n  \
            meshstore broker apply manifest.yaml --strict")]
    Apply {
        /// Manifest in YAML or JSON; - reads standard input
        file: String,
        /// Show what would change, but change nothing
        #[arg(long)]
        dry_run: bool,
        /// Also refuse unknown fields at the top level and in `metadata`
        #[arg(long)]
        strict: bool,
        /// Remove the indexes and rules that a collection's `indexes` and `schema` omit
        #[arg(long)]
        confirm: bool,
        /// Do not wait until new indexes are built
        #[arg(long)]
        no_wait: bool,
    },
}

fn permission(text: &str) -> Result<Permission, &'static str> {
    text.parse()
}

impl Broker {
    pub(crate) async fn run(self, session: &Session) -> Result<(), Failure> {
        let Self { service, command } = self;
        let out = &session.out;
        let read = |name: String| Ok::<_, Failure>(session.reader()?.broker(&service).collection(name));
        let write = |name: String| Ok::<_, Failure>(session.writer()?.broker(&service).collection(name));
        match command {
            Command::Declare(declare) => {
                let documents = write(declare.collection.clone())?;
                declare.run(session, &documents).await
            }
            Command::Show { collection } => {
                let collection = read(collection)?.show().await?;
                out.print(&object(&collection), || lines(&collection))
            }
            Command::List { owner, paging } => {
                let broker = session.reader()?.broker(&service);
                let columns = ["name", "documents", "bytes", "indexes", "limits"];
                paging.print(out, &columns, |page| broker.collections(&owner, page), object, row).await
            }
            Command::Validate { collection } => validate::run(session, &read(collection)?).await,
            Command::Drop { collection } => out.written(write(collection)?.drop().await?),
            Command::Swap { collection, other } => out.written(write(collection)?.swap(&other).await?),
            Command::Grant { collection, target, permission, reason, ttl } => {
                out.written(write(collection)?.grant_access(&target, permission, &reason, ttl).await?)
            }
            Command::Revoke { collection, target } => out.written(write(collection)?.revoke(&target).await?),
            Command::Grants(command) => command.run(session, &service).await,
            Command::Apply { file, dry_run, strict, confirm, no_wait } => {
                let text = input::file_text(&file, limits::VALUE_BYTES)?;
                let options = ManifestOptions { strict, dry_run, allow_removal: confirm };
                let applied = session.writer()?.broker(&service).apply(&text, options).await;
                let applied = applied.map_err(|error| Failure::from(error).in_file(&file))?;
                out.print(&applied_object(&applied), || applied_lines(&applied, dry_run))?;
                if !dry_run && !no_wait {
                    for entry in applied.collections.iter().filter(|entry| entry.error.is_empty()) {
                        declare::wait_for_indexes(&write(entry.name.clone())?, &entry.added_indexes).await?;
                    }
                }
                let errors = applied.collections.iter().map(|entry| &entry.error);
                let errors = errors.chain(applied.requests.iter().map(|entry| &entry.error));
                match errors.filter(|error| !error.is_empty()).count() {
                    0 => Ok(()),
                    count => Err(Failure::Unmet(format!("{count} of the manifest's declarations cannot be applied"))),
                }
            }
        }
    }
}

fn state_name(state: RequestState) -> &'static str {
    match state {
        RequestState::Granted => "granted",
        RequestState::Pending => "pending",
        RequestState::Denied => "denied",
    }
}

fn state_text(state: RequestState) -> &'static str {
    match state {
        RequestState::Pending => "waiting for the owner's approval",
        state => state_name(state),
    }
}

fn applied_object(applied: &AppliedManifest) -> Json {
    let AppliedManifest { service, collections, requests, warnings } = applied;
    let collection = |entry: &DeclaredCollection| {
        let DeclaredCollection { name, created, changed, added_indexes, dropped_indexes, error } = entry;
        json!({
            "name": name, "created": created, "changed": changed, "added_indexes": added_indexes,
            "dropped_indexes": dropped_indexes, "error": error,
        })
    };
    let request = |RequestedAccess { collection, permission, state, error }: &RequestedAccess| json!({ "collection": collection, "permission": permission.name(), "state": state_name(*state), "error": error });
    json!({
        "service": service, "collections": collections.iter().map(collection).collect::<Vec<_>>(),
        "requests": requests.iter().map(request).collect::<Vec<_>>(), "warnings": warnings,
    })
}

fn applied_lines(applied: &AppliedManifest, dry_run: bool) -> String {
    let AppliedManifest { service, collections, requests, warnings } = applied;
    let applied_count = collections.iter().filter(|entry| entry.error.is_empty()).count();
    let verb = if dry_run { "would match the manifest" } else { "match the manifest" };
    let mut lines = vec![format!("{service}: {applied_count} of {} collections {verb}", collections.len())];
    for DeclaredCollection { name, created, changed, added_indexes, dropped_indexes, error } in collections {
        let outcome = match (error.as_str(), created, changed) {
            ("", true, _) => "+ ",
            ("", false, true) => "~ ",
            ("", false, false) => "  ",
            _ => "! ",
        };
        let reason = if error.is_empty() { String::new() } else { format!(": {error}") };
        lines.push(format!("{outcome}collection {name}{reason}"));
        lines.extend(
            declare::index_changes(added_indexes, dropped_indexes, |_| None).iter().map(|line| format!("  {line}")),
        );
    }
    for RequestedAccess { collection, permission, state, error } in requests {
        let text = if error.is_empty() { state_text(*state) } else { error.as_str() };
        lines.push(format!("  {permission} access to {collection}: {text}"));
    }
    lines.extend(warnings.iter().map(|warning| format!("warning: {warning}")));
    lines.join("\n")
}

fn index_object(index: &CollectionIndex) -> Json {
    let CollectionIndex { spec, state, built } = index;
    let (state, failed) = match state {
        IndexState::Ready => ("ready", ""),
        IndexState::Building => ("building", ""),
        IndexState::Failed(reason) => ("failed", reason.as_str()),
    };
    let fields: Vec<String> = spec.fields.iter().map(|field| format_fields(std::slice::from_ref(field))).collect();
    let mut object = json!({
        "name": spec.name, "fields": fields, "unique": spec.unique, "filter": output::parsed(&spec.filter),
        "state": state, "failed": failed, "built": built,
    });
    if let Some(TextIndex { language, weights }) = &spec.text
        && let Some(members) = object.as_object_mut()
    {
        members.insert("text".into(), json!({ "language": language, "weights": weights }));
    }
    object
}

fn object(collection: &Collection) -> Json {
    let Collection { name, owner, description, schema_hint, schema, settings, indexes, .. } = collection;
    let CollectionSettings { ttl_ms, max_documents, max_bytes } = settings;
    json!({
        "name": name, "owner": owner, "description": description, "schema_hint": output::parsed(schema_hint),
        "schema": output::parsed(schema),
        "ttl_ms": ttl_ms, "max_documents": max_documents, "max_bytes": max_bytes,
        "indexes": indexes.iter().map(index_object).collect::<Vec<_>>(), "documents": collection.documents,
        "bytes": collection.bytes, "created_at_ms": collection.created_at_ms,
        "create_revision": collection.create_revision,
    })
}

/// The limits of a collection.
fn limits_text(settings: &CollectionSettings) -> String {
    let CollectionSettings { ttl_ms, max_documents, max_bytes } = settings;
    let bounds = [(max_documents, "documents"), (max_bytes, "bytes"), (ttl_ms, "ms after a write")];
    let bounds: Vec<_> =
        bounds.iter().filter(|(max, _)| **max > 0).map(|(max, unit)| format!("{max} {unit}")).collect();
    if bounds.is_empty() { "none".into() } else { bounds.join(", ") }
}

fn lines(collection: &Collection) -> String {
    let Collection { name, owner, description, schema_hint, schema, settings, indexes, .. } = collection;
    let mut lines = vec![
        ("name", name.to_owned()),
        ("owner", owner.to_owned()),
        ("documents", format!("{} ({} bytes)", collection.documents, collection.bytes)),
        ("limits", limits_text(settings)),
    ];
    for (label, text) in [("description", description), ("schema hint", schema_hint), ("schema", schema)] {
        if !text.is_empty() {
            lines.push((label, text.to_owned()));
        }
    }
    for CollectionIndex { spec, state, built } in indexes {
        let state = match state {
            IndexState::Ready => "ready".into(),
            IndexState::Building => format!("building, {built} documents so far"),
            IndexState::Failed(reason) => format!("failed: {reason}"),
        };
        let unique = if spec.unique { "unique, " } else { "" };
        let filter = if spec.filter.is_empty() { String::new() } else { format!("where {}, ", spec.filter) };
        let words = spec.text.as_ref().map_or(String::new(), |text| format!("{} text, ", text.language));
        let text = format!("{} on {} ({unique}{filter}{words}{state})", spec.name, format_fields(&spec.fields));
        lines.push(("index", text));
    }
    lines.push(("created", format!("{} (revision {})", time(collection.created_at_ms), collection.create_revision)));
    output::fields(&lines)
}

fn row(collection: &Collection) -> Vec<String> {
    vec![
        output::cell(&collection.name),
        collection.documents.to_string(),
        collection.bytes.to_string(),
        collection.indexes.len().to_string(),
        limits_text(&collection.settings),
    ]
}
