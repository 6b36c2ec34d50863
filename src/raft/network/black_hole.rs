//! Detects an MTU black hole: a path that carries small packets, such as heartbeats, and drops large ones.
//!
//! The padded probe and the report of a failed forward are `Follows` calls with extra metadata.

use std::time::Duration;

use futures_util::{StreamExt, future::ready, stream::FuturesUnordered};
use meshstore_api::proto::v1::FollowsRequest;
use tokio::time::timeout;
use tonic::{Request, metadata::MetadataValue};

use super::{Lane, Peers};
use crate::{
    consensus::runtime::MIN_RPC_TIMEOUT,
    types::{Member, NodeId},
};

/// Makes a request large. The receiver echoes it, so both directions are tested.
pub(crate) const PADDING: &str = "x-meshstore-padding";
/// Tells the leader that the sender has failed to forward a call to it.
pub(crate) const FORWARD_FAILED: &str = "x-meshstore-forward-failed";

/// More than two Ethernet frames.
const PADDING_BYTES: usize = 4_096;
/// As long as a keepalive takes to declare a connection dead.
const ECHO_TIMEOUT: Duration = Duration::from_secs(3);

impl Peers {
    /// Whether this node can exchange large packets with a quorum of the voters.
    pub(crate) async fn large_packets_reach_quorum(&self) -> bool {
        let members = self.members();
        let quorum = members.quorum();
        let voters = members.all.iter().filter(|(node, _)| members.voters.contains(node));
        let echoes: FuturesUnordered<_> = voters.map(|(node, member)| self.echoes_padding(*node, member)).collect();
        echoes.filter(|has_echoed| ready(*has_echoed)).take(quorum).count().await == quorum
    }

    async fn echoes_padding(&self, node: NodeId, member: &Member) -> bool {
        if node == self.identity().node() {
            return true;
        }
        // On a pooled connection, a lost packet would block all later calls.
        let Ok(mut client) = self.dedicated_client(node, member, Lane::Liveness) else { return false };
        // HPACK does not compress this letter.
        let Ok(padding) = MetadataValue::try_from(&[b'X'; PADDING_BYTES]) else { return false };
        let mut request = Request::new(FollowsRequest::default());
        request.metadata_mut().insert(PADDING, padding);
        matches!(timeout(ECHO_TIMEOUT, client.follows(request)).await, Ok(Ok(_)))
    }

    /// Tells the leader that a call could not be forwarded to it.
    pub(crate) async fn report_forward_failure(&self, leader: NodeId) {
        let members = self.members();
        let Some(member) = members.all.get(&leader) else { return };
        let Ok(mut client) = self.client(leader, member, Lane::Liveness) else { return };
        let mut request = Request::new(FollowsRequest::default());
        request.metadata_mut().insert(FORWARD_FAILED, MetadataValue::from_static("1"));
        // If the report is lost, the next failure repeats it.
        let _ = timeout(MIN_RPC_TIMEOUT, client.follows(request)).await;
    }
}
