//! Cost of applying log entries to an in-memory map, in batches of 64 proposals, as the leader packs them under load.
//!
//! `put/new` writes new keys, `put/overwrite` existing ones of 100,000, and `message` stores messages with four index
//! entries each. Throughput is in proposals. `queue` covers the whole lifecycle of 64 messages: each is sent in a
//! proposal of its own, then one proposal claims them all, and one acknowledges them. Its throughput is in messages.
#![allow(clippy::unwrap_used, missing_docs, reason = "a benchmark")]

use std::{
    collections::BTreeMap,
    hint::black_box,
    ops::Bound::{Excluded, Included, Unbounded},
};

use bytes::Bytes;
use criterion::{BatchSize, Criterion, Throughput, criterion_group, criterion_main};
use meshstore_api::model::keyspace::INDEX_MESSAGE_UNLISTED;
use meshstore_api::{
    error::Fault,
    model::{
        Entry, Key, Outcome, ScopeId, key, keyspace,
        proposal::{Action, Batch, Guards, Proposal},
        transaction::{Compare, Operation, Put, Transaction},
    },
};
use meshstore_core::{Base, State};

const BATCH: u64 = 64;
const VALUE: &[u8] = &[b'v'; 256];

#[derive(Default)]
struct Pairs(BTreeMap<Bytes, Bytes>);

impl Base for Pairs {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, Fault> {
        Ok(self.0.get(key).cloned())
    }

    fn range(&self, start: &[u8], end: Option<&[u8]>, limit: usize) -> Result<Vec<(Bytes, Bytes)>, Fault> {
        let within = self.0.range::<[u8], _>((Included(start), end.map_or(Unbounded, Excluded)));
        Ok(within.take(limit).map(|(key, value)| (key.clone(), value.clone())).collect())
    }

    fn write(&mut self, _revision: u64, pairs: Vec<(Bytes, Option<Bytes>)>) -> Result<(), Fault> {
        for (key, value) in pairs {
            match value {
                Some(value) => self.0.insert(key, value),
                None => self.0.remove(&key),
            };
        }
        Ok(())
    }
}

fn proposal(guards: Vec<Compare>, operations: Vec<Operation>) -> Proposal {
    Proposal {
        principal: "service:bench".to_owned(),
        call: None,
        guards: Guards { compares: guards, ..Guards::default() },
        action: Action::Transact(Transaction::blind(operations)),
    }
}

fn batch_of(proposals: Vec<Proposal>) -> Batch {
    Batch { log_time_ms: 1, wall_ms: 1_700_000_000_000, proposals }
}

fn batch(operation: impl Fn(u64) -> Operation, numbers: impl Iterator<Item = u64>) -> Batch {
    batch_of(numbers.map(|number| proposal(Vec::new(), vec![operation(number)])).collect())
}

fn state_key(number: u64) -> Key {
    ScopeId::new(keyspace::STATE, 0).key(format!("key/{number:012}").as_bytes())
}

fn put(number: u64) -> Operation {
    Operation::Put { key: state_key(number), put: Put::value(VALUE) }
}

fn message(number: u64) -> Operation {
    let from = format!("node-{}", number % 100);
    let to = format!("node-{}", number % 97);
    let time = number.to_be_bytes();
    let entry = |scope, parts: &[&str]| {
        let mut entry_key = Vec::new();
        parts.iter().for_each(|part| key::escape(&mut entry_key, part.as_bytes()));
        entry_key.extend_from_slice(&time);
        Entry { scope, key: entry_key.into(), payload: Bytes::new(), unique: false }
    };
    let entries = vec![
        entry(keyspace::INDEX_MESSAGE_TIME, &[]),
        entry(keyspace::INDEX_MESSAGE_FROM, &[&from]),
        entry(keyspace::INDEX_MESSAGE_TO, &[&to]),
        entry(keyspace::INDEX_MESSAGE_PAIR, &[&from, &to]),
    ];
    let key = ScopeId::new(keyspace::MESSAGES, 0).key(format!("message-{number:016x}").as_bytes());
    Operation::Put { key, put: Put { entries, ..Put::value(VALUE) } }
}

/// An index entry of a message in the mailbox `workers`.
fn mailbox_entry(index: u32, rest: &[u8], payload: &'static [u8]) -> Entry {
    let mut entry_key = Vec::new();
    key::escape(&mut entry_key, b"workers");
    entry_key.extend_from_slice(rest);
    Entry { scope: index, key: entry_key.into(), payload: payload.into(), unique: false }
}

/// The log entries that send, claim and acknowledge a batch of messages, for a state at this revision.
fn life_of_messages(revision: u64) -> [Batch; 3] {
    let ready = mailbox_entry(keyspace::INDEX_MESSAGE_READY, &[0; 4], &[]);
    let claimed = mailbox_entry(keyspace::INDEX_MESSAGE_CLAIMED, &[0; 12], &[b'c'; 22]);
    let mut sends = Vec::new();
    let mut claim_guards = Vec::new();
    let mut claims = Vec::new();
    let mut ack_guards = Vec::new();
    let mut acks = Vec::new();
    for sent_at in revision + 1..=revision + BATCH {
        // Scatters the ids across the key space, like random ids.
        let id = format!("{:032x}", u128::from(sent_at).wrapping_mul(u128::MAX / 1_618 * 1_000));
        let key = ScopeId::new(keyspace::MESSAGES, 0).key(id.as_bytes());
        let unlisted = mailbox_entry(INDEX_MESSAGE_UNLISTED, &sent_at.to_be_bytes(), b"producer\0\x01");
        let put = Put { entries: vec![unlisted.clone(), ready.clone()], ..Put::value(VALUE) };
        sends.push(proposal(Vec::new(), vec![Operation::Put { key: key.clone(), put }]));
        claim_guards.push(Compare::HasEntry { key: key.clone(), entry: ready.clone() });
        claim_guards.push(Compare::written_at(key.clone(), sent_at));
        claims.push(Operation::Reindex { key: key.clone(), entries: vec![unlisted, claimed.clone()] });
        ack_guards.push(Compare::HasEntry { key: key.clone(), entry: claimed.clone() });
        acks.push(Operation::Delete { key });
    }
    [sends, vec![proposal(claim_guards, claims)], vec![proposal(ack_guards, acks)]].map(batch_of)
}

fn apply(criterion: &mut Criterion) {
    let mut group = criterion.benchmark_group("apply");
    group.throughput(Throughput::Elements(BATCH));

    let mut state = State::default();
    let mut pairs = Pairs::default();
    let mut next = 0;
    let mut following = || {
        next += BATCH;
        next - BATCH..next
    };
    group.bench_function("put/new", |bencher| {
        bencher.iter_batched(
            || batch(put, following()),
            |batch| black_box(state.apply(&mut pairs, &batch).unwrap()),
            BatchSize::SmallInput,
        );
    });

    let mut state = State::default();
    let mut pairs = Pairs::default();
    let mut at = 0;
    for first in (0..100_000).step_by(1_000) {
        state.apply(&mut pairs, &batch(put, first..first + 1_000)).unwrap();
    }
    // The step has no common factor with 100,000, so this visits all keys, in scattered order.
    let mut scattered = || {
        at += BATCH;
        (at..at + BATCH).map(|place| place * 61_803 % 100_000)
    };
    group.bench_function("put/overwrite", |bencher| {
        bencher.iter_batched(
            || batch(put, scattered()),
            |batch| black_box(state.apply(&mut pairs, &batch).unwrap()),
            BatchSize::SmallInput,
        );
    });

    let mut state = State::default();
    let mut pairs = Pairs::default();
    let mut next = 0;
    let mut following = || {
        next += BATCH;
        next - BATCH..next
    };
    group.bench_function("message", |bencher| {
        bencher.iter_batched(
            || batch(message, following()),
            |batch| black_box(state.apply(&mut pairs, &batch).unwrap()),
            BatchSize::SmallInput,
        );
    });

    let mut state = State::default();
    let mut pairs = Pairs::default();
    // Each send creates a revision, and so do the claim and the acknowledgement.
    let mut revisions = (0..).map(|life| life * (BATCH + 2));
    group.bench_function("queue", |bencher| {
        bencher.iter_batched(
            || life_of_messages(revisions.next().unwrap()),
            |life| {
                for batch in &life {
                    let applied = state.apply(&mut pairs, batch).unwrap();
                    assert!(matches!(applied.outcomes.last(), Some(Outcome::Applied { .. })));
                }
            },
            BatchSize::SmallInput,
        );
    });
    group.finish();
}

criterion_group!(benches, apply);
criterion_main!(benches);
