//! Work that has not begun yet, and how a thread waits for it.

use std::{pin::Pin, sync::Mutex, time::Duration};

use pyo3::{IntoPyObjectExt, exceptions::PyRuntimeError, prelude::*};

use crate::{
    failure::{self, Failure},
    process::{Home, Owned, locked},
};

/// How often a waiting thread lets Python handle signals, such as Ctrl-C.
const SIGNALS: Duration = Duration::from_millis(50);

/// The outcome of some work. A thread that holds the interpreter's lock turns it into a value or an exception.
pub(crate) type Outcome = Box<dyn FnOnce(Python<'_>) -> PyResult<Py<PyAny>> + Send>;
pub(crate) type Work = Pin<Box<dyn Future<Output = Outcome> + Send>>;

/// Work that begins when somebody waits for it.
#[pyclass(frozen, generic, module = "meshstore._native")]
pub(crate) struct Pending(Mutex<Option<Owned<Work>>>);

impl Pending {
    pub(crate) fn of<T>(home: Home, work: impl Future<Output = Result<T, Failure>> + Send + 'static) -> Self
    where
        T: for<'py> IntoPyObject<'py> + Send + 'static,
    {
        let work: Work = Box::pin(async move {
            let result = work.await;
            Box::new(move |py: Python<'_>| result?.into_py_any(py)) as Outcome
        });
        Self(Mutex::new(Some(home.own(work))))
    }

    pub(crate) fn take(&self) -> PyResult<Owned<Work>> {
        locked(&self.0).take().ok_or_else(|| PyRuntimeError::new_err("this call has already been made"))
    }
}

#[pymethods]
impl Pending {
    /// Does the work on this thread, without the interpreter's lock. An exception of a signal handler cancels it.
    fn wait(&self, py: Python<'_>) -> PyResult<Py<PyAny>> {
        let mut owned = self.take()?;
        let runtime = owned.home.runtime;
        loop {
            let work = owned.here().ok_or_else(failure::inherited)?;
            match py.detach(|| runtime.block_on(async { tokio::time::timeout(SIGNALS, work).await })) {
                Ok(outcome) => return outcome(py),
                Err(_) => py.check_signals()?,
            }
        }
    }
}
