//! Reads the node's own Raft log (the committed entries, decoded), and says where in it a proposal landed.

use meshstore_api::{
    error::{Error, Fault, Result},
    limits,
    model::{
        consensus_log::{Indexes, ProposalPosition, RaftEntry, RaftPart, RaftPayload},
        kind,
        proposal::{Call, Proposal},
    },
};
use meshstore_store::ViewError;

use crate::{Node, read};

/// How many entries are read at once in a search.
const SEARCH_BATCH: u64 = 256;

impl Node {
    /// A part of this node's Raft log: up to `limit` committed entries in the requested index range, fewer if they get
    /// large.
    ///
    /// Errors: `NotFound` if a single index is requested and the log does not have it.
    pub async fn read_log(&self, indexes: Indexes, limit: usize) -> Result<RaftPart> {
        let log = self.shared.log.clone();
        let committed_index = self.shared.machine.progress().borrow().position.index;
        let committed_end = indexes.end().min(committed_index).saturating_add(1);
        let end = committed_end.min(indexes.first.saturating_add(limit as u64));
        let first = indexes.first;
        let reading = self.run_blocking("log-reader", move || {
            let entries = if first < end { log.entries(first..end, limits::PAGE_BYTES)? } else { Vec::new() };
            let entries = entries.iter().map(|entry| entry.opened()).collect::<Result<Vec<RaftEntry>, Fault>>()?;
            // Read afterwards, since entries that were purged in the meantime are missing at the front.
            Ok((log.first_index(), entries))
        });
        let result: Result<_, Fault> = reading.await?;
        let (first_index, entries) =
            result.map_err(|fault| read::view_error(ViewError::Fault(fault), &self.shared.faults))?;
        if entries.is_empty() && indexes.first == indexes.last && indexes.last != 0 {
            let index = indexes.first;
            let name =
                format!("index {index} in the Raft log, of which this node has {first_index} to {committed_index}");
            return Err(Error::NotFound { kind: kind::LOG_ENTRY, name });
        }
        Ok(RaftPart { first_index, committed_index, entries })
    }

    /// The position of the first attempt of a call that is in the log, which is the one that was executed.
    ///
    /// Errors: `Unexpected` if it has been purged.
    pub async fn find_call(&self, call: Call) -> Result<ProposalPosition> {
        let last_index = self.shared.machine.progress().borrow().position.index;
        let mut first = self.shared.log.first_index();
        while first <= last_index {
            let indexes = Indexes { first, last: (first + SEARCH_BATCH).min(last_index) };
            let part = self.read_log(indexes, usize::try_from(SEARCH_BATCH).unwrap_or(usize::MAX)).await?;
            for entry in &part.entries {
                let RaftPayload::Batch(batch) = &entry.payload else { continue };
                let is_same_call = |proposal: &Proposal| {
                    proposal.call.is_some_and(|other| (other.session, other.sequence) == (call.session, call.sequence))
                };
                if let Some(ordinal) = batch.proposals.iter().position(is_same_call) {
                    let ordinal = u32::try_from(ordinal).unwrap_or(u32::MAX);
                    return Ok(ProposalPosition { position: entry.position, ordinal });
                }
            }
            match part.entries.last() {
                Some(last) => first = last.position.index + 1,
                None => break,
            }
        }
        Err(Error::Unexpected(
            "an earlier attempt appended the entry, but its position has been purged from the log".into(),
        ))
    }
}
