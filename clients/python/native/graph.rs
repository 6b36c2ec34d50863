//! The copy of a mesh's graph that the Rust client keeps current, and the shortest paths in it.

use std::{
    sync::{Arc, Mutex, OnceLock},
    time::Duration,
};

use meshstore_api::{
    Error, Result,
    model::{
        paths::{Metric, Path, PathOptions, PathTree},
        presence,
    },
    proto::v1,
};
use meshstore_client::Paths;
use pyo3::prelude::*;
use tokio::{sync::watch, time::timeout};

use crate::{
    decoded::Decoded,
    errors,
    pending::Pending,
    runtime::{ProcessLocal, ProcessRuntime, locked},
};

/// Keeps a graph current until it is closed or dropped.
#[pyclass(frozen, weakref, module = "meshstore._native")]
pub(crate) struct GraphFollower {
    state: ProcessLocal<watch::Sender<State>>,
    /// The state that Python last saw. It stays available after `close`, and in a forked child.
    latest: Mutex<Graph>,
}

#[derive(Clone, Default)]
struct State {
    /// `None` until the whole graph has arrived, and after `close`.
    paths: Option<Paths>,
    error: Option<Error>,
    is_closed: bool,
}

impl GraphFollower {
    /// Follows the paths that `open` returns, in the background. `source` names the node where paths begin.
    pub(crate) fn start<F>(runtime: ProcessRuntime, source: String, open: impl Fn() -> F + Send + 'static) -> Self
    where
        F: Future<Output = Result<Paths>> + Send,
    {
        let state = watch::Sender::new(State::default());
        let sender = state.clone();
        runtime.tokio.spawn(async move {
            tokio::select! {
                biased;
                () = closed(&sender) => {}
                Err(error) = follow(open, &sender) => sender.send_modify(|state| state.error = Some(error)),
            }
        });
        Self { state: runtime.bind(state), latest: Mutex::new(Graph::new(source, Arc::default())) }
    }
}

#[pymethods]
impl GraphFollower {
    /// The current graph. It is empty, and at revision 0, until all of it has arrived.
    fn graph(&self) -> Graph {
        let current = self.state.get().ok().and_then(|state| state.borrow().paths.as_ref().map(Paths::graph));
        let mut latest = locked(&self.latest);
        if let Some(current) = current.filter(|current| !Arc::ptr_eq(current, &latest.0.graph)) {
            *latest = Graph::new(latest.0.source.clone(), current);
        }
        latest.clone()
    }

    /// Whether an error has ended the watch.
    fn has_failed(&self) -> PyResult<bool> {
        Ok(self.state.get()?.borrow().error.is_some())
    }

    /// Waits until the graph is at another revision, and returns whether that happened in time; `None` once it is closed.
    fn changed(&self, revision: u64, wait_ms: u64) -> PyResult<Pending> {
        let state = self.state.get()?.clone();
        let has_changed = self.graph().revision() != revision;
        Ok(Pending::new(self.state.runtime, async move {
            if has_changed {
                return Ok(Some(true));
            }
            tokio::select! {
                biased;
                () = closed(&state) => Ok(None),
                changed = timeout(Duration::from_millis(wait_ms), await_change(&state, revision)) => {
                    Ok(Some(changed.ok().transpose()?.is_some()))
                }
            }
        }))
    }

    fn close(&self) {
        self.graph();
        if let Ok(state) = self.state.get() {
            state.send_replace(State { is_closed: true, ..State::default() });
        }
    }
}

impl Drop for GraphFollower {
    fn drop(&mut self) {
        if let Some(state) = self.state.get_mut() {
            state.send_modify(|state| state.is_closed = true);
        }
    }
}

/// Publishes the paths once they have arrived. Returns only with the error that has ended their watch.
async fn follow<F: Future<Output = Result<Paths>>>(open: impl Fn() -> F, state: &watch::Sender<State>) -> Result<()> {
    let mut paths = loop {
        let opening = open();
        match opening.await {
            // Retry indefinitely: each caller applies its own timeout.
            Err(Error::DeadlineExceeded { .. }) => {}
            opened => break opened?,
        }
    };
    state.send_modify(|state| state.paths = (!state.is_closed).then(|| paths.clone()));
    loop {
        paths.changed().await?;
    }
}

async fn closed(state: &watch::Sender<State>) {
    // The sender is borrowed, so the channel cannot close.
    let _ = state.subscribe().wait_for(|state| state.is_closed).await;
}

async fn await_change(state: &watch::Sender<State>, revision: u64) -> Result<()> {
    let _ = state.subscribe().wait_for(|state| state.paths.is_some() || state.error.is_some()).await;
    let State { paths, error, .. } = state.borrow().clone();
    let Some(mut paths) = paths else { return error.map_or(Ok(()), Err) };
    while paths.revision() == revision {
        paths.changed().await?;
    }
    Ok(())
}

/// The graph at one revision. Its paths are computed when they are first needed.
#[pyclass(frozen, module = "meshstore._native")]
#[derive(Clone)]
pub(crate) struct Graph(Arc<Snapshot>);

struct Snapshot {
    source: String,
    graph: Arc<presence::Graph>,
    by_cost: OnceLock<PathTree>,
    by_latency: OnceLock<PathTree>,
}

/// The fields of `Path` in Python.
#[derive(IntoPyObject)]
struct PathFields {
    cost: u64,
    next_hops: Vec<String>,
    nodes: Vec<String>,
}

impl Graph {
    fn new(source: String, graph: Arc<presence::Graph>) -> Self {
        Self(Arc::new(Snapshot { source, graph, by_cost: OnceLock::new(), by_latency: OnceLock::new() }))
    }
}

#[pymethods]
impl Graph {
    #[getter]
    fn revision(&self) -> u64 {
        self.0.graph.revision
    }

    /// The names of all nodes but the source.
    fn destinations(&self) -> Vec<String> {
        self.0.graph.nodes.values().map(|node| node.name.clone()).filter(|name| *name != self.0.source).collect()
    }

    fn node(&self, name: &str) -> PyResult<Option<Decoded>> {
        let node = self.0.graph.nodes.values().find(|node| node.name == name);
        let fields = node.map(|node| Decoded::from_typed("NodeInfo", &v1::NodeInfo::from(node.clone())));
        fields.transpose().map_err(errors::to_exception)
    }

    /// `metric` is `cost` or `latency`.
    fn path(&self, metric: &str, to: &str) -> Option<PathFields> {
        let Snapshot { source, graph, by_cost, by_latency } = self.0.as_ref();
        let metric = if metric == "latency" { Metric::Latency } else { Metric::Cost };
        let cached = if metric == Metric::Latency { by_latency } else { by_cost };
        // The only error is that the source has left the mesh. All nodes are then unreachable.
        let tree = cached
            .get_or_init(|| graph.paths(source, &PathOptions { metric, ..PathOptions::default() }).unwrap_or_default());
        tree.path(to).map(|Path { cost, next_hops, nodes, .. }| PathFields { cost, next_hops, nodes })
    }
}
