//! Background work as step functions. The log writer, the flusher, the merger and the compactor are each a [`Worker`],
//! which does one bounded step at a time and returns when the next is due. In production each worker has a thread, in
//! the simulation a task. Both run [`drive`], so the same seed gives the same order of steps.

use std::{cell::Cell, sync::Arc, thread, time::Duration};

use meshstore_api::error::Fault;
use tokio::{
    runtime::{Handle, RuntimeFlavor},
    sync::{Notify, oneshot},
};

/// When a worker's next step is due.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// Immediately, because there is more to do.
    Again,
    /// When its signal is raised.
    Wait,
    /// When its signal is raised, or after this time.
    WaitFor(Duration),
    /// Never: the worker has finished.
    Done,
}

/// Background work. A fault ends the worker and stops the node.
pub trait Worker: Send + 'static {
    /// Does one bounded piece of work. It may block on files, but not on other workers.
    fn step(&mut self) -> Result<Step, Fault>;
}

/// Wakes a worker. Cheap to clone. A signal that is raised while the worker runs is not lost.
#[derive(Clone, Default)]
pub struct Signal(Arc<Notify>);

impl Signal {
    /// Wakes the worker.
    pub fn raise(&self) {
        self.0.notify_one();
    }

    /// Waits until it is raised.
    pub async fn raised(&self) {
        self.0.notified().await;
    }
}

/// Runs workers.
pub trait Executor: Send + Sync + 'static {
    /// Starts a worker. The returned receiver resolves with its result when it ends.
    fn start(&self, name: &'static str, worker: Box<dyn Worker>, signal: Signal) -> Running;
}

/// Resolves when a started worker ends: with its result, or with a channel error if the worker was torn down with its
/// runtime or has panicked.
pub type Running = oneshot::Receiver<Result<(), Fault>>;

/// Steps a worker until it is done.
pub async fn drive(mut worker: Box<dyn Worker>, signal: Signal) -> Result<(), Fault> {
    loop {
        match worker.step()? {
            Step::Again => tokio::task::yield_now().await,
            Step::Wait => signal.raised().await,
            // It does not matter whether the signal or the timeout came first.
            Step::WaitFor(time) => drop(tokio::time::timeout(time, signal.raised()).await),
            Step::Done => return Ok(()),
        }
    }
}

/// Runs each worker in a thread.
#[derive(Default)]
pub struct Threads {}

impl Executor for Threads {
    fn start(&self, name: &'static str, worker: Box<dyn Worker>, signal: Signal) -> Running {
        let (sender, running) = oneshot::channel();
        let body = move || {
            let ended = match tokio::runtime::Builder::new_current_thread().enable_time().build() {
                Ok(runtime) => runtime.block_on(drive(worker, signal)),
                Err(error) => Err(Fault::new(format!("cannot start the {name} thread: {error}"))),
            };
            // Sending fails if the node has already ended.
            let _ = sender.send(ended);
        };
        // If the thread cannot be started, the sender is dropped with the closure, which the receiver notices.
        drop(thread::Builder::new().name(name.into()).spawn(body));
        running
    }
}

/// Runs each worker as a task of the current runtime, for the simulation.
#[derive(Default)]
pub struct Tasks {}

impl Executor for Tasks {
    fn start(&self, _name: &'static str, worker: Box<dyn Worker>, signal: Signal) -> Running {
        let (sender, running) = oneshot::channel();
        tokio::spawn(async move {
            // Sending fails if the node has already ended.
            let _ = sender.send(drive(worker, signal).await);
        });
        running
    }
}

/// Runs blocking work as a worker of its own and waits for its result: in a thread in production, in a task in the simulation.
/// Errors: the fault that `work` returns, or a fault if it panicked.
pub async fn run_blocking<T: Send + 'static>(
    executor: &dyn Executor,
    name: &'static str,
    work: impl FnOnce() -> Result<T, Fault> + Send + 'static,
) -> Result<T, Fault> {
    let (sender, result) = oneshot::channel();
    let once = Once { work: Some((work, sender)) };
    let running = executor.start(name, Box::new(once), Signal::default());
    match result.await {
        Ok(value) => Ok(value),
        Err(_) => match running.await {
            Ok(Err(fault)) => Err(fault),
            _ => Err(Fault::new(format!("the {name} thread ended unexpectedly (see the log for a panic)"))),
        },
    }
}

struct Once<W, T> {
    work: Option<(W, oneshot::Sender<T>)>,
}

impl<T: Send + 'static, W: FnOnce() -> Result<T, Fault> + Send + 'static> Worker for Once<W, T> {
    fn step(&mut self) -> Result<Step, Fault> {
        if let Some((work, sender)) = self.work.take() {
            // Sending fails if nobody waits for the result any more.
            let _ = sender.send(work()?);
        }
        Ok(Step::Done)
    }
}

/// Runs long work, or work that waits for apply, without blocking other tasks of the same thread.
pub fn blocking<T>(work: impl FnOnce() -> T) -> T {
    match Handle::try_current().map(|handle| handle.runtime_flavor()) {
        Ok(RuntimeFlavor::MultiThread) => tokio::task::block_in_place(work),
        _ => work(),
    }
}

thread_local! {
    static IS_NODE_THREAD: Cell<bool> = const { Cell::new(false) };
}

/// Marks the calling thread as part of a runtime that the node has built itself.
pub fn mark_node_thread() {
    IS_NODE_THREAD.set(true);
}

/// Like [`blocking`], but only on a [marked](mark_node_thread) thread. A program that embeds a node may call it from a `LocalSet`,
/// where tokio cannot move the other tasks away.
pub fn blocking_on_node_thread<T>(work: impl FnOnce() -> T) -> T {
    if IS_NODE_THREAD.get() { blocking(work) } else { work() }
}
