//! Services as the owners of mailboxes, and the engines that consume from them.
//!
//! Mail for a service waits in the service's mailbox, and is claimed there by the receive calls that its instances make for their own
//! mailboxes. So no message is tied to an instance before its claim, and clients need no second loop.

use meshstore_api::{
    Error, Result,
    model::{
        kind,
        presence::DRAINED,
        service::{self, Selector},
        topology::Item,
    },
};
use meshstore_core::View;
use meshstore_store::codec::Kind;

use super::{StoredPresence, engine::StoredEngine};
use crate::{
    mesh::mailbox::send::ServiceLookup,
    topology::{PRESENCES, item, owners},
};

/// The mailbox of the service to which a message is sent. Errors: `InvalidArgument` without a mesh; `NotFound` if there is no such mesh.
pub fn mailbox_for(view: &View, ServiceLookup { mesh, sender, service, .. }: ServiceLookup<'_>) -> Result<String> {
    if mesh.is_empty() {
        return Err(Error::invalid("service", service, "needs a mesh: send the message from an engine"));
    }
    let mesh = owners::mesh_of(view, sender, mesh)?;
    let mesh = mesh.ok_or_else(|| Error::NotFound { kind: kind::SERVICE, name: service.into() })?;
    Ok(Selector::parse(service)?.mailbox(&mesh.id))
}

/// The mailboxes of the services for which the engine at an address takes mail. `None` unless `lease` is that of its presence: other
/// consumers of a node's mailbox are no instances.
pub fn served_by(view: &View, address: &str, lease: u64) -> Result<Option<Vec<String>>> {
    let Some(node) = (if lease == 0 { None } else { owners::at(view, address)? }) else { return Ok(None) };
    let Some(engine) = StoredEngine::read(view, &node.node_id)? else { return Ok(None) };
    let services = engine.offered();
    if !engine.has_handler || services.is_empty() {
        return Ok(Some(Vec::new()));
    }
    if super::find(view, &node.node_id)?.is_none_or(|presence| presence.lease != lease) {
        return Ok(None);
    }
    if is_drained(view, &node.node_id)? {
        return Ok(Some(Vec::new()));
    }
    let selectors = services.iter().flat_map(service::Service::selectors);
    let mut mailboxes: Vec<String> = selectors.map(|selector| selector.mailbox(&node.mesh_id)).collect();
    mailboxes.sort_unstable();
    mailboxes.dedup();
    Ok(Some(mailboxes))
}

fn is_drained(view: &View, node_id: &str) -> Result<bool> {
    Ok(matches!(item::read(view, node_id)?, Some(Item::Node(node)) if node.status == DRAINED))
}

/// Whether a principal keeps a node of a mesh present.
pub fn is_present_in(view: &View, mesh_id: &str, is_caller: impl Fn(&str) -> bool) -> Result<bool> {
    let mut is_present = false;
    super::for_each_record(view, PRESENCES, |key, record| {
        let presence: StoredPresence = super::decode(view, Kind::Presence, key, record)?;
        is_present |= presence.mesh_id == mesh_id && is_caller(&presence.principal);
        Ok(())
    })?;
    Ok(is_present)
}
