//! Checksums of calls that nodes forward. TCP's checksum has only 16 bits, and may be computed over bytes that are damaged
//! already. The leader must execute exactly what the caller sent, and the caller must get exactly what the leader returned.
//!
//! * The checksum (crc32c) of a call covers path, principal and message, and is sent in the trailers.
//! * Decisions that are made before the trailers arrive need a checksum in the headers. It covers the path, the principal and the
//!   caller's own headers. For example, a write that lost its fence would be executed unconditionally.
//! * The checksum of a response covers its message, its status and the number of the call, and is sent with the status. The number
//!   is included because an intact response may reach the wrong call, if the bytes that say which stream it belongs to are damaged.

use std::{
    pin::Pin,
    task::{Context, Poll, ready},
};

use bytes::{Bytes, BytesMut};
use http::{HeaderMap, HeaderName, HeaderValue};
use http_body::{Body as HttpBody, Frame, SizeHint};
use meshstore_api::error::{Cause, Error};
use tonic::{Status, metadata::MetadataValue};

use super::{BoxError, FORWARDED, too_large};

/// The checksum, in decimal.
const CHECKSUM: HeaderName = HeaderName::from_static("x-meshstore-checksum");
/// The number that the forwarding node gives a call. The response repeats it.
pub(super) const CALL: HeaderName = HeaderName::from_static("x-meshstore-call");
/// The checksum of a call's headers, in decimal.
const HEADERS: HeaderName = HeaderName::from_static("x-meshstore-headers-checksum");
/// Prefix of the headers that belong to the caller.
const CALLER_PREFIX: &str = "meshstore-";
/// On a response: the call arrived damaged.
const DAMAGED: &str = "x-meshstore-damaged";
/// The headers of a status.
const STATUS: [&str; 3] = ["grpc-status", "grpc-message", DETAILS];
/// The details of a status. They must be removed if the headers are damaged, because parsing them would panic.
pub(super) const DETAILS: &str = "grpc-status-details-bin";

/// A running checksum.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Checksum(u32);

impl Checksum {
    /// The initial checksum of a call: its path and principal, without the message.
    pub(super) fn of_call(path: &str, principal: &[u8]) -> Self {
        let mut sum = Self::default();
        sum.add(path.as_bytes());
        sum.add(principal);
        sum
    }

    /// Adds a part of the message.
    pub(super) fn add(&mut self, bytes: &[u8]) {
        self.0 = crc32c::crc32c_append(self.0, bytes);
    }

    fn with_status(mut self, headers: &HeaderMap) -> Self {
        for value in STATUS.iter().filter_map(|name| headers.get(*name)).chain(headers.get(CALL)) {
            self.add(value.as_bytes());
        }
        self
    }

    /// Completes the checksum with the status in these headers or trailers, and adds it to them, with the number of the call.
    pub(super) fn put(self, headers: &mut HeaderMap, call: Option<HeaderValue>) {
        if let Some(call) = call {
            headers.insert(CALL, call);
        }
        let sum = self.with_status(headers);
        headers.insert(CHECKSUM, HeaderValue::from(sum.0));
    }

    /// Removes the checksum from these headers or trailers. Returns whether it is correct, including the status there, and
    /// whether they belong to this call. `None` if there is no checksum.
    pub(super) fn take(self, headers: &mut HeaderMap, call: Option<&HeaderValue>) -> Option<bool> {
        let expected = headers.remove(CHECKSUM)?;
        let is_intact = expected.to_str().ok().and_then(|sum| sum.parse().ok()) == Some(self.with_status(headers).0);
        // The checksum covers values, not names. Without this, a call number that arrived under a different header name
        // would be accepted.
        let is_same_call = headers.remove(CALL).as_ref() == call;
        Some(is_intact && is_same_call)
    }
}

/// Adds the checksum of a call's headers to them.
pub(super) fn seal_headers(path: &str, headers: &mut HeaderMap) {
    let sum = header_checksum(path, headers);
    headers.insert(HEADERS, sum);
}

/// Whether path and headers of a call are intact.
pub(super) fn verify_headers(path: &str, headers: &mut HeaderMap) -> bool {
    headers.remove(HEADERS).is_some_and(|expected| expected == header_checksum(path, headers))
}

fn header_checksum(path: &str, headers: &HeaderMap) -> HeaderValue {
    let covered = headers.iter().filter(|(name, _)| name.as_str().starts_with(CALLER_PREFIX) || *name == FORWARDED);
    let mut covered: Vec<_> = covered.map(|(name, value)| (name.as_str(), value.as_bytes())).collect();
    // Headers may arrive in another order.
    covered.sort_unstable();
    let mut sum = Checksum::default();
    sum.add(path.as_bytes());
    for part in covered.into_iter().flat_map(|(name, value)| [b"\n", name.as_bytes(), b":", value]) {
        sum.add(part);
    }
    HeaderValue::from(sum.0)
}

/// Whether headers contain a status. Then no message follows.
pub(super) fn has_status(headers: &HeaderMap) -> bool {
    headers.contains_key(STATUS[0])
}

/// The message of a forwarded call; reading it fails if it was damaged. It is held until it is verified, unless it is a large
/// one. Otherwise a decoder of damaged bytes might report that the caller sent an invalid request.
pub struct VerifiedBody<B> {
    inner: B,
    /// `None` for a message that is not verified.
    check: Option<Check>,
    ended: bool,
}

struct Check {
    sum: Checksum,
    /// The message's size limit, in bytes.
    max_bytes: usize,
    received_bytes: usize,
    /// The message so far. `None` if its parts are passed on as they come, because all of it may be too much for memory. Then
    /// only the end says whether it was intact.
    buffer: Option<BytesMut>,
}

impl<B> VerifiedBody<B> {
    /// A message that is not verified.
    pub(super) fn plain(inner: B) -> Self {
        Self { inner, check: None, ended: false }
    }

    /// A message of at most `max_bytes` bytes, whose running checksum starts from `sum`. If `streamed`, it is passed on
    /// in parts instead of being buffered.
    pub(super) fn new(inner: B, sum: Checksum, max_bytes: usize, streamed: bool) -> Self {
        let check = Check { sum, max_bytes, received_bytes: 0, buffer: (!streamed).then(BytesMut::new) };
        Self { inner, check: Some(check), ended: false }
    }
}

impl<B> HttpBody for VerifiedBody<B>
where
    B: HttpBody<Data = Bytes> + Unpin,
    B::Error: Into<BoxError>,
{
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        let this = &mut *self;
        while !this.ended {
            let frame = ready!(Pin::new(&mut this.inner).poll_frame(cx)).transpose().map_err(Into::into);
            let Some(check) = &mut this.check else { return Poll::Ready(frame.transpose()) };
            // A truncated message is invalid, even if it is truncated only because its caller disconnected.
            match frame.ok().flatten().map(Frame::into_data) {
                Some(Ok(data)) => {
                    check.sum.add(&data);
                    check.received_bytes += data.len();
                    if check.received_bytes > check.max_bytes {
                        this.ended = true;
                        return Poll::Ready(Some(Err(too_large(check.max_bytes).into())));
                    }
                    let Some(buffer) = &mut check.buffer else { return Poll::Ready(Some(Ok(Frame::data(data)))) };
                    buffer.extend_from_slice(&data);
                }
                end => {
                    this.ended = true;
                    let trailers = end.and_then(Result::err).and_then(|frame| frame.into_trailers().ok());
                    if trailers.and_then(|mut trailers| check.sum.take(&mut trailers, None)) != Some(true) {
                        return Poll::Ready(Some(Err(damaged().into())));
                    }
                    return Poll::Ready(check.buffer.take().map(|buffer| Ok(Frame::data(buffer.freeze()))));
                }
            }
        }
        Poll::Ready(None)
    }

    fn is_end_stream(&self) -> bool {
        if self.check.is_some() { self.ended } else { self.inner.is_end_stream() }
    }

    fn size_hint(&self) -> SizeHint {
        if self.check.is_some() { SizeHint::default() } else { self.inner.size_hint() }
    }
}

/// The response to a call that arrived damaged.
pub(super) fn damaged() -> Status {
    let reason = "the call was damaged in transit between two nodes, and was not executed";
    let mut status = Status::from(Error::unavailable(Cause::Other, reason));
    status.metadata_mut().insert(DAMAGED, MetadataValue::from_static("1"));
    status
}

/// Removes the mark of a damaged call from a response's headers, and returns whether it was there. Only the forwarding node needs
/// it.
pub(super) fn was_damaged(headers: &mut HeaderMap) -> bool {
    headers.remove(DAMAGED).is_some()
}

/// A response with a checksum in its trailers.
pub struct ChecksummedBody<B> {
    inner: B,
    sum: Option<Checksum>,
    call: Option<HeaderValue>,
}

impl<B> ChecksummedBody<B> {
    /// A response without a checksum.
    pub(super) fn plain(inner: B) -> Self {
        Self { inner, sum: None, call: None }
    }

    /// A response with a checksum, to the call with this number.
    pub(super) fn new(inner: B, call: Option<HeaderValue>) -> Self {
        Self { inner, sum: Some(Checksum::default()), call }
    }
}

impl<B: Default> Default for ChecksummedBody<B> {
    fn default() -> Self {
        Self::plain(B::default())
    }
}

impl<B: HttpBody<Data = Bytes> + Unpin> HttpBody for ChecksummedBody<B> {
    type Data = Bytes;
    type Error = B::Error;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, B::Error>>> {
        let frame = ready!(Pin::new(&mut self.inner).poll_frame(cx)).transpose()?;
        let Some(mut frame) = frame else { return Poll::Ready(None) };
        let this = &mut *self;
        if let Some(sum) = &mut this.sum {
            if let Some(data) = frame.data_ref() {
                sum.add(data);
            } else if let Some(trailers) = frame.trailers_mut() {
                sum.put(trailers, this.call.take());
            }
        }
        Poll::Ready(Some(Ok(frame)))
    }

    fn is_end_stream(&self) -> bool {
        self.inner.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.inner.size_hint()
    }
}
