//! Small writes at a steady rate, which show when a cluster stops committing.
//!
//! The probe is open-loop: a write does not wait for the previous one. Otherwise a write that is stuck at a stalled
//! leader would hide that writes have resumed.

use std::{
    fmt,
    sync::{Arc, Mutex},
    time::Duration,
};

use meshstore_api::Result;
use meshstore_client::Client;
use tokio::{task::JoinSet, time::sleep};

use super::{PAUSE, STALL_LIMIT};
use crate::report::Report;

pub(super) const KEY: &str = "liveness/probe";

/// Writes to each node in turn, until it is dropped.
pub struct Probe {
    now_ns: fn() -> u64,
    started_ns: u64,
    results: Arc<Mutex<Results>>,
    _writer: JoinSet<()>,
}

#[derive(Default)]
struct Results {
    /// When writes were acknowledged, in order.
    commits_ns: Vec<u64>,
    /// The last error since the last commit.
    error: Option<String>,
}

impl Probe {
    pub fn start(client: &Client, endpoints: &[String], deadline: Duration, now_ns: fn() -> u64) -> Result<Self> {
        let pinned = |endpoint: &String| client.clone().with_deadline(deadline).pin(endpoint);
        let clients = endpoints.iter().map(pinned).collect::<Result<_>>()?;
        let results = Arc::default();
        let mut writer = JoinSet::new();
        writer.spawn(write_round_robin(clients, Arc::clone(&results), now_ns));
        Ok(Self { now_ns, started_ns: now_ns(), results, _writer: writer })
    }

    /// Stops the probe, and returns the times at which its writes were acknowledged.
    pub fn stop(self) -> Vec<u64> {
        std::mem::take(&mut self.results.lock().unwrap().commits_ns)
    }

    pub(super) fn longest_stall(&self) -> Duration {
        longest_stall(&self.results.lock().unwrap().commits_ns, self.started_ns, (self.now_ns)())
    }

    /// Returns a violation once no write has committed for `limit`. The first write may take `recovery` longer.
    pub(super) async fn until_stalled(&self, limit: Duration, recovery: Duration) -> String {
        loop {
            sleep(PAUSE).await;
            let results = self.results.lock().unwrap();
            let (since_ns, limit) =
                results.commits_ns.last().map_or((self.started_ns, limit + recovery), |ns| (*ns, limit));
            if Duration::from_nanos((self.now_ns)() - since_ns) > limit {
                let error = results.error.as_deref().unwrap_or("no response");
                return format!(
                    "no write has committed for {} s although a majority is healthy: {error}",
                    limit.as_secs()
                );
            }
        }
    }
}

async fn write_round_robin(clients: Vec<Client>, results: Arc<Mutex<Results>>, now_ns: fn() -> u64) {
    let mut writes = JoinSet::new();
    for client in clients.into_iter().cycle() {
        let results = Arc::clone(&results);
        writes.spawn(async move {
            let outcome = client.state().put(KEY, "alive").await;
            let mut results = results.lock().unwrap();
            results.commits_ns.extend(outcome.is_ok().then(now_ns));
            results.error = outcome.err().map(|error| error.to_string());
        });
        while writes.try_join_next().is_some() {}
        sleep(PAUSE).await;
    }
}

/// The longest time between `from_ns` and `until_ns` without a commit.
fn longest_stall(commits_ns: &[u64], from_ns: u64, until_ns: u64) -> Duration {
    let inside = commits_ns.iter().copied().filter(|ns| (from_ns..until_ns).contains(ns));
    let times: Vec<u64> = [from_ns].into_iter().chain(inside).chain([until_ns]).collect();
    Duration::from_nanos(times.windows(2).map(|pair| pair[1].saturating_sub(pair[0])).max().unwrap_or_default())
}

/// How steadily the writes of a [`Probe`] committed during a run.
pub struct Progress {
    /// The number of committed writes.
    pub writes: usize,
    pub longest_stall: Duration,
    /// The longest stall under a fault that spared a majority.
    pub longest_stall_with_majority: Duration,
    /// The stalls under such faults that exceeded [`STALL_LIMIT`].
    pub violations: Vec<String>,
}

impl Progress {
    /// Compares the commits of a probe with the faults of its run.
    pub fn of(commits_ns: Vec<u64>, report: &Report) -> Self {
        let mut progress = Self {
            writes: commits_ns.len(),
            longest_stall: longest_stall(&commits_ns, report.begin_ns, report.end_ns),
            longest_stall_with_majority: Duration::ZERO,
            violations: Vec::new(),
        };
        for fault in report.faults.iter().filter(|fault| fault.spares_majority) {
            let stall = longest_stall(&commits_ns, fault.from_ns, fault.until_ns);
            progress.longest_stall_with_majority = progress.longest_stall_with_majority.max(stall);
            if stall > STALL_LIMIT {
                progress.violations.push(format!(
                    "progress: no write committed for {:.1} s although a majority was healthy. The fault: {}",
                    stall.as_secs_f64(),
                    fault.what
                ));
            }
        }
        progress
    }
}

impl fmt::Display for Progress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "writes stopped for at most {:.1} s, and for at most {:.1} s while a majority was healthy",
            self.longest_stall.as_secs_f64(),
            self.longest_stall_with_majority.as_secs_f64()
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::Fault;

    const SECOND: u64 = 1_000_000_000;

    #[test]
    fn a_stall_is_a_violation_only_for_as_long_as_a_majority_is_healthy() {
        let progress = |from_s: u64, spares_majority| {
            let fault = Fault { from_ns: from_s * SECOND, until_ns: 30 * SECOND, spares_majority, ..Fault::default() };
            let report = Report { faults: vec![fault], end_ns: 32 * SECOND, ..Report::default() };
            let progress = Progress::of(vec![SECOND, 5 * SECOND, 31 * SECOND], &report);
            assert_eq!(progress.longest_stall.as_secs(), 26);
            (progress.longest_stall_with_majority.as_secs(), progress.violations.len())
        };
        assert_eq!(progress(2, true), (25, 1));
        assert_eq!(progress(2, false), (0, 0));
        assert_eq!(progress(21, true), (9, 0));
    }
}
