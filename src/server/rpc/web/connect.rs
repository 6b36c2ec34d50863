//! Translates the [Connect protocol](https://connectrpc.com/docs/protocol) to gRPC and back.
//!
//! A unary call is a POST whose body is the message, as JSON or protobuf. Its answer is the same, or an error in JSON. A stream
//! carries its messages in [frames](super::frames), and ends with one that holds the error, if there is one. Requests may be
//! compressed with gzip, which some clients do by default; answers are not.

use std::io::Read as _;

use bytes::{Bytes, BytesMut};
use flate2::read::GzDecoder;
use futures_util::{TryStreamExt as _, stream};
use http::{
    HeaderMap, HeaderValue, Request, Response, StatusCode, Version,
    header::{CONTENT_LENGTH, CONTENT_TYPE, TE},
};
use http_body::Body as _;
use http_body_util::{BodyExt as _, Full, StreamBody};
use meshstore_api::{
    Error, limits,
    proto::json::{self, reflect::MethodDescriptor},
};
use serde_json::json;
use tonic::{Code, Status, body::Body};

use super::{
    GRPC, content_type,
    frames::{Frame, Frames, check_size},
    of_the_call,
    refusal::{described, refusal},
};
use crate::operations::apart;

/// Most values in the JSON of a message. While it is converted, each takes some 300 bytes, however short its text is.
const JSON_VALUES: usize = 200_000;
const TIMEOUT: &str = "connect-timeout-ms";
/// The flag of a compressed message, and that of the frame that ends an answer.
const COMPRESSED: u8 = 1;
const END: u8 = 2;

/// How messages are written.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Codec {
    Json,
    Protobuf,
}

/// The content types of unary calls, and of streams.
const UNARY: [(&str, Codec); 2] = [("application/json", Codec::Json), ("application/proto", Codec::Protobuf)];
const STREAM: [(&str, Codec); 2] =
    [("application/connect+json", Codec::Json), ("application/connect+proto", Codec::Protobuf)];

/// A call by the Connect protocol.
#[derive(Clone)]
pub(super) struct Connect {
    method: MethodDescriptor,
    content_type: &'static str,
    codec: Codec,
}

impl Connect {
    /// Finds out what a request calls, and how. Errors: the answer for an unknown call or content type.
    pub(super) fn of(request: &Request<Body>) -> Result<Self, Box<Response<Body>>> {
        let path = request.uri().path();
        let is_served = |method: &MethodDescriptor| !(method.is_client_streaming() && method.is_server_streaming());
        let Some(method) = json::method(path).filter(is_served) else {
            let unknown = format!("unknown method {path}; a path is like /meshstore.v1.Storage/Get");
            return Err(refusal(Some(StatusCode::NOT_FOUND), &Status::unimplemented(unknown)).into());
        };
        let (given, known) = (content_type(request.headers()), if streams(&method) { STREAM } else { UNARY });
        let Some((content_type, codec)) = known.into_iter().find(|(name, _)| name.eq_ignore_ascii_case(given)) else {
            let [(json, _), (protobuf, _)] = known;
            let wrong = Error::invalid("Content-Type", given, format!("must be {json} or {protobuf} for this call"));
            return Err(refusal(Some(StatusCode::UNSUPPORTED_MEDIA_TYPE), &wrong.into()).into());
        };
        Ok(Self { method, content_type, codec })
    }

    /// The same call as a gRPC request. Without `with_body` its messages are left out, unread.
    ///
    /// Errors: `InvalidArgument`; `Unimplemented` for an unknown compression.
    pub(super) async fn request(&self, request: Request<Body>, with_body: bool) -> Result<Request<Body>, Status> {
        let (mut parts, body) = request.into_parts();
        let is_gzip = self.is_gzip(&parts.headers)?;
        let timeout = parts.headers.get(TIMEOUT).map(grpc_timeout).transpose()?;
        (parts.version, parts.headers) = (Version::HTTP_2, of_the_call(&parts.headers, &[]));
        parts.headers.insert(CONTENT_TYPE, HeaderValue::from_static(GRPC));
        parts.headers.insert(TE, HeaderValue::from_static("trailers"));
        if let Some(timeout) = timeout {
            parts.headers.insert("grpc-timeout", timeout);
        }
        let body = match (with_body, streams(&self.method)) {
            (false, _) => Body::empty(),
            (true, false) => Body::new(Full::new(self.request_frame(whole(body).await?, is_gzip)?)),
            (true, true) => self.clone().request_stream(body, is_gzip),
        };
        Ok(Request::from_parts(parts, body))
    }

    fn is_gzip(&self, headers: &HeaderMap) -> Result<bool, Status> {
        let name = if streams(&self.method) { "connect-content-encoding" } else { "content-encoding" };
        match headers.get(name) {
            Some(given) if given == "gzip" => Ok(true),
            Some(given) if given != "identity" => {
                Err(Status::unimplemented(format!("{name} {given:?} is not supported; use gzip or identity")))
            }
            _ => Ok(false),
        }
    }

    /// The gRPC frame for a message of the request.
    fn request_frame(&self, mut message: Bytes, is_gzip: bool) -> Result<Bytes, Error> {
        if is_gzip && !message.is_empty() {
            message = unpacked(&message)?;
        }
        if self.codec == Codec::Json {
            check_values(&message)?;
            message = by_size(message.len(), || json::to_protobuf(self.method.input(), &message))?;
        }
        Ok(Frame::of(message).encoded())
    }

    fn request_stream(self, body: Body, is_gzip: bool) -> Body {
        let next = move |(this, mut frames): (Self, Frames)| async move {
            let Some(Frame { flags, message }) = frames.next().await? else { return Ok::<_, Status>(None) };
            if flags != 0 && !(flags == COMPRESSED && is_gzip) {
                let rule = "must be 0, or 1 with the header connect-content-encoding";
                return Err(Error::invalid("flags of a message", flags.to_string(), rule).into());
            }
            Ok(Some((this.request_frame(message, flags == COMPRESSED)?, (this, frames))))
        };
        Body::new(StreamBody::new(stream::try_unfold((self, Frames::of(body)), next).map_ok(http_body::Frame::data)))
    }

    /// Translates a gRPC answer.
    pub(super) async fn answer(self, answer: Response<Body>) -> Response<Body> {
        let refused = Status::from_header_map(answer.headers()).filter(|status| status.code() != Code::Ok);
        let frames = refused.map_or_else(|| Ok(Frames::of(answer.into_body())), Err);
        let kind = HeaderValue::from_static(self.content_type);
        let mut answer = match streams(&self.method) {
            true => Response::new(self.answer_stream(frames)),
            false => match self.only_message(frames).await {
                Ok(message) => Response::new(Body::new(Full::new(message))),
                Err(status) => refusal(None, &status),
            },
        };
        answer.headers_mut().entry(CONTENT_TYPE).or_insert(kind);
        if let Some(length) = answer.body().size_hint().exact() {
            answer.headers_mut().insert(CONTENT_LENGTH, length.into());
        }
        answer
    }

    /// The next message of the answer, as the caller wants it.
    async fn next_message(&self, frames: &mut Frames) -> Result<Option<Bytes>, Status> {
        Ok(match (frames.next().await?, self.codec) {
            (None, _) => None,
            (Some(frame), Codec::Protobuf) => Some(frame.message),
            (Some(Frame { message, .. }), Codec::Json) => {
                Some(by_size(message.len(), || json::from_protobuf(self.method.output(), message))?.into())
            }
        })
    }

    async fn only_message(&self, frames: Result<Frames, Status>) -> Result<Bytes, Status> {
        let mut frames = frames?;
        let message = self.next_message(&mut frames).await?;
        // The status follows the message.
        match (message, frames.next().await?) {
            (Some(message), None) => Ok(message),
            _ => Err(Error::Unexpected("a unary call was not answered with one message".into()).into()),
        }
    }

    fn answer_stream(self, frames: Result<Frames, Status>) -> Body {
        let next = |open: Option<(Self, Result<Frames, Status>)>| async move {
            let (this, mut frames) = open?;
            let next = match &mut frames {
                Ok(frames) => this.next_message(frames).await,
                Err(status) => Err(status.clone()),
            };
            let end = |said: serde_json::Value| Frame { flags: END, message: said.to_string().into() };
            let (frame, open) = match next {
                Ok(Some(message)) => (Frame::of(message), Some((this, frames))),
                Ok(None) => (end(json!({})), None),
                Err(status) => (end(json!({ "error": described(&status) })), None),
            };
            Some((Ok::<_, Status>(http_body::Frame::data(frame.encoded())), open))
        };
        Body::new(StreamBody::new(stream::unfold(Some((self, frames)), next)))
    }
}

fn streams(method: &MethodDescriptor) -> bool {
    method.is_client_streaming() || method.is_server_streaming()
}

/// Reads the body of a unary call. One that is announced as too large is refused unread.
async fn whole(mut body: Body) -> Result<Bytes, Status> {
    check_size(body.size_hint().lower())?;
    let mut read = BytesMut::new();
    while let Some(frame) = body.frame().await.transpose()? {
        read.extend_from_slice(frame.data_ref().map_or(&[], |data| data));
        check_size(read.len() as u64)?;
    }
    Ok(read.freeze())
}

/// Refuses JSON with more than [`JSON_VALUES`] values, before any is parsed. Each but the first follows a comma or a bracket.
fn check_values(json: &[u8]) -> Result<(), Error> {
    let (mut bytes, mut is_quoted, mut values) = (json.iter(), false, 0);
    while let Some(byte) = bytes.next() {
        match byte {
            b'\\' => _ = bytes.next(),
            b'"' => is_quoted = !is_quoted,
            b',' | b'[' | b'{' if !is_quoted => values += 1,
            _ => {}
        }
    }
    if values > JSON_VALUES {
        return Err(Error::invalid(
            "request",
            "",
            format!("must have at most {JSON_VALUES} JSON values; use protobuf"),
        ));
    }
    Ok(())
}

/// Converts a message of so many bytes. A large one does not hold up the other calls of this thread.
fn by_size<T>(bytes: usize, convert: impl FnOnce() -> T) -> T {
    if bytes > limits::PIECE_BYTES { apart(convert) } else { convert() }
}

/// Decompresses a message, but no more of it than a message may have.
fn unpacked(message: &[u8]) -> Result<Bytes, Error> {
    let mut unpacked = Vec::new();
    let read = GzDecoder::new(message).take(limits::HTTP_MESSAGE_BYTES as u64 + 1).read_to_end(&mut unpacked);
    let length = read.map_err(|error| Error::invalid("request", "", format!("must be gzip, as it says: {error}")))?;
    check_size(length as u64).map(|_| unpacked.into())
}

/// The value of gRPC's timeout header for that of Connect's.
fn grpc_timeout(given: &HeaderValue) -> Result<HeaderValue, Error> {
    let text = given.to_str().unwrap_or_default();
    let ms = text.parse::<u64>().ok().map(|ms| ms.min(limits::DEADLINE_MAX_MS));
    let value = ms.and_then(|ms| HeaderValue::try_from(format!("{ms}m")).ok());
    value.ok_or_else(|| Error::invalid(TIMEOUT, text, "must be a number of milliseconds"))
}
