//! Conversions of roles, grants and quotas. Rules are sent as text.

use std::str::FromStr;

use super::{expected, query::fields, v1};
use crate::{
    Error, Result,
    model::{
        mesh::{Page, PageRequest},
        policy::{Explained, Granted, Held, PolicyGrant, Quota, Role, Rule},
    },
};

/// Parses a rule or grant in a request. Errors: `InvalidArgument`, which names `field`.
pub fn parsed<T: FromStr<Err = String>>(field: &str, text: &str) -> Result<T> {
    text.parse().map_err(|rule: String| Error::invalid(field, text, rule))
}

/// Parses a rule or grant in an answer.
fn told<T: FromStr<Err = String>>(text: &str) -> Result<T> {
    text.parse().map_err(|rule: String| Error::Unexpected(format!("the node answered {text:?}, which {rule}")))
}

impl From<Role> for v1::Role {
    fn from(Role { name, description, rules, is_system }: Role) -> Self {
        Self { name, description, rules: rules.iter().map(Rule::to_string).collect(), is_system }
    }
}

impl v1::PutRoleRequest {
    /// The role in the request. Errors: `InvalidArgument`.
    pub fn role(&self) -> Result<Role> {
        let v1::Role { name, description, rules, .. } = self.role.clone().unwrap_or_default();
        let rules = rules.iter().enumerate().map(|(at, rule)| parsed(&format!("rules[{at}]"), rule));
        Ok(Role { name, description, rules: rules.collect::<Result<_>>()?, is_system: false })
    }
}

impl From<(v1::ReadHeader, Vec<Role>)> for v1::ListRolesResponse {
    fn from((header, roles): (v1::ReadHeader, Vec<Role>)) -> Self {
        Self { header: Some(header), roles: fields(roles) }
    }
}

impl TryFrom<v1::ListRolesResponse> for Vec<Role> {
    type Error = Error;

    fn try_from(answer: v1::ListRolesResponse) -> Result<Self> {
        let role = |v1::Role { name, description, rules, is_system }| {
            let rules = rules.iter().map(|rule| told(rule)).collect::<Result<_>>()?;
            Ok(Role { name, description, rules, is_system })
        };
        answer.roles.into_iter().map(role).collect()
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

    fn try_from(sent: v1::PolicyGrant) -> Result<Self> {
        let v1::PolicyGrant { to, granted, reason, granted_by, granted_at_ms, ttl_ms } = sent;
        let granted: Granted = told(&granted)?;
        Ok(Self { to, granted, reason, granted_by, granted_at_ms, ttl_ms })
    }
}

impl v1::ListPolicyGrantsRequest {
    /// Requests the grants to `to`; if it is empty, to everybody.
    pub fn of(to: &str, page: PageRequest) -> Self {
        Self { read: None, to: to.into(), page: Some(page.into()) }
    }
}

impl From<(v1::ReadHeader, Page<PolicyGrant>)> for v1::ListPolicyGrantsResponse {
    fn from((header, page): (v1::ReadHeader, Page<PolicyGrant>)) -> Self {
        let Page { items, next_cursor, .. } = page;
        Self { header: Some(header), grants: fields(items), next_cursor }
    }
}

impl TryFrom<v1::ListPolicyGrantsResponse> for Page<PolicyGrant> {
    type Error = Error;

    fn try_from(answer: v1::ListPolicyGrantsResponse) -> Result<Self> {
        let v1::ListPolicyGrantsResponse { header, grants, next_cursor } = answer;
        let items = grants.into_iter().map(TryInto::try_into).collect::<Result<_>>()?;
        Ok(Self { items, next_cursor, revision: expected("header", header)?.revision })
    }
}

impl From<Quota> for v1::Quota {
    fn from(Quota { of, calls_per_second, max_documents, max_bytes }: Quota) -> Self {
        Self { of, calls_per_second, max_documents, max_bytes }
    }
}

impl From<v1::Quota> for Quota {
    fn from(v1::Quota { of, calls_per_second, max_documents, max_bytes }: v1::Quota) -> Self {
        Self { of, calls_per_second, max_documents, max_bytes }
    }
}

impl From<(v1::ReadHeader, Vec<Quota>)> for v1::ListQuotasResponse {
    fn from((header, quotas): (v1::ReadHeader, Vec<Quota>)) -> Self {
        Self { header: Some(header), quotas: fields(quotas) }
    }
}

impl From<(v1::ReadHeader, Explained)> for v1::ExplainPolicyResponse {
    fn from((header, Explained { allowed, held }): (v1::ReadHeader, Explained)) -> Self {
        let held =
            held.into_iter().map(|Held { rule, through, to }| v1::HeldRule { rule: rule.to_string(), through, to });
        Self { header: Some(header), allowed, held: held.collect() }
    }
}

impl TryFrom<v1::ExplainPolicyResponse> for Explained {
    type Error = Error;

    fn try_from(answer: v1::ExplainPolicyResponse) -> Result<Self> {
        let held = |v1::HeldRule { rule, through, to }| Ok(Held { rule: told(&rule)?, through, to });
        Ok(Self { allowed: answer.allowed, held: answer.held.into_iter().map(held).collect::<Result<_>>()? })
    }
}
