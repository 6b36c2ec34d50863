//! Access to collections: the owner may do everything, other services what was granted to them.
//!
//! A grant is a record, which the core itself deletes when it expires. A write is guarded by the grant that allows it, so
//! none is applied that was decided before the grant ended.
//!
//! The cluster's own rules ([`policy`]) exist beside this. A caller to whom they allow a call is marked so
//! ([`by_rule`](Actor::by_rule)), and needs neither ownership nor a grant.

pub mod requests;
pub(super) mod row_level;

use meshstore_api::{
    Error, Result,
    error::Fault,
    model::{
        Key, Principal, Record, ScopeId,
        document::{Grant, Permission},
        key::{self, prefix_end},
        keyspace::{self, NO_SCOPE},
        kind,
        mesh::{Page, PageRequest},
        policy::{Held, Resource, Rule, Surface},
        transaction::{Compare, Operation, Put},
    },
};
use meshstore_core::View;
use meshstore_store::codec::{self, Kind};
use serde::{Deserialize, Serialize};

use super::collection::{self, Collection};
#[expect(deprecated, reason = "keeps the released paths")]
#[doc(hidden)] // Released name.
pub use super::compat::revoke;
use crate::{
    Write, check,
    list::{Range, Walk, records},
    policy,
};

const SCOPE: ScopeId = ScopeId::new(keyspace::GRANTS, NO_SCOPE);
/// Most grants of a collection: they are deleted with it, in one transaction.
const GRANTS: usize = 1_000;
/// Longest reason of a grant, in bytes.
pub(super) const REASON_BYTES: usize = 1_024;

/// Frozen (kind `Grant`, version 1).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct StoredGrant {
    permission: StoredPermission,
    reason: String,
    granted_by: String,
    ttl_ms: u64,
}

/// Frozen: grows at the end only.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum StoredPermission {
    Read,
    Write,
    Admin,
}

impl From<Permission> for StoredPermission {
    fn from(permission: Permission) -> Self {
        match permission {
            Permission::Read => Self::Read,
            Permission::Write => Self::Write,
            Permission::Admin => Self::Admin,
        }
    }
}

impl From<StoredPermission> for Permission {
    fn from(stored: StoredPermission) -> Self {
        match stored {
            StoredPermission::Read => Self::Read,
            StoredPermission::Write => Self::Write,
            StoredPermission::Admin => Self::Admin,
        }
    }
}

/// The caller, or the service on whose behalf it calls.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Actor {
    /// The service; `None`: an operator of the cluster, or somebody to whom the cluster's rules allow the call.
    service: Option<String>,
    principal: String,
    /// Whether the cluster's rules allow the call, whoever owns the collection.
    by_rule: bool,
}

impl Actor {
    /// The actor of a call: the service that the call names, or else the caller itself. Errors: `InvalidArgument` for an
    /// invalid name; `PermissionDenied` for a service that names another.
    pub fn new(principal: &Principal, named: &str) -> Result<Self> {
        let text = principal.to_string();
        let service = match (principal, named) {
            (Principal::Service(own), "") => Some(own.as_str()),
            (Principal::Service(own), named) if named != own => {
                return Err(Error::PermissionDenied(format!("service/{own} cannot act as the service {named}")));
            }
            (_, "") => None,
            (_, named) => Some(named),
        };
        let service = service.map(|service| collection::check_part("service", service).map(str::to_owned));
        Ok(Self { service: service.transpose()?, principal: text, by_rule: false })
    }

    /// The store itself, which keeps data of its own in the collections of this service.
    pub(crate) fn own(service: &str) -> Self {
        Self { service: Some(service.into()), principal: service.into(), by_rule: true }
    }

    /// The same actor, to whom the cluster's rules allow the call, whoever owns the collection.
    #[must_use]
    pub fn by_rule(self) -> Self {
        Self { by_rule: true, ..self }
    }

    /// The service whose ownership and grants decide what is allowed; `None` if the actor needs neither.
    pub fn service(&self) -> Option<&str> {
        self.service.as_deref().filter(|_| !self.by_rule)
    }

    /// The same actor, acting on all collections of the service `owner`; empty: its own.
    ///
    /// Errors: `InvalidArgument` if no service is named; `PermissionDenied` for another service's collections without a rule
    /// that allows it.
    pub fn within(self, owner: &str) -> Result<Self> {
        let Some(owner) = Some(owner).filter(|owner| !owner.is_empty()).or(self.named()) else {
            return Err(Error::invalid("service", "", "must name the service that owns the collections"));
        };
        match self.service() {
            Some(own) if own != owner => {
                Err(Error::PermissionDenied(format!("{own} may not change all collections of {owner}")))
            }
            _ => Ok(Self { service: Some(collection::check_part("service", owner)?.into()), ..self }),
        }
    }

    /// The service to which collection names without a dot belong.
    pub(super) fn named(&self) -> Option<&str> {
        self.service.as_deref()
    }

    /// Who makes the call.
    pub(super) fn principal(&self) -> Principal {
        self.principal.parse().unwrap_or(Principal::Anonymous)
    }

    /// The actor's name in messages and documents.
    pub fn name(&self) -> &str {
        self.service.as_deref().unwrap_or(&self.principal)
    }

    /// What allows the actor to use a collection (by its full name), in the words of the audit trail. The result is only
    /// meaningful if the actor may use it.
    pub fn allowed_by(&self, collection: &str) -> &'static str {
        match &self.service {
            None => "operator",
            Some(own) if collection.split_once('.').is_some_and(|(owner, _)| owner == own) => "owner",
            Some(_) => "grant",
        }
    }

    /// The full name of a collection: one without a dot belongs to the actor's service. Errors: `InvalidArgument`.
    pub fn full_name(&self, name: &str) -> Result<String> {
        if name.contains('.') {
            return collection::check_full(name).map(str::to_owned);
        }
        collection::check_part("collection", name)?;
        match &self.service {
            Some(service) => Ok(format!("{service}.{name}")),
            None => {
                let rule = "must be SERVICE.COLLECTION, unless the call names a service";
                Err(Error::invalid("collection", name, rule))
            }
        }
    }
}

fn front(collection: &str) -> Vec<u8> {
    let mut front = Vec::new();
    key::escape(&mut front, collection.as_bytes());
    front
}

/// The position of a service's grant or request for a collection, in the scope of grants or of requests.
pub(super) fn position(collection: &str, service: &str) -> Vec<u8> {
    [front(collection).as_slice(), service.as_bytes()].concat()
}

/// The collection and the service of a [`position`].
pub(super) fn names(position: &[u8]) -> Option<(String, String)> {
    let (collection, service) = key::unescape(position)?;
    Some((String::from_utf8(collection).ok()?, String::from_utf8(service.to_vec()).ok()?))
}

/// The key of a service's grant on a collection.
pub(super) fn grant_key(collection: &str, service: &str) -> Key {
    SCOPE.key(&position(collection, service))
}

fn open(view: &View, key: &Key, record: &Record) -> Result<Grant> {
    let broken = |why: String| view.fault(Fault::bug(format!("the grant {key} cannot be read: {why}")));
    let (collection, service) = names(&key.user_bytes()).ok_or_else(|| broken("its key is malformed".into()))?;
    let stored: StoredGrant = codec::decode(Kind::Grant, &record.value).map_err(|error| broken(error.to_string()))?;
    let StoredGrant { permission, reason, granted_by, ttl_ms } = stored;
    Ok(Grant {
        collection,
        service,
        permission: permission.into(),
        reason,
        granted_by,
        granted_at_ms: record.updated_at_ms,
        ttl_ms,
    })
}

/// Checks that the actor has this permission on a collection (by its full name), and answers the guard on the grant if one is
/// needed. Without any grant, the error is the same whether or not the collection exists. Errors: `PermissionDenied`.
pub(super) fn check(view: &View, actor: &Actor, name: &str, needed: Permission) -> Result<Option<Compare>> {
    let owner = owner(name);
    let Some(service) = actor.service().filter(|service| *service != owner) else { return Ok(None) };
    let (granted, guard) = granted(view, name, service)?;
    if granted.is_some_and(|granted| granted >= needed) {
        return Ok(Some(guard));
    }
    let has = granted.map_or("it has no grant".into(), |granted| format!("its grant allows only {granted}"));
    Err(Error::PermissionDenied(format!(
        "{service} may not {} the collection {name}: {has}; {owner} can grant {needed}",
        needed.verb(),
    )))
}

/// The service that owns the collection with this full name.
pub(super) fn owner(name: &str) -> &str {
    name.split_once('.').map_or(name, |(owner, _)| owner)
}

/// Opens a collection (by its full name) on which the actor has this permission, and answers the guard on the grant if one is
/// needed.
///
/// Errors: `PermissionDenied`; `NotFound`, which only those with the permission are told.
pub(super) fn open_for(
    view: &View,
    actor: &Actor,
    name: &str,
    needed: Permission,
) -> Result<(Collection, Option<Compare>)> {
    let guard = check(view, actor, name, needed)?;
    Ok((Collection::existing(view, name)?, guard))
}

/// Whether the actor has this permission on a collection (by its full name); false if there is no such collection.
pub fn may(view: &View, actor: &Actor, name: &str, needed: Permission) -> bool {
    open_for(view, actor, name, needed).is_ok()
}

/// Like [`check`], for a collection that the call does not name but leads to, by a reference for instance. The cluster's
/// rules were asked only about what the call names, so they are asked here.
pub(super) fn check_other(view: &View, actor: &Actor, name: &str, needed: Permission) -> Result<Option<Compare>> {
    let principal = actor.principal();
    let granted = match (actor.service(), &principal) {
        (None, Principal::Anonymous) => return Ok(None),
        (None, _) => None,
        (Some(_), _) => Some(check(view, actor, name, needed)),
    };
    match granted {
        Some(Ok(guard)) => Ok(guard),
        // A principal that acts as another service has that service's permissions only.
        Some(Err(denied)) if principal != Principal::Service(actor.name().into()) => Err(denied),
        _ if has(view, &principal, name, needed)? => Ok(Some(policy::unchanged(view))),
        Some(denied) => denied,
        None => {
            let verb = needed.verb();
            Err(Error::PermissionDenied(format!(
                "{principal} may not {verb} the collection {name}, which this refers to"
            )))
        }
    }
}

/// Whether the actor may administer a collection (by its full name).
pub(super) fn administers(view: &View, actor: &Actor, name: &str) -> Result<bool> {
    may_other(view, actor, name, Permission::Admin)
}

/// Whether a principal may be told of a collection (by its full name) that its call has reached: only if it may read the
/// collection.
pub(crate) fn knows(view: &View, principal: &str, name: &str) -> Result<bool> {
    let Ok(principal) = principal.parse() else { return Ok(false) };
    let Ok(actor) = Actor::new(&principal, "") else { return Ok(false) };
    may_other(view, &actor, name, Permission::Read)
}

fn may_other(view: &View, actor: &Actor, name: &str, needed: Permission) -> Result<bool> {
    match check_other(view, actor, name, needed) {
        Err(Error::PermissionDenied(_)) => Ok(false),
        checked => checked.map(|_| true),
    }
}

/// Whether a principal has this permission on a collection: by the cluster's rules, as its owner, or by a grant.
pub(super) fn has(view: &View, principal: &Principal, collection: &str, permission: Permission) -> Result<bool> {
    let needed = Rule { permission, resource: Resource::one(Surface::Collections, collection) };
    let mut all = policy::held(view, principal)?;
    if let Principal::Service(own) = principal {
        all.extend(held(view, own, &needed.resource)?);
    }
    Ok(all.iter().any(|held| held.rule.covers(&needed)))
}

/// The permission that a service was granted on a collection, and the guard by which a write is refused if that has changed.
pub(super) fn granted(view: &View, collection: &str, service: &str) -> Result<(Option<Permission>, Compare)> {
    let key = grant_key(collection, service);
    let record = view.record(&key)?;
    let guard = Compare::written_at(key.clone(), record.as_ref().map_or(0, |record| record.mod_revision));
    let granted = record.map(|record| open(view, &key, &record)).transpose()?;
    Ok((granted.map(|grant| grant.permission), guard))
}

/// The permission that each service has on its own collections: all.
pub fn owned(service: &str) -> Held {
    let resource = Resource::beginning(Surface::Collections, &format!("{service}."));
    let to = Principal::Service(service.into()).to_string();
    Held { rule: Rule { permission: Permission::Admin, resource }, through: "owner".into(), to }
}

/// The permissions that a service has on collections beside the cluster's rules: those on its own, and what it was granted on
/// the one that `resource` names.
pub fn held(view: &View, service: &str, resource: &Resource) -> Result<Vec<Held>> {
    let own = owned(service);
    let to = own.to.clone();
    let mut held = vec![own];
    if let Some(name) = resource.named(Surface::Collections) {
        let granted = granted(view, name, service)?.0;
        let rule = granted.map(|permission| Rule { permission, resource: resource.clone() });
        held.extend(rule.map(|rule| Held { rule, through: "grant of its owner".into(), to }));
    }
    Ok(held)
}

/// Grants a service a permission on a collection, in place of what it had. Errors: `InvalidArgument`; `NotFound` for the
/// collection; `PermissionDenied`.
pub fn grant(view: &View, actor: &Actor, grant: &Grant) -> Result<Write> {
    let Grant { collection, service, permission, reason, ttl_ms, .. } = grant;
    collection::check_part("service", service)?;
    check::check_length("reason", reason.len(), REASON_BYTES)?;
    check::check_ttl(*ttl_ms)?;
    let (found, granted) = open_for(view, actor, &actor.full_name(collection)?, Permission::Admin)?;
    let mut guards = vec![found.guard()];
    guards.extend(granted);
    if actor.service() == Some(service.as_str()) {
        return Err(Error::invalid("service", service, "cannot grant itself anything"));
    }
    let start = front(found.name());
    let present = view.records(SCOPE, &start, prefix_end(&start).as_deref(), GRANTS)?;
    if present.len() >= GRANTS && view.record(&grant_key(found.name(), service))?.is_none() {
        let name = found.name();
        return Err(Error::Refused(format!(
            "{name} already has {GRANTS} grants, which is the limit; revoke some first"
        )));
    }
    if found.owner() == service {
        return Err(Error::invalid("service", service, format!("owns {}, and needs no grant", found.name())));
    }
    let stored = StoredGrant {
        permission: (*permission).into(),
        reason: reason.clone(),
        granted_by: actor.name().into(),
        ttl_ms: *ttl_ms,
    };
    let put = Put {
        ttl_ms: (*ttl_ms > 0).then_some(*ttl_ms),
        references: vec![found.reference()],
        ..Put::value(codec::encode(Kind::Grant, &stored))
    };
    let put = Operation::Put { key: grant_key(found.name(), service), put };
    // The grant also answers the service's request for access, if there is one.
    Ok(Write::guarded(guards, vec![put, requests::forget(found.name(), service)]))
}

/// Revokes what was granted to a service. Errors: `InvalidArgument`; `NotFound` for the collection or the grant;
/// `PermissionDenied`.
pub fn revoke_grant(view: &View, actor: &Actor, name: &str, service: &str) -> Result<Write> {
    collection::check_part("service", service)?;
    let (found, granted) = open_for(view, actor, &actor.full_name(name)?, Permission::Admin)?;
    let mut guards = vec![found.guard()];
    guards.extend(granted);
    let key = grant_key(found.name(), service);
    match view.record(&key)? {
        None => Err(Error::NotFound { kind: kind::GRANT, name: format!("{service} on {}", found.name()) }),
        Some(record) => {
            guards.push(Compare::written_at(key.clone(), record.mod_revision));
            Ok(Write::guarded(guards, vec![Operation::Delete { key }]))
        }
    }
}

/// A page of the grants on a collection, in the order of the services.
#[derive(Debug)]
pub struct Grants {
    actor: Actor,
    collection: String,
    walk: Walk,
}

/// Errors: `InvalidArgument`.
pub fn grants(actor: &Actor, collection: &str, page: &PageRequest) -> Result<Grants> {
    let collection = actor.full_name(collection)?;
    let start = front(&collection);
    let end = prefix_end(&start);
    let walk = Walk::open(keyspace::GRANTS, &collection, Range { start, end }, page)?;
    Ok(Grants { actor: actor.clone(), collection, walk })
}

impl Grants {
    /// The revision at which the page must be read: that of the pages before it.
    pub fn revision(&self) -> Option<u64> {
        self.walk.revision()
    }

    /// The page. Errors: `NotFound` for the collection; `PermissionDenied` without the right to read it.
    pub fn read(&self, view: &View) -> Result<Page<Grant>> {
        open_for(view, &self.actor, &self.collection, Permission::Read)?;
        self.walk.read(view, records(view, SCOPE), |_, (key, record)| {
            let grant = open(view, &key, &record)?;
            let bytes = grant.reason.len() + grant.collection.len() + grant.service.len();
            Ok((grant, bytes))
        })
    }
}
