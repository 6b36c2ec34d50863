//! Checks watchers of values that are written several at a time.
//!
//! A watcher that knows the whole content at one revision, and every change since, knows the content at any later revision. So
//! the checker keeps a mirror for each watcher, and checks that
//! * events arrive in the order of their revisions, and their old values match the mirror;
//! * each transaction arrives whole, and none that was acknowledged is missing, except where a reset announced a gap;
//! * all watchers receive the same changes for a revision;
//! * the mirror equals what a read at the same revision shows.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;

use super::{Operation, Problems, Verdict, describe_timing};

/// Values by key.
pub type Values = BTreeMap<u64, u64>;

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub enum Call {
    /// New values by key; `None` deletes. Each value is unique, and at least one key gets one.
    Write(BTreeMap<u64, Option<u64>>),
    /// Waits for the next event of this watcher.
    Watch(u64),
    Read,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Change {
    pub key: u64,
    pub before: Option<u64>,
    pub now: Option<u64>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub enum Event {
    /// A part of the initial content.
    Content(Values),
    /// The content is complete, as of this revision.
    Current(u64),
    Changes {
        revision: u64,
        changes: Vec<Change>,
        resynced: bool,
    },
    /// The individual changes after this revision are unavailable; the net difference follows.
    Reset(u64),
    /// Everything up to this revision has been reported.
    Until(u64),
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub enum Reply {
    Written(u64),
    Event(Event),
    Read { revision: u64, values: Values },
}

type Op = Operation<Call, Reply>;

/// The checker's view of one watcher.
#[derive(Default)]
struct Watcher {
    mirror: Values,
    /// The revision up to which the mirror is complete.
    known_revision: u64,
    /// The revision of its initial content.
    initial_revision: Option<u64>,
    /// The revision ranges (start exclusive, end inclusive) for which it received only the net difference, because of a
    /// reset.
    gaps: Vec<(u64, u64)>,
    /// The value of `known_revision` before a reset. Set until the difference that follows the reset is complete.
    reset_from: Option<u64>,
    seen: BTreeMap<u64, Vec<Change>>,
}

impl Watcher {
    /// Whether it must have received this revision.
    fn covers(&self, revision: u64) -> bool {
        let in_gap = self.gaps.iter().any(|(from, until)| (from + 1..=*until).contains(&revision));
        self.initial_revision.is_some_and(|initial| initial < revision) && revision <= self.known_revision && !in_gap
    }

    fn handle_event(&mut self, event: &Event, operation: &Op, problems: &mut Problems) {
        match event {
            Event::Content(values) => self.mirror.extend(values),
            Event::Current(revision) => {
                match self.reset_from.take() {
                    Some(from) if self.initial_revision.is_some() => self.gaps.push((from, *revision)),
                    _ => self.initial_revision = Some(*revision),
                }
                self.known_revision = *revision;
            }
            Event::Reset(after) => {
                if *after < self.known_revision {
                    problems.add(|| {
                        format!("a reset to {after}, behind {}, {}", self.known_revision, describe_timing(operation))
                    });
                }
                self.reset_from = Some(self.known_revision);
            }
            Event::Until(revision) => self.known_revision = self.known_revision.max(*revision),
            Event::Changes { changes, resynced: true, .. } => {
                if self.reset_from.is_none() && self.initial_revision.is_some() {
                    problems.add(|| format!("a difference without a reset, {}", describe_timing(operation)));
                }
                changes.iter().for_each(|change| self.apply(change));
            }
            Event::Changes { revision, changes, resynced: false } => {
                if *revision <= self.known_revision {
                    problems.add(|| {
                        format!("{revision} comes after {}, {}", self.known_revision, describe_timing(operation))
                    });
                }
                for change in changes {
                    let mirrored = self.mirror.get(&change.key).copied();
                    if change.before != mirrored {
                        let Change { key, before, .. } = change;
                        problems.add(|| {
                            format!(
                                "at {revision} {key} was {mirrored:?}, and is told to have been {before:?}, {}",
                                describe_timing(operation)
                            )
                        });
                    }
                    self.apply(change);
                }
                self.known_revision = *revision;
                self.seen.insert(*revision, changes.clone());
            }
        }
    }

    fn apply(&mut self, change: &Change) {
        match change.now {
            Some(value) => self.mirror.insert(change.key, value),
            None => self.mirror.remove(&change.key),
        };
    }
}

pub fn check(history: &[Op]) -> Verdict {
    let mut problems = Problems::default();
    let mut watchers = BTreeMap::<u64, Watcher>::new();
    for operation in history {
        if let (Call::Watch(number), Some(Reply::Event(event))) = (&operation.call, operation.reply()) {
            watchers.entry(*number).or_default().handle_event(event, operation, &mut problems);
        }
    }
    check_agreement(&watchers, &mut problems);
    check_origins(history, &watchers, &mut problems);
    for operation in history {
        match (&operation.call, operation.reply()) {
            (Call::Write(write), Some(Reply::Written(revision))) => {
                for (number, watcher) in watchers.iter().filter(|(_, watcher)| watcher.covers(*revision)) {
                    check_complete(write, *revision, watcher.seen.get(revision), *number, operation, &mut problems);
                }
            }
            (Call::Read, Some(Reply::Read { revision, values })) => {
                for (number, watcher) in watchers.iter().filter(|(_, watcher)| watcher.known_revision == *revision) {
                    if watcher.mirror != *values {
                        let mirror = &watcher.mirror;
                        problems.add(|| format!("watcher {number} knows {mirror:?} at {revision}, it is {values:?}"));
                    }
                }
            }
            _ => {}
        }
    }
    problems.verdict()
}

/// Checks that all watchers received the same changes for each revision.
fn check_agreement(watchers: &BTreeMap<u64, Watcher>, problems: &mut Problems) {
    let mut first_reports = BTreeMap::new();
    for (number, watcher) in watchers {
        for (revision, changes) in &watcher.seen {
            let (first, reported) = first_reports.entry(*revision).or_insert((*number, changes));
            if *reported != changes {
                problems.add(|| {
                    format!("at {revision} watcher {first} was told {reported:?}, watcher {number} {changes:?}")
                });
            }
        }
    }
    let covered = |revision: u64| watchers.iter().filter(move |(_, watcher)| watcher.covers(revision));
    for (revision, (first, _)) in &first_reports {
        for (number, _) in covered(*revision).filter(|(_, watcher)| !watcher.seen.contains_key(revision)) {
            problems.add(|| format!("watcher {first} was told of {revision}, watcher {number} was not"));
        }
    }
}

/// Checks that each value was written by a call, and appeared at one revision only.
fn check_origins(history: &[Op], watchers: &BTreeMap<u64, Watcher>, problems: &mut Problems) {
    let mut written = BTreeSet::new();
    for operation in history.iter().filter(|operation| operation.may_have_applied()) {
        if let Call::Write(write) = &operation.call {
            written.extend(write.iter().filter_map(|(key, value)| Some((*key, (*value)?))));
        }
    }
    for (number, watcher) in watchers {
        let mut first_seen = BTreeMap::new();
        for (revision, change) in
            watcher.seen.iter().flat_map(|(at, changes)| changes.iter().map(move |item| (at, item)))
        {
            let Some(value) = change.now else { continue };
            if !written.contains(&(change.key, value)) {
                problems.add(|| format!("watcher {number}: nobody wrote {value} to {}", change.key));
            }
            if let Some(other) = first_seen.insert((change.key, value), revision) {
                problems.add(|| {
                    format!("watcher {number}: {value} was written to {} at {other} and {revision}", change.key)
                });
            }
        }
    }
}

/// Checks that an acknowledged transaction was reported, and completely.
fn check_complete(
    write: &BTreeMap<u64, Option<u64>>,
    revision: u64,
    seen: Option<&Vec<Change>>,
    watcher: u64,
    operation: &Op,
    problems: &mut Problems,
) {
    let Some(seen) = seen else {
        return problems
            .add(|| format!("lost: watcher {watcher} was not told of {revision}, {}", describe_timing(operation)));
    };
    let reported: BTreeMap<u64, Option<u64>> = seen.iter().map(|change| (change.key, change.now)).collect();
    // Deleting a key that does not exist changes nothing, so it need not be reported.
    let is_reported =
        |(key, value): (&u64, &Option<u64>)| reported.get(key).map_or(value.is_none(), |now| now == value);
    if reported.len() != seen.len()
        || !write.iter().all(is_reported)
        || reported.keys().any(|key| !write.contains_key(key))
    {
        problems.add(|| {
            format!("at {revision} watcher {watcher} was told {seen:?} of {write:?}, {}", describe_timing(operation))
        });
    }
}
