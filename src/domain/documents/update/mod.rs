//! Updates: how a document is changed.
//!
//! ```json
//! { "processed": true, "stats.seen": 3 }                                  new values, without an operator
//! { "$set": {"processed": true}, "$inc": {"stats.seen": 1}, "$push": {"log": "x"} }
//! ```
//!
//! Both forms are changes to fields that must not overlap. They are made in the order of the fields, as in MongoDB, which
//! also decides the order of new members. [`operators`] has the operators. Sums and products are exact, and keep their
//! type ([`number`]). In a path, `$` is the element that matched the filter, and `$[]` is every element. If a change cannot be
//! made to a document (adding a number to a text, for instance) the whole call is refused, and the error names the document's id.

mod list;
mod number;
mod operators;
mod parse;
#[cfg(test)]
mod tests;

use meshstore_api::{Error, Result};

use self::{
    number::Spelling,
    operators::{Unfit, What},
};
use super::{
    filter::Matcher,
    json::{
        path::{self, Document},
        tree::Tree,
    },
};
use crate::query::value::{self, Segment};

/// Stands in a path for the element that matched the filter.
const FOUND: &str = "$";
/// Stands in a path for every element.
const EACH: &str = "$[]";

/// A parsed update.
#[derive(Clone, Debug)]
pub(super) struct Update {
    changes: Vec<Change>,
    /// The fields that it may change, without the `$` and `$[]` in their paths.
    fields: Vec<Vec<Segment>>,
    spelling: Spelling,
}

#[derive(Clone, Debug)]
struct Change {
    /// The path as it was written, with `$` and `$[]`.
    path: Vec<Segment>,
    what: What,
    /// Whether the change is only made to a document that is inserted.
    inserts: bool,
}

/// Whether a part of a path stands for elements whose numbers depend on the document.
fn is_element(segment: &Segment) -> bool {
    [FOUND, EACH].contains(&segment.name())
}

impl Update {
    /// The fields that it may change.
    pub(super) fn fields(&self) -> impl Iterator<Item = &Vec<Segment>> {
        self.fields.iter()
    }

    /// Whether its result does not depend on the time.
    pub(super) fn is_timeless(&self) -> bool {
        !self.changes.iter().any(|change| matches!(change.what, What::Now))
    }

    /// Parses the update of a call. The time for `$currentDate` is taken from `new_id`, which was generated when the call was
    /// made, so that repeated attempts use the same time. Errors: as of [`Update::parse`].
    pub(super) fn asked(text: &str, new_id: &str) -> Result<Self> {
        let update = Self::parse(text)?;
        Ok(match ulid::Ulid::from_string(new_id) {
            Ok(id) => update.at(id.timestamp_ms()),
            Err(_) => update,
        })
    }

    /// The same update as a step of a migration. Stored documents go through such steps whenever they are read, and their
    /// indexes were made of the result, so steps must go on writing numbers as they always have.
    pub(super) fn into_step(self) -> Self {
        Self { spelling: Spelling::Shortest, ..self }
    }

    /// The same update, with this time for `$currentDate`, in milliseconds since 1970.
    fn at(mut self, ms: u64) -> Self {
        let now = i64::try_from(ms).ok().and_then(super::json::datetime::of_ms);
        for change in &mut self.changes {
            if matches!(change.what, What::Now)
                && let Some(now) = &now
            {
                change.what = What::Set(format!("\"{now}\""));
            }
        }
        self
    }

    /// The text of an existing document after the update. `matcher` is the filter that it matched. Errors: `InvalidArgument`,
    /// which names the document's id.
    pub(super) fn apply(&self, document: &Document<'_>, matcher: &Matcher) -> Result<String> {
        self.make(document, Some(matcher))
    }

    /// The text of a new document, of which `document` is the beginning. Errors: `InvalidArgument`.
    pub(super) fn insert(&self, document: &Document<'_>) -> Result<String> {
        self.make(document, None)
    }

    fn make(&self, document: &Document<'_>, matcher: Option<&Matcher>) -> Result<String> {
        let mut tree = Tree::text(document.text);
        for Change { path, what, inserts } in &self.changes {
            if *inserts && matcher.is_some() {
                continue;
            }
            let wrong = |rule: String| {
                let id = document.id;
                Error::invalid(format!("update.{}", path::joined(path)), "", format!("{rule} (in document {id})"))
            };
            let changed = places(&mut tree, path, &|list| matcher?.element(document, list)).and_then(|places| {
                places.iter().try_for_each(|place| {
                    what.apply(&mut tree, place, document.known.moments.contains(place), self.spelling)
                })
            });
            changed.map_err(|why| match why {
                Unfit::Path(why) => wrong(format!("cannot be reached: {why}")),
                Unfit::Value(rule) => wrong(rule.into()),
            })?;
        }
        Ok(tree.to_text())
    }
}

/// The places to which a path leads in a document, with the numbers of elements in it. `found` answers which element of a
/// list matched the filter.
fn places(
    tree: &mut Tree,
    path: &[Segment],
    found: &dyn Fn(&[Segment]) -> Option<usize>,
) -> Result<Vec<Vec<Segment>>, Unfit> {
    let mut places = vec![Vec::with_capacity(path.len())];
    for segment in path {
        if !is_element(segment) {
            places.iter_mut().for_each(|place| place.push(segment.clone()));
            continue;
        }
        let mut inner = Vec::new();
        for place in places {
            let numbers = match segment.name() {
                EACH => {
                    let list = match tree.reach(&place)? {
                        Some(there) => there.list_mut()?,
                        None => None,
                    };
                    0..list.ok_or(Unfit::Value("must lead to the elements of a list, but there is no list"))?.len()
                }
                // If there is no list here, the number becomes the name of a member.
                _ => {
                    let rule = "needs a filter that tests the elements of this list, to select the one to change";
                    let at = found(&place).ok_or(Unfit::Value(rule))?;
                    at..at + 1
                }
            };
            for number in numbers {
                let element = value::path(&number.to_string()).unwrap_or_default();
                inner.push(place.iter().cloned().chain(element).collect());
            }
        }
        places = inner;
    }
    Ok(places)
}
