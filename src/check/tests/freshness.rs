//! The checker of reads of all consistency modes.

use meshstore_check::history::{
    Operation,
    freshness::{Call, Reply, check},
};
use rand::{RngExt, rngs::StdRng};

use crate::{
    accepts_and_rejects,
    generate::{
        USUAL, before, choose, reply_mut, {self},
    },
};

type Op = Operation<Call, Reply>;

/// The calls of a generated history take microseconds, so only this age is ever exceeded.
const FRESH: Call = Call::Stale { max_age_ms: 0 };

fn make(seed: u64) -> Vec<Op> {
    let mut newest = 10;
    let calls = [Call::Write, Call::Write, Call::Linearizable, Call::AtLeast(5), FRESH, Call::Stale { max_age_ms: 9 }];
    let next = |rng: &mut StdRng| calls[rng.random_range(0..calls.len())];
    let apply = |call: &Call| {
        newest += u64::from(*call == Call::Write);
        let may_be_old = matches!(call, Call::AtLeast(_) | Call::Stale { max_age_ms: 1.. });
        Reply { revision: if may_be_old { newest - newest % 4 } else { newest } }
    };
    generate::history(seed, &USUAL, next, apply)
}

#[test]
fn reads_of_all_modes() {
    accepts_and_rejects(
        make,
        check,
        &[
            ("a linearizable read behind a write", |history, rng| behind_a_write(history, Call::Linearizable, rng)),
            ("a linearizable read behind a read", |history, rng| behind_a_read(history, Call::Linearizable, rng)),
            ("a stale read too far behind a write", |history, rng| behind_a_write(history, FRESH, rng)),
            ("a stale read too far behind a read", |history, rng| behind_a_read(history, FRESH, rng)),
            ("less than the least revision", below_min_revision),
        ],
    );
}

fn succeeded(history: &[Op], call: Call) -> Vec<usize> {
    (0..history.len()).filter(|at| history[*at].call == call && history[*at].is_ok()).collect()
}

/// The highest revision among the writes (if `by_writes`) or the reads that ended before a read began.
fn highest_revision_before(history: &[Op], read: usize, by_writes: bool) -> u64 {
    let earlier = history.iter().filter(|other| (other.call == Call::Write) == by_writes);
    let earlier = earlier.filter(|other| before(other, &history[read]));
    earlier.map(|other| other.reply().unwrap().revision).max().unwrap_or(0)
}

fn behind_a_write(history: &mut Vec<Op>, mode: Call, rng: &mut StdRng) -> Option<()> {
    let read = choose(&succeeded(history, mode), rng)?;
    reply_mut(&mut history[read])?.revision = highest_revision_before(history, read, true).checked_sub(1)?;
    Some(())
}

/// The read shows all acknowledged writes, but not one that another read has shown before it was acknowledged.
fn behind_a_read(history: &mut Vec<Op>, mode: Call, rng: &mut StdRng) -> Option<()> {
    let mut reads = succeeded(history, mode);
    reads.retain(|read| highest_revision_before(history, *read, false) > highest_revision_before(history, *read, true));
    let read = choose(&reads, rng)?;
    reply_mut(&mut history[read])?.revision = highest_revision_before(history, read, true);
    Some(())
}

fn below_min_revision(history: &mut Vec<Op>, rng: &mut StdRng) -> Option<()> {
    let read = choose(&succeeded(history, Call::AtLeast(5)), rng)?;
    reply_mut(&mut history[read])?.revision = 4;
    Some(())
}
