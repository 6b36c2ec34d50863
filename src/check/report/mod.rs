//! The result of a run, and its files: `report.html`, and the histories.

mod chart;
mod page;

use std::{
    fs, io,
    panic::{AssertUnwindSafe, catch_unwind},
    path::Path,
    sync::Arc,
};

use crate::{
    export::Export,
    history::{Outcome, Timing, Verdict},
    liveness::Progress,
    workloads::Workload,
};

/// The name of the page in the directory of a report.
pub const PAGE: &str = "report.html";

/// What happened in a run. Times are those of [`now_ns`](crate::run::now_ns).
#[derive(Default)]
pub struct Report {
    /// A one-sentence description of the cluster.
    pub setup: String,
    /// The command that repeats the run with the same random choices.
    pub command: String,
    pub histories: Vec<History>,
    pub faults: Vec<Fault>,
    /// Violations found outside the histories, such as diverged replicas.
    pub violations: Vec<String>,
    /// How steadily writes committed, if that was measured.
    pub progress: Option<Progress>,
    pub begin_ns: u64,
    /// When the clients were told to stop.
    pub end_ns: u64,
}

/// The history of one workload, with its verdict.
pub struct History {
    pub workload: Arc<dyn Workload>,
    pub verdict: Verdict,
    calls: Vec<Timing>,
}

/// A fault that was injected.
#[derive(Clone, Debug, Default)]
pub struct Fault {
    pub name: String,
    pub what: String,
    pub from_ns: u64,
    pub until_ns: u64,
    /// Whether a majority is known to have stayed healthy and connected, so that writes had to continue.
    pub spares_majority: bool,
}

impl History {
    pub(crate) fn check(workload: Arc<dyn Workload>) -> Self {
        let calls = workload.histories().iter().flat_map(|history| history.timings()).collect();
        let verdict = catch_unwind(AssertUnwindSafe(|| workload.verdict()));
        Self {
            verdict: verdict.unwrap_or_else(|_| Verdict::Unknown("the checker has panicked".into())),
            workload,
            calls,
        }
    }

    /// How many calls had this outcome.
    pub fn count(&self, outcome: &Outcome<()>) -> usize {
        self.calls.iter().filter(|call| call.outcome == *outcome).count()
    }

    /// The latency of successful calls at a quantile from 0 to 1.
    pub fn latency_ms(&self, fraction: f64) -> f64 {
        let mut all: Vec<u64> =
            self.calls.iter().filter(|call| call.is_ok()).map(|call| call.end_ns - call.start_ns).collect();
        all.sort_unstable();
        quantile(&all, fraction).map_or(0.0, |ns| ns as f64 / 1e6)
    }
}

impl Report {
    /// The verdict on the whole run.
    pub fn verdict(&self) -> Verdict {
        let mut contradictions = Vec::new();
        let mut undecided = Vec::new();
        for History { workload, verdict, .. } in &self.histories {
            match verdict {
                Verdict::Valid => {}
                Verdict::Invalid(reason) => contradictions.push(format!("{}: {reason}", workload.name())),
                Verdict::Unknown(reason) => undecided.push(format!("{}: {reason}", workload.name())),
            }
        }
        contradictions.extend(self.violations.iter().cloned());
        contradictions.extend(self.progress.iter().flat_map(|progress| progress.violations.clone()));
        if !contradictions.is_empty() {
            Verdict::Invalid(contradictions.join("\n\n"))
        } else if !undecided.is_empty() {
            Verdict::Unknown(undecided.join("\n\n"))
        } else if !self.has_reply_before_final_reads() {
            Verdict::Unknown("no call of a client succeeded, so the run proves nothing; try a longer one".into())
        } else {
            Verdict::Valid
        }
    }

    fn has_reply_before_final_reads(&self) -> bool {
        self.histories
            .iter()
            .flat_map(|history| &history.calls)
            .any(|call| call.is_ok() && call.start_ns <= self.end_ns)
    }

    /// The number of calls that succeeded.
    pub fn answered(&self) -> usize {
        self.histories.iter().map(|history| history.count(&Outcome::Ok(()))).sum()
    }

    /// The longest time in which no call succeeded.
    pub fn longest_silence_s(&self) -> f64 {
        let mut ends: Vec<u64> = self.calls().filter(|call| call.is_ok()).map(|call| call.end_ns).collect();
        ends.extend([self.begin_ns, self.end_ns]);
        ends.sort_unstable();
        ends.windows(2).map(|pair| pair[1] - pair[0]).max().unwrap_or_default() as f64 / 1e9
    }

    /// The calls that ended before the clients were told to stop.
    fn calls(&self) -> impl Iterator<Item = &Timing> {
        self.histories.iter().flat_map(|history| &history.calls).filter(|call| call.end_ns <= self.end_ns)
    }

    /// Writes the page and the histories into a directory.
    pub fn write(&self, directory: &Path) -> io::Result<()> {
        let write = |export: Export| {
            let path = directory.join(export.path);
            path.parent().map_or(Ok(()), fs::create_dir_all)?;
            fs::write(path, export.text)
        };
        write(Export { path: PAGE.into(), text: page::html(self) })?;
        for History { workload, .. } in &self.histories {
            write(Export { path: format!("history-{}.jsonl", workload.name()), text: workload.lines() })?;
            workload.exports().into_iter().try_for_each(write)?;
        }
        Ok(())
    }
}

/// The value at this quantile (from 0 to 1) of sorted values.
pub fn quantile(sorted: &[u64], fraction: f64) -> Option<u64> {
    let last = sorted.len().checked_sub(1)?;
    sorted.get(((last as f64) * fraction).round() as usize).copied()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::workloads;

    #[test]
    fn a_run_is_valid_only_if_a_client_got_a_reply() {
        let verdict = |outcome, start_ns| {
            let calls = vec![Timing { outcome, start_ns, end_ns: start_ns + 20 }];
            let history = History { workload: workloads::all().remove(0), verdict: Verdict::Valid, calls };
            Report { histories: vec![history], end_ns: 100, ..Report::default() }.verdict().word()
        };
        assert_eq!(verdict(Outcome::Ok(()), 90), "valid");
        assert_eq!(verdict(Outcome::Unknown, 90), "undecided");
        assert_eq!(verdict(Outcome::Ok(()), 110), "undecided");
    }
}
