//! A network with cut and slow links, below TLS.
//!
//! A cut link is silent, and what was sent meanwhile arrives when it is healed, as with TCP. Between two nodes the one that dials
//! carries out both directions, since only it knows who the other is. The HTTP listener has no faults, so that the console and
//! metrics show what happens.

use std::{io, net::SocketAddr, sync::Arc, time::Duration};

use futures_util::future::BoxFuture;
use meshstore_platform::{
    Net,
    net::{Io, Listener},
};
use tokio::{
    io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, duplex, split},
    sync::{OwnedSemaphorePermit, Semaphore, mpsc},
    time::{Instant, timeout_at},
};

use super::Orders;
use crate::channel::Link;

const PACKET_BYTES: usize = 32 << 10;
/// What may be under way in one direction of a connection.
const WINDOW_BYTES: usize = 4 << 20;

pub(super) struct FaultyNet {
    pub(super) real: Arc<dyn Net>,
    pub(super) client_address: String,
    pub(super) orders: Orders,
}

impl Net for FaultyNet {
    fn listen<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Box<dyn Listener>>> {
        Box::pin(async move {
            let real = self.real.listen(address).await?;
            if address != self.client_address {
                return Ok(real);
            }
            Ok(Box::new(ClientListener { real, route: Route { orders: self.orders.clone(), peer: None } }))
        })
    }

    fn connect<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Io>> {
        Box::pin(async move {
            let mut route = Route { orders: self.orders.clone(), peer: Some(address.into()) };
            route.cross(Direction::Out, Instant::now()).await;
            route.cross(Direction::In, Instant::now()).await;
            Ok(route.wrap(self.real.connect(address).await?))
        })
    }
}

struct ClientListener {
    real: Box<dyn Listener>,
    route: Route,
}

impl Listener for ClientListener {
    fn accept(&mut self) -> BoxFuture<'_, io::Result<Io>> {
        Box::pin(async move { Ok(self.route.clone().wrap(self.real.accept().await?)) })
    }

    fn local_address(&self) -> io::Result<SocketAddr> {
        self.real.local_address()
    }
}

#[derive(Clone, Copy)]
enum Direction {
    Out,
    In,
}

/// Bytes that are under way. None stand for the end of the stream.
struct Packet {
    bytes: Vec<u8>,
    sent_at: Instant,
    _window: OwnedSemaphorePermit,
}

/// The link of a connection, as it changes.
#[derive(Clone)]
struct Route {
    orders: Orders,
    /// The peer address of the other end; `None` for a client.
    peer: Option<String>,
}

impl Route {
    /// A connection whose bytes take this route.
    fn wrap(self, real: Io) -> Io {
        let (near, far) = duplex(2 * PACKET_BYTES);
        let wrapped = Io::new(near, real.local_address(), real.remote_address());
        let (from_node, to_node) = split(far);
        let (from_other, to_other) = split(real);
        tokio::spawn(async move {
            let mut incoming = std::pin::pin!(self.clone().carry(Direction::In, from_other, to_node));
            let mut outgoing = std::pin::pin!(self.carry(Direction::Out, from_node, to_other));
            tokio::select! {
                _ = &mut incoming => drop(outgoing.await),
                // The node has closed the connection, or the other end has. What that sent before is still delivered.
                sent = &mut outgoing => if sent.is_err() { drop(incoming.await) },
            }
        });
        wrapped
    }

    /// Copies one direction until its end. Errors: the receiver is gone.
    async fn carry(
        mut self,
        direction: Direction,
        from: impl AsyncRead + Unpin,
        mut to: impl AsyncWrite + Unpin,
    ) -> io::Result<()> {
        let (sender, mut packets) = mpsc::unbounded_channel();
        let deliver = async {
            while let Some(packet) = packets.recv().await {
                let Packet { bytes, sent_at, .. } = &packet;
                self.cross(direction, *sent_at).await;
                to.write_all(bytes).await?;
            }
            to.shutdown().await
        };
        tokio::try_join!(read_packets(from, sender), deliver).map(drop)
    }

    /// Waits until something that was sent at this time arrives.
    async fn cross(&mut self, direction: Direction, sent_at: Instant) {
        loop {
            let changed = match self.delay(direction) {
                Some(delay) if sent_at.elapsed() >= delay => return,
                Some(delay) => timeout_at(sent_at + delay, self.orders.changed()).await.unwrap_or(Ok(())),
                None => self.orders.changed().await,
            };
            if changed.is_err() {
                return;
            }
        }
    }

    /// The present delay; `None` if the link is cut.
    fn delay(&mut self, direction: Direction) -> Option<Duration> {
        let faults = &self.orders.borrow_and_update().faults;
        let link: Link =
            self.peer.as_ref().map_or(faults.clients, |peer| faults.peers.get(peer).copied().unwrap_or_default());
        let is_cut = match direction {
            Direction::Out => link.cannot_send,
            Direction::In => link.cannot_receive,
        };
        (!is_cut).then_some(link.delay)
    }
}

async fn read_packets(mut from: impl AsyncRead + Unpin, packets: mpsc::UnboundedSender<Packet>) -> io::Result<()> {
    let window = Arc::new(Semaphore::new(WINDOW_BYTES));
    let mut buffer = Vec::with_capacity(PACKET_BYTES);
    loop {
        buffer.clear();
        // A reset has to cross the link like any other end.
        let length = from.read_buf(&mut buffer).await.unwrap_or(0);
        let _window = Arc::clone(&window).acquire_many_owned(length as u32).await.map_err(io::Error::other)?;
        if packets.send(Packet { bytes: buffer.clone(), sent_at: Instant::now(), _window }).is_err() || length == 0 {
            return Ok(());
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::{io::DuplexStream, sync::watch, time::timeout};

    use super::*;
    use crate::channel::Order;

    /// The node's end and the client's.
    fn connect(orders: &watch::Sender<Order>, link: Link) -> (Io, DuplexStream) {
        orders.send_modify(|order| order.faults.clients = link);
        let (node, client) = duplex(64);
        (Route { orders: orders.subscribe(), peer: None }.wrap(Io::new(node, None, None)), client)
    }

    #[tokio::test(start_paused = true)]
    async fn a_one_way_cut_holds_bytes_and_the_end_until_it_is_healed() {
        let orders = watch::Sender::default();
        let (mut node, mut client) = connect(&orders, Link { cannot_send: true, ..Link::default() });
        client.write_u8(1).await.unwrap();
        assert_eq!(node.read_u8().await.unwrap(), 1);
        node.write_all(b"late").await.unwrap();
        drop(node);
        assert!(timeout(Duration::from_secs(60), client.read_u8()).await.is_err());

        orders.send_replace(Order::default());
        let mut arrived = String::new();
        client.read_to_string(&mut arrived).await.unwrap();
        assert_eq!(arrived, "late");
    }

    #[tokio::test(start_paused = true)]
    async fn delays_of_successive_packets_overlap() {
        let orders = watch::Sender::default();
        let (mut node, mut client) = connect(&orders, Link { delay: Duration::from_secs(100), ..Link::default() });
        // The clock is simulated.
        let began = Instant::now();
        for byte in 0..10 {
            node.write_u8(byte).await.unwrap();
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
        for byte in 0..10 {
            assert_eq!(client.read_u8().await.unwrap(), byte);
            assert_eq!(began.elapsed().as_secs(), 100 + u64::from(byte));
        }
    }
}
