//! The `checks` of a schema, like SQL's CHECK constraints: a filter that a document must match, or a comparison of a field
//! with another field or a constant.
//!
//! ```text
//! starts_at <= ends_at      age >= 18      state != 'closed'      open = true      at >= 2026-01-01
//! ```
//!
//! A path through a list has several values, and the comparison must hold for all of them. Two paths through the same list
//! are compared element by element; otherwise each value of one side is compared with each value of the other.
//!
//! Any other expression is refused when it is declared ([`Check::check_consistent`]). But a schema that is already
//! stored must always be readable, so the two sides of any other stored expression are treated as field names. No
//! document has such fields, so the check always holds.

use std::{
    borrow::Cow,
    collections::{BTreeMap, HashSet},
};

use meshstore_api::{
    Error, Result,
    model::{
        filter::Operator,
        schema::{FieldRules, FieldType, Rule},
    },
};

use super::Schema;
use crate::{
    documents::{
        filter::Matcher,
        index::key,
        json::{
            compare, datetime,
            path::{self, Document, PairedValues, Path},
        },
    },
    query::{
        self,
        decimal::Decimal,
        value::{Segment, Value},
    },
};

/// The comparison operators. Longer ones come first, since shorter ones are a part of them.
const OPERATORS: [(&str, Operator); 6] = [
    ("<=", Operator::Lte),
    (">=", Operator::Gte),
    ("!=", Operator::Ne),
    ("<", Operator::Lt),
    (">", Operator::Gt),
    ("=", Operator::Eq),
];
/// The characters of which comparison operators consist.
const OPERATOR_CHARS: [char; 4] = ['<', '>', '=', '!'];
/// The message that describes a valid comparison.
const EXPECTED_COMPARISON: &str = "must be a field, one of <= >= != < > =, and a field or a constant: starts_at <= ends_at, age >= \
                    18, state != 'closed', at >= 2026-01-01; write several conditions as several checks, and anything \
                    else as a `filter`";
/// Words that are not accepted in a field name unless such a field is declared, since they suggest an expression in SQL
/// or a similar language.
const RESERVED_WORDS: [&str; 14] = [
    "and",
    "or",
    "not",
    "is",
    "in",
    "like",
    "between",
    "null",
    "now",
    "today",
    "current_date",
    "current_timestamp",
    "+",
    "*",
];

/// A parsed check. The API calls its declaration a [`Rule`].
#[derive(Debug)]
pub(super) struct Check {
    /// Its name, or else its position in the schema.
    pub(super) name: String,
    /// Its text, for messages.
    pub(super) text: String,
    kind: CheckKind,
}

#[derive(Debug)]
enum CheckKind {
    Filter(Matcher),
    Comparison(Operand, Operator, Operand),
}

#[derive(Debug)]
enum Operand {
    Field(Path),
    Constant(Value<'static>),
}

type Fields = BTreeMap<String, FieldRules>;

impl Check {
    /// Parses the check at index `position` of a schema with these fields. `filter_json` is its filter as it was
    /// declared.
    ///
    /// Errors: `InvalidArgument`.
    pub(super) fn new(position: usize, declaration: &Rule, filter_json: &str, fields: &Fields) -> Result<Self> {
        let Rule { name, that: expression, filter } = declaration;
        let location = format!("schema.checks[{position}]");
        let (text, kind) = match (expression.as_str(), filter) {
            ("", Some(_)) => {
                let matcher = Matcher::parse_stored(filter_json)
                    .and_then(Matcher::without_text)
                    .map_err(|error| prefix_error(&location, error))?;
                (filter_json.to_owned(), CheckKind::Filter(matcher))
            }
            (expression, None) if !expression.is_empty() => {
                (expression.to_owned(), parse_comparison(&format!("{location}.that"), expression, fields)?)
            }
            _ => return Err(Error::invalid(location, "", "must have either `that` or `filter`")),
        };
        let name = if name.is_empty() { format!("checks[{position}]") } else { name.clone() };
        Ok(Self { name, text, kind })
    }

    /// Whether a document passes the check. As in SQL, a comparison with a missing or null operand passes.
    pub(super) fn holds(&self, document: &Document<'_>) -> bool {
        match &self.kind {
            CheckKind::Filter(matcher) => matcher.matches(document),
            CheckKind::Comparison(left, operator, right) => comparison_holds(left, *operator, right, document),
        }
    }

    /// Checks that the schema allows the fields that the check names, and that its constants match their types. Errors:
    /// `InvalidArgument`.
    pub(super) fn check_consistent(&self, position: usize, schema: &Schema) -> Result<()> {
        let location = format!("schema.checks[{position}]");
        match &self.kind {
            CheckKind::Filter(matcher) => {
                matcher.check_dates(|path| schema.holds_dates(path)).map_err(|error| prefix_error(&location, error))?;
                match matcher.paths().into_iter().find(|path| !schema.allows_field(path)) {
                    Some(path) => Err(Error::invalid(format!("{location}.filter"), path.to_string(), UNKNOWN_FIELD)),
                    None => Ok(()),
                }
            }
            CheckKind::Comparison(left, operator, right) => {
                let invalid = |rule: String| Error::invalid(format!("{location}.that"), &self.text, rule);
                for operand in [left, right] {
                    let Operand::Field(field) = operand else { continue };
                    if !schema.declares(field) && !is_plausible_field_name(&field.to_string()) {
                        return Err(invalid(EXPECTED_COMPARISON.into()));
                    }
                    if !schema.allows_field(field) {
                        return Err(invalid(format!("{field} {UNKNOWN_FIELD}; write a string in quotes")));
                    }
                }
                match (left, right) {
                    (Operand::Field(field), Operand::Constant(constant))
                    | (Operand::Constant(constant), Operand::Field(field)) => {
                        schema.check_constant(field, *operator, constant).map_err(invalid)
                    }
                    _ => Ok(()),
                }
            }
        }
    }
}

/// The message for a field that no document can have.
const UNKNOWN_FIELD: &str = "is not a field of the collection, and its schema is closed";

/// Prepends `location` to the field of an `InvalidArgument` error.
fn prefix_error(location: &str, error: Error) -> Error {
    match error {
        Error::InvalidArgument { field, value, rule } => {
            Error::InvalidArgument { field: format!("{location}.{field}"), value, rule }
        }
        error => error,
    }
}

impl Operand {
    fn is_datetime(&self, datetimes: &[Vec<Segment>]) -> bool {
        matches!(self, Self::Field(path) if path.is_datetime(datetimes))
    }

    /// Its values for a document; `None` for a missing one.
    fn values<'a>(&self, document: &Document<'a>) -> Vec<Option<Value<'a>>> {
        match self {
            Self::Field(path) => path.values(document),
            Self::Constant(constant) => vec![Some(constant.clone())],
        }
    }
}

/// Whether a comparison holds for all values of its operands.
fn comparison_holds(left: &Operand, operator: Operator, right: &Operand, document: &Document<'_>) -> bool {
    let datetimes = document.metadata.datetimes;
    let has_datetime_field = left.is_datetime(datetimes) || right.is_datetime(datetimes);
    let is_datetime = |operand: &Operand| match operand {
        Operand::Field(_) => operand.is_datetime(datetimes),
        Operand::Constant(_) => has_datetime_field,
    };
    let groups = match (left, right) {
        (Operand::Field(Path::Member(left)), Operand::Field(Path::Member(right))) => {
            path::paired_values(document.text, left, right)
        }
        _ => vec![PairedValues { left: left.values(document), right: right.values(document) }],
    };
    groups.into_iter().all(|group| {
        let left_values = comparable_values(group.left, is_datetime(left));
        let right_values = comparable_values(group.right, is_datetime(right));
        holds_for_all_pairs(&left_values, operator, &right_values)
    })
}

/// The values that are neither missing nor null; with `is_datetime`, in their normal form.
fn comparable_values(values: Vec<Option<Value<'_>>>, is_datetime: bool) -> Vec<Value<'_>> {
    let present = values.into_iter().flatten().filter(|value| !matches!(value, Value::Null));
    present.map(|value| if is_datetime { datetime::normalized(value) } else { value }).collect()
}

/// Whether a comparison holds between each value of `left` and each value of `right`. It does not try every pair, since a
/// document can have two long lists.
fn holds_for_all_pairs(left: &[Value<'_>], operator: Operator, right: &[Value<'_>]) -> bool {
    if matches!(operator, Operator::Ne) {
        let excluded: HashSet<Vec<u8>> = right.iter().map(key::canonical).collect();
        return left.iter().all(|value| !excluded.contains(&key::canonical(value)));
    }
    // Values that cannot be compared fail the check.
    let all_satisfy = |values: &[Value<'_>], bound: &Value<'_>| {
        let condition = query::filter::check(operator, &path::to_json(bound), "check");
        condition.is_ok_and(|condition| values.iter().all(|value| condition.holds(value)))
    };
    let Some((first, others)) = left.split_first() else { return true };
    if !right.iter().all(|bound| all_satisfy(std::slice::from_ref(first), bound)) {
        return false;
    }
    // All bounds are comparable with `first`, so they have one type, and a value that satisfies the tightest satisfies
    // them all.
    let tightest = match operator {
        Operator::Gt | Operator::Gte => right.iter().max_by(|one, other| compare::order(one, other)),
        _ => right.iter().min_by(|one, other| compare::order(one, other)),
    };
    others.is_empty() || tightest.is_none_or(|bound| all_satisfy(others, bound))
}

/// Parses a comparison leniently, so that every stored schema stays readable. Errors: `InvalidArgument` only for a text that
/// no version could have stored.
fn parse_comparison(location: &str, expression: &str, fields: &Fields) -> Result<CheckKind> {
    if let Some((left, operator, right)) = split_comparison(expression) {
        let left = parse_operand(location, left, fields)?;
        let right = parse_operand(location, right, fields)?;
        if !matches!((&left, &right), (Operand::Constant(_), Operand::Constant(_))) {
            return Ok(CheckKind::Comparison(left, operator, right));
        }
    }
    let found = OPERATORS.iter().find_map(|(sign, operator)| Some((expression.split_once(sign)?, operator)));
    let Some(((left, right), operator)) = found else {
        return Err(Error::invalid(location, expression, EXPECTED_COMPARISON));
    };
    let field = |name: &str| path::parse(location, name.trim()).map(Operand::Field);
    Ok(CheckKind::Comparison(field(left)?, *operator, field(right)?))
}

/// Splits a comparison into its operands and its operator; `None` if it is malformed.
fn split_comparison(expression: &str) -> Option<(&str, Operator, &str)> {
    let (left, rest) = first_operand(expression)?;
    let (sign, rest) = rest.split_at(rest.find(|char| !OPERATOR_CHARS.contains(&char))?);
    let (_, operator) = OPERATORS.iter().find(|(symbol, _)| *symbol == sign)?;
    let (right, rest) = first_operand(rest)?;
    rest.is_empty().then_some((left, *operator, right))
}

/// The first operand of a text, and the rest of the text.
fn first_operand(text: &str) -> Option<(&str, &str)> {
    let text = text.trim();
    let end = match text.chars().next()? {
        quote @ ('\'' | '"') => parse_quoted(text, quote)?.1,
        _ => text.find(OPERATOR_CHARS).unwrap_or(text.len()),
    };
    let (operand, rest) = text.split_at(end);
    Some((operand.trim(), rest.trim_start())).filter(|(operand, _)| !operand.is_empty())
}

/// Parses the quoted string at the start of `text`: its content and its end offset. Quotes are escaped by doubling.
fn parse_quoted(text: &str, quote: char) -> Option<(String, usize)> {
    let mut inner = String::new();
    let mut characters = text.char_indices().skip(1).peekable();
    while let Some((position, character)) = characters.next() {
        if character != quote {
            inner.push(character);
        } else if characters.next_if(|(_, next)| *next == quote).is_some() {
            inner.push(quote);
        } else {
            return Some((inner, position + 1));
        }
    }
    None
}

fn parse_operand(location: &str, text: &str, fields: &Fields) -> Result<Operand> {
    match parse_constant(text).filter(|_| !fields.contains_key(text)) {
        Some(constant) => Ok(Operand::Constant(constant)),
        None => path::parse(location, text).map(Operand::Field),
    }
}

fn parse_constant(text: &str) -> Option<Value<'static>> {
    let string_value = |text: &str| Value::Text(Cow::Owned(text.as_bytes().to_vec()));
    match text.chars().next()? {
        quote @ ('\'' | '"') => {
            parse_quoted(text, quote).filter(|(_, end)| *end == text.len()).map(|(inner, _)| string_value(&inner))
        }
        _ if matches!(text, "true" | "false") => Some(Value::Bool(text == "true")),
        _ => {
            let number = || text.parse::<serde_json::Number>().ok().and_then(|_| Decimal::parse(text));
            number().map(Value::Number).or_else(|| datetime::is_bound(text).then(|| string_value(text)))
        }
    }
}

/// Whether a text can be the name of an undeclared field, rather than a malformed constant or a part of an expression.
fn is_plausible_field_name(text: &str) -> bool {
    let is_quoted = text.starts_with(['\'', '"']);
    let begins_like_number =
        text.starts_with(|character: char| character.is_ascii_digit() || matches!(character, '-' | '+' | '.'));
    let is_keyword_or_operator = |word: &str| {
        RESERVED_WORDS.contains(&word.to_lowercase().as_str()) || matches!(word, "-" | "/" | "%" | "&&" | "||")
    };
    // Like `length(name)`.
    let is_function_call =
        text.split_once('(').is_some_and(|(name, _)| name.ends_with(|character: char| character.is_alphanumeric()));
    let is_number_or_date =
        begins_like_number && (text.contains(' ') || !text.contains(|character: char| character.is_alphabetic()));
    !is_quoted
        && !is_number_or_date
        && !is_function_call
        && !text.contains(OPERATOR_CHARS)
        && !text.split_whitespace().any(is_keyword_or_operator)
}

impl Schema {
    /// Whether a field is declared, or is one of the store's built-in fields.
    fn declares(&self, path: &Path) -> bool {
        !matches!(path, Path::Member(_)) || self.declared.fields.contains_key(&path.to_string())
    }

    /// Whether documents with this schema can have a field.
    pub(in crate::documents) fn allows_field(&self, path: &Path) -> bool {
        let Path::Member(segments) = path else { return true };
        let has_same_top_level_name = |field: &String| field.split('.').next() == segments.first().map(Segment::name);
        !self.declared.closed || self.declared.fields.keys().any(has_same_top_level_name)
    }

    /// Checks that a constant can be compared in this way with the values of a field. Errors: why it cannot.
    fn check_constant(&self, path: &Path, operator: Operator, constant: &Value<'_>) -> Result<(), String> {
        let kind = self.declared.fields.get(&path.to_string()).map_or(FieldType::Any, |rules| rules.kind);
        let type_matches = match constant {
            Value::Number(_) => {
                matches!(kind, FieldType::Any | FieldType::Integer | FieldType::Number | FieldType::Decimal)
            }
            Value::Bool(_) => matches!(kind, FieldType::Any | FieldType::Boolean),
            _ => matches!(
                kind,
                FieldType::Any | FieldType::String | FieldType::Date | FieldType::Datetime | FieldType::Uuid
            ),
        };
        let hint = match (constant, kind) {
            (Value::Number(_) | Value::Bool(_), FieldType::String) => ": write a string in quotes",
            (Value::Number(_), FieldType::Date | FieldType::Datetime) => ": write a date as 2026-01-31",
            (Value::Text(_), FieldType::Integer | FieldType::Number | FieldType::Decimal) => {
                ": write a number without quotes"
            }
            _ => "",
        };
        if !type_matches {
            return Err(format!("compares {path} with a value of another type{hint}"));
        }
        let Value::Text(text) = constant else { return Ok(()) };
        let text = String::from_utf8_lossy(text);
        let is_equality = matches!(operator, Operator::Eq | Operator::Ne);
        if is_equality && path.is_datetime(&self.datetimes) && datetime::parse(&text).is_none() {
            return Err(format!("the value that {path} is tested for equality with {}", datetime::EXPECTED_DATETIME));
        }
        if !is_equality && self.holds_dates(path) && !datetime::is_bound(&text) {
            return Err(format!("the value that {path} is compared with {}", datetime::EXPECTED_BOUND));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn schema(expression: &str) -> Schema {
        let fields = json!({
            "age": {"type": "integer"}, "state": {"type": "string"}, "open": {"type": "boolean"}, "at": {"type": "datetime"},
            "day": {"type": "date"}, "ends_at": {"type": "datetime"}, "start date": {}, "any": {},
        });
        let text = json!({ "closed": true, "fields": fields, "checks": [{ "that": expression }] }).to_string();
        Schema::read(&text).unwrap()
    }

    #[test]
    fn checks_compare_fields_with_constants() {
        for (expression, good, bad) in [
            ("age >= 18", r#"{"age":18}"#, r#"{"age":17}"#),
            ("18 <= age", r#"{"age":18}"#, r#"{"age":17}"#),
            ("age<100000000000000000000", r#"{"age":99999999999999999999}"#, r#"{"age":100000000000000000000}"#),
            ("any != -1.5", r#"{"any":1.5}"#, r#"{"any":-1.50}"#),
            ("state != 'it''s <= closed'", r#"{"state":"open"}"#, r#"{"state":"it's <= closed"}"#),
            (r#"state = "new""#, r#"{"state":"new"}"#, r#"{"state":"old"}"#),
            ("open = true", r#"{"open":true}"#, r#"{"open":false}"#),
            ("at >= 2026-01-01", r#"{"at":"2026-01-01T00:00:00Z"}"#, r#"{"at":"2026-01-01T00:30:00+01:00"}"#),
            ("at < 2026-01-01T00:00:00Z", r#"{"at":"2026-01-01T00:30:00+01:00"}"#, r#"{"at":"2026-01-01T00:00:00Z"}"#),
            ("day <= '2026-01-31'", r#"{"day":"2026-01-31"}"#, r#"{"day":"2026-02-01"}"#),
            (
                "at <= ends_at",
                r#"{"at":"2026-01-01T00:00:00Z"}"#,
                r#"{"at":"2026-01-01T00:00:00Z","ends_at":"2025-01-01T00:00:00Z"}"#,
            ),
            ("start date <= any", r#"{"start date":1,"any":1}"#, r#"{"start date":2,"any":1}"#),
        ] {
            let schema = schema(expression);
            schema.check_consistent(None).unwrap();
            let violation =
                |text: &str| schema.first_violation(&Document { id: "a", text, metadata: Default::default() });
            assert_eq!(violation(good), None, "{expression}");
            assert_eq!(violation("{}"), None, "{expression}: nothing is there");
            assert!(violation(bad).unwrap().rule.contains(expression), "{expression}");
        }
    }

    #[test]
    fn an_invalid_check_is_refused_when_declared_but_loads_when_stored() {
        for expression in [
            "age > 1 and age < 5",
            "1 < age < 5",
            "length(state) > 3",
            "prise > age",
            "age == 5",
            "age <> 5",
            "age > '5'",
            "state = closed",
            "state = 5",
            "at >= 2024-9-1",
            "at < '31.12.2023'",
            "at = 2026-01-01",
            "at < now()",
            "any != null",
            "any + any < 5",
            "1 < 2",
            "'open' = 'open",
        ] {
            let schema = schema(expression);
            let refused = schema.check_consistent(None).unwrap_err();
            assert!(
                matches!(&refused, Error::InvalidArgument { field, .. } if field == "schema.checks[0].that"),
                "{expression}: {refused}"
            );
            // A check that is already part of the stored schema is accepted.
            schema.check_consistent(Some(&schema)).unwrap();
        }
        let open = |expression: &str| {
            Schema::read(&json!({ "checks": [{ "that": expression }] }).to_string()).unwrap().check_consistent(None)
        };
        assert!(open("price (EUR) <= the limit").is_ok() && open("1st_place <= 2nd_place").is_ok());
        assert!(open("a > 1 and a < 5").is_err() && open("length(a) > 3").is_err() && open("at > 31.12.2023").is_err());
    }

    #[test]
    fn a_check_filter_must_use_declared_fields_and_valid_dates() {
        let check = |filter: serde_json::Value| {
            let fields = json!({ "at": { "type": "datetime" } });
            let text = json!({ "closed": true, "fields": fields, "checks": [{ "filter": filter }] }).to_string();
            Schema::read(&text).unwrap().check_consistent(None)
        };
        assert!(check(json!({ "at": { "$gte": "2026" }, "_owner": "shop" })).is_ok());
        assert!(check(json!({ "$or": [{ "att": { "$gte": "2026" } }] })).is_err());
        assert!(check(json!({ "at": { "$gte": "1.1.2026" } })).is_err());
    }
}
