//! Read modes, and the revisions in responses.

use std::time::Duration;

use meshstore::{
    Client, Error,
    client::{PageRequest, ReadMode},
};

use crate::contract::cases::{assert_missing, cases, unique};

async fn a_response_reports_its_revision(client: &Client) {
    let key = unique("revision");
    let written = client.state().put(&key, "v").await.unwrap();
    let page = client.state().list(&key, PageRequest::default()).await.unwrap();
    assert!(page.revision >= written.revision);
    assert!(client.last_seen_revision() >= page.revision);
    // An empty page has a revision, too.
    let page = client.state().list(&unique("nothing"), PageRequest::default()).await.unwrap();
    assert!(page.revision >= written.revision);
    assert_eq!(page.next_cursor, "");
}

async fn at_least_sees_the_named_write(client: &Client) {
    for _ in 0..10 {
        let key = unique("at-least");
        let written = client.state().put(&key, "v").await.unwrap();
        let at_least = ReadMode::AtLeast(written.revision);
        let stored = client.state().with_read(at_least).get(&key).await.unwrap();
        assert_eq!((stored.value.as_ref(), stored.mod_revision), (&b"v"[..], written.revision));
        let deleted = client.state().delete(&key).await.unwrap();
        let state = client.state().with_read(ReadMode::AtLeast(deleted.revision));
        assert_missing(state.get(&key).await, "state", &key);
    }
}

async fn waiting_for_an_unreached_revision_ends_at_the_deadline(client: &Client) {
    let impatient = client.clone().with_deadline(Duration::from_millis(300));
    let result = impatient.state().with_read(ReadMode::AtLeast(u64::MAX)).get("k").await;
    let Err(error) = result else { panic!("{result:?}") };
    assert!(matches!(error, Error::DeadlineExceeded { may_have_applied: false, .. }), "{error:?}");
}

async fn a_stale_read_returns_a_current_or_earlier_state(client: &Client) {
    let key = unique("stale");
    client.state().put(&key, "v").await.unwrap();
    let stale = client.state().with_read(ReadMode::Stale(Duration::from_secs(3_600)));
    match stale.get(&key).await {
        Ok(stored) => assert_eq!(stored.value.as_ref(), b"v"),
        // The serving node had not applied the write yet.
        Err(error) => assert_eq!(error, Error::NotFound { kind: "state", name: key }),
    }
}

cases! {
    real_time:
    a_response_reports_its_revision,
    at_least_sees_the_named_write,
    a_stale_read_returns_a_current_or_earlier_state,
}

cases! {
    simulated_time:
    waiting_for_an_unreached_revision_ends_at_the_deadline,
}
