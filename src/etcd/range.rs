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

/// A sorted read with a limit sorts and truncates its buffer whenever the buffer exceeds twice the limit plus this many
/// keys.
const SORT_SLACK_KEYS: usize = 64;
/// The memory that a key of a response takes, excluding its bytes.
const KEY_OVERHEAD_BYTES: usize = 32;

/// Limits the size of a response.
pub struct ResponseBudget {
    max: usize,
    remaining: usize,
    was_too_small: bool,
}

impl ResponseBudget {
    /// A budget of `bytes` bytes.
    pub fn new(bytes: usize) -> Self {
        Self { max: bytes, remaining: bytes, was_too_small: false }
    }

    /// Whether a read was refused as over budget.
    pub fn was_too_small(&self) -> bool {
        self.was_too_small
    }

    /// Charges a key to the budget. Errors: `Refused` if the budget is used up.
    pub(crate) fn reserve(&mut self, found: &KeyValue) -> Result<()> {
        self.remaining = self.remaining.checked_sub(found.encoded_len() + KEY_OVERHEAD_BYTES).ok_or_else(|| {
            self.was_too_small = true;
            let max = self.max >> 20;
            Error::Refused(format!("the response would have more than {max} MiB; ask for fewer keys, with a limit"))
        })?;
        Ok(())
    }

    fn release(&mut self, found: &KeyValue) {
        self.remaining += found.encoded_len() + KEY_OVERHEAD_BYTES;
    }
}

/// Validates a range request. Errors: [`EMPTY_KEY`], [`INVALID_SORT`].
pub fn check(request: &RangeRequest) -> Result<()> {
    if request.key.is_empty() {
        return Err(EMPTY_KEY.into());
    }
    SortOrder::try_from(request.sort_order).and(SortTarget::try_from(request.sort_target)).map_err(|_| INVALID_SORT)?;
    Ok(())
}

/// Executes a validated request. The response has no header yet. Errors: those of [`keys_at`]; `Refused` if it exceeds the budget.
pub fn read(
    keys: &mut Keys<'_>,
    history: &dyn History,
    request: &RangeRequest,
    budget: &mut ResponseBudget,
) -> Result<RangeResponse> {
    let span = Span::new(&request.key, &request.range_end);
    match request.revision {
        ..=0 => select(keys, &span, request, budget),
        revision => select(&mut keys_at(keys.view, history, revision, &span)?, &span, request, budget),
    }
}

fn select(
    keys: &mut Keys<'_>,
    span: &Span,
    request: &RangeRequest,
    budget: &mut ResponseBudget,
) -> Result<RangeResponse> {
    let limit = usize::try_from(request.limit).ok().filter(|limit| *limit > 0).unwrap_or(usize::MAX);
    let order = request.sort_order();
    let target = request.sort_target();
    let bounds =
        [request.min_mod_revision, request.max_mod_revision, request.min_create_revision, request.max_create_revision];
    // Without an order or a filter etcd takes one key more than the limit, even if it then sorts them by something else.
    let stops_at_limit = match order {
        SortOrder::None => target == SortTarget::Key || bounds == [0; 4],
        SortOrder::Ascend => target == SortTarget::Key,
        SortOrder::Descend => false,
    };
    let mut response = RangeResponse::default();
    let sort_and_truncate = |response: &mut RangeResponse, budget: &mut ResponseBudget| {
        response.kvs.sort_by(|one, other| compare(request, one, other));
        response.more |= response.kvs.len() > limit;
        response.kvs.drain(limit.min(response.kvs.len())..).for_each(|dropped| budget.release(&dropped));
    };
    keys.visit(span, |found| {
        response.count += 1;
        if request.count_only || stops_at_limit && response.kvs.len() > limit {
            return Ok(());
        }
        let mut found = found.decode()?;
        if request.keys_only && target != SortTarget::Value {
            found.value = Bytes::new();
        }
        if matches_revision_filters(request, &found) {
            budget.reserve(&found)?;
            response.kvs.push(found);
        }
        if response.kvs.len() > limit.saturating_mul(2).saturating_add(SORT_SLACK_KEYS) {
            sort_and_truncate(&mut response, budget);
        }
        Ok(())
    })?;
    sort_and_truncate(&mut response, budget);
    if request.keys_only {
        response.kvs.iter_mut().for_each(|found| found.value = Bytes::new());
    }
    Ok(response)
}

pub(crate) fn matches_revision_filters(request: &RangeRequest, found: &KeyValue) -> bool {
    let within = |revision, min, max| revision >= min && (max == 0 || revision <= max);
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

/// A checksum of all keys at a revision; 0: the current one. It is the same on all nodes, but differs from etcd's. Errors:
/// those of [`keys_at`].
pub fn hash(keys: Keys<'_>, history: &dyn History, revision: i64) -> Result<u32> {
    let all = Span::Many { start: Bytes::new(), end: None };
    let mut hash = 0;
    let mut keys = if revision > 0 { keys_at(keys.view, history, revision, &all)? } else { keys };
    keys.visit(&all, |found| {
        hash = crc32c::crc32c_append(hash, &found.decode()?.encode_length_delimited_to_vec());
        Ok(())
    })?;
    Ok(hash)
}
