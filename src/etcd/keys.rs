//! etcd's keys as of one revision: a view with an overlay. The overlay holds the writes of a transaction so far, or, for a read at
//! an earlier revision without a history on disk, the old state of the keys that have changed since.
//!
//! Every read adds guards, the read set. If they hold when a write is applied, the read would have found the same then.

use std::{
    collections::BTreeMap,
    ops::Bound::{Excluded, Included, Unbounded},
};

use bytes::Bytes;
use meshstore_api::{
    Result,
    model::{
        Key, Record, ScopeId,
        key::{prefix_end, successor},
        transaction::Compare,
    },
};
use meshstore_core::{Interest, View, constants::UNCHANGED_KEYS, scope::answer_bytes};
use meshstore_domain::{kv::raw, lease};

use crate::{NAMESPACE, wire::KeyValue};

/// How many records are in memory at once while a range is read.
const READ_BATCH: usize = 25;
/// The maximum number of records that are guarded individually: somewhat more than can be deleted at once.
const MAX_GUARDED_RECORDS: u64 = 5_000;
/// The `range_end` that means "to the last key".
pub(crate) const OPEN_END: &[u8] = &[0];

// Range guards are split at exactly `UNCHANGED_KEYS` keys, since a larger one would fail at any write to the namespace.
const _: () = assert!(UNCHANGED_KEYS.is_multiple_of(READ_BATCH as u64));

/// The keys that a request names.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Span {
    /// One key.
    One(Bytes),
    /// All keys from `start` on, and before `end` if there is one.
    Many {
        /// The first key.
        start: Bytes,
        /// The first key after them.
        end: Option<Bytes>,
    },
}

impl Span {
    /// Reads the fields `key` and `range_end`.
    pub fn new(key: &Bytes, range_end: &Bytes) -> Self {
        match range_end.as_ref() {
            [] => Self::One(key.clone()),
            end => Self::Many { start: key.clone(), end: (end != OPEN_END).then(|| range_end.clone()) },
        }
    }

    /// Whether it includes a key.
    pub fn contains(&self, key: &[u8]) -> bool {
        match self {
            Self::One(one) => one == key,
            Self::Many { start, end } => start.as_ref() <= key && end.as_ref().is_none_or(|end| key < end.as_ref()),
        }
    }

    /// The records of a scope to watch for this span. For a range that is not a prefix, this is a superset.
    pub(crate) fn interest(&self, values: ScopeId) -> Interest {
        match self {
            Self::One(key) => Interest::Key(values.key(key)),
            Self::Many { start, end } if prefix_end(start) == *end => Interest::Prefix(values.key(start)),
            Self::Many { start, end } => {
                let common = start.iter().zip(end.iter().flatten()).take_while(|(one, other)| one == other).count();
                Interest::Prefix(values.key(&start.slice(..common)))
            }
        }
    }

    /// The total length of its bounds, in bytes.
    pub(crate) fn bytes(&self) -> usize {
        match self {
            Self::One(key) => key.len(),
            Self::Many { start, end } => start.len() + end.as_ref().map_or(0, Bytes::len),
        }
    }

    /// Whether it ends where it starts, or before.
    pub fn is_empty(&self) -> bool {
        matches!(self, Self::Many { start, end: Some(end) } if end <= start)
    }
}

/// A key that a read has found. Its value is decoded only on demand.
pub enum KeyRef<'a> {
    /// A record of the view.
    Stored(&'a View, &'a Key, &'a Record),
    /// A key of the overlay.
    Changed(&'a KeyValue),
}

impl KeyRef<'_> {
    /// The key.
    pub fn key(&self) -> Bytes {
        match self {
            Self::Stored(_, key, _) => key.user_bytes(),
            Self::Changed(changed) => changed.key.clone(),
        }
    }

    /// How many bytes deleting this key counts against the size limit of a transaction.
    pub(crate) fn stored_bytes(&self) -> usize {
        match self {
            Self::Stored(_, key, record) => answer_bytes(key.as_bytes(), record),
            Self::Changed(_) => 0,
        }
    }

    /// The key with its value and revisions.
    pub fn decode(&self) -> Result<KeyValue> {
        match self {
            Self::Stored(view, key, record) => decode(view, key, record),
            Self::Changed(changed) => Ok((*changed).clone()),
        }
    }
}

/// Decodes a record.
pub fn decode(view: &View, key: &Key, record: &Record) -> Result<KeyValue> {
    Ok(KeyValue {
        key: key.user_bytes(),
        create_revision: record.create_revision.cast_signed(),
        mod_revision: record.mod_revision.cast_signed(),
        version: record.version.cast_signed(),
        value: raw::value(view, record)?,
        lease: lease::of_record(record).unwrap_or_default().cast_signed(),
    })
}

/// Reads etcd's keys from a view and an overlay of changes, and collects a guard for each read.
pub struct Keys<'v> {
    pub(crate) view: &'v View,
    /// The view of an earlier revision, from which the keys are read instead.
    pub(crate) past: Option<View>,
    /// `None` if the namespace does not exist.
    pub(crate) scope: Option<ScopeId>,
    /// Keys that differ from the view; `None`: the key does not exist.
    pub(crate) overlay: BTreeMap<Bytes, Option<KeyValue>>,
    /// Deleted ranges that have too many keys to list in the overlay.
    pub(crate) deleted: Vec<Span>,
    pub(crate) guards: Vec<Compare>,
}

impl<'v> Keys<'v> {
    /// The keys that a view shows.
    pub fn new(view: &'v View) -> Result<Self> {
        Ok(Self::in_scope(view, raw::scope(view, NAMESPACE)?))
    }

    pub(crate) fn in_scope(view: &'v View, scope: Option<ScopeId>) -> Self {
        Self { view, past: None, scope, overlay: BTreeMap::new(), deleted: Vec::new(), guards: Vec::new() }
    }

    /// The guards of all reads. The state machine checks each guarded record, and blocks all other writes while it
    /// does. So if there are too many, they are replaced by one guard that the whole namespace is unchanged.
    pub(crate) fn into_guards(self) -> Vec<Compare> {
        let records =
            self.guards.iter().map(|guard| if let Compare::Unchanged { count, .. } = guard { *count } else { 1 });
        match self.scope.filter(|_| records.sum::<u64>() > MAX_GUARDED_RECORDS) {
            Some(scope) => vec![Compare::unchanged_since(scope, self.view.revision())],
            None => self.guards,
        }
    }

    /// Hides all keys of a span from later reads.
    pub(crate) fn delete_all(&mut self, span: Span) {
        self.overlay.retain(|key, _| !span.contains(key));
        self.deleted.push(span);
    }

    /// Reads one key.
    pub fn get(&mut self, key: &Bytes) -> Result<Option<KeyValue>> {
        let mut found = None;
        self.visit(&Span::One(key.clone()), |one| one.decode().map(|one| found = Some(one)))?;
        Ok(found)
    }

    /// Visits the keys of a span, in order.
    pub fn visit(&mut self, span: &Span, mut visit: impl FnMut(KeyRef<'_>) -> Result<()>) -> Result<()> {
        let bounds = match span {
            _ if span.is_empty() => return Ok(()),
            Span::One(key) => (Included(key), Included(key)),
            Span::Many { start, end } => (Included(start), end.as_ref().map_or(Unbounded, Excluded)),
        };
        let view = self.past.as_ref().unwrap_or(self.view);
        let mut overlay = self.overlay.range::<Bytes, _>(bounds).peekable();
        let merge = |key: &Key, record: &Record| {
            let name = key.user_bytes();
            let mut is_replaced = false;
            while let Some((other, overlaid)) = overlay.next_if(|(other, _)| **other <= name) {
                is_replaced = *other == name;
                overlaid.iter().try_for_each(|overlaid| visit(KeyRef::Changed(overlaid)))?;
            }
            let is_deleted = self.deleted.iter().any(|span| span.contains(&name));
            if is_replaced || is_deleted { Ok(()) } else { visit(KeyRef::Stored(view, key, record)) }
        };
        if let Some(scope) = self.scope {
            self.guards.extend(scan_stored(view, scope, span, merge)?);
        }
        overlay.filter_map(|(_, overlaid)| overlaid.as_ref()).try_for_each(|overlaid| visit(KeyRef::Changed(overlaid)))
    }
}

/// The end of a range as a key of the core.
pub(crate) fn stored_end(scope: ScopeId, end: Option<&[u8]>) -> Bytes {
    end.map(|end| scope.key(end).as_bytes().clone()).or_else(|| prefix_end(&scope.prefix())).unwrap_or_default()
}

/// Visits the records of a span, in order. Returns guards that fail if a record in the span is added, changed or
/// deleted.
fn scan_stored(
    view: &View,
    scope: ScopeId,
    span: &Span,
    mut visit: impl FnMut(&Key, &Record) -> Result<()>,
) -> Result<Vec<Compare>> {
    let (start, end) = match span {
        Span::Many { start, end } => (start, end.as_deref()),
        Span::One(key) => {
            let key = scope.key(key);
            let record = view.record(&key)?;
            record.iter().try_for_each(|record| visit(&key, record))?;
            return Ok(vec![Compare::written_at(key, record.map_or(0, |record| record.mod_revision))]);
        }
    };
    let unchanged = |start: &[u8], end: Option<&[u8]>, count| Compare::Unchanged {
        start: scope.key(start),
        end: stored_end(scope, end),
        count,
        since: view.revision(),
    };
    let mut guards = Vec::new();
    let mut guard_start = start.to_vec();
    let mut next = start.to_vec();
    let mut count = 0;
    loop {
        let records = view.records(scope, &next, end, READ_BATCH)?;
        records.iter().try_for_each(|(key, record)| visit(key, record))?;
        count += records.len() as u64;
        let Some((last, _)) = records.get(READ_BATCH - 1) else {
            guards.push(unchanged(&guard_start, end, count));
            return Ok(guards);
        };
        next = successor(&last.user_bytes());
        if count == UNCHANGED_KEYS {
            guards.push(unchanged(&guard_start, Some(&next), count));
            guard_start = next.clone();
            count = 0;
        }
    }
}
