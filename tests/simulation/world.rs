//! Runs one seed: creates hosts, disks and clients, and causes the faults at their times.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    path::Path,
    rc::Rc,
    sync::{
        Arc, Mutex,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use futures_util::{FutureExt, future::LocalBoxFuture};
use meshstore_check::{
    history::Verdict,
    workloads::{self, Stage, Workload},
};
use meshstore_dev::{Links, NodeFaults, Party};
use meshstore_platform::config::{Config, Flags};
use meshstore_raft::{
    log::{self, Log},
    types::position_of,
};
use meshstore_server as server;
use meshstore_test_support::{
    keys::KeyFile,
    lasting::{EXCURSION, Lasting, Scenario, THIN_LINK_DELAY, YEAR_MS},
    sim_disk::{Loss, SimDisk},
};
use openraft::entry::RaftEntry;
use rand::{RngExt, SeedableRng, rngs::StdRng, seq::SliceRandom};
use tokio::sync::Notify;

use super::{
    churn::{
        ChurnPlan, Gate, {self},
    },
    clients::{
        Ended, Plan, {self},
    },
    encryption,
    environment::{
        Knobs, {self},
    },
    faults::{
        Fault, {self},
    },
    ledger::{Event, Ledger},
    liveness::{self, Liveness},
};

/// Simulated time after the last fault, after which a run that has not ended counts as stuck.
const STUCK: Duration = Duration::from_secs(120);
/// A multiple of the number of shards in which tokio keeps the tasks of a host.
const TASK_IDS: u64 = 64;
/// How long the nodes that lose power in a coup are down.
const COUP_DOWNTIME: Duration = Duration::from_millis(20);
/// How long the new leader is cut off in a coup.
const COUP: Duration = Duration::from_secs(3);
/// Mixed into the seed, so that changes of the membership have random numbers of their own. New kinds of faults then leave the
/// choices of existing seeds as they are.
const CHURN: u64 = 0xC0_4E5;
/// Mixed into the seed for the distance between nodes.
const DISTANCE: u64 = 0xD1_57A;
/// Mixed into the seed for machines that sleep.
const SLEEPS: u64 = 0x51_EE9;
/// Mixed into the seed for leaders that lag.
const LAGS: u64 = 0x1A65;
/// Mixed into the seed for the size and the permanent faults of a run with a liveness phase.
const LIVENESS: u64 = 0x11FE;
/// Mixed into the seed for the same faults before that phase.
const PASSING: u64 = 0xBA55;
/// In one of this many seeds, the leader serves reads without contacting a quorum.
pub const LEASE_READS: u64 = 4;
/// How many calls may begin in a quarter of a second. Without a limit one seed in ten has ten times as many calls as the others,
/// and takes as long as all of them together.
const CALLS: u64 = 15;
/// Bytes that a node keeps reserved on its disk, to survive when it is full.
const RESERVE_BYTES: u64 = 4 << 20;
/// Size of a node's log segments in bytes: small, so that they are often completed and purged.
const SEGMENT_BYTES: u64 = 128 << 10;
/// In a run with a liveness phase, the size of the retained log and of the recent changes for watchers: small against the load.
const RETAINED_BYTES: u64 = 1 << 20;

/// The results of a run.
pub struct Report {
    pub ledger: Ledger,
    pub faults: usize,
    pub verdicts: Vec<(&'static str, Verdict)>,
    /// Number of calls that got a response.
    pub answered: usize,
    /// The histories, as lines of JSON.
    pub lines: Vec<(&'static str, String)>,
    /// The log of each node at the end.
    pub logs: Vec<(u64, StoredLog)>,
    pub simulated: Duration,
}

/// The entries of a log by index, with their terms, and the index up to which they are known to be committed.
pub struct StoredLog {
    pub entries: BTreeMap<u64, (u64, Bytes)>,
    pub committed: u64,
}

/// What happens after a node has stopped by itself.
#[derive(Clone, Copy)]
enum AfterStop {
    /// It starts again, as `meshstore serve` does with a node that has to be rebuilt.
    Again,
    /// Nothing: it was removed from the cluster. It is started once more at the very end, and must refuse to run.
    Nothing,
}

/// A node, as the world sees it.
struct Host {
    disk: SimDisk,
    keys: Option<KeyFile>,
    knobs: Arc<Knobs>,
    /// Tells the node to shut down gracefully.
    stop: Arc<Notify>,
    running: bool,
    /// Whether the node may stop by itself: the plan stops it, or breaks its disk.
    excused: Rc<RefCell<bool>>,
    /// Set when the node has stopped by itself.
    ended: Rc<Cell<Option<AfterStop>>>,
    /// The node was removed and does not run. Its machine still exists, and refuses connections.
    gone: Rc<Cell<bool>>,
    /// Closed until the node starts for the first time.
    gate: Gate,
}

struct World<'a> {
    sim: turmoil::Sim<'a>,
    hosts: Vec<Host>,
    ledger: Ledger,
    /// Whether the links have a long-distance delay, which must be removed at the end.
    distant: bool,
    /// The number of elections when a coup began; it continues after the next one.
    coup: Option<usize>,
    /// Later steps of faults such as a coup, with their times.
    later: Vec<(Duration, Fault)>,
    /// The permanent network faults.
    links: Links,
}

/// Settings that all nodes share, chosen by the seed.
#[derive(Clone, Copy)]
struct Settings {
    /// How many nodes form the cluster.
    nodes: u64,
    /// How many nodes may join it later.
    spares: u64,
    flush_bytes: u64,
    flush_after: Duration,
    keep_entries: u64,
    check_entries: u64,
    /// Whether the leader serves reads without contacting a quorum.
    lease_reads: bool,
    encrypted: bool,
    /// Whether the run has a liveness phase. Other runs keep the network and the settings that their seeds have always had.
    liveness: bool,
}

impl Settings {
    fn of(rng: &mut StdRng) -> Self {
        Self {
            nodes: match rng.random_range(0..20) {
                0 => 1,
                1..15 => 3,
                _ => 5,
            },
            spares: 0,
            flush_bytes: 1 << rng.random_range(14..20),
            flush_after: Duration::from_millis(rng.random_range(300..6_000)),
            keep_entries: 1 << rng.random_range(0..12),
            check_entries: 1 << rng.random_range(4..9),
            lease_reads: false,
            encrypted: false,
            liveness: false,
        }
    }
}

/// Advances tokio's task ids, which are counted per process, to a multiple of [`TASK_IDS`].
///
/// When a host crashes, its tasks end shard by shard, and the shard of a task follows from its id. So they end in the same order
/// in every run of a seed, provided that no other thread starts tasks meanwhile.
fn align_task_ids() {
    let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
    runtime.block_on(async {
        loop {
            let task = tokio::spawn(async {});
            let id: u64 = task.id().to_string().parse().unwrap();
            if (id + 1).is_multiple_of(TASK_IDS) {
                return;
            }
        }
    });
}

/// Choices of a test that replace those of the seed.
#[derive(Default)]
pub struct Script {
    /// Number of nodes.
    pub nodes: Option<u64>,
    /// The faults, with their times.
    pub faults: Option<Vec<(Duration, Fault)>>,
    /// The only workload.
    pub workload: Option<&'static str>,
    /// Whether the nodes [encrypt](encryption).
    pub encrypted: bool,
    /// A phase after the faults. The members do not change in such a run, since they decide what a majority is.
    pub liveness: Option<Liveness>,
}

/// The script of a seed that also chooses a liveness phase.
pub fn script_with_liveness(seed: u64, workload: Option<&'static str>) -> Script {
    let mut rng = StdRng::seed_from_u64(seed ^ LIVENESS);
    let nodes = if rng.random_bool(0.75) { 3 } else { 5 };
    let liveness = Liveness::of(Scenario::choose(&mut rng, nodes));
    Script { nodes: Some(nodes), workload, liveness: Some(liveness), ..Script::default() }
}

/// The command that runs a failed seed again.
pub fn replay(seed: u64, length: Duration, script: &Script) -> String {
    if script.faults.is_some() {
        return "replay: run this test again".into();
    }
    let liveness = if script.liveness.is_some() { " --liveness" } else { "" };
    format!("replay: scripts/simulate --seed {seed} --seeds 1 --seconds {}{liveness}", length.as_secs())
}

/// Runs a seed, with faults for `length` of simulated time. The script replaces some of the seed's choices.
pub fn run_script(seed: u64, length: Duration, script: Script) -> Report {
    align_task_ids();
    let replay = replay(seed, length, &script);
    let mut rng = StdRng::seed_from_u64(seed);
    let mut settings = Settings::of(&mut rng);
    settings.nodes = script.nodes.unwrap_or(settings.nodes);
    settings.lease_reads = seed.is_multiple_of(LEASE_READS);
    settings.encrypted = script.encrypted;
    settings.liveness = script.liveness.is_some();
    let mut chance = StdRng::seed_from_u64(seed ^ CHURN);
    let scripted = script.faults.is_some();
    let churn_plan = match scripted || settings.liveness {
        true => ChurnPlan::default(),
        false => churn::plan(&mut chance, settings.nodes, length),
    };
    settings.spares = churn_plan.spares;
    let ledger = Ledger::default();
    let mut sim = turmoil::Builder::new()
        .rng_seed(rng.random())
        .simulation_duration(length + STUCK * 2 + liveness::MAX_LENGTH)
        .tick_duration(Duration::from_millis(1))
        .min_message_latency(Duration::from_micros(200))
        .max_message_latency(faults::DELAY)
        .tcp_capacity(65_536)
        // All clients are on one machine, which uses up a port for each refused connection.
        .ephemeral_ports(10_000..=65_535)
        .build();
    let mut hosts: Vec<Host> = (1..=settings.nodes).map(|id| host(&mut sim, id, settings, &ledger, &mut rng)).collect();
    let plan = add_clients(&mut sim, settings, script.workload, &ledger, &mut rng);
    let mut faults = faults::plan(&mut rng, settings.nodes, length);
    if let Some(scripted) = script.faults {
        faults = scripted;
    } else if let Some(distance) = faults::distance(&mut StdRng::seed_from_u64(seed ^ DISTANCE)) {
        // Distance sets a delay for each link, so no other fault may change it.
        faults.retain(|(_, fault)| !matches!(fault, Fault::SlowLink(..)));
        faults.push((Duration::ZERO, Fault::Distance(distance)));
    }
    if !scripted {
        faults.extend(faults::sleeps(&mut StdRng::seed_from_u64(seed ^ SLEEPS), settings.nodes, length));
        faults.extend(faults::lags(&mut StdRng::seed_from_u64(seed ^ LAGS), length));
    }
    if settings.liveness && !scripted {
        // Age limits can hold only while a majority of the clocks is right.
        faults.retain(|(_, fault)| !matches!(fault, Fault::Clock(..) | Fault::Wake(..)));
        faults.extend(faults::passing(&mut StdRng::seed_from_u64(seed ^ PASSING), settings.nodes, length));
        // Faults that are active when the phase begins do not end on their own.
        faults.retain(|(at, _)| *at < length);
    }
    faults.extend(churn_plan.faults.iter().cloned());
    faults.sort_by_key(|(at, _)| *at);
    if !churn_plan.changes.is_empty() {
        add_joining_nodes(&mut sim, &mut hosts, churn_plan, &plan, settings, &mut chance);
    }
    if let Some(keys) = hosts.iter().map(|host| host.keys.clone()).collect() {
        plan.working.fetch_add(1, Ordering::SeqCst);
        sim.client("keeper", encryption::operate(plan.clone(), keys, seed));
    }
    let stage = Rc::new(RefCell::new(liveness::Stage::Passed));
    if let Some(liveness) = &script.liveness {
        stage.replace(liveness::Stage::Preparing);
        let disks = hosts.iter().map(|host| host.disk.clone()).collect();
        sim.client("liveness", liveness::check(plan.clone(), liveness.clone(), disks, stage.clone(), seed ^ LIVENESS));
    }
    let count = faults.len();
    let mut world =
        World { sim, hosts, ledger, distant: false, coup: None, later: Vec::new(), links: Links::default() };
    let mut faults = faults.into_iter().peekable();
    let mut healed_at = None;
    // The times of the faults count from here.
    let mut prepared_at = Duration::ZERO;
    loop {
        let now = world.sim.elapsed();
        if matches!(*stage.borrow(), liveness::Stage::Preparing) {
            prepared_at = now;
        }
        while let Some((_, fault)) = faults.next_if(|(at, _)| prepared_at + *at <= now) {
            world.inject(fault);
        }
        world.run_due_steps(now);
        if faults.peek().is_none() && now > prepared_at + length && healed_at.is_none() {
            plan.stage.close();
            let mut stage = stage.borrow_mut();
            match (&*stage, &script.liveness) {
                (liveness::Stage::Prepared, Some(liveness)) => {
                    let victims = world.begin_liveness(&liveness.scenario);
                    *stage = liveness::Stage::Begun { victims, had_faults: count > 0 };
                }
                (liveness::Stage::Passed, _) => {
                    if settings.liveness {
                        world.inject(Fault::LastingEnds);
                    }
                    world.heal_all();
                    *plan.healed.lock().unwrap() = true;
                    healed_at = Some(now);
                }
                _ => {}
            }
        }
        let stuck = healed_at.is_some_and(|healed| now > healed + STUCK);
        assert!(!stuck, "not concluded after {now:?}: {}\n{replay}\n{}", plan.stuck(), world.ledger.history());
        world.reap_stopped_nodes();
        match world.sim.step() {
            Ok(false) => {}
            Ok(true) => break,
            Err(error) => panic!("{error}\n{replay}\n{}", world.ledger.history()),
        }
    }
    world.report(&plan, count)
}

/// Adds the nodes that may join later, and the operator who changes the membership.
fn add_joining_nodes(
    sim: &mut turmoil::Sim<'_>,
    hosts: &mut Vec<Host>,
    churn_plan: ChurnPlan,
    plan: &Plan,
    settings: Settings,
    rng: &mut StdRng,
) {
    for id in settings.nodes + 1..=settings.nodes + settings.spares {
        hosts.push(host(sim, id, settings, &plan.ledger, rng));
    }
    plan.working.fetch_add(1, Ordering::SeqCst);
    let gates = hosts.iter().map(|host| host.gate.clone()).collect();
    sim.client("operator", churn::operate(plan.clone(), churn_plan.changes, gates, rng.random()));
}

fn host(sim: &mut turmoil::Sim<'_>, id: u64, settings: Settings, ledger: &Ledger, rng: &mut StdRng) -> Host {
    let host = Host {
        disk: SimDisk::new(rng.random()),
        keys: settings.encrypted.then(KeyFile::generate),
        knobs: Arc::default(),
        stop: Arc::default(),
        running: true,
        excused: Rc::default(),
        ended: Rc::default(),
        gone: Rc::default(),
        gate: if id > settings.nodes { Gate::default() } else { Gate::opened() },
    };
    let ended = host.ended.clone();
    let disk = host.disk.clone();
    let keys = host.keys.clone();
    let knobs = host.knobs.clone();
    let stop = host.stop.clone();
    let excused = host.excused.clone();
    let ledger = ledger.clone();
    let seed = rng.random::<u64>();
    let gate = host.gate.clone();
    let gone = host.gone.clone();
    sim.host(format!("n{id}"), move || {
        let life = Incarnation {
            id,
            settings,
            disk: disk.clone(),
            keys: keys.clone(),
            knobs: knobs.clone(),
            stop: stop.clone(),
            seed,
        };
        let running = life.run(ledger.clone(), excused.clone(), ended.clone());
        let gate = gate.clone();
        let gone = gone.get();
        async move {
            if gone {
                return std::future::pending().await;
            }
            gate.pass().await;
            running.await
        }
    });
    host
}

fn add_clients(
    sim: &mut turmoil::Sim<'_>,
    settings: Settings,
    workload: Option<&str>,
    ledger: &Ledger,
    rng: &mut StdRng,
) -> Plan {
    let mut chosen = workloads::all();
    chosen.retain(|workload| workload.is_deterministic());
    chosen.shuffle(rng);
    chosen.truncate(rng.random_range(1..=3));
    if let Some(name) = workload {
        chosen = workloads::all().into_iter().filter(|workload| workload.name() == name).collect();
    }
    let clients = rng.random_range(2..=4u64);
    // Includes the spare nodes: at the end, all founders may have been removed.
    let endpoints = (1..=settings.nodes + settings.spares).map(|id| format!("n{id}:7401")).collect();
    let pause = Duration::from_millis(rng.random_range(5..80));
    let plan = Plan {
        ledger: ledger.clone(),
        stage: Stage::new(clients::now_ns, endpoints, clients::channel, pause, CALLS),
        prepared: Arc::default(),
        working: Arc::new(AtomicUsize::new(chosen.len() * usize::try_from(clients).unwrap())),
        workloads: chosen,
        healed: Arc::new(Mutex::new(false)),
        waiting_for: Arc::default(),
    };
    let mut tasks: Vec<LocalBoxFuture<'static, Ended>> = Vec::new();
    for workload in 0..plan.workloads.len() {
        for process in 1..=clients {
            tasks.push(clients::work(plan.clone(), workload, process, rng.random()).boxed_local());
        }
    }
    tasks.push(clients::prepare(plan.clone(), rng.random()).boxed_local());
    tasks.push(clients::conclude(plan.clone(), rng.random()).boxed_local());
    // All clients are on one machine, because turmoil visits every machine and every link in each simulated millisecond.
    sim.client("clients", clients::run_concurrently(tasks));
    plan
}

impl World<'_> {
    fn inject(&mut self, fault: Fault) {
        self.ledger.record_at(self.sim.elapsed(), Event::Fault(format!("{fault:?}")));
        let name = |id: u64| format!("n{id}");
        match fault {
            Fault::Crash(id, loss) => self.crash(id, loss),
            Fault::CrashLeader(loss) => self.at_leader(|world, leader| world.crash(leader, loss)),
            Fault::Coup => {
                self.coup = Some(self.ledger.elections());
                if let Some(leader) = self.ledger.leader() {
                    self.crash(leader, Loss::Everything);
                    self.later.push((self.sim.elapsed() + COUP_DOWNTIME, Fault::Restart(leader)));
                }
            }
            Fault::Restart(id) => self.restart(id),
            Fault::Stop(id) => {
                *self.host(id).excused.borrow_mut() = true;
                self.host(id).stop.notify_one();
            }
            Fault::Cut(pairs) => self.cut(&pairs),
            Fault::CutLeader => self.at_leader(Self::cut_off),
            Fault::HealNetwork => {
                let ids = 1..=self.hosts.len() as u64;
                for (a, b) in ids.clone().flat_map(|a| ids.clone().map(move |b| (a, b))).filter(|(a, b)| a < b) {
                    self.sim.repair(name(a), name(b));
                }
            }
            Fault::Delay(most) => self.sim.set_max_message_latency(most),
            Fault::SlowLink(a, b, most) => self.sim.set_link_max_message_latency(name(a), name(b), most),
            Fault::Distance(both_ways) => {
                self.distant = true;
                let ids = 1..=self.hosts.len() as u64;
                for (a, b) in ids.clone().flat_map(|a| ids.clone().map(move |b| (a, b))).filter(|(a, b)| a < b) {
                    self.sim.set_link_latency(name(a), name(b), both_ways / 2);
                }
            }
            Fault::Lose(per_million) => self.sim.set_fail_rate(f64::from(per_million) / 1e6),
            Fault::DieAt(id, operation) => {
                self.allow_stop(id);
                self.host(id).disk.fail_at(operation);
            }
            Fault::FailSync(id) => {
                self.allow_stop(id);
                self.host(id).disk.fail_next_sync();
            }
            Fault::Fill(id, left) => {
                // The node keeps running on its reserved space, so it is not excused.
                self.host(id).disk.fill_up(left);
            }
            Fault::SlowDisk(id, step) => self.host(id).knobs.set_disk_step(step),
            Fault::LeaderLags(period) => {
                self.at_leader(|world, leader| world.host(leader).knobs.set_apply_every(period));
            }
            Fault::LagEnds => self.hosts.iter().for_each(|host| host.knobs.set_apply_every(Duration::ZERO)),
            Fault::LoseRecord(id) => self.host(id).knobs.lose_next_record(),
            Fault::LeaderLosesRecord => self.at_leader(|world, leader| world.host(leader).knobs.lose_next_record()),
            Fault::Clock(id, ahead_ms) => self.host(id).knobs.set_clock(ahead_ms),
            // A node that still leads does not sleep: its clock would jump, and expire leases and sessions of clients for which
            // no time has passed.
            Fault::Wake(id, _) if self.ledger.leader() == Some(id) => {}
            Fault::Wake(id, slept) => self.host(id).knobs.sleep(slept),
            Fault::Lasting(id, fault) => self.inject_lasting(id, fault),
            Fault::LeaderLasting(fault) => self.at_leader(|world, leader| world.inject_lasting(leader, fault)),
            Fault::LastingEnds => {
                self.links = Links::default();
                self.apply_links();
                for host in &self.hosts {
                    host.knobs.set_disk_hung(false);
                    host.knobs.set_clock(0);
                }
            }
        }
    }

    fn ids(&self) -> Vec<u64> {
        (1..=self.hosts.len() as u64).collect()
    }

    fn inject_lasting(&mut self, id: u64, fault: Lasting) {
        match fault {
            Lasting::Unhealed => {}
            Lasting::Down => self.crash(id, Loss::Torn),
            Lasting::HungDisk => self.host(id).knobs.set_disk_hung(true),
            Lasting::FullDisk => self.host(id).disk.fill_up(0),
            Lasting::ClockAhead => self.host(id).knobs.set_clock(YEAR_MS),
            Lasting::Isolated | Lasting::Deaf | Lasting::Mute | Lasting::ThinLinks(_) | Lasting::LargePacketsLost => {
                let all = self.ids();
                fault.add_to(&mut self.links, id, &all);
                self.apply_links();
            }
        }
    }

    fn apply_links(&self) {
        let peers = self.ids().into_iter().map(|id| (id, format!("n{id}:7501"))).collect();
        for (id, host) in (1..).zip(&self.hosts) {
            let mut faults = NodeFaults::default();
            self.links.apply(id, &peers, &mut faults);
            host.knobs.network.set_faults(faults);
        }
    }

    /// Heals a majority, and injects the permanent faults. Returns the other nodes, with their faults.
    fn begin_liveness(&mut self, scenario: &Scenario) -> Vec<(u64, Lasting)> {
        self.ledger.record_at(self.sim.elapsed(), Event::Fault(format!("{scenario:?}")));
        let all = self.ids();
        let leader = self.ledger.leader().expect("a leader has taken the first writes");
        let victims = scenario.victims(&all, leader);
        let healed: Vec<u64> = all.iter().copied().filter(|id| !victims.contains(&(*id, Lasting::Unhealed))).collect();
        self.coup = None;
        self.later.clear();
        self.inject(Fault::LastingEnds);
        self.inject(Fault::Delay(faults::DELAY));
        self.inject(Fault::Lose(0));
        for (a, b) in all.iter().flat_map(|a| all.iter().map(move |b| (*a, *b))).filter(|(a, b)| a < b) {
            if !self.distant {
                self.sim.set_link_max_message_latency(format!("n{a}"), format!("n{b}"), faults::DELAY);
            }
            if healed.contains(&a) && healed.contains(&b) {
                self.sim.repair(format!("n{a}"), format!("n{b}"));
            }
        }
        for id in healed {
            self.restart(id);
            let host = self.host(id);
            host.knobs.set_disk_step(faults::DISK_STEP);
            host.knobs.set_apply_every(Duration::ZERO);
            if scenario.limits_disks() {
                // A node whose disk was full still has to reallocate its reserve.
                let reserved = host.disk.reserved();
                host.disk.fill_up(liveness::FREE_BYTES + RESERVE_BYTES.saturating_sub(reserved));
            }
        }
        if let Some(bits_per_second) = scenario.bits_per_second {
            for id in all {
                self.links.throttle(Party::Node(id), bits_per_second);
                self.links.delay(id, if self.distant { Duration::ZERO } else { THIN_LINK_DELAY });
            }
            self.apply_links();
        }
        victims.iter().for_each(|(id, fault)| self.inject(Fault::Lasting(*id, *fault)));
        if scenario.clock_excursion {
            self.inject(Fault::Clock(leader, YEAR_MS));
            self.later.push((self.sim.elapsed() + EXCURSION, Fault::Clock(leader, 0)));
        }
        victims
    }

    /// Causes a fault at the node that last became leader, if one has.
    fn at_leader(&mut self, fault: impl FnOnce(&mut Self, u64)) {
        if let Some(leader) = self.ledger.leader() {
            fault(self, leader);
        }
    }

    /// Ends the processes of nodes that have stopped by themselves, and restarts those that ask for it.
    fn reap_stopped_nodes(&mut self) {
        for id in 1..=self.hosts.len() as u64 {
            let Some(then) = self.host(id).ended.take() else { continue };
            self.crash(id, Loss::Nothing);
            self.host(id).gone.set(matches!(then, AfterStop::Nothing));
            self.restart(id);
        }
    }

    /// Causes the later steps of earlier faults that are due.
    fn run_due_steps(&mut self, now: Duration) {
        let (due, later) = std::mem::take(&mut self.later).into_iter().partition(|(at, _)| *at <= now);
        self.later = later;
        let due: Vec<(Duration, Fault)> = due;
        due.into_iter().for_each(|(_, fault)| self.inject(fault));
        if let Some(before) = self.coup
            && self.ledger.elections() > before
            && let Some(leader) = self.ledger.leader()
        {
            self.coup = None;
            self.cut_off(leader);
            for other in (1..=self.hosts.len() as u64).filter(|id| *id != leader) {
                self.inject(Fault::Crash(other, Loss::Everything));
                self.later.push((now + COUP_DOWNTIME, Fault::Restart(other)));
            }
            self.later.push((now + COUP, Fault::HealNetwork));
        }
    }

    fn cut_off(&mut self, id: u64) {
        let others = (1..=self.hosts.len() as u64).filter(|other| *other != id);
        self.cut(&others.flat_map(|other| [(id, other), (other, id)]).collect::<Vec<_>>());
    }

    fn cut(&mut self, pairs: &[(u64, u64)]) {
        for (from, to) in pairs {
            self.sim.partition_oneway(format!("n{from}"), format!("n{to}"));
        }
    }

    fn allow_stop(&mut self, id: u64) {
        *self.host(id).excused.borrow_mut() = true;
    }

    fn crash(&mut self, id: u64, loss: Loss) {
        if std::mem::replace(&mut self.host(id).running, false) {
            self.sim.crash(format!("n{id}"));
            self.host(id).disk.set_loss(loss);
            self.host(id).disk.crash();
        }
    }

    fn restart(&mut self, id: u64) {
        // A node that may have stopped by itself is killed first. Its disk may be full, broken, or about to break, and is
        // repaired.
        if *self.host(id).excused.borrow() {
            self.crash(id, Loss::Torn);
        }
        let host = self.host(id);
        if !host.running {
            host.disk.crash();
        }
        host.disk.set_capacity(None);
        // Discards a stop request that was meant for the previous process.
        let _ = host.stop.notified().now_or_never();
        *host.excused.borrow_mut() = false;
        if !std::mem::replace(&mut host.running, true) {
            self.sim.bounce(format!("n{id}"));
        }
    }

    fn heal_all(&mut self) {
        self.coup = None;
        self.later.clear();
        self.inject(Fault::HealNetwork);
        self.inject(Fault::Delay(faults::DELAY));
        self.inject(Fault::Lose(0));
        self.inject(Fault::LagEnds);
        if self.distant {
            self.inject(Fault::Distance(faults::DELAY));
        }
        for id in 1..=self.hosts.len() as u64 {
            self.inject(Fault::SlowDisk(id, faults::DISK_STEP));
            if self.host(id).gone.replace(false) {
                self.crash(id, Loss::Nothing);
            }
            self.inject(Fault::Restart(id));
        }
    }

    fn host(&mut self, id: u64) -> &mut Host {
        &mut self.hosts[usize::try_from(id - 1).unwrap()]
    }

    fn report(self, plan: &Plan, faults: usize) -> Report {
        let verdict_of = |workload: &Arc<dyn Workload>| (workload.name(), workload.verdict());
        Report {
            faults,
            verdicts: plan.workloads.iter().map(verdict_of).collect(),
            answered: plan.workloads.iter().map(|workload| workload.answered()).sum(),
            lines: plan.workloads.iter().map(|workload| (workload.name(), workload.lines())).collect(),
            logs: (1..)
                .zip(&self.hosts)
                .filter(|(_, host)| host.gate.is_open())
                .map(|(id, host)| (id, stored_log(host)))
                .collect(),
            simulated: self.sim.elapsed(),
            ledger: self.ledger,
        }
    }
}

/// Reads the log from a disk, as a starting node would.
fn stored_log(host: &Host) -> StoredLog {
    let encryption = host.keys.as_ref().map(KeyFile::config);
    let environment = environment::offline(&host.disk.fork()).with_encryption(encryption.as_ref()).unwrap();
    let (log, _writer, _signal) =
        Log::open(&environment, Path::new("/data/node/mesh_consensus_log"), log::Options::default()).unwrap();
    let last = log.last().map_or(0, |last| last.index);
    let entries = log.entries(log.first_index()..last + 1, usize::MAX).unwrap();
    let entries = entries.into_iter().map(|mut entry| {
        let at = position_of(entry.log_id());
        (at.index, (at.term, entry.sealed()))
    });
    StoredLog { entries: entries.collect(), committed: log.committed().map_or(0, |committed| committed.index) }
}

/// One incarnation of a node, from its start until it stops.
struct Incarnation {
    id: u64,
    settings: Settings,
    disk: SimDisk,
    keys: Option<KeyFile>,
    knobs: Arc<Knobs>,
    stop: Arc<Notify>,
    seed: u64,
}

impl Incarnation {
    async fn run(
        self,
        ledger: Ledger,
        excused: Rc<RefCell<bool>>,
        then: Rc<Cell<Option<AfterStop>>>,
    ) -> turmoil::Result {
        let id = self.id;
        ledger.record(Event::Started { node: id });
        let config = Config { encryption: self.keys.as_ref().map(KeyFile::config), ..config(id, self.settings) };
        // Each start makes other random choices, but the same ones in every run of the seed.
        let life = self.seed ^ turmoil::sim_elapsed().unwrap_or_default().as_nanos() as u64;
        let mut environment = environment::environment(&self.disk, &self.knobs, life);
        if self.settings.liveness {
            environment.net = self.knobs.network.wrap(environment.net);
        }
        let observer = Some(ledger.observer(id, self.knobs.clone()));
        let runtime = tokio::runtime::Handle::current();
        let ended = server::serve(environment, config, observer, runtime, self.stop.notified()).await;
        let asks = ended.as_ref().err().is_some_and(meshstore_api::error::Fault::asks_for_rebuild);
        // A node that is removed before it has stored its membership is refused when it joins again, with a plain fault.
        let is_retired =
            |fault: &meshstore_api::error::Fault| fault.is_removal() || fault.to_string().contains("its id is retired");
        let removed = ended.as_ref().is_err_and(is_retired);
        let reason = ended.err().map_or_else(|| "it was told to".to_string(), |fault| fault.to_string());
        // A broken disk is part of the plan, and a removed node stops with a message; anything else is a bug.
        then.set(if asks { Some(AfterStop::Again) } else { removed.then_some(AfterStop::Nothing) });
        if !asks && !removed && !*excused.borrow() {
            return Err(format!("node {id} stopped: {reason}").into());
        }
        ledger.record(Event::Stopped { node: id, reason });
        std::future::pending().await
    }
}

fn config(id: u64, settings: Settings) -> Config {
    let mut text = String::from("[cluster]\nname = \"simulation\"\n[storage]\nengine = \"memory\"\n");
    for node in 1..=settings.nodes {
        text.push_str(&format!(
            "[[node]]\nid = {node}\nclient = \"n{node}:7401\"\npeer = \"n{node}:7501\"\nhttp = \"n{node}:7601\"\n"
        ));
    }
    let mut flags = Flags { node: Some(id), data_dir: Some("/data/node".into()), insecure: true, ..Flags::default() };
    if id > settings.nodes {
        let at = |port: u16| Some(format!("n{id}:{port}"));
        (flags.client, flags.peer, flags.http) = (at(7401), at(7501), at(7601));
        let members = if churn::is_invited(id) { 0 } else { settings.nodes };
        flags.join = (1..=members).map(|node| format!("n{node}:7501")).collect();
    }
    let mut config = Config::parse(&text, Path::new("simulation.toml"), &flags).unwrap();
    // Below the limits of the configuration file, so that flushes, snapshots and purges happen often.
    config.cluster.storage.flush_bytes = settings.flush_bytes;
    config.cluster.storage.flush_after = settings.flush_after;
    config.cluster.storage.reserve_bytes = RESERVE_BYTES;
    config.cluster.raft.keep_entries = settings.keep_entries;
    config.cluster.raft.segment_bytes = SEGMENT_BYTES;
    config.cluster.raft.check_entries = settings.check_entries;
    config.cluster.raft.lease_reads = settings.lease_reads;
    if settings.liveness {
        config.cluster.raft.keep_bytes = RETAINED_BYTES;
        config.cluster.limits.watch_bytes = RETAINED_BYTES as usize;
    }
    config
}
