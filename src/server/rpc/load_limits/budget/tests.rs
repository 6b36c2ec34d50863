//! Tests of shares, overdrafts and waiting.

use futures_util::FutureExt as _;

use super::*;

const MIB: usize = 1 << 20;

fn budget() -> Arc<Budget> {
    Arc::new(Budget::new(1_024 * MIB, usize::MAX))
}

fn call(budget: &Arc<Budget>, name: &str) -> Memory {
    budget.admit(Owner::Principal(Principal::Service(name.into())), Stage::Handler).unwrap()
}

/// Makes calls of this size until one is refused.
fn fill(budget: &Arc<Budget>, name: &str, bytes: usize) -> Vec<Memory> {
    let admit = || budget.admit(Owner::Principal(Principal::Service(name.into())), Stage::Handler).ok();
    let next = || admit().filter(|call| call.reserve(Part::Request, bytes).is_ok());
    std::iter::from_fn(next).collect()
}

#[test]
fn large_calls_leave_room_for_small_ones_and_for_other_principals() {
    let budget = budget();
    let large = fill(&budget, "greedy", 16 * MIB);
    assert_eq!(large.len(), 17, "a quarter of the budget, and one call that overdraws");
    let small = fill(&budget, "greedy", MIB);
    assert!(!small.is_empty() && budget.held() <= 528 * MIB, "{} MiB", budget.held() / MIB);
    call(&budget, "modest").reserve(Part::Request, 100 * MIB).unwrap();
    drop((large, small));
    assert_eq!((budget.held(), budget.calls(), lock(&budget.ledger).accounts.len()), (0, 0, 0));
}

#[test]
fn many_greedy_principals_stay_within_the_budget_and_a_stranger_is_still_heard() {
    let budget = budget();
    let held: Vec<_> = (0..50).map(|number| fill(&budget, &number.to_string(), 10 * MIB)).collect();
    assert!(budget.held() <= 1_024 * MIB && !held[0].is_empty());
    call(&budget, "modest").reserve(Part::Answer, MIB).unwrap();
    let stranger = budget.admit(Owner::Stranger(1), Stage::Handler).unwrap();
    stranger.reserve(Part::Request, limits::STRANGER_BYTES).unwrap();
    assert!(matches!(stranger.reserve(Part::Request, limits::STRANGER_BYTES + 1), Err(Error::Refused(_))));
    assert!(budget.admit(Owner::Stranger(1), Stage::Handler).is_err());
    assert!(budget.admit(Owner::Stranger(2), Stage::Handler).is_ok());
}

#[test]
fn what_no_call_can_have_is_not_worth_a_retry() {
    let refused = call(&budget(), "a").reserve(Part::Request, 900 * MIB);
    assert!(matches!(&refused, Err(Error::Refused(why)) if why.contains("may have 896 MiB")), "{refused:?}");
}

#[test]
fn the_state_of_a_stream_never_overdraws() {
    let budget = budget();
    let stream = call(&budget, "a");
    assert!(stream.reserve(Part::State, 300 * MIB).is_err());
    stream.reserve(Part::Answer, 300 * MIB).unwrap();
    assert!(stream.reserve(Part::State, 300 * MIB).is_err());
    stream.reserve(Part::State, MIB).unwrap();
    let other = call(&budget, "a");
    assert!(other.reserve(Part::Answer, 300 * MIB).is_err());
    stream.count(Part::Answer, 0);
    other.reserve(Part::Answer, 300 * MIB).unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_call_waits_for_room_until_its_deadline() {
    let budget = budget();
    let first = call(&budget, "a");
    first.reserve(Part::Answer, 384 * MIB).unwrap();
    let second = call(&budget, "a");
    let soon = || Instant::now() + Duration::from_secs(1);
    let late = second.reserve_by(Part::Answer, 384 * MIB, soon()).await;
    assert!(matches!(late, Err(Error::ResourceExhausted { retry_after_ms: RETRY_AFTER_MS, .. })), "{late:?}");
    let mut waiting = std::pin::pin!(second.reserve_by(Part::Answer, 384 * MIB, soon()));
    assert!(waiting.as_mut().now_or_never().is_none());
    drop(first);
    waiting.await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_waiter_that_is_not_polled_does_not_hold_up_the_next() {
    let budget = budget();
    let large = fill(&budget, "a", 16 * MIB);
    let stalled = call(&budget, "a");
    let next = call(&budget, "a");
    let mut stalled = pin!(stalled.wait_for(Part::Answer, 100 * MIB));
    let mut next = pin!(next.reserve_by(Part::Answer, 100 * MIB, Instant::now() + Duration::from_secs(1)));
    assert!(stalled.as_mut().now_or_never().is_none() && next.as_mut().now_or_never().is_none());
    drop(large);
    next.await.unwrap();
}
