//! etcd's service `Auth`, except `Authenticate`, which the edge handles. Like all changes of the policy, these are audited.

use std::sync::Arc;

use meshstore_api::{
    Error, Result,
    model::{
        Principal,
        document::Permission,
        policy::{KeyRange, Resource, Rule, Surface},
        transaction::Operation,
    },
};
use meshstore_core::View;
use meshstore_domain::{
    Write,
    policy::{
        self,
        users::{PasswordVerifier, User},
    },
};
use meshstore_etcd::{
    auth::{any_user_rule, roles, users},
    wire::{self, AuthNameRequest, AuthRoleRequest, AuthRolesResponse, Done, Empty},
};
use serde_json::{Value, json};
use tonic::{Response, Status};

use super::Etcd;
use crate::{
    execution::{self, Decision, DependsOn},
    middleware::{
        audit::{Subject, Summary},
        call::Call,
        request::Request,
    },
    services::handlers::RpcResult,
};

/// Takes the message out of a request.
fn split<T>(request: Request<T>) -> (Request<()>, T) {
    (Request { head: request.head, message: () }, request.message)
}

fn caller_name<T>(request: &Request<T>) -> Option<String> {
    if let Principal::Service(name) = request.head.principal() { Some(name.clone()) } else { None }
}

/// Whoever can set a password or change a role can gain any permission.
fn admin_rule() -> Rule {
    Rule { permission: Permission::Admin, resource: Resource::everything() }
}

fn grant_subject(user: &str, role: &str) -> Value {
    json!({ "to": format!("service/{user}"), "granted": roles::granted(role).to_string() })
}

impl Etcd {
    pub(super) async fn auth_status(self: Arc<Self>, request: Request<Empty>) -> RpcResult<wire::AuthStatusResponse> {
        let (call, _) = Call::open(request).await?;
        let view = self.view(&call, false).await?;
        Ok(Response::new(wire::AuthStatusResponse {
            header: self.header(view.revision()),
            enabled: self.state.has_tls || policy::users::is_login_required(&view)?,
            auth_revision: if policy::users::names(&view)?.is_empty() { 1 } else { self.node.security_revision() },
        }))
    }

    pub(super) async fn auth_enable(self: Arc<Self>, request: Request<Empty>) -> RpcResult<Done> {
        let enable = |view: &View, _: &str| if self.state.has_tls { Ok(vec![]) } else { users::enable(view) };
        self.change_policy(request.map(drop), "enable-auth", json!({}), enable).await
    }

    pub(super) async fn auth_disable(self: Arc<Self>, request: Request<Empty>) -> RpcResult<Done> {
        let disable = |view: &View, _: &str| match self.state.has_tls {
            true => Err(Error::Refused("with [tls] in cluster.toml, authentication is always enabled".into())),
            false => users::disable(view),
        };
        self.change_policy(request.map(drop), "disable-auth", json!({}), disable).await
    }

    pub(super) async fn user_add(self: Arc<Self>, request: Request<wire::AuthUserAddRequest>) -> RpcResult<Done> {
        let (request, wire::AuthUserAddRequest { name, password, options, hashed_password }) = split(request);
        let user = match options.unwrap_or_default().no_password {
            true => User { password: None },
            false => User { password: Some(self.new_password(&request, password, &hashed_password).await?) },
        };
        self.change_policy(request, "put-user", json!({ "user": name }), |view, author| {
            users::add(view, author, &name, &user)
        })
        .await
    }

    pub(super) async fn user_change_password(
        self: Arc<Self>,
        request: Request<wire::AuthUserChangePasswordRequest>,
    ) -> RpcResult<Done> {
        let (request, wire::AuthUserChangePasswordRequest { name, password, hashed_password }) = split(request);
        let password = self.new_password(&request, password, &hashed_password).await?;
        let subject = json!({ "user": name });
        self.change_policy(request, "put-user", subject, |view, _| users::change_password(view, &name, &password)).await
    }

    pub(super) async fn user_delete(self: Arc<Self>, request: Request<AuthNameRequest>) -> RpcResult<Done> {
        let (request, AuthNameRequest { name }) = split(request);
        self.change_policy(request, "delete-user", json!({ "user": name }), |view, _| users::delete(view, &name)).await
    }

    pub(super) async fn user_grant_role(
        self: Arc<Self>,
        request: Request<wire::AuthUserGrantRoleRequest>,
    ) -> RpcResult<Done> {
        let (request, wire::AuthUserGrantRoleRequest { user, role }) = split(request);
        let subject = grant_subject(&user, &role);
        self.change_policy(request, "grant-rule", subject, |view, author| users::grant_role(view, author, &user, &role))
            .await
    }

    pub(super) async fn user_revoke_role(
        self: Arc<Self>,
        request: Request<wire::AuthUserRevokeRoleRequest>,
    ) -> RpcResult<Done> {
        let (request, wire::AuthUserRevokeRoleRequest { name, role }) = split(request);
        let subject = grant_subject(&name, &role);
        self.change_policy(request, "revoke-rule", subject, |view, _| users::revoke_role(view, &name, &role)).await
    }

    pub(super) async fn user_get(self: Arc<Self>, request: Request<AuthNameRequest>) -> RpcResult<AuthRolesResponse> {
        let (request, AuthNameRequest { name }) = split(request);
        let view = self.read_policy(request, |_, caller| caller == name).await?;
        Ok(Response::new(AuthRolesResponse {
            header: self.header(view.revision()),
            roles: users::roles(&view, &name)?,
        }))
    }

    pub(super) async fn user_list(self: Arc<Self>, request: Request<Empty>) -> RpcResult<wire::AuthUsersResponse> {
        let view = self.read_policy(request.map(drop), |_, _| false).await?;
        let users = policy::users::names(&view)?;
        Ok(Response::new(wire::AuthUsersResponse { header: self.header(view.revision()), users }))
    }

    pub(super) async fn role_add(self: Arc<Self>, request: Request<AuthNameRequest>) -> RpcResult<Done> {
        let (request, AuthNameRequest { name }) = split(request);
        let subject = json!({ "role": roles::policy_name(&name) });
        self.change_policy(request, "put-role", subject, |view, _| roles::add(view, &name)).await
    }

    pub(super) async fn role_delete(self: Arc<Self>, request: Request<AuthRoleRequest>) -> RpcResult<Done> {
        let (request, AuthRoleRequest { role }) = split(request);
        let subject = json!({ "role": roles::policy_name(&role) });
        self.change_policy(request, "delete-role", subject, |view, _| roles::delete(view, &role)).await
    }

    pub(super) async fn role_grant_permission(
        self: Arc<Self>,
        request: Request<wire::AuthRoleGrantPermissionRequest>,
    ) -> RpcResult<Done> {
        let (request, wire::AuthRoleGrantPermissionRequest { name, perm }) = split(request);
        let rule = roles::rule_of(perm.as_ref())?;
        let subject = json!({ "role": roles::policy_name(&name), "granted": rule.to_string() });
        self.change_policy(request, "put-role", subject, |view, _| roles::grant_permission(view, &name, &rule)).await
    }

    pub(super) async fn role_revoke_permission(
        self: Arc<Self>,
        request: Request<wire::AuthRoleRevokePermissionRequest>,
    ) -> RpcResult<Done> {
        let (request, wire::AuthRoleRevokePermissionRequest { role, key, range_end }) = split(request);
        let range = KeyRange::new(&key, &range_end);
        let subject = json!({ "role": roles::policy_name(&role), "revoked": range.to_string() });
        self.change_policy(request, "put-role", subject, |view, _| roles::revoke_permission(view, &role, &range)).await
    }

    pub(super) async fn role_get(
        self: Arc<Self>,
        request: Request<AuthRoleRequest>,
    ) -> RpcResult<wire::AuthRoleGetResponse> {
        let (request, AuthRoleRequest { role }) = split(request);
        let is_own = |view: &View, caller: &str| users::roles(view, caller).is_ok_and(|own| own.contains(&role));
        let view = self.read_policy(request, is_own).await?;
        let perm = roles::permissions(&view, &role)?;
        Ok(Response::new(wire::AuthRoleGetResponse { header: self.header(view.revision()), perm }))
    }

    pub(super) async fn role_list(self: Arc<Self>, request: Request<Empty>) -> RpcResult<AuthRolesResponse> {
        let view = self.read_policy(request.map(drop), |_, _| false).await?;
        Ok(Response::new(AuthRolesResponse { header: self.header(view.revision()), roles: roles::names(&view)? }))
    }

    async fn new_password(&self, request: &Request<()>, password: String, hashed: &str) -> Result<PasswordVerifier> {
        if !hashed.is_empty() {
            return Err(Error::invalid("hashedPassword", "", "is not supported; send the password itself"));
        }
        self.state.verifier(&self.node, password, request.head.deadline()?).await
    }

    /// A view for a caller who may read the policy, or who requests only their own user or role.
    async fn read_policy(&self, request: Request<()>, is_own: impl Fn(&View, &str) -> bool) -> Result<View> {
        let caller = caller_name(&request);
        let (mut call, _) = Call::open(request.map(|()| any_user_rule())).await?;
        let view = self.view(&call, false).await?;
        if !caller.is_some_and(|caller| is_own(&view, &caller)) {
            call.require(Rule { permission: Permission::Read, resource: Resource::all(Surface::Policy) }).await?;
        }
        Ok(view)
    }

    /// Executes and audits a change. `decide` gets a view and the caller's principal.
    async fn change_policy(
        &self,
        mut request: Request<()>,
        operation: &str,
        subject: Value,
        decide: impl Fn(&View, &str) -> Result<Vec<Operation>> + Sync,
    ) -> RpcResult<Done> {
        let entry = self.auditor.begin(&mut request, operation, true, |()| Subject::new("", "", &subject.to_string()));
        let revision = self.propose_policy(request, &decide).await.map_err(Status::from);
        let result = revision.map(|revision| Response::new(Done { header: self.header(revision) }));
        self.auditor.end(entry, result, |_| Summary::default()).await
    }

    async fn propose_policy(
        &self,
        request: Request<()>,
        decide: &(dyn Fn(&View, &str) -> Result<Vec<Operation>> + Sync),
    ) -> Result<u64> {
        let (call, _) = Call::open(request.map(|()| admin_rule())).await?;
        let principal = call.principal.clone();
        let decide = |view: &View| {
            let operations = Some(decide(view, &principal)?).filter(|operations| !operations.is_empty());
            let write = operations.map(|operations| Write::guarded(vec![policy::unchanged(view)], operations));
            Ok(Decision { write, found: () })
        };
        Ok(execution::change(self.node.as_ref(), call.caller(None)?, DependsOn::View, decide).await?.revision)
    }
}
