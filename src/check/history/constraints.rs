//! Checks constraints between documents: each person belongs to a team, may be a guest of another team, and has a unique seat.
//!
//! Removing a team removes its members (cascade), and clears the `guest_of` of its guests. So a person exists until the team is
//! removed, and no longer; and no two people have the same seat.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;

use super::{Operation, Problems, Verdict, describe_timing};

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Person {
    /// Unique to each call.
    pub person: u64,
    pub team: u64,
    /// `None` if the person is not a guest, or that team no longer exists.
    pub guest_of: Option<u64>,
    pub seat: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub enum Call {
    /// Creates a team, unless it exists.
    Found(u64),
    /// Removes a team.
    Remove(u64),
    Join(Person),
    Read,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub enum Reply {
    Done,
    /// A constraint on a team or a seat refused the call; nothing was changed.
    Refused,
    People {
        people: Vec<Person>,
        /// The teams that these people refer to, but that do not exist.
        missing: BTreeSet<u64>,
    },
}

type Op = Operation<Call, Reply>;

/// The attempts to remove each team.
struct Removals<'h>(BTreeMap<u64, Vec<&'h Op>>);

impl Removals<'_> {
    fn of(&self, team: u64) -> impl Iterator<Item = &Op> {
        self.0.get(&team).into_iter().flatten().copied()
    }

    /// Whether the team may have been removed between the join and the read.
    fn possible(&self, team: u64, join: &Op, read: &Op) -> bool {
        self.of(team).any(|removal| removal.latest() > join.earliest() && removal.earliest() < read.latest())
    }

    /// Whether the team was certainly removed between the join and the read.
    fn certain(&self, team: u64, join: &Op, read: &Op) -> bool {
        let is_done = |removal: &Op| removal.reply() == Some(&Reply::Done);
        self.of(team)
            .any(|removal| is_done(removal) && removal.earliest() > join.latest() && removal.latest() < read.earliest())
    }
}

pub fn check(history: &[Op]) -> Verdict {
    let mut problems = Problems::default();
    let mut removals = BTreeMap::<u64, Vec<&Op>>::new();
    let mut joins = BTreeMap::new();
    let effective = |operation: &&Op| operation.may_have_applied() && operation.reply() != Some(&Reply::Refused);
    for operation in history.iter().filter(effective) {
        match &operation.call {
            Call::Remove(team) => removals.entry(*team).or_default().push(operation),
            Call::Join(person) => drop(joins.insert(person.person, (operation, person))),
            Call::Found(_) | Call::Read => {}
        }
    }
    let removals = Removals(removals);
    for read in history {
        if let Some(Reply::People { people, missing }) = read.reply() {
            if !missing.is_empty() {
                problems.add(|| format!("dangling: teams {missing:?} are not there, {}", describe_timing(read)));
            }
            check_read(read, people, &joins, &removals, &mut problems);
        }
    }
    problems.verdict()
}

fn check_read(
    read: &Op,
    people: &[Person],
    joins: &BTreeMap<u64, (&Op, &Person)>,
    removals: &Removals<'_>,
    problems: &mut Problems,
) {
    let mut seats = BTreeMap::new();
    for listed in people {
        let Person { person, team, guest_of, seat } = listed;
        if let Some(other) = seats.insert(seat, person) {
            problems.add(|| format!("not unique: {person} and {other} have seat {seat}, {}", describe_timing(read)));
        }
        let Some((join, joined)) = joins.get(person) else {
            problems.add(|| format!("invented: {person} is there, {}", describe_timing(read)));
            continue;
        };
        let was_cleared =
            || guest_of.is_none() && joined.guest_of.is_some_and(|team| removals.possible(team, join, read));
        if (*team, *seat) != (joined.team, joined.seat) || (*guest_of != joined.guest_of && !was_cleared()) {
            problems.add(|| format!("changed: {joined:?} became {listed:?}, {}", describe_timing(read)));
        }
        if removals.certain(*team, join, read) {
            problems.add(|| format!("left behind: {person} is there without team {team}, {}", describe_timing(read)));
        }
        if let Some(team) = guest_of.filter(|team| removals.certain(*team, join, read)) {
            problems.add(|| {
                format!("left behind: {person} is a guest of {team}, which was removed, {}", describe_timing(read))
            });
        }
    }
    let listed: BTreeSet<u64> = people.iter().map(|listed| listed.person).collect();
    for (person, (join, joined)) in joins {
        let was_acknowledged_before = join.reply() == Some(&Reply::Done) && join.latest() < read.earliest();
        if was_acknowledged_before && !listed.contains(person) && !removals.possible(joined.team, join, read) {
            problems.add(|| format!("lost: {person} is not there, {}", describe_timing(read)));
        }
    }
}
