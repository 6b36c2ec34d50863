//! Paths that are served locally: a task keeps a copy of the mesh's graph current through one watch.
//!
//! The copy always shows one revision: a transaction is applied as a whole, and a resync builds a new copy. Paths are
//! computed on first use after a change, so a burst of changes costs one computation, and none if the paths are not
//! used.

use std::sync::{Arc, OnceLock};

use meshstore_api::{
    Error, Result,
    error::Cause,
    model::{
        millis,
        paths::{Metric, Path, PathOptions, PathTree},
        presence::Graph,
        watch::{Change, Target},
    },
};
use tokio::sync::watch;

use crate::{Client, Event, Watch};

/// The shortest paths from one node of a mesh, which follow every change; see [`Presence::paths`](crate::Presence::paths) and
/// [`Topology::follow_paths`](crate::Topology::follow_paths). The metric is cost, unless [`by`](Self::by) sets another.
///
/// No method but [`changed`](Self::changed) waits. While no node of the cluster can be reached, the results are those of the last
/// known revision. Clones share the watch, which ends with the last of them.
#[derive(Clone, Debug)]
pub struct Paths {
    copy: watch::Receiver<LocalCopy>,
    from: Arc<str>,
    metric: Metric,
}

/// The graph, and the paths that have been computed from it.
#[derive(Debug, Default)]
struct LocalCopy {
    graph: Arc<Graph>,
    by_cost: OnceLock<Arc<PathTree>>,
    by_latency: OnceLock<Arc<PathTree>>,
    /// The error that has ended the watch.
    error: Option<Error>,
}

impl LocalCopy {
    /// Applies the changes of one transaction. Returns whether any affected the graph.
    fn advance(&mut self, revision: u64, changes: Vec<Change>) -> bool {
        let has_changed = advance(Arc::make_mut(&mut self.graph), revision, changes);
        if has_changed {
            self.by_cost.take();
            self.by_latency.take();
        }
        has_changed
    }
}

/// Updates the graph of [`Paths::with_feed`].
#[derive(Debug)]
pub(super) struct GraphFeed(watch::Sender<LocalCopy>);

impl GraphFeed {
    pub(super) fn set(&self, graph: Arc<Graph>) {
        self.0.send_replace(LocalCopy { graph, ..LocalCopy::default() });
    }

    pub(super) fn advance(&self, revision: u64, changes: Vec<Change>) {
        self.0.send_if_modified(|copy| copy.advance(revision, changes));
    }
}

impl Paths {
    /// Starts the watch, and waits for the whole graph.
    pub(super) async fn start(client: &Client, mesh_id: &str, from: &str) -> Result<Self> {
        let (mut events, graph) = watch_graph(client, mesh_id).await?;
        let (sender, copy) = watch::channel(LocalCopy { graph: Arc::new(graph), ..LocalCopy::default() });
        tokio::spawn(async move {
            let ended = tokio::select! {
                biased;
                () = sender.closed() => return,
                ended = follow(&mut events, &sender) => ended,
            };
            // The graph has not changed. Waiters are woken when the sender is dropped.
            sender.send_if_modified(|copy| {
                copy.error = ended.err();
                false
            });
        });
        Ok(Self { copy, from: from.into(), metric: Metric::default() })
    }

    /// Creates paths without a watch of their own. The caller supplies and updates the graph through the returned feed.
    pub(super) fn with_feed(from: &str) -> (GraphFeed, Self) {
        let (sender, copy) = watch::channel(LocalCopy::default());
        (GraphFeed(sender), Self { copy, from: from.into(), metric: Metric::default() })
    }

    /// A clone that has seen all changes so far; `None` if the watch has ended.
    pub(super) fn share(&self) -> Option<Self> {
        let mut shared = self.clone();
        let is_running = shared.copy.borrow_and_update().error.is_none();
        is_running.then_some(shared)
    }

    /// Returns a handle that computes the paths with another metric.
    #[must_use]
    pub fn by(self, metric: Metric) -> Self {
        Self { metric, ..self }
    }

    /// The neighbour to which to forward messages for the node with this name; of several with equal cost, the first by name. `None`
    /// if no path leads there, and for the source node.
    pub fn next_hop(&self, to: &str) -> Option<String> {
        self.tree().next_hop(to).map(Into::into)
    }

    /// The cost, all next hops and one whole path to the node with this name; `None` if no path leads there.
    pub fn path(&self, to: &str) -> Option<Path> {
        self.tree().path(to)
    }

    /// The paths to all nodes, as they are now. The tree does not follow later changes, so its results are consistent.
    pub fn tree(&self) -> Arc<PathTree> {
        let copy = self.copy.borrow();
        let cached = match self.metric {
            Metric::Cost => &copy.by_cost,
            Metric::Latency => &copy.by_latency,
        };
        let options = PathOptions { metric: self.metric, ..PathOptions::default() };
        // The only error is that the source node is no longer in the mesh. Then no path leads anywhere.
        Arc::clone(cached.get_or_init(|| Arc::new(copy.graph.paths(&self.from, &options).unwrap_or_default())))
    }

    /// The current graph: nodes with their addresses, routes, who is present, and the link reports.
    pub fn graph(&self) -> Arc<Graph> {
        Arc::clone(&self.copy.borrow().graph)
    }

    /// The revision of the last change of the graph, or the one at which it was read.
    pub fn revision(&self) -> u64 {
        self.copy.borrow().graph.revision
    }

    /// Waits until the graph has changed since this last returned, or since the handle was created. The paths may be the same as
    /// before. Cancel-safe.
    ///
    /// Errors: those of [`Watch::next`]. The watch has then ended, and the paths stay as they were.
    pub async fn changed(&mut self) -> Result<()> {
        let result = self.copy.changed().await;
        result.map_err(|_| {
            let stopped = || Error::Unexpected("the task that follows the paths has stopped".into());
            self.copy.borrow().error.clone().unwrap_or_else(stopped)
        })
    }
}

/// Watches the graph of a mesh. Returns the watch, which continues after the graph's revision, and the graph.
pub(super) async fn watch_graph(client: &Client, mesh_id: &str) -> Result<(Watch, Graph)> {
    let target = Target::Graph { mesh_id: mesh_id.into() };
    // The watch must remember every key, or a resync could miss a node that was deleted.
    let mut events = client.watch(target).current().without_previous().remember(usize::MAX).start().await?;
    let empty = Graph { mesh_id: mesh_id.into(), ..Graph::default() };
    let graph = tokio::time::timeout(client.deadline, catch_up(&mut events, empty)).await.map_err(|_| {
        let deadline_ms = millis(client.deadline);
        Error::DeadlineExceeded {
            cause: Cause::Other,
            deadline_ms,
            waiting_for: "the graph of the mesh".into(),
            may_have_applied: false,
        }
    })??;
    Ok((events, graph))
}

/// Applies the changes of one transaction. If any affected the graph, sets its revision to the transaction's and returns true.
pub(super) fn advance(graph: &mut Graph, revision: u64, changes: Vec<Change>) -> bool {
    let has_changed = apply(graph, changes);
    if has_changed {
        graph.revision = revision;
    }
    has_changed
}

/// Applies changes to a graph. Returns whether any affected it.
fn apply(graph: &mut Graph, changes: Vec<Change>) -> bool {
    let mut has_changed = false;
    for change in changes {
        if let Change::Graph(change) = change {
            has_changed |= graph.apply(change);
        }
    }
    has_changed
}

/// Applies the current content, or its differences from `graph`, until it is complete.
pub(super) async fn catch_up(events: &mut Watch, mut graph: Graph) -> Result<Graph> {
    loop {
        match events.next().await? {
            Event::Content { records: changes, .. } | Event::Changes { changes, .. } => {
                apply(&mut graph, changes);
            }
            Event::Current { revision } => return Ok(Graph { revision, ..graph }),
            Event::Progress { .. } | Event::Reset { .. } => {}
        }
    }
}

/// Keeps the copy current. Returns only with the error that has ended the watch.
async fn follow(events: &mut Watch, sender: &watch::Sender<LocalCopy>) -> Result<()> {
    loop {
        match events.next().await? {
            Event::Changes { revision, changes, .. } => {
                sender.send_if_modified(|copy| copy.advance(revision, changes));
            }
            Event::Reset { .. } => {
                let outdated = Graph::clone(&sender.borrow().graph);
                let graph = Arc::new(catch_up(events, outdated).await?);
                sender.send_replace(LocalCopy { graph, ..LocalCopy::default() });
            }
            Event::Content { .. } | Event::Current { .. } | Event::Progress { .. } => {}
        }
    }
}
