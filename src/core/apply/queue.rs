//! Counts the entries of [queues](crate::queue). The lengths of a queue are read and written once for all its entries.

use bytes::Bytes;
use meshstore_api::{error::Fault, model::key};

use super::overlay::Overlay;
use crate::{
    base::Base,
    derived::DerivedPair,
    queue::{self, QueueLengths},
};

/// The memory of a [`CountedQueue`], excluding its name.
const QUEUE_OVERHEAD_BYTES: usize = 512;

/// A queue whose lengths the transaction has changed but not yet written.
pub(crate) struct CountedQueue {
    pair_key: Bytes,
    stored: Option<Bytes>,
    lengths: QueueLengths,
}

impl<B: Base> Overlay<'_, B> {
    /// If a derived pair that was added or removed is an entry of a queue, updates the length of that queue.
    pub(super) fn count_queue_entry(&mut self, pair: &DerivedPair<'_>, delta: i64) -> Result<(), Fault> {
        let Some((index, entry_key)) = pair.queue_entry() else { return Ok(()) };
        let Some(escaped_name) = first_part(entry_key) else { return Ok(()) };
        if let Some(counted) = self.counted_queues.get_mut(escaped_name) {
            counted.lengths.add(index, delta);
            return Ok(());
        }
        let Some((name, _)) = key::unescape(escaped_name) else { return Ok(()) };
        let pair_key = queue::lengths_key(&name);
        let stored = self.pair(&pair_key)?;
        let mut lengths = QueueLengths::decode(stored.as_deref().unwrap_or_default());
        lengths.add(index, delta);
        self.change_bytes += 2 * name.len() + QUEUE_OVERHEAD_BYTES;
        self.counted_queues.insert(escaped_name.to_vec(), Box::new(CountedQueue { pair_key, stored, lengths }));
        Ok(())
    }

    /// Adds the changed queue lengths to the write set. No operation reads them, so this can wait until the pairs leave
    /// the overlay.
    pub(super) fn write_queue_lengths(&mut self) {
        for counted in std::mem::take(&mut self.counted_queues).into_values() {
            self.set_derived(counted.pair_key, counted.stored.as_deref(), counted.lengths.encode());
        }
    }
}

/// The first [escaped](key::escape) part of a composite key, with the marker of its end.
fn first_part(composite: &[u8]) -> Option<&[u8]> {
    const END_MARKER: [u8; 2] = [0, 1];
    let end = composite.array_windows().position(|bytes| *bytes == END_MARKER)?;
    composite.get(..end + END_MARKER.len())
}
