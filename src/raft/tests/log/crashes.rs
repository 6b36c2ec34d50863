//! Crashes of the log: at random moments, and at every single change of the disk.

use meshstore_test_support::sim_disk::{Loss, SimDisk};
use proptest::prelude::*;

use super::{
    Stepped, entries,
    model::{Action, Run},
};

fn loss() -> impl Strategy<Value = Loss> {
    prop_oneof![Just(Loss::Everything), Just(Loss::Nothing), Just(Loss::Torn), Just(Loss::Torn)]
}

fn sizes() -> impl Strategy<Value = Vec<usize>> {
    let size = prop_oneof![4 => 0..40usize, 3 => 100..900usize, 1 => 900..6000usize];
    prop::collection::vec(size, 0..6)
}

fn action() -> impl Strategy<Value = Action> {
    prop_oneof![
        10 => sizes().prop_map(Action::Append),
        3 => Just(Action::Vote),
        2 => (0..6u64).prop_map(Action::Truncate),
        4 => (0..4u64).prop_map(Action::Commit),
        2 => (0..4u64).prop_map(Action::Purge),
        2 => Just(Action::RaiseFloor),
        1 => (0..4u64).prop_map(Action::Snapshot),
        6 => (1..3usize).prop_map(Action::Step),
        4 => Just(Action::Settle),
        2 => Just(Action::Idle),
        1 => Just(Action::NewKey),
        1 => Just(Action::Retire),
        1 => Just(Action::Reopen),
        2 => loss().prop_map(Action::Crash),
        2 => (1..30u64, 0..12u64, loss()).prop_map(|(after, again, loss)| Action::Kill(after, again, loss)),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn the_log_is_what_it_was_after_some_change(seed: u64, actions in prop::collection::vec(action(), 1..60)) {
        let mut run = Run::new(seed);
        for action in &actions {
            run.act(action);
        }
        run.act(&Action::Crash(Loss::Everything));
    }
}

#[test]
fn entries_that_a_snapshot_has_replaced_do_not_come_back_after_a_crash() {
    use Action::*;
    let mut run = Run::new(0);
    let replaced = [Append(vec![0; 5]), Vote, Truncate(5), Snapshot(0)];
    let restarted = [Crash(Loss::Everything), Purge(0), Append(vec![10]), Settle, Crash(Loss::Everything)];
    replaced.iter().chain(&restarted).for_each(|action| run.act(action));
}

/// Some of every kind of action, over several segments.
fn scenario() -> Vec<Action> {
    use Action::*;
    vec![
        Vote,
        Append(vec![0, 30, 300]),
        Settle,
        Append(vec![700, 20]),
        Append(vec![5, 900]),
        Commit(2),
        Settle,
        Idle,
        Append(vec![10; 4]),
        Step(1),
        Truncate(3),
        Append(vec![400, 400]),
        Vote,
        Commit(0),
        RaiseFloor,
        Append(vec![1200, 50]),
        Settle,
        Append(vec![5000, 60]),
        Settle,
        Purge(0),
        Settle,
        Commit(1),
        Idle,
        Purge(0),
        RaiseFloor,
        Append(vec![600, 600, 600]),
        Settle,
        Reopen,
        Append(vec![40; 3]),
        Settle,
        Snapshot(7),
        Append(vec![70; 3]),
        Settle,
        Reopen,
    ]
}

#[test]
fn a_kill_at_any_change_of_the_disk_loses_nothing_acknowledged() {
    kill_at_every_change(&scenario());
}

#[test]
fn a_kill_at_any_change_during_rotations_loses_nothing_acknowledged() {
    use Action::*;
    let turned_on = vec![Append(vec![30]), NewKey, Reopen];
    let rotated = scenario().chunks(10).collect::<Vec<_>>().join([NewKey, Retire].as_slice());
    kill_at_every_change(&[turned_on, rotated].concat());
}

fn kill_at_every_change(scenario: &[Action]) {
    let changes = {
        let mut run = Run::new(0);
        let before = run.disk.operations();
        scenario.iter().for_each(|action| run.act(action));
        run.disk.operations() - before
    };
    assert!(changes > 60, "{changes} changes");
    for at in 1..=changes {
        for (seed, loss) in
            [(1, Loss::Everything), (2, Loss::Nothing), (3, Loss::Torn), (4, Loss::Torn), (5, Loss::Torn)]
        {
            for again in [0, 1 + at % 7] {
                let mut run = Run::new(seed * 1000 + at);
                run.act(&Action::Kill(at, again, loss));
                scenario.iter().for_each(|action| run.act(action));
                run.crash(Loss::Everything, 0);
            }
        }
    }
}

#[test]
fn a_kill_while_the_log_is_created_leaves_a_log_or_none() {
    for at in 1..20 {
        for (seed, loss) in
            (0..6).zip([Loss::Everything, Loss::Nothing, Loss::Torn, Loss::Torn, Loss::Torn, Loss::Torn])
        {
            let disk = SimDisk::new(seed);
            disk.set_loss(loss);
            disk.fail_at(at);
            let opened = Stepped::open(&disk, super::SMALL);
            assert_eq!(opened.is_err(), disk.is_dead());
            drop(opened);
            disk.crash();
            let mut log = Stepped::open(&disk, super::SMALL).unwrap();
            let ack = log.append(entries(1, 0..3, 50)).unwrap();
            log.settle().unwrap();
            assert!(ack.is_durable());
            drop(log);
            disk.set_loss(Loss::Everything);
            disk.crash();
            assert_eq!(Stepped::open(&disk, super::SMALL).unwrap().indexes(), [0, 1, 2]);
        }
    }
}

#[test]
fn bytes_that_a_failed_sync_left_in_the_cache_are_written_again() {
    let disk = SimDisk::new(1);
    let mut log = Stepped::open(&disk, super::SMALL).unwrap();
    log.append(entries(1, 0..2, 50)).unwrap();
    log.settle().unwrap();
    disk.fail_next_sync();
    let ack = log.append(entries(1, 2..4, 50)).unwrap();
    let fault = log.settle().unwrap_err();
    assert!(fault.to_string().contains("cannot sync"), "{fault}");
    assert!(matches!(ack.get(), Some(Err(_))), "whoever waits is told");
    assert!(log.append(entries(1, 4..5, 0)).is_err(), "nothing is accepted any more");
    assert!(log.log.truncate_after(None).is_err());
    let handle = log.log.clone();
    let vote = meshstore_raft::types::StoredVote { term: 9, node: 1, committed: false };
    assert!(log.finish(handle.save_vote(vote)).is_err());
    assert!(log.finish(handle.close()).is_err());
    drop(log);
    // The restarted process reads unsynced bytes from the page cache, so it must sync them before it relies on them.
    let log = Stepped::open(&disk, super::SMALL).unwrap();
    let found = log.indexes();
    drop(log);
    disk.crash();
    assert_eq!(Stepped::open(&disk, super::SMALL).unwrap().indexes(), found);
}

#[test]
fn on_a_full_disk_the_log_waits_for_free_space() {
    for crashes in [false, true] {
        let disk = SimDisk::new(1);
        disk.set_capacity(Some(20_000));
        let mut log = Stepped::open(&disk, super::SMALL).unwrap();
        let mut durable = Vec::new();
        let last = loop {
            let index = durable.len() as u64;
            let ack = log.append(entries(1, index..index + 1, 400)).unwrap();
            log.settle().unwrap();
            if !ack.is_durable() {
                break ack;
            }
            durable.push(index);
        };
        assert!(durable.len() > 20 && last.get().is_none(), "{}", durable.len());
        if crashes {
            drop(log);
            disk.crash();
            // The log also opens on a full disk.
            assert_eq!(Stepped::open(&disk, super::SMALL).unwrap().indexes(), durable);
            continue;
        }
        disk.set_capacity(None);
        log.settle().unwrap();
        assert!(last.is_durable());
        log.close().unwrap();
        assert_eq!(Stepped::open(&disk, super::SMALL).unwrap().indexes().len(), durable.len() + 1);
    }
}
