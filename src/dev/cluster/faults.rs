//! Injects and heals faults. A fault has taken effect when its request returns, and lasts until it is healed.

use std::{collections::BTreeSet, time::Duration};

use rustix::process::Signal;

use super::{
    NODE_TIMEOUT, Outcome, Supervisor,
    selection::{format_nodes, format_parties, ids_of, parties_of},
    state::{Member, State},
};
use crate::{
    Error, Fault, Links, NodeFaults, Party, Result,
    layout::Layout,
    request::{rate, time},
    used_bytes,
};

const MAX_DELAY_MS: u64 = 3_600_000;
const MAX_SKEW_MS: u64 = 3_650 * 86_400_000;
const MIN_BITS_PER_SECOND: u64 = 64_000;
/// A packet of this size passes any real link, and fits a heartbeat.
const MIN_PACKET_BYTES: u64 = 256;
/// The largest MTU in common use.
const MAX_PACKET_BYTES: u64 = 9_000;
const MAX_FREE_MIB: u64 = 1 << 20;
/// How long nodes may take to notice that their free space has changed. They measure it every second.
const SPACE_CHECK_TIMEOUT: Duration = Duration::from_secs(10);

impl Supervisor {
    pub(super) async fn inject(&self, fault: &Fault) -> Result<Outcome> {
        check_limits(fault)?;
        let groups = match fault {
            Fault::Partition { groups, .. } if shape_of(groups).is_some() => Vec::new(),
            Fault::Partition { groups, .. } => self.select_groups(groups).await?,
            Fault::Throttle { nodes, .. } | Fault::DropPackets { nodes, .. } => {
                self.select_groups(std::slice::from_ref(nodes)).await?
            }
            Fault::Kill { nodes }
            | Fault::Pause { nodes }
            | Fault::Restart { nodes }
            | Fault::HangDisk { nodes }
            | Fault::ShrinkDisk { nodes, .. }
            | Fault::FillDisk { nodes }
            | Fault::Delay { nodes, .. }
            | Fault::Skew { nodes, .. }
            | Fault::SlowDisk { nodes, .. }
            | Fault::Lag { nodes, .. }
            | Fault::DropAnswers { nodes, .. } => vec![parties_of(&self.select(nodes).await?)],
        };
        let ids = groups.first().map_or_else(|| self.state().ids(), |first| ids_of(first));
        let description = apply_fault(&mut self.state(), &self.layout, fault, groups)?;
        self.record_and_confirm(fault.to_string(), &description).await?;
        match fault {
            Fault::Restart { .. } => self.restart(&ids).await?,
            Fault::FillDisk { .. } => self.wait_for_space(&ids, true).await,
            _ => {}
        }
        Ok(Outcome { description, nodes: ids })
    }

    pub(super) async fn resume(&self, nodes: &str) -> Result<Outcome> {
        let selected = self.select(nodes).await?;
        let mut ids = self.state().running(&selected)?;
        ids.retain(|id| !self.state().members_in(&[*id]).any(Member::is_awake));
        if ids.is_empty() {
            return Err(Error::Invalid(format!(
                "not paused: {}; `meshstore dev resume all` resumes every paused node",
                format_nodes(&selected)
            )));
        }
        self.state().signal(&ids, Signal::CONT);
        let description = format!("resumed {}", format_nodes(&ids));
        self.record_and_confirm(format!("resume {nodes}"), &description).await?;
        Ok(Outcome { description, nodes: ids })
    }

    /// Ends all faults, starts the nodes that are down, and waits until all are ready.
    pub(super) async fn heal(&self) -> Result<Outcome> {
        let ids = self.state().ids();
        self.state().clear_faults();
        self.state().record(Some("heal".into()), "ended all faults".into());
        self.wait_until_terminated(&ids).await;
        self.start_nodes(&ids)?;
        self.wait_until_ready(&ids).await?;
        self.wait_for_space(&ids, false).await;
        Ok(Outcome { description: "ended all faults; every node is ready".into(), nodes: ids })
    }

    /// Performs a rolling restart. Nodes that are down are started first, since the others may need them for a
    /// majority.
    async fn restart(&self, ids: &[u64]) -> Result<()> {
        let (down, running): (Vec<u64>, Vec<u64>) = ids.iter().partition(|id| !self.state().is_running(**id));
        self.start_nodes(&down)?;
        self.wait_until_ready(&down).await?;
        for id in running {
            self.terminate(&[id]).await;
            self.start_nodes(&[id])?;
            self.wait_until_ready(&[id]).await?;
        }
        Ok(())
    }

    /// Stops nodes with SIGTERM.
    pub(super) async fn terminate(&self, ids: &[u64]) {
        self.state().members_in_mut(ids).for_each(|member| member.is_terminating = true);
        self.state().signal(ids, Signal::TERM);
        self.state().signal(ids, Signal::CONT);
        self.wait_until_terminated(ids).await;
    }

    /// Waits for the nodes in `ids` that were sent SIGTERM to exit, and kills them on timeout.
    async fn wait_until_terminated(&self, ids: &[u64]) {
        let is_still_running = |member: &Member| member.is_terminating && member.process.is_some();
        self.wait_for(NODE_TIMEOUT, |state| (!state.members_in(ids).any(is_still_running)).then_some(())).await;
        self.state()
            .members_in_mut(ids)
            .filter(|member| is_still_running(member))
            .for_each(|member| member.process = None);
    }

    /// Records a change in the timeline, sends each node its faults, and waits until every running, unpaused node has
    /// confirmed them.
    async fn record_and_confirm(&self, command: String, description: &str) -> Result<()> {
        self.state().record(Some(command), description.into());
        self.state().send_faults();
        let is_current = |member: &Member| !member.is_awake() || member.report().is_some();
        let confirmed = self.wait_for(NODE_TIMEOUT, |state| state.members.values().all(is_current).then_some(())).await;
        confirmed.ok_or_else(|| {
            Error::Failed(format!("{description}, but a node has not confirmed it; see `meshstore dev status`"))
        })
    }

    /// Waits until the nodes report `lacks_space`. A timeout is not an error: the real disk may be full, too.
    async fn wait_for_space(&self, ids: &[u64], lacks_space: bool) {
        let has_noticed = |state: &State| {
            state.members_in(ids).filter_map(Member::report).all(|report| report.lacks_space == lacks_space)
        };
        self.wait_for(SPACE_CHECK_TIMEOUT, |state| has_noticed(state).then_some(())).await;
    }
}

fn check_limits(fault: &Fault) -> Result<()> {
    let rule = match *fault {
        Fault::Delay { ms, .. } | Fault::SlowDisk { ms, .. } | Fault::Lag { ms, .. } if ms > MAX_DELAY_MS => {
            format!("the time must be at most {}", time(MAX_DELAY_MS))
        }
        Fault::Skew { ms, .. } if ms.unsigned_abs() > MAX_SKEW_MS => {
            format!("the time must be at most {}", time(MAX_SKEW_MS))
        }
        Fault::DropAnswers { percent: 101.., .. } => "the percentage must be at most 100".into(),
        Fault::Throttle { bits_per_second: 1..MIN_BITS_PER_SECOND, .. } => {
            format!("the bandwidth must be at least {}, or 0 to end this fault", rate(MIN_BITS_PER_SECOND))
        }
        Fault::DropPackets { larger_than, .. }
            if larger_than != 0 && !(MIN_PACKET_BYTES..=MAX_PACKET_BYTES).contains(&larger_than) =>
        {
            format!("the size must be from {MIN_PACKET_BYTES} to {MAX_PACKET_BYTES} bytes, or 0 to end this fault")
        }
        Fault::ShrinkDisk { free_mib, .. } if free_mib > MAX_FREE_MIB => {
            format!("the free space must be at most {MAX_FREE_MIB} MiB")
        }
        _ => return Ok(()),
    };
    Err(Error::Invalid(format!("{}: {rule}", fault.name())))
}

/// Applies a fault to the state, and returns a description of it. Only a partition has more than one group.
fn apply_fault(state: &mut State, layout: &Layout, fault: &Fault, groups: Vec<Vec<Party>>) -> Result<String> {
    let parties = groups.concat();
    let ids = &ids_of(&parties);
    let nodes = format_nodes(ids);
    let mut change =
        |change: &dyn Fn(&mut NodeFaults)| state.members_in_mut(ids).for_each(|member| change(&mut member.faults));
    Ok(match *fault {
        Fault::Kill { .. } => {
            let ids = state.running(ids)?;
            state.kill(&ids);
            format!("killed {}", format_nodes(&ids))
        }
        Fault::Pause { .. } => {
            let ids = state.running(ids)?;
            state.signal(&ids, Signal::STOP);
            format!("paused {}", format_nodes(&ids))
        }
        Fault::Delay { ms, .. } => {
            ids.iter().for_each(|id| state.links.delay(*id, Duration::from_millis(ms)));
            format!("delayed the traffic of {nodes} by {} each way", time(ms))
        }
        Fault::Skew { ms, .. } => {
            change(&|faults| faults.skew_ms = ms);
            format!("set the clock of {nodes} {}", skew(ms))
        }
        Fault::SlowDisk { ms, .. } => {
            change(&|faults| faults.sync_delay = Duration::from_millis(ms));
            format!("slowed each sync of {nodes} by {}", time(ms))
        }
        Fault::FillDisk { .. } => {
            change(&|faults| faults.is_disk_full = true);
            format!("filled the disk of {nodes}")
        }
        Fault::Lag { ms, .. } => {
            change(&|faults| faults.apply_delay = Duration::from_millis(ms));
            format!("made {nodes} apply writes up to {} late", time(ms))
        }
        Fault::DropAnswers { percent, .. } => {
            change(&|faults| faults.dropped_answers_percent = percent);
            format!("made {nodes} drop {percent}% of the responses to writes")
        }
        Fault::Throttle { bits_per_second, .. } => {
            parties.iter().for_each(|party| state.links.throttle(*party, bits_per_second));
            match bits_per_second {
                0 => format!("ended the bandwidth limit of {}", format_parties(&parties)),
                _ => format!("limited each link of {} to {} each way", format_parties(&parties), rate(bits_per_second)),
            }
        }
        Fault::DropPackets { larger_than, .. } => {
            parties.iter().for_each(|party| state.links.drop_packets(*party, larger_than));
            match larger_than {
                0 => format!("ended the packet size limit of {}", format_parties(&parties)),
                _ => format!(
                    "made the links of {} drop packets larger than {larger_than} bytes",
                    format_parties(&parties)
                ),
            }
        }
        Fault::HangDisk { .. } => {
            change(&|faults| faults.is_disk_hung = true);
            format!("made the disk of {nodes} hang")
        }
        Fault::ShrinkDisk { free_mib, .. } => {
            for (id, member) in state.members.iter_mut().filter(|(id, _)| ids.contains(id)) {
                member.faults.disk_bytes = Some(used_bytes(&layout.data(*id)) + (free_mib << 20));
            }
            format!("shrank the disk of {nodes}, so that {free_mib} MiB are free")
        }
        // The caller performs the restart.
        Fault::Restart { .. } => format!("restarted {nodes}"),
        Fault::Partition { groups: ref lists, one_way } => {
            let all = parties_of(&state.ids());
            match shape_of(lists) {
                Some(shape) => cut_shape(&mut state.links, shape, &all, one_way)?,
                None => cut_groups(&mut state.links, groups, &all, one_way)?,
            }
        }
    })
}

pub(super) fn skew(ms: i64) -> String {
    format!("{} by {}", if ms < 0 { "back" } else { "ahead" }, time(ms.unsigned_abs()))
}

fn shape_of(lists: &[String]) -> Option<&'static str> {
    ["halves", "bridge", "ring"].into_iter().find(|shape| lists == [*shape])
}

fn cut_shape(links: &mut Links, shape: &str, all: &[Party], one_way: bool) -> Result<String> {
    let (smaller_half, larger_half) = all.split_at(all.len() / 2);
    let description = match shape {
        "halves" => return cut_groups(links, vec![smaller_half.into(), larger_half.into()], all, one_way),
        _ if one_way || all.len() < 3 => {
            return Err(Error::Invalid(format!("a {shape} needs three nodes or more, and cannot be one-way")));
        }
        "ring" => {
            links.ring(all);
            "cut each node off from all but its neighbours".into()
        }
        _ => {
            links.bridge(all);
            let (middle, rest) = larger_half.split_at(1);
            format!(
                "cut {} off from {}; both reach {}",
                format_parties(smaller_half),
                format_parties(rest),
                format_parties(middle)
            )
        }
    };
    Ok(description)
}

/// Cuts groups off from each other. A single group is cut off from all other nodes.
fn cut_groups(links: &mut Links, mut groups: Vec<Vec<Party>>, all: &[Party], one_way: bool) -> Result<String> {
    let refuse = |reason: &str| Err(Error::Invalid(reason.into()));
    if let [only] = groups.as_slice() {
        groups.push(all.iter().copied().filter(|node| !only.contains(node)).collect());
    }
    let parties = groups.concat();
    if BTreeSet::from_iter(&parties).len() < parties.len() {
        return refuse("the groups of a partition overlap; name each node once");
    }
    let description = match groups.as_slice() {
        _ if groups.len() < 2 || groups.iter().any(Vec::is_empty) => {
            return refuse(
                "nobody is on the other side of this partition; name two groups, like `1 2,3` or `all clients`",
            );
        }
        [from, to] if one_way => format!("cut the link from {} to {}", format_parties(from), format_parties(to)),
        _ if one_way => {
            return refuse("a one-way partition has at most two groups: who sends, and who does not hear it");
        }
        [one, other] => format!("cut {} off from {}", format_parties(one), format_parties(other)),
        _ => format!("cut apart: {}", groups.iter().map(|group| format_parties(group)).collect::<Vec<_>>().join("; ")),
    };
    let senders = if one_way { 1 } else { groups.len() };
    for from in groups.iter().take(senders) {
        groups.iter().filter(|to| *to != from).for_each(|to| links.cut_one_way(from, to));
    }
    Ok(description)
}
