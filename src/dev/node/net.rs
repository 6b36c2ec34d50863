//! A network with cut, slow and throttled links, below TLS.
//!
//! A cut link holds traffic back without an error, and data sent in the meantime arrives once it is healed, as with
//! TCP. Between two nodes, the dialling node injects the faults of both directions, since only it knows the other's
//! identity. The HTTP listener has no faults, so that the console and metrics remain available.
//!
//! All connections that a node has dialled to one peer share that link's bandwidth fairly, as TCP flows do. A link that
//! drops large packets stalls a connection at its first large write, because TCP would retransmit that packet forever.

use std::{
    collections::BTreeMap,
    io,
    net::SocketAddr,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use futures_util::future::BoxFuture;
use meshstore_platform::{
    Net,
    net::{Io, Listener},
    os::{self, Ports},
};
use tokio::{
    io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, duplex, split},
    sync::{OwnedSemaphorePermit, Semaphore, mpsc, watch},
    time::{Instant, sleep_until, timeout_at},
};

use super::Orders;
use crate::channel::{Link, NodeFaults, Order};

const PACKET_BYTES: usize = 32 << 10;
/// How many bytes may be in flight in one direction of a connection.
const WINDOW_BYTES: usize = 4 << 20;
/// The smallest window, used for a link that carries almost nothing.
const MIN_WINDOW_BYTES: usize = 2 * PACKET_BYTES;
/// The maximum queueing delay of a throttled link.
const QUEUE_TIME: Duration = Duration::from_millis(250);
/// How long a connection may transmit per turn on a throttled link. A turn always allows at least [`SEGMENT_BYTES`].
const TIME_SLICE: Duration = Duration::from_millis(5);
const SEGMENT_BYTES: usize = 1_460;

/// Injects faults into a node's links to its peers, for a node that runs in the caller's process. Clones share the same
/// faults.
#[derive(Clone, Default)]
pub struct Network(watch::Sender<Order>);

impl Network {
    /// Replaces the faults, including on open connections.
    pub fn set_faults(&self, faults: NodeFaults) {
        self.0.send_modify(|order| order.faults = faults);
    }

    /// Wraps `real` so that the faults apply to the connections that the node dials.
    pub fn wrap(&self, real: Arc<dyn Net>) -> Arc<dyn Net> {
        Arc::new(FaultyNet::new(real, None, self.0.subscribe()))
    }
}

pub(super) struct FaultyNet {
    real: Arc<dyn Net>,
    /// The address of the client listener, whose connections are subject to the faults of the client link.
    client_address: Option<String>,
    orders: Orders,
    /// The routes, keyed by peer address; the key `None` is the route to the clients.
    routes: Mutex<BTreeMap<Option<String>, Route>>,
}

impl FaultyNet {
    pub(super) fn new(real: Arc<dyn Net>, client_address: Option<String>, orders: Orders) -> Self {
        Self { real, client_address, orders, routes: Mutex::default() }
    }

    fn route(&self, peer: Option<String>) -> Route {
        let mut routes = self.routes.lock().unwrap_or_else(PoisonError::into_inner);
        routes.entry(peer.clone()).or_insert_with(|| Route::new(self.orders.clone(), peer)).clone()
    }
}

impl Net for FaultyNet {
    fn listen<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Box<dyn Listener>>> {
        Box::pin(async move {
            let real = self.real.listen(address).await?;
            if Some(address) != self.client_address.as_deref() {
                return Ok(real);
            }
            Ok(Box::new(ClientListener { real, route: self.route(None) }))
        })
    }

    fn connect<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Io>> {
        Box::pin(async move {
            let mut route = self.route(Some(address.into()));
            route.wait_for_arrival(Direction::Out, Instant::now(), 0).await;
            route.wait_for_arrival(Direction::In, Instant::now(), 0).await;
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
        Box::pin(async move {
            let real = self.real.accept().await?;
            let addresses = real.remote_address().zip(real.local_address());
            let ports = addresses.map(|(client, node)| Ports { client: client.port(), server: node.port() });
            Ok(Route { ports, ..self.route.clone() }.wrap(real))
        })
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

/// Bytes that are in flight. An empty packet marks the end of the stream.
struct Packet {
    bytes: Vec<u8>,
    sent_at: Instant,
    _window: OwnedSemaphorePermit,
}

/// The link that a connection uses; its faults may change at any time.
#[derive(Clone)]
struct Route {
    orders: Orders,
    /// The peer address of the other end; `None` for a client.
    peer: Option<String>,
    /// Shared by all connections of the link.
    busy_until: Arc<Mutex<BusyUntil>>,
    /// Those of a client's connection.
    ports: Option<Ports>,
    /// Whether each process that a fault has named owns the connection.
    owners: BTreeMap<u32, bool>,
}

/// When each direction of a throttled link will have transmitted all queued bytes.
struct BusyUntil {
    outgoing: Instant,
    incoming: Instant,
}

impl Route {
    fn new(orders: Orders, peer: Option<String>) -> Self {
        let now = Instant::now();
        let busy_until = Arc::new(Mutex::new(BusyUntil { outgoing: now, incoming: now }));
        Self { orders, peer, busy_until, ports: None, owners: BTreeMap::new() }
    }

    /// Wraps a connection so that its traffic is subject to this route's faults.
    fn wrap(self, real: Io) -> Io {
        let (local, remote) = duplex(2 * PACKET_BYTES);
        let wrapped = Io::new(local, real.local_address(), real.remote_address());
        let (from_node, to_node) = split(remote);
        let (from_other, to_other) = split(real);
        tokio::spawn(async move {
            let mut incoming = std::pin::pin!(self.clone().forward(Direction::In, from_other, to_node));
            let mut outgoing = std::pin::pin!(self.forward(Direction::Out, from_node, to_other));
            tokio::select! {
                _ = &mut incoming => drop(outgoing.await),
                // Either the node or the other end has closed the connection. In the second case, the bytes that the
                // other end had already sent are still delivered.
                sent = &mut outgoing => if sent.is_err() { drop(incoming.await) },
            }
        });
        wrapped
    }

    /// Forwards one direction of a connection until EOF. Errors: if the receiving end is closed.
    async fn forward(
        mut self,
        direction: Direction,
        from: impl AsyncRead + Unpin,
        mut to: impl AsyncWrite + Unpin,
    ) -> io::Result<()> {
        let (sender, mut packets) = mpsc::unbounded_channel();
        let read = self.clone().read_packets(from, sender);
        let deliver = async {
            while let Some(packet) = packets.recv().await {
                let Packet { bytes, sent_at, .. } = &packet;
                self.wait_for_arrival(direction, *sent_at, bytes.len()).await;
                let mut unsent = bytes.as_slice();
                while !unsent.is_empty() {
                    let (sent, rest) = unsent.split_at(self.transmit(direction, unsent.len()).await);
                    to.write_all(sent).await?;
                    unsent = rest;
                }
            }
            to.shutdown().await
        };
        tokio::try_join!(read, deliver).map(drop)
    }

    async fn read_packets(
        mut self,
        mut from: impl AsyncRead + Unpin,
        packets: mpsc::UnboundedSender<Packet>,
    ) -> io::Result<()> {
        let window = Arc::new(Semaphore::new(WINDOW_BYTES));
        let mut buffer = Vec::with_capacity(PACKET_BYTES);
        loop {
            buffer.clear();
            // A read error is treated as EOF, so that a reset is delayed and blocked by the link like any other close.
            let length = from.read_buf(&mut buffer).await.unwrap_or(0);
            // The window size changes with the link's faults, so a packet takes permits in proportion to its share of
            // the window.
            let share = length * (WINDOW_BYTES / window_bytes(self.link()));
            let _window = Arc::clone(&window).acquire_many_owned(share as u32).await.map_err(io::Error::other)?;
            if packets.send(Packet { bytes: buffer.clone(), sent_at: Instant::now(), _window }).is_err() || length == 0
            {
                return Ok(());
            }
        }
    }

    /// Waits for the connection's turn on a throttled link. Returns how many of these bytes were transmitted in that turn.
    async fn transmit(&mut self, direction: Direction, bytes: usize) -> usize {
        let Some(bits_per_second) = self.link().bits_per_second else { return bytes };
        let bytes = bytes.min(bytes_in(TIME_SLICE, bits_per_second).max(SEGMENT_BYTES));
        let done_at = {
            let mut busy_until = self.busy_until.lock().unwrap_or_else(PoisonError::into_inner);
            let busy_until = match direction {
                Direction::Out => &mut busy_until.outgoing,
                Direction::In => &mut busy_until.incoming,
            };
            // Timers fire late, so a turn may start up to one time slice in the past. Otherwise the lateness would cost
            // bandwidth.
            let now = Instant::now();
            let start = now.checked_sub(TIME_SLICE).unwrap_or(now).max(*busy_until);
            *busy_until = start + Duration::from_secs_f64(bytes as f64 * 8.0 / bits_per_second as f64);
            *busy_until
        };
        sleep_until(done_at).await;
        bytes
    }

    /// Waits until a packet of `bytes` bytes that was sent at `sent_at` arrives.
    async fn wait_for_arrival(&mut self, direction: Direction, sent_at: Instant, bytes: usize) {
        loop {
            let changed = match self.delay(direction, bytes) {
                Some(delay) if sent_at.elapsed() >= delay => return,
                Some(delay) => timeout_at(sent_at + delay, self.orders.changed()).await.unwrap_or(Ok(())),
                None => self.orders.changed().await,
            };
            if changed.is_err() {
                return;
            }
        }
    }

    /// The current delay of a packet of this size; `None` if it is lost.
    fn delay(&mut self, direction: Direction, bytes: usize) -> Option<Duration> {
        let link = self.link();
        let is_cut = match direction {
            Direction::Out => link.cannot_send,
            Direction::In => link.cannot_receive,
        };
        let is_too_large = link.max_packet_bytes.is_some_and(|max| bytes as u64 > max);
        (!is_cut && !is_too_large).then_some(link.delay)
    }

    fn link(&mut self) -> Link {
        let faults = &self.orders.borrow_and_update().faults;
        if let Some(peer) = &self.peer {
            return faults.peers.get(peer).copied().unwrap_or_default();
        }
        let mut owns = |pid| {
            *self
                .owners
                .entry(pid)
                .or_insert_with(|| self.ports.is_some_and(|ports| os::has_connection(pid, ports).unwrap_or(false)))
        };
        faults.processes.iter().find(|(pid, _)| owns(**pid)).map_or(faults.clients, |(_, link)| *link)
    }
}

/// How many bytes may be in flight on this link. TCP adapts its window, so a sender cannot queue minutes of data for a
/// throttled link.
fn window_bytes(link: Link) -> usize {
    match (link.max_packet_bytes, link.bits_per_second) {
        (Some(_), _) => MIN_WINDOW_BYTES,
        (None, Some(rate)) => bytes_in(2 * link.delay + QUEUE_TIME, rate).clamp(MIN_WINDOW_BYTES, WINDOW_BYTES),
        (None, None) => WINDOW_BYTES,
    }
}

fn bytes_in(time: Duration, bits_per_second: u64) -> usize {
    (time.as_secs_f64() * bits_per_second as f64 / 8.0) as usize
}

#[cfg(test)]
mod tests {
    use tokio::{io::DuplexStream, time::timeout};

    use super::*;

    /// The node's end and the client's.
    fn connect(orders: &watch::Sender<Order>, link: Link) -> (Io, DuplexStream) {
        orders.send_modify(|order| order.faults.clients = link);
        let (node, client) = duplex(64);
        (Route::new(orders.subscribe(), None).wrap(Io::new(node, None, None)), client)
    }

    #[tokio::test(start_paused = true)]
    async fn a_one_way_cut_holds_bytes_and_eof_until_it_is_healed() {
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
    async fn connections_share_the_bandwidth_of_their_link() {
        let orders: watch::Sender<Order> = watch::Sender::default();
        orders.send_modify(|order| order.faults.clients.bits_per_second = Some(8_000_000));
        let route = Route::new(orders.subscribe(), None);
        // The clock is simulated.
        let started = Instant::now();
        let send = async |bytes: usize| {
            let (node, mut client) = duplex(PACKET_BYTES);
            let mut node = route.clone().wrap(Io::new(node, None, None));
            let sent = vec![1; bytes];
            let mut received = vec![0; bytes];
            tokio::try_join!(node.write_all(&sent), client.read_exact(&mut received)).unwrap();
            started.elapsed().as_millis() / 100
        };
        let (large, _, small) = tokio::join!(send(2_020_000), send(1_000_000), send(100));
        assert_eq!((large, small), (30, 0));
    }

    #[tokio::test(start_paused = true)]
    async fn a_connection_stalls_at_its_first_large_packet_until_it_is_healed() {
        let orders = watch::Sender::default();
        let (mut node, mut client) = connect(&orders, Link { max_packet_bytes: Some(10), ..Link::default() });
        node.write_all(&[1; 10]).await.unwrap();
        client.read_exact(&mut [0; 10]).await.unwrap();
        node.write_all(&[1; 11]).await.unwrap();
        assert!(timeout(Duration::from_secs(60), client.read_u8()).await.is_err());

        orders.send_replace(Order::default());
        client.read_exact(&mut [0; 11]).await.unwrap();
    }

    #[tokio::test(start_paused = true)]
    async fn delays_of_successive_packets_overlap() {
        let orders = watch::Sender::default();
        let (mut node, mut client) = connect(&orders, Link { delay: Duration::from_secs(100), ..Link::default() });
        // The clock is simulated.
        let started = Instant::now();
        for byte in 0..10 {
            node.write_u8(byte).await.unwrap();
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
        for byte in 0..10 {
            assert_eq!(client.read_u8().await.unwrap(), byte);
            assert_eq!(started.elapsed().as_secs(), 100 + u64::from(byte));
        }
    }
}
