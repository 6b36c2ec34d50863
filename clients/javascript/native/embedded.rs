//! The stores that run in this process. They are the only part of the module that needs the code of a node.

use std::{fmt::Display, path::PathBuf};

use bytes::Bytes;
use meshstore_api::{Error, Result, error::Cause};
use meshstore_embedded::{Embedded, Memory, sqlite::Sqlite};
use tokio::task::spawn_blocking;

use crate::open::EmbeddedKind;

#[derive(Clone)]
pub(crate) enum EmbeddedStore {
    Memory(Memory),
    File(Embedded),
    Sqlite(Sqlite),
}

impl EmbeddedStore {
    pub(crate) async fn open(kind: EmbeddedKind, path: PathBuf, capacity: Option<u32>) -> Result<Self> {
        match kind {
            EmbeddedKind::Memory => capacity
                .map(u64::from)
                .map_or_else(Memory::new, Memory::with_capacity)
                .map(Self::Memory)
                .map_err(unavailable),
            EmbeddedKind::File => Embedded::open(&path).await.map(Self::File).map_err(unavailable),
            EmbeddedKind::Sqlite => {
                let opened = spawn_blocking(move || Sqlite::open(&path)).await.map_err(unavailable)?;
                opened.map(Self::Sqlite).map_err(unavailable)
            }
        }
    }

    pub(crate) async fn call(&self, path: &str, request: Bytes, transaction: Option<&str>) -> Result<Vec<u8>> {
        match self {
            Self::Memory(store) => store.call_encoded(path, request, transaction).await,
            Self::File(store) => store.call_encoded(path, request, transaction).await,
            Self::Sqlite(store) => store.call_encoded(path, request, transaction).await,
        }
    }

    pub(crate) async fn close(self) -> Result<()> {
        match self {
            Self::Memory(_) => Ok(()),
            Self::File(store) => store.close().await.map_err(unavailable),
            Self::Sqlite(store) => spawn_blocking(move || store.close()).await.map_err(unavailable),
        }
    }
}

/// The error for a store that cannot be opened or closed.
fn unavailable(fault: impl Display) -> Error {
    Error::unavailable(Cause::Stopping, fault.to_string())
}
