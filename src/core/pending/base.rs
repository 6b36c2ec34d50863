//! The state that the core reads for pending writes: a source, overlaid with the pairs of earlier writes.

use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet, VecDeque},
};

use bytes::Bytes;
use meshstore_api::{
    Result,
    error::{Error, Fault},
    model::{
        Entry, Key, Record, Reference, ReferenceMode, ScopeId, key, keyspace,
        transaction::{Compare, Operation},
    },
};

use crate::{
    apply::overlay::merge_range,
    base::Base,
    constants::{DELETES, UNCHANGED_KEYS},
    derived, index_range, scope, stored,
    view::Source,
};

/// The scopes that the core will need to execute these operations, except for permanent ones.
pub(super) fn affected_scopes(base: &PendingBase<'_>, operations: &[Operation]) -> Result<BTreeSet<ScopeId>, Fault> {
    let mut found = BTreeSet::new();
    let mut seen = BTreeSet::new();
    let mut to_delete = VecDeque::new();
    for operation in operations {
        match operation {
            Operation::Put { key, put } | Operation::PutUntil { key, put, .. } => {
                add_record_scopes(key, &put.entries, &put.references, &mut found);
                if let Some(old) = base.record(key)? {
                    add_record_scopes(key, &old.entries, &old.references, &mut found);
                }
                for entry in put.entries.iter().filter(|entry| entry.unique) {
                    let slot = base.get(&derived::unique_slot(entry.scope, &entry.key))?;
                    found.extend(slot.as_ref().and_then(derived::parse_unique_owner).map(|owner| owner.scope()));
                }
            }
            Operation::Reindex { key, entries } => {
                if let Some(old) = base.record(key)? {
                    add_record_scopes(key, &old.entries, &old.references, &mut found);
                    add_record_scopes(key, entries, &[], &mut found);
                }
            }
            Operation::PutStamped { prefix, put } => {
                add_record_scopes(prefix, &put.entries, &put.references, &mut found)
            }
            Operation::Delete { key } if seen.insert(key.clone()) => to_delete.push_back(key.clone()),
            Operation::SetScope { scope, .. } => found.extend([*scope].into_iter().chain(scope.derived())),
            _ => {}
        }
    }
    while let Some(key) = to_delete.pop_front() {
        if let Some(old) = base.record(&key)? {
            add_record_scopes(&key, &old.entries, &old.references, &mut found);
        }
        let prefix = derived::referrers_prefix(&key);
        let referrers = base.range(&prefix, key::prefix_end(&prefix).as_deref(), DELETES + 1)?;
        for (pair_key, value) in referrers {
            let Some((referrer, mode)) = derived::parse_referrer(&pair_key, &value, prefix.len()) else { continue };
            found.insert(referrer.scope());
            // Beyond this number the core refuses the whole deletion anyway.
            if mode == ReferenceMode::Cascade && seen.len() <= DELETES && seen.insert(referrer.clone()) {
                to_delete.push_back(referrer);
            }
        }
    }
    found.retain(|scope| !scope::is_permanent(*scope));
    Ok(found)
}

/// The scopes that the core will need to evaluate a compare.
pub(super) fn compared_scopes(base: &PendingBase<'_>, compare: &Compare) -> Result<Vec<ScopeId>, Fault> {
    let mut found = vec![compare.scope()];
    if let Compare::Unchanged { start, end, count, .. } = compare
        && index_range::is_guard(compare)
        && start.as_bytes() < end
    {
        let limit = usize::try_from(UNCHANGED_KEYS.min(*count)).unwrap_or_default() + 1;
        let pairs = base.range(start.as_bytes(), Some(end), limit)?;
        found.extend(pairs.iter().filter_map(|(key, value)| Some(index_range::owner(key, value)?.scope())));
    }
    Ok(found)
}

fn add_record_scopes(key: &Key, entries: &[Entry], references: &[Reference], into: &mut BTreeSet<ScopeId>) {
    into.insert(key.scope());
    into.extend(key.scope().derived());
    for entry in entries {
        into.insert(ScopeId::new(if entry.unique { keyspace::UNIQUE } else { keyspace::ENTRIES }, entry.scope));
    }
    for reference in references {
        let target = reference.key.scope();
        into.extend([target, derived::referrers_scope(target)]);
    }
}

/// A source with pairs on top, as a [`Base`] for the core.
pub(super) struct PendingBase<'a> {
    source: &'a dyn Source,
    pairs: &'a BTreeMap<Bytes, Option<Bytes>>,
    /// The error of a failed read. The core only knows faults, so it is kept here for the caller.
    read_error: RefCell<Option<Error>>,
}

impl<'a> PendingBase<'a> {
    pub(super) fn new(source: &'a dyn Source, pairs: &'a BTreeMap<Bytes, Option<Bytes>>) -> Self {
        Self { source, pairs, read_error: RefCell::default() }
    }

    pub(super) fn record(&self, key: &Key) -> Result<Option<Record>, Fault> {
        self.get(key.as_bytes())?.map(|bytes| stored::decode(key.as_bytes(), &bytes)).transpose()
    }

    /// The error for the reader: the one that the source returned, or else `fault`, which is reported to the source.
    pub(super) fn error(&self, fault: Fault) -> Error {
        self.read_error.take().unwrap_or_else(|| self.source.fault(fault))
    }

    fn read<T>(&self, read: Result<T>) -> Result<T, Fault> {
        read.map_err(|error| {
            let fault = Fault::new(format!("the view cannot be read: {error}"));
            self.read_error.replace(Some(error));
            fault
        })
    }
}

impl Base for PendingBase<'_> {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, Fault> {
        match self.pairs.get(key) {
            Some(pending) => Ok(pending.clone()),
            None => self.read(self.source.get(key)),
        }
    }

    fn range(&self, start: &[u8], end: Option<&[u8]>, limit: usize) -> Result<Vec<(Bytes, Bytes)>, Fault> {
        let range = |start: &[u8], end: Option<&[u8]>, limit| self.source.range(start, end, limit);
        self.read(merge_range(self.pairs, start, end, limit, range))
    }

    fn write(&mut self, _revision: u64, _pairs: Vec<(Bytes, Option<Bytes>)>) -> Result<(), Fault> {
        Err(Fault::bug("a view was written to"))
    }
}
