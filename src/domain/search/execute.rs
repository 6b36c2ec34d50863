//! The query executor: reads what the scan finds, filters it, and fills the page.

use bytes::Bytes;
use meshstore_api::{
    Error, Result,
    error::Fault,
    model::{Key, Record, query::Explanation},
    redact,
};
use meshstore_core::{View, view::IndexEntry};

use super::{
    Paging, ResultPage, SearchIndex, Searchable,
    entry_filter::EntryFilter,
    plan::Scan,
    probe::{RECORD_WORK, Rivals},
    ranges::Span,
};
use crate::list::{malformed_cursor, successor};

/// How many records are read at once. This limits the memory used on top of the page.
pub(super) const READ_BATCH: usize = 32;
/// Largest batch, used while records are small: each range read costs as much as a few dozen small records. Large records may
/// follow, so this also bounds memory.
const MAX_READ_BATCH: usize = 128;
/// A batch grows beyond [`READ_BATCH`] only if it stays within this size, estimated from the largest record of the previous batch.
const READ_BATCH_BYTES: usize = 1 << 20;
/// The view is checked whenever the filter has gone through this many bytes. A check reads the clock, which costs a significant
/// fraction of examining a small record.
pub(crate) const BYTES_PER_CHECK: usize = 8 << 10;
/// Bytes that a record or an entry counts towards [`BYTES_PER_CHECK`] in addition to its size.
const EXAMINE_OVERHEAD_BYTES: usize = 128;
/// Length of the hash of the sort fields in a cursor.
const CHECKSUM_BYTES: usize = 4;

/// Gets each record of a scan, and returns whether to continue.
type Visitor<'v, E> = dyn FnMut(&mut E, Key, Record) -> Result<bool> + 'v;

/// The page so far.
struct Page<T> {
    items: Vec<T>,
    bytes: usize,
    to_skip: usize,
    /// Whether there are more records than fit.
    has_more: bool,
    /// The last record.
    last: Option<(Key, Record)>,
    /// The cursor of the next page, once the page is filled and if there is one.
    next_cursor: String,
}

impl<T> Page<T> {
    fn new(paging: &Paging) -> Self {
        Self {
            items: vec![],
            bytes: 0,
            to_skip: paging.offset,
            has_more: false,
            last: None,
            next_cursor: String::new(),
        }
    }
}

/// The last record of the previous page of a sorted search.
pub(super) struct LastRecord {
    pub(super) sort_key: Vec<u8>,
    /// Its key within the scope.
    pub(super) user_key: Bytes,
    pub(super) record: Record,
}

/// Plans and executes a search.
pub(crate) struct Executor<'r, S: Searchable> {
    pub(super) source: &'r S,
    pub(super) view: &'r View,
    pub(super) paging: &'r Paging,
    page: Page<S::Item>,
    pub(super) rivals: Rivals<'r>,
    pub(super) explanation: Explanation,
    /// Whether records are read with their index entries.
    reads_entries: bool,
    filter_cost: usize,
    /// Bytes that the filter has processed since the view was last checked.
    unchecked_bytes: usize,
}

impl<'r, S: Searchable> Executor<'r, S> {
    pub(crate) fn new(source: &'r S, view: &'r View, paging: &'r Paging, explanation: Explanation) -> Self {
        Self {
            source,
            view,
            paging,
            page: Page::new(paging),
            rivals: Rivals::default(),
            explanation,
            reads_entries: false,
            filter_cost: source.filter_cost().max(1),
            unchecked_bytes: 0,
        }
    }

    /// Fills the page. Errors: `InvalidArgument` for a cursor that this store did not issue; `Refused` if sorting would
    /// take too much memory.
    pub(crate) fn fill(&mut self, scan: &Scan<'_>) -> Result<()> {
        if self.paging.zero_limit {
            return Ok(());
        }
        self.fill_items(scan)?;
        if let Some(winner) = self.take_winner() {
            self.page = Page::new(self.paging);
            self.explanation.returned = 0;
            return self.fill(&winner);
        }
        let Some((key, record)) = self.page.last.take().filter(|_| self.page.has_more) else { return Ok(()) };
        let (index, sort_key) = match scan {
            _ if self.paging.sorted => (self.paging.index, Some(self.source.sort_key(self.view, &key, &record)?)),
            Scan::Index(path) if !path.ordered => {
                (Some(path.index.scope), Some(self.source.entry(self.view, path.index, &key, &record)?))
            }
            _ => (None, None),
        };
        let mut position = key.user_bytes().to_vec();
        position.extend(sort_key.iter().flat_map(|sort_key| sort_key_checksum(sort_key)));
        self.page.next_cursor = self.paging.cursor(self.view.revision(), index, position.into());
        Ok(())
    }

    /// Adds records until the page is full. A scan of an index also ends when a rival wins.
    fn fill_items(&mut self, scan: &Scan<'_>) -> Result<()> {
        let after = self.paging.after.as_ref().map(|cursor| cursor.position.clone());
        if self.paging.sorted {
            let after = after.map(|position| self.resolve_cursor(&position)).transpose()?;
            return match scan {
                Scan::Index(path) => self.fill_in_index_order(path, after),
                scan => self.fill_by_sorting(scan, after),
            };
        }
        match scan {
            Scan::Index(path) => {
                // With a cursor, all records in its ranges have the same entry, so they are in key order.
                let key = after.map(|user_key| self.source.records().key(&user_key));
                let from = key.and_then(|key| path.position(&key)).map(|position| successor(&position));
                let mut filter = self.entry_filter(path.index);
                self.scan_index(path, from, |executor, entry| executor.offer_entry(filter.as_mut(), entry))
            }
            Scan::Candidates(candidates) if candidates.ranked => self.fill_ranked(&candidates.keys, after),
            scan => self.for_each_candidate(scan, after.map(|user_key| successor(&user_key)), Self::offer),
        }
    }

    /// Calls `visit` for each matching record of a scan in key order, until it returns false.
    pub(crate) fn visit(&mut self, scan: &Scan<'_>, visit: impl FnMut(Key, Record) -> Result<bool>) -> Result<()> {
        self.reads_entries = true;
        self.scan(scan, visit)
    }

    /// Like [`visit`](Self::visit), but the records may lack their index entries.
    pub(crate) fn scan(&mut self, scan: &Scan<'_>, mut visit: impl FnMut(Key, Record) -> Result<bool>) -> Result<()> {
        self.for_each_candidate(scan, None, |executor, key, record| {
            if !executor.examine(&key, &record)? {
                return Ok(true);
            }
            executor.explanation.returned += 1;
            visit(key, record)
        })
    }

    /// Counts the matching records. Those whose index entries are enough to decide are not read.
    pub(crate) fn count(&mut self, scan: &Scan<'_>) -> Result<u64> {
        self.explanation.returned = 0;
        if let Scan::Index(path) = scan {
            let mut filter = EntryFilter::new(self.source, self.view, path.index);
            self.scan_index(path, None, |executor, entry| {
                let matches = match executor.examine_entry(filter.as_mut(), entry)? {
                    Some(matches) => matches,
                    None => executor.examine(&entry.record_key, &executor.record(&entry.record_key)?)?,
                };
                executor.explanation.returned += u64::from(matches);
                Ok(!executor.rivals.has_winner())
            })?;
        } else {
            self.scan(scan, |_, _| Ok(true))?;
        }
        match self.take_winner() {
            Some(winner) => self.count(&winner),
            None => Ok(self.explanation.returned),
        }
    }

    /// How the search was executed so far.
    pub(crate) fn explanation(&self) -> &Explanation {
        &self.explanation
    }

    /// The finished page.
    pub(crate) fn into_page(self) -> ResultPage<S::Item> {
        let Page { items, next_cursor, .. } = self.page;
        ResultPage { items, next_cursor, explanation: self.explanation }
    }

    /// Looks up the last record of the previous page: its sort fields, key and content. The cursor contains a hash of the sort
    /// fields, because a transaction may have changed the record since.
    fn resolve_cursor(&self, position: &Bytes) -> Result<LastRecord> {
        let checksum_start = position.len().checked_sub(CHECKSUM_BYTES).ok_or_else(malformed_cursor)?;
        let user_key = position.slice(..checksum_start);
        let checksum = position.slice(checksum_start..);
        let key = self.source.records().key(&user_key);
        // Unless the cursor is forged, the record exists in the committed state of this revision.
        let is_committed = self.view.committed().record(&key)?.is_some();
        let record = self
            .view
            .record(&key)?
            .ok_or_else(|| if is_committed { cursor_record_changed() } else { malformed_cursor() })?;
        let sort_key = self.source.sort_key(self.view, &key, &record)?;
        if sort_key_checksum(&sort_key) != *checksum {
            return Err(cursor_record_changed());
        }
        Ok(LastRecord { sort_key, user_key, record })
    }

    fn find_record(&self, key: &Key) -> Result<Option<Record>> {
        if self.reads_entries { self.view.record(key) } else { self.view.record_without_entries(key) }
    }

    /// Reads a record that an index refers to.
    pub(super) fn record(&self, key: &Key) -> Result<Record> {
        self.find_record(key)?.ok_or_else(|| {
            self.view.fault(Fault::bug(format!(
                "an index names the record {}, which is not there",
                redact::key(key.as_bytes())
            )))
        })
    }

    /// The filter for the entries of an index, if the index covers it. A transaction reads the records instead, so that they
    /// are in its read set.
    pub(super) fn entry_filter<'f>(&self, index: &'f SearchIndex) -> Option<EntryFilter<'f, S>>
    where
        'r: 'f,
    {
        if self.view.is_uncommitted() { None } else { EntryFilter::new(self.source, self.view, index) }
    }

    /// Accounts in advance for evaluating the filter on this many bytes, since a large record and a long filter can
    /// take a long time.
    fn charge(&mut self, bytes: usize) -> Result<()> {
        self.unchecked_bytes += (bytes + EXAMINE_OVERHEAD_BYTES) * self.filter_cost;
        while self.unchecked_bytes >= BYTES_PER_CHECK {
            self.unchecked_bytes -= BYTES_PER_CHECK;
            self.view.check()?;
        }
        Ok(())
    }

    pub(super) fn begin_examining(&mut self, record: &Record) -> Result<()> {
        self.explanation.values_examined += 1;
        self.charge(record.value.len())
    }

    /// Whether a record matches the filter.
    pub(super) fn examine(&mut self, key: &Key, record: &Record) -> Result<bool> {
        self.begin_examining(record)?;
        let matches = self.source.matches(self.view, key, record)?;
        if !matches {
            self.waste(RECORD_WORK)?;
        }
        Ok(matches)
    }

    /// Whether the record of an entry matches the filter; `None` if the entry is not enough to decide.
    pub(super) fn examine_entry(
        &mut self,
        filter: Option<&mut EntryFilter<'_, S>>,
        entry: &IndexEntry,
    ) -> Result<Option<bool>> {
        let Some(filter) = filter else { return Ok(None) };
        self.charge(entry.entry_key.len())?;
        let matches = filter.matches(entry);
        if matches == Some(false) {
            self.waste(1)?;
        }
        Ok(matches)
    }

    /// Puts a record on the page if it matches. Returns whether to continue.
    fn offer(&mut self, key: Key, record: Record) -> Result<bool> {
        if self.examine(&key, &record)? { self.accept(key, Some(record)) } else { Ok(true) }
    }

    /// Like [`offer`](Self::offer), for the record of an index entry. If the entry is enough to evaluate the filter,
    /// the record is read only if it is returned. It counts as examined either way.
    pub(super) fn offer_entry(&mut self, filter: Option<&mut EntryFilter<'_, S>>, entry: &IndexEntry) -> Result<bool> {
        let key = &entry.record_key;
        let goes_on = match self.examine_entry(filter, entry)? {
            None => self.offer(key.clone(), self.record(key)?)?,
            Some(matches) => {
                self.explanation.values_examined += 1;
                !matches || self.accept(key.clone(), None)?
            }
        };
        Ok(goes_on && !self.rivals.has_winner())
    }

    /// Skips a matching record, or puts it on the page. Returns whether to continue.
    fn accept(&mut self, key: Key, record: Option<Record>) -> Result<bool> {
        if self.page.to_skip > 0 {
            self.page.to_skip -= 1;
            return Ok(true);
        }
        self.push(key, record)
    }

    /// Puts a matching record on the page, and reads it unless it is given. Returns whether to continue.
    pub(super) fn push(&mut self, key: Key, record: Option<Record>) -> Result<bool> {
        if self.page.items.len() >= self.paging.limit {
            self.page.has_more = true;
            return Ok(false);
        }
        let record = record.map_or_else(|| self.record(&key), Ok)?;
        let is_first = self.page.items.is_empty();
        let (item, bytes) = match self.source.item(self.view, &key, &record) {
            // The item is too large for any page. Return the items before it first; the next page reports the error.
            Err(Error::Refused(_)) if !is_first => {
                self.page.has_more = true;
                return Ok(false);
            }
            item => item?,
        };
        if !is_first && self.page.bytes + bytes > self.paging.bytes {
            self.page.has_more = true;
            return Ok(false);
        }
        self.page.bytes += bytes;
        self.page.items.push(item);
        self.explanation.returned += 1;
        self.page.last = Some((key, record));
        Ok(true)
    }

    /// Calls `visit` for each record of a scan in key order, from the key `from` on, until it returns false. If a rival wins, the
    /// remaining records are the winner's.
    pub(super) fn for_each_candidate(
        &mut self,
        scan: &Scan<'_>,
        from: Option<Vec<u8>>,
        mut visit: impl FnMut(&mut Self, Key, Record) -> Result<bool>,
    ) -> Result<()> {
        let mut stopped_at = None;
        self.read(scan, &from.unwrap_or_default(), &mut |executor, key, record| {
            let goes_on = visit(executor, key.clone(), record)?;
            stopped_at = (goes_on && executor.rivals.has_winner()).then_some(key);
            Ok(goes_on && stopped_at.is_none())
        })?;
        match stopped_at.zip(self.take_winner()) {
            Some((last, winner)) => self.read(&winner, &successor(&last.user_bytes()), &mut visit),
            None => Ok(()),
        }
    }

    fn read(&mut self, scan: &Scan<'_>, from: &[u8], visit: &mut Visitor<'_, Self>) -> Result<()> {
        match scan {
            Scan::Keys(spans) => {
                for span in spans {
                    if !self.read_span(span, from, visit)? {
                        break;
                    }
                }
            }
            Scan::Candidates(candidates) => {
                let first = candidates.keys.partition_point(|key| key.as_ref() < from);
                for key in candidates.keys.iter().skip(first) {
                    let key = self.source.records().key(key);
                    let record = self.record(&key)?;
                    if !visit(self, key, record)? {
                        break;
                    }
                }
            }
            Scan::Index(path) => self.scan_index(path, None, |executor, entry| {
                let record = executor.record(&entry.record_key)?;
                visit(executor, entry.record_key.clone(), record)
            })?,
        }
        Ok(())
    }

    /// Visits the records in a range of keys. Returns whether to continue.
    fn read_span(&mut self, span: &Span, from: &[u8], visit: &mut Visitor<'_, Self>) -> Result<bool> {
        if span.is_single_key() {
            if span.start.as_slice() < from {
                return Ok(true);
            }
            self.explanation.keys_examined += 1;
            let key = self.source.records().key(&span.start);
            return self.find_record(&key)?.map_or(Ok(true), |record| visit(self, key, record));
        }
        let mut start = from.max(&span.start).to_vec();
        let mut batch_size = READ_BATCH;
        loop {
            let read_records = if self.reads_entries { View::records } else { View::records_without_entries };
            let page = read_records(self.view, self.source.records(), &start, span.end.as_deref(), batch_size)?;
            let read_count = page.len();
            let largest = page.iter().map(|(_, record)| record.value.len()).max().unwrap_or_default();
            if let Some((key, _)) = page.last() {
                start = successor(&key.user_bytes());
            }
            for (key, record) in page {
                self.explanation.keys_examined += 1;
                if !visit(self, key, record)? {
                    return Ok(false);
                }
            }
            if read_count < batch_size {
                return Ok(true);
            }
            batch_size = self.next_batch_size(read_count, largest);
        }
    }

    /// How many records to read at once after `read` records, the largest of which has `largest` bytes: more if they are small,
    /// but not more than the page is likely to need.
    fn next_batch_size(&self, read: usize, largest: usize) -> usize {
        // Reading ahead would enlarge the read set of an interactive transaction, and cause conflicts.
        if self.view.is_uncommitted() {
            return READ_BATCH;
        }
        let needed = if self.paging.sorted { usize::MAX } else { self.estimate_remaining_reads() };
        needed.min(READ_BATCH_BYTES / largest.max(1)).min(read * 2).clamp(READ_BATCH, MAX_READ_BATCH)
    }

    /// Estimates how many more records must be read to fill the page, assuming that the match rate stays the same.
    fn estimate_remaining_reads(&self) -> usize {
        let found = self.paging.offset - self.page.to_skip + self.page.items.len();
        let missing = (self.paging.limit - self.page.items.len()).saturating_add(self.page.to_skip).saturating_add(1);
        let examined = usize::try_from(self.explanation.values_examined).unwrap_or(usize::MAX);
        missing.saturating_mul(examined / found.max(1))
    }

    /// Fills the page from keys that are already in the requested order. `after` is the key of the previous page's last
    /// record.
    fn fill_ranked(&mut self, keys: &[Bytes], after: Option<Bytes>) -> Result<()> {
        let from = match after {
            None => 0,
            Some(last) => keys.iter().position(|key| *key == last).ok_or_else(cursor_record_changed)? + 1,
        };
        for key in keys.iter().skip(from) {
            let key = self.source.records().key(key);
            let record = self.record(&key)?;
            if !self.offer(key, record)? {
                break;
            }
        }
        Ok(())
    }
}

fn cursor_record_changed() -> Error {
    Error::Refused("this transaction has changed the last item of the previous page: start the query again".into())
}

/// A short hash of a record's sort fields.
fn sort_key_checksum(sort_key: &[u8]) -> [u8; CHECKSUM_BYTES] {
    crc32c::crc32c(sort_key).to_be_bytes()
}
