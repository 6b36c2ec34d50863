//! Aggregation: MongoDB's pipelines, run on one view.
//!
//! The leading `$match` stages run as a find, with the same planner, permission checks and row filter. Each matching
//! document is pushed through the remaining [stages](stage). Only `$group` and `$sort` buffer data, within a memory
//! [budget].
//!
//! * Documents and values stay JSON texts ([`row`]), so numbers keep their digits, and only what a stage names is parsed.
//! * The types that the schema declares follow the fields through the stages ([`types`]). So datetimes are compared by time in
//!   every stage, and clients learn the types of the results.
//! * The order of the results does not depend on indexes or on the node: documents come in id order, sorts are stable,
//!   and groups come in the order of their first documents. So a later page can rerun the pipeline and skip the results
//!   already returned.

mod accumulator;
mod addends;
mod budget;
mod date_trunc;
mod expression;
mod group;
mod key;
mod pipeline;
mod project;
mod row;
mod sort;
mod stage;
mod sum;
mod types;
mod unwind;

use bytes::Bytes;
use meshstore_api::{
    Result, limits,
    model::{Key, Record, document::AggregatedPage, keyspace, query::Explanation},
};
use meshstore_core::View;

use self::{
    budget::Budget,
    pipeline::Pipeline,
    row::Row,
    stage::{Flow, Next},
};
use super::{
    access::{Actor, row_level},
    read::{Documents, Order, open_readable, projection::Projection},
};
use crate::list::{Cursor, fingerprint, malformed_cursor};

/// Bytes that are charged for a result on a page in addition to its text.
const RESULT_OVERHEAD: usize = 8;

/// A request for a page of the results of a pipeline.
#[derive(Debug)]
pub struct Aggregation {
    actor: Actor,
    collection: String,
    pipeline: String,
    fingerprint: u64,
    /// The cursor of the previous page. Its position is the number of results already returned.
    after: Option<Cursor>,
}

impl Aggregation {
    /// Errors: `InvalidArgument` for an invalid name, or a cursor of another pipeline.
    pub fn new(actor: &Actor, collection: &str, pipeline: String, cursor: &str) -> Result<Self> {
        let collection = actor.full_name(collection)?;
        let fingerprint = fingerprint(keyspace::DOCUMENTS, &(&collection, "aggregate", pipeline.trim()));
        let after = Cursor::parse(cursor, fingerprint)?;
        Ok(Self { actor: actor.clone(), collection, pipeline, fingerprint, after })
    }

    /// The revision at which the page must be read, which is that of the previous pages; `None` for the first page.
    pub fn revision(&self) -> Option<u64> {
        self.after.as_ref().map(|cursor| cursor.revision)
    }

    /// The filter of its first stage; empty if that is not a `$match`.
    pub fn filter(&self) -> &str {
        pipeline::first_filter(&self.pipeline)
    }

    /// Runs the pipeline. Errors: `InvalidArgument` naming the stage; `NotFound` for the collection; `PermissionDenied`; `Refused` if
    /// it needs too much memory.
    pub fn read(&self, view: &View) -> Result<AggregatedPage> {
        let collection = open_readable(view, &self.actor, &self.collection)?;
        let Pipeline { filter, top, mut stages, types } = Pipeline::parse(&self.pipeline, &collection)?;
        let restricted = row_level::restrict_for(view, &self.actor, &collection, &filter)?;
        let earlier_results = self.earlier_results(view)?;
        let mut page = Page { to_skip: earlier_results, ..Page::default() };
        let budget = Budget::new(view);
        let mut next = Next { stages: &mut stages, page: &mut page, budget: &budget };

        let mut push = |key: Key, record: Record| {
            let decoded = collection.decode(view, &key, &record)?;
            Ok(next.push(&Row::stored(decoded.document(&record)))? == Flow::Continue)
        };
        let projection = Projection::default();
        let documents = |order| Documents::new(&collection, &restricted, order, &projection);
        let by_id = Order::default();
        let by_index = match &top {
            Some(top) => documents(&top.order).visit_first(view, top.count, &mut push)?,
            None => None,
        };
        let mut explanation = match by_index {
            Some(explanation) => explanation,
            None => documents(&by_id).scan(view, push)?,
        };
        next.finish()?;

        if restricted.row_filter.is_some() {
            // How the search was executed would reveal something about other callers' documents.
            explanation = Explanation { returned: explanation.returned, ..Explanation::default() };
        }
        let position = Bytes::copy_from_slice(&(earlier_results + page.documents.len() as u64).to_be_bytes());
        let cursor = Cursor { revision: view.revision(), fingerprint: self.fingerprint, position };
        let next_cursor = if page.is_full { cursor.encode() } else { String::new() };
        Ok(AggregatedPage { documents: page.documents, next_cursor, explanation, typed_fields: types.into_fields() })
    }

    fn earlier_results(&self, view: &View) -> Result<u64> {
        let Some(cursor) = &self.after else { return Ok(0) };
        cursor.check_revision(view)?;
        cursor.position.as_ref().try_into().map(u64::from_be_bytes).map_err(|_| malformed_cursor())
    }
}

/// The sink of the pipeline, which collects one page of results.
#[derive(Default)]
struct Page {
    to_skip: u64,
    documents: Vec<String>,
    bytes: usize,
    /// Whether a result did not fit.
    is_full: bool,
}

impl Page {
    fn push(&mut self, row: &Row<'_>) -> Flow {
        if self.to_skip > 0 {
            self.to_skip -= 1;
            return Flow::Continue;
        }
        let json = row.to_json();
        self.bytes += json.len() + RESULT_OVERHEAD;
        self.is_full = self.bytes > limits::LIST_BYTES && !self.documents.is_empty();
        if self.is_full {
            return Flow::Stop;
        }
        self.documents.push(json.into_owned());
        Flow::Continue
    }
}
