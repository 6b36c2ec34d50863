//! Turns the [histories](meshstore_core::history) of namespaces, collections and tables on and off, and compacts them.
//!
//! A history belongs to the scopes of its target, and ends when they are dropped. A historical read by name also needs
//! to know which scopes the name referred to at the time, and which shape the documents had. So the *definitions* of
//! all namespaces have a history too, which reaches as far back as the oldest history of any namespace. The same holds
//! for collections.

mod changes;
mod erase;
mod trim;

use meshstore_api::{
    Error, Result, limits,
    model::{
        Key, Principal, Record, ScopeId,
        document::Permission,
        history::{HistoryLimits, HistoryTarget},
        keyspace::{self, NO_SCOPE},
        kind,
        text::shell_quote,
        transaction::Compare,
    },
};
use meshstore_core::{
    View,
    history::{self, History, Start},
};

pub(crate) use self::erase::erase;
pub use self::{changes::changes, trim::Trim};
use crate::{
    Write,
    documents::{
        access::{self, Actor},
        collection::{self, Collection},
    },
    kv::{namespace::Namespace, raw},
};

/// Where a target is stored.
struct Location {
    /// The scope of its keys.
    records: ScopeId,
    /// The scope of their attributes, for a namespace.
    attributes: Option<ScopeId>,
    guards: Vec<Compare>,
}

impl Location {
    /// Errors: `InvalidArgument`; `NotFound`; `PermissionDenied` for a collection.
    fn find(view: &View, actor: &Actor, target: &HistoryTarget, permission: Permission) -> Result<Self> {
        let table = |keyspace| Self { records: ScopeId::new(keyspace, NO_SCOPE), attributes: None, guards: vec![] };
        Ok(match target {
            HistoryTarget::Namespace(name) => {
                let definition = Namespace::require(view, name)?;
                Self {
                    records: definition.values(),
                    attributes: Some(definition.attributes()),
                    guards: vec![definition.guard()],
                }
            }
            HistoryTarget::Collection(name) => {
                let (definition, grant) = access::open_for(view, actor, &actor.full_name(name)?, permission)?;
                let guards = grant.into_iter().chain([definition.guard()]).collect();
                Self { records: definition.documents(), attributes: None, guards }
            }
            HistoryTarget::State => table(keyspace::STATE),
            HistoryTarget::NodeStates => table(keyspace::NODE_STATE),
            HistoryTarget::Routes => table(keyspace::ROUTING_TABLE),
            HistoryTarget::Config => table(keyspace::RUNTIME_CONFIG),
            HistoryTarget::Messages => table(keyspace::MESSAGES),
        })
    }

    fn scopes(&self) -> Vec<ScopeId> {
        [self.records].into_iter().chain(self.attributes).collect()
    }

    /// Errors: `NotFound`.
    fn history(&self, view: &View, actor: &Actor, target: &HistoryTarget) -> Result<History> {
        let retained = match target {
            HistoryTarget::Namespace(name) => of_namespace(view, name)?,
            HistoryTarget::Collection(name) => {
                let name = actor.full_name(name)?;
                let scope_in = |old| Ok(Collection::open(view, &name, old)?.documents());
                let key = collection::record_key(&name);
                // A collection that was renamed has had this name only since its record was created.
                let name_start = view
                    .record(&key)?
                    .map(|record| Start { revision: record.create_revision, at_ms: record.created_at_ms });
                since_last_swap(view, self.records, &key, scope_in)?.map(|retained| match name_start {
                    Some(start) if start.revision > retained.start.revision => History { start, ..retained },
                    _ => retained,
                })
            }
            _ => History::of(view, self.records)?,
        };
        retained.ok_or_else(|| Error::NotFound { kind: kind::HISTORY, name: target.to_string() })
    }
}

/// The scopes of a target, without an access check. Errors: `InvalidArgument`, `NotFound`.
pub(crate) fn scopes_of(view: &View, target: &HistoryTarget) -> Result<Vec<ScopeId>> {
    let actor = Actor::new(&Principal::Anonymous, "")?.by_rule();
    Ok(Location::find(view, &actor, target, Permission::Read)?.scopes())
}

/// The history of a namespace's values, starting when their scope was assigned to that name.
pub fn of_namespace(view: &View, name: &str) -> Result<Option<History>> {
    let Some(values) = raw::scope(view, name)? else { return Ok(None) };
    since_last_swap(view, values, &raw::record_key(name), |old| raw::scope_in(view, name, &old))
}

/// The history of a scope, starting when `definition` began to point to it. `scope_in` extracts the scope from an
/// earlier version of that definition.
fn since_last_swap(
    view: &View,
    scope: ScopeId,
    definition: &Key,
    scope_in: impl Fn(Record) -> Result<ScopeId>,
) -> Result<Option<History>> {
    let Some(history) = History::of(view, scope)? else { return Ok(None) };
    let Some(definitions) = History::of(view, definition.scope())? else { return Ok(Some(history)) };
    let mut until = view.revision();
    while let Some(change) = definitions.last_change_of(view, definition, until)?
        && let Some(old) = change.old.filter(|_| change.revision > history.start.revision)
    {
        if scope_in(old)? != scope {
            return Ok(Some(History { start: Start { revision: change.revision, at_ms: change.at_ms }, ..history }));
        }
        until = change.revision - 1;
    }
    Ok(Some(history))
}

/// The scope that holds the definition of the namespace or collection stored in `scope`.
fn definitions_of(scope: ScopeId) -> Option<ScopeId> {
    match scope.keyspace {
        keyspace::VALUES => Some(ScopeId::new(keyspace::NAMESPACES, NO_SCOPE)),
        keyspace::DOCUMENTS => Some(ScopeId::new(keyspace::COLLECTIONS, NO_SCOPE)),
        _ => None,
    }
}

fn holds_definitions(scope: ScopeId) -> bool {
    matches!(scope.keyspace, keyspace::NAMESPACES | keyspace::COLLECTIONS)
}

/// Extends `write` to restart the histories of one target's scopes; for `start`, see [`history::begin`].
pub fn begin_in(
    write: &mut Write,
    view: &View,
    scopes: &[ScopeId],
    limits: HistoryLimits,
    start: Option<Start>,
) -> Result<()> {
    for scope in scopes {
        write.guards.push(history::guard(view, *scope)?);
        write.transaction.then.extend(history::begin(*scope, limits, start));
        if let Some(definitions) = definitions_of(*scope) {
            write.guards.push(history::guard(view, definitions)?);
            if History::of(view, definitions)?.is_none() {
                write.transaction.then.extend(history::begin(definitions, HistoryLimits::default(), None));
            }
        }
    }
    Ok(())
}

/// Extends `write` to compact the histories of these scopes, which discards the states before a revision. [`Trim`] then frees
/// the space.
pub fn compact_in(write: &mut Write, view: &View, scopes: &[ScopeId], revision: u64) -> Result<()> {
    for history in guarded_histories(write, view, scopes)? {
        write.transaction.then.push(history.compacted(view, revision)?.put());
    }
    Ok(())
}

/// Returns the existing histories of these scopes, and adds a guard for each scope's history to `write`.
fn guarded_histories(write: &mut Write, view: &View, scopes: &[ScopeId]) -> Result<Vec<History>> {
    let mut histories = Vec::new();
    for scope in scopes {
        write.guards.push(history::guard(view, *scope)?);
        histories.extend(History::of(view, *scope)?);
    }
    Ok(histories)
}

/// Checks the limits that a caller has given. Errors: `InvalidArgument`.
pub fn check_limits(limits: HistoryLimits) -> Result<()> {
    if (1..limits::RETENTION_AGE_MIN_MS).contains(&limits.max_age_ms) {
        let rule = format!("must be at least {}, or 0 for no limit", limits::RETENTION_AGE_MIN_MS);
        return Err(Error::invalid("max_age_ms", limits.max_age_ms.to_string(), rule));
    }
    Ok(())
}

/// Begins a history, or changes its limits. Errors: `InvalidArgument`, `NotFound`, `PermissionDenied`.
pub fn keep(view: &View, actor: &Actor, target: &HistoryTarget, limits: HistoryLimits) -> Result<Write> {
    check_limits(limits)?;
    let location = Location::find(view, actor, target, Permission::Admin)?;
    let mut write = Write::guarded(location.guards.clone(), vec![]);
    let existing = guarded_histories(&mut write, view, &location.scopes())?;
    if existing.is_empty() {
        begin_in(&mut write, view, &location.scopes(), limits, None)?;
    }
    write.transaction.then.extend(existing.into_iter().map(|history| History { limits, ..history }.put()));
    Ok(write)
}

/// Ends a history. Errors: `InvalidArgument`, `NotFound`, `PermissionDenied`.
pub fn stop(view: &View, actor: &Actor, target: &HistoryTarget) -> Result<Write> {
    let location = Location::find(view, actor, target, Permission::Admin)?;
    location.history(view, actor, target)?;
    let mut write = Write::guarded(location.guards.clone(), vec![]);
    let existing = guarded_histories(&mut write, view, &location.scopes())?;
    write.transaction.then.extend(existing.into_iter().flat_map(History::stop));
    Ok(write)
}

/// Compacts a history: discards the states before a revision. Errors: `InvalidArgument`, `NotFound`, `PermissionDenied`.
pub fn compact(view: &View, actor: &Actor, target: &HistoryTarget, revision: u64) -> Result<Write> {
    let location = Location::find(view, actor, target, Permission::Admin)?;
    location.history(view, actor, target)?;
    if revision > view.revision() {
        let rule = format!("must be at most {}, the current revision", view.revision());
        return Err(Error::invalid("revision", revision.to_string(), rule));
    }
    let mut write = Write::guarded(location.guards.clone(), vec![]);
    compact_in(&mut write, view, &location.scopes(), revision)?;
    Ok(write)
}

/// The history of a target's keys. Errors: `InvalidArgument`; `NotFound`; `PermissionDenied`, also for an actor who may read only
/// its own documents.
pub fn show(view: &View, actor: &Actor, target: &HistoryTarget) -> Result<History> {
    changes::subscribe(view, actor, target)?;
    Location::find(view, actor, target, Permission::Read)?.history(view, actor, target)
}

/// The revision that shows a target as it was at `at_ms`. Errors: those of [`show`]; `InvalidArgument` if its history
/// begins later.
pub fn revision_at(view: &View, actor: &Actor, target: &HistoryTarget, at_ms: u64) -> Result<u64> {
    let location = Location::find(view, actor, target, Permission::Read)?;
    let retained = show(view, actor, target)?;
    let Some(mut revision) = retained.revision_at(view, at_ms)? else {
        let argument = shell_quote(target.to_string());
        let rule = format!("is before the history of {target} begins; see `meshstore history show {argument}`");
        return Err(Error::invalid("at_ms", at_ms.to_string(), rule));
    };
    // After `at_ms`, the attributes or the definition may have changed before any key did.
    for scope in location.attributes.into_iter().chain(definitions_of(location.records)) {
        if let Some(history) = History::of(view, scope)? {
            let before_start = history.start.revision.saturating_sub(1);
            revision = revision.min(history.revision_at(view, at_ms)?.unwrap_or(before_start));
        }
    }
    Ok(revision.max(retained.start.revision))
}

/// The histories from which a watch of these scopes can continue after a revision; `None` if one is missing, or too short.
pub fn covering(view: &View, scopes: &[ScopeId], revision: u64) -> Result<Option<Vec<History>>> {
    let mut histories = Vec::new();
    // Grants are watched only to detect a revocation, and that is checked against the current state.
    for scope in scopes.iter().filter(|scope| scope.keyspace != keyspace::GRANTS) {
        match History::of(view, *scope)? {
            Some(history) if history.covers(view, revision)? => histories.push(history),
            _ => return Ok(None),
        }
    }
    // A watch of a namespace that did not exist yet would miss the values of the write that created it.
    Ok(histories.iter().any(|history| !holds_definitions(history.scope)).then_some(histories))
}
