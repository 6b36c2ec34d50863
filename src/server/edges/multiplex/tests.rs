//! Tests of multiplexed calls, with scripted handlers.

use std::{
    collections::BTreeMap,
    io,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::SeqCst},
    },
};

use hyper_util::rt::TokioIo;
use meshstore_api::proto::v1::{calls_client::CallsClient, calls_server};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{
    Code,
    body::Body,
    transport::{Endpoint, Server},
};
use tower::{service_fn, util::BoxCloneSyncService};

use super::*;
use crate::protocol::frame_head;

/// Counts a call as in flight until it is dropped.
struct InFlightGuard(Arc<AtomicUsize>);

impl Drop for InFlightGuard {
    fn drop(&mut self) {
        self.0.fetch_sub(1, SeqCst);
    }
}

/// A stream to handlers that respond with path and headers; twice for the method `Stream`, and never for `Hang`.
struct Fixture {
    calls: mpsc::Sender<MultiplexRequest>,
    responses: Streaming<MultiplexResponse>,
    in_flight: Arc<AtomicUsize>,
    drain: watch::Sender<bool>,
}

impl Fixture {
    async fn open() -> Self {
        let in_flight = Arc::<AtomicUsize>::default();
        let counter = in_flight.clone();
        let handlers = service_fn(move |request: http::Request<Body>| {
            counter.fetch_add(1, SeqCst);
            let held = InFlightGuard(counter.clone());
            async move {
                let _held = held;
                let path = request.uri().path().to_owned();
                match path.as_str() {
                    "/Hang" => std::future::pending().await,
                    "/Refuse" => return Ok(Status::not_found("nothing").into_http()),
                    _ => {}
                }
                let mut names: Vec<&str> = request.headers().keys().map(HeaderName::as_str).collect();
                names.sort_unstable();
                let text = Bytes::from(format!("{path} {names:?}"));
                let mut trailers = http::HeaderMap::new();
                Status::ok("").add_header(&mut trailers).unwrap();
                let messages = if path == "/Stream" { 2 } else { 1 };
                let head = Bytes::copy_from_slice(&frame_head(text.len() as u32));
                let data = std::iter::repeat_n([head, text], messages);
                let data = data.flatten().map(|data| Ok(http_body::Frame::data(data)));
                let frames = data.chain([Ok(http_body::Frame::trailers(trailers))]);
                let body = http_body_util::StreamBody::new(futures_util::stream::iter(frames));
                Ok::<_, !>(http::Response::new(Body::new(http_body_util::BodyExt::map_err(
                    body,
                    |never: !| match never {},
                ))))
            }
        });
        let (drain, drained) = watch::channel(false);
        let service = Multiplex::scripted(BoxCloneSyncService::new(handlers), drained);
        let (client_io, server_io) = tokio::io::duplex(1 << 16);
        let server = Server::builder().add_service(calls_server::CallsServer::new(service));
        tokio::spawn(server.serve_with_incoming(tokio_stream::iter([Ok::<_, io::Error>(server_io)])));
        let mut client_io = Some(client_io);
        let connector = service_fn(move |_: Uri| {
            std::future::ready(client_io.take().map(TokioIo::new).ok_or(io::Error::from(io::ErrorKind::NotFound)))
        });
        let channel = Endpoint::from_static("http://node").connect_with_connector(connector).await.unwrap();
        let (calls, outgoing) = mpsc::channel(16);
        let responses = CallsClient::new(channel).multiplex(ReceiverStream::new(outgoing)).await.unwrap().into_inner();
        Self { calls, responses, in_flight, drain }
    }

    async fn send(&self, calls: impl IntoIterator<Item = MultiplexedCall>) {
        let calls = calls.into_iter().collect();
        self.calls.send(MultiplexRequest { calls, given_up: Vec::new() }).await.unwrap();
    }

    /// Waits for `count` responses. Returns the text or the code of each, by number.
    async fn receive(&mut self, count: usize) -> BTreeMap<u64, Result<String, (Code, String)>> {
        let mut found = BTreeMap::new();
        while found.len() < count {
            for response in self.responses.message().await.unwrap().expect("more answers").answers {
                let received = match response.status {
                    Some(status) => Err((Code::from(status.code), status.message)),
                    None => Ok(String::from_utf8(response.response.to_vec()).unwrap()),
                };
                assert!(found.insert(response.number, received).is_none(), "answered twice");
            }
        }
        found
    }
}

fn call(number: u64, method: &str) -> MultiplexedCall {
    MultiplexedCall { number, method: method.into(), ..MultiplexedCall::default() }
}

#[tokio::test]
async fn calls_complete_in_any_order_and_cancelled_calls_end() {
    let mut fixture = Fixture::open().await;
    fixture.send([call(1, "/Hang"), call(2, "/Refuse"), call(5, "/a.Service/Method")]).await;
    let responses = fixture.receive(2).await;
    assert_eq!(responses[&2], Err((Code::NotFound, "nothing".into())));
    assert_eq!(responses[&5], Ok(r#"/a.Service/Method ["content-type", "te"]"#.into()));
    assert_eq!(fixture.in_flight.load(SeqCst), 1);
    let request = MultiplexRequest { calls: vec![call(6, "/Other")], given_up: vec![1, 4_000] };
    fixture.calls.send(request).await.unwrap();
    assert_eq!(fixture.receive(1).await.into_keys().collect::<Vec<_>>(), [6], "nothing of the first");
    assert_eq!(fixture.in_flight.load(SeqCst), 0);
}

#[tokio::test]
async fn headers_are_metadata_and_the_caller_is_that_of_the_stream() {
    let mut fixture = Fixture::open().await;
    let header = |name: &str, value: &'static [u8]| CallHeader { name: name.into(), value: value.into() };
    let headers = vec![
        header("grpc-timeout", b"5S"),
        header("authorization", b"Bearer somebody else"),
        header("fence-bin", &[0, 255]),
    ];
    fixture.send([MultiplexedCall { headers, ..call(1, "/Method") }]).await;
    let responses = fixture.receive(1).await;
    assert_eq!(responses[&1], Ok(r#"/Method ["content-type", "fence-bin", "grpc-timeout", "te"]"#.into()));
}

#[tokio::test]
async fn an_invalid_call_is_refused_without_affecting_others() {
    let mut fixture = Fixture::open().await;
    let header = vec![CallHeader { name: "not a name".into(), value: Bytes::new() }];
    let bad_header = MultiplexedCall { headers: header, ..call(3, "/Method") };
    fixture
        .send([call(1, MULTIPLEX_PATH), call(2, "no path at all"), bad_header, call(4, "/Stream"), call(5, "/Method")])
        .await;
    let responses = fixture.receive(5).await;
    for number in 1..=4 {
        assert_eq!(responses[&number].as_ref().unwrap_err().0, Code::InvalidArgument, "{responses:?}");
    }
    assert!(responses[&5].is_ok());
    // With a repeated number, two calls would have the same response.
    fixture.send([call(5, "/Method")]).await;
    let ended = fixture.responses.message().await.unwrap_err();
    assert_eq!(ended.code(), Code::InvalidArgument, "{ended}");
}

#[tokio::test]
async fn the_number_of_calls_in_flight_is_limited() {
    let fixture = Fixture::open().await;
    let max = limits::MULTIPLEXED_CALLS as u64;
    // The limit also holds for calls in one message.
    fixture.send((1..=max + 10).map(|number| call(number, "/Hang"))).await;
    fixture.send([call(max + 11, "/Hang")]).await;
    while fixture.in_flight.load(SeqCst) < limits::MULTIPLEXED_CALLS {
        tokio::task::yield_now().await;
    }
    for _ in 0..100 {
        tokio::task::yield_now().await;
    }
    assert_eq!(fixture.in_flight.load(SeqCst), limits::MULTIPLEXED_CALLS);
    drop((fixture.calls, fixture.responses));
    while fixture.in_flight.load(SeqCst) > 0 {
        tokio::task::yield_now().await;
    }
}

#[tokio::test]
async fn a_stopping_node_notifies_the_caller_and_serves_until_the_stream_ends() {
    let mut fixture = Fixture::open().await;
    fixture.send([call(1, "/Method")]).await;
    fixture.receive(1).await;
    fixture.drain.send_replace(true);
    let received = fixture.responses.message().await.unwrap().unwrap();
    assert!(received.closing && received.answers.is_empty());
    fixture.send([call(2, "/Method")]).await;
    assert!(fixture.receive(1).await[&2].is_ok());
    drop(fixture.calls);
    assert!(fixture.responses.message().await.unwrap().is_none());
}

#[test]
fn a_call_head_does_not_retain_the_buffer_of_its_message() {
    let message = Bytes::from(b"request, a header's value, and whatever else".to_vec());
    let headers = |count: usize| vec![CallHeader { name: "name".into(), value: message.slice(9..25) }; count];
    let caller = Caller { origin: Origin::default(), authenticated_at: Instant::now() };
    let _waiting = caller.head("/Hang", &headers(1)).unwrap();
    assert!(message.is_unique());
    let too_many = caller.head("/Hang", &headers(40_000));
    assert!(matches!(too_many, Err(Error::InvalidArgument { field, .. }) if field == "headers"));
}
