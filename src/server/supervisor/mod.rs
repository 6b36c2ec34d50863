//! Reports the node's state to systemd: when it is ready, why it is not, and that it does not hang (watchdog).
//!
//! *Ready* is what `/readyz` says. *Hanging* is narrower, because systemd reacts to it with a restart, and that must not hit
//! nodes which only lack a quorum or disk space: a node hangs if one of its runtimes runs no task, or its log or apply stalls.
//!
//! Without `NOTIFY_SOCKET` in the environment nothing is sent.

mod notify;

use std::time::Duration;

use meshstore_node::{Node, Vitals};
use tokio::runtime::Handle;

use crate::edges::http::Readiness;

/// How often the node is checked until it is ready, and after that. A timer, because a hang is the absence of events.
const STARTUP_CHECK_INTERVAL: Duration = Duration::from_millis(20);
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// A write to the log that takes this long counts as hanging.
const MAX_LOG_STALL: Duration = Duration::from_secs(5);
/// Apply counts as hanging after this long. It pauses while a snapshot is installed, which may take minutes.
const MAX_APPLY_STALL: Duration = Duration::from_secs(600);

/// Is called once, when the node is ready for the first time.
pub type WhenReady = Box<dyn FnOnce(&Node) + Send>;

/// Reports on the node until the runtime of the clients ends.
pub(crate) async fn report(readiness: Readiness, raft: Handle, when_ready: WhenReady) {
    let watchdog = notify::watchdog();
    let interval = watchdog.map_or(CHECK_INTERVAL, |limit| CHECK_INTERVAL.min(limit / 4));
    let mut when_ready = Some(when_ready);
    // The status and readiness that systemd has received. A notification that failed is sent again.
    let mut sent_status = String::new();
    let mut sent_ready = false;
    while when_ready.is_some() || notify::is_on() {
        let ready = readiness.check();
        let status = ready.as_ref().map_or_else(|reason| format!("not ready: {reason}"), |_| "ready".into());
        if status != sent_status && notify::send("STATUS", &status) {
            sent_status = status;
        }
        let node = readiness.node();
        if let Some(node) = node.as_ref().filter(|_| ready.is_ok()) {
            sent_ready = sent_ready || notify::send("READY", "1");
            if let Some(when_ready) = when_ready.take() {
                when_ready(node);
            }
        }
        if watchdog.is_some() && !node.is_some_and(|node| hangs(&node.vitals())) && raft.spawn(async {}).await.is_ok() {
            notify::send("WATCHDOG", "1");
        }
        tokio::time::sleep(if when_ready.is_some() { STARTUP_CHECK_INTERVAL } else { interval }).await;
    }
}

/// Tells systemd that the node has begun to stop.
pub(crate) fn notify_stopping() {
    notify::send("STOPPING", "1");
}

fn hangs(vitals: &Vitals) -> bool {
    let waits_for_space = vitals.disk.is_some();
    vitals.syncing.is_some_and(|syncing| syncing >= MAX_LOG_STALL)
        || (vitals.stuck >= MAX_APPLY_STALL && !waits_for_space)
}

#[cfg(test)]
mod tests {
    use meshstore_node::Leader;

    use super::*;

    #[test]
    fn only_stalls_that_a_restart_may_fix_count_as_hangs() {
        let without_quorum = || Vitals {
            diverged: false,
            leader: Leader::Unknown,
            age_ms: u64::MAX,
            behind: 3,
            stuck: Duration::from_secs(60),
            lagging: Duration::ZERO,
            syncing: Some(Duration::from_secs(1)),
            writes_refused: None,
            disk: None,
            too_far: None,
        };
        assert!(!hangs(&without_quorum()));
        assert!(hangs(&Vitals { syncing: Some(MAX_LOG_STALL), ..without_quorum() }));
        assert!(hangs(&Vitals { stuck: MAX_APPLY_STALL, ..without_quorum() }));
        assert!(!hangs(&Vitals { stuck: MAX_APPLY_STALL, disk: Some("full".into()), ..without_quorum() }));
    }
}
