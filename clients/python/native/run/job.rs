//! The handler of the Rust runner: it passes each job to Python, which reports its result.

use std::sync::{Arc, Mutex};

use meshstore_client::run::{self, Handler};
use pyo3::{exceptions::PyRuntimeError, prelude::*};

use super::events::{Event, Events};
use crate::{
    connection::Connection,
    errors,
    receive::DeliveryFields,
    runtime::{ProcessLocal, ProcessRuntime, locked},
};

/// A message that Python must handle.
#[pyclass(frozen, module = "meshstore._native")]
pub(crate) struct Job {
    #[pyo3(get)]
    id: u64,
    /// `None` once it is finished. A thread cannot be cancelled, so one that has timed out still counts against the concurrency.
    unfinished: ProcessLocal<Mutex<Option<run::Job>>>,
}

impl Job {
    fn new(runtime: ProcessRuntime, job: run::Job) -> Self {
        Self { id: job.id(), unfinished: runtime.bind(Mutex::new(Some(job))) }
    }

    fn read<T>(&self, read: impl FnOnce(&run::Job) -> T) -> PyResult<T> {
        locked(self.unfinished.get()?).as_ref().map(read).ok_or_else(|| PyRuntimeError::new_err("this job is finished"))
    }
}

#[pymethods]
impl Job {
    /// The message.
    fn delivery(&self) -> PyResult<DeliveryFields> {
        self.read(|job| DeliveryFields::of(job.delivery()))?.map_err(errors::to_exception)
    }

    /// The lease of the presence that has claimed the message.
    fn lease(&self) -> PyResult<u64> {
        self.read(|job| job.delivery().lease())
    }

    /// A handle with the fence of that presence.
    fn connection(&self) -> PyResult<Connection> {
        Ok(Connection(self.unfinished.runtime.bind(self.read(|job| job.delivery().client().clone())?)))
    }

    /// Whether the runner no longer waits for the result.
    fn is_cancelled(&self) -> PyResult<bool> {
        self.read(run::Job::is_cancelled)
    }

    /// Lets the runner settle the message according to the handler's result, unless the handler has already settled it. Returns the
    /// next job for the same thread or task, if a message is prefetched.
    fn finish(&self, failure: Option<String>, is_settled: bool) -> PyResult<Option<Self>> {
        let Some(job) = locked(self.unfinished.get()?).take() else { return Ok(None) };
        if is_settled {
            job.delivery().mark_settled();
        }
        let runtime = self.unfinished.runtime;
        let _context = runtime.tokio.enter();
        Ok(job.finish(failure).map(|next| Self::new(runtime, next)))
    }
}

pub(super) struct PythonHandler {
    pub(super) runtime: ProcessRuntime,
    pub(super) events: Events,
}

impl Handler for PythonHandler {
    fn start(self: Arc<Self>, job: run::Job) {
        self.events.push(Event::Job(Box::new(Job::new(self.runtime, job))));
    }

    fn cancel(&self, id: u64) {
        self.events.push(Event::Cancelled(id));
    }
}
