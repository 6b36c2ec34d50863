//! A key index: the keys of a scope without their values, for index-only counts.
//!
//! It can be created only while its scope is empty, so it is either complete or absent. Overwriting a record does not
//! change it. Together with the [history](crate::history)'s index of replacements, it also shows which keys existed at
//! an earlier revision.

use std::collections::BTreeSet;

use bytes::Bytes;
use meshstore_api::{
    Result,
    model::{
        Key, ScopeId,
        key::{PREFIX_BYTES, successor},
        keyspace,
    },
};

use crate::{
    View,
    history::{History, ReplacedSince},
    view::Source as _,
};

/// How many keys are read at once.
const READ_BATCH: usize = 64;

/// The scope that holds the key index of a scope.
pub fn scope(records: ScopeId) -> ScopeId {
    ScopeId::new(keyspace::KEYS, records.scope)
}

/// The value of a key's entry. Frozen. It is big-endian, so values sort by revision.
pub(crate) fn value(create_revision: u64) -> Bytes {
    Bytes::copy_from_slice(&create_revision.to_be_bytes())
}

/// The number of records of a scope with keys in `start..end` (`None`: to the last). It reads the records only if the index has no
/// keys from `start` on, or if the view is older than the history.
pub fn count(view: &View, records: ScopeId, start: &[u8], end: Option<&[u8]>) -> Result<u64> {
    let present = view.present().unwrap_or(view);
    if present.pairs(scope(records), start, None, 1)?.is_empty() {
        count_pairs(view, records, start, end)
    } else if present.revision() == view.revision() {
        count_pairs(present, scope(records), start, end)
    } else if History::of(present, records)?.is_some_and(|history| history.start.revision <= view.revision()) {
        count_past(present, view.revision(), records.key(start), end.map(|end| records.key(end)))
    } else {
        count_pairs(view, records, start, end)
    }
}

fn count_pairs(view: &View, scope: ScopeId, start: &[u8], end: Option<&[u8]>) -> Result<u64> {
    let mut count = 0;
    visit_pairs(view, scope, start, end, |_, _| count += 1)?;
    Ok(count)
}

/// Counts the keys that existed at a revision: those whose record at that revision has since been replaced, and of the
/// remaining current keys, those that had been created by then.
fn count_past(present: &View, revision: u64, start: Key, end: Option<Key>) -> Result<u64> {
    let index = scope(start.scope());
    let newest = value(revision);
    let mut count = 0;
    let mut next = Some(start);
    while let Some(start) = next.filter(|start| end.as_ref().is_none_or(|end| start < end)) {
        let window = ReplacedSince::read(present, revision, &start, end.as_ref())?;
        let replaced: BTreeSet<Bytes> =
            window.replacements.iter().map(|replacement| replacement.key.user_bytes()).collect();
        count += replaced.len() as u64;
        let window_end = window.next.as_ref().or(end.as_ref()).map(Key::user_bytes);
        visit_pairs(present, index, &start.user_bytes(), window_end.as_deref(), |key, created| {
            count += u64::from(*created <= newest && !replaced.contains(key));
        })?;
        next = window.next;
    }
    Ok(count)
}

/// Visits pairs in order; their keys are passed without the scope prefix.
fn visit_pairs(
    view: &View,
    scope: ScopeId,
    start: &[u8],
    end: Option<&[u8]>,
    mut visit: impl FnMut(&Bytes, &Bytes),
) -> Result<()> {
    let mut next = start.to_vec();
    while end.is_none_or(|end| *next < *end) {
        let pairs = view.pairs(scope, &next, end, READ_BATCH)?;
        pairs.iter().for_each(|(key, value)| visit(&key.slice(PREFIX_BYTES..), value));
        let Some((last, _)) = pairs.get(READ_BATCH - 1) else { break };
        next = successor(&last.slice(PREFIX_BYTES..));
    }
    Ok(())
}
