//! Calls of the data broker that change documents and collections, for every surface that offers them.

use std::time::Duration;

use meshstore_api::{
    Error, Result,
    model::{
        Outcome, Principal, ReadMode, ReadStamp, ScopeId,
        document::{
            AppliedManifest, Collection, Declaration, Document, FindAndUpdate, IndexSpec, Inserted, Modification,
            Modified, NewDocument,
        },
        features,
        policy::Quota,
    },
};
use meshstore_core::{View, scope::Account};
use meshstore_domain::{
    Write,
    documents::{
        access::Actor,
        collection::{
            Declared, usage, {self},
        },
        has_application_rules,
        manifest::{
            Manifest, {self},
        },
        read,
        write::{
            Inserts, Replacement, {self},
        },
    },
    policy::quota::{
        Usage, {self},
    },
};
use tokio::time::{Instant, timeout};

use super::upsert_retries::UpsertRetries;
use crate::execution::{
    Caller, Core, Decision, DependsOn, Done, blocking, change, result_lost,
    results::{Executed, Keep, change_with_result},
    transactions::TransactionHost,
};

/// How long a declaration waits to find out which feature level all members support.
const LEVEL_TIMEOUT: Duration = Duration::from_secs(1);

/// Gives the actor of a write the time and the randomness for generated defaults.
pub(crate) fn stamp(store: &impl TransactionHost, actor: Actor) -> Actor {
    let (wall_ms, random) = store.id_parts();
    actor.stamped(wall_ms, random)
}

/// The feature level that all members need to read this declaration.
fn required_level(declaration: &Declaration) -> u32 {
    let has_text = |indexes: &Vec<IndexSpec>| indexes.iter().any(|index| index.text.is_some());
    match declaration {
        Declaration { schema: Some(schema), .. } if has_application_rules(schema) => features::APPLICATIONS,
        Declaration { schema: Some(schema), .. } if !schema.is_empty() => features::SCHEMAS,
        Declaration { indexes: Some(indexes), .. } if has_text(indexes) => features::TEXT,
        _ => features::DOCUMENTS,
    }
}

/// Whether the declaration would benefit from datetime indexes, which need a higher feature level.
fn needs_datetime_indexes<C: Core>(core: &C, name: &str, declaration: &Declaration) -> bool {
    let declares_datetime = declaration.schema.as_ref().is_some_and(|schema| schema.contains("datetime"));
    let is_partial = declaration.indexes.iter().flatten().any(|index| !index.filter.is_empty());
    let has_datetime_fields =
        || core.at_hand().and_then(|view| collection::has_datetime_fields(&view, name)).unwrap_or_default();
    declares_datetime || is_partial || declaration.indexes.is_some() && has_datetime_fields()
}

/// Tries to raise the cluster to the feature level of datetime indexes, and returns whether all members support it. If that takes
/// long, indexes are made in the older form, and rebuilt when their collection is declared again. So no declaration is refused
/// or held up because a member is old or down.
pub(crate) async fn enable_datetime_indexes<C: Core>(core: &C, caller: &Caller) -> bool {
    try_level(core, caller, features::MOMENTS).await
}

/// Tries briefly to raise the cluster to a feature level, and returns whether all members support it.
pub(crate) async fn try_level<C: Core>(core: &C, caller: &Caller, level: u32) -> bool {
    match timeout(LEVEL_TIMEOUT, core.require(level, caller.deadline)).await {
        Ok(Ok(())) => return true,
        Ok(Err(error)) => tracing::debug!(%error, "using the older storage format, which all members can read"),
        Err(_) => tracing::debug!("using the older storage format: some members do not respond"),
    }
    false
}

/// Creates or changes a collection. Returns the revision and the result. Errors: those of [`collection::declare_collection`] and
/// of a write.
pub async fn declare<C: Core>(
    core: &C,
    caller: Caller,
    actor: &Actor,
    name: &str,
    declaration: &Declaration,
    exactly: bool,
) -> Result<(u64, Declared)> {
    core.require(required_level(declaration), caller.deadline).await?;
    if needs_datetime_indexes(core, &actor.full_name(name)?, declaration) {
        enable_datetime_indexes(core, &caller).await;
    }
    let Executed { done, .. } = change_with_result(core, caller, DependsOn::View, Keep::Found, |view| {
        let (write, found) = collection::declare_collection(view, actor, name, declaration, exactly)?;
        Ok(Decision { write, found })
    })
    .await?;
    let after_retry = || Declared { name: actor.full_name(name).unwrap_or_default(), ..Declared::default() };
    Ok((done.revision, done.found.unwrap_or_else(after_retry)))
}

/// Applies a manifest, or only reports what would be done. Returns the revision and the result. Errors: those of
/// [`manifest::apply`] and of a write.
pub async fn apply_manifest<C: Core>(
    core: &C,
    caller: Caller,
    actor: &Actor,
    manifest: &Manifest,
    dry_run: bool,
) -> Result<(u64, AppliedManifest)> {
    if dry_run {
        let (view, _) = core.read(ReadMode::Linearizable, None, caller.deadline).await?;
        return Ok((view.revision(), manifest::apply(&view, actor, manifest)?.1));
    }
    let level = manifest.declarations().map(required_level).max().unwrap_or(features::DOCUMENTS);
    core.require(level, caller.deadline).await?;
    if manifest.declarations().any(|declaration| needs_datetime_indexes(core, "", declaration)) {
        enable_datetime_indexes(core, &caller).await;
    }
    let Executed { done, .. } = change_with_result(core, caller, DependsOn::View, Keep::Found, |view| {
        let (write, found) = manifest::apply(view, actor, manifest)?;
        Ok(Decision { write, found })
    })
    .await?;
    match done.found {
        Some(found) => Ok((done.revision, found)),
        // An earlier attempt was executed, and its result was not stored. Report the result of evaluating the manifest
        // on the current state instead.
        None => {
            let current_result = core.at_hand().and_then(|view| manifest::apply(&view, actor, manifest));
            current_result.map(|(_, found)| (done.revision, found)).map_err(|error| result_lost(done.revision, &error))
        }
    }
}

/// Checks the result of a change. `found` is dropped if it may come from a different attempt than the outcome.
///
/// Errors: `Unexpected` if an earlier attempt was executed, but its result was not kept.
fn check_result<T>(executed: Executed<T>) -> Result<Done<T>> {
    let Executed { done: Done { revision, outcome, found }, may_differ } = executed;
    if matches!(outcome, Some(Outcome::AppliedEarlier { .. })) {
        return Err(Error::Unexpected(format!(
            "an earlier attempt of this call was executed, at revision {revision} or before, but its result was too large to \
             keep: read the data to see it. Large results are kept after `meshstore member finish-upgrade`"
        )));
    }
    let found = found.filter(|_| outcome.is_none() || !may_differ);
    Ok(Done { revision, outcome, found })
}

/// Checks the quota of the service that owns the collection against the usage of its collections in the newest local
/// state. Returns the write if it fits. Errors: `ResourceExhausted`.
fn within_quota<C: Core>(
    core: &C,
    view: &View,
    actor: &Actor,
    name: &str,
    write: Option<Write>,
) -> Result<Option<Write>> {
    let Some(write) = write else { return Ok(None) };
    let name = actor.full_name(name)?;
    let owner = name.split_once('.').map_or("", |(owner, _)| owner);
    let limits_storage = |quota: &Quota| quota.max_documents > 0 || quota.max_bytes > 0;
    let Some(quota) = quota::for_principal(view, &Principal::Service(owner.into()))?.filter(limits_storage) else {
        return Ok(Some(write));
    };
    let (documents, bytes) = usage::added(view, &write)?;
    if documents != 0 || bytes != 0 {
        let (_, accounts) = core.accounts(&usage::documents_of(view, owner)?);
        let mut used = Usage { documents: 0, bytes: 0 };
        for account in accounts.into_iter().flatten() {
            used.documents += account.count;
            used.bytes += account.bytes;
        }
        quota::check_capacity(&quota, owner, used, Usage { documents, bytes })?;
    }
    Ok(Some(write))
}

/// Inserts documents. With `each`, every acceptable document is inserted even if others are refused. Returns the
/// revision and the result for each document. Errors: those of [`write::insert_documents`] and of a write; with `each`
/// also `Refused`, if a concurrent write took a unique value first.
pub async fn insert<C: Core>(
    core: &C,
    caller: Caller,
    actor: &Actor,
    name: &str,
    documents: &[NewDocument],
    each: bool,
) -> Result<(u64, Vec<Inserted>)> {
    // Documents that are refused one by one leave no guard.
    let depends_on = if each { DependsOn::View } else { DependsOn::Guards };
    let Executed { done, may_differ } = change_with_result(core, caller, depends_on, Keep::Found, |view| {
        let mut found = write::insert_documents(view, actor, name, documents, each)?;
        if found.refuses_some() {
            // Refusing a document reveals what is stored.
            core.counts_reads();
        }
        Ok(Decision { write: within_quota(core, view, actor, name, found.write.take())?, found })
    })
    .await
    .map_err(|error| match error {
        // This is the call's final outcome: repeating it with the same sequence number would return the same error.
        Error::AlreadyExists { .. } if each => Error::Refused(format!(
            "others have just written the same unique values to {name}, so nothing was inserted: insert the documents again"
        )),
        error => error,
    })?;
    // The first attempt may never have arrived. If the outcome matches this attempt's decision, this attempt is the one
    // that was executed.
    let is_own_outcome = done.found.as_ref().is_some_and(|found| found.is_of(done.outcome.as_ref()));
    let Done { revision, outcome, found } = check_result(Executed { done, may_differ: may_differ && !is_own_outcome })?;
    Ok((revision, Inserts::results(found, documents, outcome.as_ref())))
}

/// Updates documents. Returns the revision and how many were changed. Errors: those of [`write::update`] and of a write.
pub async fn update<C: Core>(
    core: &C,
    caller: Caller,
    actor: &Actor,
    name: &str,
    modification: &Modification,
) -> Result<(u64, Modified)> {
    update_or_replace(core, caller, actor, name, modification, UpdateKind::Modify).await
}

/// How an update changes the documents that match.
#[derive(Clone, Copy)]
pub(super) enum UpdateKind<'a> {
    /// Applies the modification's update to them.
    Modify,
    /// Replaces the content of the first one with this JSON document.
    Replace(&'a str),
}

/// Like [`update`], but can also replace a document.
pub(super) async fn update_or_replace<C: Core>(
    core: &C,
    caller: Caller,
    actor: &Actor,
    name: &str,
    modification: &Modification,
    kind: UpdateKind<'_>,
) -> Result<(u64, Modified)> {
    core.counts_reads();
    let retries = UpsertRetries::default();
    let executed = change_with_result(core, caller, DependsOn::View, Keep::Found, |view| {
        let decision = blocking(|| match kind {
            UpdateKind::Replace(document) => write::replace_first(view, actor, name, modification, document),
            UpdateKind::Modify => write::update(view, actor, name, modification),
        });
        let (write, found) = retries.check(name, decision)?;
        Ok(Decision { write: within_quota(core, view, actor, name, write)?, found })
    })
    .await?;
    let Done { revision, outcome, found } = check_result(executed)?;
    Ok((revision, found.unwrap_or_else(|| write::modified_from_outcome(outcome.as_ref()))))
}

/// Updates one document and returns it with the projection applied. Also returns the revision and how many were
/// changed. Errors: those of [`write::find_and_update`] and of a write.
pub async fn find_and_update<C: Core>(
    core: &C,
    caller: Caller,
    actor: &Actor,
    name: &str,
    update: &FindAndUpdate,
    include: &[String],
    exclude: &[String],
) -> Result<(u64, Modified, Option<Document>)> {
    // Checks the projection before anything is changed.
    write::returned_document(&core.at_hand()?, actor, name, None, include, exclude)?;
    core.counts_reads();
    let retries = UpsertRetries::default();
    let executed = change_with_result(core, caller, DependsOn::View, Keep::FoundAndOperations, |view| {
        let (write, found) = retries.check(name, blocking(|| write::find_and_update(view, actor, name, update)))?;
        Ok(Decision { write: within_quota(core, view, actor, name, write)?, found })
    })
    .await?;
    let Done { revision, outcome, found } = check_result(executed)?;
    let document = write::returned_document(&core.at_hand()?, actor, name, outcome.as_ref(), include, exclude)?;
    Ok((revision, found.unwrap_or_else(|| write::modified_from_outcome(outcome.as_ref())), document))
}

/// Replaces a document. Returns the revision. Errors: those of [`write::replace_document`] and of a write.
pub async fn replace<C: Core>(
    core: &C,
    caller: Caller,
    actor: &Actor,
    name: &str,
    replacement: &Replacement<'_>,
) -> Result<u64> {
    let done = change(core, caller, |view| {
        let write = write::replace_document(view, actor, name, replacement)?;
        Ok(Decision { write: within_quota(core, view, actor, name, Some(write))?, found: () })
    });
    Ok(done.await?.revision)
}

/// Deletes documents. Returns the revision and how many were deleted. Errors: those of [`write::delete_documents`] and of a write.
pub async fn delete<C: Core>(
    core: &C,
    caller: Caller,
    actor: &Actor,
    name: &str,
    filter: &str,
    limit: u64,
    if_revision: Option<u64>,
) -> Result<(u64, u64)> {
    core.counts_reads();
    let executed = change_with_result(core, caller, DependsOn::View, Keep::FoundAndOperations, |view| {
        let (write, found) = blocking(|| write::delete_documents(view, actor, name, filter, limit, if_revision))?;
        Ok(Decision { write, found })
    })
    .await?;
    let Done { revision, outcome, found: hidden } = check_result(executed)?;
    // Unless the result was kept, it is unknown how many documents an earlier attempt deleted that the caller may not see.
    let may_have_hidden =
        || core.at_hand().and_then(|view| write::may_delete_hidden(&view, actor, name)).unwrap_or(true);
    let hidden = hidden.or_else(|| (!may_have_hidden()).then_some(0));
    Ok((revision, write::deleted_count(outcome.as_ref(), hidden)))
}

/// Checks on the newest local state that the actor may still read a collection, however old `snapshot` is. `related` are the
/// relations that the read follows into other collections. Errors: `NotFound`, `PermissionDenied`, `Unavailable`.
pub fn may_read<C: Core>(core: &C, actor: &Actor, snapshot: &View, name: &str, related: &[String]) -> Result<()> {
    read::recheck_access(&core.at_hand()?, snapshot, actor, name, related)
}

/// The number of documents in a collection, taken from the core's counter for its scope in the newest state, without reading
/// them. `None` if the caller does not see all documents.
///
/// Errors: those of [`read::documents_of`] and of a read.
pub async fn count_all<C: Core>(
    core: &C,
    actor: &Actor,
    name: &str,
    mode: ReadMode,
    revision: Option<u64>,
    deadline: Instant,
) -> Result<Option<(u64, ReadStamp)>> {
    loop {
        let (view, stamp) = core.read(mode, revision, deadline).await?;
        let Some(scope) = read::documents_of(&view, actor, name)? else { return Ok(None) };
        let (revision, accounts) = core.accounts(&[scope]);
        // In between the collection may have been dropped or swapped with another, or the caller may have lost access to some or
        // all documents.
        if let Some(Some(Account { count, .. })) = accounts.first()
            && read::documents_of(&core.at_hand()?, actor, name)? == Some(scope)
        {
            return Ok(Some((*count, ReadStamp { revision, ..stamp })));
        }
    }
}

/// Adds the number and size of the documents to collections. A collection without a scope already has these figures,
/// and is returned unchanged.
pub fn with_sizes<C: Core>(core: &C, collections: Vec<(Collection, Option<ScopeId>)>) -> Vec<Collection> {
    let scopes: Vec<ScopeId> = collections.iter().filter_map(|(_, scope)| *scope).collect();
    let mut accounts = core.accounts(&scopes).1.into_iter();
    let add_size = |(collection, scope): (Collection, Option<ScopeId>)| match scope {
        None => collection,
        Some(_) => {
            let Account { count: documents, bytes, .. } = accounts.next().flatten().unwrap_or_default();
            Collection { documents, bytes, ..collection }
        }
    };
    collections.into_iter().map(add_size).collect()
}
