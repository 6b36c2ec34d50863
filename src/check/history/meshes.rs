//! Checks mail in two meshes against a ledger. Numbered packets are sent, routed, published and requested, while an operator changes
//! the meshes.
//!
//! * *One fate*: each accepted packet is acknowledged once by each of its receivers, or the store says which rule discarded it.
//! * *Borders*: no other node gets it, and a rollback changes only its own mesh.
//! * *Order*: a packet is not handled before every earlier one with its sender, receiver and key may have been acknowledged.
//! * *Authority*: a packet shows its true origin, and forgeries are refused.
//! * *Requests*: nobody has replied to a request that is reported as not applied.

use std::collections::BTreeMap;

use serde::Serialize;

use super::{Operation, Problems, Verdict, describe_timing};

/// The names of the meshes, in the order of their creation. Their nodes have the same names.
pub const MESHES: [&str; 2] = ["east", "west"];
/// The number of nodes in each mesh.
pub const NODES: usize = 4;
/// The only node whose mailbox the operator lets drop mail.
pub const LOSSY: Site = Site { mesh: 0, node: 3 };

/// A node of a mesh, whatever it is called.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct Site {
    pub mesh: usize,
    pub node: usize,
}

impl Site {
    pub fn all() -> impl Iterator<Item = Self> {
        (0..MESHES.len()).flat_map(|mesh| (0..NODES).map(move |node| Self { mesh, node }))
    }

    /// The name with which the node is created.
    pub fn name(self) -> String {
        format!("site{}", self.node)
    }

    /// That name with its mesh.
    pub fn qualified_name(self) -> String {
        format!("{}/{}", MESHES[self.mesh], self.name())
    }

    pub fn address(self) -> String {
        if self.mesh == 0 { self.name() } else { self.qualified_name() }
    }
}

/// How a packet travels.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub enum Way {
    Direct(Site),
    Routed(Site),
    Request(Site),
    /// To all nodes of the sender's mesh.
    Published,
}

/// A packet as its sender means it. Its ordering key is `key`, together with its way.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct Packet {
    pub number: u64,
    pub from: Site,
    pub way: Way,
    pub key: u64,
}

impl Packet {
    fn receivers(self) -> Vec<Site> {
        match self.way {
            Way::Direct(to) | Way::Routed(to) | Way::Request(to) => vec![to],
            Way::Published => Site::all().filter(|site| site.mesh == self.from.mesh).collect(),
        }
    }
}

/// What the store says of a message.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Fate {
    pub mailbox: String,
    pub state: String,
    pub explanation: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub enum Call {
    Send(Packet),
    Receive {
        at: Site,
    },
    Ack {
        at: Site,
        packet: u64,
    },
    /// A call that claims an authority which the caller does not have.
    Forge(&'static str),
    /// A change by the operator, in words.
    Operate(String),
    Rollback {
        mesh: usize,
        revision: u64,
    },
    /// Asks for the fate of a packet, after consumers have drained the mailboxes as far as they can.
    Trace {
        packet: u64,
    },
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub enum Reply {
    Done,
    Sent {
        revision: u64,
    },
    /// The content and the sender of the reply to a request.
    Replied {
        packet: u64,
        from: String,
    },
    /// The packets that have arrived, each with its origin.
    Received(Vec<(u64, String)>),
    /// The number of nodes of the other mesh that a rollback has changed.
    RolledBack {
        foreign_edits: usize,
    },
    Traced(Vec<Fate>),
}

type Op = Operation<Call, Reply>;

/// What has happened to a packet at one node.
#[derive(Default)]
struct Visit<'h> {
    /// The calls that got it, each with the origin that it showed.
    receives: Vec<(&'h Op, &'h str)>,
    /// The acknowledgements that may have been applied.
    acks: Vec<&'h Op>,
}

/// Everything that is known of the packets, by their numbers.
#[derive(Default)]
struct Ledger<'h> {
    sends: BTreeMap<u64, (Packet, &'h Op)>,
    visits: BTreeMap<(u64, Site), Visit<'h>>,
    traces: BTreeMap<u64, &'h [Fate]>,
}

pub fn check(history: &[Op]) -> Verdict {
    let mut problems = Problems::default();
    let mut ledger = Ledger::default();
    for operation in history {
        match (&operation.call, operation.reply()) {
            (Call::Send(packet), _) => drop(ledger.sends.insert(packet.number, (*packet, operation))),
            (Call::Receive { at }, Some(Reply::Received(arrived))) => {
                for (packet, origin) in arrived {
                    ledger.visits.entry((*packet, *at)).or_default().receives.push((operation, origin));
                }
            }
            (Call::Ack { at, packet }, _) if operation.may_have_applied() => {
                ledger.visits.entry((*packet, *at)).or_default().acks.push(operation);
            }
            (Call::Trace { packet }, Some(Reply::Traced(fates))) => drop(ledger.traces.insert(*packet, fates)),
            (Call::Forge(what), Some(_)) => problems.add(|| format!("{} forged {what}", describe_timing(operation))),
            (Call::Rollback { mesh, .. }, Some(Reply::RolledBack { foreign_edits: 1.. })) => {
                problems.add(|| format!("a rollback of {} changed the other mesh", MESHES[*mesh]));
            }
            _ => {}
        }
    }
    ledger.check_arrivals(&mut problems);
    ledger.check_order(&mut problems);
    for (packet, send) in ledger.sends.values() {
        match (packet.way, ledger.traces.get(&packet.number)) {
            (Way::Request(to), _) => ledger.check_request(*packet, to, send, &mut problems),
            (_, Some(fates)) => ledger.check_fates(*packet, fates, &mut problems),
            (_, None) if send.is_ok() => return Verdict::Unknown(format!("packet {} was never traced", packet.number)),
            (_, None) => {}
        }
    }
    problems.verdict()
}

impl Ledger<'_> {
    fn acks(&self, packet: u64, at: Site) -> &[&Op] {
        self.visits.get(&(packet, at)).map_or(&[], |visit| &visit.acks)
    }

    /// Packets arrive only where they were sent, with their origin, and are acknowledged once.
    fn check_arrivals(&self, problems: &mut Problems) {
        for ((number, at), Visit { receives, acks }) in &self.visits {
            let mut problem =
                |what: &str| problems.add(|| format!("packet {number} reached {}, {what}", at.qualified_name()));
            let Some((packet, _)) =
                self.sends.get(number).filter(|(_, send)| send.may_have_applied() || is_request(send))
            else {
                problem("but was never sent");
                continue;
            };
            if !packet.receivers().contains(at) {
                problem(&format!("but {} sent it as {:?}", packet.from.qualified_name(), packet.way));
            }
            let sender = if packet.from.mesh == at.mesh { packet.from.address() } else { packet.from.qualified_name() };
            if let Some((_, origin)) = receives.iter().find(|(_, origin)| *origin != sender) {
                problem(&format!("with the origin {origin} instead of {sender}"));
            }
            if acks.iter().filter(|ack| ack.is_ok()).count() > 1 {
                problem("where it was acknowledged twice");
            }
        }
    }

    /// Each receiver has acknowledged an accepted packet, or else a chosen rule has discarded it.
    fn check_fates(&self, packet: Packet, fates: &[Fate], problems: &mut Problems) {
        let number = packet.number;
        for Fate { mailbox, state, explanation } in fates {
            // Only subscriptions are missed, by a mailbox that is full or whose node is removed.
            if !(state == "missed" || (state == "dropped" && *mailbox == LOSSY.address())) {
                problems.add(|| format!("packet {number} has ended as {state} in {mailbox}: {explanation}"));
            }
        }
        for at in packet.receivers() {
            let has_record = fates.iter().any(|fate| packet.way != Way::Published || fate.mailbox == at.address());
            let acks = self.acks(number, at);
            if has_record && acks.iter().any(|ack| ack.is_ok()) {
                problems.add(|| {
                    format!("packet {number} was acknowledged by {}, but has another fate", at.qualified_name())
                });
            } else if !has_record && acks.is_empty() {
                problems.add(|| format!("packet {number} for {} has vanished without a trace", at.qualified_name()));
            }
        }
    }

    fn check_request(&self, packet: Packet, to: Site, send: &Op, problems: &mut Problems) {
        let number = packet.number;
        match send.reply() {
            Some(reply) if *reply != (Reply::Replied { packet: number, from: to.address() }) => {
                problems.add(|| format!("request {number} to {} got {reply:?}", to.qualified_name()));
            }
            None if !send.may_have_applied() && self.acks(number, to).iter().any(|ack| ack.is_ok()) => {
                problems.add(|| format!("request {number} was reported as not applied, but its reply was committed"));
            }
            _ => {}
        }
    }

    fn check_order(&self, problems: &mut Problems) {
        let mut streams: BTreeMap<_, BTreeMap<u64, u64>> = BTreeMap::new();
        for (packet, send) in self.sends.values() {
            let Some(Reply::Sent { revision }) = send.reply() else { continue };
            for at in packet.receivers() {
                streams.entry((at, packet.from, packet.way, packet.key)).or_default().insert(*revision, packet.number);
            }
        }
        for ((at, ..), stream) in streams {
            // The earlier packet whose first acknowledgement began last. Packets without one were discarded or are reported as lost.
            let mut latest: Option<(&Op, u64)> = None;
            for number in stream.into_values() {
                let Some(Visit { receives, acks }) = self.visits.get(&(number, at)) else { continue };
                if let Some(((receive, _), (ack, earlier))) = receives.first().zip(latest)
                    && receive.end < ack.start
                {
                    let receive = describe_timing(receive);
                    problems.add(|| {
                        format!("{receive} got packet {number} before {earlier}, which has its key, was acknowledged")
                    });
                }
                let first_ack = acks.first().filter(|_| acks.iter().any(|ack| ack.is_ok())).map(|ack| (*ack, number));
                latest = latest.into_iter().chain(first_ack).max_by_key(|(ack, _)| ack.start);
            }
        }
    }
}

/// A request that has timed out without an effect may have been received.
fn is_request(send: &Op) -> bool {
    matches!(send.call, Call::Send(Packet { way: Way::Request(_), .. }))
}
