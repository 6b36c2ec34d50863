//! Startup and graceful shutdown of a node, in the order that makes both safe.
//!
//! Start: the directory is locked and identified first; a new directory gets its cluster id before anything that
//! contains the id is written; the log is recovered before storage, because storage holds nothing that the log has not
//! made durable; Raft is recovered from both before a peer can reach it. Stop runs the other way: leadership is
//! transferred, writes in flight are drained, Raft stops, storage and log are closed with their clean-shutdown marks.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, PoisonError, atomic::Ordering},
    time::Duration,
};

use futures_util::future::BoxFuture;
use meshstore_api::{error::Fault, limits};
use meshstore_core::cache::Cache;
use meshstore_platform::{
    Environment, Signal,
    config::{self, Config, MemoryShares},
    disk::reserve::Reserve,
    encryption::Keyring,
    executor::run_blocking,
};
use meshstore_raft::{
    consensus::{Consensus, Timing},
    log::{Log, adapter::LogStore},
    monitor::{divergence::Checks, freshness::Freshness, space::Space, stall::Watchdog},
    network::{PeerNetwork, Peers},
    peer::Addresses,
    state_machine::{Machine, Observer},
    types::NodeId,
};
use meshstore_store::NamedWorker;
use tokio::{sync::watch, task::JoinHandle};
use tonic::service::Routes;

use super::{
    fault::Faults,
    open::{open_log, open_or_repair, with_rejoin_advice},
};
use crate::{
    LOG_DIR, Node, RESERVE_FILE, STORAGE_DIR, Shared,
    files::{inventory::Inventory, keys},
    identity::{self, Directory, Formed, Joining, address_check, form_cluster, join_cluster},
    jobs, members,
    monitor::{
        clock::{ClusterClock, logged_time_ms},
        disk_space, divergence, doctor,
        elections::{self, Elections},
        metrics::Measures,
    },
    peers::{self, PeerListener, PeerReadIndexClient},
    read::{
        confirm::QuorumCheck,
        leader_lease::LeaseReads,
        pages::PagedViews,
        read_index::{ReadIndex, Rounds},
    },
    watch::Hub,
    write::{log_clock::LogClock, proposer::Proposer},
};

/// How long a stopping node waits for writes in flight.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);

/// What a node is started with, besides its configuration.
pub struct Parts {
    /// Disk, clock, randomness, threads and network.
    pub environment: Environment,
    /// Receives the changes of applied transactions.
    pub observer: Option<Arc<dyn Observer>>,
    /// Where faults are reported.
    pub faults: Faults,
    /// The client services of a node, for the calls that other nodes forward to it.
    pub calls: Box<dyn FnOnce(&Node) -> Routes + Send>,
}

/// A started node, with the tasks that [`Running::stop`] shuts down.
pub struct Running {
    /// The node.
    pub node: Node,
    packer: JoinHandle<()>,
    listener: PeerListener,
}

/// Starts a node on the current runtime. May wait indefinitely for the other nodes of a new cluster.
///
/// Errors: the directory cannot be used, is damaged, or is not this node's; an address is taken; the cluster does
/// not know this directory.
pub fn start(parts: Parts, config: Config) -> BoxFuture<'static, Result<Running, Fault>> {
    start_with(parts, config, MemoryShares::default(), watch::Sender::new(None))
}

/// Like [`start`], with the sizes of the caches and buffers that the configuration has no field for. While the node
/// waits for other nodes, `waiting` describes what it is waiting for.
pub fn start_with(
    parts: Parts,
    config: Config,
    memory: MemoryShares,
    waiting: watch::Sender<Option<String>>,
) -> BoxFuture<'static, Result<Running, Fault>> {
    Box::pin(open_and_run(parts, config, memory, waiting))
}

async fn open_and_run(
    parts: Parts,
    config: Config,
    memory: MemoryShares,
    waiting: watch::Sender<Option<String>>,
) -> Result<Running, Fault> {
    let (Parts { environment, observer, faults, calls }, reserve) = with_reserve(parts, &config);
    let environment = with_keys(environment, &config).await?;
    let directory = Directory::open(&environment, &config.data_dir, config.node.id);
    let directory = Arc::new(directory.map_err(with_rejoin_advice)?.reporting_to(waiting));
    // The keys are checked before anything is recovered, repaired or removed.
    let inventory = Inventory::take(&*environment.disk, &config.data_dir)?;
    inventory.check_keys(environment.disk.keyring())?;
    let log = open_log(&environment, &config, &memory, &faults)?;
    let disk_layout = disk_layout(&config, &log, reserve);
    let freshness = Arc::new(Freshness::new(Arc::clone(&environment.clock)));
    directory.identity().run_as(freshness.process());
    let formed = find_cluster(&environment, &config, &directory, &log, &freshness, &faults).await?;

    let (store, workers) = open_or_repair(&environment, &config, &memory, &directory, &formed, &log).await?;
    workers.into_iter().for_each(|worker| supervise(&environment, &faults, worker));
    let report = faults.clone();
    let checks = Checks::new(config.cluster.raft.check_entries);
    let report = Arc::new(move |fault| report.report(fault));
    let watches = Hub::new(config.cluster.limits.watch_bytes, observer);
    let observer: Arc<dyn Observer> = Arc::<Hub>::clone(&watches);
    let machine = Machine::open(environment.clone(), store, checks, Some(observer), report)?;
    machine.with_state(|_, meta| watches.skipped(meta));
    let space = Arc::new(Space::new(Arc::clone(&environment.clock), &config.data_dir));
    let network = Peers::new(Arc::clone(&environment.net), directory.identity(), Arc::clone(&freshness), space);
    let replay = Consensus::recover(
        config.node.id,
        &config.cluster.name,
        timing(&config.cluster.raft),
        random_seed(&environment),
        LogStore::new(log.clone()),
        machine.clone(),
        PeerNetwork::new(&environment, Arc::clone(&network)).paced_by(log.clone()),
    );
    // The replay may wait for a worker of the store that has ended with a fault.
    let consensus = faults.unless_reported(replay).await?;
    let raft = consensus.clone();
    let progress = machine.progress();
    freshness.set_lead(move || raft.lead(|| progress.borrow().position));

    let log_clock = Arc::new(LogClock::new(config.cluster.raft.election_max));
    let measures = Measures::begin(&environment);
    let logged_ms = logged_time_ms(&log, environment.clock.wall_ms());
    let cluster_clock = Arc::new(ClusterClock::new(Arc::clone(&environment.clock), logged_ms));
    let clock = Arc::<ClusterClock>::clone(&cluster_clock);
    let (proposer, packer) = Proposer::new(consensus.clone(), clock, Arc::clone(&log_clock), Arc::clone(&measures));
    let watchdog = Watchdog::new(consensus.clone(), log.clone(), machine.progress(), Arc::clone(&network));
    let shared = Arc::new(Shared {
        node_id: config.node.id,
        directory,
        machine,
        consensus,
        log,
        proposer: Mutex::new(Some(proposer)),
        read_index: ReadIndex::default(),
        pages: PagedViews::new(limits::PAGED_REVISIONS),
        cache: Cache::new(memory.search_cache_bytes),
        memory,
        watches,
        network,
        watchdog,
        log_clock,
        cluster_clock,
        measures,
        faults,
        disk_layout,
        keys: keys::Keys::new(&config, environment.disk.keyring(), inventory),
        rewrites: Default::default(),
        divergence: Default::default(),
        membership: Default::default(),
        ids: Default::default(),
        scope_turn: Default::default(),
        write_refusal: Default::default(),
        stored_result_bytes: Default::default(),
        elections: Elections { min: config.cluster.raft.election_min, max: config.cluster.raft.election_max },
        doctor_config: doctor::DoctorConfig::new(&config),
        stopping: false.into(),
        tasks: Mutex::default(),
        environment,
    });
    let node = Node { shared: Arc::clone(&shared) };
    node.check_known_features().map_err(|fault| shared.faults.first().unwrap_or(fault))?;
    watch_space(&shared);
    let listener = listen(&node, calls(&node), &config).await?;
    run_raft(&node, &config, formed).await?;
    let packer = tokio::spawn(packer.run());
    start_jobs(&node, &config);
    Ok(Running { node, packer, listener })
}

/// Starts Raft, and initialises the cluster if this node founded it.
async fn run_raft(node: &Node, config: &Config, formed: Formed) -> Result<(), Fault> {
    let Shared { consensus, environment, .. } = &*node.shared;
    // The node stands for election only once it is known to run at its recorded address.
    consensus.set_stands_for_election(false);
    consensus.run(random_seed(environment)).await;
    address_check::begin(node, config, addresses(config)).await?;
    match formed {
        Formed::Initialise { members, .. } => consensus.initialise(members).await,
        Formed::Adopted { .. } => Ok(()),
    }
}

/// Opens the peer listener of a running node.
async fn listen(node: &Node, calls: Routes, config: &Config) -> Result<PeerListener, Fault> {
    let (stop, closed) = watch::channel(false);
    let (identity_layer, routes) = peers::running_service(node, calls, own_addresses(config), closed);
    let environment = &node.shared.environment;
    let faults = node.shared.faults.clone();
    PeerListener::start(environment, &config.node.peer.to_string(), identity_layer, routes, stop, faults).await
}

/// Gives the node's disk its master keys, if it has any.
async fn with_keys(environment: Environment, config: &Config) -> Result<Environment, Fault> {
    let Some(encryption) = config.encryption.clone() else { return Ok(environment) };
    let keyring = run_blocking(&*environment.executor, "read-keys", move || Keyring::open(&encryption)).await?;
    if let Some(key_id) = keyring.current() {
        tracing::info!(%key_id, "read the key that encrypts new files");
    }
    Ok(environment.with_keyring(keyring))
}

/// Gives the node's disk a reserve, which its writes may use when the disk is full.
fn with_reserve(parts: Parts, config: &Config) -> (Parts, Arc<Reserve>) {
    let file = config.data_dir.join(RESERVE_FILE);
    let bytes = config.cluster.storage.reserve_bytes;
    let reserve = Arc::new(Reserve::new(parts.environment.disk, file, bytes));
    let environment = Environment { disk: Arc::<Reserve>::clone(&reserve), ..parts.environment };
    (Parts { environment, ..parts }, reserve)
}

/// The directories and sizes by which disk space is measured. Fills up the reserve first, before anything else needs that space.
fn disk_layout(config: &Config, log: &Log, reserve: Arc<Reserve>) -> disk_space::DiskLayout {
    disk_space::refill(&reserve);
    disk_space::DiskLayout {
        reserve,
        storage: config.data_dir.join(STORAGE_DIR),
        log: config.data_dir.join(LOG_DIR),
        segment_bytes: log.segment_bytes(),
        keep_bytes: config.cluster.raft.keep_bytes,
        reserve_bytes: config.cluster.storage.reserve_bytes,
    }
}

/// Measures the disk space once, so that it is known before the first request, and starts the worker that measures it
/// periodically.
fn watch_space(shared: &Arc<Shared>) {
    disk_space::measure(shared);
    let monitor = Box::new(disk_space::SpaceMonitor(Arc::downgrade(shared)));
    supervise(&shared.environment, &shared.faults, ("disk-space", monitor, Signal::default()));
}

fn random_seed(environment: &Environment) -> u64 {
    // The low half of 128 random bits.
    u64::try_from(environment.clock.random() & u128::from(u64::MAX)).unwrap_or_default()
}

fn timing(raft: &config::Raft) -> Timing {
    let ms = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
    Timing {
        heartbeat_ms: ms(raft.heartbeat),
        election_min_ms: ms(raft.election_min),
        election_max_ms: ms(raft.election_max),
        keep_entries: raft.keep_entries,
    }
}

/// Starts a worker whose fault, or unexpected end, stops the node.
pub(crate) fn supervise(environment: &Environment, faults: &Faults, named: NamedWorker) {
    let (name, worker, signal) = named;
    let running = environment.executor.start(name, worker, signal);
    tokio::spawn(jobs::watch_worker(name, running, faults.clone()));
}

/// Finds the cluster that the directory belongs to. An empty directory founds or joins one; meanwhile the peer listener
/// is open, so that the other nodes can identify and adopt this one.
async fn find_cluster(
    environment: &Environment,
    config: &Config,
    directory: &Arc<Directory>,
    log: &Log,
    freshness: &Arc<Freshness>,
    faults: &Faults,
) -> Result<Formed, Fault> {
    let empty = log.last().is_none() && log.purged().is_none() && log.vote().is_none();
    if empty && meshstore_store::holds_data(environment, &config.data_dir.join(STORAGE_DIR))? {
        return Err(identity::lost_log(directory));
    }
    let nodes = addresses(config);
    let Addresses { peer, client, .. } = own_addresses(config);
    let own = identity::Address { peer, client };
    let members = join_addresses(config);
    let joining = Joining { directory, net: &environment.net, members, own, learner: config.learner };
    if !empty {
        joining.check_same_cluster().await?;
        return form_cluster(directory, &environment.net, &nodes, empty).await;
    }
    let (stop, closed) = watch::channel(false);
    let (identity_layer, routes) =
        peers::bootstrap_service(environment, directory, freshness, own_addresses(config), closed);
    let address = config.node.peer.to_string();
    let listener = PeerListener::start(environment, &address, identity_layer, routes, stop, faults.clone()).await?;
    let formed = if config.join.is_empty() {
        form_cluster(directory, &environment.net, &nodes, empty).await
    } else {
        join_cluster(joining).await
    };
    listener.stop().await;
    directory.check()?;
    formed
}

fn own_addresses(config: &Config) -> Addresses {
    let peer = config.node.peer.to_string();
    let client = config.node.client.to_string();
    Addresses { peer, client, console_url: config.console_url(&config.node) }
}

fn join_addresses(config: &Config) -> Vec<String> {
    config.join.iter().map(ToString::to_string).collect()
}

/// The nodes of `cluster.toml`.
pub(crate) fn addresses(config: &Config) -> BTreeMap<NodeId, identity::Address> {
    let address = |node: &config::Node| {
        (node.id, identity::Address { peer: node.peer.to_string(), client: node.client.to_string() })
    };
    config.cluster.nodes.iter().map(address).collect()
}

fn start_jobs(node: &Node, config: &Config) {
    let shared = &node.shared;
    let timeout = config.cluster.raft.election_max * 2;
    let leader_client = Arc::new(PeerReadIndexClient { peers: Arc::clone(&shared.network), timeout });
    let consensus = shared.consensus.clone();
    let measures = Arc::clone(&shared.measures);
    let lease = config.cluster.raft.lease_reads.then(|| LeaseReads::new(shared.machine.progress()));
    let quorum_check = QuorumCheck::new(Arc::clone(&shared.network), shared.log.clone(), shared.machine.progress());
    let rounds = Rounds { consensus, leader_client, quorum_check, lease, timeout, measures };
    let mut tasks = shared.tasks.lock().unwrap_or_else(PoisonError::into_inner);
    if config.encryption.is_some() {
        tasks.push(tokio::spawn(keys::count_files(node.clone())));
        tasks.push(tokio::spawn(keys::check_source(node.clone())));
        tasks.push(tokio::spawn(keys::rotate_on_request(node.clone())));
    }
    tasks.push(tokio::spawn(shared.read_index.clone().run(rounds)));
    tasks.push(tokio::spawn(Arc::clone(&shared.watches).run()));
    tasks.push(tokio::spawn(jobs::mark_started(Arc::clone(shared))));
    tasks.push(tokio::spawn(jobs::freeze_memtable(Arc::clone(shared))));
    tasks.push(tokio::spawn(jobs::advance_snapshot(Arc::clone(shared))));
    tasks.push(tokio::spawn(jobs::run_log_clock(Arc::clone(shared))));
    tasks.push(tokio::spawn(jobs::expire_records(Arc::clone(shared))));
    tasks.push(tokio::spawn(jobs::stop_if_wrong_cluster(Arc::clone(shared), addresses(config))));
    let storage = config.data_dir.join(STORAGE_DIR);
    tasks.push(tokio::spawn(divergence::compare(Arc::clone(shared))));
    tasks.push(tokio::spawn(divergence::rebuild_if_diverged(Arc::clone(shared), storage)));
    tasks.push(tokio::spawn(jobs::log_leader_changes(Arc::clone(shared))));
    tasks.push(tokio::spawn(jobs::watch_raft(Arc::clone(shared))));
    tasks.push(tokio::spawn(Arc::clone(&shared.watchdog).run()));
    tasks.push(tokio::spawn(elections::watch_distance(Arc::clone(shared))));
    tasks.push(tokio::spawn(disk_space::enforce_on_leader(Arc::clone(shared))));
    let nodes = addresses(config).into_iter().filter(|(id, _)| *id != shared.node_id).map(|(_, address)| address.peer);
    let peer_addresses = nodes.chain(join_addresses(config)).collect();
    tasks.push(tokio::spawn(members::reach_floor_when_leading(node.clone())));
    tasks.push(tokio::spawn(members::track_members(node.clone())));
    tasks.push(tokio::spawn(members::run_reconciler(node.clone())));
    tasks.push(tokio::spawn(members::poll_members(node.clone())));
    tasks.push(tokio::spawn(members::notice_removal(node.clone(), peer_addresses)));
}

impl Running {
    /// If this node leads, transfers leadership to the voter with the most complete log, and waits for the transfer.
    pub async fn hand_over(&self) {
        let shared = &self.node.shared;
        if let Some(to) = shared.consensus.voter_to_lead(|id| id != shared.node_id).await {
            tracing::info!(to, "transferring leadership");
            shared.consensus.hand_over(to).await;
        }
    }

    /// Drains the writes in flight, then stops everything and closes the files with their clean-shutdown marks.
    pub fn stop(self) -> BoxFuture<'static, Result<(), Fault>> {
        Box::pin(async move {
            let shared = self.node.shared;
            shared.stopping.store(true, Ordering::Release);
            // The packer ends when all proposers are dropped and nothing is in flight.
            drop(shared.proposer.lock().unwrap_or_else(PoisonError::into_inner).take());
            if tokio::time::timeout(DRAIN_TIMEOUT, self.packer).await.is_err() {
                tracing::warn!("some writes were still in flight when the node stopped");
            }
            let tasks = std::mem::take(&mut *shared.tasks.lock().unwrap_or_else(PoisonError::into_inner));
            for task in &tasks {
                task.abort();
            }
            // An aborted task runs until its next await. None may still run when Raft stops, since it would report the
            // stop as a fault.
            for task in tasks {
                let _ = task.await;
            }
            shared.read_index.close();
            // Raft first finishes a purge that it has begun, which may have to wait until this job raises the purge floor.
            let purge_floor_job = tokio::spawn(jobs::advance_snapshot(Arc::clone(&shared)));
            self.listener.stop().await;
            shared.pages.clear();
            shared.consensus.shutdown().await;
            purge_floor_job.abort();
            shared.machine.stop_applying();
            shared.machine.store().close().await;
            shared.log.close().await?;
            // Unlocked explicitly, since other handles on this node may still exist. Calls through them are refused.
            shared.directory.unlock();
            tracing::info!("stopped");
            shared.faults.first().map_or(Ok(()), Err)
        })
    }
}
