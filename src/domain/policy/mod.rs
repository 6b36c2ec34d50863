//! Role-based access control (RBAC): roles, grants, and the rules that follow from them for a principal.
//!
//! Roles and grants are records. Apply refuses a proposal if they have changed since it was authorised
//! (`Guards::security_revision`), and the core's expiry ends grants that have a TTL. The built-in roles are not
//! records, so nobody can lock everybody out by changing them. `person/admin`, the first person that
//! `meshstore security init` creates, may do everything.
//!
//! Rules name resources, never contents, and a list needs permission for everything that it could show. Otherwise the content of
//! a page would depend on the caller, and no guard could express what a write relied on. Rules are stored as text, so that the
//! same notation is stored, sent, typed, and shown in refusals.

mod holder;
pub mod quota;
pub mod users;

pub use holder::Holder;
use meshstore_api::{
    Error, Result,
    error::Fault,
    model::{
        Key, Principal, Record, Reference, ReferenceMode, ScopeId,
        document::Permission,
        identity::Roles,
        key::{
            prefix_end, {self},
        },
        keyspace::{
            NO_SCOPE, {self},
        },
        kind,
        mesh::{Page, PageRequest},
        policy::{EffectiveRule, Granted, PolicyGrant, Resource, Role, Rule, check_grantee, grantees},
        transaction::{Compare, Operation, Put},
        update_mask::{Maskable, UpdateMask},
    },
};
use meshstore_core::View;
use meshstore_store::codec::{
    Kind, {self},
};
use serde::{Deserialize, Serialize};

use super::{
    Write, check,
    list::{Pager, Range, records},
};

const SCOPE: ScopeId = ScopeId::new(keyspace::SECURITY, NO_SCOPE);
/// Prefix of the keys of roles.
const ROLE_PREFIX: &[u8] = b"r";
/// Prefix of the keys of grants. It is followed by the escaped grantee, then by the granted rule or role.
const GRANT_PREFIX: &[u8] = b"g";

/// Prefix of the names under which the rules of callers are cached. No record has it.
const CACHE_PREFIX: &[u8] = b"\0";
/// About how many bytes a decoded rule takes.
const DECODED_RULE_BYTES: usize = 192;

/// Max roles. They are listed in a single response.
const MAX_ROLES: usize = 250;
/// Max bytes of a role: its description and rules.
const ROLE_BYTES: usize = 8 << 10;
/// Max grants to one grantee. They are read together.
const MAX_GRANTS: usize = 1_000;
/// Max grants to one grantee from the same grantor.
const MAX_GRANTS_PER_GRANTOR: usize = 250;
/// Longest name of a role, in bytes.
const NAME_BYTES: usize = 128;
/// Longest reason of a grant, in bytes.
const REASON_BYTES: usize = 1_024;

/// The built-in roles.
const SYSTEM_ROLES: [(&str, &str, Permission); 3] = [
    ("admin", "everything, the cluster, roles and grants too", Permission::Admin),
    ("reader", "sees all that is stored", Permission::Read),
    ("writer", "changes all that is stored", Permission::Write),
];

/// A role, with its rules as text. Frozen (kind `Role`, version 1).
#[derive(Serialize, Deserialize)]
struct StoredRole {
    description: String,
    rules: Vec<String>,
}

/// A grant. Frozen (kind `PolicyGrant`, version 1).
#[derive(Serialize, Deserialize)]
struct StoredGrant {
    reason: String,
    granted_by: String,
    ttl_ms: u64,
}

fn role_key(name: &str) -> Key {
    SCOPE.key(&[ROLE_PREFIX, name.as_bytes()].concat())
}

/// The prefix of the keys of all grants to a grantee.
fn grant_prefix(to: &str) -> Vec<u8> {
    let mut prefix = GRANT_PREFIX.to_vec();
    key::escape(&mut prefix, to.as_bytes());
    prefix
}

fn grant_key(to: &str, granted: &Granted) -> Key {
    SCOPE.key(&[grant_prefix(to).as_slice(), granted.to_string().as_bytes()].concat())
}

fn system_roles() -> impl Iterator<Item = Role> {
    SYSTEM_ROLES.into_iter().map(|(name, description, permission)| {
        let rules = vec![Rule { permission, resource: Resource::everything() }];
        Role { name: name.into(), description: description.into(), rules, is_system: true }
    })
}

fn decode_role(view: &View, key: &Key, record: &Record) -> Result<Role> {
    let corrupt = |reason: String| view.fault(Fault::bug(format!("the role {key} cannot be read: {reason}")));
    let StoredRole { description, rules } =
        codec::decode(Kind::Role, &record.value).map_err(|error| corrupt(error.to_string()))?;
    let rules = rules.iter().map(|rule| rule.parse()).collect::<Result<_, _>>().map_err(corrupt)?;
    let bytes = key.user_bytes();
    let name = String::from_utf8_lossy(bytes.strip_prefix(ROLE_PREFIX).unwrap_or_default()).into_owned();
    Ok(Role { name, description, rules, is_system: false })
}

fn decode_grant(view: &View, key: &Key, record: &Record) -> Result<PolicyGrant> {
    let corrupt = |problem: &str| view.fault(Fault::bug(format!("the grant {key} cannot be read: {problem}")));
    let bytes = key.user_bytes();
    let names = bytes.strip_prefix(GRANT_PREFIX).and_then(key::unescape);
    let (to, granted) = names.ok_or_else(|| corrupt("its key is malformed"))?;
    let granted = String::from_utf8_lossy(granted).parse().map_err(|problem: String| corrupt(&problem))?;
    let StoredGrant { reason, granted_by, ttl_ms } =
        codec::decode(Kind::PolicyGrant, &record.value).map_err(|error| corrupt(&error.to_string()))?;
    let to = String::from_utf8_lossy(&to).into_owned();
    let granted_at_ms = record.updated_at_ms;
    Ok(PolicyGrant { to, granted, reason, granted_by, granted_at_ms, ttl_ms })
}

/// The role with this name, if it exists.
pub fn role(view: &View, name: &str) -> Result<Option<Role>> {
    if let Some(role) = system_roles().find(|role| role.name == name) {
        return Ok(Some(role));
    }
    let key = role_key(name);
    view.record(&key)?.map(|record| decode_role(view, &key, &record)).transpose()
}

/// All roles: first the built-in ones, then the others ordered by name.
pub fn roles(view: &View) -> Result<Vec<Role>> {
    let records = view.records(SCOPE, ROLE_PREFIX, prefix_end(ROLE_PREFIX).as_deref(), MAX_ROLES)?;
    let custom = records.iter().map(|(key, record)| decode_role(view, key, record));
    system_roles().map(Ok).chain(custom).collect()
}

/// Creates a role or replaces its rules. That takes effect at once for everybody who has the role.
///
/// Errors: `InvalidArgument`; `Refused` for a built-in role, or if there are too many.
pub fn put_role(view: &View, role: &Role) -> Result<Write> {
    let put = store_role(view, role)?;
    check::check_nonempty_count("rules", role.rules.len(), ROLE_BYTES)?;
    Ok(Write::always(vec![put]))
}

/// Like [`put_role`], but the fields that the mask does not name stay as they are.
///
/// Errors: also `ConditionFailed` if the role is not as `expected`; an empty role expects that there is none.
pub fn edit_role(view: &View, role: &Role, mask: &UpdateMask, expected: Option<&Role>) -> Result<Write> {
    check_role_name(&role.name)?;
    let key = role_key(&role.name);
    let record = view.record(&key)?;
    let stored = record.as_ref().map(|record| decode_role(view, &key, record)).transpose()?;
    check_expected(&format!("the role {}", role.name), stored.as_ref(), expected, mask)?;
    let guards = vec![Compare::written_at(key, record.map_or(0, |record| record.mod_revision))];
    Ok(Write { guards, ..put_role(view, &mask.merge(role, stored.unwrap_or_default())?)? })
}

/// Checks that an edit overwrites nothing that its author has not seen. Errors: `ConditionFailed`.
fn check_expected<T: Maskable + Default + PartialEq>(
    subject: &str,
    stored: Option<&T>,
    expected: Option<&T>,
    mask: &UpdateMask,
) -> Result<()> {
    let Some(expected) = expected else { return Ok(()) };
    let must_be_new = *expected == T::default();
    let problem = match (stored, must_be_new) {
        (None, true) => return Ok(()),
        (Some(stored), false) if mask.merge(expected, stored.clone())? == *stored => return Ok(()),
        (Some(_), false) => "was changed since you read it: read it again, and repeat your edit",
        (Some(_), true) => "exists already: edit it instead",
        (None, false) => "was deleted since you read it",
    };
    Err(Error::ConditionFailed(format!("{subject} {problem}")))
}

/// The operation that [`put_role`] proposes. Unlike that function, it accepts a role without rules.
pub fn store_role(view: &View, role: &Role) -> Result<Operation> {
    let Role { name, description, rules, .. } = role;
    check_role_name(name)?;
    let stored = StoredRole { description: description.clone(), rules: rules.iter().map(Rule::to_string).collect() };
    check::check_length("role", description.len() + stored.rules.iter().map(String::len).sum::<usize>(), ROLE_BYTES)?;
    let key = role_key(name);
    if view.record(&key)?.is_none()
        && view.records(SCOPE, ROLE_PREFIX, prefix_end(ROLE_PREFIX).as_deref(), MAX_ROLES)?.len() >= MAX_ROLES
    {
        return Err(Error::Refused(format!("there are {MAX_ROLES} roles, which is the limit; delete some first")));
    }
    Ok(Operation::Put { key, put: Put::value(codec::encode(Kind::Role, &stored)) })
}

/// Deletes a role and all grants of it. Errors: `InvalidArgument`; `NotFound`; `Refused` for a built-in role.
pub fn delete_role(name: &str) -> Result<Write> {
    check_role_name(name)?;
    let key = role_key(name);
    let missing = Error::NotFound { kind: kind::ROLE, name: name.into() };
    Ok(Write::if_exists(key.clone(), vec![Operation::Delete { key }], missing))
}

/// Checks that a role with this name may be changed.
fn check_role_name(name: &str) -> Result<()> {
    check::check_name("name", name, NAME_BYTES)?;
    if !name.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'-' | b'.')) {
        return Err(Error::invalid("name", name, "must be letters, digits, and _ - ."));
    }
    match system_roles().any(|role| role.name == name) {
        true => Err(Error::Refused(format!("the role {name} is built in and cannot be changed; create your own role"))),
        false => Ok(()),
    }
}

/// Grants a rule or a role, replacing an earlier grant of it to the same grantee. Returns `None` if there is nothing to
/// change.
///
/// Errors: `InvalidArgument`; `NotFound` for a role; `Refused` if the grantee has too many grants.
pub fn grant(view: &View, grant: &PolicyGrant) -> Result<Option<Write>> {
    let PolicyGrant { to, granted, reason, granted_by, ttl_ms, .. } = grant;
    check_grantee_name(to)?;
    check::check_length("reason", reason.len(), REASON_BYTES)?;
    check::check_length("granted", granted.to_string().len(), ROLE_BYTES)?;
    check::check_ttl(*ttl_ms)?;
    let mut references = Vec::new();
    if let Granted::Role(name) = granted {
        let found = role(view, name)?.ok_or_else(|| Error::NotFound { kind: kind::ROLE, name: name.clone() })?;
        let key = role_key(name);
        references.extend((!found.is_system).then_some(Reference { key, mode: ReferenceMode::Cascade }));
    }
    let stored = StoredGrant { reason: reason.clone(), granted_by: granted_by.clone(), ttl_ms: *ttl_ms };
    let key = grant_key(to, granted);
    let value = codec::encode(Kind::PolicyGrant, &stored);
    match view.record(&key)? {
        Some(record) if *ttl_ms == 0 && record.value == value => return Ok(None),
        Some(_) => {}
        None => check_grant_count(view, grant)?,
    }
    let put = Put { ttl_ms: (*ttl_ms > 0).then_some(*ttl_ms), references, ..Put::value(value) };
    Ok(Some(Write::always(vec![Operation::Put { key, put }])))
}

/// Checks that the grantee can receive another grant. The per-grantor limit keeps a principal with few permissions from
/// using up the grantee's whole allowance. Errors: `Refused`.
fn check_grant_count(view: &View, PolicyGrant { to, granted_by, .. }: &PolicyGrant) -> Result<()> {
    let existing = grants_to(view, to)?;
    let from_grantor = existing.iter().filter(|grant| grant.granted_by == *granted_by).count();
    if existing.len() < MAX_GRANTS && from_grantor < MAX_GRANTS_PER_GRANTOR {
        return Ok(());
    }
    let max = format!("at most {MAX_GRANTS} are allowed, and {MAX_GRANTS_PER_GRANTOR} from the same grantor");
    Err(Error::Refused(format!("{to} has too many grants: {max}; combine rules in a role")))
}

/// All grants to a grantee.
pub fn grants_to(view: &View, to: &str) -> Result<Vec<PolicyGrant>> {
    let start = grant_prefix(to);
    let records = view.records(SCOPE, &start, prefix_end(&start).as_deref(), MAX_GRANTS)?;
    records.iter().map(|(key, record)| decode_grant(view, key, record)).collect()
}

fn check_grantee_name(to: &str) -> Result<()> {
    check_grantee(to).map_err(|rule| Error::invalid("to", "", rule))
}

/// Revokes a rule or a role. Errors: `InvalidArgument`; `NotFound`.
pub fn revoke(to: &str, granted: &Granted) -> Result<Write> {
    check_grantee_name(to)?;
    let key = grant_key(to, granted);
    let missing = Error::NotFound { kind: kind::GRANT, name: format!("{granted} to {to}") };
    Ok(Write::if_exists(key.clone(), vec![Operation::Delete { key }], missing))
}

/// A request for a page of grants, in order of the grantees.
#[derive(Debug)]
pub struct Grants(Pager);

/// Requests a page of the grants to the grantee `to`, or of all grants if `to` is empty. Errors: `InvalidArgument`.
pub fn grants(to: &str, page: &PageRequest) -> Result<Grants> {
    let start = match to {
        "" => GRANT_PREFIX.to_vec(),
        to => {
            check_grantee_name(to)?;
            grant_prefix(to)
        }
    };
    let end = prefix_end(&start);
    Ok(Grants(Pager::open(keyspace::SECURITY, &to, Range { start, end }, page)?))
}

impl Grants {
    /// The revision at which the page must be read, if it continues a list; `None` for the first page.
    pub fn revision(&self) -> Option<u64> {
        self.0.revision()
    }

    /// Reads the page.
    pub fn read(&self, view: &View) -> Result<Page<PolicyGrant>> {
        self.0.read(view, records(view, SCOPE), |position, (key, record)| {
            let grant = decode_grant(view, &key, &record)?;
            let bytes = position.len() + grant.reason.len() + grant.granted_by.len();
            Ok((grant, bytes))
        })
    }
}

/// Whether a principal may do everything without any grant. This holds for nodes, for the first admin, and for
/// everybody on a node that runs without TLS, since such a node cannot identify its callers.
pub fn is_operator(principal: &Principal) -> bool {
    match principal {
        Principal::Anonymous | Principal::Node(_) => true,
        Principal::Person(name) => name == "admin",
        Principal::Service(_) => false,
    }
}

/// A guard that fails if any role, grant or quota has changed since the view.
pub fn unchanged(view: &View) -> Compare {
    Compare::unchanged_since(SCOPE, view.revision())
}

/// The rules that apply to a principal, and the role or grant from which each comes.
pub fn effective_rules(view: &View, principal: &Principal) -> Result<Vec<EffectiveRule>> {
    if is_operator(principal) {
        let rule = Rule { permission: Permission::Admin, resource: Resource::everything() };
        return Ok(vec![EffectiveRule { rule, through: "operator".into(), to: principal.to_string() }]);
    }
    let mut effective = Vec::new();
    for to in grantees(principal) {
        for grant in grants_to(view, &to)? {
            match grant.granted {
                Granted::Rule(rule) => effective.push(EffectiveRule { rule, through: "grant".into(), to: to.clone() }),
                Granted::Role(name) => effective.extend(rules_of_role(view, &name, &to)?),
            }
        }
    }
    Ok(held_by(principal, effective).collect())
}

fn held_by(principal: &Principal, rules: Vec<EffectiveRule>) -> impl Iterator<Item = EffectiveRule> {
    rules.into_iter().filter_map(|held| Some(EffectiveRule { rule: held.rule.held_by(principal)?, ..held }))
}

/// The [`effective_rules`] of a caller, plus the rules of the roles that it has through its groups.
pub fn rules_with_roles(view: &View, principal: &Principal, roles: &Roles) -> Result<Vec<EffectiveRule>> {
    let mut effective = effective_rules(view, principal)?;
    for name in roles {
        effective.extend(held_by(principal, rules_of_role(view, name, "its groups")?));
    }
    Ok(effective)
}

/// Whether a principal with these roles may do something. A write that relies on this needs the guard [`unchanged`].
pub(crate) fn allows(view: &View, principal: &Principal, roles: &Roles, needed: &Rule) -> Result<bool> {
    let name = [CACHE_PREFIX, &codec::encode_payload(&(principal.to_string(), roles))].concat();
    let held = view.derived(&SCOPE.key(&name), || {
        let rules: Vec<Rule> = rules_with_roles(view, principal, roles)?.into_iter().map(|held| held.rule).collect();
        let bytes = rules.len() * DECODED_RULE_BYTES;
        Ok((rules, bytes))
    })?;
    Ok(needed.is_covered_by(&held))
}

/// The rules of a role, as given to the grantee `to`; none if there is no such role.
pub fn rules_of_role(view: &View, name: &str, to: &str) -> Result<Vec<EffectiveRule>> {
    let rules = role(view, name)?.into_iter().flat_map(|role| role.rules);
    Ok(rules.map(|rule| EffectiveRule { rule, through: format!("role {name}"), to: to.into() }).collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::Pairs;

    fn billing() -> Principal {
        Principal::Service("billing".into())
    }

    fn to(to: &str, granted: &str) -> PolicyGrant {
        PolicyGrant {
            to: to.into(),
            granted: granted.parse().unwrap(),
            reason: "a test".into(),
            granted_by: "person/admin".into(),
            granted_at_ms: 0,
            ttl_ms: 0,
        }
    }

    fn rules(store: &Pairs, principal: &Principal) -> Vec<String> {
        effective_rules(&store.view(9), principal)
            .unwrap()
            .iter()
            .map(|effective| format!("{} by {}", effective.rule, effective.through))
            .collect()
    }

    #[test]
    fn a_principal_has_its_own_and_wildcard_grants() {
        let mut store = Pairs::default();
        assert_eq!(rules(&store, &billing()), Vec::<String>::new());
        assert_eq!(rules(&store, &Principal::Person("admin".into())), ["admin * by operator"]);
        let till = Role {
            name: "till".into(),
            rules: vec!["write collection:shop.*".parse().unwrap(), "read config".parse().unwrap()],
            ..Role::default()
        };
        store.put(put_role(&store.view(9), &till).unwrap());
        for grant in [
            to("service/billing", "role till"),
            to("service/billin", "write *"),
            to("service/billing", "write lock:a"),
            to("service/*", "role reader"),
            to("person/*", "role writer"),
            to("*", "read topology"),
        ] {
            store.put(super::grant(&store.view(9), &grant).unwrap().unwrap());
            assert_eq!(super::grant(&store.view(9), &grant), Ok(None), "he has it");
        }
        let all = [
            "write collection:shop.* by role till",
            "read config by role till",
            "write lock:a by grant",
            "read * by role reader",
            "read topology by grant",
        ];
        assert_eq!(rules(&store, &billing()), all);
        let page =
            |principal: &str| grants(principal, &PageRequest::default()).unwrap().read(&store.view(9)).unwrap().items;
        assert_eq!(page("service/billing").len(), 2);
        assert_eq!(page("").len(), 6);
        assert_eq!(page("service/billing")[0].granted_by, "person/admin");
        let names: Vec<String> = roles(&store.view(9)).unwrap().into_iter().map(|role| role.name).collect();
        assert_eq!(names, ["admin", "reader", "writer", "till"]);
        store.put(revoke("service/*", &Granted::Role("reader".into())).unwrap());
        assert_eq!(rules(&store, &billing()).len(), 4);
    }

    #[test]
    fn an_edit_is_refused_if_what_it_changes_is_not_as_expected() {
        let till = |description: &str, rules: &[&str]| {
            let rules = rules.iter().map(|rule| rule.parse().unwrap()).collect();
            Role { name: "till".into(), description: description.into(), rules, is_system: false }
        };
        let edit = |store: &Pairs, role: &Role, field: &str, expected: &Role| {
            edit_role(&store.view(9), role, &UpdateMask(vec![field.into()]), Some(expected))
        };
        let is_conflict = |result: Result<Write>| matches!(result, Err(Error::ConditionFailed(_)));
        let seen = till("", &["read config", "write lease"]);
        let edited = till("sells", &["read config", "write lease", "read topology"]);
        let mut store = Pairs::default();
        assert!(is_conflict(edit(&store, &edited, "rules", &seen)));
        store.put(edit(&store, &till("", &["read config"]), "rules", &Role::default()).unwrap());
        assert!(is_conflict(edit(&store, &edited, "rules", &seen)));
        assert!(is_conflict(edit(&store, &edited, "rules", &Role::default())));
        store.put(edit(&store, &edited, "description", &seen).unwrap());
        assert_eq!(role(&store.view(9), "till"), Ok(Some(till("sells", &["read config"]))));
    }

    #[test]
    fn invalid_roles_and_grants_are_refused() {
        let view = Pairs::default().view(9);
        let role = |name: &str, rules: &[&str]| {
            let rules = rules.iter().map(|rule| rule.parse().unwrap()).collect();
            put_role(&view, &Role { name: name.into(), rules, ..Role::default() }).map(drop)
        };
        let invalid = |field: &str, result: Result<()>| match result {
            Err(Error::InvalidArgument { field: named, .. }) => assert_eq!(named, field),
            other => panic!("{field}: {other:?}"),
        };
        invalid("name", role("", &["read *"]));
        invalid("name", role("a b", &["read *"]));
        invalid("rules", role("a", &[]));
        let long = format!("read state:{}", "x".repeat(1_000));
        invalid("role", role("a", &[long.as_str(); 9]));
        assert!(matches!(role("admin", &["read *"]), Err(Error::Refused(_))));
        assert!(matches!(delete_role("reader"), Err(Error::Refused(_))));
        invalid("to", grant(&view, &to("node/1", "read *")).map(drop));
        invalid("ttl_ms", grant(&view, &PolicyGrant { ttl_ms: 1, ..to("*", "read *") }).map(drop));
        assert!(matches!(grant(&view, &to("*", "role nobody")), Err(Error::NotFound { .. })));
    }
}
