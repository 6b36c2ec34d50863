//! Serves HTTP/1.1 and HTTP/2 at the client address and at the HTTP address, and closes connections that only cost memory.
//!
//! It closes a connection that is silent, one whose caller does not read its responses, and the oldest unauthenticated
//! one when there are too many of those. Refusing the newest instead would let a flood lock everybody out. A client
//! whose certificate is about to expire is asked to reconnect (GOAWAY), while its open calls go on.
//!
//! tonic's own server is not used, because its timer responds in gRPC whichever protocol the caller speaks.

pub mod authority_header;
mod gather;
mod joined_writes;

use std::{
    collections::VecDeque,
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    task::{Context, Poll},
    time::Duration,
};

use bytes::Bytes;
use futures_util::{
    FutureExt as _, TryFutureExt as _,
    future::{BoxFuture, OptionFuture},
};
use http::{Request, Response};
use hyper_util::{
    rt::{TokioExecutor, TokioIo, TokioTimer},
    server::conn::auto::Builder,
    service::TowerToHyperService,
};
use meshstore_api::limits;
use meshstore_platform::net::{Connection, Io, Listener, connection_limit, next_connection};
use tokio::{
    sync::watch,
    task::{AbortHandle, JoinSet},
    time::{Instant, sleep},
};
use tonic::{body::Body, transport::server::Connected as _};
use tower::{BoxError, Service};

use self::{
    gather::{Gathering, PendingCalls},
    joined_writes::JoinedWrites,
};
use super::Api;
use crate::middleware::{drop_answers::HangUp, load_limits::link::Link};

/// An idle HTTP/2 connection is pinged after this time, and closed if the response takes longer than [`PING_TIMEOUT`].
const PING_INTERVAL: Duration = Duration::from_secs(10);
const PING_TIMEOUT: Duration = Duration::from_secs(5);
/// On a connection without pings (HTTP/1.1), the headers of a request must arrive within the same total time, or it is
/// closed.
const HEADER_TIMEOUT: Duration = PING_INTERVAL.saturating_add(PING_TIMEOUT);
/// How often a connection is checked.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// The bytes by which HTTP/2 is recognised. Until they have come, none of the library's timers runs.
const PREFACE_BYTES: u64 = 24;
/// The flow-control window of an HTTP/2 connection: how many request bytes may wait unread. The library closes a
/// connection with more than one tiny frame for each 512 bytes of this, and a client of etcd sends one such frame for
/// each of its leases at once.
const CONNECTION_WINDOW_BYTES: u32 = 16 << 20;
/// The buffers of an HTTP/1.1 connection, and so the longest head of a request.
const HTTP_1_BUFFER_BYTES: usize = 64 << 10;

/// A connection on which nobody had authenticated when it was last checked.
struct UnauthenticatedConnection {
    link: Link,
    task: AbortHandle,
}

pub(crate) struct Options {
    /// Maximum number of unauthenticated connections.
    pub(crate) max_unauthenticated: usize,
    /// Whether requests carry a [`HangUp`].
    pub(crate) can_hang_up: bool,
}

/// How many unauthenticated connections a listener keeps. They must not use up its connection limit, since a full
/// listener refuses every caller.
pub(crate) fn unauthenticated_limit() -> usize {
    limits::STRANGERS.min(connection_limit() / 4 * 3)
}

/// Serves `api` until `stop` resolves, and then until the open calls have ended.
pub(crate) async fn serve(mut listener: Box<dyn Listener>, api: Api, options: Options, stop: impl Future) {
    let protocols = Arc::new(protocols());
    let draining = watch::Sender::new(false);
    let mut connections = JoinSet::new();
    let mut unauthenticated = VecDeque::new();
    let mut stop = pin!(stop);
    loop {
        let mut io = tokio::select! {
            biased;
            _ = &mut stop => break,
            Some(_) = connections.join_next() => continue,
            io = next_connection(&mut *listener) => io,
        };
        let retired = io.take_retirement();
        let io = authority_header::accept_address_lists(io);
        let connection = io.connect_info();
        let link = Link::new(&connection);
        let hang_up = options.can_hang_up.then(HangUp::default);
        let pending = PendingCalls::default();
        let service =
            ConnectionService { api: api.clone(), connection, link: link.clone(), hang_up, pending: pending.clone() };
        let serving = serve_connection(io, service, Arc::clone(&protocols), draining.subscribe(), retired);
        let task = connections.spawn(Gathering::new(Box::pin(serving), pending));
        unauthenticated.push_back(UnauthenticatedConnection { link, task });
        close_oldest(&mut unauthenticated, options.max_unauthenticated);
    }
    drop(listener);
    draining.send_replace(true);
    while connections.join_next().await.is_some() {}
}

fn close_oldest(unauthenticated: &mut VecDeque<UnauthenticatedConnection>, max: usize) {
    if unauthenticated.len() > limits::STRANGERS.min(max) {
        unauthenticated
            .retain(|UnauthenticatedConnection { link, task }| !link.is_authenticated() && !task.is_finished());
    }
    if unauthenticated.len() > max
        && let Some(oldest) = unauthenticated.pop_front()
    {
        tracing::debug!(most = max, "closing the oldest connection that has not authenticated");
        oldest.task.abort();
    }
}

fn protocols() -> Builder<TokioExecutor> {
    let mut protocols = Builder::new(TokioExecutor::new());
    protocols.http1().timer(TokioTimer::new()).header_read_timeout(HEADER_TIMEOUT).max_buf_size(HTTP_1_BUFFER_BYTES);
    protocols
        .http2()
        .timer(TokioTimer::new())
        .keep_alive_interval(PING_INTERVAL)
        .keep_alive_timeout(PING_TIMEOUT)
        .max_concurrent_streams(limits::STREAMS_PER_CONNECTION)
        // After a pause, all calls that have timed out arrive already cancelled. They must not close the connection for the others.
        .max_pending_accept_reset_streams(limits::STREAMS_PER_CONNECTION as usize)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        // The remaining frames of a refused request count as local error resets, and refusals must not close the
        // connection of a busy client.
        .max_local_error_reset_streams(None);
    protocols
}

async fn serve_connection(
    io: Io,
    service: ConnectionService,
    protocols: Arc<Builder<TokioExecutor>>,
    mut draining: watch::Receiver<bool>,
    retired: BoxFuture<'static, ()>,
) {
    let mut retired = retired.fuse();
    let remote = io.remote_address();
    let mut close_reason = pin!(watch_for_stall(service.connection.clone(), io.bytes_read()));
    let hang_up = service.hang_up.clone();
    let io = TokioIo::new(JoinedWrites::new(io));
    let mut serving = pin!(protocols.serve_connection(io, TowerToHyperService::new(service)));
    loop {
        tokio::select! {
            biased;
            served = &mut serving => {
                if let Err(error) = served {
                    tracing::debug!(?remote, %error, "a connection failed");
                }
                return;
            }
            reason = &mut close_reason => {
                match reason {
                    CloseReason::Silent => tracing::debug!(?remote, "closing a connection on which nothing arrives"),
                    CloseReason::Unread => tracing::warn!(?remote, "closing a connection: the client does not read its responses"),
                }
                return;
            }
            Some(()) = OptionFuture::from(hang_up.as_ref().map(HangUp::requested)) => return,
            () = &mut retired => serving.as_mut().graceful_shutdown(),
            Ok(()) = draining.changed() => serving.as_mut().graceful_shutdown(),
        }
    }
}

enum CloseReason {
    Silent,
    Unread,
}

async fn watch_for_stall(connection: Connection, bytes_read: Arc<AtomicU64>) -> CloseReason {
    let opened = Instant::now();
    loop {
        sleep(CHECK_INTERVAL).await;
        if bytes_read.load(Relaxed) < PREFACE_BYTES && opened.elapsed() >= HEADER_TIMEOUT {
            return CloseReason::Silent;
        }
        if connection.unread.is_stuck() {
            return CloseReason::Unread;
        }
    }
}

/// Adds what is known about a connection to the extensions of its requests.
#[derive(Clone)]
struct ConnectionService {
    api: Api,
    connection: Connection,
    link: Link,
    hang_up: Option<HangUp>,
    pending: PendingCalls,
}

impl<B: http_body::Body<Data = Bytes, Error: Into<BoxError>> + Send + 'static> Service<Request<B>>
    for ConnectionService
{
    type Response = Response<Body>;
    type Error = !;
    type Future = BoxFuture<'static, Result<Response<Body>, !>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), !>> {
        self.api.poll_ready(cx)
    }

    fn call(&mut self, mut request: Request<B>) -> Self::Future {
        request.extensions_mut().insert(self.connection.clone());
        request.extensions_mut().insert(self.link.clone());
        if let Some(hang_up) = &self.hang_up {
            request.extensions_mut().insert(hang_up.clone());
        }
        let response = self.api.call(request.map(Body::new));
        let pending = self.pending.begin();
        let unauthenticated_link = (!self.link.is_authenticated()).then(|| self.link.clone());
        let finish = move |response| {
            drop(pending);
            match unauthenticated_link {
                Some(link) => link.limit(response),
                None => response,
            }
        };
        response.map_ok(finish).boxed()
    }
}

#[cfg(test)]
mod tests;
