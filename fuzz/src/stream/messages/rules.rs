//! Checks retention rules and the two sweeps, `Trim` (retention) and `Reclaim` (garbage collection of uploads). A sweep must
//! delete nothing that is still needed, and must eventually go idle.

use super::*;
use meshstore_api::{model::update_mask::UpdateMask, proto::ReadResponse};

/// A sweep must go idle within this many steps on a store this small.
const SWEEP_STEPS: usize = 500;

impl Case {
    pub(super) fn set(&mut self, input: &mut Input<'_>) {
        let mailbox = mailbox(input);
        let retention = Retention {
            max_age_ms: [None, Some(1_000), Some(2_000), Some(u64::MAX), Some(999)][input.below(5)],
            max_count: [None, Some(1), Some(2), Some(u64::MAX), Some(0)][input.below(5)],
        };
        assert_eq!(Retention::from(sent(&v1::Retention::from(retention))), retention);
        let edit = retention::edit(&self.replica.view(), &mailbox, retention, &UpdateMask::ALL);
        match edit.and_then(|write| self.done(write)) {
            Ok(_) => drop(self.rules.insert(mailbox, retention)),
            Err(error) => refused(&error),
        }
        self.rules_are_so();
    }

    pub(super) fn unset(&mut self, input: &mut Input<'_>) {
        let mailbox = mailbox(input);
        let delete = retention::delete(&self.replica.view(), &mailbox);
        match delete.and_then(|write| self.done(write)) {
            Ok(_) => drop(self.rules.remove(&mailbox).expect("there was a rule")),
            Err(error) => {
                assert!(!self.rules.contains_key(&mailbox));
                refused(&error);
            }
        }
        self.rules_are_so();
    }

    pub(super) fn rules_are_so(&self) {
        let view = self.replica.view();
        let mut found = Vec::new();
        let mut page = PageRequest { limit: 2, cursor: String::new() };
        loop {
            let listed = retention::list(&page).and_then(|list| list.read(&view)).expect("a page");
            let header = read_header(ReadStamp { revision: listed.revision, age_ms: 2 }, 3);
            let answer = sent(&v1::ListRetentionResponse::with_header(header, listed.clone()));
            assert_eq!(Page::<(String, Stored<Retention>)>::try_from(answer).as_ref(), Ok(&listed));
            found.extend(listed.items.into_iter().map(|(mailbox, stored)| (mailbox, stored.value)));
            page.cursor = listed.next_cursor;
            if page.cursor.is_empty() {
                break;
            }
        }
        assert_eq!(found, self.rules.clone().into_iter().collect::<Vec<_>>());
        for mailbox in BOXES.iter().chain(&[""]) {
            let own = retention::get(&view, mailbox).map(|(_, stored)| stored.value);
            assert_eq!(own.ok(), self.rules.get(*mailbox).copied());
        }
    }

    pub(super) fn count(&self, scope: ScopeId) -> u64 {
        self.replica.meta().scopes.get(&scope).map_or(0, |scope| scope.account.count)
    }

    /// Takes one step of the `Reclaim` sweep if `reclaim` is set, otherwise of the `Trim` sweep.
    pub(super) fn next(&mut self, reclaim: bool) -> Step {
        let replica = &self.replica;
        let meta = self.replica.meta();
        let account = |id| meta.scopes.get(&id).map(|scope| scope.account).unwrap_or_default();
        let sight = SweepContext { view: &|| Ok(replica.view()), wall_ms: replica.wall_ms, account: &account };
        let step = if reclaim { self.reclaim.step(&sight) } else { self.trim.step(&sight) };
        step.expect("what is stored can be read")
    }

    pub(super) fn sweep(&mut self, input: &mut Input<'_>, reclaim: bool) {
        for _ in 0..1 + input.below(4) {
            let Step::Propose(guards, transaction) = self.next(reclaim) else { continue };
            // Sometimes let a client's write race with the sweep's proposal.
            match input.byte() {
                0..=191 => {}
                192..=223 => self.delete(input),
                224..=239 => self.store(input),
                240..=247 => self.finish(input),
                248..=251 => self.set(input),
                _ => self.unset(input),
            }
            self.swept(reclaim, guards, transaction);
        }
    }

    /// Applies a sweep's proposal and checks what it deleted. Returns `false`, and tells the sweep, if it lost a race.
    pub(super) fn swept(&mut self, reclaim: bool, guards: Vec<Compare>, transaction: Transaction) -> bool {
        let is_expected = |operation: &Operation| match operation {
            Operation::Delete { .. } => true,
            Operation::Add { key, .. } | Operation::PutStamped { prefix: key, .. } => {
                !reclaim && key.scope().keyspace == keyspace::DISCARDED_MAIL
            }
            _ => false,
        };
        assert!(!transaction.then.is_empty() && transaction.then.iter().all(is_expected));
        let before = self.stands();
        let (outcome, commits) = self.replica.propose(guards, Action::Transact(transaction));
        match outcome {
            Outcome::Applied { succeeded: true, .. } => {}
            Outcome::Raced => {
                assert_eq!(self.stands(), before);
                if reclaim {
                    self.reclaim.after_failure()
                } else {
                    self.trim.after_failure()
                }
                return false;
            }
            other => panic!("what a sweep wants was refused: {other:?}"),
        }
        for change in commits.iter().flat_map(|commit| &commit.changes) {
            if matches!(change, Change::Record { key, .. } if key.scope().keyspace == keyspace::DISCARDED_MAIL) {
                continue;
            }
            let Change::Record { key, new: None, .. } = change else { panic!("a sweep only deletes: {change:?}") };
            match key.scope().keyspace {
                keyspace::MESSAGES => self.trimmed(reclaim, str::from_utf8(&key.user_bytes()).expect("text")),
                keyspace::UPLOADS | keyspace::MESSAGE_CHUNKS => assert!(reclaim),
                other => panic!("a sweep deletes what is not its own: {other}"),
            }
        }
        self.all_whole();
        true
    }

    /// Removes a swept message from the model, and asserts that a retention rule justifies its deletion.
    pub(super) fn trimmed(&mut self, reclaim: bool, id: &str) {
        let kept = self.messages.remove(id).expect("a message that was there");
        assert!(!reclaim, "{id:?} was taken for garbage");
        let rule = self.rule(&kept.message.to).expect("there is a rule");
        // The sweep may have scanned the mailbox earlier, so use the highest time and count ever reached.
        let aged = is_aged(rule, &kept, self.latest_ms);
        let too_many = rule.max_count.is_some_and(|count| kept.newer >= count);
        assert!(aged || too_many, "no rule says that {id:?} goes");
    }

    pub(super) fn rule(&self, mailbox: &str) -> Option<Retention> {
        self.rules.get(mailbox).or_else(|| self.rules.get("")).copied()
    }

    /// Runs a sweep until it is idle. `anew` means that it was just restarted, and so holds no stale state.
    pub(super) fn rest(&mut self, reclaim: bool, mut anew: bool) {
        let mut rests = 0;
        for _ in 0..SWEEP_STEPS {
            match self.next(reclaim) {
                Step::Next => {}
                Step::Rest(ms) => {
                    assert!(ms > 0);
                    rests += 1;
                    if rests == 2 {
                        return;
                    }
                }
                Step::Propose(guards, transaction) => {
                    rests = 0;
                    // Only a `Trim` pass that began before other writes may lose a race, and only once, since it then restarts.
                    let done = self.swept(reclaim, guards, transaction);
                    assert!(done || !(reclaim || anew), "nobody else was there");
                    anew = anew || !done;
                }
            }
        }
        panic!("the sweep finds no rest");
    }

    /// The messages that the rules keep now.
    pub(super) fn to_be_kept(&self) -> BTreeSet<String> {
        let mut mailboxes: BTreeMap<&str, Vec<&ExpectedMessage>> = BTreeMap::new();
        for kept in self.messages.values() {
            mailboxes.entry(&kept.message.to).or_default().push(kept);
        }
        let mut ids = BTreeSet::new();
        for (mailbox, mut messages) in mailboxes {
            let rule = self.rule(mailbox).unwrap_or_default();
            messages.sort_by_key(|kept| kept.place());
            let most = rule.max_count.map_or(usize::MAX, |count| usize::try_from(count).unwrap_or(usize::MAX));
            // Messages leave in order of arrival, even if a clock that was set back has made a later one look older.
            let newest = messages.iter().skip(messages.len().saturating_sub(most));
            let kept = newest.skip_while(|kept| is_aged(rule, kept, self.replica.wall_ms));
            ids.extend(kept.map(|kept| kept.message.id.clone()));
        }
        ids
    }
}

fn is_aged(rule: Retention, kept: &ExpectedMessage, wall_ms: u64) -> bool {
    rule.max_age_ms.is_some_and(|age_ms| kept.stored_ms.saturating_add(age_ms) <= wall_ms)
}

fn mailbox(input: &mut Input<'_>) -> String {
    match input.byte() {
        255 => "t".repeat(256),
        choice => BOXES.get(usize::from(choice) % (BOXES.len() + 1)).copied().unwrap_or_default().into(),
    }
}
