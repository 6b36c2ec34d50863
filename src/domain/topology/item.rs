//! Stores meshes, nodes, routes and regions as records: their keys, index entries and references.

use bytes::Bytes;
use meshstore_api::{
    Error, Result,
    model::{
        Entry, Key, Record, Reference, ReferenceMode,
        key::{escape, prefix_end, successor},
        keyspace::{
            INDEX_MESH_FORMER_NAME, INDEX_NODE_MESH, INDEX_NODE_REGION, INDEX_ROUTE_SOURCE, INDEX_ROUTE_TARGET,
            UNIQUE_MESH_NAME, UNIQUE_NODE_ALIAS, UNIQUE_NODE_NAME, UNIQUE_REGION_NAME, UNIQUE_ROUTE_ENDS,
        },
        kind,
        topology::{Item, ItemKind},
        transaction::Put,
    },
};
use meshstore_core::View;
use meshstore_store::codec::{self, Kind};

pub(crate) use super::draft::SCOPE;
use super::{address::Names, draft::corrupt};

/// Characters of a ULID.
const ULID_CHARS: usize = 26;

/// The key of an item.
pub(crate) fn key(id: &str) -> Key {
    SCOPE.key(id.as_bytes())
}

/// The id of the item with this key.
pub(crate) fn id_of(key: &Key) -> String {
    String::from_utf8_lossy(&key.user_bytes()).into_owned()
}

/// Checks that an id has the form of this kind. Errors: `InvalidArgument`.
pub(crate) fn check_id<'a>(field: &str, id: &'a str, kind: ItemKind) -> Result<&'a str> {
    let digits = id.strip_prefix(kind.prefix()).and_then(|rest| rest.strip_prefix('_'));
    let is_digit =
        |byte: u8| matches!(byte, b'0'..=b'9' | b'A'..=b'H' | b'J' | b'K' | b'M' | b'N' | b'P'..=b'T' | b'V'..=b'Z');
    match digits {
        Some(digits) if digits.len() == ULID_CHARS && digits.bytes().all(is_digit) => Ok(id),
        _ => {
            let rule = format!("must be the id of a {0}: {0}_ and 26 characters of Crockford's base 32", kind.prefix());
            Err(Error::invalid(field, id, rule))
        }
    }
}

/// The error for an item that does not exist.
pub(crate) fn missing(kind: ItemKind, name: &str) -> Error {
    let kind = match kind {
        ItemKind::Mesh => kind::MESH,
        ItemKind::Region => kind::REGION,
        ItemKind::Node => kind::NODE,
        ItemKind::Route => kind::MESH_ROUTE,
    };
    Error::NotFound { kind, name: name.into() }
}

/// Decodes an item from its record.
pub(crate) fn decode(view: &View, key: &Key, record: &Record) -> Result<Item> {
    codec::decode(Kind::TopologyItem, &record.value).map_err(|error| corrupt(view, key, &error))
}

/// Reads an item, if it exists.
pub(crate) fn read(view: &View, id: &str) -> Result<Option<Item>> {
    let key = key(id);
    view.record(&key)?.map(|record| decode(view, &key, &record)).transpose()
}

/// The unique index for the names of a kind. Routes have no names, and those of nodes are unique only within their mesh.
pub(super) fn unique_names(kind: ItemKind) -> Option<u32> {
    match kind {
        ItemKind::Mesh => Some(UNIQUE_MESH_NAME),
        ItemKind::Region => Some(UNIQUE_REGION_NAME),
        ItemKind::Node | ItemKind::Route => None,
    }
}

/// The key of a route's unique index entry, built from its endpoints.
pub(super) fn ends(source: &str, target: &str) -> Vec<u8> {
    compound_key(source, target)
}

pub(super) fn compound_key(first: &str, second: &str) -> Vec<u8> {
    let mut key = Vec::with_capacity(first.len() + second.len() + 2);
    escape(&mut key, first.as_bytes());
    key.extend_from_slice(second.as_bytes());
    key
}

/// The key of an item's unique entry: its name, or the ends of a route.
pub(super) fn unique_key(item: &Item) -> Vec<u8> {
    match item {
        Item::Route(route) => ends(&route.source_node_id, &route.target_node_id),
        _ => item.name().unwrap_or_default().as_bytes().to_vec(),
    }
}

/// The fault if an index refers to a missing record.
pub(super) fn dangling_entry(view: &View, key: &Key) -> Error {
    corrupt(view, key, &"an index names it, and it is missing")
}

/// The prefix of the index positions for a name. Entry keys begin with the escaped name, and the core escapes them once more.
pub(super) fn index_prefix(name: &str) -> Vec<u8> {
    let mut prefix = Vec::new();
    let mut start = Vec::new();
    escape(&mut prefix, name.as_bytes());
    for byte in prefix {
        start.push(byte);
        if byte == 0 {
            start.push(0xFF);
        }
    }
    start
}

/// The ids that an index lists under a name, in its order.
pub(crate) fn ids_under(view: &View, index: u32, name: &str, batch_size: usize) -> Result<Vec<String>> {
    let mut start = index_prefix(name);
    let end = prefix_end(&start);
    let mut ids = Vec::new();
    loop {
        let entries = view.entries(index, &start, end.as_deref(), batch_size)?;
        let count = entries.len();
        for entry in entries {
            ids.push(id_of(&entry.record_key));
            start = successor(&entry.position);
        }
        if count < batch_size {
            return Ok(ids);
        }
    }
}

/// An entry of an index in which several records can have one name.
pub(super) fn name_entry(index: u32, name: &str) -> Entry {
    Entry { scope: index, key: name.to_owned().into(), payload: Bytes::new(), unique: false }
}

/// The key of a record that has this [`name_entry`].
pub(super) fn with_name(view: &View, index: u32, name: &str) -> Result<Option<Key>> {
    let start = compound_key(name, "");
    Ok(view.entries(index, &start, prefix_end(&start).as_deref(), 1)?.pop().map(|entry| entry.record_key))
}

/// Encodes an item as a record. A node without `names` has its name as its address.
pub(super) fn put(item: &Item, names: Option<&Names>) -> Put {
    let unique_as = |scope, key: Vec<u8>| Entry { scope, key: key.into(), payload: Bytes::new(), unique: true };
    let unique = |scope| unique_as(scope, names.map_or_else(|| unique_key(item), |names| names.address.clone().into()));
    let index = |scope, parent: &str, child: &str| Entry {
        scope,
        key: compound_key(parent, child).into(),
        payload: Bytes::new(),
        unique: false,
    };
    let reference = |id: &str, mode| Reference { key: key(id), mode };
    let (entries, references) = match item {
        Item::Mesh(_) => {
            let former =
                names.iter().flat_map(|names| &names.former).map(|name| name_entry(INDEX_MESH_FORMER_NAME, name));
            ([unique(UNIQUE_MESH_NAME)].into_iter().chain(former).collect(), vec![])
        }
        Item::Region(_) => (vec![unique(UNIQUE_REGION_NAME)], vec![]),
        Item::Node(node) => {
            let mut entries = vec![unique(UNIQUE_NODE_NAME), index(INDEX_NODE_MESH, &node.mesh_id, &node.name)];
            let alias = names.and_then(|names| names.alias.clone());
            entries.extend(alias.map(|alias| unique_as(UNIQUE_NODE_ALIAS, alias.into())));
            let mut references = vec![reference(&node.mesh_id, ReferenceMode::Cascade)];
            if let Some(region_id) = &node.region_id {
                entries.push(index(INDEX_NODE_REGION, region_id, &node.name));
                // Whoever deletes a region removes its nodes from it first.
                references.push(reference(region_id, ReferenceMode::Restrict));
            }
            (entries, references)
        }
        Item::Route(route) => {
            let source = &route.source_node_id;
            let target = &route.target_node_id;
            let entries = vec![
                unique(UNIQUE_ROUTE_ENDS),
                index(INDEX_ROUTE_SOURCE, source, target),
                index(INDEX_ROUTE_TARGET, target, source),
            ];
            (entries, vec![reference(source, ReferenceMode::Cascade), reference(target, ReferenceMode::Cascade)])
        }
    };
    Put { entries, references, ..Put::value(codec::encode(Kind::TopologyItem, item)) }
}
