//! The `Insight` service: how collections are used and grow, how long their documents are kept, and their archives.

use std::sync::Arc;

use meshstore_api::{
    Error, Result, limits,
    model::{
        ReadStamp,
        document::Permission,
        insight::CollectionSize,
        kind,
        mesh::{Page, PageRequest},
        update_mask::UpdateMask,
    },
    proto::{ReadResponse, convert::read_header, v1},
};
use meshstore_core::View;
use meshstore_domain::documents::{
    access::{
        Actor, {self},
    },
    collection,
    collection::growth,
    retention,
};
use meshstore_node::Node;
use serde_json::json;
use tonic::Response;

use super::{
    documents::{actor::open, operations, query_stats::QueryStats},
    handlers::{
        RpcResult, {self},
    },
};
use crate::{
    backup::{Archives, archive::Series},
    execution::searches::Searches,
    middleware::{
        audit::{Audited, Subject, Summary, audited},
        call::{Call, page_header},
        request::Request,
    },
};

/// Bytes of an archive in one response.
const PART_BYTES: u64 = 1 << 20;

/// The state that the service needs in addition to the node.
#[derive(Clone)]
pub struct InsightState {
    /// Statistics of queries.
    pub queries: QueryStats,
    /// The archives; `None` if the cluster has no location for them.
    pub archives: Option<Archives>,
}

/// The `Insight` service.
pub(super) struct Insight {
    node: Arc<Node>,
    searches: Searches,
    state: InsightState,
}

impl Insight {
    pub(super) fn new(node: Arc<Node>, searches: Searches, state: InsightState) -> Self {
        Self { node, searches, state }
    }

    /// One page of the sizes of collections, with their growth.
    async fn sizes(
        &self,
        call: &Call,
        actor: &Actor,
        options: Option<v1::ReadOptions>,
        owner: &str,
        page_request: &PageRequest,
    ) -> Result<(v1::ReadHeader, Page<CollectionSize>)> {
        let list = collection::list(actor, owner, page_request)?;
        let now_ms = self.node.wall_ms();
        let target = call.enter(self.node.as_ref()).await?;
        let (view, stamp) = call.view(&target, options, list.revision()).await?;
        let read = move |view: &View| list.read(view);
        let page = call.search_page(&self.node, &self.searches, view.clone(), read, |page| &page.next_cursor).await?;
        let Page { items, next_cursor, revision } = page;
        // The growth of a collection is shown only to those who may see all of its documents.
        let sees_all: Vec<bool> = items.iter().map(|(_, documents)| documents.is_some()).collect();
        let collections = operations::with_sizes(self.node.as_ref(), items).into_iter().zip(sees_all).collect();
        let page = Page { items: growth::size_history(&view, now_ms, collections)?, next_cursor, revision };
        let header =
            page_header(read_header(stamp, self.node.id()), page.items.len(), page_request.limit, &page.next_cursor);
        Ok((header, page))
    }

    /// The archives. Errors: `Refused` if there is no location for them.
    fn archives(&self) -> Result<&Archives> {
        self.state.archives.as_ref().ok_or_else(|| {
            let reason = "archives are kept where the cluster keeps its backups, but no backup location is configured: add \
                       [backup] to cluster.toml on all nodes and restart them, or turn off the archive";
            Error::Refused(reason.into())
        })
    }

    /// The local state, and the header of a response about archives that is based on it.
    fn local_view(&self) -> Result<(View, Option<v1::ReadHeader>)> {
        // The age is read before the view is opened, so that the view is at least as fresh as reported.
        let age_ms = self.node.age_ms();
        let view = self.node.local_view()?;
        let header = read_header(ReadStamp { revision: view.revision(), age_ms }, self.node.id());
        Ok((view, Some(header)))
    }

    /// Checks that the actor may see the archives of a collection. Returns the cluster and the full name of the collection.
    fn authorise_archives(
        &self,
        view: &View,
        actor: &Actor,
        collection: &str,
        cluster: &str,
    ) -> Result<(String, String)> {
        let collection = retention::authorize_archive_access(view, actor, collection)?;
        let own_cluster = self.node.status(false).cluster.unwrap_or_default() >> 96;
        if cluster.is_empty() {
            return Ok((format!("{own_cluster:08x}"), collection));
        }
        if cluster.len() != 8 || !cluster.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f')) {
            return Err(Error::invalid("cluster", cluster, "must be the first eight hex digits of a cluster's id"));
        }
        match actor.service() {
            Some(service) => {
                Err(Error::PermissionDenied(format!("{service} may not see the archives of other clusters")))
            }
            None => Ok((cluster.into(), collection)),
        }
    }
}

impl handlers::Insight for Insight {
    async fn show_queries(
        self: Arc<Self>,
        request: Request<v1::ShowQueriesRequest>,
    ) -> RpcResult<v1::ShowQueriesResponse> {
        let (_, actor, request) = open(request).await?;
        let view = self.node.local_view()?;
        let owner = request.owner;
        let is_owned = |collection: &str| owner.is_empty() || collection.split('.').next() == Some(owner.as_str());
        let is_visible =
            |collection: &str| is_owned(collection) && access::may(&view, &actor, collection, Permission::Admin);
        let snapshot = self.state.queries.snapshot(is_visible);
        Ok(Response::new(v1::ShowQueriesResponse::new(self.node.id(), snapshot)))
    }

    async fn list_sizes(self: Arc<Self>, request: Request<v1::ListSizesRequest>) -> RpcResult<v1::ListSizesResponse> {
        let (call, actor, request) = open(request).await?;
        let page_request = PageRequest::from(request.page);
        let (header, page) = self.sizes(&call, &actor, request.read, &request.owner, &page_request).await?;
        Ok(Response::new(ReadResponse::with_header(header, page)))
    }

    async fn set_document_retention(
        self: Arc<Self>,
        request: Request<v1::SetDocumentRetentionRequest>,
    ) -> RpcResult<v1::WriteResponse> {
        let (call, actor, request) = open(request).await?;
        let mask = UpdateMask(request.update_mask.clone());
        let settings = request.required_retention()?;
        if settings.archive {
            self.archives()?;
        }
        let decide = |view: &View| retention::edit(view, &actor, &request.collection, &settings, &mask);
        call.change(&self.node, request.attempt, decide).await
    }

    async fn clear_document_retention(
        self: Arc<Self>,
        request: Request<v1::ClearDocumentRetentionRequest>,
    ) -> RpcResult<v1::WriteResponse> {
        let (call, actor, request) = open(request).await?;
        let decide = |view: &View| retention::clear(view, &actor, &request.collection);
        call.change(&self.node, request.attempt, decide).await
    }

    async fn show_document_retention(
        self: Arc<Self>,
        request: Request<v1::ShowDocumentRetentionRequest>,
    ) -> RpcResult<v1::ShowDocumentRetentionResponse> {
        let (call, actor, request) = open(request).await?;
        let show = |view: &View| retention::show(view, &actor, &request.collection);
        call.read(&self.node, request.read, None, show).await
    }

    async fn list_archives(
        self: Arc<Self>,
        request: Request<v1::ListArchivesRequest>,
    ) -> RpcResult<v1::ListArchivesResponse> {
        let (_, actor, request) = open(request).await?;
        let (view, header) = self.local_view()?;
        let (cluster, collection) = self.authorise_archives(&view, &actor, &request.collection, &request.cluster)?;
        let series = Series { cluster: &cluster, collection: &collection };
        let archives = self.archives()?.list(series, &request.behind).await?.into_iter().map(Into::into).collect();
        Ok(Response::new(v1::ListArchivesResponse { header, archives }))
    }

    async fn read_archive(
        self: Arc<Self>,
        request: Request<v1::ReadArchiveRequest>,
    ) -> RpcResult<v1::ReadArchiveResponse> {
        let (_, actor, request) = open(request).await?;
        let (view, header) = self.local_view()?;
        let (cluster, collection) = self.authorise_archives(&view, &actor, &request.collection, &request.cluster)?;
        let series = Series { cluster: &cluster, collection: &collection };
        let name = &request.name;
        let part = self.archives()?.read_range(series, name, request.offset, PART_BYTES).await?;
        let missing = || Error::NotFound { kind: kind::ARCHIVE, name: format!("{name} of {collection}") };
        let (data, length) = part.ok_or_else(missing)?;
        Ok(Response::new(v1::ReadArchiveResponse { header, data, length }))
    }
}

const _: () = assert!(PART_BYTES < limits::CLIENT_DECODE_BYTES as u64);

/// Builds the audit subject of a call.
macro_rules! subject {
    ($request:ident.$collection:ident, $named:expr) => {
        Subject::new(&$request.service, &$request.$collection, &$named.to_string())
    };
}

audited! {
    handlers::Insight, for Insight;
    changes {
        set_document_retention(SetDocumentRetentionRequest) -> WriteResponse: "set-retention", |request| {
            let after_ms = request.retention.as_ref().map(|retention| retention.after_ms);
            subject!(request.collection, json!({ "after_ms": after_ms }))
        };
        clear_document_retention(ClearDocumentRetentionRequest) -> WriteResponse:
            "clear-retention", |request| subject!(request.collection, "");
    }
    reads {
        list_sizes(ListSizesRequest) -> ListSizesResponse:
            "list-sizes", |request| Subject::new(&request.service, "", &request.owner), |response| response.sizes.len();
        show_document_retention(ShowDocumentRetentionRequest) -> ShowDocumentRetentionResponse:
            "show-retention", |request| subject!(request.collection, ""), |response| 1;
        list_archives(ListArchivesRequest) -> ListArchivesResponse:
            "list-archives", |request| subject!(request.collection, ""), |response| response.archives.len();
        read_archive(ReadArchiveRequest) -> ReadArchiveResponse:
            "read-archive", |request| subject!(request.collection, json!({ "archive": request.name })), |response| 1;
    }
    others {
        show_queries(ShowQueriesRequest) -> ShowQueriesResponse;
    }
}
