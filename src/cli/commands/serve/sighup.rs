//! Keeps SIGHUP from ending a node. Operators and their tools send it to ask for a reload, whether there is anything to reload or not.

use std::{io, thread};

use tokio::{
    runtime::{Builder, Runtime},
    signal::unix::{Signal, SignalKind, signal},
};

/// Operators filter logs by target, so it does not follow the module path.
const LOG_TARGET: &str = "meshstore_cli::serve::hangup";

/// The SIGHUPs received since [`Hangups::catch`]. They stay harmless after this is dropped, since tokio never removes a handler.
pub(super) struct Hangups {
    signal: Signal,
    /// A runtime of its own, because those of the node start later.
    runtime: Runtime,
}

impl Hangups {
    pub(super) fn catch() -> io::Result<Self> {
        let runtime = Builder::new_current_thread().enable_io().build()?;
        let signal = runtime.block_on(async { signal(SignalKind::hangup()) })?;
        Ok(Self { signal, runtime })
    }

    /// Logs that there is nothing to reload, for earlier signals and all later ones.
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
