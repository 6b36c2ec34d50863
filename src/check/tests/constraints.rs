//! The checker of constraints between documents.

use std::collections::{BTreeMap, BTreeSet};

use meshstore_check::history::{
    Operation,
    constraints::{Call, Person, Reply, check},
};
use rand::{RngExt, rngs::StdRng};

use crate::{
    accepts_and_rejects,
    generate::{
        USUAL, before, choose, reply_mut, {self},
    },
};

type Op = Operation<Call, Reply>;

const TEAMS: u64 = 4;

fn make(seed: u64) -> Vec<Op> {
    let mut teams = BTreeSet::new();
    let mut people = BTreeMap::<u64, Person>::new();
    let mut person = 0;
    let next = |rng: &mut StdRng| match rng.random_range(0..10) {
        0..3 => Call::Found(rng.random_range(0..TEAMS)),
        3 => Call::Remove(rng.random_range(0..TEAMS)),
        4..8 => {
            person += 1;
            let team = rng.random_range(0..TEAMS);
            let guest_of = Some(rng.random_range(0..TEAMS));
            Call::Join(Person { person, team, guest_of, seat: rng.random_range(0..30) })
        }
        _ => Call::Read,
    };
    let apply = |call: &Call| match call {
        Call::Found(team) => {
            if teams.insert(*team) {
                Reply::Done
            } else {
                Reply::Refused
            }
        }
        Call::Remove(team) => {
            teams.remove(team);
            people.retain(|_, person| person.team != *team);
            people.values_mut().for_each(|person| person.guest_of = person.guest_of.filter(|other| other != team));
            Reply::Done
        }
        Call::Join(person) => {
            let exists = |team: &u64| teams.contains(team);
            let is_taken = people.values().any(|other| other.seat == person.seat);
            if is_taken || !exists(&person.team) || !person.guest_of.iter().all(exists) {
                return Reply::Refused;
            }
            people.insert(person.person, person.clone());
            Reply::Done
        }
        Call::Read => Reply::People { people: people.values().cloned().collect(), missing: BTreeSet::new() },
    };
    generate::history(seed, &USUAL, next, apply)
}

#[test]
fn constraints() {
    accepts_and_rejects(
        make,
        check,
        &[
            ("a team that is not there", dangling),
            ("a seat that two have", doubled),
            ("a person who was lost", lost),
            ("a person without a team", left_behind),
            ("a person whom nobody knows", invented),
        ],
    );
}

/// Reads that show at least one person.
fn reads(history: &[Op]) -> Vec<usize> {
    let shows = |op: &Op| matches!(op.reply(), Some(Reply::People { people, .. }) if !people.is_empty());
    (0..history.len()).filter(|at| shows(&history[*at])).collect()
}

fn people<'h>(history: &'h mut [Op], rng: &mut StdRng) -> Option<(&'h mut Vec<Person>, &'h mut BTreeSet<u64>)> {
    let read = choose(&reads(history), rng)?;
    match reply_mut(&mut history[read]) {
        Some(Reply::People { people, missing }) => Some((people, missing)),
        _ => unreachable!("a read was chosen"),
    }
}

fn dangling(history: &mut Vec<Op>, rng: &mut StdRng) -> Option<()> {
    let (people, missing) = people(history, rng)?;
    missing.insert(people[0].team);
    Some(())
}

fn doubled(history: &mut Vec<Op>, rng: &mut StdRng) -> Option<()> {
    let (people, _) = people(history, rng)?;
    let seat = people[0].seat;
    people.get_mut(1)?.seat = seat;
    Some(())
}

fn invented(history: &mut Vec<Op>, rng: &mut StdRng) -> Option<()> {
    people(history, rng)?.0[0].person = 1_000_000;
    Some(())
}

/// Removes a person whose team cannot have been removed in the meantime.
fn lost(history: &mut Vec<Op>, rng: &mut StdRng) -> Option<()> {
    let mut found = Vec::new();
    for (read, join) in reads(history).into_iter().flat_map(|read| history.iter().map(move |join| (read, join))) {
        let Call::Join(person) = &join.call else { continue };
        let seen = &history[read];
        let team = Call::Remove(person.team);
        let removes = |op: &Op| {
            let is_meanwhile = op.latest() > join.earliest() && op.earliest() < seen.latest();
            op.call == team && op.may_have_applied() && is_meanwhile
        };
        if join.reply() == Some(&Reply::Done) && before(join, seen) && !history.iter().any(removes) {
            found.push((read, person.person));
        }
    }
    let (read, missing) = choose(&found, rng)?;
    match reply_mut(&mut history[read]) {
        Some(Reply::People { people, .. }) => people.retain(|person| person.person != missing),
        _ => unreachable!("a read was chosen"),
    }
    Some(())
}

/// Adds a person again who disappeared with a removed team.
fn left_behind(history: &mut Vec<Op>, _: &mut StdRng) -> Option<()> {
    let last = reads(history).into_iter().next_back()?;
    let start = history[last].start;
    let is_done = |op: &&Op| op.reply() == Some(&Reply::Done) && op.end < start;
    let found = history.iter().filter(is_done).find_map(|join| {
        let Call::Join(person) = &join.call else { return None };
        let removes = |op: &&Op| op.call == Call::Remove(person.team) && op.start > join.end;
        history.iter().filter(is_done).find(removes).map(|_| person.clone())
    })?;
    if let Some(Reply::People { people, .. }) = reply_mut(&mut history[last]) {
        people.push(Person { seat: 1_000, ..found });
    }
    Some(())
}
