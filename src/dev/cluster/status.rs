//! Builds the status of a cluster, with a description of each node's faults.

use meshstore_api::model::millis;

use super::{
    Supervisor,
    faults::skew,
    selection::{format_parties, parties_of},
    state::{Member, State},
};
use crate::{
    NodeStatus, Party, Status,
    layout::Addresses,
    request::{rate, time},
};

impl Supervisor {
    pub(super) fn status(&self) -> Status {
        let environment = self.environment();
        let state = self.state();
        let quorum = state.quorum();
        let node_status = |(&id, member): (&u64, &Member)| {
            let condition = match (&member.process, &quorum) {
                (None, _) => "down",
                (Some(process), _) if process.is_paused() => "paused",
                (_, Some(quorum)) if quorum.leader == id => "leader",
                (_, Some(quorum)) if quorum.reports.contains_key(&id) => "follower",
                _ => "not ready",
            };
            let Addresses { client, peer, http } = member.addresses.clone();
            let pid = member.process.as_ref().map(crate::Process::id);
            let faults = [partition_faults(&state, id), link_limits(&state, id), in_process_faults(member)].concat();
            NodeStatus { id, state: condition.into(), pid, client, peer, http, log: self.layout.log(id), faults }
        };
        Status {
            directory: self.layout.directory.clone(),
            pid: std::process::id(),
            endpoints: state.endpoints(),
            console: self.console(&state),
            environment,
            leader: quorum.as_ref().map(|quorum| quorum.leader),
            chaos_seed: state.chaos.as_ref().map(|chaos| chaos.seed),
            nodes: state.members.iter().map(node_status).collect(),
            timeline: state.timeline.iter().cloned().collect(),
        }
    }

    /// The URL of the console. The key is in the URL fragment, which browsers never send.
    fn console(&self, state: &State) -> Option<String> {
        let mut node = self.layout.config.node.clone();
        node.http = state.members.values().find(|member| member.is_awake())?.addresses.http.parse().ok()?;
        Some(format!("{}/#/cluster?key={}", self.layout.config.console_url(&node)?, self.key))
    }
}

fn partition_faults(state: &State, id: u64) -> Vec<String> {
    let describe = |phrase: &str, cannot_send: bool, cannot_receive: bool| {
        let mut others = [parties_of(&state.ids()), vec![Party::Clients]].concat();
        others.extend(state.links.processes().into_iter().map(Party::Process));
        others.retain(|other| {
            let link = state.links.link(id, *other);
            link.cannot_send == cannot_send && link.cannot_receive == cannot_receive
        });
        (!others.is_empty()).then(|| format!("{phrase} {}", format_parties(&others)))
    };
    [
        describe("cut off from", true, true),
        describe("not heard by", true, false),
        describe("does not hear", false, true),
    ]
    .into_iter()
    .flatten()
    .collect()
}

fn link_limits(state: &State, id: u64) -> Vec<String> {
    let mut limits = Vec::new();
    let processes = state.links.processes().into_iter().map(|pid| (Party::Process(pid), format!(" to process {pid}")));
    for (party, suffix) in
        [(Party::Node(id), String::new()), (Party::Clients, " to clients".into())].into_iter().chain(processes)
    {
        let bandwidth = state.links.bits_per_second.of(party);
        limits.extend(bandwidth.map(|bits_per_second| format!("bandwidth {}{suffix}", rate(bits_per_second))));
        limits.extend(
            state.links.max_packet_bytes.of(party).map(|max| format!("drops packets over {max} bytes{suffix}")),
        );
    }
    limits
}

fn in_process_faults(member: &Member) -> Vec<String> {
    let faults = &member.faults;
    let delays = [("delay", faults.clients.delay), ("slow disk", faults.sync_delay), ("lag", faults.apply_delay)];
    let delays = delays.into_iter().filter(|(_, delay)| !delay.is_zero());
    let percent = faults.dropped_answers_percent;
    delays
        .map(|(name, delay)| format!("{name} {}", time(millis(delay))))
        .chain((faults.skew_ms != 0).then(|| format!("clock {}", skew(faults.skew_ms))))
        .chain(faults.is_disk_full.then(|| "full disk".into()))
        .chain(faults.is_disk_hung.then(|| "hung disk".into()))
        .chain(faults.disk_bytes.map(|bytes| format!("disk of {} MiB", bytes >> 20)))
        .chain(
            (!faults.is_disk_full && member.report().is_some_and(|report| report.lacks_space))
                .then(|| "short of disk space".into()),
        )
        .chain((percent > 0).then(|| format!("drops {percent}% of responses")))
        .collect()
}
