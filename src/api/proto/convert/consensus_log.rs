//! Conversions of the consensus log.

use super::{expected, stored, v1, version_of};
use crate::{
    Error, Result,
    model::{
        Key, Position,
        consensus_log::{LogEntry, ProposalPosition, RaftEntry, RaftPart, RaftPayload, StoredEntry},
        keyspace,
        proposal::{Action, Batch, Proposal},
        transaction::Operation,
    },
};

impl From<StoredEntry> for v1::LogEntry {
    fn from(stored: StoredEntry) -> Self {
        let version = Some(version_of(&stored));
        let LogEntry { term, index, entry_json } = stored.value;
        Self { term, index, entry_json, version }
    }
}

impl TryFrom<v1::LogEntry> for StoredEntry {
    type Error = Error;

    fn try_from(entry: v1::LogEntry) -> Result<Self> {
        let v1::LogEntry { term, index, entry_json, version } = entry;
        stored(LogEntry { term, index, entry_json }, version)
    }
}

read_response!(GetEntryResponse, StoredEntry, |entry| Self { entry: Some(entry.into()) });

impl TryFrom<v1::GetEntryResponse> for StoredEntry {
    type Error = Error;

    fn try_from(response: v1::GetEntryResponse) -> Result<Self> {
        expected("entry", response.entry)?.try_into()
    }
}

convert_page!(ListEntriesResponse, entries, StoredEntry);

impl From<&v1::AppendToRaftResponse> for ProposalPosition {
    fn from(response: &v1::AppendToRaftResponse) -> Self {
        let position = Position { term: response.term, index: response.index };
        Self { position, ordinal: response.ordinal }
    }
}

/// Converts a part of a node's Raft log. `entry_json` extracts the application's entry from a proposal, if it holds
/// one.
pub fn raft_part(node_id: u64, part: RaftPart, entry_json: fn(&Proposal) -> Option<&str>) -> v1::ReadRaftResponse {
    let RaftPart { first_index, committed_index, entries } = part;
    let entries = entries.into_iter().map(|entry| raft_entry(entry, entry_json)).collect();
    v1::ReadRaftResponse { node_id, first_index, committed_index, entries }
}

fn raft_entry(entry: RaftEntry, entry_json: fn(&Proposal) -> Option<&str>) -> v1::RaftEntry {
    use v1::raft_entry::Payload;
    let RaftEntry { position, payload } = entry;
    let payload = match payload {
        RaftPayload::Blank => Payload::Blank(true),
        RaftPayload::Membership { voters, members } => {
            let voters = voters.into_iter().map(|node_ids| v1::RaftVoters { node_ids }).collect();
            Payload::Membership(v1::RaftMembership { voters, members: members.into_iter().collect() })
        }
        RaftPayload::Batch(Batch { log_time_ms, wall_ms, proposals }) => {
            let proposals = (0..).zip(&proposals).map(|(ordinal, proposed)| proposal(ordinal, proposed, entry_json));
            Payload::Batch(v1::RaftBatch { log_time_ms, wall_time_ms: wall_ms, proposals: proposals.collect() })
        }
    };
    v1::RaftEntry { term: position.term, index: position.index, payload: Some(payload) }
}

fn proposal(ordinal: u32, proposal: &Proposal, entry_json: fn(&Proposal) -> Option<&str>) -> v1::RaftProposal {
    let (session, sequence) = proposal.call.map_or((0, 0), |call| (call.session, call.sequence));
    let mut wire = v1::RaftProposal {
        ordinal,
        principal: proposal.principal.clone(),
        session,
        sequence,
        action: action(&proposal.action).into(),
        entry_json: entry_json(proposal).map(Into::into),
        ..v1::RaftProposal::default()
    };
    if let Action::Transact(transaction) = &proposal.action {
        wire.compares = u32::try_from(transaction.compares.len()).unwrap_or(u32::MAX);
        wire.operations = transaction.then.iter().map(operation).collect();
        wire.otherwise = transaction.otherwise.iter().map(operation).collect();
    }
    wire
}

fn action(action: &Action) -> &'static str {
    match action {
        Action::Transact(_) => "transact",
        Action::OpenSession { .. } => "open_session",
        Action::KeepSession { .. } => "keep_session",
        Action::CloseSession { .. } => "close_session",
        Action::Refuse { .. } => "refuse",
        Action::Tick => "tick",
        Action::SetApplyVersion(_) => "set_apply_version",
    }
}

fn operation(operation: &Operation) -> v1::RaftOperation {
    let on_key = |kind: &str, key: &Key, value_bytes: usize| v1::RaftOperation {
        kind: kind.into(),
        keyspace: keyspace::label(key.scope().keyspace),
        key: key.user_bytes(),
        value_bytes: value_bytes as u64,
    };
    let on_scope = |kind: &str, scope: crate::model::ScopeId| on_key(kind, &scope.key(b""), 0);
    match operation {
        Operation::Put { key, put } => on_key("put", key, put.value.len()),
        Operation::PutStamped { prefix, put } => on_key("put_stamped", prefix, put.value.len()),
        Operation::Add { key, .. } => on_key("add", key, 0),
        Operation::Delete { key } => on_key("delete", key, 0),
        Operation::DeleteRange { start, .. } => on_key("delete_range", start, 0),
        Operation::Reindex { key, .. } => on_key("reindex", key, 0),
        Operation::SetScope { scope, .. } => on_scope("set_scope", *scope),
        Operation::DropScope { scope } => on_scope("drop_scope", *scope),
        Operation::Get { key } => on_key("get", key, 0),
        Operation::Range { start, .. } => on_key("range", start, 0),
        Operation::Referrers { key, .. } => on_key("referrers", key, 0),
        Operation::IndexKeys { scope } => on_scope("index_keys", *scope),
        Operation::KeepChanges { scope, .. } => on_scope("keep_changes", *scope),
        Operation::DropChanges { scope, .. } => on_scope("drop_changes", *scope),
        Operation::RaiseLimits { .. } => v1::RaftOperation { kind: "raise_limits".into(), ..Default::default() },
        Operation::RaiseRevision { .. } => v1::RaftOperation { kind: "raise_revision".into(), ..Default::default() },
        Operation::DropOrphans { .. } => v1::RaftOperation { kind: "drop_orphans".into(), ..Default::default() },
        Operation::DropVersions { key, .. } => on_key("drop_versions", key, 0),
        Operation::PutUntil { key, put, .. } => on_key("put", key, put.value.len()),
        Operation::Import { key, put, .. } => on_key("import", key, put.value.len()),
    }
}
