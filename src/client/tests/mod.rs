//! How the client handles leader changes, lost responses, deadlines and sessions, tested with scripted nodes.

mod cluster;
mod frozen;
mod locks;
mod mailboxes;
mod network;
mod searches;
mod streams;

use std::time::Duration;

use meshstore_api::{Error, error::Cause};
use network::{Action, Network};
use tokio::time::Instant;

use crate::{Client, ReadMode, mesh::large_messages};

fn unavailable(leader: Option<&str>) -> Action {
    Action::Fail(Error::Unavailable {
        cause: Cause::NotLeader,
        reason: "not the leader".into(),
        leader: leader.map(Into::into),
    })
}

async fn put(client: &Client) -> meshstore_api::Result<u64> {
    client.state().put("key", "value").await.map(|written| written.revision)
}

#[tokio::test(start_paused = true)]
async fn all_calls_can_be_spawned() {
    fn is_send(_: &impl Send) {}
    let network = Network::with(1, 1);
    let client = network.client(&[1]).connect().await.unwrap();
    is_send(&client.messages().list_all(super::MessageFilter::default()));
    is_send(&client.state().put("key", "value"));
    is_send(&client.messages().store_large(super::Message::default()));
    is_send(&client.messages().get_large("id"));
    is_send(&client.routes().save("there", &1));
    is_send(&client.cluster().status_of_all(true));
    let shared: Box<dyn Fn() + Send + Sync> = Box::new(move || drop(client.clone()));
    shared();
}

#[tokio::test(start_paused = true)]
async fn the_leader_is_discovered_at_connect_and_updated_from_hints() {
    let network = Network::with(3, 2);
    let client = network.client(&[1]).connect().await.unwrap();
    put(&client).await.unwrap();
    network.0.lock().unwrap().leader = 3;
    network.script(2, [unavailable(Some("node3:7401"))]);
    put(&client).await.unwrap();
    put(&client).await.unwrap();
    let seen: Vec<_> = network.received().iter().map(|call| (call.node, call.method)).collect();
    assert_eq!(seen, [(2, "open"), (2, "put"), (2, "put"), (3, "put"), (3, "put")]);
}

#[tokio::test(start_paused = true)]
async fn stale_reads_go_to_the_nearest_node_while_it_is_fresh_enough() {
    let network = Network::with(3, 1);
    let round_trips = [(1, 150), (2, 80), (3, 1)].map(|(node, ms)| (node, Duration::from_millis(ms)));
    network.0.lock().unwrap().round_trips.extend(round_trips);
    let client = network.client(&[1, 2, 3]).connect().await.unwrap();
    // The distant nodes respond after the client has connected.
    tokio::time::sleep(Duration::from_millis(200)).await;
    let state = client.state().with_read(ReadMode::Stale(Duration::from_secs(1)));
    for _ in 0..3 {
        state.get("key").await.unwrap();
    }
    network.script(3, [Action::Fail(Error::TooStale { age_ms: 2_000, max_age_ms: 1_000 })]);
    state.get("key").await.unwrap();
    assert_eq!(network.received().iter().map(|call| call.node).collect::<Vec<_>>(), [3, 3, 3, 3, 2]);
}

#[tokio::test(start_paused = true)]
async fn a_lazy_client_learns_the_leader_from_the_first_response() {
    let network = Network::with(3, 2);
    let client = network.client(&[1]).connect_lazy().unwrap();
    put(&client).await.unwrap();
    while client.shared.endpoints.leader().is_none() {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    put(&client).await.unwrap();
    let last = network.attempts().pop().unwrap();
    assert_eq!(last.0, 2);
}

#[tokio::test(start_paused = true)]
async fn a_write_whose_response_is_lost_is_retried_with_the_same_sequence() {
    let network = Network::with(3, 1);
    let client = network.client(&[1, 2, 3]).connect().await.unwrap();
    network.script(1, [Action::Respond(5), Action::Disconnect, Action::Hang]);
    network.script(2, [Action::Disconnect]);
    network.script(3, [Action::Disconnect]);
    assert_eq!(put(&client).await, Ok(5));
    put(&client).await.unwrap();
    let attempts = network.attempts();
    assert_eq!(attempts[0], (1, 100, 1, 1, 1));
    assert!(attempts.len() > 4);
    for (number, attempt) in attempts[1..].iter().enumerate() {
        let (_, session, sequence, count, answered_below) = *attempt;
        assert_eq!((session, sequence, count, answered_below), (100, 2, number as u32 + 1, 2));
    }
    assert_eq!(network.0.lock().unwrap().sessions_opened, 1);
}

#[tokio::test(start_paused = true)]
async fn a_large_message_is_resent_in_full_with_the_same_sequence() {
    let network = Network::with(2, 1);
    let client = network.client(&[1, 2]).connect().await.unwrap();
    network.script(1, [unavailable(None), Action::Disconnect, Action::Hang]);
    network.script(2, [unavailable(None), Action::Hang, Action::Disconnect]);
    // The scripted nodes return the number of chunks.
    let message = super::Message { content: vec![7; 3 << 20].into(), ..Default::default() };
    let client = client.with_deadline(Duration::from_secs(60));
    client.messages().store_large(message).await.unwrap();
    let attempts = network.attempts();
    assert!(attempts.len() > 3, "{attempts:?}");
    for (number, (_, session, sequence, count, answered_below)) in attempts.into_iter().enumerate() {
        assert_eq!((session, sequence, count, answered_below), (100, 1, number as u32 + 1, 1));
    }
}

#[tokio::test(start_paused = true)]
async fn an_expired_session_is_replaced_if_no_attempt_can_have_applied() {
    let network = Network::with(1, 1);
    let client = network.client(&[1]).connect().await.unwrap();
    put(&client).await.unwrap();
    network.0.lock().unwrap().expired.push(100);
    assert_eq!(put(&client).await, Ok(1));
    assert_eq!(network.attempts(), [(1, 100, 1, 1, 1), (1, 100, 2, 1, 2), (1, 200, 1, 1, 1)]);
    // The session is also replaced if an earlier attempt of the write was refused.
    network.script(1, [unavailable(None)]);
    let expire = tokio::spawn({
        let network = network.clone();
        async move {
            while network.attempts().len() < 4 {
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
            network.0.lock().unwrap().expired.push(200);
        }
    });
    assert_eq!(put(&client).await, Ok(1));
    expire.await.unwrap();
    assert_eq!(network.attempts()[3..], [(1, 200, 2, 1, 2), (1, 200, 2, 2, 2), (1, 300, 1, 1, 1)]);
}

#[tokio::test(start_paused = true)]
async fn an_expired_session_after_a_lost_response_is_an_unknown_outcome() {
    let network = Network::with(1, 1);
    let client = network.client(&[1]).connect().await.unwrap();
    put(&client).await.unwrap();
    network.script(1, [Action::Hang]);
    let call = tokio::spawn({
        let client = client.clone();
        async move { put(&client).await }
    });
    while network.attempts().len() < 2 {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    network.0.lock().unwrap().expired.push(100);
    let error = call.await.unwrap().unwrap_err();
    assert_eq!(error, Error::SessionExpired { session: 100 });
    assert!(error.may_have_applied());
    assert_eq!(network.attempts().len(), 3, "not executed again");
    assert_eq!(put(&client).await, Ok(1), "the next write has a new session");
}

/// If the cluster had a single node when the client connected, that node may leave after others have joined.
#[tokio::test(start_paused = true)]
async fn new_members_are_discovered_before_the_old_ones_leave() {
    let network = Network::with(1, 1);
    let client = network.client(&[1]).connect().await.unwrap();
    put(&client).await.unwrap();
    (2..=3).for_each(|id| network.start(id));
    for _ in 0..4 {
        tokio::time::sleep(Duration::from_millis(500)).await;
        put(&client).await.unwrap();
    }
    network.stop(1);
    network.0.lock().unwrap().leader = 2;
    network.script(1, (0..1_000).map(|_| unavailable(None)));
    put(&client).await.unwrap();
    assert_ne!(network.attempts().pop().unwrap().0, 1);
}

#[tokio::test(start_paused = true)]
async fn a_lazy_client_discovers_the_members_from_a_node_that_cannot_serve() {
    for failure in [Error::unavailable(Cause::NoLeader, "cut off"), Error::Unknown("removed".into())] {
        let network = Network::with(3, 2);
        network.script(1, (0..1_000).map(|_| Action::Fail(failure.clone())));
        put(&network.client(&[1]).connect_lazy().unwrap()).await.unwrap();
        assert_eq!(network.attempts().pop().unwrap().0, 2);
    }
}

/// When an attempt's response was lost, the refusal of a later attempt does not say whether the first was executed.
#[tokio::test(start_paused = true)]
async fn a_write_denied_on_retry_has_an_unknown_outcome() {
    let network = Network::with(1, 1);
    let client = network.client(&[1]).connect().await.unwrap();
    network.script(1, [Action::Hang, Action::Fail(Error::PermissionDenied("revoked".into()))]);
    let error = put(&client).await.unwrap_err();
    assert!(matches!(&error, Error::Unknown(reason) if reason.contains("revoked")), "{error}");
    network.script(1, [Action::Fail(Error::PermissionDenied("revoked".into()))]);
    assert_eq!(put(&client).await, Err(Error::PermissionDenied("revoked".into())));
}

/// After a lost response, a retry that is refused as damaged does not say whether the first attempt was executed.
#[tokio::test(start_paused = true)]
async fn a_write_that_is_invalid_on_retry_may_have_applied() {
    let network = Network::with(1, 1);
    let client = network.client(&[1]).connect().await.unwrap();
    let unreadable = Error::invalid("request", "", "OutOfRange: too large");
    for invalid in [unreadable, Error::invalid("chunk.crc32c", "1", "must be that of the data")] {
        network.script(1, [Action::Hang, Action::Fail(invalid.clone())]);
        let error = put(&client).await.unwrap_err();
        assert!(matches!(&error, Error::Unknown(reason) if reason.contains(&invalid.to_string())), "{error}");
        network.script(1, [Action::Fail(invalid.clone())]);
        assert_eq!(put(&client).await, Err(invalid));
    }
    // Callers split a change when they get this error, and it already counts what earlier attempts did.
    let too_many = Error::invalid("documents", "20000", "must be fewer");
    network.script(1, [Action::Hang, Action::Fail(too_many.clone())]);
    assert_eq!(put(&client).await, Err(too_many));
}

/// The client computes the checksums itself, so a wrong one means damage on the way.
#[test]
fn a_large_message_with_a_damaged_chunk_is_sent_again() {
    let invalid =
        |field: &str| large_messages::retryable_if_damaged(Error::invalid(field, "1", "must be something else"));
    assert!(invalid("chunk.crc32c").is_retryable() && !invalid("chunk.crc32c").may_have_applied());
    assert!(!invalid("message.receiver").is_retryable(), "it is the caller's");
}

#[tokio::test(start_paused = true)]
async fn the_deadline_is_enforced_and_reports_whether_a_write_may_have_applied() {
    let network = Network::with(2, 1);
    let deadline = Duration::from_secs(3);
    let client = network.client(&[1, 2]).deadline(deadline).connect().await.unwrap();
    put(&client).await.unwrap();
    for (action, may_have_applied) in [(|| Action::Hang) as fn() -> Action, || Action::Disconnect, || unavailable(None)]
        .into_iter()
        .zip([true, true, false])
    {
        for node in [1, 2] {
            network.0.lock().unwrap().scripts.remove(&node);
            network.script(node, std::iter::repeat_with(action).take(1_000));
        }
        let started_at = Instant::now();
        let error = put(&client).await.unwrap_err();
        assert!(started_at.elapsed() >= deadline && started_at.elapsed() < deadline + Duration::from_millis(100));
        assert!(matches!(error, Error::DeadlineExceeded { deadline_ms: 3_000, .. }), "{error}");
        assert_eq!(error.may_have_applied(), may_have_applied, "{error}");
        let error = client.state().get("key").await.unwrap_err();
        assert!(!error.may_have_applied(), "a read changes nothing: {error}");
    }
}

#[tokio::test(start_paused = true)]
async fn each_attempt_sends_its_timeout_to_the_node() {
    let network = Network::with(1, 1);
    let client = network.client(&[1]).deadline(Duration::from_secs(5)).connect().await.unwrap();
    let timeout = || network.0.lock().unwrap().timeout.clone().unwrap();
    put(&client).await.unwrap();
    assert_eq!(timeout(), "1000m", "a fifth, for the first attempt");
    client.state().get("key").await.unwrap();
    assert_eq!(timeout(), "5000m", "a read may take as long as the call");
}

#[tokio::test(start_paused = true)]
async fn a_frozen_leader_does_not_exhaust_the_deadline() {
    let network = Network::with(3, 1);
    let client = network.client(&[1, 2, 3]).connect().await.unwrap();
    put(&client).await.unwrap();
    network.script(1, [Action::Hang]);
    put(&client).await.unwrap();
    let nodes: Vec<_> = network.attempts().iter().map(|attempt| attempt.0).collect();
    assert_eq!(nodes[..2], [1, 1]);
    assert_ne!(nodes[2], 1);
}

#[tokio::test(start_paused = true)]
async fn a_write_fails_over_from_a_leader_that_times_out() {
    let network = Network::with(3, 1);
    let client = network.client(&[1, 2, 3]).connect().await.unwrap();
    put(&client).await.unwrap();
    let timed_out = || Error::DeadlineExceeded {
        cause: Cause::Other,
        deadline_ms: 1,
        waiting_for: "a quorum".into(),
        may_have_applied: true,
    };
    network.script(1, std::iter::repeat_with(|| Action::Fail(timed_out())).take(100));
    put(&client).await.unwrap();
    let attempts = network.attempts();
    assert_eq!(attempts.len(), 3);
    assert_ne!(attempts[2].0, 1);
}

#[tokio::test(start_paused = true)]
async fn the_retry_after_of_a_busy_node_is_respected() {
    let network = Network::with(1, 1);
    let client = network.client(&[1]).connect().await.unwrap();
    let busy = |retry_after_ms| {
        Action::Fail(Error::ResourceExhausted { cause: Cause::Overloaded, reason: "queue".into(), retry_after_ms })
    };
    network.script(1, [busy(700)]);
    let started_at = Instant::now();
    put(&client).await.unwrap();
    assert!((700..1_500).contains(&started_at.elapsed().as_millis()));
    network.script(1, [busy(u64::MAX)]);
    assert!(matches!(put(&client).await, Err(Error::ResourceExhausted { .. })), "nothing comes of waiting so long");
}

#[tokio::test(start_paused = true)]
async fn a_cancelled_write_releases_its_sequence() {
    let network = Network::with(1, 1);
    let client = network.client(&[1]).connect().await.unwrap();
    put(&client).await.unwrap();
    network.script(1, [Action::Hang]);
    tokio::time::timeout(Duration::from_millis(100), put(&client)).await.unwrap_err();
    put(&client).await.unwrap();
    assert_eq!(network.attempts(), [(1, 100, 1, 1, 1), (1, 100, 2, 1, 2), (1, 100, 3, 1, 3)]);
}

#[tokio::test(start_paused = true)]
async fn without_a_session_an_unknown_outcome_is_not_retried() {
    let network = Network::with(1, 1);
    let client = network.client(&[1]).exactly_once(false).connect().await.unwrap();
    network.script(1, [unavailable(None), Action::Disconnect]);
    let error = put(&client).await.unwrap_err();
    assert!(matches!(error, Error::Unknown(_)), "{error}");
    let received: Vec<_> = network.received().iter().map(|call| call.method).collect();
    assert_eq!(received, ["put", "put"], "a refusal is retried, a lost answer is not");
}

#[tokio::test(start_paused = true)]
async fn definite_errors_are_not_retried() {
    let network = Network::with(1, 1);
    let client = network.client(&[1]).connect().await.unwrap();
    for error in [
        Error::invalid("key", "", "must not be empty"),
        Error::NotFound { kind: "state", name: "key".into() },
        Error::Refused("full".into()),
        Error::PermissionDenied("no".into()),
    ] {
        network.script(1, [Action::Fail(error.clone())]);
        let before = network.received().len();
        assert_eq!(client.state().get("key").await.unwrap_err(), error);
        assert_eq!(network.received().len(), before + 1);
    }
    let oversized = vec![0; 5 << 20];
    assert!(matches!(client.state().put("key", oversized).await, Err(Error::InvalidArgument { .. })));
}

#[tokio::test(start_paused = true)]
async fn stale_reads_use_round_robin_unless_pinned() {
    let network = Network::with(3, 1);
    let client = network.client(&[1, 2, 3]).connect().await.unwrap();
    let read = async |client: &Client| client.state().get("key").await;
    let nodes = || network.received().iter().map(|call| call.node).collect::<Vec<_>>();
    for _ in 0..3 {
        read(&client).await.unwrap();
    }
    assert_eq!(nodes(), [1, 1, 1], "linearizable: the leader");
    let stale = client.clone().with_read(ReadMode::Stale(Duration::from_secs(1)));
    for _ in 0..3 {
        read(&stale).await.unwrap();
    }
    let mut round = nodes()[3..].to_vec();
    round.sort_unstable();
    assert_eq!(round, [1, 2, 3]);
    let pinned = stale.clone().pin("http://node2:7401").unwrap();
    for _ in 0..2 {
        read(&pinned).await.unwrap();
    }
    assert_eq!(nodes()[6..], [2, 2]);
    let too_stale = || Action::Fail(Error::TooStale { age_ms: 5_000, max_age_ms: 1_000 });
    network.script(2, [too_stale()]);
    assert!(matches!(read(&pinned).await, Err(Error::TooStale { .. })));
    (1..=3).for_each(|node| network.script(node, [too_stale()]));
    assert!(matches!(read(&stale).await, Err(Error::TooStale { .. })), "all of them are too old");
    assert!(read(&stale).await.is_ok());
}

#[tokio::test(start_paused = true)]
async fn the_highest_revision_is_remembered_by_all_clones() {
    let network = Network::with(1, 1);
    let client = network.client(&[1]).connect().await.unwrap();
    network.script(1, [Action::Respond(7), Action::Respond(5), Action::Respond(9)]);
    put(&client.clone()).await.unwrap();
    put(&client).await.unwrap();
    assert_eq!(client.last_seen_revision(), 7);
    client.clone().state().get("key").await.unwrap();
    assert_eq!(client.last_seen_revision(), 9);
}

#[tokio::test(start_paused = true)]
async fn an_idle_session_is_kept_alive_until_the_last_clone_is_dropped() {
    let network = Network::with(1, 1);
    let ttl = Duration::from_secs(30);
    let client = network.client(&[1]).session_ttl(ttl).connect().await.unwrap();
    put(&client).await.unwrap();
    let keep_alives = || network.received().iter().filter(|call| call.method == "keep").count();
    tokio::time::sleep(3 * ttl).await;
    let count = keep_alives();
    assert!((8..=9).contains(&count), "{count} times in 9 thirds");
    drop(client);
    tokio::time::sleep(3 * ttl).await;
    assert_eq!(keep_alives(), count);
}

/// A write that changes nothing completes without a log entry, and does not renew the session.
#[tokio::test(start_paused = true)]
async fn a_session_is_renewed_even_while_writes_succeed() {
    let network = Network::with(1, 1);
    let client = network.client(&[1]).session_ttl(Duration::from_secs(30)).connect().await.unwrap();
    for _ in 0..25 {
        put(&client).await.unwrap();
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
    assert_eq!(network.received().iter().filter(|call| call.method == "keep").count(), 2);
}

#[tokio::test(start_paused = true)]
async fn a_closed_session_is_not_used_again() {
    let network = Network::with(1, 1);
    let client = network.client(&[1]).connect().await.unwrap();
    client.close_session().await.unwrap();
    put(&client).await.unwrap();
    client.close_session().await.unwrap();
    put(&client).await.unwrap();
    let received: Vec<_> = network.received().iter().map(|call| call.method).collect();
    assert_eq!(received, ["open", "put", "close", "open", "put"]);
}

#[tokio::test(start_paused = true)]
async fn a_pending_write_blocks_writes_beyond_the_sequence_window() {
    let network = Network::with(1, 1);
    let client = network.client(&[1]).connect().await.unwrap();
    put(&client).await.unwrap();
    network.script(1, [Action::Hang]);
    let stuck = tokio::spawn({
        let client = client.clone();
        async move { client.with_deadline(Duration::from_secs(5)).state().put("stuck", "").await }
    });
    while network.attempts().len() < 2 {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    let mut others = tokio::task::JoinSet::new();
    for _ in 0..1_500 {
        let client = client.clone();
        others.spawn(async move { put(&client).await });
    }
    while let Some(result) = others.join_next().await {
        result.unwrap().unwrap();
    }
    stuck.await.unwrap().unwrap();
    let attempts = network.attempts();
    let mut seen = std::collections::BTreeSet::new();
    let mut widest = 0;
    for (_, _, sequence, _, answered_below) in attempts {
        seen.insert(sequence);
        widest = widest.max(sequence - answered_below);
    }
    assert_eq!(seen.len(), 1_502);
    assert_eq!(widest, 999, "up to the window, and not beyond");
}

#[tokio::test(start_paused = true)]
async fn unreachable_endpoints_are_reported() {
    let network = Network::with(1, 1);
    network.stop(1);
    let client = network.client(&[1, 2]).deadline(Duration::from_millis(500));
    let error = client.clone().connect().await.unwrap_err().to_string();
    assert!(error.contains("node1:7401") && error.contains("node2:7401"), "{error}");
    network.start(2);
    let all = client.connect().await.unwrap().cluster().status_of_all(false).await;
    let reachable: Vec<_> = all.iter().map(|(address, status)| (address.as_str(), status.is_ok())).collect();
    assert_eq!(reachable, [("node1:7401", false), ("node2:7401", true)]);
}

#[tokio::test(start_paused = true)]
async fn a_list_restarts_when_its_revision_expires() {
    let network = Network::with(1, 1);
    let client = network.client(&[1]).connect().await.unwrap();
    network.script(
        1,
        [
            Action::Respond(1),
            Action::Fail(Error::ViewTooOld { revision: 1, oldest: 2 }),
            Action::Respond(2),
            Action::Respond(1),
            Action::Respond(0),
        ],
    );
    assert_eq!(client.config().list_all_keys("").await.unwrap(), ["key", "key+", "key++"]);
}

#[tokio::test]
async fn settings_are_checked() {
    let field = |builder: super::Builder| match builder.connect_lazy() {
        Err(Error::InvalidArgument { field, .. }) => field,
        other => panic!("{other:?}"),
    };
    let valid = || Client::builder().endpoints(["a:1"]);
    assert_eq!(field(Client::builder()), "endpoints");
    assert_eq!(field(valid().deadline(Duration::ZERO)), "deadline");
    assert_eq!(field(valid().deadline(Duration::from_secs(301))), "deadline");
    assert_eq!(field(valid().session_ttl(Duration::from_millis(999))), "session_ttl");
    assert_eq!(field(valid().connections(0)), "connections");
    assert_eq!(field(valid().endpoints(["a:1", "b"])), "endpoint");
}
