//! Pagination over an ordered range. All pages of a list are read at the same revision.
//!
//! A cursor contains the revision of the list and the position where the page ended. So nothing is held open between
//! two calls, and later pages do not show writes made in between. If the caller waits too long between pages, its
//! revision may no longer be readable (`ViewTooOld`). To callers a cursor is opaque: base64 of a sealed envelope. It
//! also contains a hash of the query, since the position of another list would silently give wrong results. It is not
//! secret and grants nothing: even with a forged cursor only the range of the query is read.

use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use bytes::Bytes;
pub(super) use meshstore_api::model::key::successor;
use meshstore_api::{
    Error, Result, limits,
    model::{
        Key, Record, ScopeId,
        keyspace::Keyspace,
        mesh::{Page, PageRequest},
    },
};
use meshstore_core::View;
use meshstore_store::codec::{self, Kind};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

/// How many records are read at once. This bounds the memory needed besides the page itself, even for values of the
/// maximum size.
const READ_BATCH: usize = 32;
/// The first batch is smaller, since the size of the items is not known yet.
const FIRST_BATCH: usize = 8;
const CURSOR_RULE: &str = "must be the next_cursor of the previous page, unchanged";

/// The page size for a requested `limit`; 0 selects the default. Errors: `InvalidArgument`.
pub fn page_limit(limit: u32) -> Result<usize> {
    match limit as usize {
        0 => Ok(limits::PAGE_DEFAULT),
        limit if limit > limits::PAGE_MAX => {
            Err(Error::invalid("limit", limit.to_string(), format!("must be at most {}", limits::PAGE_MAX)))
        }
        limit => Ok(limit),
    }
}

/// The positions `start..end`. An `end` of `None` is unbounded.
#[derive(Debug)]
pub(super) struct Range {
    pub(super) start: Vec<u8>,
    pub(super) end: Option<Bytes>,
}

/// Reads one page of a range, continuing after the cursor of the previous page.
#[derive(Debug)]
pub(super) struct Pager {
    range: Range,
    fingerprint: u64,
    limit: usize,
    after: Option<Cursor>,
}

/// A pagination cursor: where a page ended. Frozen (kind `Cursor`, version 1).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Cursor {
    /// The revision that all pages show.
    pub(super) revision: u64,
    /// A hash of keyspace and query.
    pub(super) fingerprint: u64,
    /// The position of the last item that was returned.
    pub(super) position: Bytes,
}

/// A hash that distinguishes a query from all others.
pub(super) fn fingerprint(keyspace: Keyspace, query: &impl Serialize) -> u64 {
    xxh3_64(&codec::encode_payload(&(keyspace, query)))
}

/// A record and its position in a list.
type PositionedRecord = (Bytes, (Key, Record));

/// The `fetch` function of a list that shows the records of a scope.
pub(super) fn records(
    view: &View,
    scope: ScopeId,
) -> impl Fn(&[u8], Option<&[u8]>, usize) -> Result<Vec<PositionedRecord>> + '_ {
    move |start, end, limit| {
        let records = view.records(scope, start, end, limit)?;
        Ok(records.into_iter().map(|(key, record)| (key.user_bytes(), (key, record))).collect())
    }
}

impl Pager {
    /// Requests a page of `range`, which `query` selects in `keyspace`. Errors: `InvalidArgument` for the limit, and for a cursor
    /// that is malformed or belongs to another query.
    pub(super) fn open(keyspace: Keyspace, query: &impl Serialize, range: Range, page: &PageRequest) -> Result<Self> {
        let fingerprint = fingerprint(keyspace, query);
        let limit = page_limit(page.limit)?;
        let after = Cursor::parse(&page.cursor, fingerprint)?;
        Ok(Self { range, fingerprint, limit, after })
    }

    /// The revision at which the page must be read, if it continues a list; `None` for the first page.
    pub(super) fn revision(&self) -> Option<u64> {
        self.after.as_ref().map(|cursor| cursor.revision)
    }

    /// Reads the page. `fetch` returns up to `limit` raw entries with positions in `start..end`, in order. `item`
    /// converts each to an item and its size in bytes.
    pub(super) fn read<S, T>(
        &self,
        view: &View,
        fetch: impl Fn(&[u8], Option<&[u8]>, usize) -> Result<Vec<(Bytes, S)>>,
        item: impl Fn(&Bytes, S) -> Result<(T, usize)>,
    ) -> Result<Page<T>> {
        self.read_filtered(view, fetch, |position, source| item(position, source).map(Some))
    }

    /// Like [`read`](Self::read), but `item` may skip an entry by returning `None`.
    pub(super) fn read_filtered<S, T>(
        &self,
        view: &View,
        fetch: impl Fn(&[u8], Option<&[u8]>, usize) -> Result<Vec<(Bytes, S)>>,
        mut item: impl FnMut(&Bytes, S) -> Result<Option<(T, usize)>>,
    ) -> Result<Page<T>> {
        if let Some(cursor) = &self.after {
            cursor.check_revision(view)?;
        }
        let mut items = Vec::new();
        let mut bytes = 0usize;
        let mut last_position = Bytes::new();
        let mut start = self.start();
        let mut has_skipped_items = false;
        let mut max_batch = FIRST_BATCH;
        loop {
            if self.range.end.as_ref().is_some_and(|end| start.as_slice() >= end.as_ref()) {
                return Ok(self.page(view, items, None));
            }
            // Fetch one more item than fits on the page, to detect whether there is another page.
            let batch_size = if has_skipped_items { max_batch } else { (self.limit - items.len() + 1).min(max_batch) };
            let chunk = fetch(&start, self.range.end.as_deref(), batch_size)?;
            let is_last_batch = chunk.len() < batch_size;
            if let Some((position, _)) = chunk.last() {
                start = successor(position);
            }
            for (position, source) in chunk {
                let Some((next, size)) = item(&position, source)? else {
                    has_skipped_items = true;
                    continue;
                };
                if items.len() == self.limit || (!items.is_empty() && bytes + size > limits::LIST_BYTES) {
                    return Ok(self.page(view, items, Some(last_position)));
                }
                items.push(next);
                bytes += size;
                last_position = position;
            }
            if is_last_batch {
                return Ok(self.page(view, items, None));
            }
            max_batch = (limits::PAGE_BYTES / (bytes / items.len().max(1)).max(1)).clamp(1, READ_BATCH);
        }
    }

    fn start(&self) -> Vec<u8> {
        let start = self.range.start.clone();
        match &self.after {
            // A forged position before the range must not widen it.
            Some(cursor) => successor(&cursor.position).max(start),
            None => start,
        }
    }

    fn page<T>(&self, view: &View, items: Vec<T>, last: Option<Bytes>) -> Page<T> {
        let revision = view.revision();
        let next = last.map(|position| Cursor { revision, fingerprint: self.fingerprint, position }.encode());
        Page { items, next_cursor: next.unwrap_or_default(), revision }
    }
}

impl Cursor {
    /// Encodes the cursor as the opaque page token that callers get.
    pub(super) fn encode(&self) -> String {
        URL_SAFE_NO_PAD.encode(codec::encode(Kind::Cursor, self))
    }

    /// Checks that the view is at the cursor's revision. Errors: `InvalidArgument`.
    pub(super) fn check_revision(&self, view: &View) -> Result<()> {
        if self.revision == view.revision() {
            return Ok(());
        }
        let rule = format!("is for revision {}, but this store is at {}", self.revision, view.revision());
        Err(Error::invalid("cursor", "", rule))
    }

    /// Decodes a page token that [`encode`](Self::encode) made; `None` if it is empty. Errors: `InvalidArgument` if it is
    /// malformed or belongs to another query.
    pub(super) fn parse(text: &str, fingerprint: u64) -> Result<Option<Self>> {
        if text.is_empty() {
            return Ok(None);
        }
        let malformed = || Error::invalid("cursor", text, CURSOR_RULE);
        if text.len() > limits::CURSOR_BYTES {
            return Err(malformed());
        }
        let sealed = URL_SAFE_NO_PAD.decode(text).map_err(|_| malformed())?;
        let cursor: Self = codec::decode(Kind::Cursor, &sealed).map_err(|_| malformed())?;
        if cursor.fingerprint != fingerprint {
            return Err(Error::invalid("cursor", text, "belongs to another list, or to another filter of this one"));
        }
        Ok(Some(cursor))
    }
}

/// The error for a cursor whose position this store did not issue.
pub(super) fn malformed_cursor() -> Error {
    Error::invalid("cursor", "", CURSOR_RULE)
}

#[cfg(test)]
mod tests {
    use meshstore_api::model::mesh::{Message, MessageFilter};
    use proptest::prelude::*;

    use super::{
        super::mesh::{config, message, route, state},
        *,
    };
    use crate::testing::Pairs;

    fn states(count: usize, bytes: usize) -> Pairs {
        let mut pairs = Pairs::default();
        for n in 0..count {
            pairs.put(state::put(&format!("k{n:04}"), Bytes::from(vec![b'v'; bytes])).unwrap());
        }
        pairs
    }

    fn page(pairs: &Pairs, limit: u32, cursor: &str) -> Page<String> {
        let page = PageRequest { limit, cursor: cursor.into() };
        let page = state::list("", &page).unwrap().read(&pairs.view(7)).unwrap();
        Page {
            items: page.items.into_iter().map(|(key, _)| key).collect(),
            next_cursor: page.next_cursor,
            revision: page.revision,
        }
    }

    fn rule(cursor: &str) -> String {
        match state::list("", &PageRequest { limit: 0, cursor: cursor.into() }) {
            Err(Error::InvalidArgument { field, rule, .. }) if field == "cursor" => rule,
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn pages_follow_each_other_without_gap_or_repetition() {
        let pairs = states(100, 10);
        for limit in [1, 7, 31, 32, 33, 99, 100, 101] {
            let mut keys = Vec::new();
            let mut cursor = String::new();
            loop {
                let page = page(&pairs, limit, &cursor);
                assert!(page.items.len() == limit as usize || page.next_cursor.is_empty());
                assert!(!page.items.is_empty());
                keys.extend(page.items);
                cursor = page.next_cursor;
                if cursor.is_empty() {
                    break;
                }
            }
            assert_eq!(keys, (0..100).map(|n| format!("k{n:04}")).collect::<Vec<_>>(), "{limit}");
        }
        assert_eq!(page(&states(101, 1), 0, "").items.len(), limits::PAGE_DEFAULT);
        assert_eq!(page(&Pairs::default(), 0, "").next_cursor, "");
    }

    #[test]
    fn a_page_ends_early_at_its_byte_limit() {
        let pairs = states(4, limits::VALUE_BYTES);
        let first = page(&pairs, 10, "");
        assert_eq!(first.items, ["k0000", "k0001", "k0002"]);
        assert_eq!(page(&pairs, 10, &first.next_cursor).items, ["k0003"]);
        assert_eq!(page(&states(9, limits::LIST_BYTES / 4), 10, "").items.len(), 3, "what would not fit is not on it");
    }

    #[test]
    fn the_limit_is_bounded() {
        let with_limit = |limit| state::list("", &PageRequest { limit, cursor: String::new() });
        assert!(with_limit(1_000).is_ok());
        assert!(matches!(with_limit(1_001), Err(Error::InvalidArgument { field, .. }) if field == "limit"));
    }

    #[test]
    fn a_prefix_selects_exactly_its_keys() {
        let mut pairs = Pairs::default();
        for key in ["a", "a/", "a/1", "a/1/2", "a0", "b", "\u{10ffff}", "\u{10ffff}x"] {
            pairs.put(config::save(key, "1".into()).unwrap());
            pairs.put(route::save(key, "2".into()).unwrap());
        }
        let keys = |prefix: &str| {
            config::list_keys(prefix, &PageRequest::default()).unwrap().read(&pairs.view(1)).unwrap().items
        };
        assert_eq!(keys("a/"), ["a/", "a/1", "a/1/2"]);
        assert_eq!(keys("\u{10ffff}"), ["\u{10ffff}", "\u{10ffff}x"]);
        assert_eq!(keys("").len(), 8);
        assert_eq!(keys("c"), [""; 0]);
        assert!(config::list_keys(&"x".repeat(limits::KEY_BYTES + 1), &PageRequest::default()).is_err());
    }

    #[test]
    fn a_cursor_has_exactly_these_bytes() {
        let cursor = Cursor { revision: 7, fingerprint: 1, position: Bytes::from_static(b"k") };
        assert_eq!(cursor.encode(), "TVMxAQAEAAAA0PX2ZgcBAWs");
        assert_eq!(Cursor::parse(&cursor.encode(), 1), Ok(Some(cursor)));
    }

    #[test]
    fn the_fingerprint_of_a_query_is_the_same_in_every_release() {
        let range = Range { start: vec![], end: None };
        let pager = Pager::open(0x11, &"prefix", range, &PageRequest::default()).unwrap();
        assert_eq!(pager.fingerprint, 1_150_914_923_667_385_343);
    }

    #[test]
    fn a_cursor_that_is_damaged_is_refused() {
        let whole = page(&states(3, 1), 1, "").next_cursor;
        assert!(rule("not base64 !").contains("unchanged"));
        assert!(rule("AAAA").contains("unchanged"));
        assert!(rule(&"A".repeat(limits::CURSOR_BYTES + 1)).contains("unchanged"));
        for at in 0..whole.len() {
            let mut bytes = whole.clone().into_bytes();
            bytes[at] = if bytes[at] == b'A' { b'B' } else { b'A' };
            rule(&String::from_utf8(bytes).unwrap());
            rule(&whole[..at.max(1)]);
        }
    }

    #[test]
    fn a_cursor_of_another_list_is_refused() {
        let cursor = page(&states(3, 1), 1, "").next_cursor;
        let request = PageRequest { limit: 2, cursor };
        assert_eq!(state::list("", &request).unwrap().revision(), Some(7));
        let others = [
            state::list("k", &request).map(|_| ()),
            route::list("", &request).map(|_| ()),
            super::super::mesh::node_state::list(&request).map(|_| ()),
            super::super::mesh::message::list(&Default::default(), &request).map(|_| ()),
        ];
        for other in others {
            let Err(Error::InvalidArgument { rule, .. }) = other else { panic!("{other:?}") };
            assert!(rule.contains("another list"), "{rule}");
        }
    }

    #[test]
    fn a_cursor_of_another_revision_is_refused() {
        let pairs = states(3, 1);
        let request = PageRequest { limit: 1, cursor: page(&pairs, 1, "").next_cursor };
        let result = state::list("", &request).unwrap().read(&pairs.view(6));
        assert!(matches!(result, Err(Error::InvalidArgument { field, .. }) if field == "cursor"));
    }

    #[test]
    fn a_forged_position_does_not_leave_the_range() {
        let pairs = states(30, 1);
        let genuine = state::list("k001", &PageRequest { limit: 1, ..Default::default() }).unwrap();
        for (position, expected) in [("a", 10), ("k0018", 1), ("z", 0)] {
            let cursor = Cursor { revision: 7, fingerprint: genuine_fingerprint("k001"), position: position.into() };
            let request = PageRequest { limit: 0, cursor: cursor.encode() };
            let page = state::list("k001", &request).unwrap().read(&pairs.view(7)).unwrap();
            assert_eq!(page.items.len(), expected, "{position}");
        }
        assert_eq!(genuine.revision(), None);
    }

    #[test]
    fn a_forged_length_is_refused() {
        // revision, fingerprint, and a position of 2^56 bytes.
        let sealed = codec::seal(Kind::Cursor, 1, 0, &codec::encode_payload(&(7u64, 1u64, 1u64 << 56)));
        assert!(rule(&URL_SAFE_NO_PAD.encode(sealed)).contains("unchanged"));
    }

    fn genuine_fingerprint(prefix: &str) -> u64 {
        xxh3_64(&codec::encode_payload(&(meshstore_api::model::keyspace::STATE, prefix)))
    }

    proptest! {
        #[test]
        fn any_text_is_a_cursor_or_refused(text in "[A-Za-z0-9_-]{0,80}|TVMxAQA[A-Za-z0-9_-]{0,80}|\\PC{0,20}") {
            let list = state::list("", &PageRequest { limit: 0, cursor: text.clone() });
            prop_assert!(text.is_empty() == list.is_ok());
        }

        #[test]
        fn any_forged_position_stays_in_its_list(position in prop::collection::vec(any::<u8>(), 0..24), time in 0..4i64) {
            let mut pairs = Pairs::default();
            for (id, from, timestamp) in [("1", "a", 0), ("2", "a", 1), ("3", "a", 2), ("4", "b", 1), ("5", "ab", 1)] {
                let id = id.to_owned();
                let from = from.to_owned();
                let to = from.clone();
                pairs.put(message::store(Message { id, from, to, content: Bytes::new(), timestamp, ..Message::default() }).unwrap());
            }
            let filter = MessageFilter { from: Some("a".into()), until: Some(time), ..MessageFilter::default() };
            let query = (&filter.from, &filter.to, &filter.since, &filter.until);
            let fingerprint = xxh3_64(&codec::encode_payload(&(meshstore_api::model::keyspace::MESSAGES, query)));
            let cursor = Cursor { revision: 7, fingerprint, position: position.into() }.encode();
            let page = message::list(&filter, &PageRequest { limit: 0, cursor }).unwrap().read(&pairs.view(7)).unwrap();
            prop_assert!(page.items.iter().all(|item| item.value.from == "a" && item.value.timestamp < time));
        }
    }
}
