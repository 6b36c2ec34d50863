//! Finds and deletes documents whose retention period, set by their collection's policy, has passed.
//!
//! A collection is scanned in *parts*. Each part is scanned in one view, its expired documents are archived if the
//! policy requires it, and then they are deleted. Every deleted document is guarded, including those that the deletion
//! cascades to. So exactly what was archived is deleted.
//!
//! If the deletion cascades, the referring collections must not have been written at all since the view on which the
//! deletion was computed. Otherwise a document that has just gained a reference to a deleted one would be deleted
//! without being archived. Smaller batches keep this window short.
//!
//! There is no index by age, since every write would pay for it. Instead, each part reports the earliest time at which
//! anything in it can expire, so that it need not be scanned again until then.

use std::{collections::BTreeMap, ops::Range};

use bytes::Bytes;
use meshstore_api::{
    Error, Result,
    model::{Key, Record, schema::OnDelete, transaction::Compare},
};
use meshstore_core::{View, constants::REPLACED_BYTES};
use time::{Date, OffsetDateTime, format_description::well_known::Rfc3339, macros::format_description};

use super::{Policy, find};
use crate::ages::Ages;
use crate::{
    Write,
    documents::{
        DecodedDocument,
        collection::Collection,
        json::path::{self, Path},
        read::projection::Projection,
        schema, write,
    },
    list::successor,
    query::value::Value,
};

/// Number of documents that are read at once.
const PAGE_SIZE: usize = 64;
/// A part ends after this many documents, after [`MAX_EXPIRED`] expired ones, or after [`MAX_EXPIRED_BYTES`] of expired
/// ones.
pub const MAX_SCANNED: usize = 2_048;
const MAX_EXPIRED: usize = 1_000;
const MAX_EXPIRED_BYTES: usize = 8 << 20;
/// Maximum number of documents that one transaction deletes. A batch also ends once it reaches `MAX_BATCH_BYTES`.
pub const MAX_BATCH: usize = 250;
const MAX_BATCH_BYTES: usize = 8 << 20;
/// Maximum bytes of documents that the deletion of one document may cascade to.
const MAX_CASCADE_BYTES: usize = 48 << 20;
const _: () = assert!(MAX_BATCH_BYTES + MAX_CASCADE_BYTES < REPLACED_BYTES);
/// Smaller numbers are not treated as timestamps: they may be years (2026) or dates (20260131). As seconds since 1970
/// they would fall in 1970 to 1973.
const MIN_TIMESTAMP: u64 = 100_000_000;
/// Timestamps below this are in seconds since 1970 (up to the year 5138), others in milliseconds (from 1973 on).
const MAX_TIMESTAMP_SECONDS: u64 = 100_000_000_000;
/// Numbers in this range are not treated as timestamps: 202601312359 is a minute of 2026, not a millisecond of 1976.
const COMPACT_DATETIMES: Range<u64> = 190_000_000_000..220_000_000_000;

/// An expired document, and the documents that its deletion cascades to.
#[derive(Clone, Debug)]
pub struct ExpiredDocument {
    key: Key,
    /// All documents to delete, by key, including the expired one.
    pub going: BTreeMap<Key, DocumentToDelete>,
    /// The total size of the deleted documents, in bytes.
    pub bytes: usize,
    /// The revision at which its collection was last declared or migrated. A later migration may change the document's date.
    collection_revision: u64,
}

impl ExpiredDocument {
    /// Its id.
    pub fn id(&self) -> String {
        id(&self.key)
    }
}

fn id(key: &Key) -> String {
    String::from_utf8_lossy(&key.user_bytes()).into_owned()
}

/// A document that is to be deleted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DocumentToDelete {
    /// Its collection.
    pub collection: String,
    /// The revision at which it was last written.
    revision: u64,
    /// Its JSON with the id, if it is to be archived.
    pub json: String,
}

/// The result of scanning a part of a collection.
#[derive(Clone, Debug, Default)]
pub struct ScanResult {
    /// Expired documents that can be deleted.
    pub due: Vec<ExpiredDocument>,
    /// The number of expired documents that cannot be deleted because others refer to them.
    pub held: u64,
    /// Why the last of the [`held`](Self::held) documents cannot be deleted.
    pub held_by: String,
    /// The number of documents without a date.
    pub undated: u64,
    /// The number of documents that were examined.
    pub looked: usize,
    /// Nothing in this part expires before this time, in milliseconds since 1970.
    pub quiet_until_ms: u64,
    /// The id after which the next part begins; `None` if this was the last part.
    pub behind: Option<Bytes>,
}

/// A document's date, from the field that the policy names, in milliseconds since 1970. If there are several dates, the
/// latest is used. `None` if a value is missing or is not a date.
fn document_date_ms(path: &Path, decoded: &DecodedDocument, record: &Record) -> Option<u64> {
    let document = decoded.document(record);
    let mut latest: Option<u64> = None;
    for value in path.values(&document) {
        let value = value?;
        let elements = path::elements(&value);
        for date in if elements.is_empty() { vec![value.clone()] } else { elements } {
            latest = latest.max(Some(time_ms(&date)?));
        }
    }
    latest
}

/// Parses a date into milliseconds since 1970. Ambiguous values are rejected, since a wrong deletion cannot be undone.
fn time_ms(value: &Value<'_>) -> Option<u64> {
    match value {
        Value::Number(number) => {
            let since_1970: u64 = number.to_json().parse().ok()?;
            if since_1970 < MIN_TIMESTAMP || COMPACT_DATETIMES.contains(&since_1970) {
                return None;
            }
            // Documents dated in seconds would otherwise all seem to be from 1970, and be deleted.
            Some(if since_1970 < MAX_TIMESTAMP_SECONDS { since_1970 * 1_000 } else { since_1970 })
        }
        Value::Text(text) => {
            let text = std::str::from_utf8(text).ok()?;
            let day = || Date::parse(text, format_description!("[year]-[month]-[day]")).ok();
            let instant =
                OffsetDateTime::parse(text, &Rfc3339).ok().or_else(|| Some(day()?.midnight().assume_utc()))?;
            // Programs write year 1 or the Unix epoch for an unset date.
            if instant.year() <= 1 || instant == OffsetDateTime::UNIX_EPOCH {
                return None;
            }
            // Dates before 1970 count as 1970.
            Some(u64::try_from(instant.unix_timestamp_nanos() / 1_000_000).unwrap_or_default())
        }
        _ => None,
    }
}

/// Examines the expired documents of a collection. `collections` holds that collection and all that refer to it,
/// directly or transitively; it is empty if none of them has references.
struct Scanner<'v> {
    view: &'v View,
    collections: BTreeMap<u32, Collection>,
    archive: bool,
}

impl Scanner<'_> {
    /// An expired document with everything that its deletion cascades to, or the reason why it cannot be deleted.
    fn expired_document(
        &self,
        collection: &Collection,
        key: &Key,
        record: &Record,
    ) -> Result<std::result::Result<ExpiredDocument, String>> {
        let mut bytes = record.value.len();
        let mut to_delete = BTreeMap::from([(key.clone(), self.document_to_delete(collection, key, record)?)]);
        if !self.collections.is_empty() {
            let cascade = match schema::cascade_set(self.view, &self.collections, key)? {
                Ok(cascade) => cascade,
                Err(reason) => return Ok(Err(reason)),
            };
            for other in cascade.into_iter().filter(|other| other != key) {
                let Some(record) = self.view.record(&other)? else { continue };
                let Some(source) = self.collections.get(&other.scope().scope) else { continue };
                bytes += record.value.len();
                if bytes > MAX_CASCADE_BYTES {
                    return Ok(Err(format!("more than {MAX_CASCADE_BYTES} bytes go with {}", id(key))));
                }
                let document = self.document_to_delete(source, &other, &record)?;
                to_delete.insert(other, document);
            }
        }
        Ok(Ok(ExpiredDocument {
            key: key.clone(),
            going: to_delete,
            bytes,
            collection_revision: collection.revision(),
        }))
    }

    fn document_to_delete(&self, collection: &Collection, key: &Key, record: &Record) -> Result<DocumentToDelete> {
        let json = match self.archive {
            true => collection.decode(self.view, key, record)?.into_response(record, &Projection::default()).json,
            false => String::new(),
        };
        Ok(DocumentToDelete { collection: collection.name().into(), revision: record.mod_revision, json })
    }
}

/// Scans a part of a collection for expired documents, from after the id `after` up to and including `until`. `None` if the
/// collection is gone, or its policy has changed.
///
/// By the `ages`, it also finds expired documents whose recorded insertion time is in the future.
pub fn scan(
    view: &View,
    policy: &Policy,
    after: &[u8],
    until: Option<&[u8]>,
    ages: &Ages,
) -> Result<Option<ScanResult>> {
    let now_ms = ages.now_ms();
    let name = &policy.retained.collection;
    let Some(collection) = Collection::find(view, name)? else { return Ok(None) };
    let Some(current) = find(view, name)? else { return Ok(None) };
    let retention = &policy.retained.retention;
    if current.retained.retention != *retention {
        return Ok(None);
    }
    let field = Some(&retention.field).filter(|field| !field.is_empty());
    let field = field.map(|field| path::parse("field", field)).transpose()?;
    let collections = schema::referring_collections(view, &collection)?;
    let scanner = Scanner { view, collections, archive: retention.archive };
    // If age counts from insertion, a new document cannot expire before a full retention period has passed. A date field
    // gives no such bound: it can have any value, and can change.
    let quiet_until_ms = if field.is_none() { now_ms.saturating_add(retention.after_ms) } else { 0 };
    let mut part = ScanResult { quiet_until_ms, ..ScanResult::default() };
    let mut bytes = 0;
    let mut start = if after.is_empty() { vec![] } else { successor(after) };
    let end = until.map(successor);
    loop {
        let page = view.records(collection.documents(), &start, end.as_deref(), PAGE_SIZE)?;
        let is_last_page = page.len() < PAGE_SIZE;
        for (key, record) in &page {
            part.looked += 1;
            start = successor(&key.user_bytes());
            let since_ms = match &field {
                None => Some(ages.written_at_ms(record.create_revision, record.created_at_ms)),
                Some(path) => document_date_ms(path, &collection.decode(view, key, record)?, record),
            };
            let due_ms = since_ms.map(|since_ms| since_ms.saturating_add(retention.after_ms));
            part.quiet_until_ms = part.quiet_until_ms.min(due_ms.unwrap_or(u64::MAX));
            match due_ms {
                None => part.undated += 1,
                Some(due_ms) if due_ms > now_ms => {}
                Some(_) => match scanner.expired_document(&collection, key, record)? {
                    Ok(due) => {
                        bytes += due.bytes;
                        part.due.push(due);
                    }
                    Err(reason) => {
                        part.held += 1;
                        part.held_by = reason;
                    }
                },
            }
            if part.looked >= MAX_SCANNED || part.due.len() >= MAX_EXPIRED || bytes >= MAX_EXPIRED_BYTES {
                part.behind = Some(key.user_bytes());
                return Ok(Some(part));
            }
        }
        if is_last_page {
            return Ok(Some(part));
        }
    }
}

/// A deletion of expired documents.
pub struct Deletion {
    /// Deletes the documents that have not changed since they were found; `None` if there are none.
    pub write: Option<Write>,
    /// How many of the given documents were processed, counted from the first.
    pub taken: usize,
    /// How many documents are deleted, including cascades.
    pub deleted: u64,
    /// Why a document cannot be deleted; empty if there is no such document.
    pub held_by: String,
}

/// Deletes expired documents, beginning with the first: at most `limit`, and no more than fit in one transaction.
/// Documents that have changed since they were found are skipped. `None` if the collection is gone, or its policy has
/// changed.
pub fn delete(view: &View, policy: &Policy, due: &[ExpiredDocument], mut limit: usize) -> Result<Option<Deletion>> {
    let name = &policy.retained.collection;
    let Some(collection) = Collection::find(view, name)? else { return Ok(None) };
    let Some(current) = find(view, name)? else { return Ok(None) };
    if current.retained.retention != policy.retained.retention {
        return Ok(None);
    }
    let collections = schema::referring_collections(view, &collection)?;
    let scanner = Scanner { view, collections, archive: false };
    loop {
        let batch = select_batch(&scanner, &collection, due, limit)?;
        match batch.write(view, &current, &collection, &scanner) {
            // The batch as a whole may cascade to too many documents, or just one of its documents may be undeletable.
            // Retry with half the batch.
            Err(Error::Refused(_) | Error::InvalidArgument { .. }) if batch.roots.len() > 1 => {
                limit = batch.roots.len() / 2;
            }
            Err(error @ (Error::Refused(_) | Error::InvalidArgument { .. })) => {
                return Ok(Some(Deletion {
                    write: None,
                    taken: batch.consumed,
                    deleted: 0,
                    held_by: error.to_string(),
                }));
            }
            result => return result.map(Some),
        }
    }
}

/// Documents that are deleted in one transaction.
struct Batch {
    /// The expired documents.
    roots: Vec<(Key, Record)>,
    /// All documents that are deleted, cascades included, with the revisions at which they were last written.
    revisions: BTreeMap<Key, u64>,
    /// How many documents of the input were consumed, including those that were skipped.
    consumed: usize,
}

/// Selects up to `limit` expired documents for one transaction, skipping those that changed since the scan.
fn select_batch(
    scanner: &Scanner<'_>,
    collection: &Collection,
    due: &[ExpiredDocument],
    limit: usize,
) -> Result<Batch> {
    let mut batch = Batch { roots: vec![], revisions: BTreeMap::new(), consumed: 0 };
    let mut bytes = 0;
    let revisions = |due: &ExpiredDocument| -> BTreeMap<Key, u64> {
        due.going.iter().map(|(key, document)| (key.clone(), document.revision)).collect()
    };
    for expired in due {
        if batch.roots.len() >= limit || batch.revisions.len() >= MAX_BATCH || bytes >= MAX_BATCH_BYTES {
            break;
        }
        batch.consumed += 1;
        let Some(record) = scanner.view.record(&expired.key)? else { continue };
        let scanned = revisions(expired);
        // The document, or one that would be deleted with it, may have changed, or another may have gained a reference to it.
        if expired.collection_revision == collection.revision()
            && scanner
                .expired_document(collection, &expired.key, &record)?
                .is_ok_and(|current| revisions(&current) == scanned)
        {
            bytes += expired.bytes;
            batch.revisions.extend(scanned);
            batch.roots.push((expired.key.clone(), record));
        }
    }
    Ok(batch)
}

impl Batch {
    /// The transaction that deletes the batch, and adds it to the counts of the policy.
    fn write(&self, view: &View, current: &Policy, collection: &Collection, scanner: &Scanner<'_>) -> Result<Deletion> {
        let consumed = self.consumed;
        let deleted = self.revisions.len() as u64;
        let Some(mut write) = write::expire(view, collection.clone(), &self.roots)? else {
            return Ok(Deletion { write: None, taken: consumed, deleted: 0, held_by: String::new() });
        };
        let mut after = current.clone();
        after.retained.deleted += deleted;
        if current.retained.retention.archive {
            after.retained.archived += deleted;
            write
                .guards
                .extend(self.revisions.iter().map(|(key, revision)| Compare::written_at(key.clone(), *revision)));
            let cascades = |referrer: &&Collection| {
                referrer
                    .schema()
                    .is_some_and(|schema| schema.references().any(|field| field.on_delete == OnDelete::Cascade))
            };
            let cascading = scanner.collections.values().filter(cascades);
            let scopes = cascading.map(Collection::documents).chain([schema::relations_scope()]);
            write.guards.extend(scopes.map(|scope| Compare::unchanged_since(scope, view.revision())));
        }
        write.guards.push(current.guard());
        write.transaction.then.push(after.put(collection));
        Ok(Deletion { write: Some(write), taken: consumed, deleted, held_by: String::new() })
    }
}
