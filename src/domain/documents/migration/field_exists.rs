//! Checks that a field exists before a migration changes it. With a mistyped name the migration would do nothing, and use up
//! its version.
//!
//! A field exists if the schema or an index names it, if an earlier change creates it, or if a document has it. If the
//! schema is open, the field is also assumed to exist when the collection is empty, or has more documents than are
//! examined ([`MAX_EXAMINED`]).
//!
//! Changes that undo a migration are not checked: undoing must be possible whatever has happened to the documents since.

use meshstore_api::{Error, Result, limits, model::migration::Using};
use meshstore_core::View;

use super::draft::{Draft, is_within};
use crate::{
    documents::{collection::Collection, json::path, shape::Step},
    list::successor,
    query::value,
};

/// Maximum number of documents that are searched for a field.
const MAX_EXAMINED: usize = 10_000;
/// Maximum number of fields that the error names.
const MAX_LISTED_FIELDS: usize = 20;

/// The result of searching the documents for a field.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Presence {
    /// A document has it.
    Present,
    /// No document has it.
    Missing,
    /// There are no documents, or too many to search.
    Unknown,
}

impl Draft {
    /// Checks that a field exists. Errors: `Refused`.
    pub(super) fn check_field_exists(&self, view: &View, field: &str) -> Result<()> {
        if self.declares(field) {
            return Ok(());
        }
        let presence =
            self.existing.as_ref().map_or(Ok(Presence::Unknown), |existing| search_documents(view, existing, field))?;
        let schema = self.schema.as_ref();
        let is_closed = schema.is_some_and(|schema| schema.closed);
        if presence == Presence::Present || presence == Presence::Unknown && !is_closed {
            return Ok(());
        }
        let names: Vec<&str> = schema.into_iter().flat_map(|schema| schema.fields.keys()).map(String::as_str).collect();
        let hint = match names.get(..MAX_LISTED_FIELDS).unwrap_or(&names) {
            [] => String::new(),
            fields => format!("; its schema names {}", fields.join(", ")),
        };
        Err(Error::Refused(format!("{} has no field {field}{hint}", self.name)))
    }

    /// Checks that the fields that a `using` template refers to exist. Errors: `Refused`.
    pub(super) fn check_sources(&self, view: &View, using: Option<&Using>) -> Result<()> {
        let Some(Using::Template(template)) = using else { return Ok(()) };
        let template = template.replace("{{", "");
        let mut fields = template.split('{').skip(1).filter_map(|part| part.split_once('}'));
        fields.try_for_each(|(field, _)| self.check_field_exists(view, field.trim()))
    }

    /// Whether the schema or an index names the field or a part of it, or an earlier change may create it.
    fn declares(&self, field: &str) -> bool {
        let schema = self.schema.iter().flat_map(|schema| {
            schema.fields.keys().chain([&schema.primary_key, &schema.owner_field]).map(String::as_str)
        });
        let indexes = self.indexes.iter().flat_map(|index| &index.fields).map(|by| by.field.as_str());
        let creates_field = |step: &Step| match step {
            Step::Rename { to: created, .. }
            | Step::Fill { field: created, .. }
            | Step::FillUuid { field: created, .. }
            | Step::Change { field: created, .. } => is_within(created, field) || is_within(field, created),
            Step::Update { .. } => true,
            Step::Drop { .. } => false,
        };
        schema.chain(indexes).any(|name| is_within(name, field)) || self.steps.iter().any(creates_field)
    }
}

fn search_documents(view: &View, existing: &Collection, field: &str) -> Result<Presence> {
    let names = path::segments("field", field)?;
    let mut examined = 0;
    let mut start = Vec::new();
    loop {
        let records = view.records(existing.documents(), &start, None, limits::PAGE_MAX)?;
        for (key, record) in &records {
            if value::find(existing.decode(view, key, record)?.text(), &names).is_some() {
                return Ok(Presence::Present);
            }
            start = successor(&key.user_bytes());
        }
        examined += records.len();
        match records.len() {
            _ if examined == 0 || examined >= MAX_EXAMINED => return Ok(Presence::Unknown),
            limits::PAGE_MAX => {}
            _ => return Ok(Presence::Missing),
        }
    }
}
