//! Tests the listener with an HTTP/2 client that reads everything but never opens its flow control window, which no ordinary client
//! can do.

use std::future::pending;

use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, duplex};

use super::*;
use crate::{
    edges::grpc::Grpc,
    middleware::{
        Middleware,
        load_limits::LoadLimits,
        testing::{PUT, handlers},
    },
};

/// A listener with a single connection.
struct SingleConnection(Option<DuplexStream>);

impl Listener for SingleConnection {
    fn accept(&mut self) -> BoxFuture<'_, std::io::Result<Io>> {
        Box::pin(async {
            let Some(stream) = self.0.take() else { return pending().await };
            Ok(Io::new(stream, None, None))
        })
    }

    fn local_address(&self) -> std::io::Result<std::net::SocketAddr> {
        Err(std::io::ErrorKind::Unsupported.into())
    }
}

/// A minimal HTTP/2 client. It reads everything and acknowledges pings, but never opens its window for a response.
struct StalledClient(DuplexStream);

impl StalledClient {
    async fn send(&mut self, kind: u8, flags: u8, stream: u32, payload: &[u8]) {
        let mut frame = u32::try_from(payload.len()).unwrap().to_be_bytes()[1..].to_vec();
        frame.extend([kind, flags]);
        frame.extend(stream.to_be_bytes());
        frame.extend(payload);
        // A write fails once the connection is closed; the next read will show that.
        let _ = self.0.write_all(&frame).await;
    }

    async fn call(&mut self, path: &str) {
        self.0.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n").await.unwrap();
        self.send(4, 0, 0, &[]).await;
        // HPACK: POST, http, and two literals for path and authority.
        let mut headers = vec![0x83, 0x86, 0x04, u8::try_from(path.len()).unwrap()];
        headers.extend(path.as_bytes());
        headers.extend(b"\x01\x04node");
        // The flags end the headers, and after an empty message the stream.
        self.send(1, 0x4, 1, &headers).await;
        self.send(0, 0x1, 1, &[0; 5]).await;
    }

    /// Reads until the connection is closed. Returns the bytes of the response, and the number of pings.
    async fn until_the_end(&mut self) -> (usize, usize) {
        let mut bytes = 0;
        let mut pings = 0;
        loop {
            let mut head = [0; 9];
            if self.0.read_exact(&mut head).await.is_err() {
                return (bytes, pings);
            }
            let mut payload = vec![0; u32::from_be_bytes([0, head[0], head[1], head[2]]) as usize];
            self.0.read_exact(&mut payload).await.unwrap();
            match (head[3], head[4]) {
                (0, _) => bytes += payload.len(),
                (4, 0) => self.send(4, 1, 0, &[]).await,
                (6, 0) => {
                    pings += 1;
                    self.send(6, 1, 0, &payload).await;
                }
                _ => {}
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_client_that_never_reads_is_disconnected_even_if_it_acks_pings() {
    const WINDOW: usize = 65_535;
    let middleware = Middleware::plain(LoadLimits::new(2), handlers(4 * WINDOW).0);
    let load_limits = Arc::clone(&middleware.load_limits);
    let api = Api::new(Grpc(Arc::new(middleware)));
    let (client_io, server_io) = duplex(1 << 20);
    let (stop, stopped) = tokio::sync::oneshot::channel::<()>();
    let serving = tokio::spawn(serve(
        Box::new(SingleConnection(Some(server_io))),
        api,
        super::Options { max_unauthenticated: 1, can_hang_up: false },
        stopped,
    ));
    let mut client = StalledClient(client_io);
    client.call(PUT).await;
    let (bytes, pings) = client.until_the_end().await;
    assert_eq!(bytes, WINDOW, "what there was room for");
    assert!(pings > 1, "the connection lived");
    drop(stop);
    serving.await.unwrap();
    // The call's own task ends after that of its connection.
    tokio::time::sleep(std::time::Duration::from_secs(1)).await;
    assert_eq!(
        (load_limits.calls(), load_limits.unread_bytes(), load_limits.reserved_bytes()),
        (0, 0, 0),
        "nothing is left"
    );
}
