//! What a comparison of collections cannot show: whether a removed and an added field are one renamed field, and which value
//! documents get that lack a newly required field. It comes from the options, or from the user at the terminal.

use std::io::{IsTerminal, Write};

use meshstore_api::model::{
    document::Collection,
    schema::{FieldRules, FieldType},
};
use meshstore_client::Broker;
use serde_json::{Value, json};

use super::{
    Source,
    diff::{Hints, constant_default, is_within, removed_and_added, schema, short_name},
};
use crate::{failure::Failure, output::visible};

/// A collection as it is now, and as it is declared.
type Pair<'c> = (&'c Collection, &'c Collection);

fn pairs<'c>(existing: &'c [Collection], declared: &'c [Collection]) -> Vec<Pair<'c>> {
    let same = |one: &'c Collection| Some((existing.iter().find(|other| other.name == one.name)?, one));
    declared.iter().filter_map(same).collect()
}

/// The value of `--rename` or `--fill`, such as `users.mail=email`.
struct Assignment<'t> {
    collection: String,
    field: &'t str,
    value: &'t str,
}

fn parse_assignment<'t>(pairs: &[Pair<'_>], text: &'t str, option: &str) -> Result<Assignment<'t>, Failure> {
    let usage_error = || {
        Failure::usage(format!("{option} {}: must be COLLECTION.FIELD=..., with an existing collection", visible(text)))
    };
    let (path, value) = text.split_once('=').ok_or_else(usage_error)?;
    let field = pairs.iter().find_map(|(existing, _)| {
        let name = short_name(existing);
        Some((path.strip_prefix(&name)?.strip_prefix('.')?, name))
    });
    let (field, name) = field.filter(|(field, _)| !field.is_empty() && !value.is_empty()).ok_or_else(usage_error)?;
    Ok(Assignment { collection: name, field, value })
}

fn confirm(question: &str) -> Result<bool, Failure> {
    eprint_now(&format!("{question} [y/N] "))?;
    let mut line = String::new();
    std::io::stdin().read_line(&mut line)?;
    Ok(matches!(line.trim().to_lowercase().as_str(), "y" | "yes"))
}

fn eprint_now(text: &str) -> Result<(), Failure> {
    let mut stderr = std::io::stderr().lock();
    stderr.write_all(text.as_bytes())?;
    Ok(stderr.flush()?)
}

/// Whether two fields may be the same one: their types are compatible.
fn have_compatible_types(one: &FieldRules, other: &FieldRules) -> bool {
    one.kind == other.kind || one.kind == FieldType::Any || other.kind == FieldType::Any
}

/// Finds out which fields were renamed. Returns a hint for each possible rename that could not be asked about.
pub(super) fn find_renames(
    existing: &[Collection],
    declared: &[Collection],
    options: &[String],
    hints: &mut Hints,
    may_ask: bool,
) -> Result<Vec<String>, Failure> {
    let pairs = pairs(existing, declared);
    let mut notes = Vec::new();
    for text in options {
        let Assignment { collection: name, field: from, value: to } = parse_assignment(&pairs, text, "--rename")?;
        let pair = pairs.iter().find(|(existing, _)| short_name(existing) == name);
        let (removed, added) =
            pair.map(|(existing, declared)| removed_and_added(existing, declared)).unwrap_or_default();
        let is_in =
            |fields: &[(String, FieldRules)], name: &str| fields.iter().any(|(field, _)| is_within(field, name));
        if !is_in(&removed, from) || !is_in(&added, to) {
            let why = format!(
                "--rename {}: {from} must be a field of {name} that is removed, and {to} one that is added",
                visible(text)
            );
            return Err(Failure::usage(why));
        }
        hints.renames.insert(format!("{name}.{from}"), to.into());
    }
    let may_ask = may_ask && std::io::stdin().is_terminal() && std::io::stderr().is_terminal();
    for (existing, declared) in pairs {
        let name = short_name(existing);
        let (removed, added) = removed_and_added(existing, declared);
        for (from, before) in removed {
            for (to, after) in &added {
                let is_decided = hints.renames.iter().any(|(old, new)| {
                    let old = old.strip_prefix(&format!("{name}."));
                    old.is_some_and(|old| is_within(&from, old) || is_within(to, new))
                });
                if is_decided || !have_compatible_types(&before, after) {
                    continue;
                }
                if !may_ask {
                    notes.push(format!(
                        "{name}: field {from} is removed with its values, and {to} is added; if {from} was renamed, pass --rename {name}.{from}={to}"
                    ));
                } else if confirm(&visible(&format!(
                    "{name}: field {from} is removed, and {to} is added. Was {from} renamed to {to}?"
                )))? {
                    hints.renames.insert(format!("{name}.{from}"), to.clone());
                }
            }
        }
    }
    Ok(notes)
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
        for (field, _) in
            added.into_iter().filter(|(field, _)| !hints.renames.values().any(|new| is_within(field, new)))
        {
            let filter = json!({ &field: { "$exists": true } });
            if broker.collection(existing.name.as_str()).count(&filter).await? > 0 {
                hints.populated.insert(format!("{name}.{field}"));
            }
        }
    }
    Ok(())
}

/// Collects the backfill values for newly required fields. Errors: `Usage` if one is missing.
pub(super) async fn find_fills(
    broker: &Broker,
    existing: &[Collection],
    declared: &[Collection],
    options: &[String],
    source: Source<'_>,
    hints: &mut Hints,
) -> Result<(), Failure> {
    let pairs = pairs(existing, declared);
    let mut errors = Vec::new();
    for text in options {
        let Assignment { collection: name, field, value } = parse_assignment(&pairs, text, "--fill")?;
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
            let without = broker.collection(existing.name.as_str()).count(&json!({ old: null })).await?;
            let is_added = !before.contains_key(old) && !hints.populated.contains(&path);
            if without == 0 || constant_default(&rules).is_some() || (is_added && rules.default.is_some()) {
                continue;
            }
            let advice = match rules.default {
                None => format!("set a default in {}, or pass a value for them", source.noun()),
                Some(_) => "its default is generated only for new ones, so pass a value for them".into(),
            };
            errors.push(format!("{path} is required, but {without} documents lack it: {advice}: --fill {path}=VALUE"));
        }
    }
    if errors.is_empty() { Ok(()) } else { Err(Failure::usage(errors.join("\n"))) }
}
