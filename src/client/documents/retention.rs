//! Retention of documents: how long a collection keeps them, and the archives of expired ones.

use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use meshstore_api::{
    Result,
    model::{
        insight::{Archive, DocumentRetention, RetentionStatus},
        update_mask::{DocumentRetentionChange, Maskable},
    },
    proto::{query::fields, v1},
};

use super::{CollectionName, Documents};
use crate::{ClusterWide, Written, admin::cluster::partition_responses};

/// How many archives a node lists in one response.
const ARCHIVES_PER_PAGE: usize = 1_000;

/// An archive, and a node that has it.
#[derive(Clone, Debug)]
pub struct ArchiveLocation {
    /// The description of the archive.
    pub archive: Archive,
    /// The address of a node that has it.
    pub address: String,
    cluster: String,
}

impl Documents {
    /// Limits how long the documents of the collection are kept. A [`DocumentRetentionChange`] changes only some settings.
    ///
    /// ```no_run
    /// use meshstore::client::{Client, DocumentRetention};
    ///
    /// # async fn example(client: Client) -> meshstore::Result<()> {
    /// let events = client.broker("billing").collection("events");
    /// let year = DocumentRetention { after_ms: 365 * 86_400_000, archive: true, ..DocumentRetention::default() };
    /// events.set_retention(year).await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// Errors: `InvalidArgument`; `NotFound`; `PermissionDenied`; `Refused` if documents are to be archived and no archive
    /// location is configured.
    pub async fn set_retention(&self, change: impl Into<DocumentRetentionChange>) -> Result<Written> {
        let (retention, mask) = DocumentRetention::with_mask(change.into())?;
        let CollectionName { service, collection } = self.name();
        let retention = Some(retention.into());
        let update_mask = mask.0;
        self.client()
            .write(v1::SetDocumentRetentionRequest { attempt: None, service, collection, retention, update_mask })
            .await
    }

    /// Removes the limit, so that documents are kept forever.
    ///
    /// Errors: `NotFound` if there is none; `PermissionDenied`.
    pub async fn clear_retention(&self) -> Result<Written> {
        let CollectionName { service, collection } = self.name();
        self.client().write(v1::ClearDocumentRetentionRequest { attempt: None, service, collection }).await
    }

    /// How long documents are kept, and how many have been removed or archived.
    ///
    /// Errors: `NotFound` if there is no limit; `PermissionDenied`.
    pub async fn retention(&self) -> Result<RetentionStatus> {
        let CollectionName { service, collection } = self.name();
        self.client().read(v1::ShowDocumentRetentionRequest { read: None, service, collection }).await?.try_into()
    }

    /// The archives of this collection on all nodes, the oldest first. If `cluster` is not empty, lists the archives of
    /// another cluster, given by the first eight digits of its id.
    ///
    /// Errors: `PermissionDenied`; `Refused` if no archive location is configured; `Unavailable` if no node responds.
    pub async fn archives(&self, cluster: &str) -> Result<ClusterWide<Vec<ArchiveLocation>>> {
        let request = |after_name: &str| {
            let CollectionName { service, collection } = self.name();
            let behind = after_name.to_owned();
            v1::ListArchivesRequest { service, collection, behind, cluster: cluster.into() }
        };
        let responses = partition_responses(self.client().cluster().broadcast(request("")).await)?;
        let mut locations: Vec<ArchiveLocation> = Vec::new();
        for (endpoint, mut response) in responses.found {
            loop {
                let part: Vec<Archive> = fields(response.archives);
                let next = part.last().filter(|_| part.len() == ARCHIVES_PER_PAGE).map(|last| last.name.clone());
                let locate =
                    |archive| ArchiveLocation { archive, address: endpoint.address.clone(), cluster: cluster.into() };
                locations.extend(part.into_iter().map(locate));
                let Some(next) = next else { break };
                response = self.client().call_once(Arc::clone(&endpoint), request(&next)).await?;
            }
        }
        locations.sort_by(|left, right| left.archive.cmp(&right.archive));
        // Nodes that share an archive location all list the same archives.
        locations.dedup_by(|left, right| left.archive == right.archive);
        Ok(ClusterWide { found: locations, nodes: responses.nodes, silent: responses.silent })
    }

    /// Reads the file of an archive.
    ///
    /// Errors: as for [`archives`](Self::archives); `NotFound` if it no longer exists.
    pub async fn read_archive(&self, archive: &ArchiveLocation) -> Result<Bytes> {
        let mut file = BytesMut::new();
        let endpoint = self.client().shared.endpoints.get_or_open(&archive.address)?;
        loop {
            let CollectionName { service, collection } = self.name();
            let cluster = archive.cluster.clone();
            let name = archive.archive.name.clone();
            let offset = file.len() as u64;
            let request = v1::ReadArchiveRequest { service, collection, name, offset, cluster };
            let part = self.client().call_once(Arc::clone(&endpoint), request).await?;
            file.extend_from_slice(&part.data);
            if part.data.is_empty() || file.len() as u64 >= part.length {
                return Ok(file.freeze());
            }
        }
    }
}
