//! The `Policy` service: roles and grants (RBAC), and quotas.

use std::sync::Arc;

use meshstore_api::{
    Result, limits,
    model::{
        Principal,
        document::Permission,
        identity::{Identity, WhoAmI},
        mesh::PageRequest,
        policy::{EffectiveRule, PolicyGrant, Quota, Resource, Rule, Surface},
        update_mask::UpdateMask,
    },
    proto::{
        ReadResponse as _,
        convert::{list, read_header},
        policy::parsed,
        v1,
    },
};
use meshstore_core::View;
use meshstore_domain::policy::{self, quota};
use meshstore_node::Node;
use meshstore_platform::security::jwt::GroupRole;
use serde_json::json;
use tonic::Response;

use super::handlers::{self, RpcResult};
use crate::{
    execution::{
        self, Caller, Decision, DependsOn,
        permissions::{Permit, explain},
    },
    middleware::{
        audit::{Audited, Subject, Summary, audited},
        call::{Call, write_response},
        request::Request,
    },
};

/// The `Policy` service.
pub(super) struct Policy {
    node: Arc<Node>,
}

/// The write that a change needs, if any.
type DecisionResult = Result<Option<meshstore_domain::Write>>;

impl Policy {
    pub(super) fn new(node: Arc<Node>) -> Self {
        Self { node }
    }

    /// The rules that would cover `needed` if the principal's token had a certain group.
    fn rules_by_groups(&self, view: &View, principal: &Principal, needed: &Rule) -> Result<Vec<EffectiveRule>> {
        let Some(security) = self.node.security() else { return Ok(Vec::new()) };
        let mut rules = Vec::new();
        for GroupRole { issuer, group, role } in security.group_roles(principal) {
            let role_rules = policy::rules_of_role(view, role, &format!("group {group} of {issuer}"))?;
            rules.extend(role_rules.into_iter().filter(|held| held.rule.covers(needed)));
        }
        Ok(rules)
    }

    /// Decides and makes a change, after checking that all nodes support policies. A node that does not would allow
    /// every call.
    async fn change(
        &self,
        mut caller: Caller,
        decide: impl Fn(&View) -> DecisionResult,
    ) -> RpcResult<v1::WriteResponse> {
        // If logins are required, an anonymous caller may not change any grant.
        if let Some(anonymous) = caller.permit.take_if(|permit| !permit.is_known()) {
            let rule = Rule { permission: Permission::Admin, resource: Resource::all(Surface::Policy) };
            caller.permit = Some(anonymous.and(rule, caller.deadline).await?);
        }
        let permit = caller.permit.clone().filter(Permit::is_known);
        let deadline = caller.deadline;
        let _turn = match &permit {
            Some(permit) => Some(permit.turn(deadline).await?),
            None => None,
        };
        let decide = |view: &View| Ok(Decision { write: decide(view)?, found: () });
        Ok(write_response(
            &self.node,
            execution::change(self.node.as_ref(), caller, DependsOn::View, decide).await?.revision,
        ))
    }
}

/// The audit subject of a change.
fn subject(fields: &serde_json::Value) -> Subject {
    Subject::new("", "", &fields.to_string())
}

/// Like [`subject`], but also records the update mask if only some of the values were applied.
fn masked_subject(mut fields: serde_json::Value, update_mask: &[String]) -> Subject {
    if let Some(members) = fields.as_object_mut().filter(|_| !update_mask.is_empty()) {
        members.insert("update_mask".into(), json!(update_mask));
    }
    subject(&fields)
}

audited! {
    handlers::Policy, for Policy;
    changes {
        put_role(PutRoleRequest) -> WriteResponse: "put-role", |request| {
            let role = request.role.clone().unwrap_or_default();
            masked_subject(json!({ "role": role.name, "rules": role.rules }), &request.update_mask)
        };
        delete_role(DeleteRoleRequest) -> WriteResponse: "delete-role", |request| subject(&json!({ "role": request.name }));
        grant(GrantPolicyRequest) -> WriteResponse: "grant-rule", |request| {
            subject(&json!({ "to": request.to, "granted": request.granted, "ttl_ms": request.ttl_ms }))
        };
        revoke(RevokePolicyRequest) -> WriteResponse:
            "revoke-rule", |request| subject(&json!({ "to": request.to, "granted": request.granted }));
        put_quota(PutQuotaRequest) -> WriteResponse: "put-quota", |request| {
            let quota = request.quota.clone().unwrap_or_default();
            let sent = json!({ "of": quota.of, "calls": quota.calls_per_second, "documents": quota.max_documents, "bytes": quota.max_bytes });
            masked_subject(sent, &request.update_mask)
        };
        delete_quota(DeleteQuotaRequest) -> WriteResponse: "delete-quota", |request| subject(&json!({ "of": request.of }));
    }
    reads {}
    others {
        list_roles(ListRolesRequest) -> ListRolesResponse;
        list_policy_grants(ListPolicyGrantsRequest) -> ListPolicyGrantsResponse;
        list_quotas(ListQuotasRequest) -> ListQuotasResponse;
        explain(ExplainPolicyRequest) -> ExplainPolicyResponse;
        who_am_i(WhoAmIRequest) -> WhoAmIResponse;
    }
}

impl handlers::Policy for Policy {
    async fn put_role(self: Arc<Self>, request: Request<v1::PutRoleRequest>) -> RpcResult<v1::WriteResponse> {
        let (call, v1::PutRoleRequest { attempt, role, update_mask, expected }) = Call::open(request).await?;
        let mask = UpdateMask(update_mask);
        let role = role.unwrap_or_default().requested()?;
        let expected = expected.map(v1::Role::requested).transpose()?;
        let edit = |view: &View| policy::edit_role(view, &role, &mask, expected.as_ref()).map(Some);
        self.change(call.caller(attempt)?, edit).await
    }

    async fn delete_role(self: Arc<Self>, request: Request<v1::DeleteRoleRequest>) -> RpcResult<v1::WriteResponse> {
        let (call, v1::DeleteRoleRequest { attempt, name }) = Call::open(request).await?;
        self.change(call.caller(attempt)?, |_| policy::delete_role(&name).map(Some)).await
    }

    async fn list_roles(self: Arc<Self>, request: Request<v1::ListRolesRequest>) -> RpcResult<v1::ListRolesResponse> {
        let (call, v1::ListRolesRequest { read }) = Call::open(request).await?;
        call.read(&self.node, read, None, policy::roles).await
    }

    async fn grant(self: Arc<Self>, request: Request<v1::GrantPolicyRequest>) -> RpcResult<v1::WriteResponse> {
        let (call, v1::GrantPolicyRequest { attempt, to, granted, reason, ttl_ms }) = Call::open(request).await?;
        let granted = parsed("granted", &granted)?;
        let granted_by = call.principal.clone();
        let grant = PolicyGrant { to, granted, reason, granted_by, granted_at_ms: 0, ttl_ms };
        self.change(call.caller(attempt)?, |view| policy::grant(view, &grant)).await
    }

    async fn revoke(self: Arc<Self>, request: Request<v1::RevokePolicyRequest>) -> RpcResult<v1::WriteResponse> {
        let (call, v1::RevokePolicyRequest { attempt, to, granted }) = Call::open(request).await?;
        let granted = parsed("granted", &granted)?;
        self.change(call.caller(attempt)?, |_| policy::revoke(&to, &granted).map(Some)).await
    }

    async fn list_policy_grants(
        self: Arc<Self>,
        request: Request<v1::ListPolicyGrantsRequest>,
    ) -> RpcResult<v1::ListPolicyGrantsResponse> {
        let (call, v1::ListPolicyGrantsRequest { read, to, page }) = Call::open(request).await?;
        let page = PageRequest::from(page);
        let list = policy::grants(&to, &page)?;
        call.list(&self.node, read, list.revision(), page.limit, |view| list.read(view)).await
    }

    async fn put_quota(self: Arc<Self>, request: Request<v1::PutQuotaRequest>) -> RpcResult<v1::WriteResponse> {
        let (call, v1::PutQuotaRequest { attempt, quota: sent, update_mask, expected }) = Call::open(request).await?;
        let mask = UpdateMask(update_mask);
        let sent = sent.unwrap_or_default().into();
        let expected = expected.map(Quota::from);
        self.change(call.caller(attempt)?, |view| quota::edit(view, &sent, &mask, expected.as_ref()).map(Some)).await
    }

    async fn delete_quota(self: Arc<Self>, request: Request<v1::DeleteQuotaRequest>) -> RpcResult<v1::WriteResponse> {
        let (call, v1::DeleteQuotaRequest { attempt, of }) = Call::open(request).await?;
        self.change(call.caller(attempt)?, |_| quota::delete(&of).map(Some)).await
    }

    async fn list_quotas(
        self: Arc<Self>,
        request: Request<v1::ListQuotasRequest>,
    ) -> RpcResult<v1::ListQuotasResponse> {
        let (call, v1::ListQuotasRequest { read }) = Call::open(request).await?;
        call.read(&self.node, read, None, quota::all).await
    }

    async fn explain(
        self: Arc<Self>,
        request: Request<v1::ExplainPolicyRequest>,
    ) -> RpcResult<v1::ExplainPolicyResponse> {
        let caller = request.head.origin.grantee();
        let (call, v1::ExplainPolicyRequest { read, principal, needed }) = Call::open(request).await?;
        let principal: Principal = parsed("principal", &principal)?;
        let needed = parsed("needed", &needed)?;
        // Only the caller's own groups are known: they are in its token, and stored nowhere.
        let grantee = if caller.principal == principal { caller } else { principal.into() };
        let target = call.enter(self.node.as_ref()).await?;
        let (view, stamp) = call.view(&target, read, None).await?;
        call.reserve_response(limits::ANSWER_BYTES).await?;
        let explanation = explain(&view, &grantee, &needed)?;
        let response = v1::ExplainPolicyResponse::with_header(read_header(stamp, self.node.id()), explanation);
        let by_groups = list::convert(self.rules_by_groups(&view, &grantee.principal, &needed)?);
        Ok(Response::new(v1::ExplainPolicyResponse { by_groups, ..response }))
    }

    async fn who_am_i(self: Arc<Self>, request: Request<v1::WhoAmIRequest>) -> RpcResult<v1::WhoAmIResponse> {
        let identity = request.head.origin.identity.clone().map_or_else(Identity::anonymous, Arc::unwrap_or_clone);
        let (call, v1::WhoAmIRequest { read }) = Call::open(request).await?;
        let describe = |view: &View| {
            let held = policy::rules_with_roles(view, &identity.principal, &identity.roles)?;
            Ok(WhoAmI { identity, held })
        };
        call.read(&self.node, read, None, describe).await
    }
}
