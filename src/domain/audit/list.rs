//! Lists the audit trail page by page, in the order in which it was written, by merging its chains.
//!
//! There are no indexes, since each would slow down every change. Sealed ranges that are deleted or outside the
//! requested time range are skipped, and everything else is scanned. If few entries match, a page ends early, which
//! bounds the work per call.

use std::collections::VecDeque;

use meshstore_api::{
    Error, Result, limits,
    model::{
        Key, Record,
        audit::{AuditFilter, Audited, OPERATIONS, is_operation},
        keyspace,
        mesh::{Page, PageRequest},
    },
};
use meshstore_core::View;

use super::{
    Chain, POSITION_BYTES, decode_position, encode_position, entries,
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
        if let Some(cursor) = &self.after {
            cursor.check_revision(view)?;
        }
        // A position consists of the record's key and the number of the entry in the record.
        let mut last = self.after.as_ref().map(|cursor| cursor.position.to_vec());
        let last_record = last.as_ref().map(|last| last.get(..POSITION_BYTES).unwrap_or_default());
        let mut changes = Scan::new(self, view, Chain::Changes, last_record)?;
        let mut reads = Scan::new(self, view, Chain::Reads, last_record)?;
        let mut items = Vec::new();
        let mut bytes = 0;
        let mut examined = 0;
        while let Some((key, record)) = self.next_record(&mut changes, &mut reads)? {
            // An entry is never later than its record, apart from differences between clocks.
            let latest_ms = record.created_at_ms.saturating_add(MAX_CLOCK_SKEW_MS);
            if self.newest_first && self.filter.since_ms.is_some_and(|since| latest_ms < since) {
                break;
            }
            let (recorded, ordinal) = decode_position(&key.user_bytes());
            let mut parts: Vec<(u32, _)> = (0..).zip(entries(&key, &record)).collect();
            if self.newest_first {
                parts.reverse();
            }
            for (part, entry) in parts {
                let position = [encode_position(recorded, ordinal), part.to_be_bytes().to_vec()].concat();
                if last.as_ref().is_some_and(|last| !self.precedes(last, &position)) {
                    continue;
                }
                examined += 1;
                if self.filter.selects(&entry) {
                    if items.len() == self.limit || bytes >= limits::PAGE_BYTES {
                        return Ok(self.page(view, items, last));
                    }
                    bytes += entry.filter.len() + entry.collection.len() + ENTRY_OVERHEAD_BYTES;
                    items.push(Audited { recorded, ordinal, part, entry });
                }
                last = Some(position);
            }
            if examined >= MAX_EXAMINED {
                return Ok(self.page(view, items, last));
            }
        }
        Ok(self.page(view, items, None))
    }

    /// Whether one position comes before another in the order of this list.
    fn precedes(&self, one: &[u8], other: &[u8]) -> bool {
        if self.newest_first { one > other } else { one < other }
    }

    fn next_record(&self, changes: &mut Scan<'_>, reads: &mut Scan<'_>) -> Result<Option<(Key, Record)>> {
        let is_read_next = match (changes.peek()?, reads.peek()?) {
            (Some(change), Some(read)) => self.precedes(&read.user_bytes(), &change.user_bytes()),
            (change, _) => change.is_none(),
        };
        Ok(if is_read_next { reads.batch.pop_front() } else { changes.batch.pop_front() })
    }

    fn page(&self, view: &View, items: Vec<Audited>, last: Option<Vec<u8>>) -> Page<Audited> {
        let revision = view.revision();
        let cursor = |position: Vec<u8>| Cursor { revision, fingerprint: self.fingerprint, position: position.into() };
        Page { items, next_cursor: last.map(|last| cursor(last).encode()).unwrap_or_default(), revision }
    }
}

/// Reads the records of one chain in the order of a list, skipping sealed ranges outside the filter's time range.
struct Scan<'a> {
    list: &'a List,
    view: &'a View,
    chain: Chain,
    /// The range of keys that is not read yet.
    start: Vec<u8>,
    end: Option<Vec<u8>>,
    batch: VecDeque<(Key, Record)>,
    is_last_batch: bool,
}

impl<'a> Scan<'a> {
    /// Begins at the record with the key `from`, or at the beginning of the list.
    fn new(list: &'a List, view: &'a View, chain: Chain, from: Option<&[u8]>) -> Result<Self> {
        let retained = first_retained(view, chain)?;
        let (start, end) = match list.newest_first {
            true => (retained, from.map(successor)),
            false => (retained.max(from.unwrap_or_default().to_vec()), None),
        };
        Ok(Self { list, view, chain, start, end, batch: VecDeque::new(), is_last_batch: false })
    }

    /// The key of the next record, which is then the first of `batch`.
    fn peek(&mut self) -> Result<Option<&Key>> {
        if self.batch.is_empty() && !self.is_last_batch {
            self.batch = if self.list.newest_first { self.read_backward()? } else { self.read_forward()? }.into();
            self.is_last_batch = self.batch.len() < READ_BATCH;
        }
        Ok(self.batch.front().map(|(key, _)| key))
    }

    fn read_forward(&mut self) -> Result<Vec<(Key, Record)>> {
        self.skip_forward()?;
        let records = self.view.records(self.chain.records(), &self.start, None, READ_BATCH)?;
        if let Some((key, _)) = records.last() {
            self.start = successor(&key.user_bytes());
        }
        Ok(records)
    }

    fn read_backward(&mut self) -> Result<Vec<(Key, Record)>> {
        self.end = self.end.take().map(|end| self.skip_backward(end)).transpose()?;
        let records = self.view.records_back(self.chain.records(), &self.start, self.end.as_deref(), READ_BATCH)?;
        if let Some((key, _)) = records.last() {
            self.end = Some(key.user_bytes().to_vec());
        }
        Ok(records)
    }

    /// Moves `start` over sealed ranges outside the filter's time range.
    fn skip_forward(&mut self) -> Result<()> {
        let filter = &self.list.filter;
        if filter.since_ms.is_none() && filter.until_ms.is_none() {
            return Ok(());
        }
        let mut batch_size = 1;
        loop {
            let seals = self.view.records(self.chain.seals(), &self.start, None, batch_size)?;
            let ended = seals.len() < batch_size;
            for (key, record) in seals {
                // The time range of a damaged seal is unknown, so its records cannot be skipped.
                let Some(seal) = StoredSeal::decode(&record) else { return Ok(()) };
                let (first_ms, last_ms) = seal.times();
                if filter.overlaps(first_ms, last_ms) {
                    return Ok(());
                }
                self.start = successor(&key.user_bytes());
            }
            if ended {
                return Ok(());
            }
            batch_size = READ_BATCH;
        }
    }

    /// Moves `end` back over sealed ranges outside the filter's time range, but not beyond `start`.
    fn skip_backward(&self, mut end: Vec<u8>) -> Result<Vec<u8>> {
        let filter = &self.list.filter;
        let mut covering = None;
        if filter.until_ms.is_some() {
            let next = self.view.records(self.chain.seals(), &end, None, 1)?.pop();
            covering = next.and_then(|(_, record)| StoredSeal::decode(&record));
        }
        while let Some(seal) = covering.filter(|_| end > self.start) {
            let (first_ms, last_ms) = seal.times();
            let range_start = successor(&seal.previous);
            // A forged seal may point forward.
            if filter.overlaps(first_ms, last_ms) || range_start >= end {
                break;
            }
            end = range_start;
            covering = StoredSeal::read(self.view, self.chain, &seal.previous)?;
        }
        Ok(end.max(self.start.clone()))
    }
}
