//! Copies the documents of one collection into another, of the same cluster or of another one.

use meshstore_api::{Result, proto::v1};

use super::{CollectionName, Documents, batches::is_too_large};

impl Documents {
    /// Copies all documents into `target`, with their owners and remaining times to live, and returns their number. They are
    /// read and written in batches, each at a revision of its own; `progress` is called with the number copied so far.
    ///
    /// Errors: `NotFound`; `PermissionDenied` unless the callers administer both collections; `AlreadyExists` for a duplicate id or
    /// unique value. Earlier batches have been written.
    pub async fn copy_to(&self, target: &Self, mut progress: impl FnMut(u64)) -> Result<u64> {
        let mut copied = 0;
        let mut after = String::new();
        loop {
            let CollectionName { service, collection } = self.name();
            let request = v1::ExportDocumentsRequest { read: None, service, collection, after };
            let v1::ExportDocumentsResponse { documents, next, .. } = self.client().read(request).await?;
            if documents.is_empty() {
                return Ok(copied);
            }
            target.import(&documents).await?;
            copied += documents.len() as u64;
            progress(copied);
            after = next;
        }
    }

    /// Inserts copies. If their index entries make them too large for a transaction, they are split in halves.
    async fn import(&self, copies: &[v1::DocumentCopy]) -> Result<()> {
        let mut parts = vec![copies];
        while let Some(part) = parts.pop() {
            let CollectionName { service, collection } = self.name();
            let request = v1::ImportDocumentsRequest { attempt: None, service, collection, documents: part.to_vec() };
            match self.client().write(request).await {
                Err(error) if part.len() > 1 && is_too_large(&error) => {
                    let (first, second) = part.split_at(part.len() / 2);
                    parts.extend([second, first]);
                }
                Err(error) => return Err(error),
                Ok(_) => {}
            }
        }
        Ok(())
    }
}
