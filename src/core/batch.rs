//! The encoding of a batch of proposals in the log.
//!
//! A call made in a session may carry a hash of its request. These hashes follow the proposals, in version 2 of the
//! batch, so the encoding of a proposal itself stays as it is in version 1. A batch without such hashes is written as
//! version 1, which older releases can read. Likewise, version 3 adds the [results](crate::results) that sessions store
//! for retries.

use bytes::Bytes;
use meshstore_api::model::{proposal::Batch, zero_copy};
use meshstore_store::codec::{self, DecodeError, Kind};

use crate::results::CallResult;

/// Request hashes, each with the position of its proposal in the batch.
pub type Requests = Vec<(u32, u64)>;
/// Results of calls, each with the position of its proposal in the batch, in ascending order.
pub type Results = Vec<(u32, CallResult)>;

/// The version of a batch that has results.
pub const VERSION_WITH_RESULTS: u8 = 3;

/// The version of a batch with these hashes, and without results.
pub fn version(requests: &[(u32, u64)]) -> u8 {
    if requests.is_empty() { 1 } else { 2 }
}

/// Decodes the batch of a log entry. Its byte strings are slices of `sealed`, not copies.
pub fn decode(sealed: &Bytes) -> Result<Batch, DecodeError> {
    decode_with_results(sealed).map(|(batch, _)| batch)
}

/// Like [`decode`], but also returns the results of the batch's calls, which apply needs.
pub fn decode_with_results(sealed: &Bytes) -> Result<(Batch, Results), DecodeError> {
    zero_copy::within(sealed, || {
        let envelope = codec::open(sealed, Kind::Batch, VERSION_WITH_RESULTS)?;
        let (mut batch, requests, results): (Batch, Requests, Results) = match envelope.version {
            1 => return Ok((codec::decode_payload(envelope.payload)?, Vec::new())),
            2 => codec::decode_payload(envelope.payload).map(|(batch, requests)| (batch, requests, Vec::new()))?,
            _ => codec::decode_payload(envelope.payload)?,
        };
        for (ordinal, request) in requests {
            let proposal = usize::try_from(ordinal).ok().and_then(|ordinal| batch.proposals.get_mut(ordinal));
            if let Some(call) = proposal.and_then(|proposal| proposal.call.as_mut()) {
                call.request = Some(request);
            }
        }
        Ok((batch, results))
    })
}
