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
        text::{Part, Ranked, Scored},
    },
    list::{Cursor, page_limit},
    search::{Candidates, Executor, Paging, Plan, ResultPage},
};

/// By how many times more documents are looked up when the filter has left too few for a page.
const MORE: usize = 8;
/// How many documents are looked up at once to visit all of them. That many fit in memory even if their ids are long.
const VISITED: usize = limits::SORT_BYTES / (2 * limits::KEY_BYTES);

/// Which of the documents that a text index finds a page probably needs.
#[derive(Clone, Debug, Default)]
pub(super) struct Window {
    /// How many documents the page shows or skips.
    full: usize,
    /// The last document of the page before.
    after: Option<Bytes>,
}

impl Window {
    /// The window of a page with these terms. Errors: `InvalidArgument`, as of [`Paging::new`].
    pub(super) fn new(limit: Option<u32>, offset: u64, cursor: &str, fingerprint: u64, sorted: bool) -> Result<Self> {
        let offset = usize::try_from(offset).unwrap_or(usize::MAX);
        let after = Cursor::parse(cursor, fingerprint)?.map(|cursor| cursor.position);
        // The cursor of a sorted query holds more than a key. But then all documents are needed anyway.
        Ok(Self {
            full: page_limit(limit.unwrap_or_default())?.saturating_add(offset),
            after: after.filter(|_| !sorted),
        })
    }

    /// How many documents to look up first: also the last one of the page before, and one that tells whether there is a next
    /// page.
    fn likely(&self) -> usize {
        self.full.max(1).saturating_add(2)
    }
}

/// A text index, and what it has found.
struct Searched<'s> {
    index: &'s Index,
    ranked: Ranked,
}

impl Searched<'_> {
    fn plan(&self, scored: &[Scored], ranked: bool) -> Plan<'static> {
        let keys = scored.iter().map(|found| found.key.clone()).collect();
        Plan::Candidates(Candidates {
            index: self.index.definition.name().into(),
            ranges: self.ranked.looked_up(),
            keys,
            ranked,
        })
    }

    fn explanation(&self, plan: &Plan<'_>) -> Explanation {
        Explanation { access: plan.access(), keys_examined: self.ranked.examined(), ..Explanation::default() }
    }
}

impl Documents<'_> {
    /// What the text index finds for `$text`; `None` if the query has none.
    ///
    /// Errors: `Refused` if there is no such index; as of [`Index::search`].
    fn searched(&self, view: &View) -> Result<Option<Searched<'_>>> {
        let Some((wanted, index)) = self.text else { return Ok(None) };
        let index = index.ok_or_else(|| {
            let name = self.collection.name();
            Error::Refused(format!("{name} has no text index, which $text needs; declare one on the fields to search"))
        })?;
        let sees = |id: &Bytes| self.sees(view, id);
        let ranked = index.search(view, wanted, self.seen.map(|_| &sees as _))?;
        Ok(Some(Searched { index, ranked }))
    }

    /// A page of a query with `$text`; `None` if it has none.
    pub(super) fn page_by_text(&self, view: &View, terms: &Paging) -> Result<Option<ResultPage<Document>>> {
        let Some(searched) = self.searched(view)? else { return Ok(None) };
        let ranked = !self.order.is_asked;
        // Documents that are sorted by their fields must all be read.
        let mut most = self.order.is_empty().then_some(self.window.likely());
        loop {
            let part = Part { ranked, after: self.window.after.as_ref(), most };
            let scored = searched.ranked.part(view, part)?;
            let plan = searched.plan(&scored, ranked);
            let mut found = self.run(view, terms, searched.explanation(&plan), &plan)?;
            let is_all = most.is_none_or(|most| scored.len() < most);
            // A page that ended before the last of these documents would be the same with more of them.
            if is_all || !found.next_cursor.is_empty() || terms.has_zero_limit() {
                show_scores(&mut found.items, &scored);
                return Ok(Some(found));
            }
            most = most.map(|most| most.saturating_mul(MORE));
        }
    }

    /// Calls `visit` with each document that matches a query with `$text`, until it answers false. Returns whether the query
    /// has one.
    pub(super) fn visit_by_text(
        &self,
        view: &View,
        mut visit: impl FnMut(Key, Record) -> Result<bool>,
    ) -> Result<bool> {
        let Some(searched) = self.searched(view)? else { return Ok(false) };
        let terms = Paging::all();
        let none = searched.plan(&[], false);
        let mut run = Executor::new(self, view, &terms, searched.explanation(&none));
        let mut visit_all = || -> Result<bool> {
            let mut after = None;
            let mut goes_on = true;
            while goes_on {
                let part = Part { ranked: false, after: after.as_ref(), most: Some(VISITED) };
                let scored = searched.ranked.part(view, part)?;
                run.visit(&searched.plan(&scored, false), |key, record| {
                    goes_on = visit(key, record)?;
                    Ok(goes_on)
                })?;
                goes_on &= scored.len() == VISITED;
                after = scored.last().map(|last| last.key.clone());
            }
            Ok(true)
        };
        let visited = visit_all();
        view.searched(self.collection.name(), run.explanation());
        visited
    }
}

fn show_scores(documents: &mut [Document], scored: &[Scored]) {
    let by_id = documents.iter_mut().map(|document| (document.id.clone().into_bytes(), document));
    let mut by_id: BTreeMap<Vec<u8>, &mut Document> = by_id.collect();
    for Scored { key, score_millionths } in scored {
        if let Some(document) = by_id.get_mut::<[u8]>(key) {
            document.score_millionths = *score_millionths;
        }
    }
}
