//! The process of a node, and the supervisor's end of its channel.

use std::{
    io,
    os::{
        fd::OwnedFd,
        unix::{self, process::CommandExt as _},
    },
    process::{Child, Command, ExitStatus, Stdio},
};

use rustix::process::{Pid, Signal, kill_process};
use tokio::{
    io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader},
    net::UnixStream,
    sync::watch,
};

use crate::channel::{self, NodeFaults, Order, Report};

/// A running `meshstore serve`. Dropping it kills the process, and waits for it to exit.
pub struct Process {
    child: Child,
    is_paused: bool,
    order: watch::Sender<Order>,
    report: watch::Sender<Report>,
}

impl Process {
    /// Starts a node as in production, without fault injection: only signals affect it.
    pub fn spawn(mut serve: Command) -> io::Result<Self> {
        serve.stdin(Stdio::null()).spawn().map(Self::of)
    }

    /// Starts a node with fault injection and these initial faults. On Linux it is killed when the calling thread ends.
    pub fn spawn_with_faults(
        mut serve: Command,
        faults: NodeFaults,
        supervisor_url: Option<String>,
    ) -> io::Result<Self> {
        let (supervisor_end, node_end) = unix::net::UnixStream::pair()?;
        supervisor_end.set_nonblocking(true)?;
        let socket = UnixStream::from_std(supervisor_end)?;
        // A separate process group keeps Ctrl-C from reaching the node. And if the supervisor dies, the kernel resumes
        // a paused node in the orphaned group, so that the node sees its channel close.
        let process = Self::of(serve.arg("--supervised").stdin(OwnedFd::from(node_end)).process_group(0).spawn()?);
        process.order.send_replace(Order { number: 1, faults, supervisor_url });
        tokio::spawn(exchange(socket, process.order.subscribe(), process.report.clone()));
        Ok(process)
    }

    fn of(child: Child) -> Self {
        Self { child, is_paused: false, order: watch::Sender::default(), report: watch::Sender::default() }
    }

    /// The id of the process.
    pub fn id(&self) -> u32 {
        self.child.id()
    }

    /// Replaces its faults, without waiting for confirmation.
    pub fn set_faults(&self, faults: NodeFaults) {
        self.order.send_modify(|order| {
            order.number += 1;
            order.faults = faults;
        });
    }

    /// Sends a signal, unless the process has ended.
    pub fn signal(&mut self, signal: Signal) {
        if self.exit_status().is_none() {
            // Harmless if it has just exited: its pid is not reused until it is reaped.
            let _ = kill_process(Pid::from_child(&self.child), signal);
            self.is_paused = signal == Signal::STOP || self.is_paused && signal != Signal::CONT;
        }
    }

    /// Whether it was sent SIGSTOP, and no SIGCONT since.
    pub fn is_paused(&self) -> bool {
        self.is_paused
    }

    /// Its exit status; `None` while it runs.
    pub fn exit_status(&mut self) -> Option<ExitStatus> {
        self.child.try_wait().ok().flatten()
    }

    /// Its latest report, if it is not paused and the report confirms its current faults.
    pub(crate) fn report(&self) -> Option<Report> {
        let report = self.report.borrow();
        (!self.is_paused && report.order == self.order.borrow().number).then(|| report.clone())
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // These fail only if it has already exited.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Sends fault updates to the node and receives its reports, until the process exits.
async fn exchange(
    mut socket: UnixStream,
    mut order: watch::Receiver<Order>,
    latest: watch::Sender<Report>,
) -> io::Result<()> {
    let (reader, mut writer) = socket.split();
    let mut lines = BufReader::new(reader).lines();
    loop {
        tokio::select! {
            Ok(()) = order.changed() => {
                let line = channel::line(&*order.borrow_and_update());
                writer.write_all(&line).await?;
            }
            line = lines.next_line() => {
                let Some(line) = line? else { return Ok(()) };
                let report: Report = serde_json::from_str(&line)?;
                if report.order == 0 {
                    order.mark_changed();
                }
                latest.send_replace(report);
            }
        }
    }
}
