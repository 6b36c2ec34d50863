//! Keeps the second worker of a runtime asleep while the first keeps up.
//!
//! Whenever a worker of tokio finds a task, it wakes another in case there are more. For a single writer that is a third of the
//! context switches of a cluster. Yet one worker alone would not do: a long task, or a read from a hung disk, would stop all other
//! tasks, and with them the heartbeats.
//!
//! So a task occupies one worker, which tokio then cannot wake. It ends as soon as it finds the other worker busy several times in
//! a row. No task therefore waits longer than [`BUSY_CHECKS`] × [`CHECK_INTERVAL`] for the second worker, and a heavy load has both.

use std::{thread, time::Duration};

use tokio::runtime::{Handle, RuntimeMetrics};

/// How often the worker that stands by looks at the other.
const CHECK_INTERVAL: Duration = Duration::from_millis(2);
/// It joins in when the other was busy this many times in a row.
const BUSY_CHECKS: u32 = 5;
/// It stands by for this many checks at most, so that an idle node does not go on checking.
const MAX_CHECKS: u32 = 1_000;
/// Both workers are available for at least this long between two standbys.
const PAUSE: Duration = Duration::from_millis(100);
/// A standby is worth its checks if the workers have gone to sleep this often during the pause.
const MIN_SLEEPS: u64 = 200;

/// Puts one of the two workers of `runtime` on standby whenever they often go to sleep. Run it on another runtime. It never ends.
pub async fn supervise(runtime: Handle) {
    let metrics = runtime.metrics();
    loop {
        let before = sleeps(&metrics);
        tokio::time::sleep(PAUSE).await;
        if sleeps(&metrics) - before >= MIN_SLEEPS {
            let metrics = metrics.clone();
            // A task that comes from outside wakes both workers, so the other takes over the sockets and timers.
            // It fails only if the runtime has ended.
            let _ = runtime.spawn(async move { stand_by(&metrics) }).await;
        }
    }
}

fn sleeps(metrics: &RuntimeMetrics) -> u64 {
    (0..metrics.num_workers()).map(|worker| metrics.worker_park_count(worker)).sum()
}

/// Blocks the worker that calls it.
fn stand_by(metrics: &RuntimeMetrics) {
    let is_asleep = |worker| metrics.worker_park_unpark_count(worker) % 2 == 1;
    let mut busy_checks = 0;
    for _ in 0..MAX_CHECKS {
        thread::sleep(CHECK_INTERVAL);
        busy_checks = if (0..metrics.num_workers()).any(is_asleep) { 0 } else { busy_checks + 1 };
        if busy_checks == BUSY_CHECKS {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use tokio::runtime::{Builder, Runtime};

    use super::*;

    /// A runtime with one worker on standby, and a receiver that is disconnected when that ends.
    fn with_standby() -> (Runtime, mpsc::Receiver<()>) {
        let runtime = Builder::new_multi_thread().worker_threads(2).enable_time().build().unwrap();
        let metrics = runtime.metrics();
        let (sender, receiver) = mpsc::channel();
        runtime.spawn(async move {
            sender.send(()).unwrap();
            stand_by(&metrics);
        });
        receiver.recv().unwrap();
        (runtime, receiver)
    }

    #[test]
    fn a_blocked_worker_does_not_hold_up_other_tasks() {
        let (runtime, _standby) = with_standby();
        let (unblock, blocked) = mpsc::channel::<()>();
        let (sender, events) = mpsc::channel();
        let also_sender = sender.clone();
        runtime.spawn(async move {
            sender.send("blocks").unwrap();
            blocked.recv().unwrap_err();
        });
        assert_eq!(events.recv(), Ok("blocks"));
        runtime.spawn(async move {
            tokio::time::sleep(CHECK_INTERVAL).await;
            also_sender.send("runs").unwrap();
        });
        let longest_standby = CHECK_INTERVAL * MAX_CHECKS;
        assert_eq!(events.recv_timeout(longest_standby / 2), Ok("runs"));
        drop(unblock);
    }

    #[test]
    fn a_task_wakes_only_one_worker() {
        // On a busy machine the working thread may be held up for so long that the standby ends.
        let sleeps_of_tasks = (0..100).find_map(|_| {
            let (runtime, standby) = with_standby();
            let before = sleeps(&runtime.metrics());
            for _ in 0..20 {
                runtime.block_on(runtime.spawn(async {})).unwrap();
                thread::sleep(CHECK_INTERVAL / 4);
            }
            let sleeps = sleeps(&runtime.metrics()) - before;
            let has_lasted = standby.try_recv() == Err(mpsc::TryRecvError::Empty);
            runtime.shutdown_background();
            has_lasted.then_some(sleeps)
        });
        assert!(matches!(sleeps_of_tasks, Some(..25)), "{sleeps_of_tasks:?}");
    }
}
