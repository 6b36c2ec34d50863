//! openraft's configuration types, and their frozen forms on disk and between peers.
//!
//! openraft's own types are never serialised: its releases change them, and our bytes must not change.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};

use bytes::Bytes;
pub use meshstore_api::model::Position;
use meshstore_api::{
    error::Fault,
    model::{
        Outcome,
        consensus_log::{self, RaftPayload},
        zero_copy,
    },
};
use meshstore_core::batch;
use meshstore_store::codec::{self, DecodeError, Kind};
use openraft::{
    EntryPayload,
    entry::RaftEntry,
    impls::{InlineBatch, OneshotResponder, leader_id_std},
};
use serde::{Deserialize, Serialize};

pub use crate::consensus::runtime::Runtime;

/// A node's number in its cluster; never used again for another directory.
pub type NodeId = u64;

/// A member's addresses and data directory. Part of the Raft membership.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    /// `host:port` for peers.
    pub peer_address: String,
    /// `host:port` for clients.
    pub client_address: String,
    /// The random id of its data directory.
    pub directory: u128,
}

/// The application part of an entry: a sealed [`meshstore_api::model::proposal::Batch`], opaque to Raft.
#[derive(Clone, PartialEq, Eq)]
pub struct Command(pub Bytes);

impl fmt::Debug for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "batch of {} bytes", self.0.len())
    }
}

impl fmt::Display for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

/// The result of applying an entry: one outcome for each proposal of its batch.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Applied {
    /// One for each proposal, in order.
    pub outcomes: Vec<Outcome>,
}

/// The configuration of openraft.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct TypeConfig;

/// The leader of a term. A term has at most one, so a log position is term and index.
pub type LeaderId = leader_id_std::LeaderId<u64, NodeId>;
/// The term of the leader that proposed an entry.
pub type CommittedLeaderId = <LeaderId as openraft::vote::RaftLeaderId>::Committed;
/// openraft's log id: term and index.
pub type LogId = openraft::LogId<CommittedLeaderId>;
/// openraft's vote.
pub type Vote = openraft::impls::Vote<LeaderId>;
/// What an entry holds.
pub type Payload = EntryPayload<Command, Membership>;
/// openraft's membership.
pub type Membership = openraft::Membership<NodeId, Member>;
/// openraft's membership with the log id that set it.
pub type StoredMembership = openraft::StoredMembership<CommittedLeaderId, Membership>;
impl openraft::RaftTypeConfig for TypeConfig {
    type D = Command;
    type R = Applied;
    type NodeId = NodeId;
    type Node = Member;
    type Term = u64;
    type LeaderId = LeaderId;
    type Vote = Vote;
    type Membership = Membership;
    type MembershipEdit = openraft::ChangeMembers<NodeId, Member>;
    type Payload = Payload;
    type Entry = LogEntry;
    type AsyncRuntime = Runtime;
    type Responder<T>
        = OneshotResponder<Self, T>
    where
        T: openraft::OptionalSend + 'static;
    type Batch<T>
        = InlineBatch<T>
    where
        T: openraft::OptionalSend + 'static;
    type ErrorSource = openraft::AnyError;
}

/// An entry of the log. It is encoded once: the same bytes go to the local log, to peers, and into their logs.
#[derive(Clone, PartialEq)]
pub struct LogEntry {
    term: CommittedLeaderId,
    index: u64,
    payload: Payload,
    sealed: Option<Bytes>,
    is_placeholder: bool,
}

impl LogEntry {
    /// Stands for a committed entry on its way to the state machine, which must read the real one from the log.
    pub(crate) fn placeholder(log_id: LogId) -> Self {
        Self { is_placeholder: true, ..Self::new(log_id, EntryPayload::Blank) }
    }

    pub(crate) fn is_placeholder(&self) -> bool {
        self.is_placeholder
    }

    /// What the entry holds.
    pub fn payload(&self) -> &Payload {
        &self.payload
    }

    /// The members, if the entry sets them.
    pub fn members(&self) -> Option<StoredMembers> {
        match &self.payload {
            EntryPayload::Membership(membership) => Some(membership_to_stored(membership)),
            _ => None,
        }
    }

    /// The entry as plain data, for readers of the log.
    ///
    /// Errors: its batch cannot be decoded. Its checksums were valid, so this is a fault that stops the node.
    pub fn opened(&self) -> Result<consensus_log::RaftEntry, Fault> {
        let position = Position { term: *self.term, index: self.index };
        let payload = match &self.payload {
            EntryPayload::Blank => RaftPayload::Blank,
            EntryPayload::Membership(membership) => RaftPayload::Membership {
                voters: membership.get_joint_config().iter().map(|voters| voters.iter().copied().collect()).collect(),
                members: membership.nodes().map(|(id, member)| (*id, member.client_address.clone())).collect(),
            },
            EntryPayload::Normal(Command(batch)) => {
                let batch = batch::decode(batch)
                    .map_err(|error| Fault::new(format!("the log entry at {position} cannot be read: {error}")))?;
                RaftPayload::Batch(batch)
            }
        };
        Ok(consensus_log::RaftEntry { position, payload })
    }

    /// The entry's envelope, as it is stored in the log.
    pub fn sealed(&mut self) -> Bytes {
        let Self { term, index, payload, sealed, .. } = self;
        sealed
            .get_or_insert_with(|| {
                let payload = match payload {
                    EntryPayload::Blank => StoredPayload::Blank,
                    EntryPayload::Normal(Command(batch)) => StoredPayload::Batch(batch.clone()),
                    EntryPayload::Membership(membership) => StoredPayload::Membership(membership_to_stored(membership)),
                };
                codec::encode(Kind::LogEntry, &StoredEntry { term: **term, index: *index, payload })
            })
            .clone()
    }

    /// Decodes an entry from its envelope.
    pub fn open(sealed: Bytes) -> Result<Self, DecodeError> {
        let stored: StoredEntry = codec::decode_shared(Kind::LogEntry, &sealed)?;
        let payload = match stored.payload {
            StoredPayload::Blank => EntryPayload::Blank,
            StoredPayload::Batch(batch) => EntryPayload::Normal(Command(batch)),
            StoredPayload::Membership(stored) => EntryPayload::Membership(membership_from_stored(stored)?),
        };
        let term = CommittedLeaderId::new(stored.term);
        Ok(Self { term, index: stored.index, payload, sealed: Some(sealed), is_placeholder: false })
    }
}

impl fmt::Debug for LogEntry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{} {}", *self.term, self.index, self.payload)
    }
}

impl fmt::Display for LogEntry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

impl RaftEntry for LogEntry {
    type CommittedLeaderId = CommittedLeaderId;
    type Payload = Payload;

    fn new(log_id: LogId, payload: Payload) -> Self {
        Self { term: log_id.leader_id, index: log_id.index, payload, sealed: None, is_placeholder: false }
    }

    fn log_id_parts(&self) -> (&CommittedLeaderId, u64) {
        (&self.term, self.index)
    }

    fn get_membership(&self) -> Option<Membership> {
        match &self.payload {
            EntryPayload::Membership(membership) => Some(membership.clone()),
            _ => None,
        }
    }
}

/// The position of an entry, as the rest of the node knows it.
pub fn position_of(id: LogId) -> Position {
    Position { term: *id.leader_id, index: id.index }
}

/// The id that openraft uses for an entry.
pub fn log_id_of(position: Position) -> LogId {
    LogId { leader_id: CommittedLeaderId::new(position.term), index: position.index }
}

/// A vote, frozen.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredVote {
    /// The term.
    pub term: u64,
    /// The candidate that it is for.
    pub node: NodeId,
    /// Whether a quorum granted it.
    pub committed: bool,
}

impl From<Vote> for StoredVote {
    fn from(vote: Vote) -> Self {
        Self { term: vote.leader_id.term, node: vote.leader_id.voted_for, committed: vote.committed }
    }
}

impl From<StoredVote> for Vote {
    fn from(vote: StoredVote) -> Self {
        let leader_id = LeaderId { term: vote.term, voted_for: vote.node };
        Self { leader_id, committed: vote.committed }
    }
}

/// A membership, frozen.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredMembers {
    /// Voters; two sets while the membership changes.
    pub configs: Vec<BTreeSet<NodeId>>,
    /// All members, learners too.
    pub members: BTreeMap<NodeId, Member>,
}

/// A membership with the log position that set it, frozen. Runs and snapshots contain it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredMembershipAt {
    /// Which entry set it.
    pub position: Option<Position>,
    /// The membership.
    pub membership: StoredMembers,
}

#[derive(Serialize, Deserialize)]
struct StoredEntry {
    term: u64,
    index: u64,
    payload: StoredPayload,
}

/// Frozen: new variants go at the end.
#[derive(Serialize, Deserialize)]
enum StoredPayload {
    Blank,
    Batch(#[serde(deserialize_with = "zero_copy::deserialize")] Bytes),
    Membership(StoredMembers),
}

/// The frozen form of a membership.
pub fn membership_to_stored(membership: &Membership) -> StoredMembers {
    StoredMembers {
        configs: membership.get_joint_config().to_vec(),
        members: membership.nodes().map(|(id, member)| (*id, member.clone())).collect(),
    }
}

/// A membership from its frozen form.
pub fn membership_from_stored(stored: StoredMembers) -> Result<Membership, DecodeError> {
    Membership::new(stored.configs, stored.members).map_err(|error| DecodeError::Payload(error.to_string()))
}

/// The frozen form of a membership with its position.
pub fn membership_at_to_stored(at: &StoredMembership) -> StoredMembershipAt {
    StoredMembershipAt { position: at.log_id().map(position_of), membership: membership_to_stored(at.membership()) }
}

/// A membership with its position, from its frozen form.
pub fn membership_at_from_stored(stored: StoredMembershipAt) -> Result<StoredMembership, DecodeError> {
    Ok(StoredMembership::new(stored.position.map(log_id_of), membership_from_stored(stored.membership)?))
}
