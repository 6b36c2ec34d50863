//! The cases for the client, and their helpers. Each file ends with the list of its cases. One that is missing there is dead
//! code, which fails the lints.

mod broker;
mod cluster;
mod coordination;
mod messages;
mod records;
mod transactions;

use std::{
    fmt::Debug,
    process,
    sync::atomic::{AtomicU64, Ordering},
};

use meshstore::{
    Client, Error, Result,
    proto::v1::{OpenSessionRequest, session_client::SessionClient},
};

use crate::contract::harness;

/// Declares a test for each case, an `async fn(&Client)` of the calling module. `$run` is the function of the harness that runs it.
macro_rules! cases {
    ($run:ident: $($case:ident),+ $(,)?) => {
        mod $run {
            $(
                #[test]
                fn $case() {
                    crate::contract::harness::$run(|client| Box::pin(super::$case(client)));
                }
            )+
        }
    };
}
use cases;

/// Like [`cases`], for cases that are generic over a table: declares a module with their tests for each table.
macro_rules! table_cases {
    ($($module:ident: $table:ident),+ => $cases:tt) => {
        $(table_cases!(@one $module $table $cases);)+
    };
    (@one $module:ident $table:ident [$($case:ident),+ $(,)?]) => {
        mod $module {
            use crate::contract::{cases::records::tables::$table, harness::real_time};
            $(
                #[test]
                fn $case() {
                    real_time(|client| Box::pin(super::$case::<$table>(client)));
                }
            )+
        }
    };
}
use table_cases;

/// A TTL that a case waits to expire, in simulated time.
pub const SHORT_TTL: std::time::Duration = std::time::Duration::from_secs(1);

/// A name that no other case and no other run uses, so that cases can share a running cluster.
pub fn unique(name: &str) -> String {
    static NEXT: AtomicU64 = AtomicU64::new(0);
    format!("{name}-{}-{}-", process::id(), NEXT.fetch_add(1, Ordering::Relaxed))
}

/// A plain gRPC connection to the leader, without the client and its retries.
pub async fn leader(client: &Client) -> harness::Wire {
    let status = client.cluster().status(false).await.unwrap();
    let leader = status.members.iter().find(|member| member.leader).expect("a leader");
    harness::wire(&leader.client_address).await
}

/// Opens a session in which the test numbers its calls itself.
pub async fn session(wire: &harness::Wire) -> u64 {
    let opened = SessionClient::new(wire.clone()).open_session(OpenSessionRequest { ttl_ms: 0 }).await.unwrap();
    opened.into_inner().session
}

/// The field of an `InvalidArgument` error.
pub fn invalid_field<T: Debug>(result: Result<T>) -> String {
    match result {
        Err(Error::InvalidArgument { field, .. }) => field,
        other => panic!("not an InvalidArgument: {other:?}"),
    }
}

/// Asserts that the error is `NotFound` for this name.
pub fn assert_missing<T: Debug>(result: Result<T>, kind: &'static str, name: &str) {
    match result {
        Err(error) => assert_eq!(error, Error::NotFound { kind, name: name.into() }),
        Ok(found) => panic!("there is a {kind} {name}: {found:?}"),
    }
}
