//! The legacy rules for update steps, which apply to steps that name no [`Rules`](super::Rules).
//!
//! Documents have already gone through such steps, and their index entries, unique entries and references were derived
//! from the result. So these steps keep their meaning, even where filters and updates in requests now behave
//! differently. The differences are:
//!
//! * A path that leads nowhere, through an empty list for instance, finds null. A path that selects an element of a list by
//!   its number finds the elements of that element, too, if it is a list.
//! * Objects are equal if they have the same members, in any order.
//! * `$gt`, `$gte`, `$lt` and `$lte` compare only numbers, texts and booleans. There is no `$all`, `$type` or `$mod`.
//! * `$min` and `$max` compare in sort order, in which booleans come before numbers. Changes are made operator by
//!   operator.
//!
//! Frozen: this behaviour must never change.

mod filter;
#[cfg(test)]
mod tests;
mod update;

use meshstore_api::{Error, Result};
use serde_json::Value;

use self::{filter::Filter, update::Update};
use super::{FieldPath, StepError, Tree};
use crate::documents::json::path::Document;

/// An update of the documents that match a filter.
#[derive(Debug)]
pub(super) struct Change {
    filter: Filter,
    update: Update,
}

/// The error for an operator that only steps with newer rules can have.
fn unsupported_operator(location: &str, name: &str, supported: &str) -> Error {
    let rule = format!(
        "cannot be used in a migration before every node runs this version of meshstore; until then use one of: {supported}"
    );
    Error::invalid(location, name, rule)
}

impl Change {
    /// Parses an update step by the legacy rules. Errors: `InvalidArgument`.
    pub(super) fn parse(filter: &Value, update: &Value) -> Result<Self> {
        Ok(Self { filter: Filter::parse(&filter.to_string())?, update: Update::parse(&update.to_string())? })
    }

    /// The fields that it may change.
    pub(super) fn fields(&self) -> impl Iterator<Item = &FieldPath> {
        self.update.fields()
    }

    pub(super) fn apply(&self, tree: &mut Tree, document: &Document<'_>) -> Result<(), StepError> {
        let text = tree.to_text();
        if self.filter.matches(&Document { text: &text, ..*document }) {
            self.update.apply(tree)?;
        }
        Ok(())
    }
}
