//! Parses a pipeline, and splits it into the part that can run as a find and the remaining stages.

use std::ops::RangeInclusive;

use meshstore_api::{Error, Result, limits};

use super::{
    group::Grouping,
    project::Project,
    sort::Sort,
    stage::{Count, Limit, Match, Skip, Stage},
    types::{Input, Types},
    unwind::Unwind,
};
use crate::{
    check,
    documents::{
        collection::Collection,
        filter::Matcher,
        json::{extended, path::ID, tree::Tree},
        read::Order,
    },
    json,
    query::{
        decimal::Decimal,
        json_scanner::JsonScanner,
        value::{self, Segment},
    },
};

const STAGES: &str = "$match, $group, $sort, $limit, $skip, $project, $unwind, $count";
const MAX_STAGES: usize = 32;
/// Max `$match` stages, each of which may compile as many regular expressions as a find.
const MAX_FILTERS: usize = 8;
/// Max bytes of the other stages together. A parsed expression takes much more memory than its text.
const MAX_EXPRESSION_BYTES: usize = 16 << 10;
const MAX_COUNT: u64 = i64::MAX.cast_unsigned();

/// A parsed pipeline.
pub(super) struct Pipeline {
    /// Its leading `$match` stages.
    pub(super) filter: Matcher,
    /// Set if the other stages need only the first documents in a sort order, which an index may provide.
    pub(super) top: Option<TopK>,
    pub(super) stages: Vec<Box<dyn Stage>>,
    /// The types of its results.
    pub(super) types: Types,
}

pub(super) struct TopK {
    pub(super) order: Order,
    pub(super) count: u64,
}

/// A stage that has not been parsed yet.
struct StageText<'t> {
    location: String,
    name: String,
    operand: &'t str,
}

impl Pipeline {
    /// Errors: `InvalidArgument` naming the stage.
    pub(super) fn parse(text: &str, collection: &Collection) -> Result<Self> {
        let stage_texts = split(text)?;
        let mut input = Input { is_stored: true, types: Types::new(collection.typed_fields().to_vec()) };
        let mut filter = Matcher::parse("")?;
        let mut top = None;
        let mut stages: Vec<Box<dyn Stage>> = Vec::new();
        for (position, StageText { location, name, operand }) in stage_texts.iter().enumerate() {
            match name.as_str() {
                "$match" => {
                    let stage = Match::parse(operand, &input).map_err(|error| relocated(error, location))?;
                    if position > 0 && stage.matcher().text().is_some() {
                        return Err(Error::invalid(
                            format!("{location}.$text"),
                            "",
                            "can only be used in the first stage",
                        ));
                    }
                    if stages.is_empty() {
                        filter = filter.and(stage.matcher().clone());
                    } else {
                        stages.push(Box::new(stage));
                    }
                }
                "$sort" => {
                    let count = max_consumed(stage_texts.iter().skip(position + 1));
                    let stage = Sort::parse(location, operand, &input, count)?;
                    if stages.is_empty() {
                        let order = Order::parse(&stage.fields())?;
                        // The scan already yields documents in id order.
                        if order.is_empty() {
                            continue;
                        }
                        top = Some(TopK { order, count });
                    }
                    stages.push(Box::new(stage));
                }
                "$skip" => stages.push(Box::new(Skip(whole_number(location, operand, 0..=MAX_COUNT)?))),
                "$limit" => stages.push(Box::new(Limit(whole_number(location, operand, 1..=MAX_COUNT)?))),
                "$unwind" => stages.push(Box::new(Unwind::parse(location, operand, &input)?)),
                "$group" => {
                    let (stage, types) = Grouping::parse(location, operand, &input)?;
                    stages.push(Box::new(stage));
                    input = Input::computed(types);
                }
                "$project" => {
                    let (stage, types) = Project::parse(location, operand, &input)?;
                    stages.push(Box::new(stage));
                    input = Input::computed(types);
                }
                "$count" => {
                    stages.push(Box::new(parse_count(location, operand)?));
                    input = Input::computed(Types::default());
                }
                _ => return Err(unsupported(location, name, STAGES)),
            }
        }
        Ok(Self { filter, top, stages, types: input.types })
    }
}

/// The filter of the first stage; empty if that is not a `$match`.
pub(super) fn first_filter(pipeline: &str) -> &str {
    value::find(pipeline, &["0", "$match"].map(|name| Segment::named(name.into()))).unwrap_or_default()
}

fn split(text: &str) -> Result<Vec<StageText<'_>>> {
    check::check_length("pipeline", text.len(), limits::FILTER_BYTES)?;
    json::check("pipeline", text)?;
    if !text.trim_start().starts_with('[') {
        return Err(Error::invalid("pipeline", text, r#"must be a list of stages, such as [{"$count": "n"}]"#));
    }
    check::check_count("pipeline", JsonScanner(text).elements().count(), MAX_STAGES)?;
    let mut stages = Vec::new();
    for (position, text) in JsonScanner(text).elements().enumerate() {
        let location = format!("pipeline[{position}]");
        let (name, operand) = only_member(&location, text, r#"one stage, such as {"$limit": 10}"#)?;
        stages.push(StageText { location: format!("{location}.{name}"), name, operand });
    }
    let (filters, others): (Vec<_>, Vec<_>) = stages.iter().partition(|stage| stage.name == "$match");
    if filters.len() > MAX_FILTERS {
        return Err(Error::invalid("pipeline", "", format!("must have at most {MAX_FILTERS} $match stages")));
    }
    if others.iter().map(|stage| stage.operand.len()).sum::<usize>() > MAX_EXPRESSION_BYTES {
        let rule = format!("must have at most {MAX_EXPRESSION_BYTES} bytes in the stages other than $match");
        return Err(Error::invalid("pipeline", "", rule));
    }
    Ok(stages)
}

/// The maximum number of documents that these stages consume.
fn max_consumed<'s>(stages: impl Iterator<Item = &'s StageText<'s>>) -> u64 {
    let mut count = 0u64;
    for StageText { name, operand, .. } in stages {
        match (name.as_str(), number(operand)) {
            ("$skip", Some(skip)) => count = count.saturating_add(skip.unsigned_abs()),
            ("$limit", Some(limit)) => return count.saturating_add(limit.unsigned_abs()),
            ("$project", _) => {}
            _ => break,
        }
    }
    u64::MAX
}

fn parse_count(location: &str, text: &str) -> Result<Count> {
    let name = string(location, text)?;
    check_member_name(location, &name)?;
    if name == ID {
        return Err(Error::invalid(location, name, "must be another name"));
    }
    Ok(Count { name, count: 0 })
}

/// Rewrites a filter's error so that it names the stage instead.
fn relocated(error: Error, location: &str) -> Error {
    match error {
        Error::InvalidArgument { field, value, rule } => {
            Error::InvalidArgument { field: field.replacen("filter", location, 1), value, rule }
        }
        error => error,
    }
}

pub(super) fn unsupported(location: &str, name: &str, supported: &str) -> Error {
    Error::invalid(location, name, format!("is not supported here; use one of {supported}"))
}

/// The members of an object, in their order.
pub(super) fn members<'t>(location: &str, text: &'t str) -> Result<Vec<(String, &'t str)>> {
    Tree::members(text).map_err(|_| Error::invalid(location, text, "must be an object"))
}

/// The name and the value of an object's only member. `expected` describes it for the error.
pub(super) fn only_member<'t>(location: &str, text: &'t str, expected: &str) -> Result<(String, &'t str)> {
    match <[_; 1]>::try_from(Tree::members(text).unwrap_or_default()) {
        Ok([member]) => Ok(member),
        Err(_) => Err(Error::invalid(location, text, format!("must be an object with {expected}"))),
    }
}

pub(super) fn string(location: &str, text: &str) -> Result<String> {
    serde_json::from_str(text).map_err(|_| Error::invalid(location, text, "must be a string"))
}

/// Parses an integer, written as plain or Extended JSON.
pub(super) fn number(text: &str) -> Option<i64> {
    Decimal::parse(&extended::to_plain_json("", text).ok()?).filter(Decimal::is_whole)?.truncated()
}

pub(super) fn whole_number(location: &str, text: &str, bounds: RangeInclusive<u64>) -> Result<u64> {
    let number = number(text).and_then(|number| u64::try_from(number).ok()).filter(|number| number >= bounds.start());
    let rule = || format!("must be a whole number, {} or more", bounds.start());
    let number = number.ok_or_else(|| Error::invalid(location, text, rule()))?;
    check::check_range(location, number, bounds).map(|()| number)
}

/// Validates the name of a stage's output field.
pub(super) fn check_member_name(location: &str, name: &str) -> Result<()> {
    if name.is_empty() || name.starts_with('$') || name.contains('.') {
        return Err(Error::invalid(location, name, "must be a name without dots that does not begin with $"));
    }
    Ok(())
}
