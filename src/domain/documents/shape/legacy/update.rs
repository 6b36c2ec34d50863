//! The updates of steps that name no rules.

use std::collections::{BTreeMap, HashSet};

use meshstore_api::{Error, Result, limits};
use serde_json::value::RawValue;

use super::{filter::Element, unknown};
use crate::{
    documents::{
        filter::members,
        index::key,
        json::{
            path::{self, Path},
            tree::Wrong,
        },
        shape::{Names, Tree, Unfit},
    },
    json,
    query::{
        decimal::Decimal,
        order,
        value::{Segment, Value},
    },
};

/// Most fields that an update changes.
const CHANGES: usize = 256;
const OPERATORS: &str = "$set, $unset, $inc, $push, $pull, $addToSet, $min, $max";

/// A parsed update.
#[derive(Debug, Default)]
pub(super) struct Update(Vec<(Names, What)>);

#[derive(Debug)]
enum What {
    Set(String),
    Unset,
    Add(Decimal),
    /// Appends elements to a list.
    Append {
        elements: Vec<String>,
        /// Whether elements that the list already has are left out.
        once: bool,
    },
    Pull(Element),
    /// Takes the value if it is less than the present one; `Greatest`: if it is greater.
    Least(String),
    Greatest(String),
}

/// Why a change cannot be made.
enum Why {
    Path(Wrong),
    Value(&'static str),
}

impl From<Wrong> for Why {
    fn from(wrong: Wrong) -> Self {
        Self::Path(wrong)
    }
}

const NO_LIST: Why = Why::Value("must be a list in the document, but is not");

impl Update {
    /// Errors: `InvalidArgument` naming the place.
    pub(super) fn parse(text: &str) -> Result<Self> {
        json::check("update", text)?;
        json::check_readable("update", text)?;
        let all = members("update", text)?;
        let mut update = Self::default();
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
                update.add(&format!("update.{name}"), &name, What::Set(raw.get().into()))?;
            }
        }
        if update.0.is_empty() {
            return Err(Error::invalid("update", text, "must change something"));
        }
        update.check_apart().map(|()| update)
    }

    fn operator(&mut self, operator: &str, raw: &RawValue, place: &str) -> Result<()> {
        if operator == "$unset" && raw.get().starts_with('[') {
            let names: Vec<String> = serde_json::from_str(raw.get())
                .map_err(|_| Error::invalid(place, raw.get(), "must be a list of names, or an object"))?;
            return names.iter().try_for_each(|name| self.add(place, name, What::Unset));
        }
        for (name, raw) in members(place, raw.get())? {
            let place = format!("{place}.{name}");
            let text = raw.get();
            let what = match operator {
                "$set" => What::Set(text.into()),
                "$unset" => What::Unset,
                "$inc" => match Value::read(text) {
                    Some(Value::Number(number)) => What::Add(number),
                    _ => return Err(Error::invalid(place, text, "must be a number")),
                },
                "$push" => What::Append { elements: each(text, &place)?, once: false },
                "$addToSet" => What::Append { elements: each(text, &place)?, once: true },
                "$pull" => What::Pull(Element::parse(text, &place)?),
                "$min" => What::Least(text.into()),
                "$max" => What::Greatest(text.into()),
                operator => return Err(unknown("update", operator, OPERATORS)),
            };
            self.add(&place, &name, what)?;
        }
        Ok(())
    }

    fn add(&mut self, place: &str, name: &str, what: What) -> Result<()> {
        if self.0.len() >= CHANGES {
            return Err(Error::invalid(place, "", format!("an update changes at most {CHANGES} fields")));
        }
        match path::parse(place, name)? {
            Path::Of(path) => self.0.push((path, what)),
            Path::Id | Path::Known(_) => {
                return Err(Error::invalid(place, name, "is not a field that can be changed"));
            }
        }
        Ok(())
    }

    /// Checks that no two changes concern the same field, or a field and a part of it.
    fn check_apart(&self) -> Result<()> {
        let mut paths: Vec<&Names> = self.fields().collect();
        paths.sort_by_key(|path| path.iter().map(Segment::name).collect::<Vec<_>>());
        match paths.windows(2).find(|pair| matches!(pair, [one, other] if other.starts_with(one))) {
            Some([one, other]) => {
                let one = path::joined(one);
                let rule = format!("must not be changed together with {one}, which is the same or part of it");
                Err(Error::invalid("update", path::joined(other), rule))
            }
            _ => Ok(()),
        }
    }

    /// The fields that it changes.
    pub(super) fn fields(&self) -> impl Iterator<Item = &Names> {
        self.0.iter().map(|(path, _)| path)
    }

    pub(super) fn apply(&self, tree: &mut Tree) -> Result<(), Unfit> {
        for (path, what) in &self.0 {
            what.apply(tree, path).map_err(|why| match why {
                Why::Path(why) => (path::joined(path), format!("cannot be reached: {why}")),
                Why::Value(rule) => (path::joined(path), rule.into()),
            })?;
        }
        Ok(())
    }
}

impl What {
    fn apply(&self, tree: &mut Tree, path: &[Segment]) -> Result<(), Why> {
        match self {
            Self::Set(text) => *tree.make(path)? = Tree::text(text.clone()),
            Self::Unset => tree.remove(path)?,
            Self::Add(number) => {
                let sum = match tree.get_mut(path)? {
                    None => number.to_json(),
                    Some(there) => sum(&there.to_text(), number)?,
                };
                *tree.make(path)? = Tree::text(sum);
            }
            Self::Append { elements, once } => {
                if tree.get_mut(path)?.is_none() {
                    *tree.make(path)? = Tree::text("[]");
                }
                let list = tree.make(path)?.list_mut()?.ok_or(NO_LIST)?;
                let same = |text: &str| Value::read(text).as_ref().map(key::canonical);
                let mut there: HashSet<_> =
                    if *once { list.iter().map(|element| same(&element.to_text())).collect() } else { HashSet::new() };
                for element in elements {
                    if !*once || there.insert(same(element)) {
                        list.push(Tree::text(element.clone()));
                    }
                }
            }
            Self::Pull(unwanted) => {
                if let Some(there) = tree.get_mut(path)? {
                    there.list_mut()?.ok_or(NO_LIST)?.retain(|element| {
                        let text = element.to_text();
                        !Value::read(&text).is_some_and(|element| unwanted.holds(&element))
                    });
                }
            }
            Self::Least(text) => replace_if(tree, path, text, |there, new| new < there)?,
            Self::Greatest(text) => replace_if(tree, path, text, |there, new| new > there)?,
        }
        Ok(())
    }
}

fn sum(before: &str, number: &Decimal) -> Result<String, Why> {
    let Some(Value::Number(there)) = Value::read(before) else {
        return Err(Why::Value("must be a number in the document, but is not"));
    };
    let sum = there.plus(number).ok_or(Why::Value("would become a number of more than 1,000 digits"))?.to_json();
    // A number that was too great before may stay so.
    if is_too_great(&sum) && !is_too_great(before) {
        return Err(Why::Value("would become a number that is too large for most programs"));
    }
    Ok(sum)
}

/// Whether a number exceeds the range of `f64`.
fn is_too_great(number: &str) -> bool {
    number.trim().parse().is_ok_and(f64::is_infinite)
}

fn replace_if(tree: &mut Tree, path: &[Segment], text: &str, wanted: impl Fn(&[u8], &[u8]) -> bool) -> Result<(), Why> {
    let place = |text: &str| order::component(Value::read(text).as_ref(), false, None).0;
    let replace = match tree.get_mut(path)? {
        None => true,
        Some(there) => wanted(&place(&there.to_text()), &place(text)),
    };
    if replace {
        *tree.make(path)? = Tree::text(text);
    }
    Ok(())
}

/// The elements to append: a single value, or those of `$each`.
fn each(text: &str, place: &str) -> Result<Vec<String>> {
    if !text.starts_with('{') {
        return Ok(vec![text.into()]);
    }
    let mut operators: BTreeMap<String, &RawValue> = members(place, text)?;
    let Some(elements) = operators.remove("$each") else {
        return match operators.keys().find(|name| name.starts_with('$')) {
            Some(operator) => Err(unknown(place, operator, "$each")),
            None => Ok(vec![text.into()]),
        };
    };
    if let Some(operator) = operators.keys().next() {
        return Err(unknown(place, operator, "$each"));
    }
    let place = format!("{place}.$each");
    let elements: Vec<&RawValue> =
        serde_json::from_str(elements.get()).map_err(|_| Error::invalid(&place, elements.get(), "must be a list"))?;
    if elements.len() > limits::FILTER_LIST {
        let rule = format!("must have at most {} elements", limits::FILTER_LIST);
        return Err(Error::invalid(place, format!("{} elements", elements.len()), rule));
    }
    Ok(elements.into_iter().map(|element| element.get().to_owned()).collect())
}
