//! Statistics of collections: how they are queried, and how they grow.

use meshstore_api::{
    Result,
    model::insight::{CollectionSize, Queries},
    proto::v1,
};

use crate::{Broker, ClusterWide, Page, PageRequest, admin::cluster::partition_responses, pages};

impl Broker {
    /// Statistics of the queries that all nodes have served since they started, for the collections that the service
    /// administers. If `owner` is not empty, only for the collections that `owner` owns.
    ///
    /// Errors: `PermissionDenied`; `Unavailable` if no node responds.
    pub async fn queries(&self, owner: &str) -> Result<ClusterWide<Queries>> {
        let request = v1::ShowQueriesRequest { service: self.service().into(), owner: owner.into() };
        let ClusterWide { found, nodes, silent } =
            partition_responses(self.client().cluster().broadcast(request).await)?;
        let found = Queries::merged(found.into_iter().map(|(_, response)| response.into()));
        Ok(ClusterWide { found, nodes, silent })
    }

    /// A page of the collections that the service may read, with their current and past sizes.
    ///
    /// Errors: `InvalidArgument`; `ViewTooOld` if the revision of an earlier page can no longer be read.
    pub async fn sizes(&self, owner: &str, page: PageRequest) -> Result<Page<CollectionSize>> {
        let service = self.service().to_owned();
        let owner = owner.to_owned();
        let request = v1::ListSizesRequest { read: None, service, owner, page: Some(page.into()) };
        self.client().read(request).await?.try_into()
    }

    /// All sizes, at one revision.
    ///
    /// Errors: as for [`sizes`](Self::sizes).
    pub async fn all_sizes(&self, owner: &str) -> Result<Vec<CollectionSize>> {
        pages::all(|page| self.sizes(owner, page)).await
    }
}
