//! Authentication: finds the principal of a call from its client certificate or token.
//!
//! It runs before forwarding, so a request that fails authentication never leaves this node. A node without TLS knows
//! only users who have logged in; all others are anonymous.
//!
//! A client that speaks plain text to a node with TLS is not disconnected, but gets the reason as the status of each call. Clients of
//! gRPC show that status, while a closed connection would make them reconnect without end.

use std::{sync::Arc, time::Duration};

use http::{HeaderMap, header::AUTHORIZATION};
use meshstore_api::{
    error::Error,
    model::{
        Principal,
        identity::{Identity, Method},
        principal::LOGIN_TOKEN_PREFIX,
    },
    proto::status::speaks_tls,
};
use meshstore_platform::{
    net::Proof,
    security::{Security, bearer_token},
};
use tokio::{sync::watch, time::Instant};
use tonic::Status;

use super::{
    identity_audit::IdentityAudit,
    logins::Logins,
    request::{Head, Origin},
};

/// The longest interval between checks of a long call's credentials, since passwords change and clocks jump.
const EXPIRY_CHECK: Duration = Duration::from_secs(10);
/// A unary call that has taken this long is authenticated again before it returns.
pub(crate) const RECHECK_AFTER: Duration = Duration::from_millis(100);

/// Authenticates the callers of the client listener.
#[derive(Clone)]
pub struct Authenticate {
    security: Option<Arc<Security>>,
    logins: Option<Arc<Logins>>,
    audit: Option<Arc<IdentityAudit>>,
}

impl Authenticate {
    /// Creates the authenticator. `security` is `None` if the node has no TLS.
    pub fn new(security: Option<Arc<Security>>) -> Self {
        Self { security, logins: None, audit: None }
    }

    /// Also accepts the login tokens of users.
    pub(crate) fn with_logins(self, logins: Logins) -> Self {
        Self { logins: Some(Arc::new(logins)), ..self }
    }

    /// Records the external identities (SPIFFE IDs and JWT subjects) of authenticated callers in the audit trail.
    pub(crate) fn with_audit(self, audit: IdentityAudit) -> Self {
        Self { audit: Some(Arc::new(audit)), ..self }
    }

    /// Whether authentication can be skipped: a call with these headers is anonymous, and stays so while it runs.
    fn can_skip(&self, headers: &HeaderMap) -> bool {
        self.security.is_none() && !headers.contains_key(AUTHORIZATION)
    }

    /// Rejects a plaintext connection if the node has TLS.
    pub(crate) fn check_transport(&self, proof: &Proof) -> Result<(), Error> {
        if self.security.is_some() && *proof == Proof::Plain { Err(speaks_tls()) } else { Ok(()) }
    }

    /// Authenticates the caller. Health checks need no credentials. Errors: `Unauthenticated`; `Unavailable`.
    pub(crate) fn check_call(&self, head: &mut Head) -> Result<(), Error> {
        match head.rpc.is_health() {
            true => self.check_transport(head.origin.proof()),
            false => self.check_origin(&mut head.origin, &head.headers),
        }
    }

    /// Like [`Self::check_call`], for an edge that must know the caller before it reads the request.
    pub(crate) fn check_origin(&self, origin: &mut Origin, headers: &HeaderMap) -> Result<(), Error> {
        if !origin.is_authenticated && !self.can_skip(headers) {
            let proof = origin.proof().clone();
            self.check_transport(&proof)?;
            origin.identity = Some(self.identify(&proof, headers, false)?);
            origin.credentials = Some(Credentials::new(self, proof, headers));
        }
        origin.is_authenticated = true;
        Ok(())
    }

    /// The principal of a new call. Errors: `Unauthenticated`; `Unavailable`.
    pub(crate) fn principal(&self, proof: &Proof, headers: &HeaderMap) -> Result<Principal, Error> {
        Ok(self.identify(proof, headers, false)?.principal.clone())
    }

    /// Fetches the signing key of a JWT, if this node does not have it yet. Edges call this first, since the checks are
    /// synchronous.
    pub(crate) async fn fetch_missing_key(&self, headers: &HeaderMap) {
        if let Some(security) = &self.security {
            security.fetch_missing_key(headers).await;
        }
    }

    fn identify(&self, proof: &Proof, headers: &HeaderMap, is_recheck: bool) -> Result<Arc<Identity>, Error> {
        let is_tls = *proof != Proof::Plain;
        let user = |principal| Arc::new(Identity::new(principal, Method::Password, None));
        match (&self.security, self.logins.as_ref().zip(bearer_token(headers))) {
            (Some(_), Some((logins, token))) if is_tls && token.starts_with(LOGIN_TOKEN_PREFIX) => {
                logins.authenticate(token, is_recheck).map(user)
            }
            (Some(security), _) => {
                let identity = security.identify(proof, headers)?;
                if let Some(audit) = &self.audit {
                    audit.record(&identity);
                }
                Ok(identity)
            }
            (None, Some((logins, token))) => match logins.authenticate(token, is_recheck) {
                Err(Error::Unauthenticated(_)) if !logins.are_required()? => Ok(Arc::new(Identity::anonymous())),
                principal => principal.map(user),
            },
            (None, None) => Ok(Arc::new(Identity::anonymous())),
        }
    }
}

/// The credentials of a caller, so that they can be checked again if its call lasts long. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Credentials {
    presented: Arc<Presented>,
    /// `None` without TLS.
    new_tokens: Option<watch::Receiver<()>>,
}

struct Presented {
    authenticator: Authenticate,
    proof: Proof,
    headers: HeaderMap,
}

impl Credentials {
    fn new(authenticator: &Authenticate, proof: Proof, headers: &HeaderMap) -> Self {
        let headers = headers.get_all(AUTHORIZATION).iter().map(|header| (AUTHORIZATION, header.clone())).collect();
        let presented = Arc::new(Presented { authenticator: authenticator.clone(), proof, headers });
        Self { presented, new_tokens: authenticator.security.as_deref().map(Security::new_tokens) }
    }

    /// Whether the node has reloaded its tokens since the last call of this method.
    pub(crate) fn take_token_change(&mut self) -> bool {
        let Some(new_tokens) = &mut self.new_tokens else { return false };
        let has_changed = new_tokens.has_changed().unwrap_or(true);
        if has_changed {
            new_tokens.mark_unchanged();
        }
        has_changed
    }

    /// Resolves with the error as soon as the node no longer accepts these credentials.
    pub(crate) async fn revoked(mut self) -> Error {
        loop {
            let time_left = match self.authenticate() {
                Ok(identity) => {
                    self.presented.authenticator.security.as_ref().and_then(|security| security.time_left(&identity))
                }
                Err(refusal) => return refusal,
            };
            let pause = time_left.map_or(EXPIRY_CHECK, |left| left.min(EXPIRY_CHECK));
            match &mut self.new_tokens {
                // The sender lives as long as the authenticator does.
                Some(new_tokens) => drop(tokio::time::timeout(pause, new_tokens.changed()).await),
                None => tokio::time::sleep(pause).await,
            }
        }
    }

    /// Authenticates the caller again. Errors: `Unauthenticated`.
    pub(crate) fn authenticate(&self) -> Result<Arc<Identity>, Error> {
        let Presented { authenticator, proof, headers } = &*self.presented;
        authenticator.identify(proof, headers, true)
    }
}

/// Withholds the response of a unary call if the credentials have become invalid meanwhile. A call that waits for an event is
/// cancelled at that moment, so that it takes no message or lock that its caller would never get.
pub(crate) struct CredentialsGuard {
    /// `None` if the call needs no guard.
    credentials: Option<Credentials>,
    waits: bool,
}

impl CredentialsGuard {
    /// Guards unary calls that wait for an event or do not need the leader. Streams end anyway when their credentials
    /// become invalid, and the outcome of a write must reach its caller.
    pub(crate) fn of(head: &mut Head) -> Self {
        let waits = head.rpc.waits();
        let is_guarded = head.rpc.is_unary() && (waits || !head.rpc.needs_leader());
        Self { credentials: head.origin.credentials.take_if(|_| is_guarded), waits }
    }

    pub(crate) async fn run<T>(self, response: impl Future<Output = Result<T, Status>> + Unpin) -> Result<T, Status> {
        let Some(credentials) = self.credentials else { return response.await };
        let began = Instant::now();
        let response = tokio::select! {
            biased;
            response = response => response,
            refusal = async { Box::pin(credentials.clone().revoked()).await }, if self.waits => return Err(refusal.into()),
        };
        if began.elapsed() >= RECHECK_AFTER {
            credentials.authenticate()?;
        }
        response
    }
}
