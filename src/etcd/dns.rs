//! Publishes the services of meshes as the keys that the etcd plugin of CoreDNS reads.
//!
//! Each key references the engine that advertises the service. So it is deleted in the transaction that ends the
//! presence, and keys that other writers put in the same zone are never touched.

use std::collections::BTreeMap;

use meshstore_api::{
    Result, limits,
    model::{
        service::Service,
        topology::Node,
        transaction::{Compare, Operation},
    },
};
use meshstore_core::View;
use meshstore_domain::{
    Write,
    kv::raw::{self, Raw},
    presence::{engine, meshes::Meshes},
};
use serde_json::json;

use crate::{NAMESPACE, history};

/// For how long resolvers may cache a record, in seconds.
const TTL_S: u32 = 1;
/// No further node is added to a transaction once it has this many operations.
const BATCH_OPERATIONS: usize = 256;
/// The principal that is recorded as the writer of the keys.
const PRINCIPAL: &str = "node";

/// The next write that reconciles the keys with the services; empty if they already match. Without a zone, the write
/// deletes all published keys.
pub fn reconcile(view: &View, meshes: &Meshes, zone: Option<&str>) -> Result<Write> {
    if zone.is_none() && raw::scope(view, NAMESPACE)?.is_none() {
        return Ok(Write::default());
    }
    let namespace = Raw::open(view, NAMESPACE)?;
    let mut guards = Vec::new();
    let mut operations = Vec::new();
    for mesh in meshes.iter() {
        for (node, services) in mesh.advertised() {
            let record = |service: &Service| Some((key(zone?, &mesh.name, service, node), value(service, node)));
            let changes = changes(view, &namespace, &node.id, services.iter().filter_map(record).collect())?;
            if !changes.is_empty() && operations.len() < BATCH_OPERATIONS {
                guards.push(Compare::Exists { key: engine::reference(&node.id).key, exists: true });
                operations.extend(changes);
            }
        }
    }
    if operations.is_empty() {
        return Ok(Write::default());
    }
    let mut write = namespace.write(view, guards, operations)?;
    history::ensure_started(&mut write, view, &namespace)?;
    Ok(write)
}

/// The puts and deletes that make a node's published keys and values equal to `desired`.
fn changes(
    view: &View,
    namespace: &Raw,
    node_id: &str,
    mut desired: BTreeMap<Vec<u8>, String>,
) -> Result<Vec<Operation>> {
    let reference = engine::reference(node_id);
    let mut operations = Vec::new();
    for key in view.referrers_in(&reference.key, namespace.scope(), None, limits::NODE_SERVICES)? {
        let name = key.user_bytes();
        match desired.get(name.as_ref()).zip(view.record(&key)?) {
            Some((value, record)) if raw::value(view, &record)? == value => drop(desired.remove(name.as_ref())),
            Some(_) => {}
            None => operations.push(Operation::Delete { key }),
        }
    }
    for (key, value) in desired {
        let mut operation = namespace.put(&key, value.into(), PRINCIPAL, 0);
        if let Operation::Put { put, .. } = &mut operation {
            put.references.push(reference.clone());
        }
        operations.push(operation);
    }
    Ok(operations)
}

/// The key for `NODE-ID.SERVICE.MESH.ZONE`. It uses the node's id because, unlike node names, ids remain unique when
/// converted to DNS labels.
fn key(zone: &str, mesh: &str, service: &Service, node: &Node) -> Vec<u8> {
    let zone: Vec<&str> = zone.rsplit('.').collect();
    format!("/skydns/{}/{}/{}/{}", zone.join("/"), label(mesh), service.name, label(&node.id)).into()
}

fn value(service: &Service, node: &Node) -> String {
    json!({ "host": node.ip_address, "port": service.port, "ttl": TTL_S }).to_string()
}

/// Converts a name to a DNS label: truncated, in lower case, and with `-` in place of each invalid character.
fn label(name: &str) -> String {
    let convert =
        |character: char| if character.is_ascii_alphanumeric() { character.to_ascii_lowercase() } else { '-' };
    name.chars().take(limits::SERVICE_NAME_BYTES).map(convert).collect()
}
