//! Tests of the limits on calls in progress and on unread responses.

use std::convert::Infallible;

use http::{Request, Response};
use http_body_util::{BodyExt, Full};
use meshstore_api::Error;
use meshstore_platform::net::Connection;
use tonic::Code;
use tower::{Layer as _, Service, ServiceExt};

use super::{budget::RETRY_AFTER_MS, *};
use crate::compat::layers::LimitLayer;

const PUT: &str = "/meshstore.v1.Mesh/PutState";
const WATCH: &str = "/meshstore.v1.Watch/Watch";
const BYTES: usize = limits::PIECE_BYTES * 2 + 1;

fn service(
    load_limits: &Arc<LoadLimits>,
) -> impl Service<Request<Body>, Response = Response<Body>, Error = Infallible> + Clone {
    let handler = |_: Request<Body>| async {
        let body = Full::new(Bytes::from(vec![7; BYTES])).map_err(|never| match never {});
        Ok::<_, Infallible>(Response::new(Body::new(body)))
    };
    LimitLayer(Arc::clone(load_limits)).layer(tower::service_fn(handler))
}

fn request(path: &str, name: &str) -> Request<Body> {
    let mut request = Request::builder().uri(format!("http://node{path}")).body(Body::empty()).unwrap();
    request.extensions_mut().insert(Principal::Service(name.into()));
    request
}

fn code(response: &Response<Body>) -> Code {
    Status::from_header_map(response.headers()).map_or(Code::Ok, |status| status.code())
}

#[tokio::test]
async fn a_call_counts_against_its_principals_limit_until_its_response_is_read() {
    let load_limits = Arc::new(LoadLimits::new(2));
    let service = service(&load_limits);
    let call = async |path: &str, name: &str| service.clone().oneshot(request(path, name)).await.unwrap();
    let responses = [call(PUT, "a").await, call(PUT, "a").await];
    let refused = call(PUT, "a").await;
    assert_eq!(code(&refused), Code::ResourceExhausted);
    let error = Error::from(Status::from_header_map(refused.headers()).unwrap());
    assert!(
        matches!(&error, Error::ResourceExhausted { reason, retry_after_ms: RETRY_AFTER_MS } if reason.contains("service/a has 2 calls")),
        "{error:?}"
    );
    assert_eq!(code(&call(PUT, "b").await), Code::Ok, "others are not touched");
    assert_eq!(code(&call("/grpc.health.v1.Health/Check", "a").await), Code::Ok);
    assert_eq!(load_limits.calls(), 2);
    drop(responses);
    assert_eq!((load_limits.calls(), load_limits.unread_bytes()), (0, 0));
    let _watches = [call(WATCH, "a").await, call(WATCH, "a").await];
    assert_eq!(code(&call(PUT, "a").await), Code::Ok, "open watches are no calls under way");
}

#[tokio::test]
async fn a_response_is_sent_in_pieces_that_count_as_unread_until_the_next_poll() {
    let load_limits = Arc::new(LoadLimits::new(2));
    let mut request = request(PUT, "a");
    let connection = Connection::default();
    request.extensions_mut().insert(connection.clone());
    let mut body = service(&load_limits).oneshot(request).await.unwrap().into_body();
    let mut next = async || body.frame().await.map(|frame| frame.unwrap().into_data().unwrap().len());
    assert_eq!((next().await, load_limits.unread_bytes()), (Some(limits::PIECE_BYTES), BYTES));
    assert_eq!((next().await, load_limits.unread_bytes()), (Some(limits::PIECE_BYTES), limits::PIECE_BYTES + 1));
    assert_eq!((next().await, load_limits.unread_bytes()), (Some(1), 1));
    assert_eq!(next().await, None);
    assert_eq!(load_limits.unread_bytes(), 0);
}

#[tokio::test]
async fn calls_are_refused_while_too_many_response_bytes_are_unread() {
    let load_limits = Arc::new(LoadLimits::with_memory(usize::MAX, 20 * BYTES));
    let mut bodies = Vec::new();
    let mut refused = false;
    for _ in 0..12 {
        let response = service(&load_limits).oneshot(request(PUT, "a")).await.unwrap();
        refused |= code(&response) == Code::ResourceExhausted;
        let mut body = response.into_body();
        // The bodies share one buffer, but each counts by itself.
        drop(body.frame().await);
        bodies.push(body);
    }
    assert!(refused);
    drop(bodies);
    let response = service(&load_limits).oneshot(request(PUT, "a")).await.unwrap();
    assert_eq!(code(&response), Code::Ok);
}
