//! `meshstore lock`: runs a command while holding a distributed lock, and passes it the fencing token.
//! `election campaign` uses the same code.

use std::{
    ffi::OsString,
    process::{Child, ExitStatus},
    time::Duration,
};

use clap::Args;
use meshstore_client::{self, LockGuard};
use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, kill_process, waitid};
use tokio::time::Instant;

use super::follow;
use crate::{
    failure::Failure,
    input::options::duration,
    output::{self, Output},
    session::Session,
    signals::{Signals, exit_code, exit_code_of, reaches_child},
};

pub(super) const ENVIRONMENT_HELP: &str = "\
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
pub(crate) struct LockArgs {
    /// How long the lock stays held if this process dies; 1s to 30d
    #[arg(long, value_name = "TIME", default_value = "10s", value_parser = duration)]
    pub(super) ttl: Duration,
    /// How long to wait for the lock; 0s does not wait, and exits with 5 if it is held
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
#[command(after_help = format!("{ENVIRONMENT_HELP}\n\nExamples:\n  meshstore lock nightly-report -- ./report.sh\n  meshstore lock deploy --wait 0s -- sh -c 'meshstore state put deployed v2 \\\n    --fence \"$MESHSTORE_LOCK:$MESHSTORE_FENCING_TOKEN\"'"))]
pub(crate) struct Lock {
    /// Name of the lock, up to 255 bytes; elections use the same names
    name: String,
    #[command(flatten)]
    args: LockArgs,
}

impl Lock {
    pub(crate) async fn run(self, session: &Session) -> Result<(), Failure> {
        let Self { name, args } = self;
        let lock = session.writer()?.lock(&name).with_ttl(args.ttl);
        args.run(&session.out, lock, &format!("the lock {name}")).await
    }
}

impl LockArgs {
    /// Takes the lock and runs the command.
    pub(super) async fn run(self, out: &Output, lock: meshstore_client::Lock, subject: &str) -> Result<(), Failure> {
        // Catch signals first, so that none ends the process before it has released the lock or left the queue.
        let mut signals = Signals::listen()?;
        let guard = if self.wait.is_zero() {
            let guard = lock.try_acquire().await?;
            guard.ok_or_else(|| Failure::Unmet(format!("{subject} is held, or others are already waiting for it")))?
        } else {
            print_waiting_note(out, &lock, subject).await;
            let mut received = None;
            let interrupted = async { received = Some(signals.next().await) };
            match lock.acquire_unless(self.wait, interrupted).await? {
                Some(guard) => guard,
                None => return Err(Failure::Exit(received.map_or(1, exit_code_of))),
            }
        };
        run_locked(guard, subject, &self.command, self.grace, signals).await
    }
}

/// Prints who holds the lock, if anybody. Best effort: errors and slow responses are ignored.
async fn print_waiting_note(out: &Output, lock: &meshstore_client::Lock, subject: &str) {
    if out.json {
        return;
    }
    if let Ok(Ok((Some(holder), waiting))) = tokio::time::timeout(Duration::from_secs(2), lock.show()).await {
        let principal = &holder.principal;
        let since = output::time(holder.since_ms);
        let queue = if waiting == 0 { String::new() } else { format!(", behind {waiting} more") };
        out.note(&format!(
            "waiting for {subject}{queue}: {principal} holds it since {since}, with lease {}",
            holder.lease
        ));
    }
}

/// Runs a command while a lock is held.
async fn run_locked(
    guard: LockGuard,
    subject: &str,
    command: &[OsString],
    grace: Duration,
    signals: Signals,
) -> Result<(), Failure> {
    // Only this process renews the lock's lease, so the command must not outlive it.
    let mut child = follow::command(command)?;
    child.env("MESHSTORE_LOCK", &guard.fence().lock);
    child.env("MESHSTORE_FENCING_TOKEN", guard.token().to_string()).env("MESHSTORE_LEASE", guard.lease().to_string());
    let exit = match child.spawn() {
        Ok(child) => supervise(child, &guard, grace, signals).await,
        Err(error) => Err(Failure::Failed(format!("cannot start another process: {error}"))),
    };
    let was_lost = guard.is_lost();
    // Release the lock however the command ended.
    let released = guard.release().await;
    let status = exit?;
    if was_lost {
        return Err(Failure::Unmet(format!("{subject} was lost while the command ran")));
    }
    match exit_code(status) {
        0 => Ok(released?),
        code => Err(Failure::Exit(code)),
    }
}

/// Waits until the process ends. Signals it if the lock is lost, and forwards the signals that this process gets.
async fn supervise(
    mut child: Child,
    guard: &LockGuard,
    grace: Duration,
    mut signals: Signals,
) -> Result<ExitStatus, Failure> {
    let pid = Pid::from_child(&child);
    let send_signal = |signal: Signal| {
        // The child may have just exited. Its PID cannot have been reused, because it is not reaped yet.
        let _ = kill_process(pid, signal);
    };
    let mut exit = tokio::task::spawn_blocking(move || {
        // NOWAIT leaves the child unreaped, so its PID stays safe to signal.
        waitid(WaitId::Pid(pid), WaitIdOptions::EXITED | WaitIdOptions::NOWAIT).map(drop)
    });
    let is_terminal = std::io::IsTerminal::is_terminal(&std::io::stdin());
    let lost = guard.lost();
    tokio::pin!(lost);
    let mut kill_at = None;
    loop {
        let grace_expired = async {
            match kill_at {
                Some(at) => tokio::time::sleep_until(at).await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            exit = &mut exit => {
                exit.map_err(|error| Failure::Failed(error.to_string()))?.map_err(std::io::Error::from)?;
                return Ok(child.wait()?);
            }
            () = &mut lost, if kill_at.is_none() => {
                kill_at = Some(Instant::now() + grace);
                eprint("the lock is lost: stopping the command");
                send_signal(Signal::TERM);
            }
            () = grace_expired => {
                eprint("the command has not stopped: killing it");
                send_signal(Signal::KILL);
                kill_at = Some(Instant::now() + grace.max(Duration::from_secs(1)));
            }
            signal = signals.next() => if !reaches_child(signal, is_terminal) { send_signal(signal) },
        }
    }
}

fn eprint(message: &str) {
    use std::io::Write;
    // Standard error may be closed.
    let _ = writeln!(std::io::stderr().lock(), "{message}");
}
