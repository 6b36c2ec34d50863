//! Reads at earlier revisions (MVCC) and compaction, on the [history](meshstore_core::history) of the namespace.
//!
//! The first write begins that history. A revision is "compacted" if a client has compacted it, if the history's limits
//! have dropped it, or if the namespace was cleared, replaced or imported since. Until all members of the cluster
//! support histories, earlier revisions are reconstructed from the changes that a node keeps in memory ([`History`]).

use meshstore_api::{
    Result,
    error::Fault,
    model::{
        Key, Record, ScopeId,
        history::HistoryLimits,
        keyspace::{self, NO_SCOPE},
        transaction::{Compare, Operation, Put},
    },
};
use meshstore_core::{
    Change, Commit, View,
    history::{History as DiskHistory, Past, Start},
};
use meshstore_domain::{
    Write, history,
    kv::raw::{self, Raw},
};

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

/// The scopes whose changes affect etcd's keys: the namespace records, and `values`, the scope that holds the keys.
pub fn scopes(values: Option<ScopeId>) -> Vec<ScopeId> {
    [ScopeId::new(keyspace::NAMESPACES, NO_SCOPE)].into_iter().chain(values).collect()
}

/// The effect of a commit on etcd's keys.
pub(crate) enum CommitEffect<'c> {
    /// The commit changes these keys, which may be none.
    Changed(Vec<KeyChange<'c>>),
    /// The commit clears, replaces or imports into the namespace, so earlier revisions count as compacted.
    Replaced,
}

/// Determines how a commit affects etcd's keys. `values` is the scope of the keys, and is updated if the commit creates
/// or replaces the namespace.
pub(crate) fn effect_of<'c>(view: &View, commit: &'c Commit, values: &mut Option<ScopeId>) -> Result<CommitEffect<'c>> {
    let mut changed = Vec::new();
    // A commit lists a namespace's record before its values, so `values` is updated before the keys are matched.
    for change in &commit.changes {
        let Change::Record { key, old, new } = change else { continue };
        let old = old.as_ref();
        let new = new.as_ref();
        if Some(key.scope()) == *values {
            if new.is_some_and(|new| new.mod_revision != commit.revision) {
                return Ok(CommitEffect::Replaced);
            }
            changed.push(KeyChange { key, old, new });
        } else if raw::is_record_of(NAMESPACE, key) {
            let scope = |record: Option<&Record>| record.map(|record| raw::scope_in(view, NAMESPACE, record));
            let before = scope(old).transpose()?;
            *values = scope(new).transpose()?;
            if before.is_some() && before != *values {
                return Ok(CommitEffect::Replaced);
            }
        }
    }
    Ok(CommitEffect::Changed(changed))
}

/// Extends `write` to start the history of the keys, unless the history already exists.
pub(crate) fn ensure_started(write: &mut Write, view: &View, namespace: &Raw) -> Result<()> {
    if DiskHistory::of(view, namespace.scope())?.is_some() {
        return Ok(());
    }
    begin_in(write, view, namespace, HistoryLimits::default(), initial_start(view, namespace)?)
}

/// Begins the history of the keys before their first write. Errors: `InvalidArgument`.
pub fn begin(view: &View, limits: HistoryLimits) -> Result<Write> {
    history::check_limits(limits)?;
    let namespace = Raw::open(view, NAMESPACE)?;
    let mut write = namespace.write(view, Vec::new(), Vec::new())?;
    begin_in(&mut write, view, &namespace, limits, initial_start(view, &namespace)?)?;
    Ok(write)
}

/// Where a new history starts: at the first revision if there have never been any keys, or else (`None`) at the write
/// that begins it.
fn initial_start(view: &View, namespace: &Raw) -> Result<Option<Start>> {
    Ok((namespace.is_new() && view.record(&started_marker_key())?.is_none()).then(Start::default))
}

/// Extends `write` to start or restart the history of the keys. If there are no keys yet, it also starts the key index.
pub(crate) fn begin_in(
    write: &mut Write,
    view: &View,
    namespace: &Raw,
    limits: HistoryLimits,
    start: Option<Start>,
) -> Result<()> {
    write.transaction.then.push(Operation::Put { key: started_marker_key(), put: Put::default() });
    write.transaction.then.push(Operation::IndexKeys { scope: namespace.scope() });
    history::begin_in(write, view, &namespace.scopes(), limits, start)
}

fn started_marker_key() -> Key {
    ScopeId::new(keyspace::ETCD, NO_SCOPE).key(b"history")
}

/// The on-disk history of the keys, if any. It reaches back no further than their move into their current scope.
pub fn on_disk(view: &View) -> Result<Option<DiskHistory>> {
    history::of_namespace(view, NAMESPACE)
}

/// The oldest revision from which a watch can start, according to the replicated state.
pub(crate) fn oldest_event(view: &View) -> Result<u64> {
    Ok(compacted(view)?.max(on_disk(view)?.map_or(0, |history| history.start.revision + 1)))
}

/// Checks that clients may read a revision. Errors: [`FUTURE_REVISION`], [`COMPACTED`].
pub fn check_revision(view: &View, revision: i64) -> Result<u64> {
    let revision = revision.cast_unsigned();
    if revision > view.revision().max(FIRST_REVISION) {
        return Err(FUTURE_REVISION.into());
    }
    if revision < compacted(view)? { Err(COMPACTED.into()) } else { Ok(revision) }
}

/// A view in which the present scope of the keys is as it was at a revision. Errors: [`COMPACTED`], `ViewTooOld`.
pub(crate) fn view_at(view: &View, revision: u64) -> Result<View> {
    if revision >= view.revision() {
        return Ok(view.clone());
    }
    on_disk(view)?.filter(|history| history.start.revision <= revision).ok_or(COMPACTED)?;
    Past::view(view.clone(), revision, |_| None)
}

/// The keys of a span at an earlier revision. Errors: [`FUTURE_REVISION`], [`COMPACTED`], `ViewTooOld`, `NoLongerCovered`.
pub fn keys_at<'v>(view: &'v View, history: &dyn History, revision: i64, span: &Span) -> Result<Keys<'v>> {
    let mut keys = Keys::new(view)?;
    let revision = check_revision(view, revision)?;
    if let Some(values) = keys.scope
        && DiskHistory::of(view, values)?.is_some()
    {
        return Ok(Keys { past: Some(view_at(view, revision)?), ..keys });
    }
    let mut values = keys.scope;
    history.replay(revision, view, scopes(values), &mut |commit| {
        let CommitEffect::Changed(changes) = effect_of(view, commit, &mut values)? else {
            return Err(COMPACTED.into());
        };
        for KeyChange { key, old, .. } in changes {
            let name = key.user_bytes();
            if span.contains(&name) && !keys.overlay.contains_key(&name) {
                keys.overlay.insert(name, old.map(|old| keys::decode(view, key, old)).transpose()?);
            }
        }
        Ok(())
    })?;
    Ok(keys)
}

/// The last revision after `revision` that has cleared or replaced the namespace. Before that revision, the keys'
/// current scope may have belonged to another namespace. Errors: `NoLongerCovered`.
pub fn last_replacement(view: &View, history: &dyn History, revision: u64) -> Result<Option<u64>> {
    let mut last = None;
    history.replay(revision, view, scopes(None), &mut |commit| {
        if matches!(effect_of(view, commit, &mut None)?, CommitEffect::Replaced) {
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

/// Compacts the history: discards the states before a revision. Errors: [`FUTURE_REVISION`], [`COMPACTED`].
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
    let mut write = Write::guarded(vec![Compare::written_at(compaction_key(), before.unwrap_or(0))], vec![put]);
    if on_disk(view)?.is_some() {
        // A watch can still start with the events of that revision.
        history::compact_in(&mut write, view, &Raw::open(view, NAMESPACE)?.scopes(), revision.saturating_sub(1))?;
    }
    Ok(write)
}

/// Whether changes before a revision are still stored.
pub fn stores_changes_before(view: &View, revision: u64) -> Result<bool> {
    let Some(history) = on_disk(view)? else { return Ok(false) };
    Ok(history.first_change_from(view, 0)?.is_some_and(|first| first.revision < revision))
}
