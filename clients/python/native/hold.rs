//! A lease or a lock that the runtime keeps alive, whatever Python does meanwhile.

use std::{pin::Pin, sync::Mutex, time::Duration};

use meshstore_client::{KeptLease, LockGuard};
use pyo3::{exceptions::PyRuntimeError, prelude::*};

use crate::{
    connection::Connection,
    pending::Pending,
    process::{Home, Owned, locked},
};

enum Kept {
    Lease(KeptLease),
    Lock(Box<LockGuard>),
}

/// A lease, alone or with the lock that it holds.
#[pyclass(frozen, module = "meshstore._native")]
pub(crate) struct Hold {
    /// `None` once it was released.
    kept: Owned<Mutex<Option<Kept>>>,
    /// The id of the lease.
    #[pyo3(get)]
    lease: u64,
    /// The fencing token; 0 without a lock.
    #[pyo3(get)]
    token: u64,
}

impl Hold {
    pub(crate) fn of_lease(home: Home, lease: KeptLease) -> Self {
        Self { lease: lease.id(), token: 0, kept: home.own(Mutex::new(Some(Kept::Lease(lease)))) }
    }

    pub(crate) fn of_lock(home: Home, guard: LockGuard) -> Self {
        Self { lease: guard.lease(), token: guard.token(), kept: home.own(Mutex::new(Some(Kept::Lock(guard.into())))) }
    }
}

#[pymethods]
impl Hold {
    /// A handle whose writes are refused once the lock is lost.
    fn fenced(&self) -> PyResult<Connection> {
        match &*locked(self.kept.get()?) {
            Some(Kept::Lock(guard)) => Ok(Connection(self.kept.home.own(guard.client()))),
            _ => Err(PyRuntimeError::new_err("this lease holds no lock")),
        }
    }

    fn is_lost(&self) -> PyResult<bool> {
        Ok(match &*locked(self.kept.get()?) {
            Some(Kept::Lease(lease)) => lease.is_lost(),
            Some(Kept::Lock(guard)) => guard.is_lost(),
            None => true,
        })
    }

    /// Waits until the lease may have expired, and returns whether that happened in time.
    fn lost(&self, wait_ms: u64) -> PyResult<Pending> {
        let lost: Pin<Box<dyn Future<Output = ()> + Send>> = match &*locked(self.kept.get()?) {
            Some(Kept::Lease(lease)) => Box::pin(lease.lost()),
            Some(Kept::Lock(guard)) => Box::pin(guard.lost()),
            None => Box::pin(async {}),
        };
        let time = Duration::from_millis(wait_ms);
        Ok(Pending::of(self.kept.home, async move { Ok(tokio::time::timeout(time, lost).await.is_ok()) }))
    }

    /// Revokes the lease, which releases its lock.
    fn release(&self) -> PyResult<Pending> {
        let kept = locked(self.kept.get()?).take();
        Ok(Pending::of(self.kept.home, async move {
            match kept {
                Some(Kept::Lease(lease)) => Ok(lease.revoke().await?),
                Some(Kept::Lock(guard)) => Ok(guard.release().await?),
                None => Ok(()),
            }
        }))
    }
}
