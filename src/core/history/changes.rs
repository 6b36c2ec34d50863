//! Reads the changes that a history keeps: by revision, by key and by time.

use std::collections::BTreeMap;

use bytes::Bytes;
use meshstore_api::{
    Result,
    error::Fault,
    model::{Key, Record, ScopeId, key::successor},
    redact,
};

use super::{
    History,
    format::{self, Replacement, StoredChange},
};
use crate::{
    Change, Commit, LargeCommit, View, apply::overlay::next_page_size, constants::KEY_OVERHEAD_BYTES, view::Source,
};

/// The most changes that are read at once. Each may hold a record of the largest size.
const READ_BATCH: usize = 16;
/// A watcher begins no further revision after it has read this many bytes of one history.
pub const COMMITS_BYTES: u64 = 256 << 10;
/// Memory overhead of a change, excluding its key and records.
const CHANGE_OVERHEAD_BYTES: u64 = 512;

/// A change of one record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeptChange {
    /// The record's key.
    pub key: Key,
    /// The revision that made it.
    pub revision: u64,
    /// When it was made, in milliseconds since 1970.
    pub at_ms: u64,
    /// The principal that made the change. Empty if the record or its lease has expired.
    pub principal: String,
    /// The record before the change, without the entries of user-defined indexes.
    pub old: Option<Record>,
    /// Its size in the account of [`changes_scope`](super::changes_scope).
    pub bytes: u64,
    is_deletion: bool,
}

impl KeptChange {
    fn decode(view: &View, records: ScopeId, pair_key: &[u8], value: &Bytes) -> Result<Self> {
        let (revision, key) = format::parse_change_key(records, pair_key).map_err(|fault| view.fault(fault))?;
        let StoredChange { at_ms, principal, is_deletion, old } =
            StoredChange::decode(pair_key, value).map_err(|fault| view.fault(fault))?;
        let bytes = (size_of::<u64>() + key.user_bytes().len() + value.len()) as u64 + KEY_OVERHEAD_BYTES;
        Ok(Self { key, revision, at_ms, principal, old, bytes, is_deletion })
    }

    /// Reads a change that the history must have.
    pub(super) fn read(view: &View, key: &Key, revision: u64) -> Result<Self> {
        let pair_key = format::change_key(key, revision);
        let value = view.get(&pair_key)?.ok_or_else(|| view.fault(missing(key, revision)))?;
        Self::decode(view, key.scope(), &pair_key, &value)
    }

    /// The record that this change wrote; `None` for a deletion.
    pub fn new_record(&self, view: &View) -> Result<Option<Record>> {
        if self.is_deletion {
            return Ok(None);
        }
        let record = record_at(view, &self.key, self.revision)?;
        record.map(Some).ok_or_else(|| view.fault(missing(&self.key, self.revision)))
    }
}

fn missing(key: &Key, revision: u64) -> Fault {
    Fault::bug(format!("the history of {} lacks revision {revision}", redact::key(key.as_bytes())))
}

/// A record as it was at a revision that its history covers.
pub(super) fn record_at(view: &View, key: &Key, revision: u64) -> Result<Option<Record>> {
    if let Some(record) = view.record(key)?.filter(|record| record.mod_revision <= revision) {
        return Ok(Some(record));
    }
    match replacement_spanning(view, key, revision)? {
        Some(replacement) => Ok(KeptChange::read(view, key, replacement.replaced)?.old),
        None => Ok(None),
    }
}

/// The lifetime of the record that a key had at a revision, if there was one and it has been replaced.
pub(super) fn replacement_spanning(view: &View, key: &Key, revision: u64) -> Result<Option<Replacement>> {
    Ok(next_replacement(view, key, revision)?.filter(|replacement| replacement.spans(revision)))
}

fn next_replacement(view: &View, key: &Key, after: u64) -> Result<Option<Replacement>> {
    let start = Replacement::position(key, after.saturating_add(1));
    let first = view.range(&start, Some(&Replacement::position(key, u64::MAX)), 1)?;
    Ok(parse_replacements(view, key.scope(), &first)?.pop())
}

pub(super) fn parse_replacements(view: &View, records: ScopeId, pairs: &[(Bytes, Bytes)]) -> Result<Vec<Replacement>> {
    let parsed = pairs.iter().map(|(pair_key, value)| Replacement::parse(records, pair_key, value));
    parsed.collect::<Result<_, _>>().map_err(|fault| view.fault(fault))
}

impl History {
    /// Visits the stored changes from a revision on, in order, until `visit` returns false. This includes changes up to
    /// the history's start that have not been dropped yet.
    pub fn scan(&self, view: &View, from: u64, visit: impl FnMut(KeptChange) -> Result<bool>) -> Result<()> {
        let start = format::changes_from(self.scope, from);
        self.scan_pairs(view, start, &format::changes_from(self.scope, u64::MAX), visit)
    }

    /// Like [`History::scan`], for the changes of one revision to the records with names in `start..end`.
    pub(crate) fn scan_revision(
        &self,
        view: &View,
        revision: u64,
        start: &[u8],
        end: Option<&[u8]>,
        visit: impl FnMut(KeptChange) -> Result<bool>,
    ) -> Result<()> {
        let position = |name: &[u8]| format::change_key(&self.scope.key(name), revision).to_vec();
        let end = end.map_or_else(|| format::changes_from(self.scope, revision.saturating_add(1)), position);
        self.scan_pairs(view, position(start), &end, visit)
    }

    fn scan_pairs(
        &self,
        view: &View,
        mut start: Vec<u8>,
        end: &[u8],
        mut visit: impl FnMut(KeptChange) -> Result<bool>,
    ) -> Result<()> {
        // Many callers need only the first change.
        let mut limit = 1;
        loop {
            let pairs = view.range(&start, Some(end), limit)?;
            for (pair_key, value) in &pairs {
                if !visit(KeptChange::decode(view, self.scope, pair_key, value)?)? {
                    return Ok(());
                }
            }
            let Some((last, _)) = pairs.get(limit - 1) else { return Ok(()) };
            start = successor(last);
            limit = next_page_size(&pairs).min(READ_BATCH);
        }
    }

    /// The first stored change of a revision or a later one.
    pub fn first_change_from(&self, view: &View, revision: u64) -> Result<Option<KeptChange>> {
        let mut first = None;
        self.scan(view, revision, |change| {
            first = Some(change);
            Ok(false)
        })?;
        Ok(first)
    }

    /// The last change from the history's start up to a revision.
    pub(super) fn last_change_until(&self, view: &View, revision: u64) -> Result<Option<KeptChange>> {
        let start = format::changes_from(self.scope, self.start.revision);
        let end = format::changes_from(self.scope, revision.saturating_add(1));
        let last = view.range_back(&start, Some(&end), 1)?.pop();
        last.map(|(pair_key, value)| KeptChange::decode(view, self.scope, &pair_key, &value)).transpose()
    }

    /// The last change of a key up to a revision; `None` if the history has none.
    pub fn last_change_of(&self, view: &View, key: &Key, until: u64) -> Result<Option<KeptChange>> {
        let until = until.min(view.revision());
        if until <= self.start.revision {
            return Ok(None);
        }
        let revision = match record_at(view, key, until)? {
            Some(record) => Some(record.mod_revision),
            None => {
                let start = Replacement::position(key, self.start.revision);
                let last = view.range_back(&start, Some(&Replacement::position(key, until + 1)), 1)?;
                parse_replacements(view, self.scope, &last)?.pop().map(|deleted| deleted.replaced)
            }
        };
        let retained = revision.filter(|revision| *revision > self.start.revision);
        retained.map(|revision| KeptChange::read(view, key, revision)).transpose()
    }

    /// The last revision that shows the scope as it was at a time, in milliseconds since 1970; `None` if the history
    /// begins later. Times are those of the leaders' clocks: if one was set back, several revisions may match, and the
    /// result is one of them.
    pub fn revision_at(&self, view: &View, at_ms: u64) -> Result<Option<u64>> {
        if at_ms < self.start.at_ms {
            return Ok(None);
        }
        let mut found = self.start.revision;
        let mut upper_bound = view.revision();
        while found < upper_bound {
            let middle = found.midpoint(upper_bound) + 1;
            match self.first_change_from(view, middle)? {
                Some(change) if change.at_ms <= at_ms => found = change.revision,
                _ => upper_bound = middle - 1,
            }
        }
        // `found` shows the same state, but after a restore `may_be_lost` could refuse it.
        Ok(Some(self.first_change_from(view, found + 1)?.map_or(view.revision(), |next| next.revision - 1)))
    }
}

/// The commits in a range of revisions.
#[derive(Debug)]
pub struct Commits {
    /// In order of revision.
    pub commits: Vec<Commit>,
    /// The last revision of the range.
    pub until: u64,
}

/// The commits that follow a revision, as returned by `next_commits`.
#[derive(Debug)]
pub enum NextCommits {
    /// Whole revisions, in memory.
    Small(Commits),
    /// The next revision with matching changes, which is too large for memory.
    Large(LargeCommit),
}

/// The next changes of the keys that `filter` accepts, after a revision that all these histories cover, in whole revisions. It reads
/// about `bytes` into memory for each history, and never more than twice that plus one change.
pub fn next_commits(
    view: &View,
    histories: &[History],
    after: u64,
    filter: impl Fn(&Key) -> bool,
    bytes: u64,
) -> Result<NextCommits> {
    let ReadCommits { commits, is_next_large } = read_commits(view, histories, after, filter, bytes, 2 * bytes)?;
    if !is_next_large || !commits.commits.is_empty() {
        return Ok(NextCommits::Small(commits));
    }
    let mut scopes: Vec<ScopeId> = histories.iter().map(|history| history.scope).collect();
    scopes.sort_unstable();
    Ok(NextCommits::Large(LargeCommit::in_histories(commits.until + 1, scopes)))
}

struct ReadCommits {
    commits: Commits,
    /// Whether the next revision was left out because it is too large.
    is_next_large: bool,
}

/// Starts no further revision once it has read `enough_bytes` from one history. Leaves out the current revision if it
/// still has changes after `max_bytes`.
fn read_commits(
    view: &View,
    histories: &[History],
    after: u64,
    filter: impl Fn(&Key) -> bool,
    enough_bytes: u64,
    max_bytes: u64,
) -> Result<ReadCommits> {
    let mut large = None;
    let mut in_key_order = histories.to_vec();
    in_key_order.sort_by_key(|history| history.scope.prefix());
    let mut by_revision: BTreeMap<u64, Vec<Change>> = BTreeMap::new();
    let mut until = view.revision().max(after);
    for history in in_key_order {
        let mut bytes = 0;
        history.scan(view, after.saturating_add(1), |change| {
            if change.revision > until {
                return Ok(false);
            }
            let revision = change.revision;
            if bytes >= max_bytes {
                large = Some(revision);
                until = revision - 1;
                return Ok(false);
            }
            bytes += change.bytes;
            if filter(&change.key) {
                let new = change.new_record(view)?;
                bytes += CHANGE_OVERHEAD_BYTES + new.as_ref().map_or(0, |record| record.value.len() as u64);
                by_revision.entry(revision).or_default().push(Change::Record { key: change.key, old: change.old, new });
            }
            if bytes >= enough_bytes {
                until = revision;
            }
            Ok(true)
        })?;
    }
    let complete = by_revision.into_iter().take_while(|(revision, _)| *revision <= until);
    let commits = complete.map(|(revision, changes)| Commit { revision, changes }).collect();
    Ok(ReadCommits {
        commits: Commits { commits, until },
        is_next_large: large.is_some_and(|large| large - 1 == until),
    })
}
