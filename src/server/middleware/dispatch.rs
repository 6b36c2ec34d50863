//! The table that finds the handler of a call, and converts between encoded and typed messages.
//!
//! The types of a unary call are known only to its handler, so an additional call costs the compiler little. Streaming calls go
//! through tonic.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::{
    FutureExt as _, TryFutureExt as _,
    future::{BoxFuture, ready},
    stream::BoxStream,
};
use http::HeaderName;
use meshstore_api::{limits, proto::status::unknown_call};
use prost::Message;
use tonic::{Response, Status, Streaming, body::Body, metadata::MetadataValue, server::Grpc};
use tonic_prost::ProstCodec;
use tower::{Service, ServiceExt as _, service_fn};

use super::request::{Head, Payload, Reply, Request};
use crate::protocol::{
    encoded::{encode_separately, with_encoded_body},
    rpc::{Rpc, check_message_size},
    unary::Framed,
};

static ENCODING: HeaderName = HeaderName::from_static("grpc-encoding");

/// The response of a handler. Only the metadata of a streaming call is sent.
pub(crate) type RpcResult<T> = Result<Response<T>, Status>;

type Messages<T> = BoxStream<'static, Result<T, Status>>;
type Replying = BoxFuture<'static, Result<Reply, Status>>;

#[derive(Clone)]
enum Handler {
    Unary(Arc<dyn Fn(Box<Head>, Bytes) -> Replying + Send + Sync>),
    Stream(Arc<StreamHandler>),
}

/// Receives the call in two forms: as our `Head`, and as the HTTP request that tonic decodes.
type StreamHandler = dyn Fn(Box<Head>, http::Request<Body>) -> BoxFuture<'static, http::Response<Body>> + Send + Sync;

/// The handlers of all calls. Cheap to clone.
#[derive(Clone, Default)]
pub struct Handlers(Arc<Vec<Option<Handler>>>);

impl Handlers {
    /// Calls the handler. Errors: `Unimplemented` if there is no handler; those of the handler.
    pub(crate) fn call(&self, head: Box<Head>, payload: Payload) -> Replying {
        match (self.0.get(head.rpc.index).and_then(Option::as_ref), payload) {
            (Some(Handler::Unary(handler)), payload) => match plain_message(&head, payload) {
                Ok(message) => handler(head, message),
                Err(refusal) => ready(Err(refusal)).boxed(),
            },
            (Some(Handler::Stream(handler)), payload) => {
                let request = head.to_http(payload.into_body());
                handler(head, request).map(Reply::from_http).boxed()
            }
            (None, _) => ready(Err(unknown_call(head.path()))).boxed(),
        }
    }

    fn register(&mut self, path: &str, handler: Handler) {
        let handlers = Arc::make_mut(&mut self.0);
        handlers.resize(Rpc::all().len(), None);
        if let Some(slot) = handlers.get_mut(Rpc::of(path).index) {
            *slot = Some(handler);
        }
    }

    /// Registers a unary call.
    pub(crate) fn unary<S, Q, A, F>(&mut self, path: &str, service: &Arc<S>, call: fn(Arc<S>, Request<Q>) -> F)
    where
        S: Send + Sync + 'static,
        Q: Message + Default + 'static,
        A: Message + 'static,
        F: Future<Output = RpcResult<A>> + Send + 'static,
    {
        let service = Arc::clone(service);
        let handler = move |head: Box<Head>, message: Bytes| -> Replying {
            let service = Arc::clone(&service);
            Box::pin(async move {
                let is_unlimited = head.is_response_unlimited;
                let message = Q::decode(message).map_err(|error| Status::internal(error.to_string()))?;
                encode(call(service, Request { head, message }).await?.get_ref(), is_unlimited)
            })
        };
        self.register(path, Handler::Unary(Arc::new(handler)));
    }

    /// Registers a client-streaming call.
    pub(crate) fn upload<S, Q, A, F>(
        &mut self,
        path: &str,
        service: &Arc<S>,
        call: fn(Arc<S>, Request<Streaming<Q>>) -> F,
    ) where
        S: Send + Sync + 'static,
        Q: Message + Default + 'static,
        A: Message + Default + 'static,
        F: Future<Output = RpcResult<A>> + Send + 'static,
    {
        let service = Arc::clone(service);
        let handler = move |head, request| {
            let handler = with_head(&service, head, call);
            async move { grpc::<Q, A>().client_streaming(handler, request).await }.boxed()
        };
        self.register(path, Handler::Stream(Arc::new(handler)));
    }

    /// Registers a server-streaming call.
    pub(crate) fn download<S, Q, A, F>(&mut self, path: &str, service: &Arc<S>, call: fn(Arc<S>, Request<Q>) -> F)
    where
        S: Send + Sync + 'static,
        Q: Message + Default + 'static,
        A: Message + Default + 'static,
        F: Future<Output = RpcResult<Messages<A>>> + Send + 'static,
    {
        let service = Arc::clone(service);
        let handler = move |head, request| {
            let handler = with_head(&service, head, call);
            async move { with_encoded_body(grpc::<Q, A>().server_streaming(handler, request).await) }.boxed()
        };
        self.register(path, Handler::Stream(Arc::new(handler)));
    }

    /// Registers a call that streams both ways. Its handler limits the size of its responses.
    pub(crate) fn exchange<S, Q, A, F>(
        &mut self,
        path: &str,
        service: &Arc<S>,
        call: fn(Arc<S>, Request<Streaming<Q>>) -> F,
    ) where
        S: Send + Sync + 'static,
        Q: Message + Default + 'static,
        A: Message + Default + 'static,
        F: Future<Output = RpcResult<Messages<A>>> + Send + 'static,
    {
        let service = Arc::clone(service);
        let handler = move |head, request| {
            let handler = with_head(&service, head, move |service, request| {
                call(service, request).map_ok(encode_separately).boxed()
            });
            async move { with_encoded_body(grpc::<Q, A>().streaming(handler, request).await) }.boxed()
        };
        self.register(path, Handler::Stream(Arc::new(handler)));
    }

    /// Registers a service that is implemented with tonic, such as health or reflection.
    pub(crate) fn service<S>(&mut self, path: &str, service: S)
    where
        S: Service<http::Request<Body>, Response = http::Response<Body>, Error = !, Future: Send>,
        S: Clone + Send + Sync + 'static,
    {
        let handler = move |_, request| service.clone().oneshot(request).map(|Ok(response)| response).boxed();
        self.register(path, Handler::Stream(Arc::new(handler)));
    }
}

/// The message of a unary call. Errors: it is missing or compressed, with the codes that gRPC prescribes.
fn plain_message(head: &Head, payload: Payload) -> Result<Bytes, Status> {
    if let Some(encoding) = head.headers.get(&ENCODING).filter(|encoding| *encoding != "identity") {
        let mut status = Status::unimplemented(format!("the encoding {encoding:?} is not supported; do not compress"));
        status.metadata_mut().insert("grpc-accept-encoding", MetadataValue::from_static("identity"));
        return Err(status);
    }
    match payload {
        Payload::Message(message) => Ok(message),
        Payload::Stream(_) => Err(Status::internal("the request must have one message, which is not compressed")),
    }
}

fn encode(response: &impl Message, is_unlimited: bool) -> Result<Reply, Status> {
    let length = response.encoded_len();
    if !is_unlimited {
        check_message_size("response", length)?;
    }
    Ok(Reply::Message(Framed::encode(length, |buffer| response.encode_raw(buffer))))
}

/// The handler of a streaming call, as tonic calls it.
fn with_head<S, Q, A, F: Future<Output = RpcResult<A>>, C: Fn(Arc<S>, Request<Q>) -> F>(
    service: &Arc<S>,
    head: Box<Head>,
    call: C,
) -> impl Service<tonic::Request<Q>, Response = Response<A>, Error = Status, Future = F> + use<S, Q, A, F, C> {
    let service = Arc::clone(service);
    service_fn(move |request: tonic::Request<Q>| {
        call(Arc::clone(&service), Request { head: head.clone(), message: request.into_inner() })
    })
}

fn grpc<Q: Message + Default + 'static, A: Message + 'static>() -> Grpc<ProstCodec<A, Q>> {
    Grpc::new(ProstCodec::default())
        .max_decoding_message_size(limits::CLIENT_DECODE_BYTES)
        .max_encoding_message_size(limits::CLIENT_DECODE_BYTES)
}
