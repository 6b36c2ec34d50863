//! The history of a namespace, a collection or a table of the mesh.

use meshstore_api::{
    Error, Result,
    model::history::{HistoryLimits, HistoryStatus, HistoryTarget, PastChange},
    proto::v1,
};

use crate::{Client, Page, PageRequest, Written, pages};

/// The change history that a namespace, a collection or a table of the mesh keeps on disk; see [`Client::history`].
/// [`Client::at_revision`] reads the past, and watches resume from it automatically.
///
/// All calls fail with `NotFound` if the target does not exist, and all except [`keep`](Self::keep) also fail that way
/// if the target keeps no history.
#[derive(Clone, Debug)]
pub struct History {
    client: Client,
    target: String,
}

impl History {
    pub(crate) fn new(client: Client, target: &HistoryTarget) -> Self {
        Self { client, target: target.to_string() }
    }

    /// Starts the history at the current state, or replaces its limits.
    pub async fn keep(&self, limits: HistoryLimits) -> Result<Written> {
        let limits = Some(limits.into());
        self.client.write(v1::KeepHistoryRequest { attempt: None, target: self.target.clone(), limits }).await
    }

    /// Ends the history, and frees its space.
    pub async fn drop(&self) -> Result<Written> {
        self.client.write(v1::DropHistoryRequest { attempt: None, target: self.target.clone() }).await
    }

    /// Discards the states before a revision. Errors: `InvalidArgument` if the revision does not exist yet.
    pub async fn compact(&self, revision: u64) -> Result<Written> {
        self.client.write(v1::CompactHistoryRequest { attempt: None, target: self.target.clone(), revision }).await
    }

    /// The status of the history: how far back it reaches, its size and its limits.
    pub async fn show(&self) -> Result<HistoryStatus> {
        let request = v1::ShowHistoryRequest { read: None, target: self.target.clone(), at_ms: None };
        self.client.read(request).await.map(Into::into)
    }

    /// A revision that shows the target as it was at a time, in milliseconds since 1970. Errors: `InvalidArgument` if the history
    /// begins later.
    pub async fn revision_at(&self, at_ms: u64) -> Result<u64> {
        let request = v1::ShowHistoryRequest { read: None, target: self.target.clone(), at_ms: Some(at_ms) };
        let revision = self.client.read(request).await?.revision_at;
        revision.ok_or_else(|| Error::Unexpected("the response has no revision for the time".into()))
    }

    /// One page of the changes of a key, newest first.
    pub async fn changes(&self, key: &str, page: PageRequest) -> Result<Page<PastChange>> {
        let request = v1::ListChangesRequest {
            read: None,
            target: self.target.clone(),
            key: key.into(),
            page: Some(page.into()),
        };
        let v1::ListChangesResponse { header, changes, next_cursor } = self.client.read(request).await?;
        let items = changes.into_iter().map(TryInto::try_into).collect::<Result<_>>()?;
        Ok(Page { items, next_cursor, revision: header.unwrap_or_default().revision })
    }

    /// All changes of a key, newest first.
    pub async fn all_changes(&self, key: &str) -> Result<Vec<PastChange>> {
        pages::all(|page| self.changes(key, page)).await
    }
}
