//! Hot reload of TLS certificates and tokens, so that they can be rotated without a restart.
//!
//! Files are read again every two seconds and on SIGHUP, and compared by content: tools that replace them (`mv`, a mounted
//! secret) do not always change the time of modification. Certificates and tokens are replaced independently, so an error in one
//! does not block the other. If new content is invalid, the old one stays in use, and the log says so. A token is valid until a
//! file without it was read. Certificates are verified when a connection opens, and their expiry with each call. Open connections
//! stay open when the authority changes.

use std::{
    fs::File,
    io::Read,
    path::Path,
    sync::{Arc, PoisonError},
    time::Duration,
};

use meshstore_api::model::text_file;
use tokio::{
    signal::unix::{SignalKind, signal},
    time::Instant,
};

use super::{
    Security,
    credentials::{Credentials, Pem},
    tokens::{self, Tokens},
};
use crate::{Clock, config::Tls};

/// How often the files are read.
const RELOAD_INTERVAL: Duration = Duration::from_secs(2);
/// From this long before the node's certificate expires, the log warns once a day.
const WARN_MS: u64 = 30 * DAY_MS;
const DAY_MS: u64 = 24 * 60 * 60 * 1_000;
/// Largest file with certificates or a key, in bytes.
const PEM_BYTES: u64 = 1 << 20;

/// The text of the files, or why they cannot be read.
#[derive(PartialEq, Eq)]
pub(super) struct FileContents {
    pem: Result<Pem, String>,
    tokens: Result<String, String>,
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
    /// Reads the files again, and replaces what has changed and is valid.
    pub fn reload(&self) -> Vec<Reloaded> {
        let new = FileContents::read(&self.files);
        let mut results = Vec::new();
        // No code panics while it holds this lock, and a partial change would only cause the files to be read again.
        let mut contents = self.contents.lock().unwrap_or_else(PoisonError::into_inner);
        if new.pem != contents.pem {
            results.push(match new.parse_credentials(&self.files, self.node, &self.clock) {
                Ok(credentials) => {
                    self.credentials.store(Arc::new(credentials));
                    Reloaded::Taken("certificates")
                }
                Err(rule) => Reloaded::Kept(rule),
            });
        }
        if new.tokens != contents.tokens {
            results.push(match new.parse_tokens(&self.files) {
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
        let mut last_warning = None::<Instant>;
        let day = Duration::from_millis(DAY_MS);
        loop {
            if last_warning.is_none_or(|last_warning| last_warning.elapsed() >= day) {
                self.warn_if_expiring();
                last_warning = Some(Instant::now());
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
                        last_warning = None;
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
    pub(super) fn read(files: &Tls) -> Self {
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

    pub(super) fn parse_credentials(
        &self,
        files: &Tls,
        node: u64,
        clock: &Arc<dyn Clock>,
    ) -> Result<Credentials, String> {
        let pem = self.pem.as_ref().map_err(Clone::clone)?;
        Credentials::new(pem, node, clock, files.allow_1_2).map_err(|rule| {
            let Tls { ca, cert, key, .. } = files;
            format!("{rule} (ca {}, cert {}, key {})", ca.display(), cert.display(), key.display())
        })
    }

    pub(super) fn parse_tokens(&self, files: &Tls) -> Result<Tokens, String> {
        let text = self.tokens.as_ref().map_err(Clone::clone)?;
        Tokens::parse(text, files.tokens.as_deref().unwrap_or(Path::new("")))
    }
}

fn read(name: &str, path: &Path, max_bytes: u64) -> Result<String, String> {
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
