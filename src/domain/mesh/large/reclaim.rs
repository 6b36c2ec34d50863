//! Deletes uploads that belong to no message, in small transactions.

use meshstore_api::{
    Result,
    model::{
        Key, ScopeId,
        key::{escape, prefix_end, successor},
        keyspace::{self, INDEX_MESSAGE_UPLOAD},
        transaction::{Compare, Operation, Transaction},
    },
};
use meshstore_core::{
    View,
    sweep::{Step, Sweep, SweepContext},
};

use super::{CHUNKS, OPEN, UPLOADS, UploadId};

const REFERENCED: ScopeId = ScopeId::new(keyspace::ENTRIES, INDEX_MESSAGE_UPLOAD);

/// Pause between two checks of the counts, in milliseconds.
const PAUSE_MS: u64 = 1_000;
/// How many uploads a step examines.
const UPLOADS_PER_STEP: usize = 100;
/// How many chunks are read at once.
const READ_BATCH: usize = 4;
/// Limits for one transaction: chunks, and their size in bytes. The last chunk may exceed the size limit.
const MAX_BATCH_CHUNKS: usize = 256;
const MAX_BATCH_BYTES: usize = 8 << 20;

/// Garbage collection of uploads. It runs when there are more uploads than are open or referenced by messages.
#[derive(Debug, Default)]
pub struct Reclaim {
    /// The first key that was not examined yet.
    from: Vec<u8>,
}

impl Sweep for Reclaim {
    fn step(&mut self, context: &SweepContext<'_>) -> Result<Step> {
        let count = |scope| (context.account)(scope).count;
        if count(UPLOADS) <= count(OPEN) + count(REFERENCED) {
            self.begin_anew();
            return Ok(Step::Rest(PAUSE_MS));
        }
        self.examine(&(context.view)()?)
    }

    fn begin_anew(&mut self) {
        self.from.clear();
    }
}

impl Reclaim {
    /// Examines the next uploads, regardless of the counts. Returns `Step::Rest` after the last one.
    pub(crate) fn examine(&mut self, view: &View) -> Result<Step> {
        let page = view.records(UPLOADS, &self.from, None, UPLOADS_PER_STEP)?;
        let ended = page.len() < UPLOADS_PER_STEP;
        for (key, _) in page {
            if let Some(upload) = id(&key)
                && is_garbage(view, upload)?
            {
                return delete(view, upload);
            }
            self.from = successor(&key.user_bytes());
        }
        if ended {
            // All uploads were examined without finding garbage: the counts may have been of a newer revision than the view.
            self.begin_anew();
            return Ok(Step::Rest(PAUSE_MS));
        }
        Ok(Step::Next)
    }
}

fn id(key: &Key) -> Option<UploadId> {
    <[u8; 16]>::try_from(key.user_bytes().as_ref()).ok().map(|bytes| UploadId(u128::from_be_bytes(bytes)))
}

/// Whether an upload is neither open nor referred to by a message. Such an upload can never be used again.
fn is_garbage(view: &View, upload: UploadId) -> Result<bool> {
    if super::is_open(view, upload)? {
        return Ok(false);
    }
    let mut start = Vec::new();
    escape(&mut start, &upload.bytes());
    Ok(view.entries(INDEX_MESSAGE_UPLOAD, &start, prefix_end(&start).as_deref(), 1)?.is_empty())
}

/// Deletes the next batch of an upload's chunks. The last batch also deletes the upload's record.
fn delete(view: &View, upload: UploadId) -> Result<Step> {
    let prefix = upload.bytes();
    let mut start = prefix.to_vec();
    let end = prefix_end(&prefix);
    let mut operations = Vec::new();
    let mut bytes = 0;
    let mut is_complete = false;
    while !is_complete && operations.len() < MAX_BATCH_CHUNKS && bytes < MAX_BATCH_BYTES {
        let page = view.records(CHUNKS, &start, end.as_deref(), READ_BATCH)?;
        is_complete = page.len() < READ_BATCH;
        for (key, record) in page {
            bytes += record.value.len();
            start = successor(&key.user_bytes());
            operations.push(Operation::Delete { key });
        }
    }
    if is_complete {
        operations.push(Operation::Delete { key: upload.key() });
    }
    let guards = vec![Compare::Exists { key: upload.open_key(), exists: false }];
    Ok(Step::Propose(guards, Transaction::blind(operations)))
}
