//! Conversions of roles, grants and quotas. Rules are sent as text.

use std::str::FromStr;

use super::{ReadResponse, list, v1};
use crate::{
    Error, Result,
    model::{
        identity::{Identity, Method, WhoAmI},
        mesh::PageRequest,
        policy::{EffectiveRule, Granted, PolicyExplanation, PolicyGrant, Quota, Role, Rule},
    },
};

/// Parses a rule or grant in a request. Errors: `InvalidArgument`, which names `field`.
pub fn parsed<T: FromStr<Err = String>>(field: &str, text: &str) -> Result<T> {
    text.parse().map_err(|rule: String| Error::invalid(field, text, rule))
}

/// Parses a rule or grant in a response.
fn parse_in_response<T: FromStr<Err = String>>(text: &str) -> Result<T> {
    text.parse().map_err(|rule: String| Error::Unexpected(format!("the node returned {text:?}, which {rule}")))
}

impl From<Role> for v1::Role {
    fn from(Role { name, description, rules, is_system }: Role) -> Self {
        Self { name, description, rules: rules.iter().map(Rule::to_string).collect(), is_system }
    }
}

impl v1::Role {
    /// The role in a request. Errors: `InvalidArgument`.
    pub fn requested(self) -> Result<Role> {
        let Self { name, description, rules, .. } = self;
        let rules = rules.iter().enumerate().map(|(at, rule)| parsed(&format!("rules[{at}]"), rule));
        Ok(Role { name, description, rules: rules.collect::<Result<_>>()?, is_system: false })
    }
}

read_response!(ListRolesResponse, Vec<Role>, |roles| Self { roles: list::convert(roles) });

impl TryFrom<v1::ListRolesResponse> for Vec<Role> {
    type Error = Error;

    fn try_from(response: v1::ListRolesResponse) -> Result<Self> {
        let role = |v1::Role { name, description, rules, is_system }| {
            let rules = rules.iter().map(|rule| parse_in_response(rule)).collect::<Result<_>>()?;
            Ok(Role { name, description, rules, is_system })
        };
        response.roles.into_iter().map(role).collect()
    }
}

impl From<PolicyGrant> for v1::PolicyGrant {
    fn from(grant: PolicyGrant) -> Self {
        let PolicyGrant { to, granted, reason, granted_by, granted_at_ms, ttl_ms } = grant;
        Self { to, granted: granted.to_string(), reason, granted_by, granted_at_ms, ttl_ms }
    }
}

impl TryFrom<v1::PolicyGrant> for PolicyGrant {
    type Error = Error;

    fn try_from(wire: v1::PolicyGrant) -> Result<Self> {
        let v1::PolicyGrant { to, granted, reason, granted_by, granted_at_ms, ttl_ms } = wire;
        let granted: Granted = parse_in_response(&granted)?;
        Ok(Self { to, granted, reason, granted_by, granted_at_ms, ttl_ms })
    }
}

impl v1::ListPolicyGrantsRequest {
    /// Requests the grants to the grantee `to`, or all grants if `to` is empty.
    pub fn of(to: &str, page: PageRequest) -> Self {
        Self { read: None, to: to.into(), page: Some(page.into()) }
    }
}

convert_page!(ListPolicyGrantsResponse, grants, PolicyGrant, decode_page_items_first);
convert_struct!(Quota <=> Quota { of, calls_per_second, max_documents, max_bytes });
read_response!(ListQuotasResponse, Vec<Quota>, |quotas| Self { quotas: list::convert(quotas) });

impl ReadResponse for v1::ExplainPolicyResponse {
    type Body = PolicyExplanation;

    fn with_header(header: v1::ReadHeader, PolicyExplanation { allowed, held }: PolicyExplanation) -> Self {
        Self { header: Some(header), allowed, held: list::convert(held), by_groups: Vec::new() }
    }
}

impl TryFrom<v1::ExplainPolicyResponse> for PolicyExplanation {
    type Error = Error;

    fn try_from(response: v1::ExplainPolicyResponse) -> Result<Self> {
        Ok(Self { allowed: response.allowed, held: effective_rules(response.held)? })
    }
}

impl From<EffectiveRule> for v1::HeldRule {
    fn from(EffectiveRule { rule, through, to }: EffectiveRule) -> Self {
        Self { rule: rule.to_string(), through, to }
    }
}

fn effective_rules(held: Vec<v1::HeldRule>) -> Result<Vec<EffectiveRule>> {
    let parse = |v1::HeldRule { rule, through, to }| Ok(EffectiveRule { rule: parse_in_response(&rule)?, through, to });
    held.into_iter().map(parse).collect()
}

impl ReadResponse for v1::WhoAmIResponse {
    type Body = WhoAmI;

    fn with_header(header: v1::ReadHeader, WhoAmI { identity, held }: WhoAmI) -> Self {
        Self {
            header: Some(header),
            principal: identity.principal.to_string(),
            method: identity.method.name().into(),
            issuer: identity.issuer,
            subject: identity.subject,
            rule: identity.rule,
            expires_at_ms: identity.expires_at_ms,
            groups: identity.groups,
            groups_omitted: identity.groups_omitted,
            roles: identity.roles.into_iter().collect(),
            held: list::convert(held),
        }
    }
}

impl TryFrom<v1::WhoAmIResponse> for WhoAmI {
    type Error = Error;

    fn try_from(response: v1::WhoAmIResponse) -> Result<Self> {
        let identity = Identity {
            principal: parse_in_response(&response.principal)?,
            method: Method::named(&response.method),
            issuer: response.issuer,
            subject: response.subject,
            rule: response.rule,
            expires_at_ms: response.expires_at_ms,
            groups: response.groups,
            groups_omitted: response.groups_omitted,
            roles: response.roles.into_iter().collect(),
        };
        Ok(Self { identity, held: effective_rules(response.held)? })
    }
}
