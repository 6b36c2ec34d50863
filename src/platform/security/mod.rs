//! Authentication of callers, and encryption of connections: mutual TLS and bearer tokens.
//!
//! * **Connections**: [`Security::net`] puts TLS around a network (`net.rs`). Nodes authenticate each other by certificates of
//!   one authority, which name them (`credentials.rs`). The gate for peers requires that the certificate is for the node that the
//!   call names, so a stolen certificate gives access as one node only. Clients have a certificate or send a token (`tokens.rs`).
//! * **Callers**: [`Security::authenticate`] determines the [`Principal`] of a call.
//! * **Kinds of callers**: `caller_kind.rs` refuses unknown callers, and peer calls of clients. Permissions (RBAC) are checked
//!   in `server/execution/permissions.rs`.
//! * **Certificates**: `issue.rs` is the authority behind `meshstore security`.
//! * **Rotation**: `reload.rs` reloads certificates and tokens while the node runs.
//!
//! Invariants: a node with TLS serves no unknown callers, and accepts nothing in plain text. Secrets are never logged, and never
//! part of an error.

pub mod caller_kind;
mod credentials;
pub mod issue;
pub mod login;
mod net;
mod reload;
mod report;
pub mod tokens;

use std::sync::{Arc, Mutex};

use arc_swap::ArcSwap;
use http::{HeaderMap, header::AUTHORIZATION};
use meshstore_api::{
    error::{Error, Fault, Result},
    model::Principal,
};
use tokio::sync::watch;

pub use self::{
    caller_kind::{Access, Denied, decide},
    net::Callers,
    reload::Reloaded,
    report::certificates_in,
};
use self::{
    credentials::{Credentials, SCHEME},
    net::TlsNet,
    reload::FileContents,
    tokens::Tokens,
};
use crate::{Clock, Net, config::Tls, net::Proof};

#[doc(hidden)] // Released name.
pub use self::caller_kind as decide;

/// The security state of a node with TLS.
pub struct Security {
    files: Tls,
    node: u64,
    clock: Arc<dyn Clock>,
    credentials: ArcSwap<Credentials>,
    tokens: ArcSwap<Tokens>,
    new_tokens: watch::Sender<()>,
    /// The content that was read last, valid or not, so that each problem is logged only once.
    contents: Mutex<FileContents>,
}

impl Security {
    /// Reads the files of a node. Errors: which file has which problem.
    pub fn open(files: &Tls, node: u64, clock: &Arc<dyn Clock>) -> std::result::Result<Arc<Self>, Fault> {
        let contents = FileContents::read(files);
        let to_fault = |rule: &str| Fault::new(format!("TLS cannot be used: {rule}"));
        let credentials = contents.parse_credentials(files, node, clock).map_err(|rule| to_fault(&rule))?;
        let tokens = contents.parse_tokens(files).map_err(|rule| to_fault(&rule))?;
        Ok(Arc::new(Self {
            files: files.clone(),
            node,
            clock: Arc::clone(clock),
            credentials: ArcSwap::from_pointee(credentials),
            tokens: ArcSwap::from_pointee(tokens),
            new_tokens: watch::Sender::new(()),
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

    /// The principal of a call, given the proof of its connection and its headers. A token takes precedence over a certificate,
    /// which may belong to a gateway.
    ///
    /// Errors: `Unauthenticated`.
    pub fn authenticate(&self, proof: &Proof, headers: &HeaderMap) -> Result<Principal> {
        if *proof == Proof::Plain {
            return Err(Error::Unauthenticated("this node speaks TLS only".into()));
        }
        // An invalid certificate is refused even if the call also has a valid token.
        if let Proof::Foreign(why) = proof {
            return Err(Error::Unauthenticated(format!("this node refuses the client's certificate, which {why}")));
        }
        let now_ms = self.clock.wall_ms();
        let mut authorizations = headers.get_all(AUTHORIZATION).iter();
        if let Some(authorization) = authorizations.next() {
            let token = authorization.to_str().ok().and_then(|text| text.split_once(' '));
            let token = token.filter(|(scheme, _)| scheme.eq_ignore_ascii_case("bearer"));
            return match token {
                Some((_, token)) if authorizations.next().is_none() => self.authenticate_token(token.trim(), now_ms),
                _ => Err(Error::Unauthenticated(
                    "there must be exactly one authorization header, and it must be: Bearer TOKEN".into(),
                )),
            };
        }
        match proof {
            Proof::Certified(certified) if certified.name.is_empty() => Err(Error::Unauthenticated(format!(
                "the client's certificate names nobody: it needs one name like {SCHEME}service/NAME among its \
                 alternative names"
            ))),
            Proof::Certified(certified) if certified.until_ms <= now_ms => {
                let until = tokens::date(certified.until_ms);
                Err(Error::Unauthenticated(format!("the client's certificate has expired, on {until}")))
            }
            Proof::Certified(certified) => certified
                .name
                .parse()
                .map_err(|rule| Error::Unauthenticated(format!("the name in the client's certificate: {rule}"))),
            Proof::Plain | Proof::Encrypted | Proof::Foreign(_) => {
                Err(Error::Unauthenticated("the call has neither a token nor a certificate".into()))
            }
        }
    }

    fn authenticate_token(&self, text: &str, now_ms: u64) -> Result<Principal> {
        let tokens = self.tokens.load();
        match tokens.find(text) {
            Some(token) if token.has_expired(now_ms) => {
                let expired = token.expires_ms.map(tokens::date).unwrap_or_default();
                Err(Error::Unauthenticated(format!("the token {} has expired, on {expired}", token.id)))
            }
            Some(token) => Ok(token.principal.clone()),
            None if self.files.tokens.is_none() => {
                Err(Error::Unauthenticated("this node accepts only certificates, not tokens".into()))
            }
            None => Err(Error::Unauthenticated("the token is unknown here, or was revoked".into())),
        }
    }

    /// Tells when the tokens are replaced, so that calls which last long can authenticate their callers again.
    pub fn new_tokens(&self) -> watch::Receiver<()> {
        self.new_tokens.subscribe()
    }

    /// When this node's certificate expires, in milliseconds since 1970.
    pub fn expires_at_ms(&self) -> u64 {
        self.credentials().until_ms
    }

    /// Whether this node's certificate is valid for a host name or IP address.
    pub fn is_valid_for(&self, host: &str) -> bool {
        self.credentials().is_valid_for(host)
    }
}

#[cfg(test)]
mod tests;
