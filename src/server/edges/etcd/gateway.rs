//! etcd's JSON gateway: `POST /v3/kv/put` and so on, and `/version`.
//!
//! Its JSON has the field names of the protos, leaves out what is 0 or empty, and ignores unknown fields. In a stream the requests
//! follow each other in the body, and each response is a line `{"result": ...}`.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use http::{HeaderValue, Method, Request, Response, StatusCode, header::CONTENT_TYPE};
use http_body_util::{Full, StreamBody};
use meshstore_api::{limits, proto::json::reflect::MessageDescriptor};
use meshstore_etcd::{CLUSTER_VERSION, VERSION, errors::TIMED_OUT, wire};
use serde_json::{Value, json};
use tokio::time::timeout_at;
use tonic::{Status, body::Body};

use super::{
    Shared,
    caller::{CallResponse, Caller},
    json::{range_in_parts, requests, to_json},
    single,
    watch::{JsonLines, Pieces},
};
use crate::{
    edges::web::http_status,
    protocol::{etcd::descriptors, timeout::Timeout, unary::Framed},
};

/// A range response longer than this is converted key by key, while it is sent.
const WHOLE_RANGE_BYTES: usize = 256 << 10;

fn strip_version(path: &str) -> Option<&str> {
    ["/v3/", "/v3beta/", "/v3alpha/"].into_iter().find_map(|version| path.strip_prefix(version))
}

/// Whether a path belongs to the gateway.
pub(super) fn serves(path: &str) -> bool {
    path == "/version" || strip_version(path).is_some()
}

/// The gRPC path for a path of the gateway.
fn grpc_path(path: &str) -> Option<&'static str> {
    let call = strip_version(path)?;
    let call = call.strip_prefix("kv/").filter(|rest| rest.starts_with("lease/")).unwrap_or(call);
    wire::GATEWAY.iter().find(|(known, _)| *known == call).map(|(_, grpc)| *grpc)
}

pub(super) async fn handle(shared: Arc<Shared>, request: Request<Body>) -> Response<Body> {
    let json_response = |status, body: Value| respond(status, Body::new(Full::from(Bytes::from(body.to_string()))));
    let error_response = |http, status: &Status| {
        json_response(
            http,
            json!({ "error": status.message(), "code": i32::from(status.code()), "message": status.message() }),
        )
    };
    let path = request.uri().path();
    match (path, grpc_path(path)) {
        ("/version", _) => {
            json_response(StatusCode::OK, json!({ "etcdserver": VERSION, "etcdcluster": CLUSTER_VERSION }))
        }
        (_, None) => error_response(StatusCode::NOT_FOUND, &Status::not_found(format!("there is no call {path}"))),
        _ if request.method() != Method::POST => {
            error_response(StatusCode::METHOD_NOT_ALLOWED, &Status::unimplemented("the method must be POST"))
        }
        (_, Some(path)) => {
            let deadline = Timeout::start(request.headers()).deadline();
            match timeout_at(deadline, call(shared, path, request)).await.unwrap_or(Err(TIMED_OUT.into())) {
                Ok(body) => respond(StatusCode::OK, body),
                Err(status) => error_response(http_status(status.code()), &status),
            }
        }
    }
}

fn respond(status: StatusCode, body: Body) -> Response<Body> {
    let mut response = Response::new(body);
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    response.headers_mut().insert("x-content-type-options", HeaderValue::from_static("nosniff"));
    response
}

async fn call(shared: Arc<Shared>, path: &'static str, request: Request<Body>) -> Result<Body, Status> {
    let (head, body) = request.into_parts();
    let max_bytes = shared.state.settings.request_bytes;
    let caller = Caller::admit(shared, &head, path).await?;
    let (service, name) = path.trim_start_matches('/').split_once('/').unwrap_or_default();
    let method = descriptors()
        .get_service_by_name(service)
        .and_then(|service| service.methods().find(|method| method.name() == name));
    // An empty body is an empty request.
    let empty = stream::iter([Ok(Bytes::new())]);
    let method = method.ok_or_else(|| Status::unimplemented(path))?;
    let requests = requests(body, &method, max_bytes, caller.memory.clone());
    let mut requests = if method.is_client_streaming() { requests } else { requests.chain(empty).boxed() };
    let descriptor = method.output();
    if path == wire::path::RANGE {
        return range(&caller, descriptor, single(&mut requests).await?).await;
    }
    if path == wire::path::WATCH {
        return watch(&caller, descriptor, caller.watch_in_pieces(requests).await?);
    }
    let mut responses = match caller.call(path, requests).await? {
        CallResponse::One(message) => stream::iter([Ok(message.into_message())]).boxed(),
        CallResponse::Many(messages) => messages,
    };
    if !method.is_server_streaming() {
        return whole(&caller, &descriptor, responses.try_next().await?.unwrap_or_default());
    }
    let memory = caller.memory.clone();
    let responses = responses.map(move |message| to_json(&descriptor, message?, &memory)).boxed();
    // The stream ends with its first error.
    let lines = stream::unfold(Some(responses), |open| async move {
        let mut responses = open?;
        let response = responses.next().await?;
        let open = response.is_ok().then_some(responses);
        Some((Ok::<_, Status>(http_body::Frame::data(line(response))), open))
    });
    Ok(caller.in_pieces(Body::new(StreamBody::new(lines))))
}

/// The response to a range. A large one is read while it is sent, and an error then breaks off its JSON.
async fn range(caller: &Caller, descriptor: MessageDescriptor, request: Bytes) -> Result<Body, Status> {
    let chunks = match caller.small_range(request.clone()).await?.map(Framed::into_message) {
        Some(message) if message.len() <= WHOLE_RANGE_BYTES => return whole(caller, &descriptor, message),
        Some(message) => stream::iter([Ok(message)]).boxed(),
        None => Box::pin(caller.range_chunks(request)).await?,
    };
    let parts = range_in_parts(descriptor, chunks, caller.memory.clone())?.map_ok(http_body::Frame::data);
    Ok(caller.in_pieces(Body::new(StreamBody::new(parts))))
}

/// The lines of a stream of watches. It ends with its first error, which breaks off an unfinished line.
fn watch(caller: &Caller, descriptor: MessageDescriptor, pieces: Pieces) -> Result<Body, Status> {
    let lines = JsonLines::new(descriptor, caller.memory.clone())?;
    let parts = stream::unfold(Some((pieces, lines)), |open| async move {
        let (mut pieces, mut lines) = open?;
        let (part, open) = match pieces.next().await?.and_then(|piece| lines.convert(piece)) {
            Ok(part) => (part, Some((pieces, lines))),
            Err(status) if lines.is_in_line() => ([&b"\n"[..], &line(Err(status))].concat().into(), None),
            Err(status) => (line(Err(status)), None),
        };
        Some((Ok::<_, Status>(http_body::Frame::data(part)), open))
    });
    Ok(caller.in_pieces(Body::new(StreamBody::new(parts))))
}

/// The body of a response that is converted to JSON in one step.
fn whole(caller: &Caller, descriptor: &MessageDescriptor, message: Bytes) -> Result<Body, Status> {
    let json = to_json(descriptor, message, &caller.memory)?;
    let is_short = json.len() < limits::PIECE_BYTES;
    let body = Body::new(Full::from(Bytes::from(json)));
    Ok(if is_short { body } else { caller.in_pieces(body) })
}

/// A response in a stream, or the error that ends it.
fn line(result: Result<Vec<u8>, Status>) -> Bytes {
    let error_line = |status: Status| {
        let http = http_status(status.code());
        let code = i32::from(status.code());
        let reason = http.canonical_reason();
        let error = json!({ "grpc_code": code, "http_code": http.as_u16(), "message": status.message(), "http_status": reason });
        format!("{}\n", json!({ "error": error })).into()
    };
    result.map_or_else(error_line, |json| [&b"{\"result\":"[..], &json, b"}\n"].concat().into())
}
