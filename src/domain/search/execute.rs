//! Executes a search: reads what the plan finds, filters it, sorts it, and fills the page.

use std::{cmp::Ordering, collections::BinaryHeap};

use bytes::Bytes;
use meshstore_api::{
    Error, Result,
    error::Fault,
    limits,
    model::{Key, Record, query::Explanation},
};
use meshstore_core::View;

use super::{
    super::list::{Cursor, successor},
    Paging, ResultPage, Searchable,
    plan::{Candidates, Plan, Span},
};

/// How many records are read at once. This limits the memory used beside the page.
const READ: usize = 32;
/// How many records are read at once after small ones, since each read of a range costs as much as reading some dozen of them. Large
/// records may follow, so this limits the memory, too.
const READ_SMALL: usize = 128;
/// More than [`READ`] records are read at once only if the largest ones before them would have fewer bytes together.
const READ_BYTES: usize = 1 << 20;
/// Length of the hash of the sort fields in a cursor.
const SUM_BYTES: usize = 4;
/// Memory for a key that is kept for sorting, beyond its bytes.
const OVERHEAD: usize = 64;

/// The page so far.
struct Page<T> {
    items: Vec<T>,
    bytes: usize,
    left_out: usize,
    /// Whether there are more records than fit.
    more: bool,
    /// The key of the last record, and its encoded sort fields.
    last: Option<(Bytes, Vec<u8>)>,
}

/// A search that is being executed.
pub(crate) struct Executor<'r, H: Searchable> {
    pub(super) home: &'r H,
    pub(super) view: &'r View,
    pub(super) terms: &'r Paging,
    page: Page<H::Item>,
    pub(super) explanation: Explanation,
}

impl<'r, H: Searchable> Executor<'r, H> {
    pub(crate) fn new(home: &'r H, view: &'r View, terms: &'r Paging, explanation: Explanation) -> Self {
        let page = Page { items: vec![], bytes: 0, left_out: terms.offset, more: false, last: None };
        Self { home, view, terms, page, explanation }
    }

    /// Fills the page. Errors: `InvalidArgument` for a cursor that this store did not make; `Refused` if sorting would take too
    /// much memory.
    pub(crate) fn fill(&mut self, plan: &Plan<'_>) -> Result<()> {
        let after = self.terms.after.as_ref().map(|cursor| cursor.position.clone());
        if self.terms.sorted {
            let after = after.map(|position| self.place(&position)).transpose()?;
            return match plan {
                Plan::Ordered(reach) => self.ordered(reach, after),
                plan => self.sorted(plan, after),
            };
        }
        match (plan, after) {
            (Plan::Ordered(reach), after) => {
                // All records in its ranges have the same entry, so they are in key order.
                let key = after.map(|name| self.home.records().key(&name));
                let from = key.and_then(|key| reach.position(&key)).map(|position| successor(&position));
                self.walk(reach, from, |run, key| {
                    let record = run.record(&key)?;
                    run.offer(&key, &record)
                })
            }
            (Plan::Candidates(Candidates { keys, ranked: true, .. }), after) => self.ranked(keys, after),
            (plan, after) => {
                let from = after.map(|name| successor(&name));
                self.each(plan, from, |run, key, record| run.offer(&key, &record))
            }
        }
    }

    /// Calls `visit` for each matching record, in any order, until it returns false.
    pub(crate) fn visit(&mut self, plan: &Plan<'_>, mut visit: impl FnMut(Key, Record) -> Result<bool>) -> Result<()> {
        self.each(plan, None, |run, key, record| match run.order_if_wanted(&key, &record)? {
            Some(_) => {
                run.explanation.returned += 1;
                visit(key, record)
            }
            None => Ok(true),
        })
    }

    /// How the search was executed so far.
    pub(crate) fn explanation(&self) -> &Explanation {
        &self.explanation
    }

    /// The finished page.
    pub(crate) fn into_page(self) -> ResultPage<H::Item> {
        let Page { items, more, last, .. } = self.page;
        let cursor = last.filter(|_| more).map(|(key, order)| Cursor {
            revision: self.view.revision(),
            fingerprint: self.terms.fingerprint,
            position: match self.terms.sorted {
                false => key,
                true => [key.as_ref(), &order_sum(&order)].concat().into(),
            },
        });
        let next_cursor = cursor.map(|cursor| cursor.text()).unwrap_or_default();
        ResultPage { next_cursor, items, explanation: self.explanation }
    }

    /// Looks up the last record of the previous page: its sort fields, key and content. The cursor contains a hash of the sort
    /// fields, because a transaction may have changed the record since.
    fn place(&self, position: &Bytes) -> Result<(Vec<u8>, Bytes, Record)> {
        let wrong = || Error::invalid("cursor", "", "must be the next_cursor of the previous page, unchanged");
        let at = position.len().checked_sub(SUM_BYTES).ok_or_else(wrong)?;
        let name = position.slice(..at);
        let sum = position.slice(at..);
        let key = self.home.records().key(&name);
        // Among committed records it exists at this revision, unless the cursor is forged.
        let committed = self.view.committed().record(&key)?.is_some();
        let record = self.view.record(&key)?.ok_or_else(|| if committed { changed() } else { wrong() })?;
        let order = self.home.sort_key(self.view, &key, &record)?;
        if order_sum(&order) != *sum {
            return Err(changed());
        }
        Ok((order, name, record))
    }

    /// Reads a record that an index refers to.
    pub(super) fn record(&self, key: &Key) -> Result<Record> {
        indexed(self.view, key)
    }

    /// The encoded sort fields of a record if it matches the filter.
    fn order_if_wanted(&mut self, key: &Key, record: &Record) -> Result<Option<Vec<u8>>> {
        self.explanation.values_examined += 1;
        // Asked for every record, since a large record and a long filter take time.
        self.view.check()?;
        self.home.sort_key_if_match(self.view, key, record)
    }

    /// Puts a record on the page if it matches. Returns whether to continue.
    pub(super) fn offer(&mut self, key: &Key, record: &Record) -> Result<bool> {
        let Some(order) = self.order_if_wanted(key, record)? else { return Ok(true) };
        if self.page.left_out > 0 {
            self.page.left_out -= 1;
            return Ok(true);
        }
        self.put(key, record, order)
    }

    /// Puts a matching record on the page. Returns whether to continue.
    fn put(&mut self, key: &Key, record: &Record, order: Vec<u8>) -> Result<bool> {
        if self.page.items.len() >= self.terms.limit {
            self.page.more = true;
            return Ok(false);
        }
        let is_first = self.page.items.is_empty();
        let (item, bytes) = match self.home.item(self.view, key, record) {
            // The item fits on no page. The items before it are returned first; the next page reports the error.
            Err(Error::Refused(_)) if !is_first => {
                self.page.more = true;
                return Ok(false);
            }
            item => item?,
        };
        if !is_first && self.page.bytes + bytes > self.terms.bytes {
            self.page.more = true;
            return Ok(false);
        }
        self.page.bytes += bytes;
        self.page.items.push(item);
        self.explanation.returned += 1;
        self.page.last = Some((key.user_bytes(), order));
        Ok(true)
    }

    /// Calls `visit` for each record that the plan finds, until it returns false. The records come in key order, unless the plan
    /// reads an index in its order. `from`: the first key to visit, if they come in key order.
    fn each(
        &mut self,
        plan: &Plan<'_>,
        from: Option<Vec<u8>>,
        mut visit: impl FnMut(&mut Self, Key, Record) -> Result<bool>,
    ) -> Result<()> {
        match plan {
            Plan::Keys(Span { start, end }) => {
                let mut start = from.unwrap_or_default().max(start.clone());
                let mut at_once = READ;
                loop {
                    let page = self.view.records(self.home.records(), &start, end.as_deref(), at_once)?;
                    let last = page.len() < at_once;
                    let read = page.len();
                    let largest = page.iter().map(|(_, record)| record.value.len()).max().unwrap_or_default();
                    if let Some((key, _)) = page.last() {
                        start = successor(&key.user_bytes());
                    }
                    for (key, record) in page {
                        self.explanation.keys_examined += 1;
                        if !visit(self, key, record)? {
                            return Ok(());
                        }
                    }
                    if last {
                        return Ok(());
                    }
                    at_once = self.next_read(read, largest);
                }
            }
            Plan::Picked(_, keys) | Plan::Candidates(Candidates { keys, .. }) => {
                let from = from.unwrap_or_default();
                let first = keys.partition_point(|key| key.as_ref() < from.as_slice());
                for key in keys.iter().skip(first) {
                    let key = self.home.records().key(key);
                    let record = self.record(&key)?;
                    if !visit(self, key, record)? {
                        return Ok(());
                    }
                }
                Ok(())
            }
            Plan::Ordered(reach) => self.walk(reach, None, |run, key| {
                let record = run.record(&key)?;
                visit(run, key, record)
            }),
        }
    }

    /// How many records to read at once after `read` records, the largest of which has `largest` bytes: the more, the smaller they
    /// are, but not more than the page is likely to need.
    fn next_read(&self, read: usize, largest: usize) -> usize {
        // A transaction depends on everything that it has read.
        if self.view.is_uncommitted() {
            return READ;
        }
        let needed = if self.terms.sorted { usize::MAX } else { self.needed() };
        needed.min(READ_BYTES / largest.max(1)).min(read * 2).clamp(READ, READ_SMALL)
    }

    /// How many records the rest of the page needs if as many of them match as so far.
    fn needed(&self) -> usize {
        let found = self.terms.offset - self.page.left_out + self.page.items.len();
        let missing = (self.terms.limit - self.page.items.len()).saturating_add(self.page.left_out).saturating_add(1);
        let examined = usize::try_from(self.explanation.values_examined).unwrap_or(usize::MAX);
        missing.saturating_mul(examined / found.max(1))
    }

    /// Puts records on the page that are in the requested order already. `after`: the last record of the previous page.
    fn ranked(&mut self, keys: &[Bytes], after: Option<Bytes>) -> Result<()> {
        let from = match after {
            None => 0,
            Some(last) => keys.iter().position(|key| *key == last).ok_or_else(changed)? + 1,
        };
        for key in keys.iter().skip(from) {
            let key = self.home.records().key(key);
            let record = self.record(&key)?;
            if !self.offer(&key, &record)? {
                break;
            }
        }
        Ok(())
    }

    /// Reads everything that the plan finds, and keeps the records that may belong on the page.
    fn sorted(&mut self, plan: &Plan<'_>, after: Option<(Vec<u8>, Bytes, Record)>) -> Result<()> {
        self.explanation.sorted = true;
        let after = after.map(|(order, name, _)| (order, name));
        let most = self.terms.limit.saturating_add(self.terms.offset).saturating_add(1);
        let mut first = BinaryHeap::new();
        let mut bytes = 0usize;
        let weight = |(order, key): &(Vec<u8>, Bytes)| order.len() + key.len() + OVERHEAD;
        self.each(plan, None, |run, key, record| {
            let Some(order) = run.order_if_wanted(&key, &record)? else { return Ok(true) };
            // Most records are behind the page, which shows before anything is kept of them.
            let is_behind = |(last, name): &(Vec<u8>, Bytes)| match order.cmp(last) {
                Ordering::Equal => key.user_bytes() > *name,
                ordering => ordering.is_gt(),
            };
            if first.len() >= most && first.peek().is_some_and(is_behind) {
                return Ok(true);
            }
            let place = (order, key.user_bytes());
            if after.as_ref().is_some_and(|after| place <= *after) {
                return Ok(true);
            }
            bytes += weight(&place);
            first.push(place);
            if first.len() > most {
                bytes -= first.pop().as_ref().map_or(0, weight);
            }
            if bytes > limits::SORT_BYTES { Err(too_much()) } else { Ok(true) }
        })?;
        let places = first.into_sorted_vec();
        for (order, name) in places.into_iter().skip(self.terms.offset) {
            let key = self.home.records().key(&name);
            let record = self.record(&key)?;
            if !self.put(&key, &record, order)? {
                break;
            }
        }
        Ok(())
    }
}

/// Reads a record that an index refers to.
pub(super) fn indexed(view: &View, key: &Key) -> Result<Record> {
    let missing = || view.fault(Fault::bug(format!("an index names the record {key}, which is not there")));
    view.record(key)?.ok_or_else(missing)
}

fn changed() -> Error {
    Error::Refused("this transaction has changed the last item of the previous page: start the query again".into())
}

/// A short hash of a record's sort fields.
fn order_sum(order: &[u8]) -> [u8; SUM_BYTES] {
    crc32c::crc32c(order).to_be_bytes()
}

fn too_much() -> Error {
    Error::Refused(format!(
        "the query would have to keep more than {} MiB of keys to sort them; narrow its filter, ask for a smaller limit or \
         offset (a cursor instead of it), or create an index with the fields that it sorts by",
        limits::SORT_BYTES >> 20
    ))
}
