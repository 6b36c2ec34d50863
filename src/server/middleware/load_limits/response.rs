//! Backpressure for responses: hands each to its connection in pieces.
//!
//! The HTTP libraries accept a whole response as soon as they have buffer space for one byte of it. So each piece is
//! passed on only when there is space for the next one. What a slow reader has not read then stays here, where it is
//! counted. If it stays too long, the whole connection is closed, since a single call cannot be ended from here
//! ([`Unread`]). At most one piece for each open call of a connection is in the connection's own buffers.

use std::{
    pin::Pin,
    sync::{Arc, atomic::Ordering::Relaxed},
    task::{Context, Poll, ready},
};

use bytes::Bytes;
use futures_util::{FutureExt as _, future::BoxFuture};
use http::HeaderMap;
use http_body::{Body as HttpBody, Frame, SizeHint};
use meshstore_api::{Error, Result, limits};
use meshstore_platform::net::unread::Unread;
use tonic::{Status, body::Body};

use super::{LoadLimits, Memory, Part};

type Polled = Poll<Option<Result<Frame<Bytes>, Status>>>;

/// A response that is handed out in pieces.
pub(super) struct ChunkedBody<B> {
    inner: B,
    load_limits: Arc<LoadLimits>,
    memory: Memory,
    unread: Arc<Unread>,
    /// The part of the inner body's last frame that was not handed out yet.
    rest: Bytes,
    last_piece: Option<LastPiece>,
    /// While the node has fewer unread bytes than this, a piece may wait without a limit.
    tolerated_bytes: usize,
}

/// The last piece that was handed out.
struct LastPiece {
    /// Its number in [`Unread`], if its wait is limited.
    number: Option<u64>,
    bytes: usize,
}

impl<B> ChunkedBody<B> {
    pub(super) fn new(inner: B, load_limits: Arc<LoadLimits>, memory: Memory, unread: Arc<Unread>) -> Self {
        Self { inner, load_limits, memory, unread, rest: Bytes::new(), last_piece: None, tolerated_bytes: 0 }
    }

    /// Lets the reader pause for as long as it likes, while such readers together hold little of the memory.
    pub(super) fn tolerating_pauses(mut self) -> Self {
        self.tolerated_bytes = self.memory.max_bytes() / 16;
        self
    }

    /// Releases the last piece. A poll for the next piece means that the connection has consumed it.
    fn release_last_piece(&mut self) {
        let Some(LastPiece { number, bytes }) = self.last_piece.take() else { return };
        if let Some(number) = number {
            self.unread.taken(number);
        }
        self.load_limits.unread.fetch_sub(bytes, Relaxed);
        if self.rest.is_empty() {
            // Even an empty `rest` keeps the frame's buffer alive.
            self.rest = Bytes::new();
            self.memory.count(Part::Response, 0);
        }
    }

    fn next_piece(&mut self) -> Frame<Bytes> {
        let piece = self.rest.split_to(limits::PIECE_BYTES.min(self.rest.len()));
        let is_limited = self.load_limits.unread_bytes() >= self.tolerated_bytes;
        self.last_piece = Some(LastPiece { number: is_limited.then(|| self.unread.handed()), bytes: piece.len() });
        Frame::data(piece)
    }
}

impl<B: HttpBody<Data = Bytes, Error = Status> + Unpin> HttpBody for ChunkedBody<B> {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Polled {
        self.release_last_piece();
        if self.rest.is_empty() {
            let frame = ready!(Pin::new(&mut self.inner).poll_frame(cx)).transpose()?;
            self.rest = match frame.map(Frame::into_data) {
                Some(Ok(data)) => data,
                Some(Err(trailers)) => return Poll::Ready(Some(Ok(trailers))),
                None => return Poll::Ready(None),
            };
            self.load_limits.unread.fetch_add(self.rest.len(), Relaxed);
            self.memory.count(Part::Response, self.rest.len());
        }
        Poll::Ready(Some(Ok(self.next_piece())))
    }

    fn is_end_stream(&self) -> bool {
        self.rest.is_empty() && self.inner.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        // The length of a gRPC response is not known in advance.
        SizeHint::default()
    }
}

impl<B> Drop for ChunkedBody<B> {
    fn drop(&mut self) {
        self.release_last_piece();
        self.load_limits.unread.fetch_sub(self.rest.len(), Relaxed);
    }
}

/// A gRPC stream whose next message is made only when there is memory for it, and which can be ended from outside.
pub(super) struct MeteredStream {
    /// `None` once the stream was ended.
    inner: Option<Body>,
    memory: Memory,
    reservation: Option<BoxFuture<'static, Result<()>>>,
    end: BoxFuture<'static, Status>,
}

impl MeteredStream {
    /// The stream ends with the status of `end`, if that comes first. That cuts off a message that spans frames of `inner`.
    pub(super) fn new(inner: Body, memory: Memory, end: BoxFuture<'static, Status>) -> Self {
        Self { inner: Some(inner), memory, reservation: None, end }
    }

    fn poll_reservation(&mut self, cx: &mut Context<'_>) -> Poll<Result<()>> {
        if self.reservation.is_none() {
            match self.memory.reserve(Part::Response, limits::ANSWER_BYTES) {
                Err(Error::ResourceExhausted { .. }) => {}
                reserved => return Poll::Ready(reserved),
            }
        }
        let memory = self.memory.clone();
        let wait = async move { memory.wait_for(Part::Response, limits::ANSWER_BYTES).await };
        let reserved = ready!(self.reservation.get_or_insert_with(|| wait.boxed()).poll_unpin(cx));
        self.reservation = None;
        Poll::Ready(reserved)
    }

    fn end_with(&mut self, status: &Status) -> Polled {
        self.inner = None;
        self.reservation = None;
        let mut trailers = HeaderMap::new();
        Poll::Ready(Some(status.add_header(&mut trailers).map(|()| Frame::trailers(trailers))))
    }
}

impl HttpBody for MeteredStream {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Polled {
        if self.inner.is_none() {
            return Poll::Ready(None);
        }
        if let Poll::Ready(status) = self.end.poll_unpin(cx) {
            return self.end_with(&status);
        }
        if let Err(error) = ready!(self.poll_reservation(cx)) {
            return self.end_with(&error.into());
        }
        let polled = self.inner.as_mut().map_or(Poll::Ready(None), |inner| Pin::new(inner).poll_frame(cx));
        match &polled {
            // The reservation stays until the pieces are counted.
            Poll::Ready(Some(Ok(frame))) if frame.is_data() => return polled,
            Poll::Ready(_) => self.inner = None,
            Poll::Pending => {}
        }
        self.memory.count(Part::Response, 0);
        polled
    }

    fn is_end_stream(&self) -> bool {
        self.inner.as_ref().is_none_or(Body::is_end_stream)
    }
}
