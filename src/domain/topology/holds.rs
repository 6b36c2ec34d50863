//! A change that awaits confirmation blocks other changes that its rollback would undo, or that would prevent that
//! rollback.
//!
//! That includes every change of its own mesh. Other meshes share only regions and the set of names with it. So they
//! can be changed, as long as they do not touch the regions that the pending change has modified or that its rollback
//! needs, or the names that it has taken or freed.

use std::collections::{BTreeMap, BTreeSet};

use meshstore_api::{
    Result,
    model::topology::{Edit, Item, ItemKind},
};
use meshstore_core::View;

use super::{history, item};

/// What a change touches.
#[derive(Debug, Default)]
pub(super) struct Footprint {
    /// The ids of the meshes to which its items belong.
    pub(super) meshes: BTreeSet<String>,
    /// The names of the items that it changes, before and after.
    names: BTreeSet<(ItemKind, String)>,
    /// The ids of the regions that it changes.
    changed_regions: BTreeSet<String>,
    /// The ids of the regions that its nodes enter or leave.
    used_regions: BTreeSet<String>,
}

impl Footprint {
    /// The footprint of the change at a revision, whose meshes must not have changed since.
    pub(super) fn of_change(view: &View, revision: u64) -> Result<Self> {
        Self::of(view, &history::edits_at(view, revision)?)
    }

    /// The footprint of edits. The nodes of their routes must be among them, or in the view.
    pub(super) fn of(view: &View, edits: &[Edit]) -> Result<Self> {
        let mut footprint = Self::default();
        let mut mesh_by_node = BTreeMap::new();
        let mut route_sources = BTreeSet::new();
        for edit in edits {
            let is_changed = edit.before != edit.after;
            let changes_name = edit.before.as_ref().map(Item::name) != edit.after.as_ref().map(Item::name);
            let is_moved = region_of(edit.before.as_ref()) != region_of(edit.after.as_ref());
            for item in edit.before.iter().chain(&edit.after) {
                // Nodes of other meshes may have the same name, and are affected only if it is taken or freed.
                if is_changed && (item.kind() != ItemKind::Node || changes_name) {
                    footprint.names.extend(item.name().map(|name| (item.kind(), name.to_owned())));
                }
                if is_moved {
                    footprint.used_regions.extend(region_of(Some(item)).cloned());
                }
                match item {
                    Item::Mesh(mesh) => drop(footprint.meshes.insert(mesh.id.clone())),
                    Item::Node(node) => drop(mesh_by_node.insert(&node.id, &node.mesh_id)),
                    Item::Route(route) => drop(route_sources.insert(&route.source_node_id)),
                    Item::Region(region) if is_changed => drop(footprint.changed_regions.insert(region.id.clone())),
                    Item::Region(_) => {}
                }
            }
        }
        for source in route_sources.into_iter().filter(|source| !mesh_by_node.contains_key(source)) {
            if let Some(Item::Node(node)) = item::read(view, source)? {
                footprint.meshes.insert(node.mesh_id);
            }
        }
        footprint.meshes.extend(mesh_by_node.into_values().cloned());
        Ok(footprint)
    }

    /// Whether the two changes conflict, so that one could not be undone independently of the other.
    pub(super) fn overlaps(&self, other: &Self) -> bool {
        !self.meshes.is_disjoint(&other.meshes)
            || !self.names.is_disjoint(&other.names)
            || !self.changed_regions.is_disjoint(&other.changed_regions)
            || !self.changed_regions.is_disjoint(&other.used_regions)
            || !self.used_regions.is_disjoint(&other.changed_regions)
    }
}

fn region_of(item: Option<&Item>) -> Option<&String> {
    match item? {
        Item::Node(node) => node.region_id.as_ref(),
        _ => None,
    }
}
