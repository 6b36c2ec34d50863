//! The stage trait, the plumbing between stages, and the simple stages: `$match`, `$skip`, `$limit` and `$count`.

use meshstore_api::{Result, model::schema::FieldType};

use super::{
    Page,
    budget::Budget,
    row::{Row, Writer},
    types::Input,
};
use crate::{
    documents::{
        filter::Matcher,
        json::path::{Document, Metadata, Path},
    },
    json,
    query::value::Segment,
};

/// Whether the next stage needs more documents.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Flow {
    Continue,
    Stop,
}

/// A pipeline stage, which receives documents and pushes documents to the next stage. It receives no more after it has
/// returned `Stop`, and must push no more after the next stage has returned `Stop`.
pub(super) trait Stage {
    fn push(&mut self, row: &Row<'_>, next: &mut Next<'_>) -> Result<Flow>;

    /// Flushes buffered documents to the next stage. Called once, after the last document.
    fn finish(&mut self, _next: &mut Next<'_>) -> Result<()> {
        Ok(())
    }
}

/// The rest of a pipeline.
pub(super) struct Next<'p> {
    pub(super) stages: &'p mut [Box<dyn Stage>],
    pub(super) page: &'p mut Page,
    pub(super) budget: &'p Budget<'p>,
}

impl Next<'_> {
    pub(super) fn push(&mut self, row: &Row<'_>) -> Result<Flow> {
        self.budget.work(row.document.text.len())?;
        match self.stages.split_first_mut() {
            Some((stage, stages)) => stage.push(row, &mut Next { stages, page: self.page, budget: self.budget }),
            None => Ok(self.page.push(row)),
        }
    }

    /// Pushes a document that a stage has computed. Errors: `InvalidArgument` if it is nested deeper than a stored one
    /// may be.
    pub(super) fn push_computed(&mut self, text: &str) -> Result<Flow> {
        json::check_depth("pipeline", text)?;
        self.budget.holding(text.len(), || self.push(&Row::computed(text)))
    }

    pub(super) fn finish(self) -> Result<()> {
        let Some((stage, stages)) = self.stages.split_first_mut() else { return Ok(()) };
        let mut next = Next { stages, page: self.page, budget: self.budget };
        stage.finish(&mut next)?;
        next.finish()
    }
}

/// A `$match` that is not among the leading stages.
pub(super) struct Match {
    matcher: Matcher,
    cost: usize,
    datetimes: Vec<Vec<Segment>>,
}

impl Match {
    /// Errors: `InvalidArgument`, as for the filter of a find.
    pub(super) fn parse(text: &str, input: &Input) -> Result<Self> {
        let matcher = if input.is_stored { Matcher::parse(text)? } else { Matcher::parse_for_objects(text)? };
        let holds = |path: &Path, kind| input.types_at(path).is(kind);
        matcher.check_dates(|path| holds(path, FieldType::Datetime) || holds(path, FieldType::Date))?;
        Ok(Self { cost: matcher.cost(), matcher, datetimes: input.types.paths(FieldType::Datetime) })
    }

    pub(super) fn matcher(&self) -> &Matcher {
        &self.matcher
    }
}

impl Stage for Match {
    fn push(&mut self, row: &Row<'_>, next: &mut Next<'_>) -> Result<Flow> {
        next.budget.work(row.document.text.len() * self.cost)?;
        let metadata = Metadata { datetimes: &self.datetimes, ..row.document.metadata };
        if self.matcher.matches(&Document { metadata, ..row.document }) { next.push(row) } else { Ok(Flow::Continue) }
    }
}

/// `$skip`, with the number of documents that are still to be skipped.
pub(super) struct Skip(pub(super) u64);

impl Stage for Skip {
    fn push(&mut self, row: &Row<'_>, next: &mut Next<'_>) -> Result<Flow> {
        if self.0 == 0 {
            return next.push(row);
        }
        self.0 -= 1;
        Ok(Flow::Continue)
    }
}

/// `$limit`, with the number of documents that may still pass, at least one.
pub(super) struct Limit(pub(super) u64);

impl Stage for Limit {
    fn push(&mut self, row: &Row<'_>, next: &mut Next<'_>) -> Result<Flow> {
        self.0 = self.0.saturating_sub(1);
        let flow = next.push(row)?;
        Ok(if self.0 == 0 { Flow::Stop } else { flow })
    }
}

/// `$count`. As in MongoDB, it has no result if there are no documents.
pub(super) struct Count {
    pub(super) name: String,
    pub(super) count: u64,
}

impl Stage for Count {
    fn push(&mut self, _: &Row<'_>, _: &mut Next<'_>) -> Result<Flow> {
        self.count += 1;
        Ok(Flow::Continue)
    }

    fn finish(&mut self, next: &mut Next<'_>) -> Result<()> {
        if self.count > 0 {
            let mut result = Writer::default();
            result.member(&self.name, Some(&self.count.to_string()))?;
            next.push_computed(&result.into_object())?;
        }
        Ok(())
    }
}
