//! Checks a running cluster: queries each member, and compares the responses.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use futures_util::future::join_all;
use meshstore_api::{
    Error,
    proto::{
        status::is_endpoint_error,
        v1::{AlarmKind, ExamineResponse},
    },
};
use meshstore_client::{Client, Status};
use meshstore_platform::{Clock, clock::RealClock};

use super::{
    Finding, Level, encryption,
    quorum::{Quorum, reason},
    rules::{
        SyncLatency, format_duration, {self},
    },
    tls::{
        TlsEndpoint, {self},
    },
};
use crate::{commands::status::waiting_reason, failure::Failure, output::time, session::Session};

/// The status and diagnostics of a node that responded.
struct NodeReport {
    status: Status,
    response: ExamineResponse,
    /// When the request was sent and the response received, by this machine's clock, in milliseconds since 1970.
    sent_ms: u64,
    received_ms: u64,
}

impl NodeReport {
    fn name(&self) -> String {
        format!("node {}", self.status.node_id)
    }

    /// Lower bound of how far the node's clock is ahead of this machine's.
    fn min_offset_ms(&self) -> i128 {
        i128::from(self.response.answered_at_ms) - i128::from(self.received_ms)
    }

    /// Upper bound of how far the node's clock is ahead of this machine's.
    fn max_offset_ms(&self) -> i128 {
        i128::from(self.response.received_at_ms) - i128::from(self.sent_ms)
    }
}

/// The status returned by each queried address, or the error.
type Responses = [(String, meshstore_api::Result<Status>)];

/// Runs all cluster checks. Errors: `Unavailable` if no node responds; `Unauthenticated` or `PermissionDenied` if the
/// caller is rejected.
pub(super) async fn examine(session: &Session) -> Result<Vec<Finding>, Failure> {
    let client = &session.reader()?;
    let responses = client.cluster().status_of_all(false).await;
    let reachable = responses.iter().filter_map(|(address, status)| Some((address, status.as_ref().ok()?)));
    let statuses: BTreeMap<_, _> = reachable.map(|(address, status)| (status.node_id, (address, status))).collect();
    let Some((_, newest)) = statuses.values().max_by_key(|(_, status)| (status.term, status.last_log_index)) else {
        let waiting = waiting_nodes(&responses);
        return if waiting.is_empty() { Err(unreachable_failure(&responses)) } else { Ok(waiting) };
    };
    let mut nodes = Vec::new();
    let mut unexamined = Vec::new();
    let requests =
        statuses.values().map(async |(address, status)| (status.node_id, examine_node(client, address, status).await));
    for (id, response) in join_all(requests).await {
        match response {
            Ok(examined) => nodes.push(examined),
            Err(error @ (Error::PermissionDenied(_) | Error::Unauthenticated(_))) => return Err(error.into()),
            Err(error) => {
                let finding = Finding::ok("members", format!("node {id} was not examined: {error}"));
                unexamined.push(finding.warning("read its log"));
            }
        }
    }
    let reached = nodes.iter().flat_map(|node| &node.response.round_trips).filter(|trip| trip.problem.is_empty());
    let quorum = Quorum {
        voters: newest.members.iter().filter(|member| member.voter).map(|member| member.node_id).collect(),
        running: statuses.keys().copied().chain(reached.map(|trip| trip.node_id)).collect(),
        has_ready_node: nodes.is_empty() || nodes.iter().any(|node| node.response.not_ready.is_empty()),
    };
    let mut findings = vec![quorum.finding()];
    for member in newest.members.iter().filter(|member| !statuses.contains_key(&member.node_id)) {
        let response = responses.iter().find(|(address, _)| address.eq_ignore_ascii_case(&member.client_address));
        findings.push(quorum.unreachable_member(member, response.and_then(|(_, response)| response.as_ref().err())));
    }
    findings.extend(endpoints(&responses, newest));
    findings.extend(unexamined);
    findings.extend(waiting_nodes(&responses));
    // Without a quorum no node is ready, so these findings would add nothing.
    findings.extend(nodes.iter().filter(|_| !quorum.is_lost()).filter_map(unready));
    let all_statuses: Vec<_> = statuses.values().map(|(_, status)| *status).collect();
    findings.extend(alarms(&all_statuses));
    findings.push(versions(&all_statuses).needing_all_voters());
    findings.extend(settings(&nodes).into_iter().map(Finding::needing_all_voters));
    findings.extend(clocks(&nodes));
    findings.extend(latencies(&nodes));
    findings.extend(reconnections(&nodes));
    if nodes.iter().any(|node| node.status.encryption.is_some()) {
        findings.extend(nodes.iter().map(|node| encryption::of_node(&node.status, &node.response.key_problem)));
    }
    if !quorum.is_lost() {
        findings.extend(unfinished_erasure(client).await);
    }
    findings.extend(machines(&nodes));
    findings.extend(credentials(&nodes, TlsEndpoint::of_client(&session.options)?));
    quorum.postpone(&mut findings);
    Ok(findings)
}

async fn examine_node(client: &Client, address: &str, status: &Status) -> meshstore_api::Result<NodeReport> {
    let sent_ms = RealClock.wall_ms();
    let response = client.clone().pin(address)?.cluster().examine().await?;
    Ok(NodeReport { status: status.clone(), response, sent_ms, received_ms: RealClock.wall_ms() })
}

/// Warns of an unfinished erasure. Erasures run in the background, so a stalled one could go unnoticed.
async fn unfinished_erasure(client: &Client) -> Option<Finding> {
    let observation = match client.cluster().erasure().await {
        Ok(erasure) if erasure.stage.is_empty() => return None,
        Ok(erasure) => format!("what was deleted before {} is not erased yet", time(erasure.at_ms)),
        Err(error) => format!("cannot tell whether the last erasure is complete: {error}"),
    };
    Some(Finding::ok("erasure", observation).warning("`meshstore erase --status` says what it waits for"))
}

/// Reports nodes that are running, but have not found their cluster yet.
fn waiting_nodes(responses: &Responses) -> Vec<Finding> {
    let reasons = responses.iter().filter_map(|(_, response)| waiting_reason(response.as_ref().err()?));
    let advice = "start the nodes that it names and open their peer ports, or correct the addresses in cluster.toml";
    reasons.map(|reason| Finding::ok("members", reason).problem(advice)).collect()
}

/// Reports the alarms for which `doctor` has no check of its own, each once.
fn alarms(statuses: &[&Status]) -> Vec<Finding> {
    let alarms: BTreeMap<&String, i32> =
        statuses.iter().flat_map(|status| status.alarms.iter().zip(status.alarm_kinds.iter().copied())).collect();
    alarms.into_iter().filter_map(|(text, kind)| alarm_finding(AlarmKind::try_from(kind).ok()?, text)).collect()
}

fn alarm_finding(kind: AlarmKind, text: &str) -> Option<Finding> {
    let (topic, advice) = match kind {
        AlarmKind::Clock => ("clocks", "synchronise the clock of that machine with NTP"),
        AlarmKind::MemberBehind => {
            ("members", "check its disk, and whether the link from the leader carries large packets")
        }
        AlarmKind::MemberOutdated => ("versions", "see the section Upgrading of the manual"),
        AlarmKind::Unspecified | AlarmKind::Stalled | AlarmKind::MasterKey | AlarmKind::Issuer | AlarmKind::Erasure => {
            return None;
        }
    };
    Some(Finding::ok(topic, text).problem(advice))
}

fn unreachable_failure(responses: &Responses) -> Failure {
    let errors = || responses.iter().filter_map(|(address, response)| Some((address, response.as_ref().err()?)));
    if let Some((_, refusal)) = errors().find(|(_, error)| matches!(error, Error::Unauthenticated(_))) {
        return refusal.clone().into();
    }
    let reasons: String = errors().map(|(address, error)| format!("  {address}: {}\n", reason(error))).collect();
    Failure::Unavailable(format!(
        "no node responds:\n{reasons}`meshstore doctor machine` checks a machine whose node does not start"
    ))
}

/// Reports endpoints that belong to another cluster, or that are not client addresses.
fn endpoints(responses: &Responses, newest: &Status) -> Vec<Finding> {
    let mut findings = Vec::new();
    if responses.iter().any(|(_, status)| status.as_ref().is_ok_and(|status| status.cluster_id != newest.cluster_id)) {
        let finding = Finding::ok("members", "the nodes that respond belong to different clusters");
        findings.push(
            finding.problem("stop a node that was started without its data, or name only one cluster in --endpoints; `meshstore status --json` has the ids"),
        );
    }
    for (address, response) in responses {
        let is_member = newest.members.iter().any(|member| member.client_address.eq_ignore_ascii_case(address));
        if let Some(error) = response.as_ref().err().filter(|error| is_endpoint_error(error) && !is_member) {
            findings.push(Finding::ok("ports", error.to_string()).warning("correct this address in --endpoints"));
        }
    }
    findings
}

fn unready(node: &NodeReport) -> Option<Finding> {
    let reason = Some(&node.response.not_ready).filter(|reason| !reason.is_empty())?;
    let finding = Finding::ok("members", format!("{} is not ready: {reason}", node.name()));
    Some(finding.problem("read its log; the section Health of the operations manual explains each reason"))
}

/// Groups the nodes by a value, such as `100 on node 1, 2; 200 on node 3`. `None` if all values are equal.
fn differences(values: impl Iterator<Item = (u64, String)>) -> Option<String> {
    let mut nodes = BTreeMap::<_, Vec<_>>::new();
    for (id, value) in values {
        nodes.entry(value).or_default().push(id.to_string());
    }
    let all: Vec<_> = nodes.iter().map(|(value, ids)| format!("{value} on node {}", ids.join(", "))).collect();
    (all.len() > 1).then(|| all.join("; "))
}

fn versions(statuses: &[&Status]) -> Finding {
    let program =
        |status: &Status| format!("meshstore {} (feature level {})", status.version, status.known_feature_level);
    if let Some(differences) = differences(statuses.iter().map(|status| (status.node_id, program(status)))) {
        return Finding::ok("versions", differences).warning("upgrade the older nodes, one after the other");
    }
    let everywhere = statuses.first().map(|status| program(status)).unwrap_or_default() + " on all nodes that respond";
    let active = statuses.iter().map(|status| status.feature_level).filter(|level| *level > 0).max();
    match active.filter(|active| statuses.iter().any(|status| *active < status.known_feature_level)) {
        Some(active) => Finding::ok("versions", format!("{everywhere}, but the cluster is at level {active}"))
            .warning("once you no longer want to roll back, run: meshstore member finish-upgrade"),
        None => Finding::ok("versions", everywhere),
    }
}

fn settings(nodes: &[NodeReport]) -> Vec<Finding> {
    let names: BTreeSet<_> = nodes.iter().flat_map(|node| node.response.settings.keys()).collect();
    let differing = names.into_iter().filter_map(|name| {
        let values =
            nodes.iter().filter_map(|node| Some((node.status.node_id, node.response.settings.get(name)?.clone())));
        let finding = Finding::ok("settings", format!("{name} is {}", differences(values)?));
        Some(finding.problem("give all nodes the same cluster.toml, and restart them one after the other"))
    });
    let differing: Vec<_> = differing.collect();
    if differing.is_empty() && nodes.len() > 1 {
        vec![Finding::ok("settings", "equal on all nodes")]
    } else {
        differing
    }
}

/// Measures the clock skew between the nodes. Only skew that network latency cannot explain counts.
fn clocks(nodes: &[NodeReport]) -> Option<Finding> {
    let most_ahead = nodes.iter().max_by_key(|node| node.min_offset_ms()).filter(|_| nodes.len() > 1)?;
    let most_behind = nodes.iter().min_by_key(|node| node.max_offset_ms())?;
    let time = |ms: i128| Duration::from_millis(u64::try_from(ms).unwrap_or_default());
    let min_skew = time(most_ahead.min_offset_ms() - most_behind.max_offset_ms());
    let finding = rules::clocks(
        format!("{} is {} ahead of {}", most_ahead.name(), format_duration(min_skew), most_behind.name()),
        min_skew,
    );
    if finding.level > Level::Ok {
        return Some(finding);
    }
    let max_skew_ms =
        nodes.iter().map(NodeReport::max_offset_ms).max()? - nodes.iter().map(NodeReport::min_offset_ms).min()?;
    Some(Finding::ok("clocks", format!("at most {} apart", format_duration(time(max_skew_ms + 1)))))
}

/// Reports members that cannot reach each other, and the longest round-trip time.
fn latencies(nodes: &[NodeReport]) -> Vec<Finding> {
    let trips = || nodes.iter().flat_map(|node| node.response.round_trips.iter().map(move |trip| (node, trip)));
    let is_up = |id| nodes.iter().any(|node| node.status.node_id == id);
    let partitions = trips().filter(|(_, trip)| !trip.problem.is_empty() && is_up(trip.node_id)).map(|(node, trip)| {
        let member = node.status.members.iter().find(|member| member.node_id == trip.node_id);
        let address = member.map_or("", |member| &member.peer_address);
        let finding = format!("{} cannot reach node {} at {address}: {}", node.name(), trip.node_id, trip.problem);
        Finding::ok("ports", finding)
            .problem("open this port between all members, and check that its host name resolves there")
    });
    let mut findings: Vec<_> = partitions.collect();
    if let Some((node, trip)) =
        trips().filter(|(_, trip)| trip.problem.is_empty()).max_by_key(|(_, trip)| trip.microseconds)
    {
        if findings.is_empty() {
            findings.push(Finding::ok("ports", "the nodes that respond reach each other"));
        }
        let election_ms = node.response.settings.get("election_min_ms").and_then(|ms| ms.parse().ok());
        let between = format!("{} to node {}, the farthest", node.name(), trip.node_id);
        let round_trip = Duration::from_micros(trip.microseconds);
        findings.extend(election_ms.map(|ms| rules::peer_latency(&between, round_trip, Duration::from_millis(ms))));
    }
    findings
}

/// Reports members whose existing peer connection works, but that cannot open a new one.
fn reconnections(nodes: &[NodeReport]) -> Vec<Finding> {
    let trips = nodes.iter().flat_map(|node| node.response.round_trips.iter().map(move |trip| (node, trip)));
    let failing = trips.filter(|(_, trip)| !trip.reconnect_problem.is_empty()).map(|(node, trip)| {
        let finding = format!("{} cannot open a new connection to node {}, which {}", node.name(), trip.node_id, trip.reconnect_problem);
        Finding::ok("ports", finding).problem(
            "restart neither until this is fixed: check that both have the same ca.crt and valid certificates, and that the \
             port is open",
        )
    });
    failing.collect()
}

/// Checks the certificates, CAs and tokens of the nodes, and the TLS credentials of this client.
fn credentials(nodes: &[NodeReport], client: Option<TlsEndpoint>) -> Vec<Finding> {
    let endpoint_of = |node: &NodeReport| TlsEndpoint {
        name: node.name(),
        expires_at_ms: node.response.certificate_expires_at_ms,
        report: node.response.tls.clone(),
    };
    let nodes: Vec<TlsEndpoint> = nodes.iter().map(endpoint_of).collect();
    let now_ms = RealClock.wall_ms();
    let endpoints: Vec<&TlsEndpoint> = nodes.iter().chain(&client).collect();
    [tls::certificates(&endpoints, now_ms), tls::tokens(&nodes, now_ms), tls::issuers(&nodes)].concat()
}

/// Checks each node's fsync latency, free space, open file limit and load.
fn machines(nodes: &[NodeReport]) -> Vec<Finding> {
    let rules: [fn(&NodeReport) -> Option<Finding>; 4] = [
        |node| {
            let ExamineResponse { syncs, sync_median_us, sync_p99_us, .. } = node.response;
            let latency =
                SyncLatency { median: Duration::from_micros(sync_median_us), p99: Duration::from_micros(sync_p99_us) };
            (syncs > 0).then(|| rules::syncs(&node.name(), latency))
        },
        |node| node.status.disk.as_ref().map(|disk| rules::space(&node.name(), disk.free_bytes, disk.needed_bytes)),
        |node| Some(rules::open_files(&node.name(), node.response.open_files_limit)),
        |node| rules::shedding(&node.name(), &node.response.shed_writes),
    ];
    rules.into_iter().flat_map(|rule| nodes.iter().filter_map(rule)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(node_id: u64, ahead_ms: u64, delay_ms: u64) -> NodeReport {
        let at_ms = 1_000_000 + delay_ms + ahead_ms;
        NodeReport {
            status: Status { node_id, ..Status::default() },
            response: ExamineResponse {
                received_at_ms: at_ms,
                answered_at_ms: at_ms + 500,
                ..ExamineResponse::default()
            },
            sent_ms: 1_000_000,
            received_ms: 1_000_500 + delay_ms,
        }
    }

    #[test]
    fn alarms_are_reported_by_their_kind_and_only_once() {
        let status = Status {
            alarms: vec!["first".into(), "second".into(), "third".into()],
            alarm_kinds: vec![i32::MAX, AlarmKind::Clock.into(), AlarmKind::Erasure.into()],
            ..Status::default()
        };
        let found = alarms(&[&status, &status]);
        assert_eq!(found.iter().map(|finding| finding.observation.as_str()).collect::<Vec<_>>(), ["second"]);
    }

    #[test]
    fn a_slow_response_is_not_reported_as_clock_skew() {
        assert_eq!(clocks(&[node(1, 0, 1), node(2, 0, 5_000)]).unwrap().level, Level::Ok);
        let found = clocks(&[node(1, 0, 0), node(2, 3_000, 0), node(3, 10, 0)]).unwrap();
        assert_eq!((found.level, found.observation.as_str()), (Level::Warning, "node 2 is 3000 ms ahead of node 1"));
    }
}
