//! `meshstore kv get-many`, `set-many` and `delete-many`.

use clap::Args;
use meshstore_api::{
    limits,
    model::{file_kind::FileKind, json::locate_error_in, text_file::Values},
};
use meshstore_client::{Condition, DeleteResult, Set, Value};
use serde::Deserialize;
use serde_json::{json, value::RawValue};

use super::{NamespaceArg, render};
use crate::{
    failure::Failure,
    input,
    output::{
        List, {self},
    },
    session::Session,
};

#[derive(Args, Debug)]
#[command(after_help = "\
            FILE contains one JSON object for each value, or an array of them. `key` and `value` are required. \
            Optional are `metadata` (attributes), `create` (true: do not overwrite), `if_version`, `if_revision` \
            and `lease`, like the options of `meshstore kv set`:\n\n  \
            {\"key\": \"user:1\", \"value\": {\"name\": \"Ada\"}, \"metadata\": {\"source\": \"import\"}}\n  \
            {\"key\": \"user:2\", \"value\": {\"name\": \"Alan\"}, \"create\": true}\n\n\
            Examples:\n  \
            meshstore kv set-many users.jsonl -n users\n  \
            meshstore kv set-many - -n users --each < users.jsonl")]
pub(crate) struct SetMany {
    /// File with up to 1,024 values; - reads standard input
    file: String,
    #[command(flatten)]
    target: NamespaceArg,
    /// Write as many as possible, and report why the others were refused; exits with 5 if there are any. Nothing is
    /// written if the namespace cannot hold all of them
    #[arg(long)]
    each: bool,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Line<'a> {
    key: String,
    #[serde(borrow)]
    value: &'a RawValue,
    #[serde(borrow)]
    metadata: Option<&'a RawValue>,
    #[serde(default)]
    create: bool,
    if_version: Option<u64>,
    if_revision: Option<u64>,
    lease: Option<u64>,
}

impl SetMany {
    pub(super) async fn run(self, session: &Session) -> Result<(), Failure> {
        let Self { file, target, each } = self;
        let text = input::file_text(&file, limits::TRANSACTION_BYTES)?;
        let sets = parse_sets(&text)
            .map_err(|failure| input::explain_wrong_kind(FileKind::Values, &text, failure).in_file(&file))?;
        if sets.is_empty() {
            return Err(Failure::usage("is empty: there are no values to write").in_file(&file));
        }
        let kv = target.writer(session)?;
        let results = if each { kv.set_each(sets).await? } else { kv.set_many(sets).await? };
        let failed = results.iter().filter(|result| !result.error.is_empty()).count();
        let items = results
            .iter()
            .map(|result| match result.error.is_empty() {
                true => json!({ "key": result.key, "version": result.version }),
                false => json!({ "key": result.key, "error": result.error }),
            })
            .collect();
        let row = |result: &meshstore_client::SetResult| {
            let outcome =
                if result.error.is_empty() { format!("version {}", result.version) } else { result.error.clone() };
            vec![output::cell(&result.key), outcome]
        };
        let rows = results.iter().map(row).collect();
        session.out.list(&["key", "result"], List { items, rows, ..List::default() })?;
        if failed == 0 {
            Ok(())
        } else {
            Err(Failure::Unmet(format!("{failed} of {} were not written", results.len())))
        }
    }
}

fn parse_sets(text: &str) -> Result<Vec<Set>, Failure> {
    let mut values = Values::new(text.as_bytes(), limits::TRANSACTION_BYTES);
    let mut sets = Vec::new();
    while let Some((start_line, text)) = values.next_value()? {
        let usage_error = |line: u64, message: &str| Failure::usage(format!("line {line}: {message}"));
        let line: Line<'_> = serde_json::from_str(text).map_err(|error| {
            let (line, message) = locate_error_in(text, &error);
            usage_error(start_line + line - 1, &message)
        })?;
        let Line { key, value, metadata, create, if_version, if_revision, lease } = line;
        if if_version.is_some() && if_revision.is_some() {
            return Err(usage_error(start_line, "use either if_version or if_revision, not both"));
        }
        sets.push(Set {
            key,
            value: Value::Json(value.get().to_owned()),
            attributes: metadata.map(|metadata| metadata.get().to_owned()),
            overwrite: !create,
            condition: if_version.map(Condition::Version).or(if_revision.map(Condition::ModRevision)),
            lease,
        });
    }
    Ok(sets)
}

/// Reads several values.
pub(super) async fn get(session: &Session, target: &NamespaceArg, keys: Vec<String>) -> Result<(), Failure> {
    let (entries, missing) = target.reader(session)?.get_many(keys).await?;
    let items: Vec<_> = entries.iter().map(render::object).collect();
    session.out.print(&json!({ "items": items, "missing": missing }), || {
        let rows: Vec<_> = entries.iter().map(render::row).collect();
        let mut text = if rows.is_empty() { "none".into() } else { output::table(&render::COLUMNS, rows) };
        if !missing.is_empty() {
            text.push_str(&format!("\n\nnot found: {}", missing.join(", ")));
        }
        text
    })
}

/// Deletes several values.
pub(super) async fn delete(
    session: &Session,
    target: &NamespaceArg,
    keys: Vec<String>,
    each: bool,
) -> Result<(), Failure> {
    let deletions = keys.into_iter().map(Into::into).collect();
    let results = target.writer(session)?.delete_many_as(deletions, each).await?;
    let item = |result: &DeleteResult| match result.error.is_empty() {
        true => json!({ "key": result.key, "deleted": result.deleted }),
        false => json!({ "key": result.key, "error": result.error }),
    };
    let row = |result: &DeleteResult| {
        let outcome = match (result.deleted, result.error.as_str()) {
            (true, _) => "deleted",
            (false, "") => "there was nothing to delete",
            (false, error) => error,
        };
        vec![output::cell(&result.key), outcome.to_owned()]
    };
    let items = results.iter().map(item).collect();
    let rows = results.iter().map(row).collect();
    session.out.list(&["key", "result"], List { items, rows, ..List::default() })?;
    match results.iter().filter(|result| !result.error.is_empty()).count() {
        0 => Ok(()),
        failed => Err(Failure::Unmet(format!("{failed} of {} were not deleted", results.len()))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_parsed_from_a_json_sequence_or_an_array() {
        let first = r#"{"key": "a", "value": 1}"#;
        let second = r#"{"key": "b", "value": [2]}"#;
        let both = parse_sets(&format!("{first}\n{second}")).unwrap();
        assert_eq!(both.iter().map(|set| set.key.as_str()).collect::<Vec<_>>(), ["a", "b"]);
        assert_eq!(parse_sets(&format!(" [{first}, {second}]")).unwrap(), both);
        assert_eq!(parse_sets("[]").unwrap(), []);
        for (text, target) in [
            (format!("{first}\n2"), "line 2: must be an object, is the number 2"),
            (format!("[{first}, 2]"), "line 1: must be"),
        ] {
            assert!(parse_sets(&text).unwrap_err().to_string().contains(target), "{text}");
        }
    }
}
