//! Authentication: finds the principal of a call from its client certificate or token.
//!
//! It comes before forwarding, so nothing of an unknown caller goes beyond this node. Handlers find the principal in the request's
//! extensions. A node without TLS does not know its callers and checks nothing.
//!
//! A client that speaks plain text to a node with TLS is not disconnected, but gets the reason as the status of each call. Clients of
//! gRPC show that status, while a closed connection would make them reconnect without end.

use std::{sync::Arc, time::Duration};

use http::{HeaderMap, Request, header::AUTHORIZATION};
use meshstore_api::{error::Error, model::Principal, proto::status::speaks_tls};
use meshstore_platform::{
    net::{Connection, Proof},
    security::Security,
};
use tokio::sync::watch;
use tonic::Status;
use tower::Layer;

use super::gate::{Gate, Gated};
use crate::protocol::{methods::HEALTH_PREFIX, signature::Signature};

/// How often a long call's credentials are checked for expiry.
const EXPIRY_CHECK: Duration = Duration::from_secs(10);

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
        if request.uri().path().starts_with(HEALTH_PREFIX) {
            return Ok(());
        }
        let principal = security.authenticate(&connection.proof, request.headers())?;
        request.extensions_mut().insert(principal);
        let signature = Signature::of(request.uri().path());
        if signature.is_client_streaming || signature.is_server_streaming {
            let credentials = Credentials::new(security, connection.proof, request.headers());
            request.extensions_mut().insert(credentials);
        }
        Ok(())
    }
}

impl<S> Layer<S> for Authenticate {
    type Service = Gated<Self, S>;

    fn layer(&self, inner: S) -> Self::Service {
        Gated::new(self.clone(), inner)
    }
}

/// The credentials of a caller whose call lasts long, so that they can be checked again. An extension of such calls.
#[derive(Clone)]
pub(crate) struct Credentials {
    security: Arc<Security>,
    proof: Proof,
    headers: HeaderMap,
    new_tokens: watch::Receiver<()>,
}

impl Credentials {
    pub(crate) fn new(security: &Arc<Security>, proof: Proof, headers: &HeaderMap) -> Self {
        let headers = headers.get_all(AUTHORIZATION).iter().map(|header| (AUTHORIZATION, header.clone())).collect();
        Self { security: Arc::clone(security), proof, headers, new_tokens: security.new_tokens() }
    }

    /// Whether the node has reloaded its tokens since this was last asked. Resets that flag.
    pub(crate) fn take_token_change(&mut self) -> bool {
        let has_changed = self.new_tokens.has_changed().unwrap_or(true);
        if has_changed {
            self.new_tokens.mark_unchanged();
        }
        has_changed
    }

    /// Resolves with the refusal as soon as the node refuses these credentials.
    pub(crate) async fn revoked(mut self) -> Error {
        loop {
            if let Err(refusal) = self.authenticate() {
                return refusal;
            }
            // The sender lives as long as `security` does.
            let _ = tokio::time::timeout(EXPIRY_CHECK, self.new_tokens.changed()).await;
        }
    }

    /// Authenticates the caller again. Errors: `Unauthenticated`.
    pub(crate) fn authenticate(&self) -> Result<Principal, Error> {
        self.security.authenticate(&self.proof, &self.headers)
    }
}
