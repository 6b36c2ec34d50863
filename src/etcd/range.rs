//! `Range` with its filters, orders and limits, and the hash of all keys.

use std::cmp::Ordering;

use bytes::Bytes;
use meshstore_api::{Error, Result};
use prost::Message as _;

use crate::{
    errors::{EMPTY_KEY, INVALID_SORT},
    history::{History, keys_at},
    keys::{Keys, Span},
    wire::{
        KeyValue, RangeRequest, RangeResponse,
        range_request::{SortOrder, SortTarget},
    },
};

/// A sorted read with a limit drops what cannot be in its answer, whenever it has collected this many more keys.
const SURPLUS: usize = 64;
/// The memory that a key of an answer takes beside its bytes.
const KEY_OVERHEAD_BYTES: usize = 32;

/// How large an answer may still grow.
pub struct Room {
    most: usize,
    left: usize,
    was_too_small: bool,
}

impl Room {
    /// Room for so many bytes.
    pub fn new(bytes: usize) -> Self {
        Self { most: bytes, left: bytes, was_too_small: false }
    }

    /// Whether a read was refused for lack of room.
    pub fn was_too_small(&self) -> bool {
        self.was_too_small
    }

    /// Errors: `Refused`.
    pub(crate) fn take(&mut self, found: &KeyValue) -> Result<()> {
        self.left = self.left.checked_sub(found.encoded_len() + KEY_OVERHEAD_BYTES).ok_or_else(|| {
            self.was_too_small = true;
            let most = self.most >> 20;
            Error::Refused(format!("the answer would have more than {most} MiB; ask for fewer keys, with a limit"))
        })?;
        Ok(())
    }

    fn give_back(&mut self, found: &KeyValue) {
        self.left += found.encoded_len() + KEY_OVERHEAD_BYTES;
    }
}

/// Errors: [`EMPTY_KEY`], [`INVALID_SORT`].
pub fn check(request: &RangeRequest) -> Result<()> {
    if request.key.is_empty() {
        return Err(EMPTY_KEY.into());
    }
    SortOrder::try_from(request.sort_order).and(SortTarget::try_from(request.sort_target)).map_err(|_| INVALID_SORT)?;
    Ok(())
}

/// Answers a checked request, but for the header. Errors: those of [`keys_at`]; `Refused` if there is no room.
pub fn read(
    keys: &mut Keys<'_>,
    history: &dyn History,
    request: &RangeRequest,
    room: &mut Room,
) -> Result<RangeResponse> {
    let span = Span::of(&request.key, &request.range_end);
    match request.revision {
        ..=0 => select(keys, &span, request, room),
        revision => select(&mut keys_at(keys.view, history, revision, &span)?, &span, request, room),
    }
}

fn select(keys: &mut Keys<'_>, span: &Span, request: &RangeRequest, room: &mut Room) -> Result<RangeResponse> {
    let limit = usize::try_from(request.limit).ok().filter(|limit| *limit > 0).unwrap_or(usize::MAX);
    let order = request.sort_order();
    let target = request.sort_target();
    let bounds =
        [request.min_mod_revision, request.max_mod_revision, request.min_create_revision, request.max_create_revision];
    // Without an order or a filter etcd takes one key more than the limit, even if it then sorts them by something else.
    let takes_first = match order {
        SortOrder::None => target == SortTarget::Key || bounds == [0; 4],
        SortOrder::Ascend => target == SortTarget::Key,
        SortOrder::Descend => false,
    };
    let mut answer = RangeResponse::default();
    let cut = |answer: &mut RangeResponse, room: &mut Room| {
        answer.kvs.sort_by(|one, other| compare(request, one, other));
        answer.more |= answer.kvs.len() > limit;
        answer.kvs.drain(limit.min(answer.kvs.len())..).for_each(|dropped| room.give_back(&dropped));
    };
    keys.visit(span, |found| {
        answer.count += 1;
        if request.count_only || takes_first && answer.kvs.len() > limit {
            return Ok(());
        }
        let mut found = found.open()?;
        if request.keys_only && target != SortTarget::Value {
            found.value = Bytes::new();
        }
        if passes(request, &found) {
            room.take(&found)?;
            answer.kvs.push(found);
        }
        if answer.kvs.len() > limit.saturating_mul(2).saturating_add(SURPLUS) {
            cut(&mut answer, room);
        }
        Ok(())
    })?;
    cut(&mut answer, room);
    if request.keys_only {
        answer.kvs.iter_mut().for_each(|found| found.value = Bytes::new());
    }
    Ok(answer)
}

fn passes(request: &RangeRequest, found: &KeyValue) -> bool {
    let within = |revision, least, most| revision >= least && (most == 0 || revision <= most);
    within(found.mod_revision, request.min_mod_revision, request.max_mod_revision)
        && within(found.create_revision, request.min_create_revision, request.max_create_revision)
}

fn compare(request: &RangeRequest, one: &KeyValue, other: &KeyValue) -> Ordering {
    let ascending = match request.sort_target() {
        SortTarget::Key => one.key.cmp(&other.key),
        SortTarget::Version => one.version.cmp(&other.version),
        SortTarget::Create => one.create_revision.cmp(&other.create_revision),
        SortTarget::Mod => one.mod_revision.cmp(&other.mod_revision),
        SortTarget::Value => one.value.cmp(&other.value),
    };
    if request.sort_order() == SortOrder::Descend { ascending.reverse() } else { ascending }
}

/// A checksum of all keys at a revision; 0: the present. It is the same on all nodes, but not etcd's. Errors: those of [`keys_at`].
pub fn hash(keys: Keys<'_>, history: &dyn History, revision: i64) -> Result<u32> {
    let all = Span::Many { start: Bytes::new(), end: None };
    let mut hash = 0;
    let mut keys = if revision > 0 { keys_at(keys.view, history, revision, &all)? } else { keys };
    keys.visit(&all, |found| {
        hash = crc32c::crc32c_append(hash, &found.open()?.encode_length_delimited_to_vec());
        Ok(())
    })?;
    Ok(hash)
}
