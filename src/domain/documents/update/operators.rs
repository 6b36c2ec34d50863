//! The operators of updates, and how each changes a field.

use super::{
    list::Append,
    number::{Number, Spelling},
};
use crate::{
    documents::{
        filter::ElementMatcher,
        json::{
            compare, datetime,
            tree::{PathError, Tree},
        },
    },
    query::value::{Segment, Value},
};

/// What an update operator does to a field.
#[derive(Clone, Debug)]
pub(super) enum Action {
    Set(String),
    Unset,
    /// The field's new name.
    Rename(Vec<Segment>),
    Add(Number),
    Multiply(Number),
    Append(Append),
    /// Removes the elements for which one of these holds.
    Pull(Vec<ElementMatcher>),
    /// Removes the first or the last element.
    Pop {
        first: bool,
    },
    /// Sets the value if it is less than the current one.
    Min(String),
    /// Sets the value if it is greater than the current one.
    Max(String),
    /// Sets the time of the request.
    CurrentDate,
}

/// Why a change cannot be made.
pub(super) enum ApplyError {
    Path(PathError),
    Value(&'static str),
}

impl From<PathError> for ApplyError {
    fn from(invalid: PathError) -> Self {
        Self::Path(invalid)
    }
}

const NOT_A_LIST: ApplyError = ApplyError::Value("must be a list in the document, but is not");

impl Action {
    /// Changes the value under a path. `is_datetime`: the field holds datetimes.
    pub(super) fn apply(
        &self,
        tree: &mut Tree,
        path: &[Segment],
        is_datetime: bool,
        spelling: Spelling,
    ) -> Result<(), ApplyError> {
        match self {
            Self::Set(text) => *tree.get_or_create(path)? = Tree::text(text.clone()),
            // A path that cannot be followed has no value to remove.
            Self::Unset => match tree.remove(path) {
                Ok(()) | Err(PathError::NotAnIndex(_) | PathError::NotAContainer) => {}
                Err(other) => return Err(other.into()),
            },
            Self::Rename(to) => rename(tree, path, to)?,
            Self::Add(operand) => calculate(tree, path, operand, Number::plus, spelling)?,
            Self::Multiply(operand) => calculate(tree, path, operand, Number::times, spelling)?,
            Self::Append(append) => {
                if tree.get_mut(path)?.is_none() {
                    *tree.get_or_create(path)? = Tree::text("[]");
                }
                append.apply(tree.get_or_create(path)?.list_mut()?.ok_or(NOT_A_LIST)?);
            }
            Self::Pull(unwanted) => {
                if let Some(existing) = tree.get_mut_strict(path)? {
                    existing.list_mut()?.ok_or(NOT_A_LIST)?.retain(|element| {
                        let text = element.to_text();
                        !Value::read(&text)
                            .is_some_and(|element| unwanted.iter().any(|matcher| matcher.matches(&element, false)))
                    });
                }
            }
            Self::Pop { first } => {
                if let Some(existing) = tree.get_mut_strict(path)? {
                    let list = existing.list_mut()?.ok_or(NOT_A_LIST)?;
                    match first {
                        true => drop(list.drain(..list.len().min(1))),
                        false => drop(list.pop()),
                    }
                }
            }
            Self::Min(text) => replace_if(tree, path, text, |new, existing| order(new, existing, is_datetime).is_lt())?,
            Self::Max(text) => replace_if(tree, path, text, |new, existing| order(new, existing, is_datetime).is_gt())?,
            Self::CurrentDate => return Err(ApplyError::Value("cannot use the time of the call here")),
        }
        Ok(())
    }
}

fn order(one: &str, other: &str, is_datetime: bool) -> std::cmp::Ordering {
    match (Value::read(one), Value::read(other)) {
        (Some(one), Some(other)) if is_datetime => {
            compare::order(&datetime::normalized(one), &datetime::normalized(other))
        }
        _ => compare::order_json(one, other),
    }
}

fn rename(tree: &mut Tree, from: &[Segment], to: &[Segment]) -> Result<(), ApplyError> {
    let Some(value) = tree.get_mut_strict(from)?.map(|existing| existing.to_text()) else { return Ok(()) };
    for path in [from, to] {
        for ancestor in (1..path.len()).filter_map(|end| path.get(..end)) {
            if let Some(existing) = tree.get_mut(ancestor)?
                && existing.list_mut()?.is_some()
            {
                return Err(ApplyError::Value("cannot be moved out of a list or into one"));
            }
        }
    }
    *tree.get_or_create(to)? = Tree::text(value);
    tree.remove(from)?;
    Ok(())
}

/// Replaces the number in a field by the result of a calculation. A missing number counts as zero.
fn calculate(
    tree: &mut Tree,
    path: &[Segment],
    operand: &Number,
    operation: fn(&Number, &Number) -> Option<Number>,
    spelling: Spelling,
) -> Result<(), ApplyError> {
    let text = tree.get_mut(path)?.map(|existing| existing.to_text());
    let before = match &text {
        None => operand.zero(),
        Some(text) => Number::parse(text).ok_or(ApplyError::Value("must be a number in the document, but is not"))?,
    };
    let after = operation(&before, operand).and_then(|after| match spelling {
        Spelling::LikeOperands => after.rounded_like([&before, operand]).to_json(spelling),
        // The results of migration steps must never change.
        Spelling::Shortest => after.to_json(spelling),
    });
    let after = after.ok_or(ApplyError::Value("would become a number of more than 1,000 digits"))?;
    // A number that was already out of range may stay so.
    if overflows_f64(&after) && !text.as_deref().is_some_and(overflows_f64) {
        return Err(ApplyError::Value("would become a number that is too large for most programs"));
    }
    *tree.get_or_create(path)? = Tree::text(after);
    Ok(())
}

/// Whether a number exceeds the range of `f64`.
fn overflows_f64(number: &str) -> bool {
    number.trim().parse().is_ok_and(f64::is_infinite)
}

fn replace_if(
    tree: &mut Tree,
    path: &[Segment],
    text: &str,
    should_replace: impl Fn(&str, &str) -> bool,
) -> Result<(), ApplyError> {
    let replace = match tree.get_mut(path)? {
        None => true,
        Some(existing) => should_replace(text, &existing.to_text()),
    };
    if replace {
        *tree.get_or_create(path)? = Tree::text(text);
    }
    Ok(())
}
