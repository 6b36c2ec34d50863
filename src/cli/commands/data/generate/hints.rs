//! What a comparison of collections cannot show: whether a removed and an added field are one renamed field, and which value
//! documents get that lack a newly required field. It comes from the options, or from the user at the terminal.

use std::io::{IsTerminal, Write};

use meshstore_api::model::{
    document::Collection,
    schema::{FieldRules, FieldType},
};
use meshstore_client::Broker;
use serde_json::{Value, json};

use super::diff::{Said, gone_and_come, is_within, schema, short};
use crate::{failure::Failure, output::visible};

/// A collection as it is now, and as the manifest declares it.
type Pair<'c> = (&'c Collection, &'c Collection);

fn pairs<'c>(there: &'c [Collection], wanted: &'c [Collection]) -> Vec<Pair<'c>> {
    let same = |one: &'c Collection| Some((there.iter().find(|other| other.name == one.name)?, one));
    wanted.iter().filter_map(same).collect()
}

/// Splits `users.mail=email` into collection, field and value.
fn parted<'t>(pairs: &[Pair<'_>], text: &'t str, option: &str) -> Result<(String, &'t str, &'t str), Failure> {
    let form = || {
        Failure::usage(format!("{option} {}: must be COLLECTION.FIELD=..., with an existing collection", visible(text)))
    };
    let (place, said) = text.split_once('=').ok_or_else(form)?;
    let field = pairs.iter().find_map(|(there, _)| {
        let name = short(there);
        Some((place.strip_prefix(&name)?.strip_prefix('.')?, name))
    });
    let (field, name) = field.filter(|(field, _)| !field.is_empty() && !said.is_empty()).ok_or_else(form)?;
    Ok((name, field, said))
}

fn yes(question: &str) -> Result<bool, Failure> {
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
fn may_be_one(one: &FieldRules, other: &FieldRules) -> bool {
    one.kind == other.kind || one.kind == FieldType::Any || other.kind == FieldType::Any
}

/// Finds out which fields were renamed. Returns a hint for each possible rename that could not be asked about.
pub(super) fn renamed(
    there: &[Collection],
    wanted: &[Collection],
    options: &[String],
    said: &mut Said,
    may_ask: bool,
) -> Result<Vec<String>, Failure> {
    let pairs = pairs(there, wanted);
    let mut open = Vec::new();
    for text in options {
        let (name, from, to) = parted(&pairs, text, "--rename")?;
        let pair = pairs.iter().find(|(there, _)| short(there) == name);
        let (gone, come) = pair.map(|(there, wanted)| gone_and_come(there, wanted)).unwrap_or_default();
        let is_in =
            |fields: &[(String, FieldRules)], name: &str| fields.iter().any(|(field, _)| is_within(field, name));
        if !is_in(&gone, from) || !is_in(&come, to) {
            let why = format!(
                "--rename {}: {from} must be a field of {name} that the manifest removes, and {to} one that it adds",
                visible(text)
            );
            return Err(Failure::usage(why));
        }
        said.renamed.insert(format!("{name}.{from}"), to.into());
    }
    let may_ask = may_ask && std::io::stdin().is_terminal() && std::io::stderr().is_terminal();
    for (there, wanted) in pairs {
        let name = short(there);
        let (gone, come) = gone_and_come(there, wanted);
        for (from, before) in gone {
            for (to, after) in &come {
                let is_said = said.renamed.iter().any(|(old, new)| {
                    let old = old.strip_prefix(&format!("{name}."));
                    old.is_some_and(|old| is_within(&from, old) || is_within(to, new))
                });
                if is_said || !may_be_one(&before, after) {
                    continue;
                }
                if !may_ask {
                    open.push(format!(
                        "{name}: field {from} is removed with its values, and {to} is added; if {from} was renamed, pass --rename {name}.{from}={to}"
                    ));
                } else if yes(&visible(&format!(
                    "{name}: field {from} is removed, and {to} is added. Was {from} renamed to {to}?"
                )))? {
                    said.renamed.insert(format!("{name}.{from}"), to.clone());
                }
            }
        }
    }
    Ok(open)
}

/// Finds the new fields that some documents already have.
pub(super) async fn held(
    broker: &Broker,
    there: &[Collection],
    wanted: &[Collection],
    said: &mut Said,
) -> Result<(), Failure> {
    for (there, wanted) in pairs(there, wanted).into_iter().filter(|(there, _)| there.documents > 0) {
        let name = short(there);
        let (_, come) = gone_and_come(there, wanted);
        for (field, _) in come.into_iter().filter(|(field, _)| !said.renamed.values().any(|new| is_within(field, new)))
        {
            let filter = json!({ &field: { "$exists": true } });
            if broker.collection(there.name.as_str()).count(&filter).await? > 0 {
                said.held.insert(format!("{name}.{field}"));
            }
        }
    }
    Ok(())
}

/// Collects the values for newly required fields. Errors: `Usage` if one is missing.
pub(super) async fn filled(
    broker: &Broker,
    there: &[Collection],
    wanted: &[Collection],
    options: &[String],
    said: &mut Said,
) -> Result<(), Failure> {
    let pairs = pairs(there, wanted);
    let mut lacking = Vec::new();
    for text in options {
        let (name, field, value) = parted(&pairs, text, "--fill")?;
        let value = serde_json::from_str(&said.digits.held(value)).unwrap_or_else(|_| Value::from(value));
        said.filled.insert(format!("{name}.{field}"), value);
    }
    for (there, wanted) in pairs {
        let name = short(there);
        let before = schema(there).fields;
        for (field, rules) in schema(wanted).fields.into_iter().filter(|(_, rules)| rules.required) {
            let place = format!("{name}.{field}");
            let old = said.renamed.iter().find(|(old, new)| **new == field && old.starts_with(&format!("{name}.")));
            let old = old.and_then(|(old, _)| old.strip_prefix(&format!("{name}."))).unwrap_or(&field);
            if said.filled.contains_key(&place) || before.get(old).is_some_and(|rules| rules.required) {
                continue;
            }
            let without = broker.collection(there.name.as_str()).count(&json!({ old: null })).await?;
            if without > 0 && rules.default.is_none() {
                lacking.push(format!(
                    "{place} is required, but {without} documents lack it: set a default in the manifest, or pass a value for them: \
                     --fill {place}=VALUE"
                ));
            }
        }
    }
    if lacking.is_empty() { Ok(()) } else { Err(Failure::usage(lacking.join("\n"))) }
}
