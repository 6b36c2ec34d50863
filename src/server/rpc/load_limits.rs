//! Limits the load that callers can put on a node: the number of calls that one principal has under way, and the bytes of answers
//! that nobody reads. A call beyond a limit is refused at little cost, with a time after which to retry.
//!
//! A call is under way until its answer was read. The HTTP/2 library takes a whole answer as soon as it has room for one byte of
//! it. So answers are passed to the connection in pieces, each only when there is room for the next one. What a slow reader has
//! not read then stays here, where it is counted. If it stays too long, the whole connection is closed, since a single call
//! cannot be ended from here ([`Unread`]). At most one piece for each open call of a connection is in the connection's own
//! buffers.

use std::{
    collections::HashMap,
    pin::Pin,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    task::{Context, Poll, ready},
};

use bytes::Bytes;
use futures_util::{TryFutureExt, future::BoxFuture};
use http::{Request, Response};
use http_body::{Body as HttpBody, Frame, SizeHint};
use meshstore_api::{error::Error, limits, model::Principal};
use meshstore_platform::{net::Connection, unread::Unread};
use tonic::{Status, body::Body};
use tower::{Layer, Service};

use super::{direct::Answered, goes_on, health, principal_of};

/// When a refused caller should retry, in milliseconds.
const RETRY_AFTER_MS: u64 = 100;

/// The calls under way on a node.
pub struct Pressure {
    calls_per_principal: usize,
    /// Only principals with calls under way are in the map.
    calls: Mutex<HashMap<Principal, usize>>,
    /// Bytes of answers that were not read yet.
    unread: AtomicUsize,
}

impl Pressure {
    /// No calls are under way yet. `calls_per_principal` is the limit for each principal.
    pub fn new(calls_per_principal: usize) -> Self {
        Self { calls_per_principal, calls: Mutex::default(), unread: AtomicUsize::new(0) }
    }

    /// The number of calls under way.
    pub(super) fn calls(&self) -> usize {
        self.under_way().values().sum()
    }

    /// Bytes of answers that were not read yet.
    pub(super) fn unread_bytes(&self) -> usize {
        self.unread.load(Relaxed)
    }

    /// Hands out an answer in pieces, and counts what is not read of it. For answers that an outer layer has translated.
    pub(super) fn in_pieces(self: &Arc<Self>, answer: Body, connection: &Connection) -> Body {
        Body::new(Pieces::new(answer, (Arc::clone(self), None), Arc::clone(&connection.unread)))
    }

    /// Admits a call. Errors: `ResourceExhausted`.
    fn admit(self: &Arc<Self>, principal: Principal) -> Result<Place, Error> {
        let full = |reason: String| Error::ResourceExhausted { reason, retry_after_ms: RETRY_AFTER_MS };
        if self.unread_bytes() >= limits::UNREAD_BYTES {
            return Err(full(format!("clients have not read {} MiB of answers", limits::UNREAD_BYTES >> 20)));
        }
        let mut calls = self.under_way();
        let under_way = calls.entry(principal.clone()).or_default();
        if *under_way >= self.calls_per_principal {
            return Err(full(format!(
                "{principal} has {under_way} calls in progress on this node, which is the limit"
            )));
        }
        *under_way += 1;
        drop(calls);
        Ok(Place { pressure: Arc::clone(self), principal })
    }

    fn under_way(&self) -> MutexGuard<'_, HashMap<Principal, usize>> {
        self.calls.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Counts a call as under way until it is dropped.
struct Place {
    pressure: Arc<Pressure>,
    principal: Principal,
}

impl Drop for Place {
    fn drop(&mut self) {
        let mut calls = self.pressure.under_way();
        if let Some(under_way) = calls.get_mut(&self.principal) {
            *under_way -= 1;
            if *under_way == 0 {
                calls.remove(&self.principal);
            }
        }
    }
}

/// The layer that enforces the limits. It must come after the layers that authenticate the caller.
#[derive(Clone)]
pub struct Bound(pub Arc<Pressure>);

impl<S> Layer<S> for Bound {
    type Service = Bounded<S>;

    fn layer(&self, inner: S) -> Self::Service {
        Bounded { pressure: Arc::clone(&self.0), inner }
    }
}

/// A service whose calls are limited.
#[derive(Clone)]
pub struct Bounded<S> {
    pressure: Arc<Pressure>,
    inner: S,
}

impl<S, B> Service<Request<B>> for Bounded<S>
where
    S: Service<Request<B>, Response = Response<Body>>,
    S::Future: Send + 'static,
    S::Error: Send + 'static,
{
    type Response = Response<Body>;
    type Error = S::Error;
    type Future = BoxFuture<'static, Result<Response<Body>, S::Error>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.inner.poll_ready(cx)
    }

    fn call(&mut self, request: Request<B>) -> Self::Future {
        // Health is answered under pressure, too.
        if request.uri().path().starts_with(health::PATHS) {
            return Box::pin(self.inner.call(request));
        }
        let place = match self.pressure.admit(principal_of(request.extensions())) {
            Ok(place) => place,
            Err(error) => return Box::pin(std::future::ready(Ok(Status::from(error).into_http()))),
        };
        let unread = request.extensions().get::<Connection>().map(|connection| Arc::clone(&connection.unread));
        // Long streams such as watches have limits of their own.
        let goes_on = goes_on(request.uri().path());
        Box::pin(self.inner.call(request).map_ok(move |answer| {
            if answer.extensions().get::<Answered>().is_some() {
                // The answer becomes part of a multiplexed answer, which is split into pieces itself.
                return answer;
            }
            let (pressure, place) = (Arc::clone(&place.pressure), Some(place).filter(|_| !goes_on));
            answer.map(|body| Body::new(Pieces::new(body, (pressure, place), unread.unwrap_or_default())))
        }))
    }
}

/// An answer that is handed out in pieces.
struct Pieces {
    inner: Body,
    pressure: Arc<Pressure>,
    /// Counts the call as under way until its answer is read.
    _place: Option<Place>,
    unread: Arc<Unread>,
    /// The part of the inner body's last frame that was not handed out yet.
    rest: Bytes,
    /// The number and length of the last piece that was handed out.
    handed: Option<(u64, usize)>,
}

impl Pieces {
    fn new(inner: Body, (pressure, place): (Arc<Pressure>, Option<Place>), unread: Arc<Unread>) -> Self {
        Self { inner, pressure, _place: place, unread, rest: Bytes::new(), handed: None }
    }

    /// Notes that the last piece was taken, because the connection asks for the next.
    fn taken(&mut self) {
        if let Some((number, bytes)) = self.handed.take() {
            self.unread.taken(number);
            self.pressure.unread.fetch_sub(bytes, Relaxed);
        }
    }

    fn hand_out(&mut self) -> Frame<Bytes> {
        let piece = self.rest.split_to(limits::PIECE_BYTES.min(self.rest.len()));
        self.handed = Some((self.unread.handed(), piece.len()));
        Frame::data(piece)
    }
}

impl HttpBody for Pieces {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        self.taken();
        if !self.rest.is_empty() {
            return Poll::Ready(Some(Ok(self.hand_out())));
        }
        let frame = ready!(Pin::new(&mut self.inner).poll_frame(cx));
        Poll::Ready(frame.map(|frame| {
            frame.map(|frame| match frame.into_data() {
                Ok(data) => {
                    self.pressure.unread.fetch_add(data.len(), Relaxed);
                    self.rest = data;
                    self.hand_out()
                }
                Err(other) => other,
            })
        }))
    }

    fn is_end_stream(&self) -> bool {
        self.rest.is_empty() && self.inner.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        // The length of a gRPC answer is not known in advance.
        SizeHint::default()
    }
}

impl Drop for Pieces {
    fn drop(&mut self) {
        self.taken();
        self.pressure.unread.fetch_sub(self.rest.len(), Relaxed);
    }
}

#[cfg(test)]
mod tests;
