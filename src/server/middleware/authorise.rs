//! Authorisation by method: may this kind of principal make such a call at all?
//!
//! The permissions for the keys or collections that a request names are checked once it is decoded
//! ([`required_permissions`](super::required_permissions)). A forwarded call is authorised twice: by the node that received it, and by
//! the leader. Without TLS this step refuses nobody.

use std::sync::Arc;

use http::HeaderName;
use meshstore_api::{
    error::Error,
    model::{
        Principal,
        document::Permission,
        policy::{Resource, Rule, Surface},
    },
    proto::{lease::FENCE, status::unknown_call},
};
use meshstore_domain::policy::is_operator;
use meshstore_platform::security::{Access, decide};
use tonic::Status;

use super::request::Head;
use crate::{
    execution::permissions::{Authority, Grantee, Upkeep},
    protocol::rpc::Rpc,
};

pub(super) static FENCE_HEADER: HeaderName = HeaderName::from_static(FENCE);

/// Checks whether the caller may make such a call at all. Adds to the call what its handler needs to check the rest.
#[derive(Clone)]
pub struct Authorise(Option<Arc<Authority>>);

impl Authorise {
    /// Creates the authoriser. `authority` is `None` if the node does not authenticate callers.
    pub fn new(authority: Option<Arc<Authority>>) -> Self {
        Self(authority)
    }

    /// Errors: `PermissionDenied`; the method is unknown, or would ignore the call's fence.
    pub(crate) fn check_call(&self, head: &mut Head) -> Result<(), Status> {
        check_fence(head)?;
        let Some(authority) = &self.0 else { return Ok(()) };
        if authority.has_tls() {
            check_access(head)?;
        }
        let principal = head.principal();
        if let Some(access) = head.rpc.access.filter(|_| !principal.is_known() || !is_operator(principal)) {
            head.access_check =
                Some(AccessCheck { access, authority: Arc::clone(authority), upkeep: upkeep(head.rpc) });
        }
        Ok(())
    }
}

/// The access that a call needs, and the authoriser that checks it.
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
        !own && principal.is_known() && self.authority.allows(grantee, &rule)
    }
}

/// Errors: `PermissionDenied`; the method is unknown.
fn check_access(head: &Head) -> Result<(), Status> {
    if head.rpc.is_health() {
        return Ok(());
    }
    let path = head.path();
    let principal = head.principal();
    let access = head.rpc.access.ok_or_else(|| unknown_call(path))?;
    decide(principal, access).map_err(|denied| {
        tracing::debug!(%principal, path, %denied, "denied");
        Error::PermissionDenied(denied.to_string())
    })?;
    Ok(())
}

fn upkeep(rpc: &Rpc) -> Option<Upkeep> {
    match rpc.access? {
        Access::Of(_, Surface::Leases) => rpc.may_write().then_some(Upkeep::Leases),
        Access::Known => rpc.path.starts_with("/meshstore.v1.Session/").then_some(Upkeep::Leases),
        _ => rpc.is_urgent.then_some(Upkeep::Presence),
    }
}

/// Refuses a fence on a call that would ignore it. Errors: `InvalidArgument`.
fn check_fence(head: &Head) -> Result<(), Error> {
    if !head.headers.contains_key(&FENCE_HEADER) {
        return Ok(());
    }
    let supports_fence = |access: Access| match access {
        Access::Of(Permission::Write, _) | Access::Each(Permission::Write | Permission::Admin) => true,
        Access::Of(Permission::Admin, surface) => matches!(surface, Surface::Collections | Surface::Policy),
        _ => false,
    };
    if head.rpc.access.is_some_and(supports_fence) {
        return Ok(());
    }
    Err(Error::invalid(
        "fence",
        "",
        "can only be used for writes, not for reads, sessions, the beginning of a transaction, or changes of the cluster",
    ))
}

#[cfg(test)]
mod tests {
    use meshstore_api::model::identity::{Identity, Method};
    use tonic::Code;

    use super::*;
    use crate::middleware::request::Origin;

    #[test]
    fn anonymous_callers_and_unlisted_methods_are_refused() {
        let check = |principal: &Principal, path: &str| {
            let identity = Some(Arc::new(Identity::new(principal.clone(), Method::None, None)));
            check_access(&Head::new(path, Origin { identity, ..Origin::default() })).err().map(|status| status.code())
        };
        let put = "/meshstore.v1.Mesh/PutState";
        let peer = "/meshstore.v1.Peer/Append";
        let ada = Principal::Person("ada".into());
        let anonymous = Principal::Anonymous;
        assert_eq!(check(&anonymous, put), Some(Code::PermissionDenied));
        assert_eq!(check(&ada, put), None);
        assert_eq!(check(&ada, peer), Some(Code::PermissionDenied));
        assert_eq!(check(&Principal::Node(1), peer), None);
        assert_eq!(check(&ada, "/meshstore.v1.Mesh/DropEverything"), Some(Code::Unimplemented));
        let reflection = "/grpc.reflection.v1.ServerReflection/ServerReflectionInfo";
        assert_eq!(check(&anonymous, "/grpc.health.v1.Health/Check"), None);
        assert_eq!(check(&anonymous, reflection), Some(Code::PermissionDenied));
        assert_eq!(check(&ada, reflection), None);
    }

    #[test]
    fn a_fence_is_accepted_only_on_writes() {
        let check = |path: &str| {
            let mut head = Head::new(&format!("/meshstore.v1.{path}"), Origin::default());
            head.headers.insert(FENCE, "".parse().unwrap());
            check_fence(&head).is_ok()
        };
        for path in ["Mesh/PutState", "Mesh/Transact", "Storage/Commit", "Broker/GrantAccess", "Policy/Grant"] {
            assert!(check(path), "{path}");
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
            assert!(!check(path), "{path}");
        }
    }
}
