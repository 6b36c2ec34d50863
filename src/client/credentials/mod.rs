//! The certificates and the token of a client, and their rotation while it runs.
//!
//! The files are reloaded in the background, and immediately after a node rejects the credentials. A successful call
//! reads no files. If the new content is unusable, such as a new certificate with the old key, the previous credentials
//! stay in use. After a change, calls go over new connections (`transport/pool.rs`).
//!
//! A node checks credentials before it executes anything, so a refused attempt can always be repeated. The client
//! retries only if the files have just changed; at all other times the caller gets the refusal immediately.

mod server_id;
mod source;
mod tls;
mod token;

use std::{
    sync::{Arc, Mutex, Weak},
    time::Duration,
};

use meshstore_api::{Error, Result, proto::status::CA};
use tokio::time::Instant;
use tonic::metadata::AsciiMetadataValue;

pub use self::{source::CredentialSource, tls::Tls};
use crate::transport::endpoints::lock;

/// How often the files are read.
const RELOAD_INTERVAL: Duration = Duration::from_secs(2);
/// How long after a change of the files authentication failures are retried. A token may be half written, and nodes
/// need time to reload their own files.
const GRACE_PERIOD: Duration = Duration::from_secs(5);
/// How many times a new client rereads unusable files, and the pause before each read. The client may have started in
/// the middle of a rotation.
const START_REREADS: u32 = 4;
const START_PAUSE: Duration = Duration::from_millis(50);

/// Where the credentials come from, with the content that was read last, usable or not.
#[derive(Clone, Default, PartialEq)]
pub(crate) struct Sources {
    pub(crate) tls: Option<Tls>,
    pub(crate) token: Option<CredentialSource>,
}

/// Checked credentials.
#[derive(PartialEq)]
pub(crate) struct Credentials {
    pub(crate) tls: Option<Tls>,
    /// The `authorization` header with the token.
    pub(crate) authorization: Option<AsciiMetadataValue>,
}

/// Keeps the credentials of a client up to date.
pub(crate) struct CredentialProvider {
    /// Locked while the files are read, so a file system that hangs blocks only one thread.
    sources: Arc<tokio::sync::Mutex<Sources>>,
    has_files: bool,
    current: Mutex<Arc<Credentials>>,
    /// When a change of the files was last noticed.
    changed_at: Mutex<Option<Instant>>,
    /// Why the last reload failed for some of the files, whose previous content is therefore still in use.
    problem: Mutex<Option<Error>>,
}

impl CredentialProvider {
    /// Reads the credentials, and keeps reloading their files until the provider is dropped. Errors: `InvalidArgument`.
    pub(crate) fn start(mut sources: Sources) -> Result<Arc<Self>> {
        sources.named().try_for_each(|(name, source)| source.open(name))?;
        let has_files = sources.named().any(|(_, source)| source.is_file());
        let mut credentials = sources.credentials();
        for _ in 0..START_REREADS {
            if credentials.is_ok() || !has_files {
                break;
            }
            std::thread::sleep(START_PAUSE);
            sources.reread();
            credentials = sources.credentials();
        }
        let provider = Arc::new(Self {
            problem: Mutex::new(sources.problem()),
            sources: Arc::new(sources.into()),
            has_files,
            current: Mutex::new(Arc::new(credentials?)),
            changed_at: Mutex::default(),
        });
        if has_files {
            tokio::spawn(reload_periodically(Arc::downgrade(&provider)));
        }
        Ok(provider)
    }

    /// The credentials in use. It is the same `Arc` until they change.
    pub(crate) fn current(&self) -> Arc<Credentials> {
        Arc::clone(&lock(&self.current))
    }

    /// Whether a credential rotation may have caused `error` in the attempt that began at `started_at`, in which case a
    /// retry may succeed. Reads the files to find out, for at most `timeout`.
    pub(crate) async fn is_due_to_rotation(
        self: &Arc<Self>,
        error: &Error,
        started_at: Instant,
        timeout: Duration,
    ) -> bool {
        let is_refusal = match error {
            Error::Unauthenticated(_) => true,
            Error::InvalidArgument { field, .. } => field == CA,
            _ => false,
        };
        if !is_refusal || !self.has_files {
            return false;
        }
        // Boxed, since this is rarely reached and would otherwise make the future of every call larger.
        let _ = Box::pin(tokio::time::timeout(timeout, Arc::clone(self).reload())).await;
        lock(&self.changed_at).is_some_and(|changed_at| started_at < changed_at + GRACE_PERIOD)
    }

    /// If the client could not reload its credentials, adds the reason to a node's refusal. Logging it is not enough,
    /// since many programs do not show logs.
    pub(crate) fn explain(&self, error: Error) -> Error {
        match (error, &*lock(&self.problem)) {
            (Error::Unauthenticated(refusal), Some(problem)) => {
                Error::Unauthenticated(format!("{refusal}; the client cannot reload its files: {problem}"))
            }
            (error, _) => error,
        }
    }

    async fn reload(self: Arc<Self>) {
        let mut sources = Arc::clone(&self.sources).lock_owned().await;
        let reload = move || {
            let before = sources.clone();
            sources.reread();
            if *sources != before {
                self.update(&mut sources);
            }
        };
        // The task fails only when the runtime shuts down.
        let _ = tokio::task::spawn_blocking(reload).await;
    }

    /// Adopts the files that are valid. Certificates and token are independent, so an error in one does not block the other.
    fn update(&self, sources: &mut Sources) {
        let old = self.current();
        let new = Credentials {
            tls: sources.checked_tls().unwrap_or_else(|_| old.tls.clone()),
            authorization: sources.authorization().unwrap_or_else(|_| old.authorization.clone()),
        };
        if new != *old {
            tracing::debug!("the credentials were reloaded");
            *lock(&self.current) = Arc::new(new);
        }
        let problem = sources.problem();
        if let Some(problem) = &problem {
            tracing::warn!("the changed files cannot be used, so the previous content stays in use: {problem}");
        }
        *lock(&self.problem) = problem;
        *lock(&self.changed_at) = Some(Instant::now());
    }
}

impl Sources {
    /// Each source, with its name for messages.
    fn named(&mut self) -> impl Iterator<Item = (&'static str, &mut CredentialSource)> {
        self.tls.iter_mut().flat_map(Tls::named_sources).chain(self.token.iter_mut().map(|token| ("token", token)))
    }

    fn reread(&mut self) {
        self.named().for_each(|(_, source)| source.reread());
    }

    fn problem(&mut self) -> Option<Error> {
        let unreadable = self.named().find_map(|(name, source)| source.read_error(name));
        unreadable.or_else(|| self.credentials().err())
    }

    fn credentials(&self) -> Result<Credentials> {
        Ok(Credentials { tls: self.checked_tls()?, authorization: self.authorization()? })
    }

    fn checked_tls(&self) -> Result<Option<Tls>> {
        self.tls.iter().try_for_each(Tls::check)?;
        Ok(self.tls.clone())
    }

    fn authorization(&self) -> Result<Option<AsciiMetadataValue>> {
        let Some(token) = &self.token else { return Ok(None) };
        token::bearer(&String::from_utf8_lossy(token.content()), self.tls.is_some()).map(Some)
    }
}

async fn reload_periodically(provider: Weak<CredentialProvider>) {
    loop {
        tokio::time::sleep(RELOAD_INTERVAL).await;
        let Some(provider) = provider.upgrade() else { return };
        provider.reload().await;
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use tempfile::NamedTempFile;

    use super::*;

    /// A provider without TLS, and its token file.
    fn provider() -> (Arc<CredentialProvider>, NamedTempFile) {
        let file = NamedTempFile::new().unwrap();
        fs::write(&file, login_token("first")).unwrap();
        (CredentialProvider::start(Sources { tls: None, token: Some(file.path().into()) }).unwrap(), file)
    }

    fn login_token(name: &str) -> String {
        format!("{}{name}", meshstore_api::model::principal::LOGIN_TOKEN_PREFIX)
    }

    #[tokio::test(start_paused = true)]
    async fn refusals_are_retried_only_around_a_change() {
        let (provider, file) = provider();
        let refusal = Error::Unauthenticated("expired".into());
        let is_retried = async |error, started_at| provider.is_due_to_rotation(error, started_at, Duration::MAX).await;
        let before = Instant::now();
        assert!(!is_retried(&refusal, before).await);
        fs::write(&file, login_token("second")).unwrap();
        assert!(is_retried(&refusal, before).await);
        tokio::time::advance(GRACE_PERIOD / 2).await;
        assert!(is_retried(&refusal, Instant::now()).await, "the node may not know the new token yet");
        tokio::time::advance(GRACE_PERIOD).await;
        assert!(!is_retried(&refusal, Instant::now()).await);
        assert!(is_retried(&refusal, before).await, "a stream that is older than the change");
        assert!(!is_retried(&Error::PermissionDenied("no".into()), before).await);
    }

    #[tokio::test]
    async fn a_refusal_names_an_unusable_file_until_it_is_fixed() {
        let (provider, file) = provider();
        let refusal = async || {
            Arc::clone(&provider).reload().await;
            provider.explain(Error::Unauthenticated("expired".into())).to_string()
        };
        fs::write(&file, login_token("a b")).unwrap();
        assert!(refusal().await.ends_with("printable characters without spaces"));
        fs::remove_file(&file).unwrap();
        assert!(refusal().await.contains("its file cannot be read"));
        fs::write(&file, login_token("second")).unwrap();
        assert!(refusal().await.ends_with("expired"));
    }

    #[tokio::test]
    async fn an_unusable_file_changes_nothing() {
        let (provider, file) = provider();
        let first = provider.current();
        for unusable in ["", &login_token("a b"), "mst_needs_tls"] {
            fs::write(&file, unusable).unwrap();
            Arc::clone(&provider).reload().await;
            assert!(Arc::ptr_eq(&provider.current(), &first), "{unusable}");
        }
        file.close().unwrap();
        Arc::clone(&provider).reload().await;
        assert!(Arc::ptr_eq(&provider.current(), &first));
    }
}
