//! Network connections, behind a trait with two implementations: TCP, and the simulated network, which can delay, partition and
//! drop.
//!
//! A [`Net`] knows addresses and byte streams only. [`channel`] and [`incoming`] connect it to tonic. A node uses these two for
//! everything that it dials or accepts, so the same gRPC code runs over real sockets and in the simulation.

pub mod listen_at;
pub mod to_node;
pub mod unread;

use std::{
    fmt, io,
    net::SocketAddr,
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed},
    },
    task::{Context, Poll},
    time::Duration,
};

use futures_util::{
    FutureExt as _, Stream,
    future::{BoxFuture, MaybeDone, maybe_done, pending},
};
use hyper_util::rt::TokioIo;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    sync::{OwnedSemaphorePermit, Semaphore},
};
use tonic::transport::{Channel, Endpoint, server::Connected};

use self::unread::Unread;
use crate::security::Security;

/// A network.
pub trait Net: Send + Sync + 'static {
    /// Accepts connections on `host:port`; port 0 selects a free port.
    fn listen<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Box<dyn Listener>>>;
    /// Opens a connection to `host:port`. There is no timeout; callers must add one.
    fn connect<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Io>>;
    /// When the certificate of this end expires, in milliseconds since 1970; `None` without TLS.
    fn certificate_expires_at_ms(&self) -> Option<u64> {
        self.security().map(Security::expires_at_ms)
    }
    /// The certificates and tokens of this end; `None` without TLS.
    fn security(&self) -> Option<&Security> {
        None
    }
}

/// Accepts connections.
pub trait Listener: Send {
    /// Waits for the next connection. Safe to cancel.
    fn accept(&mut self) -> BoxFuture<'_, io::Result<Io>>;
    /// The address that it is bound to.
    fn local_address(&self) -> io::Result<SocketAddr>;
}

/// A bidirectional byte stream.
pub trait ByteStream: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> ByteStream for T {}

/// How the other end of a connection is authenticated: the result of the TLS handshake.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Proof {
    /// Not at all: the connection is in plain text.
    #[default]
    Plain,
    /// TLS, without a certificate of the other end.
    Encrypted,
    /// TLS, but the certificate of the other end is not accepted. The reason completes a sentence that begins with "the
    /// certificate".
    Foreign(Arc<str>),
    /// TLS, with a verified certificate of the other end.
    Certified(Arc<Certified>),
}

/// The content of a verified certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Certified {
    /// The principal that it names, or a client's SPIFFE ID.
    pub name: String,
    /// When it expires, in milliseconds since 1970.
    pub until_ms: u64,
}

/// What is known about a connection. An extension of each request that arrives over it.
#[derive(Clone, Debug, Default)]
pub struct Connection {
    /// How its other end is authenticated.
    pub proof: Proof,
    /// Sent data that the other end has not read.
    pub unread: Arc<Unread>,
    /// The number of open watches on the connection.
    pub watches: Arc<AtomicUsize>,
}

/// An open connection.
pub struct Io {
    stream: Box<dyn ByteStream>,
    local: Option<SocketAddr>,
    remote: Option<SocketAddr>,
    connection: Connection,
    bytes_read: Arc<AtomicU64>,
    retired: Option<BoxFuture<'static, ()>>,
    abort_signal: Option<MaybeDone<BoxFuture<'static, ()>>>,
    /// Counts the connection towards the limit of its listener.
    _permit: Option<OwnedSemaphorePermit>,
}

impl Io {
    /// A connection over `stream`, with the addresses of its ends if they are known.
    pub fn new(stream: impl ByteStream + 'static, local: Option<SocketAddr>, remote: Option<SocketAddr>) -> Self {
        Self {
            stream: Box::new(stream),
            local,
            remote,
            connection: Connection::default(),
            bytes_read: Arc::default(),
            retired: None,
            abort_signal: None,
            _permit: None,
        }
    }

    /// Records how the other end is authenticated.
    #[must_use]
    pub fn with_proof(self, proof: Proof) -> Self {
        Self { connection: Connection { proof, ..self.connection }, ..self }
    }

    pub(crate) fn retire_when(self, retired: BoxFuture<'static, ()>) -> Self {
        Self { retired: Some(retired), ..self }
    }

    /// Makes reads fail once the other end is `distrusted`.
    pub(crate) fn abort_when(self, distrusted: BoxFuture<'static, ()>) -> Self {
        Self { abort_signal: Some(maybe_done(distrusted)), ..self }
    }

    /// Takes the future that resolves when the other end should be asked to reconnect, with its current certificate.
    pub fn take_retirement(&mut self) -> BoxFuture<'static, ()> {
        self.retired.take().unwrap_or_else(|| pending().boxed())
    }

    /// The address of this end.
    pub fn local_address(&self) -> Option<SocketAddr> {
        self.local
    }

    /// How the other end is authenticated.
    pub fn proof(&self) -> &Proof {
        &self.connection.proof
    }

    /// The address of the other end.
    pub fn remote_address(&self) -> Option<SocketAddr> {
        self.remote
    }

    /// A counter of the bytes read from this connection.
    pub fn bytes_read(&self) -> Arc<AtomicU64> {
        Arc::clone(&self.bytes_read)
    }
}

impl fmt::Debug for Io {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Io").field("local", &self.local).field("remote", &self.remote).finish_non_exhaustive()
    }
}

impl Connected for Io {
    type ConnectInfo = Connection;

    fn connect_info(&self) -> Connection {
        self.connection.clone()
    }
}

impl AsyncRead for Io {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        if self.abort_signal.as_mut().is_some_and(|abort_signal| abort_signal.poll_unpin(cx).is_ready()) {
            let reason = "the CA of the peer's certificate was removed";
            return Poll::Ready(Err(io::Error::new(io::ErrorKind::ConnectionAborted, reason)));
        }
        let before = buffer.filled().len();
        let read = Pin::new(&mut self.stream).poll_read(cx, buffer);
        self.bytes_read.fetch_add((buffer.filled().len() - before) as u64, Relaxed);
        read
    }
}

impl AsyncWrite for Io {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }

    // Without vectored writes, each value would be copied once more on its way into the socket.
    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(cx, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }
}

/// TCP with `TCP_NODELAY`.
pub struct RealNet;

impl Net for RealNet {
    fn listen<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Box<dyn Listener>>> {
        Box::pin(async move { Ok(accepting(tokio::net::TcpListener::bind(address).await?, address)) })
    }

    fn connect<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Io>> {
        Box::pin(async move { tcp(tokio::net::TcpStream::connect(address).await?) })
    }
}

/// Accepts connections on a bound socket. `address` is for messages.
pub fn accepting(listener: tokio::net::TcpListener, address: &str) -> Box<dyn Listener> {
    let address = address.to_owned();
    let max_connections = connection_limit();
    let permits = Arc::new(Semaphore::new(max_connections));
    Box::new(RealListener { listener, address, max_connections, permits, is_at_limit: false })
}

/// Raises the limit of open files and connections of this process to the highest value allowed.
pub fn raise_file_limit() {
    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    let highest = crate::os::highest_file_limit(maximum);
    if current.unwrap_or(u64::MAX) < highest.unwrap_or(u64::MAX)
        && let Err(error) = setrlimit(Resource::Nofile, Rlimit { current: highest, maximum })
    {
        tracing::warn!(?current, ?maximum, %error, "cannot raise the limit of open files");
    }
}

/// How many files and connections this process may have open; `None` if there is no limit.
pub fn file_limit() -> Option<u64> {
    getrlimit(Resource::Nofile).current
}

/// How many connections a listener may have open: a quarter of what the process may open. A node has three listeners, so at least
/// a quarter remains for its files, which it cannot do without.
pub fn connection_limit() -> usize {
    let files = file_limit().and_then(|files| usize::try_from(files).ok());
    (files.unwrap_or(usize::MAX) / 4).clamp(16, 1 << 20)
}

struct RealListener {
    listener: tokio::net::TcpListener,
    address: String,
    max_connections: usize,
    permits: Arc<Semaphore>,
    /// Whether the last connection was refused. Only changes are logged.
    is_at_limit: bool,
}

impl Listener for RealListener {
    fn accept(&mut self) -> BoxFuture<'_, io::Result<Io>> {
        Box::pin(async move {
            loop {
                let (stream, _) = self.listener.accept().await?;
                let Ok(permit) = self.permits.clone().try_acquire_owned() else {
                    if !std::mem::replace(&mut self.is_at_limit, true) {
                        let address = &self.address;
                        let open = self.max_connections;
                        tracing::warn!(%address, open, "too many connections: closing new ones");
                    }
                    continue;
                };
                self.is_at_limit = false;
                return Ok(Io { _permit: Some(permit), ..tcp(stream)? });
            }
        })
    }

    fn local_address(&self) -> io::Result<SocketAddr> {
        self.listener.local_addr()
    }
}

fn tcp(stream: tokio::net::TcpStream) -> io::Result<Io> {
    stream.set_nodelay(true)?;
    let local = stream.local_addr().ok();
    let remote = stream.peer_addr().ok();
    Ok(Io::new(stream, local, remote))
}

/// Pause after a failed accept, for example because the process has no file descriptors left.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// The connections of a listener, for `tonic::transport::Server::serve_with_incoming`. The stream never ends and never contains
/// an error, since tonic stops serving at the first error that it does not know.
pub fn incoming(listener: Box<dyn Listener>) -> impl Stream<Item = io::Result<Io>> + Send {
    futures_util::stream::unfold(listener, |mut listener| async move {
        let io = next_connection(&mut *listener).await;
        Some((Ok(io), listener))
    })
}

/// Waits for the next connection, retrying after any error.
pub async fn next_connection(listener: &mut dyn Listener) -> Io {
    loop {
        match listener.accept().await {
            Ok(io) => return io,
            Err(error) if is_connection_error(&error) => tracing::debug!(%error, "a connection failed early"),
            Err(error) => {
                tracing::warn!(%error, "cannot accept connections");
                // Nothing signals when resources such as file descriptors become available again, so this sleeps and
                // retries.
                tokio::time::sleep(ACCEPT_PAUSE).await;
            }
        }
    }
}

fn is_connection_error(error: &io::Error) -> bool {
    use io::ErrorKind::{ConnectionAborted, ConnectionReset, InvalidInput, NotConnected};
    matches!(error.kind(), ConnectionAborted | ConnectionReset | InvalidInput | NotConnected)
}

/// Settings of a [`channel`].
#[derive(Clone, Debug)]
pub struct ChannelOptions {
    /// How long opening a connection may take.
    pub connect_timeout: Duration,
    /// If nothing arrives on a connection for this long, a ping is sent.
    pub keep_alive_interval: Duration,
    /// If the ping is not acknowledged within this time, the connection is closed, and all its calls fail.
    pub keep_alive_timeout: Duration,
    /// HTTP/2 flow control window of a call: bytes that the other end may send before we have read them.
    pub stream_window: u32,
    /// HTTP/2 flow control window of the whole connection.
    pub connection_window: u32,
}

impl Default for ChannelOptions {
    fn default() -> Self {
        Self {
            connect_timeout: Duration::from_secs(1),
            keep_alive_interval: Duration::from_secs(2),
            keep_alive_timeout: Duration::from_secs(4),
            stream_window: 1 << 20,
            connection_window: 4 << 20,
        }
    }
}

/// A gRPC channel to `host:port`. It connects when first used, and reconnects when necessary. Must be called inside a tokio
/// runtime, on which the connection then runs.
///
/// If a call fails because no connection could be opened, the sources of its error include a `tonic::ConnectError`. Such a call
/// was certainly not sent.
///
/// Errors: `InvalidInput` if `address` is not `host:port`.
pub fn channel(net: &Arc<dyn Net>, address: &str, options: &ChannelOptions) -> io::Result<Channel> {
    let invalid =
        |reason: String| io::Error::new(io::ErrorKind::InvalidInput, format!("address {address:?}: {reason}"));
    let endpoint = Endpoint::from_shared(format!("http://{address}")).map_err(|error| invalid(error.to_string()))?;
    if endpoint.uri().port_u16().is_none() || endpoint.uri().path() != "/" {
        return Err(invalid("must be host:port".into()));
    }
    let endpoint = endpoint
        .http2_keep_alive_interval(options.keep_alive_interval)
        .keep_alive_timeout(options.keep_alive_timeout)
        .keep_alive_while_idle(true)
        .initial_stream_window_size(options.stream_window)
        .initial_connection_window_size(options.connection_window);
    let net = net.clone();
    let address = Arc::<str>::from(address);
    let timeout = options.connect_timeout;
    // The endpoint's own timeout is not used, because its error looks the same as that of a call that was sent.
    let connector = tower::service_fn(move |_| {
        let net = net.clone();
        let address = address.clone();
        async move {
            let connection = tokio::time::timeout(timeout, net.connect(&address)).await;
            let timed_out = |_| io::Error::new(io::ErrorKind::TimedOut, format!("no connection within {timeout:?}"));
            connection.map_err(timed_out)?.map(TokioIo::new)
        }
    });
    Ok(endpoint.connect_with_connector_lazy(connector))
}

#[cfg(test)]
mod tests {
    use futures_util::StreamExt;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    #[tokio::test]
    async fn a_connection_carries_bytes_and_reports_its_addresses() {
        let mut listener = RealNet.listen("127.0.0.1:0").await.unwrap();
        let address = listener.local_address().unwrap().to_string();
        let (client, server) = tokio::join!(RealNet.connect(&address), listener.accept());
        let mut client = client.unwrap();
        let mut server = server.unwrap();
        assert_eq!(client.remote_address().unwrap().to_string(), address);
        assert_eq!(server.local_address().unwrap().to_string(), address);
        assert_eq!(server.connect_info().proof, Proof::Plain);
        client.write_all(b"ping").await.unwrap();
        let mut bytes = [0; 4];
        server.read_exact(&mut bytes).await.unwrap();
        assert_eq!(&bytes, b"ping");
        drop(client);
        assert_eq!(server.read(&mut bytes).await.unwrap(), 0);
    }

    struct Failing(Vec<io::ErrorKind>);

    impl Listener for Failing {
        fn accept(&mut self) -> BoxFuture<'_, io::Result<Io>> {
            let result = match self.0.pop() {
                Some(kind) => Err(io::Error::from(kind)),
                None => Ok(Io::new(tokio::io::duplex(1).0, None, None)),
            };
            Box::pin(async { result })
        }

        fn local_address(&self) -> io::Result<SocketAddr> {
            Err(io::ErrorKind::Unsupported.into())
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_failed_accept_does_not_end_the_server() {
        let listener = Failing(vec![io::ErrorKind::OutOfMemory, io::ErrorKind::ConnectionReset]);
        let mut connections = std::pin::pin!(incoming(Box::new(listener)));
        assert!(connections.next().await.unwrap().is_ok());
    }

    #[tokio::test]
    async fn a_channel_needs_host_and_port() {
        let net: Arc<dyn Net> = Arc::new(RealNet);
        for invalid in ["", "host", "host:", "host:1/path", "a b:1", "host:99999"] {
            assert!(channel(&net, invalid, &ChannelOptions::default()).is_err(), "{invalid:?}");
        }
        for right in ["host:1", "10.0.0.1:7001", "[::1]:7001"] {
            assert!(channel(&net, right, &ChannelOptions::default()).is_ok(), "{right:?}");
        }
    }
}
