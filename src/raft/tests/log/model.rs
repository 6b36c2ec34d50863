//! Compares the log with a model. After any crash, the log must equal its state after some prefix of the changes, and that prefix
//! must include every acknowledged change.

use std::sync::Arc;

use meshstore_api::{error::Fault, model::Position};
use meshstore_platform::Disk;
use meshstore_raft::{
    log::Options,
    types::{LogEntry, StoredVote},
};
use meshstore_test_support::{
    keys::KeyFile,
    sim_disk::{Loss, SimDisk},
};
use openraft::entry::RaftEntry;

use super::{AppendResult, SMALL, Stepped, at, entry};

/// An action on the log.
#[derive(Clone, Debug)]
pub enum Action {
    /// Appends entries with these payload sizes, in the current term.
    Append(Vec<usize>),
    /// Begins a new term and votes.
    Vote,
    /// Removes this many entries from the end (but no committed one), and begins a new term.
    Truncate(u64),
    /// Commits the entry that is this far before the last one.
    Commit(u64),
    /// Requests a purge of the entries up to this far before the committed one.
    Purge(u64),
    /// Storage has flushed everything that is committed, and durable in the log.
    RaiseFloor,
    /// A snapshot arrives that ends this far beyond the last entry.
    Snapshot(u64),
    /// Steps the writer this many times.
    Step(usize),
    /// Lets the writer write everything.
    Settle,
    /// Lets some time pass without writes.
    Idle,
    /// Adds a master key. The first one turns encryption on when the log is opened again.
    NewKey,
    /// Retires the segments.
    Retire,
    /// Closes and reopens the log.
    Reopen,
    /// Kills the process, with or without a power cut, and reopens the log.
    Crash(Loss),
    /// Kills the process after the first number of disk changes, and again after the second number during recovery.
    Kill(u64, u64, Loss),
}

/// The expected state of the log.
#[derive(Clone, Debug, Default, PartialEq)]
struct Model {
    vote: Option<StoredVote>,
    purged: Option<Position>,
    last: Option<Position>,
    entries: Vec<LogEntry>,
}

impl Model {
    fn next(&self) -> u64 {
        self.last.map_or(0, |last| last.index + 1)
    }

    fn purge(&mut self, up_to: Position) {
        if self.purged.is_none_or(|purged| purged.index < up_to.index) {
            self.purged = Some(up_to);
            self.entries.retain(|entry| entry.log_id_parts().1 > up_to.index);
            self.last = self.last.max(Some(up_to));
        }
    }

    fn conflicts_with(&self, stored: Position) -> bool {
        self.entries
            .iter()
            .map(LogEntry::log_id_parts)
            .any(|(term, index)| index == stored.index && **term != stored.term)
    }

    fn of(log: &Stepped) -> Self {
        let (purged, last) = log.log.bounds();
        Self { vote: log.log.vote(), purged, last, entries: log.all() }
    }
}

fn higher(known: Option<Position>, new: Position) -> Option<Position> {
    if known.is_some_and(|known| known.index >= new.index) { known } else { Some(new) }
}

pub struct Run {
    pub disk: SimDisk,
    keys: Option<KeyFile>,
    /// `disk` with those keys.
    keyed_disk: Arc<dyn Disk>,
    options: Options,
    log: Option<Stepped>,
    /// The expected states since the log was opened, one after each change.
    history: Vec<Model>,
    /// Acknowledgements: the number of changes that each includes, and whether it was given.
    acknowledgements: Vec<(usize, AppendResult)>,
    term: u64,
    committed: Option<Position>,
    purge_target: Option<Position>,
    floor: Option<Position>,
    kill: Option<(u64, Loss)>,
}

impl Run {
    pub fn new(seed: u64) -> Self {
        let disk = SimDisk::new(seed);
        let log = Some(Stepped::open(&disk, SMALL).unwrap());
        Self {
            keys: None,
            keyed_disk: Arc::new(disk.clone()),
            disk,
            options: SMALL,
            log,
            history: vec![Model::default()],
            acknowledgements: Vec::new(),
            term: 1,
            committed: None,
            purge_target: None,
            floor: None,
            kill: None,
        }
    }

    fn now(&self) -> Model {
        self.history.last().unwrap().clone()
    }

    /// Performs an action. A fault is expected if it killed the disk; then the log is reopened.
    pub fn act(&mut self, action: &Action) {
        let done = self.try_act(action);
        if self.disk.is_dead() {
            let (again, loss) = self.kill.take().unwrap_or((0, Loss::Everything));
            self.crash(loss, again);
        } else {
            done.unwrap();
            self.compare();
        }
    }

    fn try_act(&mut self, action: &Action) -> Result<(), Fault> {
        match action {
            Action::Append(_) | Action::Vote | Action::Truncate(_) => self.change(action),
            Action::Commit(_) | Action::Purge(_) | Action::RaiseFloor | Action::Snapshot(_) => self.progress(action),
            _ => self.pass(action),
        }
    }

    /// Changes of entries and votes, as openraft makes them.
    fn change(&mut self, action: &Action) -> Result<(), Fault> {
        let mut model = self.now();
        let log = self.log.as_mut().unwrap();
        match action {
            Action::Append(sizes) => {
                let next = model.next();
                let new: Vec<_> = (next..).zip(sizes).map(|(index, bytes)| entry(self.term, index, *bytes)).collect();
                let ack = log.append(new.clone())?;
                // A crash may cut a batch after any of its entries.
                for mut entry in new {
                    entry.sealed();
                    model.last = Some(at(self.term, entry.log_id_parts().1));
                    model.entries.push(entry);
                    self.history.push(model.clone());
                }
                self.acknowledgements.push((self.history.len() - 1, ack));
            }
            Action::Vote => {
                self.term += 1;
                let vote = StoredVote { term: self.term, node: 1, committed: false };
                // The vote may survive a crash from the moment it is requested.
                model.vote = Some(vote);
                self.history.push(model);
                let handle = log.log.clone();
                log.finish(handle.save_vote(vote))?;
                self.acknowledgements.push((self.history.len() - 1, AppendResult::durable()));
            }
            Action::Truncate(entries) => {
                self.term += 1;
                let lowest = self.committed.max(model.purged).map_or(0, |kept| kept.index + 1);
                let from = model.next().saturating_sub(*entries).max(lowest);
                let after = from.checked_sub(1).and_then(|index| log.log.position_at(index));
                log.log.truncate_after(after)?;
                model.entries.retain(|entry| entry.log_id_parts().1 < from);
                model.last = after;
                self.history.push(model);
            }
            _ => {}
        }
        Ok(())
    }

    /// Actions that follow from commits: the committed position, purges and snapshots.
    fn progress(&mut self, action: &Action) -> Result<(), Fault> {
        let model = self.now();
        let log = self.log.as_mut().unwrap();
        match action {
            Action::Commit(behind) => {
                let Some(last) = model.last else { return Ok(()) };
                let committed = log.log.position_at(last.index.saturating_sub(*behind));
                if committed.map(|at| at.index) > self.committed.map(|at| at.index) {
                    self.committed = committed;
                    log.log.save_committed(committed)?;
                }
            }
            Action::Purge(behind) => {
                let Some(committed) = self.committed else { return Ok(()) };
                let Some(up_to) = log.log.position_at(committed.index.saturating_sub(*behind)) else { return Ok(()) };
                let handle = log.log.clone();
                log.finish(handle.purge(up_to))?;
                self.purge_target = higher(self.purge_target, up_to);
                self.purge();
            }
            Action::RaiseFloor => {
                // Storage flushes only what is committed, and durable in the log.
                let durable = *log.log.durable_index().borrow();
                let flushed = self.committed.filter(|_| durable > 0).map(|committed| committed.index.min(durable));
                let Some(floor) = flushed.and_then(|index| log.log.position_at(index)) else { return Ok(()) };
                self.floor = higher(self.floor, floor);
                log.log.set_purge_floor(floor);
                self.purge();
            }
            Action::Snapshot(beyond) => {
                let up_to = at(self.term, model.next() + beyond);
                self.committed = Some(up_to);
                log.log.set_purge_floor(up_to);
                let handle = log.log.clone();
                log.finish(handle.purge(up_to))?;
                // The new floor may first have allowed an older purge.
                self.floor = higher(self.floor, up_to);
                self.purge();
                self.purge_target = higher(self.purge_target, up_to);
                self.purge();
            }
            _ => {}
        }
        Ok(())
    }

    /// Actions on the writer and the process.
    fn pass(&mut self, action: &Action) -> Result<(), Fault> {
        let log = self.log.as_mut().unwrap();
        match action {
            Action::Step(steps) => {
                for _ in 0..*steps {
                    log.worker.step()?;
                }
            }
            Action::Settle => drop(log.settle()?),
            Action::Idle => drop(log.idle()?),
            Action::NewKey => self.add_key(),
            Action::Retire => log.log.retire_segments(),
            Action::Reopen => {
                let committed = log.log.committed();
                let handle = log.log.clone();
                log.finish(handle.close())?;
                self.acknowledgements.push((self.history.len() - 1, AppendResult::durable()));
                self.open()?;
                assert_eq!(self.log.as_ref().unwrap().log.committed(), committed, "after a clean stop");
            }
            Action::Crash(loss) => self.crash(*loss, 0),
            Action::Kill(after, again, loss) => {
                self.disk.fail_at(*after);
                self.kill = Some((*again, *loss));
            }
            _ => {}
        }
        Ok(())
    }

    fn add_key(&mut self) {
        let keys = self.keys.get_or_insert_with(KeyFile::generate);
        keys.add_key();
        match self.keyed_disk.keyring() {
            Some(keyring) => keyring.replace(keyring.read_again().unwrap()),
            None => self.keyed_disk = keys.attach(self.disk.clone()),
        }
    }

    /// Adds a purge to the history, if the requested and allowed position has moved.
    fn purge(&mut self) {
        let (Some(purge_target), Some(floor)) = (self.purge_target, self.floor) else { return };
        let mut model = self.now();
        model.purge(if floor.index < purge_target.index { floor } else { purge_target });
        if model != self.now() {
            self.history.push(model);
        }
    }

    /// The number of changes that are acknowledged.
    fn acknowledged(&self) -> usize {
        self.acknowledgements.iter().filter(|(_, ack)| ack.is_durable()).map(|(changes, _)| *changes).max().unwrap_or(0)
    }

    /// Kills the process, with data loss as `loss` says. If `again` is not 0, kills it once more during recovery.
    pub fn crash(&mut self, loss: Loss, again: u64) {
        let durable = *self.log.as_ref().unwrap().log.durable_index().borrow();
        self.log = None;
        self.disk.set_loss(loss);
        self.disk.crash();
        if again > 0 {
            self.disk.fail_at(again);
            if let Err(fault) = Stepped::open_on(self.keyed_disk.clone(), self.options).and_then(Stepped::close) {
                assert!(self.disk.is_dead(), "{fault}");
            }
            self.disk.crash();
        }
        self.open().unwrap_or_else(|fault| panic!("{fault}"));
        let last = self.now().last.map_or(0, |last| last.index);
        assert!(last >= durable, "the log said that {durable} is durable, but ends at {last}");
    }

    /// Opens the log, and finds which prefix of the changes it holds. That must include everything acknowledged.
    fn open(&mut self) -> Result<(), Fault> {
        let acknowledged = self.acknowledged();
        let mut log = Stepped::open_on(self.keyed_disk.clone(), self.options)?;
        let found = Model::of(&log);
        let Some(kept) = self.history.iter().rposition(|model| *model == found) else {
            panic!("the log holds what it never was: {found:#?} instead of one of {:#?}", self.history);
        };
        assert!(kept >= acknowledged, "change {acknowledged} was acknowledged, but only {kept} is there");
        if let Some(committed) = log.log.committed().filter(|committed| Some(*committed) > found.purged) {
            assert_eq!(log.log.position_at(committed.index), Some(committed), "what is committed is there");
        }
        self.history = vec![found];
        self.acknowledgements.clear();
        self.purge_target = None;
        if let Some(floor) = self.floor {
            log.log.truncate_if_conflicting(floor)?;
            let model = self.now();
            if model.conflicts_with(floor) {
                self.history.push(Model { last: model.purged, entries: Vec::new(), ..model });
            }
            log.log.set_purge_floor(floor);
            // Storage holds a snapshot that the log does not know of. Then openraft begins with a purge.
            if self.now().last.is_none_or(|last| last.index < floor.index) {
                let handle = log.log.clone();
                log.finish(handle.purge(floor))?;
                self.purge_target = Some(floor);
                self.purge();
            }
        }
        let last = self.now().last;
        let known = self.committed.filter(|committed| last.is_some_and(|last| last.index >= committed.index));
        // Whatever storage has is committed, even if the log no longer knows that.
        let flushed = self.floor.filter(|floor| last.is_some_and(|last| last.index >= floor.index));
        self.committed =
            known.or_else(|| flushed.map_or(log.log.committed(), |floor| higher(log.log.committed(), floor)));
        self.log = Some(log);
        Ok(())
    }

    /// Checks that the log can be read, and equals the model.
    fn compare(&mut self) {
        let model = self.now();
        let log = self.log.as_ref().unwrap();
        let found = Model::of(log);
        assert_eq!(found, model);
        let first = log.log.first_index();
        for (index, entry) in (first..).zip(&model.entries) {
            let position = log.log.position_at(index).unwrap();
            assert_eq!((&position.term, index), (&**entry.log_id_parts().0, entry.log_id_parts().1));
        }
        assert_eq!(log.log.position_at(model.next()), None);
        let from = first + 1;
        let to = model.next().saturating_sub(1).max(first + 1);
        let expected: Vec<_> =
            model.entries.iter().filter(|entry| (from..to).contains(&entry.log_id_parts().1)).cloned().collect();
        assert_eq!(log.log.entries(from..to, usize::MAX).unwrap(), expected);
        let some = log.log.entries(from..to, 700).unwrap();
        assert_eq!(some[..], expected[..some.len()]);
        assert_eq!(some.is_empty(), expected.is_empty());
    }
}
