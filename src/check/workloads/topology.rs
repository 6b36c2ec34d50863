//! A mesh that many clients change at once: nodes join and leave, routes change, and whole topologies are applied, some of which
//! must be confirmed.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures_util::future::BoxFuture;
use meshstore_api::{Error, Result};
use meshstore_client::{
    Client, PageRequest,
    topology::{
        Cause, HistoryEntry, Item, JoinPolicy, MeshChange, MeshTopology, NodeChange, NodeSpec, RouteChange, RouteSpec,
        Spec, Topology as Handle,
    },
};
use rand::{RngExt, seq::IndexedRandom};

use super::{Worker, Workload};
use crate::history::{
    Recorded, Recorder, Verdict,
    topology::{self, Call, Reply},
};

const MESH: &str = "the-mesh";

#[derive(Default)]
pub(super) struct Topology {
    recorder: Recorder<Call, Reply>,
}

/// A ring of `count` nodes, each with `tag` as its version.
fn ring(tag: u64, count: usize) -> Spec {
    let name = |at: usize| format!("ring-{}", at % count);
    let node = |at| NodeSpec {
        name: name(at),
        region: None,
        change: NodeChange {
            ip_address: Some("10.0.0.1".into()),
            version: Some(tag.to_string()),
            ..NodeChange::default()
        },
    };
    let route = |at: usize| RouteSpec { source: name(at), target: name(at + 1), change: RouteChange::default() };
    Spec {
        mesh: MESH.into(),
        mesh_change: MeshChange { join: Some(JoinPolicy::Open), ..MeshChange::default() },
        nodes: (0..count).map(node).collect(),
        routes: if count > 1 { (0..count).map(route).collect() } else { vec![] },
        ..Spec::default()
    }
}

impl Topology {
    async fn change(&self, worker: &mut Worker) {
        let topology = worker.client.topology();
        let Ok(mesh) = topology.mesh_by_name(MESH).await else { return };
        let mesh_id = mesh.value.id;
        let Ok(nodes) = topology.nodes(&mesh_id).await else { return };
        let reason = format!("{}-{}", worker.process, worker.rng.random::<u32>());
        let by = topology.by(worker.process.to_string(), reason.clone());
        let mut node = || nodes.choose(&mut worker.rng).map(|node| node.value.id.clone()).unwrap_or_default();
        let a = node();
        let b = node();
        let choice = worker.rng.random_range(0..100);
        let tag = worker.rng.random();
        let count = worker.rng.random_range(1..6);
        let confirms = worker.rng.random_bool(0.5);
        let change = async || -> Result<Option<Reply>> {
            let revision = match choice {
                0..15 => {
                    let name = format!("node-{reason}");
                    let node =
                        NodeChange { name: Some(name), ip_address: Some("10.0.0.2".into()), ..NodeChange::default() };
                    by.join_mesh(&mesh_id, None, node).await?;
                    return Ok(None);
                }
                15..50 => {
                    by.add_route(&mesh_id, &a, &b, RouteChange::default()).await?;
                    return Ok(None);
                }
                50..65 => by.delete_route(&mesh_id, &a, &b).await?.revision,
                65..75 => by.leave_mesh(&mesh_id, &a).await?.revision,
                75..85 => {
                    let change = NodeChange { version: Some(reason.clone()), ..NodeChange::default() };
                    by.modify_node(&mesh_id, &a, change).await?.revision
                }
                85..95 => by.apply(ring(tag, count), None).await?.revision,
                _ => {
                    let applied = by.apply_to_confirm(ring(tag, count), None, Duration::from_secs(1)).await?;
                    if confirms {
                        // Confirms without a reason, so that the checker does not count it as a change. The
                        // confirmation may come too late.
                        let _ = by.clone().by("confirms", "").confirm(applied.revision).await;
                    }
                    applied.revision
                }
            };
            Ok(Some(Reply::Changed { revision }))
        };
        // A call that returns no revision is recorded as unknown, since it may have changed something.
        let number =
            self.recorder.invoke(worker.process, Call::Change { reason: reason.clone() }, (worker.stage.now_ns)());
        let outcome = match change().await {
            Ok(Some(reply)) => super::Outcome::Ok(reply),
            Ok(None) => super::Outcome::Unknown,
            Err(error) if error.may_have_applied() => super::Outcome::Unknown,
            Err(_) => super::Outcome::Failed,
        };
        self.recorder.complete(number, outcome, (worker.stage.now_ns)());
    }

    async fn read(&self, worker: &Worker) -> Option<Reply> {
        let topology = worker.client.topology();
        let read = async {
            let (entries, current) = read_history_and_topology(&topology).await?;
            let problem = find_contradiction(&entries, &current);
            let mut changes: Vec<(u64, String)> = Vec::new();
            for entry in entries.into_iter().filter(|entry| !entry.change.reason.is_empty()) {
                if changes.last().is_none_or(|(revision, _)| *revision != entry.revision) {
                    changes.push((entry.revision, entry.change.reason));
                }
            }
            Ok(Some(Reply::Read { changes, problem }))
        };
        worker.record(&self.recorder, Call::Read, read).await
    }
}

/// Reads the whole history, and the topology at the revision where the history ends.
async fn read_history_and_topology(topology: &Handle) -> Result<(Vec<HistoryEntry>, MeshTopology)> {
    loop {
        let mut entries = Vec::new();
        let mut page = PageRequest { limit: 1_000, ..PageRequest::default() };
        loop {
            let found = topology.history(0, page.clone()).await?;
            entries.extend(found.items);
            page.cursor = found.next_cursor;
            if page.cursor.is_empty() {
                break;
            }
        }
        let current = topology.show(&topology.mesh_by_name(MESH).await?.value.id).await?;
        // If the revisions differ, another client changed the mesh between the two reads.
        if entries.last().is_some_and(|last| last.revision == current.changed) {
            return Ok((entries, current));
        }
    }
}

/// Finds a contradiction: an edit that does not follow from the previous one, a mesh that differs from its history, a
/// route to a missing node, or a change that was made while another one awaited confirmation.
fn find_contradiction(entries: &[HistoryEntry], current: &MeshTopology) -> Option<String> {
    let mut items: BTreeMap<&str, &Item> = BTreeMap::new();
    let mut unconfirmed_revision = None;
    let own = entries.iter().filter(|entry| !entry.change.author.ends_with(super::presence::AUTHOR));
    for HistoryEntry { revision, change, .. } in own {
        match (unconfirmed_revision, &change.cause) {
            (Some(at), Cause::ApplyUnconfirmed(_)) if at == *revision => {}
            (None, Cause::ApplyUnconfirmed(_)) => unconfirmed_revision = Some(*revision),
            (Some(at), Cause::Confirm(of)) if of == &at => unconfirmed_revision = None,
            (Some(_), Cause::Unconfirmed(_) | Cause::Rollback(_)) => unconfirmed_revision = None,
            (Some(at), cause) => return Some(format!("{cause:?} at {revision} while the change at {at} waited")),
            (None, _) => {}
        }
        for edit in &change.edits {
            let Some(id) = edit.item().map(Item::id) else { continue };
            if items.get(id).copied() != edit.before.as_ref() {
                return Some(format!("at revision {revision} {id} was not what the change before had left"));
            }
            match &edit.after {
                Some(item) => items.insert(id, item),
                None => items.remove(id),
            };
        }
    }
    let count = items.len();
    let exists = |item: Item| items.get(item.id()) == Some(&&item);
    let nodes = current.nodes.iter().all(|node| exists(Item::Node(node.clone())));
    let routes = current.routes.iter().all(|route| exists(Item::Route(route.clone())));
    if !nodes || !routes || count != 1 + current.nodes.len() + current.routes.len() {
        return Some(format!("the mesh at revision {} is not what its history says", current.changed));
    }
    let member = |id: &String| current.nodes.iter().any(|node| node.id == *id);
    let dangling = current.routes.iter().find(|route| !member(&route.source_node_id) || !member(&route.target_node_id));
    dangling.map(|route| format!("{} leads to a node that is not there", route.id))
}

impl Workload for Topology {
    fn name(&self) -> &'static str {
        "topology"
    }

    fn prepare(self: Arc<Self>, client: Client) -> BoxFuture<'static, Result<()>> {
        Box::pin(async move {
            match client.topology().apply(ring(0, 4), None).await {
                // Another client was faster.
                Ok(_) | Err(Error::Refused(_)) => Ok(()),
                Err(error) => Err(error),
            }
        })
    }

    fn work(self: Arc<Self>, mut worker: Worker) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            while worker.next().await {
                if worker.rng.random_bool(0.05) {
                    self.read(&worker).await;
                } else {
                    self.change(&mut worker).await;
                }
            }
        })
    }

    fn conclude(self: Arc<Self>, worker: Worker) -> BoxFuture<'static, Result<()>> {
        Box::pin(async move {
            while self.read(&worker).await.is_none() {}
            Ok(())
        })
    }

    fn verdict(&self) -> Verdict {
        topology::check(&self.recorder.history())
    }

    fn histories(&self) -> Vec<&dyn Recorded> {
        vec![&self.recorder]
    }
}
