//! The routing table.

use meshstore_api::{Result, proto::v1};
use serde::Serialize;

use crate::{Client, Json, Page, PageRequest, ReadMode, Stored, Written, json, pages};

/// The routing table, JSON by destination; see [`Client::routes`].
#[derive(Clone, Debug)]
pub struct Routes {
    client: Client,
}

impl Routes {
    pub(crate) fn new(client: Client) -> Self {
        Self { client }
    }

    /// Returns this handle with another read mode.
    #[must_use]
    pub fn with_read(self, mode: ReadMode) -> Self {
        Self { client: self.client.with_read(mode) }
    }

    /// Creates or overwrites the route to a destination.
    ///
    /// Errors: `InvalidArgument` if the destination is empty or longer than 1,024 bytes, or the route larger than 1 MiB as
    /// JSON.
    pub async fn save(&self, destination: &str, route: &(impl Serialize + ?Sized)) -> Result<Written> {
        self.save_json(destination, &self.client.serialize_for_write("route_json", route)?).await
    }

    /// Like [`save`](Self::save), with the route as JSON text, which is stored byte for byte.
    ///
    /// Errors: also `InvalidArgument` if it is not JSON.
    pub async fn save_json(&self, destination: &str, json_text: &str) -> Result<Written> {
        let destination = destination.into();
        let route_json = json_text.into();
        let lease = self.client.lease;
        self.client.write(v1::SaveRouteRequest { attempt: None, destination, route_json, lease }).await
    }

    /// Reads the route to a destination.
    ///
    /// Errors: `NotFound` if there is none; `TooStale` if no node is as fresh as the read mode demands.
    pub async fn get(&self, destination: &str) -> Result<Stored<Json>> {
        let response = self.client.read(v1::GetRouteRequest { read: None, destination: destination.into() }).await?;
        <(String, Stored<String>)>::try_from(response).map(|(_, stored)| json::stored(stored))
    }

    /// Deletes the route to a destination.
    ///
    /// Errors: `NotFound` if there is none.
    pub async fn delete(&self, destination: &str) -> Result<Written> {
        self.client.write(v1::DeleteRouteRequest { attempt: None, destination: destination.into() }).await
    }

    /// One page of the destinations that begin with `prefix` and their routes, in order of the destinations.
    ///
    /// Errors: `InvalidArgument` if the cursor is not from this list; `ViewTooOld` if its revision can no longer be read.
    pub async fn list(&self, prefix: &str, page: PageRequest) -> Result<Page<(String, Stored<Json>)>> {
        let request =
            |page: PageRequest| v1::ListRoutesRequest { read: None, prefix: prefix.into(), page: Some(page.into()) };
        let read = async |page| Page::try_from(self.client.read(request(page)).await?).map(json::page);
        pages::fill(page, read).await
    }

    /// All destinations that begin with `prefix` and their routes, at one revision. They must fit into memory.
    ///
    /// Errors: as for [`list`](Self::list).
    pub async fn list_all(&self, prefix: &str) -> Result<Vec<(String, Stored<Json>)>> {
        pages::all(move |page| self.list(prefix, page)).await
    }
}
