//! The cluster's own state, as this node knows it, and its membership: adding, promoting and removing members, and leadership
//! transfer.

use std::sync::Arc;

use futures_util::{
    StreamExt, TryFutureExt,
    stream::{
        BoxStream, Stream, {self},
    },
};
use meshstore_api::{
    Error, Result as ApiResult,
    model::{
        document::Permission,
        features, keyspace,
        policy::{Resource, Rule, Surface},
    },
    proto::v1::{
        self, AddMemberRequest, BackupFailure, BackupPart, BackupRequest, BackupTrial, KeyspaceStatus,
        ListMembersRequest, ListMembersResponse, Member, MemberResponse, PromoteMemberRequest, RemoveMemberRequest,
        RunningBackup, ScheduledBackup, ScheduledBackups, StatusRequest, StatusResponse, TransferLeadershipRequest,
        UpdateMemberRequest, backup_part::Part,
    },
};
use meshstore_domain::backups::{Backup, Failures, Ledger, Trial};
use meshstore_node::{ChangeContext, MemberStatus, NewAddresses, Node, backup};
use tonic::{Response, Status};

use super::{coalesced::Coalesced, erasure, handlers};
use crate::{
    backup::Backups,
    execution::{blocking, permissions::proposal_permit},
    middleware::{
        call::Call,
        request::{Head, Request},
    },
};

/// The `Cluster` service.
pub(super) struct Cluster {
    node: Arc<Node>,
    backups: Backups,
    console_url: Option<String>,
    /// Computing a status blocks a thread while it waits for apply, and every client requests one periodically and for
    /// each slow call. So concurrent requests are coalesced.
    statuses: Coalesced<v1::StatusResponse>,
    /// Coalesces the requests for a status that includes the state hash.
    hashed_statuses: Coalesced<v1::StatusResponse>,
}

impl Cluster {
    /// `backups` has the results of the cluster's scheduled backups.
    pub(super) fn new(node: Arc<Node>, backups: Backups, console_url: Option<String>) -> Self {
        Self { node, backups, console_url, statuses: Coalesced::default(), hashed_statuses: Coalesced::default() }
    }

    /// Computes the status. Blocks while an entry is being applied.
    fn read_status(&self, with_hash: bool) -> v1::StatusResponse {
        let mut status = status_message(self.node.status(with_hash));
        let to_message = |ledger| backups_message(ledger, self.backups.running(), self.node.wall_ms());
        status.backups = self.backups.ledger(&self.node).map(to_message);
        status.console_url = self.console_url.clone().unwrap_or_default();
        status.encryption = self.node.encryption_status();
        status.old_key_ids = self.node.old_key_ids();
        let mut alarms = self.node.health_alarms();
        alarms.extend(self.node.key_alarm().map(|text| (v1::AlarmKind::MasterKey, text)));
        alarms.extend(issuer_alarms(&self.node).into_iter().map(|text| (v1::AlarmKind::Issuer, text)));
        if let Some(pending) = erasure::pending(&self.node, status.members.iter().map(|member| member.node_id)) {
            alarms.extend(pending.alarm().map(|text| (v1::AlarmKind::Erasure, text)));
            status.erasure = pending.stage;
        }
        for (kind, text) in alarms {
            status.push_alarm_kinds(kind);
            status.alarms.push(text);
        }
        status
    }

    /// The response to a change of the membership.
    fn member_response(&self) -> Response<MemberResponse> {
        let status = self.node.status(false);
        let leader_id = status.leader_id.unwrap_or_default();
        Response::new(MemberResponse { leader_id, revision: status.revision })
    }
}

/// The caller and the request id of a change. Errors: `InvalidArgument`.
fn change_context(call: Call, request_id: &str) -> ApiResult<ChangeContext> {
    let request = match request_id {
        "" => 0,
        text => Some(text)
            .filter(|text| text.len() == 32 && text.bytes().all(|byte| byte.is_ascii_hexdigit()))
            .and_then(|text| u128::from_str_radix(text, 16).ok())
            .ok_or_else(|| Error::invalid("request_id", text, "must be 32 hex digits, or empty"))?,
    };
    let permit = proposal_permit(call.permit.as_ref());
    Ok(ChangeContext { by: call.principal, request, deadline: call.deadline, permit })
}

/// Checks a node id from a request. Errors: `InvalidArgument`.
fn check_node_id(node_id: u64) -> ApiResult<u64> {
    if node_id == 0 { Err(Error::invalid("node_id", "0", "must be the id of a node, from 1")) } else { Ok(node_id) }
}

/// An alarm for each issuer of tokens whose keys the node cannot fetch.
fn issuer_alarms(node: &Node) -> Vec<String> {
    let issuers = node.security().map(|security| security.unreachable_issuers()).unwrap_or_default();
    let id = node.id();
    let alarm = |issuer| format!("node {id} cannot fetch the keys of the issuer {issuer}: `meshstore doctor` says why");
    issuers.into_iter().map(alarm).collect()
}

/// Whether the caller may see the sizes of the tables, which count everybody's data. It does not wait for the newest permissions,
/// since a status must be available without a quorum.
fn may_see_totals(head: &Head) -> bool {
    let needed = Rule { permission: Permission::Read, resource: Resource::all(Surface::Cluster) };
    let check = head.access_check.as_ref().filter(|_| head.principal().is_known());
    check.is_none_or(|check| check.authority.allows(&head.origin.grantee(), &needed))
}

impl handlers::Cluster for Cluster {
    async fn status(self: Arc<Self>, request: Request<StatusRequest>) -> handlers::RpcResult<v1::StatusResponse> {
        let StatusRequest { with_hash } = request.message;
        let statuses = if with_hash { &self.hashed_statuses } else { &self.statuses };
        let mut status = statuses.get(|| blocking(|| self.read_status(with_hash))).await;
        if !may_see_totals(&request.head) {
            status.keyspaces.clear();
        }
        Ok(Response::new(status))
    }

    async fn examine(
        self: Arc<Self>,
        request: Request<v1::ExamineRequest>,
    ) -> handlers::RpcResult<v1::ExamineResponse> {
        Call::open(request).await?;
        Ok(Response::new(self.node.examine().await))
    }

    async fn rotate_key(
        self: Arc<Self>,
        request: Request<v1::RotateKeyRequest>,
    ) -> handlers::RpcResult<v1::EncryptionStatus> {
        Call::open(request).await?;
        Ok(Response::new(self.node.rotate_key().await?))
    }

    async fn finish_upgrade(
        self: Arc<Self>,
        request: Request<v1::FinishUpgradeRequest>,
    ) -> handlers::RpcResult<MemberResponse> {
        let (call, v1::FinishUpgradeRequest {}) = Call::open(request).await?;
        self.node.require(features::LEVEL, call.deadline).await?;
        Ok(self.member_response())
    }

    async fn list_members(
        self: Arc<Self>,
        _: Request<ListMembersRequest>,
    ) -> Result<Response<ListMembersResponse>, Status> {
        Ok(Response::new(members_message(self.node.list_members().await?)))
    }

    async fn add_member(
        self: Arc<Self>,
        request: Request<AddMemberRequest>,
    ) -> Result<Response<MemberResponse>, Status> {
        let (call, AddMemberRequest { node_id, peer_address, learner, request_id }) = Call::open(request).await?;
        self.node
            .add_member(change_context(call, &request_id)?, check_node_id(node_id)?, &peer_address, learner)
            .await?;
        Ok(self.member_response())
    }

    async fn remove_member(
        self: Arc<Self>,
        request: Request<RemoveMemberRequest>,
    ) -> Result<Response<MemberResponse>, Status> {
        let (call, RemoveMemberRequest { node_id, request_id }) = Call::open(request).await?;
        self.node.remove_member(change_context(call, &request_id)?, check_node_id(node_id)?).await?;
        Ok(self.member_response())
    }

    async fn promote_member(
        self: Arc<Self>,
        request: Request<PromoteMemberRequest>,
    ) -> Result<Response<MemberResponse>, Status> {
        let (call, PromoteMemberRequest { node_id }) = Call::open(request).await?;
        self.node.promote_member(change_context(call, "")?, check_node_id(node_id)?).await?;
        Ok(self.member_response())
    }

    async fn update_member(
        self: Arc<Self>,
        request: Request<UpdateMemberRequest>,
    ) -> Result<Response<MemberResponse>, Status> {
        let (call, UpdateMemberRequest { node_id, peer_address, client_address }) = Call::open(request).await?;
        let non_empty = |text: String| Some(text).filter(|text| !text.is_empty());
        let to = NewAddresses { peer: non_empty(peer_address), client: non_empty(client_address) };
        self.node.update_member(change_context(call, "")?, check_node_id(node_id)?, to).await?;
        Ok(self.member_response())
    }
    async fn backup(
        self: Arc<Self>,
        request: Request<BackupRequest>,
    ) -> handlers::RpcResult<BoxStream<'static, Result<BackupPart, Status>>> {
        let (call, BackupRequest { read, unencrypted }) = Call::open(request).await?;
        if !unencrypted {
            self.node.check_unencrypted_backups()?;
        }
        let outgoing = self.node.backup(read.into(), call.deadline).await?;
        // A backup begins with a flush, which may take longer than the caller waits for the first response.
        let messages = async move {
            let outgoing = outgoing.await?;
            call.check_permit()?;
            Ok::<_, Status>(backup_parts(outgoing))
        };
        Ok(Response::new(messages.try_flatten_stream().boxed()))
    }

    async fn transfer_leadership(
        self: Arc<Self>,
        request: Request<TransferLeadershipRequest>,
    ) -> Result<Response<MemberResponse>, Status> {
        let (call, TransferLeadershipRequest { node_id }) = Call::open(request).await?;
        self.node.transfer_leadership(change_context(call, "")?, node_id).await?;
        Ok(self.member_response())
    }
}

/// Converts a backup to messages.
fn backup_parts(outgoing: backup::Outgoing) -> impl Stream<Item = Result<BackupPart, Status>> {
    let backup::Outgoing { contents, bytes, pieces } = outgoing;
    let head = v1::BackupHead {
        revision: contents.revision,
        index: contents.position.index,
        term: contents.position.term,
        about_bytes: bytes,
    };
    let head = stream::once(std::future::ready(Ok(Part::Head(head))));
    let data = pieces.map(|piece| piece.map(Part::Data).map_err(Status::internal));
    head.chain(data).map(|part| part.map(|part| BackupPart { part: Some(part) }))
}

/// Converts the members to a message.
pub fn members_message(listed: meshstore_node::MemberList) -> ListMembersResponse {
    let member_message = |member: meshstore_node::ListedMember| {
        let (version, unreachable) = match member.version {
            Ok(version) => (version, String::new()),
            Err(problem) => (String::new(), problem),
        };
        v1::MemberStatus {
            member: Some(self::member(member.status)),
            to_be_voter: member.to_be_voter,
            to_be_removed: member.to_be_removed,
            to_be_added: member.to_be_added,
            lag: member.lag,
            unreachable,
            version,
        }
    };
    let removed = |meshstore_node::RemovedMember { node_id, removed_at_ms, removed_by }| v1::RemovedMember {
        node_id,
        removed_at_ms,
        removed_by,
    };
    ListMembersResponse {
        members: listed.members.into_iter().map(member_message).collect(),
        removed: listed.removed.into_iter().map(removed).collect(),
        leader_id: listed.leader_id,
        term: listed.term,
        last_log_index: listed.last_log_index,
    }
}

/// Converts the status of a node to a message.
pub fn status_message(status: meshstore_node::Status) -> StatusResponse {
    let hex = |id: Option<u128>| id.map(|id| format!("{id:032x}")).unwrap_or_default();
    StatusResponse {
        node_id: status.node_id,
        version: env!("CARGO_PKG_VERSION").into(),
        cluster_id: hex(status.cluster),
        role: status.role.into(),
        leader_id: status.leader_id.unwrap_or_default(),
        term: status.term,
        last_log_index: status.last_log_index,
        committed_index: status.committed_index,
        applied_index: status.applied_index,
        flushed_index: status.flushed_index,
        purged_index: status.purged_index,
        revision: status.revision,
        log_time_ms: status.log_time_ms,
        sessions: status.sessions,
        state_hash: hex(status.state_hash),
        members: status.members.into_iter().map(member).collect(),
        disk: status.disk.map(Into::into),
        writes_refused: status.writes_refused.unwrap_or_default(),
        divergence: status.divergence.unwrap_or_default(),
        feature_level: status.feature_level.unwrap_or_default(),
        known_feature_level: features::LEVEL,
        keyspaces: status
            .keyspaces
            .into_iter()
            .map(|(number, records, bytes)| keyspace_status(number, records, bytes))
            .collect(),
        without_quorum: status.without_quorum,
        verifying_percent: status.verifying_percent.map(u32::from),
        ..StatusResponse::default()
    }
}

fn member(member: MemberStatus) -> Member {
    let MemberStatus { node_id, client_address, peer_address, voter, leader, matched_index, disk } = member;
    Member { node_id, client_address, peer_address, voter, leader, matched_index, disk: disk.map(Into::into) }
}

fn keyspace_status(number: u8, records: u64, bytes: u64) -> KeyspaceStatus {
    // A keyspace that only newer versions know is shown by its number.
    let name = keyspace::name(number).map_or_else(|| format!("keyspace_{number:02x}"), Into::into);
    KeyspaceStatus { name, records, bytes }
}

/// Converts the results of scheduled backups to a message.
fn backups_message(ledger: Ledger, running: Option<RunningBackup>, now_ms: u64) -> ScheduledBackups {
    let alarm = ledger.alarm(now_ms).unwrap_or_default();
    let last = |Backup { backup, at_ms, took_ms, revision, bytes, node: node_id }| ScheduledBackup {
        backup,
        at_ms,
        took_ms,
        revision,
        bytes,
        node_id,
    };
    let failure =
        |Failures { times, at_ms, node: node_id, why: reason }| BackupFailure { times, at_ms, node_id, reason };
    let trial = |trial: Trial| {
        let failed = trial.has_failed();
        let hindered = trial.was_hindered();
        let Trial { backup, at_ms, restored, problem, .. } = trial;
        BackupTrial { backup, at_ms, restored: restored && !failed, problem, hindered }
    };
    ScheduledBackups {
        every_ms: ledger.every_ms,
        made: ledger.made,
        last: ledger.last.map(last),
        failure: ledger.failed.map(failure),
        trial: ledger.trial.map(trial),
        alarm,
        running,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unknown_status_fields_are_empty_and_unnamed_keyspaces_are_numbered() {
        let status = meshstore_node::Status {
            cluster: Some(0xAB),
            keyspaces: vec![(keyspace::ROUTING_TABLE, 1, 2), (0xD0, 3, 4)],
            ..meshstore_node::Status::default()
        };
        let wire = status_message(status);
        assert_eq!(wire.cluster_id, "000000000000000000000000000000ab");
        assert_eq!((wire.state_hash.as_str(), wire.leader_id), ("", 0));
        let names: Vec<_> = wire.keyspaces.iter().map(|keyspace| keyspace.name.as_str()).collect();
        assert_eq!(names, ["mesh_routing_table", "keyspace_d0"]);
    }
}
