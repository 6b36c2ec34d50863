//! Preflight checks of this machine for a node that does not run yet: ports, certificates, peers, fsync latency and limits.

use std::{io, os::unix::fs::FileExt, path::Path, sync::Arc, time::Duration};

use futures_util::future::join_all;
use meshstore_node::identity::identify;
use meshstore_platform::{
    Environment, Net,
    config::{Address, Config},
    net::{self, ChannelOptions},
    os::{self, FileSystem},
    security::{Callers, Security},
};
use tokio::time::Instant;

use super::{
    Finding,
    rules::{self, SyncLatency},
    tls::{self, TlsEndpoint},
};
use crate::{commands::serve::Setup, failure::Failure, output::ownership::nearest_existing};

/// Number of blocks that the disk test writes and syncs one by one, unless it reaches [`TIMEOUT`].
const SYNCS: u64 = 50;
const BLOCK: [u8; 4096] = [1; 4096];
/// Time limit of the disk test and of each connection.
const TIMEOUT: Duration = Duration::from_secs(3);

/// Runs all preflight checks. Errors: `Usage` if the configuration is invalid.
pub(super) async fn examine(setup: &Setup) -> Result<Vec<Finding>, Failure> {
    let config = setup.load(setup.flags())?;
    let environment = setup.environment();
    let security = Security::from_config(&config, &environment.clock);
    let node = &config.node;
    let mut findings = Vec::new();
    for (purpose, address) in [("clients", &node.client), ("peers", &node.peer), ("HTTP", &node.http)] {
        findings.push(port(&environment, purpose, address).await);
    }
    // `None` if the TLS settings are unusable, so that the node could not call its peers.
    let peers = match security.transpose() {
        None => Some(Arc::clone(&environment.net)),
        Some(Ok(security)) => {
            security.fetch_keys().await;
            findings.extend(credentials(&security, &config, environment.clock.wall_ms()));
            Some(security.net(&environment.net, Callers::Peers))
        }
        Some(Err(fault)) => {
            let finding = Finding::ok("certificates", fault.to_string());
            findings.push(finding.problem(
                "copy the files of this node here, readable by its user; `meshstore security cert` makes new ones",
            ));
            None
        }
    };
    let others = config.cluster.nodes.iter().filter(|other| other.id != node.id);
    let others = others.map(|other| (format!("node {} at {}", other.id, other.peer), &other.peer));
    let others = others.chain(config.join.iter().map(|member| (format!("the member at {member}"), member)));
    findings.extend(
        join_all(others.map(|(name, address)| check_connection(&environment, peers.as_ref(), &config, name, address)))
            .await,
    );
    findings.extend(disk(&environment, &config).unwrap_or_else(|error| {
        let finding = Finding::ok("disks", format!("cannot write to {}: {error}", config.data_dir.display()));
        vec![finding.problem("run this as the user of the node, and give that user the directory")]
    }));
    findings.extend(super::encryption::of_machine(&environment, &config));
    net::raise_file_limit();
    findings.push(rules::open_files("this shell", net::file_limit()));
    Ok(findings)
}

fn credentials(security: &Security, config: &Config, now_ms: u64) -> Vec<Finding> {
    let node = TlsEndpoint {
        name: format!("node {}", config.node.id),
        expires_at_ms: Some(security.expires_at_ms()),
        report: Some(security.report(&config.tls_addresses())),
    };
    let nodes = std::slice::from_ref(&node);
    [tls::certificates(&[&node], now_ms), tls::tokens(nodes, now_ms), tls::issuers(nodes)].concat()
}

async fn port(environment: &Environment, purpose: &str, address: &Address) -> Finding {
    let Err(error) = environment.net.listen(&address.to_string()).await else {
        return Finding::ok("ports", format!("{address} is free for {purpose}"));
    };
    Finding::ok("ports", format!("cannot listen for {purpose} on {address}: {error}")).problem(match error.kind() {
        io::ErrorKind::AddrInUse => {
            "stop the process that uses this port, or choose another; if the node runs already, use `meshstore doctor`"
        }
        io::ErrorKind::PermissionDenied => "choose a port above 1023",
        _ => "use a name or address of this machine; behind address translation pass --listen 0.0.0.0",
    })
}

/// Measures the round-trip time of connecting to another node. A refused connection takes a round trip too, so the
/// other node need not be running, unless it is a `--join` target. If it is running, it is also sent an RPC over
/// `peers`, the transport that this node will use.
async fn check_connection(
    environment: &Environment,
    peers: Option<&Arc<dyn Net>>,
    config: &Config,
    name: String,
    address: &Address,
) -> Finding {
    let election_min = config.cluster.raft.election_min;
    let must_run = config.join.contains(address);
    let resolved = tokio::net::lookup_host(address.to_string()).await.map(|mut all| all.next());
    let Ok(Some(resolved)) = resolved else {
        return Finding::ok("ports", format!("the host of {name} is not known here"))
            .problem("add the name to DNS or /etc/hosts");
    };
    let started = Instant::now();
    let reason = match tokio::time::timeout(TIMEOUT, environment.net.connect(&resolved.to_string())).await {
        Ok(Ok(_)) => {
            let peer_latency = rules::peer_latency(&name, started.elapsed(), election_min);
            let channel =
                peers.and_then(|peers| net::channel(peers, &address.to_string(), &ChannelOptions::default()).ok());
            let Some(channel) = channel else { return peer_latency };
            let Err(problem) = identify(channel).await else { return peer_latency };
            return Finding::ok("ports", format!("{name} {problem}"))
                .problem("name its peer address, and give both nodes the same [tls] and ca.crt");
        }
        Ok(Err(error)) if error.kind() == io::ErrorKind::ConnectionRefused && !must_run => {
            return rules::peer_latency(&format!("{name}, which does not run yet"), started.elapsed(), election_min);
        }
        Ok(Err(error)) => error.to_string(),
        Err(_) => format!("no response within {} s", TIMEOUT.as_secs()),
    };
    Finding::ok("ports", format!("cannot reach {name}: {reason}"))
        .problem("start that machine and its node, and open this port between all nodes")
}

fn disk(environment: &Environment, config: &Config) -> io::Result<Vec<Finding>> {
    let name = config.data_dir.display().to_string();
    let directory = nearest_existing(&config.data_dir)?;
    let mut findings = vec![rules::syncs(&name, time_syncs(&directory)?)];
    if let Some(reason) = unsuitable_reason(os::file_system(&directory)?) {
        findings.push(
            Finding::ok("disks", format!("{name} {reason}"))
                .warning("put the data directory on a local disk or a volume"),
        );
    }
    let needed = config.cluster.storage.reserve_bytes + 2 * config.cluster.raft.segment_bytes;
    findings.push(rules::space(&name, environment.disk.available_bytes(&directory)?, needed));
    Ok(findings)
}

/// Why a file system is unsuitable for the Raft log, if it is.
fn unsuitable_reason(file_system: FileSystem) -> Option<&'static str> {
    match file_system {
        FileSystem::Tmpfs => Some("is in memory (tmpfs), so a reboot deletes it"),
        FileSystem::Ramfs => Some("is in memory (ramfs), so a reboot deletes it"),
        FileSystem::Overlay => Some("is on an overlay file system, which a container loses when it is removed"),
        FileSystem::Nfs => Some("is on NFS, where syncs are slow and locks may fail"),
        _ => None,
    }
}

/// Measures fsync latency with the Raft log's write pattern: overwriting preallocated blocks, each followed by
/// `fdatasync`.
fn time_syncs(directory: &Path) -> io::Result<SyncLatency> {
    let file = tempfile::tempfile_in(directory)?;
    let offsets = (0..SYNCS).map(|block| block * BLOCK.len() as u64);
    offsets.clone().try_for_each(|offset| file.write_all_at(&[0; BLOCK.len()], offset))?;
    file.sync_all()?;
    let deadline = Instant::now() + TIMEOUT;
    let mut times = Vec::new();
    for offset in offsets.take_while(|offset| *offset == 0 || Instant::now() < deadline) {
        file.write_all_at(&BLOCK, offset)?;
        let started = Instant::now();
        file.sync_data()?;
        times.push(started.elapsed());
    }
    times.sort();
    Ok(SyncLatency {
        median: times.get(times.len() / 2).copied().unwrap_or_default(),
        p99: times.last().copied().unwrap_or_default(),
    })
}
