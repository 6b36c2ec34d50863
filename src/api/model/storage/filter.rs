//! Filters: trees of conditions on the fields of values, and their JSON form.
//!
//! ```json
//! [ {"field": "age", "operator": "gte", "value": 18},
//!   {"or": [ {"field": "$key", "operator": "startsWith", "value": "user:"},
//!            {"not": {"field": "address.city", "operator": "in", "value": ["Rome", "Oslo"]}} ]} ]
//! ```
//!
//! A list means that all its conditions hold. `docs/reference/filters.md` documents the operators and the notation
//! for fields. The operand of a condition is kept as the original JSON text, so that no number is rounded.

use std::{collections::BTreeMap, fmt, str::FromStr};

use serde::Serialize;
use serde_json::value::RawValue;

use crate::{
    Error, Result, limits,
    model::{json::describe_error_in, stored_json},
};

/// Selects values.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Filter {
    /// All of these hold. If there are none, every value matches.
    All(Vec<Filter>),
    /// At least one of these holds.
    Any(Vec<Filter>),
    /// This does not hold.
    Not(Box<Filter>),
    /// A condition on a field.
    Field(Comparison),
}

impl Default for Filter {
    fn default() -> Self {
        Self::All(Vec::new())
    }
}

/// A condition on a field. It never holds if the field is missing, unless it compares [like MongoDB](Self::like_mongodb).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Comparison {
    /// `$key`, `$value`, `$metadata`, or a path into the value, such as `address.city` or `tags.0`.
    pub field: String,
    /// The comparison.
    pub operator: Operator,
    /// The operand, as a JSON text.
    pub operand: String,
    /// Whether a missing field equals null, `Ne` and `Nin` negate `Eq` and `In`, paths traverse lists, and a list matches if
    /// one of its elements does. It serves gRPC's field of this name; prefer a filter in MongoDB's notation.
    pub like_mongodb: bool,
}

/// How a field is compared with the operand.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operator {
    /// It is equal to the operand.
    Eq,
    /// It exists, and is not equal to the operand.
    Ne,
    /// It is greater than the operand, and of the same type.
    Gt,
    /// It is greater than or equal to the operand, and of the same type.
    Gte,
    /// It is less than the operand, and of the same type.
    Lt,
    /// It is less than or equal to the operand, and of the same type.
    Lte,
    /// It is a string that contains the operand, or a list with the operand as an element.
    Contains,
    /// It is a string that starts with the operand.
    StartsWith,
    /// It is a string that ends with the operand.
    EndsWith,
    /// It is equal to an element of the operand, which is a list.
    In,
    /// It exists, and is not equal to any element of the operand, which is a list.
    Nin,
}

impl Operator {
    /// All operators, with their names.
    pub const ALL: [(Self, &'static str); 11] = [
        (Self::Eq, "eq"),
        (Self::Ne, "ne"),
        (Self::Gt, "gt"),
        (Self::Gte, "gte"),
        (Self::Lt, "lt"),
        (Self::Lte, "lte"),
        (Self::Contains, "contains"),
        (Self::StartsWith, "startsWith"),
        (Self::EndsWith, "endsWith"),
        (Self::In, "in"),
        (Self::Nin, "nin"),
    ];

    /// The name in the JSON form.
    pub fn name(self) -> &'static str {
        Self::ALL.iter().find(|(operator, _)| *operator == self).map_or("", |(_, name)| name)
    }
}

impl fmt::Display for Operator {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl FromStr for Operator {
    type Err = String;

    fn from_str(name: &str) -> Result<Self, String> {
        let found = Self::ALL.iter().find(|(_, known)| *known == name);
        found.map(|(operator, _)| *operator).ok_or_else(|| {
            let names: Vec<&str> = Self::ALL.iter().map(|(_, name)| *name).collect();
            format!("must be one of {}", names.join(", "))
        })
    }
}

impl Filter {
    /// A condition on a field. The operand is serialized as JSON. Errors: `InvalidArgument` if that is not possible.
    ///
    /// ```
    /// use meshstore::client::{Filter, Operator};
    ///
    /// # fn main() -> meshstore::Result<()> {
    /// let grown_up = Filter::of("age", Operator::Gte, &18)?;
    /// let in_town = Filter::of("address.city", Operator::In, &["Rome", "Oslo"])?;
    /// assert_eq!(
    ///     grown_up.and(in_town.negated()),
    ///     Filter::parse(
    ///         r#"[{"field": "age", "operator": "gte", "value": 18},
    ///             {"not": {"field": "address.city", "operator": "in", "value": ["Rome","Oslo"]}}]"#
    ///     )?
    /// );
    /// # Ok(())
    /// # }
    /// ```
    pub fn of(field: impl Into<String>, operator: Operator, operand: &(impl Serialize + ?Sized)) -> Result<Self> {
        Ok(Self::field(field, operator, stored_json::text("value", operand)?))
    }

    /// A condition on a field; the operand is a JSON text.
    pub fn field(field: impl Into<String>, operator: Operator, operand: impl Into<String>) -> Self {
        Self::Field(Comparison { field: field.into(), operator, operand: operand.into(), like_mongodb: false })
    }

    /// Matches if both filters match.
    #[must_use]
    pub fn and(self, other: Self) -> Self {
        match self {
            Self::All(mut all) => {
                all.push(other);
                Self::All(all)
            }
            one => Self::All(vec![one, other]),
        }
    }

    /// Matches if at least one of the two filters matches.
    #[must_use]
    pub fn or(self, other: Self) -> Self {
        match self {
            Self::Any(mut any) => {
                any.push(other);
                Self::Any(any)
            }
            one => Self::Any(vec![one, other]),
        }
    }

    /// Matches if this filter does not.
    #[must_use]
    pub fn negated(self) -> Self {
        Self::Not(Box::new(self))
    }

    /// Whether there are no conditions, so that every value matches.
    pub fn is_empty(&self) -> bool {
        matches!(self, Self::All(all) if all.is_empty())
    }

    /// Checks the limits for nesting and for the number of conditions. Errors: `InvalidArgument`, which names the path.
    pub fn check(&self) -> Result<()> {
        self.count_conditions(1).map(drop)
    }

    fn count_conditions(&self, depth: usize) -> Result<usize> {
        if depth > limits::FILTER_DEPTH {
            return Err(too_deep("filter"));
        }
        let sum = |filters: &[Self]| {
            let mut sum = 1;
            for filter in filters {
                sum += filter.count_conditions(depth + 1)?;
                if sum > limits::FILTER_CONDITIONS {
                    let rule = format!("must have at most {} conditions", limits::FILTER_CONDITIONS);
                    return Err(Error::invalid("filter", "", rule));
                }
            }
            Ok(sum)
        };
        match self {
            Self::All(filters) | Self::Any(filters) => sum(filters),
            Self::Not(filter) => filter.count_conditions(depth + 1),
            Self::Field(_) => Ok(1),
        }
    }

    /// Parses the JSON form. An empty text is a filter that matches every value. Errors: `InvalidArgument`, which names the path.
    pub fn parse(text: &str) -> Result<Self> {
        if text.len() > limits::FILTER_BYTES {
            let rule = format!("must be at most {} bytes long, is {}", limits::FILTER_BYTES, text.len());
            return Err(Error::invalid("filter", "", rule));
        }
        if text.trim().is_empty() {
            return Ok(Self::default());
        }
        let raw: &RawValue = serde_json::from_str(text).map_err(|error| {
            Error::invalid("filter", text, format!("must be JSON: {}", describe_error_in(text, &error)))
        })?;
        let filter = parse_filter(raw, "filter", 1)?;
        filter.check()?;
        Ok(filter)
    }

    /// Writes the JSON form, which [`parse`](Self::parse) reads unless a condition is [`like_mongodb`](Comparison::like_mongodb).
    pub fn to_json(&self) -> String {
        let mut text = String::new();
        self.write(&mut text);
        text
    }

    fn write(&self, output: &mut String) {
        let list = |name: &str, filters: &[Self], output: &mut String| {
            output.push_str(&format!("{{\"{name}\":["));
            for (at, filter) in filters.iter().enumerate() {
                if at > 0 {
                    output.push(',');
                }
                filter.write(output);
            }
            output.push_str("]}");
        };
        match self {
            Self::All(filters) => list("and", filters, output),
            Self::Any(filters) => list("or", filters, output),
            Self::Not(filter) => {
                output.push_str("{\"not\":");
                filter.write(output);
                output.push('}');
            }
            Self::Field(Comparison { field, operator, operand, like_mongodb }) => {
                let field = serde_json::Value::from(field.as_str());
                // The text identifies a query in cursors and caches, so it must show this difference.
                let flag = if *like_mongodb { ",\"like_mongodb\":true" } else { "" };
                output
                    .push_str(&format!("{{\"field\":{field},\"operator\":\"{operator}\",\"value\":{operand}{flag}}}"));
            }
        }
    }
}

fn too_deep(path: &str) -> Error {
    Error::invalid(path, "", format!("must not be nested deeper than {} levels", limits::FILTER_DEPTH))
}

fn parse_filter(raw: &RawValue, path: &str, depth: usize) -> Result<Filter> {
    if depth > limits::FILTER_DEPTH {
        return Err(too_deep(path));
    }
    match raw.get().as_bytes().first() {
        Some(b'[') => parse_list(raw, path, depth).map(Filter::All),
        Some(b'{') => parse_object(raw, path, depth),
        _ => Err(Error::invalid(path, raw.get(), "must be an object, or a list of them")),
    }
}

fn parse_list(raw: &RawValue, path: &str, depth: usize) -> Result<Vec<Filter>> {
    let items: Vec<&RawValue> = serde_json::from_str(raw.get())
        .map_err(|error| Error::invalid(path, "", format!("must be a list of filters: {error}")))?;
    items.into_iter().enumerate().map(|(at, item)| parse_filter(item, &format!("{path}[{at}]"), depth + 1)).collect()
}

const MEMBERS: &str = "must have the members field, operator and value, or one of and, or, not";

fn parse_object(raw: &RawValue, path: &str, depth: usize) -> Result<Filter> {
    let mut members: BTreeMap<String, &RawValue> =
        serde_json::from_str(raw.get()).map_err(|error| Error::invalid(path, "", format!("{MEMBERS}: {error}")))?;
    let member_path = |name: &str| format!("{path}.{name}");
    let filter = if let Some(all) = members.remove("and") {
        Filter::All(parse_list(all, &member_path("and"), depth)?)
    } else if let Some(any) = members.remove("or") {
        Filter::Any(parse_list(any, &member_path("or"), depth)?)
    } else if let Some(not) = members.remove("not") {
        Filter::Not(Box::new(parse_filter(not, &member_path("not"), depth + 1)?))
    } else {
        let mut text = |name: &str| -> Result<String> {
            let member = members.remove(name).ok_or_else(|| Error::invalid(member_path(name), "", MEMBERS))?;
            serde_json::from_str(member.get())
                .map_err(|_| Error::invalid(member_path(name), member.get(), "must be a string"))
        };
        let field = text("field")?;
        let operator = text("operator")?;
        let operator = operator.parse().map_err(|rule| Error::invalid(member_path("operator"), &operator, rule))?;
        let operand = members.remove("value").ok_or_else(|| Error::invalid(member_path("value"), "", MEMBERS))?;
        Filter::Field(Comparison { field, operator, operand: operand.get().to_owned(), like_mongodb: false })
    };
    match members.pop_first() {
        Some((unknown, _)) => Err(Error::invalid(member_path(&unknown), "", MEMBERS)),
        None => Ok(filter),
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn the_json_form_is_read_and_written() {
        let text = r#"[{"field":"age","operator":"gte","value":18},
            {"or":[{"field":"$key","operator":"startsWith","value":"u:"},
                   {"not":{"field":"a.b","operator":"in","value":[1.0, 9007199254740993]}}]}]"#;
        let filter = Filter::parse(text).unwrap();
        let age = Filter::field("age", Operator::Gte, "18");
        let key = Filter::field("$key", Operator::StartsWith, "\"u:\"");
        let negated = Filter::field("a.b", Operator::In, "[1.0, 9007199254740993]").negated();
        assert_eq!(filter, Filter::All(vec![age, key.or(negated)]));
        assert_eq!(Filter::parse(&filter.to_json()).unwrap(), filter);
        assert!(Filter::parse("").unwrap().is_empty() && Filter::parse("[]").unwrap().is_empty());
    }

    #[test]
    fn an_invalid_filter_is_refused_with_its_path() {
        let condition = r#"{"field":"a","operator":"eq","value":1}"#;
        let deep = format!("{}{condition}{}", "{\"not\":".repeat(40), "}".repeat(40));
        let wide = format!("[{}]", vec![condition; 300].join(","));
        for (text, path) in [
            ("{", "filter"),
            ("1", "filter"),
            ("{}", "filter.field"),
            (r#"[{"field":"a","operator":"eq"}]"#, "filter[0].value"),
            (r#"{"field":1,"operator":"eq","value":1}"#, "filter.field"),
            (r#"{"and":[{"or":[{"field":"a","operator":"like","value":1}]}]}"#, "filter.and[0].or[0].operator"),
            (r#"{"not":[7]}"#, "filter.not[0]"),
            (r#"{"and":{}}"#, "filter.and"),
            (r#"{"field":"a","operator":"eq","value":1,"x":2}"#, "filter.x"),
            (r#"{"and":[],"or":[]}"#, "filter.or"),
            (&format!("\"{}\"", "x".repeat(limits::FILTER_BYTES)), "filter"),
            (&wide, "filter"),
        ] {
            match Filter::parse(text) {
                Err(Error::InvalidArgument { field, .. }) => assert_eq!(field, path, "{text}"),
                other => panic!("{text}: {other:?}"),
            }
        }
        assert!(matches!(Filter::parse(&deep), Err(Error::InvalidArgument { rule, .. }) if rule.contains("deeper")));
        let mut deep = Filter::default();
        for _ in 0..40 {
            deep = deep.negated();
        }
        assert!(deep.check().is_err());
    }

    proptest! {
        #[test]
        fn any_text_is_a_filter_or_refused(text in "[\\[\\]{}:,\"a-z0-9]{0,60}|\\PC{0,40}") {
            if let Ok(filter) = Filter::parse(&text) {
                prop_assert_eq!(Filter::parse(&filter.to_json()).unwrap(), filter);
            }
        }
    }
}
