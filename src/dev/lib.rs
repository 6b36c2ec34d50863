//! `meshstore dev`: real nodes on one machine, with faults that need no root.
//!
//! ```text
//!  `dev partition`, fixtures, console --- control (HTTP, with a key) ---> supervisor --- channel (standard input) ---> each node
//! ```
//!
//! The supervisor ([`Cluster`]) owns the processes, and kills and pauses them by signals. All other faults happen inside a [`node`],
//! in wrappers around its disk, clock and network. A node has these only if its standard input is the channel from a supervisor, an
//! unnamed socket. It exits when that closes, so no node outlives its supervisor.

pub mod control;
pub mod node;

mod channel;
mod cluster;
mod directory;
mod layout;
mod links;
mod port;
mod process;
mod request;
mod schedule;

use std::{io, path::Path};

use serde::{Deserialize, Serialize};

pub use self::{
    channel::{Drift, Link, NodeFaults},
    cluster::Cluster,
    layout::{MAX_NODES, Options},
    links::{Links, Party},
    node::disk::used_bytes,
    port::Port,
    process::Process,
    request::{Event, Fault, NodeStatus, Reply, Request, Status},
};

/// Why a request failed.
#[derive(Debug, Deserialize, Serialize, thiserror::Error)]
#[serde(tag = "kind", content = "message", rename_all = "snake_case")]
pub enum Error {
    /// The request is wrong, and nothing was changed.
    #[error("{0}")]
    Invalid(String),
    /// There is no cluster, or no leader.
    #[error("{0}")]
    Unavailable(String),
    /// Anything else.
    #[error("{0}")]
    Failed(String),
}

/// The result of this crate's functions.
pub type Result<T> = std::result::Result<T, Error>;

/// For `map_err`: names the failed action and the file.
fn cannot(verb: &str, path: &Path) -> impl Fn(io::Error) -> Error {
    move |error| Error::Failed(format!("cannot {verb} {}: {error}", path.display()))
}
