//! Compares queries that an index serves with full scans.
//!
//! Each result reports its revision, and for each value the revision that wrote it. So a query at revision R and a scan at
//! revision S can be checked against each other: a value last written at or before both must be the same in both. Each query is
//! compared with the nearest scans; at the same revision they must agree entirely.

use std::collections::BTreeMap;

use serde::Serialize;

use super::{Operation, Problems, Verdict, describe_timing};

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub enum Call {
    /// Changes values, attributes, indexes or namespaces. Not checked by itself; the scans show the effect.
    Change(String),
    /// Rows of this group whose number is at least `least`, the greatest first.
    Query { group: u64, least: u64 },
    /// Reads everything.
    Scan,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub enum Reply {
    Changed,
    Found { revision: u64, rows: Vec<Row> },
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Row {
    pub key: String,
    /// The revision that wrote the row.
    pub written: u64,
    pub group: u64,
    pub number: u64,
}

type Op = Operation<Call, Reply>;

/// A query with its parameters, and the rows that it found at a revision.
struct QueryResult<'h> {
    query: &'h Op,
    group: u64,
    least: u64,
    revision: u64,
    rows: &'h [Row],
}

/// Each query is compared with this many scans before it, and as many after it.
const NEARBY_SCANS: usize = 4;

pub fn check(history: &[Op]) -> Verdict {
    let mut problems = Problems::default();
    let mut scans: BTreeMap<u64, Vec<&[Row]>> = BTreeMap::new();
    for operation in history {
        if let (Call::Scan, Some(Reply::Found { revision, rows })) = (&operation.call, operation.reply()) {
            scans.entry(*revision).or_default().push(rows);
        }
    }
    for operation in history {
        if let (Call::Query { group, least: min }, Some(Reply::Found { revision, rows })) =
            (&operation.call, operation.reply())
        {
            let result = QueryResult { query: operation, group: *group, least: *min, revision: *revision, rows };
            check_rows(&result, &mut problems);
            let before = scans.range(..*revision).rev().take(NEARBY_SCANS);
            for (scanned, all) in before.chain(scans.range(revision..).take(NEARBY_SCANS)) {
                for all_rows in all {
                    compare(&result, *scanned, all_rows, &mut problems);
                }
            }
        }
    }
    problems.verdict()
}

/// Checks that the rows match the query, and are sorted.
fn check_rows(result: &QueryResult<'_>, problems: &mut Problems) {
    let QueryResult { query, group, least: min, rows, .. } = *result;
    for row in rows {
        if row.group != group || row.number < min {
            problems.add(|| format!("unasked: {row:?} was answered, {}", describe_timing(query)));
        }
    }
    for pair in rows.windows(2) {
        let order = |row: &Row| (std::cmp::Reverse(row.number), row.key.clone());
        if order(&pair[0]) >= order(&pair[1]) {
            problems.add(|| format!("order: {:?} before {:?}, {}", pair[0], pair[1], describe_timing(query)));
        }
    }
}

/// Compares the result of a query with a full scan at the revision `scanned`.
fn compare(result: &QueryResult<'_>, scanned: u64, all_rows: &[Row], problems: &mut Problems) {
    let QueryResult { query, group, least: min, revision: at, rows } = *result;
    for row in all_rows.iter().filter(|row| row.written <= at && scanned >= at) {
        // Written before the query and still there after it: so it was there at the query's revision, too.
        let is_match = row.group == group && row.number >= min;
        if is_match && !rows.contains(row) {
            problems.add(|| {
                format!("missed: {row:?} was there at {scanned}, but not found at {at}, {}", describe_timing(query))
            });
        }
        if let Some(other) = rows.iter().find(|found| found.key == row.key && *found != row) {
            problems
                .add(|| format!("stale: {other:?} was found at {at}, but it was {row:?}, {}", describe_timing(query)));
        }
    }
    for row in rows.iter().filter(|row| row.written <= scanned && scanned <= at) {
        // Written before the scan and still there at the query: so the scan must show it, too.
        if !all_rows.contains(row) {
            problems.add(|| {
                format!(
                    "phantom: {row:?} was found at {at}, but was not there at {scanned}, {}",
                    describe_timing(query)
                )
            });
        }
    }
}
