//! Gives the four [list entries](super::index) to the unlisted messages that were not consumed at once.
//!
//! No result depends on this. It only keeps the number of unlisted messages small, since a list must read every unlisted
//! message that might belong to it.

use meshstore_api::{
    Result,
    model::{
        Key, ScopeId,
        keyspace::{self, INDEX_MESSAGE_UNLISTED},
        transaction::{Compare, Operation, Transaction},
    },
};
use meshstore_core::{
    View,
    sweep::{Step, Sweep, SweepContext},
};

use super::{index, record::MessageRecord};
use crate::{Write, list::successor};

const UNLISTED: ScopeId = ScopeId::new(keyspace::ENTRIES, INDEX_MESSAGE_UNLISTED);
/// The pause between two passes, in milliseconds. A message stays unlisted for at least this long, which is longer than
/// consumers lag during a burst: adding list entries to their mail would slow them down further.
const PAUSE_MS: u64 = 10_000;
/// Limits for one step: messages, and their size in bytes. The last message may exceed the size limit.
const STEP_MESSAGES: usize = 256;
const STEP_BYTES: usize = 8 << 20;

/// Scans the unlisted messages, and adds list entries to those that already existed at the end of the previous pass.
#[derive(Debug, Default)]
pub struct CompleteIndexes {
    /// The first position that was not examined yet.
    from: Vec<u8>,
    /// The revision at which the previous pass ended.
    old_revision: u64,
}

impl Sweep for CompleteIndexes {
    fn step(&mut self, context: &SweepContext<'_>) -> Result<Step> {
        if (context.account)(UNLISTED).count == 0 {
            self.from.clear();
            return Ok(Step::Rest(PAUSE_MS));
        }
        let view = (context.view)()?;
        let entries = view.entries(INDEX_MESSAGE_UNLISTED, &self.from, None, STEP_MESSAGES)?;
        if entries.is_empty() {
            *self = Self { from: Vec::new(), old_revision: view.revision() };
            return Ok(Step::Rest(PAUSE_MS));
        }
        let mut write = Write::default();
        let mut bytes = 0;
        for found in entries {
            self.from = successor(&found.position);
            bytes += self.list_if_old(&view, found.record_key, &mut write)?;
            if bytes >= STEP_BYTES {
                break;
            }
        }
        let Write { guards, transaction: Transaction { then, .. }, .. } = write;
        Ok(if then.is_empty() { Step::Next } else { Step::Propose(guards, Transaction::blind(then)) })
    }
}

impl CompleteIndexes {
    /// Extends `write` to add list entries to a message, if it is old enough. Returns the size of the message.
    fn list_if_old(&self, view: &View, key: Key, write: &mut Write) -> Result<usize> {
        let record = super::indexed(view, &key)?;
        if record.mod_revision <= self.old_revision {
            let MessageRecord { from, to, timestamp, .. } = MessageRecord::decode(view, &key, &record)?;
            // Reindexing replaces all entries, including the queue entry, so guard against a concurrent change of
            // state.
            let state = record.entries.iter().filter(|entry| entry.is_queued());
            write.guards.extend(state.map(|entry| Compare::HasEntry { key: key.clone(), entry: entry.clone() }));
            write.guards.push(Compare::written_at(key.clone(), record.mod_revision));
            let entries = index::relist(&record.entries, &from, &to, timestamp);
            write.transaction.then.push(Operation::Reindex { key, entries });
        }
        Ok(record.value.len())
    }
}
