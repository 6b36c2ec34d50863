//! Runs a fault schedule in the background.

use std::{sync::Arc, time::Duration};

use tokio::{task::JoinSet, time::sleep};

use super::{Outcome, Supervisor};
use crate::{Error, Result, request::time, schedule::Schedule};

/// A running fault schedule. Dropping this stops it.
pub(super) struct Chaos {
    pub(super) seed: u64,
    task: JoinSet<()>,
}

impl Supervisor {
    pub(super) fn begin_chaos(
        self: &Arc<Self>,
        seed: u64,
        faults: Vec<String>,
        outage_ms: Option<u64>,
    ) -> Result<Outcome> {
        let mut state = self.state();
        if let Some(Chaos { seed, .. }) = state.chaos {
            return Err(Error::Invalid(format!("chaos with seed {seed} is running; end it with `meshstore dev heal`")));
        }
        let choice = if faults.is_empty() { String::new() } else { format!(" --faults {}", faults.join(",")) };
        let outage = outage_ms.map(|ms| format!(" --outage {}", time(ms))).unwrap_or_default();
        let schedule = Schedule::new(seed, state.ids(), faults, outage_ms.map(Duration::from_millis))?;
        let mut task = JoinSet::new();
        task.spawn(Arc::clone(self).run_schedule(schedule));
        state.chaos = Some(Chaos { seed, task });
        let description = format!("began the schedule of seed {seed}");
        state.record(Some(format!("chaos --seed {seed}{choice}{outage}")), description.clone());
        Ok(Outcome { description, nodes: state.ids() })
    }

    /// Stops the schedule, without healing its last fault.
    pub(super) async fn end_chaos(&self) {
        let chaos = self.state().chaos.take();
        if let Some(mut chaos) = chaos {
            chaos.task.shutdown().await;
        }
    }

    async fn run_schedule(self: Arc<Self>, schedule: Schedule) {
        for episode in schedule {
            sleep(episode.calm).await;
            for fault in &episode.faults {
                if let Err(error) = self.inject(fault).await {
                    self.state().record(None, format!("`{fault}` failed: {error}"));
                }
                sleep(episode.hold).await;
            }
            if let Err(error) = self.heal().await {
                self.state().record_problem(format!("the cluster has not recovered: {error}"));
            }
        }
    }
}
