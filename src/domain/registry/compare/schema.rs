//! Compares two versions of a schema.

use std::collections::{BTreeMap, HashSet};

use meshstore_api::model::registry::ChangeKind;
use serde_json::Value;

use super::{
    super::odcs::text,
    bounds,
    field::{self, Field},
    physical,
    verdict::{Comparing, NOBODY, READERS},
};

/// The time zone of timestamps without one, according to the standard.
const ZONE: &str = "Etc/UTC";

impl Comparing {
    pub(super) fn schema(&mut self, name: &str, (before, after): (&Value, &Value)) {
        let old = field::all(before, name);
        let new = field::all(after, name);
        self.called(name, (before, after));
        let kinds = (text(before, "physicalType"), text(after, "physicalType"));
        if !kinds.0.is_empty() && !physical::reads_alike(kinds.0, kinds.1) {
            let sides = (&kinds.0.into(), &kinds.1.into());
            self.add_of(ChangeKind::TypeChanged, (name, "physicalType"), sides, READERS);
        }
        let has_key = old.values().any(|field| field.is("primaryKey"));
        let gone = only_in(&old, &new);
        let come = only_in(&new, &old);
        for (place, field) in &old {
            match new.get(place) {
                Some(now) => {
                    self.field(field, now);
                    self.keys((field, now), has_key);
                }
                None => self.gone(field, &come),
            }
        }
        for field in new.values().filter(|field| !old.contains_key(&field.place)) {
            if !gone.contains_key(field.physical()) {
                // The required parts of a new field break nobody by themselves: they are needed only where that field is present.
                let is_part = new.contains_key(&field.parent) && !old.contains_key(&field.parent);
                let needed = field.is_required && !field.has_default() && !is_part;
                let whom = (needed, false);
                self.add_as(ChangeKind::FieldAdded, &field.place, (&Value::Null, &field.kind().into()), whom);
                if has_key && field.is("primaryKey") {
                    let kind = ChangeKind::ConstraintTightened;
                    let of = (field.place.as_str(), "primaryKey");
                    self.add_of(kind, of, (&false.into(), &true.into()), READERS);
                }
            }
        }
        self.references(name, (&field::references(before, &old), &field::references(after, &new)));
    }

    fn gone(&mut self, field: &Field<'_>, come: &BTreeMap<&str, &str>) {
        match come.get(field.physical()) {
            Some(now) => {
                self.add(ChangeKind::FieldRenamed, &field.place, (&field.place.as_str().into(), &(*now).into()))
            }
            None => self.add(ChangeKind::FieldRemoved, &field.place, (&field.kind().into(), &Value::Null)),
        }
    }

    /// Compares the names in the database. Without a physical name, it is the name in the contract.
    fn called(&mut self, place: &str, (before, after): (&Value, &Value)) {
        let old = text(before, "physicalName");
        let new = text(after, "physicalName");
        let new = if new.is_empty() { text(after, "name") } else { new };
        if !old.is_empty() && old != new {
            let sides = (&old.into(), &new.into());
            self.add_of(ChangeKind::FieldRenamed, (place, "physicalName"), sides, READERS);
        }
    }

    fn field(&mut self, before: &Field<'_>, after: &Field<'_>) {
        let place = &after.place;
        let old = before.kind();
        let new = after.kind();
        if !old.is_empty() && old != new {
            let kind = match (old, new) {
                ("integer", "number") => ChangeKind::TypeWidened,
                _ => ChangeKind::TypeChanged,
            };
            self.add(kind, place, (&old.into(), &new.into()));
        }
        self.physical(place, (before, after));
        match (before.is_required, after.is_required) {
            (false, true) => self.add(ChangeKind::BecameRequired, place, (&false.into(), &true.into())),
            (true, false) => self.add(ChangeKind::BecameOptional, place, (&true.into(), &false.into())),
            _ => {}
        }
        self.values(place, (before.values(), after.values()));
        for bounds::Moved { name, from, to, is_tighter } in bounds::moved(before, after) {
            let kind = if is_tighter { ChangeKind::ConstraintTightened } else { ChangeKind::ConstraintLoosened };
            self.add(kind, &format!("{place} ({name})"), (from, to));
        }
    }

    /// Compares types in the database, and how timestamps are read.
    fn physical(&mut self, place: &str, (before, after): (&Field<'_>, &Field<'_>)) {
        self.called(place, (before.value, after.value));
        let old = text(before.value, "physicalType");
        let new = text(after.value, "physicalType");
        if !old.is_empty() && physical::spelled(old) != physical::spelled(new) {
            self.add_of(ChangeKind::TypeChanged, (place, "physicalType"), (&old.into(), &new.into()), READERS);
        }
        let old = before.option("timezone");
        let new = after.option("timezone");
        if !old.is_null() && old != new {
            self.add_of(ChangeKind::TypeChanged, (place, "timezone"), (old, new), READERS);
        }
        let zone = |field: &Field<'_>| field.option("defaultTimezone").as_str().unwrap_or(ZONE).to_owned();
        let old = zone(before);
        let new = zone(after);
        if old != new {
            self.add_of(ChangeKind::TypeChanged, (place, "defaultTimezone"), (&old.into(), &new.into()), READERS);
        }
    }

    /// Compares primary keys and unique fields. `has_key`: the old schema stated its primary key.
    fn keys(&mut self, (before, after): (&Field<'_>, &Field<'_>), has_key: bool) {
        for (said, whom) in [("primaryKey", (has_key, has_key)), ("unique", (true, false))] {
            let (kind, whom) = match (before.is(said), after.is(said)) {
                (false, true) => (ChangeKind::ConstraintTightened, whom),
                (true, false) => (ChangeKind::ConstraintLoosened, READERS),
                _ => continue,
            };
            let sides = (&before.is(said).into(), &after.is(said).into());
            self.add_of(kind, (&after.place, said), sides, whom);
        }
    }

    /// Compares references. Removing one breaks readers who join by it; a new one breaks nobody.
    fn references(&mut self, name: &str, (old, new): (&field::References, &field::References)) {
        let place = |from: &str| if from.is_empty() { name.to_owned() } else { from.to_owned() };
        for (from, to) in old.difference(new) {
            let sides = (&to.as_str().into(), &Value::Null);
            self.add_of(ChangeKind::ConstraintLoosened, (&place(from), "relationships"), sides, READERS);
        }
        for (from, to) in new.difference(old) {
            let sides = (&Value::Null, &to.as_str().into());
            self.add_of(ChangeKind::ConstraintTightened, (&place(from), "relationships"), sides, NOBODY);
        }
    }

    /// Compares the values that a field is restricted to; `None`: it is not restricted.
    fn values(&mut self, place: &str, (before, after): (Option<Vec<&Value>>, Option<Vec<&Value>>)) {
        // Whether `one` allows a value that `other` does not.
        let takes_more = |one: &Option<Vec<&Value>>, other: &Option<Vec<&Value>>| match (one, other) {
            (_, None) => false,
            (None, Some(_)) => true,
            (Some(one), Some(other)) => {
                let other: HashSet<&Value> = other.iter().copied().collect();
                one.iter().any(|value| !other.contains(value))
            }
        };
        let shown = |values: &Option<Vec<&Value>>| match values {
            Some(values) => values.iter().map(|value| (*value).clone()).collect(),
            None => Value::Null,
        };
        let change = (&shown(&before), &shown(&after));
        if takes_more(&before, &after) {
            self.add(ChangeKind::ValuesRemoved, place, change);
        }
        if takes_more(&after, &before) {
            self.add(ChangeKind::ValuesAdded, place, change);
        }
    }
}

/// The fields that the other version lacks, by their names in the data. So a field that was renamed in the contract only can be
/// recognised. If several fields have the same name in the data, the first one is used.
fn only_in<'f>(
    fields: &'f BTreeMap<String, Field<'_>>,
    other: &BTreeMap<String, Field<'_>>,
) -> BTreeMap<&'f str, &'f str> {
    let only = fields.values().filter(|field| !field.physical().is_empty() && !other.contains_key(&field.place));
    // Later entries replace earlier ones, so the order is reversed to keep the first field.
    only.rev().map(|field| (field.physical(), field.place.as_str())).collect()
}
