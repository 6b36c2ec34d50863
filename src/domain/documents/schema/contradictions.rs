//! Finds schemas that contradict themselves: rules that no document can meet, and rules that do not apply to their field.
//!
//! This is checked when a schema is declared, and not when it is read: one that is already stored stays valid.

use std::cmp::Ordering;

use meshstore_api::{
    Error, Result,
    model::{
        json_value,
        schema::{CollectionSchema, FieldRules, FieldType, OnDelete},
    },
};
use serde_json::value::RawValue;

use super::{Schema, number_rules::Bound, rules::Field};
use crate::documents::json::path::{self, Path};

/// The keyword of the offending rule, and the error message.
type Contradiction = (&'static str, String);

impl Schema {
    /// Checks that documents can meet the schema. Document checks that the previous schema (`before`) already had are not
    /// examined again. Errors: `InvalidArgument` naming the offending rule.
    pub(in crate::documents) fn check_consistent(&self, before: Option<&Self>) -> Result<()> {
        let CollectionSchema { fields, primary_key, owner_field, checks, .. } = &self.declared;
        for ((name, rules), field) in fields.iter().zip(&self.fields) {
            let contradiction = inapplicable_rule(rules)
                .or_else(|| empty_range(rules, field))
                .or_else(|| invalid_listed_value(rules, field));
            let contradiction = contradiction.or_else(|| self.conflict_with_other_fields(name, rules));
            if let Some((rule, reason)) = contradiction {
                return Err(Error::invalid(format!("schema.fields.{name}.{rule}"), "", reason));
            }
        }
        for (location, name) in [("schema.primaryKey", primary_key), ("schema.ownerField", owner_field)] {
            self.check_key_field(location, name)?;
        }
        for (position, (check, declaration)) in self.checks.iter().zip(checks).enumerate() {
            if !before.is_some_and(|before| before.declared.checks.contains(declaration)) {
                check.check_consistent(position, self)?;
            }
        }
        let duplicate = checks.iter().enumerate().find(|(position, check)| {
            !check.name.is_empty() && checks.iter().take(*position).any(|before| before.name == check.name)
        });
        match duplicate {
            Some((position, check)) => {
                Err(Error::invalid(format!("schema.checks[{position}].name"), &check.name, "must not appear twice"))
            }
            None => Ok(()),
        }
    }

    /// Finds a field whose parent is not an object, or that has a default although it is unique.
    fn conflict_with_other_fields(&self, name: &str, rules: &FieldRules) -> Option<Contradiction> {
        let is_within = |other: &String| name.strip_prefix(other.as_str()).is_some_and(|rest| rest.starts_with('.'));
        let fields = self.declared.fields.iter();
        let mut parents = fields
            .filter(|(other, rules)| is_within(other) && !matches!(rules.kind, FieldType::Any | FieldType::Object));
        if let Some((parent, _)) = parents.next() {
            return Some((
                "type",
                format!("can never have a value: {parent}, which would contain it, is not an object"),
            ));
        }
        let is_unique = rules.unique || self.declared.primary_key == name;
        let rule = "must be left out: the field is unique, so only one document could have the default";
        (is_unique && rules.default.is_some() && rules.generated_default().is_none()).then(|| ("default", rule.into()))
    }

    /// Checks that documents can have the field that is the primary key or names the owner.
    fn check_key_field(&self, location: &str, name: &str) -> Result<()> {
        if name.is_empty() || !matches!(path::parse(location, name)?, Path::Member(_)) {
            return Ok(());
        }
        let top_level_name = |name: &str| name.split('.').next().map(str::to_owned);
        if self.declared.closed
            && !self.declared.fields.keys().any(|field| top_level_name(field) == top_level_name(name))
        {
            return Err(Error::invalid(location, name, "must be a declared field, because the schema is closed"));
        }
        match self.declared.fields.get(name).map(|rules| rules.kind) {
            Some(FieldType::Boolean | FieldType::Object | FieldType::Array) => {
                Err(Error::invalid(location, name, "must be a string or a whole number, but has another type"))
            }
            _ => Ok(()),
        }
    }
}

/// Finds a rule that does not apply to the field's type, or that another of its rules excludes.
fn inapplicable_rule(rules: &FieldRules) -> Option<Contradiction> {
    use FieldType::{Any, Array, Boolean, Date, Datetime, Decimal, Integer, Number, Object, String, Uuid};
    let FieldRules { kind, references, on_delete, required, .. } = rules;
    let only_for = |kinds: &[FieldType], keywords: &[(&'static str, bool)], type_name: &str| {
        let (name, _) = keywords.iter().find(|(_, is_set)| *is_set && *kind != Any && !kinds.contains(kind))?;
        Some((*name, format!("is a rule for {type_name}, but the field has another type")))
    };
    let numbers = [
        ("minimum", rules.minimum.is_some()),
        ("maximum", rules.maximum.is_some()),
        ("exclusiveMinimum", rules.exclusive_minimum.is_some()),
        ("exclusiveMaximum", rules.exclusive_maximum.is_some()),
    ];
    let texts = [
        ("minLength", rules.min_length.is_some()),
        ("maxLength", rules.max_length.is_some()),
        ("pattern", !rules.pattern.is_empty()),
    ];
    let lists = [
        ("minItems", rules.min_items.is_some()),
        ("maxItems", rules.max_items.is_some()),
        ("items", rules.items.is_some()),
    ];
    let refers = !references.is_empty();
    only_for(&[Integer, Number, Decimal], &numbers, "numbers")
        .or_else(|| only_for(&[String, Date, Datetime, Uuid], &texts, "texts"))
        .or_else(|| only_for(&[Array], &lists, "lists"))
        .or_else(|| {
            (refers && matches!(kind, Boolean | Object | Date | Datetime)).then(|| {
                ("references", "needs a field that can hold the ids of documents, but this type cannot".into())
            })
        })
        .or_else(|| {
            (!refers && *on_delete != OnDelete::Restrict)
                .then(|| ("onDelete", "can only be used for a field with references".into()))
        })
        .or_else(|| {
            (*required && *on_delete == OnDelete::SetNull)
                .then(|| ("onDelete", "must not be setNull, because the field is required".into()))
        })
}

/// Finds upper and lower bounds that leave no value between them.
fn empty_range(rules: &FieldRules, field: &Field) -> Option<Contradiction> {
    let (upper, lower): (Vec<&Bound>, Vec<&Bound>) = field.bounds().iter().partition(|bound| bound.is_upper);
    let is_empty_range = |upper: &Bound, lower: &Bound| match upper.number.cmp(&lower.number) {
        Ordering::Less => true,
        Ordering::Equal => upper.is_exclusive || lower.is_exclusive,
        Ordering::Greater => false,
    };
    if let Some(upper) = upper.into_iter().find(|upper| lower.iter().any(|lower| is_empty_range(upper, lower))) {
        return Some((upper.name, "allows no value together with the lower bound".into()));
    }
    let counts = [("maxLength", rules.min_length, rules.max_length), ("maxItems", rules.min_items, rules.max_items)];
    let (name, ..) = counts.into_iter().find(|(_, min, max)| min.zip(*max).is_some_and(|(a, b)| a > b))?;
    Some((name, "allows no value together with the lower bound".into()))
}

/// Finds a default or an `enum` value that the field's other rules refuse.
fn invalid_listed_value(rules: &FieldRules, field: &Field) -> Option<Contradiction> {
    let violation = |text: &str| {
        let value = json_value::read(text).ok().filter(|value| !value.is_null())?;
        field.violation(&value, text)
    };
    if let Some(reason) = field.rule_json("default").filter(|_| rules.generated_default().is_none()).and_then(violation)
    {
        return Some(("default", reason));
    }
    if rules.values.as_ref()?.is_empty() {
        return Some(("enum", "must contain at least one value".into()));
    }
    let values: Vec<&RawValue> = serde_json::from_str(field.rule_json("enum")?).ok()?;
    let reason = values.into_iter().find_map(|value| violation(value.get()))?;
    Some(("enum", format!("contains a value that the other rules do not allow: {reason}")))
}
