//! Conflicting changes of a mesh, each prepared on a view that may be some revisions old. In whatever order they are
//! applied, none may leave a route to a missing node, a reference to a missing region, or a duplicate name. This must
//! hold even without the layer's guards, by the references and unique entries of the core alone.

use std::collections::BTreeSet;

use meshstore_api::{
    Error, Result,
    model::{
        Outcome,
        proposal::{Action, Guards, Proposal},
        topology::{
            Cause, Item, ItemKind, JoinPolicy, MeshChange, NewNode, NodeChange, Note, RegionChange, RouteChange,
        },
    },
};
use meshstore_core::View;
use meshstore_domain::{
    Write,
    topology::{
        Draft,
        change::{
            Ids, {self},
        },
        read,
    },
};
use meshstore_test_support::state_machine::Store;
use proptest::prelude::*;

/// Creates consecutive ids.
#[derive(Default)]
struct Numbered(u32);

impl Ids for Numbered {
    fn next(&mut self, kind: ItemKind) -> String {
        self.0 += 1;
        format!("{}_{:026}", kind.prefix(), self.0)
    }
}

/// A change that refers to nodes and regions by their index among all that ever existed.
#[derive(Clone, Debug)]
enum Intent {
    Join { name: u8, region: Option<usize> },
    Leave { node: usize },
    Rename { node: usize, name: u8 },
    Move { node: usize, region: Option<usize> },
    AddRoute { ends: (usize, usize) },
    DeleteRoute { ends: (usize, usize) },
    AddRegion { name: u8 },
    DeleteRegion { region: usize },
}

fn intent_strategy() -> impl Strategy<Value = Intent> {
    let node = 0..8usize;
    let name = 0..6u8;
    let region = 0..4usize;
    let ends = || (0..8usize, 0..8usize);
    prop_oneof![
        3 => (name.clone(), prop::option::of(region.clone())).prop_map(|(name, region)| Intent::Join { name, region }),
        2 => node.clone().prop_map(|node| Intent::Leave { node }),
        1 => (node.clone(), name.clone()).prop_map(|(node, name)| Intent::Rename { node, name }),
        2 => (node, prop::option::of(region.clone())).prop_map(|(node, region)| Intent::Move { node, region }),
        6 => ends().prop_map(|ends| Intent::AddRoute { ends }),
        1 => ends().prop_map(|ends| Intent::DeleteRoute { ends }),
        1 => name.prop_map(|name| Intent::AddRegion { name }),
        1 => region.prop_map(|region| Intent::DeleteRegion { region }),
    ]
}

/// A mesh, with the ids of everything that was ever in it.
struct Mesh {
    store: Store,
    ids: Numbered,
    mesh: String,
    nodes: Vec<String>,
    regions: Vec<String>,
}

impl Mesh {
    fn new() -> Self {
        let mut new =
            Self { store: Store::new(), ids: Numbered::default(), mesh: String::new(), nodes: vec![], regions: vec![] };
        let view = new.view();
        let mut draft = Draft::open(&view).unwrap();
        let open = MeshChange { join: Some(JoinPolicy::Open), ..MeshChange::default() };
        let first = NewNode { name: "first".into(), ip_address: "10.0.0.1".into(), ..NewNode::default() };
        let ids = change::seed_mesh(&mut draft, &mut new.ids, "m".into(), open, first).unwrap();
        let write = draft.finish(Note::default(), Cause::Edit).unwrap().unwrap();
        (new.mesh, new.nodes) = (ids.0, vec![ids.1]);
        assert!(new.propose(write).is_ok());
        new
    }

    fn view(&self) -> View {
        View::new(self.store.revision(), Box::new(self.store.readable()))
    }

    /// Turns a change into a write, based on this view. `None`: there is nothing to change.
    fn decide(&mut self, view: &View, intent: &Intent) -> Result<Option<Write>> {
        let mut draft = Draft::open(view)?;
        let Self { ids, mesh, nodes, regions, .. } = self;
        let node = |number: usize| nodes[number % nodes.len()].clone();
        let region = |number: usize| match regions.len() {
            0 => String::new(),
            count => regions[number % count].clone(),
        };
        match intent {
            Intent::Join { name, region: region_number } => {
                let region_id = region_number.map(region).unwrap_or_default();
                let ip_address = "10.0.0.2".to_owned();
                let node = NewNode { name: format!("n{name}"), region_id, ip_address, ..NewNode::default() };
                let joined = change::join_mesh(&mut draft, ids, mesh, node)?;
                nodes.push(joined);
            }
            Intent::Leave { node: number } => change::remove_node(&mut draft, mesh, &node(*number))?,
            Intent::Rename { node: number, name } => {
                let renamed = NodeChange { name: Some(format!("n{name}")), ..NodeChange::default() };
                change::modify_node(&mut draft, mesh, &node(*number), renamed)?;
            }
            Intent::Move { node: number, region: to } => {
                let moved = NodeChange { region_id: Some(to.map(region).unwrap_or_default()), ..NodeChange::default() };
                change::modify_node(&mut draft, mesh, &node(*number), moved)?;
            }
            Intent::AddRoute { ends: (from, to) } => {
                let ends = (node(*from), node(*to));
                change::create_route(&mut draft, ids, mesh, &ends.0, &ends.1, RouteChange::default())?;
            }
            Intent::DeleteRoute { ends: (from, to) } => {
                let ends = (node(*from), node(*to));
                change::remove_route(&mut draft, mesh, &ends.0, &ends.1)?;
            }
            Intent::AddRegion { name } => {
                regions.push(change::add_region(&mut draft, ids, format!("r{name}"), RegionChange::default())?);
            }
            Intent::DeleteRegion { region: number } => change::delete_region(&mut draft, &region(*number))?,
        }
        draft.finish(Note::default(), Cause::Edit)
    }

    /// Proposes a write. `Err` means that a guard failed.
    fn propose(&mut self, write: Write) -> Result<(), ()> {
        let security_revision = self.store.state.meta().security_revision();
        let guards = Guards { security_revision, compares: write.guards, ..Guards::default() };
        let action = Action::Transact(write.transaction);
        self.store.wall_ms += 10;
        match self.store.propose(Proposal { principal: "tester".into(), call: None, guards, action }) {
            Outcome::Applied { .. } | Outcome::Refused { .. } => Ok(()),
            Outcome::Raced => Err(()),
            other => panic!("{other:?}"),
        }
    }

    /// Checks that everything that is referenced exists, and that names are unique.
    fn check(&self) {
        let view = self.view();
        let reported = read::topology(&view, &self.mesh).unwrap();
        let members: BTreeSet<&str> = reported.nodes.iter().map(|node| node.id.as_str()).collect();
        let names: BTreeSet<&str> = reported.nodes.iter().map(|node| node.name.as_str()).collect();
        assert_eq!((members.len(), names.len()), (reported.nodes.len(), reported.nodes.len()), "a name is there twice");
        for route in &reported.routes {
            let ends = [route.source_node_id.as_str(), route.target_node_id.as_str()];
            assert!(ends.iter().all(|end| members.contains(end)), "{route:?} leads to a node that is not there");
        }
        let ends: BTreeSet<_> =
            reported.routes.iter().map(|route| (&route.source_node_id, &route.target_node_id)).collect();
        assert_eq!(ends.len(), reported.routes.len(), "a route is there twice");
        for id in reported.nodes.iter().filter_map(|node| node.region_id.as_ref()) {
            let region = read::get(&view, "region_id", ItemKind::Region, id).unwrap();
            assert!(matches!(&region.value, Item::Region(region) if region.id == *id));
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 256, ..ProptestConfig::default() })]

    #[test]
    fn conflicting_changes_leave_nothing_dangling(
        intents in prop::collection::vec((intent_strategy(), 0..5usize, prop::bool::weighted(0.8)), 1..40),
    ) {
        let mut mesh = Mesh::new();
        let mut seen = vec![mesh.view()];
        let has_renames = intents.iter().any(|(intent, ..)| matches!(intent, Intent::Rename { .. }));
        for (intent, ago, guarded) in intents {
            // Only guards keep the name of a renamed node unique, since its index entry is that of its address.
            let guarded = guarded || has_renames;
            let was = &seen[seen.len() - 1 - ago.min(seen.len() - 1)];
            let mut decided = mesh.decide(was, &intent);
            loop {
                let write = match decided {
                    Ok(Some(write)) => write,
                    Ok(None) | Err(Error::Refused(_) | Error::NotFound { .. } | Error::InvalidArgument { .. }) => break,
                    Err(error) => panic!("{error}"),
                };
                let guards = if guarded { write.guards } else { vec![] };
                match mesh.propose(Write { guards, ..write }) {
                    Ok(()) => break,
                    Err(()) => decided = mesh.decide(&mesh.view(), &intent),
                }
            }
            mesh.check();
            seen.push(mesh.view());
        }
    }
}
