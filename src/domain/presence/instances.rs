//! Services as the owners of mailboxes, and the engines that consume from them.
//!
//! Mail for a service waits in the service's mailbox, and is claimed there by the receive calls that its instances make for their own
//! mailboxes. So no message is tied to an instance before its claim, and clients need no second loop.

use std::time::Duration;

use meshstore_api::{
    Error, Result, limits,
    model::{
        key::prefix_end,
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
    mesh::{mailbox::send::ServiceLookup, table},
    topology::{PRESENCES, item, owners},
};

/// How long a message waits for the instances at each distance, before those at the next may take it.
const HEAD_START: Duration = Duration::from_millis(25);
/// Instances beyond this many distances are treated alike.
const MAX_HEAD_STARTS: u32 = 4;

/// The age at which a message may go to an instance, if others are nearer at this many different distances.
pub fn head_start(rank: u32) -> Duration {
    HEAD_START * rank.min(MAX_HEAD_STARTS)
}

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

/// The mailboxes of a mesh's services that have messages, up to a page of them.
pub(crate) fn filled_mailboxes(view: &View, mesh_id: &str) -> Result<Vec<String>> {
    let prefix = service::mailbox_prefix(mesh_id);
    let queues = view.queues(prefix.as_bytes(), prefix_end(prefix.as_bytes()).as_deref(), limits::PAGE_MAX)?;
    queues.into_iter().map(|(name, _)| table::text(view, "mailbox", name)).collect()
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
