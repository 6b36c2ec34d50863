//! Several appends in flight, in a stream.

use futures_util::{FutureExt, StreamExt, stream};
use openraft::raft::AppendError;
use tokio::sync::{mpsc, oneshot};

use super::*;

fn appends(indexes: std::ops::Range<u64>) -> impl stream::Stream<Item = Append> + Send + Unpin + 'static {
    stream::iter(indexes).map(append_at)
}

/// An append of the one entry at an index.
fn append_at(index: u64) -> Append {
    Append { prev_log_id: at(index - 1), ..append_of(vec![entry(index)]) }
}

/// Waits until the node has received this many appends, and has acknowledged none.
async fn wait_until_received(
    node: &FakeNode,
    responses: &mut (impl stream::Stream<Item: std::fmt::Debug> + Unpin),
    count: usize,
) {
    let mut taken = node.raft.taken.subscribe();
    tokio::select! {
        response = responses.next() => panic!("nothing is to be answered: {response:?}"),
        taken = taken.wait_for(|taken| *taken == count) => drop(taken.unwrap()),
    }
}

#[tokio::test]
async fn appends_are_pipelined_and_responses_arrive_in_order() {
    let node = FakeNode::second().await;
    let mut peer = connect(&node).await;
    node.raft.released.send_replace(0);
    let mut responses = peer.stream_append(appends(3..9), option()).await.unwrap();
    wait_until_received(&node, &mut responses, 4).await;
    assert_eq!(node.raft.seen().len(), 4, "and none is answered so far");
    node.raft.released.send_replace(usize::MAX);
    let responses: Vec<_> = responses.map(|response| response.unwrap().unwrap()).collect().await;
    assert_eq!(responses, (3..9).map(at).collect::<Vec<_>>());
    let expected = (3..9).map(|index| format!("append {}", append_at(index)));
    assert_eq!(node.raft.seen(), expected.collect::<Vec<_>>());
}

#[tokio::test]
async fn an_append_that_is_larger_than_the_window_is_split() {
    let node = FakeNode::second().await;
    let mut peer = connect(&node).await;
    let append = append_of((3..40).map(|index| entry_of(index, 30 << 10)).collect());
    let responses = peer.stream_append(stream::iter([append]), option()).await.unwrap();
    let responses: Vec<_> = responses.map(|response| response.unwrap().unwrap()).collect().await;
    assert_eq!((responses[0], responses[responses.len() - 1]), (at(4), at(39)));
    assert!(responses.is_sorted(), "{responses:?}");
}

#[tokio::test]
async fn the_stream_ends_after_a_failed_append() {
    let node = FakeNode::second().await;
    let mut peer = connect(&node).await;
    let differs = Append { prev_log_id: None, ..append_of(vec![entry(1)]) };
    let responses = peer.stream_append(stream::iter([differs.clone()]), option()).await.unwrap();
    let responses: Vec<_> = responses.collect().await;
    assert_unreachable(responses[0].as_ref().unwrap_err(), "differs where there is none");
    assert_eq!(responses.len(), 1);

    // The node responds to what it received before it stopped, then reports the stop.
    node.raft.stopped.store(true, Ordering::SeqCst);
    let responses: Vec<_> = peer.stream_append(appends(3..5), option()).await.unwrap().collect().await;
    assert_unreachable(responses[0].as_ref().unwrap_err(), "node 2 has stopped");
    assert_eq!(responses.len(), 1);
    node.raft.stopped.store(false, Ordering::SeqCst);
    let responses: Vec<_> = peer.stream_append(appends(3..5), option()).await.unwrap().collect().await;
    assert_eq!(responses.len(), 2);
}

#[tokio::test]
async fn a_conflict_names_the_previous_entry() {
    let node = FakeNode::second().await;
    node.raft.differs.store(true, Ordering::SeqCst);
    let mut peer = connect(&node).await;
    let responses: Vec<_> = peer.stream_append(appends(3..9), option()).await.unwrap().collect().await;
    let Ok(Err(AppendError::Conflict { log_id: conflict, .. })) = &responses[0] else { panic!("{responses:?}") };
    assert_eq!((Some(*conflict), responses.len()), (at(2), 1));
}

#[tokio::test]
async fn a_missing_response_times_out() {
    let node = FakeNode::second().await;
    let mut peer = connect(&node).await;
    node.raft.released.send_replace(1);
    let short_timeout = RPCOption::new(Duration::from_millis(10));
    let mut responses = peer.stream_append(appends(3..5), short_timeout).await.unwrap();
    assert_eq!(responses.next().await.unwrap().unwrap().unwrap(), at(3));
    assert!(matches!(responses.next().await, Some(Err(RPCError::Timeout(_)))));
    assert!(responses.next().await.is_none());
}

#[tokio::test]
async fn a_node_below_the_floor_is_sent_nothing_until_it_is_upgraded() {
    let node = FakeNode::second().await;
    node.standing.report_level(meshstore_api::model::features::FLOOR - 1);
    let mut peer = connect(&node).await;
    let responses: Vec<_> = peer.stream_append(appends(3..5), option()).await.unwrap().collect().await;
    assert_unreachable(responses[0].as_ref().unwrap_err(), "upgrade all nodes to 0.1.6 first, or stop all nodes");
    assert!(peer.vote(VoteRequest::new(vote(), at(2)), option()).await.is_err());
    assert!(node.raft.seen().is_empty());
    node.standing.report_level(meshstore_api::model::features::FLOOR);
    let responses: Vec<_> = peer.stream_append(appends(3..5), option()).await.unwrap().collect().await;
    assert_eq!((responses.len(), node.raft.seen().len()), (2, 2));
}

#[tokio::test]
async fn a_learner_has_one_append_in_flight() {
    let node = FakeNode::second().await;
    let peers = peers(first());
    let mut peer =
        PeerNetwork::<Scripted>::new(&Environment::real(), peers.clone()).new_client(2, &node.member()).await;
    peers.set_members(Members { voters: [1].into(), ..voters([(2, node.member())]) });
    node.raft.released.send_replace(0);
    let mut responses = peer.stream_append(appends(3..6), option()).await.unwrap();
    for number in 1..4 {
        wait_until_received(&node, &mut responses, number).await;
        node.raft.released.send_replace(number);
        assert_eq!(responses.next().await.unwrap().unwrap().unwrap(), at(number as u64 + 2));
    }
}

#[tokio::test]
async fn no_stream_is_opened_before_the_first_append() {
    let node = FakeNode::second().await;
    let (listener, dead_address) = bind().await;
    drop(listener);
    let mut peer = factory(first()).new_client(2, &Member { peer_address: dead_address, ..node.member() }).await;
    let mut responses = peer.stream_append(stream::pending(), option()).await.unwrap();
    assert!(responses.next().now_or_never().is_none());
    drop(responses);
    let responses: Vec<_> = peer.stream_append(appends(3..5), option()).await.unwrap().collect().await;
    assert_unreachable(responses[0].as_ref().unwrap_err(), "refused");
    assert_eq!(responses.len(), 1);
    let none = peer.stream_append(appends(3..3), option()).await.unwrap();
    assert_eq!(none.count().await, 0);
}

/// An input stream that the test feeds one append at a time, and a receiver that is closed when the stream is dropped.
fn manual_input() -> (mpsc::UnboundedSender<Append>, stream::BoxStream<'static, Append>, oneshot::Receiver<()>) {
    let (sender, mut appends) = mpsc::unbounded_channel();
    let (until, dropped) = oneshot::channel();
    let input = stream::poll_fn(move |cx| {
        let _ = &until;
        appends.poll_recv(cx)
    });
    (sender, input.boxed(), dropped)
}

#[tokio::test]
async fn dropping_the_responses_drops_the_input_stream() {
    let node = FakeNode::second().await;
    let mut peer = connect(&node).await;
    node.raft.released.send_replace(0);
    let (sender, input, dropped) = manual_input();
    for index in 3..20 {
        sender.send(append_at(index)).unwrap();
    }
    let short_timeout = RPCOption::new(Duration::from_millis(10));
    let mut responses = peer.stream_append(input, short_timeout).await.unwrap();
    assert!(matches!(responses.next().await, Some(Err(RPCError::Timeout(_)))), "with a full window");
    drop(responses);
    assert!(dropped.await.is_err(), "nobody asks for more");
}

/// Opens a stream and completes one append. Returns the sender for further appends, and the responses.
async fn open_stream(
    peer: &mut PeerConnection<Scripted>,
) -> (mpsc::UnboundedSender<Append>, crate::network::pipeline::AppendOutcomes<'_>) {
    let (sender, input, _) = manual_input();
    let mut responses = peer.stream_append(input, option()).await.unwrap();
    sender.send(append_at(3)).unwrap();
    assert_eq!(responses.next().await.unwrap().unwrap().unwrap(), at(3));
    (sender, responses)
}

#[tokio::test]
async fn a_listener_that_closes_ends_the_stream() {
    let node = FakeNode::second().await;
    let mut peer = connect(&node).await;
    let (_give, mut responses) = open_stream(&mut peer).await;
    node.raft.closed.send_replace(true);
    assert!(responses.next().await.is_none());
}

#[tokio::test]
async fn a_sender_that_is_removed_mid_stream_is_refused() {
    let node = FakeNode::second().await;
    let mut peer = connect(&node).await;
    let (sender, mut responses) = open_stream(&mut peer).await;
    node.standing.removed.lock().unwrap().insert(1, 0xD1);
    sender.send(append_at(4)).unwrap();
    assert_unreachable(&responses.next().await.unwrap().unwrap_err(), "its id is retired");
}
