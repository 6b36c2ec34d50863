//! Runs the released items that are more than another name for a current one.

#![allow(deprecated, clippy::unwrap_used, reason = "a test of released items")]

use meshstore::{
    Storage as _,
    backends::{Memory, calls::Backend},
    contract::Value,
    proto::v1::{self, policy_server::Policy},
    security::matrix,
};

#[tokio::test]
async fn a_default_method_returns_unimplemented() {
    struct Empty;
    impl Policy for Empty {}

    let status = Empty.who_am_i(tonic::Request::new(v1::WhoAmIRequest::default())).await.unwrap_err();
    assert_eq!(status.code(), tonic::Code::Unimplemented);
    assert_eq!(status.message(), "this service does not implement who_am_i");
}

#[tokio::test]
async fn a_backend_of_the_first_release_converts_into_a_store() {
    let memory = Memory::new().unwrap();
    let _: &meshstore::backends::local::Local = memory.core();
    let store = memory.clone().into_store();
    let value = Value::json(&1).unwrap();
    store.set("key", value.clone(), "users".into()).await.unwrap();
    assert_eq!(memory.get("key", "users".into()).await.unwrap().value, value);
}

#[test]
fn the_matrix_lists_the_calls_of_clients() {
    assert!(matrix::paths().any(|path| path == "/meshstore.v1.Mesh/PutState"));
    assert!(matrix::paths().all(|path| !path.starts_with("/meshstore.v1.Peer/") && matrix::access(path).is_some()));
}
