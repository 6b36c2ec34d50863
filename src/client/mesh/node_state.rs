//! The runtime state of mesh nodes.

use meshstore_api::{Result, proto::v1};
use serde::Serialize;

use crate::{Client, Json, Page, PageRequest, ReadMode, Stored, Written, json, pages};

/// The runtime state of mesh nodes, JSON by node id; see [`Client::node_state`].
#[derive(Clone, Debug)]
pub struct NodeStates {
    client: Client,
}

impl NodeStates {
    pub(crate) fn new(client: Client) -> Self {
        Self { client }
    }

    /// Returns this handle with another read mode.
    #[must_use]
    pub fn with_read(self, mode: ReadMode) -> Self {
        Self { client: self.client.with_read(mode) }
    }

    /// Creates or overwrites the state of a node.
    ///
    /// Errors: `InvalidArgument` if the id is empty or longer than 255 bytes, or the state longer than 1 MiB as JSON.
    pub async fn save(&self, node_id: &str, state: &(impl Serialize + ?Sized)) -> Result<Written> {
        self.save_json(node_id, &self.client.serialize_for_write("state_json", state)?).await
    }

    /// Like [`save`](Self::save), with the state as JSON text, which is stored byte for byte.
    ///
    /// Errors: also `InvalidArgument` if it is not JSON.
    pub async fn save_json(&self, node_id: &str, json_text: &str) -> Result<Written> {
        let node_id = node_id.into();
        let state_json = json_text.into();
        let lease = self.client.lease;
        self.client.write(v1::SaveNodeStateRequest { attempt: None, node_id, state_json, lease }).await
    }

    /// Reads the state of a node.
    ///
    /// Errors: `NotFound` if there is none; `TooStale` if no node is as fresh as the read mode demands.
    pub async fn get(&self, node_id: &str) -> Result<Stored<Json>> {
        let response = self.client.read(v1::GetNodeStateRequest { read: None, node_id: node_id.into() }).await?;
        <(String, Stored<String>)>::try_from(response).map(|(_, stored)| json::stored(stored))
    }

    /// Deletes the state of a node.
    ///
    /// Errors: `NotFound` if there is none.
    pub async fn delete(&self, node_id: &str) -> Result<Written> {
        self.client.write(v1::DeleteNodeStateRequest { attempt: None, node_id: node_id.into() }).await
    }

    /// One page of node ids and their states, in order of the ids.
    ///
    /// Errors: `InvalidArgument` if the cursor is not from this list; `ViewTooOld` if its revision can no longer be read.
    pub async fn list(&self, page: PageRequest) -> Result<Page<(String, Stored<Json>)>> {
        let request = |page: PageRequest| v1::ListNodeStatesRequest { read: None, page: Some(page.into()) };
        let read = async |page| Page::try_from(self.client.read(request(page)).await?).map(json::page);
        pages::fill(page, read).await
    }

    /// All node ids and their states at one revision. They must fit into memory.
    ///
    /// Errors: as for [`list`](Self::list).
    pub async fn list_all(&self) -> Result<Vec<(String, Stored<Json>)>> {
        pages::all(move |page| self.list(page)).await
    }
}
