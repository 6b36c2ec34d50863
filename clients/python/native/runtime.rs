//! Fork safety: the tokio runtime of this process, and the values that belong to it.
//!
//! A child of `fork` inherits memory, but no threads. So it starts a runtime of its own, refuses to use what it has
//! inherited, and never drops inherited values: dropping them could wait for a mutex that a vanished thread holds, or
//! release a lock of the parent.

use std::{
    process,
    sync::{Mutex, MutexGuard, PoisonError},
};

use pyo3::PyResult;
use tokio::runtime::{Builder, Runtime};

use crate::errors;

/// Locked only by threads that hold the GIL, so never during a `fork`.
static CURRENT: Mutex<Option<ProcessRuntime>> = Mutex::new(None);

/// A tokio runtime, and the process that started it.
#[derive(Clone, Copy)]
pub(crate) struct ProcessRuntime {
    pid: u32,
    pub(crate) tokio: &'static Runtime,
}

impl ProcessRuntime {
    /// The runtime of this process. The first call starts it, and it runs until the process ends.
    pub(crate) fn current() -> PyResult<Self> {
        let mut current = locked(&CURRENT);
        if let Some(runtime) = current.filter(|runtime| runtime.pid == process::id()) {
            return Ok(runtime);
        }
        // One worker thread is enough for a Python interpreter, and more would only wake each other.
        let tokio = Builder::new_multi_thread().worker_threads(1).thread_name("meshstore").enable_all().build()?;
        Ok(*current.insert(Self { pid: process::id(), tokio: Box::leak(Box::new(tokio)) }))
    }

    /// Ties a value to this process and runtime.
    pub(crate) fn bind<T>(self, value: T) -> ProcessLocal<T> {
        ProcessLocal { runtime: self, value: Some(value) }
    }
}

/// A value that is used only in its process, and dropped within its runtime, where it can clean up in the background.
pub(crate) struct ProcessLocal<T> {
    pub(crate) runtime: ProcessRuntime,
    /// `None` only during the drop.
    value: Option<T>,
}

impl<T> ProcessLocal<T> {
    /// The value. Raises `Closed` in a child process.
    pub(crate) fn get(&self) -> PyResult<&T> {
        self.value.as_ref().filter(|_| self.runtime.pid == process::id()).ok_or_else(errors::used_after_fork)
    }

    /// The value; `None` in a child process. Unlike [`get`](Self::get) it does not need Python.
    pub(crate) fn get_mut(&mut self) -> Option<&mut T> {
        self.value.as_mut().filter(|_| self.runtime.pid == process::id())
    }
}

impl<T> Drop for ProcessLocal<T> {
    fn drop(&mut self) {
        let value = self.value.take();
        if self.runtime.pid == process::id() {
            let _context = self.runtime.tokio.enter();
            drop(value);
        } else {
            std::mem::forget(value);
        }
    }
}

/// Locks a mutex. A poisoned one is safe to use: each of ours guards a value that is changed in one step.
pub(crate) fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
