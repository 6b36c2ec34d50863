//! The ledger of mail in meshes: a short valid history, and each of its rules broken once.

use meshstore_check::history::{
    Operation, Outcome, Recorder,
    meshes::{Call, Fate, LOSSY, Packet, Reply, Site, Way, check},
};

type Op = Operation<Call, Reply>;

const FROM: Site = Site { mesh: 0, node: 0 };

fn send(number: u64, way: Way) -> Call {
    Call::Send(Packet { number, from: FROM, way, key: 0 })
}

fn received(packet: u64) -> Reply {
    Reply::Received(vec![(packet, FROM.address())])
}

fn traced(state: &str) -> Reply {
    Reply::Traced(vec![Fate { mailbox: LOSSY.address(), state: state.into(), explanation: String::new() }])
}

/// Packets 1 and 2 are acknowledged, 3 is dropped, and 4 is a request that gets its reply.
fn valid() -> Vec<Op> {
    let at = LOSSY;
    let recorder = Recorder::default();
    for (call, reply) in [
        (send(1, Way::Routed(at)), Reply::Sent { revision: 1 }),
        (send(2, Way::Routed(at)), Reply::Sent { revision: 2 }),
        (send(3, Way::Direct(at)), Reply::Sent { revision: 3 }),
        (Call::Receive { at }, received(1)),
        (Call::Ack { at, packet: 1 }, Reply::Done),
        (Call::Receive { at }, received(2)),
        (Call::Ack { at, packet: 2 }, Reply::Done),
        (Call::Ack { at, packet: 4 }, Reply::Done),
        (send(4, Way::Request(at)), Reply::Replied { packet: 4, from: at.address() }),
        (Call::Trace { packet: 1 }, Reply::Traced(Vec::new())),
        (Call::Trace { packet: 2 }, Reply::Traced(Vec::new())),
        (Call::Trace { packet: 3 }, traced("dropped")),
        (Call::Rollback { mesh: 0, revision: 1 }, Reply::RolledBack { foreign_edits: 0 }),
    ] {
        recorder.complete(recorder.invoke(0, call, 0), Outcome::Ok(reply), 0);
    }
    recorder.history()
}

#[test]
fn each_broken_rule_is_named() {
    assert!(check(&valid()).is_valid());
    let rejects = |expected: &str, damage: &dyn Fn(&mut Vec<Op>)| {
        let mut history = valid();
        damage(&mut history);
        let verdict = check(&history).to_string();
        assert!(verdict.contains(expected), "{expected}: {verdict}");
    };
    rejects("vanished", &|history| history[11].outcome = Outcome::Ok(Reply::Traced(Vec::new())));
    rejects("has ended as dead", &|history| history[11].outcome = Outcome::Ok(traced("dead")));
    rejects("has another fate", &|history| history[9].outcome = Outcome::Ok(traced("dropped")));
    rejects("acknowledged twice", &|history| history.push(history[4].clone()));
    rejects("was never sent", &|history| history[0].outcome = Outcome::Failed);
    rejects("reached west/site3", &|history| history[3].call = Call::Receive { at: Site { mesh: 1, ..LOSSY } });
    rejects("the origin boss", &|history| history[3].outcome = Outcome::Ok(Reply::Received(vec![(1, "boss".into())])));
    rejects("packet 1 before 2", &|history| history[0].outcome = Outcome::Ok(Reply::Sent { revision: 9 }));
    rejects("its reply was committed", &|history| history[8].outcome = Outcome::Failed);
    rejects("forged a reply", &|history| history[12].call = Call::Forge("a reply"));
    rejects("the other mesh", &|history| history[12].outcome = Outcome::Ok(Reply::RolledBack { foreign_edits: 1 }));
}
