//! The backends of the storage contract that need no cluster.
//!
//! * [`Embedded`]: one node inside the process, with the same data directory as `meshstore serve`. Calls go to it directly, not
//!   through gRPC.
//! * [`Memory`]: a store in memory, for tests, caches, and programs that provide their own data.
//! * [`Loopback`]: a complete server inside the process, for tests of code that takes a client.
//! * `sqlite::Sqlite` (feature `sqlite`): a single SQLite file.
//!
//! **They behave like a cluster** because they run the same code. Calls go to the same handlers as those of a node's
//! callers ([`storage`]), and a local store ([`local`]) changes its data with the core's own apply, and handles time like the
//! proposer of a node. So metadata, older versions, conditions, limits and expiry are computed by the same functions from the
//! same inputs. Only where the key-value pairs are stored differs. Nothing in this module decides what a call means.
//!
//! Open transactions are kept in memory alongside the store, as the leader of a cluster keeps them. They end when the store is
//! closed.

#[cfg(feature = "sqlite")]
pub mod sqlite;

mod encoded;
pub mod local;
mod loopback;
mod memory;
mod node;
mod registry;
pub mod storage;

pub use self::{loopback::Loopback, memory::Memory, node::Embedded};
