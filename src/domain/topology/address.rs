//! Gives nodes their *addresses*. An address names a node's mailbox, state, presence and grants, and is unique among all meshes.
//!
//! It is the name with which the node is created, or `MESH/NAME` if another mailbox has that name, and it never changes. So no change
//! of the topology moves mail, and none gives a grant access to another mailbox.
//!
//! * A renamed node gets its new name as an *alias*, for senders outside of its mesh, unless another mailbox has that name.
//! * A removed node leaves a [tombstone]. A rollback restores its address. A new node with its name gets the address only when the
//!   mail of the removed one is gone.
//! * Within a mesh, no node has a name that is another's address. So a name and an address never compete.
//! * `MESH/NAME` leads to a node, also with a former name of its mesh. No change makes it do so while it is a plain mailbox in use.

use std::collections::{BTreeMap, BTreeSet};

use meshstore_api::{
    Error, Result, limits,
    model::{
        keyspace::{INDEX_MESH_FORMER_NAME, UNIQUE_NODE_ALIAS, UNIQUE_NODE_NAME},
        mail::qualified_address,
        text::shell_quote,
        topology::{Edit, Item, Mesh, Node},
        transaction::{Compare, Operation},
    },
};
use meshstore_core::View;

use super::{
    Draft, PRESENCES, item,
    owners::{self, Member},
    tombstone::{self, Tombstone},
};
use crate::Write;

/// What the topology must know of the mailboxes, which are a layer above it.
pub trait Mailboxes {
    /// Whether a message that arrived at or before a revision still waits in a mailbox.
    fn has_mail_until(&self, mailbox: &str, revision: u64) -> Result<bool>;
    /// Whether a mailbox has a subscription, a consumer, or mail from outside of a mesh.
    fn is_in_use(&self, mailbox: &str, mesh_id: &str) -> Result<bool>;
    /// Whether a mailbox has a message or a subscription in any state.
    fn has_anything(&self, mailbox: &str) -> Result<bool>;
}

/// The texts under which the indexes list a node or a mesh.
#[derive(Clone, Default)]
pub(super) struct Names {
    /// For a mesh, its name.
    pub(super) address: String,
    pub(super) alias: Option<String>,
    /// The former names of a mesh.
    pub(super) former: Vec<String>,
}

/// What a change does to addresses.
#[derive(Default)]
pub(super) struct Assignment {
    /// The names of each node and mesh that the change writes, by its id.
    pub(super) names: BTreeMap<String, Names>,
    /// The tombstones that it writes and deletes, and the presences that it ends.
    pub(super) write: Write,
}

fn stored_names(view: &View, node_id: &str) -> Result<Option<Names>> {
    let entries = view.record(&item::key(node_id))?.map(|record| record.entries).unwrap_or_default();
    let key_in = |index| {
        let entry = entries.iter().find(|entry| entry.unique && entry.scope == index);
        entry.map(|entry| String::from_utf8_lossy(&entry.key).into_owned())
    };
    Ok(key_in(UNIQUE_NODE_NAME).map(|address| Names { address, alias: key_in(UNIQUE_NODE_ALIAS), former: Vec::new() }))
}

/// The former names of a mesh.
pub(super) fn former_names(view: &View, mesh_id: &str) -> Result<Vec<String>> {
    let entries = view.record(&item::key(mesh_id))?.map(|record| record.entries).unwrap_or_default();
    let former = entries.iter().filter(|entry| !entry.unique && entry.scope == INDEX_MESH_FORMER_NAME);
    Ok(former.map(|entry| String::from_utf8_lossy(&entry.key).into_owned()).collect())
}

/// The address of a node, if it exists.
pub(crate) fn stored(view: &View, node_id: &str) -> Result<Option<String>> {
    Ok(stored_names(view, node_id)?.map(|names| names.address))
}

/// Whether a text is this name, alone or after a mesh.
pub(crate) fn spells(text: &str, name: &str) -> bool {
    text.strip_suffix(name).is_some_and(|mesh| mesh.is_empty() || mesh.ends_with('/'))
}

/// Assigns names to the nodes that the edits affect. `restores`: whether the new nodes existed before. Errors: `Refused`.
pub(super) fn assign(draft: &Draft<'_>, edits: &[Edit], restores: bool) -> Result<Assignment> {
    let view = draft.view;
    let mut space =
        NameSpace { draft, restores, vacated: BTreeMap::new(), released: BTreeSet::new(), taken: BTreeSet::new() };
    let mut assignment = Assignment::default();
    let mut created = Vec::new();
    let mut renamed = Vec::new();
    for Edit { before, after } in edits {
        if let (Some(Item::Mesh(before)), Some(Item::Mesh(mesh))) = (before, after) {
            assignment.names.insert(mesh.id.clone(), space.name_mesh(before, mesh)?);
        }
        let Some(Item::Node(node)) = after.as_ref().or(before.as_ref()) else { continue };
        let Some(names) = stored_names(view, &node.id)? else {
            created.push(node);
            continue;
        };
        if before.as_ref().map(Item::name) == after.as_ref().map(Item::name) {
            assignment.names.insert(node.id.clone(), names);
            continue;
        }
        space.released.extend(names.alias.clone());
        if after.is_none() {
            space.vacated.insert(names.address.clone(), (node, names));
            continue;
        }
        // A process runs under a name, so a renamed node must join again.
        assignment.write.transaction.then.push(Operation::Delete { key: PRESENCES.key(node.id.as_bytes()) });
        renamed.push((node, names.address));
    }
    let tombstones = if restores && !created.is_empty() { Tombstone::after(view, "", usize::MAX)? } else { Vec::new() };
    let former: BTreeMap<&str, &str> = tombstones.iter().map(|found| (found.node_id(), &*found.address)).collect();
    for node in created {
        let address = match former.get(node.id.as_str()) {
            Some(address) if space.take(address)? => (*address).to_owned(),
            _ => space.choose_address(node, &mut assignment.write)?,
        };
        space.check_qualified(node, &draft.mesh(&node.mesh_id)?, &address)?;
        if restores {
            space.vacated.remove(&address);
            assignment.write.transaction.then.push(Operation::Delete { key: tombstone::key(&address) });
        }
        if spells(&address, &node.name) {
            assignment.names.insert(node.id.clone(), Names { address, ..Names::default() });
        } else {
            renamed.push((node, address));
        }
    }
    for (node, address) in renamed {
        let alias = space.choose_alias(node, &address, &mut assignment.write)?;
        assignment.names.insert(node.id.clone(), Names { address, alias, ..Names::default() });
    }
    for (node, names) in space.vacated.into_values() {
        let mesh =
            owners::mesh(view, &node.mesh_id)?.ok_or_else(|| item::dangling_entry(view, &item::key(&node.id)))?;
        assignment.write.transaction.then.push(tombstone::put(&names, node, &mesh));
    }
    Ok(assignment)
}

/// The addresses and aliases, with the changes so far.
struct NameSpace<'a> {
    draft: &'a Draft<'a>,
    /// Whether the change restores an earlier state, which no mailbox may prevent.
    restores: bool,
    /// The nodes that the change removes, by their addresses.
    vacated: BTreeMap<String, (&'a Node, Names)>,
    /// The aliases that it frees.
    released: BTreeSet<String>,
    taken: BTreeSet<String>,
}

impl NameSpace<'_> {
    /// Takes a text unless a node has it. Returns whether it was free.
    fn take(&mut self, text: &str) -> Result<bool> {
        let is_held = |index| Result::<_>::Ok(self.draft.view.owner(index, text.as_bytes())?.is_some());
        let is_free = (self.vacated.contains_key(text) || !is_held(UNIQUE_NODE_NAME)?)
            && (self.released.contains(text) || !is_held(UNIQUE_NODE_ALIAS)?);
        Ok(is_free && self.taken.insert(text.into()))
    }

    /// The mailboxes that can prevent the change, or decide an address.
    fn mailboxes(&self) -> Option<&dyn Mailboxes> {
        self.draft.mailboxes.filter(|_| !self.restores)
    }

    /// Whether a mailbox has no user outside of a mesh, and is not kept for a removed node.
    fn is_unused(&self, mailboxes: Option<&dyn Mailboxes>, mailbox: &str, mesh: &Mesh) -> Result<bool> {
        let view = self.draft.view;
        if let Some(tombstone) = Tombstone::at(view, mailbox)?
            && (owners::mesh(view, tombstone.mesh_id())?.is_some()
                || mailboxes.map_or(Ok(false), |mailboxes| mailboxes.has_anything(mailbox))?)
        {
            return Ok(false);
        }
        Ok(!mailboxes.map_or(Ok(false), |mailboxes| mailboxes.is_in_use(mailbox, &mesh.id))?)
    }

    /// Checks that `MESH/NAME` can lead to a node with this address, and leaves no mail behind. Errors: `Refused`.
    fn check_qualified(&self, node: &Node, mesh: &Mesh, address: &str) -> Result<()> {
        let Some(mailboxes) = self.mailboxes() else { return Ok(()) };
        let (view, text) = (self.draft.view, qualified_address(&mesh.name, &node.name));
        let problem = match owners::at(view, &text)? {
            Some(other) if other.mesh_id != mesh.id => "the address of a node in another mesh; choose another name",
            None if Tombstone::at(view, &text)?.is_none()
                && (mailboxes.is_in_use(&text, &mesh.id)?
                    || (address != text && mailboxes.has_mail_until(&text, u64::MAX)?)) =>
            {
                "a mailbox in use; choose another name, or first empty that mailbox and end its subscriptions"
            }
            _ => return Ok(()),
        };
        Err(Error::Refused(format!("the node {:?} would be known as {text:?}, which is {problem}", node.name)))
    }

    /// Adds the guard that nothing arrives in an empty mailbox, from a sender to whom its name is still that of a plain one.
    fn guard_empty(&self, mailbox: &str, write: &mut Write) -> Result<()> {
        if self.mailboxes().is_some() && self.draft.view.queue_lengths(mailbox.as_bytes())?.total() == 0 {
            write.guards.push(Compare::QueueLength { queue: mailbox.to_owned().into(), at_most: 0 });
        }
        Ok(())
    }

    /// The names of a mesh that is changed. Errors: `Refused`.
    fn name_mesh(&self, before: &Mesh, mesh: &Mesh) -> Result<Names> {
        let mut former = former_names(self.draft.view, &mesh.id)?;
        if before.name != mesh.name {
            self.draft.nodes_of(&mesh.id)?.iter().try_for_each(|node| self.check_qualified(node, mesh, ""))?;
            former.retain(|name| *name != mesh.name);
            former.insert(0, before.name.clone());
            former.truncate(limits::FORMER_MESH_NAMES);
        }
        Ok(Names { address: mesh.name.clone(), alias: None, former })
    }

    /// Chooses the alias of a renamed node, and adds the guard that it needs. Errors: `Refused`.
    fn choose_alias(&mut self, node: &Node, address: &str, write: &mut Write) -> Result<Option<String>> {
        let mesh = self.draft.mesh(&node.mesh_id)?;
        self.check_name(node, &mesh)?;
        self.check_qualified(node, &mesh, address)?;
        if address == node.name
            || !self.is_unused(self.draft.mailboxes, &node.name, &mesh)?
            || !self.take(&node.name)?
        {
            return Ok(None);
        }
        if self.mailboxes().map_or(Ok(false), |mailboxes| mailboxes.has_mail_until(&node.name, u64::MAX))? {
            return Err(Error::Refused(format!(
                "mail already waits under the name {:?}, and would not reach the node; first receive it, or run \
                 `meshstore mailbox purge {}`",
                node.name,
                shell_quote(&node.name)
            )));
        }
        self.guard_empty(&node.name, write)?;
        Ok(Some(node.name.clone()))
    }

    /// Checks that a node's name is not the address of another in its mesh. Errors: `Refused`.
    fn check_name(&self, node: &Node, mesh: &Mesh) -> Result<()> {
        for address in owners::addresses(self.draft.view, mesh, &node.name)? {
            if let Some(other) = owners::at(self.draft.view, &address)?
                && other.mesh_id == mesh.id
                && other.node_id != node.id
                && !self.vacated.contains_key(&address)
            {
                return Err(Error::Refused(format!(
                    "the name {:?} still leads to the node {:?}, which was created with it and has the address {address}; \
                     choose another name, or remove that node",
                    node.name, other.name
                )));
            }
        }
        Ok(())
    }

    /// The address that a removed node of this mesh had for the same name, and the revision up to which its mail arrived.
    fn predecessor(&self, node: &Node, mesh: &Mesh) -> Result<Option<(String, u64)>> {
        for address in owners::addresses(self.draft.view, mesh, &node.name)? {
            if self.vacated.get(&address).is_some_and(|(removed, _)| removed.mesh_id == mesh.id) {
                return Ok(Some((address, u64::MAX)));
            }
        }
        Ok(match owners::member(self.draft.view, mesh, &node.name)? {
            Some(Member::Removed(tombstone)) if spells(&tombstone.address, &node.name) => {
                Some((tombstone.address.clone(), tombstone.revision()))
            }
            _ => None,
        })
    }

    /// Chooses the address of a new node, and adds the guard that it needs. Errors: `Refused`.
    fn choose_address(&mut self, node: &Node, write: &mut Write) -> Result<String> {
        let mesh = self.draft.mesh(&node.mesh_id)?;
        if !self.restores {
            self.check_name(node, &mesh)?;
        }
        if let Some((address, until)) = self.predecessor(node, &mesh)?
            && self.take(&address)?
        {
            if self.mailboxes().map_or(Ok(false), |mailboxes| mailboxes.has_mail_until(&address, until))? {
                return Err(Error::Refused(format!(
                    "a new node {:?} would take over the mail of a removed node with that name; keep the old node, restore it with \
                     `meshstore mesh rollback`, or first receive its mail or run `meshstore mailbox purge {}`",
                    node.name,
                    shell_quote(&address)
                )));
            }
            return Ok(address);
        }
        if self.is_unused(self.mailboxes(), &node.name, &mesh)? && self.take(&node.name)? {
            self.guard_empty(&node.name, write)?;
            return Ok(node.name.clone());
        }
        let address = qualified_address(&mesh.name, &node.name);
        let problem = if address.len() > limits::ID_BYTES {
            format!("is longer than {} bytes", limits::ID_BYTES)
        } else if self.take(&address)? {
            return Ok(address);
        } else {
            "is taken as well".into()
        };
        Err(Error::Refused(format!(
            "another mailbox has the name {:?}, and the address {address:?} {problem}; choose another name",
            node.name
        )))
    }
}
