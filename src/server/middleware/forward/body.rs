//! The bodies of a forwarded call: the message, with a size limit and a record of what was sent, and the response.

use std::{
    collections::VecDeque,
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Poll, ready},
};

use bytes::Bytes;
use http::HeaderValue;
use http_body::{Body as HttpBody, Frame, SizeHint};
use tonic::{Status, body::Body};

use super::{BoxError, checksum::Checksum};

/// How much of a message was sent. Shared with the task that waits for the response.
#[derive(Clone, Default)]
pub(super) struct SendProgress(Arc<Flags>);

#[derive(Default)]
struct Flags {
    has_sent_any: AtomicBool,
    exceeded_limit: AtomicBool,
}

impl SendProgress {
    /// Whether any of the message was handed to the connection. If not, the call cannot have had an effect.
    pub(super) fn any(&self) -> bool {
        self.0.has_sent_any.load(Ordering::SeqCst)
    }

    /// Whether the message was larger than allowed and therefore cut off. Then the call cannot have had an effect either.
    pub(super) fn exceeded_limit(&self) -> bool {
        self.0.exceeded_limit.load(Ordering::SeqCst)
    }
}

/// The message on its way to the leader, followed by its checksum.
pub(super) struct RequestBody<B> {
    inner: B,
    remaining_bytes: usize,
    sent: SendProgress,
    sum: Option<Checksum>,
}

impl<B> RequestBody<B> {
    pub(super) fn new(inner: B, limit: usize, sum: Checksum, sent: SendProgress) -> Self {
        Self { inner, remaining_bytes: limit, sent, sum: Some(sum) }
    }
}

impl<B> HttpBody for RequestBody<B>
where
    B: HttpBody<Data = Bytes> + Unpin,
    B::Error: Into<BoxError>,
{
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        if self.sum.is_none() {
            return Poll::Ready(None);
        }
        let frame = ready!(Pin::new(&mut self.inner).poll_frame(cx)).transpose().map_err(Into::into)?;
        let Some(data) = frame.and_then(|frame| frame.into_data().ok()) else {
            let mut trailers = http::HeaderMap::new();
            self.sum.take().unwrap_or_default().put(&mut trailers, None);
            return Poll::Ready(Some(Ok(Frame::trailers(trailers))));
        };
        let Some(remaining_bytes) = self.remaining_bytes.checked_sub(data.len()) else {
            self.sent.0.exceeded_limit.store(true, Ordering::SeqCst);
            return Poll::Ready(Some(Err("the message is too large".into())));
        };
        self.remaining_bytes = remaining_bytes;
        self.sum.iter_mut().for_each(|sum| sum.add(&data));
        self.sent.0.has_sent_any.store(true, Ordering::SeqCst);
        Poll::Ready(Some(Ok(Frame::data(data))))
    }

    fn is_end_stream(&self) -> bool {
        self.sum.is_none()
    }

    fn size_hint(&self) -> SizeHint {
        self.inner.size_hint()
    }
}

/// The response on its way back, held until it is verified. If it breaks off or is damaged, it is replaced by a status that says
/// that the outcome is unknown, which the transport's own error would not say. Damaged bytes are never passed on, because they
/// could look like a refusal.
pub(super) struct ResponseBody {
    inner: Body,
    sum: Checksum,
    call: HeaderValue,
    /// The cleanup to run and the status to return if the response is lost; `None` once the response has ended.
    on_loss: Option<OnLoss>,
    buffer: VecDeque<Frame<Bytes>>,
}

struct OnLoss {
    discard_connection: DiscardConnection,
    status: Status,
}

/// Closes a connection on which data was corrupted.
pub(super) type DiscardConnection = Box<dyn FnOnce() + Send + Sync>;

impl ResponseBody {
    pub(super) fn new(inner: Body, call: HeaderValue, lost: Status, discard: DiscardConnection) -> Self {
        let on_loss = Some(OnLoss { discard_connection: discard, status: lost });
        Self { inner, sum: Checksum::default(), call, on_loss, buffer: VecDeque::new() }
    }
}

impl HttpBody for ResponseBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let this = &mut *self;
        while this.on_loss.is_some() {
            let mut frame = ready!(Pin::new(&mut this.inner).poll_frame(cx)).and_then(Result::ok);
            if let Some(data) = frame.as_ref().and_then(Frame::data_ref) {
                this.sum.add(data);
                this.buffer.extend(frame);
                continue;
            }
            let trailers = frame.as_mut().and_then(Frame::trailers_mut);
            let is_intact = trailers.and_then(|trailers| this.sum.take(trailers, Some(&this.call))) == Some(true);
            let on_loss = this.on_loss.take().filter(|_| !is_intact);
            if let Some(OnLoss { discard_connection, status }) = on_loss {
                discard_connection();
                let mut trailers = http::HeaderMap::new();
                status.add_header(&mut trailers)?;
                this.buffer.clear();
                frame = Some(Frame::trailers(trailers));
            }
            this.buffer.extend(frame);
        }
        Poll::Ready(this.buffer.pop_front().map(Ok))
    }

    fn is_end_stream(&self) -> bool {
        self.on_loss.is_none() && self.buffer.is_empty()
    }

    fn size_hint(&self) -> SizeHint {
        // Not the inner body's hint, because the response may break off.
        SizeHint::default()
    }
}
