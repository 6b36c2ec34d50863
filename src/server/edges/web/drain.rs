//! Discards the rest of a request that was refused before it was read.
//!
//! Otherwise HTTP/2 resets its stream right after the response. That is allowed, but curl then reports an error of the stream,
//! and not the refusal, if it was still sending. HTTP/1.1 closes the connection, and most clients then never read the response.

use std::{
    pin::Pin,
    task::{Context, Poll},
    time::Duration,
};

use bytes::Bytes;
use http_body::{Body as _, Frame, SizeHint};
use http_body_util::{BodyExt as _, Limited};
use tonic::{Status, body::Body};

/// Limits on the time spent draining and on the bytes drained.
const MAX_TIME: Duration = Duration::from_secs(2);
const MAX_BYTES: usize = meshstore_api::limits::HTTP_MESSAGE_BYTES;

/// Wraps a body so that its rest is read and discarded if it is dropped early.
pub(crate) fn read_to_end(body: Body) -> Body {
    Body::new(DrainOnDrop(body))
}

struct DrainOnDrop(Body);

impl http_body::Body for DrainOnDrop {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let polled = Pin::new(&mut self.0).poll_frame(cx);
        if matches!(polled, Poll::Ready(None | Some(Err(_)))) {
            self.0 = Body::empty();
        }
        polled
    }

    fn is_end_stream(&self) -> bool {
        self.0.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.0.size_hint()
    }
}

impl Drop for DrainOnDrop {
    fn drop(&mut self) {
        if !self.0.is_end_stream()
            && let Ok(runtime) = tokio::runtime::Handle::try_current()
        {
            let mut rest = Limited::new(std::mem::take(&mut self.0), MAX_BYTES);
            runtime.spawn(async move {
                tokio::time::timeout(MAX_TIME, async { while let Some(Ok(_)) = rest.frame().await {} }).await
            });
        }
    }
}
