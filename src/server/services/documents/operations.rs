//! Calls of the data broker that change documents and collections, for every surface that offers them.

use meshstore_api::{
    Error, Result,
    model::{
        Principal, ReadMode, ReadStamp, ScopeId,
        document::{
            AppliedManifest, Collection, Declaration, Document, DocumentCopy, FindAndUpdate, Inserted, Modification,
            Modified, NewDocument,
        },
        policy::Quota,
    },
};
use meshstore_core::{View, scope::Account};
use meshstore_domain::{
    Write,
    documents::{
        access::Actor,
        collection::{self, Declared, usage},
        manifest::{self, Manifest},
        read,
        write::{self, Replacement},
    },
    policy::quota::{self, Usage},
};
use tokio::time::Instant;

use super::upsert_retries::UpsertRetries;
use crate::execution::{
    Caller, Core, Decision, DependsOn, blocking, change,
    results::{Keep, change_with_result},
    transactions::TransactionHost,
};

/// Gives the actor of a write the time and the randomness for generated defaults.
pub(crate) fn stamp(store: &impl TransactionHost, actor: Actor) -> Actor {
    let (wall_ms, random) = store.id_parts();
    actor.stamped(wall_ms, random)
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
    let mut done = change_with_result(core, caller, DependsOn::View, Keep::Found, |view| {
        let (write, found) = collection::declare_collection(view, actor, name, declaration, exactly)?;
        Ok(Decision { write, found })
    })
    .await?;
    Ok((done.revision, done.take_found()?))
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
    let mut done = change_with_result(core, caller, DependsOn::View, Keep::Found, |view| {
        let (write, found) = manifest::apply(view, actor, manifest)?;
        Ok(Decision { write, found })
    })
    .await?;
    Ok((done.revision, done.take_found()?))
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
    let mut done = change_with_result(core, caller, depends_on, Keep::Found, |view| {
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
    Ok((done.revision, done.take_found()?.results()))
}

/// Inserts copies of documents. Returns the revision. Errors: those of [`write::copy::import`] and of a write.
pub(super) async fn import<C: Core>(
    core: &C,
    caller: Caller,
    actor: &Actor,
    name: &str,
    copies: &[DocumentCopy],
) -> Result<u64> {
    let decide = |view: &View| {
        let write = write::copy::import(view, actor, name, copies)?;
        Ok(Decision { write: within_quota(core, view, actor, name, write)?, found: () })
    };
    Ok(change(core, caller, DependsOn::View, decide).await?.revision)
}

/// How an update changes the documents that match.
#[derive(Clone, Copy)]
pub(super) enum UpdateKind<'a> {
    /// Applies the modification's update to them.
    Modify,
    /// Replaces the content of the first one with this JSON document.
    Replace(&'a str),
}

/// Updates documents, or replaces one. Returns the revision and how many were changed. Errors: those of [`write::update`] and of a
/// write.
pub(super) async fn update<C: Core>(
    core: &C,
    caller: Caller,
    actor: &Actor,
    name: &str,
    modification: &Modification,
    kind: UpdateKind<'_>,
) -> Result<(u64, Modified)> {
    core.counts_reads();
    let retries = UpsertRetries::default();
    let mut done = change_with_result(core, caller, DependsOn::View, Keep::Found, |view| {
        let decision = blocking(|| match kind {
            UpdateKind::Replace(document) => write::replace_first(view, actor, name, modification, document),
            UpdateKind::Modify => write::update(view, actor, name, modification),
        });
        let (write, found) = retries.check(name, decision)?;
        Ok(Decision { write: within_quota(core, view, actor, name, write)?, found })
    })
    .await?;
    Ok((done.revision, done.take_found()?))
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
    write::returned_document(&core.local_view()?, actor, name, None, include, exclude)?;
    core.counts_reads();
    let retries = UpsertRetries::default();
    let mut done = change_with_result(core, caller, DependsOn::View, Keep::FoundAndOperations, |view| {
        let (write, found) = retries.check(name, blocking(|| write::find_and_update(view, actor, name, update)))?;
        Ok(Decision { write: within_quota(core, view, actor, name, write)?, found })
    })
    .await?;
    let modified = done.take_found()?;
    let document = write::returned_document(&core.local_view()?, actor, name, done.outcome.as_ref(), include, exclude)?;
    Ok((done.revision, modified, document))
}

/// Replaces a document. Returns the revision. Errors: those of [`write::replace_document`] and of a write.
pub async fn replace<C: Core>(
    core: &C,
    caller: Caller,
    actor: &Actor,
    name: &str,
    replacement: &Replacement<'_>,
) -> Result<u64> {
    let done = change(core, caller, DependsOn::View, |view| {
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
    let mut done = change_with_result(core, caller, DependsOn::View, Keep::FoundAndOperations, |view| {
        let (write, found) = blocking(|| write::delete_documents(view, actor, name, filter, limit, if_revision))?;
        Ok(Decision { write, found })
    })
    .await?;
    let hidden = done.take_found()?;
    Ok((done.revision, write::deleted_count(done.outcome.as_ref(), hidden)))
}

/// Checks on the newest local state that the actor may still read a collection, however old `snapshot` is. `related` are the
/// relations that the read follows into other collections. Errors: `NotFound`, `PermissionDenied`, `Unavailable`.
pub fn may_read<C: Core>(core: &C, actor: &Actor, snapshot: &View, name: &str, related: &[String]) -> Result<()> {
    read::recheck_access(&core.local_view()?, snapshot, actor, name, related)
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
            && read::documents_of(&core.local_view()?, actor, name)? == Some(scope)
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
