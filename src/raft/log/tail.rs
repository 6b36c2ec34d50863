//! A cache of the newest entries of the log, from which followers and apply are served.

use std::{collections::VecDeque, ops::Range};

use openraft::entry::RaftEntry;

use crate::types::LogEntry;

/// The last entries, without gaps.
#[derive(Default)]
pub(super) struct Tail {
    entries: VecDeque<(LogEntry, usize)>,
    bytes: usize,
}

impl Tail {
    /// The index of its first entry; `None` if it is empty.
    pub(super) fn first(&self) -> Option<u64> {
        self.entries.front().map(|(entry, _)| entry.log_id_parts().1)
    }

    /// The approximate memory of its entries, in bytes.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Adds an entry after the last; `sealed_bytes` is the length of its envelope.
    pub(super) fn push(&mut self, entry: LogEntry, sealed_bytes: usize) {
        // An entry that this node has proposed holds its payload as well as its envelope.
        let bytes = 2 * sealed_bytes + size_of::<LogEntry>();
        self.bytes += bytes;
        self.entries.push_back((entry, bytes));
    }

    /// Drops the entries after `last`, or all entries if it is `None`.
    pub(super) fn truncate(&mut self, last: Option<u64>) {
        while let Some((entry, bytes)) = self.entries.back()
            && Some(entry.log_id_parts().1) > last
        {
            self.bytes -= bytes;
            self.entries.pop_back();
        }
    }

    /// Drops the entries up to `up_to`.
    pub(super) fn purge(&mut self, up_to: u64) {
        self.drop_front(|index, _| index <= up_to);
    }

    /// Drops the oldest entries while it holds more than `limit` bytes, but none from index `unsynced` on: these can be read
    /// only here.
    pub(super) fn evict(&mut self, limit: usize, unsynced: u64) {
        self.drop_front(|index, bytes| index < unsynced && bytes > limit);
    }

    fn drop_front(&mut self, should_drop: impl Fn(u64, usize) -> bool) {
        while let Some((entry, bytes)) = self.entries.front()
            && should_drop(entry.log_id_parts().1, self.bytes)
        {
            self.bytes -= bytes;
            self.entries.pop_front();
        }
    }

    /// The entries of `range` that it holds, up to `max_bytes` of envelopes, but at least one.
    pub(super) fn read(&self, range: Range<u64>, mut max_bytes: usize) -> Vec<LogEntry> {
        let Some(first) = self.first() else { return Vec::new() };
        let skip = usize::try_from(range.start.saturating_sub(first)).unwrap_or(usize::MAX);
        let mut read = Vec::new();
        for (entry, bytes) in self.entries.iter().skip(skip) {
            let sealed_bytes = (bytes - size_of::<LogEntry>()) / 2;
            if entry.log_id_parts().1 >= range.end || (!read.is_empty() && sealed_bytes > max_bytes) {
                break;
            }
            max_bytes = max_bytes.saturating_sub(sealed_bytes);
            read.push(entry.clone());
        }
        read
    }
}

#[cfg(test)]
mod tests {
    use meshstore_api::model::Position;
    use openraft::EntryPayload;

    use super::*;
    use crate::types::log_id_of;

    fn tail(indexes: Range<u64>) -> Tail {
        let mut tail = Tail::default();
        for index in indexes {
            let mut entry = LogEntry::new(log_id_of(Position { term: 1, index }), EntryPayload::Blank);
            let sealed_bytes = entry.sealed().len();
            tail.push(entry, sealed_bytes);
        }
        tail
    }

    fn indexes(entries: &[LogEntry]) -> Vec<u64> {
        entries.iter().map(|entry| entry.log_id_parts().1).collect()
    }

    #[test]
    fn the_tail_reads_the_entries_it_holds_and_at_least_one() {
        let tail = tail(5..10);
        assert_eq!(indexes(&tail.read(6..8, usize::MAX)), [6, 7]);
        assert_eq!(indexes(&tail.read(8..20, usize::MAX)), [8, 9]);
        assert_eq!(indexes(&tail.read(6..20, 0)), [6]);
        assert_eq!(indexes(&tail.read(10..20, 0)), [] as [u64; 0]);
    }

    #[test]
    fn the_tail_shrinks_at_both_ends_but_never_evicts_unsynced_entries() {
        let mut tail = tail(5..10);
        tail.truncate(Some(8));
        tail.purge(5);
        assert_eq!(indexes(&tail.read(0..20, usize::MAX)), [6, 7, 8]);
        tail.evict(0, 8);
        assert_eq!(indexes(&tail.read(0..20, usize::MAX)), [8]);
        tail.truncate(None);
        assert_eq!((tail.first(), tail.bytes()), (None, 0));
    }
}
