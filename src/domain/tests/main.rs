//! Runs layers on the real core. `messages` tests the cleanup that the message layer leaves to the leader, `presence`
//! the stored bytes of presence and confirmations, and `topology` conflicting changes of a mesh.

#![allow(clippy::unwrap_used, clippy::expect_used, clippy::indexing_slicing, missing_docs, reason = "a test")]

mod messages;
mod presence;
mod topology;
