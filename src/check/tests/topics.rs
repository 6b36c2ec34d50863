//! The checker of topics: a short valid history, and each of its rules broken once.

use meshstore_check::history::{
    Operation, Outcome, Recorder,
    topics::{Call, Delivered, Reply, check},
};

type Op = Operation<Call, Reply>;

const MAILBOX: u64 = 0;

/// The number of a packet is also the revision of its publication.
fn message(packet: u64) -> Delivered {
    Delivered { id: packet.to_string(), packet, key: "k".into(), position: packet }
}

fn received(packets: &[u64]) -> Reply {
    Reply::Received(packets.iter().copied().map(message).collect())
}

/// Packets 3 and 4 are published during the subscription, 1 before it, and 6 after it.
fn valid() -> Vec<Op> {
    let done = |revision| Reply::Done { revision };
    let mailbox = MAILBOX;
    let recorder = Recorder::default();
    for (call, reply) in [
        (Call::Publish { packet: 1 }, done(1)),
        (Call::Subscribe { mailbox }, done(2)),
        (Call::Publish { packet: 3 }, done(3)),
        (Call::Publish { packet: 4 }, done(4)),
        (Call::Unsubscribe { mailbox }, done(5)),
        (Call::Publish { packet: 6 }, done(6)),
        (Call::Receive { mailbox }, received(&[3])),
        (Call::Ack { mailbox, packets: vec![3] }, done(7)),
        (Call::Receive { mailbox }, received(&[4])),
        (Call::Count { mailbox }, Reply::Left(0)),
    ] {
        recorder.complete(recorder.invoke(0, call, 0), Outcome::Ok(reply), 0);
    }
    recorder.history()
}

#[test]
fn each_broken_rule_is_named() {
    assert!(check(&valid()).is_valid());
    let rejects = |expected: &str, at: usize, outcome: Outcome<Reply>| {
        let mut history = valid();
        history[at].outcome = outcome;
        let verdict = check(&history).to_string();
        assert!(verdict.contains(expected), "{expected}: {verdict}");
    };
    rejects("did not reach", 8, Outcome::Ok(received(&[])));
    rejects("outside of the subscription", 6, Outcome::Ok(received(&[1, 3])));
    rejects("outside of the subscription", 8, Outcome::Ok(received(&[4, 6])));
    rejects("never published", 3, Outcome::Failed);
    rejects("wrong position", 3, Outcome::Ok(Reply::Done { revision: 3 }));
    let twice = vec![message(4), Delivered { id: "other".into(), ..message(4) }];
    rejects("more than once", 8, Outcome::Ok(Reply::Received(twice)));
    rejects("got packet 4 before 3", 6, Outcome::Ok(received(&[3, 4])));
    rejects("got packet 4 before 3", 7, Outcome::Failed);
    rejects("never delivered", 9, Outcome::Ok(Reply::Left(1)));
    rejects("never emptied", 9, Outcome::Failed);
}
