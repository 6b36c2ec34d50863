//! Runs layers on the real core. `messages` tests the cleanup that the message layer leaves to the leader, `owners` the
//! same for the mailboxes of nodes, `plans` the query planner, `presence` the stored bytes of presence and confirmations,
//! `publications` what they conflict with, and `topology` conflicting changes of a mesh.

#![allow(clippy::unwrap_used, clippy::expect_used, clippy::indexing_slicing, missing_docs, reason = "a test")]

mod messages;
mod owners;
mod plans;
mod presence;
mod publications;
mod topology;
