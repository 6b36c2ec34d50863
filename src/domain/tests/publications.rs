//! A publication conflicts with exactly those changes of subscriptions that match its subject.

use meshstore_api::model::{
    Outcome,
    mail::{Mail, Subscription},
    proposal::Guards,
};
use meshstore_domain::{Write, mesh::mailbox::topics::subscriptions};
use meshstore_test_support::state_machine::Store;

use super::messages::{propose, sending, view, write};

fn subscribe(store: &Store, mailbox: &str, pattern: &str) -> Write {
    subscriptions::subscribe(&view(store), &Subscription::new(mailbox, pattern), None, 0).unwrap()
}

/// Whether a publication on `orders.eu.paid` loses against a change that is applied after it was prepared.
fn conflicts_with(change: impl Fn(&Store) -> Write) -> bool {
    let mut store = Store::new();
    for (mailbox, pattern) in [("audit", "orders.>"), ("user", "chat.1")] {
        let subscribing = subscribe(&store, mailbox, pattern);
        write(&mut store, subscribing).unwrap();
    }
    let publication = sending(&store, Mail::publication("shop", "orders.eu.paid", ""));
    let change = change(&store);
    write(&mut store, change).unwrap();
    let guards = Guards { compares: publication.guards, ..Guards::default() };
    propose(&mut store, guards, publication.transaction) == Outcome::Raced
}

#[test]
fn a_matching_subscription_conflicts() {
    for pattern in
        [">", "orders.>", "orders.eu.paid", "*.eu.paid", "orders.*.paid", "orders.eu.*", "*.*.*", "orders.eu.>"]
    {
        assert!(conflicts_with(|store| subscribe(store, "new", pattern)), "{pattern}");
    }
    assert!(conflicts_with(|_| subscriptions::unsubscribe("audit", "orders.>").unwrap()));
}

#[test]
fn other_subscriptions_do_not_conflict() {
    for pattern in ["chat.2", "news", "orders.us.paid", "orders.eu", "*"] {
        assert!(!conflicts_with(|store| subscribe(store, "new", pattern)), "{pattern}");
    }
    assert!(!conflicts_with(|_| subscriptions::unsubscribe("user", "chat.1").unwrap()));
}
