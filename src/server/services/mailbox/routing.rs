//! Routing mail along the paths of a mesh, and the cache of the meshes that this needs.

use std::sync::{Arc, Mutex, PoisonError};

use meshstore_api::{Result, model::millis};
use meshstore_core::View;
use meshstore_domain::{
    mesh::mailbox::{routing::Route, send::ServiceLookup},
    presence::{
        instances,
        meshes::{self, Meshes},
    },
};
use meshstore_node::Node;
use meshstore_platform::sabotage::Bug;
use tokio::time::Instant;

use super::{
    now,
    operations::{change_guarded, wait_for_queues},
};
use crate::execution::{Caller, Done, blocking};

/// The meshes as they were last read.
#[derive(Default)]
pub(in crate::services) struct MeshCache {
    cached: Mutex<Option<Cached>>,
    /// Held while they are read, so that concurrent calls share that work.
    reading: Mutex<()>,
}

#[derive(Clone)]
struct Cached {
    meshes: Arc<Meshes>,
    read_at: Instant,
}

impl MeshCache {
    /// The mailbox that gets a message for a service. Errors: those of [`Meshes::resolve`].
    pub(super) fn resolve(&self, node: &Node, view: &View, lookup: ServiceLookup<'_>) -> Result<String> {
        if now(node).is_upgraded && !Bug::TiedToInstance.is_on() {
            instances::mailbox_for(view, lookup)
        } else {
            self.current(node)?.resolve(view, lookup)
        }
    }

    /// See [`Meshes::has_instance`].
    pub(super) fn has_instance(&self, node: &Node, view: &View, mailbox: &str, sender: &str) -> Result<bool> {
        // The service may have been advertised a moment ago.
        Ok(self.recent(node)?.has_instance(view, mailbox, sender)?
            || self.current(node)?.has_instance(view, mailbox, sender)?)
    }

    /// See [`Meshes::rank`].
    pub(super) fn rank(&self, node: &Node, view: &View, mailbox: &str, instance: &str, sender: &str) -> Result<u32> {
        self.recent(node)?.rank(view, mailbox, instance, sender)
    }

    /// The current meshes. If they are large, a slightly stale cached copy may be returned.
    fn recent(&self, node: &Node) -> Result<Arc<Meshes>> {
        let recent = self.cached().filter(|cached| millis(cached.read_at.elapsed()) < cached.meshes.max_lag_ms());
        recent.map_or_else(|| self.current(node), |cached| Ok(cached.meshes))
    }

    /// The meshes, including every change that this node has applied.
    fn current(&self, node: &Node) -> Result<Arc<Meshes>> {
        let changed_at = node.last_change(&meshes::SCOPES);
        let usable = || self.cached().map(|cached| cached.meshes).filter(|meshes| meshes.revision() >= changed_at);
        if let Some(meshes) = usable() {
            return Ok(meshes);
        }
        blocking(|| {
            let _turn = self.reading.lock().unwrap_or_else(PoisonError::into_inner);
            if let Some(meshes) = usable() {
                return Ok(meshes);
            }
            let view = node.local_view()?;
            // Meshes that a call still uses cannot be updated, so then they are read again.
            let outdated = self.cached.lock().unwrap_or_else(PoisonError::into_inner).take();
            let meshes = match outdated.and_then(|cached| Arc::into_inner(cached.meshes)) {
                Some(mut meshes) => {
                    meshes.update(&view, |scope| node.last_change(&[scope]))?;
                    Arc::new(meshes)
                }
                None => Arc::new(Meshes::read(&view)?),
            };
            let cached = Cached { meshes: Arc::clone(&meshes), read_at: Instant::now() };
            *self.cached.lock().unwrap_or_else(PoisonError::into_inner) = Some(cached);
            Ok(meshes)
        })
    }

    fn cached(&self) -> Option<Cached> {
        self.cached.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }
}

/// Routes messages. Returns the revision, and whether there were any. Errors: `InvalidArgument`; `NotFound` for the node; those of a
/// write.
pub(super) async fn route(node: &Node, cache: &MeshCache, caller: Caller, request: &Route) -> Result<(u64, bool)> {
    wait_for_queues(node, caller.deadline).await?;
    let decide = |view: &View| {
        let write = meshes::route(view, request, now(node), || cache.recent(node))?;
        let has_routed = !write.transaction.then.is_empty();
        Ok((write, has_routed))
    };
    let Done { revision, found, .. } = change_guarded(node, caller, decide).await?;
    Ok((revision, found.unwrap_or_default()))
}
