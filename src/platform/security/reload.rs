//! Hot reload of TLS certificates and tokens, so that they can be rotated without a restart.
//!
//! Files are read again every two seconds and on SIGHUP, and compared by content: tools that replace them (`mv`, a
//! mounted secret) do not always change the time of modification. Certificates and tokens are replaced independently,
//! so an error in one does not block the other. If the new content is invalid, the old content stays in use, and an
//! error is logged. A token stays valid until a file without it has been read. Certificates are verified when a
//! connection opens, and their expiry with each call. `lifetime.rs` describes what happens to open connections.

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
    Security, bundle,
    credentials::{Credentials, Pem},
    tokens::{self, Tokens},
    trust::is_bundle,
};
use crate::{
    Clock,
    config::{Tls, TrustDomain},
};

/// How often the files are read.
pub(super) const RELOAD_INTERVAL: Duration = Duration::from_secs(2);
/// How long the files may be inconsistent before that is logged. A certificate and its key are replaced one after the
/// other.
const SETTLE_TIME: Duration = Duration::from_secs(1);
/// How long a handshake waits for the files. If reading them hangs, connections must still open.
const EARLY_RELOAD_TIMEOUT: Duration = Duration::from_millis(100);
/// From this long before the node's certificate expires, the log warns once a day.
pub(super) const EXPIRY_WARNING_MS: u64 = 30 * DAY_MS;
pub(super) const DAY_MS: u64 = 24 * 60 * 60 * 1_000;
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
    /// The new content has this problem, so the old content stays in use.
    Kept(String),
}

impl Security {
    /// Reads the files again, and replaces what has changed and is valid.
    pub fn reload(&self) -> Vec<Reloaded> {
        let new = FileContents::read(&self.files);
        let mut results = Vec::new();
        // No code panics while it holds this lock, and a partial change would only cause the files to be read again.
        let mut contents = self.contents.lock().unwrap_or_else(PoisonError::into_inner);
        let has_changed = new.pem != contents.pem;
        // Files that were refused are tried again, since a certificate may not have been valid yet.
        match new.pem.as_ref().map_err(Clone::clone).and_then(|pem| self.use_certificates(pem)) {
            Ok(is_new) if is_new || has_changed => results.push(Reloaded::Taken("certificates")),
            Ok(_) => {}
            Err(reason) => {
                results.extend(has_changed.then_some(Reloaded::Kept(reason)));
                if self.use_all_but_broken_bundles() == Ok(true) {
                    results.push(Reloaded::Taken("certificates"));
                }
            }
        }
        if new.tokens != contents.tokens {
            results.push(match new.parse_tokens(&self.files) {
                Ok(tokens) => {
                    self.new_tokens.send_modify(|()| self.tokens.store(Arc::new(tokens)));
                    Reloaded::Taken("tokens")
                }
                Err(reason) => Reloaded::Kept(reason),
            });
        }
        *contents = new;
        results
    }

    /// Switches to these certificates, and returns whether they differ from those in use. Errors: why they cannot be used.
    fn use_certificates(&self, pem: &Pem) -> Result<bool, String> {
        if *pem == self.credentials().pem {
            return Ok(false);
        }
        self.credentials.store(Arc::new(parse_credentials(pem, &self.files, self.node, &self.clock)?));
        self.generation.send_modify(|generation| *generation += 1);
        Ok(true)
    }

    /// Switches to the new files, except that each broken bundle keeps its previous content. Otherwise a broken bundle
    /// of another domain would block the renewal of this node's SVID.
    fn use_all_but_broken_bundles(&self) -> Result<bool, String> {
        let mut bundles = self.credentials().pem.bundles.clone();
        for (bundle, domain) in bundles.iter_mut().zip(&self.files.spiffe) {
            if let Some(new) = read_bundle(domain).ok().filter(|new| is_bundle(new)) {
                *bundle = new;
            }
        }
        // A bundle that is valid by itself may mix domains in a way that cannot be used.
        self.use_certificates(&read_pem_with(&self.files, bundles)?)
            .or_else(|_| self.use_certificates(&read_pem_with(&self.files, self.credentials().pem.bundles.clone())?))
    }

    /// Reloads the certificates before the next regular reload is due, since the other end of a connection may have
    /// switched to a new CA a moment earlier. The next regular reload logs the result.
    pub(super) async fn reload_early(self: &Arc<Self>) {
        let security = Arc::clone(self);
        let reload = async {
            let guard = Arc::clone(&self.early_reload).lock_owned().await;
            let reload = move || {
                let _guard = guard;
                security.use_certificates(&read_pem(&security.files)?)
            };
            tokio::task::spawn_blocking(reload).await
        };
        let _ = tokio::time::timeout(EARLY_RELOAD_TIMEOUT, reload).await;
    }

    /// Like [`Self::reload`], but omits problems that are gone after `SETTLE_TIME`.
    async fn reload_settled(self: &Arc<Self>) -> Vec<Reloaded> {
        let reload = || {
            let security = Arc::clone(self);
            // Reading may block for long, for example on a network file system.
            tokio::task::spawn_blocking(move || security.reload())
        };
        let is_applied = |result: &Reloaded| matches!(result, Reloaded::Taken(_));
        let mut results = reload().await.unwrap_or_default();
        if !results.iter().all(is_applied) {
            tokio::time::sleep(SETTLE_TIME).await;
            results.extend(reload().await.unwrap_or_default());
            if self.check_files().is_ok() {
                results.retain(is_applied);
            }
        }
        results
    }

    /// Reads the files again when they have changed, and on SIGHUP. Never returns.
    pub async fn watch(self: Arc<Self>) {
        let mut hangup = signal(SignalKind::hangup()).ok();
        let mut last_warning = None::<Instant>;
        let day = Duration::from_millis(DAY_MS);
        loop {
            let is_due = self.renew_by_ms() < self.clock.wall_ms();
            if is_due && last_warning.is_none_or(|last_warning| last_warning.elapsed() >= day) {
                let cert = self.files.cert.display();
                let until = tokens::date(self.expires_at_ms());
                tracing::warn!("{cert} expires on {until}: renew it, or all connections will fail then");
                last_warning = Some(Instant::now());
            }
            let next_hangup = async {
                match &mut hangup {
                    Some(hangup) => hangup.recv().await,
                    None => std::future::pending().await,
                }
            };
            let got_hangup = tokio::time::timeout(RELOAD_INTERVAL, next_hangup).await.is_ok();
            let results = self.reload_settled().await;
            if got_hangup && results.is_empty() {
                tracing::info!("SIGHUP: certificates and tokens have not changed");
            }
            for result in results {
                match result {
                    Reloaded::Taken(subject) => {
                        tracing::info!("{subject} were reloaded, and are now in use");
                        last_warning = None;
                    }
                    Reloaded::Kept(reason) => tracing::error!(
                        "the changed files cannot be used, so the previous content stays in use: {reason}"
                    ),
                }
            }
        }
    }

    /// By when this node's certificate should be replaced, in milliseconds since 1970.
    pub fn renew_by_ms(&self) -> u64 {
        let credentials = self.credentials();
        credentials.renew_by_ms.unwrap_or(credentials.until_ms.saturating_sub(EXPIRY_WARNING_MS))
    }
}

impl FileContents {
    pub(super) fn read(files: &Tls) -> Self {
        let tokens = match &files.tokens {
            None => Ok(String::new()),
            Some(path) => read("tokens", path, tokens::FILE_BYTES),
        };
        Self { pem: read_pem(files), tokens }
    }

    pub(super) fn parse_credentials(
        &self,
        files: &Tls,
        node: u64,
        clock: &Arc<dyn Clock>,
    ) -> Result<Credentials, String> {
        parse_credentials(self.pem.as_ref().map_err(Clone::clone)?, files, node, clock)
    }

    pub(super) fn parse_tokens(&self, files: &Tls) -> Result<Tokens, String> {
        let text = self.tokens.as_ref().map_err(Clone::clone)?;
        Tokens::parse(text, files.tokens.as_deref().unwrap_or(Path::new("")))
    }
}

fn parse_credentials(pem: &Pem, files: &Tls, node: u64, clock: &Arc<dyn Clock>) -> Result<Credentials, String> {
    Credentials::new(pem, node, clock, files).map_err(|reason| {
        let ca = files.authority().map(|ca| format!("ca {}, ", ca.display())).unwrap_or_default();
        format!("{reason} ({ca}cert {}, key {})", files.cert.display(), files.key.display())
    })
}

fn read_pem(files: &Tls) -> Result<Pem, String> {
    read_pem_with(files, files.spiffe.iter().map(read_bundle).collect::<Result<_, _>>()?)
}

fn read_bundle(domain: &TrustDomain) -> Result<String, String> {
    read("bundle", &domain.bundle, PEM_BYTES).map(bundle::to_pem)
}

fn read_pem_with(files: &Tls, bundles: Vec<String>) -> Result<Pem, String> {
    let read = |name: &str, path: &Path| read(name, path, PEM_BYTES);
    Ok(Pem {
        ca: files.authority().map(|ca| read("ca", ca)).transpose()?,
        bundles,
        cert: read("cert", &files.cert)?,
        key: read("key", &files.key)?,
    })
}

pub(super) fn read(name: &str, path: &Path, max_bytes: u64) -> Result<String, String> {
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
        Ok(_) => text_file::text(bytes).map_err(|reason| format!("the {name} {}: {reason}", path.display())),
        Err(error) => Err(format!("cannot read the {name} {}: {error}", path.display())),
    }
}
