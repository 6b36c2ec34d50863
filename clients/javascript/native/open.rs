//! Opens and closes the backends, and dispatches calls to them.

use std::{fmt::Display, path::PathBuf, time::Duration};

use bytes::Bytes;
use meshstore_api::{Error, Result};
use meshstore_client::{Builder, Client, Tls, WatchBuilder};
use meshstore_embedded::{Embedded, Memory, sqlite::Sqlite};
use napi::bindgen_prelude::Either;
use napi_derive::napi;
use tokio::task::spawn_blocking;

use crate::{Refusal, Store, value_or_refusal};

/// The options of `open`. The package has checked that they fit the backend.
#[napi(object)]
pub struct Settings {
    /// `memory`, `file`, `sqlite` or `cluster`.
    pub backend: String,
    /// The data directory, or the SQLite file.
    pub path: Option<String>,
    /// A connection string.
    pub url: Option<String>,
    /// The addresses of nodes, instead of a connection string.
    pub addresses: Option<Vec<String>>,
    /// How long a call may take, in milliseconds.
    pub deadline_ms: Option<u32>,
    /// The caller's token.
    pub token: Option<String>,
    /// The certificate of the cluster's authority, in PEM.
    pub ca: Option<String>,
    /// The caller's certificate, in PEM.
    pub cert: Option<String>,
    /// The key of that certificate, in PEM.
    pub key: Option<String>,
}

/// Opens a store.
#[napi]
pub async fn open(settings: Settings) -> Either<Store, Refusal> {
    value_or_refusal(Backend::open(settings).await.map(Store::new))
}

/// An embedded store, or the client of a cluster.
#[derive(Clone)]
pub(crate) enum Backend {
    Memory(Memory),
    File(Embedded),
    Sqlite(Sqlite),
    Cluster(Client),
}

impl Backend {
    async fn open(settings: Settings) -> Result<Self> {
        let path = PathBuf::from(settings.path.clone().unwrap_or_default());
        match settings.backend.as_str() {
            "memory" => Memory::new().map(Self::Memory).map_err(unavailable),
            "file" => Embedded::open(&path).await.map(Self::File).map_err(unavailable),
            "sqlite" => {
                let opened = spawn_blocking(move || Sqlite::open(&path)).await.map_err(unavailable)?;
                opened.map(Self::Sqlite).map_err(unavailable)
            }
            "cluster" => builder(settings)?.connect().await.map(Self::Cluster),
            other => Err(Error::invalid("backend", other, "must be memory, file, sqlite or cluster")),
        }
    }

    pub(crate) async fn call(&self, path: &str, request: Bytes, transaction: Option<&str>) -> Result<Vec<u8>> {
        match (self, transaction) {
            (Self::Memory(store), transaction) => store.call_encoded(path, request, transaction).await,
            (Self::File(store), transaction) => store.call_encoded(path, request, transaction).await,
            (Self::Sqlite(store), transaction) => store.call_encoded(path, request, transaction).await,
            (Self::Cluster(client), None) => client.call_encoded(path, request).await.map(Vec::from),
            (Self::Cluster(client), Some(id)) => client.inside(id)?.call_encoded(path, request).await.map(Vec::from),
        }
    }

    pub(crate) fn watch(&self, request: Bytes) -> Result<WatchBuilder> {
        match self {
            Self::Cluster(client) => client.watch_encoded(request),
            _ => Err(Error::Refused("only a cluster streams its changes".into())),
        }
    }

    pub(crate) async fn close(self) -> Result<()> {
        match self {
            Self::Memory(_) => Ok(()),
            Self::File(store) => store.close().await.map_err(unavailable),
            Self::Sqlite(store) => spawn_blocking(move || store.close()).await.map_err(unavailable),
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
    if let Some(token) = settings.token {
        builder = builder.token(token);
    }
    Ok(match (settings.ca.map(Tls::new), settings.cert.zip(settings.key)) {
        (Some(tls), Some((cert, key))) => builder.tls(tls.identity(cert, key)),
        (Some(tls), None) => builder.tls(tls),
        (None, _) => builder,
    })
}

/// The error for a store that cannot be opened or closed.
fn unavailable(fault: impl Display) -> Error {
    Error::Unavailable { reason: fault.to_string(), leader: None }
}
