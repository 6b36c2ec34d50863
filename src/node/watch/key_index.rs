//! The keys and prefixes that are watched, and for each the groups of the ring that have changed it.
//!
//! Watchers with the same [`Interest`] share a *slot*. A changed key finds its slots in a few lookups, however many
//! there are and however many watchers each has. A slot lists its *hits*, the groups that concern it, so its watchers
//! skip from hit to hit without scanning other groups, and stay covered while the ring drops changes that do not
//! concern them.
//!
//! Invariant: a slot has a hit for each group after its `complete_after` that concerns it. About earlier revisions it knows
//! nothing, and the ring is searched by scope instead.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap, VecDeque},
    ops::Bound,
};

use bytes::Bytes;
use meshstore_api::model::keyspace::{INDEX_MESSAGE_FROM, INDEX_MESSAGE_TO, INDEX_MESSAGE_UNLISTED};
use meshstore_api::model::{ScopeId, keyspace};
use meshstore_core::{Change, Interest};

use super::Group;

/// Maximum number of hits that are kept. The ring bounds them too, unless many nested prefixes are watched.
const MAX_HITS: usize = 1 << 18;

/// The id of a slot. Ids are never reused.
pub(super) type SlotId = u64;

/// The first hit of a watcher's slots after a revision.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum NextHit {
    /// The next group that concerns them ends with this revision.
    At(u64),
    /// No group concerns them.
    None,
    /// The slots' hit lists do not reach back to that revision.
    Unknown,
}

struct Slot {
    interest: Interest,
    watchers: usize,
    complete_after: u64,
    /// The last revision of each group that concerns it, in order.
    hits: VecDeque<u64>,
}

/// The slots, by what they watch.
#[derive(Default)]
pub(super) struct KeyIndex {
    keys: BTreeMap<Bytes, SlotId>,
    prefixes: BTreeMap<Bytes, SlotId>,
    /// Prefixes of index entries, each after the prefix of its index.
    entries: BTreeMap<Bytes, SlotId>,
    slots: HashMap<SlotId, Slot>,
    /// The hits of all slots, oldest first.
    hits: VecDeque<(u64, SlotId)>,
    last_id: SlotId,
}

impl KeyIndex {
    /// Adds a watcher to the slot of an interest. `newest` is the revision up to which groups have been added.
    pub(super) fn acquire(&mut self, interest: &Interest, newest: u64) -> SlotId {
        let next_id = self.last_id + 1;
        let (table, bytes) = self.table_of(interest);
        let id = *table.entry(bytes).or_insert(next_id);
        self.last_id = self.last_id.max(id);
        let new = || Slot { interest: interest.clone(), watchers: 0, complete_after: newest, hits: VecDeque::new() };
        self.slots.entry(id).or_insert_with(new).watchers += 1;
        id
    }

    /// Removes a watcher from a slot.
    pub(super) fn release(&mut self, id: SlotId) {
        let Some(slot) = self.slots.get_mut(&id) else { return };
        slot.watchers -= 1;
        if slot.watchers == 0
            && let Some(slot) = self.slots.remove(&id)
        {
            let (table, bytes) = self.table_of(&slot.interest);
            table.remove(&bytes);
        }
    }

    fn table_of(&mut self, interest: &Interest) -> (&mut BTreeMap<Bytes, SlotId>, Bytes) {
        match interest {
            Interest::Key(key) => (&mut self.keys, key.as_bytes().clone()),
            Interest::Prefix(prefix) => (&mut self.prefixes, prefix.as_bytes().clone()),
            Interest::Entries { index, prefix, .. } => (&mut self.entries, entry_bytes(*index, prefix)),
        }
    }

    /// Notes the hits of a group, and adds their slots to `touched`.
    pub(super) fn add(&mut self, group: &Group, touched: &mut BTreeSet<SlotId>) {
        let commits = group.commits();
        let Some(revision) = commits.last().map(|commit| commit.revision) else { return };
        let Self { keys, prefixes, entries, slots, hits, .. } = self;
        if slots.is_empty() {
            return;
        }
        // The keys of a large commit are on disk, so it counts as a hit for all watchers of its scopes.
        let large_scopes: BTreeSet<&ScopeId> = group.large_commits().iter().flat_map(|large| large.scopes()).collect();
        let mut large_commit_hits = Vec::new();
        if !large_scopes.is_empty() {
            let ids = keys.values().chain(prefixes.values()).chain(entries.values()).copied();
            let is_in_large_scope =
                |id: &SlotId| slots.get(id).is_some_and(|slot| large_scopes.contains(&slot.interest.scope()));
            large_commit_hits.extend(ids.filter(is_in_large_scope));
        }
        let mut hit = |id: SlotId| {
            if let Some(slot) = slots.get_mut(&id).filter(|slot| slot.hits.back() != Some(&revision)) {
                slot.hits.push_back(revision);
                hits.push_back((revision, id));
                touched.insert(id);
            }
        };
        large_commit_hits.into_iter().for_each(&mut hit);
        for change in commits.iter().flat_map(|commit| &commit.changes) {
            match change {
                Change::ScopeDropped { scope } => visit_prefixes(prefixes, &scope.prefix(), &mut hit),
                Change::Record { key, old, new } => {
                    keys.get(key.as_bytes()).copied().into_iter().for_each(&mut hit);
                    visit_prefixes(prefixes, key.as_bytes(), &mut hit);
                    if !entries.is_empty() {
                        for entry in old.iter().chain(new).flat_map(|record| &record.entries) {
                            // The entry of an unlisted message stands for those by receiver and by sender.
                            if entry.scope == INDEX_MESSAGE_UNLISTED {
                                visit_prefixes(entries, &entry_bytes(INDEX_MESSAGE_TO, &entry.key), &mut hit);
                                visit_prefixes(entries, &entry_bytes(INDEX_MESSAGE_FROM, &entry.payload), &mut hit);
                            } else {
                                visit_prefixes(entries, &entry_bytes(entry.scope, &entry.key), &mut hit);
                            }
                        }
                    }
                }
            }
        }
    }

    /// Drops the hits up to a revision, whose groups the ring has dropped, and those above the limit.
    pub(super) fn evict(&mut self, evicted: u64) {
        while let Some(&(revision, id)) = self.hits.front()
            && (revision <= evicted || self.hits.len() > MAX_HITS)
        {
            self.hits.pop_front();
            let Some(slot) = self.slots.get_mut(&id) else { continue };
            slot.hits.pop_front();
            slot.complete_after = slot.complete_after.max(revision);
            if slot.hits.len() < slot.hits.capacity() / 4 {
                slot.hits.shrink_to(slot.hits.len() * 2);
            }
        }
    }

    /// Drops all hits, since the state has jumped to `revision`. `has_changed` returns whether the jump may have
    /// changed a scope.
    pub(super) fn reset(&mut self, revision: u64, has_changed: impl Fn(ScopeId) -> bool) {
        self.evict(u64::MAX);
        for slot in self.slots.values_mut().filter(|slot| has_changed(slot.interest.scope())) {
            slot.complete_after = slot.complete_after.max(revision);
        }
    }

    /// The first hit of some slots after a revision.
    pub(super) fn next_hit(&self, after: u64, ids: impl Iterator<Item = SlotId>) -> NextHit {
        let mut first = None;
        for id in ids {
            let Some(slot) = self.slots.get(&id).filter(|slot| slot.complete_after <= after) else {
                return NextHit::Unknown;
            };
            let next = slot.hits.get(slot.hits.partition_point(|revision| *revision <= after));
            first = first.into_iter().chain(next).min();
        }
        first.map_or(NextHit::None, |revision| NextHit::At(*revision))
    }

    #[cfg(test)]
    pub(super) fn is_empty(&self) -> bool {
        self.slots.is_empty() && self.keys.is_empty() && self.prefixes.is_empty() && self.entries.is_empty()
    }
}

fn entry_bytes(index: u32, entry_key: &[u8]) -> Bytes {
    ScopeId::new(keyspace::ENTRIES, index).key(entry_key).as_bytes().clone()
}

/// Visits the slots of all prefixes of a key, longest first. The greatest prefix that is not after the key is either a
/// prefix of the key, or bounds the length of the next candidate. So unrelated prefixes are skipped.
fn visit_prefixes(prefixes: &BTreeMap<Bytes, SlotId>, mut key: &[u8], visit: &mut impl FnMut(SlotId)) {
    while let Some((prefix, id)) = prefixes.range::<[u8], _>((Bound::Unbounded, Bound::Included(key))).next_back() {
        let mut length = prefix.iter().zip(key).take_while(|(one, other)| one == other).count();
        if length == prefix.len() {
            visit(*id);
            // No prefix is empty, since each begins with its scope.
            length = length.saturating_sub(1);
        }
        key = key.get(..length).unwrap_or_default();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exactly_the_prefixes_of_a_key_are_found() {
        let mut words = vec![vec![b's']];
        for at in 0..15 {
            words.extend([0, 0xFF].map(|byte| [words[at].as_slice(), &[byte]].concat()));
        }
        for choice in (0..1_u64 << 31).step_by(1_000_003) {
            let chosen = words.iter().zip(0..).filter(|(_, id)| choice >> id & 1 == 1);
            let prefixes: BTreeMap<Bytes, SlotId> = chosen.map(|(word, id)| (word.clone().into(), id)).collect();
            for key in &words {
                let mut found = Vec::new();
                visit_prefixes(&prefixes, key, &mut |id| found.push(id));
                let expected = prefixes.iter().rev().filter(|(prefix, _)| key.starts_with(prefix));
                assert_eq!(found, expected.map(|(_, id)| *id).collect::<Vec<_>>());
            }
        }
    }
}
