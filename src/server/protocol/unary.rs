//! The bodies of calls with a single message.

use std::{
    pin::Pin,
    task::{Context, Poll},
};

use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use http::{HeaderMap, HeaderValue, header::CONTENT_TYPE};
use http_body::Frame;
use http_body_util::{BodyExt as _, Full};
use meshstore_api::proto::v1::CallStatus;
use tonic::{Code, Status, body::Body};

use super::{FRAME_BYTES, GRPC, frame_head};

/// A message with gRPC's length prefix in front.
pub(crate) struct Framed(Bytes);

impl Framed {
    /// Frames the `length` bytes that `write` appends.
    pub(crate) fn encode(length: usize, write: impl FnOnce(&mut Vec<u8>)) -> Self {
        let mut buffer = Vec::with_capacity(FRAME_BYTES + length);
        // Requests and responses are limited to far less than `u32::MAX` bytes.
        buffer.extend_from_slice(&frame_head(u32::try_from(length).unwrap_or(u32::MAX)));
        write(&mut buffer);
        Self(buffer.into())
    }

    pub(crate) fn copy_of(message: &[u8]) -> Self {
        Self::encode(message.len(), |buffer| buffer.extend_from_slice(message))
    }

    /// The length of the message.
    pub(crate) fn len(&self) -> usize {
        self.0.len() - FRAME_BYTES
    }

    pub(crate) fn message(&self) -> &[u8] {
        self.0.get(FRAME_BYTES..).unwrap_or_default()
    }

    pub(crate) fn into_message(mut self) -> Bytes {
        self.0.advance(FRAME_BYTES);
        self.0
    }

    /// The message with its prefix.
    pub(crate) fn into_bytes(self) -> Bytes {
        self.0
    }

    pub(crate) fn into_request_body(self) -> Body {
        Body::new(Full::new(self.0))
    }

    pub(crate) fn into_response_body(self) -> ResponseBody {
        ResponseBody { frame: self.0, is_finished: false }
    }
}

/// One message, and then the status OK.
pub(crate) struct ResponseBody {
    /// Empty once it was sent.
    frame: Bytes,
    is_finished: bool,
}

impl http_body::Body for ResponseBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(mut self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        if !self.frame.is_empty() {
            return Poll::Ready(Some(Ok(Frame::data(std::mem::take(&mut self.frame)))));
        }
        if std::mem::replace(&mut self.is_finished, true) {
            return Poll::Ready(None);
        }
        let mut trailers = HeaderMap::new();
        trailers.insert(Status::GRPC_STATUS, const { HeaderValue::from_static("0") });
        Poll::Ready(Some(Ok(Frame::trailers(trailers))))
    }

    fn is_end_stream(&self) -> bool {
        self.is_finished
    }
}

/// The error of a call that is part of another.
pub(crate) fn call_status(status: &Status) -> CallStatus {
    CallStatus {
        code: status.code().into(),
        message: status.message().to_owned(),
        details: Bytes::copy_from_slice(status.details()),
    }
}

/// A successful gRPC response with this body.
pub(crate) fn response(body: Body) -> http::Response<Body> {
    let mut response = http::Response::new(body);
    response.headers_mut().insert(CONTENT_TYPE, GRPC);
    response
}

/// Reads the single message of a response. Errors: the status in its trailers.
pub(crate) async fn read_response(mut body: Body) -> Result<Framed, Status> {
    let mut frame = Bytes::new();
    let mut status = None;
    while let Some(next) = body.frame().await {
        match next?.into_data() {
            Ok(data) if frame.is_empty() => frame = data,
            Ok(data) => {
                // The buffer has only one owner, so this does not copy it.
                let mut whole = BytesMut::from(frame);
                whole.put(data);
                frame = whole.freeze();
            }
            Err(trailers) => status = trailers.trailers_ref().and_then(Status::from_header_map),
        }
        if has_several_messages(&frame) {
            return Err(Status::invalid_argument("the response of this method is a stream: call it by itself"));
        }
    }
    match status {
        Some(status) if status.code() != Code::Ok => Err(status),
        Some(_) if frame.len() >= FRAME_BYTES => Ok(Framed(frame)),
        _ => Err(Status::internal("the response was truncated")),
    }
}

fn has_several_messages(body: &[u8]) -> bool {
    let length = body.get(1..).and_then(<[u8]>::first_chunk).map(|length| u32::from_be_bytes(*length));
    length.is_some_and(|length| body.len() - FRAME_BYTES > usize::try_from(length).unwrap_or(usize::MAX))
}
