//! Session sequence numbers, which let the server deduplicate retried writes.

/// Identifies an attempt of a call in a client's session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Attempt {
    /// The session's id.
    pub session: u64,
    /// The sequence number of the call, which is the same for all its attempts.
    pub sequence: u64,
    /// All calls with lower sequence numbers have completed.
    pub answered_below: u64,
    /// The number of the attempt, from 1.
    pub attempt: u32,
    /// A checksum of the request, which detects a reused sequence number. The serving node computes it; clients leave it `None`.
    pub request: Option<u64>,
}
