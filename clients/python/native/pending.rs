//! A Rust future as a Python object. A thread blocks on it, or a mailbox runs it for an event loop.

use std::{pin::Pin, sync::Mutex, time::Duration};

use pyo3::{IntoPyObjectExt, exceptions::PyRuntimeError, prelude::*};

use crate::{
    errors::{self, Failure},
    runtime::{ProcessLocal, ProcessRuntime, locked},
};

/// How often a waiting thread lets Python handle signals, such as Ctrl-C.
const SIGNAL_CHECK_INTERVAL: Duration = Duration::from_millis(50);

/// The outcome of some work. A thread that holds the GIL turns it into a value or an exception.
pub(crate) type Outcome = Box<dyn FnOnce(Python<'_>) -> PyResult<Py<PyAny>> + Send>;
pub(crate) type Work = Pin<Box<dyn Future<Output = Outcome> + Send>>;

/// A future that has not been polled yet. It can be run once.
#[pyclass(frozen, generic, module = "meshstore._native")]
pub(crate) struct Pending(Mutex<Option<ProcessLocal<Work>>>);

impl Pending {
    pub(crate) fn new<T>(
        runtime: ProcessRuntime,
        work: impl Future<Output = Result<T, Failure>> + Send + 'static,
    ) -> Self
    where
        T: for<'py> IntoPyObject<'py> + Send + 'static,
    {
        let work: Work = Box::pin(async move {
            let result = work.await;
            Box::new(move |py: Python<'_>| result?.into_py_any(py)) as Outcome
        });
        Self(Mutex::new(Some(runtime.bind(work))))
    }

    pub(crate) fn take(&self) -> PyResult<ProcessLocal<Work>> {
        locked(&self.0).take().ok_or_else(|| PyRuntimeError::new_err("this call has already been made"))
    }
}

#[pymethods]
impl Pending {
    /// Does the work on this thread, without the GIL. An exception raised by a signal handler cancels it.
    fn wait(&self, py: Python<'_>) -> PyResult<Py<PyAny>> {
        let mut local = self.take()?;
        let runtime = local.runtime.tokio;
        loop {
            let work = local.get_mut().ok_or_else(errors::used_after_fork)?;
            match py.detach(|| runtime.block_on(async { tokio::time::timeout(SIGNAL_CHECK_INTERVAL, work).await })) {
                Ok(outcome) => return outcome(py),
                Err(_) => py.check_signals()?,
            }
        }
    }
}
