//! The backends of the [storage contract](crate::contract) that need no cluster.
//!
//! * [`Embedded`]: one node inside the process, with the same data directory as `meshstore serve`. Calls go to it directly, not
//!   through gRPC.
//! * [`Memory`]: a store in memory, for tests, caches, and programs that provide their own data.
//! * [`Loopback`]: a complete server inside the process, for tests of code that takes a client.
//! * `meshstore::Sqlite` (feature `sqlite`): a single SQLite file.
//!
//! They behave like a cluster because they run the same code: only where the key-value pairs are stored differs. Open
//! transactions are kept in memory, and end when the store is closed.

pub use meshstore_api::error::Fault;
pub use meshstore_embedded::{Embedded, Loopback, Memory};
pub use meshstore_platform::config::Config;
