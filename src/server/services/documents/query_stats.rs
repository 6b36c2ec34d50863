//! Statistics of document queries that this node has answered since it started.
//!
//! Queries are grouped by their shape, without any values. The number of shapes is limited; a new one replaces the one that was
//! used least. A query costs an additional look at its filter, and a lock for a moment.
//!
//! The layer reports how it searched to the view that it reads ([`View::searched`]). A handler wraps its view to receive these
//! reports, so nothing in between has to pass them on.

use std::{
    collections::HashMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use bytes::Bytes;
use http::HeaderValue;
use meshstore_api::{
    Result,
    error::{Error, Fault},
    limits,
    model::{
        Outcome, ReadMode, ReadStamp, ScopeId,
        insight::{IndexUse, Queries, Shape, ShapeUse},
        query::{Access, Explanation, SortField},
        session::Attempt,
        trace::TRACEPARENT,
    },
};
use meshstore_core::{View, cache::ScopeCache, scope::Account, view::Source};
use meshstore_domain::documents::{query_shape, write};
use meshstore_node as node;
use tokio::time::Instant;
use tonic::Request;

use crate::{
    door::{
        call_metrics::About,
        load_limits::{Memory, Part},
        trace,
    },
    execution::{Core, audit::Slip, searches::Search},
};

/// Most shapes that are remembered, which take about half a megabyte.
const SHAPES: usize = 256;
/// Most indexes whose use is counted.
const INDEXES: usize = 4_096;

/// The statistics of a node. Cheap to clone; clones share them.
#[derive(Clone)]
pub struct Remembered(Arc<Shared>);

struct Shared {
    since_ms: u64,
    slow: Duration,
    seen: Mutex<Seen>,
}

#[derive(Default)]
struct Seen {
    /// The statistics of each shape, with the value of `calls` when it was used last.
    shapes: HashMap<Shape, (ShapeUse, u64)>,
    /// The number of queries that used each index, by collection and index.
    indexes: HashMap<(String, String), u64>,
    calls: u64,
    forgotten: u64,
}

impl Remembered {
    /// Empty statistics that begin now. Queries that take `slow` or longer are logged with their shape.
    pub fn new(now_ms: u64, slow: Duration) -> Self {
        Self(Arc::new(Shared { since_ms: now_ms, slow, seen: Mutex::default() }))
    }

    fn seen(&self) -> MutexGuard<'_, Seen> {
        // No code panics while it holds this lock.
        self.0.seen.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The statistics of the collections for which `may` returns true.
    pub(crate) fn told(&self, may: impl Fn(&str) -> bool) -> Queries {
        let (shapes, indexes, forgotten): (Vec<ShapeUse>, Vec<IndexUse>, u64) = {
            let seen = self.seen();
            let index = |((collection, index), calls): (&(String, String), &u64)| IndexUse {
                collection: collection.clone(),
                index: index.clone(),
                calls: *calls,
            };
            let shapes = seen.shapes.values().map(|(one, _)| one.clone()).collect();
            (shapes, seen.indexes.iter().map(index).collect(), seen.forgotten)
        };
        let shapes = shapes.into_iter().filter(|one| may(&one.shape.collection)).collect();
        let indexes = indexes.into_iter().filter(|one| may(&one.collection)).collect();
        Queries::merged([Queries { since_ms: self.0.since_ms, shapes, indexes, forgotten }])
    }

    /// Begins to measure a call that searches.
    pub(super) fn listen<T>(&self, request: &Request<T>, operation: &'static str) -> Listening {
        Listening {
            remembered: self.clone(),
            operation,
            asked: Asked::default(),
            began: Instant::now(),
            heard: Heard::default(),
            about: request.extensions().get().cloned(),
            name: request.metadata().as_ref().get(TRACEPARENT).cloned(),
        }
    }
}

impl Seen {
    fn note(&mut self, shape: Shape, how: &Explanation, (took_us, wanted): (u64, impl FnOnce() -> Vec<SortField>)) {
        self.calls += 1;
        let index = match &how.access {
            Access::Index { name, .. } => name.as_str(),
            Access::Scan | Access::Keys => "",
        };
        if !index.is_empty() {
            let used = (shape.collection.clone(), index.to_owned());
            if self.indexes.len() < INDEXES || self.indexes.contains_key(&used) {
                *self.indexes.entry(used).or_default() += 1;
            }
        }
        if !self.shapes.contains_key(&shape) && self.shapes.len() >= SHAPES {
            // Removes the shape with the fewest calls; of several, the one that was used longest ago.
            let least = self.shapes.iter().min_by_key(|(_, (one, last))| (one.times.calls(), *last));
            if let Some(least) = least.map(|(shape, _)| shape.clone()) {
                self.shapes.remove(&least);
                self.forgotten += 1;
            }
        }
        let (one, last) = self.shapes.entry(shape).or_insert_with_key(|shape| {
            (ShapeUse { shape: shape.clone(), wanted: wanted(), ..ShapeUse::default() }, 0)
        });
        *last = self.calls;
        one.times.note(took_us);
        one.examined += how.values_examined;
        one.returned += how.returned;
        one.scans += u64::from(how.access == Access::Scan);
        one.index.clear();
        one.index.push_str(index);
    }
}

/// The last report of a search: the collection, and how it was searched.
#[derive(Clone, Default)]
struct Heard(Arc<Mutex<Option<(String, Explanation)>>>);

impl Heard {
    fn lock(&self) -> MutexGuard<'_, Option<(String, Explanation)>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[derive(Default)]
struct Asked {
    filter: String,
    sort: Vec<SortField>,
}

/// Measures a call that searches. The statistics are updated when it is dropped, even if the call was given up.
pub(super) struct Listening {
    remembered: Remembered,
    operation: &'static str,
    asked: Asked,
    began: Instant,
    heard: Heard,
    /// Receives the description of a slow call for the log. `None` for a call from another node, which logs it itself.
    about: Option<About>,
    /// The trace id of the call.
    name: Option<HeaderValue>,
}

impl Listening {
    /// Sets the query.
    pub(super) fn asks(&mut self, filter: &str, sort: impl IntoIterator<Item = SortField>) {
        self.asked = Asked { filter: filter.into(), sort: sort.into_iter().collect() };
    }

    /// Wraps a view so that its searches are reported here.
    pub(super) fn to(&self, view: View) -> View {
        self.heard.to(view)
    }

    /// Wraps a store so that searches in its views are reported here. The views take turns with other searches as `search` says.
    /// `memory` must hold [`DECISION_BYTES`] for the first decision.
    pub(super) fn over<'n, C: Core>(&self, core: &'n C, search: &'n Search, memory: Memory) -> Overheard<'n, C> {
        Overheard { core, heard: self.heard.clone(), search, memory }
    }
}

impl Drop for Listening {
    fn drop(&mut self) {
        // A call that was refused before it searched is not counted.
        let Some((collection, how)) = self.heard.lock().take() else { return };
        let took = self.began.elapsed();
        let Asked { filter, sort } = &self.asked;
        let operation = self.operation;
        let filter_shape = query_shape::of_filter(filter);
        let sort_shape = query_shape::of_sort(sort);
        if took >= self.remembered.0.slow {
            let index = match &how.access {
                Access::Scan => "all documents".into(),
                Access::Keys => "a range of ids".into(),
                Access::Index { name, .. } => format!("the index {name}"),
            };
            let examined = how.values_examined;
            let returned = how.returned;
            let query = format!(
                "{operation} {collection} {filter_shape} sort={sort_shape}: {examined} examined for {returned}, by {index}"
            );
            match &self.about {
                Some(about) => about.say(query),
                None => {
                    let ms = took.as_millis();
                    tracing::warn!(query, ms, trace = trace::id(self.name.as_ref()), "a slow query for another node");
                }
            }
        }
        let shape = Shape { collection, operation: operation.into(), filter: filter_shape, sort: sort_shape };
        let took_us = u64::try_from(took.as_micros()).unwrap_or(u64::MAX);
        self.remembered.seen().note(shape, &how, (took_us, || query_shape::wanted(filter, sort)));
    }
}

impl Heard {
    fn to(&self, view: View) -> View {
        View::new(view.revision(), Box::new(Ear { view, heard: self.clone() }))
    }
}

/// A view that receives reports of its searches.
struct Ear {
    view: View,
    heard: Heard,
}

impl Source for Ear {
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

    fn searched(&self, collection: &str, how: &Explanation) {
        // A search may be repeated on another thread, or because of a conflict. The last report counts.
        *self.heard.lock() = Some((collection.into(), how.clone()));
    }

    fn cache(&self, scope: ScopeId) -> Option<ScopeCache> {
        self.view.cache(scope)
    }
}

/// The memory that a change by a filter takes while it is decided: the documents that match, and the transaction.
pub(super) const DECISION_BYTES: usize = write::CHANGED_BYTES + limits::TRANSACTION_BYTES;

/// A store, or a transaction in it, whose views report their searches.
pub(super) struct Overheard<'n, C> {
    core: &'n C,
    heard: Heard,
    search: &'n Search,
    /// Holds only the transaction while that is replicated, and [`DECISION_BYTES`] again if the change is decided anew.
    memory: Memory,
}

impl<C> Overheard<'_, C> {
    fn shown(&self, view: View) -> View {
        self.search.view(self.heard.to(view))
    }
}

impl<C: Core> Core for Overheard<'_, C> {
    fn at_hand(&self) -> Result<View> {
        self.core.at_hand().map(|view| self.shown(view))
    }

    fn at_hand_until(&self, deadline: Instant) -> Result<View> {
        self.core.at_hand_until(deadline).map(|view| self.shown(view))
    }

    fn is_current(&self) -> bool {
        self.core.is_current()
    }

    async fn catch_up(&self, deadline: Instant) -> Result<Option<u64>> {
        self.core.catch_up(deadline).await
    }

    async fn read(&self, mode: ReadMode, revision: Option<u64>, deadline: Instant) -> Result<(View, ReadStamp)> {
        self.memory.reserve_by(Part::Answer, DECISION_BYTES, deadline).await?;
        let (view, stamp) = self.core.read(mode, revision, deadline).await?;
        Ok((self.shown(view), stamp))
    }

    async fn propose(&self, request: node::Request, deadline: Instant) -> Result<Outcome> {
        self.core.propose(request, deadline).await
    }

    async fn propose_in(&self, term: Option<u64>, request: node::Request, deadline: Instant) -> Result<Outcome> {
        self.memory.count(Part::Answer, limits::TRANSACTION_BYTES);
        self.core.propose_in(term, request, deadline).await
    }

    async fn refuse(&self, principal: String, attempt: Attempt, reason: String, deadline: Instant) -> Result<Outcome> {
        self.core.refuse(principal, attempt, reason, deadline).await
    }

    fn accounts(&self, wanted: &[ScopeId]) -> (u64, Vec<Option<Account>>) {
        self.core.accounts(wanted)
    }

    fn accounts_are_shown(&self) -> bool {
        self.core.accounts_are_shown()
    }

    fn is_healthy(&self) -> bool {
        self.core.is_healthy()
    }

    async fn require(&self, level: u32, deadline: Instant) -> Result<()> {
        self.core.require(level, deadline).await
    }

    fn keep_for_pages(&self, view: &View) {
        self.core.keep_for_pages(view);
    }

    fn counts_reads(&self) {
        self.core.counts_reads();
    }

    fn written_down(&self, slip: &Slip) {
        self.core.written_down(slip);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shape(number: usize) -> Shape {
        Shape { collection: "shop.orders".into(), filter: number.to_string(), ..Shape::default() }
    }

    #[test]
    fn the_least_used_shapes_go() {
        let remembered = Remembered::new(7, Duration::MAX);
        let note = |number| remembered.seen().note(shape(number), &Explanation::default(), (10, Vec::new));
        (0..2).for_each(|_| note(0));
        (1..SHAPES + 10).for_each(note);
        note(SHAPES + 9);
        let told = remembered.told(|_| true);
        assert_eq!((told.shapes.len(), told.forgotten, told.since_ms), (SHAPES, 10, 7));
        let has = |number: usize| told.shapes.iter().any(|one| one.shape == shape(number));
        assert!(has(0) && !has(1) && !has(10) && has(11) && has(SHAPES + 9));
        assert!(remembered.told(|collection| collection != "shop.orders").shapes.is_empty());
    }

    #[test]
    fn what_was_gone_through_is_added_up() {
        let remembered = Remembered::new(7, Duration::MAX);
        let by = |name: &str| Access::Index { name: name.into(), fields: 1, ranges: 1, ordered: false };
        for access in [Access::Scan, by("item_1"), Access::Keys, by("item_1")] {
            let how = Explanation { access, values_examined: 5, returned: 2, ..Explanation::default() };
            remembered.seen().note(shape(1), &how, (10, || vec![SortField::ascending("item")]));
        }
        let told = remembered.told(|_| true);
        let [one] = told.shapes.as_slice() else { panic!("{told:?}") };
        assert_eq!((one.times.calls(), one.examined, one.returned, one.scans), (4, 20, 8, 1));
        assert_eq!((one.index.as_str(), one.wanted.len()), ("item_1", 1));
        assert_eq!(told.indexes, [IndexUse { collection: "shop.orders".into(), index: "item_1".into(), calls: 2 }]);
    }
}
