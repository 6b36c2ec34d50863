//! Tests of the limits on calls in progress and on unread responses.

use http::Response;
use http_body_util::BodyExt;
use meshstore_api::{Error, error::Cause};
use meshstore_platform::net::Connection;
use tonic::Code;

use super::{budget::RETRY_AFTER_MS, *};
use crate::middleware::{
    Middleware,
    testing::{PUT, WATCH, from_service, handlers, request},
};

/// The content of a response: with its frame, a little more than two pieces.
const BYTES: usize = limits::PIECE_BYTES * 2;

fn code(response: &Response<Body>) -> Code {
    Status::from_header_map(response.headers()).map_or(Code::Ok, |status| status.code())
}

#[tokio::test]
async fn a_call_counts_against_its_principals_limit_until_its_response_is_read() {
    let middleware = Middleware::plain(LoadLimits::new(2), handlers(BYTES).0);
    let load_limits = &middleware.load_limits;
    let call = async |path: &str, name: &str| middleware.respond(from_service(name, request(path))).await;
    let responses = [call(PUT, "a").await, call(PUT, "a").await];
    let refused = call(PUT, "a").await;
    assert_eq!(code(&refused), Code::ResourceExhausted);
    let error = Error::from(Status::from_header_map(refused.headers()).unwrap());
    assert!(
        matches!(&error, Error::ResourceExhausted { cause: Cause::Overloaded, retry_after_ms: RETRY_AFTER_MS, .. }),
        "{error:?}"
    );
    assert_eq!(code(&call(PUT, "b").await), Code::Ok, "others are not touched");
    let health = call("/grpc.health.v1.Health/Check", "a").await;
    assert_eq!(code(&health), Code::Unimplemented, "a health check is admitted, though it has no handler here");
    assert_eq!(load_limits.calls(), 2);
    drop(responses);
    assert_eq!((load_limits.calls(), load_limits.unread_bytes()), (0, 0));
    let _watches = [call(WATCH, "a").await, call(WATCH, "a").await];
    assert_eq!(code(&call(PUT, "a").await), Code::Ok, "open watches are no calls under way");
}

#[tokio::test]
async fn a_response_is_sent_in_pieces_that_count_as_unread_until_the_next_poll() {
    let (handlers, bytes) = handlers(BYTES);
    let middleware = Middleware::plain(LoadLimits::new(2), handlers);
    let load_limits = &middleware.load_limits;
    let mut request = request(PUT);
    let connection = Connection::default();
    request.extensions_mut().insert(connection.clone());
    let mut body = middleware.respond(request).await.into_body();
    let mut sent = 0;
    while let Ok(piece) = body.frame().await.unwrap().unwrap().into_data() {
        assert!(piece.len() <= limits::PIECE_BYTES);
        assert_eq!(load_limits.unread_bytes(), bytes - sent);
        sent += piece.len();
    }
    assert_eq!(sent, bytes);
    assert_eq!(load_limits.unread_bytes(), 0);
}

#[tokio::test]
async fn calls_are_refused_while_too_many_response_bytes_are_unread() {
    let middleware = Middleware::plain(LoadLimits::with_memory(usize::MAX, 20 * BYTES), handlers(BYTES).0);
    let mut bodies = Vec::new();
    let mut refused = false;
    for _ in 0..12 {
        let response = middleware.respond(from_service("a", request(PUT))).await;
        refused |= code(&response) == Code::ResourceExhausted;
        let mut body = response.into_body();
        drop(body.frame().await);
        bodies.push(body);
    }
    assert!(refused);
    drop(bodies);
    let response = middleware.respond(from_service("a", request(PUT))).await;
    assert_eq!(code(&response), Code::Ok);
}
