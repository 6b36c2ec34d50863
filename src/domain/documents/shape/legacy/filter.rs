//! The filters of steps that name no rules, and the conditions by which their `$pull` removes elements.

use std::collections::BTreeMap;

use meshstore_api::{Error, Result, limits, model::filter::Operator};
use regex::{Regex, RegexBuilder};
use serde_json::value::RawValue;

use super::unknown;
use crate::{
    documents::{
        filter::members,
        json::path::{self, Document, Known, Path, elements},
    },
    json,
    query::{
        filter::{Check, check},
        value::Value,
    },
};

/// Longest pattern of a regular expression, in bytes.
const PATTERN_BYTES: usize = 1_024;
/// Most memory for a compiled regular expression, in bytes.
const REGEX_BYTES: usize = 256 << 10;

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
    Field(Path, Vec<Test>),
}

#[derive(Debug)]
pub(super) enum Test {
    Is(Check),
    Exists(bool),
    Size(usize),
    Contains(Check),
    Matches(Regex),
    /// A list has an element for which this holds.
    Element(Element),
    /// At least one of these does not hold.
    Not(Vec<Test>),
}

/// A condition on an element of a list.
#[derive(Debug)]
pub(super) enum Element {
    /// Conditions on the element itself.
    Value(Vec<Test>),
    /// A filter on the members of the element, which must be an object.
    Object(Node),
}

impl Filter {
    /// Errors: `InvalidArgument` naming the place.
    pub(super) fn parse(text: &str) -> Result<Self> {
        if text.len() > limits::FILTER_BYTES {
            let rule = format!("must be at most {} bytes long, is {}", limits::FILTER_BYTES, text.len());
            return Err(Error::invalid("filter", "", rule));
        }
        json::check("filter", text)?;
        Reader { conditions: 0, regexes: 0, documents: true }.filter(text, "filter").map(Self)
    }

    pub(super) fn matches(&self, document: &Document<'_>) -> bool {
        self.0.holds(document)
    }
}

impl Node {
    fn holds(&self, document: &Document<'_>) -> bool {
        match self {
            Self::All(nodes) => nodes.iter().all(|node| node.holds(document)),
            Self::Any(nodes) => nodes.iter().any(|node| node.holds(document)),
            Self::Not(node) => !node.holds(document),
            Self::Field(path, tests) => {
                let values = path.values(document);
                tests.iter().all(|test| test.holds(&values, true))
            }
        }
    }
}

impl Test {
    /// Whether it holds for one of the values; with `spreads`, also for an element of a value that is a list.
    fn holds(&self, values: &[Option<Value<'_>>], spreads: bool) -> bool {
        let itself = |holds: &dyn Fn(&Value<'_>) -> bool| values.iter().flatten().any(holds);
        let any = |holds: &dyn Fn(&Value<'_>) -> bool| {
            itself(&|value| holds(value) || spreads && elements(value).iter().any(holds))
        };
        match self {
            Self::Is(check) => {
                let nothing = values.iter().any(Option::is_none) && check.holds(&Value::Null);
                nothing || any(&|value| check.holds(value))
            }
            Self::Exists(exists) => itself(&|_| true) == *exists,
            Self::Size(size) => itself(
                &|value| matches!(value, Value::List(text) if Value::elements(text).is_some_and(|all| all.len() == *size)),
            ),
            Self::Contains(check) => itself(&|value| check.holds(value)),
            Self::Matches(regex) => any(&|value| match value {
                Value::Text(text) => std::str::from_utf8(text).is_ok_and(|text| regex.is_match(text)),
                _ => false,
            }),
            Self::Element(element) => itself(&|value| elements(value).iter().any(|value| element.holds(value))),
            Self::Not(tests) => !tests.iter().all(|test| test.holds(values, spreads)),
        }
    }
}

impl Element {
    /// Parses which elements `$pull` removes: those that meet operators, those whose members match a filter, or those that
    /// are equal to a value. Errors: `InvalidArgument` naming `place`.
    pub(super) fn parse(text: &str, place: &str) -> Result<Self> {
        if text.trim_start().starts_with('{') {
            return Reader { conditions: 0, regexes: 1, documents: false }.element(text, place);
        }
        Ok(Self::Value(vec![Test::Is(check(Operator::Eq, text, place)?)]))
    }

    pub(super) fn holds(&self, element: &Value<'_>) -> bool {
        match self {
            Self::Value(tests) => {
                let values = [Some(element.clone())];
                tests.iter().all(|test| test.holds(&values, false))
            }
            Self::Object(node) => match element {
                Value::Object(text) => node.holds(&Document { id: "", text, known: Known::default() }),
                _ => false,
            },
        }
    }
}

/// Whether a JSON object consists of operators: one of its members begins with `$`.
fn is_operators(members: &BTreeMap<String, &RawValue>) -> bool {
    members.keys().any(|name| name.starts_with('$'))
}

/// The state of parsing a filter.
struct Reader {
    /// How many conditions there are so far.
    conditions: usize,
    /// How many more regular expressions there may be.
    regexes: usize,
    /// Whether the filter is one for documents, and not for elements of lists.
    documents: bool,
}

impl Reader {
    fn count(&mut self, place: &str) -> Result<()> {
        self.conditions += 1;
        if self.conditions > limits::FILTER_CONDITIONS {
            let rule = format!("must have at most {} conditions", limits::FILTER_CONDITIONS);
            return Err(Error::invalid(place, "", rule));
        }
        Ok(())
    }

    fn filter(&mut self, text: &str, place: &str) -> Result<Node> {
        let mut nodes = Vec::new();
        for (name, raw) in members(place, text)? {
            let place = format!("{place}.{name}");
            self.count(&place)?;
            nodes.push(match name.as_str() {
                "$and" => Node::All(self.list(raw, &place)?),
                "$or" => Node::Any(self.list(raw, &place)?),
                "$nor" => Node::Not(Box::new(Node::Any(self.list(raw, &place)?))),
                "$not" => Node::Not(Box::new(self.filter(raw.get(), &place)?)),
                name if name.starts_with('$') => return Err(unknown(&place, name, "$and, $or, $nor, $not")),
                name => Node::Field(self.path(&place, name)?, self.condition(raw, &place)?),
            });
        }
        Ok(Node::All(nodes))
    }

    fn path(&self, place: &str, name: &str) -> Result<Path> {
        if !self.documents {
            return path::segments(place, name).map(Path::Of);
        }
        match path::parse(place, name)? {
            Path::Known(_) => Err(Error::invalid(place, name, "must be a field of the documents, or their _id")),
            path => Ok(path),
        }
    }

    fn list(&mut self, raw: &RawValue, place: &str) -> Result<Vec<Node>> {
        let items: Vec<&RawValue> = serde_json::from_str(raw.get())
            .map_err(|_| Error::invalid(place, raw.get(), "must be a list of filters"))?;
        if items.is_empty() {
            return Err(Error::invalid(place, "", "must have at least one filter"));
        }
        items.into_iter().enumerate().map(|(at, item)| self.filter(item.get(), &format!("{place}[{at}]"))).collect()
    }

    /// The conditions on a field: operators, or a value that it must be equal to.
    fn condition(&mut self, raw: &RawValue, place: &str) -> Result<Vec<Test>> {
        if raw.get().starts_with('{') {
            let operators = members(place, raw.get())?;
            if is_operators(&operators) {
                return self.operators(operators, place);
            }
        }
        Ok(vec![Test::Is(check(Operator::Eq, raw.get(), place)?)])
    }

    fn operators(&mut self, operators: BTreeMap<String, &RawValue>, place: &str) -> Result<Vec<Test>> {
        let options = operators.get("$options").copied();
        if let Some(options) = options
            && !operators.contains_key("$regex")
        {
            let rule = "can only be used together with $regex";
            return Err(Error::invalid(format!("{place}.$options"), options.get(), rule));
        }
        let mut tests = Vec::new();
        for (name, raw) in operators.into_iter().filter(|(name, _)| name != "$options") {
            let place = format!("{place}.{name}");
            self.count(&place)?;
            tests.push(self.operator(&name, raw, options, &place)?);
        }
        Ok(tests)
    }

    fn operator(&mut self, name: &str, raw: &RawValue, options: Option<&RawValue>, place: &str) -> Result<Test> {
        let text = raw.get();
        let is = |operator| check(operator, text, place).map(Test::Is);
        let is_not = |operator| Ok(Test::Not(vec![is(operator)?]));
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
            "$contains" => check(Operator::Contains, text, place).map(Test::Contains),
            "$regex" if self.regexes == 0 => Err(Error::invalid(
                place,
                "",
                "can only be used in $pull, and only once in each; filters of migrations do not have it",
            )),
            "$regex" => {
                self.regexes -= 1;
                regex(text, options.map(RawValue::get), place).map(Test::Matches)
            }
            "$exists" => match text {
                "true" => Ok(Test::Exists(true)),
                "false" => Ok(Test::Exists(false)),
                _ => Err(Error::invalid(place, text, "must be true or false")),
            },
            "$size" => text
                .parse()
                .map(Test::Size)
                .map_err(|_| Error::invalid(place, text, "must be a whole number, 0 or more")),
            "$elemMatch" => self.element(text, place).map(Test::Element),
            "$not" => {
                let operators = members(place, text)?;
                if !is_operators(&operators) {
                    return Err(Error::invalid(place, text, "must be an object of operators"));
                }
                self.operators(operators, place).map(Test::Not)
            }
            name => Err(unknown(place, name, OPERATORS)),
        }
    }

    fn element(&mut self, text: &str, place: &str) -> Result<Element> {
        let operators = members(place, text)?;
        let between = ["$and", "$or", "$nor"];
        if is_operators(&operators) && !operators.keys().any(|name| between.contains(&name.as_str())) {
            return self.operators(operators, place).map(Element::Value);
        }
        let documents = std::mem::replace(&mut self.documents, false);
        let node = self.filter(text, place);
        self.documents = documents;
        node.map(Element::Object)
    }
}

fn regex(text: &str, options: Option<&str>, place: &str) -> Result<Regex> {
    let string =
        |text: &str| serde_json::from_str::<String>(text).map_err(|_| Error::invalid(place, text, "must be a string"));
    let pattern = string(text)?;
    if pattern.len() > PATTERN_BYTES {
        let rule = format!("must be a pattern of at most {PATTERN_BYTES} bytes, has {}", pattern.len());
        return Err(Error::invalid(place, "", rule));
    }
    let mut builder = RegexBuilder::new(&pattern);
    builder.size_limit(REGEX_BYTES).dfa_size_limit(REGEX_BYTES);
    if let Some(options) = options {
        for option in string(options)?.chars() {
            match option {
                'i' => builder.case_insensitive(true),
                'm' => builder.multi_line(true),
                's' => builder.dot_matches_new_line(true),
                'x' => builder.ignore_whitespace(true),
                _ => return Err(Error::invalid(place, options, "must only contain the options i, m, s and x")),
            };
        }
    }
    builder.build().map_err(|error| {
        Error::invalid(place, &pattern, format!("must be a regular expression without look-around: {error}"))
    })
}
