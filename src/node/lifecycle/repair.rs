//! Repairs a node's storage from a peer's snapshot, if it is corrupt or lost while log and vote are intact.
//!
//! This happens before Raft starts, and before a peer can reach the node. So while the node lacks what it once acknowledged
//! it votes for nobody, acknowledges nothing and counts towards no quorum. It may keep its id, because nothing that it promised
//! is forgotten: its vote is in the log, and so is every entry that it acknowledged and that is not purged.
//!
//! What was purged (up to a position P) was only in the lost storage. The snapshot of any member holds committed
//! entries and nothing else, up to some position S, so it may replace the state of every node. If S reaches P, snapshot
//! and log together hold everything that this node ever acknowledged, and it takes part as before. A snapshot that does
//! not reach P is refused: the entries between it and the log would be missing, and this node may have helped to commit
//! them. If the log has an entry of another term at S, that entry and all later ones were never committed, and are
//! dropped.
//!
//! Lost state is detected by comparing P with the last checkpoint, not by a marker file, so after a crash at any point the
//! repair is repeated. The damaged files stay in place until the snapshot is fully received and verified; then they are
//! renamed. Nothing is deleted.
//!
//! The exception is outdated storage, which is deleted first because a snapshot from the leader did not fit on the disk
//! alongside it. That snapshot reaches beyond this node's log, so a quorum without this node has committed all of it,
//! and no data depends on this copy.
//!
//! Damage in the log, the vote or the identity is never repaired: the node might vote twice.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use meshstore_api::{
    error::Fault,
    limits,
    model::Position,
    proto::v1::{FetchSnapshotRequest, peer_client::PeerClient},
};
use meshstore_core::integrity::Accounts;
use meshstore_platform::{
    Disk, Environment,
    net::{self, ChannelOptions},
};
use meshstore_raft::{
    log::{Log, offline},
    network::{
        identity::{from_hex, hex},
        peers::{Client, status_text},
    },
    peer::receive::{self, SnapshotSink},
    types::{Member, NodeId, StoredMembershipAt},
    wire::{self, SnapshotHead},
};
use meshstore_store::{Archive, Checkpoint, Outdated, Prepared, ReceiveError, Replacement, codec};
use tonic::transport::Channel;

use crate::identity::{Address, Directory, PAUSE, check_membership, identify};

/// How long a peer may take to start sending a snapshot: it may have to flush first.
const SNAPSHOT_START_TIMEOUT: Duration = Duration::from_secs(60);

/// A repair of the storage from a peer's snapshot.
pub(crate) struct Repair<'a> {
    pub(crate) environment: &'a Environment,
    pub(crate) directory: &'a Arc<Directory>,
    pub(crate) log: &'a Log,
    /// The nodes to fetch from: see [`known_nodes`].
    pub(crate) nodes: Vec<(NodeId, Address)>,
    /// Where the storage is.
    pub(crate) storage: PathBuf,
    pub(crate) cluster: u128,
}

/// The nodes of `cluster.toml`, and the members as the files here know them. A node that has joined may be missing in
/// `cluster.toml`, and for one that has moved either address may be right.
///
/// Errors: the log is damaged.
pub(crate) fn known_nodes(
    configured: BTreeMap<NodeId, Address>,
    disk: &Arc<dyn Disk>,
    log: &Log,
    storage: &Path,
) -> Result<Vec<(NodeId, Address)>, Fault> {
    // Something in the storage is damaged, but perhaps not its manifest, which also has the members.
    let stored = Archive::open(disk, storage).ok().flatten();
    let stored: Option<StoredMembershipAt> =
        stored.and_then(|files| codec::decode_payload(&files.checkpoint().membership).ok());
    let stored = || stored.unwrap_or_default().membership;
    let members = offline::members(log, 0)?.unwrap_or_else(stored).members;
    let address = |member: Member| Address { peer: member.peer_address, client: member.client_address };
    let members = members.into_iter().map(|(id, member)| (id, address(member)));
    let others: Vec<_> = members.filter(|(id, address)| configured.get(id) != Some(address)).collect();
    Ok(configured.into_iter().chain(others).collect())
}

/// Whether the log begins later than the state ends, so that the entries in between are lost here.
pub(crate) fn has_gap(log: &Log, checkpoint: Option<&Checkpoint>) -> bool {
    let reached = checkpoint.map(|checkpoint| checkpoint.position.index);
    log.purged().is_some_and(|purged| reached.is_none_or(|reached| reached < purged.index))
}

/// The fault of a state that ends before the log begins, if no other reason is known.
pub(crate) fn lost_state_fault(log: &Log, storage: &Path) -> Fault {
    let purged = log.purged().unwrap_or_default();
    Fault::damage(format!("the state in {} is lost: it ends before {purged}, where the log begins", storage.display()))
}

/// The marker of a storage that has to free up space for a snapshot. It is dismissed if the log here reaches as far as that
/// snapshot, since this node may then be part of the quorum that holds the data.
pub(crate) fn outdated_storage(disk: &dyn Disk, log: &Log, storage: &Path) -> Result<Option<Outdated>, Fault> {
    let last_index = log.last().max(log.purged()).map_or(0, |last| last.index);
    match Outdated::find(disk, storage)? {
        Some(outdated) if outdated.snapshot_index <= last_index => outdated.dismiss(disk).map(|()| None),
        found => Ok(found),
    }
}

impl Repair<'_> {
    /// Deletes the storage, and fetches a snapshot in its place. Errors: as for [`Repair::run`].
    pub(crate) async fn replace_outdated(self, outdated: Outdated) -> Result<(), Fault> {
        let storage = self.storage.display();
        tracing::warn!(%storage, "a snapshot does not fit on the disk together with the outdated data: deleting that, and \
                                  fetching a snapshot from a peer before Raft starts");
        outdated.delete_store(self.environment.disk.as_ref())?;
        let fault = Fault::new(format!("{storage} was deleted to make space for a snapshot"));
        self.fetch_from_any_peer(fault).await
    }

    /// Fetches a snapshot that reaches up to the log, and replaces the storage with it. Waits for peers that do not respond.
    ///
    /// Errors: `fault`, with advice, if no peer can help; a failure of this disk.
    pub(crate) async fn run(self, fault: Fault) -> Result<(), Fault> {
        if self.others().is_empty() {
            return Err(fault.with_advice(manual_repair_advice()));
        }
        let min_position = self.log.purged().unwrap_or_default();
        tracing::error!(%fault, least = %min_position, "the storage is damaged but the log is intact: fetching a snapshot from a \
                                         peer before Raft starts");
        self.fetch_from_any_peer(fault).await
    }

    fn others(&self) -> Vec<&(NodeId, Address)> {
        let own = self.directory.identity().node();
        self.nodes.iter().filter(|(id, _)| *id != own).collect()
    }

    async fn fetch_from_any_peer(&self, fault: Fault) -> Result<(), Fault> {
        let others = self.others();
        let min_position = self.log.purged().unwrap_or_default();
        let mut last_logged = String::new();
        loop {
            let mut problems = Vec::new();
            let mut permanent_failures = 0;
            for (node, address) in others.iter().copied() {
                match self.fetch(*node, address, min_position).await? {
                    Ok(prepared) => return self.install(*node, prepared).await,
                    Err(FetchError::Permanent(reason)) => {
                        permanent_failures += 1;
                        problems.push(format!("node {node} at {} {reason}", address.peer));
                    }
                    Err(FetchError::Temporary(reason)) => {
                        problems.push(format!("node {node} at {} {reason}", address.peer))
                    }
                }
            }
            let problems = problems.join("; ");
            if permanent_failures == others.len() {
                return Err(fault.with_advice(format_args!(
                    "no peer can provide the data ({problems}); {}",
                    manual_repair_advice()
                )));
            }
            if problems != last_logged {
                tracing::warn!("waiting for a peer with a snapshot that reaches {min_position}: {problems}");
                last_logged = problems;
            }
            tokio::time::sleep(PAUSE).await;
        }
    }

    async fn install(&self, from: NodeId, prepared: Prepared) -> Result<(), Fault> {
        let position = prepared.checkpoint().position;
        let pairs = prepared.pairs();
        let executor = self.environment.executor.as_ref();
        let put = move || prepared.put_in_place();
        let aside = meshstore_platform::executor::run_blocking(executor, "storage-replace", put).await?;
        match aside.map(|path| path.display().to_string()) {
            Some(aside) => {
                tracing::warn!(from, %position, pairs, aside, "restored the storage from a peer's snapshot; \
                                                                          the damaged files are set aside")
            }
            None => tracing::warn!(from, %position, pairs, "restored the storage from a peer's snapshot"),
        }
        Ok(())
    }

    /// Fetches a snapshot from one peer. An outer error ends the repair, an inner one says why this peer did not help.
    async fn fetch(
        &self,
        node: NodeId,
        address: &Address,
        min_position: Position,
    ) -> Result<Result<Prepared, FetchError>, Fault> {
        let to_fault = |error: std::io::Error| Fault::new(format!("node {node} at {}: {error}", address.peer));
        let channel =
            net::channel(&self.environment.net, &address.peer, &ChannelOptions::default()).map_err(to_fault)?;
        let directory = match self.peer_directory(node, channel.clone()).await? {
            Ok(directory) => directory,
            Err(problem) => return Ok(Err(problem)),
        };
        let introduction = self.directory.identity().introduce(node, Some(directory));
        let client: Client = PeerClient::with_interceptor(channel, introduction);
        let mut client = client.max_decoding_message_size(limits::PEER_DECODE_BYTES);
        let request = FetchSnapshotRequest { least_index: min_position.index };
        let stream = match tokio::time::timeout(SNAPSHOT_START_TIMEOUT, client.fetch_snapshot(request)).await {
            Ok(Ok(stream)) => stream.into_inner(),
            Ok(Err(status)) => return Ok(Err(FetchError::Temporary(format!("returned {}", status_text(&status))))),
            Err(_) => return Ok(Err(FetchError::Temporary("does not begin to send its snapshot".into()))),
        };
        let replacement = Replacement::begin(self.environment, &self.storage, self.cluster, Arc::new(Accounts))?;
        let disk_fault = Arc::<std::sync::Mutex<Option<Fault>>>::default();
        let sink = Sink { replacement, min_position, disk_fault: Arc::clone(&disk_fault) };
        let received = receive::into_sink(stream, wire::open_fetched, sink, self.environment.executor.as_ref()).await;
        if let Some(fault) = disk_fault.lock().unwrap_or_else(std::sync::PoisonError::into_inner).take() {
            return match fault.is_full() {
                true => Ok(Err(FetchError::Temporary("has a snapshot that does not fit on the disk here".into()))),
                false => Err(fault),
            };
        }
        Ok(received.map_err(|status| {
            FetchError::Temporary(format!("sent no snapshot that can be used: {}", status.message()))
        }))
    }

    /// The data directory of a peer, if it belongs to this cluster.
    async fn peer_directory(&self, node: NodeId, channel: Channel) -> Result<Result<u128, FetchError>, Fault> {
        let response = match identify(channel).await {
            Ok(response) => response,
            Err(problem) => return Ok(Err(FetchError::Temporary(problem))),
        };
        check_membership(self.directory, &response)?;
        if let Err(problem) = crate::identity::check_level(&response) {
            return Ok(Err(FetchError::Temporary(problem)));
        }
        let cluster = from_hex(&response.cluster);
        let directory = from_hex(&response.directory).filter(|_| response.node_id == node);
        Ok(match (cluster, directory) {
            (Some(cluster), Some(_)) if cluster != self.cluster => {
                Err(FetchError::Permanent(format!("belongs to cluster {}, not to {}", hex(cluster), hex(self.cluster))))
            }
            (_, Some(_)) if response.empty => Err(FetchError::Permanent("is empty itself".into())),
            (Some(_), Some(directory)) => Ok(directory),
            (None, Some(_)) => Err(FetchError::Permanent("belongs to no cluster".into())),
            (_, None) => {
                Err(FetchError::Permanent(format!("does not run there: node {} responded instead", response.node_id)))
            }
        })
    }
}

/// Why a peer did not help.
enum FetchError {
    /// It may help later.
    Temporary(String),
    /// It has nothing that could help.
    Permanent(String),
}

fn manual_repair_advice() -> &'static str {
    "restore the named file from a copy, or bring the node back as a new one (`meshstore recover node --help`); if it \
     was the only node with the data, what the damaged files held is lost"
}

/// Receives a snapshot into a replacement of the storage.
struct Sink {
    replacement: Replacement,
    /// The snapshot must reach at least this position: the last one purged from the log.
    min_position: Position,
    /// Set if the local disk failed, as opposed to the snapshot being invalid.
    disk_fault: Arc<std::sync::Mutex<Option<Fault>>>,
}

impl Sink {
    fn record_fault(disk_fault: &std::sync::Mutex<Option<Fault>>, fault: Fault) -> Fault {
        *disk_fault.lock().unwrap_or_else(std::sync::PoisonError::into_inner) = Some(fault.clone());
        fault
    }
}

impl SnapshotSink for Sink {
    type Data = Prepared;

    fn push(&mut self, bytes: &[u8]) -> Result<(), Fault> {
        self.replacement.push(bytes).map_err(|fault| Self::record_fault(&self.disk_fault, fault))
    }

    fn finish(self, _: &SnapshotHead) -> Result<Prepared, Fault> {
        let prepared = self.replacement.finish().map_err(|error| match error {
            ReceiveError::Refused(reason) => Fault::new(reason),
            ReceiveError::Fault(fault) => Self::record_fault(&self.disk_fault, fault),
        })?;
        let position = prepared.checkpoint().position;
        if position.index < self.min_position.index {
            return Err(Fault::new(format!(
                "it reaches only {position}, but the log here begins after {}",
                self.min_position
            )));
        }
        Ok(prepared)
    }
}
