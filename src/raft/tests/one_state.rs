//! The same history leads to the same state, whether it is applied live, replayed from the log, or installed from a snapshot.

use meshstore_api::model::features;
use meshstore_test_support::sim_disk::{Loss, SimDisk};
use proptest::prelude::*;

use super::{
    history::{history, put_at, undisturbed},
    replica::Replica,
};

/// What happens to the replica after an entry.
#[derive(Clone, Copy, Debug)]
enum Event {
    Nothing,
    Flush,
    Restart,
    Crash(Loss),
    /// A new replica takes over by installing its snapshot.
    Move,
}

fn event() -> impl Strategy<Value = Event> {
    prop_oneof![
        6 => Just(Event::Nothing),
        3 => Just(Event::Flush),
        1 => Just(Event::Restart),
        1 => Just(Event::Crash(Loss::Everything)),
        1 => Just(Event::Crash(Loss::Torn)),
        1 => Just(Event::Move),
    ]
}

fn flush_and_purge(replica: &mut Replica) {
    replica.flush().unwrap();
    let applied = replica.applied().unwrap();
    assert_eq!(*replica.store().flushed().borrow(), Some(applied));
    replica.purge(applied).unwrap();
    assert_eq!(replica.log.purged(), Some(applied));
}

fn moved(from: &mut Replica, to: &SimDisk) -> Replica {
    flush_and_purge(from);
    let snapshot = from.snapshot();
    let mut replica = Replica::open(to).unwrap();
    replica.recover().unwrap();
    replica.install(&snapshot.meta, snapshot.snapshot).unwrap();
    replica
}

fn replay(replica: &mut Replica) {
    replica.recover().unwrap();
    let next = replica.next_to_apply();
    let entries = replica.log.entries(next..u64::MAX, usize::MAX).unwrap();
    replica.apply(entries).unwrap();
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn however_it_came_about(seed: u64, events in prop::collection::vec(event(), 2..40)) {
        let history = history(seed, events.len() as u64);
        let states = undisturbed(&history);
        let mut disk = SimDisk::new(seed);
        let mut replica = Replica::open(&disk).unwrap();
        for ((entry, event), state) in history.iter().zip(&events).zip(&states) {
            replica.append(std::slice::from_ref(entry)).unwrap();
            replica.apply(vec![entry.clone()]).unwrap();
            match event {
                Event::Nothing => {}
                Event::Flush => flush_and_purge(&mut replica),
                Event::Restart => {
                    replica.close().unwrap();
                    replica = Replica::open(&disk).unwrap();
                    replay(&mut replica);
                }
                Event::Crash(loss) => {
                    drop(replica);
                    disk.set_loss(*loss);
                    disk.crash();
                    replica = Replica::open(&disk).unwrap();
                    replay(&mut replica);
                }
                Event::Move => {
                    let other = SimDisk::new(seed);
                    replica = moved(&mut replica, &other);
                    disk = other;
                }
            }
            prop_assert_eq!(&replica.seen(), state, "after {:?}", event);
        }
    }
}

/// A member may have lagged behind while the others were upgraded, and restart with an older binary. It must stop, whether it
/// would receive unreadable data through the log or in a snapshot.
#[test]
fn a_binary_that_is_too_old_for_the_log_stops() {
    let disk = SimDisk::new(1);
    let other = SimDisk::new(2);
    let mut entries = history(1, 3);
    entries.push(put_at(3, features::key(features::LEVEL + 2)));
    let assert_too_old = |result: Result<(), meshstore_api::error::Fault>| {
        let message = result.unwrap_err().to_string();
        assert!(message.contains(&format!("has reached feature level {}", features::LEVEL + 2)), "{message}");
    };

    let mut replica = Replica::open(&disk).unwrap();
    replica.append(&entries).unwrap();
    assert_too_old(replica.apply(entries));
    assert_eq!(replica.applied().unwrap().index, 3, "it has all of that entry, or would write half of it to disk");

    replica.flush().unwrap();
    let snapshot = replica.snapshot();
    assert_too_old(Replica::open(&other).unwrap().install(&snapshot.meta, snapshot.snapshot));
}
