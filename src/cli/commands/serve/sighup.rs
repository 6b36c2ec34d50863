//! Prevents SIGHUP from terminating a node. Operators and their tools send it to request a reload, even if there is
//! nothing to reload.

use std::{io, thread};

use tokio::{
    runtime::{Builder, Runtime},
    signal::unix::{Signal, SignalKind, signal},
};

/// The log target. It is fixed rather than derived from the module path, because operators filter logs by it.
const LOG_TARGET: &str = "meshstore_cli::serve::hangup";

/// The stream of SIGHUPs received since [`Hangups::catch`]. The signal stays harmless after this is dropped, since
/// tokio never removes a handler.
pub(super) struct Hangups {
    signal: Signal,
    /// A dedicated runtime, because the node's runtimes start later.
    runtime: Runtime,
}

impl Hangups {
    pub(super) fn catch() -> io::Result<Self> {
        let runtime = Builder::new_current_thread().enable_io().build()?;
        let signal = runtime.block_on(async { signal(SignalKind::hangup()) })?;
        Ok(Self { signal, runtime })
    }

    /// Spawns a thread that logs, for each past and future SIGHUP, that there is nothing to reload.
    pub(super) fn log(self) -> io::Result<()> {
        let Self { mut signal, runtime } = self;
        let log = async move {
            while signal.recv().await.is_some() {
                tracing::info!(target: LOG_TARGET, "SIGHUP: without TLS there is nothing to reload; changed settings need a restart");
            }
        };
        thread::Builder::new().name("hangups".into()).spawn(move || runtime.block_on(log)).map(drop)
    }
}
