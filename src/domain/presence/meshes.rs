//! An in-memory snapshot of the observed state of all meshes at one revision. The leader uses it to route mail and
//! resolve services.
//!
//! An engine therefore needs no copy of the graph to forward mail. If each had a copy, every join in a mesh of `n`
//! engines would be sent `n` times.

use std::{
    collections::{BTreeMap, HashMap, HashSet},
    sync::{Arc, Mutex, OnceLock, PoisonError},
};

use meshstore_api::{
    Error, Result,
    model::{
        ScopeId, kind,
        paths::{HopTable, RoutingTable},
        presence::{DRAINED, Graph},
        service::{Selector, Service, prefer_healthy},
        topology::{Item, ItemKind, Node},
        transaction::Compare,
    },
};
use meshstore_core::View;
use meshstore_store::codec::Kind;

use super::{
    StoredPresence,
    engine::{self, StoredEngine},
    for_each_record, instances, links,
};
use crate::{
    Write,
    mesh::mailbox::{
        Now,
        routing::{NextHop, Route},
        send::ServiceLookup,
    },
    topology::{
        PRESENCES, address, item,
        owners::{self, Member, Owner},
        read,
        tombstone::{self, Tombstone},
    },
};

/// The scopes that [`Meshes`] are read from.
pub const SCOPES: [ScopeId; 4] = [item::SCOPE, PRESENCES, engine::SCOPE, links::SCOPE];
/// Max entries in the cached routing tables of a mesh.
const CACHED_ROUTES: usize = 1 << 18;
/// Up to this many nodes, reading all meshes is cheap enough to be done after every change.
const FEW_NODES: u64 = 200;

/// All meshes.
#[derive(Default)]
pub struct Meshes {
    revision: u64,
    by_id: BTreeMap<String, Mesh>,
}

/// One mesh.
#[derive(Default)]
pub struct Mesh {
    pub(super) id: String,
    /// Its name.
    pub name: String,
    pub(super) graph: Graph,
    /// The running engines, by node id.
    pub(super) engines: BTreeMap<String, StoredEngine>,
    hops: OnceLock<HopTable>,
    /// The hops if every node forwards.
    all_hops: OnceLock<HopTable>,
    /// Cached routing tables, by the name of the source node.
    routes: Mutex<HashMap<String, Arc<RoutingTable>>>,
    ranks: Mutex<CachedRanks>,
}

/// The instances of a service, by the ids of their nodes. Each has the number of shorter distances at which there are others.
type Ranks = BTreeMap<String, u32>;
/// By the id of the sender and the selector.
type CachedRanks = HashMap<(Option<String>, String), Arc<Ranks>>;

impl Meshes {
    /// Reads all meshes in one pass.
    pub fn read(view: &View) -> Result<Self> {
        let mut meshes = Self::default();
        let mut mesh_ids = HashMap::new();
        // In id order, nodes come before routes.
        for_each_record(view, item::SCOPE, |key, record| {
            let id = item::id_of(key);
            if !["mesh_", "node_", "route_"].iter().any(|prefix| id.starts_with(prefix)) {
                return Ok(());
            }
            match item::decode(view, key, record)? {
                Item::Mesh(mesh) => meshes.entry(&id).name = mesh.name,
                Item::Node(node) => {
                    mesh_ids.insert(id.clone(), node.mesh_id.clone());
                    meshes.entry(&node.mesh_id).graph.nodes.insert(id, node);
                }
                Item::Route(route) => {
                    if let Some(mesh_id) = mesh_ids.get(&route.source_node_id) {
                        meshes.entry(mesh_id).graph.routes.insert(id, route);
                    }
                }
                Item::Region(_) => {}
            }
            Ok(())
        })?;
        for_each_record(view, PRESENCES, |key, record| {
            let stored: StoredPresence = super::decode(view, Kind::Presence, key, record)?;
            let graph = &mut meshes.entry(&stored.mesh_id).graph;
            graph.presences.insert(item::id_of(key), stored.into_info(item::id_of(key), record));
            Ok(())
        })?;
        for_each_record(view, engine::SCOPE, |key, record| {
            let engine = StoredEngine::decode(view, key, record)?;
            meshes.entry(&engine.mesh_id).engines.insert(item::id_of(key), engine);
            Ok(())
        })?;
        meshes.read_links(view)?;
        Ok(meshes)
    }

    /// Catches up with a view. Link reports are frequent, and are applied in place; any other change has everything read again.
    /// `last_change` returns the revision at which a scope was last changed, as of the view or later.
    pub fn update(&mut self, view: &View, last_change: impl Fn(ScopeId) -> u64) -> Result<()> {
        let changed: Vec<ScopeId> = SCOPES.into_iter().filter(|scope| last_change(*scope) > self.revision).collect();
        match changed[..] {
            [] => {}
            [links::SCOPE] => self.read_links(view)?,
            _ => *self = Self::read(view)?,
        }
        Ok(())
    }

    /// Decodes the link reports that are newer than this snapshot, drops those that are gone, and moves it to the view's revision.
    fn read_links(&mut self, view: &View) -> Result<()> {
        let mut reporters = HashSet::new();
        for_each_record(view, links::SCOPE, |key, record| {
            reporters.insert(item::id_of(key));
            if record.mod_revision > self.revision {
                let reports = links::decode(view, key, record)?;
                let mesh = self.entry(&reports.mesh_id);
                mesh.graph.links.insert(item::id_of(key), reports.links);
                mesh.forget_paths();
            }
            Ok(())
        })?;
        for mesh in self.by_id.values_mut() {
            if mesh.graph.links.extract_if(.., |node_id, _| !reporters.contains(node_id)).count() > 0 {
                mesh.forget_paths();
            }
        }
        self.revision = view.revision();
        Ok(())
    }

    fn entry(&mut self, mesh_id: &str) -> &mut Mesh {
        self.by_id.entry(mesh_id.into()).or_insert_with(|| Mesh { id: mesh_id.into(), ..Mesh::default() })
    }

    /// The revision at which they were read.
    pub fn revision(&self) -> u64 {
        self.revision
    }

    /// How long this snapshot may still be used after the state has changed, in milliseconds. This bounds the share of
    /// time spent rereading it.
    pub fn max_lag_ms(&self) -> u64 {
        self.iter().map(|mesh| mesh.graph.nodes.len() as u64).sum::<u64>().saturating_sub(FEW_NODES) / 4
    }

    /// The mesh with this id.
    pub fn get(&self, mesh_id: &str) -> Option<&Mesh> {
        self.by_id.get(mesh_id)
    }

    /// Each mesh.
    pub fn iter(&self) -> impl Iterator<Item = &Mesh> {
        self.by_id.values()
    }

    /// The next hop from a node for a message that was sent at a revision. This snapshot may be older than the view, so the view
    /// decides which nodes exist.
    pub(super) fn next_hop(&self, view: &View, from: &Owner, destination: &str, sent_at: u64) -> Result<NextHop> {
        let destination_id = match owners::destination(view, &from.address, destination)? {
            // The message is for a removed node, whose name another has now.
            Some(Member::Node(node))
                if Tombstone::at(view, &node.address)?.is_some_and(|removed| removed.revision() > sent_at) =>
            {
                return Ok(NextHop::NoSuchNode);
            }
            Some(Member::Node(node)) => node.node_id.clone(),
            Some(Member::Removed(tombstone)) if !tombstone.has_ended() => return Ok(NextHop::NoPath),
            Some(Member::Removed(_)) | None => return Ok(NextHop::NoSuchNode),
        };
        if let Some(mesh) = self.get(&from.mesh_id)
            // Most parked mail is for absent nodes, and needs no search.
            && mesh.graph.presences.contains_key(&destination_id)
            && let Some((from_node, destination)) = mesh.graph.nodes.get(&from.node_id).zip(mesh.graph.nodes.get(&destination_id))
            && let Some(hop) = mesh.next_hop(from_node, destination)
            && let Some(hop_id) = read::node_id_in_mesh(view, &from.mesh_id, hop)?
            && let Some(address) = address::stored(view, &hop_id)?
        {
            return Ok(NextHop::Node { address, transit_id: (hop_id != destination_id).then_some(hop_id) });
        }
        Ok(NextHop::NoPath)
    }

    /// The instances that take the mail in a service's mailbox and that a sender can reach, with their mesh. For a sender outside of
    /// the mesh, all are equally near.
    fn instances(&self, view: &View, mailbox: &str, sender: &str) -> Result<Option<(&Mesh, Arc<Ranks>)>> {
        let Some((mesh_id, selector)) = Selector::of_mailbox(mailbox) else { return Ok(None) };
        let Some(mesh) = self.get(mesh_id) else { return Ok(None) };
        let sender = owners::at(view, sender)?.and_then(|sender| mesh.graph.nodes.get(&sender.node_id));
        Ok(Some((mesh, mesh.ranks(sender, selector))))
    }

    /// Whether a sender can reach an instance that takes the mail in a service's mailbox.
    pub fn has_instance(&self, view: &View, mailbox: &str, sender: &str) -> Result<bool> {
        Ok(self.instances(view, mailbox, sender)?.is_some_and(|(_, ranks)| !ranks.is_empty()))
    }

    /// At how many different distances from a sender there are instances that are nearer than the one at an address.
    pub fn rank(&self, view: &View, mailbox: &str, instance: &str, sender: &str) -> Result<u32> {
        let Some((_, ranks)) = self.instances(view, mailbox, sender)? else { return Ok(0) };
        let own = owners::at(view, instance)?.and_then(|instance| ranks.get(&instance.node_id));
        Ok(own.copied().unwrap_or_else(|| ranks.values().max().map_or(0, |last| last + 1)))
    }

    /// The name of one of the nearest instances. Below the feature level 27 its own mailbox gets the message, since an older leader
    /// would deliver nothing from that of the service.
    ///
    /// Errors: `InvalidArgument` without a mesh; `NotFound`.
    pub fn resolve(&self, view: &View, lookup: ServiceLookup<'_>) -> Result<String> {
        let missing = || Error::NotFound { kind: kind::SERVICE, name: lookup.service.into() };
        let mailbox = instances::mailbox_for(view, lookup)?;
        let (mesh, ranks) = self.instances(view, &mailbox, lookup.sender)?.ok_or_else(missing)?;
        let nearest: Vec<_> =
            ranks.iter().filter(|(_, rank)| **rank == 0).filter_map(|(id, _)| mesh.graph.nodes.get(id)).collect();
        let chosen = lookup.hash.checked_rem(nearest.len() as u64).and_then(|position| nearest.get(position as usize));
        chosen.map(|node| node.name.clone()).ok_or_else(missing)
    }
}

/// Routes messages of a node. `meshes` is called only if there is a message to route. Errors: `InvalidArgument`;
/// `NotFound` for the node.
pub fn route(view: &View, request: &Route, now: Now, meshes: impl Fn() -> Result<Arc<Meshes>>) -> Result<Write> {
    let mailbox = request.claims.mailbox();
    let node = owners::at(view, mailbox)?.ok_or_else(|| item::missing(ItemKind::Node, mailbox))?;
    let cached_meshes = OnceLock::new();
    let mut write = request.decide(view, now, |destination, sent_at| {
        cached_meshes.get_or_init(&meshes).clone()?.next_hop(view, &node, destination, sent_at)
    })?;
    // A destination may be removed before the write is applied.
    write.guards.push(Compare::unchanged_since(tombstone::SCOPE, view.revision()));
    Ok(write)
}

impl Mesh {
    /// Each running engine, with its ready services unless its node is drained.
    pub fn advertised(&self) -> impl Iterator<Item = (&Node, Vec<Service>)> {
        self.running().map(|(node, engine)| {
            (node, engine.services().into_iter().filter(|service| service.ready && node.status != DRAINED).collect())
        })
    }

    fn running(&self) -> impl Iterator<Item = (&Node, &StoredEngine)> {
        self.engines.iter().filter_map(|(node_id, engine)| Some((self.graph.nodes.get(node_id)?, engine)))
    }

    /// Whether a node that is present forwards mail. One that has joined without a runner may have a loop of its own.
    pub(super) fn forwards(&self, node_id: &str) -> bool {
        self.engines.get(node_id).is_none_or(|engine| engine.has_handler)
    }

    /// Drops all that was computed from the links.
    fn forget_paths(&mut self) {
        self.hops = OnceLock::new();
        self.all_hops = OnceLock::new();
        self.routes = Mutex::default();
        self.ranks = Mutex::default();
    }

    fn hops(&self) -> &HopTable {
        self.hops.get_or_init(|| HopTable::new(&self.graph, |node| self.forwards(&node.id)))
    }

    /// The name of the node to which one passes the mail for another.
    fn next_hop(&self, from: &Node, to: &Node) -> Option<&str> {
        let next_hop = self.hops().next_hop(&self.routes_from(&from.name), &to.name);
        if next_hop.is_some() || self.forwards(&from.id) {
            return next_hop;
        }
        // A node that routes without a handler is a program beside `mesh up`, and so may the others be.
        let all_hops = self.all_hops.get_or_init(|| HopTable::new(&self.graph, |_| true));
        all_hops.next_hop(&all_hops.routes_from(&from.name), &to.name)
    }

    fn routes_from(&self, name: &str) -> Arc<RoutingTable> {
        let lock = || self.routes.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(routes) = lock().get(name) {
            return Arc::clone(routes);
        }
        let routes = Arc::new(self.hops().routes_from(name));
        let mut cached = lock();
        if cached.len() * self.graph.nodes.len() > CACHED_ROUTES {
            cached.clear();
        }
        cached.insert(name.into(), Arc::clone(&routes));
        routes
    }

    /// The nodes with a handler for a service that a sender can reach.
    fn ranks(&self, sender: Option<&Node>, selector: Selector<'_>) -> Arc<Ranks> {
        let lock = || self.ranks.lock().unwrap_or_else(PoisonError::into_inner);
        let question = (sender.map(|node| node.id.clone()), selector.to_string());
        if let Some(ranks) = lock().get(&question) {
            return Arc::clone(ranks);
        }
        let routes = sender.map(|node| self.routes_from(&node.name));
        let mut reachable = Vec::new();
        for (node, services) in self.advertised() {
            if self.forwards(&node.id)
                && let Some(service) = services.into_iter().find(|service| selector.matches(service))
                && let Some(cost) = routes.as_ref().map_or(Some(0), |routes| self.hops().cost(routes, &node.name))
            {
                reachable.push(((cost, node), service));
            }
        }
        prefer_healthy(&mut reachable);
        let mut by_cost: BTreeMap<u64, Vec<&Node>> = BTreeMap::new();
        for ((cost, node), _) in reachable {
            by_cost.entry(cost).or_default().push(node);
        }
        let ranked = by_cost.into_values().zip(0..);
        let ranks: Ranks =
            ranked.flat_map(|(nodes, rank)| nodes.into_iter().map(move |node| (node.id.clone(), rank))).collect();
        let mut cached = lock();
        if cached.len() * ranks.len().max(1) > CACHED_ROUTES {
            cached.clear();
        }
        Arc::clone(cached.entry(question).or_insert(Arc::new(ranks)))
    }
}
