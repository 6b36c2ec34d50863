//! Hints that a schema diff cannot infer: which new fields already exist in documents, and the backfill values for
//! documents that lack a newly required field. The existing collections are passed under their [new
//! names](Hints::renamed).

use meshstore_api::model::document::Collection;
use meshstore_client::Broker;
use meshstore_domain::documents::migration::is_within;
use serde_json::{Value, json};

use super::{
    Source,
    diff::{Hints, constant_default, removed_and_added, schema, short_name, without_service},
};
use crate::failure::Failure;

/// A collection as it is now, and as it is declared.
pub(super) type Pair<'c> = (&'c Collection, &'c Collection);

pub(super) fn pairs<'c>(existing: &'c [Collection], declared: &'c [Collection]) -> Vec<Pair<'c>> {
    let same =
        |collection: &'c Collection| Some((existing.iter().find(|other| other.name == collection.name)?, collection));
    declared.iter().filter_map(same).collect()
}

/// The value of `--rename` or `--fill`, such as `users.mail=email`.
pub(super) struct Assignment<'t> {
    /// The declared (new) name of the collection.
    pub(super) collection: String,
    pub(super) field: &'t str,
    pub(super) value: &'t str,
}

/// Splits `COLLECTION.FIELD`. A collection that is renamed may be given by either name; the new one is returned.
pub(super) fn parse_path<'t>(pairs: &[Pair<'_>], hints: &Hints, path: &'t str) -> Option<(String, &'t str)> {
    let (name, field) = path.split_once('.')?;
    let has_name =
        |existing: &Collection| short_name(existing) == name || without_service(hints.stored_name(existing)) == name;
    let (existing, _) = pairs.iter().find(|(existing, _)| has_name(existing))?;
    Some((short_name(existing), field))
}

pub(super) fn parse_assignment<'t>(
    pairs: &[Pair<'_>],
    hints: &Hints,
    text: &'t str,
    option: &str,
) -> Result<Assignment<'t>, Failure> {
    let usage_error =
        || Failure::usage(format!("{option} {text}: must be COLLECTION.FIELD=..., with an existing collection"));
    let (path, value) = text.split_once('=').ok_or_else(usage_error)?;
    let (name, field) = parse_path(pairs, hints, path)
        .filter(|(_, field)| !field.is_empty() && !value.is_empty())
        .ok_or_else(usage_error)?;
    Ok(Assignment { collection: name, field, value })
}

/// Finds the new fields that some documents already have.
pub(super) async fn find_populated(
    broker: &Broker,
    existing: &[Collection],
    declared: &[Collection],
    hints: &mut Hints,
) -> Result<(), Failure> {
    for (existing, declared) in pairs(existing, declared).into_iter().filter(|(existing, _)| existing.documents > 0) {
        let name = short_name(existing);
        let (_, added) = removed_and_added(existing, declared);
        let is_renamed = |field: &str| {
            hints.renames.iter().any(|(old, new)| old.starts_with(&format!("{name}.")) && is_within(field, new))
        };
        for (field, _) in added.into_iter().filter(|(field, _)| !is_renamed(field)) {
            let filter = json!({ &field: { "$exists": true } });
            if broker.collection(hints.stored_name(existing)).count(&filter).await? > 0 {
                hints.populated.insert(format!("{name}.{field}"));
            }
        }
    }
    Ok(())
}

/// Collects the backfill values for newly required fields, and returns a message for each field that needs one but has
/// none. Errors: `Usage` for a `--fill` that is malformed or names no existing collection.
pub(super) async fn find_fills(
    broker: &Broker,
    existing: &[Collection],
    declared: &[Collection],
    options: &[String],
    source: Source<'_>,
    hints: &mut Hints,
) -> Result<Vec<String>, Failure> {
    let pairs = pairs(existing, declared);
    let mut errors = Vec::new();
    for text in options {
        let Assignment { collection: name, field, value } = parse_assignment(&pairs, hints, text, "--fill")?;
        let value =
            serde_json::from_str(&hints.digits.insert_placeholders(value)).unwrap_or_else(|_| Value::from(value));
        hints.fills.insert(format!("{name}.{field}"), value);
    }
    for (existing, declared) in pairs {
        let name = short_name(existing);
        let before = schema(existing).fields;
        for (field, rules) in schema(declared).fields.into_iter().filter(|(_, rules)| rules.required) {
            let path = format!("{name}.{field}");
            let old = hints.renames.iter().find(|(old, new)| **new == field && old.starts_with(&format!("{name}.")));
            let old = old.and_then(|(old, _)| old.strip_prefix(&format!("{name}."))).unwrap_or(&field);
            if hints.fills.contains_key(&path) || before.get(old).is_some_and(|rules| rules.required) {
                continue;
            }
            let missing_count = broker.collection(hints.stored_name(existing)).count(&json!({ old: null })).await?;
            let is_added = !before.contains_key(old) && !hints.populated.contains(&path);
            if missing_count == 0 || constant_default(&rules).is_some() || (is_added && rules.default.is_some()) {
                continue;
            }
            let advice = match rules.default {
                None => format!("set a default in {}, or pass a value for them", source.noun()),
                Some(_) => "its default is generated only for new ones, so pass a value for them".into(),
            };
            errors.push(format!(
                "{path} is required, but {missing_count} documents lack it: {advice}: --fill {path}=VALUE"
            ));
        }
    }
    Ok(errors)
}
