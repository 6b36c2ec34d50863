//! Publishes the services of meshes as the keys that the etcd plugin of CoreDNS reads.
//!
//! Each key references the engine that advertises the service. So it is deleted in the transaction that ends the
//! presence, and keys that other writers put in the same zone are never touched.
//!
//! CoreDNS makes an alias (CNAME) of each key with a host name, and a name may have either addresses or a single alias (RFC 2181,
//! 10.1). So an instance on a node with a host name is published only if it is the first of a service that has no address.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

use meshstore_api::{
    Result, limits,
    model::{
        service::{Service, prefer_healthy},
        topology::Node,
        transaction::{Compare, Operation},
    },
};
use meshstore_core::View;
use meshstore_domain::{
    Write,
    kv::raw::{self, Raw},
    presence::{
        engine,
        meshes::{Mesh, Meshes},
    },
};
use serde_json::json;

use crate::{NAMESPACE, history};

/// For how long resolvers may cache a record, in seconds.
const TTL_S: u32 = 1;
/// No further node is added to a transaction once it has this many operations.
const BATCH_OPERATIONS: usize = 256;
/// The label that CoreDNS takes for a wildcard, besides `*`.
const WILDCARD: &str = "any";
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
    let mut taken = BTreeSet::from([WILDCARD.to_owned()]);
    for mesh in meshes.iter() {
        let mesh_label = unique_label(&mesh.name, &mut taken);
        for (node, services) in published(mesh) {
            let desired = zone.map(|zone| records(zone, &mesh_label, node, &services)).unwrap_or_default();
            let changes = changes(view, &namespace, &node.id, desired)?;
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

/// Each running engine, with those of its instances that get a key.
fn published(mesh: &Mesh) -> Vec<(&Node, Vec<Service>)> {
    let has_address = |node: &Node| node.ip_address.parse::<IpAddr>().is_ok();
    let mut engines = BTreeMap::new();
    let mut instances = Vec::new();
    for (node, services) in mesh.advertised() {
        engines.insert(&node.id, (node, Vec::new()));
        instances.extend(services.into_iter().map(|service| (node, service)));
    }
    prefer_healthy(&mut instances);
    let with_addresses = instances.iter().filter(|(node, _)| has_address(node));
    let mut taken: BTreeSet<String> = with_addresses.map(|(_, service)| service.name.clone()).collect();
    instances.retain(|(node, service)| has_address(node) || taken.insert(service.name.clone()));
    for (node, service) in instances {
        engines.entry(&node.id).and_modify(|(_, services)| services.push(service));
    }
    engines.into_values().collect()
}

/// The keys and values for a node's instances. The first of a service is `NODE-ID.SERVICE.MESH.ZONE`, and further ones have `-PORT`
/// after the id. Unlike node names, ids remain unique when converted to DNS labels.
fn records(zone: &str, mesh_label: &str, node: &Node, services: &[Service]) -> BTreeMap<Vec<u8>, String> {
    let zone = zone.rsplit('.').collect::<Vec<_>>().join("/");
    let mut records = BTreeMap::new();
    for Service { name, port, .. } in services {
        let mut key = format!("/skydns/{zone}/{mesh_label}/{name}/{}", label(&node.id));
        if records.contains_key(key.as_bytes()) {
            key = format!("{key}-{port}");
        }
        records.insert(key.into_bytes(), json!({ "host": node.ip_address, "port": port, "ttl": TTL_S }).to_string());
    }
    records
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

/// The label of a mesh. If an older mesh has it, it ends with a hash of the name.
fn unique_label(mesh: &str, taken: &mut BTreeSet<String>) -> String {
    let plain = label(mesh);
    let mut candidate = plain.clone();
    let mut hash = crc32c::crc32c(mesh.as_bytes());
    while !taken.insert(candidate.clone()) {
        let suffix = format!("-{hash:08x}");
        candidate = plain.chars().take(limits::SERVICE_NAME_BYTES - suffix.len()).chain(suffix.chars()).collect();
        hash = hash.wrapping_add(1);
    }
    candidate
}

/// Converts a name to a DNS label: truncated, in lower case, and with `-` in place of each invalid character.
fn label(name: &str) -> String {
    let convert =
        |character: char| if character.is_ascii_alphanumeric() { character.to_ascii_lowercase() } else { '-' };
    name.chars().take(limits::SERVICE_NAME_BYTES).map(convert).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_two_meshes_have_one_label_and_none_has_the_wildcard() {
        let mut taken = BTreeSet::from([WILDCARD.to_owned()]);
        let long = "x".repeat(70);
        let names = ["Shop", "shop", "eu_west", "eu-west", "東京", "大阪", "Any", &long, &format!("{long}y")];
        let labels = names.map(|name| unique_label(name, &mut taken));
        assert_eq!([&*labels[0], &*labels[2]], ["shop", "eu-west"]);
        assert_eq!(BTreeSet::from_iter(&labels).len(), names.len());
        assert!(labels.iter().all(|label| label != WILDCARD && label.len() <= limits::SERVICE_NAME_BYTES));
    }
}
