//! Reads at earlier revisions (MVCC) and compaction. An earlier state is the present one with the later changes undone.
//!
//! A revision is "compacted" if the node no longer keeps these changes, if the namespace was cleared or replaced since, or if a
//! client has asked for it. That request frees nothing, since a node drops old changes by itself; but it is stored, because
//! clients expect reads before it to fail.

use meshstore_api::{
    Result,
    error::Fault,
    model::{
        Key, Record, ScopeId,
        keyspace::{self, NO_SCOPE},
        transaction::{Compare, Operation, Put},
    },
};
use meshstore_core::{Change, Commit, View};
use meshstore_domain::{Write, kv::raw};

use crate::{
    FIRST_REVISION, NAMESPACE,
    errors::{COMPACTED, FUTURE_REVISION},
    keys::{self, Keys, Span},
};

/// The recent commits that a node keeps in memory.
pub trait History {
    /// Visits the commits that touch `scopes`, from after `revision` up to that of `view`, in order. Errors: `NoLongerCovered`.
    fn replay(
        &self,
        revision: u64,
        view: &View,
        scopes: Vec<ScopeId>,
        visit: &mut dyn FnMut(&Commit) -> Result<()>,
    ) -> Result<()>;
}

/// A changed key.
pub(crate) struct KeyChange<'c> {
    pub(crate) key: &'c Key,
    pub(crate) old: Option<&'c Record>,
    pub(crate) new: Option<&'c Record>,
}

/// The scopes whose changes concern etcd's keys, if they are in `values`.
pub fn scopes(values: Option<ScopeId>) -> Vec<ScopeId> {
    [ScopeId::new(keyspace::NAMESPACES, NO_SCOPE)].into_iter().chain(values).collect()
}

/// The keys that a commit changes; `None` if it clears or replaces the namespace. `values` is the scope of the keys, and is
/// updated if the commit creates or replaces the namespace.
pub(crate) fn changes<'c>(
    view: &View,
    commit: &'c Commit,
    values: &mut Option<ScopeId>,
) -> Result<Option<Vec<KeyChange<'c>>>> {
    let mut changed = Vec::new();
    // The record of a namespace comes before its values.
    for change in &commit.changes {
        let Change::Record { key, old, new } = change else { continue };
        let old = old.as_ref();
        let new = new.as_ref();
        if Some(key.scope()) == *values {
            changed.push(KeyChange { key, old, new });
        } else if raw::is_record_of(NAMESPACE, key) {
            let scope = |record: Option<&Record>| record.map(|record| raw::scope_in(view, NAMESPACE, record));
            let before = scope(old).transpose()?;
            *values = scope(new).transpose()?;
            if before.is_some() && before != *values {
                return Ok(None);
            }
        }
    }
    Ok(Some(changed))
}

/// The keys of a span at an earlier revision. Errors: [`FUTURE_REVISION`], [`COMPACTED`], `NoLongerCovered`.
pub fn keys_at<'v>(view: &'v View, history: &dyn History, revision: i64, span: &Span) -> Result<Keys<'v>> {
    let mut keys = Keys::new(view)?;
    let revision = revision.cast_unsigned();
    if revision > view.revision().max(FIRST_REVISION) {
        return Err(FUTURE_REVISION.into());
    }
    if revision < compacted(view)? {
        return Err(COMPACTED.into());
    }
    let mut values = keys.scope;
    history.replay(revision, view, scopes(values), &mut |commit| {
        for KeyChange { key, old, .. } in changes(view, commit, &mut values)?.ok_or(COMPACTED)? {
            let name = key.user_bytes();
            if span.contains(&name) && !keys.overlay.contains_key(&name) {
                keys.overlay.insert(name, old.map(|old| keys::decode(view, key, old)).transpose()?);
            }
        }
        Ok(())
    })?;
    Ok(keys)
}

/// The last revision after `revision` that has cleared or replaced the namespace. Before it, the scope in which the keys are now may
/// have been another namespace. Errors: `NoLongerCovered`.
pub fn last_replacement(view: &View, history: &dyn History, revision: u64) -> Result<Option<u64>> {
    let mut last = None;
    history.replay(revision, view, scopes(None), &mut |commit| {
        if changes(view, commit, &mut None)?.is_none() {
            last = Some(commit.revision);
        }
        Ok(())
    })?;
    Ok(last)
}

fn compaction_key() -> Key {
    ScopeId::new(keyspace::ETCD, NO_SCOPE).key(b"compacted")
}

/// The revision up to which clients have compacted; 0 if none has.
pub fn compacted(view: &View) -> Result<u64> {
    let Some(record) = view.record(&compaction_key())? else { return Ok(0) };
    let bytes = record.value.as_ref().try_into();
    bytes.map(u64::from_be_bytes).map_err(|_| view.fault(Fault::bug(format!("{} is not a revision", compaction_key()))))
}

/// Forbids reads before a revision. Errors: [`FUTURE_REVISION`], [`COMPACTED`].
pub fn compact(view: &View, revision: i64) -> Result<Write> {
    let before = view.record(&compaction_key())?.map(|record| record.mod_revision);
    let revision = u64::try_from(revision).map_err(|_| COMPACTED)?;
    if before.is_some() && revision <= compacted(view)? {
        return Err(COMPACTED.into());
    }
    if revision > view.revision() {
        return Err(FUTURE_REVISION.into());
    }
    let put = Operation::Put { key: compaction_key(), put: Put::value(revision.to_be_bytes().to_vec()) };
    Ok(Write::guarded(vec![Compare::written_at(compaction_key(), before.unwrap_or(0))], vec![put]))
}
