//! Presence: which nodes of a mesh are up. Presence and the link reports ([`links`]) are the observed state, as opposed
//! to the topology, which is configured. [`graph`] combines the two.
//!
//! ```text
//! node of the topology <-- presence <--> lease <-- node state, and whatever else is attached
//!                             ^
//!            link reports, flaps, services
//! ```
//!
//! Each arrow is a cascading reference, so apply needs no code for any of this. Presence and lease reference each other: when the
//! lease expires, or the node is removed, everything but the node is deleted at one revision, and the process learns of it when it
//! next renews its lease.
//!
//! Only a join writes a presence, so its `mod_revision` is the *fencing token*. A process that replaces another overwrites the
//! record, since a transaction cannot delete a key and create it again.

pub mod convergence;
mod damping;
pub mod degradation;
pub mod engine;
pub mod graph;
pub mod health;
pub mod instances;
pub mod last_presence;
pub mod links;
pub mod meshes;
mod removal;
pub mod upkeep;

use bytes::Bytes;
use meshstore_api::{
    Error, Result,
    error::Fault,
    limits,
    model::{
        Key, Record, Reference, ReferenceMode, ScopeId, kind,
        mesh::Stored,
        presence::{self, Observation, PresenceInfo},
        topology::{ItemKind, Node},
        transaction::{Compare, Operation, Put},
    },
    redact,
};
use meshstore_core::View;
use meshstore_store::codec::{self, Kind};
pub use removal::end_before;
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use self::last_presence::Process;
use crate::{
    Write,
    check::{check_length, check_name},
    lease,
    list::successor,
    mesh::node_state,
    topology::{PRESENCES, address, applied, item, read},
};

/// The value of a presence. Frozen (kind `Presence`, version 1).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct StoredPresence {
    /// Stored here for watches, which decode the record without reading its node.
    mesh_id: String,
    node_name: String,
    lease: u64,
    principal: String,
}

impl StoredPresence {
    fn into_info(self, node_id: String, record: &Record) -> PresenceInfo {
        let Self { node_name, lease, principal, .. } = self;
        PresenceInfo {
            node_id,
            node_name,
            token: record.mod_revision,
            lease,
            principal,
            since_ms: record.updated_at_ms,
        }
    }
}

/// A request to become present.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Join {
    /// The name of the mesh.
    pub mesh: String,
    /// The address of the node.
    pub node: String,
    /// The text by which the process has named the node.
    pub name: String,
    /// The time to live of the lease, in milliseconds.
    pub ttl_ms: u64,
    /// The state of the node, if one is to be stored.
    pub state_json: Option<String>,
}

/// The node that makes a report.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reporter {
    /// Its address.
    pub node: String,
    /// The token with which it must be present; 0 accepts any token.
    pub token: u64,
}

/// The key of a node's presence.
pub(crate) fn key(node_id: &str) -> Key {
    PRESENCES.key(node_id.as_bytes())
}

/// The id of the node, if `key` is the key of its presence.
pub fn node_of_key(key: &Key) -> Option<String> {
    (key.scope() == PRESENCES).then(|| item::id_of(key))
}

fn cascade(key: Key) -> Reference {
    Reference { key, mode: ReferenceMode::Cascade }
}

fn decode<T: DeserializeOwned>(view: &View, kind: Kind, key: &Key, record: &Record) -> Result<T> {
    codec::decode(kind, &record.value)
        .map_err(|error| view.fault(Fault::bug(format!("{} cannot be read: {error}", redact::key(key.as_bytes())))))
}

/// Decodes a value that has no envelope.
fn decode_payload<T: DeserializeOwned>(view: &View, key: &Key, record: &Record) -> Result<T> {
    codec::decode_payload(&record.value)
        .map_err(|error| view.fault(Fault::bug(format!("{} cannot be read: {error}", redact::key(key.as_bytes())))))
}

/// Stores a value that ends with the presence of a node, under the node's id.
fn put_with_presence(scope: ScopeId, node_id: &str, value: impl Into<Bytes>) -> Operation {
    let put = Put { references: vec![cascade(key(node_id))], ..Put::value(value) };
    Operation::Put { key: scope.key(node_id.as_bytes()), put }
}

/// Calls `visit` with each record of a scope, in order.
fn for_each_record(view: &View, scope: ScopeId, mut visit: impl FnMut(&Key, &Record) -> Result<()>) -> Result<()> {
    const READ_BATCH: usize = 256;
    let mut start = Vec::new();
    loop {
        let records = view.records_without_entries(scope, &start, None, READ_BATCH)?;
        records.iter().try_for_each(|(key, record)| visit(key, record))?;
        let Some((last, _)) = records.get(READ_BATCH - 1) else { return Ok(()) };
        start = successor(&last.user_bytes());
    }
}

/// The presence of a node, if it is present.
fn find(view: &View, node_id: &str) -> Result<Option<PresenceInfo>> {
    let key = key(node_id);
    let Some(record) = view.record(&key)? else { return Ok(None) };
    let stored: StoredPresence = decode(view, Kind::Presence, &key, &record)?;
    Ok(Some(stored.into_info(node_id.into(), &record)))
}

/// The node with this address. `field` names the address in errors. Errors: `InvalidArgument`; `NotFound`.
fn node_at(view: &View, field: &str, address: &str) -> Result<Stored<Node>> {
    check_name(field, address, limits::ID_BYTES)?;
    read::node_at(view, address)?.ok_or_else(|| item::missing(ItemKind::Node, address))
}

/// Makes a node present with a new lease of this id, and ends its earlier presence. Returns the write and the node. A process is
/// trusted to forward mail, unless it joins `without_handler`.
///
/// Errors: `InvalidArgument`; `NotFound` for the mesh or the node; `Conflict` if the id of the lease is taken.
pub fn join(
    view: &View,
    principal: &str,
    lease_id: u64,
    request: &Join,
    without_handler: bool,
) -> Result<(Write, Node)> {
    let node = request.find_node(view)?;
    let records = Vec::from_iter(without_handler.then(|| engine::put_without_handler(&node.value)));
    let joiner = Joiner { principal, lease_id, process: Process::default(), records };
    Ok((replace(view, &node, request, joiner)?, node.value))
}

impl Join {
    /// Errors: `InvalidArgument`; `NotFound` for the mesh or the node.
    fn find_node(&self, view: &View) -> Result<Stored<Node>> {
        check_name("mesh", &self.mesh, limits::ID_BYTES)?;
        let mesh = read::by_name(view, ItemKind::Mesh, &self.mesh)?;
        let node = node_at(view, "node", &self.node)?;
        // A process that still has the name from before a rename would mistake its own mail for that of another node.
        if node.value.mesh_id != mesh.value.id() || !address::spells(&self.name, &node.value.name) {
            return Err(item::missing(ItemKind::Node, &format!("{} in mesh {}", self.name, self.mesh)));
        }
        Ok(node)
    }
}

/// The process that joins.
struct Joiner<'a> {
    principal: &'a str,
    lease_id: u64,
    process: Process,
    /// The operations that store further records together with the presence.
    records: Vec<Operation>,
}

/// Replaces the presence of a node, if it has one, with that of the joining process.
fn replace(view: &View, node: &Stored<Node>, request: &Join, joiner: Joiner<'_>) -> Result<Write> {
    let Joiner { principal, lease_id, process, records } = joiner;
    let Stored { value: node, mod_revision, .. } = node;
    let earlier = find(view, &node.id)?;

    let mut write = lease::create(view, principal, lease_id, false, request.ttl_ms)?;
    add_reference(&mut write, cascade(key(&node.id)));
    write.guards.push(Compare::written_at(item::key(&node.id), *mod_revision));
    write.guards.push(guard(&node.id, earlier.as_ref().map_or(0, |earlier| earlier.token)));

    let stored = StoredPresence {
        mesh_id: node.mesh_id.clone(),
        node_name: node.name.clone(),
        lease: lease_id,
        principal: principal.into(),
    };
    let references = vec![cascade(item::key(&node.id)), lease::reference(lease_id)];
    let put = Put { references, ..Put::value(codec::encode(Kind::Presence, &stored)) };
    write.transaction.then.push(Operation::Put { key: key(&node.id), put });

    if let Some(state_json) = &request.state_json {
        check_length("state_json", state_json.len(), limits::LEASED_VALUE_BYTES)?;
        let mut state = node_state::save(&request.node, state_json.clone())?;
        // The lease needs no counter yet: without one, the next write that attaches something counts the attached keys.
        add_reference(&mut state, lease::reference(lease_id));
        write = write.with(state);
    }
    write.transaction.then.extend(records);
    write.transaction.then.push(last_presence::begin(node, &request.node, process));
    let scopes = [links::SCOPE, damping::SCOPE, engine::SCOPE];
    // These come last: by now presence and state reference the new lease, and are not deleted with the old one.
    if let Some(earlier) = earlier {
        for key in scopes.map(|scope| scope.key(node.id.as_bytes())) {
            if write.written_keys().all(|written| *written != key) {
                write.transaction.then.push(Operation::Delete { key });
            }
        }
        write.transaction.then.push(Operation::Delete { key: lease::reference(earlier.lease).key });
    }
    Ok(write)
}

fn add_reference(write: &mut Write, reference: Reference) {
    for operation in &mut write.transaction.then {
        if let Operation::Put { put, .. } = operation {
            put.references.push(reference.clone());
        }
    }
}

/// A guard that a node is present with this token, or that it is absent if the token is 0.
pub(crate) fn guard(node_id: &str, token: u64) -> Compare {
    Compare::written_at(key(node_id), token)
}

/// Checks that a node is present with this token. Errors: `Fenced`.
pub(crate) fn check_token(view: &View, node_id: &str, token: u64) -> Result<()> {
    match view.record(&key(node_id))?.map_or(0, |record| record.mod_revision) {
        newest if newest == token => Ok(()),
        newest => Err(Error::Fenced { lock: presence::fence(node_id, token).lock, token, newest }),
    }
}

impl Reporter {
    /// The node, after checking the reporter's token, if it has one. Errors: `InvalidArgument`; `NotFound`; `Fenced`.
    fn check(&self, view: &View) -> Result<Node> {
        let node = node_at(view, "node", &self.node)?.value;
        if self.token != 0 {
            check_token(view, &node.id, self.token)?;
        }
        Ok(node)
    }

    fn not_present(&self) -> Error {
        Error::NotFound { kind: kind::PRESENCE, name: self.node.clone() }
    }
}

/// Stores that a node has applied a revision of the topology, or why it could not. Errors: `InvalidArgument`; `NotFound`; `Fenced`.
pub fn report_revision(view: &View, reporter: &Reporter, revision: u64, failure: Option<&str>) -> Result<Write> {
    let node = reporter.check(view)?;
    applied::check_reached(view, revision)?;
    let mut write = match failure {
        None => applied::report(&node.id, revision)?,
        Some(reason) => applied::report_failure(view, &node, revision, reason)?,
    };
    if reporter.token != 0 {
        write.guards.push(guard(&node.id, reporter.token));
    }
    Ok(write)
}

/// Whether the node with this address is present, and its link reports. Errors: `InvalidArgument`; `NotFound`.
pub fn show(view: &View, name: &str) -> Result<Observation> {
    let node = node_at(view, "node", name)?.value;
    Ok(Observation { presence: find(view, &node.id)?, links: links::read(view, &node.id)?.links })
}
