//! The encoding of a batch of proposals in the log.
//!
//! A call of a session may carry a hash of its request. These hashes follow the proposals, in version 2 of the batch, so the
//! encoding of a proposal itself stays as it is in version 1. A batch without such hashes is written as version 1, which older
//! programs can read.

use bytes::Bytes;
use meshstore_api::model::{proposal::Batch, zero_copy};
use meshstore_store::codec::{self, DecodeError, Kind};

/// Hashes of requests, each with the position of its proposal in the batch.
pub type Requests = Vec<(u32, u64)>;

/// The version of a batch with these hashes.
pub fn version(requests: &[(u32, u64)]) -> u8 {
    if requests.is_empty() { 1 } else { 2 }
}

/// Decodes the batch of a log entry. Its byte strings are slices of `sealed`, not copies.
pub fn decode(sealed: &Bytes) -> Result<Batch, DecodeError> {
    zero_copy::within(sealed, || {
        let envelope = codec::open(sealed, Kind::Batch, 2)?;
        if envelope.version == 1 {
            return codec::decode_payload(envelope.payload);
        }
        let (mut batch, requests): (Batch, Requests) = codec::decode_payload(envelope.payload)?;
        for (ordinal, request) in requests {
            let proposal = usize::try_from(ordinal).ok().and_then(|ordinal| batch.proposals.get_mut(ordinal));
            if let Some(call) = proposal.and_then(|proposal| proposal.call.as_mut()) {
                call.request = Some(request);
            }
        }
        Ok(batch)
    })
}
