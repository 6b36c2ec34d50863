//! Finds out which precondition of a transaction did not hold.

use bytes::Bytes;
use meshstore_api::{
    Error, Result,
    model::{
        consensus_log::{EntryId, LogEntry},
        mesh::{Condition, Message, RecordId, Stored},
    },
    proto::v1,
};

use crate::{Client, transport::rpc::Read};

/// A precondition that did not hold, and the state of its record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UnmetPrecondition {
    /// The position of the precondition in the transaction, from 0.
    pub index: usize,
    /// The record's version, and the revision of its last write; `None` if the record did not exist.
    pub there: Option<(u64, u64)>,
}

impl Client {
    /// Finds the first precondition that did not hold, after [`commit`](Self::commit) reported that one of them did not.
    /// `revision` is the revision in that response. Returns `None` if all of them held: then a list had changed.
    ///
    /// Errors: `ViewTooOld` if that revision can no longer be read; others as for any read.
    pub async fn first_unmet(
        &self,
        conditions: &[(RecordId, Condition)],
        revision: u64,
    ) -> Result<Option<UnmetPrecondition>> {
        for (index, (record, condition)) in conditions.iter().enumerate() {
            let actual = self.version_at(record, revision).await?;
            let (version, mod_revision) = actual.unwrap_or_default();
            let holds = match condition {
                Condition::Exists => actual.is_some(),
                Condition::Missing => actual.is_none(),
                Condition::Version(expected) => *expected == version,
                Condition::ModRevision(expected) => *expected == mod_revision,
            };
            if !holds {
                return Ok(Some(UnmetPrecondition { index, there: actual }));
            }
        }
        Ok(None)
    }

    /// The version of a record at a revision, and the revision of its last write; `None` if the record did not exist.
    async fn version_at(&self, record: &RecordId, revision: u64) -> Result<Option<(u64, u64)>> {
        let read = None;
        match record.clone() {
            RecordId::Message(id) => {
                self.read_version(revision, v1::GetMessageRequest { read, id }, Stored::<Message>::try_from).await
            }
            RecordId::State(key) => {
                self.read_version(revision, v1::GetStateRequest { read, key }, without_key::<_, Bytes>).await
            }
            RecordId::NodeState(node_id) => {
                self.read_version(revision, v1::GetNodeStateRequest { read, node_id }, without_key::<_, String>).await
            }
            RecordId::Route(destination) => {
                self.read_version(revision, v1::GetRouteRequest { read, destination }, without_key::<_, String>).await
            }
            RecordId::Config(key) => {
                self.read_version(revision, v1::GetConfigRequest { read, key }, without_key::<_, String>).await
            }
            RecordId::LogEntry(EntryId { group, index, term }) => {
                let request = v1::GetEntryRequest { read, group, index, term: Some(term), appended: false };
                self.read_version(revision, request, Stored::<LogEntry>::try_from).await
            }
        }
    }

    async fn read_version<R: Read, T>(
        &self,
        revision: u64,
        request: R,
        decode: impl Fn(R::Response) -> Result<Stored<T>>,
    ) -> Result<Option<(u64, u64)>> {
        match self.read_at(revision, request).await {
            Ok(response) => decode(response).map(|stored| Some((stored.version, stored.mod_revision))),
            Err(Error::NotFound { .. }) => Ok(None),
            Err(error) => Err(error),
        }
    }
}

/// Converts the response to a read by key into the record alone.
fn without_key<A, T>(response: A) -> Result<Stored<T>>
where
    (String, Stored<T>): TryFrom<A, Error = Error>,
{
    <(String, Stored<T>)>::try_from(response).map(|(_, stored)| stored)
}
