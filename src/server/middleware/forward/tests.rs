//! Tests of forwarding between a follower and a leader, on real sockets.

use std::{collections::BTreeMap, sync::Mutex};

use bytes::Bytes;
use http_body::Frame;
use http_body_util::{BodyExt, Full, StreamBody};
use meshstore_api::{
    model::{isolation::TRANSACTION, lease::Fence},
    proto::{
        lease::{FENCE, fence_header},
        v1::{
            CloseSessionRequest, CloseSessionResponse, KeepSessionRequest, KeepSessionResponse, OpenSessionRequest,
            OpenSessionResponse,
            session_client::SessionClient,
            session_server::{Session, SessionServer},
        },
    },
};
use meshstore_platform::{
    clock::RealClock,
    net::{ChannelOptions, Net, RealNet, channel},
};
use meshstore_raft::{
    monitor::{freshness::Freshness, space::Space},
    network::Identity,
    peer::{
        IdentityLayer, NodeInfo,
        testing::{Served, bind, serve},
    },
};
use tokio::sync::Notify;
use tonic::{
    Code,
    metadata::MetadataMap,
    service::Routes,
    transport::{Channel, Server},
};

use super::*;
use crate::middleware::{
    Middleware,
    dispatch::Handlers,
    load_limits::{LoadLimits, frames::Frame as RequestFrame},
    request,
};

const OPEN_SESSION: &str = "/meshstore.v1.Session/OpenSession";

/// The forwarded caller and the headers of a call.
type ReceivedCall = (Option<Forwarded>, MetadataMap);

/// Serves sessions. Its name is the id of every session, and it records the calls.
#[derive(Clone, Default)]
struct Service {
    name: u64,
    received: Arc<Mutex<Vec<ReceivedCall>>>,
    /// Notified when a call has arrived that will never get a response.
    stuck: Arc<Notify>,
}

#[tonic::async_trait]
impl Session for Service {
    async fn open_session(
        &self,
        request: tonic::Request<OpenSessionRequest>,
    ) -> Result<tonic::Response<OpenSessionResponse>, Status> {
        let forwarded = request.extensions().get::<Forwarded>().cloned();
        self.received.lock().unwrap().push((forwarded, request.metadata().clone()));
        Ok(tonic::Response::new(OpenSessionResponse { session: self.name, ttl_ms: request.get_ref().ttl_ms }))
    }

    async fn keep_session(
        &self,
        request: tonic::Request<KeepSessionRequest>,
    ) -> Result<tonic::Response<KeepSessionResponse>, Status> {
        let details = request.get_ref().session.to_be_bytes().to_vec().into();
        Err(Status::with_details(Code::FailedPrecondition, "expired", details))
    }

    async fn close_session(
        &self,
        _: tonic::Request<CloseSessionRequest>,
    ) -> Result<tonic::Response<CloseSessionResponse>, Status> {
        self.stuck.notify_one();
        std::future::pending().await
    }
}

fn disk_space() -> Arc<Space> {
    Arc::new(Space::new(Arc::new(RealClock), "data".as_ref()))
}

struct NoMembers;

impl NodeInfo for NoMembers {
    fn is_empty(&self) -> bool {
        false
    }

    fn members(&self) -> BTreeMap<NodeId, u128> {
        BTreeMap::new()
    }
}

struct FakeLeadership(Mutex<LeaderView>);

impl Leadership for FakeLeadership {
    fn leader(&self) -> LeaderView {
        self.0.lock().unwrap().clone()
    }
}

fn identity(node: NodeId) -> Identity {
    Identity::new(node, 0xD0 + u128::from(node), Some(0xC))
}

fn member(peer_address: String, node: NodeId) -> Member {
    Member { peer_address, client_address: format!("client-of-{node}:1"), directory: 0xD0 + u128::from(node) }
}

/// Node 2, with its peer listener.
async fn leader(service: Service) -> (LeaderView, Served) {
    let (listener, address) = bind().await;
    let routes = Routes::new(SessionServer::new(service)).into_axum_router().layer(AcceptForwarded);
    let identity = IdentityLayer::new(identity(2), Arc::new(NoMembers));
    let router = Server::builder().layer(identity).add_routes(routes.into());
    (LeaderView::Other { id: 2, member: member(address, 2) }, serve(router, listener))
}

/// Node 1, with its client listener.
struct Follower {
    leadership: Arc<FakeLeadership>,
    service: Service,
    middleware: Arc<Middleware>,
    channel: Channel,
    _served: Served,
}

async fn follower(view: LeaderView) -> Follower {
    let net: Arc<dyn Net> = Arc::new(RealNet);
    let (listener, address) = bind().await;
    let leadership = Arc::new(FakeLeadership(Mutex::new(view)));
    let service = Service { name: 1, ..Service::default() };
    let mut handlers = Handlers::default();
    handlers.unary(
        OPEN_SESSION,
        &Arc::new(service.clone()),
        |service, request: request::Request<OpenSessionRequest>| async move {
            service.open_session(tonic::Request::new(request.message)).await
        },
    );
    let peers = Peers::new(net.clone(), identity(1), Arc::new(Freshness::new(Arc::new(RealClock))), disk_space());
    let forwarder = Some(Arc::new(Forwarder { leadership: leadership.clone(), peers }));
    let middleware = Arc::new(Middleware { forwarder, ..Middleware::plain(LoadLimits::new(10), handlers) });
    let routes = Arc::clone(&middleware).routes(Principal::Service("billing".into()));
    let _served = serve(Server::builder().add_routes(routes), listener);
    let channel = channel(&net, &address, &ChannelOptions::default()).unwrap();
    Follower { leadership, service, middleware, channel, _served }
}

impl Follower {
    fn client(&self) -> SessionClient<Channel> {
        SessionClient::new(self.channel.clone())
    }

    async fn open(&self) -> Result<u64, Status> {
        let response = self.client().open_session(OpenSessionRequest { ttl_ms: 5 }).await?;
        Ok(response.into_inner().session)
    }
}

#[tokio::test]
async fn a_write_is_served_by_the_leader_for_the_caller_that_the_follower_verified() {
    let service = Service { name: 2, ..Service::default() };
    let (view, _leader) = leader(service.clone()).await;
    let follower = follower(view).await;
    let mut request = tonic::Request::new(OpenSessionRequest { ttl_ms: 5 });
    request.set_timeout(Duration::from_secs(77));
    for (name, value) in [
        ("authorization", "Bearer secret"),
        ("x-meshstore-forwarded", "root"),
        ("x-meshstore-from", "3"),
        ("x-meshstore-anything", "1"),
        ("trace", "abc"),
    ] {
        request.metadata_mut().insert(name, value.parse().unwrap());
    }
    let response = follower.client().open_session(request).await.unwrap();
    assert_eq!(*response.get_ref(), OpenSessionResponse { session: 2, ttl_ms: 5 });

    let received = service.received.lock().unwrap().clone();
    let [(forwarded, headers)] = &received[..] else { panic!("{received:?}") };
    assert_eq!(*forwarded, Some(Forwarded { principal: Principal::Service("billing".into()) }));
    assert_eq!(headers.get("x-meshstore-from").unwrap(), "1");
    let remaining = time_allowed(&headers.clone().into_headers()).unwrap();
    assert!((Duration::from_secs(60)..=Duration::from_secs(77)).contains(&remaining), "{remaining:?}");
    assert_eq!(headers.get("trace").unwrap(), "abc");
    for stripped in ["authorization", "x-meshstore-anything", "x-meshstore-forwarded"] {
        assert!(headers.get(stripped).is_none(), "{stripped}");
    }
    assert!(follower.service.received.lock().unwrap().is_empty());
}

/// A write without its fence or transaction would be executed unconditionally.
#[tokio::test]
async fn the_conditions_of_a_write_are_forwarded() {
    let service = Service::default();
    let (view, _leader) = leader(service.clone()).await;
    let follower = follower(view).await;
    let mut conditions = MetadataMap::new();
    conditions.insert_bin(FENCE, fence_header(&Fence { lock: "l".into(), token: 7 }));
    conditions.insert(TRANSACTION, "tx".parse().unwrap());
    let mut head = Head::new(OPEN_SESSION, request::Origin::default());
    head.headers = conditions.clone().into_headers();
    let reply = follower.middleware.call_or_forward(head, Payload::Message(Bytes::new())).await.unwrap();
    reply.into_message().await.unwrap();

    let received = service.received.lock().unwrap().clone();
    let [(_, headers)] = &received[..] else { panic!("{received:?}") };
    assert_eq!(headers.get_bin(FENCE), conditions.get_bin(FENCE));
    assert_eq!(headers.get(TRANSACTION), conditions.get(TRANSACTION));
}

#[tokio::test]
async fn the_leaders_refusal_is_returned_unchanged() {
    let (view, _leader) = leader(Service::default()).await;
    let follower = follower(view).await;
    let refusal = follower.client().keep_session(KeepSessionRequest { session: 9 }).await.unwrap_err();
    assert_eq!((refusal.code(), refusal.message()), (Code::FailedPrecondition, "expired"));
    assert_eq!(refusal.details(), 9u64.to_be_bytes());
}

#[tokio::test]
async fn without_another_leader_the_call_is_served_locally() {
    let follower = follower(LeaderView::Me).await;
    assert_eq!(follower.open().await.unwrap(), 1);
    *follower.leadership.0.lock().unwrap() = LeaderView::Unknown;
    assert_eq!(follower.open().await.unwrap(), 1);
    let (view, _leader) = leader(Service { name: 2, ..Service::default() }).await;
    *follower.leadership.0.lock().unwrap() = view;
    assert_eq!(follower.open().await.unwrap(), 2);
}

#[tokio::test]
async fn a_leader_that_cannot_be_reached_has_certainly_applied_nothing() {
    let (listener, address) = bind().await;
    drop(listener);
    let follower = follower(LeaderView::Other { id: 2, member: member(address, 2) }).await;
    let error = Error::from(follower.open().await.unwrap_err());
    assert_eq!((error.cause(), error.may_have_applied()), (Cause::Unreachable, false), "{error}");
    let nowhere = member("no address".into(), 2);
    *follower.leadership.0.lock().unwrap() = LeaderView::Other { id: 2, member: nowhere };
    assert_eq!(follower.open().await.unwrap_err().code(), Code::Unavailable);
}

#[tokio::test]
async fn a_leader_that_dies_during_a_call_may_have_applied_it() {
    let service = Service::default();
    let stuck = service.stuck.clone();
    // A runtime of its own, so that the leader can be shut down with everything that it has.
    let machine = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
    let (view, _leader) = machine.spawn(leader(service)).await.unwrap();
    let follower = follower(view).await;
    let mut client = follower.client();
    let call = tokio::spawn(async move { client.close_session(CloseSessionRequest { session: 1 }).await });
    stuck.notified().await;
    machine.shutdown_background();
    let error = call.await.unwrap().unwrap_err();
    assert_eq!(error.code(), Code::Unknown, "{error}");
    assert!(Error::from(error).may_have_applied());
}

#[tokio::test]
async fn the_callers_deadline_holds_on_the_way_to_the_leader() {
    let (view, _leader) = leader(Service::default()).await;
    let follower = follower(view).await;
    // A plain HTTP request, because tonic's client would enforce the deadline itself.
    let request = Request::post("http://node/meshstore.v1.Session/CloseSession")
        .header("grpc-timeout", "50m")
        .header("content-type", "application/grpc")
        .body(Body::new(Full::new(Bytes::from_static(&[0; 5]))))
        .unwrap();
    let response = follower.middleware.respond(request).await;
    let status = Status::from_header_map(response.headers()).unwrap();
    let error = Error::from(status);
    assert!(matches!(error, Error::DeadlineExceeded { deadline_ms: ..=50, .. }), "{error}");
}

async fn post(follower: &Follower, headers: &[(&str, &str)], body: Bytes) -> Status {
    let mut request = Request::post("/meshstore.v1.Session/OpenSession").header("content-type", "application/grpc");
    for (name, value) in headers {
        request = request.header(*name, *value);
    }
    let request = request.body(Body::new(Full::new(body))).unwrap();
    let response = follower.channel.clone().oneshot(request).await.unwrap();
    match Status::from_header_map(response.headers()) {
        Some(status) => status,
        None => Status::from_header_map(response.into_body().collect().await.unwrap().trailers().unwrap()).unwrap(),
    }
}

#[tokio::test]
async fn an_oversized_or_malformed_request_never_reaches_the_leader() {
    let service = Service::default();
    let (view, _leader) = leader(service.clone()).await;
    let follower = follower(view).await;
    let oversized = RequestFrame { flags: 0, message: vec![0; limits::CLIENT_DECODE_BYTES + 1].into() };
    let status = post(&follower, &[], oversized.encoded()).await;
    assert_eq!(status.code(), Code::OutOfRange, "{status}");
    let two_messages = post(&follower, &[], vec![0; 2 * FRAME_BYTES].into()).await;
    assert_eq!(two_messages.code(), Code::InvalidArgument, "{two_messages}");
    assert!(service.received.lock().unwrap().is_empty());
}

#[test]
fn a_timeout_is_digits_and_a_unit() {
    let parse = |text: &str| {
        let mut headers = HeaderMap::new();
        headers.insert(TIMEOUT, HeaderValue::from_bytes(text.as_bytes()).unwrap());
        time_allowed(&headers)
    };
    assert_eq!(parse("2S"), Ok(Duration::from_secs(2)));
    assert_eq!(parse("99999999n"), Ok(Duration::from_nanos(99_999_999)));
    assert_eq!(parse("99999999H"), Ok(Duration::from_millis(limits::DEADLINE_MAX_MS)));
    assert_eq!(time_allowed(&HeaderMap::new()), Ok(Duration::from_millis(limits::DEADLINE_DEFAULT_MS)));
    for malformed in ["", "m", "5", "5x", "-5m", "123456789m", "5é"] {
        assert!(matches!(parse(malformed), Err(Error::InvalidArgument { .. })), "{malformed:?}");
    }
}

#[tokio::test]
async fn only_peers_may_forward_calls() {
    let service = Service::default();
    let (view, _leader) = leader(service.clone()).await;
    let LeaderView::Other { member, .. } = &view else { panic!("{view:?}") };
    let net: Arc<dyn Net> = Arc::new(RealNet);
    let channel = channel(&net, &member.peer_address, &ChannelOptions::default()).unwrap();
    // A client that calls the peer address by mistake.
    let error = SessionClient::new(channel.clone()).open_session(OpenSessionRequest { ttl_ms: 1 }).await.unwrap_err();
    assert_eq!(error.code(), Code::InvalidArgument, "{error}");
    // A peer that forwards a call without naming the caller, and so without the checksum of its headers.
    let introduction = identity(1).introduce(2, Some(member.directory));
    let mut client = SessionClient::with_interceptor(channel, introduction);
    let error = client.open_session(OpenSessionRequest { ttl_ms: 1 }).await.unwrap_err();
    assert_eq!(error.code(), Code::Unavailable, "{error}");
    assert!(service.received.lock().unwrap().is_empty());
}

/// Sends a call to the peer listener as node 1. Returns the status of the response.
async fn forward_to_peer(service: &Service, message: &'static [u8], trailers: HeaderMap) -> Status {
    let frames = [Ok::<_, BoxError>(Frame::data(Bytes::from_static(message))), Ok(Frame::trailers(trailers))];
    let mut request = Request::post("/meshstore.v1.Session/OpenSession").header("content-type", "application/grpc");
    request = request.header(FORWARDED, "service/billing").extension(Caller { node: 1, directory: 0xD1 });
    seal_headers(OPEN_SESSION, request.headers_mut().unwrap());
    let body = StreamBody::new(futures_util::stream::iter(frames));
    let routes = Routes::new(SessionServer::new(service.clone())).into_axum_router().layer(AcceptForwarded);
    let response = routes.oneshot(request.body(axum::body::Body::new(body)).unwrap()).await.unwrap();
    Status::from_header_map(response.headers()).unwrap_or_else(|| Status::ok(""))
}

/// A call is held until its checksum is verified, but a peer cannot fill the memory with one.
#[tokio::test]
async fn an_oversized_forwarded_call_is_refused() {
    let service = Service::default();
    let message = vec![0; limits::CLIENT_DECODE_BYTES + FRAME_BYTES + 1].leak();
    let status = forward_to_peer(&service, message, HeaderMap::new()).await;
    assert_eq!(status.code(), Code::OutOfRange, "{status}");
    assert!(service.received.lock().unwrap().is_empty());
}

#[tokio::test]
async fn a_call_that_was_damaged_in_transit_is_not_executed() {
    let service = Service::default();
    let intact = b"\0\0\0\0\x02\x08\x05";
    let mut sum = Checksum::of_call("/meshstore.v1.Session/OpenSession", b"service/billing");
    sum.add(intact);
    let mut trailers = HeaderMap::new();
    sum.put(&mut trailers, None);
    let other_call = forward_to_peer(&service, b"\0\0\0\0\x02\x08\x04", trailers.clone()).await;
    let without = forward_to_peer(&service, intact, HeaderMap::new()).await;
    // Its length alone would have it refused as too large, as if the caller had sent that.
    let wrong_length = forward_to_peer(&service, b"\0\xFF\0\0\x02\x08\x05", trailers.clone()).await;
    for status in [other_call, without, wrong_length] {
        assert!(matches!(Error::from(status.clone()), Error::Unavailable { .. }), "{status}");
        assert!(status.message().contains("was damaged in transit between two nodes"), "{status}");
    }
    assert!(service.received.lock().unwrap().is_empty());
    assert_eq!(forward_to_peer(&service, intact, trailers).await.code(), Code::Ok);
    assert_eq!(service.received.lock().unwrap().len(), 1);
}

/// Headers are used before the message is verified. A call that lost its fence would be executed unconditionally, and one with a
/// damaged path or principal would be denied.
#[test]
fn a_call_whose_headers_were_damaged_is_not_executed() {
    const PATH: &str = "/meshstore.v1.Session/OpenSession";
    let mut sent = HeaderMap::new();
    sent.insert(FORWARDED, HeaderValue::from_static("service/billing"));
    sent.insert(TRANSACTION, HeaderValue::from_static("tx"));
    sent.insert(FENCE, HeaderValue::from_static("AQID"));
    let unsealed = sent.clone();
    seal_headers(PATH, &mut sent);
    let accepted = |path: &str, headers: &HeaderMap| {
        let mut request = Request::post(path).extension(Caller { node: 1, directory: 0xD1 }).body(()).unwrap();
        *request.headers_mut() = headers.clone();
        accept(&mut request)
    };
    assert!(accepted(PATH, &sent).is_ok());
    let refused = |path: &str, headers: &HeaderMap| {
        let mut response = accepted(path, headers).unwrap_err().into_http::<Body>();
        assert!(was_damaged(response.headers_mut()), "so that the connection is let go");
        let error = Error::from(Status::from_header_map(response.headers()).unwrap());
        assert!(matches!(error, Error::Unavailable { .. }), "{error}");
    };
    refused(PATH, &unsealed);
    refused("/meshstore.v1.Session/OpenSessioo", &sent);
    let mut damaged_timeout = sent.clone();
    damaged_timeout.insert(TIMEOUT, HeaderValue::from_static("2000}"));
    refused(PATH, &damaged_timeout);
    for name in [FORWARDED.as_str(), TRANSACTION, FENCE] {
        let mut lost = sent.clone();
        let mut changed = sent.clone();
        lost.remove(name);
        changed.insert(HeaderName::from_bytes(name.as_bytes()).unwrap(), HeaderValue::from_static("AQIE"));
        refused(PATH, &lost);
        refused(PATH, &changed);
    }
}

/// tonic cannot tell a request that its caller has cancelled from one that has ended.
#[tokio::test]
async fn an_interrupted_large_message_ends_with_an_error() {
    let frames = [Ok(Frame::data(Bytes::from_static(b"\0\0\0\0\0"))), Err(Status::cancelled("reset"))];
    let body = StreamBody::new(futures_util::stream::iter(frames));
    let mut body = VerifiedBody::new(body, Checksum::default(), LARGE_BYTES, true);
    assert_eq!(body.frame().await.unwrap().unwrap().into_data().unwrap().len(), 5, "it need not fit into memory");
    let error = body.frame().await.unwrap().unwrap_err();
    assert_eq!(error.downcast::<Status>().unwrap().code(), Code::Unavailable);
    assert!(body.frame().await.is_none());
}

#[tokio::test]
async fn a_damaged_response_reports_an_unknown_outcome() {
    let data = || Ok(Frame::data(Bytes::from_static(b"\0\0\0")));
    let mut trailers = HeaderMap::new();
    trailers.insert("grpc-status", HeaderValue::from_static("0"));
    let without_checksum = trailers.clone();
    let mut sum = Checksum::default();
    sum.add(b"\0\0\0");
    let mut other_call = trailers.clone();
    let mut unnumbered = trailers.clone();
    sum.put(&mut other_call, Some(HeaderValue::from(8)));
    sum.put(&mut unnumbered, None);
    sum.put(&mut trailers, Some(HeaderValue::from(7)));
    let mut damaged = trailers.clone();
    damaged.insert("grpc-status", HeaderValue::from_static("1"));
    let lost = (Code::Unknown, "lost".to_owned());
    for (frames, expected) in [
        (vec![data(), Err(Status::internal("connection reset"))], &lost),
        (vec![data()], &lost),
        (vec![data(), Ok(Frame::trailers(without_checksum))], &lost),
        (vec![data(), Ok(Frame::trailers(damaged))], &lost),
        (vec![data(), data(), Ok(Frame::trailers(trailers.clone()))], &lost),
        // An intact response that reaches the wrong call, because a bit in the number of its stream was flipped.
        (vec![data(), Ok(Frame::trailers(other_call))], &lost),
        (vec![data(), Ok(Frame::trailers(unnumbered))], &lost),
        (vec![data(), Ok(Frame::trailers(trailers))], &(Code::Ok, String::new())),
    ] {
        let body = StreamBody::new(futures_util::stream::iter(frames));
        let response =
            ResponseBody::new(Body::new(body), HeaderValue::from(7), Status::unknown("lost"), Box::new(|| ()))
                .collect()
                .await
                .unwrap();
        let status = Status::from_header_map(response.trailers().unwrap()).unwrap();
        assert_eq!(&(status.code(), status.message().to_owned()), expected);
        // Damaged bytes must not be passed on.
        let delivered: &[u8] = if expected == &lost { b"" } else { b"\0\0\0" };
        assert_eq!(response.to_bytes(), delivered);
    }
}

#[test]
fn a_refusal_of_another_call_is_not_accepted_for_this_call() {
    let mut refusal = HeaderMap::new();
    let this = HeaderValue::from(7);
    refusal.insert("grpc-status", HeaderValue::from_static("9"));
    let sealed = |call: Option<u64>| {
        let mut headers = refusal.clone();
        Checksum::default().put(&mut headers, call.map(HeaderValue::from));
        headers
    };
    let taken = |mut headers: HeaderMap| Checksum::default().take(&mut headers, Some(&this));
    assert_eq!(taken(sealed(Some(7))), Some(true));
    assert_eq!(taken(sealed(Some(8))), Some(false));
    let mut renamed = sealed(Some(7));
    renamed.remove(CALL);
    renamed.insert(DETAILS, this.clone());
    assert_eq!(taken(renamed), Some(false), "tonic would panic on these details");
    assert_eq!(taken(refusal.clone()), None);
    let mut renumbered = sealed(Some(8));
    renumbered.insert(CALL, this.clone());
    assert_eq!(taken(renumbered), Some(false));
    let mut unnumbered = sealed(Some(8));
    unnumbered.remove(CALL);
    assert_eq!(taken(unnumbered), Some(false));
}
