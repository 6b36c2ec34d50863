//! Compares the keys of two clusters page by page, and writes what differs.
//!
//! The copy is stateless: after an interruption, the next run finds the remaining differences. Each pass reads the
//! source at a single revision.

use std::collections::BTreeMap;

use bytes::Bytes;
use meshstore_api::{
    limits,
    model::key::{prefix_end, successor},
};
use meshstore_etcd::{
    errors::{LEASE_EXISTS, LEASE_NOT_FOUND},
    wire::{
        self, DeleteRangeRequest, ImportRequest, KeyValue, PutRequest, RangeRequest, RangeResponse, RequestOp,
        TxnRequest, path,
    },
};
use prost::Message as _;
use tonic::Code;

use super::remote::Remote;
use crate::failure::Failure;

/// Maximum number of keys in a page.
const PAGE: i64 = 2_000;
/// etcd's key for an unbounded start or end of a range.
const UNBOUNDED: Bytes = Bytes::from_static(&[0]);

/// The result of one pass over both clusters.
#[derive(Default)]
pub(super) struct Differences {
    /// The number of keys in the source.
    pub(super) keys: u64,
    /// The number of source keys that the target lacks, or has with another value or lease.
    pub(super) different: u64,
    /// The number of keys that the target has at a later revision, with other content. Only an import compares revisions.
    pub(super) newer: u64,
    /// The number of keys that only the target has.
    pub(super) extra: u64,
    /// The first different, newer or extra key, as an example for messages.
    pub(super) first: Option<Bytes>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Pass {
    Compare,
    Write,
    WriteAndDelete,
}

pub(super) struct Copier {
    from: Remote,
    to: Remote,
    /// The range of all keys to copy.
    all: RangeRequest,
    /// For each lease seen so far, whether it still exists at the source.
    leases: BTreeMap<i64, bool>,
    /// Buffered operations, not yet sent.
    batch: TxnRequest,
    /// Buffered keys to import with their revisions; `None` if the target is etcd, which assigns new revisions.
    import: Option<ImportRequest>,
}

impl Copier {
    pub(super) fn new(from: Remote, to: Remote, prefix: &[u8]) -> Self {
        let key = if prefix.is_empty() { UNBOUNDED } else { Bytes::copy_from_slice(prefix) };
        let all =
            RangeRequest { key, range_end: prefix_end(prefix).unwrap_or(UNBOUNDED), limit: PAGE, ..Default::default() };
        Self { from, to, all, leases: BTreeMap::new(), batch: TxnRequest::default(), import: None }
    }

    /// Also copies and compares the revisions and versions of keys. The target must be meshstore.
    pub(super) fn with_revisions(self) -> Self {
        Self { import: Some(ImportRequest::default()), ..self }
    }

    /// Writes the keys that differ, and returns the differences.
    pub(super) async fn write(&mut self, deletes: bool) -> Result<Differences, Failure> {
        self.pass(if deletes { Pass::WriteAndDelete } else { Pass::Write }).await
    }

    pub(super) async fn compare(&mut self) -> Result<Differences, Failure> {
        self.pass(Pass::Compare).await
    }

    /// The number of live leases that the keys are attached to.
    pub(super) fn leases(&self) -> u64 {
        self.leases.values().filter(|exists| **exists).count() as u64
    }

    async fn pass(&mut self, pass: Pass) -> Result<Differences, Failure> {
        let mut differences = Differences::default();
        let mut source_range = self.all.clone();
        loop {
            let mut target_range = RangeRequest { revision: 0, ..source_range.clone() };
            let page = next_page(&mut self.from, &mut source_range).await?;
            if page.more {
                target_range.range_end = source_range.key.clone();
            }
            if source_range.revision == 0 {
                source_range.revision = page.header.map_or(0, |header| header.revision);
                if let Some(import) = &mut self.import {
                    import.revision = source_range.revision;
                }
            }
            differences.keys += page.kvs.len() as u64;
            self.reconcile(pass, page.kvs, target_range, &mut differences).await?;
            if !page.more {
                break;
            }
        }
        if pass != Pass::Compare {
            self.send().await?;
            self.send_import().await?;
        }
        Ok(differences)
    }

    /// Compares a page of the source with the same range of the target.
    async fn reconcile(
        &mut self,
        pass: Pass,
        source: Vec<KeyValue>,
        mut range: RangeRequest,
        differences: &mut Differences,
    ) -> Result<(), Failure> {
        for leased in source.iter().filter(|kv| pass != Pass::Compare && kv.lease != 0) {
            self.copy_lease(leased.lease).await?;
        }
        let mut missing: BTreeMap<Bytes, KeyValue> = source.into_iter().map(|kv| (kv.key.clone(), kv)).collect();
        let mut more = true;
        while more {
            let page = next_page(&mut self.to, &mut range).await?;
            more = page.more;
            for present in page.kvs {
                let key = present.key.clone();
                match missing.get(&key) {
                    Some(expected) if self.is_copy(&present, expected) => drop(missing.remove(&key)),
                    Some(expected) if pass != Pass::WriteAndDelete && self.is_newer(&present, expected) => {
                        missing.remove(&key);
                        differences.newer += 1;
                        differences.first.get_or_insert(key);
                    }
                    Some(_) => {}
                    None => {
                        differences.extra += 1;
                        differences.first.get_or_insert_with(|| key.clone());
                        if pass == Pass::WriteAndDelete {
                            self.push(DeleteRangeRequest { key, ..DeleteRangeRequest::default() }.into()).await?;
                        }
                    }
                }
            }
        }
        for expected in missing.into_values() {
            differences.different += 1;
            differences.first.get_or_insert_with(|| expected.key.clone());
            if pass != Pass::Compare && (expected.lease == 0 || self.copy_lease(expected.lease).await?) {
                self.copy_key(expected).await?;
            }
        }
        Ok(())
    }

    fn is_copy(&self, copy: &KeyValue, original: &KeyValue) -> bool {
        match self.import {
            Some(_) => copy == original,
            None => copy.value == original.value && copy.lease == original.lease,
        }
    }

    /// Whether the target's key was written by a client of the target, so that a copy would undo that write.
    fn is_newer(&self, present: &KeyValue, original: &KeyValue) -> bool {
        let differs = present.value != original.value || present.lease != original.lease;
        self.import.is_some() && present.mod_revision > original.mod_revision && differs
    }

    async fn copy_key(&mut self, original: KeyValue) -> Result<(), Failure> {
        check_size(&original.key, &original.value)?;
        let is_full = |import: &ImportRequest| {
            import.kvs.len() == limits::ETCD_OPERATIONS
                || import.encoded_len() + original.encoded_len() > limits::VALUE_BYTES
        };
        if self.import.as_ref().is_some_and(is_full) {
            self.send_import().await?;
        }
        if let Some(import) = &mut self.import {
            import.kvs.push(original);
            return Ok(());
        }
        let KeyValue { key, value, lease, .. } = original;
        self.push(PutRequest { key, value, lease, ..PutRequest::default() }.into()).await
    }

    /// Sends the buffered import. Even an empty one is sent, because it raises the target's revision to that of the
    /// source.
    async fn send_import(&mut self) -> Result<(), Failure> {
        let Some(ImportRequest { kvs, revision }) = &mut self.import else { return Ok(()) };
        let kvs = std::mem::take(kvs);
        send_batch(&mut self.to, path::IMPORT, kvs, |kvs| ImportRequest { kvs, revision: *revision }).await
    }

    /// Grants a lease on the target, or renews it if it exists. Returns false if the lease has expired or was revoked
    /// on the source, which has then deleted its keys.
    async fn copy_lease(&mut self, id: i64) -> Result<bool, Failure> {
        if let Some(exists) = self.leases.get(&id) {
            return Ok(*exists);
        }
        let response = self.from.call(path::TIME_TO_LIVE, &wire::LeaseTimeToLiveRequest { id, keys: false }).await;
        let wire::LeaseTimeToLiveResponse { granted_ttl: ttl, .. } =
            response.map_err(|status| self.from.failure(&status))?;
        self.leases.insert(id, ttl > 0);
        if ttl > 0 {
            let granted = match self.to.call(path::GRANT, &wire::LeaseGrantRequest { ttl, id }).await {
                Err(status) if LEASE_EXISTS.is(&status) => {
                    self.to.call(path::KEEP_ALIVE, &wire::LeaseKeepAliveRequest { id }).await
                }
                granted => granted,
            };
            let wire::Done { .. } = granted.map_err(|status| self.to.failure(&status))?;
        }
        Ok(ttl > 0)
    }

    async fn push(&mut self, operation: RequestOp) -> Result<(), Failure> {
        let is_full = self.batch.success.len() == limits::ETCD_OPERATIONS;
        if is_full || self.batch.encoded_len() + operation.encoded_len() > limits::VALUE_BYTES {
            self.send().await?;
        }
        self.batch.success.push(operation);
        Ok(())
    }

    async fn send(&mut self) -> Result<(), Failure> {
        let operations = std::mem::take(&mut self.batch).success;
        if operations.is_empty() {
            return Ok(());
        }
        send_batch(&mut self.to, path::TXN, operations, TxnRequest::always).await
    }
}

/// Sends writes as one request, or one by one if that is refused.
async fn send_batch<T: Clone, Req: prost::Message + Clone + 'static>(
    to: &mut Remote,
    path: &'static str,
    writes: Vec<T>,
    request: impl Fn(Vec<T>) -> Req,
) -> Result<(), Failure> {
    let mut batches = vec![writes];
    while let Some(batch) = batches.pop() {
        match to.call::<_, wire::Done>(path, &request(batch.clone())).await {
            // A lease has ended, or the batch would replace too many bytes.
            Err(status) if matches!(status.code(), Code::NotFound | Code::FailedPrecondition) && batch.len() > 1 => {
                batches.extend(batch.into_iter().map(|write| vec![write]));
            }
            Err(status) if !LEASE_NOT_FOUND.is(&status) => return Err(to.failure(&status)),
            // Nothing renews leases on the target yet, so one may have expired. The final comparison reports its keys.
            _ => {}
        }
    }
    Ok(())
}

fn check_size(key: &[u8], value: &[u8]) -> Result<(), Failure> {
    if key.len() + value.len() <= limits::ETCD_REQUEST_MAX_BYTES {
        return Ok(());
    }
    Err(Failure::Unmet(format!(
        "cannot copy \"{}\": its key has {} bytes and its value {}, but the limit is {} together",
        key.get(..80).unwrap_or(key).escape_ascii(),
        key.len(),
        value.len(),
        limits::ETCD_REQUEST_MAX_BYTES
    )))
}

/// Reads a page, and advances the range past it. Pages that would be too large are made smaller.
async fn next_page(remote: &mut Remote, range: &mut RangeRequest) -> Result<RangeResponse, Failure> {
    loop {
        match remote.call::<_, RangeResponse>(path::RANGE, range).await {
            Ok(page) => {
                range.key = page.kvs.last().map_or_else(|| range.key.clone(), |last| successor(&last.key).into());
                return Ok(page);
            }
            Err(status)
                if matches!(status.code(), Code::FailedPrecondition | Code::ResourceExhausted) && range.limit > 1 =>
            {
                range.limit /= 2;
            }
            Err(status) => return Err(remote.failure(&status)),
        }
    }
}
