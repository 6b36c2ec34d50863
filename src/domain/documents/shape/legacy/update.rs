//! Legacy updates, for steps that name no rules.

use std::collections::{BTreeMap, HashSet};

use meshstore_api::{Error, Result, limits};
use serde_json::value::RawValue;

use super::{filter::ElementMatcher, unsupported_operator};
use crate::{
    documents::{
        filter::members,
        index::key,
        json::{
            path::{self, Path},
            tree::PathError,
        },
        shape::{FieldPath, StepError, Tree},
    },
    json,
    query::{
        decimal::Decimal,
        order,
        value::{Segment, Value},
    },
};

/// Maximum number of fields that an update changes.
const MAX_CHANGES: usize = 256;
const OPERATORS: &str = "$set, $unset, $inc, $push, $pull, $addToSet, $min, $max";

/// A parsed update.
#[derive(Debug, Default)]
pub(super) struct Update(Vec<(FieldPath, Action)>);

/// What an update operator does to a field.
#[derive(Debug)]
enum Action {
    Set(String),
    Unset,
    Add(Decimal),
    /// Appends elements to a list.
    Append {
        elements: Vec<String>,
        /// Whether elements that the list already has are left out.
        skip_duplicates: bool,
    },
    Pull(ElementMatcher),
    /// Sets the value if it is less than the current one.
    Min(String),
    /// Sets the value if it is greater than the current one.
    Max(String),
}

/// Why a change cannot be made.
enum ApplyError {
    Path(PathError),
    Value(&'static str),
}

impl From<PathError> for ApplyError {
    fn from(invalid: PathError) -> Self {
        Self::Path(invalid)
    }
}

const NOT_A_LIST: ApplyError = ApplyError::Value("must be a list in the document, but is not");

impl Update {
    /// Parses an update by the legacy rules. Errors: `InvalidArgument` naming the location.
    pub(super) fn parse(text: &str) -> Result<Self> {
        json::check("update", text)?;
        json::check_readable("update", text)?;
        let all = members("update", text)?;
        let mut update = Self::default();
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
                update.add(&format!("update.{name}"), &name, Action::Set(raw.get().into()))?;
            }
        }
        if update.0.is_empty() {
            return Err(Error::invalid("update", text, "must change something"));
        }
        update.check_no_overlap().map(|()| update)
    }

    fn operator(&mut self, operator: &str, raw: &RawValue, location: &str) -> Result<()> {
        if operator == "$unset" && raw.get().starts_with('[') {
            let names: Vec<String> = serde_json::from_str(raw.get())
                .map_err(|_| Error::invalid(location, raw.get(), "must be a list of names, or an object"))?;
            return names.iter().try_for_each(|name| self.add(location, name, Action::Unset));
        }
        for (name, raw) in members(location, raw.get())? {
            let location = format!("{location}.{name}");
            let text = raw.get();
            let action = match operator {
                "$set" => Action::Set(text.into()),
                "$unset" => Action::Unset,
                "$inc" => match Value::read(text) {
                    Some(Value::Number(number)) => Action::Add(number),
                    _ => return Err(Error::invalid(location, text, "must be a number")),
                },
                "$push" => Action::Append { elements: parse_each(text, &location)?, skip_duplicates: false },
                "$addToSet" => Action::Append { elements: parse_each(text, &location)?, skip_duplicates: true },
                "$pull" => Action::Pull(ElementMatcher::parse(text, &location)?),
                "$min" => Action::Min(text.into()),
                "$max" => Action::Max(text.into()),
                operator => return Err(unsupported_operator("update", operator, OPERATORS)),
            };
            self.add(&location, &name, action)?;
        }
        Ok(())
    }

    fn add(&mut self, location: &str, name: &str, action: Action) -> Result<()> {
        if self.0.len() >= MAX_CHANGES {
            return Err(Error::invalid(location, "", format!("an update changes at most {MAX_CHANGES} fields")));
        }
        match path::parse(location, name)? {
            Path::Member(path) => self.0.push((path, action)),
            Path::Id | Path::Builtin(_) => {
                return Err(Error::invalid(location, name, "is not a field that can be changed"));
            }
        }
        Ok(())
    }

    /// Checks that no two changes concern the same field, or a field and a part of it.
    fn check_no_overlap(&self) -> Result<()> {
        let mut paths: Vec<&FieldPath> = self.fields().collect();
        paths.sort_by_key(|path| path.iter().map(Segment::name).collect::<Vec<_>>());
        match paths.windows(2).find(|pair| matches!(pair, [one, other] if other.starts_with(one))) {
            Some([one, other]) => {
                let one = path::to_dotted(one);
                let rule = format!("must not be changed together with {one}, which is the same or part of it");
                Err(Error::invalid("update", path::to_dotted(other), rule))
            }
            _ => Ok(()),
        }
    }

    /// The fields that it changes.
    pub(super) fn fields(&self) -> impl Iterator<Item = &FieldPath> {
        self.0.iter().map(|(path, _)| path)
    }

    pub(super) fn apply(&self, tree: &mut Tree) -> Result<(), StepError> {
        for (path, action) in &self.0 {
            action.apply(tree, path).map_err(|reason| match reason {
                ApplyError::Path(reason) => (path::to_dotted(path), format!("cannot be reached: {reason}")),
                ApplyError::Value(rule) => (path::to_dotted(path), rule.into()),
            })?;
        }
        Ok(())
    }
}

impl Action {
    fn apply(&self, tree: &mut Tree, path: &[Segment]) -> Result<(), ApplyError> {
        match self {
            Self::Set(text) => *tree.get_or_create(path)? = Tree::text(text.clone()),
            Self::Unset => tree.remove(path)?,
            Self::Add(number) => {
                let sum = match tree.get_mut(path)? {
                    None => number.to_json(),
                    Some(existing) => sum(&existing.to_text(), number)?,
                };
                *tree.get_or_create(path)? = Tree::text(sum);
            }
            Self::Append { elements, skip_duplicates } => {
                if tree.get_mut(path)?.is_none() {
                    *tree.get_or_create(path)? = Tree::text("[]");
                }
                let list = tree.get_or_create(path)?.list_mut()?.ok_or(NOT_A_LIST)?;
                let identity = |text: &str| Value::read(text).as_ref().map(key::canonical);
                let mut existing: HashSet<_> = if *skip_duplicates {
                    list.iter().map(|element| identity(&element.to_text())).collect()
                } else {
                    HashSet::new()
                };
                for element in elements {
                    if !*skip_duplicates || existing.insert(identity(element)) {
                        list.push(Tree::text(element.clone()));
                    }
                }
            }
            Self::Pull(matcher) => {
                if let Some(existing) = tree.get_mut(path)? {
                    existing.list_mut()?.ok_or(NOT_A_LIST)?.retain(|element| {
                        let text = element.to_text();
                        !Value::read(&text).is_some_and(|element| matcher.matches(&element))
                    });
                }
            }
            Self::Min(text) => replace_if(tree, path, text, |existing, new| new < existing)?,
            Self::Max(text) => replace_if(tree, path, text, |existing, new| new > existing)?,
        }
        Ok(())
    }
}

fn sum(before: &str, number: &Decimal) -> Result<String, ApplyError> {
    let Some(Value::Number(existing)) = Value::read(before) else {
        return Err(ApplyError::Value("must be a number in the document, but is not"));
    };
    let sum =
        existing.plus(number).ok_or(ApplyError::Value("would become a number of more than 1,000 digits"))?.to_json();
    // A number that was already out of range may stay so.
    if overflows_f64(&sum) && !overflows_f64(before) {
        return Err(ApplyError::Value("would become a number that is too large for most programs"));
    }
    Ok(sum)
}

/// Whether a number exceeds the range of `f64`.
fn overflows_f64(number: &str) -> bool {
    number.trim().parse().is_ok_and(f64::is_infinite)
}

fn replace_if(
    tree: &mut Tree,
    path: &[Segment],
    text: &str,
    should_replace: impl Fn(&[u8], &[u8]) -> bool,
) -> Result<(), ApplyError> {
    let sort_key = |text: &str| order::component(Value::read(text).as_ref(), false, None).0;
    let replace = match tree.get_mut(path)? {
        None => true,
        Some(existing) => should_replace(&sort_key(&existing.to_text()), &sort_key(text)),
    };
    if replace {
        *tree.get_or_create(path)? = Tree::text(text);
    }
    Ok(())
}

/// The elements to append: a single value, or those of `$each`.
fn parse_each(text: &str, location: &str) -> Result<Vec<String>> {
    if !text.starts_with('{') {
        return Ok(vec![text.into()]);
    }
    let mut operators: BTreeMap<String, &RawValue> = members(location, text)?;
    let Some(elements) = operators.remove("$each") else {
        return match operators.keys().find(|name| name.starts_with('$')) {
            Some(operator) => Err(unsupported_operator(location, operator, "$each")),
            None => Ok(vec![text.into()]),
        };
    };
    if let Some(operator) = operators.keys().next() {
        return Err(unsupported_operator(location, operator, "$each"));
    }
    let location = format!("{location}.$each");
    let elements: Vec<&RawValue> = serde_json::from_str(elements.get())
        .map_err(|_| Error::invalid(&location, elements.get(), "must be a list"))?;
    if elements.len() > limits::FILTER_LIST {
        let rule = format!("must have at most {} elements", limits::FILTER_LIST);
        return Err(Error::invalid(location, format!("{} elements", elements.len()), rule));
    }
    Ok(elements.into_iter().map(|element| element.get().to_owned()).collect())
}
