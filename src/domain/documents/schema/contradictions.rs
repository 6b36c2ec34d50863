//! Finds schemas that contradict themselves: rules that no document can meet, and rules that do not apply to their field.
//!
//! This is checked when a schema is declared, and not when it is read: one that is already stored stays valid.

use std::cmp::Ordering;

use meshstore_api::{
    Error, Result,
    model::schema::{CollectionSchema, FieldRules, FieldType, OnDelete},
};
use serde_json::value::RawValue;

use super::{Schema, exact::Bound, rules::Field, value};
use crate::documents::json::path::{self, Path};

/// The name of the wrong rule, and what is wrong with it.
type Wrong = (&'static str, String);

impl Schema {
    /// Checks that documents can meet the schema. Checks that the previous schema `before` has, too, are accepted as they
    /// are. Errors: `InvalidArgument` naming the wrong rule.
    pub(in crate::documents) fn check_sense(&self, before: Option<&Self>) -> Result<()> {
        let CollectionSchema { fields, primary_key, owner_field, checks, .. } = &self.declared;
        for ((name, rules), field) in fields.iter().zip(&self.fields) {
            let wrong = own(rules).or_else(|| bounds(rules, field)).or_else(|| values(rules, field));
            let wrong = wrong.or_else(|| self.around(name, rules));
            if let Some((rule, why)) = wrong {
                return Err(Error::invalid(format!("schema.fields.{name}.{rule}"), "", why));
            }
        }
        for (place, named) in [("schema.primaryKey", primary_key), ("schema.ownerField", owner_field)] {
            self.check_named(place, named)?;
        }
        for (at, (check, rule)) in self.checks.iter().zip(checks).enumerate() {
            if !before.is_some_and(|before| before.declared.checks.contains(rule)) {
                check.check_sense(at, self)?;
            }
        }
        let twice = checks.iter().enumerate().find(|(at, check)| {
            !check.name.is_empty() && checks.iter().take(*at).any(|before| before.name == check.name)
        });
        match twice {
            Some((at, check)) => {
                Err(Error::invalid(format!("schema.checks[{at}].name"), &check.name, "must not appear twice"))
            }
            None => Ok(()),
        }
    }

    /// What is wrong with a field because of the other fields.
    fn around(&self, name: &str, rules: &FieldRules) -> Option<Wrong> {
        let is_within = |other: &String| name.strip_prefix(other.as_str()).is_some_and(|rest| rest.starts_with('.'));
        let fields = self.declared.fields.iter();
        let mut holders = fields
            .filter(|(other, rules)| is_within(other) && !matches!(rules.kind, FieldType::Any | FieldType::Object));
        if let Some((holder, _)) = holders.next() {
            return Some((
                "type",
                format!("can never have a value: {holder}, which would contain it, is not an object"),
            ));
        }
        let is_alone = rules.unique || self.declared.primary_key == name;
        let rule = "must be left out: the field is unique, so only one document could have the default";
        (is_alone && rules.default.is_some()).then(|| ("default", rule.into()))
    }

    /// Checks that documents can have the field that is the primary key or names the owner.
    fn check_named(&self, place: &str, name: &str) -> Result<()> {
        if name.is_empty() || !matches!(path::parse(place, name)?, Path::Of(_)) {
            return Ok(());
        }
        let top = |name: &str| name.split('.').next().map(str::to_owned);
        if self.declared.closed && !self.declared.fields.keys().any(|field| top(field) == top(name)) {
            return Err(Error::invalid(place, name, "must be a declared field, because the schema is closed"));
        }
        match self.declared.fields.get(name).map(|rules| rules.kind) {
            Some(FieldType::Boolean | FieldType::Object | FieldType::Array) => {
                Err(Error::invalid(place, name, "must be a string or a whole number, but has another type"))
            }
            _ => Ok(()),
        }
    }
}

/// What is wrong with the rules of a field, regardless of their values.
fn own(rules: &FieldRules) -> Option<Wrong> {
    use FieldType::{Any, Array, Boolean, Date, Datetime, Integer, Number, Object, String};
    let FieldRules { kind, references, on_delete, required, .. } = rules;
    let of = |kinds: &[FieldType], there: &[(&'static str, bool)], what: &str| {
        let (name, _) = there.iter().find(|(_, is_there)| *is_there && *kind != Any && !kinds.contains(kind))?;
        Some((*name, format!("is a rule for {what}, but the field has another type")))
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
    of(&[Integer, Number], &numbers, "numbers")
        .or_else(|| of(&[String, Date, Datetime], &texts, "texts"))
        .or_else(|| of(&[Array], &lists, "lists"))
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

/// Upper and lower bounds that leave no value between them.
fn bounds(rules: &FieldRules, field: &Field) -> Option<Wrong> {
    let (upper, lower): (Vec<&Bound>, Vec<&Bound>) = field.bounds().iter().partition(|bound| bound.is_upper);
    let leaves_nothing = |upper: &Bound, lower: &Bound| match upper.number.cmp(&lower.number) {
        Ordering::Less => true,
        Ordering::Equal => upper.is_exclusive || lower.is_exclusive,
        Ordering::Greater => false,
    };
    if let Some(upper) = upper.into_iter().find(|upper| lower.iter().any(|lower| leaves_nothing(upper, lower))) {
        return Some((upper.name, "allows no value together with the lower bound".into()));
    }
    let counts = [("maxLength", rules.min_length, rules.max_length), ("maxItems", rules.min_items, rules.max_items)];
    let (name, ..) = counts.into_iter().find(|(_, least, most)| least.zip(*most).is_some_and(|(a, b)| a > b))?;
    Some((name, "allows no value together with the lower bound".into()))
}

/// A default, or values of an `enum`, that the other rules refuse.
fn values(rules: &FieldRules, field: &Field) -> Option<Wrong> {
    let wrong = |text: &str| {
        let value = value::read(text).ok().filter(|value| !value.is_null())?;
        field.wrong(&value, text)
    };
    if let Some(why) = field.said("default").and_then(wrong) {
        return Some(("default", why));
    }
    if rules.values.as_ref()?.is_empty() {
        return Some(("enum", "must contain at least one value".into()));
    }
    let values: Vec<&RawValue> = serde_json::from_str(field.said("enum")?).ok()?;
    let why = values.into_iter().find_map(|value| wrong(value.get()))?;
    Some(("enum", format!("contains a value that the other rules do not allow: {why}")))
}
