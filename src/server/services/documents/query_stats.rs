//! Statistics of document queries that this node has served since it started, and the slow query log.
//!
//! Queries are grouped by their shape, without any values. The number of shapes is limited; a new one replaces the one
//! that was used least. A query costs one more pass over its filter, and a briefly held lock.
//!
//! The layer reports how it searched to the view that it reads ([`View::searched`]). A handler wraps its view to receive these
//! reports, so nothing in between has to pass them on.

use std::{
    collections::HashMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use bytes::Bytes;
use meshstore_api::{
    Result,
    error::{Error, Fault},
    model::{
        ScopeId,
        insight::{IndexUse, Queries, Shape, ShapeUse},
        query::{Access, Explanation, SortField},
        trace::TraceParent,
    },
};
use meshstore_core::{View, cache::ScopeCache, view::Source};
use meshstore_domain::documents::read::query_shape;
use tokio::time::Instant;

use crate::{
    execution::intercept::Interceptor,
    middleware::{call_metrics::SlowQuery, request::Request, trace},
};

/// The maximum number of tracked shapes, which take about half a megabyte.
const MAX_SHAPES: usize = 256;
/// The maximum number of indexes whose use is counted.
const MAX_INDEXES: usize = 4_096;

/// The statistics of a node. Cheap to clone; clones share them.
#[derive(Clone)]
pub struct QueryStats(Arc<Shared>);

struct Shared {
    since_ms: u64,
    slow: Duration,
    counters: Mutex<Counters>,
}

#[derive(Default)]
struct Counters {
    /// The statistics of each shape, with the value of `calls` when it was used last.
    shapes: HashMap<Shape, (ShapeUse, u64)>,
    /// The number of queries that used each index, by collection and index.
    indexes: HashMap<(String, String), u64>,
    calls: u64,
    forgotten: u64,
}

impl QueryStats {
    /// Empty statistics that begin now. Queries that take `slow` or longer are logged with their shape.
    pub fn new(now_ms: u64, slow: Duration) -> Self {
        Self(Arc::new(Shared { since_ms: now_ms, slow, counters: Mutex::default() }))
    }

    fn counters(&self) -> MutexGuard<'_, Counters> {
        // No code panics while it holds this lock.
        self.0.counters.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The statistics of the collections for which `is_visible` returns true.
    pub(crate) fn snapshot(&self, is_visible: impl Fn(&str) -> bool) -> Queries {
        let counters = self.counters();
        let index = |((collection, index), calls): (&(String, String), &u64)| IndexUse {
            collection: collection.clone(),
            index: index.clone(),
            calls: *calls,
        };
        let shapes: Vec<ShapeUse> = counters.shapes.values().map(|(usage, _)| usage.clone()).collect();
        let indexes: Vec<IndexUse> = counters.indexes.iter().map(index).collect();
        let forgotten = counters.forgotten;
        drop(counters);
        let shapes = shapes.into_iter().filter(|usage| is_visible(&usage.shape.collection)).collect();
        let indexes = indexes.into_iter().filter(|usage| is_visible(&usage.collection)).collect();
        Queries::merged([Queries { since_ms: self.0.since_ms, shapes, indexes, forgotten }])
    }

    /// Begins to measure a call that searches.
    pub(super) fn recorder<T>(&self, request: &Request<T>, operation: &'static str) -> QueryRecorder {
        QueryRecorder {
            stats: self.clone(),
            operation,
            query: Query::default(),
            began: Instant::now(),
            sink: PlanSink::default(),
            slow_query: request.head.slow_query.clone(),
            trace: request.head.trace,
        }
    }
}

impl Counters {
    fn record(
        &mut self,
        shape: Shape,
        plan: &Explanation,
        took_us: u64,
        suggest_index: impl FnOnce() -> Vec<SortField>,
    ) {
        self.calls += 1;
        let index = match &plan.access {
            Access::Index { name, .. } => name.as_str(),
            Access::Scan | Access::Keys => "",
        };
        for index in index.split(Access::UNION_SEPARATOR).filter(|name| !name.is_empty()) {
            let used = (shape.collection.clone(), index.to_owned());
            if self.indexes.len() < MAX_INDEXES || self.indexes.contains_key(&used) {
                *self.indexes.entry(used).or_default() += 1;
            }
        }
        if !self.shapes.contains_key(&shape) && self.shapes.len() >= MAX_SHAPES {
            // Removes the shape with the fewest calls; of several, the one that was used longest ago.
            let least_used = self.shapes.iter().min_by_key(|(_, (usage, last))| (usage.times.calls(), *last));
            if let Some(least_used) = least_used.map(|(shape, _)| shape.clone()) {
                self.shapes.remove(&least_used);
                self.forgotten += 1;
            }
        }
        let (usage, last) = self.shapes.entry(shape).or_insert_with_key(|shape| {
            (ShapeUse { shape: shape.clone(), wanted: suggest_index(), ..ShapeUse::default() }, 0)
        });
        *last = self.calls;
        usage.times.note(took_us);
        usage.examined += plan.values_examined;
        usage.returned += plan.returned;
        usage.scans += u64::from(plan.access == Access::Scan);
        usage.index.clear();
        usage.index.push_str(index);
    }
}

/// Receives the plan of a search, with the name of its collection.
#[derive(Clone, Default)]
pub(super) struct PlanSink(Arc<Mutex<Option<(String, Explanation)>>>);

impl PlanSink {
    fn lock(&self) -> MutexGuard<'_, Option<(String, Explanation)>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[derive(Default)]
struct Query {
    filter: String,
    sort: Vec<SortField>,
}

/// Measures a call that searches. The statistics are updated when it is dropped, even if the call was cancelled.
pub(super) struct QueryRecorder {
    stats: QueryStats,
    operation: &'static str,
    query: Query,
    began: Instant,
    sink: PlanSink,
    /// Receives the description of a slow call for the log. `None` for a call from another node, which logs it itself.
    slow_query: Option<SlowQuery>,
    /// The trace id of the call.
    trace: Option<TraceParent>,
}

impl QueryRecorder {
    /// Sets the query.
    pub(super) fn set_query(&mut self, filter: &str, sort: impl IntoIterator<Item = SortField>) {
        self.query = Query { filter: filter.into(), sort: sort.into_iter().collect() };
    }

    /// The interceptor for the views in which the query searches.
    pub(super) fn plan_sink(&self) -> PlanSink {
        self.sink.clone()
    }
}

impl Drop for QueryRecorder {
    fn drop(&mut self) {
        // A call that was refused before it searched is not counted.
        let Some((collection, plan)) = self.sink.lock().take() else { return };
        let took = self.began.elapsed();
        let Query { filter, sort } = &self.query;
        let operation = self.operation;
        let filter_shape = query_shape::of_filter(filter);
        let sort_shape = query_shape::of_sort(sort);
        if took >= self.stats.0.slow {
            let index = match &plan.access {
                Access::Scan => "all documents".into(),
                Access::Keys => "a range of ids".into(),
                Access::Index { name, .. } => format!("the index {name}"),
            };
            let examined = plan.values_examined;
            let returned = plan.returned;
            let text = format!(
                "{operation} {collection} {filter_shape} sort={sort_shape}: {examined} examined for {returned}, by {index}"
            );
            match &self.slow_query {
                Some(slow_query) => slow_query.set(text),
                None => {
                    let ms = took.as_millis();
                    tracing::warn!(query = text, ms, trace = trace::id(self.trace), "a slow query for another node");
                }
            }
        }
        let shape = Shape { collection, operation: operation.into(), filter: filter_shape, sort: sort_shape };
        let took_us = u64::try_from(took.as_micros()).unwrap_or(u64::MAX);
        self.stats.counters().record(shape, &plan, took_us, || query_shape::suggested_index(filter, sort));
    }
}

impl Interceptor for PlanSink {
    fn wrap_view(&self, view: View) -> View {
        View::new(view.revision(), Box::new(ReportingView { view, sink: self.clone() }))
    }
}

/// A view that receives reports of its searches.
struct ReportingView {
    view: View,
    sink: PlanSink,
}

impl Source for ReportingView {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>> {
        Source::get(&self.view, key)
    }

    fn range(&self, start: &[u8], end: Option<&[u8]>, limit: usize) -> Result<Vec<(Bytes, Bytes)>> {
        Source::range(&self.view, start, end, limit)
    }

    fn range_back(&self, start: &[u8], end: Option<&[u8]>, limit: usize) -> Result<Vec<(Bytes, Bytes)>> {
        Source::range_back(&self.view, start, end, limit)
    }

    fn fault(&self, fault: Fault) -> Error {
        self.view.fault(fault)
    }

    fn check(&self) -> Result<()> {
        View::check(&self.view)
    }

    fn committed(&self) -> Option<Arc<dyn Source>> {
        Source::committed(&self.view)
    }

    fn present(&self) -> Option<&View> {
        self.view.present()
    }

    fn searched(&self, collection: &str, plan: &Explanation) {
        // A search may be repeated on another thread, or because of a conflict. The last report counts.
        *self.sink.lock() = Some((collection.into(), plan.clone()));
    }

    fn cache(&self, scope: ScopeId) -> Option<ScopeCache> {
        self.view.cache(scope)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shape(number: usize) -> Shape {
        Shape { collection: "shop.orders".into(), filter: number.to_string(), ..Shape::default() }
    }

    #[test]
    fn the_least_used_shapes_are_evicted() {
        let stats = QueryStats::new(7, Duration::MAX);
        let note = |number| stats.counters().record(shape(number), &Explanation::default(), 10, Vec::new);
        (0..2).for_each(|_| note(0));
        (1..MAX_SHAPES + 10).for_each(note);
        note(MAX_SHAPES + 9);
        let snapshot = stats.snapshot(|_| true);
        assert_eq!((snapshot.shapes.len(), snapshot.forgotten, snapshot.since_ms), (MAX_SHAPES, 10, 7));
        let has = |number: usize| snapshot.shapes.iter().any(|usage| usage.shape == shape(number));
        assert!(has(0) && !has(1) && !has(10) && has(11) && has(MAX_SHAPES + 9));
        assert!(stats.snapshot(|collection| collection != "shop.orders").shapes.is_empty());
    }

    #[test]
    fn statistics_accumulate_per_shape_and_index() {
        let stats = QueryStats::new(7, Duration::MAX);
        let by = |name: &str| Access::Index { name: name.into(), fields: 1, ranges: 1, ordered: false };
        for access in [Access::Scan, by("item_1"), Access::Keys, by("item_1")] {
            let plan = Explanation { access, values_examined: 5, returned: 2, ..Explanation::default() };
            stats.counters().record(shape(1), &plan, 10, || vec![SortField::ascending("item")]);
        }
        let snapshot = stats.snapshot(|_| true);
        let [usage] = snapshot.shapes.as_slice() else { panic!("{snapshot:?}") };
        assert_eq!((usage.times.calls(), usage.examined, usage.returned, usage.scans), (4, 20, 8, 1));
        assert_eq!((usage.index.as_str(), usage.wanted.len()), ("item_1", 1));
        assert_eq!(snapshot.indexes, [IndexUse { collection: "shop.orders".into(), index: "item_1".into(), calls: 2 }]);
    }
}
