//! Forecasts data loss: what a migration destroys, and what its rollback will not restore.
//!
//! Each [`Risk`] holds a filter for the documents that a change affects, so that they can be counted before anything is
//! changed. The counts refer to the current data: collection and field names are traced back through the preceding
//! changes. Counts may be too high, but if all are zero, a generated migration followed by its rollback restores the
//! same documents. The CLI's `generate/round_trip.rs` tests that.

use std::collections::BTreeSet;

use meshstore_api::{
    Result,
    model::{
        migration::{Change, Down, Using},
        schema::FieldType,
    },
};
use serde_json::{Value, json};

use super::{is_within, removed_rules};

/// Strings that may be convertible to a number.
const NUMERIC: &str = r"^\s*[-+]?[0-9.]";
/// Strings that survive a round trip through a number unchanged.
const CANONICAL_NUMBER: &str = r"^(0|-?[1-9][0-9]{0,14}|-?[1-9][0-9]{0,8}\.[0-9]{0,5}[1-9]|-?0\.[0-9]{0,2}[1-9])\z";

/// The kind of loss that a change causes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Impact {
    DestroysDocuments,
    DestroysValues,
    MayOverwrite,
    /// Nothing is destroyed, but the rollback does not restore the documents exactly.
    NotUndone,
}

/// A potential loss: a change, and a filter for the documents it would affect.
#[derive(Debug)]
pub struct Risk {
    /// The name under which the collection is currently stored.
    pub collection: String,
    /// Matches the documents that the change affects.
    pub filter: Value,
    /// The change, such as "dropping users.mail".
    action: String,
    impact: Impact,
}

impl Risk {
    /// Whether data is or may be lost, rather than only not restored exactly by the rollback.
    pub fn destroys(&self) -> bool {
        self.impact != Impact::NotUndone
    }

    /// What happens if this many documents match the filter; `None` for an unknown number.
    pub fn describe(&self, count: Option<u64>) -> String {
        let action = &self.action;
        let counted = |noun: &str| match count {
            Some(1) => format!("1 {noun}"),
            Some(count) => format!("{count} {noun}s"),
            None => format!("an unknown number of {noun}s"),
        };
        match self.impact {
            Impact::DestroysDocuments => format!("{action} destroys {} for good", counted("document")),
            Impact::DestroysValues => format!("{action} destroys {} for good", counted("value")),
            Impact::MayOverwrite => format!("{action} may destroy values in {}", counted("document")),
            Impact::NotUndone => format!("{action} cannot be undone exactly in {}", counted("document")),
        }
    }
}

/// Finds the risks of a sequence of pending migrations.
#[derive(Default)]
pub struct Forecast {
    earlier: Vec<Change>,
}

impl Forecast {
    /// Describes the rules that the next changes remove by omitting them. Call it before [`risks`](Self::risks), which moves on to
    /// the changes after them. `stored_schema` returns the current schema of a collection as JSON, or an empty text.
    pub fn removed_rules(
        &self,
        changes: &[Change],
        stored_schema: impl Fn(&str) -> Result<String>,
    ) -> Result<Vec<String>> {
        removed_rules::find(&self.earlier, changes, stored_schema)
    }

    /// The risks of the next changes. Without a rollback, only destroyed data counts as a risk.
    pub fn risks(&mut self, changes: &[Change], down: Option<&Down>) -> Vec<Risk> {
        let down = match down {
            Some(Down::Changes(down)) => Some(down.as_slice()),
            Some(Down::Never(_)) | None => None,
        };
        let mut risks = Vec::new();
        for change in changes {
            if let Some(name) = collection_of(change)
                && let Some(stored_name) = self.stored_name(name)
            {
                let mut analysis = Analysis {
                    earlier: &self.earlier,
                    down: down.unwrap_or_default(),
                    name,
                    stored_name,
                    risks: vec![],
                };
                analysis.examine(change);
                risks.extend(analysis.risks.into_iter().filter(|risk| down.is_some() || risk.destroys()));
            }
            self.earlier.push(change.clone());
        }
        risks
    }

    /// The stored name of a collection, before the earlier changes rename it; `None` if they create it.
    fn stored_name(&self, name: &str) -> Option<String> {
        let mut name = name;
        for change in self.earlier.iter().rev() {
            match change {
                Change::CreateCollection(new) if is_same_collection(&new.name, name) => return None,
                Change::RenameCollection { from, to } if is_same_collection(to, name) => name = from,
                _ => {}
            }
        }
        Some(name.into())
    }
}

/// The collection whose documents a change may alter.
fn collection_of(change: &Change) -> Option<&str> {
    match change {
        Change::DropCollection(collection)
        | Change::AddField { collection, .. }
        | Change::RenameField { collection, .. }
        | Change::ChangeField { collection, .. }
        | Change::DropField { collection, .. }
        | Change::Update { collection, .. } => Some(collection),
        _ => None,
    }
}

/// Compares collection names without their service prefix, which is optional in a migration.
fn is_same_collection(one: &str, other: &str) -> bool {
    one.rsplit('.').next() == other.rsplit('.').next()
}

/// The JSON type that a change converts values to, as `$type` names it.
fn converted_type(change: &Change) -> Option<&'static str> {
    let kind = match change {
        Change::ChangeField { using: Some(Using::Type(kind)), .. } => *kind,
        Change::ChangeField { using: None, rules: Some(rules), .. } => rules.kind,
        _ => return None,
    };
    match kind {
        FieldType::String | FieldType::Date | FieldType::Datetime | FieldType::Uuid => Some("string"),
        FieldType::Integer | FieldType::Number | FieldType::Decimal => Some("number"),
        FieldType::Boolean => Some("bool"),
        FieldType::Array => Some("array"),
        FieldType::Object => Some("object"),
        FieldType::Any => None,
    }
}

/// Alternative conditions that together match any value but null. `$ne` alone would miss a list that contains null.
fn not_null() -> Vec<Value> {
    vec![json!({ "$ne": null }), json!({ "$type": "array" })]
}

/// The condition for a field without a value. A plain `null` would also match a list that contains null.
pub fn null_or_missing() -> Value {
    json!({ "$eq": null, "$not": { "$type": "array" } })
}

fn exists() -> Vec<Value> {
    vec![json!({ "$exists": true })]
}

/// The field that an update backfills, if all it does is set that field in documents that lack a value.
fn backfilled_field<'c>(filter: &'c Value, update: &Value) -> Option<&'c str> {
    let only_member = |value: &Value| value.as_object().is_some_and(|members| members.len() == 1);
    let (field, condition) = filter.as_object()?.iter().next()?;
    let set = update.get("$set")?;
    let is_backfill = (condition.is_null() || *condition == null_or_missing())
        && set.get(field).is_some()
        && [filter, update, set].into_iter().all(only_member);
    is_backfill.then_some(field.as_str())
}

/// Finds the risks of one change.
struct Analysis<'a> {
    earlier: &'a [Change],
    down: &'a [Change],
    /// The collection, as the change names it.
    name: &'a str,
    stored_name: String,
    risks: Vec<Risk>,
}

impl Analysis<'_> {
    fn examine(&mut self, change: &Change) {
        let name = self.name;
        match change {
            Change::DropCollection(_) => {
                self.add(format!("dropping {name}"), Impact::DestroysDocuments, Some(json!({})))
            }
            Change::DropField { field, .. } => {
                self.add(format!("dropping {name}.{field}"), Impact::DestroysValues, self.filter(field, &not_null()));
                let null = json!({ "$type": "null", "$not": { "$type": "array" } });
                self.add(
                    format!("dropping {name}.{field} where it is null"),
                    Impact::NotUndone,
                    self.filter(field, &[null]),
                );
            }
            Change::RenameField { from, to, .. } => {
                let action = format!("renaming {name}.{from} to {to}");
                self.add(format!("{action}, which exists already,"), Impact::NotUndone, self.filter(to, &exists()));
                if is_within(to, from) {
                    self.add(action, Impact::NotUndone, self.filter(from, &exists()));
                } else if let Some(moved) = self.filter(from, &exists()) {
                    self.add_created_parents(&action, to, &moved);
                }
            }
            Change::AddField { field, rules, using, .. } => {
                let action = format!("adding {name}.{field}");
                if self.is_dropped_by_rollback(field) {
                    let action = format!("{action}, which exists already and which the rollback drops,");
                    self.add(action, Impact::NotUndone, self.filter(field, &exists()));
                }
                if using.is_some() || rules.default.is_some() {
                    self.add_created_parents(&action, field, &json!({}));
                }
            }
            Change::ChangeField { field, using, .. } => self.change_field(change, field, using.as_ref()),
            Change::Update { filter, update, .. } => match backfilled_field(filter, update) {
                Some(field) => {
                    let action = format!("filling {name}.{field}");
                    if filter.get(field).is_some_and(Value::is_null) {
                        // A plain null also matches a list that contains null.
                        let lists = self.filter(field, &[json!({ "$eq": null, "$type": "array" })]);
                        self.add(action.clone(), Impact::DestroysValues, lists);
                    }
                    if !self.is_dropped_by_rollback(field) {
                        self.add(action, Impact::NotUndone, Some(self.missing_filter(field)));
                    }
                }
                None => {
                    // The filter applies to the documents after the earlier changes. If any of those touch this
                    // collection, it cannot be evaluated on the current data, so every document is counted.
                    let follows_changes = self.earlier.iter().any(|earlier| self.affects_collection(earlier));
                    let filter = if follows_changes { json!({}) } else { filter.clone() };
                    self.add(format!("updating {name}"), Impact::MayOverwrite, Some(filter));
                }
            },
            _ => {}
        }
    }

    fn change_field(&mut self, change: &Change, field: &str, using: Option<&Using>) {
        let path = format!("{}.{field}", self.name);
        match using {
            Some(Using::Value(_) | Using::Template(_)) => {
                self.add(format!("overwriting {path}"), Impact::DestroysValues, self.filter(field, &not_null()));
            }
            Some(Using::Values(mapping)) => {
                if mapping.values().map(Value::to_string).collect::<BTreeSet<_>>().len() < mapping.len() {
                    self.add(
                        format!("merging values of {path}"),
                        Impact::MayOverwrite,
                        self.filter(field, &not_null()),
                    );
                }
            }
            Some(Using::Type(_)) | None => {
                if converted_type(change) == Some("number") {
                    // The zeros of a postal code such as "01067" are gone for good.
                    let reworded = json!({ "$regex": NUMERIC, "$not": { "$regex": CANONICAL_NUMBER } });
                    self.add(format!("converting {path}"), Impact::MayOverwrite, self.filter(field, &[reworded]));
                }
                if let Some(target) = converted_type(change).filter(|_| !self.is_dropped_by_rollback(field)) {
                    let filter = self.filter(field, &self.lossy_conversions(field, target));
                    self.add(format!("converting {path}"), Impact::NotUndone, filter);
                }
            }
        }
    }

    /// The conditions for values that are not the same after a conversion to the type `target` and its rollback.
    fn lossy_conversions(&self, field: &str, target: &str) -> Vec<Value> {
        let is_inverse = |change: &&Change| {
            self.affects_collection(change)
                && matches!(change, Change::ChangeField { field: other, .. } if other == field)
        };
        let inverse = self.down.iter().find(is_inverse);
        let rollback_type = inverse.and_then(converted_type);
        let unless_restored = |kind: &str, condition: Value| (rollback_type != Some(kind)).then_some(condition);
        let mut conditions: Vec<Value> = match target {
            "string" => {
                ["number", "bool"].iter().filter_map(|kind| unless_restored(kind, json!({ "$type": kind }))).collect()
            }
            "number" => unless_restored("string", json!({ "$regex": CANONICAL_NUMBER })).into_iter().collect(),
            "bool" => {
                let words = unless_restored("string", json!({ "$in": ["true", "false"] }));
                words.into_iter().chain([json!({ "$in": [0, 1, "0", "1"] })]).collect()
            }
            "array" => vec![json!({ "$ne": null, "$not": { "$type": "array" } })],
            _ => vec![],
        };
        if let Some(Change::ChangeField { using: Some(Using::Values(mapping)), .. }) = inverse {
            let restored: Vec<&Value> = mapping.values().collect();
            for condition in conditions.iter_mut().filter_map(Value::as_object_mut) {
                condition.insert("$nin".into(), json!(restored));
            }
            conditions.push(json!({ "$type": target, "$nin": restored }));
        } else if rollback_type.is_some_and(|rollback_type| rollback_type != target) {
            // The rollback also converts the values that had the new type from the start.
            conditions.push(json!({ "$type": target }));
        }
        conditions
    }

    /// Adds the risk of a leftover parent: writing `a.b` creates the object `a`, which remains when `a.b` is removed.
    fn add_created_parents(&mut self, action: &str, field: &str, written: &Value) {
        if let Some((parent, _)) = field.rsplit_once('.').filter(|(parent, _)| !self.is_dropped_by_rollback(parent)) {
            let filter = json!({ "$and": [written, self.missing_filter(parent)] });
            self.add(format!("{action}, which creates the object {parent},"), Impact::NotUndone, Some(filter));
        }
    }

    fn add(&mut self, action: String, impact: Impact, filter: Option<Value>) {
        self.risks.extend(filter.map(|filter| Risk { collection: self.stored_name.clone(), filter, action, impact }));
    }

    fn affects_collection(&self, change: &Change) -> bool {
        let names = [self.name, self.stored_name.as_str()];
        collection_of(change).is_some_and(|other| names.iter().any(|name| is_same_collection(name, other)))
    }

    fn is_dropped_by_rollback(&self, field: &str) -> bool {
        let drops =
            |change: &Change| matches!(change, Change::DropField { field: dropped, .. } if is_within(field, dropped));
        self.down.iter().any(|change| self.affects_collection(change) && drops(change))
    }

    /// A filter for documents in which `field` meets any of the conditions; `None` if no document can match.
    fn filter(&self, field: &str, conditions: &[Value]) -> Option<Value> {
        let origins = self.origins(field);
        let any: Vec<Value> = origins
            .iter()
            .flat_map(|origin| conditions.iter().map(move |condition| json!({ origin: condition })))
            .collect();
        (!any.is_empty()).then(|| json!({ "$or": any }))
    }

    fn missing_filter(&self, field: &str) -> Value {
        self.filter(field, &not_null()).map_or_else(|| json!({}), |present| json!({ "$nor": [present] }))
    }

    /// The currently stored fields whose values end up in `field` after the earlier changes.
    fn origins(&self, field: &str) -> Vec<String> {
        let mut origins = vec![field.to_owned()];
        for change in self.earlier.iter().rev().filter(|change| self.affects_collection(change)) {
            match change {
                Change::DropField { field: dropped, .. } => origins.retain(|origin| !is_within(origin, dropped)),
                Change::RenameField { from, to, .. } => {
                    let before = |origin: String| match origin.strip_prefix(to.as_str()) {
                        Some(rest) if is_within(&origin, to) => vec![format!("{from}{rest}")],
                        _ if is_within(&origin, from) => vec![],
                        _ if is_within(to, &origin) => vec![origin, from.clone()],
                        _ => vec![origin],
                    };
                    origins = origins.into_iter().flat_map(before).collect();
                }
                _ => {}
            }
        }
        origins
    }
}
