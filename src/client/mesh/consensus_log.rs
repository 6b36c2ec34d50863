//! Consensus logs: the Raft log of the cluster, and the logs of groups.

use std::ops::RangeBounds;

use meshstore_api::{
    Result,
    model::consensus_log::{LogEntry, StoredEntry},
    proto::v1,
};
pub use meshstore_api::{
    model::consensus_log::{IndexRange, Indexes, ProposalPosition},
    proto::v1::{
        RaftEntry, RaftOperation, RaftProposal, ReadRaftResponse as RaftPart, raft_entry::Payload as RaftPayload,
    },
};

use crate::{
    Client, Json, Page, PageRequest, ReadMode, Stored, Written, json, pages, transport::endpoints::Preference,
};

/// The Raft log of the cluster; see [`Client::raft_log`].
#[derive(Clone, Debug)]
pub struct RaftLog {
    client: Client,
}

impl RaftLog {
    pub(crate) fn new(client: Client) -> Self {
        Self { client }
    }

    /// Appends an entry of the application: JSON text, which is stored byte for byte. Returns its position in the log.
    /// After the log is purged, or restored from a backup, the entry is still in [`appended`](Self::appended).
    ///
    /// Errors: `InvalidArgument` if it is not JSON, or larger than 1 MiB.
    pub async fn append(&self, entry_json: &str) -> Result<ProposalPosition> {
        let request = v1::AppendToRaftRequest { attempt: None, entry_json: entry_json.into() };
        self.client.execute(request).await.map(|response| ProposalPosition::from(&response))
    }

    /// All entries of [`append`](Self::append), to read and delete like those of a group. The index of each is the revision
    /// that it wrote, and its term is 0.
    pub fn appended(&self) -> GroupLog {
        GroupLog { client: self.client.clone(), group: String::new(), appended: true }
    }

    /// Reads committed entries: at most `limit` (100 if it is 0), or fewer if they are large. They come from the log of the
    /// leader, or of the node to which this client is [pinned](Client::pin).
    ///
    /// Errors: `NotFound` if a single entry was requested, and it was purged or is not committed; `InvalidArgument`.
    pub async fn read(&self, indexes: Indexes, limit: u32) -> Result<RaftPart> {
        let Indexes { first: first_index, last: last_index } = indexes;
        self.client.call(Preference::Leader, v1::ReadRaftRequest { first_index, last_index, limit }).await
    }
}

/// The log of a consensus group; see [`Client::group_log`].
#[derive(Clone, Debug)]
pub struct GroupLog {
    client: Client,
    group: String,
    /// Whether this is [`RaftLog::appended`], which has no group.
    appended: bool,
}

impl GroupLog {
    pub(crate) fn new(client: Client, group: String) -> Self {
        Self { client, group, appended: false }
    }

    /// Returns this handle with another read mode.
    #[must_use]
    pub fn with_read(self, mode: ReadMode) -> Self {
        Self { client: self.client.with_read(mode), ..self }
    }

    /// Appends an entry: JSON text, which is stored byte for byte. Indexes may have gaps.
    ///
    /// Errors: `Refused` if the log already has an entry with this term and index; `InvalidArgument` if the group's name is
    /// empty or longer than 255 bytes, or the entry is not JSON or larger than 1 MiB.
    pub async fn append(&self, term: u64, index: u64, entry_json: &str) -> Result<Written> {
        let group = self.group.clone();
        let entry_json = entry_json.into();
        self.client.write(v1::AppendEntryRequest { attempt: None, group, term, index, entry_json }).await
    }

    /// The entry with this index. If it exists in several terms, the one in `term`, or without `term` the one in the highest
    /// term.
    ///
    /// Errors: `NotFound` if there is none.
    pub async fn get(&self, index: u64, term: Option<u64>) -> Result<Entry> {
        let request =
            v1::GetEntryRequest { read: None, group: self.group.clone(), index, term, appended: self.appended };
        StoredEntry::try_from(self.client.read(request).await?).map(Into::into)
    }

    /// One page of the entries in a range of indexes, in order of index, then term.
    ///
    /// Errors: `InvalidArgument` if the cursor is not from this list; `ViewTooOld` if its revision can no longer be read.
    pub async fn list(&self, indexes: impl Into<IndexRange>, page: PageRequest) -> Result<Page<Entry>> {
        let indexes = indexes.into();
        let Indexes { first: first_index, last: last_index } = indexes.covering();
        let request = |page: PageRequest| {
            let group = self.group.clone();
            let page = Some(page.into());
            v1::ListEntriesRequest { read: None, group, first_index, last_index, page, appended: self.appended }
        };
        let read = async |page| Page::<StoredEntry>::try_from(self.client.read(request(page)).await?);
        let Page { items, next_cursor, revision } = pages::fill(page, read).await?;
        let items = items.into_iter().filter(|stored| indexes.contains(stored.value.index));
        Ok(Page { items: items.map(Into::into).collect(), next_cursor, revision })
    }

    /// All entries in a range of indexes, at one revision. They must fit into memory.
    ///
    /// Errors: as for [`list`](Self::list).
    pub async fn list_all(&self, indexes: impl Into<IndexRange>) -> Result<Vec<Entry>> {
        let indexes = indexes.into();
        pages::all(move |page| self.list(indexes, page)).await
    }

    /// Deletes the entries in a range of indexes, such as `1..=acknowledged` or `conflict..`. It is not an error if there are
    /// none.
    ///
    /// Errors: `Refused` if there are more than 4,096.
    pub async fn delete(&self, indexes: impl RangeBounds<u64> + Into<IndexRange>) -> Result<Written> {
        let indexes = indexes.into();
        let request = v1::DeleteEntriesRequest {
            attempt: None,
            group: self.group.clone(),
            first_index: indexes.first(),
            last_index: Some(indexes.end()).filter(|end| *end != u64::MAX),
            appended: self.appended,
        };
        self.client.write(request).await
    }
}

/// An entry of a group's log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// The term.
    pub term: u64,
    /// The index.
    pub index: u64,
    /// The JSON text, with its revisions and times.
    pub stored: Stored<Json>,
}

impl From<StoredEntry> for Entry {
    fn from(entry: StoredEntry) -> Self {
        let Stored { value, created_at_ms, updated_at_ms, create_revision, mod_revision, version } = entry;
        let LogEntry { term, index, entry_json: value } = value;
        let stored = Stored { value, created_at_ms, updated_at_ms, create_revision, mod_revision, version };
        Self { term, index, stored: json::stored(stored) }
    }
}
