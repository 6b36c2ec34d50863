//! Checks every client call: who is the caller ([`Authenticate`]), and may this caller make such a call ([`Authorise`])?
//!
//! On the client listener both come before the layer that forwards calls, so nothing of an unknown caller goes beyond this node.
//! On the peer listener the caller is the one that the first node names, and the leader decides again. Handlers find the caller
//! in the request's extensions, and cannot be reached without these checks.
//!
//! A client that speaks plain text to a node with TLS is not disconnected, but gets the reason as the status of each call.
//! Clients of gRPC show that status, while a closed connection would make them reconnect without end.
//!
//! A node without TLS does not know its callers and checks nothing.

use std::{
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use futures_util::future::{Either, Ready, ready};
use http::{HeaderMap, Request, Response, header::AUTHORIZATION};
use meshstore_api::{
    error::Error,
    model::{
        Principal,
        document::Permission,
        policy::{Resource, Rule, Surface},
    },
    proto::{lease::FENCE, status::speaks_tls},
};
use meshstore_domain::policy::is_operator;
use meshstore_platform::{
    net::{Connection, Proof},
    security::{Access, Security, decide},
};
use tokio::sync::watch;
use tonic::Status;
use tower::{Layer, Service};

use super::{health, methods, principal_of, shape::Shape};
use crate::operations::permissions::Authority;

/// How often a long call's credentials are checked for expiry.
const EXPIRY_CHECK: Duration = Duration::from_secs(10);

/// A check that every call must pass.
pub trait Gate {
    /// Lets a call pass, after adding what was learnt to its extensions; or returns the status for the caller.
    fn check<B>(&self, request: &mut Request<B>) -> Result<(), Status>;
}

/// Authenticates the caller and adds the principal to the call's extensions. For the client listener.
#[derive(Clone)]
pub struct Authenticate(Option<Arc<Security>>);

impl Authenticate {
    /// `None` if the node does not authenticate callers.
    pub fn new(security: Option<Arc<Security>>) -> Self {
        Self(security)
    }
}

impl Gate for Authenticate {
    fn check<B>(&self, request: &mut Request<B>) -> Result<(), Status> {
        let Some(security) = &self.0 else { return Ok(()) };
        let connection = request.extensions().get::<Connection>().cloned().unwrap_or_default();
        // Nothing else is answered in plain text.
        if connection.proof == Proof::Plain {
            return Err(speaks_tls().into());
        }
        if request.uri().path().starts_with(health::PATHS) {
            return Ok(());
        }
        let principal = security.authenticate(&connection.proof, request.headers())?;
        request.extensions_mut().insert(principal);
        let shape = Shape::of(request.uri().path());
        if shape.streams_requests || shape.streams_answers {
            let credentials = Credentials::new(security, connection.proof, request.headers());
            request.extensions_mut().insert(credentials);
        }
        Ok(())
    }
}

/// The credentials of a caller whose call lasts long, so that they can be checked again. An extension of such calls.
#[derive(Clone)]
pub(super) struct Credentials {
    security: Arc<Security>,
    proof: Proof,
    headers: HeaderMap,
    new_tokens: watch::Receiver<()>,
}

impl Credentials {
    pub(super) fn new(security: &Arc<Security>, proof: Proof, headers: &HeaderMap) -> Self {
        let headers = headers.get_all(AUTHORIZATION).iter().map(|header| (AUTHORIZATION, header.clone())).collect();
        Self { security: Arc::clone(security), proof, headers, new_tokens: security.new_tokens() }
    }

    /// Whether the node has read new tokens since this was last asked.
    pub(super) fn take_news(&mut self) -> bool {
        let has_news = self.new_tokens.has_changed().unwrap_or(true);
        if has_news {
            self.new_tokens.mark_unchanged();
        }
        has_news
    }

    /// Resolves with the refusal as soon as the node refuses these credentials.
    pub(super) async fn revoked(mut self) -> Error {
        loop {
            if let Err(refusal) = self.authenticate() {
                return refusal;
            }
            // The sender lives as long as `security` does.
            let _ = tokio::time::timeout(EXPIRY_CHECK, self.new_tokens.changed()).await;
        }
    }

    /// Authenticates the caller again. Errors: `Unauthenticated`.
    pub(super) fn authenticate(&self) -> Result<Principal, Error> {
        self.security.authenticate(&self.proof, &self.headers)
    }
}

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
pub(super) struct Asked {
    pub(super) access: Access,
    pub(super) authority: Arc<Authority>,
    /// Whether the call writes to the log on a lease or a session.
    pub(super) is_upkeep: bool,
}

impl Asked {
    /// Whether rules allow the caller this access to a collection of another owner.
    pub(super) fn allow(&self, principal: &Principal, collection: &str) -> bool {
        let own =
            matches!(principal, Principal::Service(own) if collection.split_once('.').is_some_and(|(of, _)| of == own));
        let (Access::Of(permission, _) | Access::Each(permission)) = self.access else { return false };
        let rule = Rule { permission, resource: Resource::one(Surface::Collections, collection) };
        !own && self.authority.allows(principal, &rule)
    }
}

impl Gate for Authorise {
    fn check<B>(&self, request: &mut Request<B>) -> Result<(), Status> {
        check_fence(request)?;
        let Some(authority) = &self.0 else { return Ok(()) };
        let principal = principal_of(request.extensions());
        let Some(access) = access(&principal, request.uri().path())? else { return Ok(()) };
        if !is_operator(&principal) {
            let is_upkeep = is_upkeep(access, request.uri().path());
            request.extensions_mut().insert(Asked { access, authority: Arc::clone(authority), is_upkeep });
        }
        Ok(())
    }
}

/// The access that a call with this path needs, if the caller may have it; `None` if everybody may make the call. Errors:
/// `PermissionDenied`.
fn access(principal: &Principal, path: &str) -> Result<Option<Access>, Status> {
    if path.starts_with(health::PATHS) {
        return Ok(None);
    }
    let access = methods::access(path).ok_or_else(|| Status::unimplemented(format!("unknown method {path}")))?;
    decide(principal, access).map_err(|denied| {
        tracing::debug!(%principal, path, %denied, "denied");
        Error::PermissionDenied(denied.to_string())
    })?;
    Ok(Some(access))
}

fn is_upkeep(access: Access, path: &str) -> bool {
    match access {
        Access::Of(permission, Surface::Leases) => permission > Permission::Read,
        Access::Known => path.starts_with("/meshstore.v1.Session/"),
        _ => false,
    }
}

/// Refuses a fence on a call that would ignore it. Errors: `InvalidArgument`.
fn check_fence<B>(request: &Request<B>) -> Result<(), Error> {
    if !request.headers().contains_key(FENCE) {
        return Ok(());
    }
    let heeds = |access: Access| match access {
        Access::Of(Permission::Write, _) | Access::Each(Permission::Write | Permission::Admin) => true,
        Access::Of(Permission::Admin, surface) => matches!(surface, Surface::Collections | Surface::Policy),
        _ => false,
    };
    if methods::access(request.uri().path()).is_some_and(heeds) {
        return Ok(());
    }
    Err(Error::invalid(
        "fence",
        "",
        "can only be used for writes, not for reads, sessions, the beginning of a transaction, or changes of the cluster",
    ))
}

impl<S> Layer<S> for Authenticate {
    type Service = Gated<Self, S>;

    fn layer(&self, inner: S) -> Self::Service {
        Gated::new(self.clone(), inner)
    }
}

impl<S> Layer<S> for Authorise {
    type Service = Gated<Self, S>;

    fn layer(&self, inner: S) -> Self::Service {
        Gated::new(self.clone(), inner)
    }
}

/// A service behind a gate.
#[derive(Clone)]
pub struct Gated<G, S> {
    gate: G,
    inner: S,
}

impl<G, S> Gated<G, S> {
    pub(super) fn new(gate: G, inner: S) -> Self {
        Self { gate, inner }
    }
}

impl<G, S, B, R> Service<Request<B>> for Gated<G, S>
where
    G: Gate,
    S: Service<Request<B>, Response = Response<R>>,
    R: Default,
{
    type Response = Response<R>;
    type Error = S::Error;
    type Future = Either<S::Future, Ready<Result<Response<R>, S::Error>>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.inner.poll_ready(cx)
    }

    fn call(&mut self, mut request: Request<B>) -> Self::Future {
        match self.gate.check(&mut request) {
            Ok(()) => Either::Left(self.inner.call(request)),
            Err(status) => Either::Right(ready(Ok(status.into_http()))),
        }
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
