//! A trait for the handlers of each service in `proto/`, and the table that finds the handler for a path.
//!
//! The types of a unary call are known only to its handler, so an additional call costs the compiler little, and separate and
//! multiplexed calls ([`direct`](crate::edges::multiplex::direct)) take the same way. Streaming calls go through tonic as usual.
//!
//! Handlers take `Arc<Self>` and do not use `async_trait`. If their futures borrowed the service, the compiler would have to
//! prove again for each service that they are `Send`, which takes long.

use std::{
    collections::HashMap,
    convert::Infallible,
    sync::Arc,
    task::{Context, Poll},
};

use bytes::{Buf as _, Bytes};
use futures_util::{
    FutureExt as _, TryFutureExt as _,
    future::{BoxFuture, ready},
    stream::BoxStream,
};
use meshstore_api::{limits, proto::latest};
use prost::Message;
use tonic::{
    Request, Response, Status, Streaming,
    body::Body,
    codec::{BufferSettings, Codec, DecodeBuf, Decoder, EncodeBuf, Encoder},
    server::{ClientStreamingService, Grpc, ServerStreamingService, StreamingService, UnaryService},
    service::Routes,
};
use tonic_prost::ProstCodec;
use tower::Service;

use crate::{
    door::load_limits::{Memory, Part},
    protocol::encoded::{self, with_encoded_body},
};

/// The response of a handler.
pub(crate) type Answer<T> = Result<Response<T>, Status>;

/// Makes a unary call whose message is complete.
type Unary = Box<dyn Fn(Request<Bytes>) -> BoxFuture<'static, Answer<Box<dyn Reply>>> + Send + Sync>;
/// Makes a streaming call.
type Stream = Box<dyn Fn(http::Request<Body>) -> BoxFuture<'static, http::Response<Body>> + Send + Sync>;

enum Handler {
    Unary(Unary),
    Stream(Stream),
}

/// The handlers of all calls, by path. Cheap to clone.
#[derive(Clone, Default)]
pub struct Handlers(Arc<HashMap<&'static str, Handler>>);

/// A response that is not encoded yet.
pub(crate) trait Reply: Send {
    /// Its encoded length.
    fn bytes(&self) -> usize;
    /// Appends the encoded response.
    fn write(&self, into: &mut EncodeBuf<'_>) -> Result<(), Status>;
    /// Encodes the response.
    fn to_bytes(&self) -> Bytes;
}

impl<A: Message> Reply for A {
    fn bytes(&self) -> usize {
        self.encoded_len()
    }

    fn write(&self, into: &mut EncodeBuf<'_>) -> Result<(), Status> {
        into.reserve(self.encoded_len());
        self.encode(into).map_err(|error| Status::internal(error.to_string()))
    }

    fn to_bytes(&self) -> Bytes {
        self.encode_to_vec().into()
    }
}

include!(concat!(env!("GENERATED"), "/handlers.rs"));

impl Handlers {
    fn register(&mut self, path: &'static str, handler: Handler) {
        // Called only while the table is built, before it is cloned.
        if let Some(handlers) = Arc::get_mut(&mut self.0) {
            handlers.insert(path, handler);
        }
    }

    pub(crate) fn unary<S, Q, A, F>(&mut self, path: &'static str, service: &Arc<S>, call: fn(Arc<S>, Request<Q>) -> F)
    where
        S: Send + Sync + 'static,
        Q: Message + Default + 'static,
        A: Message + 'static,
        F: Future<Output = Answer<A>> + Send + 'static,
    {
        let service = Arc::clone(service);
        let unary = move |request: Request<Bytes>| -> BoxFuture<'static, Answer<Box<dyn Reply>>> {
            let (metadata, extensions, message) = request.into_parts();
            match Q::decode(message) {
                Ok(message) => {
                    let service = Arc::clone(&service);
                    let request = Request::from_parts(metadata, extensions, message);
                    Box::pin(async move { into_reply(call(service, request).await) })
                }
                Err(error) => ready(Err(Status::internal(error.to_string()))).boxed(),
            }
        };
        self.register(path, Handler::Unary(Box::new(unary)));
    }

    /// Registers a client-streaming call.
    fn upload<S, Q, A, F>(&mut self, path: &'static str, service: &Arc<S>, call: fn(Arc<S>, Request<Streaming<Q>>) -> F)
    where
        S: Send + Sync + 'static,
        Q: Message + Default + 'static,
        A: Message + Default + 'static,
        F: Future<Output = Answer<A>> + Send + 'static,
    {
        let service = Arc::clone(service);
        let stream = move |request| {
            let handler = StreamingCall(Arc::clone(&service), call);
            async move { grpc(ProstCodec::<A, Q>::default()).client_streaming(handler, request).await }.boxed()
        };
        self.register(path, Handler::Stream(Box::new(stream)));
    }

    /// Registers a server-streaming call.
    pub(crate) fn download<S, Q, A, F>(
        &mut self,
        path: &'static str,
        service: &Arc<S>,
        call: fn(Arc<S>, Request<Q>) -> F,
    ) where
        S: Send + Sync + 'static,
        Q: Message + Default + 'static,
        A: Message + Default + 'static,
        F: Future<Output = Answer<BoxStream<'static, Result<A, Status>>>> + Send + 'static,
    {
        let service = Arc::clone(service);
        let stream = move |request| {
            let handler = StreamingCall(Arc::clone(&service), call);
            async move { with_encoded_body(grpc(ProstCodec::<A, Q>::default()).server_streaming(handler, request).await) }.boxed()
        };
        self.register(path, Handler::Stream(Box::new(stream)));
    }

    /// Registers a call that streams both ways. Its handler limits the size of its responses.
    pub(crate) fn exchange<S, Q, A, F>(
        &mut self,
        path: &'static str,
        service: &Arc<S>,
        call: fn(Arc<S>, Request<Streaming<Q>>) -> F,
    ) where
        S: Send + Sync + 'static,
        Q: Message + Default + 'static,
        A: Message + Default + 'static,
        F: Future<Output = Answer<BoxStream<'static, Result<A, Status>>>> + Send + 'static,
    {
        let service = Arc::clone(service);
        let stream = move |request| {
            let handler = StreamingCall(Arc::clone(&service), call);
            async move { with_encoded_body(grpc(ProstCodec::<A, Q>::default()).streaming(handler, request).await) }
                .boxed()
        };
        self.register(path, Handler::Stream(Box::new(stream)));
    }

    /// Whether a call is unary.
    pub(crate) fn is_unary(&self, path: &str) -> bool {
        matches!(self.0.get(path), Some(Handler::Unary(_)))
    }

    /// Makes a unary call whose message is complete. Errors: there is no such unary call; those of the handler.
    pub(crate) fn call(&self, path: &str, request: Request<Bytes>) -> BoxFuture<'static, Answer<Box<dyn Reply>>> {
        match self.0.get(path) {
            Some(Handler::Unary(call)) => call(request),
            _ => ready(Err(Status::unimplemented(format!("unknown method {path}")))).boxed(),
        }
    }

    /// Serves the handlers through gRPC.
    pub fn routes(self) -> Routes {
        Routes::from(axum::Router::new().fallback_service(self)).prepare()
    }
}

fn into_reply<A: Message + 'static>(answer: Answer<A>) -> Answer<Box<dyn Reply>> {
    Ok(answer?.map(|message| Box::new(message) as _))
}

fn grpc<C: Codec>(codec: C) -> Grpc<C> {
    Grpc::new(codec)
        .max_decoding_message_size(limits::CLIENT_DECODE_BYTES)
        .max_encoding_message_size(limits::CLIENT_DECODE_BYTES)
}

impl Service<http::Request<axum::body::Body>> for Handlers {
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<http::Response<Body>, Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<axum::body::Body>) -> Self::Future {
        let request = request.map(Body::new);
        let path = request.uri().path();
        match self.0.get(path) {
            Some(Handler::Unary(_)) => {
                let handler = UnaryCall { handlers: self.clone(), path: path.to_owned() };
                // The handlers of etcd's API limit their responses themselves.
                let max_bytes =
                    if meshstore_etcd::wire::is_etcd(path) { usize::MAX } else { limits::CLIENT_DECODE_BYTES };
                async move { Ok(grpc(BytesCodec).max_encoding_message_size(max_bytes).unary(handler, request).await) }
                    .boxed()
            }
            Some(Handler::Stream(call)) => call(request).map(Ok).boxed(),
            None => ready(Ok(Status::unimplemented(format!("unknown method {path}")).into_http())).boxed(),
        }
    }
}

/// A unary call through tonic.
struct UnaryCall {
    handlers: Handlers,
    path: String,
}

impl UnaryService<Bytes> for UnaryCall {
    type Response = Box<dyn Reply>;
    type Future = BoxFuture<'static, Answer<Box<dyn Reply>>>;

    fn call(&mut self, request: Request<Bytes>) -> Self::Future {
        let memory: Memory = request.extensions().get().cloned().unwrap_or_default();
        // The response is encoded when the connection has capacity for it, which the caller may put off.
        let count = move |answer: &Response<Box<dyn Reply>>| memory.count(Part::Answer, answer.get_ref().bytes());
        self.handlers.call(&self.path, request).inspect_ok(count).boxed()
    }
}

/// A streaming call: its service, and the function that makes it.
struct StreamingCall<S, F>(Arc<S>, F);

impl<S, Q, A, F> ClientStreamingService<Q> for StreamingCall<S, fn(Arc<S>, Request<Streaming<Q>>) -> F>
where
    F: Future<Output = Answer<A>>,
{
    type Response = A;
    type Future = F;

    fn call(&mut self, request: Request<Streaming<Q>>) -> F {
        self.1(Arc::clone(&self.0), request)
    }
}

impl<S, Q, A, F> ServerStreamingService<Q> for StreamingCall<S, fn(Arc<S>, Request<Q>) -> F>
where
    F: Future<Output = Answer<BoxStream<'static, Result<A, Status>>>>,
{
    type Response = A;
    type ResponseStream = BoxStream<'static, Result<A, Status>>;
    type Future = F;

    fn call(&mut self, request: Request<Q>) -> F {
        self.1(Arc::clone(&self.0), request)
    }
}

impl<S, Q, A, F> StreamingService<Q> for StreamingCall<S, fn(Arc<S>, Request<Streaming<Q>>) -> F>
where
    A: Message + 'static,
    F: Future<Output = Answer<BoxStream<'static, Result<A, Status>>>> + Send + 'static,
{
    type Response = A;
    type ResponseStream = BoxStream<'static, Result<A, Status>>;
    type Future = BoxFuture<'static, F::Output>;

    fn call(&mut self, request: Request<Streaming<Q>>) -> Self::Future {
        self.1(Arc::clone(&self.0), request).map_ok(encoded::encode_separately).boxed()
    }
}

/// Passes messages as bytes, since the handlers decode and encode them.
struct BytesCodec;

/// tonic would allocate 8 KiB for each request and each response. Most are far smaller, and the others grow once.
fn small_buffer() -> BufferSettings {
    BufferSettings::new(512, limits::PIECE_BYTES)
}

impl Codec for BytesCodec {
    type Encode = Box<dyn Reply>;
    type Decode = Bytes;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        Self
    }

    fn decoder(&mut self) -> Self {
        Self
    }
}

impl Encoder for BytesCodec {
    type Item = Box<dyn Reply>;
    type Error = Status;

    fn buffer_settings(&self) -> BufferSettings {
        small_buffer()
    }

    fn encode(&mut self, answer: Box<dyn Reply>, into: &mut EncodeBuf<'_>) -> Result<(), Status> {
        answer.write(into)
    }
}

impl Decoder for BytesCodec {
    type Item = Bytes;
    type Error = Status;

    fn buffer_settings(&self) -> BufferSettings {
        small_buffer()
    }

    fn decode(&mut self, message: &mut DecodeBuf<'_>) -> Result<Option<Bytes>, Status> {
        Ok(Some(message.copy_to_bytes(message.remaining())))
    }
}
