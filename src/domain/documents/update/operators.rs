//! The operators of updates, and how each changes a field.

use super::{
    list::Append,
    number::{Number, Spelling},
};
use crate::{
    documents::{
        filter::Element,
        json::{
            compare, datetime,
            tree::{Tree, Wrong},
        },
    },
    query::value::{Segment, Value},
};

#[derive(Clone, Debug)]
pub(super) enum What {
    Set(String),
    Unset,
    /// The field's new name.
    Rename(Vec<Segment>),
    Add(Number),
    Multiply(Number),
    Append(Append),
    /// Removes the elements for which one of these holds.
    Pull(Vec<Element>),
    /// Removes the first or the last element.
    Pop {
        first: bool,
    },
    /// Takes the value if it is less than the present one; `Greatest`: if it is greater.
    Least(String),
    Greatest(String),
    /// The time at which the call was made.
    Now,
}

/// Why a change cannot be made.
pub(super) enum Unfit {
    Path(Wrong),
    Value(&'static str),
}

impl From<Wrong> for Unfit {
    fn from(wrong: Wrong) -> Self {
        Self::Path(wrong)
    }
}

const NO_LIST: Unfit = Unfit::Value("must be a list in the document, but is not");

impl What {
    /// Changes the value under a path. `is_moment`: the field holds moments.
    pub(super) fn apply(
        &self,
        tree: &mut Tree,
        path: &[Segment],
        is_moment: bool,
        spelling: Spelling,
    ) -> Result<(), Unfit> {
        match self {
            Self::Set(text) => *tree.make(path)? = Tree::text(text.clone()),
            // A path that cannot be followed has no value to remove.
            Self::Unset => match tree.remove(path) {
                Ok(()) | Err(Wrong::NoElement(_) | Wrong::InTheWay) => {}
                Err(other) => return Err(other.into()),
            },
            Self::Rename(to) => rename(tree, path, to)?,
            Self::Add(operand) => calculate(tree, path, operand, Number::plus, spelling)?,
            Self::Multiply(operand) => calculate(tree, path, operand, Number::times, spelling)?,
            Self::Append(append) => {
                if tree.get_mut(path)?.is_none() {
                    *tree.make(path)? = Tree::text("[]");
                }
                append.apply(tree.make(path)?.list_mut()?.ok_or(NO_LIST)?);
            }
            Self::Pull(unwanted) => {
                if let Some(there) = tree.reach(path)? {
                    there.list_mut()?.ok_or(NO_LIST)?.retain(|element| {
                        let text = element.to_text();
                        !Value::read(&text).is_some_and(|element| unwanted.iter().any(|one| one.holds(&element, false)))
                    });
                }
            }
            Self::Pop { first } => {
                if let Some(there) = tree.reach(path)? {
                    let list = there.list_mut()?.ok_or(NO_LIST)?;
                    match first {
                        true => drop(list.drain(..list.len().min(1))),
                        false => drop(list.pop()),
                    }
                }
            }
            Self::Least(text) => replace_if(tree, path, text, |new, there| order(new, there, is_moment).is_lt())?,
            Self::Greatest(text) => replace_if(tree, path, text, |new, there| order(new, there, is_moment).is_gt())?,
            Self::Now => return Err(Unfit::Value("cannot use the time of the call here")),
        }
        Ok(())
    }
}

fn order(one: &str, other: &str, is_moment: bool) -> std::cmp::Ordering {
    match (Value::read(one), Value::read(other)) {
        (Some(one), Some(other)) if is_moment => {
            compare::order(&datetime::normalized(one), &datetime::normalized(other))
        }
        _ => compare::texts(one, other),
    }
}

fn rename(tree: &mut Tree, from: &[Segment], to: &[Segment]) -> Result<(), Unfit> {
    let Some(value) = tree.reach(from)?.map(|there| there.to_text()) else { return Ok(()) };
    for path in [from, to] {
        for way in (1..path.len()).filter_map(|end| path.get(..end)) {
            if let Some(there) = tree.get_mut(way)?
                && there.list_mut()?.is_some()
            {
                return Err(Unfit::Value("cannot be moved out of a list or into one"));
            }
        }
    }
    *tree.make(to)? = Tree::text(value);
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
) -> Result<(), Unfit> {
    let text = tree.get_mut(path)?.map(|there| there.to_text());
    let before = match &text {
        None => operand.zero(),
        Some(text) => Number::parse(text).ok_or(Unfit::Value("must be a number in the document, but is not"))?,
    };
    let after = operation(&before, operand).and_then(|after| after.to_json(spelling));
    let after = after.ok_or(Unfit::Value("would become a number of more than 1,000 digits"))?;
    // A number that was too great before may stay so.
    if is_too_great(&after) && !text.as_deref().is_some_and(is_too_great) {
        return Err(Unfit::Value("would become a number that is too large for most programs"));
    }
    *tree.make(path)? = Tree::text(after);
    Ok(())
}

/// Whether a number exceeds the range of `f64`.
fn is_too_great(number: &str) -> bool {
    number.trim().parse().is_ok_and(f64::is_infinite)
}

fn replace_if(tree: &mut Tree, path: &[Segment], text: &str, wanted: impl Fn(&str, &str) -> bool) -> Result<(), Unfit> {
    let replace = match tree.get_mut(path)? {
        None => true,
        Some(there) => wanted(text, &there.to_text()),
    };
    if replace {
        *tree.make(path)? = Tree::text(text);
    }
    Ok(())
}
