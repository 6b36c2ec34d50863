//! Presence: more clients than nodes, so they keep replacing each other. Each continues writing, reporting and renewing after it
//! was replaced, like a process that has not noticed. They also observe the graph, by reads and in a watch-fed local copy.

use std::{sync::Arc, time::Duration};

use futures_util::future::BoxFuture;
use meshstore_api::{Error, Result};
use meshstore_client::{
    Client, Paths, Presence,
    presence::{Graph, Link},
    topology::{JoinPolicy, MeshChange, NodeChange, NodeSpec, Spec},
};
use rand::RngExt;

use super::{Worker, Workload};
use crate::history::{
    Recorded, Recorder, Verdict,
    presence::{self, Call, Reply, low_bits},
};

/// The author of changes to meshes with engines. The workload `topology` uses it to distinguish them from its own.
pub(super) const AUTHOR: &str = "presence";
const MESH: &str = "engines";
const NODES: u64 = 2;
/// Short, so that presences also expire.
const TTL: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(super) struct Presences {
    recorder: Recorder<Call, Reply>,
}

/// Where a client gets the graph that it observes.
#[derive(Clone, Copy)]
enum GraphSource<'a> {
    /// A read from the cluster.
    Cluster,
    /// A local copy that a watch keeps current.
    LocalCopy(&'a Paths),
}

fn name(node: u64) -> String {
    format!("engine-{}", node % NODES)
}

fn written(result: Result<u64>) -> Result<Option<Reply>> {
    match result {
        Ok(revision) => Ok(Some(Reply::Written { revision })),
        Err(Error::Fenced { newest, .. }) => Ok(Some(Reply::Fenced { newest })),
        Err(error) => Err(error),
    }
}

fn reply_or_gone(result: Result<Reply>) -> Result<Option<Reply>> {
    match result {
        Err(Error::NotFound { .. }) => Ok(Some(Reply::Gone)),
        result => result.map(Some),
    }
}

fn observed(graph: &Graph, node: u64) -> Option<Reply> {
    let id = &graph.node(&name(node))?.id;
    let token = graph.presences.get(id).map(|presence| presence.token);
    let reported_by = graph.links.get(id).and_then(|links| links.get(&name(node + 1))?.latency_us);
    Some(Reply::Observed { revision: graph.revision, token, reported_by })
}

impl Presences {
    async fn observe(&self, worker: &Worker, node: u64, source: GraphSource<'_>) -> Option<Reply> {
        let observe = async {
            Ok(match source {
                GraphSource::LocalCopy(paths) => observed(&paths.graph(), node),
                GraphSource::Cluster => observed(&worker.client.topology().graph(MESH).await?, node),
            })
        };
        worker.record(&self.recorder, Call::Observe { node }, observe).await
    }

    async fn join(&self, worker: &Worker, node: u64) -> Option<Presence> {
        let mut joined = None;
        let join = async {
            let presence =
                joined.insert(worker.client.presence(MESH, name(node)).ttl(TTL).state_json("0").join().await?);
            Ok(Some(Reply::Joined { token: presence.token() }))
        };
        worker.record(&self.recorder, Call::Join { node }, join).await;
        joined
    }

    /// Joins as a node and acts as it for a while; then leaves, or lets the presence expire.
    async fn act_as_node(&self, worker: &mut Worker, node: u64) {
        let Some(presence) = self.join(worker, node).await else { return };
        let token = presence.token();
        let leases = worker.client.leases();
        // The first report of a presence is always stored. Its latency identifies the presence.
        let link = Link { latency_us: Some(low_bits(token)), ..Link::up() };
        let report =
            async { written(presence.report_links([(name(node + 1), link)]).await.map(|changed| changed.revision)) };
        worker.record(&self.recorder, Call::Write { node, token }, report).await;
        for _ in 0..worker.rng.random_range(1..6) {
            if !worker.next().await {
                return;
            }
            if worker.rng.random_bool(0.5) {
                let state = presence.client().state();
                let write =
                    async { written(state.put(&name(node), token.to_string()).await.map(|changed| changed.revision)) };
                worker.record(&self.recorder, Call::Write { node, token }, write).await;
            } else {
                let renew = async { reply_or_gone(leases.keep_alive(presence.lease()).await.map(|_| Reply::Renewed)) };
                worker.record(&self.recorder, Call::Renew { node, token }, renew).await;
            }
        }
        if worker.rng.random_bool(0.5) {
            let revoke = leases.revoke(presence.lease());
            let leave = async { reply_or_gone(revoke.await.map(|changed| Reply::Left { revision: changed.revision })) };
            worker.record(&self.recorder, Call::Leave { node, token }, leave).await;
        }
    }
}

impl Workload for Presences {
    fn name(&self) -> &'static str {
        "presence"
    }

    fn prepare(self: Arc<Self>, client: Client) -> BoxFuture<'static, Result<()>> {
        Box::pin(async move {
            let change = NodeChange { ip_address: Some("10.0.0.1".into()), ..NodeChange::default() };
            let spec = Spec {
                mesh: MESH.into(),
                mesh_change: MeshChange { join: Some(JoinPolicy::Open), ..MeshChange::default() },
                nodes: (0..NODES)
                    .map(|node| NodeSpec { name: name(node), region: None, change: change.clone() })
                    .collect(),
                ..Spec::default()
            };
            client.topology().by(AUTHOR, "").apply(spec, None).await.map(drop)
        })
    }

    fn work(self: Arc<Self>, mut worker: Worker) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let mut copy: Option<Paths> = None;
            while worker.next().await {
                let node = worker.rng.random_range(0..NODES);
                match worker.rng.random_range(0..4) {
                    0 => drop(self.observe(&worker, node, GraphSource::Cluster).await),
                    1 => match &copy {
                        Some(paths) => drop(self.observe(&worker, node, GraphSource::LocalCopy(paths)).await),
                        None => copy = worker.client.topology().follow_paths(&name(node)).await.ok(),
                    },
                    _ => self.act_as_node(&mut worker, node).await,
                }
            }
        })
    }

    fn conclude(self: Arc<Self>, worker: Worker) -> BoxFuture<'static, Result<()>> {
        Box::pin(async move {
            // Nobody renews a lease any more, so every presence must end.
            for node in 0..NODES {
                while !matches!(
                    self.observe(&worker, node, GraphSource::Cluster).await,
                    Some(Reply::Observed { token: None, .. })
                ) {
                    tokio::time::sleep(TTL / 4).await;
                }
            }
            Ok(())
        })
    }

    fn verdict(&self) -> Verdict {
        presence::check(&self.recorder.history())
    }

    fn histories(&self) -> Vec<&dyn Recorded> {
        vec![&self.recorder]
    }
}
