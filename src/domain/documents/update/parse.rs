//! Parses updates: their operators, and the operands that these take.

use meshstore_api::{Error, Result};
use serde_json::value::RawValue;

use super::{
    Change, Update, is_element,
    list::Append,
    number::{Number, Spelling},
    operators::What,
};
use crate::{
    documents::{
        filter::{Element, members},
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

/// Most fields that an update changes.
pub(super) const CHANGES: usize = 256;

const OPERATORS: &str = "$set, $setOnInsert, $unset, $rename, $inc, $mul, $min, $max, $currentDate, $push, $addToSet, $pull, $pullAll, $pop";

impl Update {
    /// Parses an update from JSON. Errors: `InvalidArgument` naming the place.
    pub(in crate::documents) fn parse(text: &str) -> Result<Self> {
        json::check("update", text)?;
        json::check_readable("update", text)?;
        let plain = extended::plain("update", text)?;
        let all = members("update", &plain)?;
        let mut update = Self { changes: Vec::new(), fields: Vec::new(), spelling: Spelling::Kept };
        if all.keys().any(|name| name.starts_with('$')) {
            for (operator, raw) in all {
                let place = format!("update.{operator}");
                if !operator.starts_with('$') {
                    return Err(Error::invalid(
                        place,
                        "",
                        "must not be used together with operators: put it into $set",
                    ));
                }
                update.operator(&operator, raw, &place)?;
            }
        } else {
            for (name, raw) in all {
                update.add(&format!("update.{name}"), &name, What::Set(raw.get().into()), false)?;
            }
        }
        if update.changes.is_empty() {
            return Err(Error::invalid("update", text, "must change something"));
        }
        update.check_apart()?;
        let by_number = |segment: &Segment| (segment.element(), segment.name().to_owned());
        update.changes.sort_by_cached_key(|change| change.path.iter().map(by_number).collect::<Vec<_>>());
        Ok(update)
    }

    fn operator(&mut self, operator: &str, raw: &RawValue, place: &str) -> Result<()> {
        if operator == "$unset" && raw.get().starts_with('[') {
            let names: Vec<String> = serde_json::from_str(raw.get())
                .map_err(|_| Error::invalid(place, raw.get(), "must be a list of names, or an object"))?;
            return names.iter().try_for_each(|name| self.add(place, name, What::Unset, false));
        }
        for (name, raw) in members(place, raw.get())? {
            let place = format!("{place}.{name}");
            let what = what(operator, raw.get(), &place)?;
            if let What::Rename(to) = &what {
                self.fields.push(to.clone());
            }
            self.add(&place, &name, what, operator == "$setOnInsert")?;
        }
        Ok(())
    }

    fn add(&mut self, place: &str, name: &str, what: What, inserts: bool) -> Result<()> {
        if self.changes.len() >= CHANGES {
            return Err(Error::invalid(place, "", format!("an update changes at most {CHANGES} fields")));
        }
        let path = changed(place, name)?;
        if matches!(what, What::Rename(_)) && path.iter().any(is_element) {
            return Err(Error::invalid(place, name, "must not be an element of a list"));
        }
        self.fields.push(path.iter().filter(|segment| !is_element(segment)).cloned().collect());
        self.changes.push(Change { path, what, inserts });
        Ok(())
    }

    /// Checks that no two changes concern the same field, or a field and a part of it.
    fn check_apart(&self) -> Result<()> {
        let renamed = self.changes.iter().filter_map(|change| match &change.what {
            What::Rename(to) => Some(to.as_slice()),
            _ => None,
        });
        let mut paths: Vec<&[Segment]> =
            self.changes.iter().map(|change| change.path.as_slice()).chain(renamed).collect();
        paths.sort_by_key(|path| path.iter().map(Segment::name).collect::<Vec<_>>());
        match paths.windows(2).find(|pair| matches!(pair, [one, other] if other.starts_with(one))) {
            Some([one, other]) => {
                let rule =
                    format!("must not be changed together with {}, which is the same or part of it", path::joined(one));
                Err(Error::invalid("update", path::joined(other), rule))
            }
            _ => Ok(()),
        }
    }
}

/// Parses the path of a field to be changed, which may contain `$` and `$[]`. Errors: `InvalidArgument`.
fn changed(place: &str, name: &str) -> Result<Vec<Segment>> {
    // The path must be valid with a number in the place of each of them.
    let numbered = |segment: &Segment| if is_element(segment) { "0".to_owned() } else { segment.to_string() };
    let path = value::path(name).ok().filter(|path| path.iter().skip(1).any(is_element));
    let Some(path) = path else {
        if name.split('.').any(|name| name.starts_with("$[")) {
            let rule = "must be $[] for each element, or $ for the one that the filter has found; filters for \
                        elements are not supported";
            return Err(Error::invalid(place, name, rule));
        }
        return match path::parse(place, name)? {
            Path::Of(path) => Ok(path),
            Path::Id | Path::Known(_) => Err(Error::invalid(place, name, "is not a field that can be changed")),
        };
    };
    path::parse(place, &path.iter().map(numbered).collect::<Vec<_>>().join("."))?;
    Ok(path)
}

/// The change that an operator makes with an operand.
fn what(operator: &str, text: &str, place: &str) -> Result<What> {
    let number = || Number::parse(text).ok_or_else(|| Error::invalid(place, text, "must be a number"));
    Ok(match operator {
        "$set" | "$setOnInsert" => What::Set(text.into()),
        "$unset" => What::Unset,
        "$rename" => {
            let name: String = serde_json::from_str(text)
                .map_err(|_| Error::invalid(place, text, "must be the new name, as a string"))?;
            match path::parse(place, &name)? {
                Path::Of(path) => What::Rename(path),
                Path::Id | Path::Known(_) => {
                    return Err(Error::invalid(place, name, "is not a valid name of a field"));
                }
            }
        }
        "$inc" => What::Add(number()?),
        "$mul" => What::Multiply(number()?),
        "$min" => What::Least(text.into()),
        "$max" => What::Greatest(text.into()),
        "$currentDate" => now(text, place)?,
        "$push" => What::Append(Append::parse(text, place)?),
        "$addToSet" => What::Append(Append::parse_set(text, place)?),
        "$pull" => What::Pull(vec![Element::parse(text, place)?]),
        "$pullAll" => {
            let elements: Vec<&RawValue> =
                serde_json::from_str(text).map_err(|_| Error::invalid(place, text, "must be a list"))?;
            What::Pull(elements.iter().map(|element| Element::just(element.get(), place)).collect::<Result<_>>()?)
        }
        "$pop" => match number()?.value {
            number if number == Decimal::from(1) => What::Pop { first: false },
            number if number == Decimal::from(-1) => What::Pop { first: true },
            _ => return Err(Error::invalid(place, text, "must be 1 for the last element, or -1 for the first")),
        },
        unknown => {
            let rule = match unknown {
                "$bit" => {
                    format!("is an operator of MongoDB that meshstore does not support; the operators are: {OPERATORS}")
                }
                _ => format!("is not an operator of updates; the operators are: {OPERATORS}"),
            };
            return Err(Error::invalid("update", unknown, rule));
        }
    })
}

fn now(text: &str, place: &str) -> Result<What> {
    let kind = match text {
        "true" | "false" => Some("date".to_owned()),
        text => members(place, text).ok().and_then(|mut of| serde_json::from_str(of.remove("$type")?.get()).ok()),
    };
    match kind.as_deref() {
        Some("date") => Ok(What::Now),
        _ => {
            Err(Error::invalid(place, text, r#"must be true, or {"$type": "date"}: meshstore keeps dates as strings"#))
        }
    }
}
