//! Members that are added before their node starts, as is usual with etcd.
//!
//! Such a member is only a record with an id and a peer address. It counts for no quorum. The reconciler admits the node when it
//! responds there.

use futures_util::future::join_all;
use meshstore_api::error::Result;
use meshstore_raft::types::{Member, NodeId};

use super::{
    Node, Record, Target,
    admit::AdmitRequest,
    change::{ChangeContext, address},
    record::{self, NO_DIRECTORY},
    rules,
};
use crate::MemberStatus;

impl Node {
    /// Reserves the next id for the node that will start at an address. Errors: as for [`Node::add_member`].
    pub async fn announce_member(&self, context: ChangeContext, peer_address: &str, learner: bool) -> Result<NodeId> {
        let peer_address = address("peer_address", peer_address)?;
        self.change(context, move |node, ChangeContext { by, request, .. }| async move {
            let members = node.stable_members()?;
            let used = record::read_all(&node.view(None, None)?)?;
            let is_free = |id: &NodeId| !used.contains_key(id) && !members.all.contains_key(id);
            let highest = members.all.keys().max().copied().unwrap_or_default();
            let id = (highest..NodeId::MAX).chain(1..highest).find(is_free).unwrap_or_default();
            let member = Member { peer_address, client_address: String::new(), directory: NO_DIRECTORY };
            rules::check_addresses(id, &member, &members, &node.records()?)?;
            let target = if learner { Target::Learner } else { Target::Voter };
            let cluster = node.shared.cluster().unwrap_or_default();
            node.write_record(id, None, Record { cluster, member, target, request, by }).await.map(|_| id)
        })
        .await
    }

    /// The nodes that are being added but are not members yet. `voter` is their target role.
    pub fn pending_members(&self) -> Result<Vec<MemberStatus>> {
        let members = self.shared.consensus.members().all;
        let mut records = self.records()?;
        records.retain(|id, stored| stored.record.target != Target::Removed && !members.contains_key(id));
        let pending = records.into_iter().map(|(node_id, stored)| {
            let Record { member: Member { peer_address, client_address, .. }, target, .. } = stored.record;
            let voter = target == Target::Voter;
            MemberStatus { node_id, client_address, peer_address, voter, ..MemberStatus::default() }
        });
        Ok(pending.collect())
    }

    /// The announced members whose address responds. An unreachable host takes seconds, so do not hold the membership lock.
    pub(super) async fn started_members(&self) -> Result<Vec<NodeId>> {
        let mut announced = self.records()?;
        announced.retain(|_, stored| stored.record.is_announced() && stored.record.target != Target::Removed);
        let responses =
            join_all(announced.values().map(|stored| self.identify_at(&stored.record.member.peer_address))).await;
        Ok(announced.into_keys().zip(responses).filter_map(|(id, response)| response.is_ok().then_some(id)).collect())
    }

    /// Admits the node of an announced member.
    pub(super) async fn admit_announced(&self, id: NodeId, record: &Record) -> Result<()> {
        let learner = record.target == Target::Learner;
        let (newcomer, channel) = self.identify_newcomer(id, &record.member.peer_address, learner).await?;
        let request = AdmitRequest { newcomer, request: record.request, by: record.by.clone(), invite: Some(channel) };
        self.admit(request).await.map(drop)
    }
}
