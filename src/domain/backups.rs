//! Scheduled backups of the cluster: when the next one is due, and which node is making it.
//!
//! The leader makes the backups, since only it can propose, and so learn whether its claim still holds. It reads the
//! *ledger*, a record of the last backup, the last failure and the last test restore, to see what is due. Before it
//! starts, it takes the *claim*, a record that expires in log time unless it is renewed. So two nodes never work at the
//! same time, and after a change of leader the new one continues from the ledger, at the latest when the old claim has
//! expired.

use meshstore_api::{
    Result,
    error::Fault,
    model::{
        Key, ScopeId, keyspace,
        transaction::{Compare, NumberField, Operation, Put, Relation},
    },
};
use meshstore_core::View;
use meshstore_store::codec::{self, Kind};
use serde::{Deserialize, Serialize};

use super::Write;

const SCOPE: ScopeId = ScopeId::new(keyspace::CLUSTER_BACKUPS, keyspace::NO_SCOPE);
const LEDGER: &[u8] = b"ledger";
const CLAIM: &[u8] = b"claim";

/// Time to live of a claim that is not renewed, in milliseconds of log time.
pub const CLAIM_MS: u64 = 30_000;
/// After the start of a backup, a test restore has priority over the next backup for two intervals, but at least for this
/// many milliseconds.
const MIN_TRIAL_WINDOW_MS: u64 = 600_000;
/// If the very first backup fails, the alarm is raised at the latest this many milliseconds after backups were configured.
const FIRST_BACKUP_GRACE_MS: u64 = 600_000;
/// Exponential backoff: the delay after the first failure, in milliseconds. It doubles with each further failure, up to the
/// interval between two backups.
const INITIAL_BACKOFF_MS: u64 = 60_000;

/// The record of completed backups, failures and test restores. Frozen (kind `BackupLedger`, version 1).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ledger {
    /// The interval between backups, in milliseconds.
    pub every_ms: u64,
    /// When this interval was configured, in milliseconds since 1970, like all times here.
    pub since_ms: u64,
    /// How many backups were made.
    pub made: u64,
    /// The last backup.
    pub last: Option<Backup>,
    /// Failures since the last backup.
    pub failed: Option<Failures>,
    /// The last test restore.
    pub trial: Option<Trial>,
}

/// A backup. Frozen as a part of [`Ledger`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Backup {
    /// Location and name.
    pub backup: String,
    /// When it was started.
    pub at_ms: u64,
    /// How long it took.
    pub took_ms: u64,
    /// Its revision.
    pub revision: u64,
    /// Size of its file.
    pub bytes: u64,
    /// The node that made it.
    pub node: u64,
}

/// Failed attempts to make a backup. Frozen as a part of [`Ledger`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Failures {
    /// How many failed in a row.
    pub times: u64,
    /// When the last one failed.
    pub at_ms: u64,
    /// The node on which it failed.
    pub node: u64,
    /// The reason.
    pub why: String,
}

/// A test restore of a backup. Frozen as a part of [`Ledger`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Trial {
    /// Location and name of the backup.
    pub backup: String,
    /// How many backups had been made by then.
    pub made: u64,
    /// When it ended.
    pub at_ms: u64,
    /// Encodes the result together with `problem`. It does not mean success by itself:
    ///
    /// | `restored` | `problem` | result |
    /// |---|---|---|
    /// | true | empty | the backup was restored |
    /// | false | empty | its file was only compared with its description, because the node lacks the key to decrypt it |
    /// | true | set | the backup is damaged: [`has_failed`](Self::has_failed) |
    /// | false | set | inconclusive: [`was_hindered`](Self::was_hindered) |
    pub restored: bool,
    /// Why the trial failed; empty if it succeeded.
    pub problem: String,
}

impl Trial {
    /// Whether the trial has shown that the backup cannot be restored.
    pub fn has_failed(&self) -> bool {
        self.restored && !self.problem.is_empty()
    }

    /// Whether the trial is inconclusive: it failed for a reason other than the backup, such as a full disk.
    pub fn was_hindered(&self) -> bool {
        !self.restored && !self.problem.is_empty()
    }
}

/// The node that is making a backup or a trial. Frozen (kind `BackupClaim`, version 1).
#[derive(Serialize, Deserialize)]
struct Claim {
    node: u64,
}

/// The next task.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Due {
    /// A backup.
    Backup,
    /// A test restore of the last backup.
    Trial,
}

impl Ledger {
    /// Reads the ledger; `None` if no backup was ever scheduled.
    pub fn read(view: &View) -> Result<Option<Self>> {
        let Some(record) = view.record(&SCOPE.key(LEDGER))? else { return Ok(None) };
        let corrupt = |error| view.fault(Fault::bug(format!("the record of backups cannot be read: {error}")));
        codec::decode(Kind::BackupLedger, &record.value).map(Some).map_err(corrupt)
    }

    /// The task that is due now. One in `trial_every` backups is test-restored (0: none).
    pub fn due(&self, now_ms: u64, trial_every: u64) -> Option<Due> {
        let is_backing_off = self.failed.as_ref().is_some_and(|failed| {
            let backoff_ms = INITIAL_BACKOFF_MS.saturating_mul(1 << (failed.times.clamp(1, 20) - 1));
            is_within(now_ms, failed.at_ms, backoff_ms.min(self.every_ms))
        });
        if is_backing_off {
            return None;
        }
        let Some(last) = &self.last else { return Some(Due::Backup) };
        // A trial runs before the next backup, or frequent backups would leave no time for it. But a trial that keeps failing
        // must not block backups for ever.
        let trial_window_ms = self.every_ms.saturating_mul(2).max(MIN_TRIAL_WINDOW_MS);
        let is_in_trial_window = is_within(now_ms, last.at_ms, trial_window_ms);
        let backups_since_trial = self.made - self.trial.as_ref().map_or(0, |trial| trial.made.min(self.made));
        let has_no_verdict = self.trial.as_ref().is_none_or(Trial::was_hindered);
        let needs_trial = backups_since_trial > 0 && (has_no_verdict || backups_since_trial >= trial_every);
        if trial_every > 0 && needs_trial && is_in_trial_window {
            return Some(Due::Trial);
        }
        (!is_within(now_ms, last.at_ms, self.every_ms)).then_some(Due::Backup)
    }

    /// The text of an alarm for the operator; `None` if there is none.
    pub fn alarm(&self, now_ms: u64) -> Option<String> {
        let newest_ms = self.last.as_ref().map_or(self.since_ms, |last| last.at_ms);
        let age_ms = now_ms.saturating_sub(newest_ms);
        let age_minutes = age_ms / 60_000;
        let interval_minutes = self.every_ms / 60_000;
        let max_age_ms = self.every_ms.saturating_mul(2);
        let overdue_message = match (&self.last, &self.failed) {
            (None, Some(_)) if age_ms > max_age_ms.min(FIRST_BACKUP_GRACE_MS) => {
                Some(format!("no backup was made in {age_minutes} min"))
            }
            (None, _) if age_ms > max_age_ms => Some(format!("no backup was made in {age_minutes} min")),
            (Some(_), _) if age_ms > max_age_ms => Some(format!("the last backup is {age_minutes} min old")),
            _ => None,
        };
        if let Some(late) = overdue_message.filter(|_| self.every_ms > 0) {
            let reason = self.failed.as_ref().map(|failed| format!(": node {}: {}", failed.node, failed.why));
            return Some(format!(
                "{late}; one should be made every {interval_minutes} min{}",
                reason.unwrap_or_default()
            ));
        }
        let trial = self.trial.as_ref()?;
        let verdict = match (trial.has_failed(), trial.was_hindered()) {
            (true, _) => "could not be restored in a trial",
            (_, true) => "could not be tried, so it is not known whether it can be restored",
            _ => return None,
        };
        Some(format!("{} {verdict}: {}", trial.backup, trial.problem))
    }
}

/// Whether `at_ms` is less than `span_ms` away from now. A time far in the future, written by a clock that was wrong, counts as
/// long ago.
fn is_within(now_ms: u64, at_ms: u64, span_ms: u64) -> bool {
    now_ms.abs_diff(at_ms) < span_ms
}

fn claim_key() -> Key {
    SCOPE.key(CLAIM)
}

fn put_claim(node: u64) -> Operation {
    let put = Put { ttl_ms: Some(CLAIM_MS), ..Put::value(codec::encode(Kind::BackupClaim, &Claim { node })) };
    Operation::Put { key: claim_key(), put }
}

/// A guard that fails unless the claim is still the one taken at revision `token`.
fn claim_guard(token: u64) -> Compare {
    Compare::Number { key: claim_key(), field: NumberField::CreateRevision, relation: Relation::Equal, to: token }
}

/// Takes the claim for a node. The revision of the write becomes the claim's token. Returns `None` if the claim is
/// already held.
pub fn claim(view: &View, node: u64) -> Result<Option<Write>> {
    let free = view.record(&claim_key())?.is_none();
    let guard = Compare::Exists { key: claim_key(), exists: false };
    Ok(free.then(|| Write::guarded(vec![guard], vec![put_claim(node)])))
}

/// Renews the claim that has this token.
pub fn renew(node: u64, token: u64) -> Write {
    Write::guarded(vec![claim_guard(token)], vec![put_claim(node)])
}

/// Writes the ledger and releases the claim that has this token.
pub fn finish(token: u64, ledger: &Ledger) -> Write {
    let put = Put::value(codec::encode(Kind::BackupLedger, ledger));
    let operations = vec![Operation::Put { key: SCOPE.key(LEDGER), put }, Operation::Delete { key: claim_key() }];
    Write::guarded(vec![claim_guard(token)], operations)
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR_MS: u64 = 3_600_000;

    fn ledger() -> Ledger {
        let last = Backup { backup: "b".into(), at_ms: 100 * HOUR_MS, node: 1, ..Backup::default() };
        Ledger { every_ms: 24 * HOUR_MS, since_ms: 1, made: 1, last: Some(last), ..Ledger::default() }
    }

    #[test]
    fn the_ledger_determines_when_a_backup_or_trial_is_due() {
        let tried = |made| Some(Trial { made, ..Trial::default() });
        let failed = |times, at| Some(Failures { times, at_ms: at * HOUR_MS, ..Failures::default() });
        assert_eq!(Ledger { every_ms: 1, ..Ledger::default() }.due(7, 0), Some(Due::Backup), "the first at once");
        assert_eq!(ledger().due(101 * HOUR_MS, 0), None);
        assert_eq!(ledger().due(101 * HOUR_MS, 7), Some(Due::Trial), "the first is tried");
        assert_eq!(Ledger { trial: tried(1), made: 7, ..ledger() }.due(101 * HOUR_MS, 7), None);
        assert_eq!(Ledger { trial: tried(1), made: 8, ..ledger() }.due(101 * HOUR_MS, 7), Some(Due::Trial));
        assert_eq!(ledger().due(124 * HOUR_MS, 7), Some(Due::Trial), "before the next backup");
        assert_eq!(ledger().due(124 * HOUR_MS, 0), Some(Due::Backup));
        assert_eq!(ledger().due(0, 0), Some(Due::Backup), "a clock was wrong by days");
        let again = Ledger { failed: failed(1, 124), ..ledger() };
        assert_eq!(again.due(124 * HOUR_MS + 59_999, 0), None);
        assert_eq!(again.due(124 * HOUR_MS + 60_000, 0), Some(Due::Backup));
        assert_eq!(Ledger { failed: failed(200, 124), ..ledger() }.due(147 * HOUR_MS, 7), None, "once a day at least");
    }

    #[test]
    fn a_late_or_unrestorable_backup_raises_an_alarm() {
        assert_eq!(ledger().alarm(148 * HOUR_MS), None);
        let late =
            Ledger { failed: Some(Failures { node: 2, why: "no room".into(), ..Failures::default() }), ..ledger() };
        let verdict = late.alarm(149 * HOUR_MS).unwrap();
        assert_eq!(verdict, "the last backup is 2940 min old; one should be made every 1440 min: node 2: no room");
        let tried = |restored| Trial { backup: "b".into(), problem: "why".into(), restored, ..Trial::default() };
        let verdict = |restored| Ledger { trial: Some(tried(restored)), ..ledger() }.alarm(101 * HOUR_MS).unwrap();
        assert_eq!(verdict(true), "b could not be restored in a trial: why");
        assert_eq!(verdict(false), "b could not be tried, so it is not known whether it can be restored: why");
    }

    #[test]
    fn a_failing_first_backup_is_soon_overdue() {
        let failed = Some(Failures { node: 1, why: "node 3 does not respond".into(), ..Failures::default() });
        let none = Ledger { last: None, made: 0, ..ledger() };
        assert_eq!((none.alarm(11 * 60_000), none.alarm(49 * HOUR_MS).is_some()), (None, true));
        let none = Ledger { failed, ..none };
        assert_eq!(none.alarm(9 * 60_000), None);
        let verdict =
            "no backup was made in 10 min; one should be made every 1440 min: node 1: node 3 does not respond";
        assert_eq!(none.alarm(10 * 60_000 + 2).unwrap(), verdict);
    }

    #[test]
    fn a_trial_that_could_not_run_is_repeated_after_the_next_backup() {
        let trial = Some(Trial { made: 1, problem: "no room".into(), ..Trial::default() });
        assert_eq!(Ledger { trial: trial.clone(), ..ledger() }.due(101 * HOUR_MS, 7), None);
        assert_eq!(Ledger { trial, made: 2, ..ledger() }.due(101 * HOUR_MS, 7), Some(Due::Trial));
    }

    #[test]
    fn the_records_have_exactly_these_bytes() {
        let ledger = Ledger {
            every_ms: 1,
            since_ms: 2,
            made: 3,
            last: Some(Backup { backup: "b".into(), at_ms: 4, took_ms: 5, revision: 6, bytes: 7, node: 8 }),
            failed: Some(Failures { times: 9, at_ms: 10, node: 11, why: "w".into() }),
            trial: Some(Trial { backup: "t".into(), made: 12, at_ms: 13, restored: true, problem: "p".into() }),
        };
        let payload =
            [&[1, 2, 3, 1, 1, b'b', 4, 5, 6, 7, 8][..], &[1, 9, 10, 11, 1, b'w'], &[1, 1, b't', 12, 13, 1, 1, b'p']];
        assert_eq!(codec::encode_payload(&ledger), payload.concat());
        assert_eq!(codec::encode_payload(&Claim { node: 3 }), [3]);
    }
}
