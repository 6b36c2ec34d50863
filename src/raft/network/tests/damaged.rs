//! A connection that damages what it carries.

use futures_util::{StreamExt, stream};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt, copy_bidirectional},
    net::{TcpListener, TcpStream},
    sync::watch,
    task::JoinSet,
};

use super::*;

const PREFACE_BYTES: usize = 24;
const FRAME_HEAD_BYTES: usize = 9;
const DATA: u8 = 0;
const HEADERS: u8 = 1;
const END_STREAM: u8 = 1;
const INITIAL_WINDOW_SIZE: u8 = 4;
/// How many calls may fail before one has to succeed: the damaged one, and one that meets the end of its connection.
const MAX_FAILED_CALLS: usize = 2;

/// How many one-second calls may time out before one has to succeed.
const MAX_TIMEOUTS: usize = 30;

/// What happens to a connection.
enum Damage {
    /// One bit of this byte is flipped in the first block of headers, whose length is then reported.
    Header { at: usize, length: watch::Sender<usize> },
    /// The node seems to grant each stream a window of zero bytes. The real window is a power of two, so one flipped
    /// bit can cause this.
    NoWindow,
    /// The last frame of the first request loses its flag `END_STREAM`.
    NoEnd,
}

/// Connections to a node, of which the first is damaged.
struct CorruptingProxy {
    member: Member,
    _connections: JoinSet<()>,
}

impl CorruptingProxy {
    async fn new(node: &FakeNode, damage: Damage) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let member = Member { peer_address: listener.local_addr().unwrap().to_string(), ..node.member() };
        let to = node.address.clone();
        let mut damage = Some(damage);
        let mut connections = JoinSet::new();
        connections.spawn(async move {
            let mut relays = JoinSet::new();
            loop {
                let (client, _) = listener.accept().await.unwrap();
                let server = TcpStream::connect(&to).await.unwrap();
                relays.spawn(relay(client, server, damage.take()));
            }
        });
        Self { member, _connections: connections }
    }
}

/// A frame of HTTP/2.
struct Frame {
    head: [u8; FRAME_HEAD_BYTES],
    payload: Vec<u8>,
}

impl Frame {
    async fn read(from: &mut TcpStream) -> Self {
        let mut head = [0; FRAME_HEAD_BYTES];
        from.read_exact(&mut head).await.unwrap();
        let mut payload = vec![0; u32::from_be_bytes([0, head[0], head[1], head[2]]) as usize];
        from.read_exact(&mut payload).await.unwrap();
        Self { head, payload }
    }

    async fn write(&self, to: &mut TcpStream) {
        let length = (self.payload.len() as u32).to_be_bytes();
        to.write_all(&[&length[1..], &self.head[3..], &self.payload].concat()).await.unwrap();
    }
}

/// Forwards frames up to the first wanted one, which it returns unsent.
async fn intercept(from: &mut TcpStream, to: &mut TcpStream, matches: fn(&Frame) -> bool) -> Frame {
    loop {
        let frame = Frame::read(from).await;
        if matches(&frame) {
            return frame;
        }
        frame.write(to).await;
    }
}

async fn relay(mut client: TcpStream, mut server: TcpStream, damage: Option<Damage>) {
    let mut preface = [0; PREFACE_BYTES];
    client.read_exact(&mut preface).await.unwrap();
    server.write_all(&preface).await.unwrap();
    match damage {
        Some(Damage::Header { at, length }) => {
            let mut frame = intercept(&mut client, &mut server, |frame| frame.head[3] == HEADERS).await;
            if let Some(byte) = frame.payload.get_mut(at) {
                *byte ^= 1 << (at % 8);
            }
            frame.write(&mut server).await;
            length.send_replace(frame.payload.len());
        }
        Some(Damage::NoWindow) => {
            let mut settings = Frame::read(&mut server).await;
            settings.payload.extend([0, INITIAL_WINDOW_SIZE, 0, 0, 0, 0]);
            settings.write(&mut client).await;
        }
        Some(Damage::NoEnd) => {
            let mut frame = intercept(&mut client, &mut server, |frame| frame.head[3..5] == [DATA, END_STREAM]).await;
            frame.head[4] ^= END_STREAM;
            frame.write(&mut server).await;
        }
        None => {}
    }
    // Either end may abort the connection.
    let _ = copy_bidirectional(&mut client, &mut server).await;
}

/// Later calls must succeed whichever byte of a connection's first headers is damaged, although both ends keep HPACK
/// tables.
#[tokio::test]
async fn a_connection_with_damaged_header_tables_is_discarded() {
    let node = FakeNode::second().await;
    node.standing.index.store(42, Ordering::SeqCst);
    let mut at = 0;
    let mut damaged_count = 0;
    loop {
        let length = watch::Sender::new(0);
        let proxy = CorruptingProxy::new(&node, Damage::Header { at, length: length.clone() }).await;
        let member = proxy.member.clone();
        let peers = peers(first());
        let mut peer = PeerNetwork::<Scripted>::new(&Environment::real(), peers.clone()).new_client(2, &member).await;
        let mut failed = Vec::new();
        while let Err(error) = peer.append_entries(append_of(vec![]), option()).await {
            failed.push(error.to_string());
            assert!(failed.len() <= MAX_FAILED_CALLS, "byte {at}: {failed:#?}");
        }
        assert_eq!(peers.read_index(2, &member, Duration::from_secs(20)).await, Ok(42), "byte {at}");
        damaged_count += usize::from(!failed.is_empty());
        at += 1;
        if at >= *length.borrow() {
            break;
        }
    }
    assert!(at > 100 && damaged_count > at / 2, "{damaged_count} of {at} damages were felt");
}

/// Repeats a call until it has failed, and then until it succeeds. The first may be sent before the damage has arrived.
async fn assert_recovers(mut succeeds: impl AsyncFnMut() -> bool) {
    assert!(!succeeds().await || !succeeds().await, "the damage is not felt");
    for _ in 0..MAX_TIMEOUTS {
        if succeeds().await {
            return;
        }
    }
    panic!("the damaged connection is still in use");
}

#[tokio::test]
async fn appends_abandon_a_connection_that_acks_pings_but_carries_no_data() {
    let node = FakeNode::second().await;
    let proxy = CorruptingProxy::new(&node, Damage::NoWindow).await;
    let mut peer = factory(first()).new_client(2, &proxy.member).await;
    assert_recovers(async || {
        let input = stream::iter([append_of(vec![entry(3)])]).chain(stream::pending());
        let response = peer.stream_append(input, RPCOption::new(Duration::from_secs(1))).await.unwrap().next().await;
        response.unwrap().is_ok()
    })
    .await;
}

#[tokio::test]
async fn reads_abandon_a_connection_that_acks_pings_but_carries_no_data() {
    let node = FakeNode::second().await;
    node.standing.index.store(42, Ordering::SeqCst);
    let proxy = CorruptingProxy::new(&node, Damage::NoWindow).await;
    let peers = peers(first());
    assert_recovers(async || peers.read_index(2, &proxy.member, Duration::from_secs(1)).await == Ok(42)).await;
}

/// openraft sends the follower nothing more until the responses end.
#[tokio::test]
async fn append_responses_end_although_the_end_of_the_request_is_lost() {
    let node = FakeNode::second().await;
    let proxy = CorruptingProxy::new(&node, Damage::NoEnd).await;
    let mut peer = factory(first()).new_client(2, &proxy.member).await;
    let input = stream::iter([append_of(vec![entry(3)])]);
    let mut responses = peer.stream_append(input, RPCOption::new(Duration::from_secs(5))).await.unwrap();
    responses.next().await.unwrap().unwrap().unwrap();
    let rest = tokio::time::timeout(Duration::from_secs(60), responses.next()).await;
    assert!(rest.expect("the answers do not end").is_none());
}
