//! How open transactions end without a commit: by timeout, by a change of leader, or when the store closes. The outcome is
//! remembered for a while.

use std::{
    collections::BTreeSet,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use tokio::time::Instant;

use super::{Ending, OpenTransaction, Phase, TransactionHost, Transactions, id::Id, lock};

/// How many ended transactions are remembered.
const MAX_ENDED: usize = 10_000;
/// How often to check for expired transactions.
pub(super) const SWEEP_INTERVAL: Duration = Duration::from_secs(1);

impl Transactions {
    /// Ends expired transactions at regular intervals, for as long as the future is polled.
    pub async fn run<H: TransactionHost>(self, store: H) {
        loop {
            tokio::time::sleep(SWEEP_INTERVAL).await;
            self.sweep(store.leads());
        }
    }

    /// Returns a task that ends expired transactions until none is open or all handles are dropped; `None` if such a task runs
    /// already.
    pub fn sweeping(&self, term: Option<u64>) -> Option<impl Future<Output = ()> + Send + use<>> {
        if self.shared.has_sweeper.swap(true, Ordering::SeqCst) {
            return None;
        }
        let shared = Arc::downgrade(&self.shared);
        Some(async move {
            loop {
                tokio::time::sleep(SWEEP_INTERVAL).await;
                let Some(shared) = shared.upgrade() else { return };
                let transactions = Self { shared };
                transactions.sweep(term);
                if transactions.open() == 0 {
                    transactions.shared.has_sweeper.store(false, Ordering::SeqCst);
                    // A transaction may have begun in between, and have found the flag still set.
                    if transactions.open() == 0 || transactions.shared.has_sweeper.swap(true, Ordering::SeqCst) {
                        return;
                    }
                }
            }
        })
    }

    /// The principals with an open transaction that reads a revision older than `revision`.
    pub(crate) fn owners_before(&self, revision: u64) -> Vec<String> {
        let table = lock(&self.shared.table);
        let earlier =
            table.open.values().filter(|open| open.snapshot.as_ref().is_some_and(|view| view.revision() < revision));
        let owners: BTreeSet<&String> = earlier.map(|open| &open.principal).collect();
        owners.into_iter().cloned().collect()
    }

    /// Ends all transactions, because the store is being closed.
    pub fn end_all(&self) {
        let open: Vec<Arc<OpenTransaction>> = lock(&self.shared.table).open.values().cloned().collect();
        for slot in open {
            self.end(&slot, Ending::Aborted("the store was closed; nothing of it was written".into()));
        }
    }

    /// Ends expired transactions and drops those of earlier terms. A transaction with a call in flight, such as its commit, is
    /// left for the next sweep.
    pub(super) fn sweep(&self, term: Option<u64>) {
        let now = Instant::now();
        let slots: Vec<Arc<OpenTransaction>> = lock(&self.shared.table).open.values().cloned().collect();
        for slot in slots {
            let is_from_other_term = term.is_some_and(|term| term != slot.id.term);
            if !is_from_other_term && now < slot.deadline {
                continue;
            }
            let Ok(_turn) = Arc::clone(&slot.turn).try_lock_owned() else { continue };
            if is_from_other_term {
                if *lock(&slot.phase) == Phase::Open {
                    slot.audit_as_failed();
                }
                *lock(&slot.phase) = Phase::Ended;
                lock(&self.shared.table).open.remove(&slot.id);
            } else {
                self.time_out(&slot);
            }
        }
    }

    pub(super) fn time_out(&self, slot: &OpenTransaction) {
        let phase = lock(&slot.phase).clone();
        let ending = match phase {
            Phase::InDoubt(call) => Ending::Unknown(call),
            _ => Ending::Aborted(timed_out(slot.timeout)),
        };
        self.end(slot, ending);
    }

    /// Corrects the ending of a transaction whose outcome was unknown.
    pub(super) fn set_ending(&self, id: &str, ending: Ending) {
        let Ok(id) = id.parse::<Id>() else { return };
        if let Some((_, stored)) = lock(&self.shared.table).ended.get_mut(&id) {
            *stored = ending;
        }
    }

    /// Ends a transaction and remembers how.
    pub(super) fn end(&self, slot: &OpenTransaction, ending: Ending) {
        *lock(&slot.phase) = Phase::Ended;
        if matches!(ending, Ending::RolledBack(_) | Ending::Aborted(_) | Ending::CommitFailed { .. }) {
            slot.audit_as_failed();
        }
        let mut table = lock(&self.shared.table);
        if table.open.remove(&slot.id).is_some() {
            table.ended.insert(slot.id, (slot.principal.clone(), ending));
            table.ended_order.push_back(slot.id);
        }
        while table.ended_order.len() > MAX_ENDED {
            if let Some(oldest) = table.ended_order.pop_front() {
                table.ended.remove(&oldest);
            }
        }
    }
}

impl OpenTransaction {
    /// Records the transaction's calls in the audit trail as failed. They changed nothing, but may have returned data.
    fn audit_as_failed(&self) {
        lock(&self.audit_entries).drain(..).for_each(|audit_entry| audit_entry.audit_as_failed());
    }
}

fn timed_out(timeout: Duration) -> String {
    format!("it timed out after {} ms; nothing of it was written", timeout.as_millis())
}
