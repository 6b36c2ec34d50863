//! Parses filters: their operators, and where these may be used.

use std::collections::BTreeMap;

use meshstore_api::{
    Error, Result, limits,
    model::{filter::Operator, transaction::Relation},
};
use regex::RegexBuilder;
use serde_json::value::RawValue;

use super::{
    Matcher, Node,
    condition::{Element, Kind, Operand, Pattern, Test, What},
    members,
};
use crate::{
    documents::{
        json::{
            datetime, extended,
            path::{self, Path},
        },
        text::Wanted,
    },
    query::{decimal::Decimal, filter as query, value::Value},
};

/// Longest pattern of a regular expression, in bytes.
pub(super) const PATTERN_BYTES: usize = 1_024;
/// Most memory for a compiled regular expression, in bytes.
const REGEX_BYTES: usize = 256 << 10;
/// Most regular expressions in a filter.
const REGEXES: usize = 8;

/// Whether a JSON object consists of operators: one of its members begins with `$`.
fn is_operators(members: &BTreeMap<String, &RawValue>) -> bool {
    members.keys().any(|name| name.starts_with('$'))
}

/// The state of parsing: how many conditions and regular expressions there are so far, and whether the filter is one for
/// documents or for elements of lists.
pub(super) struct Reader {
    conditions: usize,
    regexes: usize,
    documents: bool,
    /// The search for `$text`.
    pub(super) text: Option<Wanted>,
}

const OPERATORS: &str = "$eq, $ne, $gt, $gte, $lt, $lte, $in, $nin, $all, $regex (with $options), $exists, $type, $mod, $contains, \
                         $startsWith, $elemMatch, $size, $not";
/// Operators of MongoDB that are not supported.
const LEFT_OUT: [&str; 17] = [
    "$bitsAllClear",
    "$bitsAllSet",
    "$bitsAnyClear",
    "$bitsAnySet",
    "$box",
    "$center",
    "$centerSphere",
    "$expr",
    "$geoIntersects",
    "$geoWithin",
    "$jsonSchema",
    "$near",
    "$nearSphere",
    "$rand",
    "$sampleRate",
    "$where",
    "$within",
];

/// The error for an unsupported operator; `known` are those that are possible there.
fn unknown(place: &str, name: &str, known: &str) -> Error {
    let rule = match LEFT_OUT.contains(&name) {
        true => format!("is an operator of MongoDB that meshstore does not support; the operators are: {known}"),
        false => format!("is not an operator; the operators are: {known}"),
    };
    Error::invalid(place, name, rule)
}

/// A value with which others are compared.
fn operand(place: &str, text: &str) -> Result<Operand> {
    let plain = extended::plain(place, text)?;
    let value = Value::read(&plain).map(Value::into_owned);
    let value = value.ok_or_else(|| Error::invalid(place, text, "must not have numbers with exponents beyond 2^60"))?;
    Ok(Operand { moment: datetime::normal(&value), is_dated: extended::is_date(text), value })
}

/// The elements of a list.
fn items<'t>(place: &str, text: &'t str) -> Result<Vec<&'t RawValue>> {
    let items: Vec<&RawValue> =
        serde_json::from_str(text).map_err(|_| Error::invalid(place, text, "must be a list"))?;
    if items.len() > limits::FILTER_LIST {
        let rule = format!("must have at most {} items", limits::FILTER_LIST);
        return Err(Error::invalid(place, format!("{} items", items.len()), rule));
    }
    Ok(items)
}

/// A number.
fn number(place: &str, text: &str) -> Result<Decimal> {
    match operand(place, text)?.value {
        Value::Number(number) => Ok(number),
        _ => Err(Error::invalid(place, text, "must be a number")),
    }
}

impl Reader {
    /// For a filter of documents, or of elements of lists.
    pub(super) fn new(documents: bool) -> Self {
        // An update may have many filters of elements, so each gets one regular expression only.
        let regexes = if documents { 0 } else { REGEXES - 1 };
        Self { conditions: 0, regexes, documents, text: None }
    }

    fn count(&mut self, place: &str) -> Result<()> {
        self.conditions += 1;
        if self.conditions > limits::FILTER_CONDITIONS {
            let rule = format!("must have at most {} conditions", limits::FILTER_CONDITIONS);
            return Err(Error::invalid(place, "", rule));
        }
        Ok(())
    }

    pub(super) fn filter(&mut self, text: &str, place: &str) -> Result<Node> {
        let mut nodes = Vec::new();
        for (name, raw) in members(place, text)? {
            let place = format!("{place}.{name}");
            self.count(&place)?;
            if place == "filter.$text" {
                self.text = Some(Wanted::parse(raw.get(), &place)?);
                continue;
            }
            nodes.push(match name.as_str() {
                // Comments are for people.
                "$comment" => continue,
                "$and" => Node::All(self.list(raw, &place)?),
                "$or" => Node::Any(self.list(raw, &place)?),
                "$nor" => Node::Not(Box::new(Node::Any(self.list(raw, &place)?))),
                "$not" => Node::Not(Box::new(self.filter(raw.get(), &place)?)),
                name if name.starts_with('$') => {
                    return Err(unknown(
                        &place,
                        name,
                        "$and, $or, $nor, $not, $comment between conditions, and $text at the top",
                    ));
                }
                name => Node::Field(self.path(&place, name)?, self.condition(raw, &place)?),
            });
        }
        Ok(Node::All(nodes))
    }

    fn path(&self, place: &str, name: &str) -> Result<Path> {
        if self.documents { path::parse(place, name) } else { path::segments(place, name).map(Path::Of) }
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
        // `{"$date": ...}` is a value, not an operator.
        if raw.get().starts_with('{') && extended::value_of(place, raw.get())?.is_none() {
            let operators = members(place, raw.get())?;
            if is_operators(&operators) {
                return self.operators(operators, place);
            }
        }
        Ok(vec![Test::Equal(operand(place, raw.get())?)])
    }

    fn operators(&mut self, operators: BTreeMap<String, &RawValue>, place: &str) -> Result<Vec<Test>> {
        let options = operators.get("$options").copied();
        if let Some(options) = options
            && !operators.contains_key("$regex")
        {
            return Err(Error::invalid(
                format!("{place}.$options"),
                options.get(),
                "can only be used together with $regex",
            ));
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
        let relates = |relation| operand(place, text).map(|operand| Test::Relates(relation, operand));
        let among =
            || items(place, text)?.iter().map(|item| operand(place, item.get())).collect::<Result<_>>().map(Test::In);
        let check = |operator| query::check(operator, text, place);
        match name {
            "$eq" => operand(place, text).map(Test::Equal),
            "$ne" => operand(place, text).map(|operand| Test::Not(vec![Test::Equal(operand)])),
            "$gt" => relates(Relation::Greater),
            "$gte" => relates(Relation::GreaterOrEqual),
            "$lt" => relates(Relation::Less),
            "$lte" => relates(Relation::LessOrEqual),
            "$in" => among(),
            "$nin" => among().map(|among| Test::Not(vec![among])),
            "$all" => self.all(text, place),
            "$startsWith" => match check(Operator::StartsWith)? {
                query::Check::StartsWith(front) => Ok(Test::StartsWith(front)),
                other => Ok(Test::Contains(other)),
            },
            "$contains" => check(Operator::Contains).map(Test::Contains),
            "$regex" if self.regexes == REGEXES => {
                Err(Error::invalid(place, "", format!("a filter may have at most {REGEXES} regular expressions")))
            }
            "$regex" => {
                self.regexes += 1;
                pattern(text, options.map(RawValue::get), place).map(Test::Matches)
            }
            "$exists" => match operand(place, text)?.value {
                Value::Bool(exists) => Ok(Test::Exists(exists)),
                Value::Number(number) => Ok(Test::Exists(number.digits() > 0)),
                _ => Err(Error::invalid(place, text, "must be true or false")),
            },
            "$type" => types(text, place),
            "$mod" => remainder(text, place),
            "$size" => {
                let size = number(place, text).ok().filter(Decimal::is_whole).and_then(|size| size.truncated());
                let size = size.and_then(|size| u64::try_from(size).ok());
                size.map(Test::Size).ok_or_else(|| Error::invalid(place, text, "must be a whole number, 0 or more"))
            }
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

    /// `$all`: the list must contain each of these values, and for each `$elemMatch` an element that matches it.
    fn all(&mut self, text: &str, place: &str) -> Result<Test> {
        let mut tests = Vec::new();
        for (at, item) in items(place, text)?.into_iter().enumerate() {
            let place = format!("{place}[{at}]");
            let element = match item.get().starts_with('{') {
                true => members(&place, item.get())?.remove("$elemMatch"),
                false => None,
            };
            tests.push(match element {
                Some(element) => {
                    self.count(&place)?;
                    Test::Element(self.element(element.get(), &format!("{place}.$elemMatch"))?)
                }
                None => Test::Equal(operand(&place, item.get())?),
            });
        }
        // Nothing matches an empty `$all`.
        Ok(if tests.is_empty() { Test::In(vec![]) } else { Test::All(tests) })
    }

    /// The conditions on an element of a list: operators, or a filter on its members.
    pub(super) fn element(&mut self, text: &str, place: &str) -> Result<Element> {
        let operators = members(place, text)?;
        let between = ["$and", "$or", "$nor"];
        if is_operators(&operators) && !operators.keys().any(|name| between.contains(&name.as_str())) {
            let tests = self.operators(operators, place)?;
            return Ok(Element { what: What::Value(tests), is_pulled: false });
        }
        let documents = std::mem::replace(&mut self.documents, false);
        let root = self.filter(text, place);
        self.documents = documents;
        Ok(Element { what: What::Members(Matcher { root: root?, text: None }), is_pulled: false })
    }
}

impl Element {
    /// Parses which elements `$pull` removes: those that meet operators, those whose members match a filter, or those that
    /// are equal to a value. Errors: `InvalidArgument` naming `place`.
    pub(in crate::documents) fn parse(text: &str, place: &str) -> Result<Self> {
        if text.trim_start().starts_with('{') {
            return Ok(Self { is_pulled: true, ..Reader::new(false).element(text, place)? });
        }
        Self::just(text, place)
    }

    /// Selects the elements that are equal to a value. Errors: `InvalidArgument` naming `place`.
    pub(in crate::documents) fn just(text: &str, place: &str) -> Result<Self> {
        Ok(Self { what: What::Just(operand(place, text)?.value), is_pulled: true })
    }
}

fn types(text: &str, place: &str) -> Result<Test> {
    let names = if text.starts_with('[') { items(place, text)? } else { vec![] };
    let names: Vec<&str> = if names.is_empty() { vec![text] } else { names.into_iter().map(RawValue::get).collect() };
    let kind = |text: &str| {
        Kind::parse(text.trim_matches('"')).ok_or_else(|| {
            let rule = "must be null, bool, number, int, long, double, decimal, string, array or object, or a list of \
                        these; meshstore has no other types, and keeps dates and ids as strings";
            Error::invalid(place, text, rule)
        })
    };
    names.into_iter().map(kind).collect::<Result<_>>().map(Test::Is)
}

fn remainder(text: &str, place: &str) -> Result<Test> {
    let wrong = || Error::invalid(place, text, "must be a divisor that is not 0, and a remainder: [4, 0]");
    let numbers = items(place, text)?.into_iter().map(|item| number(place, item.get()).ok()?.truncated());
    match numbers.collect::<Option<Vec<i64>>>().as_deref() {
        Some([divisor, remainder]) if *divisor != 0 => Ok(Test::Remainder { divisor: *divisor, remainder: *remainder }),
        _ => Err(wrong()),
    }
}

fn pattern(text: &str, options: Option<&str>, place: &str) -> Result<Pattern> {
    let string = |text: &str, place: &str| {
        serde_json::from_str::<String>(text).map_err(|_| Error::invalid(place, text, "must be a string"))
    };
    let pattern = string(text, place)?;
    if pattern.len() > PATTERN_BYTES {
        let rule = format!("must be a pattern of at most {PATTERN_BYTES} bytes, has {}", pattern.len());
        return Err(Error::invalid(place, "", rule));
    }
    let mut builder = RegexBuilder::new(&pattern);
    builder.size_limit(REGEX_BYTES).dfa_size_limit(REGEX_BYTES);
    if let Some(options) = options {
        for option in string(options, place)?.chars() {
            match option {
                'i' => builder.case_insensitive(true),
                'm' => builder.multi_line(true),
                's' => builder.dot_matches_new_line(true),
                'x' => builder.ignore_whitespace(true),
                // Texts are always Unicode.
                'u' => &mut builder,
                _ => return Err(Error::invalid(place, options, "must only contain the options i, m, s, x and u")),
            };
        }
    }
    let regex = builder.build().map_err(|error| {
        let why = error.to_string();
        let why = why.lines().last().unwrap_or_default().trim_start_matches("error: ").to_owned();
        Error::invalid(place, &pattern, format!("must be a regular expression without look-around: {why}"))
    })?;
    Ok(Pattern { regex, has_end: has_end(&pattern) })
}

/// Whether a pattern has a `$` for the end of the text. If it also has `\z`, which means the very end, that decides.
fn has_end(pattern: &str) -> bool {
    let mut escaped = false;
    let mut in_class = false;
    let mut found = false;
    for character in pattern.chars() {
        match character {
            'z' if escaped => return false,
            _ if escaped => escaped = false,
            '\\' => escaped = true,
            '[' => in_class = true,
            ']' => in_class = false,
            '$' if !in_class => found = true,
            _ => {}
        }
    }
    found
}
