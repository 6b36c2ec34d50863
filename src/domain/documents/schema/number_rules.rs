//! Checks the numbers of a field with all of their digits. The JSON Schema validator only knows numbers of 64 bits, and does
//! not distinguish 10000000000000000.01 from 10^16.
//!
//! This covers the rules of the field itself, of list elements (`items`) and of object members (`properties`). Within
//! `anyOf`, `not` and the like the validator alone decides.

use serde_json::{Value as Json, value::RawValue};

use super::super::{
    super::query::{
        decimal::Decimal,
        value::{self, Segment, Value},
    },
    json::tree::Tree,
};

/// The exclusive bounds. They are not passed to the validator, whose rounding would also exclude numbers that are
/// merely close to the bound.
const EXCLUSIVE: [&str; 2] = ["exclusiveMinimum", "exclusiveMaximum"];

/// The rules of a schema whose verdict depends on all digits of a number: `integer`, bounds, `enum` and `const`.
#[derive(Debug, Default)]
pub(super) struct NumberRules {
    integer_only: bool,
    bounds: Vec<Bound>,
    /// The allowed values; empty if any value is allowed.
    values: Vec<Value<'static>>,
    items: Option<Box<NumberRules>>,
    members: Vec<(Vec<Segment>, NumberRules)>,
}

/// A rule that a value breaks.
pub(super) struct Violation {
    pub(super) rule: String,
    /// The location within the value, like `/2/price`; empty for the value itself.
    pub(super) location: String,
}

/// A lower or an upper bound.
#[derive(Debug)]
pub(super) struct Bound {
    /// Its keyword.
    pub(super) name: &'static str,
    pub(super) number: Decimal,
    pub(super) is_upper: bool,
    /// Whether the bound itself is excluded.
    pub(super) is_exclusive: bool,
    text: String,
}

impl Bound {
    fn read(name: &str, text: &str) -> Option<Self> {
        let name = ["minimum", "maximum"].into_iter().chain(EXCLUSIVE).find(|keyword| *keyword == name)?;
        let is_upper = matches!(name, "maximum" | "exclusiveMaximum");
        let is_exclusive = EXCLUSIVE.contains(&name);
        Some(Self { name, number: Decimal::parse(text)?, is_upper, is_exclusive, text: text.into() })
    }

    fn holds(&self, number: &Decimal) -> bool {
        let order = if self.is_upper { self.number.cmp(number) } else { number.cmp(&self.number) };
        if self.is_exclusive { order.is_gt() } else { order.is_ge() }
    }

    /// The message for a number beyond the bound.
    fn message(&self, number: &str) -> String {
        let comparison = if self.is_upper { "greater than" } else { "less than" };
        let or_equal = if self.is_exclusive { " or equal to" } else { "" };
        let bound = if self.is_upper { "maximum" } else { "minimum" };
        format!("{number} is {comparison}{or_equal} the {bound} of {}", self.text)
    }
}

impl NumberRules {
    /// Collects the rules about numbers from the JSON text of a field's rules, or of a schema.
    pub(super) fn read(rules: &str) -> Self {
        let mut number_rules = Self::default();
        let members = Tree::members(rules).unwrap_or_default();
        let has_member = |name: &str| members.iter().any(|(known, _)| known == name);
        for (name, text) in &members {
            match name.as_str() {
                "type" => number_rules.integer_only = text.contains("\"integer\"") && !text.contains("\"number\""),
                "enum" => {
                    number_rules.values =
                        Value::elements(text).into_iter().flatten().flatten().map(Value::into_owned).collect()
                }
                "const" => number_rules.values.extend(Value::read(text).map(Value::into_owned)),
                // With `prefixItems`, `items` only applies to the remaining elements.
                "items" if !has_member("prefixItems") => number_rules.items = Some(Box::new(Self::read(text))),
                "properties" => {
                    let inner = Tree::members(text).unwrap_or_default();
                    let inner = inner.into_iter().map(|(name, text)| (vec![Segment::named(name)], Self::read(text)));
                    number_rules.members = inner.filter(|(_, number_rules)| !number_rules.is_empty()).collect();
                }
                name => number_rules.bounds.extend(Bound::read(name, text)),
            }
        }
        number_rules.items = number_rules.items.filter(|items| !items.is_empty());
        number_rules
    }

    pub(super) fn is_empty(&self) -> bool {
        let Self { integer_only, bounds, values, items, members } = self;
        !integer_only && bounds.is_empty() && values.is_empty() && items.is_none() && members.is_empty()
    }

    /// The bounds of the field itself.
    pub(super) fn bounds(&self) -> &[Bound] {
        &self.bounds
    }

    /// The rule that a value breaks, if any. The value was already accepted by the validator.
    pub(super) fn violation(&self, text: &str) -> Option<Violation> {
        if self.is_empty() {
            return None;
        }
        let value = Value::read(text)?;
        let text = text.trim();
        let violation = |rule: String| Some(Violation { rule, location: String::new() });
        if let Value::Number(number) = &value {
            if self.integer_only && !number.is_whole() {
                return violation(format!("{text} is not of type \"integer\""));
            }
            if let Some(bound) = self.bounds.iter().find(|bound| !bound.holds(number)) {
                return violation(bound.message(text));
            }
        }
        if !self.values.is_empty() && !self.values.iter().any(|known| known.equals(&value)) {
            return violation(format!("{text} is not one of the allowed values"));
        }
        let nest_under = |Violation { rule, location }: Violation, name: &str| Violation {
            rule,
            location: format!("/{name}{location}"),
        };
        match (&value, &self.items) {
            (Value::List(list), Some(items)) => {
                let elements: Vec<&RawValue> = serde_json::from_str(list).ok()?;
                let mut elements = elements.into_iter().enumerate();
                elements.find_map(|(position, element)| {
                    Some(nest_under(items.violation(element.get())?, &position.to_string()))
                })
            }
            (Value::Object(object), _) => self.members.iter().find_map(|(path, number_rules)| {
                let violation = number_rules.violation(value::find(object, path)?)?;
                Some(nest_under(violation, path.first().map_or("", Segment::name)))
            }),
            _ => None,
        }
    }
}

/// The schema for the validator, without the bounds that are checked here.
pub(super) fn without_exclusive(mut schema: Json) -> Json {
    if let Some(members) = schema.as_object_mut() {
        members.retain(|name, value| !(EXCLUSIVE.contains(&name.as_str()) && value.is_number()));
        let has_prefix = members.contains_key("prefixItems");
        if let Some(items) = members.get_mut("items").filter(|_| !has_prefix) {
            *items = without_exclusive(items.take());
        }
        for inner in
            members.get_mut("properties").and_then(Json::as_object_mut).into_iter().flat_map(|all| all.values_mut())
        {
            *inner = without_exclusive(inner.take());
        }
    }
    schema
}

#[cfg(test)]
mod tests {
    use super::super::{super::json::path::Document, Schema};

    /// The message for a value of the field `n`.
    fn message(rules: &str, value: &str) -> Option<String> {
        let schema = Schema::read(&format!(r#"{{"fields":{{"n":{rules}}}}}"#)).unwrap();
        schema.check_consistent(None).unwrap();
        let text = format!(r#"{{"n": {value} }}"#);
        schema
            .first_violation(&Document { id: "a", text: &text, metadata: Default::default() })
            .map(|violation| violation.rule)
    }

    #[test]
    fn number_rules_use_all_digits() {
        for (rules, good, bad) in [
            (r#"{"maximum":100000000000000000000}"#, "100000000000000000000.0", "100000000000000000001"),
            (r#"{"maximum":9999999999999999.99}"#, "9999999999999999.99", "10000000000000000.01"),
            (r#"{"minimum":-0.1}"#, "-0.10", "-0.10000000000000000000001"),
            (r#"{"exclusiveMaximum":10000000000000000.01}"#, "10000000000000000.00", "10000000000000000.01"),
            (r#"{"exclusiveMinimum":5}"#, "5.00000000000000000001", "5.0"),
            (
                r#"{"minimum":10000000000000000.01,"exclusiveMaximum":10000000000000000.02}"#,
                "10000000000000000.015",
                "1e16",
            ),
            (r#"{"enum":[12345678901234567890123, "x"]}"#, "12345678901234567890123", "12345678901234567890124"),
            (r#"{"enum":[{"a":[1.00]}]}"#, r#"{"a":[1]}"#, r#"{"a":[1.00000000000000000000001]}"#),
            (r#"{"type":"integer"}"#, "1e30", "10000000000000000.01"),
            (r#"{"items":{"maximum":9999999999999999.99}}"#, "[1,9999999999999999.99]", "[1,10000000000000000.01]"),
            (
                r#"{"items":{"properties":{"p.q":{"exclusiveMaximum":10000000000000000.01}}}}"#,
                r#"[{"p.q":10000000000000000.00}]"#,
                r#"[{"p.q":10000000000000000.01}]"#,
            ),
        ] {
            assert_eq!(message(rules, good), None, "{rules}");
            assert!(message(rules, bad).is_some(), "{rules}");
        }
        assert_eq!(
            message(r#"{"exclusiveMaximum":5}"#, "5").unwrap(),
            "5 is greater than or equal to the maximum of 5"
        );
        let third = message(r#"{"items":{"minimum":0.1}}"#, "[1,1,0.09999999999999999999]").unwrap();
        assert_eq!(third, "0.09999999999999999999 is less than the minimum of 0.1 (at /2)");
    }

    #[test]
    fn bounds_are_compared_with_each_other_exactly() {
        let check =
            |rules: &str| Schema::read(&format!(r#"{{"fields":{{"n":{rules}}}}}"#)).unwrap().check_consistent(None);
        assert!(check(r#"{"minimum":10000000000000000.02,"maximum":10000000000000000.01}"#).is_err());
        assert!(check(r#"{"exclusiveMinimum":10000000000000000.01,"maximum":10000000000000000.02}"#).is_ok());
        assert!(check(r#"{"maximum":10000000000000000.01,"enum":[10000000000000000.02]}"#).is_err());
        assert!(check(r#"{"maximum":10000000000000000.01,"default":10000000000000000.02}"#).is_err());
    }
}
