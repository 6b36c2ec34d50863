//! Reads a range of any size in chunks, for `RangeStream` and for large responses of `Range`.
//!
//! Protobuf merges concatenated messages, so the encoded chunks together are the encoded response of `Range`.

use meshstore_api::{Result, model::key::successor};
use meshstore_core::View;
use meshstore_domain::kv::raw;
use prost::Message as _;

use crate::{
    NAMESPACE,
    counts::Counts,
    history,
    keys::{self, Span},
    range::{ResponseBudget, matches_revision_filters},
    wire::{
        RangeRequest, RangeResponse, ResponseHeader,
        range_request::{SortOrder, SortTarget},
    },
};

/// A chunk ends with the first key at which it reaches this size in memory.
pub const CHUNK_BYTES: usize = 512 << 10;
/// How many records are read at once.
const READ_BATCH: usize = 32;

/// A position in the response to a range request.
#[derive(Clone)]
pub struct Chunks {
    request: RangeRequest,
    revision: u64,
    counts: Counts,
    next_key: Vec<u8>,
    end: Option<Vec<u8>>,
    /// How many more keys the limit allows.
    remaining_limit: i64,
    /// The header and the running count, which the last chunk carries; `None` once that chunk has been read.
    last_chunk: Option<RangeResponse>,
}

/// Whether the response to a request can be read in chunks: it is in the order of the keys, and its revision is on disk.
pub fn serve(view: &View, request: &RangeRequest) -> Result<bool> {
    let is_in_key_order = request.sort_target() == SortTarget::Key && request.sort_order() != SortOrder::Descend;
    Ok(is_in_key_order && (request.revision <= 0 || history::on_disk(view)?.is_some()))
}

impl Chunks {
    /// Starts the response to a request for which [`serve`] is true. Errors: those of [`history::check_revision`].
    pub fn new(view: &View, request: RangeRequest, header: ResponseHeader, counts: Counts) -> Result<Self> {
        let revision = match request.revision {
            ..=0 => view.revision(),
            revision => history::check_revision(view, revision)?.min(view.revision()),
        };
        let (next_key, end) = match Span::new(&request.key, &request.range_end) {
            Span::One(key) => (key.to_vec(), Some(successor(&key))),
            Span::Many { start, end } => (start.into(), end.map(Vec::from)),
        };
        let remaining_limit = if request.limit > 0 { request.limit } else { i64::MAX };
        let last_chunk = Some(RangeResponse { header: Some(header), ..RangeResponse::default() });
        Ok(Self { request, revision, counts, next_key, end, remaining_limit, last_chunk })
    }

    /// The encoded length of all remaining chunks. Computing it reads them all, but does not advance the position.
    pub fn encoded_len(&self, view: &View) -> Result<usize> {
        let mut rest = self.clone();
        let mut bytes = 0;
        while let Some(chunk) = rest.next(view)? {
            bytes += chunk.encoded_len();
        }
        Ok(bytes)
    }

    /// The whole response. Errors: `Refused` if it exceeds the budget.
    pub fn join(mut self, view: &View, budget: &mut ResponseBudget) -> Result<RangeResponse> {
        let mut joined = RangeResponse::default();
        while let Some(chunk) = self.read(view)? {
            chunk.kvs.iter().try_for_each(|found| budget.reserve(found))?;
            joined.kvs.extend(chunk.kvs);
            joined = RangeResponse { kvs: joined.kvs, ..chunk };
        }
        Ok(joined)
    }

    /// Reads the next chunk from the view that the response was started with, or a later one. After an error the
    /// position is unchanged.
    pub fn next(&mut self, view: &View) -> Result<Option<RangeResponse>> {
        let mut advanced = self.clone();
        let chunk = advanced.read(view)?;
        *self = advanced;
        Ok(chunk)
    }

    fn read(&mut self, present: &View) -> Result<Option<RangeResponse>> {
        let Some(mut last_chunk) = self.last_chunk.take() else { return Ok(None) };
        let view = history::view_at(present, self.revision)?;
        let Some(scope) = raw::scope(present, NAMESPACE)? else { return Ok(Some(last_chunk)) };
        let mut kvs = Vec::new();
        let mut bytes = 0;
        // Batches grow, so that a chunk of large values does not read many more than it holds.
        let mut batch_size = 1;
        loop {
            let records = view.records_without_entries(scope, &self.next_key, self.end.as_deref(), batch_size)?;
            for (key, record) in &records {
                let mut found = keys::decode(&view, key, record)?;
                let is_selected = matches_revision_filters(&self.request, &found);
                if self.request.count_only || is_selected && self.remaining_limit == 0 {
                    let rest = self.counts.count(&view, scope, &key.user_bytes(), self.end.as_deref())?;
                    let more = !self.request.count_only;
                    return Ok(Some(RangeResponse { kvs, more, count: last_chunk.count + rest, ..last_chunk }));
                }
                last_chunk.count += 1;
                if !is_selected {
                    continue;
                }
                if self.request.keys_only {
                    // Copy the key: as a slice, it would keep the whole block that it was read from in memory.
                    found.key = found.key.to_vec().into();
                    found.value = Default::default();
                }
                self.remaining_limit -= 1;
                bytes += size_of_val(&found) + found.encoded_len();
                kvs.push(found);
                if bytes >= CHUNK_BYTES {
                    self.next_key = successor(&key.user_bytes());
                    self.last_chunk = Some(last_chunk);
                    return Ok(Some(RangeResponse { kvs, ..RangeResponse::default() }));
                }
            }
            let Some((key, _)) = records.get(batch_size - 1) else {
                return Ok(Some(RangeResponse { kvs, ..last_chunk }));
            };
            self.next_key = successor(&key.user_bytes());
            batch_size = READ_BATCH.min(2 * batch_size);
        }
    }
}
