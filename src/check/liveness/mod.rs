//! Checks that a cluster makes progress. The history checkers alone would accept a cluster that does nothing.
//!
//! In a liveness [`Phase`], as in TigerBeetle's simulator, the caller has healed a majority and leaves the other faults
//! active permanently. Under a [`Load`] of large values and large deletions, writes must commit ([`Probe`]), memory and
//! disk usage must level off (`growth`), reachable followers must catch up, and age limits must hold ([`AgeLimits`]).
//! [`Tenants`] can then overload the cluster.
//!
//! The time limits are the ones that the product guarantees, plus the transfer time on a throttled link.

mod ages;
mod growth;
mod load;
mod overload;
mod probe;

use std::{cell::Cell, time::Duration};

use meshstore_client::Client;
use tokio::time::{Instant, sleep};
use tonic::transport::Channel;

pub use self::{
    ages::AgeLimits,
    growth::Usage,
    load::Load,
    overload::Tenants,
    probe::{Probe, Progress},
};
use self::{growth::Sample, load::Writer, probe::KEY};

/// How long writes may stop while a majority is healthy and connected.
pub const STALL_LIMIT: Duration = Duration::from_secs(10);
/// The load ends after this time even if it has not written everything, as on throttled links.
const LOAD_TIME: Duration = Duration::from_secs(60);
/// How long a follower may take to catch up after the load.
const CATCH_UP_LIMIT: Duration = Duration::from_secs(30);
/// The pause between two attempts, and between two polls of a condition.
const PAUSE: Duration = Duration::from_millis(250);
/// How often memory and disk usage are measured during the load.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);

/// A cluster with permanent faults, and the progress that it must make.
pub struct Phase {
    /// A client that knows all nodes.
    pub client: Client,
    /// The clock of the run, in nanoseconds.
    pub now_ns: fn() -> u64,
    /// Opens a connection to a node.
    pub channel: fn(&str) -> Channel,
    /// The endpoints of the healthy majority.
    pub healthy: Vec<String>,
    /// The endpoints of the other nodes that must catch up, such as those behind a throttled link.
    pub reachable: Vec<String>,
    /// The nodes that may be partitioned from only some of the others. Raft lets such a node stay leader while it
    /// reaches a quorum, and the followers that it does not reach cannot catch up.
    pub partly_connected: Vec<u64>,
    /// The bandwidth of the slowest link, if any is limited.
    pub bits_per_second: Option<u64>,
    /// How much longer the first write may take, because the majority still recovers from earlier faults.
    pub recovery: Duration,
    /// Whether the disks are so small relative to the load that healthy nodes may briefly be short of space.
    pub has_small_disks: bool,
    pub load: Load,
}

impl Phase {
    /// Runs the phase, and returns a summary. `measure` returns the nodes' current memory and disk usage. Errors: the
    /// first violation.
    pub async fn run(&self, ages: &AgeLimits, measure: impl AsyncFn() -> Vec<Usage>) -> Result<String, String> {
        // A small write may queue behind a large one, which is forwarded, replicated, and sent again after an election.
        let stall_limit = STALL_LIMIT + 3 * self.transfer_time(load::LARGE_VALUE_BYTES as u64);
        let write_limit = 2 * stall_limit + self.recovery;
        let probe =
            Probe::start(&self.client, &self.healthy, stall_limit, self.now_ns).map_err(|error| error.to_string())?;
        let written = Cell::new(0);
        let mut samples = Vec::new();
        let started = Instant::now();
        let work = async {
            let writer = Writer::new(self, write_limit, &written);
            tokio::try_join!(writer.run(), ages.write_for_a_while(write_limit))
        };
        let sample = async {
            loop {
                samples.push(Sample { written: written.get(), usage: measure().await });
                sleep(SAMPLE_INTERVAL).await;
                // By now a node whose disk was full before the phase has noticed that it has free space.
                if !self.has_small_disks
                    && started.elapsed() > self.recovery
                    && let Some(violation) = self.space_shortage().await
                {
                    return violation;
                }
            }
        };
        let outcome = tokio::select! {
            biased;
            violation = probe.until_stalled(stall_limit, self.recovery) => Err(violation),
            result = work => result,
            violation = sample => Err(violation),
        };
        let progress = format!("{:.1} MiB in {:.1} s", mib(written.get()), started.elapsed().as_secs_f64());
        outcome.map_err(|violation| format!("after {progress}: {violation}"))?;
        let longest_stall = probe.longest_stall().as_secs_f64();
        drop(probe);

        let growth = if self.load.shows_growth(written.get()) {
            growth::check(&samples)?;
            "levelled off"
        } else {
            "too little was written to judge growth"
        };
        self.wait_for_followers(CATCH_UP_LIMIT + 2 * self.transfer_time(written.get())).await?;
        ages.check(write_limit).await?;
        Ok(format!(
            "wrote {progress}; the longest stall was {longest_stall:.1} s; {} ({growth})",
            growth::peaks(&samples)
        ))
    }

    /// How long this many bytes take on the slowest link.
    fn transfer_time(&self, bytes: u64) -> Duration {
        self.bits_per_second.map_or(Duration::ZERO, |rate| Duration::from_secs_f64(bytes as f64 * 8.0 / rate as f64))
    }

    /// Reports a healthy node that is short of disk space, although the live data is small. Leadership transfers can
    /// keep writes going on such disks, so the probe does not detect this.
    async fn space_shortage(&self) -> Option<String> {
        for endpoint in &self.healthy {
            let client = self.client.clone().with_deadline(SAMPLE_INTERVAL).pin(endpoint).ok()?;
            let disk = client.cluster().status(false).await.ok().and_then(|status| status.disk);
            if let Some(disk) = disk.filter(|disk| disk.short) {
                return Some(format!(
                    "{endpoint} is short of disk space although the live data is small: {:.1} MiB free, {:.1} MiB needed",
                    mib(disk.free_bytes),
                    mib(disk.needed_bytes)
                ));
            }
        }
        None
    }

    async fn wait_for_followers(&self, limit: Duration) -> Result<(), String> {
        let revision = self.client.last_seen_revision();
        let written = retry("a small write has not committed", limit, async || self.client.state().put(KEY, "").await);
        if self.partly_connected.contains(&written.await?.leader_id) {
            return Ok(());
        }
        for endpoint in self.healthy.iter().chain(&self.reachable) {
            let client = self.client.clone().pin(endpoint).map_err(|error| error.to_string())?;
            let has_caught_up = async || match client.cluster().status(false).await {
                Ok(status) if status.revision >= revision => Ok(()),
                Ok(status) => Err(format!("it is at revision {}", status.revision)),
                Err(error) => Err(error.to_string()),
            };
            retry(&format!("{endpoint} has not caught up with revision {revision}"), limit, has_caught_up).await?;
        }
        Ok(())
    }
}

/// Retries an attempt until it succeeds. Errors: `failure` with the last error, after `limit`.
async fn retry<T, E: ToString>(
    failure: &str,
    limit: Duration,
    attempt: impl AsyncFn() -> Result<T, E>,
) -> Result<T, String> {
    let mut last_error = String::from("no response");
    let attempts = async {
        loop {
            match attempt().await {
                Ok(value) => return value,
                Err(error) => last_error = error.to_string(),
            }
            sleep(PAUSE).await;
        }
    };
    let outcome = tokio::time::timeout(limit, attempts).await;
    outcome.map_err(|_| format!("{failure} within {} s: {last_error}", limit.as_secs()))
}

fn mib(bytes: u64) -> f64 {
    bytes as f64 / f64::from(1 << 20)
}
