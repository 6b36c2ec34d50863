//! Many calls over one stream: the service `Calls`.
//!
//! An HTTP/2 stream for each small call is most of what the call costs client and server. So small calls share one, and save its
//! tasks, frames and headers. Each call still goes through the same middleware and handlers
//! as a separate one. A message type for each operation would have been an alternative, but then every new call would have to be
//! added twice.
//!
//! The calls of a stream are processed concurrently in the task of the stream, and all responses that are ready are sent in one
//! message. If nobody reads the responses, no calls are processed and no more are accepted.
//!
//! The caller is authenticated when the stream is opened, and again after a second or when the tokens change. A stopping node
//! announces this in the stream and finishes the calls that still arrive until the client ends it. The client makes its next
//! calls on another connection.

#[cfg(any(test, feature = "testing"))]
pub mod testing;
#[cfg(test)]
mod tests;

use std::{
    collections::BTreeMap,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
    vec,
};

use bytes::Bytes;
use futures_util::{
    Stream, StreamExt,
    future::{BoxFuture, FutureExt, ready},
    stream::FuturesUnordered,
};
use http::{HeaderName, HeaderValue, Uri, header};
use meshstore_api::{
    Error, limits,
    model::trace::{TRACEPARENT, TraceParent},
    proto::v1::{CallHeader, MultiplexRequest, MultiplexResponse, MultiplexedAnswer, MultiplexedCall},
};
use tokio::{
    sync::{oneshot, watch},
    time::Instant,
};
use tonic::{Response, Status, Streaming, metadata::BinaryMetadataValue};

use crate::{
    middleware::{
        Middleware,
        dispatch::Handlers,
        request::{Head, Origin},
    },
    protocol::{
        methods::MULTIPLEX_PATH,
        timeout::{self, TIMEOUT},
        unary::{Framed, call_status},
    },
};

/// Responses are sent when they have this many bytes together, or when no more are ready.
const BATCH_BYTES: usize = 64 << 10;
/// Maximum bytes of a call's method and headers, counted as HTTP/2 counts them for a separate call.
const HEAD_BYTES: usize = 16 << 10;
/// The overhead that HTTP/2 counts for each header, in addition to its name and value.
const HEADER_BYTES: usize = 32;
/// How long an authentication is valid.
const AUTHENTICATION_TTL: Duration = Duration::from_secs(1);

type Responding = BoxFuture<'static, Result<Framed, Status>>;
/// Begins a call. Its request must be counted against the memory budget, or dropped, before the future is polled.
type Dispatch = Arc<dyn Fn(Box<Head>, Bytes) -> Responding + Send + Sync>;

/// The `Calls` service, which runs multiplexed calls.
pub struct Multiplex {
    pub(crate) dispatch: Dispatch,
    /// True once the node stops.
    pub(crate) drain: watch::Receiver<bool>,
}

/// Registers the stream of multiplexed calls, which go to `middleware` until the node stops.
pub(crate) fn register(handlers: &mut Handlers, middleware: Arc<Middleware>, drain: watch::Receiver<bool>) {
    let multiplex =
        Arc::new(Multiplex { dispatch: Arc::new(move |head, message| middleware.call(head, message)), drain });
    handlers.exchange(MULTIPLEX_PATH, &multiplex, |multiplex, request| {
        ready(Ok(Response::new(multiplex.open(request.head.origin, request.message).boxed())))
    });
}

impl Multiplex {
    /// Begins a stream of an authenticated caller.
    pub(crate) fn open(&self, origin: Origin, calls: Streaming<MultiplexRequest>) -> Exchange {
        let mut drain = self.drain.clone();
        let stopping = async move {
            // A dropped sender means that the node has ended, too.
            let _ = drain.wait_for(|drain| *drain).await;
        };
        Exchange {
            caller: Caller { origin, authenticated_at: Instant::now() },
            dispatch: Arc::clone(&self.dispatch),
            calls: Some(calls),
            queued: Vec::new().into_iter(),
            last_number: 0,
            in_flight: FuturesUnordered::new(),
            cancel_handles: BTreeMap::new(),
            stopping: Some(stopping.boxed()),
            failure: None,
        }
    }
}

struct Caller {
    origin: Origin,
    authenticated_at: Instant,
}

impl Caller {
    /// Authenticates the caller again if the result may have changed. Errors: `Unauthenticated`.
    fn check(&mut self) -> Result<(), Error> {
        if let Some(credentials) = &mut self.origin.credentials
            && (credentials.take_token_change() || self.authenticated_at.elapsed() >= AUTHENTICATION_TTL)
        {
            self.origin.identity = Some(credentials.authenticate()?);
            self.authenticated_at = Instant::now();
        }
        Ok(())
    }

    /// Builds the head of a multiplexed call. Errors: `InvalidArgument`.
    fn head(&self, method: &str, headers: &[CallHeader]) -> Result<Box<Head>, Error> {
        let header_bytes = headers.iter().map(|header| header.name.len() + header.value.len() + HEADER_BYTES);
        if method.len() + header_bytes.sum::<usize>() > HEAD_BYTES {
            return Err(Error::invalid("headers", "", format!("must have at most {} KiB", HEAD_BYTES >> 10)));
        }
        let mut head = Head::new(method, self.origin.clone());
        if head.rpc.path == MULTIPLEX_PATH {
            return Err(Error::invalid("method", method, "must not be a stream itself"));
        }
        if head.rpc.method.is_none() && Uri::try_from(method).is_err() {
            return Err(Error::invalid("method", "", "must be like /meshstore.v1.Mesh/PutState"));
        }
        for header in headers {
            add_header(&mut head, header)?;
        }
        Ok(head)
    }
}

/// Adds a header of a multiplexed call to its head. Errors: `InvalidArgument`.
fn add_header(head: &mut Head, CallHeader { name, value }: &CallHeader) -> Result<(), Error> {
    if name.eq_ignore_ascii_case(TRACEPARENT) {
        head.trace = head.trace.or(TraceParent::parse(value));
        return Ok(());
    }
    if name.eq_ignore_ascii_case(TIMEOUT)
        && let Some(allowed) = timeout::parse(value)
    {
        head.timeout.allowed.get_or_insert(allowed);
        return Ok(());
    }
    let invalid = || Error::invalid("headers", name, "must be valid gRPC metadata");
    let header_name = HeaderName::from_bytes(name.as_bytes()).map_err(|_| invalid())?;
    let value = match name.ends_with("-bin") {
        true => HeaderValue::from_bytes(BinaryMetadataValue::from_bytes(value).as_encoded_bytes()),
        false => HeaderValue::from_bytes(value),
    };
    // The caller is authenticated for the whole stream.
    if header_name != header::AUTHORIZATION {
        head.headers.append(header_name, value.map_err(|_| invalid())?);
    }
    Ok(())
}

/// One stream: reads calls and yields responses when polled.
pub struct Exchange {
    caller: Caller,
    dispatch: Dispatch,
    /// The incoming messages; `None` once they have ended.
    calls: Option<Streaming<MultiplexRequest>>,
    /// Calls of the last message that wait for capacity.
    queued: vec::IntoIter<MultiplexedCall>,
    /// The number of the last call.
    last_number: u64,
    in_flight: FuturesUnordered<InFlight>,
    /// A sender for each call in flight, keyed by call number. Dropping the sender cancels the call.
    cancel_handles: BTreeMap<u64, oneshot::Sender<!>>,
    /// Completes when the node stops; `None` once the client was notified that the stream is closing.
    stopping: Option<BoxFuture<'static, ()>>,
    /// The status with which the stream ends once all calls have completed.
    failure: Option<Status>,
}

impl Exchange {
    /// Accepts calls while there are some and there is capacity.
    fn accept_calls(&mut self, cx: &mut Context<'_>) {
        while self.in_flight.len() < limits::MULTIPLEXED_CALLS {
            let result = match (self.queued.next(), &mut self.calls) {
                (Some(call), _) => self.start_call(call),
                (None, None) => return,
                (None, Some(calls)) => match calls.poll_next_unpin(cx) {
                    Poll::Ready(Some(Ok(request))) => self.enqueue(request),
                    Poll::Ready(Some(Err(status))) => Err(status),
                    Poll::Ready(None) => {
                        self.calls = None;
                        Ok(())
                    }
                    Poll::Pending => return,
                },
            };
            if let Err(status) = result {
                self.calls = None;
                self.queued = Vec::new().into_iter();
                self.failure = Some(status);
            }
        }
    }

    fn enqueue(&mut self, request: MultiplexRequest) -> Result<(), Status> {
        for number in request.given_up {
            self.cancel_handles.remove(&number);
        }
        // All numbers are checked first, so that no call of an invalid message is started.
        for MultiplexedCall { number, .. } in &request.calls {
            if *number <= self.last_number {
                let rule = format!("must be greater than that of the previous call ({})", self.last_number);
                return Err(Error::invalid("number", number.to_string(), rule).into());
            }
            self.last_number = *number;
        }
        self.queued = request.calls.into_iter();
        Ok(())
    }

    fn start_call(&mut self, call: MultiplexedCall) -> Result<(), Status> {
        self.caller.check()?;
        let MultiplexedCall { number, method, request, headers } = call;
        let (handle, cancel_signal) = oneshot::channel();
        self.cancel_handles.insert(number, handle);
        let response = match self.caller.head(&method, &headers) {
            // The request is copied. As a slice of the stream's message it would keep that whole message in memory,
            // uncounted.
            Ok(head) => (self.dispatch)(head, Bytes::copy_from_slice(&request)),
            Err(error) => ready(Err(error.into())).boxed(),
        };
        self.in_flight.push(InFlight { number, response, cancel_signal });
        Ok(())
    }

    fn drain_ready_responses(&mut self, cx: &mut Context<'_>) -> Vec<MultiplexedAnswer> {
        let mut responses = Vec::new();
        let mut bytes = 0;
        while bytes < BATCH_BYTES
            && let Poll::Ready(Some(response)) = self.in_flight.poll_next_unpin(cx)
        {
            bytes += response.response.len();
            // Cancelled calls get no response.
            if self.cancel_handles.remove(&response.number).is_some() {
                responses.push(response);
            }
        }
        responses
    }
}

impl Stream for Exchange {
    type Item = Result<MultiplexResponse, Status>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let this = &mut *self;
        loop {
            this.accept_calls(cx);
            let in_flight_before = this.in_flight.len();
            let responses = this.drain_ready_responses(cx);
            // A failure is reported only after the last response. Until then the client must not send further calls here.
            let fails_later = this.failure.is_some() && !this.in_flight.is_empty();
            let closing =
                this.stopping.as_mut().is_some_and(|stopping| fails_later || stopping.poll_unpin(cx).is_ready());
            if closing {
                this.stopping = None;
            }
            if closing || !responses.is_empty() {
                return Poll::Ready(Some(Ok(MultiplexResponse { answers: responses, closing })));
            }
            if this.calls.is_none() && this.in_flight.is_empty() {
                return Poll::Ready(this.failure.take().map(Err));
            }
            // Cancelled calls have freed capacity, and no other event would wake this task to use it.
            if this.in_flight.len() == in_flight_before {
                return Poll::Pending;
            }
        }
    }
}

/// A call, until it has its response or is cancelled.
struct InFlight {
    number: u64,
    response: Responding,
    cancel_signal: oneshot::Receiver<!>,
}

impl Future for InFlight {
    type Output = MultiplexedAnswer;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<MultiplexedAnswer> {
        let response = match self.response.poll_unpin(cx) {
            Poll::Ready(response) => response,
            Poll::Pending if self.cancel_signal.poll_unpin(cx).is_ready() => {
                Err(Status::cancelled("the caller cancelled it"))
            }
            Poll::Pending => return Poll::Pending,
        };
        let number = self.number;
        Poll::Ready(match response {
            Ok(response) => MultiplexedAnswer { number, response: response.into_message(), status: None },
            Err(status) => MultiplexedAnswer { number, response: Bytes::new(), status: Some(call_status(&status)) },
        })
    }
}
