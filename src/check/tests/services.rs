//! The checker of services: a short valid history, and each of its rules broken once.

use meshstore_check::history::{
    Outcome, Recorder,
    services::{Call, Entry, Job, Reply, check},
};

/// Jobs 1 to 3 share a key, and the outcome of the first is unknown. Job 4 needs the tag. The request 5 has failed.
fn verdict(ledger: &[u64], has_tag: bool) -> String {
    let job = |number| Job { number, needs_tag: number == 4, key: (number <= 3).then_some(0) };
    let ledger = ledger.iter().map(|&number| Entry { number, has_tag }).collect();
    let recorder = Recorder::default();
    for (call, outcome) in [
        (Call::Send(job(1)), Outcome::Unknown),
        (Call::Send(job(2)), Outcome::Ok(Reply::Done)),
        (Call::Send(job(3)), Outcome::Ok(Reply::Done)),
        (Call::Request(job(4)), Outcome::Ok(Reply::Done)),
        (Call::Request(job(5)), Outcome::Failed),
        (Call::ReadLedger, Outcome::Ok(Reply::Ledger(ledger))),
    ] {
        recorder.complete(recorder.invoke(0, call, 0), outcome, 0);
    }
    check(&recorder.history()).to_string()
}

#[test]
fn a_job_with_an_unknown_outcome_may_be_missing_or_late() {
    assert_eq!(verdict(&[4, 2, 3], true), "valid");
    assert_eq!(verdict(&[2, 1, 3, 4], true), "valid");
}

#[test]
fn each_broken_rule_is_named() {
    for (expected, verdict) in [
        ("job 3 is lost or stranded", verdict(&[2, 4], true)),
        ("job 2 was handled more often", verdict(&[2, 2, 3, 4], true)),
        ("job 5 was handled more often", verdict(&[2, 3, 4, 5], true)),
        ("job 2 was handled after 3", verdict(&[3, 2, 4], true)),
        ("job 4 was handled by an instance without its tag", verdict(&[2, 3, 4], false)),
    ] {
        assert!(verdict.contains(expected), "{expected}: {verdict}");
    }
}
