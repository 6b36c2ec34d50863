//! Queries with `$text`: the text index finds the documents, and the rest of the filter is checked on each.

use std::collections::BTreeMap;

use bytes::Bytes;
use meshstore_api::{
    Error, Result, limits,
    model::{Key, Record, document::Document, query::Explanation},
};
use meshstore_core::View;

use super::Documents;
use crate::{
    documents::{
        index::Index,
        text::{Hit, HitRange, Ranking},
    },
    list::{Cursor, page_limit},
    search::{Candidates, Executor, Paging, Plan, ResultPage},
};

/// The factor by which more hits are fetched when the rest of the filter leaves too few for a page.
const GROWTH_FACTOR: usize = 8;
/// The batch size for visiting all matching documents. That many fit in memory even if their ids are long.
const VISIT_BATCH: usize = limits::SORT_BYTES / (2 * limits::KEY_BYTES);

/// The range of hits that a page needs if the rest of the filter rejects none.
#[derive(Clone, Debug, Default)]
pub(super) struct Window {
    /// How many documents the page returns or skips.
    size: usize,
    /// The last document of the previous page.
    after: Option<Bytes>,
}

impl Window {
    /// The window of a page. Errors: `InvalidArgument`, see [`Paging::new`].
    pub(super) fn new(limit: Option<u32>, offset: u64, cursor: &str, fingerprint: u64, sorted: bool) -> Result<Self> {
        let offset = usize::try_from(offset).unwrap_or(usize::MAX);
        let after = Cursor::parse(cursor, fingerprint)?.map(|cursor| cursor.position);
        // The cursor of a sorted query is not a plain key. Ignoring it costs nothing, since a sort reads all hits
        // anyway.
        Ok(Self {
            size: page_limit(limit.unwrap_or_default())?.saturating_add(offset),
            after: after.filter(|_| !sorted),
        })
    }

    /// How many documents to look up first: the window, the last one of the previous page, and one that shows whether there is
    /// a next page.
    fn initial_limit(&self) -> usize {
        self.size.max(1).saturating_add(2)
    }
}

/// A text index, and the result of searching it.
struct TextResult<'s> {
    index: &'s Index,
    ranking: Ranking,
}

impl TextResult<'_> {
    fn plan(&self, hits: &[Hit], ranked: bool) -> Plan<'static> {
        let keys = hits.iter().map(|found| found.key.clone()).collect();
        Plan::Candidates(Candidates {
            index: self.index.definition.name().into(),
            ranges: self.ranking.lookup_count(),
            keys,
            ranked,
        })
    }

    fn explanation(&self, plan: &Plan<'_>) -> Explanation {
        Explanation { access: plan.access(), keys_examined: self.ranking.examined(), ..Explanation::default() }
    }
}

impl Documents<'_> {
    /// Searches the text index for `$text`; `None` if the query has no `$text`.
    ///
    /// Errors: `Refused` if there is no such index; see [`Index::search`].
    fn search_text(&self, view: &View) -> Result<Option<TextResult<'_>>> {
        let Some((text_query, index)) = self.text else { return Ok(None) };
        let index = index.ok_or_else(|| {
            let name = self.collection.name();
            Error::Refused(format!("{name} has no text index, which $text needs; declare one on the fields to search"))
        })?;
        let can_see = |id: &Bytes| self.can_see(view, id);
        let ranking = index.search(view, text_query, self.row_filter.map(|_| &can_see as _))?;
        Ok(Some(TextResult { index, ranking }))
    }

    /// A page of a `$text` query; `None` if the query has no `$text`.
    pub(super) fn page_by_text(&self, view: &View, paging: &Paging) -> Result<Option<ResultPage<Document>>> {
        let Some(result) = self.search_text(view)? else { return Ok(None) };
        let ranked = !self.order.is_explicit;
        // A sort by fields has to read all hits.
        let mut limit = self.order.is_empty().then_some(self.window.initial_limit());
        loop {
            let range = HitRange { ranked, after: self.window.after.as_ref(), limit };
            let hits = result.ranking.hits(view, range)?;
            let plan = result.plan(&hits, ranked);
            let mut found = self.run(view, paging, result.explanation(&plan), &plan)?;
            let is_exhausted = limit.is_none_or(|limit| hits.len() < limit);
            // If the page filled up before the last hit, fetching more hits would not change it.
            if is_exhausted || !found.next_cursor.is_empty() || paging.has_zero_limit() {
                attach_scores(&mut found.items, &hits);
                return Ok(Some(found));
            }
            limit = limit.map(|limit| limit.saturating_mul(GROWTH_FACTOR));
        }
    }

    /// Calls `visit` with each document that matches a query with `$text`, until it returns false. `None` if the query
    /// has none.
    pub(super) fn visit_by_text(
        &self,
        view: &View,
        mut visit: impl FnMut(Key, Record) -> Result<bool>,
    ) -> Result<Option<Explanation>> {
        let Some(result) = self.search_text(view)? else { return Ok(None) };
        let paging = Paging::all();
        let empty_plan = result.plan(&[], false);
        let mut executor = Executor::new(self, view, &paging, result.explanation(&empty_plan));
        let mut visit_all = || -> Result<()> {
            let mut after = None;
            let mut has_more = true;
            while has_more {
                let range = HitRange { ranked: false, after: after.as_ref(), limit: Some(VISIT_BATCH) };
                let hits = result.ranking.hits(view, range)?;
                executor.visit(&result.plan(&hits, false), |key, record| {
                    has_more = visit(key, record)?;
                    Ok(has_more)
                })?;
                has_more &= hits.len() == VISIT_BATCH;
                after = hits.last().map(|last| last.key.clone());
            }
            Ok(())
        };
        let visited = visit_all();
        view.searched(self.collection.name(), executor.explanation());
        visited.map(|()| Some(executor.explanation().clone()))
    }
}

fn attach_scores(documents: &mut [Document], hits: &[Hit]) {
    let by_id = documents.iter_mut().map(|document| (document.id.clone().into_bytes(), document));
    let mut by_id: BTreeMap<Vec<u8>, &mut Document> = by_id.collect();
    for Hit { key, score_millionths } in hits {
        if let Some(document) = by_id.get_mut::<[u8]>(key) {
            document.score_millionths = *score_millionths;
        }
    }
}
