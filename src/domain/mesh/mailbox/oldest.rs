//! Finds the messages of a mailbox that arrived first, whatever their state.
//!
//! The indexes of ready messages and of dead letters are in order of arrival. The others must be read whole, so a search returns as
//! many arrivals as it has read there. These stay the oldest while the mailbox changes: a change of state keeps a message's revision,
//! and any message that is stored later, even under the same id, is newer than all of them.

use std::collections::{BinaryHeap, VecDeque};

use meshstore_api::{
    Result,
    model::{
        Key, Record,
        keyspace::{INDEX_MESSAGE_DEAD, INDEX_MESSAGE_READY},
    },
};
use meshstore_core::{View, queue::QueueLengths};

use super::entry::{self, ALL_STATES, IndexKey};
use crate::mesh::message::index;

/// Maximum number of arrivals that one search returns.
pub(in crate::mesh) const MAX_ARRIVALS: usize = 100_000;

/// When a message was last stored. Ordered from old to new.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::mesh) struct Arrival {
    revision: u64,
    /// Orders the messages of one transaction.
    ordinal: u32,
    pub(in crate::mesh) key: Key,
}

impl Arrival {
    /// The message's record, unless it was deleted, stored again, or recalled to another mailbox, which keeps its revision.
    pub(in crate::mesh) fn record(&self, view: &View, mailbox: &str) -> Result<Option<Record>> {
        let is_here = |record: &Record| index::receiver_of(&record.entries).is_some_and(|receiver| receiver == mailbox);
        Ok(view.record(&self.key)?.filter(|record| record.mod_revision == self.revision && is_here(record)))
    }
}

/// The first arrivals of a mailbox, oldest first: at least `wanted`, if it has that many.
pub(in crate::mesh) fn find(
    view: &View,
    mailbox: &str,
    lengths: &QueueLengths,
    wanted: usize,
) -> Result<VecDeque<Arrival>> {
    let in_order = [INDEX_MESSAGE_READY, INDEX_MESSAGE_DEAD];
    let unordered = lengths.total() - in_order.map(|state| lengths.of(state)).iter().sum::<u64>();
    let limit = usize::try_from(unordered).map_or(MAX_ARRIVALS, |unordered| MAX_ARRIVALS.min(unordered + wanted));
    let mut oldest = BinaryHeap::new();
    for state in ALL_STATES.into_iter().filter(|state| lengths.of(*state) > 0) {
        let mut read = 0;
        index::scan(view, state, entry::full_range(mailbox), |found| {
            let IndexKey { revision, ordinal, .. } = IndexKey::of(view, &found)?;
            oldest.push(Arrival { revision, ordinal, key: found.record_key.detached() });
            if oldest.len() > limit {
                oldest.pop();
            }
            read += 1;
            Ok(read < limit || !in_order.contains(&state))
        })?;
    }
    Ok(oldest.into_sorted_vec().into())
}
