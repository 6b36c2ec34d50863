//! Encoded proposals, and the log entry that is their concatenation.

use std::iter;

use bytes::{Bytes, BytesMut};
use meshstore_api::{
    error::{Error, Result},
    limits,
    model::{Outcome, consensus_log::ProposalPosition, proposal::Proposal},
};
use meshstore_core::{
    batch::{self, Requests},
    results::CallResult,
};
use meshstore_store::codec::{self, Kind};
use tokio::time::Instant;

/// The work that each proposal causes whatever its size, expressed in bytes.
const PROPOSAL_OVERHEAD: usize = 192;

/// The outcome of a proposal, and its position in the log.
#[derive(Clone, Debug)]
pub struct Receipt {
    /// What apply made of the proposal.
    pub outcome: Outcome,
    /// Where this attempt is in the log. The outcome may be that of an earlier one.
    pub location: ProposalPosition,
}

pub(super) struct EncodedProposal {
    bytes: Vec<u8>,
    /// The checksum of the request, from its [`Call`](meshstore_api::model::proposal::Call).
    request: Option<u64>,
    /// The result that the call's session stores for retries.
    result: Option<CallResult>,
    /// The only term in which it may be appended, or `None` for any term.
    pub(super) term: Option<u64>,
    pub(super) created_at: Instant,
}

impl EncodedProposal {
    /// Errors: `InvalidArgument` if it is too large.
    pub(super) fn new(proposal: &Proposal, result: Option<&CallResult>, term: Option<u64>) -> Result<Self> {
        let bytes = codec::encode_payload(proposal);
        check_encoded(bytes.len())?;
        let request = proposal.call.and_then(|call| call.request);
        Ok(Self { bytes, request, result: result.cloned(), term, created_at: Instant::now() })
    }

    /// What it is charged in queues and windows, in bytes.
    pub(super) fn cost(&self) -> usize {
        PROPOSAL_OVERHEAD + self.bytes.len() + self.result.as_ref().map_or(0, |result| result.found.len())
    }
}

/// Checks that an encoded proposal is not too large. Errors: `InvalidArgument`.
pub fn check_encoded(bytes: usize) -> Result<()> {
    if bytes <= limits::TRANSACTION_BYTES {
        return Ok(());
    }
    let rule = format!("at most {} bytes encoded", limits::TRANSACTION_BYTES);
    Err(Error::invalid("transaction", format!("{bytes} bytes"), rule))
}

/// Makes a sealed batch of proposals that are encoded already. The codec encodes a struct or a vector as its parts one after
/// the other, so the result is that of encoding a [`meshstore_api::model::proposal::Batch`]. If calls have checksums of their
/// requests or results, these follow, as [`batch::decode_with_results`] reads them.
pub(super) fn pack<'e>(
    batch: impl ExactSizeIterator<Item = &'e EncodedProposal> + Clone,
    log_time_ms: u64,
    wall_ms: u64,
) -> Bytes {
    let head = codec::encode_payload(&(log_time_ms, wall_ms, batch.len() as u64));
    let requests: Requests =
        (0..).zip(batch.clone()).filter_map(|(ordinal, encoded)| Some((ordinal, encoded.request?))).collect();
    let results: Vec<(u32, &CallResult)> =
        (0..).zip(batch.clone()).filter_map(|(ordinal, encoded)| Some((ordinal, encoded.result.as_ref()?))).collect();
    let version = if results.is_empty() { batch::version(&requests) } else { batch::VERSION_WITH_RESULTS };
    let tail = match version {
        1 => vec![],
        2 => codec::encode_payload(&requests),
        _ => codec::encode_payload(&(&requests, &results)),
    };
    let proposals = batch.map(|encoded| &encoded.bytes);
    let parts: Vec<&[u8]> = iter::once(&head).chain(proposals).chain([&tail]).map(Vec::as_slice).collect();
    let bytes: usize = parts.iter().map(|part| part.len()).sum();
    let mut sealed = BytesMut::with_capacity(codec::HEADER_BYTES + bytes);
    codec::seal_parts(&mut sealed, Kind::Batch, version, 0, &parts);
    sealed.freeze()
}

#[cfg(test)]
mod tests {
    use meshstore_api::model::proposal::{Action, Batch, Call, Guards};

    use super::*;

    #[test]
    fn a_packed_batch_is_the_encoded_batch() {
        let proposal = |ttl_ms| Proposal {
            principal: "somebody".into(),
            call: None,
            guards: Guards::default(),
            action: Action::OpenSession { ttl_ms },
        };
        let proposals: Vec<Proposal> = (0..300).map(proposal).collect();
        let encoded = |proposal: &Proposal| EncodedProposal::new(proposal, None, None).unwrap();
        let all: Vec<EncodedProposal> = proposals.iter().map(encoded).collect();
        let mut batch = Batch { log_time_ms: 70_000, wall_ms: 1 << 41, proposals };
        assert_eq!(pack(all.iter(), 70_000, 1 << 41), codec::encode(Kind::Batch, &batch));
        // Checksums of requests follow the proposals.
        let call = Call { session: 5, sequence: 6, answered_below: 4, request: Some(7) };
        batch.proposals[200].call = Some(call);
        let mut all: Vec<EncodedProposal> = batch.proposals.iter().map(encoded).collect();
        let sealed = pack(all.iter(), 70_000, 1 << 41);
        assert_eq!((sealed[3], &sealed[sealed.len() - 3..]), (2, [1, 200, 7].as_slice()));
        assert_eq!(batch::decode(&sealed).as_ref(), Ok(&batch));
        // Results follow the checksums.
        let result = CallResult { found: Bytes::from_static(&[9, 8]), keeps_operations: true };
        all[200].result = Some(result.clone());
        let sealed = pack(all.iter(), 70_000, 1 << 41);
        assert_eq!((sealed[3], &sealed[sealed.len() - 9..]), (3, [1, 200, 7, 1, 200, 2, 9, 8, 1].as_slice()));
        assert_eq!(batch::decode_with_results(&sealed), Ok((batch, vec![(200, result)])));
    }
}
