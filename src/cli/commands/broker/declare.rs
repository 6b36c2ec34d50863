//! `meshstore broker declare`: creates a collection, or changes its settings.

use std::time::Duration;

use clap::Args;
use indicatif::{ProgressBar, ProgressDrawTarget};
use meshstore_api::model::{file_kind::FileKind, json::describe_error_in, millis};
use meshstore_client::{
    Collection, CollectionSettingsChange, Declaration, Documents, IndexSpec, IndexState, TextIndex,
};
use serde_json::{json, value::RawValue};

use crate::{
    failure::Failure,
    input::{
        options::duration,
        sort_order::{format_fields, parse_fields},
        {self},
    },
    output::progress,
    session::Session,
};

#[derive(Args, Debug)]
#[command(after_help = "\
            INDEX is a list of fields, separated by commas, with a minus before descending ones. `unique` or `text` \
            may follow: 'email unique', 'title,body text'. An index with a name, a language, or a filter that \
            limits it to some documents is written as JSON:\n\n  \
            {\"name\": \"open\", \"fields\": [\"at\"], \"filter\": {\"open\": true}}\n  \
            {\"fields\": [\"title\"], \"text\": {\"language\": \"german\", \"weights\": [3]}}\n\n\
            Examples:\n  \
            meshstore broker declare shop.orders --index item,-at --index 'number unique'\n  \
            meshstore broker declare shop.users --schema @users.yaml\n  \
            meshstore broker declare shop.cache --ttl 1h --max-documents 10000")]
pub(super) struct Declare {
    /// Collection: SERVICE.COLLECTION, or only COLLECTION if it belongs to your service
    pub(super) collection: String,
    /// Purpose of the collection
    #[arg(long, default_value = "", hide_default_value = true)]
    description: String,
    /// JSON object that describes the fields for human readers; it is not enforced
    #[arg(long, value_name = "JSON", default_value = "", hide_default_value = true)]
    schema_hint: String,
    /// Schema that documents written from now on must match, in YAML or JSON, or @FILE; {} with --confirm
    /// removes it
    #[arg(long, value_name = "SCHEMA")]
    schema: Option<String>,
    /// Index to create, see below. May be repeated
    #[arg(long = "index", value_name = "INDEX")]
    indexes: Vec<String>,
    /// Drop all indexes that are not given with --index
    #[arg(long)]
    exactly: bool,
    /// Remove the rules that --schema omits, and `unique` of an --index that is given without it. Lower the
    /// schema's level. Remove or extend --ttl although existing documents keep their expiry until they
    /// are written again
    #[arg(long)]
    confirm: bool,
    /// Delete documents this long after their last write, such as 12h or 30d; 0 keeps them forever
    #[arg(long, value_name = "TIME", value_parser = duration)]
    ttl: Option<Duration>,
    /// Maximum number of documents; 0 for no limit
    #[arg(long, value_name = "N")]
    max_documents: Option<u64>,
    /// Maximum size in bytes, counted as ID + document + 64 for each; 0 for no limit
    #[arg(long, value_name = "BYTES")]
    max_bytes: Option<u64>,
    /// Do not wait until new indexes are built. Until then a unique index does not cover existing documents, and may
    /// still fail
    #[arg(long)]
    no_wait: bool,
}

/// Parses an index as written on the command line.
fn parse_index(text: &str) -> Result<IndexSpec, Failure> {
    let usage_error = |reason: &str| Failure::usage(format!("{text:?} is not an index: {reason}"));
    if text.trim_start().starts_with('{') {
        #[derive(serde::Deserialize)]
        #[serde(deny_unknown_fields)]
        struct Written {
            #[serde(default)]
            name: String,
            fields: Vec<String>,
            #[serde(default)]
            unique: bool,
            #[serde(default)]
            filter: Option<Box<RawValue>>,
            #[serde(default)]
            text: Option<WrittenText>,
        }
        #[derive(serde::Deserialize)]
        #[serde(deny_unknown_fields, default)]
        #[derive(Default)]
        struct WrittenText {
            language: String,
            weights: Vec<u32>,
        }
        let parsed: Written =
            serde_json::from_str(text).map_err(|error| usage_error(&describe_error_in(text, &error)))?;
        let Written { name, fields: columns, unique, filter, text } = parsed;
        let text = text.map(|WrittenText { language, weights }| TextIndex { language, weights });
        let filter = filter.map_or(String::new(), |filter| filter.get().to_owned());
        return Ok(IndexSpec { name, fields: parse_fields(&columns.join(","))?, unique, filter, text });
    }
    let mut columns = text.trim();
    let mut unique = false;
    let mut is_text = false;
    while let Some((before, flag)) = columns.rsplit_once(char::is_whitespace) {
        match flag {
            "unique" => unique = true,
            "text" => is_text = true,
            _ => break,
        }
        columns = before.trim_end();
    }
    let columns = parse_fields(columns)?;
    if columns.is_empty() {
        return Err(usage_error("it names no field"));
    }
    if columns.iter().any(|sort_field| sort_field.field.contains(char::is_whitespace)) {
        return Err(usage_error("separate fields with commas; only `unique` and `text` may follow them"));
    }
    Ok(IndexSpec { unique, text: is_text.then(TextIndex::default), ..IndexSpec::of(columns) })
}

impl Declare {
    pub(super) async fn run(self, session: &Session, documents: &Documents) -> Result<(), Failure> {
        let Self { collection: _, description, schema_hint, schema, indexes, exactly, .. } = self;
        let Self { ttl, max_documents, max_bytes, confirm, no_wait, .. } = self;
        let before = match documents.show().await {
            Ok(collection) => collection,
            Err(meshstore_api::Error::NotFound { .. }) => Collection::default(),
            Err(error) => return Err(error.into()),
        };
        let settings = CollectionSettingsChange { ttl_ms: ttl.map(millis), max_documents, max_bytes };
        let sets_indexes = !indexes.is_empty() || exactly;
        let indexes = indexes.iter().map(|text| parse_index(text)).collect::<Result<Vec<_>, _>>()?;
        let schema_hint = if schema_hint.is_empty() { schema_hint } else { input::object(&schema_hint)? };
        let schema =
            schema.map(|schema| input::deserialize_argument::<Box<RawValue>>(FileKind::Schema, &schema)).transpose()?;
        let is_empty = |schema: &str| schema.split_whitespace().collect::<String>() == "{}";
        let schema = schema.map(|schema| if is_empty(schema.get()) { String::new() } else { schema.get().to_owned() });
        let indexes = sets_indexes.then_some(indexes);
        let declaration = Declaration { description, schema_hint, schema, settings, indexes, allow_removal: confirm };
        let response = documents.declare_as(declaration, exactly).await?;
        let json = json!({
            "collection": response.collection_id, "created": response.created, "changed": response.changed,
            "added_indexes": response.added_indexes, "dropped_indexes": response.dropped_indexes, "revision": response.revision,
        });
        session.out.print(&json, || {
            let outcome = match (response.created, response.changed) {
                (true, _) => "created",
                (false, true) => "changed",
                (false, false) if response.added_indexes.is_empty() && response.dropped_indexes.is_empty() => {
                    "unchanged"
                }
                (false, false) => "indexes changed",
            };
            let mut lines = vec![format!("{}: {outcome} (revision {})", response.collection_id, response.revision)];
            let spec =
                |name: &str| before.indexes.iter().find(|index| index.spec.name == name).map(|index| &index.spec);
            lines.extend(index_changes(&response.added_indexes, &response.dropped_indexes, spec));
            lines.join("\n")
        })?;
        if no_wait { Ok(()) } else { wait_for_indexes(documents, &response.added_indexes).await }
    }
}

/// Describes the added and dropped indexes. A name in both lists is an index whose declaration changed; `before`
/// returns its previous declaration, if known.
pub(super) fn index_changes<'s>(
    added: &[String],
    dropped: &[String],
    before: impl Fn(&str) -> Option<&'s IndexSpec>,
) -> Vec<String> {
    let line = |sign: &str, name: &String| format!("{sign} index {name}");
    let replaced = |name: &String| {
        let previous = before(name).map(|spec| format!(" (was '{}')", format_index(spec))).unwrap_or_default();
        format!("{} is rebuilt, because its declaration has changed{previous}", line("~", name))
    };
    let removed = dropped.iter().filter(|name| !added.contains(name)).map(|name| line("-", name));
    let new = added.iter().map(|name| if dropped.contains(name) { replaced(name) } else { line("+", name) });
    removed.chain(new).collect()
}

/// Formats an index as `--index` takes it, omitting its name and the content of its filter.
fn format_index(spec: &IndexSpec) -> String {
    let flags = [(spec.unique, " unique"), (spec.text.is_some(), " text"), (!spec.filter.is_empty(), " with a filter")];
    let flags: String = flags.iter().filter(|(is_set, _)| *is_set).map(|(_, flag)| *flag).collect();
    format_fields(&spec.fields) + &flags
}

/// Waits until the indexes of a collection are built, and shows the progress.
pub(super) async fn wait_for_indexes(documents: &Documents, added: &[String]) -> Result<(), Failure> {
    let bar = ProgressBar::hidden().with_prefix("indexes");
    let progress = |collection: &Collection| {
        if bar.is_hidden() {
            bar.set_draw_target(ProgressDrawTarget::stderr());
            bar.set_style(progress::style("{prefix:>14} [{bar:30}] {human_pos}/{human_len} documents {eta}"));
        }
        let building = collection.indexes.iter().filter(|index| index.state == IndexState::Building);
        bar.set_length(collection.documents);
        bar.set_position(building.map(|index| index.built).min().unwrap_or_default());
    };
    let built = documents.until_built(added, progress).await;
    bar.finish_and_clear();
    Ok(built?)
}

#[cfg(test)]
mod tests {
    use meshstore_client::SortField;

    use super::*;

    #[test]
    fn index_specs_are_parsed_or_rejected() {
        let both = IndexSpec::of([SortField::ascending("item"), SortField::descending("at")]);
        assert_eq!(parse_index("item,-at").unwrap(), both);
        assert_eq!(parse_index("item, at desc").unwrap(), both);
        assert_eq!(parse_index("email unique").unwrap(), IndexSpec::ascending("email").unique());
        assert_eq!(parse_index("item, -at unique").unwrap(), both.clone().unique());
        let json = parse_index(r#"{"name": "open", "fields": ["-at"], "filter": {"open": true}}"#).unwrap();
        assert_eq!(json, IndexSpec::descending("at").named("open").only(r#"{"open": true}"#));
        for invalid in ["", "a sparse", "{\"fields\": [\"a\"], \"sparse\": true}", "{}"] {
            assert!(matches!(parse_index(invalid), Err(Failure::Usage(_))), "{invalid}");
        }
    }
}
