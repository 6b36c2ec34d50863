//! Retries of writes: a repeated attempt must not be executed twice. These cases call the services directly, since the client
//! numbers its attempts itself. Also many concurrent callers.

use std::{collections::BTreeSet, time::Duration};

use meshstore::{
    Client, Error, Result,
    proto::v1::{
        Attempt, CloseSessionRequest, DeleteStateRequest, GetStateRequest, KeepSessionRequest, OpenSessionRequest,
        PutStateRequest, StoreMessageRequest, mesh_client::MeshClient, session_client::SessionClient,
    },
};
use meshstore_api::proto::error_from_status;
use tokio::task::JoinSet;
use tonic::{Request, Response, Status};

use crate::contract::{
    cases::{assert_missing, cases, invalid_field, leader, unique},
    harness,
};

/// Connections to the leader's services, without the client.
struct Wire {
    mesh: MeshClient<harness::Wire>,
    sessions: SessionClient<harness::Wire>,
}

fn into_result<T>(result: std::result::Result<Response<T>, Status>) -> Result<T> {
    result.map(Response::into_inner).map_err(|status| error_from_status(&status))
}

impl Wire {
    async fn to_leader(client: &Client) -> Self {
        let wire = leader(client).await;
        Self { mesh: MeshClient::new(wire.clone()), sessions: SessionClient::new(wire) }
    }

    async fn open(&mut self) -> u64 {
        into_result(self.sessions.open_session(OpenSessionRequest { ttl_ms: 0 }).await).unwrap().session
    }

    async fn put(&mut self, attempt: Option<Attempt>, key: &str, value: &str) -> Result<u64> {
        let request = PutStateRequest { attempt, key: key.into(), value: value.to_owned().into(), lease: 0 };
        into_result(self.mesh.put_state(request).await).map(|written| written.revision)
    }

    async fn delete(&mut self, attempt: Option<Attempt>, key: &str) -> Result<u64> {
        let request = DeleteStateRequest { attempt, key: key.into() };
        into_result(self.mesh.delete_state(request).await).map(|written| written.revision)
    }

    /// Returns the value and its version.
    async fn get(&mut self, key: &str) -> Result<(String, u64)> {
        let result = into_result(self.mesh.get_state(GetStateRequest { read: None, key: key.into() }).await)?;
        Ok((String::from_utf8(result.value.into()).unwrap(), result.version.unwrap().version))
    }
}

/// Identifies an attempt of a call. Repeated attempts differ only in `attempt`.
fn attempt_id(session: u64, sequence: u64, attempt: u32) -> Option<Attempt> {
    Some(Attempt { session, sequence, answered_below: 1, attempt })
}

async fn a_repeated_attempt_is_executed_once(client: &Client) {
    let mut wire = Wire::to_leader(client).await;
    let key = unique("repeat");
    let session = wire.open().await;
    let first = wire.put(attempt_id(session, 1, 1), &key, "v").await.unwrap();
    for attempt in 2..5 {
        assert_eq!(wire.put(attempt_id(session, 1, attempt), &key, "v").await, Ok(first));
    }
    assert_eq!(wire.get(&key).await, Ok(("v".into(), 1)));
    let next = wire.put(attempt_id(session, 2, 1), &key, "w").await.unwrap();
    assert!(next > first);
    // Even after later writes, a repeated attempt gets the original response.
    assert_eq!(wire.put(attempt_id(session, 1, 5), &key, "v").await, Ok(first));
    assert_eq!(wire.get(&key).await, Ok(("w".into(), 2)));
}

async fn a_repeated_sequence_with_another_request_changes_nothing(client: &Client) {
    let mut wire = Wire::to_leader(client).await;
    let key = unique("other");
    loop {
        let session = wire.open().await;
        let first = wire.put(attempt_id(session, 1, 1), &key, "v").await.unwrap();
        let written = wire.get(&key).await;
        let other = wire.put(attempt_id(session, 1, 2), &key, "other").await;
        let deleted = wire.delete(attempt_id(session, 1, 1), &key).await;
        assert_eq!(wire.get(&key).await, written, "neither was done");
        assert_eq!(
            wire.put(attempt_id(session, 1, 3), &key, "v").await,
            Ok(first),
            "what was asked first is still answered"
        );
        if other != Ok(first) {
            assert_eq!([invalid_field(other), invalid_field(deleted)], ["attempt.sequence"; 2]);
            return;
        }
        // A new cluster may need a moment until it knows that all members support this check.
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

async fn a_repeated_delete_returns_the_first_result(client: &Client) {
    let mut wire = Wire::to_leader(client).await;
    let key = unique("delete");
    let session = wire.open().await;
    wire.put(attempt_id(session, 1, 1), &key, "v").await.unwrap();
    let deleted = wire.delete(attempt_id(session, 2, 1), &key).await.unwrap();
    assert_eq!(wire.delete(attempt_id(session, 2, 2), &key).await, Ok(deleted));
    // A repeated attempt does not delete a value that was written after the first one.
    wire.put(attempt_id(session, 3, 1), &key, "again").await.unwrap();
    assert_eq!(wire.delete(attempt_id(session, 2, 3), &key).await, Ok(deleted));
    assert_eq!(wire.get(&key).await, Ok(("again".into(), 1)));
}

async fn a_repeated_refused_call_returns_the_first_error(client: &Client) {
    let mut wire = Wire::to_leader(client).await;
    let key = unique("refusal");
    let session = wire.open().await;
    assert_missing(wire.delete(attempt_id(session, 1, 1), &key).await, "state", &key);
    wire.put(attempt_id(session, 2, 1), &key, "v").await.unwrap();
    assert_missing(wire.delete(attempt_id(session, 1, 2), &key).await, "state", &key);
    assert_eq!(wire.get(&key).await, Ok(("v".into(), 1)));
}

async fn an_answered_sequence_is_not_executed_again(client: &Client) {
    let mut wire = Wire::to_leader(client).await;
    let key = unique("answered");
    let session = wire.open().await;
    wire.put(attempt_id(session, 1, 1), &key, "one").await.unwrap();
    let later = Some(Attempt { session, sequence: 2, answered_below: 2, attempt: 1 });
    wire.put(later, &key, "two").await.unwrap();
    let drifted = wire.put(attempt_id(session, 1, 2), &key, "one").await;
    assert_eq!(drifted, Err(Error::SessionExpired { session }));
    assert_eq!(wire.get(&key).await, Ok(("two".into(), 2)));
}

async fn an_unknown_session_is_refused(client: &Client) {
    let mut wire = Wire::to_leader(client).await;
    let key = unique("unknown");
    let expired = Error::SessionExpired { session: u64::MAX };
    assert_eq!(wire.put(attempt_id(u64::MAX, 1, 1), &key, "v").await, Err(expired.clone()));
    assert_missing(wire.get(&key).await, "state", &key);
    let renewed = into_result(wire.sessions.keep_session(KeepSessionRequest { session: u64::MAX }).await);
    assert_eq!(renewed, Err(expired));
}

async fn a_closed_session_is_refused(client: &Client) {
    let mut wire = Wire::to_leader(client).await;
    let key = unique("closed");
    let session = wire.open().await;
    wire.put(attempt_id(session, 1, 1), &key, "v").await.unwrap();
    into_result(wire.sessions.close_session(CloseSessionRequest { session }).await).unwrap();
    let expired = Err(Error::SessionExpired { session });
    assert_eq!(wire.put(attempt_id(session, 1, 2), &key, "v").await, expired);
    assert_eq!(wire.put(attempt_id(session, 2, 1), &key, "w").await, expired);
    assert_eq!(wire.get(&key).await, Ok(("v".into(), 1)));
    let other = wire.open().await;
    assert_ne!(other, session);
    wire.put(attempt_id(other, 1, 1), &key, "w").await.unwrap();
}

async fn an_attempt_is_checked(client: &Client) {
    let mut wire = Wire::to_leader(client).await;
    let key = unique("checked");
    let right = Attempt { session: wire.open().await, sequence: 1, answered_below: 1, attempt: 1 };
    for (wrong, field) in [
        (Attempt { session: 0, ..right }, "attempt.session"),
        (Attempt { sequence: 0, answered_below: 0, ..right }, "attempt.sequence"),
        (Attempt { answered_below: 2, ..right }, "attempt.answered_below"),
    ] {
        assert_eq!(invalid_field(wire.put(Some(wrong), &key, "v").await), field);
        assert_eq!(invalid_field(wire.delete(Some(wrong), &key).await), field);
    }
    assert_missing(wire.get(&key).await, "state", &key);
    // An invalid attempt does not use up its sequence number.
    wire.put(Some(right), &key, "v").await.unwrap();
}

async fn a_session_is_kept_alive_and_its_ttl_is_bounded(client: &Client) {
    let mut wire = Wire::to_leader(client).await;
    let default = into_result(wire.sessions.open_session(OpenSessionRequest { ttl_ms: 0 }).await).unwrap();
    assert_eq!(default.ttl_ms, 60_000);
    let named = into_result(wire.sessions.open_session(OpenSessionRequest { ttl_ms: 86_400_000 }).await).unwrap();
    assert_eq!(named.ttl_ms, 86_400_000);
    assert_ne!(named.session, default.session);
    for session in [default.session, named.session] {
        into_result(wire.sessions.keep_session(KeepSessionRequest { session }).await).unwrap();
        into_result(wire.sessions.close_session(CloseSessionRequest { session }).await).unwrap();
    }
    for ttl_ms in [1, 999, 86_400_001, u64::MAX] {
        assert_eq!(
            invalid_field(into_result(wire.sessions.open_session(OpenSessionRequest { ttl_ms }).await)),
            "ttl_ms"
        );
    }
    assert_eq!(
        invalid_field(into_result(wire.sessions.keep_session(KeepSessionRequest { session: 0 }).await)),
        "session"
    );
    assert_eq!(
        invalid_field(into_result(wire.sessions.close_session(CloseSessionRequest { session: 0 }).await)),
        "session"
    );
}

async fn without_a_session_every_call_is_executed(client: &Client) {
    let mut wire = Wire::to_leader(client).await;
    let key = unique("at-least-once");
    let first = wire.put(None, &key, "v").await.unwrap();
    let second = wire.put(None, &key, "v").await.unwrap();
    assert!(second > first);
    assert_eq!(wire.get(&key).await, Ok(("v".into(), 2)));
    wire.delete(None, &key).await.unwrap();
    assert_missing(wire.delete(None, &key).await, "state", &key);
}

async fn concurrent_writers_are_serialised(client: &Client) {
    const WRITERS: usize = 64;
    let key = unique("writers");
    let mut writers = JoinSet::new();
    for number in 0..WRITERS {
        let state = client.state();
        let key = key.clone();
        writers.spawn(async move { (number, state.put(&key, number.to_string()).await.unwrap().revision) });
    }
    let written = writers.join_all().await;
    let revisions: BTreeSet<u64> = written.iter().map(|(_, revision)| *revision).collect();
    assert_eq!(revisions.len(), WRITERS, "two writes share a revision");
    let stored = client.state().get(&key).await.unwrap();
    let (last, revision) = written.into_iter().max_by_key(|(_, revision)| *revision).unwrap();
    assert_eq!(stored.version, WRITERS as u64);
    assert_eq!((stored.mod_revision, stored.value.as_ref()), (revision, last.to_string().as_bytes()));
    assert_eq!(Some(&stored.create_revision), revisions.first());
}

async fn one_of_many_concurrent_deletes_succeeds(client: &Client) {
    let key = unique("deletes");
    client.state().put(&key, "v").await.unwrap();
    let mut deletes = JoinSet::new();
    for _ in 0..16 {
        let state = client.state();
        let key = key.clone();
        deletes.spawn(async move { state.delete(&key).await });
    }
    let (done, missed): (Vec<_>, Vec<_>) = deletes.join_all().await.into_iter().partition(Result::is_ok);
    assert_eq!((done.len(), missed.len()), (1, 15));
    for miss in missed {
        assert_missing(miss, "state", &key);
    }
}

async fn a_malformed_request_is_explained(client: &Client) {
    let mut wire = Wire::to_leader(client).await;
    let empty = into_result(wire.mesh.store_message(StoreMessageRequest::default()).await);
    assert_eq!(invalid_field(empty), "message");
    let mut request = Request::new(GetStateRequest { read: None, key: "k".into() });
    request.metadata_mut().insert("grpc-timeout", "soon".parse().unwrap());
    assert_eq!(invalid_field(into_result(wire.mesh.get_state(request).await)), "grpc-timeout");
}

cases! {
    real_time:
    a_repeated_attempt_is_executed_once,
    a_repeated_sequence_with_another_request_changes_nothing,
    a_repeated_delete_returns_the_first_result,
    a_repeated_refused_call_returns_the_first_error,
    an_answered_sequence_is_not_executed_again,
    an_unknown_session_is_refused,
    a_closed_session_is_refused,
    an_attempt_is_checked,
    a_session_is_kept_alive_and_its_ttl_is_bounded,
    without_a_session_every_call_is_executed,
    concurrent_writers_are_serialised,
    one_of_many_concurrent_deletes_succeeds,
    a_malformed_request_is_explained,
}
