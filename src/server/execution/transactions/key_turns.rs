//! Serializes calls that read and write the same key. Their guards keep them correct without that, but of a hundred that are in
//! flight together only one could succeed, and the others would fill the log with their attempts.

use meshstore_api::Result;
use tokio::{
    sync::{Mutex, MutexGuard},
    time::Instant,
};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use crate::execution::wait_for_turn;

/// The number of locks that all keys share (lock striping).
const STRIPES: usize = 1_024;

pub(crate) struct KeyTurns(Vec<Mutex<()>>);

impl Default for KeyTurns {
    fn default() -> Self {
        Self((0..STRIPES).map(|_| Mutex::default()).collect())
    }
}

impl KeyTurns {
    /// Locks the stripe of a key until the returned guard is dropped. Errors: `DeadlineExceeded`.
    pub(crate) async fn wait(
        &self,
        namespace: &str,
        key: &str,
        deadline: Instant,
    ) -> Result<Option<MutexGuard<'_, ()>>> {
        let hash = xxh3_64_with_seed(key.as_bytes(), xxh3_64(namespace.as_bytes()));
        let Some(lock) = self.0.get((hash % STRIPES as u64) as usize) else { return Ok(None) };
        wait_for_turn(lock, "other calls that change the same value", deadline).await.map(Some)
    }
}
