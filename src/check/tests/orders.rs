//! The checker of orders: a short valid history, and each of its rules broken once.

use meshstore_check::history::{
    Operation, Outcome, Recorder,
    orders::{Books, Call, Delivered, Order, Reply, check},
};

/// The positions of some calls in [`history`].
const FIRST_SEND: usize = 0;
const FIRST_RECEIVE: usize = 1;
const CRASH: usize = 2;
const FIRST_BILL: usize = 5;
const RECEIVE_OF_PREFETCHED: usize = 6;
const LAST_SEND: usize = 8;
const LAST_RECEIVE: usize = 9;
const BOOKS: usize = 10;

/// The odd orders share a key.
fn order(number: u64) -> Order {
    Order { number, key: if number % 2 == 1 { "k".into() } else { String::new() }, position: number.max(2) }
}

fn claimed(number: u64, delivery_count: u32, attempt: u32) -> Outcome<Reply> {
    Outcome::Ok(Reply::Claimed(vec![Delivered { order: order(number), delivery_count, attempt }]))
}

fn books(invoices: &[u64], counter: u64, waiting: &[u64]) -> Outcome<Reply> {
    let waiting = waiting.iter().copied().map(order).collect();
    Outcome::Ok(Reply::Books(Books { invoices: invoices.to_vec(), counter, waiting }))
}

/// A consumer crashes with order 1 in its handler and order 2 in its buffer. Another bills both, and receives order 3.
fn history() -> Vec<Operation<Call, Reply>> {
    let done = || Outcome::Ok(Reply::Done);
    let recorder = Recorder::default();
    for (call, outcome) in [
        (Call::Send { orders: vec![1, 2] }, done()),
        (Call::Receive { consumer: 1 }, claimed(1, 1, 1)),
        (Call::Crash { consumer: 1 }, claimed(2, 1, 1)),
        (Call::Revoke { consumer: 1 }, done()),
        (Call::Receive { consumer: 2 }, claimed(1, 2, 2)),
        (Call::Bill { order: 1 }, done()),
        (Call::Receive { consumer: 2 }, claimed(2, 2, 1)),
        (Call::Bill { order: 2 }, done()),
        (Call::Send { orders: vec![3] }, done()),
        (Call::Receive { consumer: 2 }, claimed(3, 1, 1)),
        (Call::ReadBooks, books(&[1, 2], 2, &[3])),
    ] {
        recorder.complete(recorder.invoke(0, call, 0), outcome, 0);
    }
    recorder.history()
}

/// The verdict after some outcomes were replaced.
fn verdict(changes: &[(usize, Outcome<Reply>)]) -> String {
    let mut history = history();
    for (at, outcome) in changes {
        history[*at].outcome = outcome.clone();
    }
    check(&history).to_string()
}

#[test]
fn each_broken_rule_is_named() {
    assert_eq!(verdict(&[]), "valid");
    for (expected, at, outcome) in [
        ("order 3 is lost", BOOKS, books(&[1, 2], 2, &[])),
        ("order 2 has more than one invoice", BOOKS, books(&[1, 2, 2], 3, &[3])),
        ("order 3 is in the mailbox more than once", BOOKS, books(&[1, 2], 2, &[3, 3])),
        ("order 2 has an invoice, but is still in the mailbox", BOOKS, books(&[1, 2], 2, &[2, 3])),
        ("order 2 has fewer invoices", BOOKS, books(&[1], 1, &[2, 3])),
        ("order 4 exists, but was never sent", BOOKS, books(&[1, 2, 4], 3, &[3])),
        ("order 3 exists, but was never sent", LAST_SEND, Outcome::Failed),
        ("the counter is 3", BOOKS, books(&[1, 2], 3, &[3])),
        ("none of its transactions can have committed", FIRST_BILL, Outcome::Failed),
        ("got order 3 before 1", FIRST_RECEIVE, claimed(3, 1, 1)),
        ("got order 2 as attempt 2", RECEIVE_OF_PREFETCHED, claimed(2, 2, 2)),
        ("got order 3 as attempt 2", LAST_RECEIVE, claimed(3, 2, 2)),
        ("never read", BOOKS, Outcome::Failed),
    ] {
        let verdict = verdict(&[(at, outcome)]);
        assert!(verdict.contains(expected), "{expected}: {verdict}");
    }
}

#[test]
fn unknown_outcomes_may_go_either_way() {
    let nothing = || Outcome::Ok(Reply::Claimed(Vec::new()));
    assert_eq!(verdict(&[(FIRST_SEND, Outcome::Unknown), (FIRST_BILL, Outcome::Unknown)]), "valid");
    let never_arrived = [(LAST_SEND, Outcome::Unknown), (LAST_RECEIVE, nothing()), (BOOKS, books(&[1, 2], 2, &[]))];
    assert_eq!(verdict(&never_arrived), "valid");
    let claimed_unseen =
        [(FIRST_RECEIVE, Outcome::Unknown), (CRASH, nothing()), (RECEIVE_OF_PREFETCHED, claimed(2, 2, 2))];
    assert_eq!(verdict(&claimed_unseen), "valid");
}
