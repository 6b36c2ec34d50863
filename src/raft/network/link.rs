//! Congestion control for bulk data between nodes: entries, snapshots and forwarded calls.
//!
//! TCP fills whatever queue there is before a bottleneck, and on a slow link that is seconds of data. Heartbeats and keep-alives
//! would wait behind it, so followers would elect another leader, and connections would be closed. A [`Link`] hands the bodies of
//! requests to HTTP/2 piece by piece, no faster than they arrive.
//!
//! The link measures delivery with *probes*: small requests between the pieces, which every release serves without disk
//! I/O. Their responses size the [window](super::window), and show that a large request makes progress. So no timeout
//! has to assume a transfer rate.

use std::{
    io,
    pin::{Pin, pin},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    task::{Context, Poll, Waker, ready},
    time::Duration,
};

use bytes::Bytes;
use http::{Request, Response, Version, header::CONTENT_TYPE};
use http_body::Frame;
use http_body_util::{BodyExt, Full};
use meshstore_platform::sabotage::Bug;
use tokio::time::{Instant, timeout, timeout_at};
use tonic::{
    Status,
    body::Body,
    transport::{Channel, Error, channel::ResponseFuture},
};
use tower::{Service, ServiceExt};

use super::{
    Lane, Peers,
    window::{Probe, Window},
};
use crate::types::{Member, NodeId};

const PROBE_PATH: &str = "/meshstore.v1.Peer/Identify";
/// A gRPC message without fields.
const PROBE_MESSAGE: &[u8] = &[0; 5];
/// After this time, the data before a probe is considered lost. Keep-alives close a dead connection sooner.
const PROBE_TIMEOUT: Duration = Duration::from_secs(10);
/// Data up to this size may exceed the window by as much again, so that a small call need not wait for the end of a large one.
const SMALL_BYTES: usize = 1 << 10;

/// A connection to another node, on which requests are limited by a congestion window. Cheap to clone.
#[derive(Clone)]
pub struct Link {
    pub(super) channel: Channel,
    /// `None` if there is no window.
    flow: Option<Arc<Flow>>,
}

/// What the requests on a link share.
struct Flow {
    epoch: Instant,
    state: Mutex<FlowState>,
}

#[derive(Default)]
struct FlowState {
    window: Window,
    /// When a probe was last acknowledged.
    delivered_at: Option<Instant>,
    /// Probes that are not handed to HTTP/2 yet. Data waits for them, or it would overtake them.
    unsent_probes: usize,
    waiting: Vec<Waker>,
}

impl Link {
    /// The pooled link to a node.
    ///
    /// Errors: its address is not `host:port`.
    pub fn to(peers: &Peers, node: NodeId, member: &Member, lane: Lane) -> io::Result<Self> {
        peers.link(node, member, lane)
    }

    pub(super) fn new(channel: Channel, epoch: Instant) -> Self {
        Self { channel, flow: Some(Arc::new(Flow { epoch, state: Mutex::default() })) }
    }

    /// A link for small requests, which never wait.
    pub(super) fn unlimited(channel: Channel) -> Self {
        Self { channel, flow: None }
    }

    /// About as many bytes as the link carries in a round trip.
    pub(super) fn window_bytes(&self) -> usize {
        self.flow.as_ref().map_or(usize::MAX, |flow| flow.state().window.bytes(flow.epoch.elapsed()))
    }

    /// When data was last known to arrive.
    pub(super) fn delivered_at(&self) -> Option<Instant> {
        self.flow.as_ref()?.state().delivered_at
    }

    /// Waits for `response`. Returns `None` once `limit` has passed without progress, counted from `started` or from
    /// the last delivery, whichever is later.
    pub(super) async fn timeout<T>(
        &self,
        started: Instant,
        limit: Duration,
        response: impl Future<Output = T>,
    ) -> Option<T> {
        let mut response = pin!(response);
        let mut progress_at = started;
        loop {
            match timeout_at(progress_at + limit, &mut response).await {
                Ok(response) => return Some(response),
                Err(_) if Bug::ProgressIgnored.is_on() => return None,
                Err(_) => progress_at = self.delivered_at().filter(|at| *at > progress_at)?,
            }
        }
    }
}

impl Service<Request<Body>> for Link {
    type Response = Response<Body>;
    type Error = Error;
    type Future = ResponseFuture;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Error>> {
        self.channel.poll_ready(cx)
    }

    fn call(&mut self, request: Request<Body>) -> ResponseFuture {
        let Some(flow) = self.flow.clone() else { return self.channel.call(request) };
        let channel = self.channel.clone();
        self.channel.call(request.map(|body| Body::new(WindowedBody { body, unsent: Bytes::new(), flow, channel })))
    }
}

impl Flow {
    fn state(&self) -> MutexGuard<'_, FlowState> {
        // Nothing panics while it is held.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Changes the state, and wakes the waiting requests.
    fn update(&self, change: impl FnOnce(&mut FlowState)) {
        let mut state = self.state();
        change(&mut state);
        let waiting = std::mem::take(&mut state.waiting);
        drop(state);
        waiting.into_iter().for_each(Waker::wake);
    }

    /// Waits until some of `requested` bytes may be sent on `channel`, and returns how many.
    fn poll_send(self: &Arc<Self>, cx: &mut Context<'_>, channel: &Channel, requested: usize) -> Poll<usize> {
        let now = self.epoch.elapsed();
        let mut state = self.state();
        let bytes = if requested <= SMALL_BYTES && state.window.in_flight() < 2 * state.window.bytes(now) {
            requested
        } else if state.unsent_probes == 0 {
            state.window.sendable_bytes(now).min(requested)
        } else {
            0
        };
        if bytes == 0 {
            state.waiting.push(cx.waker().clone());
            return Poll::Pending;
        }
        if let Some(probe) = state.window.send(now, bytes) {
            state.unsent_probes += 1;
            drop(state);
            tokio::spawn(run_probe(channel.clone(), probe, UnsentProbe(Arc::clone(self))));
        }
        Poll::Ready(bytes)
    }
}

/// Counts as one of [`FlowState::unsent_probes`] until it is dropped.
struct UnsentProbe(Arc<Flow>);

impl Drop for UnsentProbe {
    fn drop(&mut self) {
        self.0.update(|state| state.unsent_probes -= 1);
    }
}

/// Sends a probe, and notes its outcome.
async fn run_probe(channel: Channel, probe: Probe, unsent: UnsentProbe) {
    let flow = Arc::clone(&unsent.0);
    let mut unsent = Some(unsent);
    let message = Full::new(Bytes::from_static(PROBE_MESSAGE)).map_frame(move |frame| {
        drop(unsent.take());
        frame
    });
    let round_trip = async {
        let request = Request::post(PROBE_PATH).version(Version::HTTP_2).header(CONTENT_TYPE, "application/grpc");
        let response = channel.oneshot(request.body(Body::new(message)).ok()?).await.ok()?;
        response.into_body().collect().await.ok()
    };
    let has_response = matches!(timeout(PROBE_TIMEOUT, round_trip).await, Ok(Some(_)));
    let now = flow.epoch.elapsed();
    flow.update(|state| {
        if has_response {
            state.window.on_probe_response(now, probe);
            state.delivered_at = Some(flow.epoch + now);
        } else {
            state.window.settle(now, probe);
        }
    });
}

/// The body of a request, in pieces that the window allows.
struct WindowedBody {
    body: Body,
    unsent: Bytes,
    flow: Arc<Flow>,
    channel: Channel,
}

impl http_body::Body for WindowedBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        while self.unsent.is_empty() {
            let Some(frame) = ready!(Pin::new(&mut self.body).poll_frame(cx)?) else { return Poll::Ready(None) };
            match frame.into_data() {
                Ok(data) => self.unsent = data,
                Err(trailers) => return Poll::Ready(Some(Ok(trailers))),
            }
        }
        let bytes = ready!(self.flow.poll_send(cx, &self.channel, self.unsent.len()));
        Poll::Ready(Some(Ok(Frame::data(self.unsent.split_to(bytes)))))
    }

    fn is_end_stream(&self) -> bool {
        self.unsent.is_empty() && self.body.is_end_stream()
    }
}
