//! Converts the results of scheduled backups for the answer to `Status`.

use meshstore_api::proto::v1::{BackupFailure, BackupTrial, RunningBackup, ScheduledBackup, ScheduledBackups};
use meshstore_domain::backups::{Failed, Ledger, Made, Trial};

pub(super) fn told(ledger: Ledger, running: Option<RunningBackup>, now_ms: u64) -> ScheduledBackups {
    let alarm = ledger.alarm(now_ms).unwrap_or_default();
    let last = |Made { backup, at_ms, took_ms, revision, bytes, node: node_id }| ScheduledBackup {
        backup,
        at_ms,
        took_ms,
        revision,
        bytes,
        node_id,
    };
    let failure = |Failed { times, at_ms, node: node_id, why: reason }| BackupFailure { times, at_ms, node_id, reason };
    let trial = |trial: Trial| {
        let failed = trial.has_failed();
        let hindered = trial.was_hindered();
        let Trial { backup, at_ms, restored, problem, .. } = trial;
        BackupTrial { backup, at_ms, restored: restored && !failed, problem, hindered }
    };
    ScheduledBackups {
        every_ms: ledger.every_ms,
        made: ledger.made,
        last: ledger.last.map(last),
        failure: ledger.failed.map(failure),
        trial: ledger.trial.map(trial),
        alarm,
        running,
    }
}
