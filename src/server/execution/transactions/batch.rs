//! What a transaction needs for batches of calls: their deduplication, and the end of a provisional transaction.

use std::sync::Arc;

use bytes::Bytes;
use meshstore_api::{Error, Result, model::ReadMode, proto::v1};
use tokio::{sync::OwnedMutexGuard, time::Instant};

use super::{
    CallId, Ending, Lookup, TransactionHost, Transactions,
    commit::{call_id, close_call},
    id::Id,
    lock, not_leading,
};
use crate::execution::Caller;

/// How far the latest batch of a transaction has come. Its calls have no sequence numbers of their own, so a retry continues from here.
#[derive(Default)]
pub(crate) struct BatchProgress {
    batch: Option<CallId>,
    /// The responses to its writes so far.
    pub(crate) responses: Vec<Bytes>,
    /// Set while a write is being made. If the batch is dropped then, nobody knows whether that write is part of the transaction.
    pub(crate) is_writing: bool,
}

/// A batch in which a call has failed.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct FailedBatch {
    batch: CallId,
    /// The number of calls before that one.
    pub(crate) succeeded: usize,
    pub(crate) failure: v1::CallStatus,
}

impl Transactions {
    /// Begins or continues a batch. Other batches of the transaction wait until the result is dropped. `None` if the transaction is
    /// not open.
    ///
    /// Errors: `TransactionAborted` if a batch was interrupted; `Refused` for a late attempt of an earlier batch.
    pub(crate) async fn begin_batch<H: TransactionHost>(
        &self,
        store: &H,
        caller: &Caller,
        id: &str,
    ) -> Result<Option<OwnedMutexGuard<BatchProgress>>> {
        let Lookup::Open(slot) = self.find(store, id, &caller.principal)? else { return Ok(None) };
        let mut progress = Arc::clone(&slot.batch).lock_owned().await;
        if progress.is_writing {
            let reason = "one of its writes was interrupted; nothing of it was written".to_owned();
            self.end(&slot, Ending::Aborted(reason.clone()));
            return Err(Error::TransactionAborted(reason));
        }
        match (progress.batch, call_id(caller)) {
            (Some(latest), Some(batch)) if latest == batch => {}
            (Some(latest), Some(batch)) if latest.session == batch.session && latest.sequence > batch.sequence => {
                return Err(Error::Refused("a later batch of the transaction has been executed".into()));
            }
            (_, batch) => *progress = BatchProgress { batch, ..BatchProgress::default() },
        }
        Ok(Some(progress))
    }

    /// Ends a transaction whose id no caller knows, if it is still open.
    pub(crate) fn abandon(&self, id: &str) {
        let slot = id.parse().ok().and_then(|id: Id| lock(&self.shared.table).open.get(&id).cloned());
        if let Some(slot) = slot {
            self.time_out(&slot);
        }
    }

    /// The error for a call in a transaction that is not open.
    pub(crate) fn not_open<H: TransactionHost>(&self, store: &H, caller: &Caller, id: &str) -> Error {
        self.find(store, id, &caller.principal).map_or_else(|error| error, |lookup| lookup.error(id))
    }

    /// Confirms that a [provisional](super::Options::is_provisional) transaction has read the newest state: its node has led ever
    /// since. Errors: `Unavailable`; those of a read.
    pub(crate) async fn confirm<H: TransactionHost>(store: &H, id: &str, deadline: Instant) -> Result<()> {
        let Id { term, .. } = id.parse()?;
        store.read(ReadMode::Linearizable, None, deadline).await?;
        if store.leads() == Some(term) { Ok(()) } else { Err(not_leading()) }
    }

    /// Whether it is open, and has written nothing.
    pub(crate) fn is_read_only<H: TransactionHost>(&self, store: &H, caller: &Caller, id: &str) -> bool {
        let lookup = self.find(store, id, &caller.principal);
        matches!(lookup, Ok(Lookup::Open(slot)) if lock(&slot.transaction).is_read_only())
    }

    /// Remembers the failure for which a batch has rolled its transaction back.
    pub(crate) fn keep_failure(&self, caller: &Caller, id: &str, response: &v1::BatchResponse) {
        let (Some(batch), Some(failure), Ok(id)) = (call_id(caller), response.failure.clone(), id.parse::<Id>()) else {
            return;
        };
        if let Some((_, Ending::RolledBack(cause))) = lock(&self.shared.table).ended.get_mut(&id) {
            *cause = Some(FailedBatch { batch, succeeded: response.responses.len(), failure });
        }
    }

    /// The failure of an earlier attempt of this batch, if that has ended the transaction.
    pub(crate) fn failed_batch<H: TransactionHost>(&self, store: &H, caller: &Caller, id: &str) -> Option<FailedBatch> {
        let Ok(Lookup::Ended(Ending::RolledBack(cause))) = self.find(store, id, &caller.principal) else { return None };
        cause.filter(|failed| Some(failed.batch) == call_id(caller))
    }

    /// For a retry that commits nothing: the revision at which an earlier attempt has committed. If none has, none ever will.
    /// Errors: those of a write.
    pub(crate) async fn earlier_commit<H: TransactionHost>(store: &H, caller: &Caller) -> Result<Option<u64>> {
        if !caller.is_retry() {
            return Ok(None);
        }
        let unchanged =
            Error::Refused("an earlier attempt of this call has changed nothing: make the call again".into());
        Ok(close_call(store, caller, unchanged).await?.ok())
    }
}
