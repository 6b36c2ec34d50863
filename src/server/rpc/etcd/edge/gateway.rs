//! etcd's JSON gateway: `POST /v3/kv/put` and so on, `/version` and `/health`.
//!
//! Its JSON has the field names of the protos, leaves out what is 0 or empty, and ignores unknown fields. In a stream the requests
//! follow each other in the body, and each answer is a line `{"result": ...}`.

use std::{
    sync::{Arc, LazyLock},
    time::Duration,
};

use bytes::{Buf as _, Bytes, BytesMut};
use futures_util::{
    StreamExt as _, TryStreamExt as _,
    future::ready,
    stream::{self},
};
use http::{HeaderValue, Method, Request, Response, StatusCode, header::CONTENT_TYPE};
use http_body_util::{BodyExt as _, Full, StreamBody};
use meshstore_api::{
    limits,
    proto::json::reflect::{
        DescriptorPool, DynamicMessage, FieldDescriptor, Kind, MessageDescriptor, SerializeOptions,
    },
};
use meshstore_etcd::{
    VERSION,
    errors::{self, TIMED_OUT, TOO_LARGE},
    wire,
};
use prost::Message as _;
use serde::de::IgnoredAny;
use serde_json::{Value, json};
use tokio::time::timeout;
use tonic::{Status, body::Body};

use super::{
    Messages, Shared,
    caller::{Answer, Caller},
    check_request,
};
use crate::{
    operations::apart,
    rpc::{TIMEOUT, time_allowed, web::http_status},
};

/// Most bytes of a request in JSON. Base64 adds a third.
const JSON_BYTES: usize = 2 * limits::ETCD_REQUEST_BYTES;
/// Most commas in it. While it is converted each value takes some 300 bytes, however short its text is.
const JSON_VALUES: usize = 50_000;
/// The conversion of a longer answer would hold up other calls.
const SHORT_BYTES: usize = 64 << 10;

/// Empty if the descriptors cannot be read; then no call is known, which a test would show.
static POOL: LazyLock<DescriptorPool> =
    LazyLock::new(|| DescriptorPool::decode(wire::FILE_DESCRIPTORS).unwrap_or_default());

fn after_version(path: &str) -> Option<&str> {
    ["/v3/", "/v3beta/", "/v3alpha/"].into_iter().find_map(|version| path.strip_prefix(version))
}

/// Whether a path belongs to the gateway.
pub(super) fn serves(path: &str) -> bool {
    matches!(path, "/version" | "/health") || after_version(path).is_some()
}

/// The gRPC path for a path of the gateway. All calls for users and roles get the same refusal.
fn grpc_path(path: &str) -> Option<&'static str> {
    let call = after_version(path)?;
    let call = call.strip_prefix("kv/").filter(|rest| rest.starts_with("lease/")).unwrap_or(call);
    let found = wire::GATEWAY.iter().find(|(known, _)| *known == call).map(|(_, grpc)| *grpc);
    found.or(call.starts_with("auth/").then_some("/etcdserverpb.Auth/"))
}

pub(super) async fn answer(shared: Arc<Shared>, request: Request<Body>) -> Response<Body> {
    let whole = |status, said: Value| respond(status, Body::new(Full::from(Bytes::from(said.to_string()))));
    let refused = |http, status: &Status| {
        whole(http, json!({ "error": status.message(), "code": i32::from(status.code()), "message": status.message() }))
    };
    let path = request.uri().path();
    match (path, grpc_path(path)) {
        ("/version", _) => whole(StatusCode::OK, json!({ "etcdserver": VERSION, "etcdcluster": "3.5.0" })),
        ("/health", _) if shared.node.is_healthy() => whole(StatusCode::OK, json!({ "health": "true", "reason": "" })),
        ("/health", _) => {
            whole(StatusCode::SERVICE_UNAVAILABLE, json!({ "health": "false", "reason": "RAFT NO LEADER" }))
        }
        (_, None) => refused(StatusCode::NOT_FOUND, &Status::not_found(format!("there is no call {path}"))),
        _ if request.method() != Method::POST => {
            refused(StatusCode::METHOD_NOT_ALLOWED, &Status::unimplemented("the method must be POST"))
        }
        (_, Some(path)) => {
            match timeout(patience(&request), call(shared, path, request)).await.unwrap_or(Err(TIMED_OUT.into())) {
                Ok(body) => respond(StatusCode::OK, body),
                Err(status) => refused(http_status(status.code()), &status),
            }
        }
    }
}

/// How long a call may take until its answer begins. A little later the listener would end it with the HTTP status 200, which a
/// script that waits for a lock would take for success.
fn patience(request: &Request<Body>) -> Duration {
    let given = request.headers().contains_key(TIMEOUT).then(|| time_allowed(request.headers()).ok()).flatten();
    given.unwrap_or(Duration::from_millis(limits::DEADLINE_MAX_MS)).mul_f64(0.99)
}

fn respond(status: StatusCode, body: Body) -> Response<Body> {
    let mut answer = Response::new(body);
    *answer.status_mut() = status;
    answer.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    answer.headers_mut().insert("x-content-type-options", HeaderValue::from_static("nosniff"));
    answer
}

async fn call(shared: Arc<Shared>, path: &'static str, request: Request<Body>) -> Result<Body, Status> {
    let (head, body) = request.into_parts();
    let caller = Caller::of(shared, &head, path)?;
    let (service, name) = path.trim_start_matches('/').split_once('/').unwrap_or_default();
    let method =
        POOL.get_service_by_name(service).and_then(|service| service.methods().find(|method| method.name() == name));
    // An empty body is an empty request.
    let empty = stream::iter([Ok(Bytes::new())]);
    let Some(method) = method else {
        // A call that is not in the protos is refused, with a reason of its own.
        caller.call(path, empty.boxed()).await?;
        return Err(Status::unimplemented(path));
    };
    let requests = requests(body, method.input());
    let requests = if method.is_client_streaming() { requests } else { requests.chain(empty).boxed() };
    let mut answers = match caller.call(path, requests).await? {
        Answer::One(message) => stream::iter([Ok(message)]).boxed(),
        Answer::Many(messages) => messages,
    };
    let kind = method.output();
    if !method.is_server_streaming() {
        let json = written(&kind, answers.try_next().await?.unwrap_or_default())?;
        let is_short = json.len() < limits::PIECE_BYTES;
        let body = Body::new(Full::from(Bytes::from(json)));
        return Ok(if is_short { body } else { caller.in_pieces(body) });
    }
    let lines = answers.scan(true, move |is_open, answer| {
        let answer = is_open.then(|| answer.and_then(|message| written(&kind, message)));
        *is_open = matches!(answer, Some(Ok(_)));
        ready(answer.map(|answer| Ok::<_, Status>(http_body::Frame::data(line(answer)))))
    });
    Ok(caller.in_pieces(Body::new(StreamBody::new(lines))))
}

/// An answer in a stream, or the error that ends it.
fn line(answer: Result<Vec<u8>, Status>) -> Bytes {
    let failed = |status: Status| {
        let http = http_status(status.code());
        let (code, reason) = (i32::from(status.code()), http.canonical_reason());
        let error = json!({ "grpc_code": code, "http_code": http.as_u16(), "message": status.message(), "http_status": reason });
        format!("{}\n", json!({ "error": error })).into()
    };
    answer.map_or_else(failed, |json| [&b"{\"result\":"[..], &json, b"}\n"].concat().into())
}

/// The requests in a body, encoded.
fn requests(body: Body, kind: MessageDescriptor) -> Messages {
    let next = |(mut body, mut read, kind): (Body, BytesMut, MessageDescriptor)| async move {
        let mut has_ended = false;
        loop {
            // Parsing is tried only where a request can end, so that a long one is not parsed again for each of its parts.
            if has_ended || read.trim_ascii_end().ends_with(b"}") {
                let mut values = serde_json::Deserializer::from_slice(&read).into_iter::<IgnoredAny>();
                match (values.next(), values.byte_offset()) {
                    (Some(Ok(_)), length) => {
                        let message = parsed(&kind, read.get(..length).unwrap_or_default())?;
                        read.advance(length);
                        return Ok(Some((message, (body, read, kind))));
                    }
                    (Some(Err(error)), _) if has_ended || !error.is_eof() => return Err(malformed(&error)),
                    (None, _) => return Ok(None),
                    (Some(Err(_)), _) => {}
                }
            }
            match body.frame().await.transpose()? {
                Some(frame) => read.extend_from_slice(frame.data_ref().map_or(&[], |data| data)),
                None => has_ended = true,
            }
            if read.len() > JSON_BYTES {
                return Err(TOO_LARGE.into());
            }
        }
    };
    stream::try_unfold((body, BytesMut::new(), kind), next).fuse().boxed()
}

fn malformed(error: &serde_json::Error) -> Status {
    Status::invalid_argument(format!("the request is not valid JSON for this call: {error}"))
}

fn parsed(kind: &MessageDescriptor, json: &[u8]) -> Result<Bytes, Status> {
    if json.iter().filter(|byte| **byte == b',').count() > JSON_VALUES {
        return Err(TOO_LARGE.into());
    }
    let mut known = serde_json::from_slice(json).map_err(|error| malformed(&error))?;
    drop_unknown_fields(kind, &mut known);
    let read = DynamicMessage::deserialize(kind.clone(), known);
    let message = read.map_err(|error| malformed(&error))?.encode_to_vec();
    check_request(message.len() as u64).map_err(|error| errors::status(&error))?;
    Ok(message.into())
}

/// The deserializer can ignore them, too; but then it takes an unknown name in an enum for 0, and a misspelled compare for another.
fn drop_unknown_fields(kind: &MessageDescriptor, json: &mut Value) {
    match json {
        Value::Array(items) => items.iter_mut().for_each(|item| drop_unknown_fields(kind, item)),
        Value::Object(fields) => fields.retain(|name, value| {
            let field = kind.get_field_by_name(name).or_else(|| kind.get_field_by_json_name(name));
            if let Some(Kind::Message(inner)) = field.as_ref().map(FieldDescriptor::kind) {
                drop_unknown_fields(&inner, value);
            }
            field.is_some()
        }),
        _ => {}
    }
}

fn written(kind: &MessageDescriptor, message: Bytes) -> Result<Vec<u8>, Status> {
    let is_short = message.len() < SHORT_BYTES;
    let write = || {
        let unreadable =
            |error: &dyn std::error::Error| Status::internal(format!("the answer cannot be read: {error}"));
        let mut json = serde_json::Serializer::new(Vec::with_capacity(2 * message.len()));
        let message = DynamicMessage::decode(kind.clone(), message).map_err(|error| unreadable(&error))?;
        let options = SerializeOptions::new().use_proto_field_name(true);
        message.serialize_with_options(&mut json, &options).map_err(|error| unreadable(&error))?;
        Ok(json.into_inner())
    };
    if is_short { write() } else { apart(write) }
}
