//! Renews the leases of a client together, so that many cost one call and one log entry.
//!
//! The first lease that is due starts a round, and takes along all that are at least halfway to being due. Leases with the same time to
//! live are therefore soon in one round, and none is renewed more than twice as often as it needs.
//!
//! A round reports only successes. One lease can make it fail or keep it in conflict, so each lease must be ready to renew itself alone.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Mutex,
};

use futures_util::future::select_all;
use meshstore_api::{limits, proto::v1};
use tokio::{
    sync::oneshot,
    time::{Instant, timeout_at},
};

use super::clock::Timestamp;
use crate::{
    Client,
    transport::endpoints::{Preference, lock},
};

/// When a lease is to be renewed.
#[derive(Clone, Copy)]
pub(super) struct Schedule {
    /// From then on, the round of another lease takes it along.
    pub(super) earliest: Instant,
    pub(super) due_at: Instant,
    pub(super) expires_at: Instant,
}

/// The leases that wait for their next round, by id.
#[derive(Default)]
pub(crate) struct RenewalRounds(Mutex<BTreeMap<u64, Waiting>>);

struct Waiting {
    earliest: Instant,
    /// Gets the moment before the request that has renewed the lease.
    renewed: oneshot::Sender<Timestamp>,
}

/// Takes a lease out of the rounds when it is dropped.
struct Enrolment<'r> {
    rounds: &'r RenewalRounds,
    id: u64,
}

impl Drop for Enrolment<'_> {
    fn drop(&mut self) {
        lock(&self.rounds.0).remove(&self.id);
    }
}

impl RenewalRounds {
    /// Takes the leases for the round that `id` starts; `None` if another round has taken it already.
    fn take_with(&self, id: u64) -> Option<Vec<(u64, Waiting)>> {
        let mut waiting = lock(&self.0);
        let first = waiting.remove_entry(&id)?;
        let now = Instant::now();
        let others = waiting.extract_if(.., |_, lease| lease.earliest <= now);
        Some([first].into_iter().chain(others).take(limits::LEASES).collect())
    }
}

/// Waits for the next round, and returns when its request was sent. `None` if the lease is alone, or the round has not renewed it.
pub(super) async fn renew_with_others(client: &Client, id: u64, schedule: Schedule) -> Option<Timestamp> {
    let rounds = &client.shared.renewal_rounds;
    let (renewed, mut outcome) = oneshot::channel();
    lock(&rounds.0).insert(id, Waiting { earliest: schedule.earliest, renewed });
    let _enrolment = Enrolment { rounds, id };
    if let Ok(outcome) = timeout_at(schedule.due_at, &mut outcome).await {
        return outcome.ok();
    }
    if let Some(leases) = rounds.take_with(id).filter(|leases| leases.len() > 1) {
        // In a task of its own, since it renews leases of other handles, too.
        tokio::spawn(run_round(Client::new(client.shared.clone()), leases, schedule.expires_at));
    }
    outcome.await.ok()
}

/// Gives up as soon as one of the leases no longer waits for it, so that no retry renews a lease whose handle was dropped.
async fn run_round(client: Client, mut leases: Vec<(u64, Waiting)>, deadline: Instant) {
    let request = v1::KeepAliveRequest { ids: leases.iter().map(|(id, _)| *id).collect() };
    let sent_at = Timestamp::now(&client.shared.clock);
    let response = tokio::select! {
        biased;
        _ = select_all(leases.iter_mut().map(|(_, lease)| Box::pin(lease.renewed.closed()))) => return,
        response = client.call_until(deadline, Preference::Leader, request) => response,
    };
    let kept: BTreeSet<u64> = response.iter().flat_map(|response| &response.kept).map(|lease| lease.id).collect();
    for (_, lease) in leases.into_iter().filter(|(id, _)| kept.contains(id)) {
        let _ = lease.renewed.send(sent_at);
    }
}
