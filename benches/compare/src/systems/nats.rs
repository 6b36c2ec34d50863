//! NATS with JetStream: a key-value bucket in files, with three replicas.
//!
//! It promises less than the other systems. Version 2.9 acknowledges a write when a quorum has it in the page cache, and syncs every
//! two minutes. Any replica answers a get, so gets are compared with stale reads.

use std::{path::Path, process::Command, time::Duration};

use anyhow::{Context, Result, bail};
use async_nats::jetstream::{self, kv, stream};
use async_trait::async_trait;
use bytes::Bytes;
use tokio::task::JoinSet;

use super::{CONNECTIONS, Client, Events};
use crate::{
    load::{Op, Turn, key, parts},
    processes::{Nodes, free_port},
};

const BUCKET: &str = "bench";

pub struct Nats {
    /// Connections to the leader of the bucket, since another server would only forward the calls.
    buckets: Vec<kv::Store>,
}

pub async fn start(binary: &Path, home: &Path) -> Result<(Nodes, Nats)> {
    let mut nodes = Nodes::new(home);
    let mut ports = Vec::new();
    let mut routes = Vec::new();
    for _ in 0..3 {
        ports.push(free_port().await?.to_string());
        routes.push(format!("nats://127.0.0.1:{}", free_port().await?));
    }
    for (port, route) in ports.iter().zip(&routes) {
        let name = format!("nats-{port}");
        let mut command = Command::new(binary);
        // The name of a server is its port, so the name of the leader tells where it listens.
        command.args(["--server_name", port, "--addr", "127.0.0.1", "--port", port]);
        command.args(["--cluster_name", "bench", "--cluster", route, "--routes", &routes.join(",")]);
        command.args(["--jetstream", "--store_dir"]).arg(home.join(&name));
        nodes.spawn(&name, command)?;
    }
    nodes.ready(|| async { leader(&ports[0]).await.is_ok() }).await?;
    let leader = leader(&ports[0]).await?;
    let mut buckets = Vec::new();
    for _ in 0..CONNECTIONS {
        buckets.push(connect(&leader).await?.get_key_value(BUCKET).await?);
    }
    Ok((nodes, Nats { buckets }))
}

async fn connect(port: &str) -> Result<jetstream::Context> {
    Ok(jetstream::new(async_nats::connect(format!("127.0.0.1:{port}")).await?))
}

/// Creates the bucket unless it exists. Returns the port of its leader.
async fn leader(port: &str) -> Result<String> {
    let mut context = connect(port).await?;
    // A cluster that has not elected yet does not answer at all.
    context.set_timeout(Duration::from_secs(2));
    // The stream of a bucket. `create_key_value` does not work with a server of version 2.9.
    let config = stream::Config {
        name: format!("KV_{BUCKET}"),
        subjects: vec![format!("$KV.{BUCKET}.>")],
        max_messages_per_subject: 1,
        num_replicas: 3,
        allow_direct: true,
        ..stream::Config::default()
    };
    let cluster = context.create_stream(config).await?.cached_info().cluster.clone();
    cluster.and_then(|cluster| cluster.leader).context("no leader")
}

impl Nats {
    pub fn client(&self, number: u32) -> Result<Session> {
        self.buckets.get((number % CONNECTIONS) as usize).cloned().map(Session).context("no connection")
    }

    pub async fn fill(&self, keys: u64, value: &Bytes) -> Result<()> {
        for part in parts(keys, value.len()) {
            let mut puts = JoinSet::new();
            for number in part {
                let Session(bucket) = self.client(0)?;
                let value = value.clone();
                puts.spawn(async move { bucket.put(key(number), value).await });
            }
            puts.join_all().await.into_iter().try_for_each(|put| put.map(drop))?;
        }
        Ok(())
    }
}

pub struct Session(kv::Store);

#[async_trait]
impl Client for Session {
    async fn call(&self, op: Op, turn: &mut Turn) -> Result<()> {
        match op {
            Op::Put => drop(self.0.put(turn.key(), turn.value.clone()).await?),
            Op::Stale => drop(self.0.get(turn.key()).await?),
            _ => bail!("not a call of NATS"),
        }
        Ok(())
    }

    async fn watch(&self) -> Result<Box<dyn Events>> {
        bail!("watches of NATS are not measured")
    }
}
