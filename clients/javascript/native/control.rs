//! Options of some calls to a cluster: the fence of a lock, and a way to abort them.

use std::sync::Arc;

use meshstore_api::{Error, Result, model::lease::Fence, proto::v1};
use napi_derive::napi;
use prost::Message as _;
use tokio::sync::Notify;

use crate::open::Backend;

/// Fences and aborts one call.
#[napi]
#[derive(Clone, Default)]
pub struct CallControl {
    fence: Option<Fence>,
    aborted: Arc<Notify>,
}

#[napi]
impl CallControl {
    /// Takes an encoded `Fence`, if the call depends on a lock.
    #[napi(constructor)]
    pub fn new(fence: Option<&[u8]>) -> napi::Result<Self> {
        let fence = fence.map(v1::Fence::decode).transpose();
        let fence = fence.map_err(|error| napi::Error::from_reason(error.to_string()))?;
        Ok(Self { fence: fence.map(|v1::Fence { lock, token }| Fence { lock, token }), aborted: Arc::default() })
    }

    /// Aborts the call, so that it makes no further attempt.
    #[napi]
    pub fn abort(&self) {
        self.aborted.notify_one();
    }
}

impl CallControl {
    /// Runs the call. A call to an embedded store always runs to completion, since the package's watches need its
    /// outcome.
    pub(crate) async fn run<F>(self, backend: Backend, call: impl FnOnce(Backend) -> F) -> Result<Vec<u8>>
    where
        F: Future<Output = Result<Vec<u8>>>,
    {
        let client = match (backend, self.fence) {
            (Backend::Cluster(client), Some(fence)) => client.with_fence(fence),
            (Backend::Cluster(client), None) => client,
            (embedded @ Backend::Embedded(_), _) => return call(embedded).await,
        };
        tokio::select! {
            response = call(Backend::Cluster(client)) => response,
            () = self.aborted.notified() => Err(Error::Unexpected("the caller has aborted the call".into())),
        }
    }
}
