//! Reads records in the order of an index, forwards or backwards.

use bytes::Bytes;
use meshstore_api::{
    Result,
    model::{Key, Record},
};
use meshstore_core::view::IndexEntry;

use super::{
    super::list::successor,
    Executor, Searchable,
    plan::{ENTRIES, Reach, Span, position_of},
};

impl<H: Searchable> Executor<'_, H> {
    /// Calls `visit` for each record in the order of an index, until it returns false. `from`: the first position to visit.
    pub(super) fn walk(
        &mut self,
        reach: &Reach<'_>,
        from: Option<Vec<u8>>,
        mut visit: impl FnMut(&mut Self, Key) -> Result<bool>,
    ) -> Result<()> {
        let from = from.unwrap_or_default();
        for Span { start, end } in &reach.spans {
            let span = Span { start: from.clone().max(start.clone()), end: end.clone() };
            if !self.walk_span(reach, span, &mut visit)? {
                break;
            }
        }
        Ok(())
    }

    /// Visits one range of an index. Returns whether to continue.
    fn walk_span(
        &mut self,
        reach: &Reach<'_>,
        Span { mut start, end }: Span,
        visit: &mut impl FnMut(&mut Self, Key) -> Result<bool>,
    ) -> Result<bool> {
        let mut at_once = self.likely();
        loop {
            let page = self.view.entries(reach.index.scope, &start, end.as_deref(), at_once)?;
            let last = page.len() < at_once;
            for entry in page {
                self.explanation.keys_examined += 1;
                start = successor(&entry.position);
                if !visit(self, entry.record_key)? {
                    return Ok(false);
                }
            }
            if last {
                return Ok(true);
            }
            at_once = (at_once * 2).min(ENTRIES);
        }
    }

    /// How many entries to read first: as many as a page is likely to need.
    fn likely(&self) -> usize {
        self.terms.limit.saturating_add(1).clamp(1, ENTRIES)
    }

    /// Like [`walk`](Self::walk), but reads the index backwards. Records with equal fields must still come in key order, so each
    /// group of equal entries is visited forwards. `after`: the entry and key of the last record of the previous page.
    fn walk_back(
        &mut self,
        reach: &Reach<'_>,
        after: Option<(Vec<u8>, Key)>,
        mut visit: impl FnMut(&mut Self, Key) -> Result<bool>,
    ) -> Result<()> {
        let lacking = reach.lacking.as_ref().map(|entry| Span::exactly(entry));
        // Everything from this position on has been visited, or is visited at the end.
        let mut shown = lacking.as_ref().map(|lacking| Bytes::copy_from_slice(&lacking.start));
        if let Some((entry, key)) = after {
            let Span { start, end } = Span::exactly(&entry);
            let rest = Span { start: successor(&position_of(&entry, &key)), end };
            if !self.walk_span(reach, rest, &mut visit)? || reach.lacking.as_ref() == Some(&entry) {
                return Ok(());
            }
            shown = Some(Bytes::from(start));
        }
        // One more, since the lowest group is read again.
        let mut at_once = self.likely() + 1;
        for Span { start, end } in reach.spans.iter().rev() {
            let mut end = [shown.as_ref(), end.as_ref()].into_iter().flatten().min().cloned();
            loop {
                let mut page = self.view.entries_back(reach.index.scope, start, end.as_deref(), at_once)?;
                let last = page.len() < at_once;
                let Some(lowest) = page.last().map(|entry| entry.entry_key.clone()).filter(|_| !last) else {
                    if !self.show_back(&page, &mut visit)? {
                        return Ok(());
                    }
                    break;
                };
                // The lowest group may be incomplete, so it is read again as a whole.
                page.truncate(page.partition_point(|entry| entry.entry_key != lowest));
                if !self.show_back(&page, &mut visit)? {
                    return Ok(());
                }
                let group = Span::exactly(&lowest);
                let next = group.start.clone();
                if !self.walk_span(reach, group, &mut visit)? {
                    return Ok(());
                }
                end = Some(next.into());
                at_once = (at_once * 2).min(ENTRIES);
            }
        }
        lacking.map_or(Ok(true), |lacking| self.walk_span(reach, lacking, &mut visit)).map(drop)
    }

    /// Visits entries that were read backwards, each group of equal ones forwards. Returns whether to continue.
    fn show_back(
        &mut self,
        page: &[IndexEntry],
        visit: &mut impl FnMut(&mut Self, Key) -> Result<bool>,
    ) -> Result<bool> {
        for entry in page.chunk_by(|one, next| one.entry_key == next.entry_key).flat_map(|group| group.iter().rev()) {
            self.explanation.keys_examined += 1;
            if !visit(self, entry.record_key.clone())? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Fills the page in the order of an index. `after`: the last record of the previous page.
    pub(super) fn ordered(&mut self, reach: &Reach<'_>, after: Option<(Vec<u8>, Bytes, Record)>) -> Result<()> {
        let last = match after {
            None => None,
            Some((_, name, record)) => {
                let key = self.home.records().key(&name);
                Some((self.home.entry(self.view, reach.index, &key, &record)?, key))
            }
        };
        let show = |run: &mut Self, key: Key| {
            let record = run.record(&key)?;
            run.offer(&key, &record)
        };
        if reach.back {
            return self.walk_back(reach, last, show);
        }
        let from = last.map(|(entry, key)| successor(&position_of(&entry, &key)));
        self.walk(reach, from, show)
    }
}
