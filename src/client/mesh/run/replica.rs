//! An engine's copy of the graph and the services of its mesh.
//!
//! It starts to watch the store only once the program first uses it, or if a cache file is configured. A graph in which
//! the engine itself is absent has no paths from the engine. So the copy skips such graphs, and keeps serving the last
//! usable one, together with its age. Changes are applied in place: the graph is copied only when the engine becomes
//! absent.

use std::{
    collections::BTreeMap,
    future::pending,
    sync::Arc,
    time::{Duration, SystemTime},
};

use meshstore_api::{
    Error, Result,
    error::Cause,
    model::{
        millis,
        presence::{DRAINED, Graph, PRESENCE_KEY_PREFIX},
        service::{NodeServices, Selector, Service, prefer_healthy},
        watch::Change,
    },
    proto::{convert::expected, v1},
};
use tokio::{
    sync::{Mutex, Notify, watch},
    task::spawn_blocking,
    time::{sleep, timeout},
};

use super::{
    cache::{CacheFile, Saved},
    control::{Control, is_transient},
    graph_revision, wall_time,
};
use crate::{
    Client, Event, Paths, ReadMode,
    mailbox::MAX_POLL_WAIT,
    mesh::paths::{self, GraphFeed},
};

/// The minimum time between two listings of the services.
const LISTING_INTERVAL: Duration = Duration::from_millis(20);
/// The pause after a listing is one interval for each node that has changed, but at most this many.
const MAX_LISTING_INTERVALS: usize = 10;
/// The minimum time between two writes of the cache file.
const SAVE_INTERVAL: Duration = Duration::from_secs(1);
/// How many more seconds a write waits for the graph to stop changing.
const MAX_SAVE_DELAY_S: u32 = 60;
/// Above this number of nodes, both intervals grow in proportion: a listing copies all services, and a write copies the whole graph.
const FEW_NODES: u32 = 100;

/// An instance of a service.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Instance {
    /// The name of its node.
    pub node: String,
    /// The IP address of that node.
    pub host: String,
    /// Its port; 0 if it has none.
    pub port: u16,
    /// Its tags.
    pub tags: Vec<String>,
    /// The cost of the path to it; 0 on the engine's own node.
    pub cost: u64,
}

/// The instances of a service.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Resolved {
    /// The nearest come first, and those with equal cost in order of their nodes' names, and then of their ports.
    pub instances: Vec<Instance>,
    /// How long ago the store last confirmed them: up to about 5 seconds while the engine is connected.
    pub age: Duration,
}

type ServicesByNode = Arc<BTreeMap<String, NodeServices>>;

/// The mesh as it was last seen.
#[derive(Clone, Debug)]
pub(super) struct Snapshot {
    pub(super) graph: Arc<Graph>,
    pub(super) services: ServicesByNode,
    pub(super) confirmed_at: SystemTime,
}

impl Snapshot {
    /// Whether the two differ at most in when they were seen.
    pub(super) fn has_content_of(&self, other: &Self) -> bool {
        let Graph { mesh_id, revision: _, nodes, routes, presences, links } = self.graph.as_ref();
        let has_same_graph = Arc::ptr_eq(&self.graph, &other.graph)
            || (*mesh_id == other.graph.mesh_id
                && *presences == other.graph.presences
                && *links == other.graph.links
                && *nodes == other.graph.nodes
                && *routes == other.graph.routes);
        has_same_graph && self.services == other.services
    }
}

/// The result of the last write of the cache file.
#[derive(Debug, Default)]
struct LastSave {
    saved: Option<Saved>,
    has_failed: bool,
}

/// The services as the store has last listed them.
#[derive(Clone, Debug)]
struct ServiceListing {
    services: ServicesByNode,
    at: SystemTime,
}

impl ServiceListing {
    fn age(&self) -> Duration {
        wall_time().duration_since(self.at).unwrap_or_default()
    }
}

#[derive(Debug)]
pub(super) struct Replica {
    cache: Option<CacheFile>,
    /// The services that go with the graph of `paths`. Holds an error only until the first graph has arrived.
    latest: watch::Sender<Option<Result<ServiceListing>>>,
    feed: GraphFeed,
    paths: Paths,
    /// The revision of the graph of `paths` when it was read, or last had a change that needs a report; 0 if it is from the file.
    applied: watch::Sender<u64>,
    requested: Notify,
    /// Locked while the cache file is written.
    saving: Arc<Mutex<LastSave>>,
}

impl Replica {
    /// Begins with the content of the cache file, if there is one.
    pub(super) fn new(node: &str, cache: Option<CacheFile>) -> Self {
        let (feed, paths) = Paths::with_feed(node);
        let replica = Self {
            cache,
            latest: watch::Sender::new(None),
            feed,
            paths,
            applied: watch::Sender::new(0),
            requested: Notify::new(),
            saving: Arc::default(),
        };
        if let Some(cache) = &replica.cache {
            replica.requested.notify_one();
            match cache.read() {
                Ok(Some(Snapshot { graph, services, confirmed_at })) => {
                    replica.feed.set(graph);
                    replica.latest.send_replace(Some(Ok(ServiceListing { services, at: confirmed_at })));
                }
                Ok(None) => {}
                Err(error) => tracing::warn!(path = %cache.path.display(), %error, "the cache file is ignored"),
            }
        }
        replica
    }

    fn listed(&self) -> Option<ServiceListing> {
        self.latest.borrow().clone()?.ok()
    }

    /// An interval, lengthened for the size of the mesh.
    fn scaled(&self, interval: Duration) -> Duration {
        let nodes = u32::try_from(self.paths.graph().nodes.len()).unwrap_or(u32::MAX);
        interval * nodes.max(FEW_NODES) / FEW_NODES
    }

    /// The revision of the graph; 0 before there is one.
    pub(super) fn revision(&self) -> u64 {
        self.paths.revision()
    }

    pub(super) fn age(&self) -> Option<Duration> {
        self.listed().as_ref().map(ServiceListing::age)
    }

    pub(super) fn applied(&self) -> watch::Receiver<u64> {
        self.applied.subscribe()
    }

    /// Waits for the first graph, and reads the latest services.
    async fn read<T>(&self, control: &Control, read: impl Fn(&ServiceListing) -> T) -> Result<T> {
        self.requested.notify_one();
        let mut latest = self.latest.subscribe();
        let first = async {
            let latest = latest.wait_for(Option::is_some).await.ok()?;
            latest.as_ref().map(|listed| listed.as_ref().map(read).map_err(Clone::clone))
        };
        let deadline = control.client.deadline;
        control.unless_ending(timeout(deadline, first)).await?.ok().flatten().unwrap_or_else(|| {
            let waiting_for = "the graph of the mesh, which needs a running engine or a cache file".into();
            Err(Error::DeadlineExceeded {
                cause: Cause::Other,
                deadline_ms: millis(deadline),
                waiting_for,
                may_have_applied: false,
            })
        })
    }

    pub(super) async fn paths(&self, control: &Control) -> Result<Paths> {
        expected("paths", self.read(control, |_| self.paths.share()).await?)
    }

    pub(super) async fn resolve(&self, control: &Control, selector: Selector<'_>) -> Result<Resolved> {
        self.read(control, |listed| Resolved {
            instances: self.instances(&listed.services, selector),
            age: listed.age(),
        })
        .await
    }

    fn instances(&self, services: &ServicesByNode, selector: Selector<'_>) -> Vec<Instance> {
        let graph = self.paths.graph();
        let tree = self.paths.tree();
        let instance = |NodeServices { node_id, token, .. }: &NodeServices, service: &Service| {
            graph.presences.get(node_id).filter(|presence| presence.token == *token)?;
            let node = graph.nodes.get(node_id).filter(|node| node.status != DRAINED)?;
            let cost = tree.path(&node.name)?.cost;
            let host = node.ip_address.clone();
            Some(Instance { node: node.name.clone(), host, port: service.port, tags: service.tags.clone(), cost })
        };
        let mut reachable = Vec::new();
        for node in services.values() {
            let selected = node.services.iter().filter(|service| service.ready && selector.matches(service));
            reachable.extend(selected.filter_map(|service| Some((instance(node, service)?, service))));
        }
        prefer_healthy(&mut reachable);
        let mut instances: Vec<Instance> = reachable.into_iter().map(|(instance, _)| instance).collect();
        instances.sort_by(|a, b| (a.cost, &a.node, a.port).cmp(&(b.cost, &b.node, b.port)));
        instances
    }

    /// Follows the mesh once the copy is requested.
    pub(super) async fn follow(&self, control: &Control, mesh_id: &str, node_id: &str) -> ! {
        self.requested.notified().await;
        let client = control.client.clone().with_read(ReadMode::Linearizable);
        loop {
            let listed = watch::Sender::new(None);
            let Err(error) = tokio::select! {
                biased;
                ended = self.follow_graph(&client, mesh_id, node_id, listed.subscribe()) => ended,
                ended = self.follow_services(control, mesh_id, &listed) => ended,
            };
            tracing::debug!(%error, "the graph is read again");
            if !is_transient(&error) && self.listed().is_none() {
                self.latest.send_replace(Some(Err(error)));
            }
            control.pause().await;
        }
    }

    async fn follow_graph(
        &self,
        client: &Client,
        mesh_id: &str,
        node_id: &str,
        mut listed: watch::Receiver<Option<ServiceListing>>,
    ) -> Result<!> {
        let presence_key = format!("{PRESENCE_KEY_PREFIX}{node_id}");
        let ends_presence = |change: &Change| matches!(change, Change::Graph(change) if change.item.is_none() && change.key == presence_key);
        let copy = || Graph::clone(&self.paths.graph());
        let (mut events, graph) = paths::watch_graph(client, mesh_id).await?;
        // The current graph is withheld from `paths` until the engine is present in it and the services have been
        // listed.
        let mut withheld = Some(graph);
        loop {
            if let Some(listed) = listed.borrow_and_update().clone()
                && withheld.as_ref().is_none_or(|graph| graph.presences.contains_key(node_id))
            {
                if let Some(graph) = withheld.take() {
                    self.feed.set(Arc::new(graph));
                    self.applied.send_replace(self.paths.revision());
                }
                self.latest.send_replace(Some(Ok(listed)));
            }
            let event = tokio::select! {
                biased;
                event = events.next() => event?,
                _ = listed.changed() => continue,
            };
            match event {
                Event::Changes { revision, changes, .. } if withheld.is_some() || changes.iter().any(ends_presence) => {
                    paths::advance(withheld.get_or_insert_with(copy), revision, changes);
                }
                Event::Changes { revision, changes, .. } => {
                    let needs_report = changes.iter().any(|change| graph_revision::needs_report(change, &presence_key));
                    self.feed.advance(revision, changes);
                    // The revision stays if the change was that of a route in another mesh.
                    if needs_report && self.paths.revision() == revision {
                        self.applied.send_replace(revision);
                    }
                }
                Event::Reset { .. } => {
                    withheld = Some(paths::catch_up(&mut events, withheld.unwrap_or_else(copy)).await?)
                }
                Event::Content { .. } | Event::Current { .. } | Event::Progress { .. } => {}
            }
        }
    }

    async fn follow_services(
        &self,
        control: &Control,
        mesh_id: &str,
        listed: &watch::Sender<Option<ServiceListing>>,
    ) -> Result<!> {
        let mut services = ServicesByNode::default();
        let mut request = v1::ListServicesRequest { mesh_id: mesh_id.into(), ..Default::default() };
        loop {
            let response = match control.client.long_poll(Duration::from_millis(request.wait_ms), request.clone()).await
            {
                // After an outage the store may have been restored from a backup, so all services are read again.
                Err(error) if is_transient(&error) => {
                    services = ServicesByNode::default();
                    request = v1::ListServicesRequest { mesh_id: mesh_id.into(), ..Default::default() };
                    control.pause().await;
                    continue;
                }
                response => response?,
            };
            let intervals = response.nodes.len().clamp(1, MAX_LISTING_INTERVALS) as u32;
            for node in response.nodes {
                Arc::make_mut(&mut services).insert(node.node_id.clone(), node.try_into()?);
            }
            request.after_revision = response.until_revision;
            request.wait_ms = 0;
            if response.until_revision == expected("header", response.header)?.revision {
                listed.send_replace(Some(ServiceListing { services: Arc::clone(&services), at: wall_time() }));
                request.wait_ms = millis(MAX_POLL_WAIT);
                // The long poll returns at the first change. Pausing lets a burst of changes arrive as one listing. Many changed
                // nodes are a sign of a larger burst, so they lengthen the pause.
                sleep(self.scaled(LISTING_INTERVAL) * intervals).await;
            }
        }
    }

    /// Keeps the cache file current.
    pub(super) async fn save_on_change(&self) -> ! {
        let mut latest = self.latest.subscribe();
        while self.cache.is_some() && latest.changed().await.is_ok() {
            self.save().await;
            let mut revision = self.paths.revision();
            sleep(self.scaled(SAVE_INTERVAL)).await;
            // Waits for a second without a change: while many engines join, each write would be outdated at once.
            for _ in 0..MAX_SAVE_DELAY_S {
                if std::mem::replace(&mut revision, self.paths.revision()) == revision {
                    break;
                }
                sleep(Duration::from_secs(1)).await;
            }
        }
        pending().await
    }

    /// Brings the cache file up to date, if there is one.
    pub(super) async fn save(&self) {
        let Some(cache) = self.cache.clone() else { return };
        // The write keeps the lock even if this future is dropped.
        let mut last = Arc::clone(&self.saving).lock_owned().await;
        let Some(ServiceListing { services, at }) = self.listed() else { return };
        let snapshot = Snapshot { graph: self.paths.graph(), services, confirmed_at: at };
        let path = cache.path.clone();
        let write = move || {
            let error = cache.save(snapshot, last.saved.take()).map(|saved| last.saved = Some(saved)).err();
            let had_failed = std::mem::replace(&mut last.has_failed, error.is_some());
            error.filter(|_| !had_failed)
        };
        if let Ok(Some(error)) = spawn_blocking(write).await {
            tracing::warn!(path = %path.display(), %error, "the cache file cannot be written");
        }
    }
}
