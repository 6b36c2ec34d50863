//! Parses updates: their operators and operands.

use meshstore_api::{Error, Result};
use serde_json::value::RawValue;

use super::{
    Change, Update, is_positional,
    list::Append,
    number::{Number, Spelling},
    operators::Action,
};
use crate::{
    documents::{
        filter::{ElementMatcher, members},
        json::{
            extended,
            path::{self, Path},
        },
    },
    json,
    query::{
        decimal::Decimal,
        value::{self, Segment},
    },
};

/// Maximum number of fields that an update changes.
pub(super) const MAX_CHANGES: usize = 256;

const OPERATORS: &str = "$set, $setOnInsert, $unset, $rename, $inc, $mul, $min, $max, $currentDate, $push, $addToSet, $pull, $pullAll, $pop";

impl Update {
    /// Parses an update from JSON. Errors: `InvalidArgument` naming the location.
    pub(in crate::documents) fn parse(text: &str) -> Result<Self> {
        let update = Self::parse_maybe_empty(text)?;
        if update.changes.is_empty() {
            Err(Error::invalid("update", text, "must change something"))
        } else {
            Ok(update)
        }
    }

    pub(super) fn parse_maybe_empty(text: &str) -> Result<Self> {
        json::check("update", text)?;
        json::check_readable("update", text)?;
        let all = members("update", text)?;
        let mut update = Self { changes: Vec::new(), fields: Vec::new(), spelling: Spelling::LikeOperands };
        if all.keys().any(|name| name.starts_with('$')) {
            for (operator, raw) in all {
                let location = format!("update.{operator}");
                if !operator.starts_with('$') {
                    return Err(Error::invalid(
                        location,
                        "",
                        "must not be used together with operators: put it into $set",
                    ));
                }
                update.operator(&operator, raw, &location)?;
            }
        } else {
            for (name, raw) in all {
                let location = format!("update.{name}");
                let value = extended::to_plain_json(&location, raw.get())?;
                update.add(&location, &name, Action::Set(value.into_owned()), false)?;
            }
        }
        update.check_no_overlap()?;
        let segment_order = |segment: &Segment| (segment.element(), segment.name().to_owned());
        update.changes.sort_by_cached_key(|change| change.path.iter().map(segment_order).collect::<Vec<_>>());
        Ok(update)
    }

    fn operator(&mut self, operator: &str, raw: &RawValue, location: &str) -> Result<()> {
        if !OPERATORS.split(", ").any(|known| known == operator) {
            return Err(unknown_operator(operator));
        }
        if operator == "$unset" && raw.get().starts_with('[') {
            let names: Vec<String> = serde_json::from_str(raw.get())
                .map_err(|_| Error::invalid(location, raw.get(), "must be a list of names, or an object"))?;
            return names.iter().try_for_each(|name| self.add(location, name, Action::Unset, false));
        }
        for (name, raw) in members(location, raw.get())? {
            let location = format!("{location}.{name}");
            let action = parse_action(operator, raw.get(), &location)?;
            if let Action::Rename(to) = &action {
                self.fields.push(to.clone());
            }
            self.add(&location, &name, action, operator == "$setOnInsert")?;
        }
        Ok(())
    }

    fn add(&mut self, location: &str, name: &str, action: Action, on_insert_only: bool) -> Result<()> {
        if self.changes.len() >= MAX_CHANGES {
            return Err(Error::invalid(location, "", format!("an update changes at most {MAX_CHANGES} fields")));
        }
        let path = parse_target(location, name)?;
        if matches!(action, Action::Rename(_)) && path.iter().any(is_positional) {
            return Err(Error::invalid(location, name, "must not be an element of a list"));
        }
        self.fields.push(path.iter().filter(|segment| !is_positional(segment)).cloned().collect());
        self.changes.push(Change { path, action, on_insert_only });
        Ok(())
    }

    /// Checks that no two changes concern the same field, or a field and a part of it.
    fn check_no_overlap(&self) -> Result<()> {
        let rename_targets = self.changes.iter().filter_map(|change| match &change.action {
            Action::Rename(to) => Some(to.as_slice()),
            _ => None,
        });
        let mut paths: Vec<&[Segment]> =
            self.changes.iter().map(|change| change.path.as_slice()).chain(rename_targets).collect();
        paths.sort_by_key(|path| path.iter().map(Segment::name).collect::<Vec<_>>());
        match paths.windows(2).find(|pair| matches!(pair, [one, other] if other.starts_with(one))) {
            Some([one, other]) => {
                let rule = format!(
                    "must not be changed together with {}, which is the same or part of it",
                    path::to_dotted(one)
                );
                Err(Error::invalid("update", path::to_dotted(other), rule))
            }
            _ => Ok(()),
        }
    }
}

/// Parses the path of a field to be changed, which may contain `$` and `$[]`. Errors: `InvalidArgument`.
fn parse_target(location: &str, name: &str) -> Result<Vec<Segment>> {
    // The path must be valid with each positional operator replaced by a number.
    let numbered = |segment: &Segment| if is_positional(segment) { "0".to_owned() } else { segment.to_string() };
    let path = value::path(name).ok().filter(|path| path.iter().skip(1).any(is_positional));
    let Some(path) = path else {
        if name.split('.').any(|name| name.starts_with("$[")) {
            let rule = "must be $[] for each element, or $ for the one that the filter has found; filters for \
                        elements are not supported";
            return Err(Error::invalid(location, name, rule));
        }
        return match path::parse(location, name)? {
            Path::Member(path) => Ok(path),
            Path::Id | Path::Builtin(_) => Err(Error::invalid(location, name, "is not a field that can be changed")),
        };
    };
    path::parse(location, &path.iter().map(numbered).collect::<Vec<_>>().join("."))?;
    Ok(path)
}

/// The change that an operator makes with an operand.
fn parse_action(operator: &str, operand: &str, location: &str) -> Result<Action> {
    let text = &*extended::to_plain_json(location, operand)?;
    let number = || {
        let number = Number::parse(text).ok_or_else(|| Error::invalid(location, text, "must be a number"))?;
        let is_decimal = extended::only_member(operand).is_some_and(|(name, _)| name == "$numberDecimal");
        Ok::<_, Error>(if is_decimal { number.exact() } else { number })
    };
    Ok(match operator {
        "$set" | "$setOnInsert" => Action::Set(text.into()),
        "$unset" => Action::Unset,
        "$rename" => {
            let name: String = serde_json::from_str(text)
                .map_err(|_| Error::invalid(location, text, "must be the new name, as a string"))?;
            match path::parse(location, &name)? {
                Path::Member(path) => Action::Rename(path),
                Path::Id | Path::Builtin(_) => {
                    return Err(Error::invalid(location, name, "is not a valid name of a field"));
                }
            }
        }
        "$inc" => Action::Add(number()?),
        "$mul" => Action::Multiply(number()?),
        "$min" => Action::Min(text.into()),
        "$max" => Action::Max(text.into()),
        "$currentDate" => parse_current_date(text, location)?,
        "$push" => Action::Append(Append::parse(text, location)?),
        "$addToSet" => Action::Append(Append::parse_set(text, location)?),
        "$pull" => Action::Pull(vec![ElementMatcher::parse(text, location)?]),
        "$pullAll" => {
            let elements: Vec<&RawValue> =
                serde_json::from_str(text).map_err(|_| Error::invalid(location, text, "must be a list"))?;
            Action::Pull(
                elements
                    .iter()
                    .map(|element| ElementMatcher::equal_to(element.get(), location))
                    .collect::<Result<_>>()?,
            )
        }
        "$pop" => match number()?.value {
            number if number == Decimal::from(1) => Action::Pop { first: false },
            number if number == Decimal::from(-1) => Action::Pop { first: true },
            _ => return Err(Error::invalid(location, text, "must be 1 for the last element, or -1 for the first")),
        },
        unknown => return Err(unknown_operator(unknown)),
    })
}

fn unknown_operator(name: &str) -> Error {
    let hint = match name {
        "$bit" => "is an operator of MongoDB that meshstore does not support",
        _ => "is not an operator of updates",
    };
    Error::invalid("update", name, format!("{hint}; the operators are: {OPERATORS}"))
}

fn parse_current_date(text: &str, location: &str) -> Result<Action> {
    let kind = match text {
        "true" | "false" => Some("date".to_owned()),
        text => members(location, text)
            .ok()
            .and_then(|mut options| serde_json::from_str(options.remove("$type")?.get()).ok()),
    };
    match kind.as_deref() {
        Some("date") => Ok(Action::CurrentDate),
        _ => Err(Error::invalid(
            location,
            text,
            r#"must be true, or {"$type": "date"}: meshstore keeps dates as strings"#,
        )),
    }
}
