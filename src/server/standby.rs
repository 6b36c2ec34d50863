//! Keeps the second worker of a runtime asleep while the first keeps up.
//!
//! Whenever a worker of tokio finds a task, it wakes another in case there are more. For a single writer that is a third of the
//! context switches of a cluster. Yet one worker alone would not do: a long task, or a read from a hung disk, would stop all other
//! tasks, and with them the heartbeats.
//!
//! So a task occupies one worker, which tokio then cannot wake. It ends as soon as it finds the other worker busy several times in
//! a row, so a heavy load has both. And it always ends after [`MAX_DELAY`], since a worker may hold tasks that no other can take.

use std::{thread, time::Duration};

use tokio::runtime::{Handle, RuntimeMetrics};

/// How often the worker that stands by looks at the other.
const CHECK_INTERVAL: Duration = Duration::from_millis(2);
/// It joins in when the other was busy this many times in a row.
const BUSY_CHECKS: u32 = 5;
/// A standby ends after this many checks.
const MAX_CHECKS: u32 = 20;
/// The longest that a standby can delay a task.
pub(crate) const MAX_DELAY: Duration = CHECK_INTERVAL.saturating_mul(MAX_CHECKS);
/// While no worker stands by, the load is measured over this time.
const PAUSE: Duration = Duration::from_millis(100);
/// A standby begins only if the workers went to sleep this often during the last pause or standby. Below that, it saves too little.
const MIN_SLEEPS: u64 = 60;

/// Puts one of the two workers of `runtime` on standby whenever they often go to sleep. Run it on another runtime. It never ends.
pub(crate) async fn supervise(runtime: Handle) {
    let metrics = runtime.metrics();
    let mut is_worthwhile = false;
    loop {
        let before = sleeps(&metrics);
        let has_kept_up = if is_worthwhile {
            // This fails only if the runtime has ended.
            runtime.spawn(async { stand_by() }).await.unwrap_or(false)
        } else {
            tokio::time::sleep(PAUSE).await;
            true
        };
        is_worthwhile = has_kept_up && sleeps(&metrics) - before >= MIN_SLEEPS;
    }
}

fn sleeps(metrics: &RuntimeMetrics) -> u64 {
    (0..metrics.num_workers()).map(|worker| metrics.worker_park_count(worker)).sum()
}

/// Blocks the worker that calls it. Returns whether the other has kept up.
fn stand_by() -> bool {
    // A worker keeps the task that it has woken last to itself. These two take that place, and wake the other worker, which then
    // takes over the tasks, the sockets and the timers.
    tokio::spawn(async {});
    tokio::spawn(async {});
    let metrics = Handle::current().metrics();
    let is_asleep = |worker| metrics.worker_park_unpark_count(worker) % 2 == 1;
    let mut busy_checks = 0;
    (0..MAX_CHECKS).all(|_| {
        // This blocks the thread on purpose: a worker that awaits is idle, and tokio would wake it.
        thread::sleep(CHECK_INTERVAL);
        busy_checks = if (0..metrics.num_workers()).any(is_asleep) { 0 } else { busy_checks + 1 };
        busy_checks < BUSY_CHECKS
    })
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use futures_util::FutureExt as _;
    use tokio::runtime::{Builder, Runtime};

    use super::*;

    fn runtime() -> Runtime {
        Builder::new_multi_thread().worker_threads(2).enable_time().build().unwrap()
    }

    /// Whether a trial succeeds once. On a busy machine a standby may end before the other worker gets the processor.
    fn succeeds(trial: impl Fn(Runtime) -> bool) -> bool {
        (0..100).any(|_| trial(runtime()))
    }

    #[test]
    fn it_ends_when_the_other_worker_is_blocked() {
        let runtime = runtime();
        let (unblock, blocked) = mpsc::channel::<()>();
        let (started, has_started) = mpsc::channel();
        runtime.spawn(async move {
            started.send(()).unwrap();
            blocked.recv().unwrap_err();
        });
        has_started.recv().unwrap();
        assert!(!runtime.block_on(runtime.spawn(async { stand_by() })).unwrap());
        drop(unblock);
    }

    #[test]
    fn the_other_worker_takes_over_tasks_and_timers() {
        assert!(succeeds(|runtime| {
            let standby = runtime.spawn(async {
                let woken_last = tokio::spawn(async { tokio::time::sleep(CHECK_INTERVAL).await });
                stand_by() && woken_last.is_finished()
            });
            runtime.block_on(standby).unwrap()
        }));
    }

    #[test]
    fn a_task_wakes_only_one_worker() {
        assert!(succeeds(|runtime| {
            let (started, has_started) = mpsc::channel();
            let standby = runtime.spawn(async move {
                started.send(()).unwrap();
                stand_by()
            });
            has_started.recv().unwrap();
            let before = sleeps(&runtime.metrics());
            for _ in 0..20 {
                runtime.spawn(async {});
                // Spaces the tasks out, so that each finds its worker asleep.
                thread::sleep(CHECK_INTERVAL / 4);
            }
            (15..25).contains(&(sleeps(&runtime.metrics()) - before)) && standby.now_or_never().is_none()
        }));
    }
}
