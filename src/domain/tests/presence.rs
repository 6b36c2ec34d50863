//! Tests the stored bytes of presence, link reports, failures and pending changes, and writes that lose a race before
//! they are applied.

use meshstore_api::model::{
    Key, Outcome, ScopeId, keyspace,
    presence::Link,
    proposal::{Action, Guards, Proposal},
    topology::{Cause, ItemKind, JoinPolicy, KeepExisting, MeshChange, NodeChange, NodeSpec, Note, Spec},
};
use meshstore_core::View;
use meshstore_domain::{
    Write,
    presence::{self, Join, Reporter, links},
    topology::{self, Draft, change::Ids},
};
use meshstore_store::codec::HEADER_BYTES;
use meshstore_test_support::state_machine::Store;

/// The ids of the first mesh and of its first node.
const MESH_ID: &str = "mesh_00000000000000000000000001";
const NODE_ID: &str = "node_00000000000000000000000002";

struct Numbered(u32);

impl Ids for Numbered {
    fn next(&mut self, kind: ItemKind) -> String {
        self.0 += 1;
        format!("{}_{:026}", kind.prefix(), self.0)
    }
}

/// A store that has the mesh `m` with the nodes `a` and `b` at revision 1.
pub(crate) struct Lab {
    pub(crate) store: Store,
    ids: Numbered,
}

impl Lab {
    pub(crate) fn new() -> Self {
        let mut lab = Self { store: Store::new(), ids: Numbered(0) };
        let write = lab.apply("m", &["a", "b"], Cause::Apply);
        lab.commit(write);
        lab
    }

    pub(crate) fn view(&self) -> View {
        View::new(self.store.revision(), Box::new(self.store.readable()))
    }

    pub(crate) fn apply(&mut self, mesh: &str, nodes: &[&str], cause: Cause) -> Write {
        let change = NodeChange { ip_address: Some("10.0.0.1".into()), ..NodeChange::default() };
        let node = |name: &&str| NodeSpec { name: (*name).into(), region: None, change: change.clone() };
        let mesh_change = MeshChange { join: Some(JoinPolicy::Open), ..MeshChange::default() };
        let spec = Spec { mesh: mesh.into(), mesh_change, nodes: nodes.iter().map(node).collect(), ..Spec::default() };
        let view = self.view();
        let mut draft = Draft::open_anyway(&view).unwrap();
        topology::apply(&mut draft, &mut self.ids, spec, KeepExisting::default()).unwrap();
        draft.finish(Note { author: "ada".into(), reason: String::new() }, cause).unwrap().unwrap()
    }

    fn join(&self, lease: u64) -> Write {
        let join = Join { mesh: "m".into(), node: "a".into(), name: "a".into(), ttl_ms: 10_000, state_json: None };
        presence::join(&self.view(), "ada", lease, &join, false).unwrap().0
    }

    fn report(&self, link: Link) -> Write {
        let reporter = Reporter { node: "a".into(), token: 0 };
        links::report(&self.view(), &reporter, &[("b".into(), link)].into(), 0).unwrap().write.unwrap()
    }

    fn rename(&self) -> Write {
        let view = self.view();
        let mut draft = Draft::open(&view).unwrap();
        let renamed = NodeChange { name: Some("z".into()), ..NodeChange::default() };
        topology::change::modify_node(&mut draft, MESH_ID, NODE_ID, renamed).unwrap();
        draft.finish(Note::default(), Cause::Edit).unwrap().unwrap()
    }

    fn propose(&mut self, write: Write) -> Outcome {
        let guards = Guards { compares: write.guards, ..Guards::default() };
        self.store.propose(Proposal {
            principal: "ada".into(),
            call: None,
            guards,
            action: Action::Transact(write.transaction),
        })
    }

    pub(crate) fn commit(&mut self, write: Write) {
        let outcome = self.propose(write);
        assert!(matches!(outcome, Outcome::Applied { succeeded: true, .. }), "{outcome:?}");
    }

    /// The kind and the version of a record's envelope, followed by its payload.
    fn stored(&self, key: &Key) -> Vec<u8> {
        let value = self.store.record(key).unwrap().value;
        [&value[2..4], &value[HEADER_BYTES..]].concat()
    }
}

fn key(keyspace: u8, name: &[u8]) -> Key {
    ScopeId::new(keyspace, keyspace::NO_SCOPE).key(name)
}

#[test]
fn presence_and_link_reports_have_exactly_these_bytes() {
    let mut lab = Lab::new();
    lab.commit(lab.join(258));
    lab.commit(lab.report(Link { up: true, latency_us: Some(7), loss: 0.5 }));
    let presence = key(0x53, NODE_ID.as_bytes());
    let links = key(0x54, NODE_ID.as_bytes());
    let lease = key(0x50, &258u64.to_be_bytes());
    assert_eq!(lab.stored(&presence), [b"\x5a\x01\x1f", MESH_ID.as_bytes(), b"\x01a\xfb\x02\x01\x03ada"].concat());
    let report = b"\x01\x01b\x01\x01\x07\0\0\0\0\0\0\xe0\x3f";
    assert_eq!(lab.stored(&links), [b"\x5b\x01\x1f", MESH_ID.as_bytes(), report].concat());
    let references = |key| lab.store.record(key).unwrap().references.into_iter().map(|to| to.key).collect::<Vec<_>>();
    assert_eq!(references(&presence), [key(0x15, NODE_ID.as_bytes()), lease.clone()]);
    assert_eq!([references(&lease), references(&links)], [[presence.clone()], [presence.clone()]]);
}

#[test]
fn a_failure_has_exactly_these_bytes() {
    let mut lab = Lab::new();
    let reporter = Reporter { node: "a".into(), token: 0 };
    lab.store.wall_ms = 200;
    lab.commit(presence::report_revision(&lab.view(), &reporter, 1, None).unwrap());
    lab.commit(presence::report_revision(&lab.view(), &reporter, 2, Some("no")).unwrap());
    assert_eq!(lab.stored(&key(0x17, NODE_ID.as_bytes())), b"\x5d\x01\x02\x02no\x01\xc8");
}

#[test]
fn the_head_keeps_its_old_format_until_a_change_passes_a_pending_one() {
    let mut lab = Lab::new();
    let head = key(0x15, b"head");
    let first = lab.apply("m", &["a"], Cause::ApplyUnconfirmed(1_000));
    lab.commit(first);
    assert_eq!(lab.stored(&head), b"\x33\x01\x01\x01\x03ada\xfb\xe8\x03");

    let second = lab.apply("other", &["c"], Cause::ApplyUnconfirmed(1_001));
    lab.commit(second);
    assert_eq!(lab.stored(&head), b"\x5c\x01\x02\x02\0\x01\x03ada\xfb\xe8\x03\0\x01\x02\x03ada\xfb\xe9\x03");
    assert!(lab.store.exists(&key(0x15, b"pending")) && lab.store.exists(&key(0x15, b"pending/1")));

    for revision in [2, 3] {
        lab.commit(topology::confirm::confirm(&lab.view(), revision, Note::default()).unwrap());
    }
    assert_eq!(lab.stored(&head), b"\x33\x01\0");
}

#[test]
fn a_write_that_loses_a_race_changes_nothing() {
    let mut lab = Lab::new();
    // If the slower join were applied, it would leave the lease of the faster one alive.
    let slower_join = lab.join(1);
    lab.commit(lab.join(2));
    assert_eq!(lab.propose(slower_join), Outcome::Raced);
    // If this stale report were applied, it would count as a report of the successor.
    let report = lab.report(Link::up());
    lab.commit(lab.join(3));
    assert_eq!(lab.propose(report), Outcome::Raced);
    // If this report were applied, it would overwrite the concurrent one with stale data.
    let report = lab.report(Link::up());
    lab.commit(lab.report(Link::down()));
    assert_eq!(lab.propose(report), Outcome::Raced);
    // The node would be present under a name that it no longer has.
    let join = lab.join(4);
    lab.commit(lab.rename());
    assert_eq!(lab.propose(join), Outcome::Raced);
}

#[test]
fn a_rename_also_ends_a_presence_created_concurrently() {
    let mut lab = Lab::new();
    let rename = lab.rename();
    lab.commit(lab.join(1));
    lab.commit(rename);
    assert_eq!(presence::show(&lab.view(), "a").unwrap().presence, None);
    assert!(!lab.store.exists(&key(0x50, &1u64.to_be_bytes())));
}
