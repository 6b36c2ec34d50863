//! Role-based access control (RBAC): rules, roles and grants, and the decision whether they permit a call.
//!
//! ```text
//! write namespace:billing*        change values of the namespaces whose names have this prefix
//! read config                     see all of the runtime configuration
//! write messages:{name}           use the mailbox that has the principal's own name
//! admin *                         everything, and allow it to others
//! ```
//!
//! The requirements of a call are rules, too, so a denial can name the rule that would have to be granted. Rules refer
//! to names and not to contents: otherwise the results of a list would depend on the caller, and no guard could express
//! what a write relied on. A rule has only a text form, which is used for storage, on the wire, for display and for
//! input.

use std::{fmt, str::FromStr};

pub use super::key_range::KeyRange;
use crate::model::{Principal, document::Permission, text::shortened};

/// The maximum length of a name in a rule, in bytes.
const NAME_BYTES: usize = 1_024;
/// Longer names are truncated to this many bytes in messages.
const MESSAGE_NAME_BYTES: usize = 128;
/// All authenticated callers; as a resource, everything.
const WILDCARD: &str = "*";
/// The prefix that distinguishes a role from a rule in the text of a grant.
const ROLE_PREFIX: &str = "role ";
/// In a rule, a subject is written as a mailbox name with this prefix.
const SUBJECT_PREFIX: &str = "subject/";
/// In the name of a resource, stands for the name of the principal that holds the rule.
const OWN_NAME: &str = "{name}";

/// The namespace that holds etcd's keys. In the text of a rule it precedes a range of them.
pub const ETCD_NAMESPACE: &str = "etcd";
/// The prefix of a range that may be written, but not read.
const ETCD_WRITE_ONLY: &str = "etcd-write-only";

/// A resource type: a part of the store for which there are separate rules.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Surface {
    /// Messages between mesh nodes and the settings of mailboxes, by the name of the sender or receiver.
    Messages,
    /// Shared state, by key.
    State,
    /// The runtime state of mesh nodes, by node id.
    NodeState,
    /// The routing table, by destination.
    Routes,
    /// Runtime configuration, by key.
    Config,
    /// The definition of meshes.
    Topology,
    /// Namespaces of the storage contract, by name.
    Namespaces,
    /// Collections of documents, by `service.collection`.
    Collections,
    /// The contract registry.
    Registry,
    /// Leases.
    Leases,
    /// Locks and elections, by name.
    Locks,
    /// Logs of consensus groups, by group.
    Logs,
    /// The audit trail.
    Audit,
    /// The nodes of the cluster, and backups.
    Cluster,
    /// Roles, grants and quotas.
    Policy,
}

/// The surfaces with their names, and whether rules can refer to single items by name.
const SURFACES: [(Surface, &str, bool); 15] = [
    (Surface::Messages, "messages", true),
    (Surface::State, "state", true),
    (Surface::NodeState, "node-state", true),
    (Surface::Routes, "route", true),
    (Surface::Config, "config", true),
    (Surface::Topology, "topology", false),
    (Surface::Namespaces, "namespace", true),
    (Surface::Collections, "collection", true),
    (Surface::Registry, "registry", false),
    (Surface::Leases, "lease", false),
    (Surface::Locks, "lock", true),
    (Surface::Logs, "log", true),
    (Surface::Audit, "audit", false),
    (Surface::Cluster, "cluster", false),
    (Surface::Policy, "policy", false),
];

impl Surface {
    /// The name in the text of a rule.
    pub fn name(self) -> &'static str {
        SURFACES.iter().find(|(surface, ..)| *surface == self).map_or("", |(_, name, _)| name)
    }
}

/// What a rule applies to: everything, a whole surface, an item by its name, or all items whose names have a prefix.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Resource {
    /// `None` for everything.
    surface: Option<Surface>,
    name: String,
    /// Whether `name` is a prefix.
    is_prefix: bool,
    /// If set, the resource is this key range in the namespace [`ETCD_NAMESPACE`].
    key_range: Option<KeyRange>,
    /// Whether these keys may only be written, not read.
    is_write_only: bool,
}

impl Resource {
    /// Everything.
    pub fn everything() -> Self {
        Self { surface: None, name: String::new(), is_prefix: true, key_range: None, is_write_only: false }
    }

    /// A whole surface.
    pub fn all(surface: Surface) -> Self {
        Self::beginning(surface, "")
    }

    /// The item with this name.
    pub fn one(surface: Surface, name: &str) -> Self {
        Self { surface: Some(surface), name: name.into(), is_prefix: false, ..Self::everything() }
    }

    /// All items whose names start with this prefix.
    pub fn beginning(surface: Surface, name: &str) -> Self {
        Self { surface: Some(surface), name: name.into(), ..Self::everything() }
    }

    /// All subjects that match a subject or a subject pattern.
    pub fn subjects(pattern: &str) -> Self {
        match pattern.split_once(['*', '>']) {
            Some((beginning, _)) => Self::beginning(Surface::Messages, &format!("{SUBJECT_PREFIX}{beginning}")),
            None => Self::one(Surface::Messages, &format!("{SUBJECT_PREFIX}{pattern}")),
        }
    }

    /// A range of etcd's keys.
    pub fn etcd_keys(range: KeyRange) -> Self {
        Self { key_range: Some(range), ..Self::one(Surface::Namespaces, ETCD_NAMESPACE) }
    }

    /// Restricts a range of etcd's keys to writes that read nothing. Has no effect on other resources.
    #[must_use]
    pub fn write_only(self) -> Self {
        Self { is_write_only: self.key_range.is_some(), ..self }
    }

    /// The key range, if the resource is a range of etcd's keys.
    pub fn key_range(&self) -> Option<&KeyRange> {
        self.key_range.as_ref()
    }

    /// Whether the resource is [write-only](Self::write_only).
    pub fn is_write_only(&self) -> bool {
        self.is_write_only
    }

    /// The key range, if it can count towards covering `other`: a write-only range covers only write-only resources.
    fn key_range_for(&self, other: &Self) -> Option<&KeyRange> {
        self.key_range().filter(|_| !self.is_write_only || other.is_write_only)
    }

    /// The name of the item, if the resource is a single item of this surface.
    pub fn named(&self, surface: Surface) -> Option<&str> {
        (self.surface == Some(surface) && !self.is_prefix).then_some(&self.name)
    }

    /// Whether the resource is a part of this surface, and not all of it.
    pub fn is_part_of(&self, surface: Surface) -> bool {
        self.surface == Some(surface) && !self.name.is_empty()
    }

    /// The prefix by which it names subjects or services, which a rule for other mailboxes does not cover.
    fn reserved_prefix(&self) -> Option<&'static str> {
        let prefix =
            [SUBJECT_PREFIX, crate::model::service::PREFIX].into_iter().find(|prefix| self.name.starts_with(prefix));
        prefix.filter(|_| self.surface == Some(Surface::Messages))
    }

    /// Whether `other` is part of this resource.
    fn covers(&self, other: &Self) -> bool {
        match self.surface {
            None => true,
            surface if surface != other.surface => false,
            _ if self.key_range.is_some() => other
                .key_range()
                .is_some_and(|keys| keys.is_covered_by(self.key_range_for(other).into_iter().collect())),
            _ if self.is_part_of(Surface::Messages) && self.reserved_prefix() != other.reserved_prefix() => false,
            // Whoever grants a rule with a placeholder must hold it for every name that may be filled in.
            _ if self.is_prefix => {
                other.name.split_once(OWN_NAME).map_or(&*other.name, |(fixed, _)| fixed).starts_with(&self.name)
            }
            _ => !other.is_prefix && other.name == self.name,
        }
    }
}

impl fmt::Display for Resource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Some(surface) = self.surface else { return f.write_str(WILDCARD) };
        if let Some(range) = &self.key_range {
            return write!(f, "{}:{range}", if self.is_write_only { ETCD_WRITE_ONLY } else { ETCD_NAMESPACE });
        }
        f.write_str(surface.name())?;
        match (self.name.as_str(), self.is_prefix) {
            ("", true) => Ok(()),
            (name, true) => write!(f, ":{name}*"),
            (name, false) => write!(f, ":{name}"),
        }
    }
}

impl FromStr for Resource {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        if text == WILDCARD {
            return Ok(Self::everything());
        }
        let (surface_name, name) =
            text.split_once(':').map_or((text, None), |(surface_name, name)| (surface_name, Some(name)));
        if [ETCD_NAMESPACE, ETCD_WRITE_ONLY].contains(&surface_name) {
            let keys = Self::etcd_keys(name.unwrap_or(WILDCARD).parse()?);
            return Ok(Self { is_write_only: surface_name == ETCD_WRITE_ONLY, ..keys });
        }
        let Some((surface, _, has_names)) = SURFACES.iter().find(|(_, known, _)| *known == surface_name) else {
            let known: Vec<&str> = SURFACES.iter().map(|(_, name, _)| *name).collect();
            return Err(format!("must be * or one of {}; where it has names, add :NAME or :PREFIX*", known.join(", ")));
        };
        match name {
            None => Ok(Self::all(*surface)),
            Some(_) if !has_names => {
                Err(format!("{surface_name} can only be permitted as a whole: leave out the name"))
            }
            Some(name) if name.is_empty() || name.len() > NAME_BYTES || name.chars().any(char::is_control) => {
                Err(format!("a name of 1 to {NAME_BYTES} bytes must follow {surface_name}:"))
            }
            Some(name) => Ok(match name.strip_suffix('*') {
                Some(name) => Self::beginning(*surface, name),
                None => Self::one(*surface, name),
            }),
        }
    }
}

/// A permission for a resource. Describes both what a principal may do, and what a call requires.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Rule {
    /// The permission. `Write` includes `Read`, and `Admin` includes both and the right to grant them.
    pub permission: Permission,
    /// The resource.
    pub resource: Resource,
}

impl Rule {
    /// Whether this rule permits everything that `needed` requires.
    pub fn covers(&self, needed: &Self) -> bool {
        self.permission >= needed.permission && self.resource.covers(&needed.resource)
    }

    /// This rule as it applies to a principal: with its name in place of `{name}`. `None` if the principal has no name, or if
    /// the name would turn a rule for mailboxes into one for subjects or services.
    pub fn held_by(mut self, principal: &Principal) -> Option<Self> {
        if !self.resource.name.contains(OWN_NAME) {
            return Some(self);
        }
        let (Principal::Service(name) | Principal::Person(name)) = principal else { return None };
        let prefix = self.resource.reserved_prefix();
        self.resource.name = self.resource.name.replace(OWN_NAME, name);
        (self.resource.reserved_prefix() == prefix).then_some(self)
    }

    /// Whether the rules in `held` permit everything that this rule requires. Several key ranges may cover it jointly.
    pub fn is_covered_by(&self, held: &[Self]) -> bool {
        let strong_enough = held.iter().filter(|rule| rule.permission >= self.permission);
        let ranges = strong_enough.filter_map(|rule| rule.resource.key_range_for(&self.resource));
        held.iter().any(|rule| rule.covers(self))
            || self.resource.key_range().is_some_and(|keys| keys.is_covered_by(ranges.collect()))
    }

    /// Whether a call that needs this rule can read or change etcd's keys, or the permissions on them.
    pub fn reaches_etcd_keys(&self) -> bool {
        let Resource { surface, name, is_prefix, .. } = &self.resource;
        match surface {
            None | Some(Surface::Policy | Surface::Audit | Surface::Cluster) => true,
            Some(Surface::Leases) => self.permission == Permission::Admin,
            // Reads of all namespaces show only their names, settings and sizes.
            Some(Surface::Namespaces) if *is_prefix => {
                self.permission > Permission::Read && ETCD_NAMESPACE.starts_with(name.as_str())
            }
            Some(Surface::Namespaces) => name == ETCD_NAMESPACE,
            Some(_) => false,
        }
    }
}

impl fmt::Display for Rule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.permission, self.resource)
    }
}

impl FromStr for Rule {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (permission, resource) =
            text.split_once(' ').ok_or("must be a permission and a resource, like \"write namespace:billing*\"")?;
        Ok(Self { permission: permission.parse()?, resource: resource.parse()? })
    }
}

/// What a grant gives: a rule, or all rules of a role.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Granted {
    /// A rule.
    Rule(Rule),
    /// A role, by its name.
    Role(String),
}

impl fmt::Display for Granted {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Rule(rule) => rule.fmt(f),
            Self::Role(name) => write!(f, "{ROLE_PREFIX}{name}"),
        }
    }
}

impl FromStr for Granted {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text.strip_prefix(ROLE_PREFIX) {
            Some(name) => Ok(Self::Role(name.into())),
            None => Ok(Self::Rule(text.parse()?)),
        }
    }
}

/// A named set of rules.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Role {
    /// The name.
    pub name: String,
    /// The purpose of the role.
    pub description: String,
    /// The rules.
    pub rules: Vec<Rule>,
    /// Whether this is a built-in role, which cannot be changed.
    pub is_system: bool,
}

/// The grant of a rule or a role.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PolicyGrant {
    /// The grantee: `service/billing`, `person/ada`, `service/*`, `person/*`, or `*` for all authenticated callers.
    pub to: String,
    /// What was granted.
    pub granted: Granted,
    /// The reason.
    pub reason: String,
    /// Who granted it.
    pub granted_by: String,
    /// When it was granted, in milliseconds since 1970.
    pub granted_at_ms: u64,
    /// How long the grant is valid, in milliseconds; 0 means that it never expires.
    pub ttl_ms: u64,
}

/// Limits for a principal. 0 means no limit.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Quota {
    /// The principal: `service/billing` or `person/ada`. `service/*`, `person/*` and `*` set the same limits for each of their
    /// members. The most specific quota applies.
    pub of: String,
    /// How many calls each node accepts per second.
    pub calls_per_second: u32,
    /// The maximum number of documents in all collections of a service.
    pub max_documents: u64,
    /// The maximum size of these documents in bytes, counted as id + document + 64 for each.
    pub max_bytes: u64,
}

/// A rule that applies to a principal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EffectiveRule {
    /// The rule.
    pub rule: Rule,
    /// The source of the rule: `role writer`, `grant` or `owner`.
    pub through: String,
    /// The grantee through which it applies, such as `service/*`.
    pub to: String,
}

/// Explains whether a principal may do something.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PolicyExplanation {
    /// Whether it is permitted.
    pub allowed: bool,
    /// All rules that apply to the principal.
    pub held: Vec<EffectiveRule>,
}

/// Checks the text of a grantee. Errors: what is wrong with it.
pub fn check_grantee(to: &str) -> Result<(), String> {
    let invalid = || {
        format!("{to:?} must be service/NAME, person/NAME, service/*, person/*, or * for every authenticated caller")
    };
    match to {
        WILDCARD | "service/*" | "person/*" => Ok(()),
        to => match to.parse() {
            Ok(Principal::Service(_) | Principal::Person(_)) => Ok(()),
            _ => Err(invalid()),
        },
    }
}

/// All grantees that include a principal: itself, its group, and everybody.
pub fn grantees(principal: &Principal) -> Vec<String> {
    let kind = match principal {
        Principal::Service(_) => "service/*",
        Principal::Person(_) => "person/*",
        Principal::Node(_) | Principal::Anonymous => return vec![],
    };
    vec![principal.to_string(), kind.into(), WILDCARD.into()]
}

/// The authorization check: each rule in `needed` must be covered by one that the principal holds. Errors: the first missing
/// rule, and how to grant it.
pub fn decide<'r>(
    principal: &Principal,
    held: &[Rule],
    needed: impl IntoIterator<Item = &'r Rule>,
) -> Result<(), String> {
    let missing = needed.into_iter().find(|needed| !needed.is_covered_by(held));
    missing.map_or(Ok(()), |missing| Err(denial_message(principal, missing)))
}

fn denial_message(principal: &Principal, missing: &Rule) -> String {
    let Rule { permission, resource } = missing;
    let verb = permission.verb();
    let text = resource.to_string();
    let subject = match text.as_str() {
        WILDCARD => "everything".to_owned(),
        text => shortened(text, MESSAGE_NAME_BYTES).escape_debug().to_string(),
    };
    // Suggests a command only if the name is safe to paste into a shell.
    let is_plain = |char: char| char.is_ascii_alphanumeric() || ":._-/@* ".contains(char);
    let command = match text.parse::<Resource>() {
        Ok(parsed) if parsed == *resource && text.chars().all(is_plain) => {
            format!("meshstore policy grant {principal} {permission} '{text}'")
        }
        _ => "meshstore policy grant --help".into(),
    };
    format!("{principal} may not {verb} {subject}; its administrator can allow it: {command}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rule_for_mailboxes_covers_no_subject() {
        let covers = |held: &str, pattern: &str| held.parse::<Resource>().unwrap().covers(&Resource::subjects(pattern));
        for held in ["messages:s*", "messages:subject*"] {
            assert!(!covers(held, "payroll.march") && !covers(held, ">"), "{held}");
        }
        for held in ["*", "messages", "messages:subject/*", "messages:subject/payroll.*"] {
            assert!(covers(held, "payroll.march") && covers(held, "payroll.>"), "{held}");
        }
    }

    #[test]
    fn a_rule_can_refer_to_the_name_of_its_holder() {
        let held = |rule: &str, principal: &str| {
            rule.parse::<Rule>().unwrap().held_by(&principal.parse().unwrap()).map(|rule| rule.to_string())
        };
        assert_eq!(held("write messages:lab/{name}", "service/de1.de").unwrap(), "write messages:lab/de1.de");
        assert_eq!(held("read messages:subject/{name}.*", "person/ada").unwrap(), "read messages:subject/ada.*");
        assert_eq!(held("write messages:{name}/*", "service/subject"), None);
        assert_eq!(held("write messages:{name}", "anonymous"), None);
        let may_grant = |held: &str| held.parse::<Resource>().unwrap().covers(&"state:a/{name}".parse().unwrap());
        assert!(may_grant("state:a/*") && !may_grant("state:a/{*"));
    }

    fn rule(text: &str) -> Rule {
        text.parse().unwrap()
    }

    #[test]
    fn a_rule_round_trips_through_text() {
        for text in [
            "admin *",
            "read config",
            "write state:jobs/*",
            "write state:jobs/a b",
            "read namespace:principal://ada",
            "admin collection:shop.*",
            "read node-state:n1",
            "write messages:n1",
        ] {
            assert_eq!(rule(text).to_string(), text);
        }
        assert_eq!(rule("read config:*").to_string(), "read config");
        for (invalid, expected) in [
            ("read", "a permission and a resource"),
            ("own config", "read, write or admin"),
            ("read configs", "one of messages, state"),
            ("read topology:m1", "as a whole"),
            ("read config:", "1 to 1024 bytes"),
            ("read config:a\nb", "1 to 1024 bytes"),
        ] {
            assert!(invalid.parse::<Rule>().unwrap_err().contains(expected), "{invalid}");
        }
    }

    #[test]
    fn a_rule_covers_equal_and_narrower_rules() {
        for (granted, covered, uncovered) in [
            ("admin *", "admin policy", None),
            ("write *", "write state:a", Some("admin cluster")),
            ("write state", "read state:a*", Some("write config")),
            ("write state:jobs/*", "write state:jobs/a", Some("write state:job")),
            ("read state:jobs/*", "read state:jobs/a*", Some("read state:jo*")),
            ("read state:a", "read state:a", Some("read state:ab")),
            ("read state:a", "read state:a", Some("read state:a*")),
            ("read lock:a*", "read lock:a", Some("read *")),
        ] {
            assert!(rule(granted).covers(&rule(covered)), "{granted}: {covered}");
            assert!(
                uncovered.is_none_or(|uncovered| !rule(granted).covers(&rule(uncovered))),
                "{granted}: {uncovered:?}"
            );
        }
    }

    #[test]
    fn a_denial_names_the_required_grant() {
        let billing = Principal::Service("billing".into());
        let held = [rule("read *"), rule("write namespace:billing*")];
        let check = |needed: &[Rule]| decide(&billing, &held, needed);
        assert_eq!(check(&[rule("read config"), rule("write namespace:billing-1")]), Ok(()));
        assert_eq!(check(&[]), Ok(()));
        let denial = check(&[rule("read config"), rule("write namespace:orders")]).unwrap_err();
        assert_eq!(
            denial,
            "service/billing may not change namespace:orders; its administrator can allow it: meshstore policy grant \
             service/billing write 'namespace:orders'"
        );
        for name in ["*", "a'; reboot '", "a\nb"] {
            let missing = Rule { permission: Permission::Write, resource: Resource::one(Surface::State, name) };
            assert!(check(&[missing]).unwrap_err().ends_with("meshstore policy grant --help"), "{name}");
        }
    }

    #[test]
    fn grantees_are_services_persons_or_wildcards() {
        for to in ["*", "service/*", "person/*", "service/billing", "person/ada@example.org"] {
            assert_eq!(check_grantee(to), Ok(()));
        }
        for invalid in ["", "billing", "node/1", "node/*", "anonymous", "service/a*"] {
            assert!(check_grantee(invalid).is_err(), "{invalid}");
        }
        assert_eq!(grantees(&Principal::Service("a".into())), ["service/a", "service/*", "*"]);
        assert_eq!("role writer".parse(), Ok(Granted::Role("writer".into())));
        assert_eq!(Granted::Rule(rule("read *")).to_string(), "read *");
    }
}
