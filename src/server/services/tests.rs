//! Tests of the path that all writes take, on a real node.

use std::time::Duration;

use meshstore_api::{
    Error,
    model::{lease::Fence, session::Attempt},
};
use meshstore_core::View;
use meshstore_domain::mesh::state;
use tokio::time::Instant;

use super::testing::SingleNode;
use crate::execution::{
    self, Caller, Decision, DependsOn,
    results::{Keep, change_with_result},
};

fn caller(attempt: Option<Attempt>) -> Caller {
    let deadline = Instant::now() + Duration::from_secs(120);
    Caller { attempt, ..Caller::new("ada".into(), deadline) }
}

#[tokio::test]
async fn a_retry_whose_result_was_not_kept_says_so_and_is_not_executed_again() {
    let single = SingleNode::start().await;
    let node = &single.running.node;
    let session = node.open_session("ada".into(), 60_000, caller(None).deadline).await.unwrap();
    let first = Attempt { session, sequence: 1, answered_below: 0, attempt: 1, request: None };
    let put = |value: &'static str| state::put("key", value.into()).unwrap();
    let executed = execution::write(node, caller(Some(first)), put("first")).await.unwrap();

    let retry = caller(Some(Attempt { attempt: 2, ..first }));
    let decide = |_: &View| Ok(Decision { write: Some(put("second")), found: "of the second attempt".to_owned() });
    let mut retried = change_with_result(node, retry, DependsOn::View, Keep::Found, decide).await.unwrap();
    assert_eq!(retried.revision, executed.revision);
    let lost = retried.take_found().unwrap_err();
    assert!(lost.may_have_applied() && !lost.is_retryable(), "{lost}");
    assert_eq!(state::get(&node.local_view().unwrap(), "key").unwrap().value, "first");
    single.running.stop().await.unwrap();
}

#[tokio::test]
async fn a_write_that_reads_nothing_obeys_the_rules() {
    let single = SingleNode::start().await;
    let node = &single.running.node;
    let fenced = Caller { fence: Some(Fence { lock: "build".into(), token: 7 }), ..caller(None) };
    let refused = execution::write(node, fenced, state::put("key", "value".into()).unwrap()).await.err();
    assert_eq!(refused, Some(Error::Fenced { lock: "build".into(), token: 7, newest: 0 }));

    let leased = state::put("key", "value".into()).unwrap().attached_to(5).unwrap();
    let refused = execution::write(node, caller(None), leased).await.err();
    assert!(matches!(refused, Some(Error::NotFound { kind: "lease", .. })), "{refused:?}");
    assert!(state::get(&node.local_view().unwrap(), "key").is_err());
    single.running.stop().await.unwrap();
}
