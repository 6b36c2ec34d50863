//! Authorisation by method: may this kind of principal make such a call at all?
//!
//! The permissions for the keys or collections that a request names are checked once it is decoded
//! ([`required_permissions`](super::required_permissions)). A forwarded call is authorised twice: by the node that received it, and by
//! the leader. Without TLS this layer refuses nobody.

use std::sync::Arc;

use http::Request;
use meshstore_api::{
    error::Error,
    model::{
        Principal,
        document::Permission,
        policy::{Resource, Rule, Surface},
        presence::is_urgent_call,
    },
    proto::lease::FENCE,
};
use meshstore_domain::policy::is_operator;
use meshstore_platform::security::{Access, decide};
use tonic::Status;
use tower::Layer;

use super::{
    gate::{Gate, Gated},
    principal_of,
};
use crate::{
    execution::permissions::{Authority, Grantee, Upkeep},
    protocol::methods::{self, HEALTH_PREFIX},
};

/// Checks whether the caller may make such a call at all. Adds to the call what its handler needs to check the rest.
#[derive(Clone)]
pub struct Authorise(Option<Arc<Authority>>);

impl Authorise {
    /// `None` if the node does not authenticate callers.
    pub fn new(authority: Option<Arc<Authority>>) -> Self {
        Self(authority)
    }
}

/// What access a call needs, and who can check it. An extension of calls whose callers are restricted.
#[derive(Clone)]
pub(crate) struct AccessCheck {
    pub(crate) access: Access,
    pub(crate) authority: Arc<Authority>,
    pub(crate) upkeep: Option<Upkeep>,
}

impl AccessCheck {
    /// Whether rules allow the caller this access to a collection of another owner.
    pub(crate) fn allows_by_role(&self, grantee: &Grantee, collection: &str) -> bool {
        let principal = &grantee.principal;
        let own = matches!(principal, Principal::Service(own) if collection.split_once('.').is_some_and(|(owner, _)| owner == own));
        let (Access::Of(permission, _) | Access::Each(permission)) = self.access else { return false };
        let rule = Rule { permission, resource: Resource::one(Surface::Collections, collection) };
        !own && principal.is_known() && self.authority.allows_grantee(grantee, &rule)
    }
}

impl Gate for Authorise {
    fn check<B>(&self, request: &mut Request<B>) -> Result<(), Status> {
        check_fence(request)?;
        let Some(authority) = &self.0 else { return Ok(()) };
        let principal = principal_of(request.extensions());
        let path = request.uri().path();
        let access = if authority.has_tls() { access(&principal, path)? } else { methods::access(path) };
        if let Some(access) = access.filter(|_| !principal.is_known() || !is_operator(&principal)) {
            let upkeep = upkeep(access, request.uri().path());
            request.extensions_mut().insert(AccessCheck { access, authority: Arc::clone(authority), upkeep });
        }
        Ok(())
    }
}

/// The access that a call with this path needs, if the caller may have it; `None` if everybody may make the call. Errors:
/// `PermissionDenied`.
fn access(principal: &Principal, path: &str) -> Result<Option<Access>, Status> {
    if path.starts_with(HEALTH_PREFIX) {
        return Ok(None);
    }
    let access = methods::access(path).ok_or_else(|| Status::unimplemented(format!("unknown method {path}")))?;
    decide(principal, access).map_err(|denied| {
        tracing::debug!(%principal, path, %denied, "denied");
        Error::PermissionDenied(denied.to_string())
    })?;
    Ok(Some(access))
}

fn upkeep(access: Access, path: &str) -> Option<Upkeep> {
    match access {
        Access::Of(permission, Surface::Leases) => (permission > Permission::Read).then_some(Upkeep::Leases),
        Access::Known => path.starts_with("/meshstore.v1.Session/").then_some(Upkeep::Leases),
        _ => is_urgent_call(path).then_some(Upkeep::Presence),
    }
}

/// Refuses a fence on a call that would ignore it. Errors: `InvalidArgument`.
fn check_fence<B>(request: &Request<B>) -> Result<(), Error> {
    if !request.headers().contains_key(FENCE) {
        return Ok(());
    }
    let supports_fence = |access: Access| match access {
        Access::Of(Permission::Write, _) | Access::Each(Permission::Write | Permission::Admin) => true,
        Access::Of(Permission::Admin, surface) => matches!(surface, Surface::Collections | Surface::Policy),
        _ => false,
    };
    if methods::access(request.uri().path()).is_some_and(supports_fence) {
        return Ok(());
    }
    Err(Error::invalid(
        "fence",
        "",
        "can only be used for writes, not for reads, sessions, the beginning of a transaction, or changes of the cluster",
    ))
}

impl<S> Layer<S> for Authorise {
    type Service = Gated<Self, S>;

    fn layer(&self, inner: S) -> Self::Service {
        Gated::new(self.clone(), inner)
    }
}

#[cfg(test)]
mod tests {
    use tonic::Code;

    use super::*;

    #[test]
    fn what_nobody_vouched_for_or_nobody_listed_goes_nowhere() {
        let ask = |principal: &Principal, path: &str| access(principal, path).err().map(|status| status.code());
        let put = "/meshstore.v1.Mesh/PutState";
        let peer = "/meshstore.v1.Peer/Append";
        let ada = Principal::Person("ada".into());
        let nobody = Principal::Anonymous;
        assert_eq!(ask(&nobody, put), Some(Code::PermissionDenied));
        assert_eq!(ask(&ada, put), None);
        assert_eq!(ask(&ada, peer), Some(Code::PermissionDenied));
        assert_eq!(ask(&Principal::Node(1), peer), None);
        assert_eq!(ask(&ada, "/meshstore.v1.Mesh/DropEverything"), Some(Code::Unimplemented));
        let reflection = "/grpc.reflection.v1.ServerReflection/ServerReflectionInfo";
        assert_eq!(ask(&nobody, "/grpc.health.v1.Health/Check"), None);
        assert_eq!(ask(&nobody, reflection), Some(Code::PermissionDenied));
        assert_eq!(ask(&ada, reflection), None);
    }

    #[test]
    fn a_fence_is_for_writes() {
        let ask = |path: &str| {
            let request = Request::builder().uri(format!("http://node/meshstore.v1.{path}")).header(FENCE, "");
            check_fence(&request.body(()).unwrap()).is_ok()
        };
        for path in ["Mesh/PutState", "Mesh/Transact", "Storage/Commit", "Broker/GrantAccess", "Policy/Grant"] {
            assert!(ask(path), "{path}");
        }
        for path in [
            "Mesh/GetState",
            "Session/OpenSession",
            "Storage/BeginTransaction",
            "Storage/Rollback",
            "Cluster/AddMember",
            "Watch/Watch",
            "Audit/List",
        ] {
            assert!(!ask(path), "{path}");
        }
    }
}
