//! Access control (ACLs) for collections: the owner may do everything, other services what was granted to them.
//!
//! A grant is a record, which the core itself deletes when it expires. A write is guarded by the grant that allows it, so
//! none is applied after the grant was revoked or has expired.
//!
//! The cluster's RBAC rules ([`policy`]) apply as well. A caller that these rules authorise is marked with
//! [`by_rule`](Actor::by_rule), and needs neither ownership nor a grant.

pub mod requests;
pub(super) mod row_level;

use meshstore_api::{
    Error, Result,
    error::Fault,
    model::{
        Key, Principal, Record, ScopeId,
        document::{Grant, Permission},
        identity::Roles,
        key::{self, prefix_end},
        keyspace::{self, NO_SCOPE},
        kind,
        mesh::{Page, PageRequest},
        policy::{EffectiveRule, Resource, Rule, Surface},
        transaction::{Compare, Operation, Put},
    },
};
use meshstore_core::View;
use meshstore_store::codec::{self, Kind};
use serde::{Deserialize, Serialize};

use super::{
    collection::{self, Collection},
    schema::generated::Stamp,
};
use crate::{
    Write, check,
    list::{Pager, Range, records},
    policy,
};

const SCOPE: ScopeId = ScopeId::new(keyspace::GRANTS, NO_SCOPE);
/// Maximum number of grants of a collection: they are deleted with it, in one transaction.
const MAX_GRANTS: usize = 1_000;
/// Maximum length of a grant's reason, in bytes.
pub(super) const MAX_REASON_BYTES: usize = 1_024;

/// Frozen (kind `Grant`, version 1).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct StoredGrant {
    permission: StoredPermission,
    reason: String,
    granted_by: String,
    ttl_ms: u64,
}

/// Frozen: variants may only be appended.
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
    /// The service; `None`: an operator of the cluster, or a principal that the cluster's rules authorise.
    service: Option<String>,
    principal: String,
    roles: Roles,
    /// Whether the cluster's rules allow the call, whoever owns the collection.
    by_rule: bool,
    /// The caller's rules, if they allow only a part of a list, and so must be evaluated for each collection in it.
    listing_rules: Option<Vec<Rule>>,
    stamp: Option<Stamp>,
}

impl Actor {
    /// Creates the actor of a request: the `requested` service, or the caller itself if that is empty. Errors:
    /// `InvalidArgument` for an invalid name; `PermissionDenied` if a service tries to act as another service.
    pub fn new(principal: &Principal, requested: &str) -> Result<Self> {
        let text = principal.to_string();
        let service = match (principal, requested) {
            (Principal::Service(own_service), requested) if requested.is_empty() || requested == own_service => {
                Some(own_service.as_str())
            }
            (Principal::Service(own_service), requested) => {
                return Err(Error::PermissionDenied(format!(
                    "service/{own_service} cannot act as the service {requested}"
                )));
            }
            (_, "") => None,
            (_, requested) => Some(collection::check_name_part("service", requested)?),
        };
        Ok(Self {
            service: service.map(str::to_owned),
            principal: text,
            roles: Roles::new(),
            by_rule: false,
            listing_rules: None,
            stamp: None,
        })
    }

    /// The actor for the store's internal data, which is kept in the collections of `service`.
    pub(crate) fn internal(service: &str) -> Self {
        Self {
            service: Some(service.into()),
            principal: service.into(),
            roles: Roles::new(),
            by_rule: true,
            listing_rules: None,
            stamp: None,
        }
    }

    /// Marks the call as allowed by the cluster's rules, so that it needs neither ownership nor a grant.
    #[must_use]
    pub fn by_rule(self) -> Self {
        Self { by_rule: true, ..self }
    }

    /// Limits a list to the collections that the caller's rules, ownership or grants allow.
    #[must_use]
    pub fn listing_by_rules(self, rules: Vec<Rule>) -> Self {
        Self { listing_rules: Some(rules), ..self }
    }

    /// Sets the roles that the caller has through its groups.
    #[must_use]
    pub fn with_roles(self, roles: Roles) -> Self {
        Self { roles, ..self }
    }

    /// Sets the request's time, in milliseconds since 1970, and its secret random number. The schema defaults `now` and
    /// `random` are generated from them.
    #[must_use]
    pub fn stamped(self, wall_ms: u64, random: u128) -> Self {
        Self { stamp: Some(Stamp { wall_ms, random }), ..self }
    }

    pub(super) fn stamp(&self) -> Option<Stamp> {
        self.stamp
    }

    /// The service whose ownership and grants decide what is allowed; `None` if the actor needs neither.
    pub fn service(&self) -> Option<&str> {
        self.service.as_deref().filter(|_| !self.by_rule)
    }

    /// Makes the actor act on all collections of the service `owner`, or of its own service if that is empty.
    ///
    /// Errors: `InvalidArgument` if no service is named; `PermissionDenied` for another service's collections without a rule
    /// that allows it.
    pub fn within(self, owner: &str) -> Result<Self> {
        let Some(owner) = Some(owner).filter(|owner| !owner.is_empty()).or(self.default_service()) else {
            return Err(Error::invalid("service", "", "must name the service that owns the collections"));
        };
        match self.service() {
            Some(own_service) if own_service != owner => {
                Err(Error::PermissionDenied(format!("{own_service} may not change all collections of {owner}")))
            }
            _ => Ok(Self { service: Some(collection::check_name_part("service", owner)?.into()), ..self }),
        }
    }

    /// The service to which collection names without a dot belong.
    pub(super) fn default_service(&self) -> Option<&str> {
        self.service.as_deref()
    }

    /// The caller.
    pub(super) fn principal(&self) -> Principal {
        self.principal.parse().unwrap_or(Principal::Anonymous)
    }

    /// The actor's name in messages and documents.
    pub fn name(&self) -> &str {
        self.service.as_deref().unwrap_or(&self.principal)
    }

    /// Why the actor may use a collection (given by its full name), as recorded in the audit trail: `operator`, `owner`
    /// or `grant`. This does not check that the actor has access.
    pub fn allowed_by(&self, collection: &str) -> &'static str {
        match &self.service {
            None => "operator",
            Some(service) if collection.split_once('.').is_some_and(|(owner, _)| owner == service) => "owner",
            Some(_) => "grant",
        }
    }

    /// The full name of a collection: one without a dot belongs to the actor's service. Errors: `InvalidArgument`.
    pub fn full_name(&self, name: &str) -> Result<String> {
        if name.contains('.') {
            return collection::check_full_name(name).map(str::to_owned);
        }
        collection::check_name_part("collection", name)?;
        match &self.service {
            Some(service) if collection::check_name_part("service", service).is_err() => {
                let rule = format!(
                    "must be SERVICE.COLLECTION: {service} can own no collections, since its name has . or @, but it can \
                     use those of other services"
                );
                Err(Error::invalid("collection", name, rule))
            }
            Some(service) => Ok(format!("{service}.{name}")),
            None => {
                let rule = "must be SERVICE.COLLECTION, unless the call names a service";
                Err(Error::invalid("collection", name, rule))
            }
        }
    }
}

/// Validates the name of a service that is to get or lose a grant. Unlike an owner's name, it may contain `.` and `@`.
fn check_grantee(service: &str) -> Result<&str> {
    match format!("service/{service}").parse::<Principal>() {
        Ok(_) => Ok(service),
        Err(_) => Err(Error::invalid("service", service, "must be 1 to 128 letters, digits, and . _ - @")),
    }
}

fn key_prefix(collection: &str) -> Vec<u8> {
    let mut key_prefix = Vec::new();
    key::escape(&mut key_prefix, collection.as_bytes());
    key_prefix
}

/// The key of a service's grant or request for a collection, without the prefix of its scope.
pub(super) fn user_key(collection: &str, service: &str) -> Vec<u8> {
    [key_prefix(collection).as_slice(), service.as_bytes()].concat()
}

/// The collection and the service of a [`user_key`].
pub(super) fn parse_user_key(user_key: &[u8]) -> Option<(String, String)> {
    let (collection, service) = key::unescape(user_key)?;
    Some((String::from_utf8(collection).ok()?, String::from_utf8(service.to_vec()).ok()?))
}

/// The key of a service's grant on a collection.
pub(super) fn grant_key(collection: &str, service: &str) -> Key {
    SCOPE.key(&user_key(collection, service))
}

fn decode_grant(view: &View, key: &Key, record: &Record) -> Result<Grant> {
    let corrupt = |problem: String| view.fault(Fault::bug(format!("the grant {key} cannot be read: {problem}")));
    let (collection, service) =
        parse_user_key(&key.user_bytes()).ok_or_else(|| corrupt("its key is malformed".into()))?;
    let stored: StoredGrant = codec::decode(Kind::Grant, &record.value).map_err(|error| corrupt(error.to_string()))?;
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

/// Checks that the actor has this permission on a collection (by its full name), and returns the guard on the grant if one is
/// needed. Without any grant, the error is the same whether or not the collection exists. Errors: `PermissionDenied`.
pub(super) fn check(view: &View, actor: &Actor, name: &str, required: Permission) -> Result<Option<Compare>> {
    let owner = owner(name);
    let Some(service) = actor.service().filter(|service| *service != owner) else { return Ok(None) };
    let (granted, guard) = granted_permission(view, name, service)?;
    if granted.is_some_and(|granted| granted >= required) {
        return Ok(Some(guard));
    }
    let detail = granted.map_or("it has no grant".into(), |granted| format!("its grant allows only {granted}"));
    Err(Error::PermissionDenied(format!(
        "{service} may not {} the collection {name}: {detail}; {owner} can grant {required}",
        required.verb(),
    )))
}

/// The service that owns the collection with this full name.
pub(super) fn owner(name: &str) -> &str {
    name.split_once('.').map_or(name, |(owner, _)| owner)
}

/// Opens a collection (by its full name) on which the actor has this permission, and returns the guard on the grant if one is
/// needed.
///
/// Errors: `PermissionDenied`; `NotFound`, which is reported only to callers with the permission.
pub(crate) fn open_for(
    view: &View,
    actor: &Actor,
    name: &str,
    required: Permission,
) -> Result<(Collection, Option<Compare>)> {
    let guard = check(view, actor, name, required)?;
    Ok((Collection::existing(view, name)?, guard))
}

/// Whether the actor has this permission on a collection (by its full name); false if there is no such collection.
pub fn may(view: &View, actor: &Actor, name: &str, required: Permission) -> bool {
    matches!(is_listed(view, actor, name, required), Ok(true)) && Collection::existing(view, name).is_ok()
}

/// Whether a list that needs this permission shows a collection (by its full name) to the actor.
pub(super) fn is_listed(view: &View, actor: &Actor, name: &str, required: Permission) -> Result<bool> {
    if let Some(rules) = &actor.listing_rules {
        let needed = Rule { permission: required, resource: Resource::one(Surface::Collections, name) };
        let is_covered = needed.is_covered_by(rules);
        // Only a service can also own a collection, or have a grant.
        if is_covered || actor.service().is_none() {
            return Ok(is_covered);
        }
    }
    match check(view, actor, name, required) {
        Err(Error::PermissionDenied(_)) => Ok(false),
        checked => checked.map(|_| true),
    }
}

/// Like [`check()`], for a collection that the call reaches indirectly, such as by a reference. The server has evaluated the
/// cluster's rules only for the collection that the call names, so they are evaluated here.
pub(super) fn check_indirect(view: &View, actor: &Actor, name: &str, required: Permission) -> Result<Option<Compare>> {
    let principal = actor.principal();
    let grant_check = match (actor.service(), &principal) {
        (None, Principal::Anonymous) => return Ok(None),
        (None, _) => None,
        (Some(_), _) => Some(check(view, actor, name, required)),
    };
    match grant_check {
        Some(Ok(guard)) => Ok(guard),
        // A principal that acts as another service has that service's permissions only.
        Some(Err(denied)) if principal != Principal::Service(actor.name().into()) => Err(denied),
        _ if has_permission(view, actor, name, required)? => Ok(Some(policy::unchanged(view))),
        Some(denied) => denied,
        None => {
            let verb = required.verb();
            Err(Error::PermissionDenied(format!(
                "{principal} may not {verb} the collection {name}, which this refers to"
            )))
        }
    }
}

/// Whether the actor may administer a collection (by its full name).
pub(super) fn administers(view: &View, actor: &Actor, name: &str) -> Result<bool> {
    has_indirect_permission(view, actor, name, Permission::Admin)
}

/// Whether a principal may read a collection (by its full name). Decides whether an error message may name the
/// collection.
pub(crate) fn may_read(view: &View, principal: &str, name: &str) -> Result<bool> {
    let Ok(principal) = principal.parse() else { return Ok(false) };
    let Ok(actor) = Actor::new(&principal, "") else { return Ok(false) };
    has_indirect_permission(view, &actor, name, Permission::Read)
}

fn has_indirect_permission(view: &View, actor: &Actor, name: &str, required: Permission) -> Result<bool> {
    match check_indirect(view, actor, name, required) {
        Err(Error::PermissionDenied(_)) => Ok(false),
        checked => checked.map(|_| true),
    }
}

/// Whether the caller has this permission on a collection: by the cluster's rules, as its owner, or by a grant.
pub(super) fn has_permission(view: &View, actor: &Actor, collection: &str, permission: Permission) -> Result<bool> {
    let required = Rule { permission, resource: Resource::one(Surface::Collections, collection) };
    let principal = &actor.principal();
    let mut permissions = policy::rules_with_roles(view.for_permissions(), principal, &actor.roles)?;
    if let Principal::Service(service) = principal {
        permissions.extend(service_permissions(view, service, &required.resource)?);
    }
    Ok(permissions.iter().any(|effective| effective.rule.covers(&required)))
}

/// The permission that a service was granted on a collection, and a guard that fails a write if the grant has changed
/// since.
pub(super) fn granted_permission(
    view: &View,
    collection: &str,
    service: &str,
) -> Result<(Option<Permission>, Compare)> {
    let key = grant_key(collection, service);
    let record = view.for_permissions().record(&key)?;
    let guard = Compare::written_at(key.clone(), record.as_ref().map_or(0, |record| record.mod_revision));
    let granted = record.map(|record| decode_grant(view, &key, &record)).transpose()?;
    Ok((granted.map(|grant| grant.permission), guard))
}

/// The `admin` permission that every service has on its own collections.
pub fn owner_permission(service: &str) -> EffectiveRule {
    let resource = Resource::beginning(Surface::Collections, &format!("{service}."));
    let to = Principal::Service(service.into()).to_string();
    EffectiveRule { rule: Rule { permission: Permission::Admin, resource }, through: "owner".into(), to }
}

/// A service's permissions on collections, apart from the cluster's rules: `admin` on its own collections, and its
/// grant on the collection that `resource` names.
pub fn service_permissions(view: &View, service: &str, resource: &Resource) -> Result<Vec<EffectiveRule>> {
    let own = owner_permission(service);
    let to = own.to.clone();
    let mut permissions = vec![own];
    if let Some(name) = resource.named(Surface::Collections) {
        let granted = granted_permission(view, name, service)?.0;
        let rule = granted.map(|permission| Rule { permission, resource: resource.clone() });
        permissions.extend(rule.map(|rule| EffectiveRule { rule, through: "grant of its owner".into(), to }));
    }
    Ok(permissions)
}

/// Grants a service a permission on a collection, replacing any existing grant. Errors: `InvalidArgument`; `NotFound`
/// for the collection; `PermissionDenied`.
pub fn grant(view: &View, actor: &Actor, grant: &Grant) -> Result<Write> {
    let Grant { collection, service, permission, reason, ttl_ms, .. } = grant;
    check_grantee(service)?;
    check::check_length("reason", reason.len(), MAX_REASON_BYTES)?;
    check::check_ttl(*ttl_ms)?;
    let (target, grant_guard) = open_for(view, actor, &actor.full_name(collection)?, Permission::Admin)?;
    let mut guards = vec![target.guard()];
    guards.extend(grant_guard);
    if actor.service() == Some(service.as_str()) {
        return Err(Error::invalid("service", service, "cannot grant itself anything"));
    }
    let start = key_prefix(target.name());
    let existing = view.records(SCOPE, &start, prefix_end(&start).as_deref(), MAX_GRANTS)?;
    if existing.len() >= MAX_GRANTS && view.record(&grant_key(target.name(), service))?.is_none() {
        let name = target.name();
        return Err(Error::Refused(format!(
            "{name} already has {MAX_GRANTS} grants, which is the limit; revoke some first"
        )));
    }
    if target.owner() == service {
        return Err(Error::invalid("service", service, format!("owns {}, and needs no grant", target.name())));
    }
    let stored = StoredGrant {
        permission: (*permission).into(),
        reason: reason.clone(),
        granted_by: actor.name().into(),
        ttl_ms: *ttl_ms,
    };
    let put = Put {
        ttl_ms: (*ttl_ms > 0).then_some(*ttl_ms),
        references: vec![target.reference()],
        ..Put::value(codec::encode(Kind::Grant, &stored))
    };
    let put = Operation::Put { key: grant_key(target.name(), service), put };
    // The grant resolves the service's access request, if there is one.
    Ok(Write::guarded(guards, vec![put, requests::delete(target.name(), service)]))
}

/// Copies the grants of a collection that is being renamed, keeping their expiry times. The originals are deleted along
/// with the old name.
pub(super) fn copy_grants(view: &View, actor: &Actor, old_name: &str, renamed: &Collection) -> Result<Write> {
    let start = key_prefix(old_name);
    let mut operations = Vec::new();
    for (key, record) in view.records(SCOPE, &start, prefix_end(&start).as_deref(), MAX_GRANTS)? {
        let Grant { service, permission, reason, granted_by, granted_at_ms, mut ttl_ms, .. } =
            decode_grant(view, &key, &record)?;
        // The stored time to live counts from the last write of the record.
        if let Some(Stamp { wall_ms, .. }) = actor.stamp().filter(|_| ttl_ms > 0) {
            ttl_ms = ttl_ms.saturating_sub(wall_ms.saturating_sub(granted_at_ms)).max(1);
        }
        let stored = StoredGrant { permission: permission.into(), reason, granted_by, ttl_ms };
        let put = Put { references: vec![renamed.reference()], ..Put::value(codec::encode(Kind::Grant, &stored)) };
        let key = grant_key(renamed.name(), &service);
        operations.push(match record.expires_at_ms {
            Some(expires_at_ms) => Operation::PutUntil { key, put, expires_at_ms },
            None => Operation::Put { key, put },
        });
    }
    Ok(Write::guarded(vec![Compare::unchanged_since(SCOPE, view.revision())], operations))
}

/// Revokes a service's grant. Errors: `InvalidArgument`; `NotFound` for the collection or the grant;
/// `PermissionDenied`.
pub fn revoke_grant(view: &View, actor: &Actor, name: &str, service: &str) -> Result<Write> {
    check_grantee(service)?;
    let (target, grant_guard) = open_for(view, actor, &actor.full_name(name)?, Permission::Admin)?;
    let mut guards = vec![target.guard()];
    guards.extend(grant_guard);
    let key = grant_key(target.name(), service);
    match view.record(&key)? {
        None => Err(Error::NotFound { kind: kind::GRANT, name: format!("{service} on {}", target.name()) }),
        Some(record) => {
            guards.push(Compare::written_at(key.clone(), record.mod_revision));
            Ok(Write::guarded(guards, vec![Operation::Delete { key }]))
        }
    }
}

/// A request for a page of the grants on a collection, ordered by service.
#[derive(Debug)]
pub struct Grants {
    actor: Actor,
    collection: String,
    pager: Pager,
}

/// Prepares a page of the grants on a collection. Errors: `InvalidArgument`.
pub fn grants(actor: &Actor, collection: &str, page: &PageRequest) -> Result<Grants> {
    let collection = actor.full_name(collection)?;
    let start = key_prefix(&collection);
    let end = prefix_end(&start);
    let pager = Pager::open(keyspace::GRANTS, &collection, Range { start, end }, page)?;
    Ok(Grants { actor: actor.clone(), collection, pager })
}

impl Grants {
    /// The revision at which the page must be read, which is that of the previous pages; `None` for the first page.
    pub fn revision(&self) -> Option<u64> {
        self.pager.revision()
    }

    /// Reads the page. Errors: `NotFound` for the collection; `PermissionDenied` without read permission on it.
    pub fn read(&self, view: &View) -> Result<Page<Grant>> {
        open_for(view, &self.actor, &self.collection, Permission::Read)?;
        self.pager.read(view, records(view, SCOPE), |_, (key, record)| {
            let grant = decode_grant(view, &key, &record)?;
            let bytes = grant.reason.len() + grant.collection.len() + grant.service.len();
            Ok((grant, bytes))
        })
    }
}
