//! Views of earlier revisions (time travel), made from the current state.
//!
//! Each scope is read in one of two ways: as it is, if it has not changed since, or with the later changes undone, if
//! its history covers the revision. In any other permanent scope, a single record can still be read if it was not
//! written after the revision. Everything else fails with `ViewTooOld`, so a view never mixes revisions.

use std::{
    collections::BTreeMap,
    sync::{Mutex, PoisonError},
};

use bytes::Bytes;
use meshstore_api::{
    Error, Result,
    error::Fault,
    model::{
        Key, ScopeId,
        key::{self, prefix_end},
    },
    redact,
};

use super::{
    History,
    changes::{KeptChange, parse_replacements, record_at, replacement_spanning},
    format::{Replacement, replacements_scope},
    may_be_lost,
};
use crate::{View, apply::overlay::is_record_keyspace, scope, stored, view::Source};

/// The minimum and maximum number of current records that are read at once.
const RECORDS_MIN: usize = 16;
const RECORDS_MAX: usize = 128;
/// How many replacements are read at once. If the last key of a batch has more, a seek skips them.
const REPLACEMENTS_BATCH: usize = 256;

type LastChange = Box<dyn Fn(ScopeId) -> Option<u64> + Send + Sync>;

/// The source of a view of an earlier revision.
pub struct Past {
    present: View,
    revision: u64,
    last_change: LastChange,
    coverage: Mutex<BTreeMap<ScopeId, Coverage>>,
}

/// How a scope can be read at the revision.
#[derive(Clone, Copy)]
enum Coverage {
    Unchanged,
    History,
    /// The scope can be read only at revision `oldest` or later.
    TooOld {
        oldest: u64,
    },
}

/// Where to find the value that a key had at the revision.
enum ValueLocation {
    Present(Bytes),
    ReplacedAt(u64),
}

/// The records that were current at a revision and have since been replaced, for the first part of a key range.
pub(crate) struct ReplacedSince {
    /// The last one may occur twice.
    pub(crate) replacements: Vec<Replacement>,
    /// Where the rest of the range begins.
    pub(crate) next: Option<Key>,
}

impl ReplacedSince {
    pub(crate) fn read(present: &View, revision: u64, start: &Key, end: Option<&Key>) -> Result<Self> {
        let scope = start.scope();
        let end =
            end.map(|end| Replacement::position(end, 0)).or_else(|| prefix_end(&replacements_scope(scope).prefix()));
        let pairs = present.range(&Replacement::position(start, 0), end.as_deref(), REPLACEMENTS_BATCH)?;
        let mut replacements = parse_replacements(present, scope, &pairs)?;
        let truncated_at = replacements.get(REPLACEMENTS_BATCH - 1).map(|last| last.key.clone());
        if let Some(key) = &truncated_at {
            replacements.extend(replacement_spanning(present, key, revision)?);
        }
        replacements.retain(|replacement| replacement.spans(revision));
        Ok(Self { replacements, next: truncated_at.map(|key| scope.key(&key::successor(&key.user_bytes()))) })
    }
}

impl Past {
    /// A view of a revision up to that of `present`. `last_change` returns the revision at which a scope was last
    /// changed, as of `present` or later; `None` if that is not known, or the scope does not exist. Errors:
    /// `ViewTooOld` for a revision that a restore may have lost.
    pub fn view(
        present: View,
        revision: u64,
        last_change: impl Fn(ScopeId) -> Option<u64> + Send + Sync + 'static,
    ) -> Result<View> {
        if may_be_lost(&present, revision)? {
            return Err(Error::ViewTooOld { revision, oldest: present.revision() });
        }
        let past = Self { present, revision, last_change: Box::new(last_change), coverage: Mutex::default() };
        Ok(View::new(revision, Box::new(past)))
    }

    fn coverage(&self, scope: ScopeId) -> Result<Coverage> {
        let mut cached = self.coverage.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(coverage) = cached.get(&scope) {
            return Ok(*coverage);
        }
        let last_change = (self.last_change)(scope);
        let coverage = match History::of(&self.present, scope)? {
            _ if last_change.is_some_and(|changed| changed <= self.revision) => Coverage::Unchanged,
            Some(History { start, .. }) if start.revision <= self.revision => Coverage::History,
            Some(History { start, .. }) => Coverage::TooOld { oldest: start.revision },
            None => Coverage::TooOld { oldest: last_change.unwrap_or(self.present.revision()) },
        };
        cached.insert(scope, coverage);
        Ok(coverage)
    }

    fn too_old(&self, oldest: u64) -> Error {
        Error::ViewTooOld { revision: self.revision, oldest }
    }

    fn key(&self, bytes: &[u8]) -> Result<Key> {
        Key::from_bytes(Bytes::copy_from_slice(bytes)).ok_or_else(|| self.fault(Fault::bug("a key without a scope")))
    }

    fn is_unmodified(&self, key: &[u8], value: &Bytes) -> Result<bool> {
        let record = stored::decode_without_entries(key, value.clone()).map_err(|fault| self.fault(fault))?;
        Ok(record.mod_revision <= self.revision)
    }

    /// Up to `limit` pairs of a scope whose history covers the revision. It goes through the range in windows.
    fn undo_range(&self, mut start: Key, end: Option<&[u8]>, limit: usize) -> Result<Vec<(Bytes, Bytes)>> {
        let scope = start.scope();
        let end = end.filter(|end| key::scope_of(end) == Some(scope)).map(|end| self.key(end)).transpose()?;
        let mut pairs = Vec::new();
        while pairs.len() < limit && end.as_ref().is_none_or(|end| start < *end) {
            let needed = limit - pairs.len();
            let mut found = BTreeMap::new();
            let records_end = self.find_present(&start, end.as_ref(), needed, &mut found)?;
            let replaced =
                ReplacedSince::read(&self.present, self.revision, &start, records_end.as_ref().or(end.as_ref()))?;
            found.extend(
                replaced
                    .replacements
                    .into_iter()
                    .map(|replacement| (replacement.key, ValueLocation::ReplacedAt(replacement.replaced))),
            );
            let window_end = replaced.next.or(records_end);
            let in_window = found.into_iter().take_while(|(key, _)| window_end.as_ref().is_none_or(|end| key < end));
            for (key, location) in in_window.take(needed) {
                pairs.push((key.as_bytes().clone(), self.load(&key, location)?));
            }
            let Some(next) = window_end else { break };
            start = next;
        }
        Ok(pairs)
    }

    /// Finds records that are unchanged since the revision. Returns where it stopped, if that is before `end`.
    fn find_present(
        &self,
        start: &Key,
        end: Option<&Key>,
        needed: usize,
        found: &mut BTreeMap<Key, ValueLocation>,
    ) -> Result<Option<Key>> {
        let end = end.map(|end| end.as_bytes().clone()).or_else(|| prefix_end(&start.scope().prefix()));
        let limit = needed.clamp(RECORDS_MIN, RECORDS_MAX);
        let pairs = self.present.range(start.as_bytes(), end.as_deref(), limit)?;
        let stopped = pairs.get(limit - 1).map(|(last, _)| self.key(&key::successor(last))).transpose()?;
        for (key, value) in pairs {
            if self.is_unmodified(&key, &value)? {
                found.insert(self.key(&key)?, ValueLocation::Present(value));
            }
        }
        Ok(stopped)
    }

    fn load(&self, key: &Key, found: ValueLocation) -> Result<Bytes> {
        match found {
            ValueLocation::Present(value) => Ok(value),
            ValueLocation::ReplacedAt(revision) => {
                let old = KeptChange::read(&self.present, key, revision)?.old;
                let missing = || {
                    self.fault(Fault::bug(format!(
                        "revision {revision} has replaced nothing of {}",
                        redact::key(key.as_bytes())
                    )))
                };
                old.as_ref().map(stored::encode).ok_or_else(missing)
            }
        }
    }
}

impl Source for Past {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>> {
        let record_key = self.key(key)?;
        let scope = record_key.scope();
        match self.coverage(scope)? {
            Coverage::Unchanged => self.present.get(key),
            Coverage::History => Ok(record_at(&self.present, &record_key, self.revision)?.as_ref().map(stored::encode)),
            Coverage::TooOld { oldest } => {
                // Any other scope may have been dropped, or hold imported records, which look older than they are.
                let is_reliable = is_record_keyspace(scope.keyspace) && scope::is_permanent(scope);
                match self.present.get(key)? {
                    Some(value) if is_reliable && self.is_unmodified(key, &value)? => Ok(Some(value)),
                    _ => Err(self.too_old(oldest)),
                }
            }
        }
    }

    fn range(&self, start: &[u8], end: Option<&[u8]>, limit: usize) -> Result<Vec<(Bytes, Bytes)>> {
        let first = self.key(start)?;
        match self.coverage(first.scope())? {
            Coverage::Unchanged => self.present.range(start, end, limit),
            Coverage::History => self.undo_range(first, end, limit),
            Coverage::TooOld { oldest } => Err(self.too_old(oldest)),
        }
    }

    /// Changes are undone only in forward scans: no layer reads backwards in a scope that can keep a history.
    fn range_back(&self, start: &[u8], end: Option<&[u8]>, limit: usize) -> Result<Vec<(Bytes, Bytes)>> {
        match self.coverage(self.key(start)?.scope())? {
            Coverage::Unchanged => self.present.range_back(start, end, limit),
            Coverage::History | Coverage::TooOld { .. } => Err(self.too_old(self.present.revision())),
        }
    }

    fn fault(&self, fault: Fault) -> Error {
        self.present.fault(fault)
    }

    fn check(&self) -> Result<()> {
        self.present.check()
    }

    fn present(&self) -> Option<&View> {
        Some(&self.present)
    }
}
