//! How a caller was authenticated, and what it may do: the output of `meshstore whoami`.

use std::collections::BTreeSet;

use super::{policy::EffectiveRule, principal::Principal};

/// The names of the roles that a caller has through the groups in its token, without a grant.
pub type Roles = BTreeSet<String>;

/// An authenticated caller.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Identity {
    /// The caller's principal.
    pub principal: Principal,
    /// The kind of credential that it presented.
    pub method: Method,
    /// The issuer of its JWT, or its trust domain; otherwise empty.
    pub issuer: String,
    /// Its SPIFFE ID, the claim that the rule has matched, or the id of its token; otherwise empty.
    pub subject: String,
    /// The rule of the configuration that yields the principal; empty if none is needed.
    pub rule: String,
    /// When its certificate or token expires, in milliseconds since 1970.
    pub expires_at_ms: Option<u64>,
    /// The groups in its JWT.
    pub groups: Vec<String>,
    /// Whether its JWT has a reference in place of its groups, as issuers send if there are too many.
    pub groups_omitted: bool,
    /// The roles that these groups map to.
    pub roles: Roles,
}

impl Identity {
    /// Creates an identity without issuer, subject, groups or roles.
    pub fn new(principal: Principal, method: Method, expires_at_ms: Option<u64>) -> Self {
        Self {
            principal,
            method,
            issuer: String::new(),
            subject: String::new(),
            rule: String::new(),
            expires_at_ms,
            groups: Vec::new(),
            groups_omitted: false,
            roles: Roles::new(),
        }
    }

    /// The caller of a node without TLS.
    pub fn anonymous() -> Self {
        Self::new(Principal::Anonymous, Method::None, None)
    }
}

/// A way to authenticate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Method {
    /// The caller is anonymous.
    None,
    /// A certificate of the cluster's CA.
    Certificate,
    /// An X.509-SVID.
    Spiffe,
    /// A token of `tokens.toml`.
    Token,
    /// A token of another issuer.
    Jwt,
    /// The password of a user of etcd's API.
    Password,
    /// A method that was added in a later release.
    Unknown,
}

impl Method {
    /// Its name in the API.
    pub fn name(self) -> &'static str {
        match self {
            Self::None => "none",
            Self::Certificate => "certificate",
            Self::Spiffe => "spiffe",
            Self::Token => "token",
            Self::Jwt => "jwt",
            Self::Password => "password",
            Self::Unknown => "unknown",
        }
    }

    pub(crate) fn named(name: &str) -> Self {
        let known = [Self::None, Self::Certificate, Self::Spiffe, Self::Token, Self::Jwt, Self::Password];
        known.into_iter().find(|method| method.name() == name).unwrap_or(Self::Unknown)
    }
}

/// A caller, as a node sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WhoAmI {
    /// Its principal, and how it was authenticated.
    pub identity: Identity,
    /// All rules that apply to it.
    pub held: Vec<EffectiveRule>,
}
