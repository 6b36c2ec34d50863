//! Counters of discarded messages, which no consumer will receive. They are updated by the transactions that discard
//! the messages.

use std::collections::BTreeMap;

use meshstore_api::{
    Result,
    error::Fault,
    limits,
    model::{
        Key, Record, ScopeId, keyspace,
        mailbox::DiscardedMail,
        transaction::{Compare, Operation, Put},
    },
};
use meshstore_core::View;

use crate::{
    Write,
    erasure_state::{Erasure, Progress},
    list::successor,
};

const SCOPE: ScopeId = ScopeId::new(keyspace::DISCARDED_MAIL, keyspace::NO_SCOPE);
/// The name under which all mailboxes are counted together.
const ALL_MAILBOXES: &str = "";

/// Why a message was discarded. The numbers are frozen.
#[derive(Clone, Copy, Debug)]
pub(in crate::mesh) enum Cause {
    Dropped = 1,
    Expired = 2,
    Missed = 3,
}

fn key(cause: Cause, mailbox: &str) -> Key {
    SCOPE.key(&[&[cause as u8], mailbox.as_bytes()].concat())
}

/// The counter increments of one transaction.
#[derive(Debug, Default)]
pub(in crate::mesh) struct Discards(BTreeMap<Key, i64>);

impl Discards {
    /// Counts one message.
    pub(in crate::mesh) fn count(&mut self, cause: Cause, mailbox: &str) {
        for name in [mailbox, ALL_MAILBOXES] {
            *self.0.entry(key(cause, name)).or_default() += 1;
        }
    }

    /// Adds the counter updates to a write.
    pub(in crate::mesh) fn add_to(self, view: &View, write: &mut Write) -> Result<()> {
        if self.0.is_empty() {
            return Ok(());
        }
        for (key, delta) in self.0 {
            if !view.is_uncommitted() {
                write.transaction.then.push(Operation::Add { key, delta, min: 0, max: i64::MAX });
                continue;
            }
            // An interactive transaction cannot buffer `Add`, so it reads the counter and guards it.
            let record = view.record(&key)?;
            let sum = value(view, record.as_ref())?.saturating_add_signed(delta);
            write.guards.push(Compare::written_at(key.clone(), record.map_or(0, |record| record.mod_revision)));
            write.transaction.then.push(Operation::Put { key, put: Put::value(sum.to_be_bytes().to_vec()) });
        }
        Ok(())
    }
}

fn value(view: &View, counter: Option<&Record>) -> Result<u64> {
    let Some(counter) = counter else { return Ok(0) };
    let bytes = counter.value.as_ref().try_into();
    bytes.map(u64::from_be_bytes).map_err(|_| view.fault(Fault::new("a counter of discarded mail is damaged")))
}

/// The counters of a mailbox.
pub(super) fn read(view: &View, mailbox: &str) -> Result<DiscardedMail> {
    let counter = |cause| value(view, view.record(&key(cause, mailbox))?.as_ref());
    Ok(DiscardedMail {
        dropped: counter(Cause::Dropped)?,
        expired: counter(Cause::Expired)?,
        missed: counter(Cause::Missed)?,
    })
}

/// The counters of the readable mailboxes together.
pub(super) fn totals(view: &View, is_readable: impl Fn(&str) -> bool) -> Result<DiscardedMail> {
    if is_readable(ALL_MAILBOXES) {
        return read(view, ALL_MAILBOXES);
    }
    Ok(DiscardedMail {
        dropped: sum(view, Cause::Dropped, &is_readable)?,
        expired: sum(view, Cause::Expired, &is_readable)?,
        missed: sum(view, Cause::Missed, &is_readable)?,
    })
}

/// The sum of one counter over the readable mailboxes.
fn sum(view: &View, cause: Cause, is_readable: impl Fn(&str) -> bool) -> Result<u64> {
    let mut start = vec![cause as u8];
    let end = [cause as u8 + 1];
    let mut sum = 0;
    loop {
        let counters = view.records(SCOPE, &start, Some(end.as_slice()), limits::MAILBOX_BATCH)?;
        let Some((last, _)) = counters.last() else { return Ok(sum) };
        start = successor(&last.user_bytes());
        for (key, record) in counters {
            if is_readable(&String::from_utf8_lossy(&key.user_bytes().slice(1..))) {
                sum += value(view, Some(&record))?;
            }
        }
    }
}

/// Erasure cleanup: deletes the counters of empty mailboxes, since their keys may be the last trace of a mailbox's
/// name.
pub(crate) fn erase_unused(view: &View, erasure: &Erasure) -> Result<Progress> {
    let mut start = Vec::new();
    loop {
        let counters = view.records(SCOPE, &start, None, limits::MAILBOX_BATCH)?;
        let Some((last, _)) = counters.last() else { return Ok(Progress::Done) };
        start = successor(&last.user_bytes());
        let mut deletions = Vec::new();
        for (key, record) in counters {
            let name = key.user_bytes().slice(1..);
            if !name.is_empty() && record.create_revision <= erasure.until() && view.queue_lengths(&name)?.total() == 0
            {
                deletions.push(Operation::Delete { key });
            }
        }
        if !deletions.is_empty() {
            return Ok(Progress::Write(Vec::new(), deletions));
        }
    }
}
