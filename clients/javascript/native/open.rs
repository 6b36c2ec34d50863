//! Opens and closes the backends, and dispatches calls to them.

use std::{path::PathBuf, time::Duration};

use bytes::Bytes;
use meshstore_api::{Error, Result};
use meshstore_client::{Builder, Client, CredentialSource, Tls, WatchBuilder};
use napi::bindgen_prelude::Either;
use napi_derive::napi;

use crate::{Refusal, Store, embedded::EmbeddedStore, value_or_refusal};

/// The options of `open`. The package has checked that they fit the backend.
#[napi(object)]
pub struct Settings {
    /// `memory`, `file`, `sqlite` or `cluster`.
    pub backend: String,
    /// The data directory, or the SQLite file.
    pub path: Option<String>,
    /// The maximum number of values in an in-memory store.
    pub capacity: Option<u32>,
    /// A connection string.
    pub url: Option<String>,
    /// The addresses of nodes, instead of a connection string.
    pub addresses: Option<Vec<String>>,
    /// How long a call may take, in milliseconds.
    pub deadline_ms: Option<u32>,
    /// The caller's token.
    pub token: Option<String>,
    /// The certificate of the cluster's CA, in PEM.
    pub ca: Option<String>,
    /// The caller's certificate, in PEM.
    pub cert: Option<String>,
    /// The key of that certificate, in PEM.
    pub key: Option<String>,
    /// The path of a file that holds the token, instead of `token`.
    pub token_file: Option<String>,
    /// The path of a file that holds the CA certificate, instead of `ca`.
    pub ca_file: Option<String>,
    /// The path of a file that holds the caller's certificate, instead of `cert`.
    pub cert_file: Option<String>,
    /// The path of a file that holds the key, instead of `key`.
    pub key_file: Option<String>,
    /// The SPIFFE ID that nodes must have.
    pub server_id: Option<String>,
}

/// Opens a store.
#[napi]
pub async fn open(settings: Settings) -> Either<Store, Refusal> {
    value_or_refusal(Backend::open(settings).await.map(Store::new))
}

/// An embedded store, or the client of a cluster.
#[derive(Clone)]
pub(crate) enum Backend {
    Embedded(EmbeddedStore),
    Cluster(Client),
}

/// The backends that run in this process.
pub(crate) enum EmbeddedKind {
    Memory,
    File,
    Sqlite,
}

impl Backend {
    async fn open(settings: Settings) -> Result<Self> {
        let kind = match settings.backend.as_str() {
            "memory" => EmbeddedKind::Memory,
            "file" => EmbeddedKind::File,
            "sqlite" => EmbeddedKind::Sqlite,
            "cluster" => return builder(settings)?.connect().await.map(Self::Cluster),
            other => return Err(Error::invalid("backend", other, "must be memory, file, sqlite or cluster")),
        };
        let path = PathBuf::from(settings.path.unwrap_or_default());
        EmbeddedStore::open(kind, path, settings.capacity).await.map(Self::Embedded)
    }

    pub(crate) async fn call(&self, path: &str, request: Bytes, transaction: Option<&str>) -> Result<Vec<u8>> {
        match (self, transaction) {
            (Self::Embedded(store), transaction) => store.call(path, request, transaction).await,
            (Self::Cluster(client), None) => client.call_encoded(path, request).await.map(Vec::from),
            (Self::Cluster(client), Some(id)) => client.inside(id)?.call_encoded(path, request).await.map(Vec::from),
        }
    }

    pub(crate) fn watch(&self, request: Bytes) -> Result<WatchBuilder> {
        match self {
            Self::Cluster(client) => client.watch_encoded(request),
            Self::Embedded(_) => Err(Error::Refused("only a cluster streams its changes".into())),
        }
    }

    pub(crate) async fn close(self) -> Result<()> {
        match self {
            Self::Embedded(store) => store.close().await,
            Self::Cluster(client) => {
                // A session that cannot be closed expires by itself, so the caller has nothing to do about it.
                let _ = client.close_session().await;
                Ok(())
            }
        }
    }
}

fn builder(settings: Settings) -> Result<Builder> {
    let mut builder = match settings.url {
        Some(url) => Builder::parse(&url)?,
        None => Client::builder().endpoints(settings.addresses.unwrap_or_default()),
    };
    if let Some(deadline_ms) = settings.deadline_ms {
        builder = builder.deadline(Duration::from_millis(deadline_ms.into()));
    }
    if let Some(token) = source(settings.token, settings.token_file) {
        builder = builder.token_file(token);
    }
    let Some(mut tls) = source(settings.ca, settings.ca_file).map(Tls::from_file) else { return Ok(builder) };
    if let Some((cert, key)) = source(settings.cert, settings.cert_file).zip(source(settings.key, settings.key_file)) {
        tls = tls.identity_files(cert, key);
    }
    if let Some(id) = settings.server_id {
        tls = tls.server_id(id);
    }
    Ok(builder.tls(tls))
}

fn source(content: Option<String>, path: Option<String>) -> Option<CredentialSource> {
    path.map(CredentialSource::from).or_else(|| Some(CredentialSource::preloaded(content?, None)))
}
