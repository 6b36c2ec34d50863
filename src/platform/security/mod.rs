//! Authentication of callers, and encryption of connections: mutual TLS and bearer tokens.
//!
//! * **Connections**: [`Security::net`] puts TLS around a network (`net.rs`). Nodes authenticate each other by
//!   certificates of one CA, which name them (`credentials.rs`). The peer server requires that the certificate is for
//!   the node that the call names, so a stolen certificate gives access as one node only. Clients have a certificate or
//!   send a token (`tokens.rs`).
//! * **Callers**: [`Security::identify`] determines the [`Identity`] of a call.
//! * **Identities of other systems**: certificates of SPIFFE (`spiffe.rs`, `bundle.rs`, `trust.rs`) and tokens of other issuers
//!   ([`jwt`]) become principals by the rules of the configuration.
//! * **Kinds of callers**: `caller_kind.rs` refuses unknown callers, and peer calls made by clients. Permissions (RBAC)
//!   are checked in `server/execution/permissions.rs`.
//! * **Certificates**: `issue.rs` is the CA behind `meshstore security`.
//! * **Rotation**: `reload.rs` reloads certificates and tokens while the node runs, and `lifetime.rs` ends outdated connections.
//!
//! Invariants: a node with TLS serves no unknown callers, and accepts nothing in plain text. Secrets are never logged, and never
//! part of an error.

mod bundle;
pub mod caller_kind;
mod credentials;
pub mod issue;
pub mod jwt;
mod lifetime;
pub mod login;
mod net;
pub mod oidc;
mod reload;
mod report;
mod spiffe;
pub mod tokens;
mod trust;

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use arc_swap::ArcSwap;
use http::{HeaderMap, header::AUTHORIZATION};
pub use meshstore_api::model::identity::Identity;
use meshstore_api::{
    error::{Error, Fault, Result},
    model::{Principal, identity::Method},
};
use tokio::sync::watch;

pub use self::{
    caller_kind::{Access, Denied, decide},
    net::Callers,
    reload::Reloaded,
    report::{certificates_in, newest_authority},
};
use self::{
    credentials::{Credentials, SCHEME},
    jwt::Issuers,
    net::TlsNet,
    reload::FileContents,
    tokens::Tokens,
};
use crate::{
    Clock, Net,
    config::{Config, Tls},
    net::{Certified, Proof},
};

/// The security state of a node with TLS.
pub struct Security {
    files: Tls,
    node: u64,
    clock: Arc<dyn Clock>,
    credentials: ArcSwap<Credentials>,
    tokens: ArcSwap<Tokens>,
    new_tokens: watch::Sender<()>,
    issuers: Issuers,
    /// How many times `credentials` were replaced.
    generation: watch::Sender<u64>,
    /// Held while a handshake reloads the certificates, so that all handshakes together occupy one thread.
    early_reload: Arc<tokio::sync::Mutex<()>>,
    /// The content that was read last, valid or not, so that each problem is logged only once.
    contents: Mutex<FileContents>,
}

impl Security {
    /// Reads the files that a node's configuration names; `None` if it has no TLS. Errors: a fault that names the file and its problem.
    pub fn from_config(config: &Config, clock: &Arc<dyn Clock>) -> std::result::Result<Option<Arc<Self>>, Fault> {
        config.tls.as_ref().map(|files| Self::open(files, config.node.id, clock)).transpose()
    }

    fn open(files: &Tls, node: u64, clock: &Arc<dyn Clock>) -> std::result::Result<Arc<Self>, Fault> {
        let contents = FileContents::read(files);
        let to_fault = |reason: &str| Fault::new(format!("TLS cannot be used: {reason}"));
        let credentials = contents.parse_credentials(files, node, clock).map_err(|reason| to_fault(&reason))?;
        let tokens = contents.parse_tokens(files).map_err(|reason| to_fault(&reason))?;
        Ok(Arc::new(Self {
            files: files.clone(),
            node,
            clock: Arc::clone(clock),
            credentials: ArcSwap::from_pointee(credentials),
            tokens: ArcSwap::from_pointee(tokens),
            new_tokens: watch::Sender::new(()),
            issuers: Issuers::open(&files.jwt, clock).map_err(Fault::new)?,
            generation: watch::Sender::new(0),
            early_reload: Arc::default(),
            contents: Mutex::new(contents),
        }))
    }

    /// Puts TLS around a network: for accepting these callers, and for connecting to nodes.
    pub fn net(self: &Arc<Self>, inner: &Arc<dyn Net>, callers: Callers) -> Arc<dyn Net> {
        Arc::new(TlsNet { security: Arc::clone(self), inner: Arc::clone(inner), callers })
    }

    fn credentials(&self) -> Arc<Credentials> {
        self.credentials.load_full()
    }

    /// The principal of [`Self::identify`].
    pub fn authenticate(&self, proof: &Proof, headers: &HeaderMap) -> Result<Principal> {
        Ok(self.identify(proof, headers)?.principal.clone())
    }

    /// The caller, given the proof of its connection and its headers. A token takes precedence over a certificate,
    /// which may belong to a gateway or to another system.
    ///
    /// Errors: `Unauthenticated`; `Unavailable` if a token's key is unknown, and its issuer cannot be reached.
    pub fn identify(&self, proof: &Proof, headers: &HeaderMap) -> Result<Arc<Identity>> {
        if *proof == Proof::Plain {
            return Err(Error::Unauthenticated("this node speaks TLS only".into()));
        }
        let now_ms = self.clock.wall_ms();
        let identity = match (bearer_token(headers), proof) {
            // The token file is checked first, since a hand-written `tokens.toml` may list a token that looks like a
            // JWT.
            (Some(token), _) if jwt::is_jwt(token) && self.tokens.load().find(token).is_none() => {
                return self.issuers.identify(token, now_ms);
            }
            (Some(token), _) => self.identify_token(token, now_ms),
            (None, _) if headers.contains_key(AUTHORIZATION) => {
                Err("there must be exactly one authorization header, and it must be: Bearer TOKEN".into())
            }
            (None, Proof::Certified(certified)) => self.identify_certificate(certified, now_ms),
            (None, Proof::Foreign(reason)) => {
                Err(format!("this node refuses the client's certificate, which {reason}"))
            }
            (None, _) => Err("the call has neither a token nor a certificate".into()),
        };
        identity.map(Arc::new).map_err(Error::Unauthenticated)
    }

    fn identify_certificate(&self, certified: &Certified, now_ms: u64) -> Result<Identity, String> {
        if certified.name.is_empty() {
            return Err(format!(
                "the client's certificate names no principal: it needs one name like {SCHEME}service/NAME among its \
                 alternative names, or a SPIFFE ID of a trust domain under [[auth.spiffe]]. To identify a certificate \
                 with host names by its common name, as etcd does, write common_names = true under [auth]"
            ));
        }
        if certified.until_ms <= now_ms {
            return Err(format!("the client's certificate has expired, on {}", tokens::date(certified.until_ms)));
        }
        if let Some(domain) = self.credentials.load().trust.domain_of(&certified.name) {
            return spiffe::identity(domain, certified);
        }
        let principal =
            certified.name.parse().map_err(|reason| format!("the name in the client's certificate: {reason}"))?;
        Ok(Identity::new(principal, Method::Certificate, Some(certified.until_ms)))
    }

    fn identify_token(&self, text: &str, now_ms: u64) -> Result<Identity, String> {
        let tokens = self.tokens.load();
        match tokens.find(text) {
            Some(token) if token.has_expired(now_ms) => {
                let expired = token.expires_ms.map(tokens::date).unwrap_or_default();
                Err(format!("the token {} has expired, on {expired}", token.id))
            }
            Some(token) => {
                let mut identity = Identity::new(token.principal.clone(), Method::Token, token.expires_ms);
                identity.subject = token.id.clone();
                Ok(identity)
            }
            None if !self.files.accepts_tokens() => Err("this node accepts only certificates, not tokens".into()),
            None if self.files.tokens.is_none() => Err("the token is no JWT, and this node accepts no others".into()),
            None => Err("the token is unknown here, or was revoked".into()),
        }
    }

    /// How long a caller's certificate or token is still valid; `None` if it does not expire.
    pub fn time_left(&self, identity: &Identity) -> Option<Duration> {
        Some(Duration::from_millis(identity.expires_at_ms?.saturating_sub(self.clock.wall_ms())))
    }

    /// A number that grows whenever this node's certificate or its CAs are replaced.
    pub fn generation(&self) -> u64 {
        *self.generation.borrow()
    }

    /// Signals when tokens or the keys of an issuer are replaced, so that long-running calls can re-authenticate their callers.
    pub fn new_tokens(&self) -> watch::Receiver<()> {
        self.new_tokens.subscribe()
    }

    /// When this node's certificate expires, in milliseconds since 1970.
    pub fn expires_at_ms(&self) -> u64 {
        self.credentials().until_ms
    }

    /// Whether this node's certificate is valid for a host name or IP address. An SVID is valid for all.
    pub fn is_valid_for(&self, host: &str) -> bool {
        self.credentials().is_valid_for(host)
    }
}

/// The token of a call, if it has exactly one.
pub fn bearer_token(headers: &HeaderMap) -> Option<&str> {
    let mut values = headers.get_all(AUTHORIZATION).iter();
    let (scheme, token) = values.next()?.to_str().ok()?.split_once(' ')?;
    (scheme.eq_ignore_ascii_case("bearer") && values.next().is_none()).then(|| token.trim())
}

/// Formats untrusted text for a message: quoted, escaped and truncated.
fn quoted(text: &str) -> String {
    format!("{:?}", text.chars().take(200).collect::<String>())
}

#[cfg(test)]
mod tests;
