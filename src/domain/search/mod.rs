//! The query engine: plans and executes queries over the records of a scope. What a filter means is in [`crate::query`].
//!
//! A search finds the matching records, in the requested order, page by page, with the help of indexes.
//!
//! A [`Searchable`] describes what is searched: the values of a namespace, or the documents of a collection.
//! [`mod@plan`] chooses what to read, and [`execute`] reads it and builds the page. If an index covers all fields of
//! the filter, the filter is evaluated on its entries ([`entry_filter`]): then only the records of the page are read,
//! and none for a count.
//!
//! * **Order**: by the sort fields, then by key; without sort fields, by key. A caller that [wants](Wanted) any order may get that
//!   of an index. Its cursor then names the index, and the next pages are those of a search that is sorted by the index's fields.
//! * **Pages** are all read at the revision of the first one. A cursor identifies the last record that was returned,
//!   and the order, but not the plan. That record's position, in an index or among sorted records, is looked up at that
//!   revision. So a cursor works on any node. Only inside a transaction can that record change between
//!   pages. An unsorted query then continues after its key; a sorted query must be restarted if the record's sort
//!   fields were changed.
//! * **Memory**: a sort keeps only keys and sort fields ([`sort`]). If these exceed [`limits::SORT_BYTES`] for the
//!   page's records plus the records that its offset skips, the search is refused with an error that says how to avoid
//!   this.
//! * **Time**: for every few kilobytes that its filter processes, the search checks whether the caller is still
//!   waiting. So an abandoned search ends soon, and a view can estimate from the number of checks how much work was
//!   done.
//!
//! Invariants of an index: each record that it covers has at least one entry in it. The entries depend on the record alone, and are
//! encoded by [`order`](super::query::order), so they have the order of the fields. Special entries, the *marks* ([`MARK_PREFIX`]),
//! say that some record makes the index unfit for a purpose, such as sorting.

pub(super) mod backfill;
mod entry_filter;
mod execute;
mod index_scan;
mod phantoms;
mod plan;
mod probe;
mod ranges;
mod sort;

use bytes::{Buf as _, Bytes};
use meshstore_api::{
    Error, Result, limits,
    model::{Key, Record, ScopeId, keyspace, query::Explanation},
};
use meshstore_core::View;

pub(super) use self::{
    entry_filter::IndexedFields,
    execute::{BYTES_PER_CHECK, Executor},
    phantoms::phantom_guards,
    plan::{Candidates, Scan, Wanted},
    ranges::{ENTRY_BATCH, Span},
};
use super::{
    list::{Cursor, malformed_cursor, page_limit},
    query::{Field, order::By},
};

/// The prefix of marks. They sort before all other entries, which begin at [`FIRST_ENTRY`]. A transaction that finds marks does not
/// depend on them at its commit: they only make its plans more cautious.
pub(super) const MARK_PREFIX: &[u8] = &[keyspace::INDEX_MARK];
/// The mark of a record with a truncated field. An index that contains it cannot be used for sorting.
pub(super) const TRUNCATED_MARK: &[u8] = &[keyspace::INDEX_MARK];
/// The lowest possible entry that is not a mark.
pub(super) const FIRST_ENTRY: &[u8] = &[keyspace::INDEX_MARK + 1];

/// Memory for a key that a search keeps, beyond its bytes.
const KEY_OVERHEAD_BYTES: usize = 64;

/// The memory of keys that a search keeps.
fn memory_bytes(keys: &[Bytes]) -> usize {
    keys.iter().map(|key| key.len() + KEY_OVERHEAD_BYTES).sum()
}

/// Whether an index has marks.
pub(super) fn has_marks(view: &View, index: u32) -> Result<bool> {
    view.has_any(ScopeId::new(keyspace::ENTRIES, index), MARK_PREFIX, Some(FIRST_ENTRY))
}

/// An index that a search may use.
pub(super) struct SearchIndex {
    /// Its name.
    pub(super) name: String,
    /// The scope of its entries.
    pub(super) scope: u32,
    /// Its fields.
    pub(super) by: Vec<By>,
    /// Whether a record may have several entries in it, not counting marks.
    pub(super) multikey: bool,
    /// Whether it has marks; `None` if that has not been checked.
    pub(super) has_marks: Option<bool>,
    pub(super) is_unique: bool,
    /// Whether a sort by its fields gives its order, as long as it has no marks.
    pub(super) has_sort_order: bool,
}

impl SearchIndex {
    fn is_unmarked(&self, view: &View) -> Result<bool> {
        Ok(!self.has_marks.map_or_else(|| has_marks(view, self.scope), Ok)?)
    }
}

/// A set of records that can be searched. The records passed to its methods may lack their index entries.
pub(super) trait Searchable {
    /// What a page contains for each record.
    type Item;

    /// The scope of its records.
    fn records(&self) -> ScopeId;
    /// A cache key that identifies the filter and the order; `None` if the results must not be cached, for instance
    /// because other callers would get different ones.
    fn cache_name(&self) -> Option<&str>;
    /// The approximate cost of evaluating the filter, in passes over a record.
    fn filter_cost(&self) -> usize;
    /// The index fields that the filter needs, including [`Field::Key`] if it needs the key; `None` if the index does
    /// not cover the filter.
    fn fields_for_filter<'i>(&'i self, view: &View, index: &'i SearchIndex) -> Option<Vec<&'i Field>>;
    /// Whether the record with these fields matches the filter; `None` if they are not enough to decide.
    fn matches_fields(&self, fields: &IndexedFields<'_>) -> Option<bool>;
    /// Whether a record matches the filter.
    fn matches(&self, view: &View, key: &Key, record: &Record) -> Result<bool>;
    /// The encoded sort fields of a record if it matches the filter; `None` if it does not.
    fn sort_key_if_match(&self, view: &View, key: &Key, record: &Record) -> Result<Option<Vec<u8>>>;
    /// The encoded sort fields of a record that is known to match.
    fn sort_key(&self, view: &View, key: &Key, record: &Record) -> Result<Vec<u8>>;
    /// The entry of a record in an index that has one entry for each record.
    fn entry(&self, view: &View, index: &SearchIndex, key: &Key, record: &Record) -> Result<Vec<u8>>;
    /// The item for a record, and its size in bytes. Errors: `Refused` if the item is too large for any page.
    fn item(&self, view: &View, key: &Key, record: &Record) -> Result<(Self::Item, usize)>;
}

/// Which page of a search is requested.
#[derive(Clone, Debug)]
pub(super) struct Paging {
    /// Max records on the page.
    limit: usize,
    /// Max bytes on the page. The first item may exceed it.
    bytes: usize,
    /// How many records are skipped before the first page.
    offset: usize,
    /// The last record of the previous page.
    after: Option<Cursor>,
    /// A hash of the search, used to reject a cursor of another search.
    fingerprint: u64,
    /// Whether there are sort fields.
    sorted: bool,
    /// The scope of the index whose fields are the sort fields, because the first page was read in its order.
    index: Option<u32>,
    /// Whether the limit is 0, so that the page is empty.
    zero_limit: bool,
}

impl Paging {
    /// Validates the paging parameters of a request.
    ///
    /// Errors: `InvalidArgument` for a limit or cursor that is malformed, or a cursor of another search.
    pub(super) fn new(limit: Option<u32>, offset: u64, cursor: &str, fingerprint: u64, sorted: bool) -> Result<Self> {
        if offset > 0 && !cursor.is_empty() {
            let rule = "must be 0 with a cursor: the first page has skipped these entries";
            return Err(Error::invalid("offset", offset.to_string(), rule));
        }
        let mut paging = Self {
            limit: page_limit(limit.unwrap_or_default())?,
            bytes: limits::LIST_BYTES,
            offset: usize::try_from(offset).unwrap_or(usize::MAX),
            fingerprint,
            sorted,
            zero_limit: limit == Some(0),
            ..Self::all()
        };
        match Cursor::parse(cursor, !fingerprint) {
            Ok(Some(mut after)) if !sorted => {
                paging.index = Some(after.position.try_get_u32().map_err(|_| malformed_cursor())?);
                paging.sorted = true;
                paging.after = Some(after);
            }
            _ => paging.after = Cursor::parse(cursor, fingerprint)?,
        }
        Ok(paging)
    }

    /// The cursor of the next page. One that names an `index` has the inverted fingerprint, so that no node takes it for a key.
    fn cursor(&self, revision: u64, index: Option<u32>, position: Bytes) -> String {
        let cursor = match index {
            None => Cursor { revision, fingerprint: self.fingerprint, position },
            Some(index) => {
                let position = [index.to_be_bytes().as_slice(), &position].concat().into();
                Cursor { revision, fingerprint: !self.fingerprint, position }
            }
        };
        cursor.encode()
    }

    /// The scope of the index by whose fields the search must be sorted, if the cursor names one.
    pub(super) fn index(&self) -> Option<u32> {
        self.index
    }

    /// How many records the page returns or skips.
    pub(super) fn size(&self) -> usize {
        self.limit.saturating_add(self.offset)
    }

    /// The key of the previous page's last record, unless the search is sorted.
    pub(super) fn last_key(&self) -> Option<&Bytes> {
        self.after.as_ref().filter(|_| !self.sorted).map(|cursor| &cursor.position)
    }

    /// Requests all records on a single page without limits.
    pub(super) fn all() -> Self {
        Self {
            limit: usize::MAX,
            bytes: usize::MAX,
            offset: 0,
            after: None,
            fingerprint: 0,
            sorted: false,
            index: None,
            zero_limit: false,
        }
    }

    /// The revision at which the page must be read, if it continues a search; `None` for the first page.
    pub(super) fn revision(&self) -> Option<u64> {
        self.after.as_ref().map(|cursor| cursor.revision)
    }

    /// A hash of the search.
    #[cfg(test)]
    pub(super) fn fingerprint(&self) -> u64 {
        self.fingerprint
    }

    /// Whether the page is empty because the limit is 0.
    pub(super) fn has_zero_limit(&self) -> bool {
        self.zero_limit
    }

    /// Checks that the cursor is valid for the view. Errors: `InvalidArgument` for a cursor that this store did not
    /// issue.
    pub(super) fn check(&self, view: &View) -> Result<()> {
        self.after.as_ref().map_or(Ok(()), |cursor| cursor.check_revision(view))
    }
}

/// The result of a search.
#[derive(Debug)]
pub(super) struct ResultPage<T> {
    pub(super) items: Vec<T>,
    /// The cursor for the next page; empty if this is the last one.
    pub(super) next_cursor: String,
    pub(super) explanation: Explanation,
}
