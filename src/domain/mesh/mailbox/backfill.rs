//! Gives queue entries to the messages that an earlier release stored without them. The leader does this once, in the background.
//!
//! The core orders queue entries by the revision that stored their message, so backfilled messages get the positions
//! that they would have had. Messages of one transaction are ordered by id. Each step saves a cursor, so any leader can
//! continue.

use bytes::Bytes;
use meshstore_api::{
    Result,
    model::{
        Entry, ScopeId, features, keyspace,
        transaction::{Compare, Operation, Put},
    },
};
use meshstore_core::{
    View,
    sweep::{Step, Sweep, SweepContext},
};

use super::{BATCH_BYTES, entry::QueueEntry};
use crate::{
    Write,
    erasure_state::{Erasure, Progress},
    list::successor,
    mesh::message::{self, index},
};

const SCOPE: ScopeId = ScopeId::new(keyspace::QUEUE_BACKFILL, keyspace::NO_SCOPE);
const NEXT: &[u8] = b"next";

/// Max messages that a step examines.
const STEP_MESSAGES: usize = 1_024;
/// How many messages are read at once.
const READ_BATCH: usize = 32;
/// The pause of a sweep that is done, in milliseconds. It never has work again.
const REST_MS: u64 = 3_600_000;

/// Whether every message has a queue entry.
pub fn is_done(view: &View) -> Result<bool> {
    Ok(view.record(&features::queues_complete_key())?.is_some())
}

/// The leader's sweep. Like every sweep it starts after the feature floor, from which on all new messages get an entry.
pub struct Backfill;

impl Sweep for Backfill {
    fn step(&mut self, context: &SweepContext<'_>) -> Result<Step> {
        let view = (context.view)()?;
        if is_done(&view)? {
            return Ok(Step::Rest(REST_MS));
        }
        let Write { guards, transaction, .. } = next_batch(&view)?;
        Ok(Step::Propose(guards, transaction))
    }
}

/// Gives entries to the next messages, and saves the cursor or marks the backfill as done.
fn next_batch(view: &View) -> Result<Write> {
    let next_key = SCOPE.key(NEXT);
    let saved = view.record(&next_key)?;
    let mut guards = vec![Compare::written_at(next_key.clone(), saved.as_ref().map_or(0, |saved| saved.mod_revision))];
    guards.push(Compare::Exists { key: features::queues_complete_key(), exists: false });
    let mut next = saved.map(|saved| saved.value.to_vec()).unwrap_or_default();
    let mut operations = Vec::new();
    let mut examined = 0;
    let mut bytes = 0;
    while examined < STEP_MESSAGES && bytes < BATCH_BYTES {
        let records = view.records(message::TABLE.scope(), &next, None, READ_BATCH)?;
        let is_last = records.len() < READ_BATCH;
        for (key, record) in records {
            next = successor(&key.user_bytes());
            examined += 1;
            bytes += record.value.len();
            let mut entries = record.entries;
            let Some(to) = index::receiver_of(&entries) else { continue };
            if !entries.iter().any(Entry::is_queued) {
                entries.push(QueueEntry::new(to, 0).encode());
                guards.push(Compare::written_at(key.clone(), record.mod_revision));
                operations.push(Operation::Reindex { key, entries });
            }
        }
        if is_last {
            operations.push(Operation::Put { key: features::queues_complete_key(), put: Put::value(Bytes::new()) });
            operations.push(Operation::Delete { key: next_key });
            return Ok(Write::guarded(guards, operations));
        }
    }
    operations.push(Operation::Put { key: next_key, put: Put::value(next) });
    Ok(Write::guarded(guards, operations))
}

/// Erasure cleanup: deletes the backfill cursor, since it contains a message id. An unfinished backfill starts over.
pub(crate) fn erase_cursor(view: &View, erasure: &Erasure) -> Result<Progress> {
    let key = SCOPE.key(NEXT);
    Ok(match view.record(&key)?.filter(|cursor| cursor.mod_revision <= erasure.until()) {
        Some(cursor) => Progress::Write(
            vec![Compare::written_at(key.clone(), cursor.mod_revision)],
            vec![Operation::Delete { key }],
        ),
        None => Progress::Done,
    })
}
