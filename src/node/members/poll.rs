//! Every node polls the other members, for state whose changes cause no event: their clocks, and the feature levels of
//! their binaries.

use std::{
    sync::{Arc, PoisonError},
    time::Duration,
};

use futures_util::future::join_all;
use meshstore_api::model::features;
use meshstore_platform::executor::run_blocking;
use meshstore_raft::{
    peer::report::Levels,
    types::{Member, NodeId},
};
use tokio::time::Instant;

use super::RPC_TIMEOUT;
use crate::{
    Node,
    monitor::clock::{self, Offset, Poll},
};

/// The poll interval while cluster time is not settled, or a member has not reported this binary's feature level.
const MIN_INTERVAL: Duration = Duration::from_millis(500);
/// The normal poll interval.
const MAX_INTERVAL: Duration = Duration::from_secs(5);

/// A member's response.
struct PollResponse {
    node_id: NodeId,
    clock: Offset,
    levels: Levels,
}

/// Polls for as long as the node runs.
pub(crate) async fn poll_members(node: Node) {
    let mut polled_at: Option<Instant> = None;
    let mut were_levels_known = false;
    let mut had_clock_alarm = false;
    loop {
        let is_due = polled_at.is_none_or(|at| at.elapsed() >= MAX_INTERVAL);
        if is_due || !node.shared.cluster_clock.is_settled() || !node.have_all_reported_level(features::LEVEL) {
            node.poll_once().await;
            polled_at = Some(Instant::now());
        }
        let has_others = node.shared.consensus.members().all.len() > 1;
        let are_levels_known = has_others && node.have_all_reported_level(features::LEVEL);
        if are_levels_known && !were_levels_known {
            tracing::info!(level = features::LEVEL, "every member supports the features of this program");
        }
        were_levels_known = are_levels_known;
        let clock_alarm = node.clock_alarm();
        match &clock_alarm {
            Some(alarm) if !had_clock_alarm => tracing::warn!("{alarm}"),
            None if had_clock_alarm => tracing::info!("the clock of this node agrees with the cluster's time again"),
            _ => {}
        }
        had_clock_alarm = clock_alarm.is_some();
        tokio::time::sleep(MIN_INTERVAL).await;
    }
}

impl Node {
    /// The members that have responded to a poll recently.
    pub(crate) fn members_responding_within(&self, window: Duration) -> Vec<NodeId> {
        let now = self.shared.environment.clock.monotonic();
        let last_contact = self.shared.membership.last_contact.lock().unwrap_or_else(PoisonError::into_inner);
        last_contact.iter().filter(|(_, at)| now.saturating_sub(**at) <= window).map(|(id, _)| *id).collect()
    }

    async fn poll_once(&self) {
        let members = self.shared.consensus.members();
        let others = || members.all.iter().filter(|(id, _)| **id != self.id());
        let responses = join_all(others().map(|(id, member)| self.poll_member(*id, member))).await;
        let responses: Vec<PollResponse> = responses.into_iter().flatten().collect();
        let voter_responses = responses.iter().filter(|response| members.voters.contains(&response.node_id));
        self.shared.cluster_clock.observe(&Poll {
            voters: members.voters.len(),
            is_voter: members.voters.contains(&self.id()),
            offsets: voter_responses.map(|response| response.clock).collect(),
        });

        let levels = self.shared.directory.member_levels();
        for (_, silent) in others().filter(|(id, _)| responses.iter().all(|response| response.node_id != **id)) {
            for level in responses.iter().filter_map(|response| response.levels.get(&silent.directory)) {
                levels.record_indirect(silent.directory, *level);
            }
        }
        if levels.is_unsaved() {
            let directory = Arc::clone(&self.shared.directory);
            let saving = run_blocking(self.executor(), "save-levels", move || directory.save_member_levels());
            // A disk that hangs must not stop the polls.
            if let Ok(Err(fault)) = tokio::time::timeout(RPC_TIMEOUT, saving).await {
                tracing::warn!(%fault, "the feature levels of the members could not be saved");
            }
        }
    }

    async fn poll_member(&self, node_id: NodeId, member: &Member) -> Option<PollResponse> {
        let machine_clock = &self.shared.environment.clock;
        let sent_at = machine_clock.monotonic();
        let (_, report) = self.identify_member_with_report(node_id, member).await.ok()?;
        // The round trip can exceed the timeout if this process was paused. Then it is not known when the clock was read.
        let round_trip = Some(machine_clock.monotonic().saturating_sub(sent_at)).filter(|time| *time <= RPC_TIMEOUT)?;
        self.shared.membership.last_contact.lock().unwrap_or_else(PoisonError::into_inner).insert(node_id, sent_at);
        let clock = clock::offset(report.wall_ms?, sent_at + round_trip / 2);
        Some(PollResponse { node_id, clock, levels: report.levels })
    }
}
