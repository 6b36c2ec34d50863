//! `RangeStream`: a range of any size, read one chunk at a time as the client consumes them.
//!
//! The edge serves a large `Range` from it, too. A gRPC message begins with its length, so that range is read twice.

use std::sync::Arc;

use futures_util::{
    StreamExt as _,
    stream::{self, BoxStream},
};
use meshstore_api::{Error, Result};
use meshstore_core::View;
use meshstore_etcd::{
    chunks::{self, CHUNK_BYTES, Chunks},
    range,
    wire::{RangeRequest, RangeResponse, RangeStreamResponse},
};
use meshstore_node::Node;
use tonic::{Response, Status};

use super::{Etcd, header};
use crate::{
    execution::blocking,
    middleware::{
        audit::{Subject, Summary},
        call::Call,
        load_limits::Part,
        request::Request,
    },
    services::handlers::RpcResult,
};

/// The header with the encoded length of all chunks, for an edge that assembles a large response from them. For such an
/// edge, `Range` returns an empty message instead of a large one.
pub(crate) const RANGE_BYTES: &str = "x-meshstore-range-bytes";

type Responses = BoxStream<'static, Result<RangeStreamResponse, Status>>;

impl Etcd {
    pub(super) async fn range_stream(self: Arc<Self>, mut request: Request<RangeRequest>) -> RpcResult<Responses> {
        if !self.state.is_audited {
            return self.open_range_stream(request).await;
        }
        let entry = self.auditor.begin(&mut request, "etcd-range", false, |range| Subject::etcd_key(&range.key));
        let result = self.open_range_stream(request).await;
        self.auditor.end(entry, result, |_| Summary::default()).await
    }

    pub(super) fn chunks(&self, view: &View, request: RangeRequest) -> Result<Chunks> {
        Chunks::new(view, request, header(&self.node, view.revision()), self.state.counts.clone())
    }

    async fn open_range_stream(&self, request: Request<RangeRequest>) -> RpcResult<Responses> {
        let needs_length = request.head.accepts_chunks;
        let (call, request) = Call::open(request).await?;
        range::check(&request)?;
        call.reserve_response(2 * (CHUNK_BYTES + self.state.settings.request_bytes)).await?;
        let view = self.range_view(&call, &request).await?;
        if !chunks::serve(&view, &request)? {
            return Err(Status::unimplemented(
                "RangeStream cannot sort, or read the past without a history; use Range",
            ));
        }
        let chunks = self.chunks(&view, request)?;
        let length = needs_length.then(|| blocking(|| chunks.encoded_len(&view))).transpose()?;
        // From here on the stream is polled only while there is memory for a chunk.
        call.memory.count(Part::Response, 0);
        // The first view ends at the call's deadline.
        let reader = Reader { view: self.node.view_of(view.revision())?, node: Arc::clone(&self.node), call, chunks };
        let responses = stream::try_unfold(reader, |mut reader| async move {
            let chunk = blocking(|| reader.next())?;
            Ok(chunk.map(|chunk| (RangeStreamResponse { range_response: Some(chunk) }, reader)))
        });
        let mut response = Response::new(responses.boxed());
        if let Some(length) = length {
            response.metadata_mut().insert(RANGE_BYTES, length.into());
        }
        Ok(response)
    }
}

struct Reader {
    node: Arc<Node>,
    call: Call,
    view: View,
    chunks: Chunks,
}

impl Reader {
    fn next(&mut self) -> Result<Option<RangeResponse>> {
        self.call.check_permit()?;
        match self.chunks.next(&self.view) {
            // The store has invalidated the view of a slow reader. Its revision is still available from the history.
            Err(Error::ViewTooOld { .. }) => {
                self.view = self.node.local_view()?;
                self.chunks.next(&self.view)
            }
            chunk => chunk,
        }
    }
}
