//! Remembers from one pass through a collection to the next which of its id ranges (*stretches*) are *quiet*: nothing in them
//! expires for a while.
//!
//! Ids mostly ascend with the time at which documents were inserted. So most of a collection is quiet most of the time,
//! and a pass reads little. Correctness does not depend on that order: scanning a stretch shows when the first of its
//! documents is due, and documents that are inserted later are due later. If the retention counts from a date in a
//! field nothing is ever quiet, since that field may change to any date.

use bytes::Bytes;
use meshstore_domain::documents::retention::expiry::{MAX_SCANNED, ScanResult};

/// A range of ids in a collection. It starts after the previous stretch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Stretch {
    /// Its last id; `None`: it reaches to the end.
    pub(super) until: Option<Bytes>,
    /// Nothing in it is due before this time, in milliseconds since 1970.
    pub(super) quiet_until_ms: u64,
    documents: usize,
}

/// The stretches that cover a whole collection, in id order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Stretches(Vec<Stretch>);

impl Default for Stretches {
    /// A single stretch that covers the whole collection and must be scanned.
    fn default() -> Self {
        Self(vec![Stretch { until: None, quiet_until_ms: 0, documents: 0 }])
    }
}

impl Stretches {
    /// No stretches yet.
    pub(super) fn none() -> Self {
        Self(vec![])
    }

    pub(super) fn into_iter(self) -> impl Iterator<Item = Stretch> {
        self.0.into_iter()
    }

    /// Adds a scanned part. It ends at `part.behind`, or at `until` if nothing is left before that.
    pub(super) fn push_scanned(&mut self, part: &ScanResult, until: Option<&Bytes>) {
        let until = part.behind.as_ref().or(until).cloned();
        self.push(Stretch { until, quiet_until_ms: part.quiet_until_ms, documents: part.looked });
    }

    /// Adds the next stretch. Adjacent stretches are merged if they are small, which bounds their number relative to
    /// the documents, or if both must be scanned anyway.
    pub(super) fn push(&mut self, next: Stretch) {
        if let Some(last) = self.0.last_mut() {
            let documents = last.documents + next.documents;
            if documents <= MAX_SCANNED || (last.quiet_until_ms, next.quiet_until_ms) == (0, 0) {
                let quiet_until_ms = last.quiet_until_ms.min(next.quiet_until_ms);
                *last = Stretch { until: next.until, quiet_until_ms, documents };
                return;
            }
        }
        self.0.push(next);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn part(after: Option<&'static str>, scanned: usize, quiet_until_ms: u64) -> ScanResult {
        ScanResult {
            behind: after.map(|id| Bytes::from_static(id.as_bytes())),
            looked: scanned,
            quiet_until_ms,
            ..ScanResult::default()
        }
    }

    #[test]
    fn small_scan_results_are_merged_into_larger_stretches() {
        let mut all = Stretches::none();
        for (after, scanned, quiet_until_ms) in
            [("b", MAX_SCANNED, 9), ("c", 0, 5), ("d", 10, 7), ("e", MAX_SCANNED - 10, 8), ("f", MAX_SCANNED, 0)]
        {
            all.push_scanned(&part(Some(after), scanned, quiet_until_ms), None);
        }
        let last = Bytes::from_static(b"z");
        all.push_scanned(&part(None, MAX_SCANNED, 0), Some(&last));
        let seen: Vec<_> = all
            .into_iter()
            .map(|stretch| (stretch.until.unwrap(), stretch.documents, stretch.quiet_until_ms))
            .collect();
        let expected = [("c", MAX_SCANNED, 5), ("e", MAX_SCANNED, 7), ("z", 2 * MAX_SCANNED, 0)];
        assert_eq!(seen, expected.map(|(id, documents, ms)| (Bytes::from_static(id.as_bytes()), documents, ms)));
    }
}
