//! Read consistency levels (linearizable, at least a revision, bounded staleness), and the freshness of a response.

use std::time::Duration;

/// The consistency of a read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ReadMode {
    /// The read sees every write that was acknowledged before it began, and everything that another read had returned by then.
    #[default]
    Linearizable,
    /// The read sees at least this revision. The node waits until it has applied it.
    AtLeast(u64),
    /// The data may be older than the newest state, but by at most this time. If no node is that fresh, the read fails.
    Stale(Duration),
}

/// The freshness of a response.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ReadStamp {
    /// The revision that was read.
    pub revision: u64,
    /// The maximum age of the data, in milliseconds; 0 for linearizable reads.
    pub age_ms: u64,
}
