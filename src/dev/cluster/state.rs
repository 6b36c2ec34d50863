//! The supervisor's state: its processes, their faults, and the timeline. Nothing here waits for a node.

use std::{
    collections::{BTreeMap, VecDeque},
    fs::File,
    io::{Read as _, Seek as _, SeekFrom},
    path::Path,
    time::Duration,
};

use meshstore_api::model::millis;
use rustix::process::Signal;
use tokio::{sync::broadcast, time::Instant};

use super::{chaos::Chaos, selection::format_nodes};
use crate::{
    Error, Event, Link, Links, NodeFaults, Party, Port, Process, Result,
    channel::Report,
    layout::{Addresses, Layout},
};

/// The maximum length of the timeline; older events are dropped.
const MAX_EVENTS: usize = 5_000;

pub(super) struct Member {
    pub(super) addresses: Addresses,
    pub(super) process: Option<Process>,
    /// The node's faults, which persist across restarts of its process.
    pub(super) faults: NodeFaults,
    /// Whether its process was sent SIGTERM.
    pub(super) is_terminating: bool,
    /// Whether its removal was requested, after which it exits by itself.
    pub(super) is_leaving: bool,
    /// How its last process exited, if that was unexpected.
    pub(super) crash: Option<String>,
    /// Whether a leader has ever reported it as a member.
    pub(super) has_joined: bool,
}

impl Member {
    pub(super) fn new(addresses: Addresses) -> Self {
        let faults = NodeFaults::default();
        Self {
            addresses,
            process: None,
            faults,
            is_terminating: false,
            is_leaving: false,
            crash: None,
            has_joined: false,
        }
    }

    pub(super) fn report(&self) -> Option<Report> {
        self.process.as_ref()?.report()
    }

    /// Whether its process is running and not paused.
    pub(super) fn is_awake(&self) -> bool {
        self.process.as_ref().is_some_and(|process| !process.is_paused())
    }

    /// Whether the node is running, is not paused, and has no in-process fault that may stall writes. Clock faults do
    /// not count, since they must not stall writes.
    fn is_healthy(&self) -> bool {
        let NodeFaults { peers, clients, skew_ms, drift, .. } = self.faults.clone();
        self.is_awake() && self.faults == NodeFaults { peers, clients, skew_ms, drift, ..NodeFaults::default() }
    }
}

/// A leader, and the majority that follows it and is connected to it.
pub(super) struct Quorum {
    pub(super) leader: u64,
    term: u64,
    /// The reports of the leader and its followers.
    pub(super) reports: BTreeMap<u64, Report>,
}

pub(super) struct State {
    pub(super) members: BTreeMap<u64, Member>,
    pub(super) links: Links,
    pub(super) claims: Vec<Port>,
    pub(super) chaos: Option<Chaos>,
    pub(super) timeline: VecDeque<Event>,
    pub(super) events: broadcast::Sender<Event>,
    /// No process is started once this is set.
    pub(super) is_stopping: bool,
    started_at: Instant,
    /// The term and the leader of the last election in the timeline.
    last_election: (u64, u64),
}

impl State {
    pub(super) fn new(members: BTreeMap<u64, Addresses>, mut claims: Vec<Port>) -> Self {
        claims.extend(members.values().flat_map(Addresses::claim));
        Self {
            members: members.into_iter().map(|(id, addresses)| (id, Member::new(addresses))).collect(),
            links: Links::default(),
            claims,
            chaos: None,
            timeline: VecDeque::new(),
            events: broadcast::Sender::new(256),
            is_stopping: false,
            started_at: Instant::now(),
            last_election: (0, 0),
        }
    }

    pub(super) fn ids(&self) -> Vec<u64> {
        self.members.keys().copied().collect()
    }

    pub(super) fn endpoints(&self) -> Vec<String> {
        self.members.values().map(|member| member.addresses.client.clone()).collect()
    }

    pub(super) fn is_running(&self, id: u64) -> bool {
        self.members.get(&id).is_some_and(|member| member.process.is_some())
    }

    /// The running nodes among `ids`. Errors: `Invalid` if there are none.
    pub(super) fn running(&self, ids: &[u64]) -> Result<Vec<u64>> {
        let running: Vec<u64> = ids.iter().copied().filter(|id| self.is_running(*id)).collect();
        if running.is_empty() {
            return Err(Error::Invalid(format!("not running: {}; see `meshstore dev restart`", format_nodes(ids))));
        }
        Ok(running)
    }

    /// The members with these ids; ids of removed nodes are skipped.
    pub(super) fn members_in(&self, ids: &[u64]) -> impl Iterator<Item = &Member> {
        ids.iter().filter_map(|id| self.members.get(id))
    }

    pub(super) fn members_in_mut(&mut self, ids: &[u64]) -> impl Iterator<Item = &mut Member> {
        self.members.iter_mut().filter(|(id, _)| ids.contains(id)).map(|(_, member)| member)
    }

    pub(super) fn signal(&mut self, ids: &[u64], signal: Signal) {
        self.members_in_mut(ids)
            .filter_map(|member| member.process.as_mut())
            .for_each(|process| process.signal(signal));
    }

    /// Kills these nodes. All are signalled before the first is reaped.
    pub(super) fn kill(&mut self, ids: &[u64]) {
        self.signal(ids, Signal::KILL);
        self.members_in_mut(ids).for_each(|member| member.process = None);
    }

    /// Sends each node its faults.
    pub(super) fn send_faults(&mut self) {
        let peers = self.members.iter().map(|(id, member)| (*id, member.addresses.peer.clone())).collect();
        for (id, member) in &mut self.members {
            self.links.apply(*id, &peers, &mut member.faults);
            if let Some(process) = &member.process {
                process.set_faults(member.faults.clone());
            }
        }
    }

    /// Ends all faults, except that killed nodes stay down.
    pub(super) fn clear_faults(&mut self) {
        self.links = Links::default();
        self.members.values_mut().for_each(|member| member.faults = NodeFaults::default());
        self.send_faults();
        self.signal(&self.ids(), Signal::CONT);
    }

    pub(super) fn begin_stop(&mut self) {
        self.is_stopping = true;
        self.chaos = None;
        self.clear_faults();
    }

    /// The leader and its quorum, if there is a leader that can commit. A leader that was just partitioned off still
    /// reports itself as leader, but does not count.
    pub(super) fn quorum(&self) -> Option<Quorum> {
        let quorum_of = |(&leader, member): (&u64, &Member)| {
            let Report { term, voters, .. } = member.report().filter(|report| report.leader_id == Some(leader))?;
            let reached = self.members.iter().filter(|(id, _)| self.links.connects(leader, **id));
            let mut reports: BTreeMap<_, _> =
                reached.filter_map(|(id, member)| Some((*id, member.report()?))).collect();
            reports.retain(|_, report| report.term == term && report.leader_id == Some(leader));
            let votes = voters.iter().filter(|id| reports.contains_key(id)).count();
            (votes > voters.len() / 2).then_some(Quorum { leader, term, reports })
        };
        self.members.iter().filter_map(quorum_of).max_by_key(|quorum| quorum.term)
    }

    /// Whether this node and the running, unpaused nodes connected to it form a majority.
    pub(super) fn reaches_majority(&self, id: u64) -> bool {
        let reached =
            self.members.iter().filter(|(other, member)| member.is_awake() && self.links.connects(id, **other));
        self.members.get(&id).is_some_and(Member::is_awake) && reached.count() > self.members.len() / 2
    }

    /// Whether some healthy node has intact links to the clients, and to enough healthy nodes to commit. A throttled
    /// link counts as intact.
    fn has_healthy_majority(&self) -> bool {
        let healthy: Vec<u64> =
            self.members.iter().filter(|(_, member)| member.is_healthy()).map(|(id, _)| *id).collect();
        let is_intact = |id, other| Link { bits_per_second: None, ..self.links.link(id, other) } == Link::default();
        healthy.iter().any(|id| {
            let reached = healthy.iter().filter(|other| *other == id || is_intact(*id, Party::Node(**other)));
            is_intact(*id, Party::Clients) && reached.count() > self.members.len() / 2
        })
    }

    /// The nodes among `ids` that are not ready, although no fault prevents it.
    pub(super) fn not_ready(&self, ids: &[u64]) -> Vec<u64> {
        let quorum = self.quorum();
        let is_late = |id: &u64| match &quorum {
            Some(quorum) => {
                self.links.connects(*id, quorum.leader) && !quorum.reports.get(id).is_some_and(|report| report.is_ready)
            }
            None => true,
        };
        ids.iter().copied().filter(|id| self.reaches_majority(*id) && is_late(id)).collect()
    }

    pub(super) fn first_crash(&self, ids: &[u64]) -> Option<String> {
        self.members_in(ids).find_map(|member| member.crash.clone())
    }

    /// Updates the state from the nodes: detects elections, removed members, and processes that have exited.
    pub(super) fn observe(&mut self, layout: &Layout) {
        if let Some(quorum) = self.quorum().filter(|_| !self.is_stopping) {
            let election = (quorum.term, quorum.leader);
            if std::mem::replace(&mut self.last_election, election) != election {
                self.record(None, format!("node {} leads in term {}", quorum.leader, quorum.term));
            }
            self.sync_membership(&quorum, layout);
        }
        let mut crashes = Vec::new();
        for (id, member) in &mut self.members {
            let Some(status) = member.process.as_mut().and_then(Process::exit_status) else { continue };
            member.process = None;
            if !member.is_terminating && !member.is_leaving {
                member.crash = Some(format!("node {id} has ended ({status}){}", last_logged_error(&layout.log(*id))));
                crashes.extend(member.crash.clone());
            }
        }
        crashes.into_iter().for_each(|crash| self.record_problem(crash));
    }

    /// Forgets the nodes that the quorum no longer lists as members, even if they were removed by another client.
    fn sync_membership(&mut self, quorum: &Quorum, layout: &Layout) {
        let mut removed = Vec::new();
        for (id, member) in &mut self.members {
            let mut reports = quorum.reports.iter().filter(|(other, _)| *other != id || *id == quorum.leader);
            if reports.clone().all(|(_, report)| report.members.contains(id)) {
                member.has_joined = true;
            } else if member.has_joined && reports.all(|(_, report)| !report.members.contains(id)) {
                removed.push(*id);
            }
        }
        for id in removed {
            self.forget(id, layout);
        }
    }

    /// Kills a node that is not a member, and never starts it again.
    pub(super) fn forget(&mut self, id: u64, layout: &Layout) {
        if self.members.remove(&id).is_some() {
            self.record(Some(format!("remove {id}")), format!("node {id} is no longer a member"));
            if let Err(error) = layout.mark_removed(id) {
                self.record_problem(error.to_string());
            }
        }
    }

    pub(super) fn restart_timeline(&mut self, now: Duration) {
        self.timeline.retain(|event| event.is_problem);
        self.started_at = Instant::now() - now;
    }

    fn now_ms(&self) -> u64 {
        millis(self.started_at.elapsed())
    }

    pub(super) fn record(&mut self, command: Option<String>, description: String) {
        self.push(command, description, false);
    }

    pub(super) fn record_problem(&mut self, description: String) {
        self.push(None, description, true);
    }

    fn push(&mut self, command: Option<String>, description: String, is_problem: bool) {
        let has_healthy_majority = self.has_healthy_majority();
        let event = Event { at_ms: self.now_ms(), command, what: description, is_problem, has_healthy_majority };
        if self.timeline.len() == MAX_EVENTS {
            self.timeline.pop_front();
        }
        self.timeline.push_back(event.clone());
        // Nobody may be listening.
        let _ = self.events.send(event);
    }
}

/// The last error in the tail of a log file, prefixed with a colon; empty if there is none.
fn last_logged_error(log: &Path) -> String {
    let mut tail = Vec::new();
    if let Ok(mut file) = File::open(log) {
        // A shorter log is read from its start.
        let _ = file.seek(SeekFrom::End(-4_096));
        let _ = file.read_to_end(&mut tail);
    }
    let tail = String::from_utf8_lossy(&tail);
    let error = tail
        .lines()
        .rev()
        .take(8)
        .find_map(|line| line.strip_prefix("error: ").or(line.contains("panicked").then_some(line)));
    error.map(|error| format!(": {error}")).unwrap_or_default()
}
