//! The doctor's thresholds for fsync latency, disk space, open files, clock skew, round-trip time and certificate expiry, as pure
//! functions of what was measured. `subject` names the node or machine.

use std::{cmp::Reverse, collections::HashMap, time::Duration};

use super::{Finding, Level};

const DAY_MS: u64 = 86_400_000;
/// Each write waits for an fsync on a quorum, so a median above this makes every write slow.
const SYNC_SLOW: Duration = Duration::from_millis(10);
/// An fsync slower than this delays responses to the leader by a heartbeat interval.
const SYNC_STALLS: Duration = Duration::from_millis(100);
/// With a lower open file limit, a listener accepts fewer than 4,096 connections.
const MIN_OPEN_FILES: u64 = 16_384;
/// Clocks that differ by more than this were not set by NTP.
const CLOCK_SKEW_WARNING: Duration = Duration::from_secs(1);
/// Above this skew, tokens and certificates visibly expire at different times on different nodes.
const CLOCK_SKEW_PROBLEM: Duration = Duration::from_secs(60);
/// How many of the principals whose writes were refused are named.
const NAMED_PRINCIPALS: usize = 5;

/// A duration with two or three significant digits.
pub(super) fn format_duration(time: Duration) -> String {
    match time.as_secs_f64() * 1e3 {
        ms if ms < 1.0 => format!("{ms:.2} ms"),
        ms if ms < 10.0 => format!("{ms:.1} ms"),
        ms if ms < 10_000.0 => format!("{ms:.0} ms"),
        _ => format!("{} s", time.as_secs()),
    }
}

/// The latency of fsync.
#[derive(Clone, Copy, Debug)]
pub(super) struct SyncLatency {
    pub(super) median: Duration,
    pub(super) p99: Duration,
}

pub(super) fn syncs(subject: &str, SyncLatency { median, p99 }: SyncLatency) -> Finding {
    let finding = Finding::ok(
        "disks",
        format!(
            "{subject}: half of the syncs take up to {}, 99 % up to {}",
            format_duration(median),
            format_duration(p99)
        ),
    );
    let advice = "every write waits for a sync: put the data directory on an SSD that no other program keeps busy";
    match median {
        _ if median > SYNC_STALLS => finding.problem(advice),
        _ if median > SYNC_SLOW || p99 > SYNC_STALLS => finding.warning(advice),
        _ => finding,
    }
}

pub(super) fn space(subject: &str, free: u64, needed: u64) -> Finding {
    let finding =
        Finding::ok("space", format!("{subject}: {} MiB are free, {} MiB are needed", free >> 20, needed >> 20));
    match free {
        _ if free < needed => finding.problem("free some space, or enlarge the disk: the node takes no more data"),
        _ if free / 2 < needed => finding.warning("free some space, or enlarge the disk, before the data grows"),
        _ => finding,
    }
}

/// Warns of the writes that a node has recently refused because of overload, and names the principals with the most.
pub(super) fn shedding(subject: &str, shed_writes: &HashMap<String, u64>) -> Option<Finding> {
    let mut principals: Vec<_> = shed_writes.iter().map(|(principal, count)| (Reverse(*count), principal)).collect();
    principals.sort();
    let named =
        principals.iter().take(NAMED_PRINCIPALS).map(|(Reverse(count), principal)| format!("{count} of {principal}"));
    let total: u64 = shed_writes.values().sum();
    let observation =
        format!("{subject} is overloaded, and has refused {total} writes: {}", named.collect::<Vec<_>>().join(", "));
    let advice = "write less, give these callers a quota (`meshstore policy quota put`), or give the nodes faster links, disks or CPUs";
    (total > 0).then(|| Finding::ok("load", observation).warning(advice))
}

pub(super) fn open_files(subject: &str, limit: Option<u64>) -> Finding {
    let Some(limit) = limit else { return Finding::ok("limits", format!("{subject}: any number of open files")) };
    let finding =
        Finding::ok("limits", format!("{subject}: {limit} open files, so {} connections of clients", limit / 4));
    if limit < MIN_OPEN_FILES {
        finding.warning("raise the hard limit to 65536: LimitNOFILE in systemd, or `ulimit -Hn`").needing_all_voters()
    } else {
        finding
    }
}

/// Rates the skew between two clocks, given its lower bound.
pub(super) fn clocks(finding: String, skew: Duration) -> Finding {
    let advice = "run NTP (chrony, systemd-timesyncd) on every machine: times of records, retention, tokens and certificates use the clock";
    match skew {
        _ if skew > CLOCK_SKEW_PROBLEM => Finding::ok("clocks", finding).problem(advice),
        _ if skew > CLOCK_SKEW_WARNING => Finding::ok("clocks", finding).warning(advice),
        _ => Finding::ok("clocks", finding),
    }
}

pub(super) fn peer_latency(between: &str, round_trip: Duration, election_min: Duration) -> Finding {
    let finding = Finding::ok("distance", format!("{between}: a round trip takes {}", format_duration(round_trip)));
    let min_ms = (round_trip.as_millis() * 3 / 2).next_multiple_of(50);
    let max_ms = (min_ms * 5 / 3).next_multiple_of(50);
    let advice = format!(
        "elections may fail: set election_min_ms = {min_ms} and election_max_ms = {max_ms} in cluster.toml on all nodes"
    );
    match round_trip {
        _ if round_trip > election_min => finding.problem(advice),
        _ if round_trip > election_min * 5 / 6 => finding.warning(advice),
        _ => finding,
    }
}

/// The severity for a certificate or a token that expires in `left_ms`.
pub(super) fn urgency(left_ms: u64) -> Level {
    match left_ms / DAY_MS {
        0..7 => Level::Problem,
        7..30 => Level::Warning,
        _ => Level::Ok,
    }
}

pub(super) fn expiry(left_ms: u64) -> String {
    match left_ms / DAY_MS {
        _ if left_ms == 0 => "has expired".into(),
        0 if left_ms < DAY_MS / 12 => format!("expires in {} minutes", left_ms / 60_000),
        0 | 1 => format!("expires in {} hours", left_ms / (DAY_MS / 24)),
        days => format!("expires in {days} days"),
    }
}

pub(super) fn certificate(subject: &str, left_ms: u64, advice: &str) -> Finding {
    let finding = Finding::ok("certificates", format!("{subject}: {}", expiry(left_ms)));
    match urgency(left_ms) {
        Level::Problem => finding.problem(advice),
        Level::Warning => finding.warning(advice),
        Level::Ok => finding,
    }
}

pub(super) fn voters(count: usize) -> Finding {
    let survived = count.saturating_sub(1) / 2;
    let finding = Finding::ok("members", format!("voters: {count}, of which {survived} may fail"));
    match count {
        1 => finding.warning("the data is on one disk only: add two nodes with `meshstore serve --join`"),
        _ if count.is_multiple_of(2) => {
            finding.warning("an even number survives no more failures than one less: add a voter, or remove one")
        }
        _ => finding,
    }
}

#[cfg(test)]
mod tests {
    use super::{
        super::Level::{Ok, Problem, Warning},
        *,
    };

    #[test]
    fn each_rule_has_its_limits() {
        let ms = Duration::from_millis;
        let synced = |median, p99| syncs("", SyncLatency { median: ms(median), p99: ms(p99) }).level;
        assert_eq!(
            [synced(10, 100), synced(20, 20), synced(1, 200), synced(200, 200)],
            [Ok, Warning, Warning, Problem]
        );
        assert_eq!([200, 199, 99].map(|free| space("", free, 100).level), [Ok, Warning, Problem]);
        assert_eq!(
            [None, Some(MIN_OPEN_FILES), Some(1_024)].map(|limit| open_files("", limit).level),
            [Ok, Ok, Warning]
        );
        assert_eq!([1_000, 1_001, 60_001].map(|apart| clocks(String::new(), ms(apart)).level), [Ok, Warning, Problem]);
        assert_eq!([250, 251, 301].map(|trip| peer_latency("", ms(trip), ms(300)).level), [Ok, Warning, Problem]);
        assert_eq!([30, 29, 6].map(|days| certificate("", days * DAY_MS, "").level), [Ok, Warning, Problem]);
        assert_eq!([1, 2, 3].map(|count| voters(count).level), [Warning, Warning, Ok]);
    }

    #[test]
    fn the_advised_election_timeout_clears_the_latency_finding() {
        let ms = Duration::from_millis;
        assert!(peer_latency("", ms(420), ms(300)).advice.contains("election_min_ms = 650 and election_max_ms = 1100"));
        assert_eq!(peer_latency("", ms(420), ms(650)).level, Ok);
    }
}
