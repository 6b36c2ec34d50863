//! etcd, through the crate `etcd-client`.

use std::{path::Path, process::Command};

use anyhow::{Context, Result, bail};
use async_trait::async_trait;
use bytes::Bytes;
use etcd_client::{
    Certificate, Client as Etcd3, Compare, CompareOp, ConnectOptions, GetOptions, Identity, TlsOptions, Txn, TxnOp,
    WatchOptions, WatchStream,
};

use super::{CONNECTIONS, Client, Events, found};
use crate::{
    certificates::{Certificates, ClientFiles},
    load::{BATCH, Generator, Op, RANGE, TRANSACTION, key, parts, value},
    processes::{Nodes, free_port, metric, page},
};

pub struct Etcd {
    /// Connections to the leader, since a follower would only forward the calls.
    leader: Vec<Etcd3>,
    /// Connections to all nodes, for stale reads.
    any: Vec<Etcd3>,
    addresses: Vec<String>,
    /// Where etcd serves its metrics, in plain text.
    metrics: Vec<String>,
}

pub async fn start(binary: &Path, home: &Path, tls: Option<&Certificates>) -> Result<(Nodes, Etcd)> {
    let mut nodes = Nodes::new(home);
    let three_addresses = || (0..3).map(|_| Ok(format!("127.0.0.1:{}", free_port()?))).collect::<Result<Vec<_>>>();
    let addresses = three_addresses()?;
    let peers = three_addresses()?;
    let metrics = three_addresses()?;
    let members: Vec<String> = peers.iter().enumerate().map(|(n, peer)| format!("n{n}={}", url(peer, tls))).collect();
    for (n, ((client, peer), metrics)) in addresses.iter().zip(&peers).zip(&metrics).enumerate() {
        let client = url(client, tls);
        let peer = url(peer, tls);
        let mut command = Command::new(binary);
        command.args(["--name", &format!("n{n}"), "--data-dir"]).arg(home.join(format!("etcd-{n}")));
        command.args(["--listen-metrics-urls", &url(metrics, None)]);
        if let Some(tls) = tls {
            for side in ["", "peer-"] {
                command.arg(format!("--{side}cert-file")).arg(tls.file(format!("node-{}.crt", n + 1)));
                command.arg(format!("--{side}key-file")).arg(tls.file(format!("node-{}.key", n + 1)));
                command.arg(format!("--{side}trusted-ca-file")).arg(tls.file("ca.crt"));
                command.arg(format!("--{side}client-cert-auth"));
            }
        }
        command.args(["--listen-client-urls", &client, "--advertise-client-urls", &client]);
        command.args(["--listen-peer-urls", &peer, "--initial-advertise-peer-urls", &peer]);
        command.args(["--initial-cluster", &members.join(","), "--initial-cluster-state", "new"]);
        // Raises the limits for the database and for operations per transaction, so that the benchmark fits. Old revisions are
        // compacted, as they are in Kubernetes.
        command.args(["--quota-backend-bytes", "8589934592", "--max-txn-ops", "1024", "--log-level", "error"]);
        command.args(["--auto-compaction-mode", "revision", "--auto-compaction-retention", "1000"]);
        nodes.spawn(&format!("etcd-{n}"), command)?;
    }
    nodes.ready(|| async { leader(&addresses, tls).await.is_ok() }).await?;
    Ok((nodes, Etcd { metrics, ..connect(addresses, tls).await? }))
}

/// Connects to running nodes that speak etcd's API.
pub async fn connect(addresses: Vec<String>, tls: Option<&Certificates>) -> Result<Etcd> {
    let leader = [leader(&addresses, tls).await?];
    let mut etcd = Etcd { leader: Vec::new(), any: Vec::new(), addresses, metrics: Vec::new() };
    for _ in 0..CONNECTIONS {
        etcd.leader.push(connection(&leader, tls).await?);
        etcd.any.push(connection(&etcd.addresses, tls).await?);
    }
    Ok(etcd)
}

fn url(address: &str, tls: Option<&Certificates>) -> String {
    format!("{}://{address}", if tls.is_some() { "https" } else { "http" })
}

async fn connection(addresses: &[String], tls: Option<&Certificates>) -> Result<Etcd3> {
    let urls: Vec<String> = addresses.iter().map(|address| url(address, tls)).collect();
    let options = tls.map(Certificates::of_clients).transpose()?.map(|ClientFiles { ca, cert, key }| {
        let tls = TlsOptions::new().ca_certificate(Certificate::from_pem(ca)).identity(Identity::from_pem(cert, key));
        ConnectOptions::new().with_tls(tls)
    });
    Ok(Etcd3::connect(urls, options).await?)
}

pub async fn leader(addresses: &[String], tls: Option<&Certificates>) -> Result<String> {
    for address in addresses {
        let status = connection(std::slice::from_ref(address), tls).await?.status().await?;
        if status.leader() != 0 && status.header().is_some_and(|header| header.member_id() == status.leader()) {
            return Ok(address.clone());
        }
    }
    bail!("no leader")
}

impl Etcd {
    pub fn endpoints(&self) -> &[String] {
        &self.addresses
    }

    pub fn client(&self, number: u32) -> Result<Session> {
        let at = (number % CONNECTIONS) as usize;
        let pick = |all: &[Etcd3]| all.get(at).cloned().context("no connection");
        Ok(Session { leader: pick(&self.leader)?, any: pick(&self.any)? })
    }

    pub async fn fill(&self, keys: u64, value_bytes: usize) -> Result<()> {
        let mut client = self.client(0)?.leader;
        for part in parts(keys, value_bytes) {
            let puts: Vec<_> = part.map(|n| TxnOp::put(key(n), value(n, value_bytes), None)).collect();
            for puts in puts.chunks(meshstore_api::limits::ETCD_OPERATIONS) {
                client.txn(Txn::new().and_then(puts)).await?;
            }
        }
        Ok(())
    }

    /// Number of log syncs plus database commits, since each commit syncs as well.
    pub async fn syncs(&self) -> Result<u64> {
        let mut syncs = 0;
        for address in &self.metrics {
            let page = page(address, "/metrics").await?;
            syncs += metric(&page, "etcd_disk_wal_fsync_duration_seconds_count");
            syncs += metric(&page, "etcd_disk_backend_commit_duration_seconds_count");
        }
        Ok(syncs)
    }
}

pub struct Session {
    leader: Etcd3,
    any: Etcd3,
}

#[async_trait]
impl Client for Session {
    async fn call(&self, op: Op, generator: &mut Generator) -> Result<()> {
        let mut leader = self.leader.clone();
        match op {
            Op::Put => drop(leader.put(generator.key(), generator.value(), None).await?),
            Op::New => drop(leader.put(generator.new_key(), generator.value(), None).await?),
            Op::Mixed if generator.calls % 5 == 4 => drop(leader.put(generator.key(), generator.value(), None).await?),
            Op::Get | Op::Mixed => found(leader.get(generator.key(), None).await?.kvs().len(), 1)?,
            Op::Stale => {
                let options = Some(GetOptions::new().with_serializable());
                found(self.any.clone().get(generator.key(), options).await?.kvs().len(), 1)?;
            }
            Op::Cas => {
                let own = generator.own();
                let compare =
                    Compare::mod_revision(own.clone(), CompareOp::Equal, generator.revision.unwrap_or(0) as i64);
                let answer =
                    leader.txn(Txn::new().when([compare]).and_then([TxnOp::put(own, generator.value(), None)])).await?;
                if !answer.succeeded() {
                    bail!("another has written the key");
                }
                generator.revision = answer.header().map(|header| header.revision() as u64);
            }
            Op::Txn8 | Op::Batch => {
                let count = if op == Op::Txn8 { TRANSACTION } else { BATCH };
                drop(leader.txn(Txn::new().and_then(puts(generator, count))).await?);
            }
            Op::Range => {
                let options = Some(GetOptions::new().with_prefix());
                found(leader.get(generator.range(), options).await?.kvs().len(), RANGE)?;
            }
            Op::Delete => {
                leader.put(generator.own(), generator.value(), None).await?;
                found(leader.delete(generator.own(), None).await?.deleted() as usize, 1)?;
            }
            _ => bail!("not a call of etcd"),
        }
        Ok(())
    }

    async fn watch(&self) -> Result<Box<dyn Events>> {
        let options = Some(WatchOptions::new().with_prefix());
        let stream = self.leader.clone().watch("bench/", options).await?;
        Ok(Box::new(WatchEvents { stream, waiting: Vec::new() }))
    }
}

/// Puts of random keys without duplicates, which etcd rejects in a transaction.
fn puts(generator: &mut Generator, count: usize) -> Vec<TxnOp> {
    let mut keys: Vec<String> = (0..count).map(|_| generator.key()).collect();
    keys.sort_unstable();
    keys.dedup();
    keys.into_iter().map(|key| TxnOp::put(key, generator.value(), None)).collect()
}

struct WatchEvents {
    stream: WatchStream,
    /// Received values that were not returned yet, the latest first.
    waiting: Vec<Bytes>,
}

#[async_trait]
impl Events for WatchEvents {
    async fn next(&mut self) -> Result<Option<Bytes>> {
        loop {
            if let Some(value) = self.waiting.pop() {
                return Ok(Some(value));
            }
            let Some(answer) = self.stream.message().await? else { return Ok(None) };
            let values = answer.events().iter().rev().filter_map(|event| event.kv());
            self.waiting = values.map(|kv| Bytes::copy_from_slice(kv.value())).collect();
        }
    }
}
