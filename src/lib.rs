//! `meshstore`: a Raft-replicated storage node for service meshes.
//!
//! | to | start with |
//! |---|---|
//! | call a cluster | [`client`] |
//! | write key-value code that runs on any backend | [`contract`] |
//! | run a store inside your process | `backends` (feature `server`), `sqlite` (feature `sqlite`) |
//! | manage data contracts | [`registry`] |
//! | test against real nodes, with faults | [`testing`] |
//! | use gRPC directly | [`proto`] |
//!
//! Without its default features, `server` and `cli`, this package is the client library.

// Every item is exported by name, and is released from then on: see "Released names" in ARCHITECTURE.md.
#![allow(deprecated, reason = "deprecated items stay exported")]

#[cfg(feature = "server")]
#[path = "exports/backends.rs"]
pub mod backends;
#[path = "exports/client.rs"]
pub mod client;
#[cfg(feature = "server")]
#[path = "exports/config.rs"]
pub mod config;
#[path = "exports/contract.rs"]
pub mod contract;
#[path = "exports/error.rs"]
pub mod error;
#[path = "exports/limits.rs"]
pub mod limits;
#[path = "exports/model.rs"]
pub mod model;
#[path = "exports/proto.rs"]
pub mod proto;
#[path = "exports/registry.rs"]
pub mod registry;
#[cfg(feature = "sqlite")]
#[path = "exports/sqlite.rs"]
pub mod sqlite;
#[path = "exports/telemetry.rs"]
pub mod telemetry;
#[path = "exports/testing.rs"]
pub mod testing;

// Internals that programs of earlier releases may name.
#[cfg(feature = "server")]
#[doc(hidden)]
#[path = "exports/backup.rs"]
pub mod backup;
#[cfg(feature = "cli")]
#[doc(hidden)]
#[path = "exports/cli.rs"]
pub mod cli;
#[cfg(feature = "server")]
#[doc(hidden)]
#[path = "exports/environment.rs"]
pub mod environment;
#[cfg(feature = "server")]
#[doc(hidden)]
#[path = "exports/layers.rs"]
pub mod layers;
#[cfg(feature = "server")]
#[doc(hidden)]
#[path = "exports/metrics.rs"]
pub mod metrics;
#[cfg(feature = "server")]
#[doc(hidden)]
#[path = "exports/node.rs"]
pub mod node;
#[cfg(feature = "server")]
#[doc(hidden)]
#[path = "exports/operations.rs"]
pub mod operations;
#[cfg(feature = "server")]
#[doc(hidden)]
#[path = "exports/raft.rs"]
pub mod raft;
#[cfg(feature = "server")]
#[doc(hidden)]
#[path = "exports/rpc.rs"]
pub mod rpc;
#[cfg(feature = "server")]
#[doc(hidden)]
#[path = "exports/security.rs"]
pub mod security;
#[cfg(feature = "server")]
#[doc(hidden)]
#[path = "exports/server.rs"]
pub mod server;
#[cfg(feature = "server")]
#[doc(hidden)]
#[path = "exports/state.rs"]
pub mod state;
#[cfg(feature = "server")]
#[doc(hidden)]
#[path = "exports/storage.rs"]
pub mod storage;

#[doc(no_inline)]
pub use crate::error::{Error, Result};
#[cfg(feature = "server")]
#[doc(hidden)]
pub use crate::operations as service;
#[cfg(feature = "sqlite")]
#[doc(no_inline)]
pub use crate::sqlite::Sqlite;
#[doc(no_inline)]
pub use crate::{client::Client, contract::Storage};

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
    #[doc = include_str!("../docs/guides/services.md")]
    mod services {}
    #[doc = include_str!("../docs/guides/engines.md")]
    mod engines {}
    #[doc = include_str!("../docs/guides/mailboxes.md")]
    mod mailboxes {}
    /// What programs were told when 221b1da was released must go on compiling.
    #[doc = include_str!("../tests/released/221b1da/rust.md")]
    mod released {}
}
