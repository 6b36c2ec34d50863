//! A long insert that another process can resume, and that still stores each document once.
//!
//! The client's own session ends with its process. So the insert has a session of its own, which stays open while the outcome of a
//! batch is unknown. The [`Checkpoint`] names that batch. Whoever resumes sends it again under the same sequence number, and gets the
//! original outcome if it was executed.

use std::{fmt, str::FromStr, time::Duration};

use meshstore_api::{
    Error, Result,
    model::{document::Inserted, millis, session::Attempt},
    proto::{query::fields, v1},
};

use super::is_too_large;
use crate::{
    documents::{CollectionName, Documents},
    transport::{endpoints::Preference, rpc::Write as _},
};

/// How long the outcome of a batch is kept.
const SESSION_TTL: Duration = Duration::from_secs(60 * 60);

/// How far an insert has come. It is written as `DONE`, or as `DONE:DOCUMENTS:SESSION:SEQUENCE`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Checkpoint {
    /// How many documents were inserted or skipped.
    pub done: usize,
    /// The batch after these, if its outcome is unknown.
    unconfirmed: Option<Batch>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Batch {
    documents: usize,
    session: u64,
    sequence: u64,
}

impl Checkpoint {
    /// How many documents after the first [`done`](Self::done) may have been inserted, too.
    pub fn unconfirmed(&self) -> usize {
        self.unconfirmed.map_or(0, |batch| batch.documents)
    }
}

impl fmt::Display for Checkpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.unconfirmed {
            Some(Batch { documents, session, sequence }) => write!(f, "{}:{documents}:{session}:{sequence}", self.done),
            None => write!(f, "{}", self.done),
        }
    }
}

impl FromStr for Checkpoint {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let parse = || match text.split(':').collect::<Vec<_>>().as_slice() {
            [done] => Some(Self { done: done.parse().ok()?, unconfirmed: None }),
            [done, documents, session, sequence] => {
                let batch = Batch {
                    documents: documents.parse().ok().filter(|documents: &usize| *documents > 0)?,
                    session: session.parse().ok()?,
                    sequence: sequence.parse().ok()?,
                };
                Some(Self { done: done.parse().ok()?, unconfirmed: Some(batch) })
            }
            _ => None,
        };
        parse().ok_or("must be a number of documents, or what the error of an earlier insert names")
    }
}

/// Inserts a long list of documents, batch by batch.
#[derive(Debug)]
pub struct BulkInsert {
    documents: Documents,
    each: bool,
    checkpoint: Checkpoint,
    session: Option<u64>,
    last_sequence: u64,
}

impl BulkInsert {
    /// Begins at a checkpoint. The caller leaves out the documents that are [`done`](Checkpoint::done). `each` is as for
    /// [`Documents::insert_texts`].
    pub fn new(documents: Documents, each: bool, checkpoint: Checkpoint) -> Self {
        let session = checkpoint.unconfirmed.map(|batch| batch.session);
        let last_sequence = checkpoint.unconfirmed.map_or(0, |batch| batch.sequence);
        Self { documents, each, checkpoint, session, last_sequence }
    }

    /// Inserts the next of the [`parts`](super::parts), in smaller batches if it is too large for a transaction. The results are
    /// appended to `results`, even if a later batch fails.
    ///
    /// Errors: those of [`Documents::insert_texts`]; `SessionExpired` if the outcome of an unconfirmed batch is no longer known;
    /// `InvalidArgument` if these are not the documents of that batch.
    pub async fn insert_part(&mut self, mut texts: &[String], results: &mut Vec<Inserted>) -> Result<()> {
        if self.documents.client().transaction.is_some() {
            // The commit decides about all documents together, so there is nothing to resume.
            return self.documents.insert_part(texts, self.each, results).await;
        }
        let mut max_documents = texts.len();
        while !texts.is_empty() {
            let count = self.checkpoint.unconfirmed.map_or(max_documents.min(texts.len()), |batch| batch.documents);
            let (batch, rest) = texts.split_at_checked(count).ok_or_else(|| self.other_documents())?;
            match self.insert_batch(batch).await {
                Err(error) if count > 1 && is_too_large(&error) => max_documents = count.div_ceil(2),
                Err(Error::InvalidArgument { field, .. }) if field == "attempt.sequence" => {
                    return Err(self.other_documents());
                }
                inserted => {
                    results.extend(inserted?);
                    self.checkpoint.done += count;
                    texts = rest;
                }
            }
        }
        Ok(())
    }

    /// Ends the insert, and returns where it can be resumed.
    pub async fn end(self) -> Checkpoint {
        if let Some(session) = self.session.filter(|_| self.checkpoint.unconfirmed.is_none()) {
            // Best effort: a session that is not closed expires.
            let client = self.documents.client().clone().with_deadline(Duration::from_secs(1));
            let _ = client.call(Preference::Leader, v1::CloseSessionRequest { session }).await;
        }
        self.checkpoint
    }

    fn other_documents(&self) -> Error {
        Error::invalid("position", self.checkpoint.to_string(), "belongs to an insert with other documents or options")
    }

    async fn insert_batch(&mut self, texts: &[String]) -> Result<Vec<Inserted>> {
        if let Some(batch) = self.checkpoint.unconfirmed {
            let inserted = self.send(batch, texts).await;
            // Other errors say nothing about the earlier attempt.
            if inserted.as_ref().err().is_none_or(refuses_documents) {
                self.checkpoint.unconfirmed = None;
            }
            return inserted;
        }
        let mut batch = self.next_batch(texts.len()).await?;
        let mut inserted = self.send(batch, texts).await;
        // Every call renews the session for far longer than a call takes. So it has expired before this one, while input was awaited.
        if matches!(inserted, Err(Error::SessionExpired { .. })) {
            self.session = None;
            batch = self.next_batch(texts.len()).await?;
            inserted = self.send(batch, texts).await;
        }
        if inserted.as_ref().is_err_and(Error::may_have_applied) {
            self.checkpoint.unconfirmed = Some(batch);
        }
        inserted
    }

    async fn next_batch(&mut self, documents: usize) -> Result<Batch> {
        let session = match self.session {
            Some(session) => session,
            None => {
                let request = v1::OpenSessionRequest { ttl_ms: millis(SESSION_TTL) };
                self.documents.client().call(Preference::Leader, request).await?.session
            }
        };
        self.session = Some(session);
        self.last_sequence = self.last_sequence.saturating_add(1);
        Ok(Batch { documents, session, sequence: self.last_sequence })
    }

    async fn send(&self, Batch { session, sequence, .. }: Batch, texts: &[String]) -> Result<Vec<Inserted>> {
        // Retries send the same bytes, so none may claim to be the first attempt.
        let attempt = Some(Attempt { session, sequence, answered_below: sequence, attempt: 2, request: None }.into());
        let CollectionName { service, collection } = self.documents.name();
        let request =
            v1::InsertRequest { attempt, service, collection, documents_json: texts.to_vec(), each: self.each };
        let client = self.documents.client();
        let response = client.call(Preference::Leader, request).await?;
        client.observe_write(v1::InsertRequest::written(&response));
        Ok(fields(response.results))
    }
}

/// Whether the documents of a batch were refused, now or in an earlier attempt: a repeated refusal is always `Refused`. Had
/// an earlier attempt been executed, its outcome would have been returned instead.
fn refuses_documents(error: &Error) -> bool {
    matches!(error, Error::AlreadyExists { .. } | Error::Refused(_)) || is_too_large(error)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_checkpoint_is_read_as_it_is_written() {
        for (text, unconfirmed) in [("0", 0), ("2000", 0), ("2000:500:17:3", 500)] {
            let checkpoint: Checkpoint = text.parse().unwrap();
            assert_eq!((checkpoint.to_string().as_str(), checkpoint.unconfirmed()), (text, unconfirmed));
        }
        for text in ["", "-1", "1:2", "1:0:17:3", "1:2:x:3"] {
            assert!(text.parse::<Checkpoint>().is_err(), "{text}");
        }
    }
}
