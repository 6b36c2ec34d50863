//! Calls that a destructor spawns in the background, such as releasing the claims of a cancelled receive.
//!
//! They are best effort: without them a timeout on the cluster has the same effect, later. A process that is about to exit waits
//! for them in [`Client::close_session`](crate::Client::close_session).

use meshstore_api::Result;
use tokio::{runtime::Handle, sync::watch};

/// The running cleanups of a client. Each holds a receiver of this channel.
#[derive(Default)]
pub(crate) struct Cleanups(watch::Sender<()>);

impl Cleanups {
    /// Starts a cleanup, unless there is no runtime.
    pub(crate) fn spawn(&self, cleanup: impl Future<Output = Result<()>> + Send + 'static) {
        let Ok(runtime) = Handle::try_current() else { return };
        let running = self.0.subscribe();
        runtime.spawn(async move {
            if let Err(error) = cleanup.await {
                tracing::debug!(%error, "a cleanup failed");
            }
            drop(running);
        });
    }

    /// Waits until no cleanup is running.
    pub(crate) async fn finished(&self) {
        self.0.closed().await;
    }
}
