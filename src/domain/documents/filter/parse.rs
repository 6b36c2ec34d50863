//! Parses filters: their operators, and where these may be used.

use std::{borrow::Cow, collections::BTreeMap};

use meshstore_api::{
    Error, Result, limits,
    model::{filter::Operator, transaction::Relation},
};
use regex::RegexBuilder;
use regex_syntax::hir::{Look, literal::Extractor};
use serde_json::value::RawValue;

use super::{
    Matcher, Node,
    condition::{Condition, ElementMatcher, ElementTest, Pattern, ValueType},
    members,
    operand::{AsWritten, DateType, Operand, OperandSet},
    tree, values,
};
use crate::{
    documents::{
        json::{
            datetime, extended,
            path::{self, Path},
        },
        text::TextQuery,
    },
    query::{self, Field, decimal::Decimal, filter::Check, value::Value},
};

/// Longest pattern of a regular expression, in bytes.
pub(super) const MAX_PATTERN_BYTES: usize = 1_024;
/// Maximum memory for a compiled regular expression, in bytes.
const MAX_REGEX_BYTES: usize = 256 << 10;
/// Maximum number of regular expressions in a filter.
const MAX_REGEXES: usize = 8;

/// If the value is a `$regularExpression` literal, returns the object that holds its pattern and options.
fn regex_literal(text: &str) -> Option<&str> {
    extended::only_member(text).filter(|(name, _)| name == extended::REGEX_LITERAL).map(|(_, literal)| literal)
}

/// Whether a JSON object consists of operators: one of its members begins with `$`.
fn is_operators(members: &BTreeMap<String, &RawValue>) -> bool {
    members.keys().any(|name| name.starts_with('$'))
}

/// What a filter is applied to, which decides the fields that it can name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Subject {
    /// Documents, which have built-in fields.
    Documents,
    /// Elements of lists, and the results of a pipeline's stages.
    Objects,
    /// The [values of a namespace](super::values).
    Values,
}

/// The state of parsing: how many conditions and regular expressions there are so far.
pub(super) struct Parser {
    conditions: usize,
    regexes: usize,
    subject: Subject,
    ignores_member_order: bool,
    /// Whether the filter may be stored. It must then mean the same in every release, so it has neither `$endsWith` nor marked
    /// dates.
    is_stored: bool,
    /// Whether a string with a type mark is a date even without `{"$date": ...}`, which an update turns into a plain string. The
    /// updates of migrations have no marks.
    for_pull: bool,
    /// The `$text` query, if one was found.
    pub(super) text: Option<TextQuery>,
}

const OPERATORS: &str = "$eq, $ne, $gt, $gte, $lt, $lte, $in, $nin, $all, $regex (with $options), $exists, $type, $mod, $contains, \
                         $startsWith, $endsWith, $elemMatch, $size, $not";
/// Operators of MongoDB that are not supported.
const UNSUPPORTED_OPERATORS: [&str; 17] = [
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

/// The error for an unsupported operator; `supported` lists the operators that are valid at that location.
fn unsupported_operator(location: &str, name: &str, supported: &str) -> Error {
    let rule = match UNSUPPORTED_OPERATORS.contains(&name) {
        true => format!("is an operator of MongoDB that meshstore does not support; the operators are: {supported}"),
        false => format!("is not an operator; the operators are: {supported}"),
    };
    Error::invalid(location, name, rule)
}

/// Parses the operand of a comparison.
fn operand(location: &str, text: &str) -> Result<Operand> {
    let plain = extended::to_plain_json(location, text)?;
    let value = Value::read(&plain).map(Value::into_owned);
    let value =
        value.ok_or_else(|| Error::invalid(location, text, "must not have numbers with exponents beyond 2^60"))?;
    let date_type = extended::is_date(text).then_some(DateType::Extended);
    Ok(Operand {
        datetime: datetime::try_normalize(&value),
        date_type,
        json: AsWritten(plain.into_owned()),
        ignores_member_order: false,
        value,
    })
}

/// Splits a list operand into its items, and checks their number.
fn items<'t>(location: &str, text: &'t str) -> Result<Vec<&'t RawValue>> {
    let items: Vec<&RawValue> =
        serde_json::from_str(text).map_err(|_| Error::invalid(location, text, "must be a list"))?;
    if items.len() > limits::FILTER_LIST {
        let rule = format!("must have at most {} items", limits::FILTER_LIST);
        return Err(Error::invalid(location, format!("{} items", items.len()), rule));
    }
    Ok(items)
}

fn number(location: &str, text: &str) -> Result<Decimal> {
    match operand(location, text)?.value {
        Value::Number(number) => Ok(number),
        _ => Err(Error::invalid(location, text, "must be a number")),
    }
}

impl Parser {
    pub(super) fn new(subject: Subject) -> Self {
        Self {
            conditions: 0,
            regexes: 0,
            subject,
            ignores_member_order: subject == Subject::Values,
            is_stored: false,
            for_pull: false,
            text: None,
        }
    }

    /// A parser for a filter that is stored.
    pub(super) fn stored(subject: Subject) -> Self {
        Self { is_stored: true, ..Self::new(subject) }
    }

    /// A parser for a condition of `$pull`. An update may have many, so each gets one regular expression only.
    fn of_pull() -> Self {
        Self { regexes: MAX_REGEXES - 1, for_pull: true, ..Self::stored(Subject::Objects) }
    }

    fn operand(&self, location: &str, text: &str) -> Result<Operand> {
        let operand = operand(location, &self.unwrap_marked_dates(location, text)?)?;
        let has_mark = match self.for_pull {
            true => datetime::has_type_mark(text),
            false => !self.is_stored && extended::marked_date(text).is_some(),
        };
        let is_marked = has_mark && operand.datetime.is_some();
        let date_type = if is_marked { Some(DateType::Marked) } else { operand.date_type };
        Ok(Operand { date_type, ignores_member_order: self.ignores_member_order, ..operand })
    }

    fn unwrap_marked_dates<'t>(&self, location: &str, text: &'t str) -> Result<Cow<'t, str>> {
        if self.is_stored { Ok(text.into()) } else { extended::unwrap_marked_dates(location, text) }
    }

    fn count_condition(&mut self, location: &str) -> Result<()> {
        self.conditions += 1;
        if self.conditions > limits::FILTER_CONDITIONS {
            let rule = format!("must have at most {} conditions", limits::FILTER_CONDITIONS);
            return Err(Error::invalid(location, "", rule));
        }
        Ok(())
    }

    pub(super) fn filter(&mut self, text: &str, location: &str) -> Result<Node> {
        let mut nodes = Vec::new();
        for (name, raw) in members(location, text)? {
            let location = format!("{location}.{name}");
            self.count_condition(&location)?;
            if location == "filter.$text" {
                self.text = Some(TextQuery::parse(raw.get(), &location)?);
                continue;
            }
            nodes.push(match name.as_str() {
                "$comment" => continue,
                "$and" => Node::All(self.list(raw, &location)?),
                "$or" => Node::Any(self.list(raw, &location)?),
                "$nor" => Node::Not(Box::new(Node::Any(self.list(raw, &location)?))),
                "$not" => Node::Not(Box::new(self.filter(raw.get(), &location)?)),
                name if name.starts_with('$') && !(self.subject == Subject::Values && values::is_field(name)) => {
                    return Err(unsupported_operator(
                        &location,
                        name,
                        "$and, $or, $nor, $not, $comment between conditions, and $text at the top",
                    ));
                }
                name => Node::Field(self.path(&location, name)?, self.condition(raw, &location)?),
            });
        }
        Ok(Node::All(nodes))
    }

    fn path(&self, location: &str, name: &str) -> Result<Path> {
        match self.subject {
            Subject::Documents => path::parse(location, name),
            Subject::Objects => path::segments(location, name).map(Path::Member),
            Subject::Values => Field::parse(location, name).map(values::path_of),
        }
    }

    fn list(&mut self, raw: &RawValue, location: &str) -> Result<Vec<Node>> {
        let items: Vec<&RawValue> = serde_json::from_str(raw.get())
            .map_err(|_| Error::invalid(location, raw.get(), "must be a list of filters"))?;
        if items.is_empty() {
            return Err(Error::invalid(location, "", "must have at least one filter"));
        }
        items
            .into_iter()
            .enumerate()
            .map(|(position, item)| self.filter(item.get(), &format!("{location}[{position}]")))
            .collect()
    }

    /// The conditions on a field: operators, or a value that it must be equal to.
    fn condition(&mut self, raw: &RawValue, location: &str) -> Result<Vec<Condition>> {
        // `{"$date": ...}` is a value, not an operator.
        if raw.get().starts_with('{') && extended::convert_value(location, raw.get())?.is_none() {
            let operators = members(location, raw.get())?;
            if is_operators(&operators) {
                return self.operators(operators, location);
            }
        }
        Ok(vec![Condition::Equal(self.operand(location, raw.get())?)])
    }

    fn operators(&mut self, operators: BTreeMap<String, &RawValue>, location: &str) -> Result<Vec<Condition>> {
        let options = operators.get("$options").copied();
        if let Some(options) = options
            && !operators.contains_key("$regex")
        {
            return Err(Error::invalid(
                format!("{location}.$options"),
                options.get(),
                "can only be used together with $regex",
            ));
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
        let relates = |relation| self.operand(location, text).map(|operand| Condition::Relates(relation, operand));
        let check = |operator| query::filter::check(operator, &self.unwrap_marked_dates(location, text)?, location);
        match name {
            "$eq" => self.operand(location, text).map(Condition::Equal),
            "$ne" => self.operand(location, text).map(|operand| Condition::Not(vec![Condition::Equal(operand)])),
            "$gt" => relates(Relation::Greater),
            "$gte" => relates(Relation::GreaterOrEqual),
            "$lt" => relates(Relation::Less),
            "$lte" => relates(Relation::LessOrEqual),
            "$in" => self.one_of(text, location),
            "$nin" => self.one_of(text, location).map(|one_of| Condition::Not(vec![one_of])),
            "$all" => self.all(text, location),
            "$startsWith" => match check(Operator::StartsWith)? {
                Check::StartsWith(prefix) => Ok(Condition::StartsWith(prefix)),
                other => Ok(Condition::Contains(other)),
            },
            "$endsWith" if self.is_stored => {
                Err(Error::invalid(location, text, "can only be used in queries; use $regex or $contains here"))
            }
            "$endsWith" => match check(Operator::EndsWith)? {
                Check::EndsWith(suffix) => Ok(Condition::EndsWith(suffix)),
                other => Ok(Condition::Contains(other)),
            },
            "$contains" if self.is_stored => check(Operator::Contains).map(Condition::Contains),
            "$contains" => match tree::date_operand(text, location)? {
                Some(date) => Ok(Condition::ContainsDate(date)),
                None => check(Operator::Contains).map(Condition::Contains),
            },
            "$regex" => match regex_literal(text) {
                Some(literal) => self.regex_literal(literal, options.map(RawValue::get), location),
                None => self.regex(text, options.map(RawValue::get), location),
            },
            extended::REGEX_LITERAL => self.regex_literal(text, None, location),
            "$exists" => match operand(location, text)?.value {
                Value::Bool(exists) => Ok(Condition::Exists(exists)),
                Value::Number(number) => Ok(Condition::Exists(number.digits() > 0)),
                _ => Err(Error::invalid(location, text, "must be true or false")),
            },
            "$type" => parse_types(text, location),
            "$mod" => parse_mod(text, location),
            "$size" => {
                let size = number(location, text).ok().filter(Decimal::is_whole).and_then(|size| size.truncated());
                let size = size.and_then(|size| u64::try_from(size).ok());
                size.map(Condition::Size)
                    .ok_or_else(|| Error::invalid(location, text, "must be a whole number, 0 or more"))
            }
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

    fn regex(&mut self, pattern: &str, options: Option<&str>, location: &str) -> Result<Condition> {
        if self.regexes == MAX_REGEXES {
            return Err(Error::invalid(
                location,
                "",
                format!("a filter may have at most {MAX_REGEXES} regular expressions"),
            ));
        }
        self.regexes += 1;
        parse_regex(pattern, options, location).map(Condition::Matches)
    }

    /// Parses the operand of `$regularExpression`. `options`, if given, override the literal's own options.
    fn regex_literal(&mut self, text: &str, options: Option<&str>, location: &str) -> Result<Condition> {
        let parts = members(location, text)?;
        let part = |name| parts.get(name).map(|raw| raw.get());
        let pattern = part("pattern").ok_or_else(|| Error::invalid(location, text, "must have a pattern"))?;
        self.regex(pattern, options.or(part("options")), location)
    }

    /// `$in`: the value is equal to one of the items, or matches an item that is a regular expression.
    fn one_of(&mut self, text: &str, location: &str) -> Result<Condition> {
        let mut operands = Vec::new();
        let mut mismatches = Vec::new();
        for item in items(location, text)?.into_iter().map(RawValue::get) {
            match regex_literal(item) {
                Some(literal) => mismatches.push(Condition::Not(vec![self.regex_literal(literal, None, location)?])),
                None => operands.push(self.operand(location, item)?),
            }
        }
        if mismatches.is_empty() {
            return Ok(Condition::In(OperandSet::new(operands)));
        }
        // There is no OR condition, so use De Morgan's law: NOT (all alternatives fail).
        mismatches.push(Condition::Not(vec![Condition::In(OperandSet::new(operands))]));
        Ok(Condition::Not(mismatches))
    }

    /// `$all`: the list must contain each of these values, and for each `$elemMatch` an element that matches it.
    fn all(&mut self, text: &str, location: &str) -> Result<Condition> {
        let mut conditions = Vec::new();
        for (position, item) in items(location, text)?.into_iter().enumerate() {
            let location = format!("{location}[{position}]");
            let element = match item.get().starts_with('{') {
                true => members(&location, item.get())?.remove("$elemMatch"),
                false => None,
            };
            conditions.push(match element {
                Some(element) => {
                    self.count_condition(&location)?;
                    Condition::Element(self.element(element.get(), &format!("{location}.$elemMatch"))?)
                }
                None => match regex_literal(item.get()) {
                    Some(literal) => self.regex_literal(literal, None, &location)?,
                    None => Condition::Equal(self.operand(&location, item.get())?),
                },
            });
        }
        // Nothing matches an empty `$all`.
        Ok(if conditions.is_empty() { Condition::In(OperandSet::default()) } else { Condition::All(conditions) })
    }

    /// The conditions on an element of a list: operators, or a filter on its members.
    pub(super) fn element(&mut self, text: &str, location: &str) -> Result<ElementMatcher> {
        let operators = members(location, text)?;
        let logical_operators = ["$and", "$or", "$nor"];
        if is_operators(&operators) && !operators.keys().any(|name| logical_operators.contains(&name.as_str())) {
            let conditions = self.operators(operators, location)?;
            return Ok(ElementMatcher { kind: ElementTest::Value(conditions), for_pull: false });
        }
        let subject = std::mem::replace(&mut self.subject, Subject::Objects);
        let root = self.filter(text, location);
        self.subject = subject;
        Ok(ElementMatcher { kind: ElementTest::Members(Matcher { root: root?, text: None }), for_pull: false })
    }
}

impl ElementMatcher {
    /// Parses which elements `$pull` removes: those that meet operators, those whose members match a filter, or those that
    /// are equal to a value. Errors: `InvalidArgument` naming `location`.
    pub(in crate::documents) fn parse(text: &str, location: &str) -> Result<Self> {
        if text.trim_start().starts_with('{') {
            return Ok(Self { for_pull: true, ..Parser::of_pull().element(text, location)? });
        }
        Self::equal_to(text, location)
    }

    /// Selects the elements that are equal to a value. Errors: `InvalidArgument` naming `location`.
    pub(in crate::documents) fn equal_to(text: &str, location: &str) -> Result<Self> {
        let operand = Parser::of_pull().operand(location, text)?;
        Ok(match operand.date_type {
            Some(DateType::Marked) => {
                Self { kind: ElementTest::Value(vec![Condition::Equal(operand)]), for_pull: false }
            }
            _ => Self { kind: ElementTest::Equals(operand.value), for_pull: true },
        })
    }
}

fn parse_types(text: &str, location: &str) -> Result<Condition> {
    let names = if text.starts_with('[') { items(location, text)? } else { vec![] };
    let names: Vec<&str> = if names.is_empty() { vec![text] } else { names.into_iter().map(RawValue::get).collect() };
    let kind = |text: &str| {
        ValueType::parse(text.trim_matches('"')).ok_or_else(|| {
            let rule = "must be null, bool, number, int, long, double, decimal, string, array or object, or a list of \
                        these; meshstore has no other types, and keeps dates and ids as strings";
            Error::invalid(location, text, rule)
        })
    };
    names.into_iter().map(kind).collect::<Result<_>>().map(Condition::HasType)
}

fn parse_mod(text: &str, location: &str) -> Result<Condition> {
    let invalid = || Error::invalid(location, text, "must be a divisor that is not 0, and a remainder: [4, 0]");
    let numbers = items(location, text)?.into_iter().map(|item| number(location, item.get()).ok()?.truncated());
    match numbers.collect::<Option<Vec<i64>>>().as_deref() {
        Some([divisor, remainder]) if *divisor != 0 => {
            Ok(Condition::Remainder { divisor: *divisor, remainder: *remainder })
        }
        _ => Err(invalid()),
    }
}

fn parse_regex(text: &str, options: Option<&str>, location: &str) -> Result<Pattern> {
    let string = |text: &str, location: &str| {
        serde_json::from_str::<String>(text).map_err(|_| Error::invalid(location, text, "must be a string"))
    };
    let pattern = string(text, location)?;
    if pattern.len() > MAX_PATTERN_BYTES {
        let rule = format!("must be a pattern of at most {MAX_PATTERN_BYTES} bytes, has {}", pattern.len());
        return Err(Error::invalid(location, "", rule));
    }
    let mut builder = RegexBuilder::new(&pattern);
    builder.size_limit(MAX_REGEX_BYTES).dfa_size_limit(MAX_REGEX_BYTES);
    let flags = options.map_or(Ok(String::new()), |options| string(options, location))?;
    for flag in flags.chars() {
        match flag {
            'i' => builder.case_insensitive(true),
            'm' => builder.multi_line(true),
            's' => builder.dot_matches_new_line(true),
            'x' => builder.ignore_whitespace(true),
            // Texts are always Unicode.
            'u' => &mut builder,
            _ => {
                let rule = "must only contain the options i, m, s, x and u";
                return Err(Error::invalid(location, options.unwrap_or_default(), rule));
            }
        };
    }
    let regex = builder.build().map_err(|error| {
        let reason = error.to_string();
        let reason = reason.lines().last().unwrap_or_default().trim_start_matches("error: ").to_owned();
        Error::invalid(location, &pattern, format!("must be a regular expression without look-around: {reason}"))
    })?;
    Ok(Pattern { regex, has_end_anchor: has_end_anchor(&pattern), prefix: anchored_prefix(&pattern, &flags) })
}

/// What every text that a pattern matches begins with; nothing unless it is anchored.
fn anchored_prefix(pattern: &str, flags: &str) -> Vec<u8> {
    let parsed = regex_syntax::parse(&format!("(?u{}){pattern}", flags.replace('u', ""))).ok();
    let anchored = parsed.filter(|parsed| parsed.properties().look_set_prefix().contains(Look::Start));
    anchored
        .and_then(|parsed| Extractor::new().extract(&parsed).longest_common_prefix().map(Vec::from))
        .unwrap_or_default()
}

/// Whether a pattern has a `$` anchor and no `\z`, which demands the very end of the text and takes precedence.
fn has_end_anchor(pattern: &str) -> bool {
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
