//! Cluster membership and its changes (reconfiguration): voters, learners, joint consensus.
//!
//! The Raft membership says who votes and what each member's addresses are. In addition, the state has a record of each
//! node's target state ([`record`]). It is written first. So an id is never used twice, and any leader can finish what
//! another leader has begun ([`reconcile`]). [`rules`] says what may be changed, as pure functions; [`change`] handles
//! operators' requests, [`admit`] admits new nodes, [`moved`] records the addresses of nodes that have moved, [`list`]
//! lists the members, [`features`] and [`floor`] know which records all of them can read, and [`poll`] polls them
//! periodically. One change is made at a time.
//!
//! *Why this is not a layer*: a layer turns a call into one transaction. A change of the membership is a transaction, calls
//! to other nodes, and Raft configuration entries.
//!
//! A node that was removed gets no more entries, so it cannot learn from the log that it was. If it has not heard of a
//! leader for a while it asks the members ([`removal`]), and stops if one confirms its removal.

mod admit;
mod announce;
mod change;
mod features;
mod floor;
mod list;
mod moved;
mod poll;
mod reconcile;
mod record;
mod removal;
mod rules;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU32, Ordering},
    },
    time::Duration,
};

use arc_swap::ArcSwap;
use bytes::Bytes;
pub use change::{ChangeContext, NewAddresses};
pub(super) use features::check_known_features;
pub(super) use floor::reach_floor_when_leading;
use futures_util::future::join_all;
pub use list::{ListedMember, MemberList, RemovedMember};
use meshstore_api::{
    error::{Cause, Error, Result},
    model::{
        Key, Outcome,
        proposal::{Action, Guards, Proposal},
        transaction::{Compare, Operation, Put, Transaction},
    },
    proto::v1::IdentifyResponse,
};
use meshstore_platform::net::{self, ChannelOptions};
use meshstore_raft::{
    consensus::{Leadership, members::Members},
    network::{
        Lane,
        identity::{from_hex, hex},
    },
    peer::report::Report,
    types::{Member, NodeId},
};
pub(super) use moved::update_command;
pub(super) use poll::poll_members;
pub(super) use reconcile::run_reconciler;
pub(super) use removal::{SILENCE_MS, notice_removal};
use tokio::{
    sync::{Mutex, OwnedMutexGuard},
    time::Instant,
};

use self::record::{Record, Records, Target, VersionedRecord};
use crate::{INTERNAL_TIMEOUT, Node, identity};

/// The shortest time between two updates of the members, however often the state changes.
const MIN_UPDATE_INTERVAL: Duration = Duration::from_millis(50);
/// Time limit of an `Identify` or `Adopt` call to a member.
const RPC_TIMEOUT: Duration = Duration::from_secs(1);

/// What a node keeps in memory about the membership.
#[derive(Default)]
pub(crate) struct Membership {
    /// Serialises membership changes on the leader.
    change_lock: Arc<Mutex<()>>,
    /// The directory ids of the nodes whose removal is committed.
    removed: ArcSwap<BTreeMap<NodeId, u128>>,
    /// A feature level that is known to be reached; there may be a higher one. Levels never decrease.
    level: AtomicU32,
    /// Whether the records of the [`floor`] were seen in the state here.
    has_floor: AtomicBool,
    /// When each other member last responded to a poll, by the monotonic clock.
    last_contact: std::sync::Mutex<BTreeMap<NodeId, Duration>>,
}

impl Membership {
    /// Whether the [`floor`] is known to be reached, without a look at the state.
    pub(crate) fn knows_floor(&self) -> bool {
        self.has_floor.load(Ordering::Acquire)
    }

    /// The directory ids of the removed nodes.
    pub(crate) fn removed(&self) -> Arc<BTreeMap<NodeId, u128>> {
        self.removed.load_full()
    }
}

impl Node {
    /// Checks that this node is an up-to-date leader. Errors: `Unavailable` unless this node leads and has applied the
    /// first entry of its term: only then does the state have everything that earlier leaders decided.
    pub fn check_leads(&self) -> Result<()> {
        let not_leading = |cause, reason: &str, leader| Error::Unavailable { cause, reason: reason.into(), leader };
        match self.leadership() {
            Leadership::Me { term } if term == self.shared.machine.progress().borrow().position.term => Ok(()),
            Leadership::Me { .. } => Err(not_leading(Cause::NoLeader, "this node has only just become leader", None)),
            Leadership::Other { member, .. } => Err(not_leading(
                Cause::NotLeader,
                "this node is not the leader",
                Some(member.client_address).filter(|text| !text.is_empty()),
            )),
            Leadership::Unknown => {
                Err(not_leading(Cause::NoLeader, "no leader is known; an election may be under way", None))
            }
        }
    }

    /// Waits for the lock that allows changing the membership. Errors: `Unavailable` if it is not free before the deadline.
    async fn lock_membership(&self, deadline: Instant) -> Result<OwnedMutexGuard<()>> {
        let change_lock = Arc::clone(&self.shared.membership.change_lock).lock_owned();
        let busy = "another change of the membership is under way";
        let locked = tokio::time::timeout_at(deadline, change_lock).await;
        locked.map_err(|_| Error::unavailable(Cause::Other, busy))
    }

    /// Takes the lock for membership changes if it is free.
    fn try_lock_membership(&self) -> Option<OwnedMutexGuard<()>> {
        Arc::clone(&self.shared.membership.change_lock).try_lock_owned().ok()
    }

    /// The records of this cluster's nodes, in the newest state here.
    fn records(&self) -> Result<Records> {
        let cluster = self.shared.cluster();
        let mut records = record::read_all(&self.view(None, None)?)?;
        records.retain(|_, stored| Some(stored.record.cluster) == cluster);
        Ok(records)
    }

    /// Writes a node's record, if it has not changed since `before`. Does so even if the disks are short of space:
    /// removing a node may be the way to resolve the shortage.
    async fn write_record(&self, node: NodeId, before: Option<&VersionedRecord>, record: Record) -> Result<u64> {
        let key = record::key(node);
        let revision = self.record_revision(node, before)?;
        let unchanged = Compare::written_at(key.clone(), revision);
        let value = record::value(&record);
        let written = self.put_if(unchanged, key, value, record.by).await?;
        written.ok_or_else(|| Error::Conflict(format!("the record of node {node}")))
    }

    /// Writes a record about the cluster itself if the guard holds; `None` if it does not. Does so even if the disks are
    /// short of space.
    async fn put_if(&self, guard: Compare, key: Key, value: Bytes, by: String) -> Result<Option<u64>> {
        let guards = self.shared.with_security_guard(Guards { compares: vec![guard], ..Guards::default() });
        let put = Operation::Put { key, put: Put::value(value) };
        let action = Action::Transact(Transaction::blind(vec![put]));
        let proposal = Proposal { principal: by, call: None, guards, action };
        match self.shared.submit((&proposal).into(), Instant::now() + INTERNAL_TIMEOUT).await?.outcome {
            Outcome::Applied { revision, .. } => Ok(Some(revision)),
            Outcome::Raced => Ok(None),
            other => Err(Error::Unexpected(format!("{other:?}"))),
        }
    }

    /// The revision of a node's record. If `stored` is `None`, a record from an earlier cluster may still exist, and
    /// its revision is returned so that it can be overwritten.
    fn record_revision(&self, node: NodeId, stored: Option<&VersionedRecord>) -> Result<u64> {
        match stored {
            Some(stored) => Ok(stored.revision),
            None => Ok(self.view(None, None)?.record(&record::key(node))?.map_or(0, |record| record.mod_revision)),
        }
    }

    /// Sends `Identify` to members. Returns for each its response if it is the right node, or else an error message.
    async fn identify_members(
        &self,
        members: &BTreeMap<NodeId, Member>,
    ) -> BTreeMap<NodeId, Result<IdentifyResponse, String>> {
        let requests = members.iter().map(|(id, member)| async { (*id, self.identify_member(*id, member).await) });
        join_all(requests).await.into_iter().collect()
    }

    pub(crate) async fn identify_member(&self, id: NodeId, member: &Member) -> Result<IdentifyResponse, String> {
        self.identify_member_with_report(id, member).await.map(|(response, _)| response)
    }

    async fn identify_member_with_report(
        &self,
        id: NodeId,
        member: &Member,
    ) -> Result<(IdentifyResponse, Report), String> {
        let channel = self.shared.network.channel(id, member, Lane::Liveness).map_err(|error| error.to_string())?;
        let response = tokio::time::timeout(RPC_TIMEOUT, identity::identify_with_report(channel)).await;
        let (response, report) = response.map_err(|_| "does not respond")??;
        check_identity(&response, id, member.directory)?;
        match from_hex(&response.cluster) {
            cluster if cluster == self.shared.cluster() => {
                self.shared.directory.member_levels().record(member.directory, response.feature_level);
                Ok((response, report))
            }
            Some(cluster) => Err(format!("belongs to cluster {}", hex(cluster))),
            None => Err("belongs to no cluster yet".into()),
        }
    }

    /// Identifies the node at an address. Errors: a description of the problem.
    pub(crate) async fn identify_at(
        &self,
        peer_address: &str,
    ) -> Result<(IdentifyResponse, tonic::transport::Channel), String> {
        let channel = net::channel(&self.shared.environment.net, peer_address, &ChannelOptions::default());
        let channel = channel.map_err(|error| error.to_string())?;
        Ok((identity::identify(channel.clone()).await?, channel))
    }

    /// The voters that respond now, and this node. `extra` is probed even if it does not vote.
    async fn reachable_voters(&self, members: &Members, extra: Option<NodeId>) -> BTreeSet<NodeId> {
        let own = self.id();
        let should_poll = |id: &NodeId| *id != own && (members.voters.contains(id) || extra == Some(*id));
        let to_poll =
            members.all.iter().filter(|(id, _)| should_poll(id)).map(|(id, member)| (*id, member.clone())).collect();
        let responses = self.identify_members(&to_poll).await;
        responses.into_iter().filter(|(_, response)| response.is_ok()).map(|(id, _)| id).chain([own]).collect()
    }
}

/// Checks that a response comes from this very node. Errors: a description of the node that responded instead.
fn check_identity(response: &IdentifyResponse, id: NodeId, directory: u128) -> Result<(), String> {
    match from_hex(&response.directory) {
        Some(found) if response.node_id == id && found == directory => Ok(()),
        Some(found) if response.node_id == id => {
            Err(format!("has data directory {}, not {}", hex(found), hex(directory)))
        }
        _ => Err(format!("does not run there: node {} responded instead", response.node_id)),
    }
}

/// Keeps the members, their addresses and the removed nodes up to date.
pub(crate) async fn track_members(node: Node) {
    let shared = &node.shared;
    let mut progress = shared.machine.progress();
    let mut watch = shared.consensus.watch();
    let mut last_seen = None;
    loop {
        progress.mark_unchanged();
        shared.network.set_members(shared.consensus.members());
        let revision =
            |_, meta: &meshstore_core::Meta| meta.scopes.get(&record::SCOPE).map(|scope| scope.account.last_revision);
        let current = Some((shared.machine.with_state(revision), shared.machine.members()));
        if current != last_seen
            && let Some((_, members)) = &current
        {
            match node.records() {
                Ok(records) => {
                    shared.membership.removed.store(Arc::new(removed_nodes(&records, members)));
                    last_seen = current;
                }
                Err(error) => tracing::debug!(%error, "the list of removed nodes cannot be read"),
            }
        }
        tokio::select! {
            changed = progress.changed() => if changed.is_err() { return },
            changed = shared.consensus.changed(&mut watch) => if changed.is_err() { return },
        }
        tokio::time::sleep(MIN_UPDATE_INTERVAL).await;
    }
}

/// The nodes whose removal is complete.
fn removed_nodes(records: &Records, members: &BTreeSet<NodeId>) -> BTreeMap<NodeId, u128> {
    let removed =
        records.iter().filter(|(id, stored)| stored.record.target == Target::Removed && !members.contains(id));
    removed.map(|(id, stored)| (*id, stored.record.member.directory)).collect()
}
