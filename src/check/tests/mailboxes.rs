//! The checker of mailboxes: a short valid history, and each of its rules broken once.

use meshstore_check::history::{
    Operation, Outcome, Recorder,
    mailbox::{Call, Delivered, Letter, Reply, Stage, check},
};

type Op = Operation<Call, Reply>;

fn letter(stage: Stage, packet: u64, position: u64) -> Letter {
    Letter { stage, packet, position }
}

fn first(packet: u64, count: u32) -> Delivered {
    Delivered { letter: letter(Stage::First, packet, packet), count }
}

/// Packet 1 is delivered twice and forwarded, packet 2 is claimed and left, packet 3 waits.
fn valid() -> Vec<Op> {
    let done = |revision| Reply::Done { revision };
    let remaining = vec![letter(Stage::First, 2, 2), letter(Stage::First, 3, 3), letter(Stage::Last, 1, 9)];
    let recorder = Recorder::default();
    for (call, reply) in [
        (Call::Send { packet: 1 }, done(1)),
        (Call::Send { packet: 2 }, done(2)),
        (Call::Send { packet: 3 }, done(3)),
        (Call::Receive(Stage::First), Reply::Received(vec![first(1, 1)])),
        (Call::Receive(Stage::First), Reply::Received(vec![first(1, 2), first(2, 1)])),
        (Call::Ack(first(1, 2)), done(9)),
        (Call::List, Reply::Remaining(remaining)),
    ] {
        recorder.complete(recorder.invoke(0, call, 0), Outcome::Ok(reply), 0);
    }
    recorder.history()
}

fn remaining(history: &mut [Op]) -> &mut Vec<Letter> {
    let Outcome::Ok(Reply::Remaining(letters)) = &mut history[6].outcome else { panic!("the last call is a list") };
    letters
}

#[test]
fn each_broken_rule_is_named() {
    assert!(check(&valid()).is_valid());
    let rejects = |expected: &str, damage: fn(&mut Vec<Op>)| {
        let mut history = valid();
        damage(&mut history);
        let verdict = check(&history).to_string();
        assert!(verdict.contains(expected), "{expected}: {verdict}");
    };
    rejects("is lost", |history| remaining(history).retain(|letter| letter.packet != 3));
    rejects("is lost", |history| remaining(history).retain(|letter| letter.stage != Stage::Last));
    rejects("more than once", |history| remaining(history).push(letter(Stage::Last, 1, 10)));
    rejects("is still there", |history| remaining(history).push(letter(Stage::First, 1, 1)));
    rejects("never sent", |history| history[5].outcome = Outcome::Failed);
    rejects("but stands at", |history| history[2].outcome = Outcome::Ok(Reply::Done { revision: 4 }));
    rejects("held by two", |history| history[3].outcome = Outcome::Ok(Reply::Received(vec![first(1, 2)])));
    rejects("whose last delivery", |history| history[5].call = Call::Ack(first(1, 1)));
    rejects("and passed 2", |history| history[3].outcome = Outcome::Ok(Reply::Received(vec![first(3, 1)])));
    rejects("out of order", |history| {
        history[4].outcome = Outcome::Ok(Reply::Received(vec![first(2, 1), first(1, 2)]))
    });
}
