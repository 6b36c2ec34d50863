//! Role-based access control (RBAC): roles, grants and quotas.

use std::time::Duration;

use meshstore_api::{
    Result,
    model::{
        Principal,
        identity::WhoAmI,
        millis,
        policy::{Granted, PolicyExplanation, PolicyGrant, Quota, Role, Rule},
        update_mask::{Maskable, QuotaChange, RoleChange},
    },
    proto::v1,
};

use crate::{Client, Page, PageRequest, Written, pages};

/// Roles, grants and quotas; see [`Client::policy`]. They are enforced only if the nodes authenticate their callers. A call is
/// refused unless a rule allows it.
///
/// ```no_run
/// use meshstore::client::{Client, Granted};
///
/// # async fn example(client: Client) -> Result<(), Box<dyn std::error::Error>> {
/// let orders: Granted = "write namespace:orders*".parse()?;
/// client.policy().add_grant("service/billing", orders, "books the orders", None).await?;
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug)]
pub struct Policy(Client);

impl Policy {
    pub(crate) fn new(client: Client) -> Self {
        Self(client)
    }

    /// Grants a rule or a role to a principal (`service/billing`, `person/ada`) or a group of them (`service/*`, `person/*`,
    /// `*`), with a reason, and optionally for a limited time.
    ///
    /// Errors: `InvalidArgument`; `NotFound` if the role does not exist; `PermissionDenied` if the caller may not administer
    /// the rule's resource.
    pub async fn add_grant(&self, to: &str, granted: Granted, reason: &str, ttl: Option<Duration>) -> Result<Written> {
        let ttl_ms = ttl.map_or(0, millis);
        let to = to.into();
        let granted = granted.to_string();
        let reason = reason.into();
        self.0.write(v1::GrantPolicyRequest { attempt: None, to, granted, reason, ttl_ms }).await
    }

    /// Revokes a grant. Watches and transactions that depend on it end.
    ///
    /// Errors: as for [`add_grant`](Self::add_grant); `NotFound` if there is no such grant.
    pub async fn revoke(&self, to: &str, granted: Granted) -> Result<Written> {
        let to = to.into();
        let granted = granted.to_string();
        self.0.write(v1::RevokePolicyRequest { attempt: None, to, granted }).await
    }

    /// A page of grants, ordered by grantee. If `to` is not empty, only the grants to that principal or group.
    ///
    /// Errors: `InvalidArgument`; `PermissionDenied`; `ViewTooOld` if the revision of an earlier page can no longer be read.
    pub async fn grants(&self, to: &str, page: PageRequest) -> Result<Page<PolicyGrant>> {
        self.0.read(v1::ListPolicyGrantsRequest::of(to, page)).await?.try_into()
    }

    /// All grants, at one revision.
    ///
    /// Errors: as for [`grants`](Self::grants).
    pub async fn all_grants(&self, to: &str) -> Result<Vec<PolicyGrant>> {
        pages::all(|page| self.grants(to, page)).await
    }

    /// Creates or changes a role. A whole [`Role`] replaces it.
    ///
    /// Errors: `InvalidArgument`; `Refused` for a built-in role; `PermissionDenied`.
    pub async fn put_role(&self, change: impl Into<RoleChange>) -> Result<Written> {
        let (role, mask) = Role::with_mask(change.into())?;
        self.0
            .write(v1::PutRoleRequest { attempt: None, role: Some(role.into()), update_mask: mask.0, expected: None })
            .await
    }

    /// Deletes a role and all grants of it.
    ///
    /// Errors: `NotFound`; `Refused` for a built-in role; `PermissionDenied`.
    pub async fn delete_role(&self, name: &str) -> Result<Written> {
        self.0.write(v1::DeleteRoleRequest { attempt: None, name: name.into() }).await
    }

    /// All roles.
    ///
    /// Errors: `PermissionDenied`.
    pub async fn roles(&self) -> Result<Vec<Role>> {
        self.0.read(v1::ListRolesRequest { read: None }).await?.try_into()
    }

    /// Creates or changes the quota of a principal: how many requests it may make, and how much it may store. A whole
    /// [`Quota`] replaces it.
    ///
    /// Errors: `InvalidArgument`; `PermissionDenied`.
    pub async fn put_quota(&self, change: impl Into<QuotaChange>) -> Result<Written> {
        let (quota, mask) = Quota::with_mask(change.into())?;
        self.0
            .write(v1::PutQuotaRequest {
                attempt: None,
                quota: Some(quota.into()),
                update_mask: mask.0,
                expected: None,
            })
            .await
    }

    /// Deletes the quota of a principal.
    ///
    /// Errors: `NotFound` if it has none; `PermissionDenied`.
    pub async fn delete_quota(&self, principal: &str) -> Result<Written> {
        self.0.write(v1::DeleteQuotaRequest { attempt: None, of: principal.into() }).await
    }

    /// All quotas.
    ///
    /// Errors: `PermissionDenied`.
    pub async fn quotas(&self) -> Result<Vec<Quota>> {
        let response = self.0.read(v1::ListQuotasRequest { read: None }).await?;
        Ok(response.quotas.into_iter().map(Into::into).collect())
    }

    /// Explains whether a principal may do something, and lists its rules.
    ///
    /// Errors: `PermissionDenied`.
    pub async fn explain(&self, principal: &Principal, needed: &Rule) -> Result<PolicyExplanation> {
        let principal = principal.to_string();
        let needed = needed.to_string();
        let response = self.0.read(v1::ExplainPolicyRequest { read: None, principal, needed }).await?;
        response.try_into()
    }

    /// This client's principal, how it was authenticated, and its rules. It needs no permission.
    pub async fn who_am_i(&self) -> Result<WhoAmI> {
        self.0.read(v1::WhoAmIRequest { read: None }).await?.try_into()
    }
}
