//! Collection growth history: one record per day holds the sizes of the collections on that day.
//!
//! The core always knows the size of a collection. So a sample takes one small transaction, and reads no documents.

use std::collections::BTreeSet;

use meshstore_api::{
    Result,
    error::Fault,
    model::{
        Key, Record, ScopeId, document,
        insight::{CollectionSize, PastSize},
        keyspace::{self, NO_SCOPE},
        transaction::{Compare, Operation, Put},
    },
};
use meshstore_core::{
    View,
    scope::Account,
    sweep::{Step, SweepContext},
};
use meshstore_store::codec::{self, Kind};
use serde::{Deserialize, Serialize};

use super::Collection;
use crate::{
    Write,
    documents::retention,
    erasure_state::{Erasure, Progress},
    list::successor,
};

const SCOPE: ScopeId = ScopeId::new(keyspace::GROWTH, NO_SCOPE);
/// Maximum number of daily samples that are kept, which covers more than a year.
const MAX_SAMPLES: usize = 400;
/// Maximum number of collections in a sample. The largest are chosen.
const MAX_COLLECTIONS: usize = 500;
/// An erasure ends its transaction once it has rewritten this many bytes of samples.
const ERASE_BYTES: usize = 1 << 20;
/// A day, in milliseconds.
pub const DAY_MS: u64 = 86_400_000;

/// Frozen (kind `GrowthSample`, version 1).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct StoredSample {
    at_ms: u64,
    /// Sorted by name.
    collections: Vec<StoredSize>,
}

/// Frozen as a part of [`StoredSample`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct StoredSize {
    name: String,
    documents: u64,
    bytes: u64,
}

fn key(day: u64) -> Key {
    SCOPE.key(&u32::try_from(day).unwrap_or(u32::MAX).to_be_bytes())
}

/// The leader's sweep, which takes today's sample if it is missing.
pub fn sweep(context: &SweepContext<'_>) -> Result<Step> {
    const PAUSE_MS: u64 = 1_000;
    let view = (context.view)()?;
    if context.wall_ms == 0 || !is_due(&view, context.wall_ms)? {
        return Ok(Step::Rest(PAUSE_MS));
    }
    let sizes = all(&view)?.into_iter().map(|(name, scope)| (name, (context.account)(scope)));
    let write = sample(&view, context.wall_ms, sizes.collect())?;
    Ok(write.into())
}

/// Whether today's sample is still missing. Without collections there is nothing to sample.
fn is_due(view: &View, now_ms: u64) -> Result<bool> {
    let is_missing = view.record(&key(now_ms / DAY_MS))?.is_none();
    Ok(is_missing && !view.records(ScopeId::new(keyspace::COLLECTIONS, NO_SCOPE), &[], None, 1)?.is_empty())
}

/// Stores today's sample unless it already exists, and deletes the oldest samples beyond the limit. `sizes` pairs each
/// collection's name with its account.
pub(crate) fn sample(view: &View, now_ms: u64, mut sizes: Vec<(String, Account)>) -> Result<Write> {
    sizes.sort_by_key(|(_, account)| std::cmp::Reverse(account.bytes));
    sizes.truncate(MAX_COLLECTIONS);
    sizes.sort_by(|(one, _), (other, _)| one.cmp(other));
    let size = |(name, account): (String, Account)| StoredSize { name, documents: account.count, bytes: account.bytes };
    let stored = StoredSample { at_ms: now_ms, collections: sizes.into_iter().map(size).collect() };
    let key = key(now_ms / DAY_MS);
    let put = Operation::Put { key: key.clone(), put: Put::value(codec::encode(Kind::GrowthSample, &stored)) };
    let samples = view.records(SCOPE, &[], None, MAX_SAMPLES + 1)?;
    let expired = samples.iter().take((samples.len() + 1).saturating_sub(MAX_SAMPLES));
    let expired = expired.map(|(key, _)| Operation::Delete { key: key.clone() });
    Ok(Write::guarded(vec![Compare::Exists { key, exists: false }], expired.chain([put]).collect()))
}

fn decode(view: &View, record: &Record) -> Result<StoredSample> {
    let corrupt = |error| view.fault(Fault::bug(format!("a sample of how collections grow cannot be read: {error}")));
    codec::decode(Kind::GrowthSample, &record.value).map_err(corrupt)
}

/// An erasure step that removes dropped collections from the samples.
pub(crate) fn erase_dropped(view: &View, _: &Erasure) -> Result<Progress> {
    let existing: BTreeSet<String> = all(view)?.into_iter().map(|(name, _)| name).collect();
    let mut guards = Vec::new();
    let mut operations = Vec::new();
    let mut bytes = 0;
    for (key, record) in view.records(SCOPE, &[], None, usize::MAX)? {
        let mut sample = decode(view, &record)?;
        let count = sample.collections.len();
        sample.collections.retain(|size| existing.contains(&size.name));
        if sample.collections.len() < count {
            guards.push(Compare::written_at(key.clone(), record.mod_revision));
            operations.push(Operation::Put { key, put: Put::value(codec::encode(Kind::GrowthSample, &sample)) });
            bytes += record.value.len();
        }
        if bytes >= ERASE_BYTES {
            break;
        }
    }
    Ok(if operations.is_empty() { Progress::Done } else { Progress::Write(guards, operations) })
}

/// The newest sample that is at least this many days old.
fn sample_days_ago(view: &View, now_ms: u64, days: u64) -> Result<Option<StoredSample>> {
    // A day may have no sample, or a late one, because there was no leader.
    for ago in days..=2 * days + 1 {
        let Some(day) = (now_ms / DAY_MS).checked_sub(ago) else { break };
        let Some(record) = view.record(&key(day))? else { continue };
        let sample = decode(view, &record)?;
        if sample.at_ms + days * DAY_MS <= now_ms {
            return Ok(Some(sample));
        }
    }
    Ok(None)
}

/// Adds to each collection its past sizes, the age of its indexes and its retention time. Past sizes are included only for
/// collections that are paired with `true`.
pub fn size_history(
    view: &View,
    now_ms: u64,
    collections: Vec<(document::Collection, bool)>,
) -> Result<Vec<CollectionSize>> {
    let day = sample_days_ago(view, now_ms, 1)?;
    let week = sample_days_ago(view, now_ms, 7)?;
    let past_size = |sample: &Option<StoredSample>, name: &str| {
        let sample = sample.as_ref()?;
        let position = sample.collections.binary_search_by(|size| size.name.as_str().cmp(name)).ok()?;
        let StoredSize { documents, bytes, .. } = sample.collections.get(position)?;
        Some(PastSize { ago_ms: now_ms - sample.at_ms, documents: *documents, bytes: *bytes })
    };
    let size = |(collection, with_history): (document::Collection, bool)| {
        let indexed_at_ms = match Collection::find(view, &collection.name)? {
            Some(found) => found.indexes.iter().map(|index| index.declared_at_ms(view)).collect::<Result<_>>()?,
            None => vec![],
        };
        let retention_ms = retention::retention_ms(view, &collection.name)?;
        let size_in = |sample| past_size(sample, &collection.name).filter(|_| with_history);
        let day_ago = size_in(&day);
        let week_ago = size_in(&week);
        Ok(CollectionSize { collection, indexed_at_ms, day_ago, week_ago, kept_ms: retention_ms })
    };
    collections.into_iter().map(size).collect()
}

/// All collections, with the scopes of their documents.
pub fn all(view: &View) -> Result<Vec<(String, ScopeId)>> {
    let mut found = Vec::new();
    let mut start = Vec::new();
    loop {
        let page = super::page(view, &start)?;
        let Some(last) = page.last() else { return Ok(found) };
        start = successor(last.name().as_bytes());
        found.extend(page.iter().map(|collection| (collection.name().to_owned(), collection.documents())));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::Pairs;

    fn account(count: u64, bytes: u64) -> Account {
        Account { count, bytes, ..Account::default() }
    }

    fn collection(name: &str) -> document::Collection {
        document::Collection {
            name: name.into(),
            owner: "shop".into(),
            description: String::new(),
            schema_hint: String::new(),
            schema: String::new(),
            settings: document::CollectionSettings::default(),
            indexes: vec![],
            created_at_ms: 0,
            create_revision: 0,
            documents: 100,
            bytes: 1_000,
        }
    }

    #[test]
    fn a_sample_has_exactly_these_bytes() {
        let write = sample(&Pairs::default().view(1), 3 * DAY_MS, vec![("a.b".into(), account(7, 8))]).unwrap();
        let Some(Operation::Put { key, put }) = write.transaction.then.first() else { panic!("{write:?}") };
        assert_eq!(key.as_bytes().as_ref(), [0x68, 0, 0, 0, 0, 0, 0, 0, 3]);
        assert_eq!(put.value.get(..5).unwrap(), [0x4D, 0x53, 75, 1, 0]);
        assert_eq!(put.value.get(13..).unwrap(), [252, 0, 0x14, 0x73, 0x0F, 1, 3, b'a', b'.', b'b', 7, 8]);
    }

    #[test]
    fn growth_is_measured_against_samples_that_are_old_enough() {
        let mut pairs = Pairs::default();
        let take = |pairs: &mut Pairs, at_ms, documents| {
            let write = sample(&pairs.view(1), at_ms, vec![("shop.a".into(), account(documents, 10))]).unwrap();
            pairs.put(write);
        };
        let now_ms = 100 * DAY_MS + 1_000;
        let size_history =
            |pairs: &Pairs| size_history(&pairs.view(1), now_ms, vec![(collection("shop.a"), true)]).unwrap().remove(0);
        assert_eq!(size_history(&pairs).day_ago, None);
        take(&mut pairs, 100 * DAY_MS, 99);
        take(&mut pairs, 100 * DAY_MS - 1_000, 98);
        assert_eq!(size_history(&pairs).day_ago, None, "seconds say nothing of a day");
        take(&mut pairs, 98 * DAY_MS + 1_000, 80);
        let found = size_history(&pairs);
        assert_eq!(found.day_ago, Some(PastSize { ago_ms: 2 * DAY_MS, documents: 80, bytes: 10 }));
        assert_eq!(found.day_ago.unwrap().growth(&found.collection, DAY_MS), (10, 495));
        assert_eq!(found.week_ago, None);
        take(&mut pairs, 92 * DAY_MS, 170);
        let week = size_history(&pairs).week_ago.unwrap();
        assert_eq!(week.growth(&found.collection, 7 * DAY_MS).0, -61);
    }

    #[test]
    fn only_the_newest_samples_are_retained() {
        let mut pairs = Pairs::default();
        for day in 1..=MAX_SAMPLES as u64 + 5 {
            let write = sample(&pairs.view(1), day * DAY_MS, vec![]).unwrap();
            pairs.put(write);
        }
        let samples = pairs.view(1).records(SCOPE, &[], None, usize::MAX).unwrap();
        assert_eq!(samples.len(), MAX_SAMPLES);
        assert_eq!(samples.first().unwrap().0, key(6));
        assert!(!is_due(&pairs.view(1), 405 * DAY_MS).unwrap());
        assert!(!is_due(&pairs.view(1), 406 * DAY_MS).unwrap(), "there are no collections");
    }
}
