//! Role-based access control (RBAC): whether the roles and grants of a caller allow what a call needs.
//!
//! The decision is a pure function of the caller's rules ([`meshstore_api::model::policy`]). A call carries what it
//! relies on as a [`Permit`], which is checked again before the call proposes or returns something. The proposal is
//! stamped with the revision of the permissions on which the check was made, and apply refuses it if they have changed
//! since. So revoking a grant takes effect on in-flight calls, without having to find and cancel them.
//!
//! The rules of each caller are cached for one revision of the permissions, since reading them for every call would cost more
//! than the call. Before a caller is refused, the rules are read again from the newest state, so that a new grant also works on a
//! follower at once.
//!
//! Without TLS everybody may do everything, until etcd's `auth enable`. From then on users have their grants, and anonymous callers
//! may do anything that cannot reach etcd's keys.

use std::{
    collections::{BTreeSet, HashMap, HashSet},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use meshstore_api::{
    Error, Result,
    error::Cause,
    model::{
        Principal, ReadMode,
        document::Permission,
        identity::Roles,
        policy::{EffectiveRule, PolicyExplanation, Resource, Rule, Surface, decide},
    },
};
use meshstore_core::View;
use meshstore_domain::{
    documents::access,
    kv::{namespace, raw},
    lease,
    policy::{self, quota, users},
};
use meshstore_etcd::auth::write_rules;
use meshstore_node::Node;
use tokio::time::{Instant, sleep_until, timeout_at};

use super::rate_limiter::RateLimiter;

/// How many callers' rules are cached.
const MAX_CALLERS: usize = 10_000;
/// Pause between two changes of the rules. After each of them all in-flight calls have to check their permissions again.
const RULE_CHANGE_PAUSE: Duration = Duration::from_millis(50);
/// The retry delay for a caller that gets no turn to change the rules, in milliseconds.
const RETRY_AFTER_MS: u64 = 100;
/// How long to wait for the newest state before a caller is refused.
const NEWEST_STATE_TIMEOUT: Duration = Duration::from_secs(1);

/// A kind of call that keeps its caller alive. Each has a budget of its own, as large as the caller's quota, so that other calls
/// cannot cost a caller its locks or its presence.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Upkeep {
    /// Writes on leases and sessions.
    Leases,
    /// Joins, link reports and services.
    Presence,
}

/// The permissions of callers, as of the newest state that this node has applied.
pub struct Authority {
    node: Node,
    has_tls: bool,
    cache: Mutex<RuleCache>,
    call_rates: Mutex<RateLimiter>,
    lease_rates: Mutex<RateLimiter>,
    presence_rates: Mutex<RateLimiter>,
    /// When a caller without full administration rights last changed the rules. Locked during such a change.
    last_rule_change: tokio::sync::Mutex<Option<Instant>>,
    /// The principals that are changing rules or waiting to.
    rule_changers: Mutex<HashSet<Principal>>,
}

/// Cached rules, valid for one revision of the permissions.
#[derive(Default)]
struct RuleCache {
    revision: u64,
    callers: HashMap<Grantee, Arc<CallerRules>>,
}

/// Everything that determines a caller's rules. Two tokens of one principal may carry different roles.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(crate) struct Grantee {
    pub(crate) principal: Principal,
    pub(crate) roles: Roles,
}

impl From<Principal> for Grantee {
    fn from(principal: Principal) -> Self {
        Self { principal, roles: Roles::new() }
    }
}

/// The rules and limits of a caller.
struct CallerRules {
    rules: Vec<Rule>,
    /// The rate limit in calls per second; 0: unlimited.
    calls_per_second: u32,
    /// Whether the caller is anonymous although a login is required.
    lacks_login: bool,
}

impl CallerRules {
    /// Errors: `PermissionDenied`.
    fn check<'r>(&self, principal: &Principal, needed: impl IntoIterator<Item = &'r Rule> + Copy) -> Result<()> {
        if self.lacks_login && needed.into_iter().any(Rule::reaches_etcd_keys) {
            let text = "etcd's authentication is enabled, and this call could reach its keys; log in with `meshstore etcd login`";
            return Err(Error::PermissionDenied(text.into()));
        }
        decide(principal, &self.rules, needed).map_err(Error::PermissionDenied)
    }

    fn allow(&self, needed: &Rule) -> bool {
        needed.is_covered_by(&self.rules) && !(self.lacks_login && needed.reaches_etcd_keys())
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    // No code panics while it holds one of these locks, and none leaves a partial update.
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Authority {
    /// Creates the authoriser of a node.
    pub fn new(node: Node) -> Self {
        Self {
            node,
            has_tls: true,
            cache: Mutex::default(),
            call_rates: Mutex::default(),
            lease_rates: Mutex::default(),
            presence_rates: Mutex::default(),
            last_rule_change: tokio::sync::Mutex::default(),
            rule_changers: Mutex::default(),
        }
    }

    /// Creates the authoriser of a node that serves anonymous callers.
    pub(crate) fn without_tls(node: Node) -> Self {
        Self { has_tls: false, ..Self::new(node) }
    }

    pub(crate) fn has_tls(&self) -> bool {
        self.has_tls
    }

    /// Whether a call needs a [`Permit`]. A call that accesses etcd's keys always does, since logins may become
    /// required before it ends. Other writes can affect those keys through leases.
    pub(crate) fn may_restrict(&self, grantee: &Grantee, needed: &[Rule]) -> Result<bool> {
        if grantee.principal.is_known() || needed.iter().any(Rule::reaches_etcd_keys) {
            return Ok(true);
        }
        Ok(!needed.is_empty() && self.node.security_revision() > 0 && self.rules_of(grantee)?.1.lacks_login)
    }

    /// The rules of a caller, and the revision of the permissions they were read at.
    fn rules_of(&self, grantee: &Grantee) -> Result<(u64, Arc<CallerRules>)> {
        let Grantee { principal, roles } = grantee;
        let revision = self.node.security_revision();
        if let RuleCache { revision: cached_at, callers } = &*lock(&self.cache)
            && *cached_at == revision
            && let Some(caller) = callers.get(grantee)
        {
            return Ok((revision, Arc::clone(caller)));
        }
        // This state may be newer than `revision`. Then a proposal that relies on it is refused by apply, and the permission is
        // checked again.
        let view = self.node.local_view()?;
        let is_login_required = users::is_login_required(&view)?;
        let is_root = matches!(principal, Principal::Service(name) if name == users::ROOT);
        let mut rules = match !self.has_tls && (is_root || !is_login_required) {
            true => vec![Rule { permission: Permission::Admin, resource: Resource::everything() }],
            false => policy::rules_with_roles(&view, principal, roles)?.into_iter().map(|held| held.rule).collect(),
        };
        rules.extend(namespace::own_rules(principal));
        let lacks_login = is_login_required && !principal.is_known();
        let calls_per_second = quota::for_principal(&view, principal)?.map_or(0, |quota| quota.calls_per_second);
        let caller = Arc::new(CallerRules { rules, calls_per_second, lacks_login });
        let mut cache = lock(&self.cache);
        if cache.revision < revision || cache.callers.len() >= MAX_CALLERS {
            *cache = RuleCache { revision, callers: HashMap::new() };
        }
        if cache.revision == revision {
            cache.callers.insert(grantee.clone(), Arc::clone(&caller));
        }
        Ok((revision, caller))
    }

    /// Whether the principal's rules allow this, according to this node's local state.
    pub(crate) fn allows(&self, grantee: &Grantee, needed: &Rule) -> bool {
        self.rules_of(grantee).is_ok_and(|(_, caller)| caller.allow(needed))
    }

    /// Counts a call against the budget of its kind. Errors: `ResourceExhausted`.
    pub(crate) fn count_upkeep(&self, grantee: &Grantee, upkeep: Upkeep) -> Result<()> {
        let rates = match upkeep {
            Upkeep::Leases => &self.lease_rates,
            Upkeep::Presence => &self.presence_rates,
        };
        match self.rules_of(grantee)?.1.calls_per_second {
            0 => Ok(()),
            rate => lock(rates).admit(&grantee.principal, rate, Instant::now()),
        }
    }

    /// Checks that a principal may do all that a call needs. `is_rate_limited`: whether the call counts towards its rate limit.
    ///
    /// Errors: `PermissionDenied`, after checking the newest state; `ResourceExhausted` if the rate limit is exceeded.
    pub(crate) async fn authorise(
        self: &Arc<Self>,
        grantee: Grantee,
        needed: Vec<Rule>,
        is_rate_limited: bool,
        deadline: Instant,
    ) -> Result<Permit> {
        let (_, caller) = self.rules_of(&grantee)?;
        if caller.calls_per_second > 0 && is_rate_limited {
            lock(&self.call_rates).admit(&grantee.principal, caller.calls_per_second, Instant::now())?;
        }
        let is_allowed = needed.iter().all(|needed| caller.allow(needed));
        let permit = Permit { authority: Arc::clone(self), grantee, needed: needed.into_iter().collect() };
        if !is_allowed {
            permit.check_on_newest(deadline).await?;
        }
        Ok(permit)
    }
}

/// The permissions that a call needs, rechecked while it is executed.
#[derive(Clone)]
pub struct Permit {
    authority: Arc<Authority>,
    grantee: Grantee,
    needed: BTreeSet<Rule>,
}

impl std::fmt::Debug for Permit {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Permit")
            .field("principal", &self.grantee.principal)
            .field("needed", &self.needed)
            .finish_non_exhaustive()
    }
}

impl meshstore_node::Permit for Permit {
    fn check(&self) -> Result<u64> {
        let (revision, caller) = self.authority.rules_of(&self.grantee)?;
        caller.check(&self.grantee.principal, &self.needed)?;
        Ok(revision)
    }
}

impl Permit {
    /// Checks the permission. Before it refuses, it checks again on the newest state.
    async fn check_on_newest(&self, deadline: Instant) -> Result<()> {
        use meshstore_node::Permit as _;
        let denied = match self.check() {
            Err(denied @ Error::PermissionDenied(_)) => denied,
            checked => return checked.map(drop),
        };
        let until = deadline.min(Instant::now() + NEWEST_STATE_TIMEOUT);
        match self.authority.node.read(ReadMode::Linearizable, None, until).await {
            Ok(_) => self.check().map(drop),
            Err(_) => Err(denied),
        }
    }

    /// Requires one more permission, and checks it. Errors: `PermissionDenied`.
    pub async fn and(mut self, needed: Rule, deadline: Instant) -> Result<Self> {
        self.needed.insert(needed);
        self.check_on_newest(deadline).await?;
        Ok(self)
    }

    /// Adds the rule that a service needs to use a collection, if its rules allow that, and returns whether they do. A
    /// service may also use its own collections, and those to which the owner has granted it access; the layer checks
    /// that.
    pub async fn or_owner(self, service: &str, needed: Rule, deadline: Instant) -> Result<(Self, bool)> {
        use meshstore_node::Permit as _;
        let covers = |held: &[EffectiveRule]| held.iter().any(|held| held.rule.covers(&needed));
        if covers(&[access::owner_permission(service)]) {
            return Ok((self, false));
        }
        let mut extended = self.clone();
        extended.needed.insert(needed.clone());
        let is_granted_by_owner = || {
            Ok::<_, Error>(covers(&access::service_permissions(
                &self.authority.node.local_view()?,
                service,
                &needed.resource,
            )?))
        };
        let by_rule =
            extended.check().is_ok() || (!is_granted_by_owner()? && extended.check_on_newest(deadline).await.is_ok());
        Ok((if by_rule { extended } else { self }, by_rule))
    }

    /// Whether the caller may administer a whole surface, according to this node's local state.
    pub fn administers(&self, surface: Surface) -> bool {
        let needed = Rule { permission: Permission::Admin, resource: Resource::all(surface) };
        self.authority.allows(&self.grantee, &needed)
    }

    /// Whether the caller's rules also allow `needed`, according to this node's local state.
    pub(crate) fn allows(&self, needed: &Rule) -> bool {
        self.authority.allows(&self.grantee, needed)
    }

    /// All rules of the caller, according to this node's local state.
    pub(crate) fn rules(&self) -> Result<Vec<Rule>> {
        Ok(self.authority.rules_of(&self.grantee)?.1.rules.clone())
    }

    /// The roles that the caller gets from its groups.
    pub(crate) fn roles(&self) -> &Roles {
        &self.grantee.roles
    }

    /// The caller, if the stored roles and grants are all that decides what it may do.
    pub(crate) fn authenticated(&self) -> Option<&Grantee> {
        self.authority.has_tls.then_some(&self.grantee)
    }

    /// The caller, for later checks of its permissions; `None` without authentication.
    pub(crate) fn holder(&self) -> Option<meshstore_domain::policy::Holder> {
        self.authenticated().map(|Grantee { principal, roles }| meshstore_domain::policy::Holder::new(principal, roles))
    }

    /// Whether the caller is authenticated.
    pub(crate) fn is_known(&self) -> bool {
        self.grantee.principal.is_known()
    }

    /// Checks that the caller may still make its call, and may name this lease in it (0: none). A lease that does not exist is left
    /// to the layer. Errors: `PermissionDenied`.
    pub(crate) fn check_with_lease(&self, view: &View, id: u64) -> Result<()> {
        meshstore_node::Permit::check(self)?;
        let named = if id == 0 { None } else { lease::find(view, id, 0)? };
        named.map_or(Ok(()), |lease| self.check_lease_in(view, id, &lease.principal))
    }

    /// Checks that the caller may see or affect a lease. An anonymous lease with etcd keys attached belongs to whoever
    /// may write all of those keys, so that it stays usable after `auth enable`. Errors: `PermissionDenied`.
    pub(crate) fn check_lease_in(&self, view: &View, id: u64, owner: &str) -> Result<()> {
        if self.authority.has_tls || owner.parse() != Ok(Principal::Anonymous) {
            return if self.is_of(owner) { Ok(()) } else { self.check_lease(id, owner) };
        }
        if self.administers(Surface::Leases) {
            return Ok(());
        }
        let scope = raw::scope(view, meshstore_etcd::NAMESPACE)?;
        let keys = lease::keys(view, id)?.into_iter().filter(|key| Some(key.scope()) == scope);
        let needed: Vec<_> = keys.flat_map(|key| write_rules(&key.user_bytes(), &[], true)).collect();
        let checked = self.authority.rules_of(&self.grantee)?.1.check(&self.grantee.principal, &needed);
        let is_foreign = self.is_known() && (needed.is_empty() || checked.is_err());
        if is_foreign { self.check_lease(id, owner) } else { checked }
    }

    /// Checks that the caller may affect another principal's lease, and with it everything attached to the lease. Errors:
    /// `PermissionDenied`.
    pub fn check_lease(&self, id: u64, owner: &str) -> Result<()> {
        if self.administers(Surface::Leases) {
            return Ok(());
        }
        let principal = &self.grantee.principal;
        Err(Error::PermissionDenied(format!(
            "lease {id} is {owner}'s, and its keys are deleted with it: {principal} needs `admin lease` to use or change it"
        )))
    }

    /// Requires `all`, unless the caller has the permission for a part of that resource only. The call must then check each item
    /// that it finds. Errors: `PermissionDenied`.
    pub(crate) async fn and_any_of(mut self, all: Rule, deadline: Instant) -> Result<Self> {
        let (_, caller) = self.authority.rules_of(&self.grantee)?;
        let strong_enough = caller.rules.iter().filter(|rule| rule.permission >= all.permission);
        let part = strong_enough
            .map(|rule| Rule { permission: all.permission, resource: rule.resource.clone() })
            .find(|part| all.covers(part));
        match part {
            Some(part) if !caller.allow(&all) => {
                self.needed.insert(part);
                Ok(self)
            }
            _ => self.and(all, deadline).await,
        }
    }

    /// Whether the call was authorised for specific mailboxes only, and the caller may not change all messages.
    pub(crate) fn is_for_some_mailboxes(&self) -> bool {
        let all = Rule { permission: Permission::Write, resource: Resource::all(Surface::Messages) };
        self.needed.iter().any(|rule| rule.resource.is_part_of(Surface::Messages))
            && !self.authority.allows(&self.grantee, &all)
    }

    /// Checks that the caller has a permission for the sender or for the receiver of a message. Errors: `PermissionDenied`, which
    /// names neither.
    pub(crate) fn check_message(&self, permission: Permission, from: &str, to: &str) -> Result<()> {
        let allows = |name| {
            self.authority.allows(&self.grantee, &Rule { permission, resource: Resource::one(Surface::Messages, name) })
        };
        if allows(to) || allows(from) {
            return Ok(());
        }
        let principal = &self.grantee.principal;
        Err(Error::PermissionDenied(format!(
            "a message with this id belongs to others: {principal} needs `{permission} messages:NAME` for its sender or its receiver"
        )))
    }

    /// Whether the permit belongs to `principal`, given in the string form that leases and proposals use.
    pub fn is_of(&self, principal: &str) -> bool {
        self.grantee.principal.to_string() == principal
    }

    /// Waits for the turn to change the rules, which lasts until the result is dropped. One change per caller at a time,
    /// with a pause after each. Otherwise somebody who may administer only a little could delay all writes, by making them check
    /// their permissions again and again. Errors: `ResourceExhausted`.
    pub async fn turn(&self, deadline: Instant) -> Result<Turn<'_>> {
        let Authority { last_rule_change, rule_changers, .. } = self.authority.as_ref();
        let busy = |reason: String| Error::ResourceExhausted {
            cause: Cause::Overloaded,
            reason,
            retry_after_ms: RETRY_AFTER_MS,
        };
        if !lock(rule_changers).insert(self.grantee.principal.clone()) {
            return Err(busy(format!("{} is already changing roles, grants or quotas", self.grantee.principal)));
        }
        let guard = ChangeGuard { principals: rule_changers, principal: &self.grantee.principal };
        let timed_out = |_| busy("too many callers are changing roles, grants and quotas at once".into());
        let mut last = timeout_at(deadline, last_rule_change.lock()).await.map_err(timed_out)?;
        if let Some(last) = *last {
            timeout_at(deadline, sleep_until(last + RULE_CHANGE_PAUSE)).await.map_err(timed_out)?;
        }
        *last = Some(Instant::now());
        Ok(Turn { _guard: guard, _last: last })
    }

    /// Merges in the rules that another permit of the same principal needs, and the roles that allowed them.
    pub fn join(&mut self, other: &Self) {
        self.needed.extend(other.needed.iter().cloned());
        self.grantee.roles.extend(other.roles().iter().cloned());
    }
}

/// The right to change the rules, until it is dropped.
pub struct Turn<'a> {
    _guard: ChangeGuard<'a>,
    _last: tokio::sync::MutexGuard<'a, Option<Instant>>,
}

/// Marks a principal as changing the rules, or waiting to.
struct ChangeGuard<'a> {
    principals: &'a Mutex<HashSet<Principal>>,
    principal: &'a Principal,
}

impl Drop for ChangeGuard<'_> {
    fn drop(&mut self) {
        lock(self.principals).remove(self.principal);
    }
}

/// The permit in the form that proposals take.
pub fn proposal_permit(permit: Option<&Permit>) -> Option<Arc<dyn meshstore_node::Permit>> {
    permit.map(|permit| Arc::new(permit.clone()) as Arc<dyn meshstore_node::Permit>)
}

/// Whether a principal may do something, and all rules that apply to it. Errors: those of a read.
pub(crate) fn explain(view: &View, grantee: &Grantee, needed: &Rule) -> Result<PolicyExplanation> {
    let Grantee { principal, roles } = grantee;
    let mut held = policy::rules_with_roles(view, principal, roles)?;
    if let Principal::Service(service) = principal {
        held.extend(access::service_permissions(view, service, &needed.resource)?);
    }
    let own = namespace::own_rules(principal).into_iter().filter(|rule| rule.covers(needed));
    held.extend(own.map(|rule| EffectiveRule { rule, through: "owner".into(), to: principal.to_string() }));
    let rules = held.iter().map(|held| held.rule.clone()).collect();
    let lacks_login = !principal.is_known() && users::is_login_required(view)?;
    let allowed = CallerRules { rules, calls_per_second: 0, lacks_login }.allow(needed);
    Ok(PolicyExplanation { allowed, held })
}
