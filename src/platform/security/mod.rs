//! Authentication of callers, and encryption of connections.
//!
//! * **Connections**: [`Security::net`] puts TLS around a network (`net.rs`). Nodes authenticate each other by certificates of
//!   one authority, which name them (`credentials.rs`). The gate for peers requires that the certificate is for the node that the
//!   call names, so a stolen certificate gives access as one node only. Clients have a certificate or send a token (`tokens.rs`).
//! * **Callers**: [`Security::authenticate`] determines the [`Principal`] of a call.
//! * **Decisions**: `decide.rs` is the first check of every call. Access to stored data is decided by policy (`model::policy`).
//! * **Certificates**: `issue.rs` is the authority behind `meshstore security`.
//!
//! Files are read again every two seconds and on SIGHUP, and compared by content: tools that replace them (`mv`, a mounted
//! secret) do not always change the time of modification. Certificates and tokens are replaced independently, so an error in one
//! does not block the other. If new content is invalid, the old one stays in use, and the log says so. A token is valid until a
//! file without it was read. Certificates are verified when a connection opens, and their expiry with each call. Open connections
//! stay open when the authority changes.
//!
//! Invariants: a node with TLS serves no unknown callers, and accepts nothing in plain text. Secrets are never logged, and never
//! part of an error.

mod credentials;
pub mod decide;
pub mod issue;
mod net;
mod report;
pub mod tokens;

use std::{
    fs::File,
    io::Read,
    path::Path,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use arc_swap::ArcSwap;
use http::{HeaderMap, header::AUTHORIZATION};
use meshstore_api::{
    error::{Error, Fault, Result},
    model::{Principal, text_file},
};
use tokio::{
    signal::unix::{SignalKind, signal},
    sync::watch,
    time::Instant,
};

use self::{
    credentials::{Credentials, Pem, SCHEME},
    net::TlsNet,
    tokens::Tokens,
};
pub use self::{
    decide::{Access, Denied, decide},
    net::Callers,
    report::certificates_in,
};
use crate::{Clock, Net, config::Tls, net::Proof};

/// How often the files are read.
const RELOAD_INTERVAL: Duration = Duration::from_secs(2);
/// From this long before the node's certificate expires, the log warns once a day.
const WARN_MS: u64 = 30 * DAY_MS;
const DAY_MS: u64 = 24 * 60 * 60 * 1_000;
/// Largest file with certificates or a key, in bytes.
const PEM_BYTES: u64 = 1 << 20;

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

#[derive(PartialEq, Eq)]
struct FileContents {
    pem: std::result::Result<Pem, String>,
    tokens: std::result::Result<String, String>,
}

/// The result of reading the files again.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reloaded {
    /// The named part (certificates or tokens) was replaced.
    Taken(&'static str),
    /// The new content has this problem, so the old one stays in use.
    Kept(String),
}

impl Security {
    /// Reads the files of a node. Errors: which file has which problem.
    pub fn open(files: &Tls, node: u64, clock: &Arc<dyn Clock>) -> std::result::Result<Arc<Self>, Fault> {
        let contents = FileContents::read(files);
        let to_fault = |rule: &str| Fault::new(format!("TLS cannot be used: {rule}"));
        let credentials = credentials(&contents, files, node, clock).map_err(|rule| to_fault(&rule))?;
        let tokens = tokens(&contents, files).map_err(|rule| to_fault(&rule))?;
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
                Some((_, token)) if authorizations.next().is_none() => self.by_token(token.trim(), now_ms),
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

    fn by_token(&self, text: &str, now_ms: u64) -> Result<Principal> {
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

    /// Reads the files again, and replaces what has changed and is valid.
    pub fn reload(&self) -> Vec<Reloaded> {
        let new = FileContents::read(&self.files);
        let mut results = Vec::new();
        // No code panics while it holds this lock, and a partial change would only cause the files to be read again.
        let mut contents = self.contents.lock().unwrap_or_else(PoisonError::into_inner);
        if new.pem != contents.pem {
            results.push(match credentials(&new, &self.files, self.node, &self.clock) {
                Ok(credentials) => {
                    self.credentials.store(Arc::new(credentials));
                    Reloaded::Taken("certificates")
                }
                Err(rule) => Reloaded::Kept(rule),
            });
        }
        if new.tokens != contents.tokens {
            results.push(match tokens(&new, &self.files) {
                Ok(tokens) => {
                    self.new_tokens.send_modify(|()| self.tokens.store(Arc::new(tokens)));
                    Reloaded::Taken("tokens")
                }
                Err(rule) => Reloaded::Kept(rule),
            });
        }
        *contents = new;
        results
    }

    /// Reads the files again when they have changed, and on SIGHUP. Never returns.
    pub async fn watch(self: Arc<Self>) {
        let mut hangup = signal(SignalKind::hangup()).ok();
        let mut warned = None::<Instant>;
        let day = Duration::from_millis(DAY_MS);
        loop {
            if warned.is_none_or(|warned| warned.elapsed() >= day) {
                self.warn_if_expiring();
                warned = Some(Instant::now());
            }
            let next_hangup = async {
                match &mut hangup {
                    Some(hangup) => hangup.recv().await,
                    None => std::future::pending().await,
                }
            };
            let got_hangup = tokio::time::timeout(RELOAD_INTERVAL, next_hangup).await.is_ok();
            let security = Arc::clone(&self);
            // Reading may block for long, for example on a network file system.
            let Ok(results) = tokio::task::spawn_blocking(move || security.reload()).await else { continue };
            if got_hangup && results.is_empty() {
                tracing::info!("SIGHUP: certificates and tokens have not changed");
            }
            for result in results {
                match result {
                    Reloaded::Taken(what) => {
                        tracing::info!("{what} were reloaded, and are now in use");
                        warned = None;
                    }
                    Reloaded::Kept(rule) => tracing::error!(
                        "the changed files cannot be used, so the previous content stays in use: {rule}"
                    ),
                }
            }
        }
    }

    fn warn_if_expiring(&self) {
        let until_ms = self.expires_at_ms();
        if until_ms.saturating_sub(self.clock.wall_ms()) < WARN_MS {
            let cert = self.files.cert.display();
            tracing::warn!("{cert} expires on {}: renew it, or all connections will fail then", tokens::date(until_ms));
        }
    }
}

impl FileContents {
    fn read(files: &Tls) -> Self {
        let pem = || {
            let read = |name, path| read(name, path, PEM_BYTES);
            Ok(Pem { ca: read("ca", &files.ca)?, cert: read("cert", &files.cert)?, key: read("key", &files.key)? })
        };
        let tokens = match &files.tokens {
            None => Ok(String::new()),
            Some(path) => read("tokens", path, tokens::FILE_BYTES),
        };
        Self { pem: pem(), tokens }
    }
}

fn read(name: &str, path: &Path, max_bytes: u64) -> std::result::Result<String, String> {
    let mut bytes = Vec::new();
    let length = File::open(path).and_then(|file| file.take(max_bytes + 1).read_to_end(&mut bytes));
    match length {
        Ok(length) if length as u64 > max_bytes => {
            Err(format!("the {name} {} is longer than {max_bytes} bytes", path.display()))
        }
        // The first bytes of every certificate and key in DER.
        Ok(_) if bytes.starts_with(&[0x30, 0x82]) => Err(format!(
            "the {name} {} is in DER format, but must be in PEM: convert it with `openssl x509 -inform der`",
            path.display()
        )),
        Ok(_) => text_file::text(bytes).map_err(|why| format!("the {name} {}: {why}", path.display())),
        Err(error) => Err(format!("cannot read the {name} {}: {error}", path.display())),
    }
}

fn credentials(
    contents: &FileContents,
    files: &Tls,
    node: u64,
    clock: &Arc<dyn Clock>,
) -> std::result::Result<Credentials, String> {
    let pem = contents.pem.as_ref().map_err(Clone::clone)?;
    Credentials::new(pem, node, clock, files.allow_1_2).map_err(|rule| {
        let Tls { ca, cert, key, .. } = files;
        format!("{rule} (ca {}, cert {}, key {})", ca.display(), cert.display(), key.display())
    })
}

fn tokens(contents: &FileContents, files: &Tls) -> std::result::Result<Tokens, String> {
    let text = contents.tokens.as_ref().map_err(Clone::clone)?;
    Tokens::parse(text, files.tokens.as_deref().unwrap_or(Path::new("")))
}

#[cfg(test)]
mod tests;
