//! A [`Net`] that wraps another one in TLS. Code that listens or connects through it does not need to know about TLS.
//!
//! tonic's own TLS is not used: its certificates cannot be replaced while it runs, and connections between peers do not go
//! through it.
//!
//! Each connection carries a [`Proof`] of how its other end was authenticated, which is evaluated for each call: by the
//! peer server, and before a client's call reaches a service. Handshakes run concurrently, each with a time limit, so a
//! slow caller delays nobody.
//!
//! Nothing is served in plain text, but callers that try it get an explanation. A gRPC client gets a connection with
//! [`Proof::Plain`], on which each call is refused with the reason before anything is read. Most clients show such a
//! reason, while they would treat a closed connection as a reason to retry. A peer gets an HTTP/2 frame that closes the
//! connection with INADEQUATE_SECURITY, everybody else an HTTP/1 response.

use std::{
    io,
    net::SocketAddr,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use futures_util::future::BoxFuture;
use meshstore_api::model::Principal;
use rustls::pki_types::ServerName;
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, ReadBuf},
    task::JoinSet,
    time::{Instant, timeout},
};
use tokio_rustls::{TlsAcceptor, TlsConnector};

use super::{Security, credentials::describe_certificate_error, lifetime::PeerChain};
use crate::net::{Io, Listener, Net, Proof};

/// Time limit of a handshake.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// Failed handshakes are logged as warnings at most this often; the others at level debug.
const WARN_INTERVAL: Duration = Duration::from_secs(10);
/// The first byte of a TLS handshake.
const HANDSHAKE_RECORD: u8 = 0x16;
/// The first byte that an HTTP/2 client sends in plain text.
const PREFACE: u8 = b'P';
/// An empty SETTINGS frame, then GOAWAY with last stream 0, error INADEQUATE_SECURITY (12) and a text of 33 bytes.
const GO_AWAY: &[u8] =
    b"\0\0\0\x04\0\0\0\0\0\0\0\x29\x07\0\0\0\0\0\0\0\0\0\0\0\0\x0Cthis address speaks TLS 1.3 only\n";
const BAD_REQUEST: &[u8] =
    b"HTTP/1.1 400 Bad Request\r\ncontent-length: 30\r\nconnection: close\r\n\r\nthis address speaks TLS, only\n";

/// The kind of callers at a listener.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Callers {
    /// Clients, with or without a certificate.
    Clients,
    /// Nodes, which must have a certificate.
    Peers,
    /// Monitoring, over HTTP/1.
    Watchers,
}

/// A network with TLS.
pub(super) struct TlsNet {
    pub(super) security: Arc<Security>,
    pub(super) inner: Arc<dyn Net>,
    pub(super) callers: Callers,
}

impl Net for TlsNet {
    fn security(&self) -> Option<&Security> {
        Some(&self.security)
    }

    fn listen<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Box<dyn Listener>>> {
        Box::pin(async move {
            let inner = self.inner.listen(address).await?;
            let security = Arc::clone(&self.security);
            let callers = self.callers;
            Ok(Box::new(TlsListener { inner, security, callers, handshakes: JoinSet::new(), last_warning: None }) as _)
        })
    }

    /// Connects to a node, whose certificate must name a node, and be an SVID or valid for the host.
    fn connect<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Io>> {
        Box::pin(async move {
            let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
            let host = host.trim_start_matches('[').trim_end_matches(']');
            let name = ServerName::try_from(host.to_owned())
                .map_err(|error| io::Error::new(io::ErrorKind::InvalidInput, format!("{host}: {error}")))?;
            let io = self.inner.connect(address).await?;
            let local = io.local_address();
            let remote = io.remote_address();
            self.security.reload_early().await;
            let connector = TlsConnector::from(Arc::clone(&self.security.credentials().dial));
            let stream = connector.connect(name, io).await.map_err(|error| explain_connect_error(&error, address))?;
            let chain = PeerChain::new(&self.security, stream.get_ref().1.peer_certificates());
            let proof = chain.proof_of_node();
            match &proof {
                Proof::Certified(certificate) if matches!(certificate.name.parse(), Ok(Principal::Node(_))) => {}
                _ => return Err(invalid(format!("the certificate of {address} does not belong to a node"))),
            }
            Ok(chain.limit_lifetime(Io::new(stream, local, remote).with_proof(proof)))
        })
    }
}

fn invalid(text: String) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, text)
}

fn explain_connect_error(error: &io::Error, address: &str) -> io::Error {
    let inner = error.get_ref().and_then(|inner| inner.downcast_ref::<rustls::Error>());
    match inner {
        Some(rustls::Error::InvalidCertificate(error)) => {
            invalid(format!("the certificate of {address} {}", describe_certificate_error(error)))
        }
        Some(rustls::Error::InvalidMessage(_)) => invalid(format!(
            "{address} does not speak TLS: its node has no [tls], or this is its HTTP address instead of its peer address"
        )),
        Some(rustls::Error::AlertReceived(rustls::AlertDescription::NoApplicationProtocol)) => {
            invalid(format!("{address} is a node's HTTP address: use its peer address"))
        }
        _ => io::Error::new(error.kind(), format!("cannot establish TLS with {address}: {error}")),
    }
}

struct TlsListener {
    inner: Box<dyn Listener>,
    security: Arc<Security>,
    callers: Callers,
    /// Handshakes in progress. They are cancelled with the listener. Their number is limited by the number of connections that the
    /// inner listener allows.
    handshakes: JoinSet<io::Result<Io>>,
    /// When a failed handshake was last logged as a warning.
    last_warning: Option<Instant>,
}

impl Listener for TlsListener {
    fn accept(&mut self) -> BoxFuture<'_, io::Result<Io>> {
        Box::pin(async move {
            loop {
                tokio::select! {
                    Some(done) = self.handshakes.join_next() => match done {
                        Ok(Ok(io)) => {
                            if *io.proof() == Proof::Plain {
                                let from = describe_remote(io.remote_address());
                                self.log_failure(&invalid(format!("{from}: the caller uses plain text, so its calls are refused")));
                            }
                            return Ok(io);
                        }
                        Ok(Err(error)) => self.log_failure(&error),
                        Err(error) => self.log_failure(&io::Error::other(error)),
                    },
                    accepted = self.inner.accept() => {
                        let io = accepted?;
                        self.handshakes.spawn(handshake_with_timeout(io, Arc::clone(&self.security), self.callers));
                    }
                }
            }
        })
    }

    fn local_address(&self) -> io::Result<SocketAddr> {
        self.inner.local_address()
    }
}

impl TlsListener {
    fn log_failure(&mut self, error: &io::Error) {
        let callers = self.callers;
        if self.last_warning.is_some_and(|last_warning| last_warning.elapsed() < WARN_INTERVAL) {
            tracing::debug!(?callers, %error, "a TLS handshake failed");
        } else {
            self.last_warning = Some(Instant::now());
            tracing::warn!(?callers, %error, "a TLS handshake failed");
        }
    }
}

async fn handshake_with_timeout(io: Io, security: Arc<Security>, callers: Callers) -> io::Result<Io> {
    let remote = io.remote_address();
    let result = timeout(HANDSHAKE_TIMEOUT, handshake(io, &security, callers)).await;
    let result = result.unwrap_or_else(|_| Err(io::Error::new(io::ErrorKind::TimedOut, "the handshake took too long")));
    result.map_err(|error| io::Error::new(error.kind(), format!("{}: {error}", describe_remote(remote))))
}

fn describe_remote(remote: Option<SocketAddr>) -> String {
    remote.map_or_else(|| "somebody".into(), |remote| remote.to_string())
}

async fn handshake(mut io: Io, security: &Arc<Security>, callers: Callers) -> io::Result<Io> {
    if callers == Callers::Peers {
        security.reload_early().await;
    }
    let credentials = security.credentials();
    let config = match callers {
        Callers::Clients => &credentials.clients,
        Callers::Peers => &credentials.peers,
        Callers::Watchers => &credentials.http,
    };
    let local = io.local_address();
    let remote = io.remote_address();
    let first = io.read_u8().await?;
    if first == PREFACE && callers == Callers::Clients {
        return Ok(Io::new(PeekedIo { first: Some(first), io }, local, remote));
    }
    if first != HANDSHAKE_RECORD {
        reject_plain_text(io, callers).await;
        return Err(invalid("the caller uses plain text, or an unknown protocol".into()));
    }
    let stream = TlsAcceptor::from(Arc::clone(config)).accept(PeekedIo { first: Some(first), io }).await?;
    let chain = PeerChain::new(security, stream.get_ref().1.peer_certificates());
    let mut proof = if callers == Callers::Peers { chain.proof_of_node() } else { chain.proof() };
    if callers == Callers::Clients && matches!(proof, Proof::Foreign(_)) {
        security.reload_early().await;
        proof = chain.proof();
    }
    Ok(chain.limit_lifetime(Io::new(stream, local, remote).with_proof(proof)))
}

/// Tells a caller who does not use TLS that it is required.
async fn reject_plain_text(mut io: Io, callers: Callers) {
    let response = if callers == Callers::Peers { GO_AWAY } else { BAD_REQUEST };
    if io.write_all(response).await.is_ok() && io.shutdown().await.is_ok() {
        // If this end closed while data still arrives, TCP would reset the connection and the caller could lose the response. So
        // the rest is read until the caller closes.
        let mut rest = io.take(1 << 20);
        let _ = tokio::io::copy(&mut rest, &mut tokio::io::sink()).await;
    }
}

/// A connection whose first byte was already read.
struct PeekedIo {
    first: Option<u8>,
    io: Io,
}

impl AsyncRead for PeekedIo {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        if buffer.remaining() > 0
            && let Some(first) = self.first.take()
        {
            buffer.put_slice(&[first]);
            return Poll::Ready(Ok(()));
        }
        Pin::new(&mut self.io).poll_read(cx, buffer)
    }
}

impl AsyncWrite for PeekedIo {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.io).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_shutdown(cx)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.io).poll_write_vectored(cx, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }
}
