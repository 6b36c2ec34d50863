//! The response of a streaming call whose handler has encoded the messages.
//!
//! Watchers share encoded messages, while tonic encodes each message for each stream. So the handler responds with an empty
//! stream and with a body of its own ([`Encoded`]), which then becomes the response body ([`with_encoded_body`]). tonic also
//! keeps a buffer of a stream's largest message for as long as the stream lasts, so other long-lived streams use this, too
//! ([`encode_separately`]).

use std::{
    pin::Pin,
    sync::{Arc, Mutex, PoisonError},
    task::{Context, Poll},
};

use bytes::{Bytes, BytesMut};
use futures_util::{
    StreamExt as _,
    stream::{self, BoxStream},
};
use http_body::Frame;
use meshstore_api::{Error, Result, limits};
use prost::Message;
use tonic::{Response, Status, body::Body};

use super::{FRAME_BYTES, frame_head};

/// Messages that are ready are sent together until they have this many bytes, as tonic does it.
const BATCH_BYTES: usize = 32 << 10;

/// Encodes a message as a length-prefixed gRPC frame. Errors: it is larger than clients accept.
pub(crate) fn framed(message: &impl Message) -> Result<Bytes> {
    framed_up_to(message, 0, limits::CLIENT_DECODE_BYTES)
}

/// Like [`framed`], for the first part of a message of any size; `following_bytes` more will follow.
pub(crate) fn framed_first_part(message: &impl Message, following_bytes: usize) -> Result<Bytes> {
    framed_up_to(message, following_bytes, usize::MAX)
}

fn framed_up_to(message: &impl Message, following_bytes: usize, max: usize) -> Result<Bytes> {
    let length = message.encoded_len() + following_bytes;
    let too_large = || Error::Unexpected(format!("a message has {length} bytes, more than clients accept"));
    let length_prefix = u32::try_from(length).ok().filter(|_| length <= max).ok_or_else(too_large)?;
    let mut framed = BytesMut::with_capacity(FRAME_BYTES + length - following_bytes);
    framed.extend_from_slice(&frame_head(length_prefix));
    message.encode(&mut framed).map_err(|error| Error::Unexpected(error.to_string()))?;
    Ok(framed.freeze())
}

/// The body of a response, as an extension of it. Extensions can be cloned, but a body cannot.
#[derive(Clone)]
pub(crate) struct Encoded(Arc<Mutex<Option<Body>>>);

impl Encoded {
    /// A body of encoded messages. It ends with the first error.
    pub(crate) fn new(messages: BoxStream<'static, Result<Bytes, Status>>) -> Self {
        Self(Arc::new(Mutex::new(Some(Body::new(Messages { messages, end: End::Open })))))
    }
}

/// Sends a streaming response, with each message encoded into a buffer of its own, unless its handler has made the body.
pub(crate) fn encode_separately<A: Message + 'static>(
    mut response: Response<BoxStream<'static, Result<A, Status>>>,
) -> Response<BoxStream<'static, Result<A, Status>>> {
    if response.extensions().get::<Encoded>().is_some() {
        return response;
    }
    let messages = std::mem::replace(response.get_mut(), stream::empty().boxed());
    let encoded = messages.map(|message| Ok(framed_first_part(&message?, 0)?));
    response.extensions_mut().insert(Encoded::new(encoded.boxed()));
    response
}

/// Gives a response the body that its handler has made, if it has made one.
pub(crate) fn with_encoded_body(mut response: http::Response<Body>) -> http::Response<Body> {
    let encoded = response.extensions_mut().remove::<Encoded>();
    if let Some(body) = encoded.and_then(|Encoded(body)| body.lock().unwrap_or_else(PoisonError::into_inner).take()) {
        *response.body_mut() = body;
    }
    response
}

struct Messages {
    messages: BoxStream<'static, Result<Bytes, Status>>,
    end: End,
}

enum End {
    Open,
    /// The messages have ended; their status is still to be sent.
    Reached(Status),
    Sent,
}

impl Messages {
    /// Removes the messages that are ready, and joins them into one batch.
    fn drain_ready(&mut self, cx: &mut Context<'_>) -> Bytes {
        // A single message is sent without copying, since its bytes are shared with other streams.
        let mut first = Bytes::new();
        let mut all = BytesMut::new();
        while matches!(self.end, End::Open) && first.len().max(all.len()) < BATCH_BYTES {
            match self.messages.poll_next_unpin(cx) {
                Poll::Ready(Some(Ok(bytes))) if first.is_empty() => first = bytes,
                Poll::Ready(Some(Ok(bytes))) => {
                    if all.is_empty() {
                        all.extend_from_slice(&first);
                    }
                    all.extend_from_slice(&bytes);
                }
                Poll::Ready(Some(Err(status))) => self.end = End::Reached(status),
                Poll::Ready(None) => self.end = End::Reached(Status::ok("")),
                Poll::Pending => break,
            }
        }
        if all.is_empty() { first } else { all.freeze() }
    }
}

impl http_body::Body for Messages {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let ready = self.drain_ready(cx);
        if !ready.is_empty() {
            return Poll::Ready(Some(Ok(Frame::data(ready))));
        }
        match std::mem::replace(&mut self.end, End::Sent) {
            End::Open => {
                self.end = End::Open;
                Poll::Pending
            }
            End::Reached(status) => {
                let mut trailers = http::HeaderMap::new();
                Poll::Ready(Some(status.add_header(&mut trailers).map(|()| Frame::trailers(trailers))))
            }
            End::Sent => Poll::Ready(None),
        }
    }

    fn is_end_stream(&self) -> bool {
        matches!(self.end, End::Sent)
    }
}
