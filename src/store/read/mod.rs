//! Snapshot reads (MVCC): reads at one revision.
//!
//! A reader takes one set of [`Tables`], which is never modified. It checks the memtables, where it skips versions that
//! are newer than its revision, and then the files, which never change and are no newer than its revision. The first
//! one that has the key supplies the result. Ranges are merged from all of them.
//!
//! Bloom filters identify the newest file that may have a key. If the [index](crate::index) holds that key's keyspace
//! and has caught up with that file, a view reads the index instead of the files, and keeps the value in the block
//! cache. The writer never reads the index: its decisions on every node depend on the files alone, and their blocks are
//! quicker to read.

pub(crate) mod last_writes;
pub(crate) mod open_views;
pub(crate) mod tables;
mod tombstones;
pub(crate) mod view;

use std::{ops::Bound, sync::Arc};

use bytes::Bytes;
use meshstore_api::error::Fault;

use self::{tables::Tables, tombstones::Tombstones};
use crate::{
    files::{
        FileSet, StoredFile,
        format::{Caching, KeyHash},
    },
    index::engine::Pair,
    merge::{Merge, Next},
};

/// The revision at which the writer reads: it sees everything written.
pub(crate) const LATEST: u64 = u64::MAX;

/// The value of a key at a revision.
pub(crate) fn get(tables: &Tables, key: &[u8], revision: u64) -> Result<Option<Bytes>, Fault> {
    if let Some(version) = tables.memtables().find_map(|table| table.get_with_spills(key, revision).transpose()) {
        return version;
    }
    let hash = KeyHash::of(key);
    for file in open_files(tables)?.files_for(key) {
        let Some(block) = file.sorted.block_of(key, hash) else { continue };
        if revision != LATEST
            && let Some(value) = tables.index_value(key, hash, file)
        {
            return Ok(Some(value));
        }
        if let Some(version) = file.sorted.get_from(block, key)? {
            return Ok(version);
        }
    }
    Ok(None)
}

/// Up to `limit` pairs with `start <= key < end` at a revision, in order. With `reverse`, the last pairs in reverse order. Keys and
/// values may be slices of their block.
pub(crate) fn range(
    tables: &Tables,
    start: &[u8],
    end: Option<&[u8]>,
    limit: usize,
    revision: u64,
    reverse: bool,
) -> Result<Vec<(Bytes, Bytes)>, Fault> {
    let mut found = Vec::new();
    let mut tombstones = Tombstones::new(&tables.active, revision, reverse);
    let mut start = Bytes::copy_from_slice(start);
    if !reverse {
        start = tombstones.begin_at(start);
    }
    let mut end = end.map(Bytes::copy_from_slice);
    'seek: while found.len() < limit && end.as_ref().is_none_or(|end| start < end) {
        for pair in merged(tables, &start, end.as_ref(), revision, reverse)? {
            match pair? {
                (key, Some(value)) => {
                    found.push((key, value));
                    if found.len() == limit {
                        break;
                    }
                    tombstones.end_run();
                }
                (key, None) => {
                    let Some(boundary) = tombstones.pass(&key) else { continue };
                    match reverse {
                        false => start = boundary,
                        true => end = Some(boundary),
                    }
                    continue 'seek;
                }
            }
        }
        break;
    }
    Ok(found)
}

/// The pairs and tombstones of a range in all memtables and files.
fn merged<'t>(
    tables: &'t Tables,
    start: &Bytes,
    end: Option<&Bytes>,
    revision: u64,
    reverse: bool,
) -> Result<impl Iterator<Item = Result<Pair, Fault>> + use<'t>, Fault> {
    let mut sources: Vec<Box<dyn Iterator<Item = Result<Next, Fault>> + 't>> = Vec::new();
    let end_key = end.map(|end| &end[..]);
    for table in tables.memtables().filter(|table| !table.is_empty()) {
        match reverse {
            false => sources.push(Box::new(table.scan(Bound::Included(start), end_key, revision).with_gaps().map(Ok))),
            true => sources.push(Box::new(table.scan_back(start, end_key, revision).with_gaps().map(Ok))),
        }
        for spill in table.spills(revision) {
            sources.push(Box::new(spill.range(start, end_key, reverse).map(|pair| pair.map(Next::Pair))));
        }
    }
    let files = open_files(tables)?;
    let parts = files.parts_within(start, end_key);
    let only_part = parts.first().filter(|_| parts.len() == 1);
    for file in files.runs.iter().rev().chain(only_part) {
        let pairs = file.sorted.range_of(start, end, reverse, Caching::Keep);
        if !pairs.is_empty() {
            sources.push(Box::new(pairs.map(|pair| pair.map(Next::Pair))));
        }
    }
    if parts.len() > 1 {
        // One source for all of them, so that a part is read only when the scan reaches it.
        let start = start.clone();
        let end = end.cloned();
        let pairs_of = move |part: &Arc<StoredFile>| {
            part.sorted.range_of(&start, end.as_ref(), reverse, Caching::Keep).map(|pair| pair.map(Next::Pair))
        };
        match reverse {
            false => sources.push(Box::new(parts.iter().flat_map(pairs_of))),
            true => sources.push(Box::new(parts.iter().rev().flat_map(pairs_of))),
        }
    }
    Ok(if reverse { Merge::reversed(sources) } else { Merge::new(sources) })
}

fn open_files(tables: &Tables) -> Result<&FileSet, Fault> {
    if tables.is_closed { Err(Fault::closed("storage")) } else { Ok(&tables.files) }
}
