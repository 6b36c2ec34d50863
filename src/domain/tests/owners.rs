//! The leader's work for the mailboxes of nodes: it ends suspensions, and finishes the moves that release 0.1 has queued.

use meshstore_api::{
    limits,
    model::{
        ScopeId, features, keyspace,
        mail::{Mail, Subscription},
        mesh::PageRequest,
        topology::Cause,
        transaction::{Operation, Put},
    },
};
use meshstore_core::sweep::{Step, Sweep, SweepContext};
use meshstore_domain::{
    Write,
    mesh::mailbox::{
        self, Now, moves,
        send::{OutgoingMail, SendContext},
        settle, status,
        suspension::EndSuspensions,
        topics::subscriptions,
    },
};

use super::presence::Lab;

impl Lab {
    /// Gives a mailbox a subscription, and this many messages.
    fn fill(&mut self, mailbox: &str, count: usize) {
        self.store.done(vec![Operation::Put { key: features::queues_complete_key(), put: Put::value("") }]);
        self.commit(subscriptions::subscribe(&self.view(), &Subscription::new(mailbox, "news"), None, 0).unwrap());
        for number in 0..count {
            let mail = Mail::new("shop", mailbox, "")
                .with_id(format!("{mailbox}-{number}"))
                .with_ordering_key(number.to_string());
            let outgoing = OutgoingMail::new("mail", vec![mail], SendContext::default()).unwrap();
            self.commit(settle::commit(&self.view(), None, &outgoing, &Write::default(), Now::default()).unwrap().0);
        }
    }

    fn subscribers(&self) -> Vec<String> {
        let page = subscriptions::list("", &PageRequest::default()).unwrap().read(&self.view(), |_| true).unwrap();
        page.items.into_iter().map(|subscription| subscription.mailbox).collect()
    }

    /// The ready messages and the dead letters of a mailbox.
    fn counts(&self, mailbox: &str) -> (u64, u64) {
        let status = status::status(&self.view(), mailbox, Now::default()).unwrap();
        (status.ready, status.dead_letters)
    }

    fn end_suspensions(&mut self, after_ms: u64) {
        let mut sweep = EndSuspensions::default();
        loop {
            let (view, account) = (|| Ok(self.view()), |scope| self.store.account(scope));
            match sweep
                .step(&SweepContext { view: &view, wall_ms: self.store.wall_ms + after_ms, account: &account })
                .unwrap()
            {
                Step::Propose(guards, transaction) => self.commit(Write { guards, transaction, ..Write::default() }),
                Step::Rest(_) => return,
                _ => {}
            }
        }
    }
}

#[test]
fn a_suspension_ends_after_a_day_and_leaves_the_mail() {
    let mut lab = Lab::new();
    lab.fill("b", 2);
    let removal = lab.apply("m", &["a"], Cause::Apply);
    lab.commit(removal);
    lab.end_suspensions(limits::SUSPENSION_MS - 1);
    assert_eq!(lab.subscribers(), ["b"]);
    lab.end_suspensions(limits::SUSPENSION_MS);
    assert_eq!((lab.subscribers(), lab.counts("b")), (vec![], (2, 0)));
}

#[test]
fn the_moves_of_an_earlier_release_are_finished() {
    let mut lab = Lab::new();
    lab.fill("old", 3);
    lab.fill("gone", 2);
    let scope = ScopeId::new(keyspace::MAIL_MOVES, keyspace::NO_SCOPE);
    let queued: [&[u8]; 2] = [b"\0\x03old\x01a", b"\x01\x04gone\x01n"];
    let put = |value: &[u8]| Operation::PutStamped { prefix: scope.key(&[]), put: Put::value(value.to_vec()) };
    lab.store.done(queued.map(put).into());
    assert!(!mailbox::is_migrated(&lab.view()).unwrap());

    while let Some(write) = moves::step(&lab.view()).unwrap() {
        lab.commit(write);
    }
    assert!(mailbox::is_migrated(&lab.view()).unwrap());
    assert_eq!(["old", "a", "gone"].map(|mailbox| lab.counts(mailbox)), [(0, 0), (3, 0), (0, 2)]);
    assert_eq!(lab.subscribers(), ["a"]);
}
