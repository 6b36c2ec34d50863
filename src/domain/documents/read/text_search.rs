//! Queries with `$text`: the text index finds the documents, and the rest of the filter is checked on each.

use std::{collections::BTreeMap, sync::Arc};

use bytes::Bytes;
use meshstore_api::{
    Error, Result, limits,
    model::{
        Key, Record,
        document::Document,
        query::{Access, Explanation},
    },
};
use meshstore_core::View;

use super::Documents;
use crate::{
    documents::{
        index::Index,
        text::{Hit, HitRange, Ranking},
    },
    search::{Candidates, Executor, Paging, ResultPage, Scan},
};

/// The factor by which more hits are fetched when the rest of the filter leaves too few for a page.
const GROWTH_FACTOR: usize = 8;
/// The batch size for visiting all matching documents. That many fit in memory even if their ids are long.
const VISIT_BATCH: usize = limits::SORT_BYTES / (2 * limits::KEY_BYTES);

/// A text index, and the result of searching it.
struct TextResult<'s> {
    index: &'s Index,
    ranking: Ranking,
}

impl TextResult<'_> {
    fn scan(&self, hits: &[Hit], ranked: bool) -> Scan<'static> {
        let access = Access::Index {
            name: self.index.definition.name().into(),
            fields: 1,
            ranges: u32::try_from(self.ranking.lookup_count()).unwrap_or(u32::MAX),
            ordered: ranked,
        };
        Scan::Candidates(Arc::new(Candidates {
            access,
            keys: hits.iter().map(|hit| hit.key.clone()).collect(),
            ranked,
        }))
    }

    fn explanation(&self, scan: &Scan<'_>) -> Explanation {
        Explanation { access: scan.access(), keys_examined: self.ranking.examined(), ..Explanation::default() }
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
        // Two more hits: the last of the previous page, and one that shows whether there is a next. A sort by fields reads all hits.
        let mut limit = self.order.is_empty().then_some(paging.size().saturating_add(2));
        loop {
            let range = HitRange { ranked, after: paging.last_key(), limit };
            let hits = result.ranking.hits(view, range)?;
            let scan = result.scan(&hits, ranked);
            let mut executor = Executor::new(self, view, paging, result.explanation(&scan));
            let filled = executor.fill(&scan);
            view.searched(self.collection.name(), executor.explanation());
            let mut found = filled.map(|()| executor.into_page())?;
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
        let mut executor = Executor::new(self, view, &paging, result.explanation(&result.scan(&[], false)));
        let mut visit_all = || -> Result<()> {
            let mut after = None;
            let mut has_more = true;
            while has_more {
                let range = HitRange { ranked: false, after: after.as_ref(), limit: Some(VISIT_BATCH) };
                let hits = result.ranking.hits(view, range)?;
                executor.visit(&result.scan(&hits, false), |key, record| {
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
