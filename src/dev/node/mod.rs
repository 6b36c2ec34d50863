//! The node side of a supervised process: its end of the channel, and the wrappers that inject its faults.

mod apply;
mod clock;
pub(crate) mod disk;
mod net;

use std::{
    io::{self, BufRead as _, BufReader, Write as _},
    os::{fd::AsFd as _, unix::net::UnixStream},
    sync::{Arc, OnceLock},
    thread,
    time::Duration,
};

use meshstore_node::Node;
use meshstore_platform::{Clock as _, Environment, clock::RealClock, config::Config, os};
use meshstore_server::{Hooks, WhenReady};
use tokio::sync::watch;

pub use self::net::Network;
use crate::{
    Error, Result,
    channel::{self, Order, Report},
};

/// How often the node's state is polled.
const REPORT_INTERVAL: Duration = Duration::from_millis(25);

/// Watches the latest fault update from the supervisor.
type Orders = watch::Receiver<Order>;

/// The environment and hooks with which to run a supervised node.
pub struct Supervised {
    /// Disk, clock and network with faults.
    pub environment: Environment,
    /// The hooks that inject faults into the server.
    pub hooks: Hooks,
    /// The callback that starts reporting the node's state to the supervisor.
    pub when_ready: WhenReady,
}

/// Connects to the supervisor through standard input: reads the initial faults, and applies later updates in the
/// background. From then on the process exits when its supervisor does.
///
/// Errors: `Invalid` if standard input is not a supervisor's channel.
pub fn attach(real: Environment, config: &Config) -> Result<Supervised> {
    let node = Arc::new(OnceLock::new());
    let orders = open_channel(Arc::clone(&node), config.cluster.raft.election_max).map_err(|error| {
        Error::Invalid(format!("only `meshstore dev` can start a node with faults: no channel to it ({error})"))
    })?;
    let mut hooks = Hooks::default();
    hooks.supervisor_url = orders.borrow().supervisor_url.clone();
    hooks.observer = Some(Arc::new(apply::SlowApply::new(orders.clone())));
    let client_address = config.node.client.to_string();
    let environment = Environment {
        disk: Arc::new(disk::FaultyDisk::new(real.disk, config.data_dir.clone(), orders.clone())),
        clock: Arc::new(clock::FaultyClock { real: real.clock, orders: orders.clone() }),
        net: Arc::new(net::FaultyNet::new(real.net, Some(client_address), orders.clone())),
        executor: real.executor,
    };
    hooks.drops_answer =
        Some(Arc::new(move || RealClock.random() % 100 < u128::from(orders.borrow().faults.dropped_answers_percent)));
    let when_ready = Box::new(move |ready: &Node| {
        node.get_or_init(|| ready.clone());
    });
    Ok(Supervised { environment, hooks, when_ready })
}

fn open_channel(node: Arc<OnceLock<Node>>, election_timeout: Duration) -> io::Result<Orders> {
    let mut socket = UnixStream::from(io::stdin().as_fd().try_clone_to_owned()?);
    // Fails for a terminal, a pipe or a network connection.
    socket.local_addr()?;
    os::die_with_parent()?;
    socket.write_all(&channel::line(&Report::default()))?;
    let mut incoming =
        BufReader::new(socket.try_clone()?).lines().map_while(|line| serde_json::from_str(&line.ok()?).ok());
    let (sender, orders) = watch::channel(incoming.next().ok_or(io::ErrorKind::UnexpectedEof)?);

    let in_force = orders.clone();
    let report = move || report(&in_force, node.get(), election_timeout);
    let reporter = thread::Builder::new().name("dev-reports".into()).spawn(move || send_changes(socket, report))?;
    thread::Builder::new().name("dev-orders".into()).spawn(move || {
        for order in incoming {
            sender.send_replace(order);
            reporter.thread().unpark();
        }
        // The supervisor is gone. Exiting abruptly is equivalent to being killed, which loses no data.
        std::process::exit(1);
    })?;
    Ok(orders)
}

fn send_changes(mut socket: UnixStream, report: impl Fn() -> Report) -> io::Result<()> {
    let mut sent = Report::default();
    loop {
        let current = report();
        if current != sent {
            socket.write_all(&channel::line(&current))?;
            sent = current;
        }
        thread::park_timeout(REPORT_INTERVAL);
    }
}

fn report(orders: &Orders, node: Option<&Node>, election_timeout: Duration) -> Report {
    let order = orders.borrow().number;
    let Some(node) = node else { return Report { order, ..Report::default() } };
    let status = node.status(false);
    let vitals = node.vitals();
    Report {
        order,
        is_ready: node.check_ready().is_ok() && Duration::from_millis(vitals.age_ms) <= 2 * election_timeout,
        term: status.term,
        leader_id: status.leader_id.filter(|_| !status.without_quorum),
        members: status.members.iter().map(|member| member.node_id).collect(),
        voters: status.members.iter().filter(|member| member.voter).map(|member| member.node_id).collect(),
        lacks_space: vitals.disk.is_some() || vitals.writes_refused.is_some(),
    }
}
