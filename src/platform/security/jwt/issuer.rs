//! An issuer, and the task that keeps its keys current.
//!
//! Only that task fetches keys: regularly, and when no key matches. Callers wait for a fetch that began after they
//! arrived, so a key rotation fails no call, and any number of forged tokens causes one fetch per second. Keys stay in
//! use until the issuer lists others. A copy in the data directory is used after a restart.

use std::{
    fs,
    io::{self, Write as _},
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use arc_swap::{ArcSwap, ArcSwapOption};
use meshstore_api::{Error, Result, error::Cause, proto::v1::IssuerReport};
use serde_json::{Map, Value};
use tokio::{
    sync::{Notify, Semaphore, watch},
    time::{Instant, sleep_until, timeout},
};

use super::{
    fetch::{self, Discovery, blocking},
    keys::KeySet,
    token::{Jwt, Refusal},
};
use crate::{
    Clock,
    config::{JwtIssuer, KeySource},
    security::{
        quoted,
        reload::{RELOAD_INTERVAL, read},
        tokens::hash_of,
    },
};

/// How often keys are fetched, and so how long a withdrawn key may still be accepted.
const REFRESH_INTERVAL: Duration = Duration::from_secs(5 * 60);
/// How soon a failed fetch is repeated.
const RETRY_INTERVAL: Duration = Duration::from_secs(10);
/// The minimum time between two fetches.
const MIN_INTERVAL: Duration = Duration::from_secs(1);
/// The timeout for fetching the discovery document and the key set together.
const FETCH_TIMEOUT: Duration = fetch::TIMEOUT.saturating_mul(2);
/// How long a call waits for a fetch: enough for the one in progress and the next one.
const WAIT_TIMEOUT: Duration = FETCH_TIMEOUT.saturating_mul(2).saturating_add(MIN_INTERVAL);
/// The maximum number of calls that wait for a fetch. Their callers are not authenticated yet.
const MAX_WAITING: usize = 256;

/// An issuer of tokens.
pub struct Issuer {
    pub(in crate::security) config: JwtIssuer,
    pub(super) keys: ArcSwap<KeySet>,
    clock: Arc<dyn Clock>,
    discovery: ArcSwapOption<Discovery>,
    fetch_requested: Notify,
    last_fetch: watch::Sender<Option<Fetch>>,
    waiting: Semaphore,
}

/// A fetch that has ended.
struct Fetch {
    started_at: Instant,
    problem: Option<String>,
}

impl Issuer {
    /// Reads the files, and fetches nothing. Errors: which file has which problem.
    pub(super) fn open(config: &JwtIssuer, clock: &Arc<dyn Clock>) -> Result<Self, String> {
        fetch::ca_certificates(config)?;
        fetch::bearer_token(config)?;
        let mut keys = KeySet::default();
        if let KeySource::File(path) = &config.keys {
            keys = read_keys(path)?;
            if keys.0.is_empty() {
                return Err(format!(
                    "{} has no usable key: RSA of 2048 bits or more, P-256, P-384 or Ed25519",
                    path.display()
                ));
            }
        }
        Ok(Self {
            config: config.clone(),
            keys: ArcSwap::from_pointee(keys),
            clock: Arc::clone(clock),
            discovery: ArcSwapOption::empty(),
            fetch_requested: Notify::new(),
            last_fetch: watch::Sender::new(None),
            waiting: Semaphore::new(MAX_WAITING),
        })
    }

    /// Its discovery document, as it was fetched last. Errors: `Unavailable`.
    pub async fn discovery(&self) -> Result<Arc<Discovery>> {
        match self.discovery.load_full() {
            Some(known) => Ok(known),
            None => self.discover().await.map_err(|reason| {
                tracing::warn!(issuer = self.config.issuer, "cannot get the discovery document: {reason}");
                self.unavailable("the node's log says why")
            }),
        }
    }

    /// The claims of one of its tokens, after checking signature, issuer, audience and times. Errors: `Unauthenticated`;
    /// `Unavailable`.
    pub async fn verified_claims(&self, token: &str) -> Result<Map<String, Value>> {
        let token = Jwt::parse(token).map_err(Error::Unauthenticated)?;
        if self.lacks_key_of(&token) {
            self.await_fetch().await;
        }
        self.verify(&token, &self.keys.load())?;
        Ok(token.claims)
    }

    pub(super) fn verify(&self, token: &Jwt<'_>, keys: &KeySet) -> Result<()> {
        let issuer = &self.config.issuer;
        let is_queue_full = self.waiting.available_permits() == 0;
        let reason = match token.verify(&self.config, keys, self.clock.wall_ms()) {
            Ok(()) => return Ok(()),
            Err(Refusal::Invalid(reason)) => reason,
            Err(Refusal::WrongSignature)
                if !is_queue_full && (token.key_id().is_some() || self.problem().is_none()) =>
            {
                format!("the token's signature is wrong: it was changed, or {issuer} has not made it")
            }
            // The cause may name files and internal hosts, which an unauthenticated caller must not see.
            Err(_) if is_queue_full || self.problem().is_some() => {
                return Err(self.unavailable(
                    "the token's key is not known here yet; `meshstore doctor` and the node's log say more",
                ));
            }
            Err(_) => {
                format!(
                    "the token is signed with the key {}, which {issuer} does not list",
                    quoted(token.key_id().unwrap_or_default())
                )
            }
        };
        Err(Error::Unauthenticated(reason))
    }

    /// Whether newer keys could make a token valid. Some issuers give a new key the id of the old one, or none.
    pub(super) fn lacks_key_of(&self, token: &Jwt<'_>) -> bool {
        let verified = token.verify(&self.config, &self.keys.load(), self.clock.wall_ms());
        matches!(verified, Err(Refusal::UnknownKey | Refusal::WrongSignature))
    }

    /// Requests a fetch, and waits until it has ended.
    pub(super) async fn await_fetch(&self) {
        let Ok(_waiting) = self.waiting.try_acquire() else { return };
        let arrived = Instant::now();
        self.fetch_requested.notify_one();
        let mut fetches = self.last_fetch.subscribe();
        let fetched = fetches.wait_for(|last| last.as_ref().is_some_and(|last| last.started_at >= arrived));
        // After a timeout the token is verified with the current keys.
        let _ = timeout(WAIT_TIMEOUT, fetched).await;
    }

    /// Uses the keys that an earlier process has saved, if any.
    pub(super) fn restore_keys(&self, data_dir: &Path) {
        if let Some(keys) = self.cache_path_in(data_dir).and_then(|cache_path| read_keys(&cache_path).ok()) {
            self.keys.store(Arc::new(keys));
        }
    }

    /// Keeps the keys current, and notifies `changes` of new ones. Never returns.
    pub(super) async fn keep_keys_current(&self, data_dir: &Path, changes: &watch::Sender<()>) {
        let cache_path = self.cache_path_in(data_dir);
        loop {
            let started_at = Instant::now();
            if self.refresh(cache_path.as_deref()).await {
                changes.send_replace(());
            }
            let interval = match &self.config.keys {
                KeySource::File(_) => RELOAD_INTERVAL,
                _ if self.problem().is_some() => RETRY_INTERVAL,
                _ => REFRESH_INTERVAL,
            };
            let _ = timeout(interval, self.fetch_requested.notified()).await;
            sleep_until(started_at + MIN_INTERVAL).await;
        }
    }

    /// Fetches the keys once. Returns whether they have changed.
    pub(super) async fn refresh(&self, cache_path: Option<&Path>) -> bool {
        let issuer = &self.config.issuer;
        let started_at = Instant::now();
        let fetched = timeout(FETCH_TIMEOUT, self.fetch_keys(cache_path))
            .await
            .unwrap_or_else(|_| Err("no response in time".into()));
        let problem = fetched.as_ref().err().cloned();
        if let Some(reason) = problem.as_ref().filter(|_| problem != self.problem()) {
            tracing::warn!(issuer, "cannot get the keys of an issuer, so the known ones stay in use: {reason}");
        }
        let new_keys = fetched.ok().filter(|keys| *keys != **self.keys.load());
        let has_changed = new_keys.is_some();
        if let Some(keys) = new_keys {
            tracing::info!(issuer, keys = keys.0.len(), "new keys of an issuer are in use");
            self.keys.store(Arc::new(keys));
        }
        self.last_fetch.send_replace(Some(Fetch { started_at, problem }));
        has_changed
    }

    pub(super) fn report(&self) -> IssuerReport {
        IssuerReport {
            issuer: self.config.issuer.clone(),
            keys: self.keys.load().0.len() as u64,
            problem: self.problem().unwrap_or_default(),
        }
    }

    async fn fetch_keys(&self, cache_path: Option<&Path>) -> Result<KeySet, String> {
        let url = match self.config.keys.clone() {
            KeySource::File(path) => return blocking(move || read_keys(&path)).await,
            KeySource::Url(url) => url,
            KeySource::Discovery => {
                self.discover().await.or_else(|reason| self.discovery.load_full().ok_or(reason))?.jwks_uri.clone()
            }
        };
        let json = fetch::get(&self.config, &url).await?;
        let keys = KeySet::parse(&json).map_err(|reason| format!("{url} {reason}"))?;
        if let Some(cache_path) = cache_path.map(Path::to_owned) {
            let saved = blocking(move || {
                save(&cache_path, &json).map_err(|error| format!("{}: {error}", cache_path.display()))
            });
            if let Err(reason) = saved.await {
                tracing::warn!("cannot save the keys of an issuer for the next start: {reason}");
            }
        }
        Ok(keys)
    }

    async fn discover(&self) -> Result<Arc<Discovery>, String> {
        let found = Arc::new(fetch::discover(&self.config).await?);
        self.discovery.store(Some(Arc::clone(&found)));
        Ok(found)
    }

    /// Where fetched keys are saved. The name depends on their source, so that a new source does not inherit the keys
    /// of the old one.
    fn cache_path_in(&self, data_dir: &Path) -> Option<PathBuf> {
        let url = match &self.config.keys {
            KeySource::File(_) => return None,
            KeySource::Url(url) => url,
            KeySource::Discovery => "",
        };
        let hash = hash_of(&format!("{} {url}", self.config.issuer));
        Some(data_dir.join(format!("jwks-{:016x}.json", u64::from_be_bytes(*hash.first_chunk()?))))
    }

    pub(super) fn problem(&self) -> Option<String> {
        self.last_fetch.borrow().as_ref()?.problem.clone()
    }

    fn unavailable(&self, reason: &str) -> Error {
        Error::unavailable(Cause::Other, format!("the issuer {} cannot be asked: {reason}", self.config.issuer))
    }
}

fn read_keys(path: &Path) -> Result<KeySet, String> {
    KeySet::parse(read("jwks_file", path, fetch::MAX_BYTES)?.as_bytes())
        .map_err(|reason| format!("{} {reason}", path.display()))
}

fn save(path: &Path, json: &[u8]) -> io::Result<()> {
    if fs::read(path).is_ok_and(|saved| saved == json) {
        return Ok(());
    }
    let temporary = path.with_extension("new");
    let mut file = fs::File::create(&temporary)?;
    file.write_all(json)?;
    file.sync_all()?;
    fs::rename(temporary, path)
}
