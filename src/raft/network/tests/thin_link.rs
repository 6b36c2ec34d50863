//! A low-bandwidth link with an unbounded queue in front of it.

use std::sync::atomic::AtomicUsize;

use futures_util::{StreamExt, stream};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt, copy},
    net::{TcpListener, TcpStream},
    sync::mpsc,
};

use super::*;

const PACKET_BYTES: usize = 4 << 10;
/// 1.6 Mbit/s at most.
const TIME_PER_PACKET: Duration = Duration::from_millis(20);

/// Relays one connection to a node, and records the peak number of queued bytes.
async fn relay(connection: TcpStream, to: &str, longest_queue: &AtomicUsize) {
    let (mut from_leader, mut to_leader) = connection.into_split();
    let (mut from_node, mut to_node) = TcpStream::connect(to).await.unwrap().into_split();
    let (queue, mut packets) = mpsc::unbounded_channel();
    let queued = AtomicUsize::new(0);
    let enqueue = async {
        let mut packet = [0; PACKET_BYTES];
        while let Ok(bytes @ 1..) = from_leader.read(&mut packet).await {
            longest_queue.fetch_max(queued.fetch_add(bytes, Ordering::SeqCst) + bytes, Ordering::SeqCst);
            queue.send(packet[..bytes].to_vec()).unwrap();
        }
    };
    let transmit = async {
        while let Some(packet) = packets.recv().await {
            tokio::time::sleep(TIME_PER_PACKET.mul_f64(packet.len() as f64 / PACKET_BYTES as f64)).await;
            queued.fetch_sub(packet.len(), Ordering::SeqCst);
            to_node.write_all(&packet).await.unwrap();
        }
    };
    tokio::select! {
        () = enqueue => {}
        () = transmit => {}
        _ = copy(&mut from_node, &mut to_leader) => {}
    }
}

#[tokio::test]
async fn an_entry_that_takes_longer_than_any_timeout_arrives_without_filling_the_queue() {
    const ENTRY_BYTES: usize = 800 << 10;
    let node = FakeNode::second().await;
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let member = Member { peer_address: listener.local_addr().unwrap().to_string(), ..node.member() };
    let mut peer = factory(first()).new_client(2, &member).await;
    let input = stream::iter([append_of(vec![entry_of(3, ENTRY_BYTES)])]);
    let mut responses = peer.stream_append(input, RPCOption::new(Duration::from_millis(50))).await.unwrap();
    let longest_queue = AtomicUsize::new(0);
    let connections = stream::repeat(()).then(|()| async { listener.accept().await.unwrap().0 });
    let relays = connections.for_each_concurrent(None, |connection| relay(connection, &node.address, &longest_queue));
    tokio::select! {
        response = responses.next() => assert_eq!(response.unwrap().unwrap(), Ok(at(3))),
        () = relays => unreachable!("the listener never ends"),
    }
    let longest_queue = longest_queue.into_inner();
    assert!(longest_queue < ENTRY_BYTES / 4, "{longest_queue} bytes were queued");
}
