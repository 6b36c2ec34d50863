//! Lists the audit trail page by page, in the order in which it was written.
//!
//! There are no indexes, since each would slow down every change. Sealed ranges that are deleted or outside the
//! requested time range are skipped, and everything else is scanned. If few entries match, a page ends early, which
//! bounds the work per call.

use meshstore_api::{
    Error, Result, limits,
    model::{
        audit::{AuditFilter, Audited, OPERATIONS, is_operation},
        keyspace,
        mesh::{Page, PageRequest},
    },
};
use meshstore_core::View;

use super::{
    POSITION_BYTES, RECORDS, SEALS, decode_position, encode_position, entries,
    seal::{StoredSeal, first_retained},
};
use crate::{
    check,
    list::{Cursor, fingerprint, page_limit, successor},
};

/// Max entries that are examined for one page.
const MAX_EXAMINED: usize = 50_000;
/// How many records are read at once.
const READ_BATCH: usize = 100;
/// Longest text in a filter, in bytes.
const NAME_BYTES: usize = 512;
/// How far the clocks of nodes may differ, in milliseconds.
const MAX_CLOCK_SKEW_MS: u64 = 3_600_000;
/// Approximate size of an entry on a page, without its filter and collection.
const ENTRY_OVERHEAD_BYTES: usize = 256;

/// A request for a page of the trail.
#[derive(Debug)]
pub struct List {
    filter: AuditFilter,
    fingerprint: u64,
    limit: usize,
    after: Option<Cursor>,
    /// Whether the newest entries come first.
    newest_first: bool,
}

/// Requests a page of the trail. Errors: `InvalidArgument`.
pub fn request(filter: AuditFilter, page: &PageRequest, newest_first: bool) -> Result<List> {
    let AuditFilter { since_ms, until_ms, service, principal, collection, operation, outcome } = &filter;
    let names = [("service", service), ("principal", principal), ("collection", collection), ("operation", operation)];
    for (field, text) in names {
        check::check_length(field, text.len(), NAME_BYTES)?;
    }
    if !operation.is_empty() && !is_operation(operation) {
        return Err(Error::invalid("operation", operation, format!("must be one of {}", OPERATIONS.join(", "))));
    }
    if let Some(since) = since_ms
        && let Some(until) = until_ms
        && until <= since
    {
        return Err(Error::invalid("until_ms", until.to_string(), format!("must be later than since_ms, {since}")));
    }
    let query = (since_ms, until_ms, service, collection, operation, outcome, principal, newest_first);
    let fingerprint = fingerprint(keyspace::AUDIT, &query);
    let limit = page_limit(page.limit)?;
    let after = Cursor::parse(&page.cursor, fingerprint)?;
    Ok(List { filter, fingerprint, limit, after, newest_first })
}

impl List {
    /// The revision at which the page must be read, if it continues a list; `None` for the first page.
    pub fn revision(&self) -> Option<u64> {
        self.after.as_ref().map(|cursor| cursor.revision)
    }

    /// Reads the page. It may be shorter than requested, even empty, without being the last. Errors: `InvalidArgument`
    /// for a cursor that this store did not issue.
    pub fn read(&self, view: &View) -> Result<Page<Audited>> {
        let mut after = Vec::new();
        if let Some(cursor) = &self.after {
            cursor.check_revision(view)?;
            after = cursor.position.to_vec();
        }
        if self.newest_first {
            return self.read_backward(view, self.after.is_some().then_some(after));
        }
        // A position consists of the record's key and the number of the entry in the record.
        let mut start = after.get(..POSITION_BYTES).unwrap_or_default().to_vec().max(first_retained(view)?);
        let mut items = Vec::new();
        let mut bytes = 0;
        let mut examined = 0;
        loop {
            start = self.skip_sealed_ranges(view, start)?;
            let records = view.records(RECORDS, &start, None, READ_BATCH)?;
            let ended = records.len() < READ_BATCH;
            for (key, record) in records {
                let (recorded, ordinal) = decode_position(&key.user_bytes());
                start = successor(&key.user_bytes());
                for (part, entry) in (0..).zip(entries(&key, &record)) {
                    let position = [encode_position(recorded, ordinal), u32::to_be_bytes(part).to_vec()].concat();
                    examined += 1;
                    if position <= after || !self.filter.selects(&entry) {
                        continue;
                    }
                    if items.len() == self.limit || bytes >= limits::PAGE_BYTES {
                        return Ok(self.page(view, items, Some(after)));
                    }
                    bytes += entry.filter.len() + entry.collection.len() + ENTRY_OVERHEAD_BYTES;
                    items.push(Audited { recorded, ordinal, part, entry });
                    after = position;
                }
                if examined >= MAX_EXAMINED {
                    let record_end = [encode_position(recorded, ordinal), vec![0xFF; 4]].concat();
                    return Ok(self.page(view, items, Some(record_end)));
                }
            }
            if ended {
                return Ok(self.page(view, items, None));
            }
        }
    }

    /// Reads a page backwards, beginning with the newest entry. `before`: where the previous page ended.
    fn read_backward(&self, view: &View, mut before: Option<Vec<u8>>) -> Result<Page<Audited>> {
        let mut end = before.as_ref().map(|before| successor(before.get(..POSITION_BYTES).unwrap_or_default()));
        let mut items = Vec::new();
        let mut bytes = 0;
        let mut examined = 0;
        let start = first_retained(view)?;
        loop {
            end = end.map(|end| self.skip_sealed_ranges_backward(view, &start, end)).transpose()?;
            let records = view.records_back(RECORDS, &start, end.as_deref(), READ_BATCH)?;
            let ended = records.len() < READ_BATCH;
            for (key, record) in records {
                // An entry is never later than its record, apart from differences between clocks.
                if self
                    .filter
                    .since_ms
                    .is_some_and(|since| record.created_at_ms.saturating_add(MAX_CLOCK_SKEW_MS) < since)
                {
                    return Ok(self.page(view, items, None));
                }
                let (recorded, ordinal) = decode_position(&key.user_bytes());
                end = Some(key.user_bytes().to_vec());
                let parts: Vec<_> = (0..).zip(entries(&key, &record)).collect();
                for (part, entry) in parts.into_iter().rev() {
                    let position = [encode_position(recorded, ordinal), u32::to_be_bytes(part).to_vec()].concat();
                    examined += 1;
                    if before.as_ref().is_some_and(|before| position >= *before) || !self.filter.selects(&entry) {
                        continue;
                    }
                    if items.len() == self.limit || bytes >= limits::PAGE_BYTES {
                        return Ok(self.page(view, items, before));
                    }
                    bytes += entry.filter.len() + entry.collection.len() + ENTRY_OVERHEAD_BYTES;
                    items.push(Audited { recorded, ordinal, part, entry });
                    before = Some(position);
                }
                if examined >= MAX_EXAMINED {
                    let record_start = [encode_position(recorded, ordinal), vec![0; 4]].concat();
                    return Ok(self.page(view, items, Some(record_start)));
                }
            }
            if ended {
                return Ok(self.page(view, items, None));
            }
        }
    }

    /// Skips sealed ranges outside the filter's time range. Returns the key at which to continue.
    fn skip_sealed_ranges(&self, view: &View, mut start: Vec<u8>) -> Result<Vec<u8>> {
        if self.filter.since_ms.is_none() && self.filter.until_ms.is_none() {
            return Ok(start);
        }
        let mut batch_size = 1;
        loop {
            let seals = view.records(SEALS, &start, None, batch_size)?;
            let ended = seals.len() < batch_size;
            for (key, record) in seals {
                // The time range of a damaged seal is unknown, so its records cannot be skipped.
                let Some(seal) = StoredSeal::decode(&record) else { return Ok(start) };
                let (first_ms, last_ms) = seal.times();
                if self.filter.overlaps(first_ms, last_ms) {
                    return Ok(start);
                }
                start = successor(&key.user_bytes());
            }
            if ended {
                return Ok(start);
            }
            batch_size = READ_BATCH;
        }
    }

    /// Moves `end` back over sealed ranges outside the filter's time range, but not beyond `start`.
    fn skip_sealed_ranges_backward(&self, view: &View, start: &[u8], mut end: Vec<u8>) -> Result<Vec<u8>> {
        let mut covering = None;
        if self.filter.until_ms.is_some() {
            covering = view.records(SEALS, &end, None, 1)?.pop().and_then(|(_, record)| StoredSeal::decode(&record));
        }
        while let Some(seal) = covering.filter(|_| end.as_slice() > start) {
            let (first_ms, last_ms) = seal.times();
            let range_start = successor(&seal.previous);
            // A forged seal may point forward.
            if self.filter.overlaps(first_ms, last_ms) || range_start >= end {
                break;
            }
            end = range_start;
            covering = StoredSeal::read(view, &seal.previous)?;
        }
        Ok(end.max(start.to_vec()))
    }

    fn page(&self, view: &View, items: Vec<Audited>, last: Option<Vec<u8>>) -> Page<Audited> {
        let revision = view.revision();
        let cursor = |position: Vec<u8>| Cursor { revision, fingerprint: self.fingerprint, position: position.into() };
        Page { items, next_cursor: last.map(|last| cursor(last).encode()).unwrap_or_default(), revision }
    }
}
