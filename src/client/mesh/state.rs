//! Shared state: a small key-value store for all mesh nodes.

use bytes::Bytes;
use meshstore_api::{Result, proto::v1};

use crate::{Client, Page, PageRequest, ReadMode, Stored, Written, pages};

/// Shared state, bytes by key; see [`Client::state`].
#[derive(Clone, Debug)]
pub struct State {
    client: Client,
}

impl State {
    pub(crate) fn new(client: Client) -> Self {
        Self { client }
    }

    pub(crate) fn client(&self) -> &Client {
        &self.client
    }

    /// Returns this handle with another read mode.
    #[must_use]
    pub fn with_read(self, mode: ReadMode) -> Self {
        Self { client: self.client.with_read(mode) }
    }

    /// Creates or overwrites a value.
    ///
    /// Errors: `InvalidArgument` if the key is empty or longer than 1,024 bytes, or the value larger than 1 MiB.
    pub async fn put(&self, key: &str, value: impl Into<Bytes>) -> Result<Written> {
        let key = key.into();
        let value = value.into();
        let lease = self.client.lease;
        self.client.write(v1::PutStateRequest { attempt: None, key, value, lease }).await
    }

    /// Reads a value.
    ///
    /// Errors: `NotFound` if there is none; `TooStale` if no node is as fresh as the read mode demands.
    pub async fn get(&self, key: &str) -> Result<Stored<Bytes>> {
        let response = self.client.read(v1::GetStateRequest { read: None, key: key.into() }).await?;
        <(String, Stored<Bytes>)>::try_from(response).map(|(_, stored)| stored)
    }

    /// Deletes a value.
    ///
    /// Errors: `NotFound` if there is none.
    pub async fn delete(&self, key: &str) -> Result<Written> {
        self.client.write(v1::DeleteStateRequest { attempt: None, key: key.into() }).await
    }

    /// One page of the keys that begin with `prefix` and their values, in order of the keys.
    ///
    /// Errors: `InvalidArgument` if the cursor is not from this list; `ViewTooOld` if its revision can no longer be read.
    pub async fn list(&self, prefix: &str, page: PageRequest) -> Result<Page<(String, Stored<Bytes>)>> {
        let request =
            |page: PageRequest| v1::ListStateRequest { read: None, prefix: prefix.into(), page: Some(page.into()) };
        pages::fill(page, async |page| self.client.read(request(page)).await?.try_into()).await
    }

    /// All keys that begin with `prefix` and their values, at one revision. They must fit into memory.
    ///
    /// Errors: as for [`list`](Self::list).
    pub async fn list_all(&self, prefix: &str) -> Result<Vec<(String, Stored<Bytes>)>> {
        pages::all(move |page| self.list(prefix, page)).await
    }
}
