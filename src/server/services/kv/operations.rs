//! The changes of the storage contract, and the reads that need the sizes of namespaces. They run on any [`Core`]: a node, an
//! embedded store, or a transaction in either.

use meshstore_api::{
    Error, Result, limits,
    model::{
        OperationResult, Outcome, ReadMode, ReadStamp, ScopeId,
        kv::{
            DeleteResult, Deletion, Expiring, Namespace, NamespaceChange, NamespaceSettings, Saved, Set, SetResult,
            StorageStatus, Version,
        },
        mesh::{Page, PageRequest},
        query::SortField,
    },
};
use meshstore_core::{View, scope::Account};
use meshstore_domain::{
    Write,
    kv::{
        counter::{self, Increment},
        index, namespace, read,
        restore::{self, Restore},
        swap,
        write::{self, Deletes, Sets},
    },
};
use tokio::time::Instant;

use crate::execution::{
    Caller, Core, Decision, DependsOn, change, result_lost,
    results::{Keep, change_with_result},
};

/// The decision to propose a write whose response needs only the revision.
fn write_only(write: Write) -> Decision<()> {
    Decision { write: Some(write), found: () }
}

/// Which result a session stores for a write of this many keys. For a single key the outcome is small and complete, so
/// nothing extra is stored.
fn keep_for(keys: usize) -> Keep {
    if keys > 1 { Keep::FoundAndOperations } else { Keep::Nothing }
}

/// Writes values: all or none, or with `per_key` those that can be written. Returns the revision and the result for each key.
///
/// Errors: those of [`write::set_expiring`] and of a write.
pub(super) async fn set<C: Core>(
    core: &C,
    caller: Caller,
    namespace: &str,
    sets: Vec<Expiring<Set>>,
    per_key: bool,
) -> Result<(u64, Vec<SetResult>)> {
    let principal = caller.principal.clone();
    let decide = |view: &View| {
        let mut found = write::set_expiring(view, &principal, namespace, sets.clone(), per_key)?;
        Ok(Decision { write: found.write.take(), found: found.refusals() })
    };
    // A value that is refused individually (`per_key`) has no guard.
    let depends_on = if per_key { DependsOn::View } else { DependsOn::Guards };
    let done = change_with_result(core, caller, depends_on, keep_for(sets.len()), decide).await?;
    let keys = sets.into_iter().map(|set| set.write.key).collect();
    let found = Sets::executed_before(keys, per_key).with_refusals(done.found);
    Ok((done.revision, found.results(done.outcome.as_ref())))
}

/// Adds to a number. Returns the revision, and the sum as JSON. Errors: those of [`counter::increment`] and of a write.
pub(super) async fn increment<C: Core>(core: &C, caller: Caller, request: &Increment<'_>) -> Result<(u64, String)> {
    let principal = caller.principal.clone();
    let decide = |view: &View| counter::increment(view, &principal, request).map(write_only);
    let done = change(core, caller, DependsOn::Guards, decide).await?;
    let lost = || result_lost(done.revision, &Error::Unexpected(SetResult::LOST.into()));
    Ok((done.revision, done.outcome.as_ref().and_then(counter::sum).ok_or_else(lost)?))
}

/// Deletes values: all or none, or with `per_key` those that can be deleted. Returns the revision and the result for each key.
///
/// Errors: those of [`write::delete`] and of a write.
pub async fn delete<C: Core>(
    core: &C,
    caller: Caller,
    namespace: &str,
    deletions: Vec<Deletion>,
    per_key: bool,
) -> Result<(u64, Vec<DeleteResult>)> {
    let decide = |view: &View| {
        let mut found = write::delete(view, namespace, deletions.clone(), per_key)?;
        Ok(Decision { write: found.write.take(), found: found.refusals() })
    };
    let done = change_with_result(core, caller, DependsOn::View, keep_for(deletions.len()), decide).await?;
    let found = Deletes::executed_before(deletions).with_refusals(done.found);
    Ok((done.revision, found.results(done.outcome.as_ref())))
}

/// Sets the attributes of a value. Returns the revision. Errors: those of [`write::update_attributes`] and of a write.
pub async fn set_attributes<C: Core>(
    core: &C,
    caller: Caller,
    namespace: &str,
    key: &str,
    attributes: &str,
    merge: bool,
    if_revision: Option<u64>,
) -> Result<u64> {
    let decide =
        |view: &View| write::update_attributes(view, namespace, key, attributes, merge, if_revision).map(write_only);
    Ok(change(core, caller, DependsOn::View, decide).await?.revision)
}

/// Restores a value to what it was at an earlier revision. `now_ms` is the current log time. Returns the new revision and the
/// value's version. Errors: those of [`restore::restore`] and of a write.
pub async fn restore<C: Core>(core: &C, caller: Caller, request: &Restore<'_>, now_ms: u64) -> Result<Saved> {
    let principal = caller.principal.clone();
    let decide = |view: &View| restore::restore(view, &principal, request, now_ms).map(write_only);
    let done = change(core, caller, DependsOn::View, decide).await?;
    let version = match done.outcome {
        Some(Outcome::Applied { results, .. }) => match results.first() {
            Some(OperationResult::Put { version, .. }) => *version,
            _ => 0,
        },
        _ => 0,
    };
    Ok(Saved { revision: done.revision, version })
}

/// Creates a namespace. Returns the revision. Errors: those of [`namespace::create`] and of a write.
pub async fn create_namespace<C: Core>(
    core: &C,
    caller: Caller,
    name: &str,
    metadata: &str,
    settings: NamespaceSettings,
) -> Result<u64> {
    let decide = |view: &View| namespace::create(view, name, metadata, settings).map(write_only);
    Ok(change(core, caller, DependsOn::View, decide).await?.revision)
}

/// Changes the settings of a namespace. Returns the revision. Errors: those of [`namespace::modify`] and of a write.
pub async fn modify_namespace<C: Core>(core: &C, caller: Caller, name: &str, fields: NamespaceChange) -> Result<u64> {
    let decide = |view: &View| namespace::modify(view, name, fields.clone()).map(write_only);
    Ok(change(core, caller, DependsOn::View, decide).await?.revision)
}

/// Deletes a namespace. Returns the revision. Errors: those of [`namespace::delete`] and of a write.
pub async fn delete_namespace<C: Core>(core: &C, caller: Caller, name: &str, recursive: bool) -> Result<u64> {
    let decide = |view: &View| namespace::delete(view, name, recursive).map(write_only);
    Ok(change(core, caller, DependsOn::View, decide).await?.revision)
}

/// Swaps the names of two namespaces. Returns the revision. Errors: those of [`swap::swap`] and of a write.
pub async fn swap_namespaces<C: Core>(core: &C, caller: Caller, name: &str, other: &str) -> Result<u64> {
    let decide = |view: &View| swap::swap(view, name, other).map(write_only);
    Ok(change(core, caller, DependsOn::View, decide).await?.revision)
}

/// Creates an index. Returns the revision. Errors: those of [`index::create`] and of a write.
pub async fn create_index<C: Core>(
    core: &C,
    caller: Caller,
    namespace: &str,
    name: &str,
    fields: Vec<SortField>,
) -> Result<u64> {
    let decide = |view: &View| index::create(view, namespace, name, fields.clone()).map(write_only);
    Ok(change(core, caller, DependsOn::View, decide).await?.revision)
}

/// Drops an index. Returns the revision. Errors: those of [`index::drop`] and of a write.
pub async fn drop_index<C: Core>(core: &C, caller: Caller, namespace: &str, name: &str) -> Result<u64> {
    let decide = |view: &View| index::drop(view, namespace, name).map(write_only);
    Ok(change(core, caller, DependsOn::View, decide).await?.revision)
}

/// Deletes all values of a namespace. Returns the revision. Errors: those of [`namespace::clear`] and of a write.
pub async fn clear<C: Core>(core: &C, caller: Caller, name: &str) -> Result<u64> {
    let decide = |view: &View| Ok(Decision { write: namespace::clear(view, name)?, found: () });
    Ok(change(core, caller, DependsOn::View, decide).await?.revision)
}

/// Clears all namespaces but etcd's. Returns the revision. Errors: those of [`namespace::clear_all`] and of a write.
pub async fn clear_all<C: Core>(core: &C, caller: Caller) -> Result<u64> {
    let decide = |view: &View| Ok(Decision { write: namespace::clear_all(view)?, found: () });
    Ok(change(core, caller, DependsOn::View, decide).await?.revision)
}

/// All versions of a value, or those before a revision, however large they are together. Errors: those of [`read::history`].
pub(super) fn full_history(view: &View, namespace: &str, key: &str, mut before: Option<u64>) -> Result<Vec<Version>> {
    let mut versions = Vec::new();
    loop {
        let (part, more_before) = read::history(view, namespace, key, before)?;
        versions.extend(part);
        before = more_before;
        if before.is_none() {
            return Ok(versions);
        }
    }
}

/// The consistency that a read requires, and how long it may wait for it.
#[derive(Clone, Copy, Debug)]
pub struct Freshness {
    /// How old the state may be.
    pub mode: ReadMode,
    /// The exact revision to read, if any.
    pub revision: Option<u64>,
    /// When the caller stops waiting.
    pub deadline: Instant,
}

/// The number of values in a namespace. It is taken from the core's counter for its scope in the newest state; at a given
/// revision, or inside a transaction, the values are counted.
///
/// Errors: `InvalidArgument`; those of a read.
pub async fn count<C: Core>(core: &C, namespace: &str, freshness: Freshness) -> Result<(u64, ReadStamp)> {
    loop {
        let (view, stamp) = core.read(freshness.mode, freshness.revision, freshness.deadline).await?;
        let Some(scope) = read::values_of(&view, namespace)? else { return Ok((0, stamp)) };
        if freshness.revision.is_some() || !core.accounts_are_shown() {
            return Ok((read::count(&view, scope)?, stamp));
        }
        let (revision, accounts) = core.accounts(&[scope]);
        // The namespace may have been dropped or swapped with another in between.
        if let Some(Some(Account { count, .. })) = accounts.first()
            && read::values_of(&core.local_view()?, namespace)? == Some(scope)
        {
            return Ok((*count, ReadStamp { revision, ..stamp }));
        }
    }
}

/// A namespace with its size. Errors: `InvalidArgument`, `NotFound`, those of a read.
pub async fn show_namespace<C: Core>(core: &C, name: &str, freshness: Freshness) -> Result<(Namespace, ReadStamp)> {
    let (view, stamp) = core.read(freshness.mode, freshness.revision, freshness.deadline).await?;
    let namespace = namespace::show(&view, name)?;
    Ok((with_sizes(core, vec![namespace]).remove(0), stamp))
}

/// Adds their sizes to namespaces.
pub fn with_sizes<C: Core>(core: &C, namespaces: Vec<(Namespace, Option<ScopeId>)>) -> Vec<Namespace> {
    let scopes: Vec<ScopeId> = namespaces.iter().filter_map(|(_, scope)| *scope).collect();
    let (_, accounts) = core.accounts(&scopes);
    let mut accounts = accounts.into_iter();
    let add_size = |(namespace, scope): (Namespace, Option<ScopeId>)| {
        let account = scope.and_then(|_| accounts.next().flatten()).unwrap_or_default();
        Namespace { entries: account.count, bytes: account.bytes, ..namespace }
    };
    namespaces.into_iter().map(add_size).collect()
}

/// The size of all namespaces together. Errors: those of a read.
pub async fn status<C: Core>(core: &C, freshness: Freshness) -> Result<(StorageStatus, ReadStamp)> {
    let (view, stamp) = core.read(freshness.mode, freshness.revision, freshness.deadline).await?;
    let mut status = StorageStatus { healthy: core.is_healthy(), capacity: Some(0), ..StorageStatus::default() };
    let mut cursor = String::new();
    loop {
        let limit = u32::try_from(limits::PAGE_MAX).unwrap_or(u32::MAX);
        let Page { items, next_cursor, .. } = namespace::list(&PageRequest { limit, cursor })?.read(&view)?;
        for namespace in with_sizes(core, items) {
            status.namespaces += 1;
            status.entries += namespace.entries;
            status.bytes += namespace.bytes;
            status.capacity = match namespace.settings.max_entries {
                0 => None,
                max => status.capacity.map(|sum| sum.saturating_add(max)),
            };
        }
        if next_cursor.is_empty() {
            return Ok((status, stamp));
        }
        cursor = next_cursor;
    }
}
