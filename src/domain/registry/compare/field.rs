//! The fields of a schema by their paths, like `orders.lines[].price` or `orders.labels{value}`.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use crate::registry::odcs::{list, text};

/// A field of a schema, with the context that the comparison needs.
pub(super) struct Field<'d> {
    pub(super) path: String,
    /// The path of the field or schema that contains it.
    pub(super) parent: String,
    pub(super) value: &'d Value,
    /// Whether it must have a value wherever the containing field has one.
    pub(super) is_required: bool,
}

impl<'d> Field<'d> {
    pub(super) fn kind(&self) -> &'d str {
        text(self.value, "logicalType")
    }

    /// Whether a member is `true`.
    pub(super) fn is_true(&self, name: &str) -> bool {
        self.value.get(name) == Some(&Value::Bool(true))
    }

    pub(super) fn has_default(&self) -> bool {
        list(self.value, "customProperties").iter().any(|property| text(property, "property") == "default")
    }

    pub(super) fn option(&self, name: &str) -> &'d Value {
        self.value.get("logicalTypeOptions").and_then(|options| options.get(name)).unwrap_or(&Value::Null)
    }

    /// The values that the field is restricted to, if any. Older versions of the standard state them as a quality rule.
    pub(super) fn values(&self) -> Option<Vec<&'d Value>> {
        let enumerated = list(self.value, "enum").iter().filter_map(|one| one.get("value")).collect::<Vec<_>>();
        if !enumerated.is_empty() {
            return Some(enumerated);
        }
        list(self.value, "quality").iter().find_map(|rule| {
            let values = rule.get("arguments")?.get("validValues")?;
            Some(values.as_array()?.iter().collect())
        })
    }

    /// Identifies the field in the data, even if the contract gives it another name.
    pub(super) fn physical(&self) -> &'d str {
        match text(self.value, "id") {
            "" => text(self.value, "physicalName"),
            id => id,
        }
    }
}

/// All fields of a schema, also nested ones, by their paths.
pub(super) fn all<'d>(schema: &'d Value, path: &str) -> BTreeMap<String, Field<'d>> {
    let mut found = BTreeMap::new();
    collect_fields(schema, path, &mut found);
    found
}

fn collect_fields<'d>(outer: &'d Value, parent: &str, into: &mut BTreeMap<String, Field<'d>>) {
    // An object may list its required members itself.
    let required = outer.get("logicalTypeOptions").map_or(&[][..], |options| list(options, "required"));
    let mut add = |path: String, value: &'d Value, required: bool| {
        let is_required = required || value.get("required") == Some(&Value::Bool(true));
        into.insert(path.clone(), Field { path: path.clone(), parent: parent.into(), value, is_required });
        collect_fields(value, &path, into);
    };
    for value in list(outer, "properties") {
        let name = text(value, "name");
        add(format!("{parent}.{name}"), value, required.iter().any(|one| one == name));
    }
    if let Some(items) = outer.get("items") {
        add(format!("{parent}[]"), items, false);
    }
    for part in ["key", "value"] {
        if let Some(value) = outer.get("map").and_then(|map| map.get(part)) {
            add(format!("{parent}{{{part}}}"), value, false);
        }
    }
}

/// References as pairs: the referring field, and what it refers to.
pub(super) type References = BTreeSet<(String, String)>;

/// All references of a schema and its fields.
pub(super) fn references(schema: &Value, fields: &BTreeMap<String, Field<'_>>) -> References {
    let to_text = |value: Option<&Value>| match value {
        Some(Value::Array(all)) => all.iter().filter_map(Value::as_str).collect::<Vec<_>>().join(", "),
        one => one.and_then(Value::as_str).unwrap_or_default().to_owned(),
    };
    let field_references = fields.values().flat_map(|field| {
        let to = list(field.value, "relationships").iter().map(|one| to_text(one.get("to")));
        to.map(|to| (field.path.clone(), to))
    });
    let schema_references =
        list(schema, "relationships").iter().map(|one| (to_text(one.get("from")), to_text(one.get("to"))));
    field_references.chain(schema_references).collect()
}
