//! Everything that a node needs from its machine: files, time, random numbers, network connections, and threads for background
//! work.
//!
//! All of these are behind traits, so that the same code runs on a real machine and in the deterministic simulation. In
//! production, files are files and workers are threads. In the simulation, files lose unsynced data in a crash, and workers are
//! tasks of the simulated host.
//!
//! Nothing else in a node may read the system clock, generate random numbers, write files or open connections.
//! Exceptions: sled opens its own files, and configuration, certificates, keys and CLI input are read as plain files.
//! Secrets and nonces come straight from the kernel.

pub mod config;
pub mod encryption;
pub mod metrics;
pub mod security;

pub mod clock;
pub mod disk;
pub mod executor;
pub mod net;
pub mod os;
pub mod sabotage;
pub mod timeline;

use std::sync::Arc;

pub use clock::Clock;
pub use disk::Disk;
pub use executor::{Executor, Signal, Step, Worker};
pub use net::Net;

/// The environment of a node. Cheap to clone.
#[derive(Clone)]
pub struct Environment {
    /// Files and directories.
    pub disk: Arc<dyn Disk>,
    /// Time and random numbers.
    pub clock: Arc<dyn Clock>,
    /// Runs background work.
    pub executor: Arc<dyn Executor>,
    /// Network connections.
    pub net: Arc<dyn Net>,
}

impl Environment {
    /// The real environment: files, the machine's clock, a thread for each worker, and TCP.
    pub fn real() -> Self {
        Self {
            disk: Arc::new(disk::RealDisk),
            clock: Arc::new(clock::RealClock),
            executor: Arc::new(executor::Threads::default()),
            net: Arc::new(net::RealNet),
        }
    }
}
