//! The connections to one address.
//!
//! A connection is authenticated by the certificate with which it was opened, and its stream of calls by the token. So when the
//! credentials change, new calls get new connections. An old one closes when its last call or watch has ended.

use std::{
    sync::{Arc, Mutex, MutexGuard},
    time::Duration,
};

use meshstore_api::{Error, Result, limits};
use tokio::time::Instant;
use tonic::transport::{self, Channel};

use super::{endpoints::lock, multiplex::Connection};
use crate::credentials::{CredentialProvider, Credentials, Tls};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(10);
const KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(3);
/// Longer than the normal keepalive timeout, since a ping that is queued behind a large request waits until the socket
/// buffers have drained.
const BULK_KEEPALIVE_TIMEOUT: Duration = Duration::from_millis(limits::SILENCE_MS);
/// How many watches share a connection.
const WATCHES_PER_CHANNEL: usize = 32;
/// Flow-control window of a watch: how many bytes can be in flight to a reader that does not read them.
const WATCH_WINDOW_BYTES: u32 = 256 << 10;
const _: () = assert!(WATCHES_PER_CHANNEL <= limits::WATCHES_PER_CONNECTION);

/// Opens a channel that connects when it is first used. Simulations replace it.
pub(crate) type Connect = Arc<dyn Fn(transport::Endpoint) -> Channel + Send + Sync>;

/// The settings that the pools of a client share.
#[derive(Clone)]
pub(crate) struct PoolSettings {
    pub(crate) connect: Connect,
    pub(crate) credentials: Arc<CredentialProvider>,
    /// The number of connections for calls.
    pub(crate) connections: usize,
    pub(crate) streaming: bool,
}

/// The connections to one address.
pub(crate) struct Pool {
    address: String,
    settings: PoolSettings,
    connections: Mutex<Connections>,
}

/// Connections that have the same credentials.
struct Connections {
    credentials: Arc<Credentials>,
    endpoint: transport::Endpoint,
    opened_at: Instant,
    /// Whether the node may have refused their certificate. If so, they are reopened at their next use.
    are_refused: bool,
    for_calls: Vec<Connection>,
    next_index: usize,
    /// Separate connections, so that watches do not use up the flow-control window of calls.
    for_watches: Vec<WatchChannel>,
}

/// A connection for watches. Each watch holds a clone, which reserves one of the connection's slots.
#[derive(Clone)]
pub(crate) struct WatchChannel {
    pub(crate) channel: Channel,
    /// Its reference count is the number of watches, plus one for the pool.
    pub(crate) slot: Arc<()>,
}

impl Pool {
    /// A pool for `host:port`, which connects when it is first used.
    pub(crate) fn new(address: &str, settings: PoolSettings) -> Result<Self> {
        let connections = Mutex::new(Connections::open(address, &settings)?);
        Ok(Self { address: address.into(), settings, connections })
    }

    /// One of the connections for calls, in rotation. Build the request after calling this, so that its token is not
    /// older than the connection's credentials: the request may open the shared stream, which then keeps using that
    /// token.
    pub(crate) fn connection(&self) -> Result<Connection> {
        let Connections { for_calls, next_index, .. } = &mut *self.current()?;
        let connection = for_calls.get(*next_index).cloned();
        *next_index = (*next_index + 1) % for_calls.len().max(1);
        connection.ok_or_else(|| Error::Unexpected("an endpoint without a connection".into()))
    }

    /// Reserves a slot for a watch, on a new connection if all are full.
    pub(crate) fn watch_channel(&self) -> Result<WatchChannel> {
        let Connections { for_watches: channels, endpoint, .. } = &mut *self.current()?;
        // Closes connections that no watch uses any more.
        channels.retain(|channel| Arc::strong_count(&channel.slot) > 1);
        if let Some(channel) = channels.iter().find(|channel| Arc::strong_count(&channel.slot) <= WATCHES_PER_CHANNEL) {
            return Ok(channel.clone());
        }
        // The connection's window is larger than those of all its watches together, so watches that nobody reads do not block
        // the others.
        let endpoint = endpoint.clone().initial_stream_window_size(WATCH_WINDOW_BYTES).initial_connection_window_size(
            WATCH_WINDOW_BYTES.saturating_mul(u32::try_from(WATCHES_PER_CHANNEL + 1).unwrap_or(u32::MAX)),
        );
        let channel = WatchChannel { channel: (self.settings.connect)(endpoint), slot: Arc::new(()) };
        channels.push(channel.clone());
        Ok(channel)
    }

    /// Records the error of an attempt that began at `started_at`. A node verifies a certificate once for each connection, so
    /// it would keep refusing these connections even after it has started to trust their CA.
    pub(crate) fn reconnect_if_refused(&self, error: &Error, started_at: Instant) {
        if matches!(error, Error::Unauthenticated(_)) {
            let mut connections = lock(&self.connections);
            let has_certificate = connections.credentials.tls.as_ref().is_some_and(Tls::has_identity);
            connections.are_refused |= has_certificate && connections.opened_at <= started_at;
        }
    }

    fn current(&self) -> Result<MutexGuard<'_, Connections>> {
        let mut connections = lock(&self.connections);
        if connections.are_refused || !Arc::ptr_eq(&connections.credentials, &self.settings.credentials.current()) {
            *connections = Connections::open(&self.address, &self.settings)?;
        }
        Ok(connections)
    }
}

impl Connections {
    fn open(address: &str, settings: &PoolSettings) -> Result<Self> {
        let credentials = settings.credentials.current();
        let malformed = |error: transport::Error| Error::invalid("endpoint", address, error.to_string());
        let endpoint = match &credentials.tls {
            Some(tls) => tls.endpoint(address)?,
            None => transport::Endpoint::from_shared(format!("http://{address}")).map_err(malformed)?,
        };
        let endpoint = endpoint
            .connect_timeout(CONNECT_TIMEOUT)
            .tcp_nodelay(true)
            // Large frames are cheaper, since a node makes a system call for each frame.
            .max_frame_size(u32::try_from(limits::PIECE_BYTES).ok())
            .http2_keep_alive_interval(KEEPALIVE_INTERVAL)
            .keep_alive_timeout(KEEPALIVE_TIMEOUT)
            .keep_alive_while_idle(true);
        let bulk_endpoint = endpoint.clone().keep_alive_timeout(BULK_KEEPALIVE_TIMEOUT);
        let connect = &settings.connect;
        let connection =
            |_| Connection::new(connect(endpoint.clone()), connect(bulk_endpoint.clone()), settings.streaming);
        let for_calls = (0..settings.connections).map(connection).collect();
        let opened_at = Instant::now();
        Ok(Self {
            credentials,
            endpoint,
            opened_at,
            are_refused: false,
            for_calls,
            next_index: 0,
            for_watches: Vec::new(),
        })
    }
}
