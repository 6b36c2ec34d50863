//! Translates the [Connect protocol](https://connectrpc.com/docs/protocol) to gRPC and back.
//!
//! A unary call is a POST whose body is the message, as JSON or protobuf. Its response is the same, or an error in JSON. A stream
//! carries its messages in [frames](crate::middleware::load_limits::frames), and ends with one that holds the error, if there is one.
//! Requests may be compressed with gzip, which some clients do by default; responses are not.

use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures_util::{StreamExt as _, stream};
use http::{
    HeaderMap, HeaderValue, Request, Response, StatusCode, Version,
    header::{CONTENT_LENGTH, CONTENT_TYPE, TE},
};
use http_body::Body as _;
use http_body_util::{Full, StreamBody};
use meshstore_api::{
    Error, limits,
    proto::{
        json::{self, reflect::MethodDescriptor},
        status::unknown_call,
    },
};
use serde_json::json;
use tonic::{Code, Status, body::Body};

use super::{
    GRPC, call_headers, content_type,
    errors::{error_json, refusal},
};
use crate::{
    execution::blocking,
    middleware::load_limits::{
        Memory, Part,
        estimate::{JsonParts, to_json_bytes},
        frames::{Frame, Frames, next_bytes_in_time},
    },
    protocol::{
        gzip,
        timeout::{self, Timeout},
    },
};

/// Limit on JSON values per message.
const JSON_VALUES: usize = 200_000;
const TIMEOUT: &str = "connect-timeout-ms";
/// The flag of a compressed message, and that of the frame that ends a response.
const COMPRESSED: u8 = 1;
const END: u8 = 2;

/// How messages are encoded.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Codec {
    Json,
    Protobuf,
}

/// The content types of unary calls, and of streams.
const UNARY: [(&str, Codec); 2] = [("application/json", Codec::Json), ("application/proto", Codec::Protobuf)];
const STREAM: [(&str, Codec); 2] =
    [("application/connect+json", Codec::Json), ("application/connect+proto", Codec::Protobuf)];

/// A Connect protocol call.
#[derive(Clone)]
pub(super) struct Connect {
    method: MethodDescriptor,
    content_type: &'static str,
    codec: Codec,
}

impl Connect {
    /// Determines the method and codec of a request. Errors: the response for an unknown method or content type.
    pub(super) fn of(request: &Request<Body>) -> Result<Self, Box<Response<Body>>> {
        let path = request.uri().path();
        let is_served = |method: &MethodDescriptor| !(method.is_client_streaming() && method.is_server_streaming());
        let Some(method) = json::method(path).filter(is_served) else {
            let unknown = unknown_call(&format!("{path}; a path is like /meshstore.v1.Storage/Get"));
            return Err(refusal(Some(StatusCode::NOT_FOUND), &unknown).into());
        };
        let request_type = content_type(request.headers());
        let content_types = if is_streaming(&method) { STREAM } else { UNARY };
        let Some((content_type, codec)) =
            content_types.into_iter().find(|(name, _)| name.eq_ignore_ascii_case(request_type))
        else {
            let [(json, _), (protobuf, _)] = content_types;
            let error =
                Error::invalid("Content-Type", request_type, format!("must be {json} or {protobuf} for this call"));
            return Err(refusal(Some(StatusCode::UNSUPPORTED_MEDIA_TYPE), &error.into()).into());
        };
        Ok(Self { method, content_type, codec })
    }

    /// Translates the call to a gRPC request. Without `with_body` its messages are left out, unread.
    ///
    /// Errors: `InvalidArgument`; `Unimplemented` for an unknown compression; `DeadlineExceeded`; those of the `memory`.
    pub(super) async fn request(
        &self,
        request: Request<Body>,
        with_body: bool,
        memory: &Memory,
    ) -> Result<Request<Body>, Status> {
        let (mut parts, body) = request.into_parts();
        let is_gzip = self.is_gzip(&parts.headers)?;
        let time = parts.headers.get(TIMEOUT).map(time_allowed).transpose()?;
        parts.version = Version::HTTP_2;
        parts.headers = call_headers(&parts.headers, &[]);
        parts.headers.insert(CONTENT_TYPE, HeaderValue::from_static(GRPC));
        parts.headers.insert(TE, HeaderValue::from_static("trailers"));
        if let Some(time) = time {
            timeout::put(&mut parts.headers, time);
        }
        let body = match (with_body, is_streaming(&self.method)) {
            (false, _) => Body::empty(),
            (true, false) => {
                let timeout = Timeout::start(&parts.headers);
                let frame = self.request_frame(
                    timeout.receive(read_body(body, limits::HTTP_MESSAGE_BYTES, memory)).await?,
                    is_gzip,
                    memory,
                )?;
                timeout.put_remaining(&mut parts.headers);
                Body::new(Full::new(frame))
            }
            (true, true) => self.clone().request_stream(body, is_gzip, memory.clone()),
        };
        Ok(Request::from_parts(parts, body))
    }

    fn is_gzip(&self, headers: &HeaderMap) -> Result<bool, Status> {
        let name = if is_streaming(&self.method) { "connect-content-encoding" } else { "content-encoding" };
        match headers.get(name) {
            Some(encoding) if encoding == "gzip" => Ok(true),
            Some(encoding) if encoding != "identity" => {
                Err(Status::unimplemented(format!("{name} {encoding:?} is not supported; use gzip or identity")))
            }
            _ => Ok(false),
        }
    }

    /// The gRPC frame for a message of the request.
    fn request_frame(&self, mut message: Bytes, is_gzip: bool, memory: &Memory) -> Result<Bytes, Status> {
        if is_gzip && !message.is_empty() {
            memory.reserve(Part::Request, message.len() + 2 * limits::HTTP_MESSAGE_BYTES)?;
            message = gunzip(&message)?;
        }
        if self.codec == Codec::Json {
            let parts = JsonParts::of(&message);
            if parts.values > JSON_VALUES {
                let rule = format!("must have at most {JSON_VALUES} JSON values; use protobuf");
                return Err(Error::invalid("request", "", rule).into());
            }
            // Three copies exist at once: the text, the parsed message and its encoding.
            memory.reserve(Part::Request, 3 * message.len() + parts.bytes())?;
            message = run_by_size(message.len(), || json::to_protobuf(self.method.input(), &message))?;
        }
        memory.count(Part::Request, message.len());
        Ok(Frame { flags: 0, message }.encoded())
    }

    fn request_stream(self, body: Body, is_gzip: bool, memory: Memory) -> Body {
        let frames = Frames::of_request(body, check_request_size, memory.clone());
        let frames = stream::try_unfold(frames, |mut frames| async move {
            Ok::<_, Status>(frames.next().await?.map(|frame| (frame, frames)))
        });
        let convert = move |Frame { flags, message }| {
            if flags != 0 && !(flags == COMPRESSED && is_gzip) {
                let rule = "must be 0, or 1 with the header connect-content-encoding";
                return Err(Error::invalid("flags of a message", flags.to_string(), rule).into());
            }
            self.request_frame(message, flags == COMPRESSED, &memory).map(http_body::Frame::data)
        };
        Body::new(StreamBody::new(frames.map(move |frame| convert(frame?))))
    }

    /// Translates a gRPC response.
    pub(super) async fn convert_response(self, response: Response<Body>, memory: Memory) -> Response<Body> {
        let refused = Status::from_header_map(response.headers()).filter(|status| status.code() != Code::Ok);
        let frames = refused.map_or_else(|| Ok(Frames::of_response(response.into_body())), Err);
        let kind = HeaderValue::from_static(self.content_type);
        let mut response = match is_streaming(&self.method) {
            true => Response::new(self.response_stream(frames, memory)),
            false => match self.only_message(frames, &memory).await {
                Ok(message) => Response::new(Body::new(Full::new(message))),
                Err(status) => refusal(None, &status),
            },
        };
        response.headers_mut().entry(CONTENT_TYPE).or_insert(kind);
        if let Some(length) = response.body().size_hint().exact() {
            response.headers_mut().insert(CONTENT_LENGTH, length.into());
        }
        response
    }

    /// The next message of the response, in the caller's codec.
    async fn next_message(&self, frames: &mut Frames, memory: &Memory) -> Result<Option<Bytes>, Status> {
        let Some(Frame { mut message, .. }) = frames.next().await? else { return Ok(None) };
        if self.codec == Codec::Json {
            // The memory is recorded, never refused, since the response may acknowledge a write. While it is counted,
            // the caller's next responses wait.
            memory.count(Part::Response, to_json_bytes(&self.method.output(), &message));
            message = run_by_size(message.len(), || json::from_protobuf(self.method.output(), message))?.into();
        }
        memory.count(Part::Response, message.len());
        Ok(Some(message))
    }

    async fn only_message(&self, frames: Result<Frames, Status>, memory: &Memory) -> Result<Bytes, Status> {
        let mut frames = frames?;
        let message = self.next_message(&mut frames, memory).await?;
        // The status follows the message.
        match (message, frames.next().await?) {
            (Some(message), None) => Ok(message),
            _ => Err(Error::Unexpected("a unary call did not return one message".into()).into()),
        }
    }

    fn response_stream(self, frames: Result<Frames, Status>, memory: Memory) -> Body {
        let next = |open: Option<ResponseStream>| async move {
            let mut open = open?;
            let next = match &mut open.frames {
                Ok(frames) => open.call.next_message(frames, &open.memory).await,
                Err(status) => Err(status.clone()),
            };
            let end = |json: serde_json::Value| Frame { flags: END, message: json.to_string().into() };
            let (frame, open) = match next {
                Ok(Some(message)) => (Frame { flags: 0, message }, Some(open)),
                Ok(None) => (end(json!({})), None),
                Err(status) => (end(json!({ "error": error_json(&status) })), None),
            };
            Some((Ok::<_, Status>(http_body::Frame::data(frame.encoded())), open))
        };
        Body::new(StreamBody::new(stream::unfold(Some(ResponseStream { call: self, frames, memory }), next)))
    }
}

/// A stream of responses that has not ended.
struct ResponseStream {
    call: Connect,
    frames: Result<Frames, Status>,
    memory: Memory,
}

fn is_streaming(method: &MethodDescriptor) -> bool {
    method.is_client_streaming() || method.is_server_streaming()
}

/// Reads the body of a unary call. If its declared length is too large, it is refused without being read.
pub(crate) async fn read_body(mut body: Body, max_bytes: usize, memory: &Memory) -> Result<Bytes, Status> {
    let content_length = usize::try_from(body.size_hint().lower()).unwrap_or(usize::MAX);
    check_size(content_length, max_bytes)?;
    memory.reserve(Part::Request, content_length)?;
    let mut read = BytesMut::with_capacity(content_length);
    while let Some(bytes) = next_bytes_in_time(&mut body).await? {
        let length = read.len() + bytes.len();
        if length > content_length {
            check_size(length, max_bytes)?;
            // The buffer doubles when it grows.
            memory.reserve(Part::Request, 2 * length)?;
        }
        read.extend_from_slice(&bytes);
    }
    Ok(read.freeze())
}

/// Checks the length of a message, as it is sent and after decompression. Errors: `InvalidArgument`.
fn check_request_size(bytes: usize) -> Result<(), Status> {
    check_size(bytes, limits::HTTP_MESSAGE_BYTES)
}

fn check_size(bytes: usize, max_bytes: usize) -> Result<(), Status> {
    if bytes <= max_bytes {
        return Ok(());
    }
    Err(Error::invalid("request", "", format!("must be at most {} MiB long", max_bytes >> 20)).into())
}

/// Converts a message of this size. A large one does not block the other calls of this thread.
fn run_by_size<T>(bytes: usize, convert: impl FnOnce() -> T) -> T {
    if bytes > limits::PIECE_BYTES { blocking(convert) } else { convert() }
}

/// Decompresses a message, unless it is too large.
fn gunzip(message: &[u8]) -> Result<Bytes, Status> {
    let plain = gzip::gunzip(message, limits::HTTP_MESSAGE_BYTES)?;
    check_request_size(plain.len()).map(|()| plain)
}

/// Parses Connect's timeout header.
fn time_allowed(header: &HeaderValue) -> Result<Duration, Error> {
    let text = header.to_str().unwrap_or_default();
    text.parse()
        .map(Duration::from_millis)
        .map_err(|_| Error::invalid(TIMEOUT, text, "must be a number of milliseconds"))
}
