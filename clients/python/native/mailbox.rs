//! A completion queue that delivers the outcomes of calls to an event loop of asyncio or gevent (the self-pipe trick).
//!
//! The runtime puts outcomes into a list, and makes a socket readable, which the loop watches. So one wake-up of the loop
//! delivers all outcomes that have arrived meanwhile, and the runtime never waits for the GIL.

use std::{
    collections::HashMap,
    io::{Read, Write},
    sync::{Arc, Mutex},
};

use meshstore_api::Error;
use pyo3::prelude::*;
use tokio::task::AbortHandle;

use crate::{
    errors,
    pending::{Outcome, Pending},
    runtime::{ProcessLocal, ProcessRuntime, locked},
    socket_pair::{self, Descriptor, Socket},
};

/// A future of the event loop, with either its value or its exception.
type Delivery = (Py<PyAny>, Option<Py<PyAny>>, Option<Py<PyAny>>);

/// The calls that one event loop waits for.
#[pyclass(module = "meshstore._native")]
pub(crate) struct Mailbox {
    queue: ProcessLocal<Arc<CompletionQueue>>,
    /// The waiting future and the task that computes its outcome, keyed by ticket.
    waiting: HashMap<u64, (Py<PyAny>, AbortHandle)>,
    last_ticket: u64,
    /// The tasks whose outcomes have not been taken yet, cancelled ones included.
    uncollected: usize,
}

/// The outcomes that the event loop has yet to collect, and the socket pair that wakes it.
struct CompletionQueue {
    /// Each ticket with its outcome, which is `None` if the task panicked or was aborted.
    outcomes: Mutex<Vec<(u64, Option<Outcome>)>>,
    wakeup_writer: Socket,
    wakeup_reader: Socket,
}

/// Delivers an outcome when it is dropped, so that nobody waits forever for a task that has panicked.
struct CompletionGuard {
    queue: Arc<CompletionQueue>,
    ticket: u64,
    outcome: Option<Outcome>,
}

impl Drop for CompletionGuard {
    fn drop(&mut self) {
        let mut outcomes = locked(&self.queue.outcomes);
        outcomes.push((self.ticket, self.outcome.take()));
        let is_first = outcomes.len() == 1;
        drop(outcomes);
        if is_first {
            // This fails only if the socket is full, and then it is readable already.
            let _ = (&self.queue.wakeup_writer).write(&[0]);
        }
    }
}

#[pymethods]
impl Mailbox {
    #[new]
    fn new() -> PyResult<Self> {
        let (wakeup_writer, wakeup_reader) = socket_pair::connect()?;
        wakeup_writer.set_nonblocking(true)?;
        wakeup_reader.set_nonblocking(true)?;
        let queue = ProcessRuntime::current()?.bind(Arc::new(CompletionQueue {
            outcomes: Mutex::default(),
            wakeup_writer,
            wakeup_reader,
        }));
        Ok(Self { queue, waiting: HashMap::new(), last_ticket: 0, uncollected: 0 })
    }

    /// The file descriptor that is readable when there is something to collect.
    fn fileno(&self) -> PyResult<Descriptor> {
        Ok(socket_pair::descriptor(&self.queue.get()?.wakeup_reader))
    }

    /// Spawns a task that completes `future`, and returns a ticket for cancelling it.
    fn start(&mut self, pending: &Pending, future: Py<PyAny>) -> PyResult<u64> {
        self.last_ticket += 1;
        let completion = CompletionGuard { queue: self.queue.get()?.clone(), ticket: self.last_ticket, outcome: None };
        self.uncollected += 1;
        let mut work = pending.take()?;
        let task = self.queue.runtime.tokio.spawn(async move {
            let mut completion = completion;
            if let Some(work) = work.get_mut() {
                completion.outcome = Some(work.await);
            }
        });
        self.waiting.insert(self.last_ticket, (future, task.abort_handle()));
        Ok(self.last_ticket)
    }

    /// Aborts the task of a ticket, unless it is done.
    fn cancel(&mut self, ticket: u64) {
        if let Some((_, task)) = self.waiting.remove(&ticket)
            && self.queue.get().is_ok()
        {
            task.abort();
        }
    }

    /// Whether no outcome is left to collect. The outcome of a cancelled call counts too: it may be a lock, which must
    /// be dropped.
    fn is_idle(&self) -> bool {
        self.uncollected == 0
    }

    /// Takes the outcomes that have arrived.
    fn collect(this: &Bound<'_, Self>) -> PyResult<Vec<Delivery>> {
        // End the borrow before creating Python values: that may run the garbage collector, which may call `cancel`.
        let completed = this.borrow_mut().take_completed()?;
        let py = this.py();
        let deliver = |(future, outcome): (Py<PyAny>, Option<Outcome>)| {
            let aborted = || Err(errors::to_exception(Error::Unknown("the call broke off inside the client".into())));
            match outcome.map_or_else(aborted, |outcome| outcome(py)) {
                Ok(value) => (future, Some(value), None),
                Err(error) => (future, None, Some(error.into_value(py).into_any())),
            }
        };
        Ok(completed.into_iter().map(deliver).collect())
    }
}

impl Mailbox {
    fn take_completed(&mut self) -> PyResult<Vec<(Py<PyAny>, Option<Outcome>)>> {
        let queue = self.queue.get()?;
        // The socket is emptied first: an outcome that arrives after the list was taken makes it readable again.
        let _ = (&queue.wakeup_reader).read(&mut [0; 64]);
        let outcomes = std::mem::take(&mut *locked(&queue.outcomes));
        self.uncollected -= outcomes.len();
        let awaited = |(ticket, outcome)| self.waiting.remove(&ticket).map(|(future, _)| (future, outcome));
        Ok(outcomes.into_iter().filter_map(awaited).collect())
    }
}
