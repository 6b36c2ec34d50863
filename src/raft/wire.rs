//! Messages between the nodes of a cluster: their frozen forms, and the conversion from and to openraft's types.
//!
//! Every message is one variant of [`Message`] in an envelope of [`Kind::Peer`]. So it has a checksum, and cannot be mistaken for
//! the message of another call. Entries are not part of it: they travel alongside the head of an append, as the same bytes that
//! are in the log.

use bytes::Bytes;
use meshstore_api::{model::transaction::Transaction, proto::v1};
use meshstore_store::codec::{self, DecodeError, Kind};
use openraft::{
    entry::RaftEntry,
    raft::{
        AppendEntriesRequest, SnapshotResponse, TransferLeaderError, TransferLeaderRequest, TransferLeaderResponse,
    },
};
use serde::{Deserialize, Serialize};

use crate::{
    monitor::freshness::Lead,
    network::identity::from_hex,
    types::{
        CommittedLeaderId, LogEntry, Membership, NodeId, Position, StoredMembershipAt, StoredVote, TypeConfig, Vote,
        log_id_of, membership_at_from_stored, membership_at_to_stored, position_of,
    },
};

pub use crate::messages::{Appended, VoteRequest};

/// openraft's request to append.
pub type Append = AppendEntriesRequest<TypeConfig>;
/// openraft's response to a vote or a pre-vote.
pub type VoteResponse = openraft::raft::VoteResponse<TypeConfig>;
/// openraft's request for a leadership transfer.
pub type Transfer = TransferLeaderRequest<TypeConfig>;
/// openraft's response to a leadership transfer.
pub type Transferred = TransferLeaderResponse<TypeConfig>;
/// openraft's description of a snapshot: its last position and its membership.
pub type SnapshotMeta = openraft::SnapshotMeta<CommittedLeaderId, Membership>;
/// openraft's snapshot, which wraps our snapshot data.
pub type Snapshot<D> = openraft::Snapshot<CommittedLeaderId, Membership, D>;
/// openraft's response to a snapshot.
pub type Installed = SnapshotResponse<TypeConfig>;

/// A message between peers. Frozen: grows at the end only, a changed form is a new variant.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum Message {
    Append { vote: StoredVote, previous: Option<Position>, committed: Option<Position> },
    Appended(AppendAnswer),
    Vote { vote: StoredVote, last: Option<Position>, leadership_transfer: bool },
    Voted { vote: StoredVote, granted: bool, last: Option<Position> },
    Transfer { from: StoredVote, to: NodeId, last: Option<Position> },
    Transferred(TransferAnswer),
    Snapshot { vote: StoredVote, transfer: u64, last: Option<Position>, membership: StoredMembershipAt },
    Installed { vote: StoredVote },
    Write(Transaction),
    Written,
}

/// Frozen: new variants go at the end.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum AppendAnswer {
    Success,
    Partial(Option<Position>),
    Conflict,
    HigherVote(StoredVote),
}

/// Frozen: new variants go at the end.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum TransferAnswer {
    Accepted,
    VoteChanged { expected: StoredVote, actual: StoredVote },
    LogNotFlushed { expected: Option<Position>, actual: Option<Position> },
}

/// The first message of a snapshot's stream.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SnapshotHead {
    /// The vote of the leader that sends it.
    pub vote: Vote,
    /// The sender's number for this transfer, which both nodes log.
    pub transfer: u64,
    /// The last position and the membership of the snapshot.
    pub meta: SnapshotMeta,
}

/// Checks that a response belongs to this call, and not to another on the same connection.
///
/// Errors: it belongs to another call.
pub fn answers(call: u64, echoed_call: u64) -> Result<(), DecodeError> {
    if echoed_call == call { Ok(()) } else { Err(mismatch("the response to this call")) }
}

/// Checksum of a read index and the call that it belongs to.
pub fn read_index_sum(index: u64, call: u64) -> u32 {
    sum(&[], [index, call].into_iter())
}

/// The read index in the response to this call.
///
/// Errors: it belongs to another call, or its checksum is wrong.
pub fn open_read_index(call: u64, response: v1::ReadIndexResponse) -> Result<u64, DecodeError> {
    let v1::ReadIndexResponse { index, call: echoed_call, crc32c } = response;
    if (echoed_call, crc32c) != (call, read_index_sum(index, call)) {
        return Err(mismatch("the response to this call"));
    }
    Ok(index)
}

/// Checksum of a leadership confirmation, which also covers the request as it arrived.
pub fn follows_sum(request: &v1::FollowsRequest, follows: bool) -> u32 {
    let v1::FollowsRequest { term, leader, call } = request;
    sum(&[], [*term, *leader, *call, u64::from(follows)].into_iter())
}

/// Decodes whether a node confirms the leadership that `request` names.
///
/// Errors: it belongs to another request, or its checksum is wrong.
pub fn open_follows(request: &v1::FollowsRequest, response: &v1::FollowsResponse) -> Result<bool, DecodeError> {
    if response.crc32c == follows_sum(request, response.follows) {
        Ok(response.follows)
    } else {
        Err(mismatch("the response to this call"))
    }
}

/// Checksum of the hash of a state at a log index.
pub fn state_hash_sum(index: u64, hash: &str) -> u32 {
    sum(hash.as_bytes(), [index].into_iter())
}

/// The hash in a response about this index; `None` if there is none, or the checksum is wrong.
pub fn open_state_hash(index: u64, response: &v1::StateHashResponse) -> Option<u128> {
    let v1::StateHashResponse { hash, crc32c } = response;
    let is_intact = *crc32c == state_hash_sum(index, hash);
    from_hex(hash).filter(|_| is_intact)
}

/// Encodes an append. Its entries are already encoded: they are the bytes that are in the log.
pub fn append(request: Append) -> v1::AppendRequest {
    let mut request = request;
    let head = seal(&Message::Append {
        vote: request.vote.into(),
        previous: request.prev_log_id.map(position_of),
        committed: request.leader_commit.map(position_of),
    });
    v1::AppendRequest {
        head,
        entries: request.entries.iter_mut().map(LogEntry::sealed).collect(),
        ..Default::default()
    }
}

/// Adds the sender's current [`Lead`] (quorum age and applied index) to an append.
pub fn set_lead(request: &mut v1::AppendRequest, leadership: Option<Lead>) {
    request.quorum_age_ms = leadership.map_or(u64::MAX, |leadership| leadership.quorum_age_ms);
    request.applied_index = leadership.map(|leadership| leadership.applied_index);
}

/// The [`Lead`] that an append carries; `None` if its sender had none.
pub fn lead(request: &v1::AppendRequest) -> Option<Lead> {
    let applied_index = request.applied_index.filter(|_| request.quorum_age_ms != u64::MAX)?;
    Some(Lead { quorum_age_ms: request.quorum_age_ms, applied_index })
}

/// Checksum of an append's head and the fields sent with it. Entries have checksums of their own; their lengths are part of this
/// one, which shows if an entry is missing.
pub fn append_sum(request: &v1::AppendRequest) -> u32 {
    let v1::AppendRequest { head, entries, quorum_age_ms, echo, call, sum: _, applied_index } = request;
    let lengths = entries.iter().map(|entry| entry.len() as u64);
    let numbers = [*quorum_age_ms, *call, entries.len() as u64];
    sum(head, numbers.into_iter().chain(lengths).chain(pulse_numbers(echo.as_ref())).chain(*applied_index))
}

/// Checksum of the response to an append and the fields sent with it.
pub fn appended_sum(response: &v1::AppendResponse) -> u32 {
    let v1::AppendResponse { envelope, pulse, disk, call, sum: _ } = response;
    let disk = disk
        .iter()
        .flat_map(|disk| [disk.free_bytes, disk.needed_bytes, u64::from(disk.short), u64::from(disk.full)].into_iter());
    sum(envelope, [*call].into_iter().chain(pulse_numbers(pulse.as_ref())).chain(disk))
}

fn pulse_numbers(pulse: Option<&v1::Pulse>) -> impl Iterator<Item = u64> {
    pulse.into_iter().flat_map(|pulse| [pulse.life, pulse.at_ms])
}

fn sum(bytes: &[u8], numbers: impl Iterator<Item = u64>) -> u32 {
    numbers.fold(crc32c::crc32c(bytes), |sum, number| crc32c::crc32c_append(sum, &number.to_le_bytes()))
}

fn verify_checksum(sum: u32, expected: u32) -> Result<(), DecodeError> {
    if sum == expected { Ok(()) } else { Err(mismatch("what was sent")) }
}

/// Decodes an append. Verifies the checksum of every entry, and that the entries are consecutive.
///
/// Errors: it is damaged or invalid.
pub fn open_append(request: v1::AppendRequest) -> Result<Append, DecodeError> {
    verify_checksum(request.sum, append_sum(&request))?;
    let Message::Append { vote, previous, committed } = open(&request.head)? else { return Err(mismatch("an append")) };
    check_leader_vote(vote)?;
    let entries = request.entries.into_iter().map(LogEntry::open).collect::<Result<Vec<_>, _>>()?;
    let before = previous.map(|previous| previous.index);
    let indexes = before.into_iter().chain(entries.iter().map(|entry| RaftEntry::log_id(entry).index));
    if indexes.is_sorted_by(|one, next| one.checked_add(1) == Some(*next)) {
        let vote = vote.into();
        let prev_log_id = previous.map(log_id_of);
        Ok(Append { vote, prev_log_id, entries, leader_commit: committed.map(log_id_of) })
    } else {
        Err(mismatch("entries that follow each other"))
    }
}

/// Encodes the response to an append.
pub fn appended(response: &Appended) -> Bytes {
    seal(&Message::Appended(match response {
        Appended::Success => AppendAnswer::Success,
        Appended::PartialSuccess(id) => AppendAnswer::Partial(id.map(position_of)),
        Appended::Conflict => AppendAnswer::Conflict,
        Appended::HigherVote(vote) => AppendAnswer::HigherVote((*vote).into()),
    }))
}

/// Decodes the response to an append, with the fields sent with it.
///
/// Errors: as for [`open_appended`], or the checksum is wrong.
pub fn open_append_answer(response: &v1::AppendResponse) -> Result<Appended, DecodeError> {
    verify_checksum(response.sum, appended_sum(response))?;
    open_appended(&response.envelope)
}

/// Decodes the response to an append.
///
/// Errors: the bytes are damaged, or hold another message. The same applies to all functions whose names begin with `open`.
pub fn open_appended(bytes: &[u8]) -> Result<Appended, DecodeError> {
    let Message::Appended(response) = open(bytes)? else { return Err(mismatch("the response to an append")) };
    Ok(match response {
        AppendAnswer::Success => Appended::Success,
        AppendAnswer::Partial(position) => Appended::PartialSuccess(position.map(log_id_of)),
        AppendAnswer::Conflict => Appended::Conflict,
        AppendAnswer::HigherVote(vote) => Appended::HigherVote(vote.into()),
    })
}

/// Encodes a request for a vote or a pre-vote.
pub fn vote(request: &VoteRequest) -> Bytes {
    seal(&Message::Vote {
        vote: request.vote.into(),
        last: request.last_log_id.map(position_of),
        leadership_transfer: request.leadership_transfer,
    })
}

/// Decodes a request for a vote.
pub fn open_vote(bytes: &[u8]) -> Result<VoteRequest, DecodeError> {
    let Message::Vote { vote, last, leadership_transfer } = open(bytes)? else { return Err(mismatch("a vote")) };
    Ok(VoteRequest { vote: vote.into(), last_log_id: last.map(log_id_of), leadership_transfer })
}

/// Encodes the response to a request for a vote.
pub fn voted(response: &VoteResponse) -> Bytes {
    seal(&Message::Voted {
        vote: response.vote.into(),
        granted: response.vote_granted,
        last: response.last_log_id.map(position_of),
    })
}

/// Decodes the response to a request for a vote.
pub fn open_voted(bytes: &[u8]) -> Result<VoteResponse, DecodeError> {
    let Message::Voted { vote, granted, last } = open(bytes)? else { return Err(mismatch("the response to a vote")) };
    Ok(VoteResponse { vote: vote.into(), vote_granted: granted, last_log_id: last.map(log_id_of) })
}

/// Encodes a request for a leadership transfer.
pub fn transfer(request: &Transfer) -> Bytes {
    seal(&Message::Transfer {
        from: (*request.from_leader()).into(),
        to: *request.to_node_id(),
        last: request.last_log_id().copied().map(position_of),
    })
}

/// Decodes a request for a leadership transfer.
pub fn open_transfer(bytes: &[u8]) -> Result<Transfer, DecodeError> {
    let Message::Transfer { from, to, last } = open(bytes)? else { return Err(mismatch("a transfer")) };
    Ok(Transfer::new(from.into(), to, last.map(log_id_of)))
}

/// Encodes the response to a request for a leadership transfer.
pub fn transferred(response: &Transferred) -> Bytes {
    seal(&Message::Transferred(match response {
        Ok(()) => TransferAnswer::Accepted,
        Err(TransferLeaderError::VoteChanged { expected, actual }) => {
            TransferAnswer::VoteChanged { expected: (*expected).into(), actual: (*actual).into() }
        }
        Err(TransferLeaderError::LogNotFlushed { expected, actual }) => {
            TransferAnswer::LogNotFlushed { expected: expected.map(position_of), actual: actual.map(position_of) }
        }
    }))
}

/// Decodes the response to a request for a leadership transfer.
pub fn open_transferred(bytes: &[u8]) -> Result<Transferred, DecodeError> {
    let Message::Transferred(response) = open(bytes)? else { return Err(mismatch("the response to a transfer")) };
    Ok(match response {
        TransferAnswer::Accepted => Ok(()),
        TransferAnswer::VoteChanged { expected, actual } => {
            Err(TransferLeaderError::VoteChanged { expected: expected.into(), actual: actual.into() })
        }
        TransferAnswer::LogNotFlushed { expected, actual } => {
            Err(TransferLeaderError::LogNotFlushed { expected: expected.map(log_id_of), actual: actual.map(log_id_of) })
        }
    })
}

/// Encodes the first message of a snapshot's stream.
pub fn snapshot(head: &SnapshotHead) -> Bytes {
    seal_head(head.vote.into(), head.transfer, &head.meta)
}

fn seal_head(vote: StoredVote, transfer: u64, meta: &SnapshotMeta) -> Bytes {
    let last = meta.last_log_id.map(position_of);
    seal(&Message::Snapshot { vote, transfer, last, membership: membership_at_to_stored(&meta.last_membership) })
}

/// Decodes the first message of a snapshot's stream.
///
/// Errors: the message is damaged, or no valid leader can have sent it. openraft would panic on such a snapshot.
pub fn open_snapshot(bytes: &[u8]) -> Result<SnapshotHead, DecodeError> {
    open_head(bytes, |vote, last| {
        check_leader_vote(vote)?;
        if last.is_some_and(|last| last.term > vote.term) {
            return Err(DecodeError::Payload("the snapshot is of a later term than its sender's".into()));
        }
        Ok(())
    })
}

/// Decodes the head of a snapshot. `check` validates the vote and the last position before the rest is converted.
fn open_head(
    bytes: &[u8],
    check: impl FnOnce(StoredVote, Option<Position>) -> Result<(), DecodeError>,
) -> Result<SnapshotHead, DecodeError> {
    let Message::Snapshot { vote, transfer, last, membership } = open(bytes)? else {
        return Err(mismatch("the head of a snapshot"));
    };
    check(vote, last)?;
    let last_membership = membership_at_from_stored(membership)?;
    let meta = SnapshotMeta { last_log_id: last.map(log_id_of), last_membership };
    Ok(SnapshotHead { vote: vote.into(), transfer, meta })
}

/// Encodes the first message of a snapshot that a node has requested. Any member may send one, so there is no leader's
/// vote in it.
pub fn fetched(transfer: u64, meta: &SnapshotMeta) -> Bytes {
    seal_head(StoredVote { term: 0, node: 0, committed: false }, transfer, meta)
}

/// Decodes the first message of a snapshot that this node has requested.
pub fn open_fetched(bytes: &[u8]) -> Result<SnapshotHead, DecodeError> {
    open_head(bytes, |_, _| Ok(()))
}

/// Encodes the response to a snapshot.
pub fn installed(response: &Installed) -> Bytes {
    seal(&Message::Installed { vote: response.vote.into() })
}

/// Decodes the response to a snapshot.
pub fn open_installed(bytes: &[u8]) -> Result<Installed, DecodeError> {
    let Message::Installed { vote } = open(bytes)? else { return Err(mismatch("the response to a snapshot")) };
    Ok(Installed { vote: vote.into() })
}

/// Encodes a transaction that this node asks the leader to propose.
pub fn write(transaction: Transaction) -> Bytes {
    seal(&Message::Write(transaction))
}

/// Decodes a transaction that another node asks this leader to propose.
pub fn open_write(bytes: &[u8]) -> Result<Transaction, DecodeError> {
    let Message::Write(transaction) = open(bytes)? else { return Err(mismatch("something to write")) };
    Ok(transaction)
}

/// Encodes the response that a forwarded transaction was applied.
pub fn written() -> Bytes {
    seal(&Message::Written)
}

/// Decodes the response that a forwarded transaction was applied.
pub fn open_written(bytes: &[u8]) -> Result<(), DecodeError> {
    let Message::Written = open(bytes)? else { return Err(mismatch("that something was written")) };
    Ok(())
}

fn seal(message: &Message) -> Bytes {
    codec::encode(Kind::Peer, message)
}

fn open(bytes: &[u8]) -> Result<Message, DecodeError> {
    codec::decode(Kind::Peer, bytes)
}

/// openraft asserts that only leaders append, and would panic. So this is checked here.
fn check_leader_vote(vote: StoredVote) -> Result<(), DecodeError> {
    let refuse =
        || DecodeError::Payload(format!("no quorum has made node {} the leader of term {}", vote.node, vote.term));
    vote.committed.then_some(()).ok_or_else(refuse)
}

fn mismatch(expected: &str) -> DecodeError {
    DecodeError::Payload(format!("it is not {expected}"))
}

#[cfg(test)]
mod tests {
    //! Golden bytes of all messages between peers: changing any of them breaks mixed-version clusters.

    use std::collections::{BTreeMap, BTreeSet};

    use openraft::{EntryPayload, entry::RaftEntry};
    use proptest::{collection, option, prelude::*};

    use super::*;
    use crate::types::{Command, LogId, Member, StoredMembers, log_id_of};

    const VOTE: StoredVote = StoredVote { term: 7, node: 2, committed: true };
    const AT: Option<Position> = Some(Position { term: 6, index: 300 });

    /// The payload bytes on the wire. They must never change, since nodes of different releases communicate.
    fn golden() -> Vec<(Message, Vec<u8>)> {
        let member = Member { peer_address: "a:1".into(), client_address: "b:2".into(), directory: 5 };
        let membership = StoredMembershipAt {
            position: AT,
            membership: StoredMembers { configs: vec![BTreeSet::from([2])], members: BTreeMap::from([(2, member)]) },
        };
        vec![
            (Message::Append { vote: VOTE, previous: AT, committed: None }, vec![0, 7, 2, 1, 1, 6, 251, 44, 1, 0]),
            (Message::Appended(AppendAnswer::Success), vec![1, 0]),
            (Message::Appended(AppendAnswer::Partial(AT)), vec![1, 1, 1, 6, 251, 44, 1]),
            (Message::Appended(AppendAnswer::Conflict), vec![1, 2]),
            (Message::Appended(AppendAnswer::HigherVote(VOTE)), vec![1, 3, 7, 2, 1]),
            (Message::Vote { vote: VOTE, last: AT, leadership_transfer: true }, vec![2, 7, 2, 1, 1, 6, 251, 44, 1, 1]),
            (Message::Voted { vote: VOTE, granted: true, last: None }, vec![3, 7, 2, 1, 1, 0]),
            (Message::Transfer { from: VOTE, to: 3, last: AT }, vec![4, 7, 2, 1, 3, 1, 6, 251, 44, 1]),
            (Message::Transferred(TransferAnswer::Accepted), vec![5, 0]),
            (
                Message::Transferred(TransferAnswer::VoteChanged { expected: VOTE, actual: VOTE }),
                vec![5, 1, 7, 2, 1, 7, 2, 1],
            ),
            (
                Message::Transferred(TransferAnswer::LogNotFlushed { expected: AT, actual: None }),
                vec![5, 2, 1, 6, 251, 44, 1, 0],
            ),
            (
                Message::Snapshot { vote: VOTE, transfer: 9, last: AT, membership },
                vec![
                    6, 7, 2, 1, 9, 1, 6, 251, 44, 1, 1, 6, 251, 44, 1, 1, 1, 2, 1, 2, 3, b'a', b':', b'1', 3, b'b',
                    b':', b'2', 5,
                ],
            ),
            (Message::Installed { vote: VOTE }, vec![7, 7, 2, 1]),
        ]
    }

    #[test]
    fn every_message_has_exactly_these_bytes() {
        for (message, bytes) in golden() {
            assert_eq!(codec::encode_payload(&message), bytes, "{message:?}");
            let sealed = codec::seal(Kind::Peer, 1, 0, &bytes);
            assert_eq!(open(&sealed), Ok(message));
        }
    }

    #[test]
    fn a_whole_frame_has_exactly_these_bytes() {
        let frame = installed(&Installed { vote: VOTE.into() });
        assert_eq!(frame.as_ref(), [0x4D, 0x53, 32, 1, 0, 4, 0, 0, 0, 0xAC, 0x5A, 0x65, 0x43, 7, 7, 2, 1]);
    }

    #[test]
    fn no_message_decodes_as_another_kind() {
        for (message, _) in golden() {
            let bytes = seal(&message);
            let accepted = [
                open_append(with_sum(v1::AppendRequest { head: bytes.clone(), ..Default::default() })).is_ok(),
                open_appended(&bytes).is_ok(),
                open_vote(&bytes).is_ok(),
                open_voted(&bytes).is_ok(),
                open_transfer(&bytes).is_ok(),
                open_transferred(&bytes).is_ok(),
                open_snapshot(&bytes).is_ok(),
                open_installed(&bytes).is_ok(),
            ];
            assert_eq!(accepted.into_iter().filter(|accepted| *accepted).count(), 1, "{message:?}");
        }
    }

    #[test]
    fn a_response_to_another_call_is_refused() {
        assert!(answers(7, 7).is_ok() && answers(7, 8).is_err());
        assert!(answers(7, 0).is_err());
        let response = |index, call| v1::ReadIndexResponse { index, call, crc32c: read_index_sum(index, call) };
        assert_eq!(open_read_index(7, response(100, 7)).unwrap(), 100);
        assert!(open_read_index(7, response(100, 8)).is_err());
        assert!(open_read_index(7, v1::ReadIndexResponse { index: 99, ..response(100, 7) }).is_err());
        assert!(open_read_index(7, v1::ReadIndexResponse { crc32c: 0, ..response(100, 7) }).is_err());
        assert!(open_read_index(7, v1::ReadIndexResponse { index: 100, ..Default::default() }).is_err());
    }

    #[test]
    fn a_snapshot_from_the_future_is_refused() {
        let last = Some(Position { term: 8, index: 1 });
        let message = Message::Snapshot { vote: VOTE, transfer: 1, last, membership: StoredMembershipAt::default() };
        assert!(open_snapshot(&seal(&message)).unwrap_err().to_string().contains("later term"));
    }

    #[test]
    fn only_a_leader_appends_and_sends_snapshots() {
        let vote = StoredVote { committed: false, ..VOTE };
        let head = seal(&Message::Append { vote, previous: None, committed: None });
        let error = open_append(with_sum(v1::AppendRequest { head, ..Default::default() })).unwrap_err();
        assert!(error.to_string().contains("no quorum"), "{error}");
        let message = Message::Snapshot { vote, transfer: 1, last: None, membership: StoredMembershipAt::default() };
        assert!(open_snapshot(&seal(&message)).unwrap_err().to_string().contains("no quorum"));
    }

    #[test]
    fn an_entry_has_the_same_bytes_on_the_wire_as_in_the_log() {
        let batch = Command(Bytes::from_static(b"a sealed batch"));
        let mut entry = LogEntry::new(log_id_of(Position { term: 7, index: 301 }), EntryPayload::Normal(batch));
        let sealed = entry.sealed();
        let request = Append { vote: VOTE.into(), prev_log_id: None, entries: vec![entry], leader_commit: None };
        let message = with_sum(append(request));
        // The same allocation, not equal bytes.
        assert_eq!(message.entries[0].as_ptr(), sealed.as_ptr());
        let mut opened = open_append(message.clone()).unwrap();
        assert_eq!(opened.entries[0].sealed().as_ptr(), sealed.as_ptr());

        for at in 0..sealed.len() {
            let mut damaged = sealed.to_vec();
            damaged[at] ^= 4;
            let damaged = v1::AppendRequest { entries: vec![damaged.into()], ..message.clone() };
            assert!(open_append(damaged).is_err(), "byte {at}");
        }
    }

    fn votes() -> impl Strategy<Value = Vote> {
        (any::<u64>(), any::<u64>(), any::<bool>())
            .prop_map(|(term, node, committed)| StoredVote { term, node, committed }.into())
    }

    fn ids() -> impl Strategy<Value = Option<LogId>> {
        option::of((any::<u64>(), any::<u64>()).prop_map(|(term, index)| log_id_of(Position { term, index })))
    }

    fn entries() -> impl Strategy<Value = Vec<LogEntry>> {
        let payload = prop_oneof![
            Just(EntryPayload::Blank),
            collection::vec(any::<u8>(), 0..40).prop_map(|bytes| EntryPayload::Normal(Command(bytes.into()))),
        ];
        let entry = (any::<u64>(), payload);
        (any::<u32>(), collection::vec(entry, 0..5)).prop_map(|(first, entries)| {
            let entry_at = |(at, (term, payload)): (u64, (u64, EntryPayload<_, _>))| {
                LogEntry::new(log_id_of(Position { term, index: u64::from(first) + at }), payload)
            };
            (0..).zip(entries).map(entry_at).collect()
        })
    }

    proptest! {
        #[test]
        fn an_append_comes_out_as_it_went_in(
            vote in votes().prop_map(|vote| Vote { committed: true, ..vote }),
            before in ids(),
            leader_commit in ids(),
            entries in entries(),
        ) {
            let follow = |first: &LogEntry| first.log_id().index.checked_sub(1);
            let before_first = entries.first().map(|first| follow(first).map(|index| log_id_of(Position { term: 1, index })));
            let prev_log_id: Option<LogId> = before_first.unwrap_or(before);
            let request = Append { vote, prev_log_id, entries, leader_commit };
            let opened = open_append(with_sum(append(request.clone()))).unwrap();
            prop_assert_eq!(opened.to_string(), request.to_string());
            for (opened, sent) in opened.entries.iter().zip(&request.entries) {
                prop_assert_eq!(opened.payload(), sent.payload());
            }
        }

        #[test]
        fn votes_and_transfers_come_out_as_they_went_in(
            ballot in votes(), last in ids(), flag in any::<bool>(), to in any::<u64>(), actual in ids()
        ) {
            let request = VoteRequest { vote: ballot, last_log_id: last, leadership_transfer: flag };
            prop_assert_eq!(open_vote(&vote(&request)).unwrap(), request);
            let response = VoteResponse { vote: ballot, vote_granted: flag, last_log_id: last };
            prop_assert_eq!(open_voted(&voted(&response)).unwrap(), response);
            let request = Transfer::new(ballot, to, last);
            prop_assert_eq!(open_transfer(&transfer(&request)).unwrap(), request);
            for response in [Ok(()), Err(TransferLeaderError::LogNotFlushed { expected: last, actual })] {
                prop_assert_eq!(open_transferred(&transferred(&response)).unwrap(), response);
            }
            for response in [Appended::Success, Appended::PartialSuccess(last), Appended::HigherVote(ballot)] {
                prop_assert_eq!(open_appended(&appended(&response)).unwrap(), response);
            }
        }

        #[test]
        fn no_bytes_make_a_decoder_panic(bytes in collection::vec(any::<u8>(), 0..200)) {
            // The bytes are also wrapped in a valid header; otherwise they would never reach the payload's decoder.
            for bytes in [codec::seal(Kind::Peer, 1, 0, &bytes), bytes.into()] {
                let _ = open_append(with_sum(v1::AppendRequest { head: bytes.clone(), entries: vec![bytes.clone()], ..Default::default() }));
                let _ = open_snapshot(&bytes);
                let _ = open_transferred(&bytes);
            }
        }
    }

    fn plain(index: u64) -> LogEntry {
        LogEntry::new(
            log_id_of(Position { term: 7, index }),
            EntryPayload::Normal(Command(Bytes::from_static(b"batch"))),
        )
    }

    fn after_two(entries: Vec<LogEntry>) -> v1::AppendRequest {
        let prev_log_id = Some(log_id_of(Position { term: 6, index: 2 }));
        with_sum(append(Append { vote: VOTE.into(), prev_log_id, entries, leader_commit: None }))
    }

    fn with_sum(request: v1::AppendRequest) -> v1::AppendRequest {
        v1::AppendRequest { sum: append_sum(&request), ..request }
    }

    fn pulse(at_ms: u64) -> v1::Pulse {
        v1::Pulse { life: 7, at_ms }
    }

    /// A bit flip on the wire either changes a field, or changes its tag so that the field is dropped.
    #[test]
    fn an_append_decodes_as_it_was_sent_or_not_at_all() {
        use prost::Message as _;
        let mut request = after_two((3..6).map(plain).collect());
        request.echo = Some(pulse(9_000));
        request.call = 5;
        set_lead(&mut request, Some(Lead { quorum_age_ms: 40, applied_index: 2 }));
        request.sum = append_sum(&request);
        assert!(open_append(request.clone()).is_ok());
        let sent = request.encode_to_vec();
        for bit in 0..sent.len() * 8 {
            let mut damaged = sent.clone();
            damaged[bit / 8] ^= 1 << (bit % 8);
            if let Ok(request) = v1::AppendRequest::decode(damaged.as_slice()) {
                assert!(open_append(request.clone()).is_err(), "bit {bit}: {request:?}");
            }
        }
        let response = v1::AppendResponse {
            envelope: appended(&Appended::Success),
            pulse: Some(pulse(9_000)),
            disk: Some(v1::DiskSpace { free_bytes: 1 << 40, needed_bytes: 1 << 30, short: false, full: false }),
            call: 5,
            sum: 0,
        };
        let response = v1::AppendResponse { sum: appended_sum(&response), ..response };
        assert_eq!(open_append_answer(&response), Ok(Appended::Success));
        let sent = response.encode_to_vec();
        for bit in 0..sent.len() * 8 {
            let mut damaged = sent.clone();
            damaged[bit / 8] ^= 1 << (bit % 8);
            if let Ok(response) = v1::AppendResponse::decode(damaged.as_slice()) {
                assert!(
                    open_append_answer(&response).is_err() || answers(5, response.call).is_err(),
                    "bit {bit}: {response:?}"
                );
            }
        }
    }

    #[test]
    fn a_state_hash_is_bound_to_the_requested_index() {
        let hash = format!("{:032x}", 77);
        let response = v1::StateHashResponse { crc32c: state_hash_sum(4_096, &hash), hash };
        assert_eq!(open_state_hash(4_096, &response), Some(77));
        assert_eq!(open_state_hash(8_192, &response), None);
        let damaged = v1::StateHashResponse { hash: format!("{:032x}", 76), ..response.clone() };
        assert_eq!(open_state_hash(4_096, &damaged), None);
        let without_checksum = v1::StateHashResponse { crc32c: 0, ..response };
        assert_eq!(open_state_hash(4_096, &without_checksum), None);
    }

    #[test]
    fn appended_entries_must_be_consecutive() {
        let request = |entries: &[u64]| after_two(entries.iter().map(|index| plain(*index)).collect());
        for accepted in [&[][..], &[3], &[3, 4, 5]] {
            assert!(open_append(request(accepted)).is_ok(), "{accepted:?}");
        }
        for refused in [&[4][..], &[3, 5], &[3, 4, 4], &[3, 2], &[2, 3]] {
            assert!(open_append(request(refused)).is_err(), "{refused:?}");
        }
    }
}
