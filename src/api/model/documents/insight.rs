//! Statistics of collections: the shapes (fingerprints) and latency histograms of their queries, their size and growth, and
//! the retention of their documents.

use std::collections::BTreeMap;

use crate::model::{document::Collection, query::SortField};

/// The fingerprint of a query: queries that differ only in their values have the same shape.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Shape {
    /// `service.collection`.
    pub collection: String,
    /// The operation, such as `find`.
    pub operation: String,
    /// The filter, with a question mark in place of each value: `{"at":{"$gte":?},"item":?}`.
    pub filter: String,
    /// The sort fields, separated by commas. A minus sign marks descending order.
    pub sort: String,
}

/// The cost of all queries with the same shape.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ShapeUse {
    /// Their shape.
    pub shape: Shape,
    /// The number and duration of the queries.
    pub times: Times,
    /// How many documents were read and compared with the filter.
    pub examined: u64,
    /// How many documents matched.
    pub returned: u64,
    /// How many of the queries scanned the whole collection.
    pub scans: u64,
    /// The index that the last query used; empty for none.
    pub index: String,
    /// The fields of an index that would make these queries faster; empty if none would.
    pub wanted: Vec<SortField>,
}

/// How many times an index was used.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct IndexUse {
    /// `service.collection`.
    pub collection: String,
    /// The name of the index.
    pub index: String,
    /// How many queries used it.
    pub calls: u64,
}

/// Query statistics of one node since it started, or of several nodes combined.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Queries {
    /// The start of the period that all nodes cover, in milliseconds since 1970.
    pub since_ms: u64,
    /// The statistics by shape, those with the highest total duration first.
    pub shapes: Vec<ShapeUse>,
    /// The indexes that were used.
    pub indexes: Vec<IndexUse>,
    /// How many shapes were evicted from the statistics by other shapes.
    pub forgotten: u64,
}

impl Queries {
    /// Combines the statistics of several nodes.
    pub fn merged(all: impl IntoIterator<Item = Self>) -> Self {
        let mut shapes = BTreeMap::<Shape, ShapeUse>::new();
        let mut indexes = BTreeMap::<(String, String), u64>::new();
        let mut since_ms = 0;
        let mut forgotten = 0;
        for statistics in all {
            since_ms = since_ms.max(statistics.since_ms);
            forgotten += statistics.forgotten;
            for usage in statistics.shapes {
                match shapes.get_mut(&usage.shape) {
                    Some(existing) => existing.add(usage),
                    None => drop(shapes.insert(usage.shape.clone(), usage)),
                }
            }
            for IndexUse { collection, index, calls } in statistics.indexes {
                *indexes.entry((collection, index)).or_default() += calls;
            }
        }
        let mut shapes: Vec<ShapeUse> = shapes.into_values().collect();
        shapes.sort_by_key(|usage| std::cmp::Reverse(usage.times.total_us));
        let index = |((collection, index), calls)| IndexUse { collection, index, calls };
        Self { since_ms, shapes, indexes: indexes.into_iter().map(index).collect(), forgotten }
    }

    /// Whether a query has used an index.
    pub fn has_used(&self, collection: &str, index: &str) -> bool {
        self.indexes.iter().any(|used| used.collection == collection && used.index == index)
    }
}

impl ShapeUse {
    fn add(&mut self, other: Self) {
        // Reports the index used by the node that served more of these queries.
        if other.times.calls() > self.times.calls() {
            self.index = other.index;
        }
        self.times.add(&other.times);
        self.examined += other.examined;
        self.returned += other.returned;
        self.scans += other.scans;
    }
}

/// The histogram's precision, in bits after the leading one: 8 buckets per power of two.
const PRECISION_BITS: u32 = 3;
/// Longer durations are clamped to this value, in microseconds (more than an hour).
const MAX_US: u64 = (1 << 32) - 1;

/// A histogram of durations. Sum and maximum are exact; the individual durations have an error of at most an eighth.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Times {
    /// The sum, in microseconds.
    pub total_us: u64,
    /// The maximum, in microseconds.
    pub max_us: u64,
    /// The number of calls per bucket, keyed by bucket number. Higher numbers stand for longer durations.
    pub about: BTreeMap<u8, u64>,
}

impl Times {
    /// Adds a duration.
    pub fn note(&mut self, us: u64) {
        self.total_us = self.total_us.saturating_add(us);
        self.max_us = self.max_us.max(us);
        *self.about.entry(bucket(us)).or_default() += 1;
    }

    /// Adds another histogram.
    pub fn add(&mut self, other: &Self) {
        self.total_us = self.total_us.saturating_add(other.total_us);
        self.max_us = self.max_us.max(other.max_us);
        for (bucket, count) in &other.about {
            *self.about.entry(*bucket).or_default() += count;
        }
    }

    /// The number of calls.
    pub fn calls(&self) -> u64 {
        self.about.values().sum()
    }

    /// The average duration, in microseconds.
    pub fn mean_us(&self) -> u64 {
        self.total_us.checked_div(self.calls()).unwrap_or_default()
    }

    /// The 99th percentile, in microseconds.
    pub fn p99_us(&self) -> u64 {
        let calls = self.calls();
        let rank = calls - calls / 100;
        let mut cumulative = 0;
        let p99_bucket = self.about.iter().find(|(_, count)| {
            cumulative += **count;
            cumulative >= rank
        });
        p99_bucket.map_or(0, |(bucket, _)| upper_bound_us(*bucket).min(self.max_us))
    }
}

/// The bucket number of a duration. Below 8 µs it is the duration itself; from there on each power of two has 8
/// buckets.
fn bucket(us: u64) -> u8 {
    let us = us.min(MAX_US);
    let exponent = us.checked_ilog2().unwrap_or_default();
    let Some(shift) = exponent.checked_sub(PRECISION_BITS) else { return u8::try_from(us).unwrap_or(u8::MAX) };
    u8::try_from((u64::from(shift) << PRECISION_BITS) + (us >> shift)).unwrap_or(u8::MAX)
}

/// The longest duration in a bucket.
fn upper_bound_us(bucket: u8) -> u64 {
    let bucket = u64::from(bucket);
    let Some(shift) = (bucket >> PRECISION_BITS).checked_sub(1) else { return bucket };
    let first = (bucket & ((1 << PRECISION_BITS) - 1)) | (1 << PRECISION_BITS);
    ((first + 1) << shift) - 1
}

/// A collection, and how its size has changed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CollectionSize {
    /// The collection, with its current size.
    pub collection: Collection,
    /// When its indexes were declared, in the order of the indexes, in milliseconds since 1970.
    pub indexed_at_ms: Vec<u64>,
    /// Its size a day ago; `None` if it is unknown.
    pub day_ago: Option<PastSize>,
    /// Its size a week ago; `None` if it is unknown.
    pub week_ago: Option<PastSize>,
    /// How long its documents are kept, in milliseconds; 0 for no limit.
    pub kept_ms: u64,
}

/// The size of a collection at an earlier time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PastSize {
    /// How long ago, in milliseconds.
    pub ago_ms: u64,
    /// The number of documents.
    pub documents: u64,
    /// Their size in bytes.
    pub bytes: u64,
}

impl PastSize {
    /// The average growth in documents and bytes per `in_ms` milliseconds since then.
    pub fn growth(&self, now: &Collection, in_ms: u64) -> (i64, i64) {
        let rate = |now: u64, before: u64| {
            let growth = (i128::from(now) - i128::from(before)) * i128::from(in_ms);
            i64::try_from(growth / i128::from(self.ago_ms.max(1))).unwrap_or(i64::MAX)
        };
        (rate(now.documents, self.documents), rate(now.bytes, self.bytes))
    }
}

/// The retention of the documents of a collection.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DocumentRetention {
    /// How long documents are kept, in milliseconds.
    pub after_ms: u64,
    /// The field with the date from which the time counts: a text such as `2026-12-20` or `2026-12-20T17:25:20Z`, or a number
    /// of seconds or milliseconds since 1970. If empty, the time counts from the insertion of the document.
    pub field: String,
    /// Whether documents are archived at the cluster's backup location before they are deleted.
    pub archive: bool,
}

/// The retention rule of a collection, and its statistics.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RetentionStatus {
    /// `service.collection`.
    pub collection: String,
    /// The retention itself.
    pub retention: DocumentRetention,
    /// How many documents were deleted since retention was first configured.
    pub deleted: u64,
    /// How many of them were archived.
    pub archived: u64,
    /// How many expired documents remain because other documents refer to them.
    pub held: u64,
    /// An example: one such document, and a document that refers to it.
    pub held_by: String,
    /// How many documents remain because the field contains no date.
    pub undated: u64,
    /// The reason why nothing can be deleted at the moment; empty if there is none.
    pub problem: String,
}

/// A file with documents that were removed from a collection.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Archive {
    /// The name. Names sort chronologically.
    pub name: String,
    /// When it was written, in milliseconds since 1970.
    pub at_ms: u64,
    /// The number of documents.
    pub documents: u64,
    /// The size in bytes.
    pub bytes: u64,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bucket_overestimates_a_duration_by_at_most_an_eighth() {
        let mut last = 0;
        for us in (0..5_000).chain([10_000, 1_000_000, MAX_US]) {
            let bucket = bucket(us);
            assert!(
                bucket >= last && upper_bound_us(bucket) >= us && upper_bound_us(bucket) <= us + us / 8,
                "{us}: {bucket}"
            );
            last = bucket;
        }
        assert_eq!(bucket(u64::MAX), last);
    }

    #[test]
    fn p99_ignores_one_slow_call_in_a_hundred() {
        let mut times = Times::default();
        (0..99).for_each(|_| times.note(1_000));
        times.note(900_000);
        assert_eq!((times.calls(), times.mean_us(), times.max_us), (100, 9_990, 900_000));
        assert!((1_000..1_126).contains(&times.p99_us()), "{}", times.p99_us());
        times.note(900_000);
        assert_eq!(times.p99_us(), 900_000, "never more than the longest");
        assert_eq!((Times::default().p99_us(), Times::default().mean_us()), (0, 0));
    }

    #[test]
    fn query_statistics_of_nodes_are_merged() {
        let used = |collection: &str, index: &str, calls: u64| {
            let shape = Shape { collection: collection.into(), operation: "find".into(), ..Shape::default() };
            let mut times = Times::default();
            (0..calls).for_each(|_| times.note(10));
            ShapeUse { shape, times, examined: 5, returned: 1, index: index.into(), ..ShapeUse::default() }
        };
        let index = |calls| IndexUse { collection: "a".into(), index: "i".into(), calls };
        let one =
            Queries { since_ms: 7, shapes: vec![used("a", "i", 1)], indexes: vec![index(1)], ..Queries::default() };
        let shapes = vec![used("a", "j", 2), used("b", "", 9)];
        let other = Queries { since_ms: 9, shapes, indexes: vec![index(3)], forgotten: 2 };
        let merged = Queries::merged([one, other]);
        assert_eq!((merged.since_ms, merged.forgotten, merged.indexes.as_slice()), (9, 2, [index(4)].as_slice()));
        let statistics: Vec<_> =
            merged.shapes.iter().map(|one| (one.times.calls(), one.examined, &*one.index)).collect();
        assert_eq!(statistics, [(9, 5, ""), (3, 10, "j")], "what took the most time comes first");
        assert!(merged.has_used("a", "i") && !merged.has_used("b", "i"));
    }
}
