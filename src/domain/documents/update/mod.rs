//! Updates: how a document is changed.
//!
//! ```json
//! { "processed": true, "stats.seen": 3 }                                  new values, without an operator
//! { "$set": {"processed": true}, "$inc": {"stats.seen": 1}, "$push": {"log": "x"} }
//! ```
//!
//! Both forms describe changes to fields, which must not overlap. As in MongoDB, changes are applied in field order,
//! which also decides the order of new members. The operators are in [`operators`]. Sums and products keep their
//! numeric type ([`number`]). In a path, `$` is the element that matched the filter, and `$[]` is every element. If a
//! change cannot be applied to a document (adding a number to a string, for instance), the whole request is refused,
//! and the error names the document's id.

mod list;
mod operators;
mod parse;
#[cfg(test)]
mod tests;

use meshstore_api::{
    Error, Result,
    model::schema::{FieldType, TypedField},
};

use self::operators::{Action, ApplyError};
use super::{
    filter::Matcher,
    json::{
        path::{self, Document},
        tree::Tree,
    },
};
use crate::query::{
    number::{self, Spelling},
    value::{self, Segment},
};

/// Stands in a path for the element that matched the filter.
const MATCHED_ELEMENT: &str = "$";
/// Stands in a path for every element.
const ALL_ELEMENTS: &str = "$[]";

/// A parsed update.
#[derive(Clone, Debug)]
pub(super) struct Update {
    changes: Vec<Change>,
    /// The fields that it may change, without the `$` and `$[]` in their paths.
    fields: Vec<Vec<Segment>>,
    spelling: Spelling,
}

/// One operator applied to one path.
#[derive(Clone, Debug)]
struct Change {
    /// The path as it was written, with `$` and `$[]`.
    path: Vec<Segment>,
    action: Action,
    /// Whether the change is only made to a document that is inserted.
    on_insert_only: bool,
}

/// Whether a path segment is a positional operator, `$` or `$[]`.
fn is_positional(segment: &Segment) -> bool {
    [MATCHED_ELEMENT, ALL_ELEMENTS].contains(&segment.name())
}

impl Update {
    /// The fields that it may change.
    pub(super) fn fields(&self) -> impl Iterator<Item = &Vec<Segment>> {
        self.fields.iter()
    }

    /// Whether its result does not depend on the time.
    pub(super) fn is_deterministic(&self) -> bool {
        !self.changes.iter().any(|change| matches!(change.action, Action::CurrentDate))
    }

    /// Parses the update of a request. The time for `$currentDate` is taken from `new_id`, a ULID that was generated
    /// for the request, so that retries use the same time. The update may be empty. Errors: see [`Update::parse`].
    pub(super) fn parse_request(text: &str, new_id: &str) -> Result<Self> {
        let update = Self::parse_maybe_empty(text)?;
        update.changes.iter().try_for_each(|change| path::check_dots("update", &change.path))?;
        Ok(match ulid::Ulid::from_string(new_id) {
            Ok(id) => update.with_time(id.timestamp_ms()),
            Err(_) => update,
        })
    }

    /// Converts it to a migration step, which writes numbers in their shortest form. That form must never change: steps are
    /// applied whenever a stored document is read, and its index entries were made from the result.
    pub(super) fn into_step(self) -> Self {
        Self { spelling: Spelling::Shortest, ..self }
    }

    /// Keeps the arithmetic exact in the fields that a schema declares as decimals.
    pub(super) fn with_decimal_fields(mut self, fields: &[TypedField]) -> Self {
        for Change { path, action, .. } in &mut self.changes {
            let names = || path.iter().filter(|segment| !is_positional(segment) && segment.element().is_none());
            let is_declared = |field: &TypedField| {
                field.kind == FieldType::Decimal && names().map(Segment::name).eq(field.path.iter().map(String::as_str))
            };
            if let Action::Add(operand) | Action::Multiply(operand) = action
                && fields.iter().any(is_declared)
            {
                *operand = operand.exact();
            }
        }
        self
    }

    /// Resolves `$currentDate` to this time, in milliseconds since 1970.
    fn with_time(mut self, ms: u64) -> Self {
        let now = i64::try_from(ms).ok().and_then(super::json::datetime::from_unix_ms);
        for change in &mut self.changes {
            if matches!(change.action, Action::CurrentDate)
                && let Some(now) = &now
            {
                change.action = Action::Set(format!("\"{now}\""));
            }
        }
        self
    }

    /// The text of an existing document after the update. `matcher` is the filter that it matched. Errors: `InvalidArgument`,
    /// which names the document's id.
    pub(super) fn apply(&self, document: &Document<'_>, matcher: &Matcher) -> Result<String> {
        self.apply_changes(document, Some(matcher))
    }

    /// The JSON that an upsert inserts; `document` has the values taken from the filter. Errors: `InvalidArgument`.
    pub(super) fn apply_to_new(&self, document: &Document<'_>) -> Result<String> {
        self.apply_changes(document, None)
    }

    /// Applies all changes to a document. `matcher` is `None` for one that an upsert inserts.
    fn apply_changes(&self, document: &Document<'_>, matcher: Option<&Matcher>) -> Result<String> {
        let mut tree = Tree::text(document.text);
        for Change { path, action, on_insert_only } in &self.changes {
            if *on_insert_only && matcher.is_some() {
                continue;
            }
            let invalid = |rule: String| {
                let id = document.id;
                Error::invalid(format!("update.{}", path::to_dotted(path)), "", format!("{rule} (in document {id})"))
            };
            let result = resolve_positional(&mut tree, path, &|list| matcher?.matched_position(document, list))
                .and_then(|targets| {
                    targets.iter().try_for_each(|target| {
                        action.apply(&mut tree, target, document.metadata.datetimes.contains(target), self.spelling)
                    })
                });
            result.map_err(|reason| match reason {
                ApplyError::Path(reason) => invalid(format!("cannot be reached: {reason}")),
                ApplyError::Value(rule) => invalid(rule.into()),
            })?;
        }
        Ok(tree.to_text())
    }
}

/// Expands `$` and `$[]` in a path to concrete list positions. `matched_position` returns which element of a list matched the
/// filter.
fn resolve_positional(
    tree: &mut Tree,
    path: &[Segment],
    matched_position: &dyn Fn(&[Segment]) -> Option<usize>,
) -> Result<Vec<Vec<Segment>>, ApplyError> {
    let mut targets = vec![Vec::with_capacity(path.len())];
    for segment in path {
        if !is_positional(segment) {
            targets.iter_mut().for_each(|target| target.push(segment.clone()));
            continue;
        }
        let mut resolved = Vec::new();
        for target in targets {
            let positions = match segment.name() {
                ALL_ELEMENTS => {
                    let list = match tree.get_mut_strict(&target)? {
                        Some(existing) => existing.list_mut()?,
                        None => None,
                    };
                    0..list.ok_or(ApplyError::Value("must lead to the elements of a list, but there is no list"))?.len()
                }
                // If there is no list here, the number becomes the name of a member.
                _ => {
                    let rule = "needs a filter that tests the elements of this list, to select the one to change";
                    let position = matched_position(&target).ok_or(ApplyError::Value(rule))?;
                    position..position + 1
                }
            };
            for position in positions {
                let element = value::path(&position.to_string()).unwrap_or_default();
                resolved.push(target.iter().cloned().chain(element).collect());
            }
        }
        targets = resolved;
    }
    Ok(targets)
}
