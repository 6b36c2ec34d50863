//! The runtime of this process, and the values that belong to it.
//!
//! A child of `fork` inherits memory, but no threads. So it starts a runtime of its own, refuses to use what it has inherited,
//! and never drops it: that could wait for a mutex that a vanished thread holds, or release a lock of the parent.

use std::{
    process,
    sync::{Mutex, MutexGuard, PoisonError},
};

use pyo3::PyResult;
use tokio::runtime::{Builder, Runtime};

use crate::failure;

/// Locked only by threads that hold the interpreter's lock, so never during a `fork`.
static CURRENT: Mutex<Option<Home>> = Mutex::new(None);

/// A process and its runtime.
#[derive(Clone, Copy)]
pub(crate) struct Home {
    process: u32,
    pub(crate) runtime: &'static Runtime,
}

impl Home {
    /// The home of this process. The first call starts the runtime, which runs until the process ends.
    pub(crate) fn current() -> PyResult<Self> {
        let mut current = locked(&CURRENT);
        if let Some(home) = current.filter(|home| home.process == process::id()) {
            return Ok(home);
        }
        // One thread keeps up with an interpreter, and more would only wake each other.
        let runtime = Builder::new_multi_thread().worker_threads(1).thread_name("meshstore").enable_all().build()?;
        Ok(*current.insert(Self { process: process::id(), runtime: Box::leak(Box::new(runtime)) }))
    }

    pub(crate) fn own<T>(self, value: T) -> Owned<T> {
        Owned { home: self, value: Some(value) }
    }
}

/// A value that is used only in its process, and dropped within its runtime, where it can clean up in the background.
pub(crate) struct Owned<T> {
    pub(crate) home: Home,
    /// `None` only during the drop.
    value: Option<T>,
}

impl<T> Owned<T> {
    pub(crate) fn get(&self) -> PyResult<&T> {
        self.value.as_ref().filter(|_| self.home.process == process::id()).ok_or_else(failure::inherited)
    }

    /// The value; `None` in a child process. Unlike [`get`](Self::get) it does not need Python.
    pub(crate) fn here(&mut self) -> Option<&mut T> {
        self.value.as_mut().filter(|_| self.home.process == process::id())
    }
}

impl<T> Drop for Owned<T> {
    fn drop(&mut self) {
        let value = self.value.take();
        if self.home.process == process::id() {
            let _runtime = self.home.runtime.enter();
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
