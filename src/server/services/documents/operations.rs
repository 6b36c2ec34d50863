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
        collection::{self, Declared},
        manifest::{self, Manifest},
        read, usage,
        write::{self, Inserts},
    },
    policy::quota,
};
use tokio::time::timeout;

use crate::{
    execution::{Caller, Core, Decision, DependsOn, Done, apart, change, change_depending, made_but},
    services::kv::compat::Freshness,
};

/// How long a declaration waits to find out which feature level all members know.
const PATIENCE: Duration = Duration::from_secs(1);

/// The feature level that all members need to read this declaration.
fn level_of(declaration: &Declaration) -> u32 {
    let has_text = |indexes: &Vec<IndexSpec>| indexes.iter().any(|index| index.text.is_some());
    match declaration {
        Declaration { schema: Some(schema), .. } if !schema.is_empty() => features::SCHEMAS,
        Declaration { indexes: Some(indexes), .. } if has_text(indexes) => features::TEXT,
        _ => features::DOCUMENTS,
    }
}

/// Whether the declaration would profit from indexes on moments (points in time), which need a higher feature level.
fn wants_moments<C: Core>(core: &C, name: &str, declaration: &Declaration) -> bool {
    let declares = declaration.schema.as_ref().is_some_and(|schema| schema.contains("datetime"));
    let is_partial = declaration.indexes.iter().flatten().any(|index| !index.filter.is_empty());
    let holds = || core.at_hand().and_then(|view| collection::holds_moments(&view, name)).unwrap_or_default();
    declares || is_partial || declaration.indexes.is_some() && holds()
}

/// Tries to raise the cluster to the feature level of indexes on moments, and returns whether all members know it. If that takes
/// long, indexes are made in the older form, and made anew when their collection is declared again. So no declaration is refused
/// or held up because a member is old or down.
pub(crate) async fn bring_moments<C: Core>(core: &C, caller: &Caller) -> bool {
    match timeout(PATIENCE, core.require(features::MOMENTS, caller.deadline)).await {
        Ok(Ok(())) => return true,
        Ok(Err(error)) => tracing::debug!(%error, "using the older storage format, which all members can read"),
        Err(_) => tracing::debug!("using the older storage format: some members do not answer"),
    }
    false
}

/// Creates or changes a collection. Returns the revision and the result. Errors: those of [`collection::declare`] and of a write.
pub async fn declare<C: Core>(
    core: &C,
    caller: Caller,
    (actor, name): (&Actor, &str),
    (declaration, exactly): (&Declaration, bool),
) -> Result<(u64, Declared)> {
    core.require(level_of(declaration), caller.deadline).await?;
    if wants_moments(core, &actor.full_name(name)?, declaration) {
        bring_moments(core, &caller).await;
    }
    let done = change(core, caller, |view| {
        let (write, found) = collection::declare(view, actor, (name, declaration, exactly))?;
        Ok(Decision { write, found })
    })
    .await?;
    let before = || Declared { name: actor.full_name(name).unwrap_or_default(), ..Declared::default() };
    Ok((done.revision, done.found.unwrap_or_else(before)))
}

/// Applies a manifest, or only reports what would be done. Returns the revision and the result. Errors: those of
/// [`manifest::apply`] and of a write.
pub async fn apply_manifest<C: Core>(
    core: &C,
    caller: Caller,
    actor: &Actor,
    (manifest, dry_run): (&Manifest, bool),
) -> Result<(u64, AppliedManifest)> {
    if dry_run {
        let (view, _) = core.read(ReadMode::Linearizable, None, caller.deadline).await?;
        return Ok((view.revision(), manifest::apply(&view, actor, manifest)?.1));
    }
    let level = manifest.declarations().map(level_of).max().unwrap_or(features::DOCUMENTS);
    core.require(level, caller.deadline).await?;
    if manifest.declarations().any(|declaration| wants_moments(core, "", declaration)) {
        bring_moments(core, &caller).await;
    }
    let done = change(core, caller, |view| {
        let (write, found) = manifest::apply(view, actor, manifest)?;
        Ok(Decision { write, found })
    })
    .await?;
    match done.found {
        Some(found) => Ok((done.revision, found)),
        // An earlier attempt did the work. Its result is what the manifest finds now.
        None => {
            let now = core.at_hand().and_then(|view| manifest::apply(&view, actor, manifest));
            now.map(|(_, found)| (done.revision, found)).map_err(|error| made_but(done.revision, &error))
        }
    }
}

/// Takes apart the result of a change. What the layer found is left out for a repeated attempt: the outcome is then that of the
/// first one, which may have found something else.
///
/// Errors: `Unexpected` if an earlier attempt was executed, but its results were too large to be kept.
fn told<T>(done: Done<T>, repeated: bool) -> Result<(u64, Option<T>, Option<Outcome>)> {
    let Done { revision, outcome, found } = done;
    if matches!(outcome, Some(Outcome::AppliedEarlier { .. })) {
        return Err(Error::Unexpected(format!(
            "an earlier attempt of this call was executed, at revision {revision} or before, but its answer was too \
             large to keep: read the data to see the result"
        )));
    }
    let found = found.filter(|_| outcome.is_none() || !repeated);
    Ok((revision, found, outcome))
}

fn is_repeated(caller: &Caller) -> bool {
    caller.attempt.is_some_and(|attempt| attempt.attempt > 1)
}

/// Checks the quota of the service that owns the collection, by what its collections hold in the newest state at hand. Returns
/// the write if there is room. Errors: `ResourceExhausted`.
fn within_quota<C: Core>(
    core: &C,
    view: &View,
    (actor, name): (&Actor, &str),
    write: Option<Write>,
) -> Result<Option<Write>> {
    let Some(write) = write else { return Ok(None) };
    let name = actor.full_name(name)?;
    let owner = name.split_once('.').map_or("", |(owner, _)| owner);
    let bounds = |quota: &Quota| quota.max_documents > 0 || quota.max_bytes > 0;
    let Some(quota) = quota::of(view, &Principal::Service(owner.into()))?.filter(bounds) else {
        return Ok(Some(write));
    };
    let added = usage::added(view, &write)?;
    if added != (0, 0) {
        let (_, accounts) = core.accounts(&usage::documents_of(view, owner)?);
        let held = accounts.into_iter().flatten();
        let held = held.fold((0, 0), |(count, bytes), one| (count + one.count, bytes + one.bytes));
        quota::check_room(&quota, owner, held, added)?;
    }
    Ok(Some(write))
}

/// Inserts documents. `each`: insert those that can be, even if others cannot. Returns the revision and the result for each
/// document. Errors: those of [`write::insert`] and of a write; with `each` also `Refused`, if another write was faster with a
/// unique value.
pub async fn insert<C: Core>(
    core: &C,
    caller: Caller,
    (actor, name): (&Actor, &str),
    (documents, each): (&[NewDocument], bool),
) -> Result<(u64, Vec<Inserted>)> {
    let repeated = is_repeated(&caller);
    // Documents that are refused one by one leave no guard.
    let depends_on = if each { DependsOn::View } else { DependsOn::Guards };
    let done = change_depending(core, caller, depends_on, |view| {
        let mut found = write::insert(view, actor, name, (documents, each))?;
        if found.refuses_some() {
            // Refusing a document reveals what is stored.
            core.counts_reads();
        }
        Ok(Decision { write: within_quota(core, view, (actor, name), found.write.take())?, found })
    })
    .await
    .map_err(|error| match error {
        // This is the outcome of the call for good: repeating it with the same sequence number would return the same error.
        Error::AlreadyExists { .. } if each => Error::Refused(format!(
            "others have just written the same unique values to {name}, so nothing was inserted: insert the documents again"
        )),
        error => error,
    })?;
    // The first attempt may never have arrived. If the outcome fits what was found, this attempt was executed.
    let own = done.found.as_ref().is_some_and(|found| found.is_of(done.outcome.as_ref()));
    let (revision, found, outcome) = told(done, repeated && !own)?;
    Ok((revision, Inserts::results(found, documents, outcome.as_ref())))
}

/// Updates documents. Returns the revision and how many were changed. Errors: those of [`write::update`] and of a write.
pub async fn update<C: Core>(
    core: &C,
    caller: Caller,
    (actor, name): (&Actor, &str),
    modification: &Modification,
) -> Result<(u64, Modified)> {
    let repeated = is_repeated(&caller);
    core.counts_reads();
    let done = change(core, caller, |view| {
        let (write, found) = apart(|| write::update(view, actor, name, modification))?;
        Ok(Decision { write: within_quota(core, view, (actor, name), write)?, found })
    })
    .await?;
    let (revision, found, outcome) = told(done, repeated)?;
    Ok((revision, found.unwrap_or_else(|| write::modified_before(outcome.as_ref()))))
}

/// Updates one document and returns it, as the projection demands. Also returns the revision and how many were changed. Errors:
/// those of [`write::find_and_update`] and of a write.
pub async fn find_and_update<C: Core>(
    core: &C,
    caller: Caller,
    (actor, name): (&Actor, &str),
    (wanted, projection): (&FindAndUpdate, (&[String], &[String])),
) -> Result<(u64, Modified, Option<Document>)> {
    // Checks the projection before anything is changed.
    write::answered(&core.at_hand()?, (actor, name), None, projection)?;
    let repeated = is_repeated(&caller);
    core.counts_reads();
    let done = change(core, caller, |view| {
        let (write, found) = apart(|| write::find_and_update(view, actor, name, wanted))?;
        Ok(Decision { write: within_quota(core, view, (actor, name), write)?, found })
    })
    .await?;
    let (revision, found, outcome) = told(done, repeated)?;
    let document = write::answered(&core.at_hand()?, (actor, name), outcome.as_ref(), projection)?;
    Ok((revision, found.unwrap_or_else(|| write::modified_before(outcome.as_ref())), document))
}

/// Replaces a document. Returns the revision. Errors: those of [`write::replace`] and of a write.
pub async fn replace<C: Core>(
    core: &C,
    caller: Caller,
    (actor, name, id): (&Actor, &str, &str),
    what: (&str, Option<u64>, bool),
) -> Result<u64> {
    let done = change(core, caller, |view| {
        let write = write::replace(view, actor, (name, id), what)?;
        Ok(Decision { write: within_quota(core, view, (actor, name), Some(write))?, found: () })
    });
    Ok(done.await?.revision)
}

/// Deletes documents. Returns the revision and how many were deleted. Errors: those of [`write::delete`] and of a write.
pub async fn delete<C: Core>(
    core: &C,
    caller: Caller,
    (actor, name): (&Actor, &str),
    which: (&str, u64, Option<u64>),
) -> Result<(u64, u64)> {
    let repeated = is_repeated(&caller);
    core.counts_reads();
    let done = change(core, caller, |view| {
        let (write, found) = apart(|| write::delete(view, actor, name, which))?;
        Ok(Decision { write, found })
    })
    .await?;
    let (revision, hidden, outcome) = told(done, repeated)?;
    // How many deleted documents an earlier attempt hid from the caller is not known. But if the collection hides none from him,
    // it is 0.
    let hides = || core.at_hand().and_then(|view| write::hides(&view, actor, name)).unwrap_or(true);
    let hidden = hidden.or_else(|| (!hides()).then_some(0));
    Ok((revision, write::deleted(outcome.as_ref(), hidden)))
}

/// Checks on the newest state at hand that the caller may still read a collection, however old the state is that he is shown.
/// Called after the read, with the relations that the read followed, since these lead to other collections. Errors: `NotFound`,
/// `PermissionDenied`, `Unavailable`.
pub fn may_read<C: Core>(core: &C, actor: &Actor, shown: &View, read: (&str, &[String])) -> Result<()> {
    read::check_still((&core.at_hand()?, shown), actor, read)
}

/// The number of documents in a collection, taken from the core's account of the newest state, without reading them. `None` if
/// the caller does not see all documents.
///
/// Errors: those of [`read::documents_of`] and of a read.
pub async fn count_all<C: Core>(
    core: &C,
    (actor, name): (&Actor, &str),
    (mode, revision, deadline): Freshness,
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

/// Adds the number and size of the documents to collections. Those without a scope have them already.
pub fn measured<C: Core>(core: &C, shown: Vec<(Collection, Option<ScopeId>)>) -> Vec<Collection> {
    let scopes: Vec<ScopeId> = shown.iter().filter_map(|(_, scope)| *scope).collect();
    let mut accounts = core.accounts(&scopes).1.into_iter();
    let measure = |(collection, scope): (Collection, Option<ScopeId>)| match scope {
        None => collection,
        Some(_) => {
            let Account { count: documents, bytes, .. } = accounts.next().flatten().unwrap_or_default();
            Collection { documents, bytes, ..collection }
        }
    };
    shown.into_iter().map(measure).collect()
}
