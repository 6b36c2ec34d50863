//! The cleanup that the message layer leaves to the leader: abandoned large messages, and messages beyond their retention. The
//! test makes each step by hand, directly on the core, and controls the time.

use std::sync::{
    Arc,
    atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed},
};

use bytes::Bytes;
use meshstore_api::{
    Error, Result,
    error::Fault,
    limits,
    model::{
        Outcome, Refusal, ScopeId, keyspace,
        mail::Mail,
        mesh::{Chunk, Message, MessageFilter, PageRequest, Retention, UploadHeader},
        proposal::{Action, Guards, Proposal},
        transaction::{Operation, Transaction},
        update_mask::UpdateMask,
    },
};
use meshstore_core::{
    View,
    sweep::{Step, Sweep, SweepContext},
    view::Source,
};
use meshstore_domain::{
    Write,
    ages::AgeMarks,
    mesh::{
        large::{
            Assembled, Assembly, Reclaim, UploadId, {self},
        },
        mailbox::{
            enqueue,
            send::{OutgoingMail, SendContext},
            settle,
        },
        message,
        retention::{
            Trim, {self},
        },
    },
};
use meshstore_test_support::state_machine::{Pairs, Store, delete_all};

struct Frozen(Pairs);

impl Source for Frozen {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>> {
        Ok(self.0.0.get(key).cloned())
    }

    fn range(&self, start: &[u8], end: Option<&[u8]>, limit: usize) -> Result<Vec<(Bytes, Bytes)>> {
        Ok(meshstore_core::Base::range(&self.0, start, end, limit).unwrap())
    }

    fn fault(&self, fault: Fault) -> Error {
        panic!("{fault}")
    }
}

pub(super) fn view(store: &Store) -> View {
    View::new(store.state.meta().revision, Box::new(Frozen(store.pairs.clone())))
}

pub(super) fn propose(store: &mut Store, guards: Guards, transaction: Transaction) -> Outcome {
    let Proposal { principal, action, .. } = store.proposal(Action::Transact(transaction));
    store.propose(Proposal { principal, call: None, guards, action })
}

pub(super) fn write(store: &mut Store, write: Write) -> Result<bool> {
    let write = enqueue(&view(store), write)?;
    let guards = Guards { compares: write.guards, ..Guards::default() };
    let outcome = propose(store, guards, write.transaction);
    write.meaning.translate(outcome, None).map(|decided| decided.succeeded)
}

/// Runs the sweep until it rests. Returns the number of transactions that it proposed.
pub(crate) fn sweep(store: &mut Store, sweep: &mut impl Sweep) -> usize {
    let mut proposed = 0;
    for _ in 0..100_000 {
        let context =
            SweepContext { view: &|| Ok(view(store)), wall_ms: store.wall_ms, account: &|scope| store.account(scope) };
        match sweep.step(&context).unwrap() {
            Step::Rest(_) => return proposed,
            Step::Next => {}
            Step::Propose(compares, transaction) => {
                let guards = Guards { compares, ..Guards::default() };
                let outcome = propose(store, guards, transaction);
                assert!(matches!(outcome, Outcome::Applied { succeeded: true, .. }), "{outcome:?}");
                proposed += 1;
            }
        }
    }
    panic!("the sweep never rests")
}

/// Numbers of uploads, of open uploads, and of chunks.
fn held(store: &Store) -> [u64; 3] {
    [keyspace::UPLOADS, keyspace::OPEN_UPLOADS, keyspace::MESSAGE_CHUNKS]
        .map(|keyspace| store.account(ScopeId::new(keyspace, 0)).count)
}

fn message(id: &str, to: &str, timestamp: i64) -> Message {
    Message { id: id.into(), from: "f".into(), to: to.into(), timestamp, ..Message::default() }
}

const CHUNK: usize = 512 << 10;

fn chunk(number: u32) -> Chunk {
    let data = Bytes::from(vec![number as u8; CHUNK]);
    Chunk { number, crc32c: crc32c::crc32c(&data), data }
}

/// Uploads the first `sent` chunks of a message that has `total`.
fn upload(store: &mut Store, id: u128, message: Message, sent: u32, total: u32) -> Result<Assembly> {
    let announced = UploadHeader { message, size: u64::from(total) * CHUNK as u64, chunks: total, crc32c: None };
    let mut assembly = Assembly::begin(announced)?;
    write(store, large::begin(UploadId(id), assembly.announced()))?;
    for number in 0..sent {
        let chunk = assembly.take(chunk(number))?;
        write(store, large::chunk(UploadId(id), chunk))?;
    }
    Ok(assembly)
}

fn store_large(store: &mut Store, id: u128, message: Message, chunks: u32) -> Result<()> {
    match upload(store, id, message, chunks, chunks)?.end()? {
        Assembled::Upload(message, content) => write(store, large::finish(UploadId(id), message, content)?).map(drop),
        Assembled::Whole(_) => panic!("too small"),
    }
}

#[test]
fn an_abandoned_upload_expires_and_is_reclaimed() {
    let mut store = Store::new();
    let mut reclaim = Reclaim::default();
    store_large(&mut store, 1, message("kept", "t", 1), 3).unwrap();
    let left = upload(&mut store, 2, message("left", "t", 1), 2, 3).unwrap();
    assert_eq!(held(&store), [2, 1, 5]);
    assert_eq!(sweep(&mut store, &mut reclaim), 0, "it is under way");
    store.now_ms += limits::UPLOAD_TTL_MS;
    // The next write advances log time, so the upload has expired and cannot continue.
    assert!(matches!(write(&mut store, large::chunk(UploadId(2), chunk(2))), Err(Error::Refused(_))));
    let mut assembly = left;
    assembly.take(chunk(2)).unwrap();
    let Ok(Assembled::Upload(whole, content)) = assembly.end() else { panic!("it is whole") };
    let finished = write(&mut store, large::finish(UploadId(2), whole, content).unwrap());
    assert!(matches!(finished, Err(Error::Refused(_))));
    assert_eq!(held(&store), [2, 0, 5]);
    assert!(sweep(&mut store, &mut reclaim) > 0);
    assert_eq!(held(&store), [1, 0, 3]);
    assert!(matches!(message::get(&view(&store), "left"), Err(Error::NotFound { .. })));
    let (_, content) = large::get(&view(&store), "kept").unwrap();
    assert_eq!(large::chunk_of(&view(&store), "kept", &content, 2), Ok(chunk(2)));
    assert_eq!(sweep(&mut store, &mut reclaim), 0);
}

#[test]
fn a_message_cannot_be_finished_before_all_its_bytes_arrive() {
    let mut store = Store::new();
    let mut assembly = upload(&mut store, 1, message("m", "t", 1), 2, 3).unwrap();
    assembly.take(chunk(2)).unwrap();
    // The last chunk was checked but never stored. The core notices that.
    let Ok(Assembled::Upload(whole, content)) = assembly.end() else { panic!("it is whole") };
    let finished = write(&mut store, large::finish(UploadId(1), whole, content).unwrap());
    assert!(matches!(finished, Err(Error::Refused(_))));
    // A chunk cannot be stored twice.
    assert!(matches!(write(&mut store, large::chunk(UploadId(1), chunk(1))), Err(Error::Refused(_))));
    assert_eq!(held(&store), [1, 1, 2]);
}

#[test]
fn the_number_of_open_uploads_is_limited() {
    let mut store = Store::new();
    let announced = UploadHeader { message: message("m", "t", 1), size: 2 << 20, chunks: 2, crc32c: None };
    for id in 0..limits::OPEN_UPLOADS {
        write(&mut store, large::begin(UploadId(id.into()), &announced)).unwrap();
    }
    let one_more = write(&mut store, large::begin(UploadId(1_000), &announced));
    assert!(matches!(one_more, Err(Error::ResourceExhausted { .. })), "{one_more:?}");
    write(&mut store, large::abandon(UploadId(3))).unwrap();
    write(&mut store, large::begin(UploadId(1_000), &announced)).unwrap();
    let taken = write(&mut store, large::begin(UploadId(3), &announced));
    assert!(matches!(taken, Err(Error::Conflict(_) | Error::ResourceExhausted { .. })), "{taken:?}");
}

/// A message of 64 MiB is more than one transaction may delete. Still it disappears at once; its chunks follow in parts.
#[test]
fn the_largest_message_is_deleted_in_batches() {
    let mut store = Store::new();
    let mut reclaim = Reclaim::default();
    store_large(&mut store, 1, message("m", "t", 1), 128).unwrap();
    write(&mut store, message::store(message("m", "t", 2)).unwrap()).unwrap();
    assert_eq!(message::get(&view(&store), "m").unwrap().value, message("m", "t", 2));
    assert_eq!(held(&store), [1, 0, 128]);
    let all = delete_all(ScopeId::new(keyspace::MESSAGE_CHUNKS, 0));
    assert_eq!(store.refused(vec![all]), Refusal::TooManyBytes);
    let transactions = sweep(&mut store, &mut reclaim);
    assert!((7..=9).contains(&transactions), "{transactions}");
    assert_eq!(held(&store), [0, 0, 0]);
}

fn timestamps(store: &Store, to: &str) -> Vec<i64> {
    let filter = MessageFilter { to: Some(to.into()), ..MessageFilter::default() };
    let list = message::list(&filter, &PageRequest { limit: 1_000, cursor: String::new() }).unwrap();
    list.read(&view(store)).unwrap().items.iter().map(|stored| stored.value.timestamp).collect()
}

fn fill(store: &mut Store, to: &str, timestamps: impl IntoIterator<Item = i64>) {
    for timestamp in timestamps {
        write(store, message::store(message(&format!("{to}{timestamp}"), to, timestamp)).unwrap()).unwrap();
    }
}

fn rule(store: &mut Store, mailbox: &str, max_age_ms: Option<u64>, max_count: Option<u64>) {
    let edit = retention::edit(&view(store), mailbox, Retention { max_age_ms, max_count }, &UpdateMask::ALL);
    write(store, edit.unwrap()).unwrap();
}

fn delete_rule(store: &mut Store, mailbox: &str) {
    let delete = retention::delete(&view(store), mailbox);
    write(store, delete.unwrap()).unwrap();
}

#[test]
fn the_default_rule_applies_to_mailboxes_without_their_own() {
    let mut store = Store::new();
    let mut trim = Trim::default();
    for mailbox in ["a", "a\0", "a\0b", "b", "\u{10ffff}"] {
        fill(&mut store, mailbox, 0..5);
    }
    assert_eq!(sweep(&mut store, &mut trim), 0, "there is no rule");
    rule(&mut store, "", None, Some(2));
    rule(&mut store, "a\0", None, Some(4));
    rule(&mut store, "b", Some(1_000), None);
    rule(&mut store, "nobody", None, Some(1));
    assert_eq!(sweep(&mut store, &mut trim), 1);
    for (mailbox, expected) in [("a", 3..5), ("a\0", 1..5), ("a\0b", 3..5), ("b", 0..5), ("\u{10ffff}", 3..5)] {
        assert_eq!(timestamps(&store, mailbox), expected.collect::<Vec<i64>>(), "{mailbox:?}");
    }
    delete_rule(&mut store, "a\0");
    assert_eq!(sweep(&mut store, &mut trim), 1);
    assert_eq!(timestamps(&store, "a\0"), [3, 4]);
}

#[test]
fn messages_age_from_when_they_were_stored_last() {
    let mut store = Store::new();
    let mut trim = Trim::default();
    store.wall_ms = 1_000_000;
    rule(&mut store, "t", Some(10_000), None);
    fill(&mut store, "t", [5, 6, 7]);
    store.wall_ms += 6_000;
    fill(&mut store, "t", [1, 6]);
    assert_eq!(sweep(&mut store, &mut trim), 0);
    store.wall_ms += 3_999;
    assert_eq!(sweep(&mut store, &mut trim), 0);
    store.wall_ms += 1;
    assert_eq!(sweep(&mut store, &mut trim), 1, "nothing was written, but time has passed");
    assert_eq!(timestamps(&store, "t"), [1, 6]);
    // Its own deletions cause one more pass, which finds nothing.
    assert_eq!(sweep(&mut store, &mut trim), 0);
    store.wall_ms += 6_000;
    assert_eq!(sweep(&mut store, &mut trim), 1);
    assert_eq!(timestamps(&store, "t"), [0i64; 0]);
}

#[test]
fn age_and_count_limits_apply_together() {
    let mut store = Store::new();
    let mut trim = Trim::default();
    rule(&mut store, "t", Some(10_000), Some(150));
    fill(&mut store, "t", (0..100).map(|n| n * 2));
    store.wall_ms += 10_000;
    fill(&mut store, "t", (0..301).map(|n| n * 2 + 1));
    sweep(&mut store, &mut trim);
    assert_eq!(timestamps(&store, "t"), (151..301).map(|n| n * 2 + 1).collect::<Vec<i64>>());
}

#[test]
fn messages_are_trimmed_in_arrival_order_regardless_of_timestamps() {
    let mut store = Store::new();
    let mut trim = Trim::default();
    rule(&mut store, "t", None, Some(4));
    fill(&mut store, "t", [90, 10, 70, 30, 50]);
    sweep(&mut store, &mut trim);
    assert_eq!(timestamps(&store, "t"), [10, 30, 50, 70]);
    // Storing one again makes it the newest, and deleting one frees a slot.
    fill(&mut store, "t", [10, 0, -1]);
    write(&mut store, message::delete("t70").unwrap()).unwrap();
    sweep(&mut store, &mut trim);
    assert_eq!(timestamps(&store, "t"), [-1, 0, 10, 50]);
    fill(&mut store, "t", [8, 7, 6]);
    sweep(&mut store, &mut trim);
    assert_eq!(timestamps(&store, "t"), [-1, 6, 7, 8]);
}

/// Counts the records and index entries that are read, without the rules.
struct CountingMessages(Frozen, Arc<AtomicUsize>);

impl Source for CountingMessages {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>> {
        self.1.fetch_add(1, Relaxed);
        self.0.get(key)
    }

    fn range(&self, start: &[u8], end: Option<&[u8]>, limit: usize) -> Result<Vec<(Bytes, Bytes)>> {
        let pairs = self.0.range(start, end, limit)?;
        self.1.fetch_add(pairs.iter().filter(|(key, _)| key[0] != keyspace::RETENTION).count(), Relaxed);
        Ok(pairs)
    }

    fn fault(&self, fault: Fault) -> Error {
        self.0.fault(fault)
    }
}

/// How much the sweep reads until it rests, if it has nothing to delete.
fn reads_of_idle_sweep(store: &Store, trim: &mut Trim) -> usize {
    let reads = Arc::new(AtomicUsize::new(0));
    let counting = || Box::new(CountingMessages(Frozen(store.pairs.clone()), Arc::clone(&reads)));
    let view = || Ok(View::new(store.state.meta().revision, counting()));
    let context = SweepContext { view: &view, wall_ms: store.wall_ms, account: &|scope| store.account(scope) };
    loop {
        match trim.step(&context).unwrap() {
            Step::Next => {}
            Step::Rest(_) => return reads.load(Relaxed),
            Step::Propose(..) => panic!("nothing is to be deleted"),
        }
    }
}

#[test]
fn ages_are_not_checked_before_any_message_can_have_expired() {
    let mut store = Store::new();
    let mut trim = Trim::default();
    store.wall_ms = 1_000_000;
    rule(&mut store, "", Some(60_000), None);
    fill(&mut store, "t", 0..300);
    assert_eq!(reads_of_idle_sweep(&store, &mut trim), 305, "the entries, the oldest message, and four settings");
    store.wall_ms += 10_000;
    fill(&mut store, "t", [300]);
    fill(&mut store, "new", [0]);
    assert_eq!(reads_of_idle_sweep(&store, &mut trim), 0);
    // A limit on the count of one mailbox needs a pass after each change, which reads only the lengths of the others.
    rule(&mut store, "counted", None, Some(5));
    sweep(&mut store, &mut trim);
    fill(&mut store, "t", [301]);
    assert_eq!(reads_of_idle_sweep(&store, &mut trim), 2);
    store.wall_ms += 50_000;
    sweep(&mut store, &mut trim);
    assert_eq!((timestamps(&store, "t"), timestamps(&store, "new")), (vec![300, 301], vec![0]));
    rule(&mut store, "t", Some(50_000), None);
    sweep(&mut store, &mut trim);
    assert_eq!((timestamps(&store, "t"), timestamps(&store, "new")), (vec![], vec![0]));
}

#[test]
fn a_full_mailbox_of_blocked_messages_is_not_read_again_for_each_new_one() {
    const LIMIT: u64 = 1_500;
    let mut store = Store::new();
    let mut trim = Trim::default();
    let mut sent = 0;
    let mut send = |store: &mut Store, count: u64| {
        let mail = |number: u64| Mail::new("f", "t", "").with_id(number.to_string()).with_ordering_key("k");
        let outgoing = OutgoingMail::new("mail", (sent..sent + count).map(mail).collect(), SendContext::default());
        let sending = settle::commit(&view(store), None, &outgoing.unwrap(), &Write::default(), Default::default());
        write(store, sending.unwrap().0).unwrap();
        sent += count;
    };
    (0..3).for_each(|_| send(&mut store, LIMIT / 3));
    rule(&mut store, "t", None, Some(LIMIT));
    send(&mut store, 1);
    assert_eq!(sweep(&mut store, &mut trim), 1);
    send(&mut store, 1);
    let reads = Arc::new(AtomicUsize::new(0));
    let counting = || Box::new(CountingMessages(Frozen(store.pairs.clone()), Arc::clone(&reads)));
    let view = || Ok(View::new(store.state.meta().revision, counting()));
    let context = SweepContext { view: &view, wall_ms: store.wall_ms, account: &|scope| store.account(scope) };
    assert!(matches!(trim.step(&context).unwrap(), Step::Propose(..)));
    assert!(reads.load(Relaxed) < 50, "{reads:?}");
}

#[test]
fn many_small_mailboxes_take_few_steps() {
    let mut store = Store::new();
    rule(&mut store, "", None, Some(5));
    (0..1_000).for_each(|mailbox| fill(&mut store, &mailbox.to_string(), [0]));
    let view = || Ok(View::new(store.state.meta().revision, Box::new(Frozen(store.pairs.clone()))));
    let context = SweepContext { view: &view, wall_ms: store.wall_ms, account: &|scope| store.account(scope) };
    let mut trim = Trim::default();
    let steps = std::iter::repeat_with(|| trim.step(&context).unwrap()).take_while(|step| matches!(step, Step::Next));
    assert_eq!(steps.count(), 1);
}

#[test]
fn many_small_mailboxes_share_transactions() {
    let mut store = Store::new();
    let mut trim = Trim::default();
    rule(&mut store, "", Some(60_000), Some(1));
    (0..300).for_each(|mailbox| fill(&mut store, &format!("{mailbox:03}"), [0, 1]));
    for left in [300, 0] {
        assert!((2..=3).contains(&sweep(&mut store, &mut trim)));
        assert_eq!(store.account(ScopeId::new(keyspace::MESSAGES, 0)).count, left);
        store.wall_ms += 60_000;
    }
}

#[test]
fn a_message_with_a_future_timestamp_expires_by_log_time() {
    const YEAR_MS: u64 = 365 * 86_400_000;
    let mut store = Store::new();
    let log_time_ms = Arc::new(AtomicU64::new(0));
    // Each sweep runs as a new leader, which has nothing cached.
    let sweep_after = |store: &mut Store, ms: u64| {
        store.wall_ms += ms;
        let now_ms = log_time_ms.fetch_add(ms, Relaxed) + ms;
        let mut marks = AgeMarks::new(move || now_ms);
        sweep(store, &mut Trim::with_marks(marks.clone()));
        sweep(store, &mut marks)
    };
    rule(&mut store, "t", Some(60_000), None);
    store.wall_ms = 3 * YEAR_MS;
    fill(&mut store, "t", [1]);
    store.wall_ms = 2 * YEAR_MS;
    assert_eq!(sweep_after(&mut store, 0), 1);
    fill(&mut store, "t", [2]);
    assert_eq!(sweep_after(&mut store, 30_000), 0, "one mark is enough");
    fill(&mut store, "t", [3]);

    // To a clock that is behind, all timestamps are in the future. That must not make any message expire early.
    store.wall_ms -= YEAR_MS;
    assert_eq!(sweep_after(&mut store, 0), 0, "the oldest message has its mark already");
    store.wall_ms += YEAR_MS;
    sweep_after(&mut store, 29_999);
    assert_eq!(timestamps(&store, "t"), [1, 2, 3]);
    sweep_after(&mut store, 1);
    assert_eq!(timestamps(&store, "t"), [3]);
}

#[test]
fn an_unscanned_message_expires_on_time_even_if_the_clock_was_set_back() {
    let mut store = Store::new();
    let mut trim = Trim::default();
    store.wall_ms = 1_000_000;
    rule(&mut store, "t", Some(60_000), None);
    sweep(&mut store, &mut trim);
    for (timestamp, set_back_ms) in [(1, 0), (2, 500_000)] {
        store.wall_ms -= set_back_ms;
        fill(&mut store, "t", [timestamp]);
        assert_eq!(sweep(&mut store, &mut trim), 0);
        store.wall_ms += 30_000;
        fill(&mut store, "t", [10]);
        store.wall_ms += 30_000;
        sweep(&mut store, &mut trim);
        assert_eq!(timestamps(&store, "t"), [10]);
    }
}

/// Takes steps until the sweep proposes something.
fn next_proposal(store: &Store, trim: &mut Trim) -> (Guards, Transaction) {
    let context =
        SweepContext { view: &|| Ok(view(store)), wall_ms: store.wall_ms, account: &|scope| store.account(scope) };
    let proposal = (0..10).find_map(|_| match trim.step(&context).unwrap() {
        Step::Propose(compares, transaction) => Some((Guards { compares, ..Guards::default() }, transaction)),
        _ => None,
    });
    proposal.expect("there is something to delete")
}

#[test]
fn trimming_goes_on_after_a_lost_race_and_deletes_no_more_than_the_excess() {
    let mut store = Store::new();
    let mut trim = Trim::default();
    fill(&mut store, "t", 0..30);
    rule(&mut store, "t", None, Some(20));
    let (guards, transaction) = next_proposal(&store, &mut trim);
    for id in ["t0", "t29"] {
        write(&mut store, message::delete(id).unwrap()).unwrap();
    }
    assert_eq!(propose(&mut store, guards, transaction), Outcome::Raced);
    trim.after_failure();
    let (guards, transaction) = next_proposal(&store, &mut trim);
    propose(&mut store, guards, transaction);
    assert_eq!(timestamps(&store, "t"), (9..29).collect::<Vec<i64>>());

    // Nothing is deleted if the rule was removed in the meantime.
    fill(&mut store, "t", [30]);
    let (guards, transaction) = next_proposal(&store, &mut trim);
    delete_rule(&mut store, "t");
    assert_eq!(propose(&mut store, guards, transaction), Outcome::Raced);
}

#[test]
fn trimming_spares_a_message_that_was_moved_to_another_mailbox() {
    let mut store = Store::new();
    fill(&mut store, "elsewhere", [9]);
    fill(&mut store, "t", 0..2);
    rule(&mut store, "t", None, Some(1));
    let (guards, transaction) = next_proposal(&store, &mut Trim::default());
    // A recall of routed mail changes only the index entries.
    let key = |id: &str| ScopeId::new(keyspace::MESSAGES, 0).key(id.as_bytes());
    let entries = view(&store).record(&key("elsewhere9")).unwrap().unwrap().entries;
    store.done(vec![Operation::Reindex { key: key("t0"), entries }]);
    assert_eq!(propose(&mut store, guards, transaction), Outcome::Raced);
}

#[test]
fn a_mailbox_with_a_large_excess_holds_up_no_other() {
    let mut store = Store::new();
    let mut trim = Trim::default();
    rule(&mut store, "", None, Some(1));
    fill(&mut store, "flooded", 0..1_200);
    fill(&mut store, "quiet", 0..3);
    for _ in 0..2 {
        let (guards, transaction) = next_proposal(&store, &mut trim);
        propose(&mut store, guards, transaction);
    }
    assert_eq!((timestamps(&store, "quiet"), timestamps(&store, "flooded").len()), (vec![2], 202));
    sweep(&mut store, &mut trim);
    assert_eq!(timestamps(&store, "flooded"), [1_199]);
}

#[test]
fn trimming_unblocks_the_next_message_of_an_ordering_key() {
    let mut store = Store::new();
    for id in ["first", "second", "third"] {
        let sending = sending(&store, Mail::new("f", "t", "").with_id(id).with_ordering_key("k"));
        write(&mut store, sending).unwrap();
    }
    let ready_and_blocked = |store: &Store| {
        let lengths = view(store).queue_lengths(b"t").unwrap();
        [keyspace::INDEX_MESSAGE_READY, keyspace::INDEX_MESSAGE_BLOCKED].map(|state| lengths.of(state))
    };
    assert_eq!(ready_and_blocked(&store), [1, 2]);
    rule(&mut store, "t", None, Some(2));
    assert_eq!(sweep(&mut store, &mut Trim::default()), 1);
    assert_eq!(ready_and_blocked(&store), [1, 1]);
    write(&mut store, message::delete("second").unwrap()).unwrap();
    assert_eq!(ready_and_blocked(&store), [1, 0], "so does a plain deletion");
}

/// The write that sends or publishes.
pub(super) fn sending(store: &Store, mail: Mail) -> Write {
    let outgoing = OutgoingMail::new("mail", vec![mail], SendContext::default()).unwrap();
    settle::commit(&view(store), None, &outgoing, &Write::default(), Default::default()).unwrap().0
}

#[test]
fn remaining_mail_gets_its_list_entries_in_the_second_pass() {
    let mut store = Store::default();
    fill(&mut store, "t", [2]);
    let mail = [3, 1].map(|timestamp| message(&timestamp.to_string(), "t", timestamp).into());
    let outgoing = OutgoingMail::new("mail", mail.into(), SendContext::default()).unwrap();
    let (sending, _) = settle::commit(&view(&store), None, &outgoing, &Write::default(), Default::default()).unwrap();
    write(&mut store, sending).unwrap();

    let mut listing = message::CompleteIndexes::default();
    for unlisted_and_listed in [[2, 1], [0, 3]] {
        sweep(&mut store, &mut listing);
        let entries = |index| store.account(ScopeId::new(keyspace::ENTRIES, index)).count;
        assert_eq!([keyspace::INDEX_MESSAGE_UNLISTED, keyspace::INDEX_MESSAGE_TO].map(entries), unlisted_and_listed);
        assert_eq!(timestamps(&store, "t"), [1, 2, 3]);
    }
}
