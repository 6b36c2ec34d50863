//! Restores one mesh as it was at a revision.
//!
//! Other meshes stay as they are, and so do the regions that they use. A join key is never restored, since it may have been replaced
//! because it leaked.

use std::collections::{BTreeMap, BTreeSet};

use meshstore_api::{
    Error, Result,
    model::topology::{Edit, Item, ItemKind},
};
use meshstore_core::View;

use super::{Draft, history, holds::Footprint, item, owners};

/// A request for a rollback.
#[derive(Clone, Debug)]
pub struct Rollback {
    /// The revision to restore.
    pub revision: u64,
    /// The name that the mesh has, or had at that revision. `None`: the only mesh that has changed since.
    pub mesh: Option<String>,
}

impl Rollback {
    /// The draft of the change. Errors: `InvalidArgument` for a future or erased revision; `NotFound` for the mesh; `Refused` if no
    /// mesh is named and several have changed.
    pub fn plan<'v>(&self, view: &'v View) -> Result<Draft<'v>> {
        let mut draft = Draft::open_anyway(view)?;
        let edits = history::since(view, self.revision)?;
        let mesh_ids = self.select_meshes(&draft, &edits)?;
        let mut mesh_by_node = BTreeMap::new();
        let mut used_regions = BTreeSet::new();
        for item in edits.iter().flat_map(|edit| edit.before.iter().chain(&edit.after)) {
            let Item::Node(node) = item else { continue };
            mesh_by_node.insert(node.id.clone(), node.mesh_id.clone());
            used_regions.extend(node.region_id.clone().filter(|_| mesh_ids.contains(&node.mesh_id)));
        }
        let mut selected = Vec::new();
        for edit in edits {
            let is_selected = match edit.item() {
                Some(Item::Mesh(mesh)) => mesh_ids.contains(&mesh.id),
                Some(Item::Node(node)) => mesh_ids.contains(&node.mesh_id),
                Some(Item::Route(route)) => match mesh_by_node.get(&route.source_node_id) {
                    Some(mesh_id) => mesh_ids.contains(mesh_id),
                    None => mesh_ids.contains(&draft.node("source_node_id", &route.source_node_id)?.mesh_id),
                },
                Some(Item::Region(region)) => {
                    let nodes = draft.nodes_in(&region.id)?;
                    let is_used = used_regions.contains(&region.id) || !nodes.is_empty();
                    (is_used || self.mesh.is_none()) && nodes.iter().all(|node| mesh_ids.contains(&node.mesh_id))
                }
                None => false,
            };
            selected.extend(is_selected.then_some(edit));
        }
        undo(&mut draft, selected)?;
        draft.end_pending_of(&mesh_ids)?;
        Ok(draft)
    }

    /// The ids of the mesh. It has two if it was deleted and created again.
    fn select_meshes(&self, draft: &Draft<'_>, edits: &[Edit]) -> Result<BTreeSet<String>> {
        let mut changed = Footprint::of(draft.view, edits)?.meshes;
        if changed.is_empty() {
            changed = draft.pending_meshes()?;
        }
        // The present name of each mesh, or its last one.
        let mut names = BTreeMap::new();
        for id in changed {
            names.extend(owners::mesh(draft.view, &id)?.map(|mesh| (id, mesh.name.clone())));
        }
        let mut had_name = BTreeSet::new();
        for edit in edits {
            let Some(Item::Mesh(before)) = &edit.before else { continue };
            names.entry(before.id.clone()).or_insert_with(|| before.name.clone());
            had_name.extend((self.mesh.as_ref() == Some(&before.name)).then(|| before.id.clone()));
        }
        let Some(name) = &self.mesh else {
            let distinct = Vec::from_iter(BTreeSet::from_iter(names.values().map(String::as_str)));
            if distinct.len() > 1 {
                return Err(Error::Refused(format!(
                    "the meshes {} have changed since revision {}, and a rollback changes one: name it",
                    distinct.join(", "),
                    self.revision
                )));
            }
            return Ok(names.into_keys().collect());
        };
        let mut ids: BTreeSet<String> = draft.mesh_named(name)?.map(|mesh| mesh.id).into_iter().collect();
        ids.extend(names.into_iter().filter(|(_, last_name)| last_name == name).map(|(id, _)| id));
        if ids.is_empty() {
            ids = had_name;
        }
        if ids.is_empty() { Err(item::missing(ItemKind::Mesh, name)) } else { Ok(ids) }
    }
}

/// Makes the draft restore each item as it was before its edit, except for join keys.
pub(super) fn undo(draft: &mut Draft<'_>, edits: Vec<Edit>) -> Result<()> {
    for edit in edits {
        let Some(id) = edit.item().map(|item| item.id().to_owned()) else { continue };
        let mut restored = edit.before;
        if let Some(Item::Mesh(mesh)) = &mut restored {
            mesh.join_key_hash = last_join_key(draft.view, &id)?.or(mesh.join_key_hash.take());
        }
        draft.restore(id, restored);
    }
    Ok(())
}

/// The hash of a mesh's join key; for a deleted mesh, of the key that it had last.
fn last_join_key(view: &View, mesh_id: &str) -> Result<Option<String>> {
    if let Some(mesh) = owners::mesh(view, mesh_id)? {
        return Ok(mesh.join_key_hash.clone());
    }
    let found = history::find_last(view, |change| {
        change.edits.iter().find_map(|edit| match &edit.before {
            Some(Item::Mesh(mesh)) if mesh.id == mesh_id => Some(mesh.join_key_hash.clone()),
            _ => None,
        })
    })?;
    Ok(found.flatten())
}
