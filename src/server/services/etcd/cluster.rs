//! etcd's services `Cluster` and `Maintenance`. A member's id is the id of its node.

use std::{collections::BTreeMap, sync::Arc};

use meshstore_api::{Error, Result};
use meshstore_domain::kv::raw;
use meshstore_etcd::{
    CLUSTER_VERSION, NAMESPACE, VERSION,
    errors::{BAD_MEMBER_URLS, BAD_TRANSFEREE, LEARNER_NOT_READY, MEMBER_NOT_FOUND, NOT_A_LEARNER, PEER_URLS_EXIST},
    wire::{
        AlarmMember, AlarmType, Member, MembersResponse,
        alarm_request::AlarmAction,
        {self},
    },
};
use meshstore_node::{ChangeContext, MemberStatus, NewAddresses, Status};
use tonic::Response;

use super::Etcd;
use crate::{
    execution::{blocking, permissions::proposal_permit},
    middleware::{call::Call, request::Request},
    services::handlers::RpcResult,
};

fn change_context(call: Call) -> ChangeContext {
    ChangeContext {
        permit: proposal_permit(call.permit.as_ref()),
        by: call.principal,
        request: 0,
        deadline: call.deadline,
    }
}

/// The address in a list of peer URLs. The list must have exactly one entry, since a node has a single peer address.
fn peer_address(urls: &[String]) -> Result<&str> {
    let [url] = urls else { return Err(BAD_MEMBER_URLS.into()) };
    Ok(url.strip_prefix("http://").or_else(|| url.strip_prefix("https://")).ok_or(BAD_MEMBER_URLS)?)
}

fn alarms(status: &Status) -> impl Iterator<Item = (AlarmType, &String)> {
    let all = [(AlarmType::Nospace, &status.writes_refused), (AlarmType::Corrupt, &status.divergence)];
    all.into_iter().filter_map(|(kind, reason)| Some((kind, reason.as_ref()?)))
}

impl Etcd {
    pub(super) async fn member_list(
        self: Arc<Self>,
        request: Request<wire::MemberListRequest>,
    ) -> RpcResult<MembersResponse> {
        let (call, wire::MemberListRequest { linearizable }) = Call::open(request).await?;
        self.view(&call, !linearizable).await?;
        Ok(Response::new(self.members()?))
    }

    pub(super) async fn member_add(
        self: Arc<Self>,
        request: Request<wire::MemberAddRequest>,
    ) -> RpcResult<wire::MemberAddResponse> {
        let (call, wire::MemberAddRequest { peer_ur_ls, is_learner }) = Call::open(request).await?;
        let address = peer_address(&peer_ur_ls)?;
        if self.members()?.members.iter().any(|member| member.peer_ur_ls == peer_ur_ls) {
            return Err(Error::from(PEER_URLS_EXIST).into());
        }
        let context = change_context(call);
        let id = match self.node.id_at(address).await {
            Ok(id) => self.node.add_member(context, id, address, is_learner).await.map(|()| id)?,
            Err(_) => self.node.announce_member(context, address, is_learner).await?,
        };
        let MembersResponse { header, members } = self.members()?;
        let listed = members.iter().find(|member| member.id == id).cloned();
        let member = listed.unwrap_or(Member { id, peer_ur_ls, is_learner, ..Member::default() });
        Ok(Response::new(wire::MemberAddResponse { header, member: Some(member), members }))
    }

    pub(super) async fn member_remove(
        self: Arc<Self>,
        request: Request<wire::MemberRequest>,
    ) -> RpcResult<MembersResponse> {
        let (call, wire::MemberRequest { id }) = Call::open(request).await?;
        self.member(id)?.ok_or(Error::from(MEMBER_NOT_FOUND))?;
        self.node.remove_member(change_context(call), id).await?;
        Ok(Response::new(self.members()?))
    }

    pub(super) async fn member_update(
        self: Arc<Self>,
        request: Request<wire::MemberUpdateRequest>,
    ) -> RpcResult<MembersResponse> {
        let (call, wire::MemberUpdateRequest { id, peer_ur_ls }) = Call::open(request).await?;
        let to = NewAddresses { peer: Some(peer_address(&peer_ur_ls)?.into()), client: None };
        self.node.update_member(change_context(call), id, to).await?;
        Ok(Response::new(self.members()?))
    }

    pub(super) async fn member_promote(
        self: Arc<Self>,
        request: Request<wire::MemberRequest>,
    ) -> RpcResult<MembersResponse> {
        let (call, wire::MemberRequest { id }) = Call::open(request).await?;
        let member = self.member(id)?.ok_or(Error::from(MEMBER_NOT_FOUND))?;
        if !member.is_learner {
            return Err(Error::from(NOT_A_LEARNER).into());
        }
        if member.client_ur_ls.is_empty() {
            return Err(Error::from(LEARNER_NOT_READY).into());
        }
        self.node.promote_member(change_context(call), id).await?;
        Ok(Response::new(self.members()?))
    }

    pub(super) async fn move_leader(
        self: Arc<Self>,
        request: Request<wire::MoveLeaderRequest>,
    ) -> RpcResult<wire::Done> {
        let (call, wire::MoveLeaderRequest { target_id }) = Call::open(request).await?;
        self.member(target_id)?.filter(|member| !member.is_learner).ok_or(Error::from(BAD_TRANSFEREE))?;
        self.node.transfer_leadership(change_context(call), target_id).await?;
        // etcd sends no header here, or for `Defragment`.
        Ok(Response::new(wire::Done::default()))
    }

    /// Alarms clear when their cause does. So disarming does nothing, and returns an empty list.
    pub(super) async fn alarm(self: Arc<Self>, request: Request<wire::AlarmRequest>) -> RpcResult<wire::AlarmResponse> {
        let status = blocking(|| self.node.status(false));
        let to_alarm = |(kind, _): (AlarmType, _)| AlarmMember { member_id: status.node_id, alarm: kind.into() };
        let alarms = match request.message.action() {
            AlarmAction::Get => alarms(&status).map(to_alarm).collect(),
            AlarmAction::Deactivate => Vec::new(),
            AlarmAction::Activate => return Err(Error::Refused("only the nodes themselves raise alarms".into()).into()),
        };
        Ok(Response::new(wire::AlarmResponse { header: self.header(status.revision), alarms }))
    }

    pub(super) async fn status(self: Arc<Self>, _: Request<wire::Empty>) -> RpcResult<wire::StatusResponse> {
        let status = blocking(|| self.node.status(false));
        let bytes = status.keyspaces.iter().map(|(_, _, bytes)| bytes).sum::<u64>().cast_signed();
        Ok(Response::new(wire::StatusResponse {
            header: self.header(status.revision),
            version: VERSION.into(),
            db_size: bytes,
            leader: status.leader_id.unwrap_or_default(),
            raft_index: status.committed_index,
            raft_term: status.term,
            raft_applied_index: status.applied_index,
            errors: alarms(&status).map(|(_, reason)| reason.clone()).collect(),
            db_size_in_use: bytes,
            is_learner: status.role == "learner",
            storage_version: CLUSTER_VERSION.into(),
            db_size_quota: blocking(|| self.quota()).try_into().unwrap_or(i64::MAX),
            downgrade_info: Some(wire::DowngradeInfo::default()),
        }))
    }

    /// A node compacts its files by itself, so there is nothing to do.
    pub(super) async fn defragment(self: Arc<Self>, _: Request<wire::Empty>) -> RpcResult<wire::Done> {
        Ok(Response::new(wire::Done::default()))
    }

    /// The limit of the namespace in bytes; 0 if it has none.
    fn quota(&self) -> u64 {
        let scope = self.node.local_view().and_then(|view| raw::scope(&view, NAMESPACE)).unwrap_or_default();
        let (_, found) = self.node.scopes(scope.as_slice());
        found.into_iter().flatten().next().map_or(0, |scope| scope.settings.max_bytes)
    }

    fn member(&self, id: u64) -> Result<Option<Member>> {
        Ok(self.members()?.members.into_iter().find(|member| member.id == id))
    }

    /// As in etcd, a member that has not started has no name.
    fn members(&self) -> Result<MembersResponse> {
        let pending = self.node.pending_members()?;
        let Status { members, revision, .. } = blocking(|| self.node.status(false));
        let by_id: BTreeMap<_, _> = pending.into_iter().chain(members).map(|member| (member.node_id, member)).collect();
        let urls = |address| vec![format!("{}://{address}", if self.state.has_tls { "https" } else { "http" })];
        let member = |MemberStatus { node_id, client_address, peer_address, voter, .. }| {
            let announced =
                Member { id: node_id, peer_ur_ls: urls(peer_address), is_learner: !voter, ..Member::default() };
            match client_address.is_empty() {
                true => announced,
                false => Member { name: format!("node-{node_id}"), client_ur_ls: urls(client_address), ..announced },
            }
        };
        Ok(MembersResponse { header: self.header(revision), members: by_id.into_values().map(member).collect() })
    }
}
