//! How much a service stores in all of its collections, and how much a write adds to that. Quotas are based on this.

use meshstore_api::{
    Result, limits,
    model::{ScopeId, key::prefix_end, keyspace, transaction::Operation},
};
use meshstore_core::View;

use super::{Collection, SCOPE};
use crate::{Write, list::successor};

/// Bytes that the core's size accounting charges for a record in addition to its key and value.
pub(in crate::documents) const RECORD_OVERHEAD: u64 = 64;

/// The scopes of the documents of all collections of a service.
pub fn documents_of(view: &View, owner: &str) -> Result<Vec<ScopeId>> {
    let mut start = format!("{owner}.").into_bytes();
    let mut scopes = Vec::new();
    let end = prefix_end(&start);
    loop {
        let records = view.records(SCOPE, &start, end.as_deref(), limits::PAGE_MAX)?;
        let Some((last, _)) = records.last() else { return Ok(scopes) };
        start = successor(&last.user_bytes());
        for (key, record) in records {
            let name = String::from_utf8_lossy(&key.user_bytes()).into_owned();
            scopes.push(Collection::open(view, &name, record)?.documents());
        }
    }
}

/// The number of documents that a write adds, and the bytes by which it grows the stored documents, including the overhead of
/// each new record.
pub fn added(view: &View, write: &Write) -> Result<(u64, u64)> {
    let mut documents = 0;
    let mut before = 0;
    let mut after = 0;
    for operation in &write.transaction.then {
        if let Operation::Put { key, put } = operation
            && key.scope().keyspace == keyspace::DOCUMENTS
        {
            match view.record(key)? {
                Some(record) => before += record.value.len() as u64,
                None => {
                    documents += 1;
                    after += key.as_bytes().len() as u64 + RECORD_OVERHEAD;
                }
            }
            after += put.value.len() as u64;
        }
    }
    Ok((documents, after.saturating_sub(before)))
}
