//! A lease, a lock or a presence that the runtime keeps alive, even while Python code holds the GIL.

use std::{pin::Pin, sync::Mutex, time::Duration};

use meshstore_client::{LeaseHandle, LockGuard, Presence};
use pyo3::{exceptions::PyRuntimeError, prelude::*};

use crate::{
    connection::Connection,
    pending::Pending,
    runtime::{ProcessLocal, ProcessRuntime, locked},
};

enum Resource {
    Lease(Box<LeaseHandle>),
    Lock(Box<LockGuard>),
    Presence(Box<Presence>),
}

/// A lease, alone or with the lock or the presence that it holds.
#[pyclass(frozen, module = "meshstore._native")]
pub(crate) struct LeaseGuard {
    /// `None` once it was released.
    resource: ProcessLocal<Mutex<Option<Resource>>>,
    /// The id of the lease.
    #[pyo3(get)]
    lease: u64,
    /// The fencing token; 0 for a lease alone.
    #[pyo3(get)]
    token: u64,
}

impl LeaseGuard {
    pub(crate) fn from_lease(runtime: ProcessRuntime, lease: LeaseHandle) -> Self {
        Self { lease: lease.id(), token: 0, resource: runtime.bind(Mutex::new(Some(Resource::Lease(lease.into())))) }
    }

    pub(crate) fn from_lock(runtime: ProcessRuntime, guard: LockGuard) -> Self {
        Self {
            lease: guard.lease(),
            token: guard.token(),
            resource: runtime.bind(Mutex::new(Some(Resource::Lock(guard.into())))),
        }
    }

    pub(crate) fn from_presence(runtime: ProcessRuntime, presence: Presence) -> Self {
        Self {
            lease: presence.lease(),
            token: presence.token(),
            resource: runtime.bind(Mutex::new(Some(Resource::Presence(presence.into())))),
        }
    }
}

#[pymethods]
impl LeaseGuard {
    /// A handle whose writes are refused once the lock or the presence is lost.
    fn fenced(&self) -> PyResult<Connection> {
        match &*locked(self.resource.get()?) {
            Some(Resource::Lock(guard)) => Ok(Connection(self.resource.runtime.bind(guard.client()))),
            Some(Resource::Presence(presence)) => Ok(Connection(self.resource.runtime.bind(presence.client().clone()))),
            _ => Err(PyRuntimeError::new_err("this lease holds no lock")),
        }
    }

    /// The address of the node that is present.
    fn address(&self) -> PyResult<String> {
        match &*locked(self.resource.get()?) {
            Some(Resource::Presence(presence)) => Ok(presence.address().into()),
            _ => Err(PyRuntimeError::new_err("this lease holds no presence")),
        }
    }

    fn is_lost(&self) -> PyResult<bool> {
        Ok(match &*locked(self.resource.get()?) {
            Some(Resource::Lease(lease)) => lease.is_lost(),
            Some(Resource::Lock(guard)) => guard.is_lost(),
            Some(Resource::Presence(presence)) => presence.is_lost(),
            None => true,
        })
    }

    /// Whether a presence is lost because it could not be renewed in time.
    fn has_timed_out(&self) -> PyResult<bool> {
        Ok(matches!(&*locked(self.resource.get()?), Some(Resource::Presence(presence)) if presence.has_timed_out()))
    }

    /// Waits until the lease may have expired, and returns whether that happened in time.
    fn lost(&self, wait_ms: u64) -> PyResult<Pending> {
        let lost: Pin<Box<dyn Future<Output = ()> + Send>> = match &*locked(self.resource.get()?) {
            Some(Resource::Lease(lease)) => Box::pin(lease.lost()),
            Some(Resource::Lock(guard)) => Box::pin(guard.lost()),
            Some(Resource::Presence(presence)) => Box::pin(presence.lost()),
            None => Box::pin(async {}),
        };
        let time = Duration::from_millis(wait_ms);
        Ok(Pending::new(self.resource.runtime, async move { Ok(tokio::time::timeout(time, lost).await.is_ok()) }))
    }

    /// Revokes the lease, which releases its lock or ends its presence.
    fn release(&self) -> PyResult<Pending> {
        let resource = locked(self.resource.get()?).take();
        Ok(Pending::new(self.resource.runtime, async move {
            match resource {
                Some(Resource::Lease(lease)) => Ok(lease.revoke().await?),
                Some(Resource::Lock(guard)) => Ok(guard.release().await?),
                Some(Resource::Presence(presence)) => Ok(presence.leave().await?),
                None => Ok(()),
            }
        }))
    }
}
