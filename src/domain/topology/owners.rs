//! Finds the owners of mailboxes, and resolves names to [addresses](super::address).
//!
//! | Text | Outside of a mesh | From a node of mesh `M` |
//! |---|---|---|
//! | a name of a node of `M` | the node with that address or alias | that node |
//! | `MESH/NAME` | that node | that node |
//! | the plain address or alias of another mesh's node | that node | refused |
//! | `services/MESH/NAME` | that service | that service |
//! | any other | a plain mailbox | a plain mailbox |
//!
//! Every message needs these lookups, so their results are cached until the topology changes.

use std::sync::Arc;

use meshstore_api::{
    Error, Result,
    model::{
        Key,
        keyspace::{INDEX_MESH_FORMER_NAME, UNIQUE_MESH_NAME, UNIQUE_NODE_ALIAS, UNIQUE_NODE_NAME},
        mail::{qualified_address, request_of},
        service::{self, Selector},
        topology::{Item, Mesh},
        transaction::Compare,
    },
};
use meshstore_core::View;

use super::{address, item, read, tombstone::Tombstone};
use crate::Write;

/// The memory that a cached owner or mesh typically takes, in bytes.
const CACHED_BYTES: usize = 256;

/// The node to which a mailbox belongs.
#[derive(Clone, Debug)]
pub(crate) struct Owner {
    pub(crate) node_id: String,
    pub(crate) mesh_id: String,
    pub(crate) name: String,
    pub(crate) address: String,
}

/// The node, present or removed, to which a name leads.
pub(crate) enum Member {
    Node(Arc<Owner>),
    Removed(Tombstone),
}

impl Member {
    pub(crate) fn address(&self) -> &str {
        match self {
            Self::Node(owner) => &owner.address,
            Self::Removed(tombstone) => &tombstone.address,
        }
    }

    fn mesh_id(&self) -> &str {
        match self {
            Self::Node(owner) => &owner.mesh_id,
            Self::Removed(tombstone) => tombstone.mesh_id(),
        }
    }
}

/// Caches what `find` returns for a question, which consists of its parts.
fn cached<T: Send + Sync + 'static>(
    view: &View,
    question: &[&str],
    find: impl FnOnce() -> Result<Option<T>>,
) -> Result<Option<Arc<T>>> {
    let name = item::SCOPE.key(question.join("\0").as_bytes());
    Ok(Option::clone(&*view.derived(&name, || Ok((find()?.map(Arc::new), CACHED_BYTES)))?))
}

fn owner(view: &View, node: Option<Key>) -> Result<Option<Owner>> {
    let Some(node_id) = node.as_ref().map(item::id_of) else { return Ok(None) };
    let (Some(Item::Node(node)), Some(address)) = (item::read(view, &node_id)?, address::stored(view, &node_id)?)
    else {
        return Err(item::dangling_entry(view, &item::key(&node_id)));
    };
    Ok(Some(Owner { node_id, mesh_id: node.mesh_id, name: node.name, address }))
}

/// The node that has this address; `None` for a plain mailbox.
pub(crate) fn at(view: &View, address: &str) -> Result<Option<Arc<Owner>>> {
    cached(view, &["address", address], || owner(view, view.owner(UNIQUE_NODE_NAME, address.as_bytes())?))
}

/// The node, present or removed, that has this address.
fn holder(view: &View, address: &str) -> Result<Option<Member>> {
    match at(view, address)? {
        Some(owner) => Ok(Some(Member::Node(owner))),
        None => Ok(Tombstone::at(view, address)?.map(Member::Removed)),
    }
}

/// The node that a text names outside of a mesh: by its address, by its alias, or as `MESH/NAME`.
pub(crate) fn named(view: &View, text: &str) -> Result<Option<Member>> {
    let node = cached(view, &["name", text], || match view.owner(UNIQUE_NODE_NAME, text.as_bytes())? {
        None => owner(view, view.owner(UNIQUE_NODE_ALIAS, text.as_bytes())?),
        node => owner(view, node),
    })?;
    if let Some(node) = node {
        return Ok(Some(Member::Node(node)));
    }
    for (mesh, name) in splits(text) {
        if let Some(mesh) = mesh_named(view, mesh)?
            && let Some(member) = member(view, &mesh, name)?
        {
            return Ok(Some(member));
        }
    }
    Ok(Tombstone::of_renamed(view, None, text)?.map(Member::Removed))
}

/// Each way to read a text as `MESH/NAME`. Both names may contain slashes.
pub(crate) fn splits(text: &str) -> impl Iterator<Item = (&str, &str)> {
    text.match_indices('/').filter_map(|(at, _)| text.get(..at).zip(text.get(at + 1..)))
}

/// The address that a text stands for outside of a mesh, if that is another one.
pub fn address_for(view: &View, text: &str) -> Result<Option<String>> {
    if text.is_empty() || request_of(text).is_some() {
        return Ok(None);
    }
    let address = match service_named(view, text)? {
        None => named(view, text)?.map(|member| member.address().to_owned()),
        service => service,
    };
    Ok(address.filter(|address| address != text))
}

/// The address of the service's mailbox that a text names, by that address or as `services/MESH/NAME`.
fn service_named(view: &View, text: &str) -> Result<Option<String>> {
    if Selector::of_mailbox(text).is_some() {
        return Ok(Some(text.into()));
    }
    for (mesh, name) in text.strip_prefix(service::PREFIX).into_iter().flat_map(splits) {
        if let Ok(selector) = Selector::parse(name)
            && let Some(mesh) = mesh_named(view, mesh)?
        {
            return Ok(Some(selector.mailbox(&mesh.id)));
        }
    }
    Ok(None)
}

pub(crate) fn mesh(view: &View, mesh_id: &str) -> Result<Option<Arc<Mesh>>> {
    cached(view, &["mesh", mesh_id], || match item::read(view, mesh_id)? {
        Some(Item::Mesh(mesh)) => Ok(Some(mesh)),
        _ => Ok(None),
    })
}

/// The mesh that has this name, or else one that had it before.
pub(crate) fn mesh_named(view: &View, name: &str) -> Result<Option<Arc<Mesh>>> {
    cached(view, &["mesh name", name], || {
        let key = match view.owner(UNIQUE_MESH_NAME, name.as_bytes())? {
            None => item::with_name(view, INDEX_MESH_FORMER_NAME, name)?,
            current => current,
        };
        let mesh = key.map(|key| mesh(view, &item::id_of(&key))).transpose()?.flatten();
        Ok(mesh.as_deref().cloned())
    })
}

/// All names that lead to a mesh.
pub(crate) fn mesh_names(view: &View, mesh: &Mesh) -> Result<Vec<String>> {
    let former = cached(view, &["former names", &mesh.id], || {
        let mut names = Vec::new();
        for name in address::former_names(view, &mesh.id)? {
            names.extend(mesh_named(view, &name)?.filter(|named| named.id == mesh.id).map(|_| name));
        }
        Ok(Some(names))
    })?;
    Ok([&mesh.name].into_iter().chain(former.iter().flat_map(|names| names.iter())).cloned().collect())
}

/// The addresses that a node of a mesh may have if it was created with this name.
pub(super) fn addresses(view: &View, mesh: &Mesh, name: &str) -> Result<Vec<String>> {
    Ok(mesh_names(view, mesh)?.iter().map(|mesh| qualified_address(mesh, name)).chain([name.to_owned()]).collect())
}

/// The mesh of a sender. Only for one that is no node does the name in its request count: an engine keeps sending the name under
/// which it joined, and the mesh may have been renamed.
pub(crate) fn mesh_of(view: &View, sender: &str, requested: &str) -> Result<Option<Arc<Mesh>>> {
    match at(view, sender)? {
        Some(owner) => mesh(view, &owner.mesh_id),
        None if requested.is_empty() => Ok(None),
        None => mesh_named(view, requested),
    }
}

/// The node of a mesh that has this name, or had it when it was created. Its address works, too.
pub(crate) fn member(view: &View, mesh: &Mesh, name: &str) -> Result<Option<Member>> {
    let node = cached(view, &["member", &mesh.id, name], || {
        if let Some(node_id) = read::node_id_in_mesh(view, &mesh.id, name)? {
            return owner(view, Some(item::key(&node_id)));
        }
        for address in addresses(view, mesh, name)? {
            if let Some(owner) = at(view, &address)?.filter(|owner| owner.mesh_id == mesh.id) {
                return Ok(Some(Owner::clone(&owner)));
            }
        }
        Ok(None)
    })?;
    if let Some(node) = node {
        return Ok(Some(Member::Node(node)));
    }
    for address in addresses(view, mesh, name)? {
        if let Some(tombstone) = Tombstone::at(view, &address)?.filter(|tombstone| tombstone.is_of(mesh))
            && at(view, &address)?.is_none()
        {
            return Ok(Some(Member::Removed(tombstone)));
        }
    }
    Ok(Tombstone::of_renamed(view, Some(mesh), name)?.map(Member::Removed))
}

/// What a name means in the mesh of a mailbox; `None` also for a plain mailbox.
pub(crate) fn neighbour(view: &View, mailbox: &str, name: &str) -> Result<Option<Member>> {
    let Some(mesh) = mesh_of(view, mailbox, "")? else { return Ok(None) };
    member(view, &mesh, name)
}

/// The node for which a message in this mailbox is destined. That is stored as an address, which a rename may have given to another node
/// as its name since.
pub(crate) fn destination(view: &View, mailbox: &str, stored: &str) -> Result<Option<Member>> {
    Ok(match (neighbour(view, mailbox, stored)?, Tombstone::at(view, stored)?) {
        (Some(Member::Node(node)), Some(removed)) if node.address != stored && node.mesh_id == removed.mesh_id() => {
            Some(Member::Removed(removed))
        }
        (member, _) => member,
    })
}

/// The mailbox that gets the mail for a name. `mesh` is the one in the sender's request; if it is empty, the sender is outside of
/// all meshes. Adds the guard that the result needs. Errors: `Refused` if the name would lead into another mesh without naming it.
pub fn receiver(view: &View, write: &mut Write, mesh: &str, sender: &str, name: &str) -> Result<String> {
    let is_in_mesh = !mesh.is_empty() && !name.is_empty() && request_of(name).is_none();
    let Some(mesh) = (if is_in_mesh { mesh_of(view, sender, mesh)? } else { None }) else {
        return address_for(view, name)?.map_or_else(|| unowned(view, name), Ok);
    };
    if let Some(service) = service_named(view, name)? {
        return Ok(service);
    }
    if let Some(member) = member(view, &mesh, name)? {
        return Ok(member.address().into());
    }
    let foreigner = match (named(view, name)?, name.contains('/')) {
        (Some(member), true) => return Ok(member.address().into()),
        (None, false) => holder(view, name)?,
        (member, _) => member,
    };
    if let Some(foreigner) = foreigner
        && let Some(other) = self::mesh(view, foreigner.mesh_id())?
    {
        return Err(Error::Refused(format!(
            "the mesh {} has no node {name}, and that name belongs to the mesh {}; to send there, write {}",
            mesh.name,
            other.name,
            qualified_address(&other.name, name)
        )));
    }
    // Another mesh may get a node with this name before the write is applied.
    let guard = Compare::unchanged_since(item::SCOPE, view.revision());
    if !write.guards.contains(&guard) {
        write.guards.push(guard);
    }
    unowned(view, name)
}

/// A name that is its own address. Errors: `InvalidArgument` if it is a mistyped name of a service, whose mail nobody would get.
fn unowned(view: &View, name: &str) -> Result<String> {
    if name.starts_with(service::PREFIX) && Selector::of_mailbox(name).is_none() && named(view, name)?.is_none() {
        return Err(Error::invalid("to", name, "must be services/MESH/NAME, with an existing mesh and a valid name"));
    }
    Ok(name.into())
}

/// The text by which the receiver of a message reaches the mailbox at `address`.
pub(crate) fn seen_from(view: &View, receiver: &str, address: String) -> Result<String> {
    if address.is_empty() || address.contains('/') {
        return Ok(address);
    }
    let node = at(view, receiver)?;
    let service_mesh_id = Selector::of_mailbox(receiver).map(|(mesh_id, _)| mesh_id);
    if let Some(mesh_id) = service_mesh_id.or(node.as_ref().map(|node| &*node.mesh_id))
        && let Some(holder) = holder(view, &address)?
        && holder.mesh_id() != mesh_id
        && let Some(other) = mesh(view, holder.mesh_id())?
    {
        return Ok(qualified_address(&other.name, &address));
    }
    Ok(address)
}

/// The current name of the destination of a message in this mailbox.
pub(crate) fn destination_name(view: &View, mailbox: &str, destination: String) -> Result<String> {
    if destination.is_empty() {
        return Ok(destination);
    }
    Ok(match self::destination(view, mailbox, &destination)? {
        Some(Member::Node(owner)) => owner.name.clone(),
        Some(Member::Removed(_)) | None => destination,
    })
}
