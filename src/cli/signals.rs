//! Signals and exit codes, for commands that must clean up or that run a user's program.

use std::{os::unix::process::ExitStatusExt as _, process::ExitStatus};

use rustix::process::Signal;
use tokio::signal::unix::{Signal as UnixSignal, SignalKind, signal};

use crate::failure::Failure;

/// The signals that ask this process to end.
pub(crate) struct Signals {
    terminate: UnixSignal,
    hang_up: UnixSignal,
    interrupt: UnixSignal,
    quit: UnixSignal,
}

impl Signals {
    pub(crate) fn listen() -> Result<Self, Failure> {
        Ok(Self {
            terminate: signal(SignalKind::terminate())?,
            hang_up: signal(SignalKind::hangup())?,
            interrupt: signal(SignalKind::interrupt())?,
            quit: signal(SignalKind::quit())?,
        })
    }

    /// Waits for `work`, unless a signal comes first. Errors: the exit code of that signal.
    pub(crate) async fn interrupt<T>(&mut self, work: impl Future<Output = T>) -> Result<T, Failure> {
        tokio::select! {
            done = work => Ok(done),
            signal = self.next() => Err(Failure::Exit(exit_code_of(signal))),
        }
    }

    /// The next of these signals.
    pub(crate) async fn next(&mut self) -> Signal {
        tokio::select! {
            _ = self.terminate.recv() => Signal::TERM,
            _ = self.hang_up.recv() => Signal::HUP,
            _ = self.interrupt.recv() => Signal::INT,
            _ = self.quit.recv() => Signal::QUIT,
        }
    }
}

/// The exit code after a signal, as in shells.
pub(crate) fn exit_code_of(signal: Signal) -> u8 {
    u8::try_from(128 + signal.as_raw()).unwrap_or(1)
}

/// The exit code of a child, as in shells.
pub(crate) fn exit_code(status: ExitStatus) -> u8 {
    u8::try_from(status.code().unwrap_or_else(|| 128 + status.signal().unwrap_or_default())).unwrap_or(1)
}

/// Whether a child has also received this signal: a terminal sends SIGINT and SIGQUIT to the whole process group.
pub(crate) fn reaches_child(signal: Signal, is_at_terminal: bool) -> bool {
    matches!(signal, Signal::INT | Signal::QUIT) && is_at_terminal
}
