//! Repeats a heartbeat while the follower waits for its disk.
//!
//! A follower answers a heartbeat only when it has synced the entries that came before it, and openraft sends the next
//! heartbeat only after that answer, or after our timeout of [`MIN_RPC_TIMEOUT`](crate::consensus::runtime::MIN_RPC_TIMEOUT). Without
//! repetitions, followers whose disks stall for a second would hear nothing, and would elect another leader.
//!
//! A heartbeat is repeated only if the follower promptly says that it still follows, for which it needs no disk. If the network
//! is what delays the answer, this leader can commit nothing, and must not keep the followers from replacing it.
//!
//! To the follower a repetition is a duplicated message, which Raft tolerates. Its answer is ignored, so it never counts for the
//! leader's quorum or lease.

use std::{sync::Arc, time::Duration};

use futures_util::{Stream, StreamExt, stream};
use openraft::network::RPCOption;
use tokio::time::{Instant, sleep_until, timeout};

use super::{
    adapter::{AppendState, PeerConnection, Result, unreachable},
    peers::{Lane, LinkClient, Peers},
    pipeline::Answers,
    snapshot::SnapshotSource,
};
use crate::{
    types::{NodeId, StoredVote},
    wire::Append,
};

/// A heartbeat is repeated after this many heartbeat intervals. No valid configuration lets a follower wait fewer than four.
const INTERVALS: u32 = 3;

/// Sends the heartbeat in `input`, and returns its answer. The time limit in `option` is the heartbeat interval.
pub(super) async fn answers<D: SnapshotSource>(
    connection: &mut PeerConnection<D>,
    mut input: impl Stream<Item = Append> + Send + Unpin + 'static,
    option: RPCOption,
) -> Result<Answers<'_>> {
    let Some(heartbeat) = input.next().await else { return Ok(stream::empty().boxed()) };
    let repeater = Repeater {
        client: connection.client(Lane::Liveness).map_err(unreachable)?,
        node: connection.node,
        peers: Arc::clone(&connection.peers),
        append_state: Arc::clone(&connection.append_state),
        heartbeat: heartbeat.clone(),
    };
    let repeating = repeater.repeat(option.hard_ttl() * INTERVALS);
    let answers = connection.append_all(stream::iter([heartbeat]).chain(input), option).await?;
    // `repeating` never ends. This drives it for as long as openraft waits for the answer.
    Ok(answers.take_until(repeating).boxed())
}

struct Repeater {
    client: LinkClient,
    node: NodeId,
    peers: Arc<Peers>,
    append_state: Arc<AppendState>,
    heartbeat: Append,
}

impl Repeater {
    async fn repeat(mut self, interval: Duration) {
        let term = StoredVote::from(self.heartbeat.vote).term;
        let mut due = Instant::now() + interval;
        loop {
            sleep_until(due).await;
            due = Instant::now() + interval;
            if self.peers.confirm_leadership(self.node, term, interval).await != Some(true) {
                continue;
            }
            let (request, _) = self.append_state.request(&self.peers, self.heartbeat.clone());
            // The first heartbeat reports what is wrong with the node or the connection.
            let _ = timeout(interval, self.client.append(request)).await;
        }
    }
}
