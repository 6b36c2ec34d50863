//! Routing mail along the paths of a mesh, and the cache of the meshes that this needs.

use std::sync::{Arc, Mutex, PoisonError};

use meshstore_api::{
    Result,
    model::{features, millis},
};
use meshstore_core::View;
use meshstore_domain::{
    mesh::mailbox::routing::Route,
    presence::meshes::{self, Meshes},
};
use meshstore_node::Node;
use tokio::time::Instant;

use super::{now, operations::change_guarded};
use crate::execution::{Caller, blocking};

/// The meshes as they were last read.
#[derive(Default)]
pub(super) struct MeshCache(Mutex<Option<Cached>>);

struct Cached {
    meshes: Arc<Meshes>,
    read_at: Instant,
}

impl MeshCache {
    /// The current meshes, or large ones that lag a little.
    pub(super) fn get(&self, node: &Node) -> Result<Arc<Meshes>> {
        let is_usable = |Cached { meshes, read_at }: &&Cached| {
            let is_current = || {
                let (_, accounts) = node.accounts(&meshes::SCOPES);
                accounts.iter().flatten().all(|account| account.last_revision <= meshes.revision())
            };
            millis(read_at.elapsed()) < meshes.max_lag_ms() || is_current()
        };
        let mut cached = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(usable) = cached.as_ref().filter(is_usable) {
            return Ok(Arc::clone(&usable.meshes));
        }
        let meshes = Arc::new(blocking(|| Meshes::read(&node.local_view()?))?);
        *cached = Some(Cached { meshes: Arc::clone(&meshes), read_at: Instant::now() });
        Ok(meshes)
    }
}

/// Routes messages. Returns the revision. Errors: `InvalidArgument`; `NotFound` for the node; those of a write.
pub(super) async fn route(node: &Node, cache: &MeshCache, caller: Caller, request: &Route) -> Result<u64> {
    node.require(features::SERVICES, caller.deadline).await?;
    let decide = |view: &View| Ok((meshes::route(view, request, now(node), || cache.get(node))?, ()));
    Ok(change_guarded(node, caller, decide).await?.revision)
}
