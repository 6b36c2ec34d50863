//! Routing mail along the paths of a mesh, and the cache of the meshes that this needs.

use std::sync::{Arc, Mutex, PoisonError};

use meshstore_api::{Error, Result, model::millis};
use meshstore_core::View;
use meshstore_domain::{
    mesh::mailbox::{routing::Route, send::ServiceLookup},
    presence::meshes::{self, Meshes},
};
use meshstore_node::Node;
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
    /// The name of the node that gets a message for a service. Errors: those of [`Meshes::resolve`].
    pub(super) fn resolve(&self, node: &Node, view: &View, lookup: ServiceLookup<'_>) -> Result<String> {
        match self.recent(node)?.resolve(view, lookup) {
            // The service may have been advertised a moment ago.
            Err(Error::NotFound { .. }) => self.current(node)?.resolve(view, lookup),
            resolved => resolved,
        }
    }

    /// The current meshes. If they are large, a slightly stale cached copy may be returned.
    fn recent(&self, node: &Node) -> Result<Arc<Meshes>> {
        match self.cached() {
            Some(Cached { meshes, read_at }) if millis(read_at.elapsed()) < meshes.max_lag_ms() => Ok(meshes),
            _ => self.current(node),
        }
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
            let meshes = Arc::new(Meshes::read(&node.local_view()?)?);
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
