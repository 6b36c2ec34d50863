//! Running engines: processes that rejoin automatically, and the services that they advertise.

use std::collections::BTreeMap;

use meshstore_api::{
    Error, Result,
    error::Fault,
    limits,
    model::{
        Key, Record, Reference, ScopeId,
        keyspace::{INDEX_ROUTE_SOURCE, INDEX_ROUTE_TARGET},
        presence::{self, Link, Links},
        service::{self, ChangedServices, NodeServices, Service},
        topology::{Item, ItemKind, Node},
        transaction::Operation,
    },
};
use meshstore_core::View;
use meshstore_store::codec;
use serde::{Deserialize, Serialize};

use super::{
    Join, Joiner, Reporter, convergence,
    degradation::STALL,
    last_presence::{LastPresence, Process},
    links,
};
use crate::{
    Write,
    policy::Holder,
    topology::{ENGINES, item, read},
};

/// The records of running engines, by the ids of their nodes.
pub const SCOPE: ScopeId = ENGINES;
/// How much later than another process a process must have started to count as its successor, in milliseconds. This
/// covers the clock skew between leaders.
const START_TOLERANCE_MS: u64 = 2_000;

/// Marks a record that ends with `advertiser` and `problems`. No encoded length begins with this byte.
const WITH_DETAILS: &[u8] = b"\xFF";

/// Frozen.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct StoredEngine {
    pub(super) mesh_id: String,
    pub(super) has_handler: bool,
    pub(super) assumes_links: bool,
    /// In order of their names, and then of their ports.
    pub(super) services: Vec<StoredService>,
    /// The caller that has advertised the services; `None` without authentication, and below the feature level 27.
    #[serde(skip)]
    pub(super) advertiser: Option<Holder>,
    /// What the leader has [observed](super::degradation), by the names of the services.
    #[serde(skip)]
    pub(super) problems: BTreeMap<String, Problem>,
}

/// Why an instance is degraded. Frozen.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Problem {
    /// It asks for no mail. It stays ready, for the callers that [have no healthy instance](service::prefer_healthy).
    Stalled,
    /// Its grant is gone, so it is out of use.
    Denied,
}

impl Problem {
    fn describe(self, service: &str) -> String {
        match self {
            Self::Stalled => format!("has taken no mail for {STALL:?}: its handlers are busy or hung"),
            Self::Denied => format!("lacks the permission `{}`", service::rule(service)),
        }
    }
}

/// Frozen.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct StoredService {
    name: String,
    port: u16,
    tags: Vec<String>,
    ready: bool,
}

impl StoredEngine {
    pub(super) fn read(view: &View, node_id: &str) -> Result<Option<Self>> {
        let key = SCOPE.key(node_id.as_bytes());
        view.record(&key)?.map(|record| Self::decode(view, &key, &record)).transpose()
    }

    pub(super) fn decode(view: &View, key: &Key, record: &Record) -> Result<Self> {
        let Some(payload) = record.value.strip_prefix(WITH_DETAILS) else {
            return super::decode_payload(view, key, record);
        };
        let damaged = |error| view.fault(Fault::bug(format!("the record of an engine cannot be read: {error}")));
        let (engine, advertiser, problems) = codec::decode_payload(payload).map_err(damaged)?;
        Ok(Self { advertiser, problems, ..engine })
    }

    /// The services as they were advertised.
    fn advertised(&self) -> impl Iterator<Item = Service> {
        self.services.iter().map(|StoredService { name, port, tags, ready }| {
            tags.iter().fold(Service::new(name).port(*port).ready(*ready), Service::tag)
        })
    }

    /// The services that were advertised as ready, whatever the leader has observed.
    pub(super) fn offered(&self) -> Vec<Service> {
        self.advertised().filter(|service| service.ready).collect()
    }

    /// The services with their problems.
    pub(super) fn services(&self) -> Vec<Service> {
        let observe = |mut service: Service| {
            if let Some(problem) = self.problems.get(&service.name).filter(|_| service.ready) {
                service.problem = problem.describe(&service.name);
                service.ready = *problem == Problem::Stalled;
            }
            service
        };
        self.advertised().map(observe).collect()
    }

    /// This engine with other services. Errors: `InvalidArgument`.
    fn advertising(mut self, view: &View, services: &[Service], advertiser: Option<&Holder>) -> Result<Self> {
        service::check(services)?;
        let convert = |Service { name, port, tags, ready, .. }| StoredService { name, port, tags, ready };
        self.services = services.iter().cloned().map(convert).collect();
        self.services.sort_by(|a, b| (&a.name, a.port).cmp(&(&b.name, b.port)));
        self.advertiser = advertiser.filter(|_| !services.is_empty()).cloned();
        self.problems.retain(|name, problem| {
            *problem != Problem::Denied && services.iter().any(|service| service.name == *name)
        });
        self.problems.extend(self.denials(view)?);
        Ok(self)
    }

    /// The problems of the services whose grants the advertiser lacks.
    pub(super) fn denials(&self, view: &View) -> Result<BTreeMap<String, Problem>> {
        let mut denials = BTreeMap::new();
        let Some(advertiser) = &self.advertiser else { return Ok(denials) };
        for Service { name, .. } in self.offered() {
            if !advertiser.may(view, &service::rule(&name))? {
                denials.insert(name, Problem::Denied);
            }
        }
        Ok(denials)
    }

    pub(super) fn put(&self, node_id: &str) -> Operation {
        let value = match self.advertiser.is_none() && self.problems.is_empty() {
            true => codec::encode_payload(self),
            false => [WITH_DETAILS, &codec::encode_payload(&(self, &self.advertiser, &self.problems))].concat(),
        };
        super::put_with_presence(SCOPE, node_id, value)
    }
}

/// The operation that marks a presence as one that forwards no mail.
pub(super) fn put_without_handler(node: &Node) -> Operation {
    StoredEngine { mesh_id: node.mesh_id.clone(), ..StoredEngine::default() }.put(&node.id)
}

/// A request of a running engine to become present.
#[derive(Clone, Debug)]
pub struct Start {
    /// The join request.
    pub join: Join,
    /// The process.
    pub process: Process,
    /// The token of its last presence; 0 if it has had none.
    pub previous_token: u64,
    /// The id of the node, if the process has been present; otherwise empty.
    pub node_id: String,
    /// Whether it consumes the node's mailbox.
    pub has_handler: bool,
    /// Whether the links to all neighbours are up unless it reports otherwise.
    pub assumes_links: bool,
    /// Whether it already has a copy of the graph, which may be outdated.
    pub keeps_graph: bool,
    /// Its link reports.
    pub links: Links,
    /// Its services.
    pub services: Vec<Service>,
    /// The caller, if the record is to name it.
    pub advertiser: Option<Holder>,
}

impl Start {
    /// Like [`join`](super::join). Errors: those of `join`; `Fenced` if the process has been superseded by a newer one.
    pub fn decide(&self, view: &View, principal: &str, lease_id: u64, wall_ms: u64) -> Result<(Write, Node)> {
        if self.process.instance == 0 {
            return Err(Error::invalid("instance", "0", "must be a random number that identifies the process"));
        }
        let stored = match self.node_id.as_str() {
            "" => self.join.find_node(view)?,
            id => Some(super::node_at(view, "node", &self.join.node)?)
                .filter(|node| node.value.id == id)
                .ok_or_else(|| item::missing(ItemKind::Node, &self.join.node))?,
        };
        let node = &stored.value;
        let last = LastPresence::read(view, &node.id)?;
        if !self.node_id.is_empty() && last.as_ref().is_some_and(|last| !last.was_as(node, &self.join.node)) {
            return Err(item::missing(ItemKind::Node, &self.join.name));
        }
        if let Some(last) = &last
            && self.is_superseded_by(last, super::find(view, &node.id)?.is_some(), wall_ms)
        {
            let token = self.previous_token;
            return Err(Error::Fenced { lock: presence::fence(&node.id, token).lock, token, newest: last.token() });
        }
        let Self { has_handler, assumes_links, process, .. } = *self;
        let engine =
            StoredEngine { mesh_id: node.mesh_id.clone(), has_handler, assumes_links, ..StoredEngine::default() };
        let mut records = vec![engine.advertising(view, &self.services, self.advertiser.as_ref())?.put(&node.id)];
        let reports = self.reports(view, node)?;
        if !reports.is_empty() {
            records.push(links::put(view, node, reports)?);
        }
        if self.keeps_graph {
            records.push(convergence::put_graph_revision(&node.id, 0));
        }
        let mut write = super::replace(view, &stored, &self.join, Joiner { principal, lease_id, process, records })?;
        write.guards.push(LastPresence::guard(last.as_ref(), &node.id));
        Ok((write, stored.value))
    }

    /// Whether the process that had the `last` presence supersedes this one. A successor counts even while it is
    /// absent, since it may be about to rejoin. But a successor that started while this process was still trying to
    /// join can be recognised only by its start time, so it counts only while it is present, and only if that time is
    /// not in the future.
    fn is_superseded_by(&self, last: &LastPresence, is_present: bool, wall_ms: u64) -> bool {
        let Process { instance, started_at_ms } = last.process();
        if instance == self.process.instance {
            return false;
        }
        if self.previous_token > 0 {
            return last.token() > self.previous_token;
        }
        is_present && (self.process.started_at_ms + START_TOLERANCE_MS..=wall_ms).contains(&started_at_ms)
    }

    fn reports(&self, view: &View, node: &Node) -> Result<Links> {
        links::check(&node.name, &self.links)?;
        let mut reports: Links =
            self.links.iter().map(|(peer, link)| (peer.clone(), links::effective(*link))).collect();
        let assumed = if self.assumes_links { neighbours(view, &node.id)? } else { Vec::new() };
        for peer in assumed {
            if reports.len() < limits::LINK_REPORTS {
                reports.entry(peer).or_insert_with(Link::up);
            }
        }
        Ok(reports)
    }
}

/// The names of the nodes that a route connects with this one, in either direction.
fn neighbours(view: &View, node_id: &str) -> Result<Vec<String>> {
    let mut names = Vec::new();
    for index in [INDEX_ROUTE_SOURCE, INDEX_ROUTE_TARGET] {
        for route_id in item::ids_under(view, index, node_id, limits::LINK_REPORTS)? {
            let Some(Item::Route(route)) = item::read(view, &route_id)? else { continue };
            let other = if route.source_node_id == node_id { route.target_node_id } else { route.source_node_id };
            if let Some(Item::Node(neighbour)) = item::read(view, &other)? {
                names.push(neighbour.name);
            }
        }
    }
    Ok(names)
}

/// Replaces the services of a node. Errors: `InvalidArgument`; `NotFound`; `Fenced`; `Refused` if it is not a running engine.
pub fn advertise(view: &View, reporter: &Reporter, services: &[Service], advertiser: Option<&Holder>) -> Result<Write> {
    let node = reporter.check(view)?;
    let presence = super::find(view, &node.id)?.ok_or_else(|| reporter.not_present())?;
    let refusal = || Error::Refused(format!("node {} cannot advertise services: join it with StartEngine", node.name));
    let engine = StoredEngine::read(view, &node.id)?.ok_or_else(refusal)?;
    let put = engine.advertising(view, services, advertiser)?.put(&node.id);
    Ok(Write::guarded(vec![super::guard(&node.id, presence.token)], vec![put]))
}

/// The revision at which each running engine's record was last written. It lets a client that tracks services read only
/// what has changed.
#[derive(Debug, Default)]
pub struct EngineChanges {
    revision: u64,
    /// The keys of the records, with the revisions that wrote them, sorted by revision. A transaction writes at most
    /// one such record, so a page can end after any key.
    keys: Vec<(u64, Key)>,
}

impl EngineChanges {
    /// Reads all records.
    pub fn read(view: &View) -> Result<Self> {
        let mut keys = Vec::new();
        super::for_each_record(view, SCOPE, |key, record| {
            keys.push((record.mod_revision, key.clone()));
            Ok(())
        })?;
        keys.sort_by_key(|(revision, _)| *revision);
        Ok(Self { revision: view.revision(), keys })
    }

    /// The revision at which they were read.
    pub fn revision(&self) -> u64 {
        self.revision
    }

    /// The services of each node of a mesh whose engine record was written after `after_revision`, as many as fit into
    /// a page. No record may have changed between the view and [`revision`](Self::revision). Errors: `InvalidArgument`.
    pub fn services_after(&self, view: &View, mesh_id: &str, after_revision: u64) -> Result<ChangedServices> {
        item::check_id("mesh_id", mesh_id, ItemKind::Mesh)?;
        let mut changed = ChangedServices { nodes: Vec::new(), until_revision: view.revision() };
        let mut bytes = 0;
        for (revision, key) in self.keys.iter().skip_while(|(revision, _)| *revision <= after_revision) {
            let Some(record) = view.record(key)? else { continue };
            let engine = StoredEngine::decode(view, key, &record)?;
            let node_id = item::id_of(key);
            let Some(presence) = super::find(view, &node_id)?.filter(|_| engine.mesh_id == mesh_id) else { continue };
            changed.nodes.push(NodeServices { node_id, token: presence.token, services: engine.services() });
            bytes += record.value.len();
            if bytes >= limits::PAGE_BYTES {
                changed.until_revision = *revision;
                break;
            }
        }
        Ok(changed)
    }
}

/// Whether an engine with a handler is present at this address.
pub fn has_handler(view: &View, address: &str) -> Result<bool> {
    let Some(node) = read::node_at(view, address)? else { return Ok(false) };
    Ok(StoredEngine::read(view, &node.value.id)?.is_some_and(|engine| engine.has_handler))
}

/// The services that the engine at an address advertises.
pub fn services_at(view: &View, address: &str) -> Result<Vec<Service>> {
    let Some(node) = read::node_at(view, address)? else { return Ok(Vec::new()) };
    Ok(StoredEngine::read(view, &node.value.id)?.map(|engine| engine.services()).unwrap_or_default())
}

/// Whether a running engine, or a process without a handler, keeps this node present.
pub(super) fn is_running(view: &View, node_id: &str) -> Result<bool> {
    Ok(view.record(&SCOPE.key(node_id.as_bytes()))?.is_some())
}

/// A reference that causes a record to be deleted when the node's engine ends.
pub fn reference(node_id: &str) -> Reference {
    super::cascade(SCOPE.key(node_id.as_bytes()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::Pairs;

    #[test]
    fn an_engine_has_exactly_these_bytes() {
        let engine = StoredEngine { mesh_id: "m".into(), has_handler: true, ..StoredEngine::default() };
        let services = [Service::new("s").port(80).tag("t")];
        let engine = engine.advertising(&Pairs::default().view(1), &services, None).unwrap();
        let Operation::Put { key, put } = engine.put("n") else { panic!() };
        assert_eq!(key.as_bytes().as_ref(), b"\x59\0\0\0\0n");
        assert_eq!(put.value.as_ref(), b"\x01m\x01\0\x01\x01s\x50\x01\x01t\x01");

        let holder = Holder::new(&"person/a".parse().unwrap(), &["r".to_owned()].into());
        let problems = [("s".into(), Problem::Denied)].into();
        let detailed = StoredEngine { problems, advertiser: Some(holder), ..engine };
        let Operation::Put { put, .. } = detailed.put("n") else { panic!() };
        let expected = b"\xFF\x01m\x01\0\x01\x01s\x50\x01\x01t\x01\x01\x08person/a\x01\x01r\x01\x01s\x01";
        assert_eq!(put.value.as_ref(), expected);
    }
}
