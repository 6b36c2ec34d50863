//! The checker of outboxes: a short valid history, and each of its rules broken once.

use meshstore_check::history::{
    Outcome, Recorder,
    outboxes::{Arrival, Call, Fates, Reply, check},
};

/// One engine has accepted 1, 2 and the invalid 3, was killed while it accepted 4, and was full for 5. Another has accepted 6.
fn verdict(arrived: &[(u64, u64)], refused: &[u64]) -> String {
    let recorder = Recorder::default();
    let accepted = || Outcome::Ok(Reply::Accepted);
    for (engine, number, outcome) in [
        (0, 1, accepted()),
        (0, 2, accepted()),
        (0, 3, accepted()),
        (0, 4, Outcome::Unknown),
        (0, 5, Outcome::Failed),
        (1, 6, accepted()),
    ] {
        recorder.complete(recorder.invoke(engine, Call::Send { number, is_valid: number != 3 }, 0), outcome, 0);
    }
    let arrived = arrived.iter().map(|&(number, writes)| Arrival { number, writes }).collect();
    let fates = Fates { arrived, refused: refused.iter().copied().collect() };
    recorder.complete(recorder.invoke(2, Call::ReadFates, 0), Outcome::Ok(Reply::Fates(fates)), 0);
    check(&recorder.history()).to_string()
}

#[test]
fn engines_may_interleave_and_an_interrupted_send_may_go_either_way() {
    assert_eq!(verdict(&[(1, 1), (6, 1), (2, 1)], &[3]), "valid");
    assert_eq!(verdict(&[(6, 1), (1, 1), (2, 1), (4, 1)], &[3]), "valid");
}

#[test]
fn each_broken_rule_is_named() {
    for (expected, verdict) in [
        ("message 2 is lost", verdict(&[(1, 1), (6, 1)], &[3])),
        ("message 3 is lost", verdict(&[(1, 1), (2, 1), (6, 1)], &[])),
        ("message 2 has arrived more than once", verdict(&[(1, 1), (2, 1), (2, 1), (6, 1)], &[3])),
        ("message 2 has arrived more than once", verdict(&[(1, 1), (2, 2), (6, 1)], &[3])),
        ("message 1 has arrived after 2", verdict(&[(2, 1), (1, 1), (6, 1)], &[3])),
        ("message 3 is invalid, but has arrived", verdict(&[(1, 1), (2, 1), (3, 1), (6, 1)], &[])),
        ("message 2 is valid, but was handed back", verdict(&[(1, 1), (2, 1), (6, 1)], &[2, 3])),
        ("message 5 has arrived, but was never accepted", verdict(&[(1, 1), (2, 1), (5, 1), (6, 1)], &[3])),
    ] {
        assert!(verdict.contains(expected), "{expected}: {verdict}");
    }
}
