//! The consistency check of replicas by state hash ([`meshstore_raft::monitor::divergence`]), and the recovery if they
//! differ.
//!
//! The leader asks the voters for the hash of their state at each index that is due, and writes the majority's into the log. A
//! node with another hash stops serving at once, transfers leadership if it leads, marks its storage, and restarts. The mark
//! counts as damage, so the storage is fetched from a peer before Raft starts ([`crate::lifecycle::repair`]). If no majority
//! agrees, the leader raises an alarm, and nobody rebuilds: there is nothing to rebuild from.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use meshstore_api::{
    error::{Cause, Error, Fault, Result},
    model::{
        Outcome,
        proposal::Action,
        transaction::{Operation, Put, Transaction},
    },
};
use meshstore_platform::{Disk, disk::OpenMode, executor};
use meshstore_raft::{
    consensus::Leadership,
    monitor::divergence::{Check, Checks, Diverged, Verdict, judge},
    network::identity::hex,
    types::{Member, NodeId},
};

use crate::{INTERNAL_TIMEOUT, Shared, jobs::wakeups::Wakeups};

/// How often to poll the voters that have not applied the index yet.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Time limit of a request for a state hash.
const RPC_TIMEOUT: Duration = Duration::from_secs(2);
/// The file that marks the storage of a replica that has diverged. It contains the reason.
pub(crate) const MARK: &str = "DIVERGED";

/// What this node knows of replicas that differ.
#[derive(Default)]
pub(crate) struct Divergence {
    /// On the leader: set if the replicas differ and no majority agrees.
    alarm: Mutex<Option<String>>,
    /// On the leader: the nodes that agreed with the majority the last time.
    agreeing: Mutex<Vec<NodeId>>,
}

/// The fault for a storage that is marked as diverged; `None` if it is not marked.
pub(crate) fn read_mark(disk: &dyn Disk, storage: &Path) -> std::result::Result<Option<Fault>, Fault> {
    let path = storage.join(MARK);
    let exists = disk.exists(&path).map_err(|error| Fault::io("looking for", &path, &error))?;
    Ok(exists.then(|| {
        Fault::damage(format!("the state in {} differs from that of the majority of the replicas", storage.display()))
    }))
}

fn write_mark(disk: &dyn Disk, storage: &Path, reason: &str) -> std::result::Result<(), Fault> {
    let path = storage.join(MARK);
    let failed = |error: std::io::Error| Fault::io("writing", &path, &error);
    let file = disk.open(&path, OpenMode::Create).map_err(failed)?;
    file.write_all_at(reason.as_bytes(), 0).map_err(failed)?;
    file.sync().map_err(failed)?;
    disk.sync_dir(storage).map_err(failed)
}

/// On the leader: finds the majority's hash, index by index.
pub(crate) async fn compare(shared: Arc<Shared>) {
    let progress = shared.machine.progress();
    let mut wakeups = Wakeups::new(&shared);
    let mut compared_index = 0;
    loop {
        let applied = progress.borrow().position.index;
        let due = shared.machine.checks().last_due(applied).filter(|due| *due > compared_index);
        match (due, shared.consensus.leadership()) {
            (Some(index), Leadership::Me { .. }) => {
                compare_at(&shared, index).await;
                compared_index = index;
                continue;
            }
            // The comparison at this index is the leader's job.
            (Some(index), _) => compared_index = index,
            (None, _) => {}
        }
        if wakeups.next().await.is_err() {
            return;
        }
    }
}

async fn compare_at(shared: &Arc<Shared>, index: u64) {
    let mut member_hashes: BTreeMap<NodeId, u128> = BTreeMap::new();
    loop {
        let Ok(status) = shared.consensus.status() else { return };
        let voters: Vec<(NodeId, Member)> =
            status.members.into_iter().filter(|(.., voter)| *voter).map(|(id, member, _)| (id, member)).collect();
        let Some(own) = shared.machine.checks().noted(index) else { return };
        for (id, member) in voters.iter().filter(|(id, _)| !member_hashes.contains_key(id)).collect::<Vec<_>>() {
            let response = match *id == shared.node_id {
                true => Some(own),
                false => shared.network.state_hash(*id, member, index, RPC_TIMEOUT).await,
            };
            member_hashes.extend(response.map(|hash| (*id, hash)));
        }
        match judge(voters.len(), member_hashes.values().copied()) {
            Verdict::Agreed(hash) => return shared.publish_agreed_hash(Check { index, hash }, &member_hashes).await,
            Verdict::Split => return shared.report_split(index, &member_hashes),
            Verdict::Open => {}
        }
        let is_superseded = |applied| shared.machine.checks().last_due(applied).is_some_and(|due| due > index);
        let leads = matches!(shared.consensus.leadership(), Leadership::Me { .. });
        if !leads || is_superseded(shared.machine.progress().borrow().position.index) {
            return;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Waits until this node is found to have diverged, then marks its storage and restarts it, so that it is rebuilt.
pub(crate) async fn rebuild_if_diverged(shared: Arc<Shared>, storage: PathBuf) {
    let mut diverged = shared.machine.checks().diverged();
    let Ok(found) = diverged.wait_for(Option::is_some).await.map(|found| *found) else { return };
    let Some(found) = found else { return };
    let reason = describe(shared.node_id, &found);
    tracing::error!("{reason}");
    if matches!(shared.consensus.leadership(), Leadership::Me { .. }) {
        let agreeing = shared.divergence.agreeing.lock().unwrap_or_else(PoisonError::into_inner).clone();
        if let Some(to) = agreeing.into_iter().find(|id| *id != shared.node_id) {
            tracing::info!(to, "transferring leadership");
            shared.consensus.hand_over(to).await;
        }
    }
    let disk = Arc::clone(&shared.environment.disk);
    let text = reason.clone();
    let mark = move || write_mark(&*disk, &storage, &text);
    match executor::run_blocking(shared.environment.executor.as_ref(), "mark-diverged", mark).await {
        Ok(()) => shared
            .faults
            .report(Fault::rebuild(format!("{reason}; the node restarts and fetches the state from a peer"))),
        Err(fault) => shared.faults.report(fault),
    }
}

fn describe(node: NodeId, Diverged { index, own, agreed }: &Diverged) -> String {
    let own = hex(*own);
    let agreed = hex(*agreed);
    format!(
        "the state of node {node} differs from the majority's at log index {index} (its hash is {own}, not {agreed})"
    )
}

impl Shared {
    async fn publish_agreed_hash(self: &Arc<Self>, check: Check, member_hashes: &BTreeMap<NodeId, u128>) {
        let agreeing: Vec<NodeId> =
            member_hashes.iter().filter(|(_, hash)| **hash == check.hash).map(|(id, _)| *id).collect();
        *self.divergence.agreeing.lock().unwrap_or_else(PoisonError::into_inner) = agreeing;
        self.set_alarm(None);
        let put = Operation::Put { key: Checks::key(), put: Put::value(Checks::value(&check)) };
        let agreed = self.propose_own(Action::Transact(Transaction::blind(vec![put]))).await;
        if let Err(error) = agreed.map(|_: Outcome| ()) {
            // Not retried, since the check at the next index will find the same divergence, if any.
            tracing::debug!(%error, index = check.index, "the agreed hash could not be written within {INTERNAL_TIMEOUT:?}");
        }
    }

    fn report_split(&self, index: u64, member_hashes: &BTreeMap<NodeId, u128>) {
        let hashes: Vec<String> =
            member_hashes.iter().map(|(id, hash)| format!("node {id} has {}", hex(*hash))).collect();
        self.set_alarm(Some(format!(
            "the replicas differ at log index {index}, and no majority agrees ({}), so no node is rebuilt; compare \
             them with `meshstore recover plan` and restore the data from the right one",
            hashes.join(", ")
        )));
    }

    fn set_alarm(&self, alarm: Option<String>) {
        let mut before = self.divergence.alarm.lock().unwrap_or_else(PoisonError::into_inner);
        match (&*before, &alarm) {
            (_, Some(text)) if before.as_ref() != Some(text) => tracing::error!("{text}"),
            (Some(_), None) => tracing::info!("the replicas agree again"),
            _ => {}
        }
        *before = alarm;
    }

    /// Describes how this node's state has diverged or, on the leader, how the replicas disagree; `None` if neither is
    /// the case.
    pub(crate) fn divergence(&self) -> Option<String> {
        match &*self.machine.checks().diverged().borrow() {
            Some(found) => Some(describe(self.node_id, found)),
            None => self.divergence.alarm.lock().unwrap_or_else(PoisonError::into_inner).clone(),
        }
    }

    /// Checks that the local state may be served. Errors: `Unavailable` if it is known to have diverged.
    pub(crate) fn check_state(&self) -> Result<()> {
        match &*self.machine.checks().diverged().borrow() {
            None => Ok(()),
            Some(found) => Err(Error::unavailable(Cause::Other, describe(self.node_id, found))),
        }
    }
}
