//! The `Audit` service: lists the audit trail and verifies its seals.

use std::sync::Arc;

use meshstore_api::{
    model::mesh::PageRequest,
    proto::{ReadResponse, convert::read_header, v1},
};
use meshstore_core::View;
use meshstore_domain::audit::{list, verify};
use meshstore_node::Node;
use tonic::{Response, Status};

use super::handlers;
use crate::{
    execution::searches::Searches,
    middleware::{call::Call, request::Request},
};

/// The `Audit` service.
pub(super) struct Audit {
    node: Arc<Node>,
    searches: Searches,
}

impl Audit {
    pub(super) fn new(node: Arc<Node>, searches: Searches) -> Self {
        Self { node, searches }
    }
}

impl handlers::Audit for Audit {
    async fn list(
        self: Arc<Self>,
        request: Request<v1::ListAuditRequest>,
    ) -> Result<Response<v1::ListAuditResponse>, Status> {
        let (call, mut request) = Call::open(request).await?;
        let options = request.read.take();
        let page = PageRequest::from(request.page.take());
        let last_first = request.last_first;
        let list = list::request(request.filter()?, &page, last_first)?;
        let page = call
            .scan_page(&self.node, &self.searches, options, list.revision(), page.limit, move |view| list.read(view));
        let (header, page) = page.await?;
        Ok(Response::new(ReadResponse::with_header(header, page)))
    }

    async fn verify(
        self: Arc<Self>,
        request: Request<v1::VerifyAuditRequest>,
    ) -> Result<Response<v1::VerifyAuditResponse>, Status> {
        let (call, v1::VerifyAuditRequest { read: options, cursor, known_seal }) = Call::open(request).await?;
        let part = verify::part(&cursor, &known_seal)?;
        let target = call.enter(self.node.as_ref()).await?;
        let (view, stamp) = call.view(&target, options, part.revision()).await?;
        let read = move |view: &View| part.verify(view);
        let found = call.search_page(&self.node, &self.searches, view, read, |found| &found.next_cursor).await?;
        Ok(Response::new(ReadResponse::with_header(read_header(stamp, self.node.id()), found)))
    }
}
