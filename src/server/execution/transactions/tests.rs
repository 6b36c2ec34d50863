//! Commits whose responses are lost, leaders that change, and timeouts, tested on the real core in memory.

use std::{collections::BTreeMap, ops::Bound};

use bytes::Bytes;
use meshstore_api::{
    error::Fault,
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
use crate::execution::{Caller, Decision, change};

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
enum Fate {
    /// It is applied and acknowledged.
    Answered,
    /// It is applied, but the response is lost.
    Unanswered,
    /// It is still on its way when the caller gives up.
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
    fates: VecDeque<Fate>,
    delayed: Vec<Proposal>,
    /// The older state that this node shows until it has caught up as a new leader.
    behind: Option<(u64, Pairs)>,
}

/// A cluster of one node.
struct SingleNode(Mutex<Store>);

impl SingleNode {
    fn new() -> Self {
        let state = State::default();
        let pairs = Pairs::default();
        let fates = VecDeque::new();
        let delayed = vec![];
        let one = Self(Mutex::new(Store { state, pairs, term: 1, numbers: 0, fates, delayed, behind: None }));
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

    /// Lets a proposal meet the next fate.
    async fn submit(&self, proposal: Proposal) -> Result<Outcome> {
        let fate = lock(&self.0).fates.pop_front();
        match fate {
            None | Some(Fate::Answered) => Ok(self.apply(proposal)),
            Some(Fate::Unanswered) => {
                self.apply(proposal);
                Err(unknown())
            }
            Some(Fate::Refused) => Err(Error::Unavailable { reason: "no leader".into(), leader: None }),
            Some(Fate::Delayed) => {
                lock(&self.0).delayed.push(proposal);
                Err(unknown())
            }
            Some(Fate::Abandoned) => {
                lock(&self.0).delayed.push(proposal);
                std::future::pending().await
            }
        }
    }

    fn next(&self, fate: Fate) {
        lock(&self.0).fates.push_back(fate);
    }

    /// Simulates that another node led in between, so that this one leads in a new term.
    fn leads_anew(&self) {
        lock(&self.0).term += 1;
    }

    fn value(&self, key: &str) -> Option<Bytes> {
        values::get(&self.at_hand().unwrap(), key).ok().map(|stored| stored.value)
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
    fn at_hand(&self) -> Result<View> {
        let store = lock(&self.0);
        let newest = || (store.state.meta().revision, store.pairs.clone());
        let (revision, pairs) = store.behind.clone().unwrap_or_else(newest);
        Ok(View::new(revision, Box::new(pairs)))
    }

    fn is_current(&self) -> bool {
        lock(&self.0).behind.is_none()
    }

    async fn read(&self, _: ReadMode, revision: Option<u64>, _: Instant) -> Result<(View, ReadStamp)> {
        lock(&self.0).behind = None;
        let view = self.at_hand()?;
        assert!(revision.is_none_or(|revision| revision == view.revision()), "no older one is kept here");
        Ok((view, ReadStamp::default()))
    }

    async fn propose(&self, request: Request, _: Instant) -> Result<Outcome> {
        let Request { attempt, guards, transaction, .. } = request;
        self.submit(proposal(attempt, guards, Action::Transact(transaction))).await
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

    async fn require(&self, _: u32, _: Instant) -> Result<()> {
        Ok(())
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
    Caller { principal: "ada".into(), attempt: Some(attempt), deadline: soon(), fence: None, slip: None, permit: None }
}

fn without_session() -> Caller {
    Caller { attempt: None, ..caller(1, 1) }
}

async fn put(all: &Transactions, host: &SingleNode, id: &str, key: &str, value: &str) -> Result<Outcome> {
    let write = values::put(key, value.to_owned().into()).unwrap();
    let principal = "ada".into();
    let guards = Guards::default();
    let request = Request { principal, attempt: None, guards, transaction: write.transaction, permit: None };
    all.begin_call(host, id, "ada", None, soon()).await?.propose(request, soon()).await
}

/// Begins a transaction that writes `key`.
async fn begun(all: &Transactions, host: &SingleNode, key: &str) -> String {
    let id = all.begin(host, "ada", Options::default(), soon()).await.unwrap().id;
    put(all, host, &id, key, "written").await.unwrap();
    id
}

fn aborted<T: std::fmt::Debug>(answer: Result<T>) -> String {
    match answer {
        Err(Error::TransactionAborted(why)) => why,
        other => panic!("{other:?}"),
    }
}

#[tokio::test]
async fn a_commit_whose_answer_was_lost_is_answered_when_it_is_repeated() {
    for leads_anew in [false, true] {
        let all = Transactions::default();
        let host = SingleNode::new();
        let id = begun(&all, &host, "key").await;
        host.next(Fate::Unanswered);
        assert_eq!(all.commit_transaction(&host, caller(1, 1), &id, false).await, Err(unknown()));
        host.put("key", "overwritten");
        if leads_anew {
            host.leads_anew();
        }
        assert_eq!(all.commit_transaction(&host, caller(1, 2), &id, false).await, Ok(2));
        assert_eq!(all.commit_transaction(&host, caller(1, 3), &id, false).await, Ok(2));
        assert_eq!(host.value("key").unwrap(), "overwritten", "it was not done again");
    }
}

#[tokio::test]
async fn a_commit_that_may_come_later_is_made_by_who_keeps_it_and_closed_by_another() {
    for leads_anew in [false, true] {
        for fate in [Fate::Delayed, Fate::Abandoned] {
            let all = Transactions::default();
            let host = SingleNode::new();
            let id = begun(&all, &host, "key").await;
            host.next(fate);
            let first =
                tokio::time::timeout(Duration::ZERO, all.commit_transaction(&host, caller(1, 1), &id, false)).await;
            assert!(matches!(first, Err(_) | Ok(Err(Error::Unknown(_)))), "{first:?}");
            if leads_anew {
                host.leads_anew();
                assert!(
                    aborted(all.commit_transaction(&host, caller(1, 2), &id, false).await)
                        .contains("lost with its leader")
                );
            } else {
                assert_eq!(all.commit_transaction(&host, caller(1, 2), &id, false).await, Ok(2));
            }
            let late = lock(&host.0).delayed.remove(0);
            let late = host.apply(late);
            match leads_anew {
                true => assert!(matches!(late, Outcome::Refused { refusal: Refusal::Layer(_), .. }), "{late:?}"),
                false => assert!(matches!(late, Outcome::Applied { revision: 2, .. }), "{late:?}"),
            }
            assert_eq!(host.value("key").is_some(), !leads_anew);
        }
    }
}

/// Begins a transaction whose commit is delayed until another write has changed what it read.
async fn overtaken_in_doubt(all: &Transactions, host: &SingleNode) -> String {
    host.put("key", "0");
    let id = all.begin(host, "ada", Options::default(), soon()).await.unwrap().id;
    let inside = all.begin_call(host, &id, "ada", None, soon()).await.unwrap();
    values::get(&inside.at_hand().unwrap(), "key").unwrap();
    drop(inside);
    put(all, host, &id, "key", "1").await.unwrap();
    host.next(Fate::Delayed);
    assert_eq!(all.commit_transaction(host, caller(1, 1), &id, false).await, Err(unknown()));
    host.put("key", "2");
    id
}

#[tokio::test]
async fn an_abort_whose_answer_was_lost_is_still_an_abort() {
    for fate in [Fate::Unanswered, Fate::Delayed] {
        let all = Transactions::default();
        let host = SingleNode::new();
        let id = overtaken_in_doubt(&all, &host).await;
        host.next(Fate::Answered);
        host.next(fate);
        assert_eq!(all.commit_transaction(&host, caller(1, 2), &id, false).await, Err(unknown()));
        let why = aborted(all.commit_transaction(&host, caller(1, 3), &id, false).await);
        assert!(why.contains("state key was changed by others"), "{why}");
        assert_eq!(host.value("key").unwrap(), "2");
    }
}

#[tokio::test]
async fn a_repeated_commit_fails_as_its_first_attempt_did() {
    let all = Transactions::default();
    let host = SingleNode::new();
    let id = begun(&all, &host, "key").await;
    for attempt in 1..=2 {
        let fenced = Caller { fence: Some(Fence { lock: "lost".into(), token: 1 }), ..caller(1, attempt) };
        let answer = all.commit_transaction(&host, fenced, &id, false).await;
        assert!(matches!(answer, Err(Error::Fenced { .. })), "{answer:?}");
    }
    assert!(aborted(all.commit_transaction(&host, caller(2, 1), &id, false).await).contains("its commit was refused"));
}

#[tokio::test]
async fn one_that_was_overtaken_after_an_attempt_in_doubt_never_comes_later() {
    let all = Transactions::default();
    let host = SingleNode::new();
    let id = overtaken_in_doubt(&all, &host).await;
    let why = aborted(all.commit_transaction(&host, caller(1, 2), &id, false).await);
    assert!(why.contains("state key was changed by others"), "{why}");
    let late = lock(&host.0).delayed.remove(0);
    assert!(matches!(host.apply(late), Outcome::Refused { refusal: Refusal::Layer(_), .. }));
    assert_eq!(aborted(all.commit_transaction(&host, caller(1, 3), &id, false).await), why);
    assert_eq!(host.value("key").unwrap(), "2");
}

#[tokio::test]
async fn without_a_session_nobody_claims_to_know() {
    let all = Transactions::default();
    let host = SingleNode::new();
    let id = begun(&all, &host, "key").await;
    host.next(Fate::Unanswered);
    assert_eq!(all.commit_transaction(&host, without_session(), &id, false).await, Err(unknown()));
    for answer in [
        all.commit_transaction(&host, without_session(), &id, false).await,
        all.commit_transaction(&host, caller(1, 1), &id, false).await,
    ] {
        assert!(matches!(answer, Err(Error::Unknown(_))), "{answer:?}");
    }
    assert!(matches!(all.rollback(&host, caller(1, 1), &id).await, Err(Error::InvalidArgument { .. })));
    assert!(put(&all, &host, &id, "key", "again").await.is_err());
    host.leads_anew();
    assert!(
        aborted(all.commit_transaction(&host, without_session(), &id, false).await).contains("unless another commit")
    );
}

#[tokio::test]
async fn what_was_refused_for_sure_is_still_open() {
    let all = Transactions::default();
    let host = SingleNode::new();
    let id = begun(&all, &host, "key").await;
    host.next(Fate::Refused);
    assert!(matches!(all.commit_transaction(&host, caller(1, 1), &id, false).await, Err(Error::Unavailable { .. })));
    put(&all, &host, &id, "other", "written").await.unwrap();
    let of_no_session = Caller { attempt: caller(1, 1).attempt.map(|a| Attempt { session: 99, ..a }), ..caller(1, 1) };
    assert_eq!(
        all.commit_transaction(&host, of_no_session, &id, false).await,
        Err(Error::SessionExpired { session: 99 })
    );
    assert_eq!(all.commit_transaction(&host, caller(1, 2), &id, false).await, Ok(2));
    assert!(host.value("other").is_some());
}

#[tokio::test(start_paused = true)]
async fn those_whose_time_is_over_are_let_go_also_if_nobody_calls() {
    let all = Transactions::default();
    let host = SingleNode::new();
    let id = begun(&all, &host, "key").await;
    let in_doubt = begun(&all, &host, "doubt").await;
    host.next(Fate::Unanswered);
    assert_eq!(all.commit_transaction(&host, caller(1, 1), &in_doubt, false).await, Err(unknown()));
    assert!(all.open() == 2 && all.shared.bytes.load(Ordering::Relaxed) > 0);
    let keeping = all.clone().run(SingleNode::new());
    let half = Duration::from_millis(limits::TRANSACTION_TIMEOUT_DEFAULT_MS / 2);
    tokio::time::timeout(half, keeping).await.unwrap_err();
    assert_eq!(all.open(), 2);
    let keeping = all.clone().run(SingleNode::new());
    tokio::time::timeout(half + 2 * SWEEP_INTERVAL, keeping).await.unwrap_err();
    assert_eq!((all.open(), all.shared.bytes.load(Ordering::Relaxed)), (0, 0));
    let timed_out = "it timed out after 30000 ms; nothing of it was written";
    assert_eq!(aborted(put(&all, &host, &id, "key", "late").await), timed_out);
    assert_eq!(aborted(all.commit_transaction(&host, caller(2, 1), &id, false).await), timed_out);
    assert_eq!(
        all.commit_transaction(&host, caller(1, 2), &in_doubt, false).await,
        Ok(2),
        "the state knows what became of it"
    );
}

#[tokio::test(start_paused = true)]
async fn a_commit_that_was_never_sent_is_known_as_that_when_its_time_is_over() {
    let all = Transactions::default();
    let host = SingleNode::new();
    let id = begun(&all, &host, "key").await;
    host.next(Fate::Delayed);
    assert_eq!(all.commit_transaction(&host, caller(1, 1), &id, false).await, Err(unknown()));
    let keeping = all.clone().run(SingleNode::new());
    let time = Duration::from_millis(limits::TRANSACTION_TIMEOUT_DEFAULT_MS) + 2 * SWEEP_INTERVAL;
    tokio::time::timeout(time, keeping).await.unwrap_err();
    assert!(
        matches!(all.commit_transaction(&host, caller(2, 1), &id, false).await, Err(Error::InvalidArgument { .. })),
        "not its own call"
    );
    let why = aborted(all.commit_transaction(&host, caller(1, 2), &id, false).await);
    assert!(why.contains("it timed out before its commit was finished; nothing of it was written"), "{why}");
    let late = lock(&host.0).delayed.remove(0);
    assert!(matches!(host.apply(late), Outcome::Refused { refusal: Refusal::Layer(_), .. }), "and never will be");
    assert_eq!(aborted(put(&all, &host, &id, "key", "late").await), why);
    assert_eq!(host.value("key"), None);
}

#[tokio::test]
async fn a_call_waits_for_the_one_before_until_its_deadline() {
    let all = Transactions::default();
    let host = SingleNode::new();
    let id = begun(&all, &host, "key").await;
    let first = all.begin_call(&host, &id, "ada", None, soon()).await.unwrap();
    let second = all.begin_call(&host, &id, "ada", None, Instant::now()).await;
    assert!(matches!(second.map(drop), Err(Error::DeadlineExceeded { may_have_applied: false, .. })));
    drop(first);
    all.begin_call(&host, &id, "ada", None, soon()).await.unwrap();
}

#[tokio::test]
async fn a_new_leader_decides_nothing_before_it_has_what_was_acknowledged() {
    let one = SingleNode::new();
    one.put("a", "1");
    let revision = one.at_hand().unwrap().revision();
    let pairs = lock(&one.0).pairs.clone();
    one.put("b", "1");
    lock(&one.0).behind = Some((revision, pairs));
    // The guards cover the records that were found, not those that were missing.
    let decide = |view: &View| {
        let found = ["a", "b"].into_iter().filter(|key| values::get(view, key).is_ok()).count();
        Ok(Decision { write: Some(values::put("found", found.to_string().into())?), found })
    };
    let done = change(&one, without_session(), decide).await.unwrap();
    assert_eq!((done.found, one.value("found").as_deref()), (Some(2), Some(b"2".as_slice())));
}

#[tokio::test]
async fn a_later_attempt_that_cannot_be_decided_yet_ends_nothing() {
    let host = SingleNode::new();
    let write = || values::put("key", "value".into()).map(|write| Decision { write: Some(write), found: () });
    let busy = || Error::ResourceExhausted { reason: "an index is being built".into(), retry_after_ms: 200 };
    let first = change(&host, caller(1, 2), |_| Err::<Decision<()>, _>(busy())).await;
    assert_eq!(first.err(), Some(busy()));
    assert_eq!(change(&host, caller(1, 3), |_| write()).await.unwrap().revision, 2);
    // A final error closes the call: it cannot succeed later.
    let wrong = || Error::invalid("key", "", "wrong");
    assert_eq!(change(&host, caller(2, 2), |_| Err::<Decision<()>, _>(wrong())).await.err(), Some(wrong()));
    assert!(change(&host, caller(2, 3), |_| write()).await.is_err());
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
        documents::write::update(&node.at_hand().unwrap(), &actor, TICKETS, &modification).unwrap().0
    };
    let declaration = Declaration { indexes: Some(vec![IndexSpec::ascending("by")]), ..Declaration::default() };
    let view = node.at_hand().unwrap();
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
