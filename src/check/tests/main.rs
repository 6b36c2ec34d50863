//! Tests the checkers of histories. They must accept histories that are valid by construction, and reject the same histories
//! after one deliberate change.
//!
//! `generate` runs a fake store with fake clients, which also lose replies. The other modules each test one checker, with several
//! kinds of damage; `registers` also compares the search with one that tries every order. `HISTORY_SEEDS=N` makes N histories of
//! each kind instead of the usual 60.

#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::print_stdout,
    clippy::ptr_arg,
    missing_docs,
    unreachable_pub,
    reason = "a test"
)]

mod append;
mod bank;
mod constraints;
mod expiry;
mod exports;
mod freshness;
mod generate;
mod jobs;
mod journal;
mod leases;
mod mailboxes;
mod meshes;
mod messages;
mod numbers;
mod orders;
mod outboxes;
mod presence;
mod queries;
mod recording;
mod registers;
mod services;
mod sessions;
mod sets;
mod topics;
mod topology;
mod watches;

use meshstore_check::history::{Operation, Verdict};
use rand::{SeedableRng, rngs::StdRng};

fn seeds() -> std::ops::Range<u64> {
    0..std::env::var("HISTORY_SEEDS").map_or(60, |count| count.parse().unwrap())
}

/// Checks that every valid history is accepted, and every damaged one rejected. Each kind of damage must be applicable
/// to at least a quarter of the histories, so that the test is not vacuous.
fn accepts_and_rejects<C: Clone, R: Clone>(
    make: impl Fn(u64) -> Vec<Operation<C, R>>,
    check: impl Fn(&[Operation<C, R>]) -> Verdict,
    damages: &[(&str, Damage<C, R>)],
) {
    let mut broken = vec![0; damages.len()];
    for seed in seeds() {
        let valid = make(seed);
        let verdict = check(&valid);
        assert!(verdict.is_valid(), "seed {seed}: a valid history was not accepted: {verdict}");
        for (count, (name, damage)) in broken.iter_mut().zip(damages) {
            let mut history = valid.clone();
            if damage(&mut history, &mut StdRng::seed_from_u64(seed)).is_none() {
                continue;
            }
            *count += 1;
            let verdict = check(&history);
            assert!(verdict.is_invalid(), "seed {seed}: {name}: not rejected: {verdict}");
        }
    }
    for (count, (name, _)) in broken.iter().zip(damages) {
        println!("{name}: {count} of {} rejected", seeds().end);
        assert!(*count >= seeds().end / 4, "{name}: only {count} of {} histories could be broken so", seeds().end);
    }
}

/// Damages a history at one position. Returns `None` if the history has no suitable one.
type Damage<C, R> = fn(&mut Vec<Operation<C, R>>, &mut StdRng) -> Option<()>;
