//! Copies the documents of one collection into another, of the same cluster or of another one.

use std::collections::HashSet;

use meshstore_api::{Error, Result, limits, proto::v1};
use serde::Deserialize;
use serde_json::json;

use super::{CollectionName, Documents};

/// How many ids one filter asks for. They fit even if each byte is escaped as six.
const IDS_PER_FILTER: usize = limits::FILTER_BYTES / (7 * limits::KEY_BYTES);

/// The documents that the target has refused, and the reason for the first of them.
#[derive(Default)]
struct Refused {
    copies: Vec<v1::DocumentCopy>,
    first_error: Option<Error>,
}

impl Documents {
    /// Copies the documents whose ids `target` lacks, with their owners and remaining times to live, and returns their number.
    /// They are read and written in batches, each at a revision of its own; `progress` is called with the number read so far.
    ///
    /// Errors: `NotFound`; `PermissionDenied` unless the callers administer both collections. Earlier batches have been written.
    /// `AlreadyExists` for a duplicate unique value, and `InvalidArgument` for a reference to a missing document, once all other
    /// documents have been written.
    pub async fn copy_to(&self, target: &Self, mut progress: impl FnMut(u64)) -> Result<u64> {
        let mut read = 0;
        let mut copied = 0;
        let mut refused = Refused::default();
        let mut after = String::new();
        loop {
            let CollectionName { service, collection } = self.name();
            let request = v1::ExportDocumentsRequest { read: None, service, collection, after };
            let v1::ExportDocumentsResponse { documents, next, .. } = self.client().read(request).await?;
            if documents.is_empty() {
                return Ok(copied + target.import_again(refused).await?);
            }
            copied += target.import(&documents, &mut refused).await?;
            read += documents.len() as u64;
            progress(read);
            after = next;
        }
    }

    /// Inserts the copies that are missing, and returns their number. A batch that is refused is split in halves: its index
    /// entries may make it too large for a transaction, or only some of its documents may be at fault.
    async fn import(&self, copies: &[v1::DocumentCopy], refused: &mut Refused) -> Result<u64> {
        let missing = self.missing(copies).await?;
        let mut imported = 0;
        let mut parts = vec![missing.as_slice()];
        while let Some(part) = parts.pop().filter(|part| !part.is_empty()) {
            let CollectionName { service, collection } = self.name();
            let request = v1::ImportDocumentsRequest { attempt: None, service, collection, documents: part.to_vec() };
            match self.client().write(request).await {
                Ok(_) => imported += part.len() as u64,
                Err(Error::InvalidArgument { .. } | Error::AlreadyExists { .. }) if part.len() > 1 => {
                    let (first, second) = part.split_at(part.len() / 2);
                    parts.extend([second, first]);
                }
                Err(error @ (Error::InvalidArgument { .. } | Error::AlreadyExists { .. })) => {
                    refused.copies.extend_from_slice(part);
                    refused.first_error.get_or_insert(error);
                }
                Err(error) => return Err(error),
            }
        }
        Ok(imported)
    }

    /// Retries refused copies as long as any get in, since a document may refer to one with a later id. Returns their number.
    async fn import_again(&self, mut refused: Refused) -> Result<u64> {
        let mut imported = 0;
        loop {
            let mut copies = std::mem::take(&mut refused).copies;
            // A chain of references to later ids then needs only one round.
            copies.reverse();
            for batch in copies.chunks(IDS_PER_FILTER) {
                imported += self.import(batch, &mut refused).await?;
            }
            match refused.first_error.take() {
                None => return Ok(imported),
                Some(error) if refused.copies.len() == copies.len() => return Err(error),
                Some(_) => {}
            }
        }
    }

    /// The copies whose ids this collection lacks.
    async fn missing(&self, copies: &[v1::DocumentCopy]) -> Result<Vec<v1::DocumentCopy>> {
        let mut missing = Vec::new();
        for copies in copies.chunks(IDS_PER_FILTER) {
            let ids = copies.iter().map(id_of).collect::<Result<Vec<String>>>()?;
            let query = self.linearizable().find(&json!({ "_id": { "$in": &ids } }))?;
            let found = query.only(["_id"]).all().await?;
            let present: HashSet<String> = found.into_iter().map(|document| document.id).collect();
            let absent = copies.iter().zip(&ids).filter(|(_, id)| !present.contains(id.as_str()));
            missing.extend(absent.map(|(copy, _)| copy.clone()));
        }
        Ok(missing)
    }
}

fn id_of(copy: &v1::DocumentCopy) -> Result<String> {
    #[derive(Deserialize)]
    struct Identified {
        #[serde(rename = "_id")]
        id: String,
    }
    let parsed = serde_json::from_str::<Identified>(&copy.document_json);
    parsed.map(|document| document.id).map_err(|error| Error::invalid("document", "", error.to_string()))
}
