//! Bulk inserts, updates and deletions, in batches: one transaction for each, since a single transaction is limited in size.

#![expect(clippy::result_large_err, reason = "`BatchError` is public, and is returned once for a whole run")]

mod insert;

use std::{collections::BTreeMap, fmt};

use meshstore_api::{
    Error, Result, limits,
    model::{
        document::{Inserted, Modification, Modified, check_filter_given},
        isolation::Isolation,
    },
};
use serde::Serialize;
use serde_json::{json, value::RawValue};

pub use self::insert::{BulkInsert, Checkpoint};
use super::{CollectionName, Documents};

/// How many documents are changed in one transaction, if they are small enough.
const BATCH_SIZE: u32 = 1_000;

/// The progress of a change in batches.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BatchProgress {
    /// How many documents matched the filter.
    pub matched: u64,
    /// How many of them were changed or deleted.
    pub modified: u64,
    /// The id of the last document that was processed. To continue after it, use [`InBatches::after`].
    pub behind: String,
}

/// The error that stopped a change in batches, and the progress until then.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub struct BatchError {
    /// The progress of the batches that succeeded.
    pub done: BatchProgress,
    /// The last id of the batch that failed. Nothing in that batch was changed, unless `error` says that it may have been.
    /// Later documents are unchanged.
    pub until: String,
    /// The error of the batch that failed.
    pub error: Error,
}

impl fmt::Display for BatchError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { done: BatchProgress { modified, behind: after, .. }, until, error } = self;
        write!(f, "{error}; ")?;
        match after.as_str() {
            "" => write!(f, "no documents were processed before that")?,
            after => write!(f, "{modified} documents were processed before that, up to the id {after:?}")?,
        }
        if error.may_have_applied() && until != after {
            write!(f, "; the following documents, up to the id {until:?}, may have been processed, all or none")?;
        }
        Ok(())
    }
}

/// A selection of documents to be changed or deleted in batches; see [`Documents::in_batches`].
///
/// Each batch is one transaction, and covers the next range of ids, which never change. So each document is changed once,
/// whatever is written in the meantime, and whichever calls are repeated. **The operation as a whole is not a
/// transaction**: others can see it half done, and it stays half done if it fails. The error then says how far it got,
/// and the work can be continued from there.
#[derive(Clone, Debug)]
#[must_use = "nothing happens until `update` or `delete` is called"]
pub struct InBatches {
    documents: Documents,
    filter: String,
    after: String,
}

/// The change to make to each document.
enum Change {
    Update(String),
    Delete,
}

impl Documents {
    /// Selects any number of documents by a filter, to be updated or deleted in batches, in the order of their ids. Each
    /// document is changed exactly once, but not all at the same time, so others can see the change half done. For up to 4,000
    /// documents, [`update`](Self::update) and [`delete`](Self::delete) do it in one transaction.
    ///
    /// ```no_run
    /// # async fn example(orders: meshstore::client::Documents) -> Result<(), Box<dyn std::error::Error>> {
    /// use serde_json::json;
    ///
    /// let open = orders.in_batches(&json!({"state": "open"}))?;
    /// let done = open.update(&json!({"$inc": {"reminders": 1}}), |so_far| println!("{}", so_far.matched)).await?;
    /// println!("{} orders", done.modified);
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// Errors: `InvalidArgument` if the filter is not a JSON object.
    pub fn in_batches(&self, filter: &(impl Serialize + ?Sized)) -> Result<InBatches> {
        self.in_batches_text(&self.client().serialize_for_write("filter", filter)?)
    }

    /// Like [`in_batches`](Self::in_batches), with the filter as JSON text.
    pub fn in_batches_text(&self, filter: &str) -> Result<InBatches> {
        check_filter_given(filter)?;
        restrict_to_ids(filter, "", None)?;
        Ok(InBatches { documents: self.linearizable(), filter: filter.to_owned(), after: String::new() })
    }

    /// Inserts one of the [`parts`] of a long list of documents, like [`insert_texts`](Self::insert_texts). If it is
    /// too large for a transaction, it is split in halves. The results of the halves that were inserted are appended to
    /// `results`, even if a later half fails.
    pub async fn insert_part(&self, texts: &[String], each: bool, results: &mut Vec<Inserted>) -> Result<()> {
        let mut parts = vec![texts];
        while let Some(part) = parts.pop() {
            match self.insert_texts(part.to_vec(), each).await {
                Err(error) if part.len() > 1 && is_too_large(&error) => {
                    let (first, second) = part.split_at(part.len() / 2);
                    parts.extend([second, first]);
                }
                inserted => results.extend(inserted?),
            }
        }
        Ok(())
    }

    /// After an all-or-nothing insert was refused, finds the first document that cannot be inserted, and returns its index and
    /// the reason. The insert is repeated in a transaction that is rolled back. `None` if that is inconclusive.
    pub async fn first_refused(&self, texts: &[String]) -> Option<(usize, String)> {
        if self.client().transaction.is_some() {
            // The transaction's own writes may be the reason, and the dry run would not see them.
            return None;
        }
        let dry_run = self.client().begin_interactive(Isolation::Serializable).await.ok()?;
        let CollectionName { service, collection } = self.name();
        let inserted = dry_run.broker(service).collection(collection).insert_texts(texts.to_vec(), true).await;
        // If this call is lost, the transaction ends by its timeout.
        let _ = dry_run.rollback().await;
        let first_failure = inserted.ok()?.into_iter().enumerate().find(|(_, result)| !result.error.is_empty());
        first_failure.map(|(index, result)| (index, result.error))
    }
}

/// Splits documents into the parts in which they are sent, limited in number and bytes.
pub fn parts(texts: &[String]) -> Vec<&[String]> {
    let mut parts = Vec::new();
    let mut rest = texts;
    while !rest.is_empty() {
        let mut bytes = 0;
        let fits = |text: &&String| {
            bytes += text.len();
            bytes <= limits::PAGE_BYTES
        };
        let count = rest.iter().take(BATCH_SIZE as usize).take_while(fits).count().max(1);
        let (part, remaining) = rest.split_at(count);
        parts.push(part);
        rest = remaining;
    }
    parts
}

/// Whether the call may succeed with fewer documents.
pub(crate) fn is_too_large(error: &Error) -> bool {
    matches!(error, Error::InvalidArgument { field, .. } if field == "documents" || field == "transaction")
}

/// Restricts a filter to the ids after `after`, up to and including `until`.
fn restrict_to_ids(filter: &str, after: &str, until: Option<&str>) -> Result<String> {
    let mut members: BTreeMap<String, Box<RawValue>> = serde_json::from_str(filter)
        .map_err(|error| Error::invalid("filter", "", format!("must be a JSON object: {error}")))?;
    let ids = match until {
        None => json!({ "_id": { "$gt": after } }),
        Some(until) => json!({ "_id": { "$gt": after, "$lte": until } }),
    };
    // `$text` is only allowed at the top level of a filter.
    let text_search = members.remove("$text").map(|text| format!(",\"$text\":{text}")).unwrap_or_default();
    let other_members =
        serde_json::to_string(&members).map_err(|error| Error::invalid("filter", "", error.to_string()))?;
    Ok(match members.is_empty() {
        true => format!("{{\"$and\":[{ids}]{text_search}}}"),
        false => format!("{{\"$and\":[{ids},{other_members}]{text_search}}}"),
    })
}

impl InBatches {
    /// Continues after this id, for example where an earlier run ended.
    pub fn after(self, id: impl Into<String>) -> Self {
        Self { after: id.into(), ..self }
    }

    /// Updates the documents, like [`Documents::update`]. `progress` is called after each batch.
    ///
    /// Errors: the error of the first batch that failed, with the progress until then.
    pub async fn update(
        self,
        update: &(impl Serialize + ?Sized),
        progress: impl FnMut(&BatchProgress),
    ) -> Result<BatchProgress, BatchError> {
        match self.documents.client().serialize_for_write("update", update) {
            Ok(update) => self.update_text(&update, progress).await,
            Err(error) => Err(BatchError { done: BatchProgress::default(), until: String::new(), error }),
        }
    }

    /// Like [`update`](Self::update), with the update as JSON text.
    pub async fn update_text(
        self,
        update: &str,
        progress: impl FnMut(&BatchProgress),
    ) -> Result<BatchProgress, BatchError> {
        self.run(&Change::Update(update.to_owned()), progress).await
    }

    /// Deletes the documents. `progress` is called after each batch.
    ///
    /// Errors: the error of the first batch that failed, with the progress until then.
    pub async fn delete(self, progress: impl FnMut(&BatchProgress)) -> Result<BatchProgress, BatchError> {
        self.run(&Change::Delete, progress).await
    }

    /// Runs the transaction of one batch. It covers the ids after `after`, up to and including `until`.
    async fn run_batch(&self, change: &Change, after: &str, until: &str) -> Result<Modified> {
        let filter = restrict_to_ids(&self.filter, after, Some(until))?;
        match change {
            Change::Update(update) => {
                let modification = Modification { filter, update: update.clone(), ..Modification::default() };
                self.documents.modify(modification).await
            }
            Change::Delete => {
                let deleted = self.documents.delete_json(filter, 0, None).await?;
                Ok(Modified { matched: deleted, modified: deleted, ..Modified::default() })
            }
        }
    }

    async fn run(self, change: &Change, mut progress: impl FnMut(&BatchProgress)) -> Result<BatchProgress, BatchError> {
        let mut done = BatchProgress { behind: self.after.clone(), ..BatchProgress::default() };
        loop {
            let (ids, has_more) = match self.next_ids(&done.behind).await {
                Ok(next) => next,
                Err(error) => return Err(BatchError { until: done.behind.clone(), done, error }),
            };
            let mut rest = ids.as_slice();
            let mut size = ids.len();
            while !rest.is_empty() {
                let (batch, remaining) = rest.split_at(size.min(rest.len()));
                let until = batch.last().cloned().unwrap_or_default();
                match self.run_batch(change, &done.behind, &until).await {
                    Ok(Modified { matched, modified, .. }) => {
                        done.matched += matched;
                        done.modified += modified;
                        done.behind = until;
                        rest = remaining;
                        progress(&done);
                    }
                    // A smaller batch may succeed; if not, halving finds the document that is refused.
                    Err(error) if batch.len() > 1 && (is_too_large(&error) || matches!(error, Error::Refused(_))) => {
                        size = batch.len() / 2;
                    }
                    Err(error) => return Err(BatchError { done, until, error }),
                }
            }
            if !has_more {
                return Ok(done);
            }
        }
    }

    /// The next ids that match the filter, and whether there are more after them.
    async fn next_ids(&self, after: &str) -> Result<(Vec<String>, bool)> {
        let find = self.documents.find_text(restrict_to_ids(&self.filter, after, None)?);
        let page = find.only(["_id"]).sort_by("_id").limit(BATCH_SIZE).page().await?;
        let ids = page.items.into_iter().map(|document| document.id).collect();
        Ok((ids, !page.next_cursor.is_empty()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_filter_is_narrowed_to_a_range_of_ids() {
        let narrowed = |filter| restrict_to_ids(filter, "a\"", Some("b")).unwrap();
        assert_eq!(narrowed("{}"), r#"{"$and":[{"_id":{"$gt":"a\"","$lte":"b"}}]}"#);
        let combined =
            r#"{"$and":[{"_id":{"$gt":"a\"","$lte":"b"}},{"$and":[{"n":1.0}],"_id":"c"}],"$text":{"$search":"x"}}"#;
        assert_eq!(narrowed(r#"{"_id": "c", "$text":{"$search":"x"}, "$and":[{"n":1.0}]}"#), combined);
        assert!(restrict_to_ids("[]", "", None).is_err() && restrict_to_ids("", "", None).is_err());
    }

    #[test]
    fn documents_are_sent_in_parts_of_bounded_size() {
        let text = |bytes: usize| "x".repeat(bytes);
        let sizes = |texts: &[String]| parts(texts).iter().map(|part| part.len()).collect::<Vec<_>>();
        assert_eq!(sizes(&vec![text(10); 2_500]), [1_000, 1_000, 500]);
        assert_eq!(sizes(&vec![text(limits::VALUE_BYTES); 3]), [1, 1, 1]);
        assert_eq!(sizes(&vec![text(400_000); 5]), [2, 2, 1]);
        assert!(sizes(&[]).is_empty());
    }
}
