//! Counts the HTTP/2 frames of responses. gRPC delivers only whole messages, so without the count a large response on a slow link
//! would look like a silent node.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    task::{Context, Poll},
};

use http::{Request, Response};
use http_body_util::BodyExt as _;
use tonic::{
    body::Body,
    codegen::{BoxFuture, Service},
    transport::{Channel, Error},
};

/// Clones share the count.
#[derive(Clone, Default)]
pub(super) struct FrameCounter(Arc<AtomicU64>);

/// A channel whose responses are counted.
pub(super) struct CountedChannel {
    channel: Channel,
    counter: FrameCounter,
}

impl FrameCounter {
    pub(super) fn frames(&self) -> u64 {
        self.0.load(Relaxed)
    }

    pub(super) fn count(&self, channel: Channel) -> CountedChannel {
        CountedChannel { channel, counter: self.clone() }
    }
}

impl Service<Request<Body>> for CountedChannel {
    type Response = Response<Body>;
    type Error = Error;
    type Future = BoxFuture<Response<Body>, Error>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Error>> {
        self.channel.poll_ready(cx)
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        let response = self.channel.call(request);
        let frames = Arc::clone(&self.counter.0);
        let count = move |frame| {
            frames.fetch_add(1, Relaxed);
            frame
        };
        Box::pin(async move { Ok(response.await?.map(|body| Body::new(body.map_frame(count)))) })
    }
}
