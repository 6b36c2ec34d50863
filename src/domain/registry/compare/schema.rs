//! Compares two versions of a schema.

use std::collections::{BTreeMap, HashSet};

use meshstore_api::model::registry::ChangeKind;
use serde_json::Value;

use super::{
    bounds,
    field::{self, Field},
    physical,
    verdict::{Breaks, Comparison},
};
use crate::registry::odcs::text;

/// Options that say how values are read, each with what the standard assumes if it is missing. Any change of one breaks consumers.
const INTERPRETATIONS: [(&str, &str); 6] = [
    ("timezone", ""),
    ("defaultTimezone", "Etc/UTC"),
    ("dimensions", ""),
    ("elementType", "float32"),
    ("embeddingModel", ""),
    ("embeddingModelVersion", ""),
];

impl Comparison {
    pub(super) fn compare_schema(&mut self, name: &str, before: &Value, after: &Value) {
        let old = field::all(before, name);
        let new = field::all(after, name);
        self.compare_physical_names(name, before, after);
        let old_kind = text(before, "physicalType");
        let new_kind = text(after, "physicalType");
        if !old_kind.is_empty() && !physical::is_read_compatible(old_kind, new_kind) {
            self.add_property(
                ChangeKind::TypeChanged,
                name,
                "physicalType",
                &old_kind.into(),
                &new_kind.into(),
                Breaks::BOTH,
            );
        }
        let has_key = old.values().any(|field| field.is_true("primaryKey"));
        let removed = only_in(&old, &new);
        let added = only_in(&new, &old);
        for (path, field) in &old {
            match new.get(path) {
                Some(new_field) => {
                    self.compare_field(field, new_field);
                    self.compare_keys(field, new_field, has_key);
                }
                None => self.add_removed_or_renamed(field, &added),
            }
        }
        for field in new.values().filter(|field| !old.contains_key(&field.path)) {
            if !removed.contains_key(field.physical()) {
                // The required parts of a new field are not breaking by themselves: they are needed only where that field is
                // present.
                let is_part = new.contains_key(&field.parent) && !old.contains_key(&field.parent);
                let needs_value = field.is_required && !field.has_default() && !is_part;
                let breaks = if needs_value { Breaks::BACKWARD } else { Breaks::NONE };
                self.add_breaking(ChangeKind::FieldAdded, &field.path, &Value::Null, &field.kind().into(), breaks);
                if has_key && field.is_true("primaryKey") {
                    let kind = ChangeKind::ConstraintTightened;
                    self.add_property(kind, &field.path, "primaryKey", &false.into(), &true.into(), Breaks::BOTH);
                }
            }
        }
        self.compare_references(name, &field::references(before, &old), &field::references(after, &new));
    }

    fn add_removed_or_renamed(&mut self, field: &Field<'_>, added: &BTreeMap<&str, &str>) {
        match added.get(field.physical()) {
            Some(new_path) => {
                self.add(ChangeKind::FieldRenamed, &field.path, &field.path.as_str().into(), &(*new_path).into())
            }
            None => self.add(ChangeKind::FieldRemoved, &field.path, &field.kind().into(), &Value::Null),
        }
    }

    /// Compares the names in the database. If the new version has no physical name, its name in the contract is used.
    fn compare_physical_names(&mut self, path: &str, before: &Value, after: &Value) {
        let old = text(before, "physicalName");
        let new = text(after, "physicalName");
        let new = if new.is_empty() { text(after, "name") } else { new };
        if !old.is_empty() && old != new {
            self.add_property(ChangeKind::FieldRenamed, path, "physicalName", &old.into(), &new.into(), Breaks::BOTH);
        }
    }

    fn compare_field(&mut self, before: &Field<'_>, after: &Field<'_>) {
        let path = &after.path;
        let old = before.kind();
        let new = after.kind();
        if !old.is_empty() && old != new {
            let kind = match (old, new) {
                ("integer", "number") => ChangeKind::TypeWidened,
                _ => ChangeKind::TypeChanged,
            };
            self.add(kind, path, &old.into(), &new.into());
        }
        self.compare_physical_types(path, before, after);
        match (before.is_required, after.is_required) {
            (false, true) => self.add(ChangeKind::BecameRequired, path, &false.into(), &true.into()),
            (true, false) => self.add(ChangeKind::BecameOptional, path, &true.into(), &false.into()),
            _ => {}
        }
        self.compare_allowed_values(path, before.values(), after.values());
        self.compare_guarantees(path, before, after);
        for bounds::ConstraintChange { name, from, to, is_tighter } in bounds::changed_constraints(before, after) {
            let kind = if is_tighter { ChangeKind::ConstraintTightened } else { ChangeKind::ConstraintLoosened };
            self.add(kind, &format!("{path} ({name})"), from, to);
        }
    }

    /// Compares types in the database, and how timestamps and vectors are read.
    fn compare_physical_types(&mut self, path: &str, before: &Field<'_>, after: &Field<'_>) {
        self.compare_physical_names(path, before.value, after.value);
        let old = text(before.value, "physicalType");
        let new = text(after.value, "physicalType");
        if !old.is_empty() && physical::normalize(old) != physical::normalize(new) {
            self.add_property(ChangeKind::TypeChanged, path, "physicalType", &old.into(), &new.into(), Breaks::BOTH);
        }
        for (name, default) in INTERPRETATIONS {
            let stated_or_default = |field: &Field<'_>| match field.option(name) {
                Value::Null if !default.is_empty() => Value::from(default),
                stated => stated.clone(),
            };
            let old = stated_or_default(before);
            let new = stated_or_default(after);
            if !old.is_null() && old != new {
                self.add_property(ChangeKind::TypeChanged, path, name, &old, &new, Breaks::BOTH);
            }
        }
    }

    /// Compares options that promise something about all values: that a list has no duplicates, or that a vector has length 1.
    fn compare_guarantees(&mut self, path: &str, before: &Field<'_>, after: &Field<'_>) {
        for name in ["uniqueItems", "normalized"] {
            let old = *before.option(name) == Value::Bool(true);
            let new = *after.option(name) == Value::Bool(true);
            let (kind, breaks) = match (old, new) {
                (false, true) => (ChangeKind::ConstraintTightened, Breaks::BACKWARD),
                (true, false) => (ChangeKind::ConstraintLoosened, Breaks::BOTH),
                _ => continue,
            };
            self.add_property(kind, path, name, &old.into(), &new.into(), breaks);
        }
    }

    /// Compares primary keys and unique fields. `has_key` is set if the old schema declared a primary key.
    fn compare_keys(&mut self, before: &Field<'_>, after: &Field<'_>, has_key: bool) {
        let new_key_breaks = if has_key { Breaks::BOTH } else { Breaks::NONE };
        for (property, breaks) in [("primaryKey", new_key_breaks), ("unique", Breaks::BACKWARD)] {
            let (kind, breaks) = match (before.is_true(property), after.is_true(property)) {
                (false, true) => (ChangeKind::ConstraintTightened, breaks),
                (true, false) => (ChangeKind::ConstraintLoosened, Breaks::BOTH),
                _ => continue,
            };
            self.add_property(
                kind,
                &after.path,
                property,
                &before.is_true(property).into(),
                &after.is_true(property).into(),
                breaks,
            );
        }
    }

    /// Compares references. Removing one breaks readers that join by it; adding one is not breaking.
    fn compare_references(&mut self, name: &str, old: &field::References, new: &field::References) {
        let path = |from: &str| if from.is_empty() { name.to_owned() } else { from.to_owned() };
        for (from, to) in old.difference(new) {
            self.add_property(
                ChangeKind::ConstraintLoosened,
                &path(from),
                "relationships",
                &to.as_str().into(),
                &Value::Null,
                Breaks::BOTH,
            );
        }
        for (from, to) in new.difference(old) {
            self.add_property(
                ChangeKind::ConstraintTightened,
                &path(from),
                "relationships",
                &Value::Null,
                &to.as_str().into(),
                Breaks::NONE,
            );
        }
    }

    /// Compares the values that a field is restricted to; `None` means unrestricted.
    fn compare_allowed_values(&mut self, path: &str, before: Option<Vec<&Value>>, after: Option<Vec<&Value>>) {
        // Whether `one` allows a value that `other` does not.
        let allows_more = |one: &Option<Vec<&Value>>, other: &Option<Vec<&Value>>| match (one, other) {
            (_, None) => false,
            (None, Some(_)) => true,
            (Some(one), Some(other)) => {
                let other: HashSet<&Value> = other.iter().copied().collect();
                one.iter().any(|value| !other.contains(value))
            }
        };
        let to_json = |values: &Option<Vec<&Value>>| match values {
            Some(values) => values.iter().map(|value| (*value).clone()).collect(),
            None => Value::Null,
        };
        let old = to_json(&before);
        let new = to_json(&after);
        if allows_more(&before, &after) {
            self.add(ChangeKind::ValuesRemoved, path, &old, &new);
        }
        if allows_more(&after, &before) {
            self.add(ChangeKind::ValuesAdded, path, &old, &new);
        }
    }
}

/// Maps the physical id of each field that the other version lacks to its path. This is how a field that was renamed
/// only in the contract is recognised. If several fields have the same physical id, the first one is used.
fn only_in<'f>(
    fields: &'f BTreeMap<String, Field<'_>>,
    other: &BTreeMap<String, Field<'_>>,
) -> BTreeMap<&'f str, &'f str> {
    let only = fields.values().filter(|field| !field.physical().is_empty() && !other.contains_key(&field.path));
    // Later entries replace earlier ones, so the order is reversed to keep the first field.
    only.rev().map(|field| (field.physical(), field.path.as_str())).collect()
}
