//! Tests a cluster from outside, as Jepsen does: [`workloads`] make calls while faults happen, and the checkers of [`history`]
//! decide whether one correct store could have given those responses. [`liveness`] checks that the cluster also makes progress.
//!
//! `meshstore dev check`, the simulation and the chaos tests all use this crate. It knows nothing of faults or processes. [`run`]
//! drives the workloads against real nodes, [`report`] renders the result as a page, and [`export`] writes histories for
//! third-party checkers.

#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::indexing_slicing,
    reason = "a client that reads what nobody wrote panics, and its run reports that as a violation"
)]
#![allow(missing_docs, reason = "calls and replies are explained by the text of their module")]

pub mod export;
pub mod history;
pub mod liveness;
pub mod report;
pub mod run;
pub mod workloads;
