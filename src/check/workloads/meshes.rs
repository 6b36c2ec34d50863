//! Mail in two meshes whose nodes have the same names. Engines send, route, publish and request, and try forgeries. An operator
//! renames, drains and removes nodes, changes routes and limits, and rolls back.

use std::{
    collections::BTreeMap,
    sync::{
        Arc, Mutex,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use futures_util::future::{BoxFuture, join, join_all};
use meshstore_api::{
    Result,
    model::{mail::UNDELIVERABLE_HEADER, presence::DRAINED},
};
use meshstore_client::{
    Client, Delivery, Engine, ReadMode,
    mailbox::{Mail, MailboxSettings, WhenFull},
    presence::Link,
    topology::{Item, JoinPolicy, MeshChange, NodeChange, NodeSpec, RouteChange, RouteSpec, Spec, Topology},
};
use rand::{RngExt, rngs::StdRng, seq::IndexedRandom};
use tokio::time::Instant;

use super::{Worker, Workload, number, presence::AUTHOR};
use crate::history::{
    Recorded, Recorder, Verdict,
    meshes::{self, Call, Fate, LOSSY, MESHES, NODES, Packet, Reply, Site, Way},
};

const SUBJECT: &str = "meshes.news";
const KEYS: u64 = 2;
const TTL: Duration = Duration::from_secs(5);
const CLAIM_TIME: Duration = Duration::from_secs(1);
const REQUEST_TIMEOUT: Duration = Duration::from_millis(300);
/// Mail that does not move for this long is considered stuck.
const IDLE_TIMEOUT: Duration = Duration::from_secs(15);

#[derive(Default)]
pub(super) struct Meshes {
    recorder: Recorder<Call, Reply>,
    packets: AtomicU64,
    /// The ids of the accepted packets, by their numbers.
    accepted: Mutex<BTreeMap<u64, String>>,
    /// The engines that are believed to be present. Any client acts through them.
    engines: Mutex<BTreeMap<Site, Arc<Engine>>>,
    /// Revisions to roll back to. At the first, both meshes are whole.
    revisions: Mutex<Vec<u64>>,
}

/// The two names between which the operator renames a node.
fn names(site: Site) -> [String; 2] {
    [site.name(), format!("{}-renamed", site.name())]
}

/// Another node of the same mesh, counted along the ring.
fn neighbour(site: Site, distance: usize) -> Site {
    Site { node: (site.node + distance) % NODES, ..site }
}

fn random_site(rng: &mut StdRng) -> Site {
    Site { mesh: rng.random_range(0..MESHES.len()), node: rng.random_range(0..NODES) }
}

fn ring(mesh: usize) -> Spec {
    let sites = || Site::all().filter(move |site| site.mesh == mesh);
    let change = NodeChange { ip_address: Some("10.0.0.1".into()), ..NodeChange::default() };
    let route = |site: Site| RouteSpec {
        source: site.name(),
        target: neighbour(site, 1).name(),
        change: RouteChange { bidirectional: Some(true), ..RouteChange::default() },
    };
    Spec {
        mesh: MESHES[mesh].into(),
        mesh_change: MeshChange { join: Some(JoinPolicy::Open), ..MeshChange::default() },
        nodes: sites().map(|site| NodeSpec { name: site.name(), region: None, change: change.clone() }).collect(),
        routes: sites().map(route).collect(),
        ..Spec::default()
    }
}

fn operator(client: &Client) -> Topology {
    client.topology().by(AUTHOR, "")
}

/// Reports the links to both neighbours, whatever they are called.
async fn report_links(engine: &Engine, site: Site, latency: Duration) -> Result<()> {
    let peers = [1, NODES - 1].into_iter().flat_map(|distance| names(neighbour(site, distance)));
    engine.presence().report_links(peers.map(|peer| (peer, Link::up().latency(latency)))).await.map(drop)
}

fn origin(delivery: &Delivery) -> String {
    let origin = &delivery.envelope().origin;
    if origin.is_empty() { &delivery.message().from } else { origin }.clone()
}

impl Meshes {
    /// The engine of a node, which joins if there is none; `None` if that fails.
    async fn engine(&self, worker: &Worker, site: Site) -> Option<Arc<Engine>> {
        if let Some(engine) = self.engines.lock().unwrap().get(&site) {
            return Some(Arc::clone(engine));
        }
        for name in names(site) {
            let Ok(engine) = worker.client.engine(MESHES[site.mesh], name).ttl(TTL).claim_time(CLAIM_TIME).join().await
            else {
                continue;
            };
            // Links that are missing are reported later.
            drop(report_links(&engine, site, Duration::from_millis(1)).await);
            let engine = Arc::new(engine);
            self.engines.lock().unwrap().insert(site, Arc::clone(&engine));
            return Some(engine);
        }
        None
    }

    fn stop_engine(&self, site: Site) {
        self.engines.lock().unwrap().remove(&site);
    }

    async fn send(&self, worker: &mut Worker, from: Site) {
        let Some(engine) = self.engine(worker, from).await else { return };
        let way = match worker.rng.random_range(0..10) {
            0..2 => Way::Direct(random_site(&mut worker.rng)),
            2..8 => Way::Routed(neighbour(from, worker.rng.random_range(1..=2))),
            8 => Way::Published,
            _ => Way::Request(random_site(&mut worker.rng)),
        };
        let key = worker.rng.random_range(0..KEYS);
        let packet = Packet { number: self.packets.fetch_add(1, Ordering::SeqCst), from, way, key };
        let name = |to: Site| if to.mesh == from.mesh { to.name() } else { to.qualified_name() };
        let (mailbox, content) = (engine.mailbox(), packet.number.to_string());
        let mail = match way {
            Way::Direct(to) => mailbox.mail_to(name(to), content),
            Way::Routed(to) => mailbox.mail_to(engine.address(), content).with_destination(to.name()),
            Way::Published => mailbox.publication(SUBJECT, content),
            Way::Request(to) => {
                let request = async {
                    let reply = mailbox.request(name(to), content, REQUEST_TIMEOUT).await?;
                    Ok(Some(Reply::Replied { packet: number(&reply.content), from: reply.from }))
                };
                let serve = self.consume(worker, to, REQUEST_TIMEOUT);
                join(worker.record(&self.recorder, Call::Send(packet), request), serve).await;
                return;
            }
        };
        let send = async {
            let mut committed = mailbox.commit_mail(vec![mail.with_ordering_key(format!("{way:?}{key}"))]).await?;
            self.accepted.lock().unwrap().insert(packet.number, committed.receipts.remove(0).id);
            Ok(Some(Reply::Sent { revision: committed.revision }))
        };
        if worker.record(&self.recorder, Call::Send(packet), send).await.is_none() {
            self.stop_engine(from);
        }
    }

    /// Receives once, and handles or forwards what it gets. Returns how many messages that were.
    async fn consume(&self, worker: &Worker, at: Site, wait: Duration) -> usize {
        let Some(engine) = self.engine(worker, at).await else { return 0 };
        let has_arrived = |delivery: &Delivery| {
            let destination = &delivery.envelope().destination;
            destination.is_empty() || names(at).contains(destination)
        };
        let (mut arrived, mut in_transit) = (Vec::new(), Vec::new());
        let receive = async {
            (arrived, in_transit) = engine.mailbox().receive(20, wait).await?.into_iter().partition(has_arrived);
            let packets = arrived.iter().filter(|delivery| !is_notice(delivery));
            Ok(Some(Reply::Received(packets.map(|one| (number(&one.message().content), origin(one))).collect())))
        };
        if worker.record(&self.recorder, Call::Receive { at }, receive).await.is_none() {
            self.stop_engine(at);
        }
        if !in_transit.is_empty() {
            // If this fails, the messages are delivered again.
            drop(engine.mailbox().forward_transit(in_transit.iter().map(Delivery::claim).collect(), false).await);
        }
        join_all(arrived.iter().map(|delivery| self.handle(worker, at, delivery))).await;
        arrived.len() + in_transit.len()
    }

    async fn handle(&self, worker: &Worker, at: Site, delivery: &Delivery) {
        if is_notice(delivery) {
            // The trace of its packet shows what went wrong.
            return drop(delivery.ack().await);
        }
        let content = delivery.message().content.clone();
        let call = Call::Ack { at, packet: number(&content) };
        if delivery.is_request() {
            let reply = Mail::new(at.address(), &delivery.envelope().reply_to, content.clone());
            self.forge(worker, "a reply without the request's claim", reply).await;
        }
        let ack = async {
            match delivery.is_request() {
                true => drop(delivery.reply(content).await?),
                false => drop(delivery.ack().await?),
            }
            Ok(Some(Reply::Done))
        };
        worker.record(&self.recorder, call, ack).await;
    }

    async fn forge(&self, worker: &Worker, what: &'static str, mail: Mail) {
        let send = async { worker.client.mailboxes().commit_mail(vec![mail]).await.map(|_| Some(Reply::Done)) };
        worker.record(&self.recorder, Call::Forge(what), send).await;
    }

    async fn change_node(&self, worker: &mut Worker, site: Site) {
        let topology = operator(&worker.client);
        let [first_name, second_name] = names(site);
        let verb = *["rename", "rename", "drain", "remove"].choose(&mut worker.rng).unwrap();
        let change = async {
            let mesh_id = topology.mesh_by_name(MESHES[site.mesh]).await?.value.id;
            let mut nodes = topology.nodes(&mesh_id).await?.into_iter().map(|node| node.value);
            let Some(node) = nodes.find(|node| names(site).contains(&node.name)) else { return Ok(None) };
            let name = Some(if node.name == first_name { second_name } else { first_name });
            let written = match verb {
                "rename" => {
                    topology.modify_node(&mesh_id, &node.id, NodeChange { name, ..NodeChange::default() }).await?
                }
                "drain" => {
                    let change = NodeChange { status: Some(DRAINED), ..NodeChange::default() };
                    topology.modify_node(&mesh_id, &node.id, change).await?
                }
                _ => topology.leave_mesh(&mesh_id, &node.id).await?,
            };
            self.revisions.lock().unwrap().push(written.revision);
            Ok(Some(Reply::Done))
        };
        worker.record(&self.recorder, Call::Operate(format!("{verb} {}", site.qualified_name())), change).await;
    }

    /// Returns whether it has succeeded.
    async fn roll_back(&self, worker: &Worker, mesh: usize, revision: u64) -> bool {
        let topology = operator(&worker.client);
        let rollback = async {
            let mesh_id = topology.mesh_by_name(MESHES[mesh]).await?.value.id;
            let edits = topology.rollback_mesh(MESHES[mesh], revision).await?.edits;
            let foreign =
                edits.iter().filter(|edit| matches!(edit.item(), Some(Item::Node(node)) if node.mesh_id != mesh_id));
            Ok(Some(Reply::RolledBack { foreign_edits: foreign.count() }))
        };
        worker.record(&self.recorder, Call::Rollback { mesh, revision }, rollback).await.is_some()
    }

    /// Returns whether it has succeeded.
    async fn limit(&self, worker: &Worker, site: Site, max_messages: Option<u64>) -> bool {
        let when_full = if site == LOSSY { WhenFull::DropOldest } else { WhenFull::Refuse };
        let configure = async {
            let settings = MailboxSettings { max_messages, when_full, ..MailboxSettings::default() };
            worker.client.mailbox(site.qualified_name()).configure(settings).await.map(|_| Some(Reply::Done))
        };
        let call = Call::Operate(format!("limit {} to {max_messages:?}", site.qualified_name()));
        worker.record(&self.recorder, call, configure).await.is_some()
    }

    async fn operate(&self, worker: &mut Worker, site: Site) {
        match worker.rng.random_range(0..12) {
            0..4 => self.change_node(worker, site).await,
            4..7 => {
                let revisions = self.revisions.lock().unwrap().clone();
                let at = if worker.rng.random_ratio(1, 4) { worker.rng.random_range(0..revisions.len()) } else { 0 };
                self.roll_back(worker, site.mesh, revisions[at]).await;
            }
            7 => {
                let max_messages = worker.rng.random_bool(0.5).then_some(3);
                self.limit(worker, site, max_messages).await;
            }
            8 => self.stop_engine(site),
            9 => {
                let notice = Mail::new("forger", site.address(), "0").with_header(UNDELIVERABLE_HEADER, "expired");
                self.forge(worker, "a notice of the store", notice).await;
            }
            _ => {
                // Another path may become the cheapest.
                let latency = Duration::from_millis(worker.rng.random_range(1..200));
                if let Some(engine) = self.engine(worker, site).await {
                    drop(report_links(&engine, site, latency).await);
                }
            }
        }
    }

    /// Makes both meshes whole, without limits. It is repeated, since an operator's call without a response may still be applied.
    async fn restore(&self, worker: &Worker) {
        let whole = self.revisions.lock().unwrap()[0];
        for mesh in 0..MESHES.len() {
            while !self.roll_back(worker, mesh, whole).await {}
        }
        for site in Site::all() {
            while !self.limit(worker, site, None).await {}
        }
        for site in Site::all() {
            if let Some(engine) = self.engine(worker, site).await
                && report_links(&engine, site, Duration::from_millis(1)).await.is_err()
            {
                self.stop_engine(site);
            }
        }
    }

    /// Consumes until all mailboxes are empty, or nothing moves any more.
    async fn drain(&self, worker: &Worker, reader: &Client) {
        let mut idle_since = Instant::now();
        while idle_since.elapsed() < IDLE_TIMEOUT {
            self.restore(worker).await;
            let consume_all = || join_all(Site::all().map(|at| self.consume(worker, at, Duration::from_millis(50))));
            while consume_all().await.iter().any(|count| *count > 0) {
                idle_since = Instant::now();
            }
            // One read, since routed mail moves between the mailboxes.
            let is_ours = |mailbox: &str| Site::all().any(|site| site.address() == mailbox);
            match reader.mailboxes().list_all("").await {
                Ok(all) if all.iter().all(|status| status.depth() == 0 || !is_ours(&status.mailbox)) => return,
                // What is left is claimed, delayed or parked, and only time makes it deliverable again.
                _ => tokio::time::sleep(CLAIM_TIME / 2).await,
            }
        }
    }

    async fn trace(&self, worker: &Worker, reader: &Client, packet: u64, id: &str) {
        let trace = async || {
            let fates = reader.messages().trace(id).await?.fates.into_iter().filter(|fate| fate.state != "deleted");
            let fates =
                fates.map(|fate| Fate { mailbox: fate.mailbox, state: fate.state, explanation: fate.explanation });
            Ok(Some(Reply::Traced(fates.collect())))
        };
        while worker.record(&self.recorder, Call::Trace { packet }, trace()).await.is_none() {}
    }
}

fn is_notice(delivery: &Delivery) -> bool {
    delivery.envelope().headers.contains_key(UNDELIVERABLE_HEADER)
}

impl Workload for Meshes {
    fn name(&self) -> &'static str {
        "meshes"
    }

    fn prepare(self: Arc<Self>, client: Client) -> BoxFuture<'static, Result<()>> {
        Box::pin(async move {
            for mesh in 0..MESHES.len() {
                operator(&client).apply(ring(mesh), None).await?;
            }
            let mut revision = 0;
            for site in Site::all() {
                revision = client.mailbox(site.address()).subscribe(SUBJECT).await?.revision;
            }
            self.revisions.lock().unwrap().push(revision);
            Ok(())
        })
    }

    fn work(self: Arc<Self>, mut worker: Worker) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            while worker.next().await {
                let site = random_site(&mut worker.rng);
                match worker.rng.random_range(0..10) {
                    0 => self.operate(&mut worker, site).await,
                    1..5 => self.send(&mut worker, site).await,
                    _ => drop(self.consume(&worker, site, Duration::ZERO).await),
                }
            }
        })
    }

    fn conclude(self: Arc<Self>, worker: Worker) -> BoxFuture<'static, Result<()>> {
        Box::pin(async move {
            // Their clients have stopped.
            self.engines.lock().unwrap().clear();
            let reader = worker.client.clone().with_read(ReadMode::Linearizable);
            self.drain(&worker, &reader).await;
            self.engines.lock().unwrap().clear();
            let accepted = Vec::from_iter(self.accepted.lock().unwrap().clone());
            for batch in accepted.chunks(32) {
                join_all(batch.iter().map(|(packet, id)| self.trace(&worker, &reader, *packet, id))).await;
            }
            Ok(())
        })
    }

    fn verdict(&self) -> Verdict {
        meshes::check(&self.recorder.history())
    }

    fn histories(&self) -> Vec<&dyn Recorded> {
        vec![&self.recorder]
    }
}
