//! `meshstore`: a Raft-replicated storage node for service meshes.
//!
//! | to | start with |
//! |---|---|
//! | call a cluster | [`client`] |
//! | write key-value code that runs on any backend | [`contract`] |
//! | run a store inside your process | `backends` (feature `server`), `Sqlite` (feature `sqlite`) |
//! | manage data contracts | [`registry`] |
//! | test against real nodes, with faults | [`testing`] |
//! | use gRPC directly | [`proto`] |
//!
//! Without its default features, `server` and `cli`, this package is the client library.

#[cfg(feature = "server")]
#[path = "exports/backends.rs"]
pub mod backends;
#[path = "exports/client.rs"]
pub mod client;
#[path = "exports/contract.rs"]
pub mod contract;
#[path = "exports/registry.rs"]
pub mod registry;
#[path = "exports/testing.rs"]
pub mod testing;

/// The wire protocol, for programs that use gRPC directly. It is generated, so its types grow with the protos.
pub mod proto {
    pub use meshstore_api::proto::v1;
}

pub use meshstore_api::error::{Cause, Error, Result};
#[cfg(feature = "sqlite")]
pub use meshstore_embedded::sqlite::Sqlite;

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
}
