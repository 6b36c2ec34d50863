//! The native module of the Python package: the Rust client, and nothing that Python can do as well.
//!
//! Everything that waits returns a [`Pending`](pending::Pending). Python either blocks on it without the interpreter's lock, or
//! hands it to the [`Mailbox`](mailbox::Mailbox) of its event loop. No thread of the runtime ever touches Python, so the
//! interpreter can exit at any time. `meshstore/_native.pyi` has the types.

mod connection;
mod failure;
mod hold;
mod mailbox;
mod message;
mod pending;
mod process;
mod watch;

/// The Rust client of meshstore. Use the package `meshstore`, not this module.
#[pyo3::pymodule(name = "_native")]
mod native {
    #[pymodule_export]
    use super::{connection::Connection, hold::Hold, mailbox::Mailbox, pending::Pending, watch::Watch};

    #[pymodule_export]
    const VERSION: &str = env!("CARGO_PKG_VERSION");
}
