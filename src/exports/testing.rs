//! A cluster of real nodes for your tests, with faults: a fixture around `meshstore dev`.
//!
//! It runs the binary that `MESHSTORE_BINARY` names, or else `meshstore` from the `PATH`. Its methods block until a fault is in
//! effect, and panic if they fail. If tasks must run meanwhile, use a multi-threaded runtime.
//!
//! ```no_run
//! use meshstore::testing::Cluster;
//!
//! # async fn test() -> meshstore::Result<()> {
//! let cluster = Cluster::start(3);
//! let client = cluster.client();
//! cluster.partition(cluster.leader());
//! client.state().put("greeting", "hello").await?;
//! cluster.heal();
//!
//! let _chaos = cluster.chaos(7);
//! assert_eq!(client.state().get("greeting").await?.value, "hello");
//! # Ok(())
//! # }
//! ```
//!
//! Wherever a method takes `nodes`, pass an id, or a text like `"1,3"`, `"leader"`, `"follower"`, `"followers"` or `"all"`.

pub use meshstore_client::testing::{Chaos, Cluster};
