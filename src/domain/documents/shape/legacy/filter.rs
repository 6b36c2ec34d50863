//! Parses and evaluates the MongoDB-style filters and `$pull` conditions of migration steps that use the legacy rules.
//!
//! Stored steps depend on this behaviour, so it is frozen. The [parent module](super) lists how it differs from filters
//! in requests.

use std::collections::BTreeMap;

use meshstore_api::{Error, Result, limits, model::filter::Operator};
use regex::{Regex, RegexBuilder};
use serde_json::value::RawValue;

use super::unsupported_operator;
use crate::{
    documents::{
        filter::members,
        json::path::{self, Document, Metadata, Path, elements},
    },
    json,
    query::{
        filter::{Check, check},
        value::Value,
    },
};

/// Longest pattern of a regular expression, in bytes.
const MAX_PATTERN_BYTES: usize = 1_024;
/// Maximum memory for a compiled regular expression, in bytes.
const MAX_REGEX_BYTES: usize = 256 << 10;

const OPERATORS: &str =
    "$eq, $ne, $gt, $gte, $lt, $lte, $in, $nin, $exists, $contains, $startsWith, $elemMatch, $size, $not";

/// A parsed filter.
#[derive(Debug)]
pub(super) struct Filter(Node);

#[derive(Debug)]
pub(super) enum Node {
    All(Vec<Node>),
    Any(Vec<Node>),
    Not(Box<Node>),
    /// A field that meets all of these conditions.
    Field(Path, Vec<Condition>),
}

#[derive(Debug)]
pub(super) enum Condition {
    /// A comparison, such as `$eq`, `$gt` or `$in`. A missing field is compared as null.
    Is(Check),
    Exists(bool),
    Size(usize),
    Contains(Check),
    Matches(Regex),
    /// A list has an element for which this holds.
    Element(ElementMatcher),
    /// At least one of these does not hold.
    Not(Vec<Condition>),
}

/// A condition on an element of a list.
#[derive(Debug)]
pub(super) enum ElementMatcher {
    /// Conditions on the element itself.
    Value(Vec<Condition>),
    /// A filter on the members of the element, which must be an object.
    Object(Node),
}

impl Filter {
    /// Parses a filter by the legacy rules. Errors: `InvalidArgument` naming the location.
    pub(super) fn parse(text: &str) -> Result<Self> {
        if text.len() > limits::FILTER_BYTES {
            let rule = format!("must be at most {} bytes long, is {}", limits::FILTER_BYTES, text.len());
            return Err(Error::invalid("filter", "", rule));
        }
        json::check("filter", text)?;
        Parser { conditions: 0, regexes: 0, for_documents: true }.filter(text, "filter").map(Self)
    }

    pub(super) fn matches(&self, document: &Document<'_>) -> bool {
        self.0.matches(document)
    }
}

impl Node {
    fn matches(&self, document: &Document<'_>) -> bool {
        match self {
            Self::All(nodes) => nodes.iter().all(|node| node.matches(document)),
            Self::Any(nodes) => nodes.iter().any(|node| node.matches(document)),
            Self::Not(node) => !node.matches(document),
            Self::Field(path, conditions) => {
                let values = path.values(document);
                conditions.iter().all(|condition| condition.matches(&values, true))
            }
        }
    }
}

impl Condition {
    /// Whether the condition holds for a field. `values` are the values at the field's path, with `None` for a missing
    /// one. With `expands_lists`, comparisons and regular expressions are also tried on each element of a list.
    fn matches(&self, values: &[Option<Value<'_>>], expands_lists: bool) -> bool {
        let any_unexpanded = |matches: &dyn Fn(&Value<'_>) -> bool| values.iter().flatten().any(matches);
        let any = |matches: &dyn Fn(&Value<'_>) -> bool| {
            any_unexpanded(&|value| matches(value) || expands_lists && elements(value).iter().any(matches))
        };
        match self {
            Self::Is(check) => {
                let is_missing = values.iter().any(Option::is_none) && check.holds(&Value::Null);
                is_missing || any(&|value| check.holds(value))
            }
            Self::Exists(exists) => any_unexpanded(&|_| true) == *exists,
            Self::Size(size) => any_unexpanded(
                &|value| matches!(value, Value::List(text) if Value::elements(text).is_some_and(|all| all.len() == *size)),
            ),
            Self::Contains(check) => any_unexpanded(&|value| check.holds(value)),
            Self::Matches(regex) => any(&|value| match value {
                Value::Text(text) => std::str::from_utf8(text).is_ok_and(|text| regex.is_match(text)),
                _ => false,
            }),
            Self::Element(element) => {
                any_unexpanded(&|value| elements(value).iter().any(|value| element.matches(value)))
            }
            Self::Not(conditions) => !conditions.iter().all(|condition| condition.matches(values, expands_lists)),
        }
    }
}

impl ElementMatcher {
    /// Parses the argument of `$pull`: operators (`{"$gt": 1}`), a filter on an element's fields (`{"a": 1}`), or a
    /// value to compare with. Errors: `InvalidArgument` naming `location`.
    pub(super) fn parse(text: &str, location: &str) -> Result<Self> {
        if text.trim_start().starts_with('{') {
            return Parser { conditions: 0, regexes: 1, for_documents: false }.element(text, location);
        }
        Ok(Self::Value(vec![Condition::Is(check(Operator::Eq, text, location)?)]))
    }

    pub(super) fn matches(&self, element: &Value<'_>) -> bool {
        match self {
            Self::Value(conditions) => {
                let values = [Some(element.clone())];
                conditions.iter().all(|condition| condition.matches(&values, false))
            }
            Self::Object(node) => match element {
                Value::Object(text) => node.matches(&Document { id: "", text, metadata: Metadata::default() }),
                _ => false,
            },
        }
    }
}

/// Whether a JSON object is treated as operators, which it is if any of its keys begins with `$`.
fn is_operators(members: &BTreeMap<String, &RawValue>) -> bool {
    members.keys().any(|name| name.starts_with('$'))
}

/// The state of parsing a filter.
struct Parser {
    /// How many conditions there are so far.
    conditions: usize,
    /// How many more uses of `$regex` are allowed. It starts at 1 for `$pull`, and at 0 for a filter.
    regexes: usize,
    /// True while paths refer to a document, false while they refer to a list element (`$elemMatch`, `$pull`).
    for_documents: bool,
}

impl Parser {
    fn count_condition(&mut self, location: &str) -> Result<()> {
        self.conditions += 1;
        if self.conditions > limits::FILTER_CONDITIONS {
            let rule = format!("must have at most {} conditions", limits::FILTER_CONDITIONS);
            return Err(Error::invalid(location, "", rule));
        }
        Ok(())
    }

    fn filter(&mut self, text: &str, location: &str) -> Result<Node> {
        let mut nodes = Vec::new();
        for (name, raw) in members(location, text)? {
            let location = format!("{location}.{name}");
            self.count_condition(&location)?;
            nodes.push(match name.as_str() {
                "$and" => Node::All(self.list(raw, &location)?),
                "$or" => Node::Any(self.list(raw, &location)?),
                "$nor" => Node::Not(Box::new(Node::Any(self.list(raw, &location)?))),
                "$not" => Node::Not(Box::new(self.filter(raw.get(), &location)?)),
                name if name.starts_with('$') => {
                    return Err(unsupported_operator(&location, name, "$and, $or, $nor, $not"));
                }
                name => Node::Field(self.path(&location, name)?, self.condition(raw, &location)?),
            });
        }
        Ok(Node::All(nodes))
    }

    fn path(&self, location: &str, name: &str) -> Result<Path> {
        if !self.for_documents {
            return path::segments(location, name).map(Path::Member);
        }
        match path::parse(location, name)? {
            Path::Builtin(_) => Err(Error::invalid(location, name, "must be a field of the documents, or their _id")),
            path => Ok(path),
        }
    }

    fn list(&mut self, raw: &RawValue, location: &str) -> Result<Vec<Node>> {
        let items: Vec<&RawValue> = serde_json::from_str(raw.get())
            .map_err(|_| Error::invalid(location, raw.get(), "must be a list of filters"))?;
        if items.is_empty() {
            return Err(Error::invalid(location, "", "must have at least one filter"));
        }
        items.into_iter().enumerate().map(|(at, item)| self.filter(item.get(), &format!("{location}[{at}]"))).collect()
    }

    /// The conditions on a field: operators, or a value that it must be equal to.
    fn condition(&mut self, raw: &RawValue, location: &str) -> Result<Vec<Condition>> {
        if raw.get().starts_with('{') {
            let operators = members(location, raw.get())?;
            if is_operators(&operators) {
                return self.operators(operators, location);
            }
        }
        Ok(vec![Condition::Is(check(Operator::Eq, raw.get(), location)?)])
    }

    fn operators(&mut self, operators: BTreeMap<String, &RawValue>, location: &str) -> Result<Vec<Condition>> {
        let options = operators.get("$options").copied();
        if let Some(options) = options
            && !operators.contains_key("$regex")
        {
            let rule = "can only be used together with $regex";
            return Err(Error::invalid(format!("{location}.$options"), options.get(), rule));
        }
        let mut conditions = Vec::new();
        for (name, raw) in operators.into_iter().filter(|(name, _)| name != "$options") {
            let location = format!("{location}.{name}");
            self.count_condition(&location)?;
            conditions.push(self.operator(&name, raw, options, &location)?);
        }
        Ok(conditions)
    }

    fn operator(
        &mut self,
        name: &str,
        raw: &RawValue,
        options: Option<&RawValue>,
        location: &str,
    ) -> Result<Condition> {
        let text = raw.get();
        let is = |operator| check(operator, text, location).map(Condition::Is);
        let is_not = |operator| Ok(Condition::Not(vec![is(operator)?]));
        match name {
            "$eq" => is(Operator::Eq),
            "$ne" => is_not(Operator::Eq),
            "$gt" => is(Operator::Gt),
            "$gte" => is(Operator::Gte),
            "$lt" => is(Operator::Lt),
            "$lte" => is(Operator::Lte),
            "$in" => is(Operator::In),
            "$nin" => is_not(Operator::In),
            "$startsWith" => is(Operator::StartsWith),
            "$contains" => check(Operator::Contains, text, location).map(Condition::Contains),
            "$regex" if self.regexes == 0 => Err(Error::invalid(
                location,
                "",
                "can only be used in $pull, and only once in each; filters of migrations do not have it",
            )),
            "$regex" => {
                self.regexes -= 1;
                regex(text, options.map(RawValue::get), location).map(Condition::Matches)
            }
            "$exists" => match text {
                "true" => Ok(Condition::Exists(true)),
                "false" => Ok(Condition::Exists(false)),
                _ => Err(Error::invalid(location, text, "must be true or false")),
            },
            "$size" => text
                .parse()
                .map(Condition::Size)
                .map_err(|_| Error::invalid(location, text, "must be a whole number, 0 or more")),
            "$elemMatch" => self.element(text, location).map(Condition::Element),
            "$not" => {
                let operators = members(location, text)?;
                if !is_operators(&operators) {
                    return Err(Error::invalid(location, text, "must be an object of operators"));
                }
                self.operators(operators, location).map(Condition::Not)
            }
            name => Err(unsupported_operator(location, name, OPERATORS)),
        }
    }

    fn element(&mut self, text: &str, location: &str) -> Result<ElementMatcher> {
        let operators = members(location, text)?;
        let logical_operators = ["$and", "$or", "$nor"];
        if is_operators(&operators) && !operators.keys().any(|name| logical_operators.contains(&name.as_str())) {
            return self.operators(operators, location).map(ElementMatcher::Value);
        }
        let for_documents = std::mem::replace(&mut self.for_documents, false);
        let node = self.filter(text, location);
        self.for_documents = for_documents;
        node.map(ElementMatcher::Object)
    }
}

fn regex(text: &str, options: Option<&str>, location: &str) -> Result<Regex> {
    let string = |text: &str| {
        serde_json::from_str::<String>(text).map_err(|_| Error::invalid(location, text, "must be a string"))
    };
    let pattern = string(text)?;
    if pattern.len() > MAX_PATTERN_BYTES {
        let rule = format!("must be a pattern of at most {MAX_PATTERN_BYTES} bytes, has {}", pattern.len());
        return Err(Error::invalid(location, "", rule));
    }
    let mut builder = RegexBuilder::new(&pattern);
    builder.size_limit(MAX_REGEX_BYTES).dfa_size_limit(MAX_REGEX_BYTES);
    if let Some(options) = options {
        for option in string(options)?.chars() {
            match option {
                'i' => builder.case_insensitive(true),
                'm' => builder.multi_line(true),
                's' => builder.dot_matches_new_line(true),
                'x' => builder.ignore_whitespace(true),
                _ => return Err(Error::invalid(location, options, "must only contain the options i, m, s and x")),
            };
        }
    }
    builder.build().map_err(|error| {
        Error::invalid(location, &pattern, format!("must be a regular expression without look-around: {error}"))
    })
}
