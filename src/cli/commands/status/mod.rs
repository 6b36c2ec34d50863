//! `meshstore status`: the role, log position and alarms of every node.

mod compare;

use std::time::Duration;

use clap::Args;
use meshstore_api::{
    Error,
    error::Cause,
    proto::{status::is_endpoint_error, v1::StatusResponse as NodeStatus},
};
use meshstore_client::{Client, DiskSpace, ReadMode, ScheduledBackups, mailbox::MailboxTotals};
use serde_json::{Value, json};

use self::compare::{Comparison, compare, poll_until_comparable, without_quorum};
use super::encryption;
use crate::{
    failure::Failure,
    input::options::duration,
    output::{self, table},
    session::Session,
};

#[derive(Args, Debug)]
#[command(
    after_help = "The command asks all endpoints, and all members that they name. It also lists unreachable nodes. It exits with 4 if no node leads with a quorum.\n\nExamples:\n  meshstore status\n  meshstore status --hash\n  meshstore status --watch\n  meshstore status --watch=500ms --json\n  meshstore status --endpoints 10.0.0.1:7401 --json"
)]
pub(crate) struct Status {
    /// Compare the data of the nodes by a hash. Exits with 1 if two nodes differ at the same log position, and
    /// with 4 if fewer than two could be compared, unless the cluster has only one
    #[arg(long)]
    hash: bool,
    /// Repeat at this interval (2s if omitted) until interrupted; with --json one line each time
    #[arg(long, value_name = "TIME", value_parser = duration, num_args = 0..=1, default_missing_value = "2s", require_equals = true)]
    watch: Option<Duration>,
}

type Responses = Vec<(String, meshstore_api::Result<NodeStatus>)>;

/// The statuses of the nodes that responded.
fn responding(responses: &Responses) -> impl Iterator<Item = &NodeStatus> {
    responses.iter().filter_map(|(_, response)| response.as_ref().ok())
}

/// What a node is waiting for, if it has refused a call because it has not found its cluster yet.
pub(super) fn waiting_reason(error: &Error) -> Option<&str> {
    match error {
        Error::Unavailable { cause: Cause::Starting, reason, .. } => Some(reason),
        _ => None,
    }
}

/// Explains why no node has returned its status.
fn no_status_reason(responses: &Responses) -> String {
    let errors = || responses.iter().filter_map(|(_, response)| response.as_ref().err());
    let is_rejection = |error: &&Error| matches!(error, Error::Unauthenticated(_) | Error::PermissionDenied(_));
    if let Some(reason) = errors().find_map(waiting_reason) {
        format!("no node serves yet: {reason}")
    } else if let Some(error) = errors().find(is_rejection) {
        format!("the cluster rejected the request; check your credentials: {error}")
    } else if let Some(error) = errors().find(|error| is_endpoint_error(error)) {
        error.to_string()
    } else {
        "no node responds".into()
    }
}

impl Status {
    pub(crate) async fn run(self, session: &Session) -> Result<(), Failure> {
        if session.options.read.is_some() {
            return Err(Failure::usage("--read does not apply: a node always reports its current state"));
        }
        let client = session.reader()?;
        let Some(pause) = self.watch else { return self.show(session, &client).await };
        loop {
            session.out.clear()?;
            if let Err(failure) = self.show(session, &client).await {
                match failure {
                    // Keep watching through an outage.
                    Failure::Unavailable(_) | Failure::Failed(_) => {}
                    other => return Err(other),
                }
            }
            tokio::time::sleep(pause.max(Duration::from_millis(100))).await;
        }
    }

    async fn show(&self, session: &Session, client: &Client) -> Result<(), Failure> {
        let mut responses = client.cluster().status_of_all(self.hash).await;
        let mut comparison = compare(&responses);
        if self.hash {
            (responses, comparison) = poll_until_comparable(client, responses).await;
        }
        let mailboxes = mailbox_totals(client, &responses).await;
        let json = json!({
            "mailboxes": mailboxes.as_ref().map(mailboxes_json),
            "nodes": responses.iter().map(node_json).collect::<Vec<_>>(),
            "hash": self.hash.then(|| comparison.name()),
        });
        session.out.print(&json, || {
            text(&responses, self.hash.then_some(&comparison))
                + &mailboxes.as_ref().filter(|totals| totals.mailboxes > 0).map(mailboxes_text).unwrap_or_default()
        })?;
        if !responses.iter().any(|(_, response)| response.is_ok()) {
            return Err(Failure::Unavailable(no_status_reason(&responses)));
        }
        let without_quorum = without_quorum(&responses);
        match comparison {
            Comparison::Differ(_) if self.hash => Err(Failure::Failed("the states of the nodes differ".into())),
            Comparison::TooFew if self.hash => Err(Failure::Unavailable(
                "cannot compare the nodes: no two of them showed their state at the same log position".into(),
            )),
            _ => without_quorum.map_or(Ok(()), |reason| Err(Failure::Unavailable(reason))),
        }
    }
}

/// The messages in the mailboxes that the caller may read, as the leader counts them. `None` if no leader reports them.
async fn mailbox_totals(client: &Client, responses: &Responses) -> Option<MailboxTotals> {
    let is_leader = |status: &NodeStatus| status.role == "leader";
    let (leader, _) = responses.iter().find(|(_, response)| response.as_ref().is_ok_and(is_leader))?;
    let client = client.clone().pin(leader).ok()?.with_read(ReadMode::AtLeast(0)).with_deadline(Duration::from_secs(2));
    client.mailboxes().totals().await.ok().flatten()
}

fn mailboxes_json(totals: &MailboxTotals) -> Value {
    json!({
        "mailboxes": totals.mailboxes, "ready": totals.ready, "claimed": totals.claimed, "delayed": totals.delayed,
        "dead_letters": totals.dead_letters, "max_depth": totals.max_depth, "oldest_age_ms": totals.oldest_age_ms,
        "partial": totals.partial,
    })
}

fn mailboxes_text(totals: &MailboxTotals) -> String {
    let MailboxTotals { mailboxes, ready, claimed, delayed, dead_letters, max_depth, oldest_age_ms, partial, .. } =
        totals;
    let qualifier = if *partial { "the first " } else { "" };
    let oldest = Duration::from_millis(*oldest_age_ms);
    format!(
        "\n\nmessages in {qualifier}{mailboxes} mailboxes: {ready} ready, {claimed} claimed, {delayed} delayed, {dead_letters} dead; \
         greatest depth {max_depth}, oldest {oldest:?}"
    )
}

fn node_json((address, response): &(String, meshstore_api::Result<NodeStatus>)) -> Value {
    let status = match response {
        Ok(status) => status,
        Err(error) => return json!({ "endpoint": address, "reachable": false, "error": error.to_string() }),
    };
    let members: Vec<Value> = status
        .members
        .iter()
        .map(|member| {
            json!({
                "node_id": member.node_id, "client_address": member.client_address, "peer_address": member.peer_address,
                "voter": member.voter, "leader": member.leader, "matched_index": member.matched_index,
                "disk": member.disk.as_ref().map(disk_json),
            })
        })
        .collect();
    let keyspaces: Vec<Value> = status
        .keyspaces
        .iter()
        .map(|keyspace| {
            json!({
                "name": keyspace.name, "records": keyspace.records, "bytes": keyspace.bytes,
            })
        })
        .collect();
    json!({
        "endpoint": address, "reachable": true, "node_id": status.node_id, "version": status.version,
        "cluster_id": status.cluster_id, "role": status.role, "leader_id": status.leader_id, "term": status.term,
        "revision": status.revision, "last_log_index": status.last_log_index,
        "committed_index": status.committed_index, "applied_index": status.applied_index,
        "flushed_index": status.flushed_index, "purged_index": status.purged_index,
        "log_time_ms": status.log_time_ms, "sessions": status.sessions, "state_hash": status.state_hash,
        "without_quorum": status.without_quorum,
        "verifying_percent": status.verifying_percent,
        "feature_level": status.feature_level, "known_feature_level": status.known_feature_level,
        "members": members, "keyspaces": keyspaces, "disk": status.disk.as_ref().map(disk_json),
        "divergence": Some(&status.divergence).filter(|reason| !reason.is_empty()),
        "writes_refused": Some(&status.writes_refused).filter(|reason| !reason.is_empty()),
        "encryption": status.encryption.as_ref().map(encryption::status_json),
        "backups": status.backups.as_ref().map(scheduled_json),
        "erasure": Some(&status.erasure).filter(|stage| !stage.is_empty()),
        "alarms": status.alarms,
    })
}

/// The state of scheduled backups, as JSON.
pub(crate) fn scheduled_json(backups: &ScheduledBackups) -> Value {
    let some = |text: &String| Some(text.clone()).filter(|text| !text.is_empty());
    json!({
        "every_ms": backups.every_ms, "made": backups.made,
        "last": backups.last.as_ref().map(|last| json!({
            "backup": last.backup, "at_ms": last.at_ms, "took_ms": last.took_ms, "revision": last.revision,
            "bytes": last.bytes, "node_id": last.node_id,
        })),
        "failure": backups.failure.as_ref().map(|failure| json!({
            "times": failure.times, "at_ms": failure.at_ms, "node_id": failure.node_id, "reason": failure.reason,
        })),
        "trial": backups.trial.as_ref().map(|trial| json!({
            "backup": trial.backup, "at_ms": trial.at_ms, "restored": trial.restored, "problem": some(&trial.problem),
            "hindered": trial.hindered,
        })),
        "alarm": some(&backups.alarm),
    })
}

fn disk_json(disk: &DiskSpace) -> Value {
    json!({
        "free_bytes": disk.free_bytes, "needed_bytes": disk.needed_bytes, "short": disk.short, "full": disk.full,
    })
}

/// The table cell for a disk: the free space, and whether that is enough.
fn disk_cell(disk: Option<&DiskSpace>) -> String {
    let Some(disk) = disk else { return String::new() };
    let free = format!("{} MiB free", disk.free_bytes >> 20);
    match (disk.full, disk.short) {
        (true, _) => format!("FULL, {free}"),
        (false, true) => format!("SHORT, {free}"),
        (false, false) => free,
    }
}

/// Problems that need attention: nodes that are short of disk space, refused writes, differing data, failed backups.
fn alarms(responses: &Responses) -> Vec<String> {
    let mut lines = Vec::new();
    for status in responding(responses) {
        let Some(disk) = status.disk.filter(|disk| disk.short) else { continue };
        let free = disk.free_bytes >> 20;
        let needed = disk.needed_bytes.div_ceil(1 << 20);
        let problem = if disk.full { "the disk is full" } else { "short of disk space" };
        lines.push(format!("ALARM node {}: {problem}: {free} MiB free, {needed} MiB needed", status.node_id));
    }
    for status in responding(responses).filter(|status| !status.writes_refused.is_empty()) {
        let reason = &status.writes_refused;
        lines.push(format!("ALARM writes are refused: {reason}"));
    }
    for status in responding(responses).filter(|status| !status.divergence.is_empty()) {
        lines.push(format!("ALARM {}", status.divergence));
    }
    for alarm in responding(responses).flat_map(|status| &status.alarms) {
        // Every node reports a cluster-wide problem, so duplicates are dropped.
        let line = format!("ALARM {alarm}");
        if !lines.contains(&line) {
            lines.push(line);
        }
    }
    let backups = most_current(responses).and_then(|status| status.backups.as_ref());
    if let Some(backups) = backups.filter(|backups| !backups.alarm.is_empty()) {
        lines.push(format!("ALARM {}", backups.alarm));
    }
    lines
}

/// The progress of the nodes that are still verifying their storage.
fn verifying(responses: &Responses) -> Option<String> {
    let line = |status: &NodeStatus| {
        let node = status.node_id;
        let percent = status.verifying_percent?;
        Some(format!("node {node} has verified {percent} % of its storage, and is slower until it is done"))
    };
    let lines: Vec<String> = responding(responses).filter_map(line).collect();
    (!lines.is_empty()).then(|| lines.join("\n"))
}

/// The encryption status of each node, if any has `[encryption]`.
fn encryption_text(responses: &Responses) -> Option<String> {
    responding(responses).find(|status| status.encryption.is_some())?;
    let lines = responding(responses).map(|status| encryption::describe(status.node_id, status.encryption.as_ref()));
    Some(lines.collect::<Vec<_>>().join("\n"))
}

/// The stage of an unfinished erasure.
fn erasure_text(responses: &Responses) -> Option<String> {
    let stage = Some(&most_current(responses)?.erasure).filter(|stage| !stage.is_empty())?;
    Some(format!("an erasure is not complete: {stage}; see `meshstore erase --status`"))
}

/// The versions that the nodes run, if these differ because the cluster is being upgraded.
fn version_mismatch(responses: &Responses) -> Option<String> {
    let version_of = |status: &NodeStatus| (status.version.clone(), status.known_feature_level);
    let first = responding(responses).next().map(version_of)?;
    if responding(responses).all(|status| version_of(status) == first) {
        return None;
    }
    let lines = responding(responses).map(|status| {
        let node = status.node_id;
        let version = &status.version;
        let level = status.known_feature_level;
        format!("node {node} runs meshstore {version} (feature level {level})")
    });
    Some(format!("the nodes run different versions:\n{}", lines.collect::<Vec<_>>().join("\n")))
}

fn text(responses: &Responses, hash: Option<&Comparison>) -> String {
    let mut columns = vec![
        "endpoint",
        "node",
        "role",
        "term",
        "revision",
        "log",
        "committed",
        "applied",
        "flushed",
        "sessions",
        "disk",
    ];
    columns.extend(hash.map(|_| "state hash"));
    let rows = responses.iter().map(|(address, response)| match response {
        Err(error) if waiting_reason(error).is_some() => vec![address.clone(), "?".into(), "waiting".into()],
        Err(_) => vec![address.clone(), "?".into(), "unreachable".into()],
        Ok(status) => {
            let mut row = vec![address.clone(), status.node_id.to_string(), output::cell(&status.role)];
            let numbers = [status.term, status.revision, status.last_log_index, status.committed_index];
            row.extend(numbers.map(|number| number.to_string()));
            row.extend([status.applied_index, status.flushed_index, status.sessions].map(|number| number.to_string()));
            row.push(disk_cell(status.disk.as_ref()));
            row.extend(hash.map(|_| status.state_hash.clone()));
            row
        }
    });
    let mut parts = vec![table(&columns, rows)];
    let unreachable =
        responses.iter().filter_map(|(address, response)| Some(format!("{address}: {}", response.as_ref().err()?)));
    let unreachable: Vec<String> = unreachable.collect();
    if !unreachable.is_empty() {
        parts.push(unreachable.join("\n"));
    }
    let alarms = alarms(responses);
    if !alarms.is_empty() {
        parts.push(alarms.join("\n"));
    }
    parts.extend(verifying(responses));
    parts.extend(encryption_text(responses));
    parts.extend(erasure_text(responses));
    parts.extend(version_mismatch(responses));
    parts.extend(most_current(responses).map(cluster_text));
    parts.extend(hash.map(|comparison| match comparison {
        Comparison::Equal { nodes, applied_index } => {
            format!("{nodes} nodes have the same data at log index {applied_index}")
        }
        Comparison::Differ(applied_index) => format!("NODES DIFFER at log index {applied_index}"),
        Comparison::Alone => {
            let hash = most_current(responses).map_or("", |status| &status.state_hash);
            format!("there is only one node, and nothing to compare it with: the hash of its state is {hash}")
        }
        Comparison::TooFew => "not comparable: no two nodes at the same log position".into(),
    }));
    parts.join("\n\n")
}

/// The status of the leader, or else of the node with the highest term and applied index.
fn most_current(responses: &Responses) -> Option<&NodeStatus> {
    responding(responses).max_by_key(|status| (status.role == "leader", status.term, status.applied_index))
}

fn cluster_text(status: &NodeStatus) -> String {
    let members = status.members.iter().map(|member| {
        let kind = if member.voter { "voter" } else { "learner" };
        let leader = if member.leader { "leader" } else { "" };
        let matched = member.matched_index.map(|index| index.to_string()).unwrap_or_default();
        let client = output::cell(&member.client_address);
        let peer = output::cell(&member.peer_address);
        let disk = disk_cell(member.disk.as_ref());
        vec![member.node_id.to_string(), kind.into(), leader.into(), client, peer, matched, disk]
    });
    let mut parts = Vec::new();
    if status.cluster_id.is_empty() {
        parts.push(format!("node {} does not belong to a cluster yet", status.node_id));
    } else {
        let level = match status.feature_level {
            0 => String::new(),
            level => format!(" at feature level {level}"),
        };
        parts.push(format!("cluster {}{level}, as node {} sees it", status.cluster_id, status.node_id));
    }
    if !status.members.is_empty() {
        parts.push(table(&["member", "kind", "", "clients", "peers", "on disk up to", "disk"], members));
    }
    if !status.keyspaces.is_empty() {
        let rows = status.keyspaces.iter().map(|keyspace| {
            vec![output::cell(&keyspace.name), keyspace.records.to_string(), keyspace.bytes.to_string()]
        });
        parts.push(table(&["keyspace", "records", "bytes"], rows));
    }
    parts.join("\n\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_version_mismatch_between_nodes_is_reported() {
        let node = |node_id, version: &str, known_feature_level| {
            let status = NodeStatus { node_id, version: version.into(), known_feature_level, ..Default::default() };
            (format!("{node_id}"), Ok(status))
        };
        assert_eq!(version_mismatch(&vec![node(1, "0.2.0", 2), node(2, "0.2.0", 2)]), None);
        let text = version_mismatch(&vec![node(1, "0.3.0", 27), node(2, "0.2.0", 26)]).unwrap();
        assert!(text.ends_with("node 2 runs meshstore 0.2.0 (feature level 26)"), "{text}");
    }
}
