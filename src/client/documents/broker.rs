//! The data broker: collections of documents that belong to services.

use meshstore_api::{
    Result,
    model::document::{AccessRequest, AppliedManifest, Collection},
    proto::v1,
};

use super::Documents;
use crate::{Client, Page, PageRequest, ReadMode, pages};

/// The options of [`Broker::apply`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ManifestOptions {
    /// Also refuses unknown fields at the top level of the manifest. Below `dataRequirements` they are always refused.
    pub strict: bool,
    /// Changes nothing, and reports what would be done.
    pub dry_run: bool,
    /// Removes the indexes and rules that a collection's `indexes` and `schema` omit. Otherwise such a collection fails.
    pub allow_removal: bool,
}

/// The document store, accessed on behalf of one service; see [`Client::broker`].
#[derive(Clone, Debug)]
pub struct Broker {
    client: Client,
    service: String,
}

impl Broker {
    pub(crate) fn new(client: Client, service: String) -> Self {
        Self { client, service }
    }

    /// Returns this handle with another read mode.
    #[must_use]
    pub fn with_read(self, mode: ReadMode) -> Self {
        Self { client: self.client.with_read(mode), ..self }
    }

    pub(crate) fn client(&self) -> &Client {
        &self.client
    }

    pub(crate) fn service(&self) -> &str {
        &self.service
    }

    /// A collection: one of the service's own, or that of any service if the name contains a dot (`service.collection`).
    pub fn collection(&self, name: impl Into<String>) -> Documents {
        Documents::new(self.clone(), name.into())
    }

    /// Declares the collections in a manifest (YAML or JSON) and requests access to those of other services. All parts that are
    /// possible are applied in one transaction, and the response gives the reasons for the others.
    ///
    /// Errors: `InvalidArgument`, which lists everything that is wrong with the manifest; `PermissionDenied` if it is the
    /// manifest of another service.
    pub async fn apply(&self, manifest: &str, options: ManifestOptions) -> Result<AppliedManifest> {
        let ManifestOptions { strict, dry_run, allow_removal } = options;
        let service = self.service.clone();
        let manifest = manifest.to_owned();
        let request = v1::ApplyManifestRequest { attempt: None, service, manifest, strict, dry_run, allow_removal };
        self.client.execute(request).await?.try_into()
    }

    /// A page of requests by services for access to collections, in order of the collections. Only requests for the
    /// collections of `owner` are listed. An empty `owner` means the calling service, or all services if the caller is
    /// the operator of the cluster. With `include_denied`, requests that were denied are included.
    ///
    /// Errors: `InvalidArgument`; `ViewTooOld` if the revision of an earlier page can no longer be read.
    pub async fn list_access_requests(
        &self,
        owner: &str,
        include_denied: bool,
        page: PageRequest,
    ) -> Result<Page<AccessRequest>> {
        let service = self.service.clone();
        let owner = owner.to_owned();
        let page = Some(page.into());
        let request = v1::ListAccessRequestsRequest { read: None, service, owner, denied: include_denied, page };
        self.client.read(request).await?.try_into()
    }

    /// All access requests, at one revision.
    ///
    /// Errors: as for [`list_access_requests`](Self::list_access_requests).
    pub async fn list_all_access_requests(&self, owner: &str, include_denied: bool) -> Result<Vec<AccessRequest>> {
        pages::all(|page| self.list_access_requests(owner, include_denied, page)).await
    }

    /// A page of the collections that the service may read, in order of their names. If `owner` is not empty, only those of
    /// that service.
    ///
    /// Errors: `InvalidArgument`; `ViewTooOld` if the revision of an earlier page can no longer be read.
    pub async fn collections(&self, owner: &str, page: PageRequest) -> Result<Page<Collection>> {
        let request = |page: PageRequest| {
            let service = self.service.clone();
            let owner = owner.to_owned();
            v1::ListCollectionsRequest { read: None, service, owner, page: Some(page.into()) }
        };
        pages::fill(page, async |page| self.client.read(request(page)).await?.try_into()).await
    }

    /// All collections that the service may read, at one revision.
    ///
    /// Errors: as for [`collections`](Self::collections).
    pub async fn all_collections(&self, owner: &str) -> Result<Vec<Collection>> {
        pages::all(|page| self.collections(owner, page)).await
    }
}
