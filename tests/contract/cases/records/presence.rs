//! Presence, link reports and paths; failures to apply a revision; and which operations an unconfirmed change blocks.

use std::time::Duration;

use meshstore::{
    Client, Error, Result,
    client::{
        AttachedKey, Isolation, RecordId,
        presence::{DRAINED, Link, Metric, NodePair, PathOptions, Paths, Presence},
        topology::{
            Cause, JoinPolicy, MeshChange, NodeChange, NodeSpec, RegionChange, RouteChange, RouteSpec, Selector, Spec,
        },
    },
    proto::v1::{self, presence_client::PresenceClient},
};
use meshstore_api::proto::error_from_status;
use serde_json::json;

use crate::contract::cases::{SHORT_TTL, assert_missing, cases, invalid_field, leader, session, unique};

const HOUR: Duration = Duration::from_secs(3_600);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// A mesh whose nodes are known by one letter each.
struct Lab {
    client: Client,
    mesh: String,
}

impl Lab {
    /// Creates a diamond: from `a` to `d` over `b` or `c`, all at the cost 10.
    async fn diamond(client: &Client) -> Self {
        let lab = Self { client: client.clone(), mesh: unique("mesh") };
        client.topology().apply(lab.spec("abcd", &["ab", "ac", "bd", "cd"]), None).await.unwrap();
        lab
    }

    fn name(&self, letter: char) -> String {
        format!("{}{letter}", self.mesh)
    }

    fn letters(&self, names: &[String]) -> String {
        names.iter().map(|name| name.strip_prefix(&self.mesh).unwrap()).collect()
    }

    fn spec(&self, nodes: &str, routes: &[&str]) -> Spec {
        let change = NodeChange { ip_address: Some("10.0.0.1".into()), ..NodeChange::default() };
        let node = |letter| NodeSpec { name: self.name(letter), region: None, change: change.clone() };
        let route = |ends: &&str| RouteSpec {
            source: self.name(ends.chars().next().unwrap()),
            target: self.name(ends.chars().last().unwrap()),
            change: RouteChange { bidirectional: Some(true), cost: Some(10), ..RouteChange::default() },
        };
        Spec {
            mesh: self.mesh.clone(),
            mesh_change: MeshChange { join: Some(JoinPolicy::Open), ..MeshChange::default() },
            nodes: nodes.chars().map(node).collect(),
            routes: routes.iter().map(route).collect(),
            ..Spec::default()
        }
    }

    async fn mesh_id(&self) -> String {
        self.client.topology().mesh_by_name(&self.mesh).await.unwrap().value.id
    }

    async fn node_count(&self) -> usize {
        self.client.topology().graph(&self.mesh).await.unwrap().nodes.len()
    }

    async fn join(&self, letter: char) -> Presence {
        self.client.presence(&self.mesh, self.name(letter)).ttl(HOUR).state_json("1").join().await.unwrap()
    }

    /// Makes all nodes present, with their links up.
    async fn bring_up(&self) -> [Presence; 4] {
        let all = [self.join('a').await, self.join('b').await, self.join('c').await, self.join('d').await];
        for end in [&all[0], &all[3]] {
            end.report_links([(self.name('b'), Link::up()), (self.name('c'), Link::up())]).await.unwrap();
        }
        all
    }

    async fn modify(&self, letter: char, change: NodeChange) -> Result<u64> {
        let node = self.client.topology().node_by_name(&self.name(letter)).await?.value;
        Ok(self.client.topology().modify_node(&node.mesh_id, &node.id, change).await?.revision)
    }

    /// The next hops from `a` to a node, as the store computes them.
    async fn next_hops(&self, to: char, options: PathOptions) -> String {
        let found = self.client.topology().paths(&self.name('a'), &[&self.name(to)], options).await.unwrap();
        assert_eq!(found.paths.len() + found.unreachable.len(), 1, "{found:?}");
        found.paths.first().map_or_else(String::new, |path| self.letters(&path.next_hops))
    }

    /// Waits until local paths have these next hops to `d`.
    async fn await_next_hops(&self, paths: &mut Paths, expected: &str) {
        while paths.path(&self.name('d')).map_or_else(String::new, |path| self.letters(&path.next_hops)) != expected {
            tokio::time::timeout(Duration::from_secs(60), paths.changed()).await.expect(expected).unwrap();
        }
    }

    /// Asserts that nothing is left of a presence.
    async fn assert_ended(&self, presence: &Presence) {
        assert_missing(self.client.leases().show(presence.lease()).await, "lease", &presence.lease().to_string());
        assert_missing(self.client.node_state().get(presence.node()).await, "node state", presence.node());
        assert_eq!(newest_token(presence.client().state().put(&unique("late"), "1").await), 0);
        assert_eq!(newest_token(presence.check().await), 0);
        if let Ok(graph) = self.client.topology().graph(&self.mesh).await {
            assert!(!graph.presences.contains_key(presence.node_id()) && !graph.links.contains_key(presence.node_id()));
        }
    }
}

#[track_caller]
fn newest_token<T: std::fmt::Debug>(result: Result<T>) -> u64 {
    match result {
        Err(Error::Fenced { newest, .. }) => newest,
        other => panic!("not fenced: {other:?}"),
    }
}

#[track_caller]
fn assert_refused<T: std::fmt::Debug>(result: Result<T>, reason: &str) {
    assert!(matches!(&result, Err(Error::Refused(message)) if message.contains(reason)), "{result:?}");
}

fn up(latency_ms: u64) -> Link {
    Link::up().latency(Duration::from_millis(latency_ms))
}

fn with_description(text: &str) -> NodeChange {
    NodeChange { description: Some(text.into()), ..NodeChange::default() }
}

async fn a_join_ties_lease_state_and_node_together(client: &Client) {
    let lab = Lab::diamond(client).await;
    let name = lab.name('a');
    assert_eq!(client.topology().observe(&name).await.unwrap().presence, None);
    let presence = lab.join('a').await;
    let shown = client.topology().observe(&name).await.unwrap().presence.unwrap();
    assert_eq!((shown.token, shown.lease, &shown.node_name), (presence.token(), presence.lease(), &name));
    assert_eq!(presence.mesh_id(), lab.mesh_id().await);
    let (lease, attached) = client.leases().show(presence.lease()).await.unwrap();
    assert_eq!(attached, [AttachedKey::Record(RecordId::NodeState(name.clone()))]);
    let state = client.node_state().get(&name).await.unwrap();
    assert_eq!([lease.create_revision, state.mod_revision], [presence.token(); 2], "one transaction");
    presence.check().await.unwrap();

    // The presence's lease can be used like any other lease.
    presence.set_state(&json!({ "load": 2 })).await.unwrap();
    let key = unique("attached");
    presence.client().with_lease(presence.lease()).state().put(&key, "1").await.unwrap();
    assert_eq!(client.leases().show(presence.lease()).await.unwrap().1.len(), 2);
    presence.report_link(&lab.name('b'), Link::up()).await.unwrap();
    client.leases().revoke(presence.lease()).await.unwrap();
    lab.assert_ended(&presence).await;
    assert_missing(client.state().get(&key).await, "state", &key);
    presence.leave().await.unwrap();
    client.topology().node_by_name(&name).await.expect("the node stays");
}

async fn a_second_join_replaces_and_fences_the_first(client: &Client) {
    let lab = Lab::diamond(client).await;
    let name = lab.name('a');
    let first = client.presence(&lab.mesh, &name).ttl(SHORT_TTL).state_json("1").join().await.unwrap();
    first.report_link(&lab.name('b'), Link::up()).await.unwrap();
    let open = first.client().begin_interactive(Isolation::Serializable).await.unwrap();
    open.state().put(&unique("begun"), "1").await.unwrap();
    let second = client.presence(&lab.mesh, &name).ttl(HOUR).state_json("2").join().await.unwrap();
    assert!(second.token() > first.token());
    assert_eq!(client.node_state().get(&name).await.unwrap().value.parse::<u64>().unwrap(), 2);
    assert!(client.topology().observe(&name).await.unwrap().links.is_empty(), "the reports were the first one's");

    assert_eq!(newest_token(first.client().state().put(&unique("late"), "1").await), second.token());
    assert_eq!(newest_token(first.report_link(&lab.name('b'), Link::up()).await), second.token());
    assert_eq!(newest_token(first.report_applied(1).await), second.token());
    assert_eq!(newest_token(first.set_state(&3).await), second.token());
    assert_eq!(newest_token(open.commit().await), second.token());
    assert_missing(client.leases().keep_alive(first.lease()).await, "lease", &first.lease().to_string());
    first.lost().await;
    let reported = first.check().await.unwrap_err().to_string();
    assert!(reported.contains("another process has joined"), "{reported}");
    first.leave().await.unwrap();
    second.check().await.unwrap();

    let third = client.presence(&lab.mesh, &name).join().await.unwrap();
    assert_missing(client.node_state().get(&name).await, "node state", &name);
    third.leave().await.unwrap();
}

async fn removing_a_node_ends_its_presence(client: &Client) {
    let lab = Lab::diamond(client).await;
    let topology = client.topology().by("ada", "a test");
    let mesh_id = lab.mesh_id().await;
    let [a, b, c, d] = lab.bring_up().await;
    // A renewal rewrites the lease, which must still end with the node.
    client.leases().keep_alive(a.lease()).await.unwrap();
    topology.evict_node(&mesh_id, a.node_id()).await.unwrap();
    lab.assert_ended(&a).await;

    let open = client.begin_interactive(Isolation::Serializable).await.unwrap();
    open.topology().leave_mesh(&mesh_id, b.node_id()).await.unwrap();
    b.check().await.unwrap();
    open.commit().await.unwrap();
    lab.assert_ended(&b).await;

    lab.modify('c', with_description("any other change leaves it present")).await.unwrap();
    c.check().await.unwrap();
    lab.modify('c', NodeChange { name: Some(lab.name('x')), ..NodeChange::default() }).await.unwrap();
    lab.assert_ended(&c).await;

    let applied = topology.apply(lab.spec("xe", &[]), None).await.unwrap();
    lab.assert_ended(&d).await;
    let e = lab.join('e').await;
    topology.rollback(applied.revision - 1).await.unwrap();
    lab.assert_ended(&e).await;
    let x = lab.join('x').await;
    topology.delete_mesh(&mesh_id).await.unwrap();
    lab.assert_ended(&x).await;
}

async fn a_presence_that_is_not_renewed_expires(client: &Client) {
    let lab = Lab::diamond(client).await;
    let name = lab.name('a');
    drop(client.presence(&lab.mesh, &name).ttl(Duration::from_secs(1)).state_json("1").join().await.unwrap());
    while client.topology().observe(&name).await.unwrap().presence.is_some() {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    assert_missing(client.node_state().get(&name).await, "node state", &name);
}

async fn a_repeated_join_returns_the_first_result(client: &Client) {
    let lab = Lab::diamond(client).await;
    let wire = leader(client).await;
    let session = session(&wire).await;
    let join = async |attempt| {
        let attempt = Some(v1::Attempt { session, sequence: 1, answered_below: 1, attempt });
        let request =
            v1::JoinPresenceRequest { attempt, mesh: lab.mesh.clone(), node: lab.name('a'), ..Default::default() };
        PresenceClient::new(wire.clone()).join(request).await.unwrap().into_inner()
    };
    let first = join(1).await;
    assert_eq!(first.ttl_ms, 10_000);
    assert_eq!(join(2).await, first);
    let successor = lab.join('a').await;
    assert_eq!(join(3).await, first);
    successor.check().await.expect("a late attempt replaces nobody");
}

async fn joins_and_reports_are_checked(client: &Client) {
    let lab = Lab::diamond(client).await;
    let other = Lab::diamond(client).await;
    let topology = client.topology();
    let a = lab.name('a');
    let b = lab.name('b');
    let nobody = lab.name('z');
    let builder = || client.presence(&lab.mesh, &a);
    assert_eq!(invalid_field(client.presence("", &a).join().await), "mesh");
    assert_eq!(invalid_field(client.presence(&lab.mesh, "").join().await), "node");
    assert_missing(client.presence(&nobody, &a).join().await, "mesh", &nobody);
    assert_missing(client.presence(&lab.mesh, &nobody).join().await, "node", &nobody);
    assert_missing(client.presence(&other.mesh, &a).join().await, "node", &format!("{a} in mesh {}", other.mesh));
    for ttl in [Duration::ZERO, Duration::from_millis(999), Duration::MAX] {
        assert_eq!(invalid_field(builder().ttl(ttl).join().await), "ttl_ms");
    }
    for state in ["{".to_owned(), format!("\"{}\"", "x".repeat(56 << 10))] {
        assert_eq!(invalid_field(builder().state_json(state).join().await), "state_json");
    }
    assert_missing(topology.report_links(&a, [(b.clone(), Link::up())].into()).await, "presence", &a);

    let presence = lab.join('a').await;
    for loss in [-0.1, 1.1, f64::NAN] {
        assert_eq!(invalid_field(presence.report_link(&b, Link::up().loss(loss)).await), "links.loss");
    }
    assert_eq!(invalid_field(presence.report_link(&a, Link::up()).await), "links.peer");
    assert_eq!(invalid_field(presence.report_link("", Link::up()).await), "links.peer");
    let links = |count: u32| (0..count).map(|n| (n.to_string(), Link::up()));
    presence.report_links(links(0)).await.unwrap();
    assert_eq!(invalid_field(presence.report_links(links(1_001)).await), "links");
    let twice = vec![v1::LinkReport { peer: b.clone(), ..Default::default() }; 2];
    let request = v1::ReportLinksRequest { node: a.clone(), links: twice, ..Default::default() };
    let result = PresenceClient::new(leader(client).await).report_links(request).await;
    assert_eq!(invalid_field(result.map_err(|status| error_from_status(&status))), "links.peer");
    assert_missing(presence.report_link(&other.name('b'), Link::up()).await, "node", &other.name('b'));
    assert!(topology.observe(&a).await.unwrap().links.is_empty());
    let reported = presence.report_links([(&b, Link::up()), (&nobody, Link::up())]).await.unwrap();
    assert_eq!(reported.unknown_peers, std::slice::from_ref(&nobody));
    assert_eq!(topology.observe(&a).await.unwrap().links, [(b.clone(), Link::up())].into());

    assert_eq!(invalid_field(presence.report_applied(u64::MAX).await), "revision");
    assert_eq!(invalid_field(presence.report_failure(1, "").await), "failure");
    assert_eq!(invalid_field(presence.report_failure(1, "x".repeat(1_025)).await), "failure");
    assert_eq!(invalid_field(client.lock(presence.fence().lock).try_acquire().await), "name");
    assert_missing(topology.graph(&nobody).await, "mesh", &nobody);
    assert_missing(topology.paths(&nobody, &[], PathOptions::default()).await, "node", &nobody);
    assert_missing(topology.paths(&a, &[&other.name('a')], PathOptions::default()).await, "node", &other.name('a'));
    let without_node = PathOptions { without_nodes: vec![nobody.clone()], ..PathOptions::default() };
    assert_missing(topology.paths(&a, &[], without_node).await, "node", &nobody);
    let without_routes = vec![NodePair { a: a.clone(), b: lab.name('d') }];
    let result = topology.paths(&a, &[], PathOptions { without_routes, ..PathOptions::default() }).await;
    assert_missing(result, "mesh route", &format!("between {a} and {}", lab.name('d')));
}

async fn link_reports_do_not_change_the_topology(client: &Client) {
    let lab = Lab::diamond(client).await;
    let topology = client.topology();
    let waiting = topology.apply_to_confirm(lab.spec("abcde", &["ab"]), None, HOUR).await.unwrap().revision;
    let presence = lab.join('a').await;
    presence.report_applied(waiting).await.unwrap();
    presence.report_link(&lab.name('b'), Link::down()).await.unwrap();
    assert!(topology.history(waiting, Default::default()).await.unwrap().items.is_empty());
    let nodes =
        Selector { mesh_id: lab.mesh_id().await, node_ids: vec![presence.node_id().into()], ..Selector::default() };
    let convergence = topology.applied(nodes).await.unwrap();
    assert!(convergence.converged && convergence.revision == waiting, "{convergence:?}");
    topology.reject(waiting).await.unwrap();
    assert_eq!(topology.observe(presence.node()).await.unwrap().links, [(lab.name('b'), Link::down())].into());
}

async fn a_report_that_differs_little_is_not_stored(client: &Client) {
    let lab = Lab::diamond(client).await;
    let presence = lab.join('a').await;
    presence.report_link(&lab.name('c'), Link::down()).await.unwrap();
    for (reported, stored) in [(100, 100), (106, 100), (110, 100), (112, 112)] {
        presence.report_link(&lab.name('b'), up(reported)).await.unwrap();
        let links = client.topology().observe(presence.node()).await.unwrap().links;
        assert_eq!(links, [(lab.name('b'), up(stored)), (lab.name('c'), Link::down())].into());
    }
}

async fn paths_use_only_nodes_and_links_that_are_up(client: &Client) {
    let lab = Lab::diamond(client).await;
    let by_cost = PathOptions::default;
    assert_eq!(lab.next_hops('d', by_cost()).await, "", "nobody is present");
    assert_eq!(lab.next_hops('d', PathOptions { assume_up: true, ..by_cost() }).await, "bc");
    let [a, b, c, _d] = lab.bring_up().await;
    let found = client.topology().paths(a.node(), &[], by_cost()).await.unwrap();
    let summary: Vec<_> = found.paths.iter().map(|path| (lab.letters(&path.nodes), path.cost)).collect();
    assert_eq!(summary, [("ab".into(), 10), ("ac".into(), 10), ("abd".into(), 20)]);

    a.report_links([(b.node(), up(9)), (c.node(), up(2))]).await.unwrap();
    assert_eq!(lab.next_hops('d', PathOptions { metric: Metric::Latency, ..by_cost() }).await, "c");
    assert_eq!(lab.next_hops('d', PathOptions { without_nodes: vec![lab.name('b')], ..by_cost() }).await, "c");
    let without_routes = vec![NodePair { a: lab.name('d'), b: lab.name('c') }];
    assert_eq!(lab.next_hops('d', PathOptions { without_routes, ..by_cost() }).await, "b");

    lab.modify('c', NodeChange { status: Some(DRAINED), ..NodeChange::default() }).await.unwrap();
    assert_eq!(lab.next_hops('d', by_cost()).await, "b");
    assert_eq!(lab.next_hops('c', by_cost()).await, "c", "a drained node still receives");
    b.report_link(a.node(), Link::down()).await.unwrap();
    assert_eq!(lab.next_hops('d', by_cost()).await, "", "one end that says down is enough");
}

async fn local_paths_follow_every_change(client: &Client) {
    let lab = Lab::diamond(client).await;
    let topology = client.topology();
    let [a, b, c, d] = lab.bring_up().await;
    let mut paths = a.paths().await.unwrap();
    assert_eq!(paths.next_hop(d.node()), Some(lab.name('b')), "it has what this client wrote");
    // No item of another mesh may appear in the local copy.
    let _others = Lab::diamond(client).await.bring_up().await;

    b.leave().await.unwrap();
    lab.await_next_hops(&mut paths, "c").await;
    c.report_link(d.node(), Link::down()).await.unwrap();
    lab.await_next_hops(&mut paths, "").await;
    topology.apply(lab.spec("acd", &["ac", "ad"]), None).await.unwrap();
    d.report_link(a.node(), up(3)).await.unwrap();
    lab.await_next_hops(&mut paths, "d").await;
    assert_eq!(paths.clone().by(Metric::Latency).path(d.node()).unwrap().cost, 3_000);

    let mut read = topology.graph(&lab.mesh).await.unwrap();
    read.revision = paths.revision();
    assert_eq!(*paths.graph(), read);
    let fresh = topology.follow_paths(a.node()).await.unwrap();
    assert_eq!(fresh.tree(), paths.tree());
    topology.leave_mesh(a.mesh_id(), a.node_id()).await.unwrap();
    lab.await_next_hops(&mut paths, "").await;
}

async fn a_failure_to_apply_is_shown_and_stops_the_confirmation(client: &Client) {
    let lab = Lab::diamond(client).await;
    let topology = client.topology();
    let nodes = Selector { mesh_id: lab.mesh_id().await, ..Selector::default() };
    let presence = lab.join('a').await;
    let applied_before = presence.token();
    presence.report_applied(applied_before).await.unwrap();
    let first = topology.apply_to_confirm(lab.spec("abcd", &["ab"]), None, HOUR).await.unwrap().revision;
    presence.report_failure(first, "no route to d").await.unwrap();
    // An engine may crash on a revision that it could not apply, so the failure must outlive its presence.
    presence.leave().await.unwrap();
    let failures = topology.failures(nodes.clone()).await.unwrap();
    let [failure] = failures.as_slice() else { panic!("{failures:?}") };
    assert_eq!((&failure.node_name, failure.revision, &*failure.reason), (&lab.name('a'), first, "no route to d"));
    assert_eq!(topology.applied(nodes.clone()).await.unwrap().nodes[0].revision, applied_before);
    assert_refused(topology.confirm(first).await, &format!("{} (no route to d)", lab.name('a')));
    topology.confirm_despite_failures(first).await.unwrap();

    let second = topology.apply_to_confirm(lab.spec("abcd", &["ac"]), None, HOUR).await.unwrap().revision;
    topology.confirm(second).await.expect("the failure was about an earlier change");
    let third = topology.apply_to_confirm(lab.spec("abcd", &["ad"]), None, HOUR).await.unwrap().revision;
    topology.report_failure(&lab.name('a'), third, "not yet").await.unwrap();
    assert_refused(topology.confirm(0).await, "not yet");
    lab.join('a').await.report_applied(third).await.unwrap();
    assert!(topology.failures(nodes).await.unwrap().is_empty());
    topology.confirm(0).await.unwrap();
}

async fn a_pending_change_blocks_only_its_own_mesh(client: &Client) {
    let topology = client.topology();
    let kept = Lab::diamond(client).await;
    let rejected = Lab::diamond(client).await;
    let expiring = Lab::diamond(client).await;
    let free = Lab::diamond(client).await;
    let kept_at = topology.apply_to_confirm(kept.spec("ab", &[]), None, HOUR).await.unwrap().revision;
    let rejected_at = topology.apply_to_confirm(rejected.spec("ab", &[]), None, HOUR).await.unwrap().revision;
    assert_refused(kept.modify('a', with_description("held")).await, &format!("at revision {kept_at} is waiting"));
    assert_refused(
        rejected.modify('a', with_description("held")).await,
        &format!("at revision {rejected_at} is waiting"),
    );
    assert_eq!(topology.mesh_and_pending(&rejected.mesh).await.unwrap().1.unwrap().0, rejected_at);
    assert_refused(topology.confirm(0).await, &format!("revisions {kept_at}, {rejected_at} are waiting"));

    let second = Duration::from_secs(1);
    let expiring_at = topology.apply_to_confirm(expiring.spec("ab", &[]), None, second).await.unwrap().revision;
    let open = client.begin_interactive(Isolation::ReadCommitted).await.unwrap();
    while expiring.node_count().await < 4 {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    open.topology().apply(free.spec("abc", &[]), None).await.unwrap();
    open.commit().await.unwrap();
    let undone = topology.reject(rejected_at).await.unwrap();
    let entry = topology.history(undone.revision - 1, Default::default()).await.unwrap().items.remove(0);
    assert!(matches!(entry.change.cause, Cause::Unconfirmed(_)), "{entry:?}");
    topology.confirm(0).await.unwrap();
    assert_eq!([kept.node_count().await, rejected.node_count().await, free.node_count().await], [2, 4, 3]);

    // Each error reports the outcome of its own change, although the changes ended in a different order.
    assert_refused(topology.confirm(kept_at).await, "was confirmed at revision");
    assert_refused(topology.confirm(rejected_at).await, &format!("was rolled back at revision {}", undone.revision));
    assert_refused(topology.reject(expiring_at).await, "was rolled back");
}

async fn nothing_blocks_a_rollback(client: &Client) {
    let topology = client.topology();
    let lab = Lab::diamond(client).await;
    let other = Lab::diamond(client).await;
    let into = |region_id: &str| NodeChange { region_id: Some(region_id.into()), ..NodeChange::default() };
    let old_region = topology.add_region(&unique("region"), RegionChange::default()).await.unwrap();
    lab.modify('d', into(&old_region)).await.unwrap();
    let new_name = unique("region");
    let spec = Spec { regions: vec![(new_name.clone(), RegionChange::default())], ..lab.spec("abc", &[]) };
    let waiting = topology.apply_to_confirm(spec, None, HOUR).await.unwrap();
    let new_region = topology.regions().await.unwrap().into_iter().find(|region| region.value.name == new_name);

    let held = "is waiting to be confirmed";
    // The rollback needs the name and the region of `d` back, and deletes the new region.
    assert_refused(other.modify('a', NodeChange { name: Some(lab.name('d')), ..NodeChange::default() }).await, held);
    assert_refused(topology.delete_region(&old_region).await, held);
    assert_refused(other.modify('a', into(&new_region.unwrap().value.id)).await, held);
    other.modify('a', into(&old_region)).await.unwrap();
    topology.reject(waiting.revision).await.unwrap();
    assert_eq!(topology.node_by_name(&lab.name('d')).await.unwrap().value.region_id, Some(old_region));
}

cases! {
    real_time:
    a_join_ties_lease_state_and_node_together,
    removing_a_node_ends_its_presence,
    a_repeated_join_returns_the_first_result,
    joins_and_reports_are_checked,
    link_reports_do_not_change_the_topology,
    a_report_that_differs_little_is_not_stored,
    paths_use_only_nodes_and_links_that_are_up,
    local_paths_follow_every_change,
    a_failure_to_apply_is_shown_and_stops_the_confirmation,
    nothing_blocks_a_rollback,
}

cases! {
    simulated_time:
    a_second_join_replaces_and_fences_the_first,
    a_presence_that_is_not_renewed_expires,
    a_pending_change_blocks_only_its_own_mesh,
}
