//! Schema evolution: compares two versions of a contract, and finds the changes that break backward or forward compatibility.
//!
//! A change breaks *backward* if valid data becomes invalid, or if readers of the data lose something that they relied
//! on: a name, a type, a key, a value that was always present. It breaks *forward* if readers who know only the old
//! contract cannot read what the new one allows. Stating for the first time what was left open before (a type, or the
//! name of a column in the database) does not count as a change.
//!
//! [`schema`] compares schemas, using the fields and their paths from [`field`], the rules for values from [`bounds`], and the
//! types of databases from [`physical`]. [`verdict`] says in which direction each change breaks.

mod bounds;
mod details;
mod field;
mod physical;
mod schema;
#[cfg(test)]
mod tests;
mod verdict;

use std::collections::BTreeMap;

use meshstore_api::model::registry::{Change, ChangeKind, Compatibility, Difference};
use serde_json::Value;

use self::verdict::Comparison;
use super::odcs::{layout, list, text};

/// The changes between two contracts. A change that violates `compatibility` is marked as breaking.
pub(super) fn changes(before: &Value, after: &Value, compatibility: Compatibility) -> Vec<Change> {
    let mut comparison = Comparison { compatibility, found: Vec::new() };
    let schemas_by_name = |document: &'_ Value| -> BTreeMap<String, Value> {
        let schemas = list(document, "schema").iter();
        schemas.map(|schema| (text(schema, "name").to_owned(), super::exact::normalize_numbers(schema))).collect()
    };
    let old = schemas_by_name(&layout::to_v3(before));
    let new = schemas_by_name(&layout::to_v3(after));
    for (name, schema) in &old {
        match new.get(name) {
            Some(new_schema) => comparison.compare_schema(name, schema, new_schema),
            None => comparison.add(ChangeKind::SchemaRemoved, name, &name.as_str().into(), &Value::Null),
        }
    }
    for name in new.keys().filter(|name| !old.contains_key(*name)) {
        comparison.add(ChangeKind::SchemaAdded, name, &Value::Null, &name.as_str().into());
    }
    comparison.found
}

/// Everything that differs between two versions of a contract.
pub(super) fn difference(
    from: &str,
    before: &Value,
    to: &str,
    after: &Value,
    compatibility: Compatibility,
) -> Difference {
    let changes = changes(before, after, compatibility);
    let normalize = |document| super::exact::normalize_numbers(&layout::to_v3(document));
    let before = &normalize(before);
    let after = &normalize(after);
    let details = details::details(before, after, &changes);
    let names = |document: &Value| document.as_object().map(|object| object.keys().cloned().collect::<Vec<_>>());
    let mut sections: Vec<String> = names(before).into_iter().chain(names(after)).flatten().collect();
    sections.sort_unstable();
    sections.dedup();
    sections.retain(|name| name != "version" && before.get(name) != after.get(name));
    // Schemas are listed only if something in them differs that is not among the changes.
    sections.retain(|name| name != "schema" || !details.is_empty() || changes.is_empty());
    Difference { from: from.into(), to: to.into(), changes, details, sections }
}
