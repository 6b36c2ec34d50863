//! Locks with a fair queue and fencing tokens that the store checks, and leader elections based on them.

use std::time::Duration;

use meshstore::{
    Cause, Client, Error, Result,
    client::{Change, Fence, LockGuard, NamespaceSettings, RecordId, Set, Transaction, Value},
    proto::v1::{
        AcquireLockRequest, Attempt, GetStateRequest, OpenSessionRequest, ReleaseLockRequest, lock_client::LockClient,
        mesh_client::MeshClient, session_client::SessionClient,
    },
};
use meshstore_api::proto::{
    convert::lease::{FENCE, fence_header},
    error_from_status,
};
use meshstore_test_support::processes::until;
use tokio::task::JoinSet;
use tonic::Request;

use crate::contract::cases::{SHORT_TTL, assert_missing, cases, invalid_field, leader, session, unique};

const SECOND: Duration = Duration::from_secs(1);
const MINUTE: Duration = Duration::from_secs(60);

/// Requests a lock once, without the retries of the client. Returns the token, or 0 if the lock is taken.
async fn request_lock(client: &Client, name: &str, lease: u64, only_if_free: bool) -> Result<u64> {
    loop {
        let mut locks = LockClient::new(leader(client).await);
        let mut request = Request::new(AcquireLockRequest { name: name.into(), lease, value: "".into(), only_if_free });
        request.set_timeout(Duration::from_secs(5));
        match locks.acquire(request).await.map_err(|status| error_from_status(&status)) {
            // Another node has become leader.
            Err(Error::Unavailable { leader: Some(_), .. }) => {}
            result => return Ok(result?.into_inner().token),
        }
    }
}

/// Takes a free lock with this lease, and returns the token.
pub async fn hold(client: &Client, name: &str, lease: u64) -> u64 {
    let token = request_lock(client, name, lease, true).await.unwrap();
    assert!(token > 0, "{name} is free");
    token
}

async fn lease(client: &Client) -> u64 {
    client.leases().grant_only(MINUTE, None).await.unwrap()
}

/// Waits until the queue of a lock has this length.
async fn waiting(client: &Client, name: &str, count: u64) {
    let has_length = async || (client.lock(name).show().await.unwrap().1 == count).then_some(());
    until(&format!("{count} waiters for the lock {name}"), has_length).await;
}

fn fenced<T: std::fmt::Debug>(result: Result<T>, fence: &Fence, newest: u64) {
    let expected = Error::Fenced { lock: fence.lock.clone(), token: fence.token, newest };
    assert_eq!(result.map(|result| format!("{result:?}")), Err(expected));
}

async fn a_lock_is_granted_in_queue_order(client: &Client) {
    let name = unique("turn");
    let lock = client.lock(unique("unused"));
    assert_eq!(lock.show().await.unwrap(), (None, 0));
    let lock = client.lock(&name);
    let held = lock.acquire(MINUTE).await.unwrap();
    let mut contenders = JoinSet::new();
    for number in 0..4 {
        let lock = lock.clone();
        contenders.spawn(async move { (number, lock.acquire(MINUTE).await.unwrap()) });
        waiting(client, &name, number + 1).await;
    }
    let (holder, _) = lock.show().await.unwrap();
    assert_eq!(holder.map(|holder| (holder.token, holder.lease)), Some((held.token(), held.lease())));
    let mut last = held.token();
    held.release().await.unwrap();
    for expected in 0..4 {
        let (number, guard) = contenders.join_next().await.unwrap().unwrap();
        assert_eq!(number, expected);
        assert!(guard.token() > last && !guard.is_lost());
        last = guard.token();
        assert_eq!(lock.show().await.unwrap().1, 3 - number);
        guard.release().await.unwrap();
    }
    assert_eq!(lock.show().await.unwrap(), (None, 0));
}

async fn trying_takes_a_lock_or_leaves_nothing(client: &Client) {
    let name = unique("try");
    let lock = client.lock(&name);
    let held = lock.try_acquire().await.unwrap().unwrap();
    assert!(lock.try_acquire().await.unwrap().is_none());
    assert_eq!(lock.show().await.unwrap().1, 0);
    // The lock is given to the longest waiting caller.
    let first = lease(client).await;
    let second = lease(client).await;
    let queued = request_lock(client, &name, first, false);
    let released = async {
        waiting(client, &name, 1).await;
        held.release().await.unwrap();
    };
    let (token, ()) = tokio::join!(queued, released);
    let token = token.unwrap();
    assert!(token > 0);
    assert_eq!(request_lock(client, &name, first, false).await, Ok(token), "asking again is harmless");
    assert_eq!(request_lock(client, &name, first, true).await, Ok(token));
    assert_eq!(request_lock(client, &name, second, true).await, Ok(0));
    for lease in [first, second] {
        client.leases().revoke(lease).await.unwrap();
    }
    lock.try_acquire().await.unwrap().unwrap().release().await.unwrap();
}

async fn a_waiter_that_gives_up_leaves_nothing_behind(client: &Client) {
    let name = unique("patience");
    let lock = client.lock(&name);
    let held = lock.acquire(MINUTE).await.unwrap();
    let late = lock.acquire(Duration::from_millis(50)).await;
    assert!(
        matches!(late, Err(Error::DeadlineExceeded { cause: Cause::LockHeld, may_have_applied: false, .. })),
        "{late:?}"
    );
    assert_eq!(lock.show().await.unwrap().1, 0);
    let waits = {
        let lock = lock.clone();
        tokio::spawn(async move { lock.acquire(MINUTE).await.map(drop) })
    };
    waiting(client, &name, 1).await;
    waits.abort();
    waiting(client, &name, 0).await;
    // Dropping the guard releases the lock, too.
    drop(held);
    lock.acquire(MINUTE).await.unwrap().release().await.unwrap();
}

async fn a_lock_is_released_only_by_its_own_lease(client: &Client) {
    let name = unique("own");
    let own = lease(client).await;
    let other = lease(client).await;
    hold(client, &name, own).await;
    let lock = client.lock(&name);
    let nothing = format!("{name}, held or waited for by lease {other}");
    assert_missing(lock.release_of(other).await, "lock", &nothing);
    assert_eq!(lock.holder().await.unwrap().map(|holder| holder.lease), Some(own));
    let mut locks = LockClient::new(leader(client).await);
    let session = session(&leader(client).await).await;
    let release = |attempt| ReleaseLockRequest {
        end_lease: false,
        attempt: Some(Attempt { session, sequence: 1, answered_below: 1, attempt }),
        name: name.clone(),
        lease: own,
    };
    let first = locks.release(release(1)).await.unwrap().into_inner().revision;
    hold(client, &name, other).await;
    assert_eq!(locks.release(release(2)).await.unwrap().into_inner().revision, first, "it is answered as the first");
    assert_eq!(lock.holder().await.unwrap().map(|holder| holder.lease), Some(other));
    client.leases().revoke(own).await.unwrap();
    client.leases().revoke(other).await.unwrap();
    assert_eq!(lock.holder().await.unwrap(), None);
}

/// Makes a write of every kind, and returns the results.
async fn write_all(client: &Client, name: &str) -> Vec<Result<()>> {
    let transaction = Transaction::default().put_state(format!("{name}t"), "1");
    vec![
        client.state().put(name, "1").await.map(drop),
        client.node_state().save_json(name, "1").await.map(drop),
        client.routes().save_json(name, "1").await.map(drop),
        client.config().save_json(name, "1").await.map(drop),
        client.kv(name).set(Set::new("k", Value::Json("1".into()))).await.map(drop),
        client.kv(name).set_many(vec![Set::new("l", Value::Json("1".into()))]).await.map(drop),
        client.kv(name).delete("k").await.map(drop),
        client.commit(transaction).await.map(drop),
        client.namespaces().create(&format!("{name}n"), "{}", NamespaceSettings::default()).await.map(drop),
        client.raft_log().append("1").await.map(drop),
        client.state().delete(name).await.map(drop),
    ]
}

async fn a_write_with_a_token_needs_the_lock(client: &Client) {
    let name = unique("fenced");
    let lock_name = unique("fence");
    let first = lease(client).await;
    let second = lease(client).await;
    let old = Fence { lock: lock_name.clone(), token: hold(client, &lock_name, first).await };
    let with_old = client.with_fence(old.clone());
    for result in write_all(&with_old, &name).await {
        result.unwrap();
    }
    with_old.with_lease(first).state().put(&name, "attached").await.unwrap();
    // The lock is free: writes with its old token are refused.
    client.leases().revoke(first).await.unwrap();
    let other = unique("fenced");
    let before = client.kv(&other).set(Set::new("k", Value::Json("0".into()))).await.unwrap().revision;
    for result in write_all(&with_old, &other).await {
        fenced(result, &old, 0);
    }
    // Another lease holds the lock: writes with the old token are refused as well.
    let new = Fence { lock: lock_name.clone(), token: hold(client, &lock_name, second).await };
    assert!(new.token > old.token);
    for result in write_all(&with_old, &other).await {
        fenced(result, &old, new.token);
    }
    assert_missing(client.state().get(&other).await, "state", &other);
    assert_missing(client.routes().get(&other).await, "route", &other);
    assert_eq!(client.kv(&other).get("k").await.unwrap().metadata.mod_revision, before);
    for result in write_all(&client.with_fence(new.clone()), &other).await {
        result.unwrap();
    }
    // An unknown lock, and a token that was not issued yet.
    let unknown = Fence { lock: unique("never"), token: 1 };
    fenced(client.with_fence(unknown.clone()).state().put(&name, "1").await, &unknown, 0);
    let future = Fence { token: new.token + 1_000, ..new.clone() };
    fenced(client.with_fence(future.clone()).state().put(&name, "1").await, &future, new.token);
    client.leases().revoke(second).await.unwrap();
}

async fn only_writes_take_a_fence(client: &Client) {
    let name = unique("fence");
    let wire = leader(client).await;
    let header = fence_header(&Fence { lock: name.clone(), token: 1 });
    let mut read = Request::new(GetStateRequest { read: None, key: "k".into() });
    read.metadata_mut().insert_bin(FENCE, header.clone());
    let result = MeshClient::new(wire.clone()).get_state(read).await;
    assert_eq!(invalid_field(result.map_err(|status| error_from_status(&status))), "fence");
    let mut open = Request::new(OpenSessionRequest { ttl_ms: 0 });
    open.metadata_mut().insert_bin(FENCE, header);
    let result = SessionClient::new(wire).open_session(open).await;
    assert_eq!(invalid_field(result.map_err(|status| error_from_status(&status))), "fence");
    let nobody = client.with_fence(Fence { lock: String::new(), token: 1 });
    assert_eq!(invalid_field(nobody.state().put(&name, "1").await), "fence.lock");
    let zero = client.with_fence(Fence { lock: name.clone(), token: 0 });
    assert_eq!(invalid_field(zero.state().put(&name, "1").await), "fence.token");
    assert_missing(client.state().get(&name).await, "state", &name);
}

async fn invalid_lock_requests_get_a_specific_error(client: &Client) {
    for name in ["", &"n".repeat(256)] {
        assert_eq!(invalid_field(client.lock(name).holder().await), "name");
        assert_eq!(invalid_field(client.lock(name).release_of(1).await), "name");
        assert_eq!(invalid_field(client.lock(name).acquire(SECOND).await), "name");
        assert_eq!(invalid_field(client.lock(name).observe().next().await), "name");
    }
    assert_eq!(invalid_field(client.lock("n").with_ttl(Duration::ZERO).acquire(SECOND).await), "ttl_ms");
    assert_eq!(invalid_field(request_lock(client, "n", 0, true).await), "lease");
    assert_missing(request_lock(client, "n", u64::MAX, false).await, "lease", &u64::MAX.to_string());
    let large = client.election("n").campaign(vec![0; (56 << 10) + 1], SECOND).await;
    assert_eq!(invalid_field(large), "value");
    assert_eq!(client.lock("n").show().await.unwrap(), (None, 0));
}

async fn the_next_waiter_gets_the_lock_of_a_vanished_holder(client: &Client) {
    let name = unique("vanished");
    let expiring = client.leases().grant_only(SHORT_TTL, None).await.unwrap();
    let old = Fence { lock: name.clone(), token: hold(client, &name, expiring).await };
    // The first caller in the queue disappears, too.
    let waits = client.leases().grant_only(SHORT_TTL, None).await.unwrap();
    let queued = {
        let client = client.clone();
        let name = name.clone();
        tokio::spawn(async move { request_lock(&client, &name, waits, false).await })
    };
    waiting(client, &name, 1).await;
    queued.abort();
    let next = client.lock(&name).acquire(MINUTE).await.unwrap();
    assert!(next.token() > old.token);
    fenced(client.with_fence(old.clone()).state().put(&name, "old").await, &old, next.token());
    next.client().state().put(&name, "new").await.unwrap();
    assert_missing(client.leases().show(expiring).await, "lease", &expiring.to_string());
    let result = request_lock(client, &name, expiring, false).await;
    assert_missing(result, "lease", &expiring.to_string());
    next.release().await.unwrap();
}

async fn a_holder_is_notified_that_its_lock_is_lost(client: &Client) {
    let name = unique("lost");
    let held = client.lock(&name).with_ttl(SHORT_TTL).acquire(MINUTE).await.unwrap();
    client.leases().revoke(held.lease()).await.unwrap();
    held.lost().await;
    assert!(held.is_lost());
    let fence = held.fence();
    fenced(held.client().state().put(&name, "1").await, &fence, 0);
    held.release().await.unwrap();
}

/// After a change of the leader, locks are still held, and waiting callers keep their positions in the queue.
async fn locks_and_queues_outlive_a_change_of_the_leader(client: &Client) {
    let name = unique("led");
    let cluster = client.cluster();
    let lock = client.lock(&name);
    let held = lock.acquire(MINUTE).await.unwrap();
    let mut contenders = JoinSet::new();
    for number in 0..2 {
        let lock = lock.clone();
        contenders.spawn(async move { (number, lock.acquire(MINUTE).await.unwrap()) });
        waiting(client, &name, number + 1).await;
    }
    let members = cluster.members().await.unwrap();
    let others = members.members.iter().filter_map(|status| status.member.as_ref()).map(|member| member.node_id);
    for other in others.filter(|id| *id != members.leader_id) {
        cluster.transfer_leadership(other).await.unwrap();
        let (lease, _) = client.leases().show(held.lease()).await.unwrap();
        assert!(lease.remaining_ms > 0 && !held.is_lost());
        assert_eq!(lock.show().await.unwrap().1, 2);
    }
    held.client().state().put(&name, "1").await.unwrap();
    held.release().await.unwrap();
    for expected in 0..2 {
        let (number, guard) = contenders.join_next().await.unwrap().unwrap();
        assert_eq!(number, expected);
        guard.release().await.unwrap();
    }
}

/// Several callers increment a counter by reading and writing it; without the lock, increments would be lost.
async fn a_lock_provides_mutual_exclusion(client: &Client) {
    const CONTENDERS: u64 = 6;
    const TIMES: u64 = 5;
    let name = unique("counter");
    client.state().put(&name, "0").await.unwrap();
    let mut contenders = JoinSet::new();
    for _ in 0..CONTENDERS {
        let client = client.clone();
        let name = name.clone();
        contenders.spawn(async move {
            let mut tokens = Vec::new();
            for _ in 0..TIMES {
                let held: LockGuard = client.lock(&name).acquire(MINUTE).await.unwrap();
                let read = client.state().get(&name).await.unwrap().value;
                let count: u64 = std::str::from_utf8(&read).unwrap().parse().unwrap();
                held.client().state().put(&name, (count + 1).to_string()).await.unwrap();
                tokens.push((held.token(), count));
                held.release().await.unwrap();
            }
            tokens
        });
    }
    let mut done: Vec<(u64, u64)> = contenders.join_all().await.into_iter().flatten().collect();
    done.sort_unstable();
    let counts: Vec<u64> = done.iter().map(|(_, count)| *count).collect();
    assert_eq!(counts, (0..CONTENDERS * TIMES).collect::<Vec<_>>(), "in the order of the tokens");
}

async fn a_leader_is_elected_observed_and_succeeded(client: &Client) {
    let name = unique("election");
    let election = client.election(&name);
    let mut observer = election.observe();
    assert_eq!(observer.next().await, Ok(None));
    let first = election.campaign("host-1", MINUTE).await.unwrap();
    let seen = observer.next().await.unwrap().unwrap();
    assert_eq!((seen.token, seen.lease, seen.value.as_ref()), (first.token(), first.lease(), &b"host-1"[..]));
    assert_eq!(election.leader().await.unwrap(), Some(seen));
    let second = {
        let election = election.clone();
        tokio::spawn(async move { election.campaign("host-2", MINUTE).await.unwrap() })
    };
    waiting(client, &name, 1).await;
    let resigned = first.fence();
    election.resign(first.lease()).await.unwrap();
    // The deposed leader is notified, and loses its lease.
    first.lost().await;
    assert!(first.is_lost());
    assert_missing(client.leases().show(first.lease()).await, "lease", &first.lease().to_string());
    let second = second.await.unwrap();
    let seen = loop {
        if let Some(seen) = observer.next().await.unwrap() {
            break seen;
        }
    };
    assert_eq!((seen.token, seen.value.as_ref()), (second.token(), &b"host-2"[..]));
    fenced(first.client().state().put(&name, "1").await, &resigned, second.token());
    let delete = Transaction::default().change(Change::Delete(RecordId::State(name.clone())));
    fenced(client.with_fence(resigned.clone()).commit(delete).await, &resigned, second.token());
    second.client().state().put(&name, "2").await.unwrap();
    second.release().await.unwrap();
    assert_eq!(observer.next().await, Ok(None));
    first.release().await.unwrap();
}

/// A caller that stops waiting leaves the queue. Waiting itself has no time limit.
async fn waiting_can_be_cancelled_and_has_no_time_limit(client: &Client) {
    let name = unique("patience");
    let lock = client.lock(&name);
    let held = lock.acquire(Duration::MAX).await.unwrap();
    let (give_up, given_up) = tokio::sync::oneshot::channel::<()>();
    let waiter = {
        let lock = lock.clone();
        tokio::spawn(async move { lock.acquire_unless(Duration::MAX, async { drop(given_up.await) }).await })
    };
    waiting(client, &name, 1).await;
    give_up.send(()).unwrap();
    assert!(waiter.await.unwrap().unwrap().is_none());
    assert_eq!(lock.show().await.unwrap().1, 0, "nothing is left behind");
    held.release().await.unwrap();
    assert!(lock.acquire_unless(MINUTE, std::future::pending()).await.unwrap().is_some());
}

/// Lease and lock calls check the fence of the client, too, including those that are safe to repeat.
async fn leases_and_locks_of_a_fenced_client_check_the_fence(client: &Client) {
    let outer = unique("outer");
    let inner = unique("inner");
    let held = client.lock(&outer).acquire(MINUTE).await.unwrap();
    let kept = lease(client).await;
    let nested = held.client().lock(&inner).acquire(MINUTE).await.unwrap();
    let fence = held.fence();
    client.lock(&outer).release_of(held.lease()).await.unwrap();
    let is_fenced = |result: Result<()>| assert!(matches!(result, Err(Error::Fenced { .. })), "{result:?}");
    is_fenced(client.with_fence(fence.clone()).leases().keep_alive(kept).await.map(drop));
    is_fenced(client.with_fence(fence.clone()).lock(unique("third")).acquire(SECOND).await.map(drop));
    // A lock that was taken under the fence can still be released.
    nested.release().await.unwrap();
    assert_eq!(client.lock(&inner).holder().await.unwrap(), None);
    // A call can have only one fence.
    let put = meshstore::proto::v1::PutStateRequest { key: "k".into(), ..Default::default() };
    let mut request = Request::new(put);
    for lock in [&outer, &inner] {
        let header = fence_header(&Fence { lock: lock.clone(), token: 1 });
        request.metadata_mut().append_bin(FENCE, header);
    }
    let result = MeshClient::new(leader(client).await).put_state(request).await;
    let error = error_from_status(&result.unwrap_err());
    assert!(matches!(&error, Error::InvalidArgument { field, .. } if field == "fence"), "{error:?}");
}

cases! {
    real_time:
    a_lock_is_granted_in_queue_order,
    trying_takes_a_lock_or_leaves_nothing,
    a_waiter_that_gives_up_leaves_nothing_behind,
    a_lock_is_released_only_by_its_own_lease,
    a_write_with_a_token_needs_the_lock,
    only_writes_take_a_fence,
    locks_and_queues_outlive_a_change_of_the_leader,
    a_lock_provides_mutual_exclusion,
    a_leader_is_elected_observed_and_succeeded,
    waiting_can_be_cancelled_and_has_no_time_limit,
}

cases! {
    simulated_time:
    the_next_waiter_gets_the_lock_of_a_vanished_holder,
    a_holder_is_notified_that_its_lock_is_lost,
    invalid_lock_requests_get_a_specific_error,
    leases_and_locks_of_a_fenced_client_check_the_fence,
}
