//! Membership changes that operators request: adding, removing and promoting nodes, changing addresses, leadership
//! transfer.
//!
//! The leader makes each of them, holding the membership lock, and completes it even if the caller has
//! given up. A change after which the cluster would have no quorum is refused before anything is written.

use std::{collections::BTreeMap, sync::Arc};

use meshstore_api::error::{Cause, Error, Result};
use meshstore_platform::config::Address;
use meshstore_raft::{
    consensus::{Leadership, members::Members},
    types::{Member, NodeId},
};
use tokio::time::Instant;

use super::{
    Node, Target,
    admit::AdmitRequest,
    record::{Record, VersionedRecord},
    rules::{self, AdmissionState, Step},
};
use crate::Permit;

/// The caller, request id and deadline of a membership change.
#[derive(Clone, Debug)]
pub struct ChangeContext {
    /// The principal.
    pub by: String,
    /// The request id, which stays the same across retries; 0 if it has none.
    pub request: u128,
    /// When the caller stops waiting for the response.
    pub deadline: Instant,
    /// The permission that the change requires, if any.
    pub permit: Option<Arc<dyn Permit>>,
}

/// New addresses of a member; `None`: unchanged.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NewAddresses {
    /// For peers.
    pub peer: Option<String>,
    /// For clients.
    pub client: Option<String>,
}

/// Parses an address, and returns it in its canonical form. Errors: `InvalidArgument`.
pub(super) fn address(field: &str, text: &str) -> Result<String> {
    text.parse::<Address>().map(|address| address.to_string()).map_err(|rule| Error::invalid(field, text, rule))
}

impl Node {
    /// Adds the empty node that waits at an address.
    ///
    /// Errors (also for the methods below): `InvalidArgument`; `NotFound` if there is no such member; `Refused` with
    /// the reason; `Unavailable` (nothing was changed); `Unknown`, `DeadlineExceeded` (the change may be made, now or
    /// later).
    pub async fn add_member(
        &self,
        context: ChangeContext,
        id: NodeId,
        peer_address: &str,
        learner: bool,
    ) -> Result<()> {
        let peer_address = address("peer_address", peer_address)?;
        self.change(context, move |node, context| async move {
            if let Some(done) = node.replayed_result(id, &context, |target| target != Target::Removed)? {
                return done;
            }
            if node.shared.consensus.members().all.contains_key(&id) {
                return Err(Error::Refused(format!("node {id} is a member already")));
            }
            let (newcomer, channel) = node.identify_newcomer(id, &peer_address, learner).await?;
            let admission = AdmitRequest { newcomer, request: context.request, by: context.by, invite: Some(channel) };
            match node.admit(admission).await? {
                AdmissionState::Member => Err(Error::Refused(format!("node {id} is a member already"))),
                AdmissionState::New | AdmissionState::InProgress => Ok(()),
            }
        })
        .await
    }

    /// The id of the node at an address. Errors: `InvalidArgument`; `Refused` if none responds there.
    pub async fn id_at(&self, peer_address: &str) -> Result<NodeId> {
        let peer_address = address("peer_address", peer_address)?;
        let advice = "start the new node first, with `meshstore serve --node ID --peer ADDRESS ...`";
        let silent = |reason| Error::Refused(format!("no node waits at {peer_address} ({reason}); {advice}"));
        Ok(self.identify_at(&peer_address).await.map_err(silent)?.0.node_id)
    }

    /// Removes a member permanently.
    pub async fn remove_member(&self, context: ChangeContext, id: NodeId) -> Result<()> {
        self.change(context, move |node, context| async move {
            if let Some(done) = node.replayed_result(id, &context, |target| target == Target::Removed)? {
                return done;
            }
            let members = node.stable_members()?;
            let records = node.records()?;
            let stored = records.get(&id);
            rules::check_removal(id, &members, stored.map(|stored| &stored.record))?;
            node.check_quorum(&members, &Step::Remove(id)).await?;
            if id == node.id() {
                return Err(node.step_down_for_removal(&members).await);
            }
            let known = members.all.get(&id).or(stored.map(|stored| &stored.record.member));
            let member = known.cloned().ok_or_else(|| rules::not_found(id))?;
            node.set_target(id, member, stored, Target::Removed, context).await?;
            tracing::info!(node = id, "removing a member");
            node.execute_step(&members, &Step::Remove(id)).await.map_err(as_unknown_outcome)
        })
        .await
    }

    /// Makes a learner that has caught up a voter. Does nothing if it votes already.
    pub async fn promote_member(&self, context: ChangeContext, id: NodeId) -> Result<()> {
        self.change(context, move |node, context| async move {
            let members = node.stable_members()?;
            let records = node.records()?;
            let member = members.all.get(&id).cloned().ok_or_else(|| rules::not_found(id))?;
            if members.voters.contains(&id) {
                return Ok(());
            }
            let stored = records.get(&id);
            if stored.is_some_and(|stored| stored.record.target == Target::Removed) {
                return Err(Error::Refused(format!("node {id} is being removed")));
            }
            let (matched, last_index) = node.match_indexes();
            rules::check_caught_up(id, matched.get(&id).copied(), last_index)?;
            node.check_quorum(&members, &Step::Promote(id)).await?;
            node.set_target(id, member, stored, Target::Voter, context).await?;
            node.execute_step(&members, &Step::Promote(id)).await.map_err(as_unknown_outcome)
        })
        .await
    }

    /// Changes the addresses of a member. If the peer address changes, the member must already be reachable there.
    pub async fn update_member(&self, context: ChangeContext, id: NodeId, to: NewAddresses) -> Result<()> {
        if to == NewAddresses::default() {
            return Err(Error::invalid(
                "peer_address",
                "",
                "or client_address must be given: there is nothing to change",
            ));
        }
        let peer = to.peer.map(|text| address("peer_address", &text)).transpose()?;
        let client = to.client.map(|text| address("client_address", &text)).transpose()?;
        self.change(context, move |node, context| async move {
            let members = node.stable_members()?;
            let records = node.records()?;
            let before = members.all.get(&id).cloned().ok_or_else(|| rules::not_found(id))?;
            let member = Member {
                peer_address: peer.unwrap_or_else(|| before.peer_address.clone()),
                client_address: client.unwrap_or_else(|| before.client_address.clone()),
                directory: before.directory,
            };
            if member == before {
                return Ok(());
            }
            rules::check_addresses(id, &member, &members, &records)?;
            if member.peer_address != before.peer_address {
                node.check_new_address(id, &member).await?;
                node.check_old_address_vacated(id, &before, &member).await?;
            }
            tracing::info!(node = id, by = context.by, ?before, now = ?member, "changing the address of a member");
            node.replace_address(id, &members, member).await
        })
        .await
    }

    /// Transfers leadership to voter `id`; if `id` is 0, to the responsive voter with the most complete log. Does
    /// nothing if that node leads already.
    pub async fn transfer_leadership(&self, context: ChangeContext, id: NodeId) -> Result<()> {
        self.change(context, move |node, _| async move {
            let members = node.stable_members()?;
            if id == node.id() {
                return Ok(());
            }
            if id != 0 && !members.voters.contains(&id) {
                let learner =
                    || Error::Refused(format!("node {id} is a learner: it cannot become leader before it is a voter"));
                return Err(if members.all.contains_key(&id) { learner() } else { rules::not_found(id) });
            }
            let reachable = node.reachable_voters(&members, None).await;
            if id != 0 && !reachable.contains(&id) {
                return Err(Error::Refused(format!("node {id} does not respond, so it cannot become leader")));
            }
            let own = node.id();
            let eligible = |voter| voter != own && reachable.contains(&voter) && (id == 0 || voter == id);
            let Some(to) = node.shared.consensus.voter_to_lead(eligible).await else {
                // It may have lost leadership in the meantime.
                node.check_leads()?;
                let rule = "no other voter responds that could become leader, or it is too far behind";
                return Err(Error::Refused(rule.into()));
            };
            tracing::info!(to, "transferring leadership, as requested");
            node.shared.consensus.hand_over(to).await;
            // Wait for the new leader, so that the response can name it.
            node.shared.consensus.leader_known().await;
            let current_leader = match node.leadership() {
                Leadership::Other { id: other, .. } if id == 0 || other == id => return Ok(()),
                Leadership::Other { id: other, .. } => format!("node {other} is leader"),
                Leadership::Me { .. } => format!("node {own} is still leader"),
                Leadership::Unknown => "an election may be under way".into(),
            };
            let reason = format!("node {to} did not become leader in time; {current_leader}");
            Err(Error::unavailable(Cause::Other, reason))
        })
        .await
    }

    /// Runs a change under the membership lock, and completes it even if the caller gives up first.
    pub(super) async fn change<T: Send + 'static, F>(
        &self,
        context: ChangeContext,
        work: impl FnOnce(Self, ChangeContext) -> F + Send + 'static,
    ) -> Result<T>
    where
        F: Future<Output = Result<T>> + Send,
    {
        let node = self.clone();
        let deadline = context.deadline;
        self.check_leads()?;
        let guard = self.lock_membership(deadline).await?;
        // While waiting for the lock, this node may have lost leadership, and the caller may have lost its permission.
        self.check_leads()?;
        context.permit.as_ref().map_or(Ok(()), |permit| permit.check().map(drop))?;
        let budget = deadline.saturating_duration_since(Instant::now());
        let done = tokio::spawn(async move {
            let _guard = guard;
            work(node, context).await
        });
        match tokio::time::timeout_at(deadline, done).await {
            Ok(Ok(done)) => done,
            Ok(Err(_)) => Err(Error::Unknown("the node stopped before it responded".into())),
            Err(_) => Err(Error::DeadlineExceeded {
                cause: Cause::Other,
                deadline_ms: u64::try_from(budget.as_millis()).unwrap_or(u64::MAX),
                waiting_for: "the change of the membership to be committed".into(),
                may_have_applied: true,
            }),
        }
    }

    /// Deduplicates retries: the earlier result if the same request was made before and is complete; otherwise `None`.
    fn replayed_result(
        &self,
        id: NodeId,
        context: &ChangeContext,
        is_target: impl FnOnce(Target) -> bool,
    ) -> Result<Option<Result<()>>> {
        let records = self.records()?;
        let Some(stored) =
            records.get(&id).filter(|stored| context.request != 0 && stored.record.request == context.request)
        else {
            return Ok(None);
        };
        let is_member = self.shared.consensus.members().all.contains_key(&id);
        let done = is_target(stored.record.target) && is_member == (stored.record.target != Target::Removed);
        Ok(done.then_some(Ok(())))
    }

    /// The members. Errors: `Unavailable` during a joint configuration.
    pub(super) fn stable_members(&self) -> Result<Members> {
        let members = self.shared.consensus.members();
        if !members.joint {
            return Ok(members);
        }
        let reason = "an earlier change of the membership is being finished";
        Err(Error::unavailable(Cause::Other, reason))
    }

    /// Writes a member's target state, unless its record already has it.
    async fn set_target(
        &self,
        id: NodeId,
        member: Member,
        stored: Option<&VersionedRecord>,
        target: Target,
        context: ChangeContext,
    ) -> Result<()> {
        if stored.is_some_and(|stored| stored.record.target == target) {
            return Ok(());
        }
        let cluster = self.shared.cluster().unwrap_or_default();
        let record = Record { cluster, member, target, request: context.request, by: context.by };
        self.write_record(id, stored, record).await.map(drop)
    }

    /// Checks that the currently reachable voters form a quorum after a step. Errors: `Refused`.
    pub(super) async fn check_quorum(&self, members: &Members, step: &Step) -> Result<()> {
        let (change, node) = match step {
            Step::Remove(node) if members.voters.contains(node) => (format!("removing node {node}"), *node),
            Step::Promote(node) => (format!("making node {node} a voter"), *node),
            _ => return Ok(()),
        };
        let reachable = self.reachable_voters(members, Some(node)).await;
        rules::check_quorum(&change, &rules::voters_after(members, step), &reachable)
    }

    /// Executes one step as a Raft configuration change.
    pub(super) async fn execute_step(&self, members: &Members, step: &Step) -> Result<()> {
        let consensus = &self.shared.consensus;
        match step {
            Step::LeaveJoint => consensus.settle().await,
            Step::Add(node, member) => consensus.add_learner(*node, member.clone()).await,
            Step::Promote(node) => consensus.promote(*node).await,
            Step::Remove(node) if members.voters.contains(node) => consensus.remove_voter(*node).await,
            Step::Remove(node) if members.all.contains_key(node) => consensus.remove_learner(*node).await,
            Step::Remove(_) => Ok(()),
        }
    }

    /// Transfers leadership to another voter, which then removes this node. Returns the error that redirects the caller.
    pub(super) async fn step_down_for_removal(&self, members: &Members) -> Error {
        let own = self.id();
        let reachable = self.reachable_voters(members, None).await;
        let to = self.shared.consensus.voter_to_lead(|id| id != own && reachable.contains(&id)).await;
        if let Some(to) = to {
            tracing::info!(to, "transferring leadership before being removed");
            self.shared.consensus.hand_over(to).await;
        }
        let leader = match self.leadership() {
            Leadership::Other { member, .. } => Some(member.client_address),
            _ => to.and_then(|to| members.all.get(&to)).map(|member| member.client_address.clone()),
        };
        let reason = match to {
            Some(_) => format!("node {own} is leader, and transfers leadership before it is removed"),
            None => format!("node {own} is leader, and no other voter responds that is up to date and could take over"),
        };
        Error::Unavailable { cause: Cause::NotLeader, reason, leader }
    }

    /// Each member's match index, and the last index of this node's log.
    pub(super) fn match_indexes(&self) -> (BTreeMap<NodeId, u64>, u64) {
        let status = self.shared.consensus.status().unwrap_or_default();
        (status.matched, status.last_log_index)
    }
}

/// Turns `Unavailable` into `Unknown`, for a change whose record is already written: any leader will complete it.
pub(super) fn as_unknown_outcome(error: Error) -> Error {
    match error {
        Error::Unavailable { reason, .. } => {
            Error::Unknown(format!("{reason}; the request is recorded, and the leader will complete it"))
        }
        error => error,
    }
}
