//! A limit on the values of all namespaces together. The core only enforces per-scope limits, so writes are serialized
//! here and checked before they are proposed.

use meshstore_api::{
    Error, Result,
    error::Cause,
    limits,
    model::{
        Key, ReadMode, keyspace,
        transaction::{Operation, Transaction},
    },
};
use meshstore_server::execution::Core;
use tokio::{
    sync::{Mutex, MutexGuard},
    time::Instant,
};

use super::Local;

pub(super) struct Capacity {
    pub(super) max_values: u64,
    write_lock: Mutex<()>,
}

impl Local {
    /// Sets the limit of a store that has none.
    pub(crate) fn limit_values(&self, max_values: u64) {
        self.capacity.get_or_init(|| Capacity { max_values, write_lock: Mutex::default() });
    }

    /// Checks the capacity for a transaction. Hold the returned guard until the transaction is applied. Errors:
    /// `ResourceExhausted`.
    pub(super) async fn check_capacity(
        &self,
        transaction: &Transaction,
        deadline: Instant,
    ) -> Result<Option<MutexGuard<'_, ()>>> {
        let Some(Capacity { max_values, write_lock }) = self.capacity.get() else { return Ok(None) };
        let guard = write_lock.lock().await;
        // A read first deletes expired values, so they are not counted.
        let (view, _) = self.read(ReadMode::Linearizable, None, deadline).await?;
        let is_value = |key: &Key| key.scope().keyspace == keyspace::VALUES;
        let mut created = 0;
        let mut deleted = 0;
        for operation in &transaction.then {
            match operation {
                Operation::Put { key, .. } if is_value(key) && view.record(key)?.is_none() => created += 1,
                Operation::Delete { key } if is_value(key) && view.record(key)?.is_some() => deleted += 1,
                _ => {}
            }
        }
        if created > deleted && self.count_values() + created - deleted > *max_values {
            let reason =
                format!("the store has a capacity of {max_values} values; delete some, or open it with a greater one");
            return Err(Error::ResourceExhausted {
                cause: Cause::Quota,
                reason,
                retry_after_ms: limits::DEADLINE_MAX_MS,
            });
        }
        Ok(Some(guard))
    }

    fn count_values(&self) -> u64 {
        let state = self.state();
        let namespaces = state.meta().scopes.iter().filter(|(id, _)| id.keyspace == keyspace::VALUES);
        namespaces.map(|(_, scope)| scope.account.count).sum()
    }
}
