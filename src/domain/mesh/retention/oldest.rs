//! Finds the messages of a mailbox that arrived first.
//!
//! No index is in order of arrival, so a [`Search`] reads every record of the mailbox. A full mailbox would need a
//! search for each new message, so the result is cached as a [`Queue`]. The queue stays valid while the mailbox
//! changes: any message that is stored later, even under the id of a queued one, is newer than everything in the queue.
//! An entry is skipped if its record's revision has changed.

use std::collections::{BinaryHeap, VecDeque};

use meshstore_api::model::{Entry, Key, Record};

/// Maximum number of arrivals that one search finds, and that are cached for all mailboxes together.
pub(super) const MAX_QUEUED: usize = 100_000;

/// When a message was last stored. Ordered from old to new.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Arrival {
    pub(super) revision: u64,
    /// Orders the messages of one transaction, as their mailbox does.
    ordinal: u32,
    pub(super) key: Key,
}

/// The first arrivals of a mailbox, oldest first.
pub(super) type Queue = VecDeque<Arrival>;

/// Keeps the oldest of the messages that are added to it.
pub(super) struct Search {
    /// Arrivals up to this one have been processed.
    after: Option<Arrival>,
    oldest: BinaryHeap<Arrival>,
    limit: usize,
}

impl Search {
    /// Starts a search for the first `limit` arrivals after `after`.
    pub(super) fn new(after: Option<Arrival>, limit: usize) -> Self {
        Self { after, oldest: BinaryHeap::new(), limit }
    }

    pub(super) fn add(&mut self, key: &Key, record: &Record) {
        let ordinal = record.entries.iter().find_map(Entry::ordinal).unwrap_or(0);
        let arrival = Arrival { revision: record.mod_revision, ordinal, key: key.detached() };
        if self.after.as_ref().is_some_and(|after| arrival <= *after) {
            return;
        }
        self.oldest.push(arrival);
        if self.oldest.len() > self.limit {
            self.oldest.pop();
        }
    }

    pub(super) fn finish(self) -> Queue {
        self.oldest.into_sorted_vec().into()
    }
}

#[cfg(test)]
mod tests {
    use super::{super::super::message, *};

    fn record(mod_revision: u64) -> Record {
        Record {
            value: "".into(),
            create_revision: 1,
            mod_revision,
            version: 1,
            created_at_ms: 0,
            updated_at_ms: 0,
            expires_at_ms: None,
            entries: Vec::new(),
            references: Vec::new(),
        }
    }

    #[test]
    fn consecutive_searches_find_every_message_once_and_in_order() {
        let mut after = None;
        let mut found = Vec::new();
        for _ in 0..4 {
            let mut search = Search::new(after.clone(), 2);
            for (id, revision) in [("a", 9), ("d", 4), ("e", 2), ("c", 4), ("b", 7)] {
                search.add(&message::key(id).unwrap(), &record(revision));
            }
            let queue = search.finish();
            assert!(queue.len() <= 2);
            after = queue.back().cloned().or(after);
            found.extend(queue.into_iter().map(|arrival| arrival.key.user_bytes()));
        }
        assert_eq!(found, ["e", "c", "d", "b", "a"]);
    }
}
