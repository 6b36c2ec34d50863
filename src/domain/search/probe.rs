//! Probes: collect the keys of all candidates in steps, so that several ways to find them can race.
//!
//! The probes of a search are the *rivals* of its scan. For each record that the scan reads in vain, each rival gets as much work.
//! Work is counted in index entries.

use std::{collections::BTreeSet, mem, sync::Arc};

use bytes::Bytes;
use meshstore_api::{
    Result, limits,
    model::{Key, ScopeId, key::PREFIX_BYTES, query::Access},
};
use meshstore_core::{View, cache::ScopeCache, constants::UNCHANGED_KEYS, view::Source as _};

use super::{
    Executor, KEY_OVERHEAD_BYTES, SearchIndex, Searchable,
    execute::READ_BATCH,
    memory_bytes,
    plan::{Candidates, Scan},
    ranges::{ENTRY_BATCH, IndexPath, Span},
};
use crate::list::successor;

/// Reading a record is as much work as reading this many index entries.
pub(super) const RECORD_WORK: usize = 4;
/// The work of a probe's first turn. Later turns double, up to [`ENTRY_BATCH`].
const FIRST_TURN: usize = 16;

/// A way to find candidates.
pub(super) struct Probe<'a> {
    kind: Kind<'a>,
    found: Found<'a>,
}

enum Kind<'a> {
    /// The ranges that are left, the next one last: of an index, or of the keys.
    Ranges(Option<&'a SearchIndex>, Vec<Span>),
    /// What all of these find.
    Union(Vec<Probe<'a>>),
    Race(Race<'a>),
}

/// What the first of these finds.
#[derive(Default)]
struct Race<'a> {
    probes: Vec<Probe<'a>>,
    /// The work that each has had.
    work: usize,
}

/// Keys in any order, perhaps repeated, and where they are from.
#[derive(Default)]
struct Found<'a> {
    keys: Vec<Bytes>,
    indexes: BTreeSet<&'a str>,
    fields: usize,
    ranges: usize,
}

/// Reads for probes, and counts.
struct Reader<'v> {
    view: &'v View,
    records: ScopeId,
    examined: u64,
    /// The memory of the keys that it has returned.
    bytes: usize,
}

impl<'a> Probe<'a> {
    pub(super) fn of_index(path: &IndexPath<'a>) -> Self {
        let indexes = BTreeSet::from([path.index.name.as_str()]);
        let found = Found { keys: Vec::new(), indexes, fields: path.constrained_fields, ranges: path.spans.len() };
        Self { kind: Kind::Ranges(Some(path.index), path.spans.iter().rev().cloned().collect()), found }
    }

    pub(super) fn of_keys(mut spans: Vec<Span>) -> Self {
        spans.reverse();
        Self { found: Found { ranges: spans.len(), ..Found::default() }, kind: Kind::Ranges(None, spans) }
    }

    pub(super) fn union(probes: Vec<Self>) -> Self {
        Self { kind: Kind::Union(probes), found: Found::default() }
    }

    pub(super) fn race(probes: Vec<Self>) -> Self {
        Self { kind: Kind::Race(Race { probes, work: 0 }), found: Found::default() }
    }

    /// Goes on until it has finished, or has used up `work`.
    fn advance(&mut self, reader: &mut Reader<'_>, work: &mut usize) -> Result<Option<Found<'a>>> {
        match &mut self.kind {
            Kind::Race(race) => return race.advance(reader, work),
            Kind::Ranges(index, spans) => {
                while let Some(span) = spans.last_mut() {
                    if *work == 0 {
                        return Ok(None);
                    }
                    match reader.read(*index, span, work, &mut self.found.keys)? {
                        Some(next) => span.start = next,
                        None => drop(spans.pop()),
                    }
                }
            }
            Kind::Union(pending) => {
                while let Some(probe) = pending.last_mut() {
                    let Some(found) = probe.advance(reader, work)? else { return Ok(None) };
                    self.found.add(found);
                    pending.pop();
                }
            }
        }
        Ok(Some(mem::take(&mut self.found)))
    }
}

impl<'a> Race<'a> {
    fn next_turn(&self) -> usize {
        self.work.clamp(FIRST_TURN, ENTRY_BATCH)
    }

    /// Gives each probe `work`, in turns.
    fn advance(&mut self, reader: &mut Reader<'_>, work: &mut usize) -> Result<Option<Found<'a>>> {
        while *work > 0 && reader.bytes <= limits::SORT_BYTES {
            let turn = self.next_turn().min(*work);
            for probe in &mut self.probes {
                let mut left = turn;
                if let Some(found) = probe.advance(reader, &mut left)? {
                    *work -= turn - left;
                    return Ok(Some(found));
                }
            }
            *work -= turn;
            self.work += turn;
        }
        Ok(None)
    }
}

impl Found<'_> {
    fn add(&mut self, other: Self) {
        self.keys.extend(other.keys);
        self.indexes.extend(other.indexes);
        self.fields = self.fields.max(other.fields);
        self.ranges += other.ranges;
    }

    fn into_candidates(self) -> Candidates {
        let Self { mut keys, indexes, fields, ranges } = self;
        keys.sort_unstable();
        keys.dedup();
        let access = match indexes.is_empty() {
            true => Access::Keys,
            false => Access::Index {
                name: Vec::from_iter(indexes).join(Access::UNION_SEPARATOR),
                fields: u32::try_from(fields).unwrap_or(u32::MAX),
                ranges: u32::try_from(ranges).unwrap_or(u32::MAX),
                ordered: false,
            },
        };
        Candidates { access, keys, ranked: false }
    }
}

impl Reader<'_> {
    /// Appends the first keys of a range, and deducts that from `work`. Returns where the range continues; `None` at its end.
    fn read(
        &mut self,
        index: Option<&SearchIndex>,
        Span { start, end }: &Span,
        work: &mut usize,
        keys: &mut Vec<Bytes>,
    ) -> Result<Option<Vec<u8>>> {
        let (limit, work_per_key) = match index {
            Some(_) => (ENTRY_BATCH.min(*work), 1),
            None => (READ_BATCH.min(work.div_ceil(RECORD_WORK)), RECORD_WORK),
        };
        let page: Vec<(Bytes, Key)> = match index {
            Some(index) => {
                let entries = self.view.entries(index.scope, start, end.as_deref(), limit)?;
                entries.into_iter().map(|entry| (entry.position, entry.record_key)).collect()
            }
            None => {
                let records = self.view.records_without_entries(self.records, start, end.as_deref(), limit)?;
                records.into_iter().map(|(key, _)| (key.user_bytes(), key)).collect()
            }
        };
        *work = work.saturating_sub((page.len() * work_per_key).max(1));
        self.examined += page.len() as u64;
        for (_, key) in &page {
            // Copied, since a slice would keep a whole block in memory.
            let key = Bytes::copy_from_slice(key.as_bytes().get(PREFIX_BYTES..).unwrap_or_default());
            self.bytes += key.len() + KEY_OVERHEAD_BYTES;
            keys.push(key);
        }
        Ok(page.last().filter(|_| page.len() == limit).map(|(position, _)| successor(position)))
    }
}

/// The probes that race the scan of a search.
#[derive(Default)]
pub(super) struct Rivals<'a> {
    race: Race<'a>,
    /// The work that the scan has done in vain.
    wasted: usize,
    bytes: usize,
    winner: Option<Candidates>,
}

impl<'a> Rivals<'a> {
    pub(super) fn new(probes: Vec<Probe<'a>>) -> Self {
        Self { race: Race { probes, work: 0 }, ..Self::default() }
    }

    /// Removes the probe of an index, or that of the keys, because the scan reads the same.
    pub(super) fn dismiss(&mut self, index: Option<&SearchIndex>) {
        let scope = |index: Option<&SearchIndex>| index.map(|index| index.scope);
        self.race.probes.retain(|probe| !matches!(probe.kind, Kind::Ranges(own, _) if scope(own) == scope(index)));
    }

    pub(super) fn len(&self) -> usize {
        self.race.probes.len()
    }

    pub(super) fn has_winner(&self) -> bool {
        self.winner.is_some()
    }
}

impl<'r, S: Searchable> Executor<'r, S> {
    /// Lets the rivals run before a scan that needs at least this many records. A scan would enlarge the read set of a transaction, so
    /// there they read as many entries as it can guard by their range.
    pub(super) fn give_rivals_a_head_start(&mut self, records: usize) -> Result<()> {
        self.advance_rivals(match self.view.is_uncommitted() {
            true => UNCHANGED_KEYS as usize,
            false => records.saturating_mul(RECORD_WORK).clamp(ENTRY_BATCH, limits::INDEX_PROBE),
        })
    }

    /// Accounts for work that has not yielded a match.
    pub(super) fn waste(&mut self, work: usize) -> Result<()> {
        self.rivals.wasted += work;
        let turn = self.rivals.race.next_turn();
        if self.rivals.wasted >= self.rivals.race.work + turn {
            self.advance_rivals(turn)?;
        }
        Ok(())
    }

    fn advance_rivals(&mut self, mut work: usize) -> Result<()> {
        let rivals = &mut self.rivals;
        if rivals.race.probes.is_empty() {
            return Ok(());
        }
        let mut reader = Reader { view: self.view, records: self.source.records(), examined: 0, bytes: rivals.bytes };
        rivals.winner = rivals.race.advance(&mut reader, &mut work)?.map(Found::into_candidates);
        rivals.bytes = reader.bytes;
        self.explanation.keys_examined += reader.examined;
        // A transaction guards each candidate, and must keep room for its other reads.
        let exceeds_read_set = self.view.is_uncommitted() && rivals.race.work >= limits::COMPARES / 2;
        if rivals.has_winner() || rivals.bytes > limits::SORT_BYTES || exceeds_read_set {
            rivals.race.probes.clear();
        }
        Ok(())
    }

    /// The scan with which the search goes on, if a rival has finished. It is cached for the next pages.
    pub(super) fn take_winner(&mut self) -> Option<Scan<'r>> {
        let winner = Arc::new(self.rivals.winner.take()?);
        self.explanation.access = winner.access.clone();
        if let Some((cache, name)) = self.winner_cache() {
            cache.put(name, Arc::clone(&winner), memory_bytes(&winner.keys));
        }
        Some(Scan::Candidates(winner))
    }

    /// The winner of an earlier page.
    pub(super) fn cached_winner(&self) -> Option<Scan<'r>> {
        let (cache, name) = self.winner_cache()?;
        cache.get(&name).map(Scan::Candidates)
    }

    fn winner_cache(&self) -> Option<(ScopeCache, String)> {
        let name = format!("candidates at {}: {}", self.view.revision(), self.source.cache_name()?);
        Some((self.view.cache(self.source.records())?, name))
    }
}
