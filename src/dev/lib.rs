//! `meshstore dev`: real nodes on one machine, with faults that need no root.
//!
//! ```text
//!  `dev partition`, fixtures, console --- control (HTTP, with a key) ---> supervisor --- channel (standard input) ---> each node
//! ```
//!
//! The supervisor ([`Cluster`]) owns the node processes, and kills and pauses them with signals. All other faults are
//! injected inside a [`node`], by wrappers around its disk, clock and network. The wrappers are installed only if the
//! node's standard input is the supervisor's channel, an unnamed socket. The node exits when that socket closes, so it
//! never outlives its supervisor.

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
    /// The request is invalid, and nothing was changed.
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
