//! Chooses the mailboxes that get metrics of their own. There can be any number of mailboxes, so these are the ones that an operator
//! would ask for: those that lead by recent losses, age, dead letters, parked mail, depth and traffic.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

use meshstore_api::{
    Result, limits,
    model::{health::Backlog, mailbox::MailboxStatus},
};
use meshstore_core::View;

use super::{
    Now,
    discarded::{self, Cause},
    status,
};

/// A mailbox with metrics.
#[derive(Debug)]
pub struct Metered {
    /// Its messages and discards.
    pub status: MailboxStatus,
    /// How many of its messages wait for a path.
    pub parked: u64,
    /// When it last dropped a message or missed a publication, in milliseconds since 1970.
    pub lost_at_ms: Option<u64>,
}

/// The mailboxes that lead by one measure, the first last.
struct Ranking(Vec<String>);

impl Ranking {
    fn by<'a>(measures: impl Iterator<Item = (&'a String, u64)>) -> Self {
        let mut ranked: Vec<_> = measures.filter(|(_, measure)| *measure > 0).collect();
        ranked.sort_by_key(|(_, measure)| Reverse(*measure));
        Self(ranked.into_iter().take(limits::METERED_MAILBOXES).rev().map(|(name, _)| name.clone()).collect())
    }
}

/// The chosen mailboxes, in order of their names. `traffic` has a measure for each mailbox that is being consumed.
pub fn choose(view: &View, now: Now, traffic: &BTreeMap<String, u64>) -> Result<Vec<Metered>> {
    let mut lost_at_ms: BTreeMap<String, u64> = BTreeMap::new();
    let mut expired_at_ms = BTreeMap::new();
    for cause in [Cause::Dropped, Cause::Missed, Cause::Expired] {
        let times = if cause == Cause::Expired { &mut expired_at_ms } else { &mut lost_at_ms };
        discarded::for_each_counter(view, cause, |mailbox, counter| {
            let latest = times.entry(mailbox.into()).or_default();
            *latest = counter.updated_at_ms.max(*latest);
            Ok(())
        })?;
    }
    let mut filled: Vec<(String, Backlog, u64)> = Vec::new();
    for name in status::readable_names(view, |_| true)? {
        let (backlog, counted) = (status::backlog(view, &name)?, status::count_by_state(view, &name, now)?);
        filled.push((name, backlog, counted.oldest_age_ms));
    }
    let by_value = |measures: &BTreeMap<String, u64>| Ranking::by(measures.iter().map(|(name, value)| (name, *value)));
    let mut rankings = [
        by_value(&lost_at_ms),
        Ranking::by(filled.iter().map(|(name, _, age_ms)| (name, *age_ms))),
        Ranking::by(filled.iter().map(|(name, backlog, _)| (name, backlog.dead_letters))),
        Ranking::by(filled.iter().map(|(name, backlog, _)| (name, backlog.parked))),
        Ranking::by(filled.iter().map(|(name, backlog, _)| (name, backlog.messages))),
        by_value(traffic),
        by_value(&expired_at_ms),
    ];
    let mut chosen = BTreeSet::new();
    for _ in 0..limits::METERED_MAILBOXES {
        for Ranking(names) in &mut rankings {
            chosen.extend(names.pop().filter(|_| chosen.len() < limits::METERED_MAILBOXES));
        }
    }
    let meter = |name: String| {
        let (status, parked) = (status::status(view, &name, now)?, status::backlog(view, &name)?.parked);
        Ok(Metered { status, parked, lost_at_ms: lost_at_ms.get(&name).copied() })
    };
    chosen.into_iter().map(meter).collect()
}
