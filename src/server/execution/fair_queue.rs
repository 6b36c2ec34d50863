//! A fair semaphore: shares a limited resource between principals, round robin. A permit is called a *turn*.
//!
//! Each principal has a queue, and the queues are served in turn. So a principal with many requests delays only its
//! own.

use std::{
    collections::{HashMap, VecDeque},
    sync::{Arc, Mutex, MutexGuard, PoisonError, mpsc},
};

use tokio::{
    sync::oneshot,
    time::{Instant, timeout_at},
};

/// A resource with a limited number of turns. Clones share the same queues.
#[derive(Clone)]
pub struct FairQueue(Arc<Shared>);

struct Shared {
    /// The maximum number of turns that one principal may have at once.
    per_principal: usize,
    state: Mutex<State>,
}

struct State {
    free: usize,
    /// How many turns each principal has now; those without any are not listed.
    in_use: HashMap<Arc<str>, usize>,
    /// Waiting requests by principal. The first principal that may have another turn is served next.
    queues: VecDeque<(Arc<str>, VecDeque<Waiter>)>,
    /// The number given to the last request.
    last_number: u64,
}

struct Waiter {
    number: u64,
    waker: Waker,
}

/// The channel by which a waiting task or thread gets its turn. If it has stopped waiting, the turn is dropped, and so given
/// back.
enum Waker {
    Task(oneshot::Sender<Turn>),
    Thread(mpsc::SyncSender<Turn>),
}

/// A turn. Dropping it gives it back.
pub struct Turn {
    shared: Arc<Shared>,
    principal: Arc<str>,
}

impl FairQueue {
    /// Makes a resource with `all` turns, of which a principal may have `per_principal` at once.
    pub fn new(all: usize, per_principal: usize) -> Self {
        let state = State { free: all, in_use: HashMap::new(), queues: VecDeque::new(), last_number: 0 };
        Self(Arc::new(Shared { per_principal, state: Mutex::new(state) }))
    }

    /// Waits for a turn; `None` if it does not come by the deadline.
    pub async fn turn(&self, principal: &str, deadline: Instant) -> Option<Turn> {
        let (sender, turn) = oneshot::channel();
        let _waiting = self.enter(principal, Waker::Task(sender));
        timeout_at(deadline, turn).await.ok()?.ok()
    }

    /// Like [`turn`](Self::turn), but blocks the thread.
    pub fn turn_blocking(&self, principal: &str, deadline: Instant) -> Option<Turn> {
        let (sender, turn) = mpsc::sync_channel(1);
        let _waiting = self.enter(principal, Waker::Thread(sender));
        turn.recv_timeout(deadline.saturating_duration_since(Instant::now())).ok()
    }

    /// Whether anybody waits for a turn.
    pub fn has_waiters(&self) -> bool {
        !self.0.state().queues.is_empty()
    }

    fn enter(&self, principal: &str, waker: Waker) -> QueueGuard<'_> {
        let number = {
            let mut state = self.0.state();
            state.last_number += 1;
            let waiter = Waiter { number: state.last_number, waker };
            match state.queues.iter_mut().find(|(owner, _)| **owner == *principal) {
                Some((_, queue)) => queue.push_back(waiter),
                None => state.queues.push_back((principal.into(), VecDeque::from([waiter]))),
            }
            state.last_number
        };
        self.0.serve();
        QueueGuard { shared: &self.0, number }
    }
}

impl Shared {
    fn state(&self) -> MutexGuard<'_, State> {
        // Nothing panics while it is locked.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Hands out the free turns.
    fn serve(self: &Arc<Self>) {
        loop {
            let next = self.state().pop_next(self.per_principal);
            let Some((principal, waker)) = next else { return };
            let turn = Turn { shared: Arc::clone(self), principal };
            // The lock must not be held here: if nobody takes the turn, dropping it locks the state again.
            match waker {
                Waker::Task(waiter) => drop(waiter.send(turn)),
                Waker::Thread(waiter) => drop(waiter.try_send(turn)),
            }
        }
    }
}

impl State {
    /// Takes the next request from the queues.
    fn pop_next(&mut self, per_principal: usize) -> Option<(Arc<str>, Waker)> {
        if self.free == 0 {
            return None;
        }
        let is_below_limit =
            |(principal, _): &(Arc<str>, _)| self.in_use.get(principal).is_none_or(|in_use| *in_use < per_principal);
        let first = self.queues.iter().position(is_below_limit)?;
        let (principal, mut queue) = self.queues.remove(first)?;
        let waiter = queue.pop_front()?;
        if !queue.is_empty() {
            self.queues.push_back((Arc::clone(&principal), queue));
        }
        self.free -= 1;
        *self.in_use.entry(Arc::clone(&principal)).or_default() += 1;
        Some((principal, waiter.waker))
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        {
            let mut state = self.shared.state();
            state.free += 1;
            if let Some(in_use) = state.in_use.get_mut(&self.principal) {
                *in_use -= 1;
                if *in_use == 0 {
                    state.in_use.remove(&self.principal);
                }
            }
        }
        self.shared.serve();
    }
}

/// A position in a queue. Dropping it leaves the queue.
struct QueueGuard<'a> {
    shared: &'a Shared,
    number: u64,
}

impl Drop for QueueGuard<'_> {
    fn drop(&mut self) {
        let removed_waiter = {
            let mut state = self.shared.state();
            let position = state.queues.iter().enumerate().find_map(|(queue_index, (_, queue))| {
                queue
                    .iter()
                    .position(|waiter| waiter.number == self.number)
                    .map(|waiter_index| (queue_index, waiter_index))
            });
            let removed_waiter = position
                .and_then(|(queue_index, waiter_index)| state.queues.get_mut(queue_index)?.1.remove(waiter_index));
            state.queues.retain(|(_, queue)| !queue.is_empty());
            removed_waiter
        };
        drop(removed_waiter);
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn soon() -> Instant {
        Instant::now() + Duration::from_secs(5)
    }

    /// Waits for a turn in a task, notes the name when it comes, and gives it back at once.
    async fn wait(
        turns: &FairQueue,
        principal: &'static str,
        served: &Arc<Mutex<Vec<&'static str>>>,
    ) -> tokio::task::JoinHandle<()> {
        let turns = turns.clone();
        let served = Arc::clone(served);
        let waiter = tokio::spawn(async move {
            let turn = turns.turn(principal, soon()).await;
            served.lock().unwrap().push(if turn.is_some() { principal } else { "late" });
        });
        tokio::task::yield_now().await;
        waiter
    }

    #[tokio::test(start_paused = true)]
    async fn principals_are_served_round_robin_however_many_requests_one_queues() {
        let turns = FairQueue::new(1, 1);
        let served = Arc::default();
        let first = turns.turn("ada", soon()).await.unwrap();
        let mut all = Vec::new();
        for principal in ["ada", "ada", "ada", "ada", "bob", "eve", "bob"] {
            all.push(wait(&turns, principal, &served).await);
        }
        assert!(turns.has_waiters() && served.lock().unwrap().is_empty());
        // A request that is cancelled leaves its queue.
        all.remove(1).abort();
        tokio::task::yield_now().await;
        drop(first);
        for waiter in all {
            waiter.await.unwrap();
        }
        assert_eq!(*served.lock().unwrap(), ["ada", "bob", "eve", "ada", "bob", "ada"]);
        assert!(!turns.has_waiters());
        assert!(turns.turn("ada", Instant::now()).await.is_some(), "all turns came back");
    }

    #[tokio::test(start_paused = true)]
    async fn the_per_principal_limit_applies_even_while_turns_are_free() {
        let turns = FairQueue::new(3, 2);
        let two = [turns.turn("ada", soon()).await, turns.turn("ada", soon()).await];
        assert!(two.iter().all(Option::is_some));
        assert!(turns.turn("ada", soon()).await.is_none(), "it does not come in time");
        let third = turns.turn("bob", soon()).await;
        assert!(third.is_some() && turns.turn("eve", soon()).await.is_none());
        drop(two);
        assert!(turns.turn("ada", soon()).await.is_some());
    }

    #[test]
    fn a_thread_waits_until_another_releases_its_turn() {
        let turns = FairQueue::new(1, 1);
        let turn = turns.turn_blocking("ada", soon()).unwrap();
        assert!(turns.turn_blocking("bob", Instant::now()).is_none());
        std::thread::scope(|threads| {
            let waiter =
                threads.spawn(|| turns.turn_blocking("bob", Instant::now() + Duration::from_secs(60)).is_some());
            while !turns.has_waiters() {
                std::thread::yield_now();
            }
            drop(turn);
            assert!(waiter.join().unwrap());
        });
    }
}
