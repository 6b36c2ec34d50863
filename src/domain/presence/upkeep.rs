//! The leader's background tasks after a mesh has changed: record failures, report assumed and damped links, and reroute
//! waiting mail.
//!
//! Each task names the scopes that it depends on, and runs only after one of them has changed. So an idle mesh costs nothing.

use std::collections::{BTreeMap, BTreeSet};

use meshstore_api::{
    Result, limits,
    model::{
        ScopeId,
        keyspace::{self, INDEX_MESSAGE_PARKED, INDEX_MESSAGE_ROUTED},
        presence::{Link, Links},
        topology::Item,
        transaction::{Compare, Operation},
    },
};
use meshstore_core::{
    View,
    scope::Account,
    sweep::{Step, Sweep, SweepContext},
};

use super::{
    damping::{self, Flaps},
    engine, for_each_record,
    last_presence::{self, LastPresence},
    links,
    meshes::{self, Meshes},
};
use crate::{
    Write,
    mesh::mailbox::routing::{self, NextHop},
    topology::{PRESENCES, address, item, owners, tombstone},
};

const PARKED: ScopeId = ScopeId::new(keyspace::ENTRIES, INDEX_MESSAGE_PARKED);
const ROUTED: ScopeId = ScopeId::new(keyspace::ENTRIES, INDEX_MESSAGE_ROUTED);
/// The interval at which the scopes are polled while any node is present, in milliseconds.
const BUSY_PAUSE_MS: u64 = 250;
const IDLE_PAUSE_MS: u64 = 1_000;
/// Maximum number of nodes whose last presence one transaction changes. The transaction fails if any of these nodes
/// joins meanwhile.
const BATCH_NODES: usize = 256;

type Decide = Box<dyn Fn(&View, &Meshes) -> Result<Write> + Send>;

/// A reconciliation task. It is due when a node becomes leader, and stays due until it returns an empty write.
struct Task {
    /// `None` if nothing makes it due again.
    inputs: Option<Inputs>,
    is_due: bool,
    decide: Decide,
}

/// The scopes whose changes make a task due.
struct Inputs {
    /// There is nothing to do while all of these are empty.
    subjects: Vec<ScopeId>,
    triggers: Vec<ScopeId>,
    /// The accounts of the subjects and then of the triggers, at the last step.
    accounts: Vec<Account>,
}

impl Task {
    fn observe(&mut self, account: impl Fn(&ScopeId) -> Account) {
        let Some(inputs) = &mut self.inputs else { return };
        let accounts: Vec<Account> = inputs.subjects.iter().chain(&inputs.triggers).map(account).collect();
        let has_subjects = accounts.iter().take(inputs.subjects.len()).any(|subject| subject.count > 0);
        self.is_due = has_subjects && (self.is_due || accounts != inputs.accounts);
        inputs.accounts = accounts;
    }
}

/// The sweep that runs the tasks, round-robin.
pub struct Upkeep {
    tasks: Vec<Task>,
    meshes: Meshes,
}

impl Upkeep {
    /// The tasks for presence and mail.
    pub fn of_meshes() -> Self {
        Self::new(vec![
            task(&[PRESENCES, last_presence::SCOPE], &[item::SCOPE], record_presences),
            task(&[engine::SCOPE], &[item::SCOPE, PRESENCES], assume_links),
            task(&[PARKED], &[&meshes::SCOPES[..], &[tombstone::SCOPE]].concat(), unpark),
            task(&[ROUTED], &[PRESENCES], recall),
        ])
    }

    /// Proposes what `decide` returns whenever services or nodes have changed, until that is an empty write.
    pub fn of_services(decide: impl Fn(&View, &Meshes) -> Result<Write> + Send + 'static) -> Self {
        Self::new(vec![task(&[engine::SCOPE], &[item::SCOPE], decide)])
    }

    /// Proposes what `decide` returns when this node has become leader, until that is an empty write.
    pub fn once(decide: impl Fn(&View, &Meshes) -> Result<Write> + Send + 'static) -> Self {
        Self::new(vec![Task { inputs: None, is_due: true, decide: Box::new(decide) }])
    }

    fn new(tasks: Vec<Task>) -> Self {
        Self { tasks, meshes: Meshes::default() }
    }
}

fn task(
    subjects: &[ScopeId],
    triggers: &[ScopeId],
    decide: impl Fn(&View, &Meshes) -> Result<Write> + Send + 'static,
) -> Task {
    let inputs = Inputs { subjects: subjects.into(), triggers: triggers.into(), accounts: Vec::new() };
    Task { inputs: Some(inputs), is_due: true, decide: Box::new(decide) }
}

impl Sweep for Upkeep {
    fn step(&mut self, context: &SweepContext<'_>) -> Result<Step> {
        let account = |scope: &ScopeId| (context.account)(*scope);
        // Read the accounts before opening the view, so that the view includes every change that they reflect.
        self.tasks.iter_mut().for_each(|task| task.observe(account));
        if self.tasks.iter().any(|task| task.is_due) {
            let view = (context.view)()?;
            self.meshes.update(&view, |scope| account(&scope).last_revision)?;
            // A task whose proposals keep failing must not starve the others.
            self.tasks.rotate_left(1);
            for task in self.tasks.iter_mut().filter(|task| task.is_due) {
                let Write { guards, transaction, .. } = (task.decide)(&view, &self.meshes)?;
                if !transaction.then.is_empty() {
                    return Ok(Step::Propose(guards, transaction));
                }
                task.is_due = false;
            }
        }
        let pause_ms = if account(&PRESENCES).count > 0 { BUSY_PAUSE_MS } else { IDLE_PAUSE_MS };
        Ok(Step::Rest(pause_ms.max(self.meshes.max_lag_ms())))
    }

    fn begin_anew(&mut self) {
        self.meshes = Meshes::default();
        self.tasks.iter_mut().for_each(|task| task.is_due = true);
    }
}

/// Reconciles the last presences with the nodes and their presences.
fn record_presences(view: &View, _: &Meshes) -> Result<Write> {
    let mut write = Write::default();
    let mut unrecorded = BTreeSet::new();
    for_each_record(view, PRESENCES, |key, _| {
        unrecorded.insert(item::id_of(key));
        Ok(())
    })?;
    for_each_record(view, last_presence::SCOPE, |key, record| {
        let node_id = item::id_of(key);
        if unrecorded.remove(&node_id) || write.transaction.then.len() >= BATCH_NODES {
            return Ok(());
        }
        let last = LastPresence::decode(view, key, record)?;
        if last.end().is_some() && view.record(&item::key(&node_id))?.is_some() {
            return Ok(());
        }
        write.transaction.then.push(match item::read(view, &node_id)? {
            Some(Item::Node(node)) => {
                last.ended(last.unrecorded_end(&node, &address::stored(view, &node_id)?.unwrap_or_default()))
            }
            _ => Operation::Delete { key: key.clone() },
        });
        write.guards.push(LastPresence::guard(Some(&last), &node_id));
        Ok(())
    })?;
    for node_id in unrecorded.iter().take(BATCH_NODES) {
        write.guards.push(LastPresence::guard(None, node_id));
        write.guards.push(Compare::Exists { key: super::key(node_id), exists: true });
        write.transaction.then.extend(last_presence::adopt(view, node_id)?);
    }
    Ok(write)
}

/// Reports the links of new routes as up for the engines that assume their links.
fn assume_links(view: &View, meshes: &Meshes) -> Result<Write> {
    let mut write = Write::default();
    let mut reports = 0;
    for mesh in meshes.iter() {
        let graph = &mesh.graph;
        let mut missing: BTreeMap<&String, Links> = BTreeMap::new();
        for route in graph.routes.values() {
            let [source, target] = [&route.source_node_id, &route.target_node_id];
            for (node_id, peer_id) in [(source, target), (target, source)] {
                if mesh.engines.get(node_id).is_some_and(|engine| engine.assumes_links)
                    && let Some(peer) = graph.nodes.get(peer_id)
                    && graph.links.get(node_id).is_none_or(|links| !links.contains_key(&peer.name))
                {
                    missing.entry(node_id).or_default().insert(peer.name.clone(), Link::up());
                }
            }
        }
        for (node_id, assumed) in missing {
            let Some((node, presence)) = graph.nodes.get(node_id).zip(graph.presences.get(node_id)) else { continue };
            let stored = links::read(view, node_id)?;
            let count = stored.links.len() + assumed.len();
            if reports + count <= limits::LINK_REPORTS {
                reports += count;
                write.guards.push(super::guard(node_id, presence.token));
                stored.update(view, &mut write, node, assumed)?;
            }
        }
    }
    Ok(write)
}

/// Unparks the messages that their engine can now forward or give up on.
fn unpark(view: &View, meshes: &Meshes) -> Result<Write> {
    routing::unpark(view, |mailbox, destination| {
        let Some(node) = owners::at(view, mailbox)? else { return Ok(true) };
        Ok(routing::is_for_another_node(view, mailbox, destination)?
            && matches!(meshes.next_hop(view, &node, destination, u64::MAX)?, NextHop::NoPath))
    })
}

/// Recalls the mail in transit at nodes that will not forward it, to first hops that will.
fn recall(view: &View, meshes: &Meshes) -> Result<Write> {
    routing::recall(view, |node_id, first_hop| {
        let Some(sender) = owners::at(view, first_hop)? else { return Ok(false) };
        let Some(mesh) = meshes.get(&sender.mesh_id) else { return Ok(false) };
        let is_present = |node_id: &str| mesh.graph.presences.contains_key(node_id);
        let has_stopped_forwarding = !mesh.forwards(node_id) && mesh.forwards(&sender.node_id);
        Ok(is_present(&sender.node_id) && (!is_present(node_id) || has_stopped_forwarding))
    })
}

/// The sweep that ends the damping of links. The wrapped function returns the current log time.
pub struct ReuseLinks<F>(pub F);

impl<F: Fn() -> u64 + Send> Sweep for ReuseLinks<F> {
    fn step(&mut self, context: &SweepContext<'_>) -> Result<Step> {
        if (context.account)(damping::SCOPE).count == 0 {
            return Ok(Step::Rest(IDLE_PAUSE_MS));
        }
        let view = (context.view)()?;
        let now_ms = (self.0)();
        let mut write = Write::default();
        let mut reports = 0;
        for_each_record(&view, damping::SCOPE, |key, _| {
            let node_id = item::id_of(key);
            let mut flaps = Flaps::read(&view, &node_id)?;
            let released = flaps.release(now_ms);
            if flaps.has_changed()
                && reports < BATCH_NODES
                && let Some(Item::Node(node)) = item::read(&view, &node_id)?
            {
                let stored = links::read(&view, &node_id)?;
                reports += 1 + stored.links.len();
                flaps.add_to(&mut write, &node_id);
                stored.update(&view, &mut write, &node, released)?;
            }
            Ok(())
        })?;
        Ok(if reports == 0 { Step::Rest(IDLE_PAUSE_MS) } else { write.into() })
    }
}
