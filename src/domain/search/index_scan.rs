//! Index scans: reads records in the order of an index, forwards, backwards, or skipping repeated values.

use bytes::Bytes;
use meshstore_api::{
    Result,
    model::{Key, Record},
};
use meshstore_core::view::IndexEntry;

use super::{
    Executor, Searchable,
    entry_filter::EntryFilter,
    execute::LastRecord,
    plan::Scan,
    ranges::{ENTRY_BATCH, IndexPath, Span, position_of},
};
use crate::{
    list::successor,
    query::{
        Field,
        order::{self, By, IndexedValue},
    },
};

impl<S: Searchable> Executor<'_, S> {
    /// Calls `visit` for each record in the order of an index, until it returns false. `from`: the first position to visit.
    pub(super) fn scan_index(
        &mut self,
        path: &IndexPath<'_>,
        from: Option<Vec<u8>>,
        mut visit: impl FnMut(&mut Self, &IndexEntry) -> Result<bool>,
    ) -> Result<()> {
        let from = from.unwrap_or_default();
        for Span { start, end } in &path.spans {
            let span = Span { start: from.clone().max(start.clone()), end: end.clone() };
            if !self.scan_span(path, span, &mut visit)? {
                break;
            }
        }
        Ok(())
    }

    /// Visits one range of an index. Returns whether to continue.
    fn scan_span(
        &mut self,
        path: &IndexPath<'_>,
        Span { mut start, end }: Span,
        visit: &mut impl FnMut(&mut Self, &IndexEntry) -> Result<bool>,
    ) -> Result<bool> {
        let mut batch_size = self.first_batch_size();
        loop {
            let page = self.view.entries(path.index.scope, &start, end.as_deref(), batch_size)?;
            let is_last_batch = page.len() < batch_size;
            for entry in &page {
                self.explanation.keys_examined += 1;
                if !visit(self, entry)? {
                    return Ok(false);
                }
            }
            let Some(last) = page.last().filter(|_| !is_last_batch) else { return Ok(true) };
            start = successor(&last.position);
            batch_size = (batch_size * 2).min(ENTRY_BATCH);
        }
    }

    /// How many entries to read first: as many as a page is likely to need.
    fn first_batch_size(&self) -> usize {
        self.paging.limit.saturating_add(1).clamp(1, ENTRY_BATCH)
    }

    /// Like [`scan_index`](Self::scan_index), but reads the index backwards. Records with equal fields must still come in key
    /// order, so each group of equal entries is visited forwards. `after`: the entry and key of the last record of the previous
    /// page.
    fn scan_index_backward(
        &mut self,
        path: &IndexPath<'_>,
        after: Option<(Vec<u8>, Key)>,
        mut visit: impl FnMut(&mut Self, &IndexEntry) -> Result<bool>,
    ) -> Result<()> {
        let missing_entry = path.missing_entry.as_ref().map(|entry| Span::exactly(entry));
        // Everything from this position on has been visited, or is visited at the end.
        let mut visited_from = missing_entry.as_ref().map(|missing_entry| Bytes::copy_from_slice(&missing_entry.start));
        if let Some((entry, key)) = after {
            let Span { start, end } = Span::exactly(&entry);
            let rest = Span { start: successor(&position_of(&entry, &key)), end };
            if !self.scan_span(path, rest, &mut visit)? || path.missing_entry.as_ref() == Some(&entry) {
                return Ok(());
            }
            visited_from = Some(Bytes::from(start));
        }
        // Read two extra entries: one because the lowest group is read again, and one because the range includes a
        // bound that the filter may exclude.
        let mut batch_size = self.first_batch_size() + 2;
        for Span { start, end } in path.spans.iter().rev() {
            let mut end = [visited_from.as_ref(), end.as_ref()].into_iter().flatten().min().cloned();
            loop {
                let mut page = self.view.entries_back(path.index.scope, start, end.as_deref(), batch_size)?;
                let is_last_batch = page.len() < batch_size;
                let Some(lowest) = page.last().map(|entry| entry.entry_key.clone()).filter(|_| !is_last_batch) else {
                    if !self.visit_groups(&page, &mut visit)? {
                        return Ok(());
                    }
                    break;
                };
                // The lowest group may be incomplete, so it is read again as a whole.
                page.truncate(page.partition_point(|entry| entry.entry_key != lowest));
                if !self.visit_groups(&page, &mut visit)? {
                    return Ok(());
                }
                let group = Span::exactly(&lowest);
                let next = group.start.clone();
                if !self.scan_span(path, group, &mut visit)? {
                    return Ok(());
                }
                end = Some(next.into());
                batch_size = (batch_size * 2).min(ENTRY_BATCH);
            }
        }
        missing_entry.map_or(Ok(true), |missing_entry| self.scan_span(path, missing_entry, &mut visit)).map(drop)
    }

    /// Visits entries that were read backwards, each group of equal ones forwards. Returns whether to continue.
    fn visit_groups(
        &mut self,
        page: &[IndexEntry],
        visit: &mut impl FnMut(&mut Self, &IndexEntry) -> Result<bool>,
    ) -> Result<bool> {
        for entry in page.chunk_by(|one, next| one.entry_key == next.entry_key).flat_map(|group| group.iter().rev()) {
            self.explanation.keys_examined += 1;
            if !visit(self, entry)? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Fills the page in the order of an index. `after`: the last record of the previous page.
    pub(super) fn fill_in_index_order(&mut self, path: &IndexPath<'_>, after: Option<LastRecord>) -> Result<()> {
        let last = match after {
            None => None,
            Some(LastRecord { user_key, record, .. }) => {
                let key = self.source.records().key(&user_key);
                Some((self.source.entry(self.view, path.index, &key, &record)?, key))
            }
        };
        let mut filter = self.entry_filter(path.index);
        let offer = |executor: &mut Self, entry: &IndexEntry| executor.offer_entry(filter.as_mut(), entry);
        if path.backward {
            return self.scan_index_backward(path, last, offer);
        }
        let from = last.map(|(entry, key)| successor(&position_of(&entry, &key)));
        self.scan_index(path, from, offer)
    }

    /// Calls `visit` with at least one matching record for each value of a field. It returns whether the record has a value there,
    /// since an index does not tell null from a missing one.
    pub(crate) fn visit_distinct(
        &mut self,
        scan: &Scan<'_>,
        field: &Field,
        visit: &mut dyn FnMut(&Key, &Record) -> Result<bool>,
    ) -> Result<()> {
        let Scan::Index(path) = scan else { return self.scan(scan, |key, record| visit(&key, &record).map(|_| true)) };
        let by = path.index.by.split_inclusive(|by| by.field == *field).next().unwrap_or_default();
        for span in &path.spans {
            self.skip_scan(path, span, by, visit)?;
            if let Some(winner) = self.take_winner() {
                return self.visit_distinct(&winner, field, visit);
            }
        }
        Ok(())
    }

    /// Visits one range of an index. After a record with a value, it skips all entries that are equal in the leading fields `by`.
    fn skip_scan(
        &mut self,
        path: &IndexPath<'_>,
        span: &Span,
        by: &[By],
        visit: &mut dyn FnMut(&Key, &Record) -> Result<bool>,
    ) -> Result<()> {
        let mut filter = self.entry_filter(path.index);
        let mut next = Some(span.start.clone());
        let mut batch_size = 1;
        while let Some(start) = next.filter(|_| !self.rivals.has_winner()) {
            let page = self.view.entries(path.index.scope, &start, span.end.as_deref(), batch_size)?;
            next = page.last().filter(|_| page.len() == batch_size).map(|last| successor(&last.position));
            batch_size = (batch_size * 2).min(ENTRY_BATCH);
            for entry in &page {
                self.explanation.keys_examined += 1;
                let Some(record) = self.matching_record(filter.as_mut(), entry)? else { continue };
                self.explanation.returned += 1;
                if visit(&entry.record_key, &record)?
                    && let Some(end) = end_of_group(&entry.entry_key, by)
                {
                    next = Some(end.into());
                    batch_size = 1;
                    break;
                }
            }
        }
        Ok(())
    }

    /// The record of an entry, if it matches. The filter is evaluated on the entry if that is enough to decide.
    fn matching_record(
        &mut self,
        filter: Option<&mut EntryFilter<'_, S>>,
        entry: &IndexEntry,
    ) -> Result<Option<Record>> {
        match self.examine_entry(filter, entry)? {
            Some(false) => Ok(None),
            Some(true) => {
                self.explanation.values_examined += 1;
                self.record(&entry.record_key).map(Some)
            }
            None => {
                let record = self.record(&entry.record_key)?;
                Ok(self.examine(&entry.record_key, &record)?.then_some(record))
            }
        }
    }
}

/// The position after all entries whose leading fields `by` are those of this one; `None` if it has only a part of the last of them.
fn end_of_group(entry: &[u8], by: &[By]) -> Option<Bytes> {
    let mut values = Vec::new();
    let leading = order::decode_fields(entry, by, &mut values)?;
    Span::beginning(leading).end.filter(|_| matches!(values.last(), Some(IndexedValue::Whole(_))))
}
