//! A full scan: reads all values of a namespace from the snapshot of one revision, in parts.
//!
//! It lists a page of keys, and then reads their values at the revision of the list. How many values fit into one response is
//! found by trying: a part that is too large is halved, and after each success the next part is twice as large.

use std::{collections::VecDeque, time::Duration};

use meshstore_api::{Error, Result, limits};
use serde::Deserialize;

use super::{Entry, Expiring, GetManyOptions, ListOptions, Page, SetEntry, Storage, TimeToLiveOptions};

/// The number of values in the first part.
const FIRST_PART_LEN: usize = 128;

/// What recreates a value elsewhere.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ValueCopy {
    /// The time to live of a leased value is the time that its lease had left.
    pub(super) entry: Expiring<SetEntry>,
    pub(super) lease: Option<Attachment>,
}

/// The lease to which the original of a copy is attached.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Attachment {
    pub(super) id: u64,
    /// When the original was last written, in milliseconds since 1970. A lease that was granted later is another one with the same id.
    pub(super) at_ms: u64,
}

/// An iteration over the values of a namespace.
pub(super) struct Walk<'a> {
    storage: &'a dyn Storage,
    list: ListOptions,
    include_metadata: bool,
    /// The revision of all parts. It is known after the first page of keys.
    revision: u64,
    keys: VecDeque<String>,
    is_last_page: bool,
    part_len: usize,
}

impl<'a> Walk<'a> {
    /// Starts with the keys that match a pattern. Errors: as for [`Storage::list`].
    pub(super) async fn begin(
        storage: &'a dyn Storage,
        namespace: &str,
        pattern: &str,
        include_metadata: bool,
    ) -> Result<Self> {
        let limit = Some(u32::try_from(limits::PAGE_MAX).unwrap_or(u32::MAX));
        let list = ListOptions { pattern: pattern.into(), limit, keep_revision: true, ..ListOptions::from(namespace) };
        let mut walk = Self {
            storage,
            list,
            include_metadata,
            revision: 0,
            keys: VecDeque::new(),
            is_last_page: false,
            part_len: FIRST_PART_LEN,
        };
        walk.list_next_page().await?;
        Ok(walk)
    }

    /// Starts with all keys of a namespace. Errors: `NotFound` if it does not exist, since its name is then likely to be wrong.
    pub(super) async fn whole(storage: &'a dyn Storage, namespace: &str, include_metadata: bool) -> Result<Self> {
        let walk = Self::begin(storage, namespace, "", include_metadata).await?;
        if walk.keys.is_empty() {
            storage.show_namespace(namespace).await?;
        }
        Ok(walk)
    }

    /// The revision of all parts.
    pub(super) fn revision(&self) -> u64 {
        self.revision
    }

    /// The next part, in the order of the keys; `None` after the last.
    ///
    /// Errors: as for any read; `ViewTooOld` if the revision could not be kept readable until then.
    pub(super) async fn next(&mut self) -> Result<Option<Vec<Entry>>> {
        while self.keys.is_empty() {
            if self.is_last_page {
                return Ok(None);
            }
            self.list_next_page().await?;
        }
        loop {
            let part_len = self.part_len.min(self.keys.len());
            let keys: Vec<String> = self.keys.iter().take(part_len).cloned().collect();
            let options = GetManyOptions {
                namespace: self.list.namespace.clone(),
                include_metadata: self.include_metadata,
                revision: Some(self.revision),
                transaction: None,
            };
            match self.storage.get_many(keys, options).await {
                Ok((entries, missing)) => {
                    // Keys that are not UTF-8, which only etcd's API writes, are listed with U+FFFD and then not found.
                    if let Some(key) = missing.iter().find(|key| key.contains(char::REPLACEMENT_CHARACTER)) {
                        let hint = "only etcd's API can read it, and `meshstore etcd export` copy it";
                        return Err(Error::Refused(format!("the key {key:?} is not UTF-8: {hint}")));
                    }
                    self.keys.drain(..part_len);
                    self.part_len = (part_len * 2).min(limits::KEYS);
                    return Ok(Some(entries));
                }
                Err(Error::InvalidArgument { field, .. }) if field == "keys" && part_len > 1 => {
                    self.part_len = part_len / 2
                }
                Err(error) => return Err(error),
            }
        }
    }

    /// Like [`next`](Self::next), but returns copies of the values.
    pub(super) async fn next_copies(&mut self) -> Result<Option<Vec<ValueCopy>>> {
        let Some(entries) = self.next().await? else { return Ok(None) };
        let options = TimeToLiveOptions { revision: Some(self.revision), ..self.list.namespace.as_str().into() };
        let keys = entries.iter().map(|entry| entry.key.clone()).collect();
        let mut remaining = self.storage.time_to_live(keys, options).await?;
        let copy = |Entry { key, value, metadata }| {
            // A lease of etcd's API may last longer than a time to live can.
            let ttl = remaining.remove(&key).map(|ttl| ttl.min(Duration::from_millis(limits::TTL_MAX_MS)));
            if metadata.lease.is_some() && ttl.is_none() {
                let reason = "the node does not report when its lease ends; upgrade the nodes";
                return Err(Error::Refused(format!("a copy of the key {key:?} would never expire: {reason}")));
            }
            // Revision 0 means that the attributes were never set.
            let attributes = metadata.attributes.filter(|_| metadata.attributes_revision > 0);
            let write = SetEntry { metadata: attributes, ..SetEntry::new(key, value) };
            let lease = metadata.lease.map(|id| Attachment { id, at_ms: metadata.updated_at_ms });
            Ok(ValueCopy { entry: Expiring { write, ttl }, lease })
        };
        entries.into_iter().map(copy).collect::<Result<_>>().map(Some)
    }

    async fn list_next_page(&mut self) -> Result<()> {
        let Page { items, next_cursor, revision } = self.storage.list(self.list.clone()).await?;
        self.keys = items.into();
        self.is_last_page = next_cursor.is_empty();
        self.list.cursor = next_cursor;
        self.revision = revision;
        Ok(())
    }
}
