//! `meshstore`: a Raft-replicated storage node for service meshes.
//!
//! This package shows what the crates of the workspace have for programs, under names that stay when the crates change
//! (`ARCHITECTURE.md`). Without the feature `server` it is the client library.

pub use meshstore_api::{Error, Result, error, limits, model, proto, telemetry};
#[cfg(feature = "cli")]
pub use meshstore_cli as cli;
pub use meshstore_client::{
    self as client, Client, repositories as registry, storage as contract, storage::Storage, testing,
};
#[cfg(feature = "server")]
pub use meshstore_core as state;
#[cfg(feature = "server")]
pub use meshstore_domain as layers;
#[cfg(feature = "server")]
pub use meshstore_embedded as backends;
#[cfg(feature = "sqlite")]
pub use meshstore_embedded::sqlite::{self, Sqlite};
#[cfg(feature = "server")]
pub use meshstore_node as node;
#[cfg(feature = "server")]
pub use meshstore_platform::{self as environment, config, metrics, security};
#[cfg(feature = "server")]
pub use meshstore_raft as raft;
#[cfg(feature = "server")]
pub use meshstore_server::{self as server, backup, operations, operations as service, rpc};
#[cfg(feature = "server")]
pub use meshstore_store as storage;

/// The examples of the documentation, which are compiled with the tests.
#[cfg(doctest)]
mod examples {
    #[doc = include_str!("../README.md")]
    mod readme {}
    #[doc = include_str!("../docs/guides/rust.md")]
    mod rust {}
    #[doc = include_str!("../docs/guides/registry.md")]
    mod registry {}
    #[doc = include_str!("../docs/guides/presence.md")]
    mod presence {}
    /// What programs were told when 221b1da was released must go on compiling.
    #[doc = include_str!("../tests/released/221b1da/rust.md")]
    mod released {}
}
