//! Checks transactions that acknowledge. Numbered orders are sent to a mailbox. Prefetching consumers bill each with one transaction,
//! which inserts an invoice, increments a counter and acknowledges the order.
//!
//! * *Exactly once*: in the end an accepted order has one invoice or is still in the mailbox, never both. No invoice lacks an order, and
//!   the counter equals the number of invoices.
//! * *Order per key*: an order is not delivered before every earlier one with its key may have been billed.
//! * *Attempts*: an order is charged an attempt only if it was handed out, or claimed by a receive whose response nobody got. A claim
//!   that is lost in a consumer's buffer costs none.
//!
//! Even a receive that succeeds may leave a claim that nobody sees: the client retries it, and an earlier try may arrive late. So unseen
//! claims are not bounded by the receives that failed, but by the order's delivery count, and by the consumers that may have held one.
//! Claims end only with their lease, so each consumer loses at most one on an order.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;

use super::{Moment, Operation, Problems, Verdict, describe_timing};

/// An order in the mailbox.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Order {
    /// The orders of one send arrive in the order of their numbers.
    pub number: u64,
    /// Its ordering key; empty if it has none.
    pub key: String,
    /// The revision at which it has arrived.
    pub position: u64,
}

/// A claim on an order.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Delivered {
    pub order: Order,
    pub delivery_count: u32,
    pub attempt: u32,
}

/// The state at the end.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Books {
    /// The number of the order of each invoice.
    pub invoices: Vec<u64>,
    pub counter: u64,
    /// The orders that are still in the mailbox.
    pub waiting: Vec<Order>,
}

/// A consumer is identified by its lease.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub enum Call {
    Send {
        orders: Vec<u64>,
    },
    /// Hands out at most one order.
    Receive {
        consumer: u64,
    },
    Bill {
        order: u64,
    },
    /// Returns the prefetched orders, which the consumer neither handles nor releases.
    Crash {
        consumer: u64,
    },
    Revoke {
        consumer: u64,
    },
    ReadBooks,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub enum Reply {
    Done,
    Claimed(Vec<Delivered>),
    Books(Books),
}

type Op = Operation<Call, Reply>;

/// A claim that a consumer has seen.
struct Claim<'a> {
    operation: &'a Op,
    consumer: u64,
    delivered: &'a Delivered,
    is_handed_out: bool,
}

/// The calls about one order.
#[derive(Default)]
struct Calls<'a> {
    send: Option<&'a Op>,
    claims: Vec<Claim<'a>>,
    /// Those that may have committed, in the order of their starts.
    bills: Vec<&'a Op>,
}

/// The time in which a consumer may hold claims.
struct Lifetime {
    start: Moment,
    /// `None` if its lease is not known to have ended.
    end: Option<Moment>,
}

pub fn check(history: &[Op]) -> Verdict {
    let books = history.iter().rev().find_map(|operation| match operation.reply() {
        Some(Reply::Books(books)) => Some(books),
        _ => None,
    });
    let Some(books) = books else { return Verdict::Unknown("the invoices were never read".into()) };
    let orders = calls_by_order(history);
    let consumers = lifetimes(history);
    let mut problems = Problems::default();
    check_books(&orders, books, &mut problems);
    check_order(&orders, books, &mut problems);
    for calls in orders.values() {
        check_attempts(calls, &consumers, &mut problems);
    }
    problems.verdict()
}

fn calls_by_order(history: &[Op]) -> BTreeMap<u64, Calls<'_>> {
    let mut orders: BTreeMap<u64, Calls<'_>> = BTreeMap::new();
    for operation in history.iter().filter(|operation| operation.may_have_applied()) {
        match (&operation.call, operation.reply()) {
            (Call::Send { orders: numbers }, _) => {
                for number in numbers {
                    orders.entry(*number).or_default().send = Some(operation);
                }
            }
            (Call::Bill { order }, _) => orders.entry(*order).or_default().bills.push(operation),
            (Call::Receive { consumer } | Call::Crash { consumer }, Some(Reply::Claimed(claimed))) => {
                let is_handed_out = matches!(operation.call, Call::Receive { .. });
                for delivered in claimed {
                    let claim = Claim { operation, consumer: *consumer, delivered, is_handed_out };
                    orders.entry(delivered.order.number).or_default().claims.push(claim);
                }
            }
            _ => {}
        }
    }
    orders
}

fn lifetimes(history: &[Op]) -> BTreeMap<u64, Lifetime> {
    let mut consumers = BTreeMap::new();
    for operation in history {
        let (Call::Receive { consumer } | Call::Revoke { consumer }) = operation.call else { continue };
        let lifetime = consumers.entry(consumer).or_insert(Lifetime { start: operation.start, end: None });
        if operation.call == (Call::Revoke { consumer }) && operation.is_ok() {
            lifetime.end = Some(operation.end);
        }
    }
    consumers
}

fn check_books(orders: &BTreeMap<u64, Calls<'_>>, books: &Books, problems: &mut Problems) {
    if books.counter != books.invoices.len() as u64 {
        problems.add(|| format!("the counter is {}, but there are {} invoices", books.counter, books.invoices.len()));
    }
    let invoices = tally(books.invoices.iter().copied());
    let waiting = tally(books.waiting.iter().map(|order| order.number));
    let numbers: BTreeSet<&u64> = orders.keys().chain(invoices.keys()).chain(waiting.keys()).collect();
    let no_calls = Calls::default();
    for number in numbers {
        let Calls { send, claims, bills } = orders.get(number).unwrap_or(&no_calls);
        let invoices = invoices.get(number).copied().unwrap_or(0);
        let waiting = waiting.get(number).copied().unwrap_or(0);
        let commits = bills.iter().filter(|bill| bill.is_ok()).count();
        let has_arrived = send.is_some_and(Op::is_ok) || !claims.is_empty();
        let problem = match (invoices, waiting) {
            _ if send.is_none() => "exists, but was never sent",
            (0, 0) if has_arrived => "is lost: it has no invoice, and is not in the mailbox",
            (2.., _) => "has more than one invoice",
            (_, 2..) => "is in the mailbox more than once",
            (1, 1) => "has an invoice, but is still in the mailbox",
            (1, _) if bills.is_empty() => "has an invoice, but none of its transactions can have committed",
            _ if commits > invoices => "has fewer invoices than committed transactions",
            _ => continue,
        };
        problems.add(|| format!("order {number} {problem}"));
    }
}

/// How often each number occurs.
fn tally(numbers: impl Iterator<Item = u64>) -> BTreeMap<u64, usize> {
    let mut counts = BTreeMap::new();
    numbers.for_each(|number| *counts.entry(number).or_default() += 1);
    counts
}

fn check_order(orders: &BTreeMap<u64, Calls<'_>>, books: &Books, problems: &mut Problems) {
    let claims = || orders.values().flat_map(|calls| &calls.claims);
    let mut by_key: BTreeMap<&str, BTreeSet<(u64, u64)>> = BTreeMap::new();
    for Order { number, key, position } in claims().map(|claim| &claim.delivered.order).chain(&books.waiting) {
        by_key.entry(key).or_default().insert((*position, *number));
    }
    for Claim { operation, delivered, .. } in claims().filter(|claim| !claim.delivered.order.key.is_empty()) {
        let Order { number, key, position } = &delivered.order;
        let is_unbilled = |earlier: &u64| {
            orders.get(earlier).and_then(|calls| calls.bills.first()).is_none_or(|bill| bill.start > operation.end)
        };
        let mut predecessors = by_key[key.as_str()].range(..(*position, *number)).map(|(_, earlier)| *earlier);
        if let Some(earlier) = predecessors.find(is_unbilled) {
            let timing = describe_timing(operation);
            problems.add(|| format!("{timing} got order {number} before {earlier}, which has its key, was billed"));
        }
    }
}

fn check_attempts(calls: &Calls<'_>, consumers: &BTreeMap<u64, Lifetime>, problems: &mut Problems) {
    let Some(send) = calls.send else { return };
    // If two claims have the same count, one was released, and it may be the prefetched one.
    let counts = tally(calls.claims.iter().map(|claim| claim.delivered.delivery_count.into()));
    let is_lost_in_buffer =
        |claim: &&Claim<'_>| !claim.is_handed_out && counts[&claim.delivered.delivery_count.into()] == 1;
    for Claim { operation, consumer, delivered, .. } in &calls.claims {
        let Delivered { order, delivery_count, attempt } = delivered;
        let lost = calls.claims.iter().filter(is_lost_in_buffer);
        let excused = lost.filter(|lost| lost.delivered.delivery_count < *delivery_count).count();
        let may_have_lost_claim = |(other, lifetime): &(&u64, &Lifetime)| {
            *other != consumer && lifetime.start < operation.end && lifetime.end.is_none_or(|end| end > send.start)
        };
        let claims = (*delivery_count as usize).min(1 + consumers.iter().filter(may_have_lost_claim).count());
        let allowed = claims.saturating_sub(excused);
        if *attempt as usize > allowed {
            problems.add(|| {
                format!(
                    "{} got order {} as attempt {attempt}, but at most {allowed} can count: it was claimed at most {claims} times, \
                     and {excused} of these claims were prefetched and lost",
                    describe_timing(operation),
                    order.number
                )
            });
        }
    }
}
