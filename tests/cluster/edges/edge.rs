//! A node's edges (client protocols): how each encodes a call, and how it must report the call's status.

use std::{path::Path, sync::Arc, time::Duration};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use bytes::Bytes;
use futures_util::{
    Stream, StreamExt as _,
    stream::{self, BoxStream},
};
use http::{HeaderMap, Request, Response, StatusCode};
use http_body::Frame;
use http_body_util::{BodyExt as _, StreamBody};
use hyper::{body::Incoming, client::conn::http2};
use hyper_util::rt::{TokioExecutor, TokioIo};
use meshstore::proto::v1;
use meshstore_api::proto::json;
use meshstore_test_support::processes::{Node, http_get};
use prost::Message;
use rustls::pki_types::{CertificateDer, pem::PemObject as _};
use serde_json::{Value, json};
use tokio::{net::TcpStream, sync::oneshot};
use tokio_rustls::{TlsConnector, client::TlsStream};
use tonic::{Code, Status, body::Body};

/// The flow-control window: how much of an unread response a node may send.
const WINDOW: u32 = 8 << 10;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Edge {
    Grpc,
    StreamOfCalls,
    Connect,
    GrpcWeb,
    Console,
    EtcdGrpc,
    EtcdGrpcWeb,
    EtcdGateway,
}

impl Edge {
    pub fn is_etcd(self) -> bool {
        matches!(self, Self::EtcdGrpc | Self::EtcdGrpcWeb | Self::EtcdGateway)
    }
}

/// A call, before it is encoded for an edge.
pub struct Call {
    pub path: &'static str,
    pub message: Vec<u8>,
    /// The call's path and JSON body for the etcd gateway.
    pub gateway: Option<(&'static str, Value)>,
    pub timeout: Option<Duration>,
}

impl Call {
    pub fn new(path: &'static str, message: &impl Message) -> Self {
        Self { path, message: message.encode_to_vec(), gateway: None, timeout: None }
    }

    pub fn at_gateway(self, path: &'static str, json: Value) -> Self {
        Self { gateway: Some((path, json)), ..self }
    }

    pub fn within(self, timeout: Duration) -> Self {
        Self { timeout: Some(timeout), ..self }
    }

    fn is_watch(&self) -> bool {
        self.path.ends_with("Watch/Watch")
    }
}

pub fn base64(bytes: impl AsRef<[u8]>) -> String {
    STANDARD.encode(bytes)
}

fn framed(message: &[u8]) -> Vec<u8> {
    [&[0][..], &u32::try_from(message.len()).unwrap().to_be_bytes(), message].concat()
}

/// Where the first frame ends.
fn frame_end(frames: &[u8]) -> usize {
    5 + u32::from_be_bytes(frames[1..5].try_into().unwrap()) as usize
}

/// A call encoded for an edge.
#[derive(Clone)]
pub struct Written {
    path: String,
    headers: Vec<(&'static str, String)>,
    body: Bytes,
    /// Whether the request body is closed after its last byte.
    ends: bool,
}

impl Written {
    /// Drops the last byte of the body, and leaves the body open.
    pub fn unfinished(self) -> Self {
        Self { body: self.body.slice(..self.body.len() - 1), ends: false, ..self }
    }

    /// Leaves the body open after its last byte.
    pub fn left_open(self) -> Self {
        Self { ends: false, ..self }
    }

    pub fn with_header(mut self, name: &'static str, value: &str) -> Self {
        self.headers.push((name, value.into()));
        self
    }

    pub fn body(&self) -> &[u8] {
        &self.body
    }

    pub fn with_body(self, body: Vec<u8>) -> Self {
        Self { body: body.into(), ..self }
    }
}

/// A caller at an edge of a node with TLS.
pub struct Caller {
    pub edge: Edge,
    address: String,
    tls: Option<TlsConnector>,
    /// The caller's authentication headers.
    credentials: Vec<(&'static str, String)>,
}

pub fn tls(ca: &Path, protocol: &str) -> TlsConnector {
    let mut roots = rustls::RootCertStore::empty();
    roots.add(CertificateDer::from_pem_file(ca).unwrap()).unwrap();
    let builder = rustls::ClientConfig::builder_with_provider(Arc::new(meshstore_api::tls::provider()));
    let mut config =
        builder.with_safe_default_protocol_versions().unwrap().with_root_certificates(roots).with_no_client_auth();
    config.alpn_protocols = vec![protocol.into()];
    TlsConnector::from(Arc::new(config))
}

pub async fn connect_tls(tls: &TlsConnector, address: &str) -> TlsStream<TcpStream> {
    let host = address.rsplit_once(':').unwrap().0.to_owned();
    tls.connect(host.try_into().unwrap(), TcpStream::connect(address).await.unwrap()).await.unwrap()
}

impl Caller {
    pub async fn new(edge: Edge, node: &Node, ca: &Path, token: Option<&str>) -> Self {
        if edge != Edge::Console {
            let credentials = token.iter().map(|token| ("authorization", format!("Bearer {token}"))).collect();
            return Self { edge, address: node.client.clone(), tls: Some(tls(ca, "h2")), credentials };
        }
        let described: Value = serde_json::from_str(&http_get(&node.http, "/console/node").await.unwrap().1).unwrap();
        let credentials = vec![("x-request-token", described["requestToken"].as_str().unwrap().to_owned())];
        let mut caller = Self { edge, address: node.http.clone(), tls: None, credentials };
        if let Some(token) = token {
            let body = json!({ "token": token }).to_string().into();
            let headers = caller.credentials.clone();
            let login = Written { path: "/console/login".into(), headers, body, ends: true };
            let response = caller.connect().await.send(login).await;
            let cookie = response.response.headers()["set-cookie"].to_str().unwrap().split(';').next().unwrap();
            caller.credentials.push(("cookie", cookie.into()));
        }
        caller
    }

    pub async fn connect(&self) -> Connection {
        self.connect_with_window(WINDOW).await
    }

    pub async fn connect_with_window(&self, window: u32) -> Connection {
        let mut builder = http2::Builder::new(TokioExecutor::new());
        builder.initial_stream_window_size(window);
        let sender = match &self.tls {
            Some(tls) => {
                let io = TokioIo::new(connect_tls(tls, &self.address).await);
                let (sender, connection) = builder.handshake(io).await.unwrap();
                tokio::spawn(connection);
                sender
            }
            None => {
                let io = TokioIo::new(TcpStream::connect(&self.address).await.unwrap());
                let (sender, connection) = builder.handshake(io).await.unwrap();
                tokio::spawn(connection);
                sender
            }
        };
        Connection { edge: self.edge, address: self.address.clone(), sender }
    }

    /// Makes a call on a new connection.
    pub async fn ask(&self, call: &Call) -> Status {
        self.connect().await.send(self.write(call)).await.end().await
    }

    pub fn write(&self, call: &Call) -> Written {
        self.write_as(self.edge, call)
    }

    /// Encodes a request for one of the console's conversions.
    pub fn conversion(&self, name: &str, parameters: &Value, content: &[u8]) -> Written {
        let body = [format!("{parameters}\n").as_bytes(), content].concat().into();
        Written { path: format!("/console/{name}"), headers: self.credentials.clone(), body, ends: true }
    }

    /// Encodes a call in the protocol of another edge.
    pub fn write_as(&self, edge: Edge, call: &Call) -> Written {
        let milliseconds = call.timeout.map(|timeout| timeout.as_millis());
        let mut timeout = milliseconds.map(|milliseconds| ("grpc-timeout", format!("{milliseconds}m")));
        let mut path = call.path;
        let (content_type, body) = match edge {
            Edge::Grpc | Edge::EtcdGrpc => ("application/grpc", framed(&call.message)),
            Edge::GrpcWeb | Edge::EtcdGrpcWeb => ("application/grpc-web+proto", framed(&call.message)),
            Edge::StreamOfCalls => {
                let header = |(name, value): (&str, String)| v1::CallHeader { name: name.into(), value: value.into() };
                let headers = timeout.take().map(header).into_iter().collect();
                let request = call.message.clone().into();
                let calls = vec![v1::MultiplexedCall { number: 1, method: path.into(), request, headers }];
                path = "/meshstore.v1.Calls/Multiplex";
                ("application/grpc", framed(&v1::MultiplexRequest { calls, given_up: vec![] }.encode_to_vec()))
            }
            Edge::Connect | Edge::Console => {
                timeout = milliseconds.map(|milliseconds| ("connect-timeout-ms", milliseconds.to_string()));
                let kind = json::method(path).unwrap().input();
                let message = json::reflect::DynamicMessage::decode(kind, &*call.message).unwrap();
                let text = serde_json::to_vec(&message).unwrap();
                if call.is_watch() { ("application/connect+json", framed(&text)) } else { ("application/json", text) }
            }
            Edge::EtcdGateway => {
                let (gateway_path, json) = call.gateway.as_ref().unwrap();
                path = gateway_path;
                ("application/json", json.to_string().into_bytes())
            }
        };
        let mut headers = self.credentials.clone();
        headers.push(("content-type", content_type.into()));
        headers.extend(timeout);
        Written { path: path.into(), headers, body: body.into(), ends: true }
    }
}

#[derive(Clone)]
pub struct Connection {
    edge: Edge,
    address: String,
    sender: http2::SendRequest<Body>,
}

impl Connection {
    pub fn is_closed(&self) -> bool {
        self.sender.is_closed()
    }

    /// Sends a call, and waits for the head of its response.
    pub async fn send(self, call: Written) -> CallResponse {
        let data = stream::iter([call.body.clone()]);
        let body = if call.ends { data.boxed() } else { data.chain(stream::pending()).boxed() };
        self.send_body(call, body).await
    }

    /// Like [`Connection::send`], but holds back the last byte until `pause` is over.
    pub async fn send_with_pause(self, call: Written, pause: impl Future<Output = ()>) -> CallResponse {
        let mut first = call.body.clone();
        let last = first.split_off(first.len() - 1);
        let (resume, resumed) = oneshot::channel();
        let body = stream::iter([first]).chain(stream::once(async { resumed.await.unwrap() }));
        let finish = async {
            pause.await;
            resume.send(last).unwrap();
        };
        tokio::join!(self.send_body(call, body.boxed()), finish).0
    }

    async fn send_body(mut self, call: Written, body: BoxStream<'static, Bytes>) -> CallResponse {
        let mut request = Request::post(format!("http://{}{}", self.address, call.path)).header("host", &self.address);
        for (name, value) in call.headers {
            request = request.header(name, value);
        }
        let frames = body.map(|data| Ok::<_, !>(Frame::data(data)));
        let response = self.sender.send_request(request.body(Body::new(StreamBody::new(frames))).unwrap()).await;
        CallResponse { edge: self.edge, response: response.unwrap(), read: Vec::new(), trailers: HeaderMap::new() }
    }
}

pub struct CallResponse {
    edge: Edge,
    response: Response<Incoming>,
    read: Vec<u8>,
    trailers: HeaderMap,
}

impl CallResponse {
    /// Reads until `bytes` bytes have arrived. Returns the call's status if it ends first.
    pub async fn read(&mut self, bytes: usize) -> Option<Status> {
        while self.read.len() < bytes {
            match self.response.body_mut().frame().await.map(|frame| frame.unwrap().into_data()) {
                Some(Ok(data)) => self.read.extend_from_slice(&data),
                Some(Err(trailers)) => {
                    self.trailers = trailers.into_trailers().unwrap();
                    return Some(self.status());
                }
                None => return Some(self.status()),
            }
        }
        None
    }

    pub async fn end(mut self) -> Status {
        self.read(usize::MAX).await.unwrap()
    }

    pub async fn into_body(mut self) -> Vec<u8> {
        self.read.extend_from_slice(&self.response.into_body().collect().await.unwrap().to_bytes());
        self.read
    }

    /// The messages of a gRPC stream that does not end.
    pub fn messages(self) -> impl Stream<Item = Vec<u8>> {
        stream::unfold(self, async |mut response| {
            assert!(response.read(5).await.is_none());
            let end = frame_end(&response.read);
            assert!(response.read(end).await.is_none());
            let message = response.read.drain(..end).skip(5).collect();
            Some((message, response))
        })
    }

    pub fn http_status(&self) -> u16 {
        self.response.status().as_u16()
    }

    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.read).into()
    }

    /// The call's final status. Fails the test if it is not reported as the edge's protocol specifies.
    fn status(&self) -> Status {
        let http = self.response.status();
        let headers = self.response.headers();
        let content_type = headers["content-type"].to_str().unwrap();
        let in_headers = Status::from_header_map(headers);
        match self.edge {
            Edge::Grpc | Edge::EtcdGrpc | Edge::StreamOfCalls => {
                assert_eq!((http, content_type), (StatusCode::OK, "application/grpc"));
                let status = in_headers.or_else(|| Status::from_header_map(&self.trailers)).expect("a status");
                if self.edge != Edge::StreamOfCalls || status.code() != Code::Ok {
                    return status;
                }
                let reported = v1::MultiplexResponse::decode(self.last_frame().1).unwrap().answers.remove(0).status;
                reported.map_or(status, |reported| Status::new(reported.code.into(), reported.message))
            }
            Edge::GrpcWeb | Edge::EtcdGrpcWeb => {
                assert_eq!((http, content_type), (StatusCode::OK, "application/grpc-web+proto"));
                in_headers.unwrap_or_else(|| self.status_in_body())
            }
            Edge::Connect | Edge::Console if content_type == "application/connect+json" => {
                let (flags, end) = self.last_frame();
                assert_eq!((http, flags), (StatusCode::OK, 2));
                connect_status(&serde_json::from_slice::<Value>(end).unwrap()["error"])
            }
            Edge::Connect | Edge::Console => {
                assert_eq!(content_type, "application/json");
                let response: Value = serde_json::from_slice(&self.read).unwrap();
                connect_status(if http == StatusCode::OK { &Value::Null } else { &response })
            }
            Edge::EtcdGateway => {
                assert_eq!(content_type, "application/json");
                let response: Value = serde_json::from_str(self.text().lines().last().unwrap()).unwrap();
                let (code, message) = match http {
                    StatusCode::OK => {
                        (response["error"]["grpc_code"].as_i64().unwrap_or(0), &response["error"]["message"])
                    }
                    _ => (response["code"].as_i64().unwrap(), &response["message"]),
                };
                Status::new(i32::try_from(code).unwrap().into(), message.as_str().unwrap_or_default())
            }
        }
    }

    fn status_in_body(&self) -> Status {
        let (flags, text) = self.last_frame();
        assert_eq!(flags, 0x80);
        let fields = str::from_utf8(text).unwrap().lines().map(|line| line.split_once(':').unwrap());
        let trailers = fields.map(|(name, value)| (name.parse().unwrap(), value.parse().unwrap())).collect();
        Status::from_header_map(&trailers).unwrap()
    }

    /// The flags and the content of the last frame.
    fn last_frame(&self) -> (u8, &[u8]) {
        let mut rest = self.read.as_slice();
        loop {
            let end = frame_end(rest);
            if end == rest.len() {
                return (rest[0], &rest[5..]);
            }
            rest = &rest[end..];
        }
    }
}

fn connect_status(error: &Value) -> Status {
    if error.is_null() {
        return Status::ok("");
    }
    let name = error["code"].as_str().unwrap().replace('_', "");
    let code = (1..=16).map(Code::from).find(|code| format!("{code:?}").eq_ignore_ascii_case(&name));
    Status::new(code.unwrap(), error["message"].as_str().unwrap())
}
