//! `meshstore lock`: runs a command while holding a lock. `election campaign` uses the same code.

use std::{
    ffi::OsString,
    os::unix::process::ExitStatusExt,
    process::{Child, ExitStatus},
    time::Duration,
};

use clap::Args;
use meshstore_client::{self, LockGuard};
use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, kill_process, waitid};
use tokio::{
    signal::unix::{Signal as UnixSignal, SignalKind, signal},
    time::Instant,
};

use super::follow;
use crate::{
    failure::Failure,
    input::options::duration,
    output::{self, Output},
    session::Session,
};

pub(super) const ENVIRONMENT: &str = "\
COMMAND runs with these environment variables:
  MESHSTORE_LOCK           Name of the lock
  MESHSTORE_FENCING_TOKEN  Number greater than those of all earlier holders.
                           Writes with --fence LOCK:TOKEN are refused as soon as
                           the lock is lost
  MESHSTORE_LEASE          Lease that holds the lock. Keys written with --lease
                           are deleted when the lock is released or lost

If the lock is lost, COMMAND gets SIGTERM, and SIGKILL after --grace. The exit code is then always 5. Otherwise it \
is that of COMMAND, to which signals are forwarded.";

/// How to take a lock, and what to run while holding it.
#[derive(Args, Debug)]
pub(crate) struct While {
    /// How long the lock stays taken if this process dies; 1s to 30d
    #[arg(long, value_name = "TIME", default_value = "10s", value_parser = duration)]
    pub(super) ttl: Duration,
    /// How long to wait for the lock; 0s does not wait, and exits with 5 if it is taken
    #[arg(long, value_name = "TIME", default_value = "30s", value_parser = duration)]
    wait: Duration,
    /// How long COMMAND may take to stop if the lock is lost, before it is killed
    #[arg(long, value_name = "TIME", default_value = "5s", value_parser = duration)]
    grace: Duration,
    /// Command to run while holding the lock, with its arguments
    #[arg(last = true, required = true, value_name = "COMMAND")]
    command: Vec<OsString>,
}

/// Run a command while holding a lock, one at a time in the cluster
#[derive(Args, Debug)]
#[command(after_help = format!("{ENVIRONMENT}\n\nExamples:\n  meshstore lock nightly-report -- ./report.sh\n  meshstore lock deploy --wait 0s -- sh -c 'meshstore state put deployed v2 \\\n    --fence \"$MESHSTORE_LOCK:$MESHSTORE_FENCING_TOKEN\"'"))]
pub(crate) struct Lock {
    /// Name of the lock, up to 255 bytes; elections use the same names
    name: String,
    #[command(flatten)]
    held: While,
}

impl Lock {
    pub(crate) async fn run(self, session: &Session) -> Result<(), Failure> {
        let Self { name, held } = self;
        let lock = session.writer()?.lock(&name).with_ttl(held.ttl);
        held.run(&session.out, lock, &format!("the lock {name}")).await
    }
}

impl While {
    /// Takes the lock and runs the command.
    pub(super) async fn run(self, out: &Output, lock: meshstore_client::Lock, what: &str) -> Result<(), Failure> {
        // From here on no signal ends this process before it has let go of the lock, or of its place.
        let mut signals = Signals::listen()?;
        let guard = if self.wait.is_zero() {
            let guard = lock.try_acquire().await?;
            guard.ok_or_else(|| Failure::Unmet(format!("{what} is held, or others are already waiting for it")))?
        } else {
            tell_of_waiting(out, &lock, what).await;
            let mut told = None;
            let given_up = async { told = Some(signals.next().await) };
            match lock.acquire_unless(self.wait, given_up).await? {
                Some(guard) => guard,
                None => return Err(Failure::Said(told.map_or(1, exit_code_of))),
            }
        };
        under(guard, what, &self.command, self.grace, signals).await
    }
}

/// Says who has the lock, if somebody has. The notice is not worth a long wait, or an error.
async fn tell_of_waiting(out: &Output, lock: &meshstore_client::Lock, what: &str) {
    if out.json {
        return;
    }
    if let Ok(Ok((Some(holder), waiting))) = tokio::time::timeout(Duration::from_secs(2), lock.show()).await {
        let by = output::visible(&holder.principal);
        let since = output::time(holder.since_ms);
        let queue = if waiting == 0 { String::new() } else { format!(", behind {waiting} more") };
        out.note(&format!(
            "waiting for {}{queue}: {by} holds it since {since}, with lease {}",
            output::visible(what),
            holder.lease
        ));
    }
}

/// Runs a command while a lock is held.
async fn under(
    guard: LockGuard,
    what: &str,
    command: &[OsString],
    grace: Duration,
    signals: Signals,
) -> Result<(), Failure> {
    // Only this process keeps the lock, so the command must not outlive it.
    let mut child = follow::command(command)?;
    child.env("MESHSTORE_LOCK", &guard.fence().lock);
    child.env("MESHSTORE_FENCING_TOKEN", guard.token().to_string()).env("MESHSTORE_LEASE", guard.lease().to_string());
    let ended = match child.spawn() {
        Ok(child) => accompany(child, &guard, grace, signals).await,
        Err(error) => Err(Failure::Failed(format!("cannot start another process: {error}"))),
    };
    let was_lost = guard.is_lost();
    // Whatever became of it: others are waiting.
    let released = guard.release().await;
    let status = ended?;
    if was_lost {
        return Err(Failure::Unmet(format!("{what} was lost while the command ran")));
    }
    match status.code().unwrap_or_else(|| 128 + status.signal().unwrap_or_default()) {
        0 => Ok(released?),
        code => Err(Failure::Said(u8::try_from(code).unwrap_or(1))),
    }
}

/// Waits until the process ends. Signals it if the lock is lost, and forwards the signals that this process gets.
async fn accompany(
    mut child: Child,
    guard: &LockGuard,
    grace: Duration,
    mut signals: Signals,
) -> Result<ExitStatus, Failure> {
    let pid = Pid::from_child(&child);
    let tell = |signal: Signal| {
        // It may have ended just now; its number is not another's, since nobody has waited for it yet.
        let _ = kill_process(pid, signal);
    };
    let mut ended = tokio::task::spawn_blocking(move || {
        // It is left to be waited for: until then its number stays its own.
        waitid(WaitId::Pid(pid), WaitIdOptions::EXITED | WaitIdOptions::NOWAIT)
    });
    let typed = std::io::IsTerminal::is_terminal(&std::io::stdin());
    let lost = guard.lost();
    tokio::pin!(lost);
    let mut kill_at = None;
    loop {
        let killing = async {
            match kill_at {
                Some(at) => tokio::time::sleep_until(at).await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            ended = &mut ended => {
                ended.map_err(|error| Failure::Failed(error.to_string()))?.map_err(std::io::Error::from)?;
                return Ok(child.wait()?);
            }
            () = &mut lost, if kill_at.is_none() => {
                kill_at = Some(Instant::now() + grace);
                eprint("the lock is lost: stopping the command");
                tell(Signal::TERM);
            }
            () = killing => {
                eprint("the command has not stopped: killing it");
                tell(Signal::KILL);
                kill_at = Some(Instant::now() + grace.max(Duration::from_secs(1)));
            }
            // What is typed at a terminal reaches the command by itself.
            signal = signals.next() => if !typed || !matches!(signal, Signal::INT | Signal::QUIT) { tell(signal) },
        }
    }
}

/// The signals that ask this process to end.
struct Signals {
    terminate: UnixSignal,
    hang_up: UnixSignal,
    interrupt: UnixSignal,
    quit: UnixSignal,
}

impl Signals {
    fn listen() -> Result<Self, Failure> {
        Ok(Self {
            terminate: signal(SignalKind::terminate())?,
            hang_up: signal(SignalKind::hangup())?,
            interrupt: signal(SignalKind::interrupt())?,
            quit: signal(SignalKind::quit())?,
        })
    }

    /// The next of these signals.
    async fn next(&mut self) -> Signal {
        tokio::select! {
            _ = self.terminate.recv() => Signal::TERM,
            _ = self.hang_up.recv() => Signal::HUP,
            _ = self.interrupt.recv() => Signal::INT,
            _ = self.quit.recv() => Signal::QUIT,
        }
    }
}

/// The exit code after a signal, as in shells.
fn exit_code_of(signal: Signal) -> u8 {
    u8::try_from(128 + signal.as_raw()).unwrap_or(1)
}

fn eprint(message: &str) {
    use std::io::Write;
    // Nobody may be there to read it.
    let _ = writeln!(std::io::stderr().lock(), "{message}");
}
