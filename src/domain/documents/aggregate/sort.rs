//! `$sort`: a stable sort in memory. Before a `$limit` it keeps only the documents that can pass it (top-k).

use std::{collections::BTreeMap, mem};

use meshstore_api::{Error, Result, limits, model::query::SortField};

use super::{
    budget::OVERHEAD,
    key,
    pipeline::{members, number},
    row::Row,
    stage::{Flow, Next, Stage},
    types::{Input, Types},
};
use crate::{
    check,
    documents::json::path::{Document, Metadata, Path},
    query::{json_scanner::JsonScanner, order, value::Value},
};

pub(super) struct Sort {
    criteria: Vec<Criterion>,
    /// The maximum number of documents that the following stages consume.
    limit: u64,
    /// The rows by their sort keys. Each key ends with a sequence number, which keeps the sort stable.
    rows: BTreeMap<Vec<u8>, OwnedRow>,
    rows_seen: u64,
}

struct Criterion {
    path: Path,
    descending: bool,
    types: Types,
}

/// An owned copy of a [`Row`].
struct OwnedRow {
    id: Box<str>,
    text: Box<str>,
    owner: Box<str>,
    /// The metadata, except for the owner, which is in `owner`.
    metadata: Metadata<'static>,
}

impl Sort {
    /// Errors: `InvalidArgument` naming `location`.
    pub(super) fn parse(location: &str, text: &str, input: &Input, limit: u64) -> Result<Self> {
        let mut criteria = Vec::new();
        let fields = members(location, text)?;
        check::check_nonempty_count(location, fields.len(), limits::SORT_FIELDS)?;
        for (name, direction) in fields {
            let location = format!("{location}.{name}");
            let path = input.path(&location, &name)?;
            let descending = match number(direction) {
                Some(1) => false,
                Some(-1) => true,
                _ => return Err(Error::invalid(location, direction, "must be 1 for ascending or -1 for descending")),
            };
            criteria.push(Criterion { types: input.types_at(&path), path, descending });
        }
        Ok(Self { criteria, limit, rows: BTreeMap::new(), rows_seen: 0 })
    }

    /// The sort fields, in the form that a find takes.
    pub(super) fn fields(&self) -> Vec<SortField> {
        let field =
            |criterion: &Criterion| SortField { field: criterion.path.to_string(), descending: criterion.descending };
        self.criteria.iter().map(field).collect()
    }
}

impl Criterion {
    /// The sort key of a document. Of several values, the one that sorts first is used. A missing value counts as null, and an
    /// empty list is less than null.
    fn key(&self, document: &Document<'_>) -> Vec<u8> {
        let mut first: Option<Vec<u8>> = None;
        let mut offer = |write: &dyn Fn(&mut Vec<u8>)| {
            let mut key = Vec::new();
            write(&mut key);
            first = first.take().into_iter().chain([order::directed(key, self.descending)]).min();
        };
        for value in self.path.values(document) {
            match value.unwrap_or(Value::Null) {
                Value::List(list) if JsonScanner(&list).elements().next().is_none() => offer(&|key| key.push(key::END)),
                Value::List(list) => {
                    for element in JsonScanner(&list).elements() {
                        offer(&|key| key::append_json(element, &self.types, key));
                    }
                }
                value => offer(&|key| key::append(&value, &self.types, key)),
            }
        }
        first.unwrap_or_default()
    }
}

impl OwnedRow {
    fn new(row: &Row<'_>) -> Self {
        let Document { id, text, metadata } = row.document;
        let Metadata { created_at_ms, updated_at_ms, revision, owner, .. } = metadata;
        let metadata = Metadata { created_at_ms, updated_at_ms, revision, ..Metadata::default() };
        Self { id: id.into(), text: text.into(), owner: owner.into(), metadata }
    }

    fn row(&self) -> Row<'_> {
        let metadata = Metadata { owner: &self.owner, ..self.metadata };
        Row::stored(Document { id: &self.id, text: &self.text, metadata })
    }

    fn bytes(&self, key: &[u8]) -> usize {
        size_of::<Self>() + 4 * OVERHEAD + key.len() + self.id.len() + self.text.len() + self.owner.len()
    }
}

impl Stage for Sort {
    fn push(&mut self, row: &Row<'_>, next: &mut Next<'_>) -> Result<Flow> {
        let mut key: Vec<u8> = self.criteria.iter().flat_map(|criterion| criterion.key(&row.document)).collect();
        key.extend(self.rows_seen.to_be_bytes());
        self.rows_seen += 1;
        if self.rows_seen > self.limit {
            let Some(last) = self.rows.last_entry().filter(|last| key < *last.key()) else { return Ok(Flow::Continue) };
            let (key, displaced) = last.remove_entry();
            next.budget.release(displaced.bytes(&key));
        }
        let owned = OwnedRow::new(row);
        next.budget.hold(owned.bytes(&key))?;
        self.rows.insert(key, owned);
        Ok(Flow::Continue)
    }

    fn finish(&mut self, next: &mut Next<'_>) -> Result<()> {
        let mut flow = Flow::Continue;
        for (key, owned) in mem::take(&mut self.rows) {
            if flow == Flow::Continue {
                flow = next.push(&owned.row())?;
            }
            next.budget.release(owned.bytes(&key));
        }
        Ok(())
    }
}
