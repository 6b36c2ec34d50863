//! `meshstore member`: membership changes and leadership transfer.

use clap::Subcommand;
use meshstore_api::Error;
use meshstore_client::{MemberStatus, Members, RemovedMember, Status};
use serde_json::{Value, json};

use crate::{
    failure::Failure,
    output::{self, table},
    session::Session,
};

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// List the members with their roles, addresses and lag, and the removed members
    #[command(after_help = "Examples:\n  meshstore member list\n  meshstore member list --json")]
    List,
    /// Add an empty node that is running and waiting to be added
    #[command(
        after_help = "Start the node first, with an empty data directory and an id that the cluster has never had. It becomes a voter \
                      by itself once it has caught up. A node that was started with `serve --join` adds itself.\n\n\
                      Examples:\n  meshstore member add 4 10.0.0.4:7501\n  meshstore member add 5 10.0.0.5:7501 --learner"
    )]
    Add {
        /// Id of the new node
        id: u64,
        /// Address at which it listens for other nodes, as HOST:PORT
        peer: String,
        /// Keep the node a learner, which has all data but no vote, until `member promote`
        #[arg(long)]
        learner: bool,
    },
    /// Remove a member permanently; its id can never be used again
    #[command(
        after_help = "A leader transfers leadership first. The removed node stops by itself. You cannot remove the last \
                      voter, nor a member without which the reachable voters would not form a quorum.\n\nExample:\n  meshstore member remove 2"
    )]
    Remove {
        /// Id of the member
        id: u64,
    },
    /// Make a learner a voter; it must have caught up with the leader
    #[command(after_help = "Example:\n  meshstore member promote 5")]
    Promote {
        /// Id of the learner
        id: u64,
    },
    /// Change the recorded addresses of a member
    #[command(
        after_help = "Start the node at its new address first: it must be reachable there. Where it listens depends on its cluster.toml or \
                      its flags, not on this command. Give --peer, --client, or both.\n\nExamples:\n  meshstore member update 3 --peer 10.0.0.7:7501 --client 10.0.0.7:7401"
    )]
    Update {
        /// Id of the member
        id: u64,
        /// New address for other nodes
        #[arg(long, value_name = "HOST:PORT", required_unless_present = "client")]
        peer: Option<String>,
        /// New address for clients
        #[arg(long, value_name = "HOST:PORT")]
        client: Option<String>,
    },
    /// Make another voter the leader
    #[command(after_help = "Examples:\n  meshstore member transfer\n  meshstore member transfer 3")]
    Transfer {
        /// Id of the new leader [default: the voter with the most complete log]
        id: Option<u64>,
    },
    /// Enable all features of the new binary after an upgrade; the old one cannot run the cluster after that
    #[command(after_help = "Example:\n  meshstore member finish-upgrade")]
    FinishUpgrade,
}

impl Command {
    pub(crate) async fn run(self, session: &Session) -> Result<(), Failure> {
        if matches!(self, Self::List) && session.options.read.is_some() {
            return Err(Failure::usage("--read does not apply: the leader always reports its current state"));
        }
        let cluster = session.writer()?.cluster();
        let written = match self {
            Self::List => {
                let members = cluster.members().await?;
                return session.out.print(&members_json(&members), || text(&members));
            }
            Self::Add { id, peer, learner } => cluster.add(id, peer, learner).await?,
            Self::Remove { id } => cluster.remove(id).await?,
            Self::Promote { id } => cluster.promote(id).await?,
            Self::Update { id, peer, client } => cluster.update(id, peer, client).await?,
            Self::FinishUpgrade => {
                let responses = cluster.status_of_all(false).await;
                check_leader_is_upgraded(
                    &responses.into_iter().filter_map(|(_, status)| status.ok()).collect::<Vec<_>>(),
                )?;
                cluster.finish_upgrade().await?
            }
            Self::Transfer { id } => {
                let transferred = cluster.transfer_leadership(id.unwrap_or_default()).await?;
                let json = json!({ "leader_id": transferred.leader_id, "revision": transferred.revision });
                return session.out.print(&json, || match transferred.leader_id {
                    0 => "handed over; the new leader is not known yet".into(),
                    leader => format!("node {leader} is the leader"),
                });
            }
        };
        session.out.written(written)
    }
}

fn kind(status: &MemberStatus) -> &'static str {
    let voter = status.member.as_ref().is_some_and(|member| member.voter);
    match (status.to_be_removed, status.to_be_added, status.to_be_voter, voter) {
        (true, ..) => "being removed",
        (_, true, ..) => "being added",
        (_, _, true, _) => "becoming a voter",
        (.., true) => "voter",
        _ => "learner",
    }
}

fn members_json(members: &Members) -> Value {
    let member = |status: &MemberStatus| {
        let member = status.member.clone().unwrap_or_default();
        json!({
            "node_id": member.node_id, "client_address": member.client_address, "peer_address": member.peer_address,
            "voter": member.voter, "leader": member.leader, "to_be_voter": status.to_be_voter,
            "to_be_removed": status.to_be_removed, "to_be_added": status.to_be_added,
            "matched_index": member.matched_index, "lag": status.lag, "reachable": status.unreachable.is_empty(),
            "unreachable": Some(&status.unreachable).filter(|reason| !reason.is_empty()),
            "version": Some(&status.version).filter(|version| !version.is_empty()),
        })
    };
    let removed = |removed: &RemovedMember| {
        json!({
            "node_id": removed.node_id, "removed_at_ms": removed.removed_at_ms, "removed_by": removed.removed_by,
        })
    };
    json!({
        "members": members.members.iter().map(member).collect::<Vec<_>>(),
        "removed": members.removed.iter().map(removed).collect::<Vec<_>>(),
        "leader_id": members.leader_id, "term": members.term, "last_log_index": members.last_log_index,
    })
}

fn text(members: &Members) -> String {
    let rows = members.members.iter().map(|status| {
        let member = status.member.clone().unwrap_or_default();
        let state = if status.unreachable.is_empty() { "reached".into() } else { output::cell(&status.unreachable) };
        vec![
            member.node_id.to_string(),
            kind(status).into(),
            if member.leader { "leader".into() } else { String::new() },
            output::cell(&member.client_address),
            output::cell(&member.peer_address),
            status.lag.map(|lag| lag.to_string()).unwrap_or_default(),
            state,
            output::cell(&status.version),
        ]
    });
    let mut parts = vec![table(&["member", "kind", "", "clients", "peers", "behind", "state", "version"], rows)];
    if !members.removed.is_empty() {
        let rows = members.removed.iter().map(|removed| {
            let removed_by = output::cell(&removed.removed_by);
            vec![removed.node_id.to_string(), output::time(removed.removed_at_ms), removed_by]
        });
        parts.push(table(&["removed", "at", "by"], rows));
    }
    parts.join("\n\n")
}

/// Rejects `finish-upgrade` while the leader runs an older binary than another node. Such a leader does not know the
/// higher feature level, and would report the upgrade as finished.
fn check_leader_is_upgraded(nodes: &[Status]) -> Result<(), Error> {
    let Some(leader) = nodes.iter().find(|node| node.role == "leader") else { return Ok(()) };
    let is_newer =
        |node: &&Status| node.cluster_id == leader.cluster_id && node.known_feature_level > leader.known_feature_level;
    let Some(newer) = nodes.iter().find(is_newer) else { return Ok(()) };
    Err(Error::Refused(format!(
        "node {}, the leader, runs an older binary than node {}: upgrade and restart it first",
        leader.node_id, newer.node_id
    )))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_upgrade_cannot_finish_while_the_leader_runs_the_old_version() {
        let node = |node_id, role: &str, known_feature_level| Status {
            node_id,
            role: role.into(),
            known_feature_level,
            ..Status::default()
        };
        check_leader_is_upgraded(&[node(1, "follower", 22), node(2, "leader", 22)]).unwrap();
        let refusal = check_leader_is_upgraded(&[node(1, "follower", 22), node(2, "leader", 21)]).unwrap_err();
        assert!(refusal.to_string().contains("node 2, the leader, runs an older binary than node 1"), "{refusal}");
    }
}
