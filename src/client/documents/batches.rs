//! Changes any number of documents, in batches: one transaction for each, since a single transaction is limited in size.
//!
//! Updates and deletions go through the documents in the order of their ids, which never change, and each batch covers the next
//! range of ids. So each document is changed once, whatever is written in the meantime, and whichever calls are repeated. **The
//! whole is not a transaction**: others can see it half done, and it stays half done if it fails. The error then says how far
//! it got, and the work can be continued from there.

use std::{collections::BTreeMap, fmt};

use meshstore_api::{
    Error, Result, limits,
    model::{
        document::{Inserted, Modification, check_said},
        isolation::Isolation,
    },
};
use serde::Serialize;
use serde_json::{json, value::RawValue};

use super::Documents;

/// How many documents are changed in one transaction, if they are small enough.
const BATCH: u32 = 1_000;

/// The progress of a change in batches.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Batched {
    /// How many documents matched the filter.
    pub matched: u64,
    /// How many of them were changed or deleted.
    pub modified: u64,
    /// The id of the last document that was processed. To continue after it, use [`InBatches::behind`].
    pub behind: String,
}

/// The error that stopped a change in batches, and the progress until then.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub struct Unfinished {
    /// The progress of the batches that succeeded.
    pub done: Batched,
    /// The last id of the batch that failed. Nothing in that batch was changed, unless `error` says that it may have been.
    /// Later documents are unchanged.
    pub until: String,
    /// The error of the batch that failed.
    pub error: Error,
}

impl fmt::Display for Unfinished {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { done: Batched { modified, behind, .. }, until, error } = self;
        write!(f, "{error}; ")?;
        match behind.as_str() {
            "" => write!(f, "no documents were processed before that")?,
            behind => write!(f, "{modified} documents were processed before that, up to the id {behind:?}")?,
        }
        if error.may_have_applied() {
            write!(f, "; the following documents, up to the id {until:?}, may have been processed")?;
        }
        Ok(())
    }
}

/// A selection of documents to be changed or deleted in batches; see [`Documents::in_batches`].
#[derive(Clone, Debug)]
#[must_use = "nothing happens until `update` or `delete` is called"]
pub struct InBatches {
    documents: Documents,
    filter: String,
    behind: String,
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
        self.in_batches_text(&self.client().json_to_write("filter", filter)?)
    }

    /// Like [`in_batches`](Self::in_batches), with the filter as JSON text.
    pub fn in_batches_text(&self, filter: &str) -> Result<InBatches> {
        check_said(filter)?;
        within(filter, "", None)?;
        Ok(InBatches { documents: self.newest(), filter: filter.to_owned(), behind: String::new() })
    }

    /// Inserts one part of the documents. If it is too large for a transaction, it is split in halves. `results` receives the
    /// results of those that were inserted, also if a later half fails.
    pub async fn insert_part(&self, texts: &[String], each: bool, results: &mut Vec<Inserted>) -> Result<()> {
        let mut parts = vec![texts];
        while let Some(part) = parts.pop() {
            match self.insert_texts(part.to_vec(), each).await {
                Err(error) if part.len() > 1 && is_too_much(&error) => {
                    let (first, second) = part.split_at(part.len() / 2);
                    parts.extend([second, first]);
                }
                inserted => results.extend(inserted?),
            }
        }
        Ok(())
    }
}

impl Documents {
    /// Finds out which of several documents, which were refused together, is the first that cannot be inserted, and why. Tries
    /// them in a transaction that is rolled back. `None` if that does not answer it.
    pub async fn first_refused(&self, texts: &[String]) -> Option<(usize, String)> {
        if self.client().transaction.is_some() {
            // The transaction's own writes may be the reason, and the trial would not see them.
            return None;
        }
        let trial = self.client().begin_held(Isolation::Serializable).await.ok()?;
        let (service, collection) = self.place();
        let inserted = trial.broker(service).collection(collection).insert_texts(texts.to_vec(), true).await;
        // If this call is lost, the transaction ends by its timeout.
        let _ = trial.rollback().await;
        let refused = inserted.ok()?.into_iter().enumerate().find(|(_, one)| !one.error.is_empty());
        refused.map(|(at, one)| (at, one.error))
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
        let count = rest.iter().take(BATCH as usize).take_while(fits).count().max(1);
        let (part, others) = rest.split_at(count);
        parts.push(part);
        rest = others;
    }
    parts
}

/// Whether the call may succeed with fewer documents.
pub(crate) fn is_too_much(error: &Error) -> bool {
    matches!(error, Error::InvalidArgument { field, .. } if field == "documents" || field == "transaction")
}

/// Restricts a filter to the ids after `behind`, up to and including `until`.
fn within(filter: &str, behind: &str, until: Option<&str>) -> Result<String> {
    let mut members: BTreeMap<String, Box<RawValue>> = serde_json::from_str(filter)
        .map_err(|error| Error::invalid("filter", "", format!("must be a JSON object: {error}")))?;
    let ids = match until {
        None => json!({ "_id": { "$gt": behind } }),
        Some(until) => json!({ "_id": { "$gt": behind, "$lte": until } }),
    };
    // `$text` is only allowed at the top level of a filter.
    let searched = members.remove("$text").map(|text| format!(",\"$text\":{text}")).unwrap_or_default();
    let others = serde_json::to_string(&members).map_err(|error| Error::invalid("filter", "", error.to_string()))?;
    Ok(match members.is_empty() {
        true => format!("{{\"$and\":[{ids}]{searched}}}"),
        false => format!("{{\"$and\":[{ids},{others}]{searched}}}"),
    })
}

impl InBatches {
    /// Continues after this id, for example where an earlier run ended.
    pub fn behind(self, id: impl Into<String>) -> Self {
        Self { behind: id.into(), ..self }
    }

    /// Updates the documents, like [`Documents::update`]. `progress` is called after each batch.
    ///
    /// Errors: that of the first batch that failed, with the progress until then.
    pub async fn update(
        self,
        update: &(impl Serialize + ?Sized),
        progress: impl FnMut(&Batched),
    ) -> Result<Batched, Unfinished> {
        match self.documents.client().json_to_write("update", update) {
            Ok(update) => self.update_text(&update, progress).await,
            Err(error) => Err(Unfinished { done: Batched::default(), until: String::new(), error }),
        }
    }

    /// Like [`update`](Self::update), with the update as JSON text.
    pub async fn update_text(self, update: &str, progress: impl FnMut(&Batched)) -> Result<Batched, Unfinished> {
        self.each(&Change::Update(update.to_owned()), progress).await
    }

    /// Deletes the documents. `progress` is called after each batch.
    ///
    /// Errors: that of the first batch that failed, with the progress until then.
    pub async fn delete(self, progress: impl FnMut(&Batched)) -> Result<Batched, Unfinished> {
        self.each(&Change::Delete, progress).await
    }

    /// Runs the transaction of one batch. Returns how many documents matched, and how many were changed.
    async fn one(&self, change: &Change, (behind, until): (&str, &str)) -> Result<(u64, u64)> {
        let filter = within(&self.filter, behind, Some(until))?;
        match change {
            Change::Update(update) => {
                let modification = Modification { filter, update: update.clone(), ..Modification::default() };
                self.documents.modify(modification).await.map(|done| (done.matched, done.modified))
            }
            Change::Delete => self.documents.delete_text(filter, (0, None)).await.map(|deleted| (deleted, deleted)),
        }
    }

    async fn each(self, change: &Change, mut progress: impl FnMut(&Batched)) -> Result<Batched, Unfinished> {
        let mut done = Batched { behind: self.behind.clone(), ..Batched::default() };
        loop {
            let (ids, more) = match self.next(&done.behind).await {
                Ok(next) => next,
                Err(error) => return Err(Unfinished { until: done.behind.clone(), done, error }),
            };
            let mut rest = ids.as_slice();
            let mut size = ids.len();
            while !rest.is_empty() {
                let (batch, others) = rest.split_at(size.min(rest.len()));
                let until = batch.last().cloned().unwrap_or_default();
                match self.one(change, (&done.behind, &until)).await {
                    Ok((matched, modified)) => {
                        (done.matched, done.modified) = (done.matched + matched, done.modified + modified);
                        (done.behind, rest) = (until, others);
                        progress(&done);
                    }
                    // A smaller batch may succeed; if not, halving finds the document that is refused.
                    Err(error) if batch.len() > 1 && (is_too_much(&error) || matches!(error, Error::Refused(_))) => {
                        size = batch.len() / 2;
                    }
                    Err(error) => return Err(Unfinished { done, until, error }),
                }
            }
            if !more {
                return Ok(done);
            }
        }
    }

    /// The next ids that match the filter, and whether there are more after them.
    async fn next(&self, behind: &str) -> Result<(Vec<String>, bool)> {
        let find = self.documents.find_text(within(&self.filter, behind, None)?);
        let page = find.only(["_id"]).sort_by("_id").limit(BATCH).page().await?;
        let ids = page.items.into_iter().map(|document| document.id).collect();
        Ok((ids, !page.next_cursor.is_empty()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_filter_is_narrowed_to_a_range_of_ids() {
        let narrowed = |filter| within(filter, "a\"", Some("b")).unwrap();
        assert_eq!(narrowed("{}"), r#"{"$and":[{"_id":{"$gt":"a\"","$lte":"b"}}]}"#);
        let both =
            r#"{"$and":[{"_id":{"$gt":"a\"","$lte":"b"}},{"$and":[{"n":1.0}],"_id":"c"}],"$text":{"$search":"x"}}"#;
        assert_eq!(narrowed(r#"{"_id": "c", "$text":{"$search":"x"}, "$and":[{"n":1.0}]}"#), both);
        assert!(within("[]", "", None).is_err() && within("", "", None).is_err());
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
