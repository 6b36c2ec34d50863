//! Runtime configuration of the mesh.

use meshstore_api::{Result, proto::v1};
use serde::Serialize;

use crate::{Client, Json, Page, PageRequest, ReadMode, Stored, Written, json, pages};

/// Runtime configuration, JSON by key; see [`Client::config`].
#[derive(Clone, Debug)]
pub struct Config {
    client: Client,
}

impl Config {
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
    /// Errors: `InvalidArgument` if the key is empty or longer than 1,024 bytes, or the value larger than 1 MiB as JSON.
    pub async fn save(&self, key: &str, value: &(impl Serialize + ?Sized)) -> Result<Written> {
        self.save_json(key, &self.client.serialize_for_write("value_json", value)?).await
    }

    /// Like [`save`](Self::save), with the value as JSON text, which is stored byte for byte.
    ///
    /// Errors: also `InvalidArgument` if it is not JSON.
    pub async fn save_json(&self, key: &str, json_text: &str) -> Result<Written> {
        let key = key.into();
        let value_json = json_text.into();
        let lease = self.client.lease;
        self.client.write(v1::SaveConfigRequest { attempt: None, key, value_json, lease }).await
    }

    /// Reads a value.
    ///
    /// Errors: `NotFound` if there is none; `TooStale` if no node is as fresh as the read mode demands.
    pub async fn get(&self, key: &str) -> Result<Stored<Json>> {
        let response = self.client.read(v1::GetConfigRequest { read: None, key: key.into() }).await?;
        <(String, Stored<String>)>::try_from(response).map(|(_, stored)| json::stored(stored))
    }

    /// Deletes a value.
    ///
    /// Errors: `NotFound` if there is none.
    pub async fn delete(&self, key: &str) -> Result<Written> {
        self.client.write(v1::DeleteConfigRequest { attempt: None, key: key.into() }).await
    }

    /// One page of the keys that begin with `prefix`, in order.
    ///
    /// Errors: `InvalidArgument` if the cursor is not from this list; `ViewTooOld` if its revision can no longer be read.
    pub async fn list_keys(&self, prefix: &str, page: PageRequest) -> Result<Page<String>> {
        let request = v1::ListConfigKeysRequest { read: None, prefix: prefix.into(), page: Some(page.into()) };
        self.client.read(request).await?.try_into()
    }

    /// All keys that begin with `prefix`, at one revision. They must fit into memory.
    ///
    /// Errors: as for [`list_keys`](Self::list_keys).
    pub async fn list_all_keys(&self, prefix: &str) -> Result<Vec<String>> {
        pages::all(move |page| self.list_keys(prefix, page)).await
    }
}
