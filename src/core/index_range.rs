//! Guards on ranges of indexes, which detect phantoms without making unrelated writers conflict.
//!
//! The pairs of an index, of a unique index and of referrers have no revision, but each is derived from one record, its
//! *owner*. If no owner of the pairs in a range was written since a revision, all of these pairs were there at that
//! revision. If their number is also the same as at that revision, the range is unchanged. [`Compare::Unchanged`]
//! checks that.
//!
//! `Reindex` adds pairs without writing their owner. In these scopes only an index build does that, and no query uses
//! an index before it is built. The message indexes are permanent scopes, and are guarded as a whole.
//!
//! A transaction with more guards than a proposal may have gets them [widened](widen).

use bytes::Bytes;
use meshstore_api::model::{
    Key, ScopeId,
    key::{self, PREFIX_BYTES},
    keyspace,
    transaction::Compare,
};

use crate::{derived, scope};

/// Whether a scope holds derived pairs and supports range guards.
pub(crate) fn has_ranges(scope: ScopeId) -> bool {
    matches!(scope.keyspace, keyspace::ENTRIES | keyspace::UNIQUE | keyspace::REFERRERS) && !scope::is_permanent(scope)
}

/// The key of the record from which a pair is derived, for a scope that supports range guards.
pub(crate) fn owner(pair_key: &[u8], value: &Bytes) -> Option<Key> {
    if key::scope_of(pair_key)?.keyspace == keyspace::UNIQUE {
        return derived::parse_unique_owner(value);
    }
    let (_, record_key) = key::unescape(pair_key.get(PREFIX_BYTES..)?)?;
    Key::from_bytes(Bytes::copy_from_slice(record_key))
}

/// Whether a range covers only the marks of an index: the entries that determine how queries may use it.
pub(crate) fn holds_only_marks(start: &[u8], end: &[u8]) -> bool {
    let is_index = |scope: &ScopeId| scope.keyspace == keyspace::ENTRIES && has_ranges(*scope);
    let Some(scope) = key::scope_of(start).filter(is_index) else { return false };
    let first = scope.key(&[keyspace::INDEX_MARK]);
    let marks_end = scope.key(&[keyspace::INDEX_MARK + 1]);
    first.as_bytes().as_ref() <= start && end <= marks_end.as_bytes().as_ref()
}

/// Whether a compare guards a range of an index.
pub fn is_guard(compare: &Compare) -> bool {
    matches!(compare, Compare::Unchanged { start, .. } if has_ranges(start.scope()))
}

/// Replaces the guards on ranges of indexes by guards on the whole indexes.
pub fn widen(guards: &mut Vec<Compare>) {
    let mut widened = Vec::new();
    for guard in guards.extract_if(.., |guard| is_guard(guard)) {
        let Compare::Unchanged { start, end, since, .. } = guard else { continue };
        let whole = Compare::unchanged_since(start.scope(), since);
        // If only its marks were read, the index was considered for a query but not used.
        if !holds_only_marks(start.as_bytes(), &end) && !widened.contains(&whole) {
            widened.push(whole);
        }
    }
    guards.extend(widened);
}
