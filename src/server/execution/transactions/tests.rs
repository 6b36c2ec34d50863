//! Commits whose responses are lost, leaders that change, and timeouts, tested on the real core in memory.

use std::{collections::BTreeMap, ops::Bound};

use bytes::Bytes;
use meshstore_api::{
    error::{Cause, Fault},
    model::{
        Outcome, Principal, ReadStamp, Refusal,
        document::{Declaration, IndexSpec, Modification},
        proposal::{Action, Batch, Guards, Proposal},
        session::Attempt,
    },
};
use meshstore_core::{Base, State, scope::Account, view::Source};
use meshstore_domain::{
    Write,
    documents::{self, access::Actor},
    mesh::state as values,
};
use meshstore_node::Request;

use super::{expiry::SWEEP_INTERVAL, *};
use crate::execution::{Caller, Decision, DependsOn, Proposed, change};

#[derive(Clone, Default)]
struct Pairs(BTreeMap<Bytes, Bytes>);

impl Base for Pairs {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, Fault> {
        Ok(self.0.get(key).cloned())
    }

    fn range(&self, start: &[u8], end: Option<&[u8]>, limit: usize) -> Result<Vec<(Bytes, Bytes)>, Fault> {
        let within = self.0.range::<[u8], _>((Bound::Included(start), end.map_or(Bound::Unbounded, Bound::Excluded)));
        Ok(within.take(limit).map(|(key, value)| (key.clone(), value.clone())).collect())
    }

    fn write(&mut self, _: u64, pairs: Vec<(Bytes, Option<Bytes>)>) -> Result<(), Fault> {
        for (key, value) in pairs {
            match value {
                Some(value) => self.0.insert(key, value),
                None => self.0.remove(&key),
            };
        }
        Ok(())
    }
}

impl Source for Pairs {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>> {
        Ok(self.0.get(key).cloned())
    }

    fn range(&self, start: &[u8], end: Option<&[u8]>, limit: usize) -> Result<Vec<(Bytes, Bytes)>> {
        Ok(Base::range(self, start, end, limit).unwrap())
    }

    fn fault(&self, fault: Fault) -> Error {
        panic!("{fault}")
    }
}

/// What happens to the next proposal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ProposalOutcome {
    /// It is applied and acknowledged.
    Acknowledged,
    /// It is applied, but the response is lost.
    ResponseLost,
    /// It is still in flight when the caller gives up.
    Delayed,
    /// It is certainly not applied.
    Refused,
    /// It is still on its way, and the caller has been dropped.
    Abandoned,
}

struct Store {
    state: State,
    pairs: Pairs,
    term: u64,
    numbers: u128,
    injected_outcomes: VecDeque<ProposalOutcome>,
    delayed: Vec<Proposal>,
    /// The older state that this node shows until it has caught up as a new leader.
    stale_state: Option<(u64, Pairs)>,
}

/// A cluster of one node.
struct SingleNode(Mutex<Store>);

impl SingleNode {
    fn new() -> Self {
        let state = State::default();
        let pairs = Pairs::default();
        let injected_outcomes = VecDeque::new();
        let delayed = vec![];
        let one = Self(Mutex::new(Store {
            state,
            pairs,
            term: 1,
            numbers: 0,
            injected_outcomes,
            delayed,
            stale_state: None,
        }));
        let open = one.apply(proposal(None, Guards::default(), Action::OpenSession { ttl_ms: 60_000 }));
        assert!(matches!(open, Outcome::Applied { revision: 1, .. }));
        one
    }

    fn apply(&self, proposal: Proposal) -> Outcome {
        let mut store = lock(&self.0);
        let Store { state, pairs, .. } = &mut *store;
        let batch = Batch { log_time_ms: 0, wall_ms: 0, proposals: vec![proposal] };
        state.apply(pairs, &batch).unwrap().outcomes.remove(0)
    }

    /// Handles a proposal with the next injected outcome.
    async fn submit(&self, proposal: Proposal) -> Result<Outcome> {
        let injected = lock(&self.0).injected_outcomes.pop_front();
        match injected {
            None | Some(ProposalOutcome::Acknowledged) => Ok(self.apply(proposal)),
            Some(ProposalOutcome::ResponseLost) => {
                self.apply(proposal);
                Err(unknown())
            }
            Some(ProposalOutcome::Refused) => Err(Error::unavailable(Cause::NoLeader, "no leader")),
            Some(ProposalOutcome::Delayed) => {
                lock(&self.0).delayed.push(proposal);
                Err(unknown())
            }
            Some(ProposalOutcome::Abandoned) => {
                lock(&self.0).delayed.push(proposal);
                std::future::pending().await
            }
        }
    }

    fn next(&self, injected: ProposalOutcome) {
        lock(&self.0).injected_outcomes.push_back(injected);
    }

    /// Simulates that another node led in between, so that this one leads in a new term.
    fn new_term(&self) {
        lock(&self.0).term += 1;
    }

    fn value(&self, key: &str) -> Option<Bytes> {
        values::get(&self.local_view().unwrap(), key).ok().map(|stored| stored.value)
    }

    fn put(&self, key: &str, value: &str) {
        let write = values::put(key, value.to_owned().into()).unwrap();
        self.apply(proposal(None, Guards::default(), Action::Transact(write.transaction)));
    }
}

fn proposal(attempt: Option<Attempt>, guards: Guards, action: Action) -> Proposal {
    Proposal { principal: "ada".into(), call: attempt.map(Into::into), guards, action }
}

fn unknown() -> Error {
    Error::Unknown("nobody answered".into())
}

impl Core for SingleNode {
    fn local_view(&self) -> Result<View> {
        let store = lock(&self.0);
        let newest = || (store.state.meta().revision, store.pairs.clone());
        let (revision, pairs) = store.stale_state.clone().unwrap_or_else(newest);
        Ok(View::new(revision, Box::new(pairs)))
    }

    fn is_current(&self) -> bool {
        lock(&self.0).stale_state.is_none()
    }

    async fn read(&self, _: ReadMode, revision: Option<u64>, _: Instant) -> Result<(View, ReadStamp)> {
        lock(&self.0).stale_state = None;
        let view = self.local_view()?;
        assert!(revision.is_none_or(|revision| revision == view.revision()), "no older one is kept here");
        Ok((view, ReadStamp::default()))
    }

    async fn propose(&self, request: Request, _: Instant) -> Result<Proposed> {
        let Request { attempt, guards, transaction, .. } = request;
        self.submit(proposal(attempt, guards, Action::Transact(transaction))).await.map(Proposed::from)
    }

    async fn refuse(&self, _: String, attempt: Attempt, reason: String, _: Instant) -> Result<Outcome> {
        self.submit(proposal(Some(attempt), Guards::default(), Action::Refuse { reason })).await
    }

    fn accounts(&self, requested: &[ScopeId]) -> (u64, Vec<Option<Account>>) {
        (0, vec![None; requested.len()])
    }

    fn keep_for_pages(&self, _view: &View) {}

    fn is_healthy(&self) -> bool {
        true
    }
}

impl TransactionHost for SingleNode {
    fn id(&self) -> u64 {
        7
    }

    fn leads(&self) -> Option<u64> {
        Some(lock(&self.0).term)
    }

    fn id_parts(&self) -> (u64, u128) {
        let mut store = lock(&self.0);
        store.numbers += 1;
        (0, store.numbers)
    }

    fn scopes(&self, requested: &[ScopeId]) -> (u32, Vec<Option<Scope>>) {
        let store = lock(&self.0);
        let meta = store.state.meta();
        (meta.last_scope, requested.iter().map(|scope| meta.scopes.get(scope).copied()).collect())
    }
}

fn soon() -> Instant {
    Instant::now() + Duration::from_secs(5)
}

fn caller(sequence: u64, attempt: u32) -> Caller {
    let attempt = Attempt { session: 1, sequence, answered_below: 1, attempt, request: None };
    Caller { attempt: Some(attempt), ..Caller::new("ada".into(), soon()) }
}

fn without_session() -> Caller {
    Caller { attempt: None, ..caller(1, 1) }
}

async fn put(transactions: &Transactions, host: &SingleNode, id: &str, key: &str, value: &str) -> Result<Outcome> {
    let write = values::put(key, value.to_owned().into()).unwrap();
    let principal = "ada".into();
    let guards = Guards::default();
    let request = Request { guards, ..Request::new(principal, Vec::new(), write.transaction) };
    transactions
        .begin_call(host, id, "ada", None, soon())
        .await?
        .propose(request, soon())
        .await
        .map(|proposed| proposed.outcome)
}

/// Begins a transaction that writes `key`.
async fn begin_with_write(transactions: &Transactions, host: &SingleNode, key: &str) -> String {
    let id = transactions.begin(host, "ada", Options::default(), soon()).await.unwrap().id;
    put(transactions, host, &id, key, "written").await.unwrap();
    id
}

fn aborted<T: std::fmt::Debug>(result: Result<T>) -> String {
    match result {
        Err(Error::TransactionAborted(reason)) => reason,
        other => panic!("{other:?}"),
    }
}

#[tokio::test]
async fn a_retried_commit_gets_the_result_whose_response_was_lost() {
    for new_term in [false, true] {
        let transactions = Transactions::default();
        let host = SingleNode::new();
        let id = begin_with_write(&transactions, &host, "key").await;
        host.next(ProposalOutcome::ResponseLost);
        assert_eq!(
            transactions.commit_transaction(&host, caller(1, 1), &id, CommitOptions::default()).await,
            Err(unknown())
        );
        host.put("key", "overwritten");
        if new_term {
            host.new_term();
        }
        assert_eq!(transactions.commit_transaction(&host, caller(1, 2), &id, CommitOptions::default()).await, Ok(2));
        assert_eq!(transactions.commit_transaction(&host, caller(1, 3), &id, CommitOptions::default()).await, Ok(2));
        assert_eq!(host.value("key").unwrap(), "overwritten", "it was not done again");
    }
}

#[tokio::test]
async fn an_in_doubt_commit_is_completed_by_its_leader_and_aborted_by_a_new_one() {
    for new_term in [false, true] {
        for injected in [ProposalOutcome::Delayed, ProposalOutcome::Abandoned] {
            let transactions = Transactions::default();
            let host = SingleNode::new();
            let id = begin_with_write(&transactions, &host, "key").await;
            host.next(injected);
            let first = tokio::time::timeout(
                Duration::ZERO,
                transactions.commit_transaction(&host, caller(1, 1), &id, CommitOptions::default()),
            )
            .await;
            assert!(matches!(first, Err(_) | Ok(Err(Error::Unknown(_)))), "{first:?}");
            if new_term {
                host.new_term();
                assert!(
                    aborted(transactions.commit_transaction(&host, caller(1, 2), &id, CommitOptions::default()).await)
                        .contains("lost with its leader")
                );
            } else {
                assert_eq!(
                    transactions.commit_transaction(&host, caller(1, 2), &id, CommitOptions::default()).await,
                    Ok(2)
                );
            }
            let late = lock(&host.0).delayed.remove(0);
            let late = host.apply(late);
            match new_term {
                true => assert!(matches!(late, Outcome::Refused { refusal: Refusal::Layer(_), .. }), "{late:?}"),
                false => assert!(matches!(late, Outcome::Applied { revision: 2, .. }), "{late:?}"),
            }
            assert_eq!(host.value("key").is_some(), !new_term);
        }
    }
}

/// Begins a transaction whose commit is delayed until another write has changed what it read.
async fn overtaken_in_doubt(transactions: &Transactions, host: &SingleNode) -> String {
    host.put("key", "0");
    let id = transactions.begin(host, "ada", Options::default(), soon()).await.unwrap().id;
    let inside = transactions.begin_call(host, &id, "ada", None, soon()).await.unwrap();
    values::get(&inside.local_view().unwrap(), "key").unwrap();
    drop(inside);
    put(transactions, host, &id, "key", "1").await.unwrap();
    host.next(ProposalOutcome::Delayed);
    assert_eq!(
        transactions.commit_transaction(host, caller(1, 1), &id, CommitOptions::default()).await,
        Err(unknown())
    );
    host.put("key", "2");
    id
}

#[tokio::test]
async fn an_abort_whose_response_was_lost_is_still_an_abort() {
    for injected in [ProposalOutcome::ResponseLost, ProposalOutcome::Delayed] {
        let transactions = Transactions::default();
        let host = SingleNode::new();
        let id = overtaken_in_doubt(&transactions, &host).await;
        host.next(ProposalOutcome::Acknowledged);
        host.next(injected);
        assert_eq!(
            transactions.commit_transaction(&host, caller(1, 2), &id, CommitOptions::default()).await,
            Err(unknown())
        );
        let reason = aborted(transactions.commit_transaction(&host, caller(1, 3), &id, CommitOptions::default()).await);
        assert!(reason.contains("state key was changed by others"), "{reason}");
        assert_eq!(host.value("key").unwrap(), "2");
    }
}

#[tokio::test]
async fn a_repeated_commit_fails_as_its_first_attempt_did() {
    let transactions = Transactions::default();
    let host = SingleNode::new();
    let id = begin_with_write(&transactions, &host, "key").await;
    for attempt in 1..=2 {
        let fenced = Caller { fence: Some(Fence { lock: "lost".into(), token: 1 }), ..caller(1, attempt) };
        let result = transactions.commit_transaction(&host, fenced, &id, CommitOptions::default()).await;
        assert!(matches!(result, Err(Error::Fenced { .. })), "{result:?}");
    }
    assert!(
        aborted(transactions.commit_transaction(&host, caller(2, 1), &id, CommitOptions::default()).await)
            .contains("its commit was refused")
    );
}

#[tokio::test]
async fn an_in_doubt_commit_that_was_aborted_by_a_conflict_is_never_applied_later() {
    let transactions = Transactions::default();
    let host = SingleNode::new();
    let id = overtaken_in_doubt(&transactions, &host).await;
    let reason = aborted(transactions.commit_transaction(&host, caller(1, 2), &id, CommitOptions::default()).await);
    assert!(reason.contains("state key was changed by others"), "{reason}");
    let late = lock(&host.0).delayed.remove(0);
    assert!(matches!(host.apply(late), Outcome::Refused { refusal: Refusal::Layer(_), .. }));
    assert_eq!(
        aborted(transactions.commit_transaction(&host, caller(1, 3), &id, CommitOptions::default()).await),
        reason
    );
    assert_eq!(host.value("key").unwrap(), "2");
}

#[tokio::test]
async fn without_a_session_an_in_doubt_commit_stays_unknown() {
    let transactions = Transactions::default();
    let host = SingleNode::new();
    let id = begin_with_write(&transactions, &host, "key").await;
    host.next(ProposalOutcome::ResponseLost);
    assert_eq!(
        transactions.commit_transaction(&host, without_session(), &id, CommitOptions::default()).await,
        Err(unknown())
    );
    for result in [
        transactions.commit_transaction(&host, without_session(), &id, CommitOptions::default()).await,
        transactions.commit_transaction(&host, caller(1, 1), &id, CommitOptions::default()).await,
    ] {
        assert!(matches!(result, Err(Error::Unknown(_))), "{result:?}");
    }
    assert!(matches!(transactions.rollback(&host, caller(1, 1), &id).await, Err(Error::InvalidArgument { .. })));
    assert!(put(&transactions, &host, &id, "key", "again").await.is_err());
    host.new_term();
    assert!(
        aborted(transactions.commit_transaction(&host, without_session(), &id, CommitOptions::default()).await)
            .contains("unless another commit")
    );
}

#[tokio::test]
async fn a_transaction_stays_open_after_a_definite_refusal_of_its_commit() {
    let transactions = Transactions::default();
    let host = SingleNode::new();
    let id = begin_with_write(&transactions, &host, "key").await;
    host.next(ProposalOutcome::Refused);
    assert!(matches!(
        transactions.commit_transaction(&host, caller(1, 1), &id, CommitOptions::default()).await,
        Err(Error::Unavailable { .. })
    ));
    put(&transactions, &host, &id, "other", "written").await.unwrap();
    let unknown_session =
        Caller { attempt: caller(1, 1).attempt.map(|a| Attempt { session: 99, ..a }), ..caller(1, 1) };
    assert_eq!(
        transactions.commit_transaction(&host, unknown_session, &id, CommitOptions::default()).await,
        Err(Error::SessionExpired { session: 99 })
    );
    assert_eq!(transactions.commit_transaction(&host, caller(1, 2), &id, CommitOptions::default()).await, Ok(2));
    assert!(host.value("other").is_some());
}

#[tokio::test(start_paused = true)]
async fn expired_transactions_are_released_without_further_calls() {
    let transactions = Transactions::default();
    let host = SingleNode::new();
    let id = begin_with_write(&transactions, &host, "key").await;
    let in_doubt = begin_with_write(&transactions, &host, "doubt").await;
    host.next(ProposalOutcome::ResponseLost);
    assert_eq!(
        transactions.commit_transaction(&host, caller(1, 1), &in_doubt, CommitOptions::default()).await,
        Err(unknown())
    );
    assert!(transactions.open() == 2 && transactions.shared.bytes.load(Ordering::Relaxed) > 0);
    let sweeper = transactions.clone().run(SingleNode::new());
    let half = Duration::from_millis(limits::TRANSACTION_TIMEOUT_DEFAULT_MS / 2);
    tokio::time::timeout(half, sweeper).await.unwrap_err();
    assert_eq!(transactions.open(), 2);
    let sweeper = transactions.clone().run(SingleNode::new());
    tokio::time::timeout(half + 2 * SWEEP_INTERVAL, sweeper).await.unwrap_err();
    assert_eq!((transactions.open(), transactions.shared.bytes.load(Ordering::Relaxed)), (0, 0));
    let timed_out = "it timed out after 30000 ms; nothing of it was written";
    assert_eq!(aborted(put(&transactions, &host, &id, "key", "late").await), timed_out);
    assert_eq!(
        aborted(transactions.commit_transaction(&host, caller(2, 1), &id, CommitOptions::default()).await),
        timed_out
    );
    assert_eq!(
        transactions.commit_transaction(&host, caller(1, 2), &in_doubt, CommitOptions::default()).await,
        Ok(2),
        "the state knows what became of it"
    );
}

#[tokio::test(start_paused = true)]
async fn an_unapplied_in_doubt_commit_is_reported_as_aborted_after_the_timeout() {
    let transactions = Transactions::default();
    let host = SingleNode::new();
    let id = begin_with_write(&transactions, &host, "key").await;
    host.next(ProposalOutcome::Delayed);
    assert_eq!(
        transactions.commit_transaction(&host, caller(1, 1), &id, CommitOptions::default()).await,
        Err(unknown())
    );
    let sweeper = transactions.clone().run(SingleNode::new());
    let time = Duration::from_millis(limits::TRANSACTION_TIMEOUT_DEFAULT_MS) + 2 * SWEEP_INTERVAL;
    tokio::time::timeout(time, sweeper).await.unwrap_err();
    assert!(
        matches!(
            transactions.commit_transaction(&host, caller(2, 1), &id, CommitOptions::default()).await,
            Err(Error::InvalidArgument { .. })
        ),
        "not its own call"
    );
    let reason = aborted(transactions.commit_transaction(&host, caller(1, 2), &id, CommitOptions::default()).await);
    assert!(reason.contains("it timed out before its commit was finished; nothing of it was written"), "{reason}");
    let late = lock(&host.0).delayed.remove(0);
    assert!(matches!(host.apply(late), Outcome::Refused { refusal: Refusal::Layer(_), .. }), "and never will be");
    assert_eq!(aborted(put(&transactions, &host, &id, "key", "late").await), reason);
    assert_eq!(host.value("key"), None);
}

#[tokio::test]
async fn a_call_waits_for_the_previous_call_until_its_deadline() {
    let transactions = Transactions::default();
    let host = SingleNode::new();
    let id = begin_with_write(&transactions, &host, "key").await;
    let first = transactions.begin_call(&host, &id, "ada", None, soon()).await.unwrap();
    let second = transactions.begin_call(&host, &id, "ada", None, Instant::now()).await;
    assert!(matches!(second.map(drop), Err(Error::DeadlineExceeded { may_have_applied: false, .. })));
    drop(first);
    transactions.begin_call(&host, &id, "ada", None, soon()).await.unwrap();
}

#[tokio::test]
async fn a_new_leader_decides_nothing_until_it_has_all_acknowledged_writes() {
    let one = SingleNode::new();
    one.put("a", "1");
    let revision = one.local_view().unwrap().revision();
    let pairs = lock(&one.0).pairs.clone();
    one.put("b", "1");
    lock(&one.0).stale_state = Some((revision, pairs));
    // The guards cover the records that were found, not those that were missing.
    let decide = |view: &View| {
        let found = ["a", "b"].into_iter().filter(|key| values::get(view, key).is_ok()).count();
        Ok(Decision { write: Some(values::put("found", found.to_string().into())?), found })
    };
    let done = change(&one, without_session(), DependsOn::View, decide).await.unwrap();
    assert_eq!((done.found, one.value("found").as_deref()), (Some(2), Some(b"2".as_slice())));
}

#[tokio::test]
async fn a_transient_error_on_a_retry_does_not_close_the_call() {
    let host = SingleNode::new();
    let write = || values::put("key", "value".into()).map(|write| Decision { write: Some(write), found: () });
    let busy = || Error::ResourceExhausted {
        cause: Cause::Overloaded,
        reason: "an index is being built".into(),
        retry_after_ms: 200,
    };
    let first = change(&host, caller(1, 2), DependsOn::View, |_| Err::<Decision<()>, _>(busy())).await;
    assert_eq!(first.err(), Some(busy()));
    assert_eq!(change(&host, caller(1, 3), DependsOn::View, |_| write()).await.unwrap().revision, 2);
    // A final error closes the call: it cannot succeed later.
    let wrong = || Error::invalid("key", "", "wrong");
    assert_eq!(
        change(&host, caller(2, 2), DependsOn::View, |_| Err::<Decision<()>, _>(wrong())).await.err(),
        Some(wrong())
    );
    assert!(change(&host, caller(2, 3), DependsOn::View, |_| write()).await.is_err());
}

/// Whether an upsert that found no open ticket of Ada is still applied after another update.
fn upsert_survives(filter: &str, update: &str) -> bool {
    const TICKETS: &str = "tickets";
    let node = SingleNode::new();
    let actor = Actor::new(&Principal::Anonymous, "desk").unwrap();
    let apply = |write: Option<Write>| {
        let Write { guards, transaction, .. } = write.unwrap();
        let guards = Guards { compares: guards, ..Guards::default() };
        matches!(node.apply(proposal(None, guards, Action::Transact(transaction))), Outcome::Applied { .. })
    };
    let upsert = |filter: &str, update: &str, new_id: &str| {
        let modification = Modification {
            filter: filter.into(),
            update: update.into(),
            upsert: true,
            new_id: new_id.into(),
            ..Modification::default()
        };
        documents::write::update(&node.local_view().unwrap(), &actor, TICKETS, &modification).unwrap().0
    };
    let declaration = Declaration { indexes: Some(vec![IndexSpec::ascending("by")]), ..Declaration::default() };
    let view = node.local_view().unwrap();
    assert!(apply(documents::collection::declare_collection(&view, &actor, TICKETS, &declaration, true).unwrap().0));
    assert!(apply(upsert(r#"{"by": "ada"}"#, r#"{"state": "closed"}"#, "first")));
    assert!(apply(upsert(r#"{"by": "bob"}"#, r#"{"state": "open"}"#, "second")));

    let decided = upsert(r#"{"by": "ada", "state": "open"}"#, r#"{"seen": true}"#, "ours");
    assert!(apply(upsert(filter, update, "theirs")));
    apply(decided)
}

#[test]
fn an_upsert_races_only_with_writes_in_its_index_range() {
    assert!(upsert_survives(r#"{"by": "bob"}"#, r#"{"state": "closed"}"#), "an update outside of the range");
    assert!(upsert_survives(r#"{"by": "eve"}"#, r#"{"state": "open"}"#), "an insert outside of it");
    assert!(!upsert_survives(r#"{"by": "ada"}"#, r#"{"state": "open"}"#), "a document in it begins to match");
    assert!(!upsert_survives(r#"{"by": "bob"}"#, r#"{"by": "ada"}"#), "a document moves into it");
    assert!(!upsert_survives(r#"{"by": "ada", "state": "open"}"#, r#"{"seen": true}"#), "a match is inserted");
}
