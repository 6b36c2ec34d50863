//! The consensus log: logs that a mesh engine keeps for its own consensus groups, and entries that an application appends to the
//! Raft log of this cluster.
//!
//! The key of a group's entry is `escaped group | index | term`, so a range of indexes is one contiguous range of keys,
//! ordered by index, then term. A second entry with the same term and index is refused. Gaps are allowed, ranges
//! include both ends, and deleting nothing is no error. If an index has entries of several terms, a read returns the
//! entry with the highest term, which is the one that Raft would keep.
//!
//! An application's entry in the Raft log is an ordinary transaction, since the state machine has no separate entry
//! type for it. One Raft entry may carry several transactions, so the position of such an entry also has an ordinal. Callers
//! cannot choose term and index, since these are known only when Raft appends the entry; the response names them.
//!
//! The Raft log is purged, and is not part of a backup. So the transaction also adds the entry to [`Log::Appended`], the group with
//! the empty name, which no real group can have. Apply does not know the Raft position, so there its index is its revision.

use bytes::{Buf, Bytes};
use meshstore_api::{
    Error, Result,
    error::Fault,
    limits,
    model::{
        Key, Record, ScopeId,
        consensus_log::{IndexRange, LogEntry, StoredEntry},
        key::{escape, prefix_end, unescape},
        keyspace, kind,
        mesh::{Page, PageRequest},
        proposal::{Action, Proposal},
        transaction::{Operation, Put},
    },
    redact,
};
use meshstore_core::View;

use super::{
    Write,
    check::{check_name, stored},
    json,
    list::{Pager, Range, records, successor},
};

const SCOPE: ScopeId = ScopeId::new(keyspace::CONSENSUS_LOG, keyspace::NO_SCOPE);

/// A log that is kept in the state.
#[derive(Clone, Copy, Debug)]
pub enum Log<'a> {
    /// The log of a consensus group.
    Group(&'a str),
    /// The entries that applications have appended to the Raft log. The index of each is its revision, and its term is 0.
    Appended,
}

impl<'a, T: AsRef<str> + ?Sized> From<&'a T> for Log<'a> {
    fn from(group: &'a T) -> Self {
        Self::Group(group.as_ref())
    }
}

impl<'a> Log<'a> {
    /// The log that the fields of a request name. Errors: `InvalidArgument`.
    pub fn named(group: &'a str, appended: bool) -> Result<Self> {
        match appended {
            false => Ok(Self::Group(group)),
            true if group.is_empty() => Ok(Self::Appended),
            true => Err(Error::invalid("group", group, "must be empty if `appended` is set")),
        }
    }

    fn group(self) -> &'a str {
        match self {
            Self::Group(group) => group,
            Self::Appended => "",
        }
    }

    /// The key prefix of the entries. Errors: `InvalidArgument`.
    fn prefix(self) -> Result<Vec<u8>> {
        if let Self::Group(group) = self {
            check_name("group", group, limits::ID_BYTES)?;
        }
        Ok(escaped(self.group()))
    }
}

/// Appends an entry to a group's log; refused if the log already has an entry with this term and index. Errors:
/// `InvalidArgument`.
pub fn append(group: &str, entry: LogEntry) -> Result<Write> {
    let LogEntry { term, index, entry_json } = entry;
    let key = entry_key(group, index, term)?;
    json::check("entry_json", &entry_json)?;
    let duplicate = Error::Refused(format!(
        "the log of group {group:?} already has an entry with term {term} and index {index}; delete it first to replace it"
    ));
    Ok(Write::if_missing(key.clone(), vec![Operation::Put { key, put: Put::value(entry_json) }], duplicate))
}

/// Reads the entry at an index: the one of `term`, or of the highest term if `None`. Errors: `InvalidArgument`, `NotFound`.
pub fn get<'a>(view: &View, log: impl Into<Log<'a>>, index: u64, term: Option<u64>) -> Result<StoredEntry> {
    let log = log.into();
    let prefix = log.prefix()?;
    let found = match (log, term) {
        (_, None) | (Log::Appended, Some(0)) => {
            let (start, end) = bounds(&prefix, (index..=index).into());
            last_record(view, start, end.as_deref())?
        }
        (_, Some(term)) => {
            let key = key(&prefix, index, term);
            view.record(&key)?.map(|record| (key, record))
        }
    };
    let Some((key, record)) = found else {
        let name = match (log, term) {
            (Log::Group(group), Some(term)) => format!("index {index} of term {term} in group {group}"),
            (Log::Group(group), None) => format!("index {index} in group {group}"),
            (Log::Appended, _) => format!("index {index} among the appended entries"),
        };
        return Err(Error::NotFound { kind: kind::LOG_ENTRY, name });
    };
    decode(view, &prefix, &key, &record)
}

/// The last record of a range. The range holds the terms of one index, so reading all of it is cheap.
fn last_record(view: &View, mut start: Vec<u8>, end: Option<&[u8]>) -> Result<Option<(Key, Record)>> {
    let mut last = None;
    loop {
        let mut page = view.records(SCOPE, &start, end, limits::PAGE_MAX)?;
        let is_last_page = page.len() < limits::PAGE_MAX;
        if let Some(newest) = page.pop() {
            start = successor(&newest.0.user_bytes());
            last = Some(newest);
        }
        if is_last_page {
            return Ok(last);
        }
    }
}

/// A request for a page of a group's log.
#[derive(Debug)]
pub struct List {
    prefix: Vec<u8>,
    pager: Pager,
}

/// Requests a page of the entries in a range of indexes. Errors: `InvalidArgument`.
pub fn list<'a>(log: impl Into<Log<'a>>, indexes: impl Into<IndexRange>, page: &PageRequest) -> Result<List> {
    let log = log.into();
    let indexes = indexes.into();
    let prefix = log.prefix()?;
    let (start, end) = bounds(&prefix, indexes);
    let range = Range { start, end: end.map(Into::into) };
    let selection = (log.group(), indexes.first(), indexes.last().unwrap_or(0));
    let pager = Pager::open(keyspace::CONSENSUS_LOG, &selection, range, page)?;
    Ok(List { prefix, pager })
}

impl List {
    /// The revision at which the page must be read, if it continues a list; `None` for the first page.
    pub fn revision(&self) -> Option<u64> {
        self.pager.revision()
    }

    /// Reads the page. Errors: `InvalidArgument` for a cursor that this store did not issue.
    pub fn read(&self, view: &View) -> Result<Page<StoredEntry>> {
        self.pager.read(view, records(view, SCOPE), |position, (key, record): (Key, Record)| {
            let size = position.len() + record.value.len();
            Ok((decode(view, &self.prefix, &key, &record)?, size))
        })
    }
}

/// Deletes the entries of a range of indexes. Errors: `InvalidArgument`.
pub fn delete<'a>(log: impl Into<Log<'a>>, indexes: impl Into<IndexRange>) -> Result<Write> {
    let indexes = indexes.into();
    let (start, end) = extent(log, indexes)?;
    Ok(Write::always(if indexes.is_empty() { vec![] } else { vec![Operation::DeleteRange { start, end }] }))
}

/// Builds an application's entry for the Raft log. Errors: `InvalidArgument`.
pub fn application(entry_json: String) -> Result<Write> {
    json::check("entry_json", &entry_json)?;
    Ok(Write::always(vec![Operation::PutStamped { prefix: application_key(), put: Put::value(entry_json) }]))
}

/// The JSON of an application's entry, if this proposal is one.
pub fn application_entry(proposal: &Proposal) -> Option<&str> {
    let Action::Transact(transaction) = &proposal.action else { return None };
    match transaction.then.as_slice() {
        [Operation::PutStamped { prefix: key, put } | Operation::Put { key, put }] if *key == application_key() => {
            str::from_utf8(&put.value).ok()
        }
        _ => None,
    }
}

fn application_key() -> Key {
    SCOPE.key(&escaped(""))
}

/// The key of an entry. Errors: `InvalidArgument`.
pub(super) fn entry_key(group: &str, index: u64, term: u64) -> Result<Key> {
    Ok(key(&Log::Group(group).prefix()?, index, term))
}

/// The name of an entry for error messages.
pub(super) fn name_of(key: &Key) -> String {
    let bytes = key.user_bytes();
    let name = unescape(&bytes).filter(|(group, _)| !group.is_empty()).and_then(|(group, numbers)| {
        let (index, _) = numbers.split_first_chunk::<8>()?;
        Some(format!("entry {} of log {}", u64::from_be_bytes(*index), String::from_utf8_lossy(&group)))
    });
    name.unwrap_or_else(|| "an entry of the application".into())
}

/// The range of keys that holds these entries. Errors: `InvalidArgument`.
pub(super) fn extent<'a>(log: impl Into<Log<'a>>, indexes: IndexRange) -> Result<(Key, Bytes)> {
    let (start, end) = bounds(&log.into().prefix()?, indexes);
    let end = match end {
        Some(end) => SCOPE.key(&end).as_bytes().clone(),
        None => prefix_end(&SCOPE.prefix()).unwrap_or_default(),
    };
    Ok((SCOPE.key(&start), end))
}

fn escaped(group: &str) -> Vec<u8> {
    let mut prefix = Vec::with_capacity(group.len() + 2);
    escape(&mut prefix, group.as_bytes());
    prefix
}

fn key(prefix: &[u8], index: u64, term: u64) -> Key {
    SCOPE.key(&[prefix, &index.to_be_bytes(), &term.to_be_bytes()].concat())
}

/// The start and end of the key range for these indexes, without the scope prefix. An end of `None` means the end of
/// the scope.
fn bounds(prefix: &[u8], indexes: IndexRange) -> (Vec<u8>, Option<Vec<u8>>) {
    let at = |index: u64| [prefix, &index.to_be_bytes()].concat();
    let end = match indexes.end().checked_add(1) {
        Some(next) => Some(at(next)),
        None => prefix_end(prefix).map(|end| end.to_vec()),
    };
    (if indexes.first() == 0 { prefix.to_vec() } else { at(indexes.first()) }, end)
}

fn decode(view: &View, prefix: &[u8], key: &Key, record: &Record) -> Result<StoredEntry> {
    let corrupt = || {
        view.fault(Fault::bug(format!(
            "{} is not the key of a log entry, or its value is not text",
            redact::key(key.as_bytes())
        )))
    };
    let bytes = key.user_bytes();
    let mut numbers = bytes.strip_prefix(prefix).ok_or_else(corrupt)?;
    let (index, term) = match numbers.len() {
        16 => (numbers.get_u64(), numbers.get_u64()),
        // An appended entry: its revision and an ordinal.
        12 => (numbers.get_u64(), 0),
        // The last appended entry of a release that kept only that one.
        0 => (0, 0),
        _ => return Err(corrupt()),
    };
    let entry_json = String::from_utf8(record.value.to_vec()).map_err(|_| corrupt())?;
    let entry = LogEntry { term, index, entry_json };
    Ok(stored(record, entry))
}

#[cfg(test)]
mod tests {
    use meshstore_api::model::consensus_log::Indexes;

    use super::*;
    use crate::testing::Pairs;

    fn entry(term: u64, index: u64) -> LogEntry {
        LogEntry { term, index, entry_json: format!("{{\"at\": [{term}, {index}]}}") }
    }

    fn positions(pairs: &Pairs, group: &str, first: u64, last: u64) -> Vec<(u64, u64)> {
        let list = list(group, Indexes { first, last }, &PageRequest::default()).unwrap();
        let items = list.read(&pairs.view(7)).unwrap().items;
        items.into_iter().map(|stored| (stored.value.index, stored.value.term)).collect()
    }

    #[test]
    fn an_entry_has_exactly_these_bytes() {
        let write = append("g", entry(2, 258)).unwrap();
        let [Operation::Put { key, put }] = write.transaction.then.as_slice() else { panic!("{write:?}") };
        assert_eq!(key.as_bytes().as_ref(), b"\x18\0\0\0\0g\0\x01\0\0\0\0\0\0\x01\x02\0\0\0\0\0\0\0\x02");
        assert_eq!(put.value, r#"{"at": [2, 258]}"#);
        assert_eq!(application_key().as_bytes().as_ref(), b"\x18\0\0\0\0\0\x01");
    }

    #[test]
    fn ranges_are_inclusive_and_in_order() {
        let mut pairs = Pairs::default();
        for (group, term, index) in [("a", 1, 1), ("a", 1, 2), ("a", 3, 2), ("a", 2, 300), ("ab", 1, 1), ("b", 1, 2)] {
            pairs.put(append(group, entry(term, index)).unwrap());
        }
        pairs.apply(vec![Operation::Put { key: application_key(), put: Put::value("1") }]);
        let last_appended = get(&pairs.view(7), Log::Appended, 0, None).unwrap().value;
        assert_eq!(last_appended, LogEntry { term: 0, index: 0, entry_json: "1".into() });
        assert_eq!(positions(&pairs, "a", 1, 2), [(1, 1), (2, 1), (2, 3)]);
        assert_eq!(positions(&pairs, "a", 2, 300), [(2, 1), (2, 3), (300, 2)]);
        assert_eq!(positions(&pairs, "a", 0, 0), [(1, 1), (2, 1), (2, 3), (300, 2)]);
        assert_eq!(positions(&pairs, "a", 301, 0), []);
        assert_eq!(positions(&pairs, "a", 5, 3), []);
        assert_eq!(positions(&pairs, "c", 0, 0), []);
        let got = |index, term| get(&pairs.view(7), "a", index, term).map(|stored| stored.value);
        assert_eq!(got(2, None), Ok(entry(3, 2)), "the highest term");
        assert_eq!(got(2, Some(1)), Ok(entry(1, 2)));
        assert!(matches!(got(2, Some(2)), Err(Error::NotFound { kind: "log entry", .. })));
        assert!(matches!(got(3, None), Err(Error::NotFound { .. })));
    }

    #[test]
    fn a_delete_covers_the_same_entries_as_a_list() {
        let range = |first, last| match delete("g", Indexes { first, last }).unwrap().transaction.then.as_slice() {
            [Operation::DeleteRange { start, end }] => Some((start.as_bytes().clone(), end.clone())),
            _ => None,
        };
        let at = |index: u64| SCOPE.key(&[&b"g\0\x01"[..], &index.to_be_bytes()].concat()).as_bytes().clone();
        assert_eq!(range(3, 5), Some((at(3), at(6))));
        assert_eq!(range(3, 3), Some((at(3), at(4))));
        assert_eq!(range(3, 0), Some((at(3), SCOPE.key(b"g\0\x02").as_bytes().clone())));
        assert_eq!(range(5, 3), None);
    }

    #[test]
    fn invalid_arguments_are_refused() {
        let field = |write: Result<Write>| match write {
            Err(Error::InvalidArgument { field, .. }) => field,
            other => panic!("{other:?}"),
        };
        assert_eq!(field(append("", entry(1, 1))), "group");
        assert_eq!(field(append(&"g".repeat(256), entry(1, 1))), "group");
        assert_eq!(field(append("g", LogEntry { entry_json: "{".into(), ..entry(1, 1) })), "entry_json");
        assert_eq!(field(application("nonsense".into())), "entry_json");
        assert!(Log::named("g", true).is_err());
        assert_eq!(field(delete("", Indexes { first: 1, last: 1 })), "group");
    }

    #[test]
    fn application_entries_are_recognised() {
        let proposal = |write: Write| Proposal {
            principal: String::new(),
            call: None,
            guards: Default::default(),
            action: Action::Transact(write.transaction),
        };
        assert_eq!(application_entry(&proposal(application("[1]".into()).unwrap())), Some("[1]"));
        assert_eq!(application_entry(&proposal(append("g", entry(1, 1)).unwrap())), None);
    }
}
