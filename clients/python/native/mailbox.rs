//! Brings the outcomes of calls to an event loop of asyncio.
//!
//! The runtime puts outcomes into a list, and makes a socket readable, which the loop watches. So one wake-up of the loop
//! delivers all outcomes that have arrived meanwhile, and the runtime never waits for the interpreter's lock.

use std::{
    collections::HashMap,
    io::{Read, Write},
    os::{
        fd::{AsRawFd, RawFd},
        unix::net::UnixStream,
    },
    sync::{Arc, Mutex},
};

use meshstore_api::Error;
use pyo3::prelude::*;
use tokio::task::AbortHandle;

use crate::{
    failure,
    pending::{Outcome, Pending},
    process::{Home, Owned, locked},
};

/// A future of asyncio, with its value or else its exception.
type Delivery = (Py<PyAny>, Option<Py<PyAny>>, Option<Py<PyAny>>);

/// The calls that one event loop waits for.
#[pyclass(module = "meshstore._native")]
pub(crate) struct Mailbox {
    arrivals: Owned<Arc<Arrivals>>,
    /// By ticket: the future that waits, and the task that works for it.
    waiting: HashMap<u64, (Py<PyAny>, AbortHandle)>,
    tickets: u64,
}

struct Arrivals {
    outcomes: Mutex<Vec<(u64, Option<Outcome>)>>,
    bell: UnixStream,
    ear: UnixStream,
}

/// Delivers an outcome when it is dropped, so that nobody waits forever for a task that has panicked.
struct Letter {
    to: Arc<Arrivals>,
    ticket: u64,
    outcome: Option<Outcome>,
}

impl Drop for Letter {
    fn drop(&mut self) {
        let mut outcomes = locked(&self.to.outcomes);
        outcomes.push((self.ticket, self.outcome.take()));
        let is_first = outcomes.len() == 1;
        drop(outcomes);
        if is_first {
            // This fails only if the socket is full, and then it is readable already.
            let _ = (&self.to.bell).write(&[0]);
        }
    }
}

#[pymethods]
impl Mailbox {
    #[new]
    fn new() -> PyResult<Self> {
        let (bell, ear) = UnixStream::pair()?;
        bell.set_nonblocking(true)?;
        ear.set_nonblocking(true)?;
        let arrivals = Home::current()?.own(Arc::new(Arrivals { outcomes: Mutex::default(), bell, ear }));
        Ok(Self { arrivals, waiting: HashMap::new(), tickets: 0 })
    }

    /// The file descriptor that is readable when there is something to collect.
    fn fileno(&self) -> PyResult<RawFd> {
        Ok(self.arrivals.get()?.ear.as_raw_fd())
    }

    /// Begins work for a future, and returns the ticket with which it can be cancelled.
    fn start(&mut self, pending: &Pending, future: Py<PyAny>) -> PyResult<u64> {
        self.tickets += 1;
        let letter = Letter { to: self.arrivals.get()?.clone(), ticket: self.tickets, outcome: None };
        let mut work = pending.take()?;
        let task = self.arrivals.home.runtime.spawn(async move {
            let mut letter = letter;
            if let Some(work) = work.here() {
                letter.outcome = Some(work.await);
            }
        });
        self.waiting.insert(self.tickets, (future, task.abort_handle()));
        Ok(self.tickets)
    }

    /// Stops the work of a ticket, unless it is done.
    fn cancel(&mut self, ticket: u64) {
        if let (Some((_, task)), Ok(_)) = (self.waiting.remove(&ticket), self.arrivals.get()) {
            task.abort();
        }
    }

    /// Takes the outcomes that have arrived.
    fn collect(this: &Bound<'_, Self>) -> PyResult<Vec<Delivery>> {
        // The borrow ends before values are made: that may run the garbage collector, and with it `cancel`.
        let arrived = this.borrow_mut().arrived()?;
        let py = this.py();
        let deliver = |(future, outcome): (Py<PyAny>, Option<Outcome>)| {
            let broke_off = || Err(failure::of(Error::Unknown("the call broke off inside the client".into())));
            match outcome.map_or_else(broke_off, |outcome| outcome(py)) {
                Ok(value) => (future, Some(value), None),
                Err(error) => (future, None, Some(error.into_value(py).into_any())),
            }
        };
        Ok(arrived.into_iter().map(deliver).collect())
    }
}

impl Mailbox {
    fn arrived(&mut self) -> PyResult<Vec<(Py<PyAny>, Option<Outcome>)>> {
        let arrivals = self.arrivals.get()?;
        // The socket is emptied first: an outcome that arrives after the list was taken makes it readable again.
        let _ = (&arrivals.ear).read(&mut [0; 64]);
        let outcomes = std::mem::take(&mut *locked(&arrivals.outcomes));
        let awaited = |(ticket, outcome)| self.waiting.remove(&ticket).map(|(future, _)| (future, outcome));
        Ok(outcomes.into_iter().filter_map(awaited).collect())
    }
}
