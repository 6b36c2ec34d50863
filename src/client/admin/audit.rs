//! The audit trail: who did what with the collections of the data broker, and with what result.

use meshstore_api::{
    Result,
    model::audit::{AuditFilter, AuditVerification, Audited},
    proto::v1,
};

use crate::{Client, Page, PageRequest, pages};

/// The audit trail; see [`Client::audit`].
///
/// ```no_run
/// use meshstore::client::{AuditFilter, Client, PageRequest};
///
/// # async fn example(client: Client) -> meshstore::Result<()> {
/// let filter = AuditFilter { service: "billing".into(), ..AuditFilter::default() };
/// for operation in client.audit().list(&filter, PageRequest::default()).await?.items {
///     println!("{} {}: {}", operation.entry.operation, operation.entry.collection, operation.entry.count);
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug)]
pub struct Audit(Client);

impl Audit {
    pub(crate) fn new(client: Client) -> Self {
        Self(client)
    }

    /// A page of audit entries, in the order in which they were recorded. A page may hold fewer than requested, or none, without
    /// being the last: only an empty `next_cursor` marks the end.
    ///
    /// Errors: `InvalidArgument`; `PermissionDenied`; `ViewTooOld` if the revision of an earlier page can no longer be read.
    pub async fn list(&self, filter: &AuditFilter, page: PageRequest) -> Result<Page<Audited>> {
        self.0.read(v1::ListAuditRequest::new(filter.clone(), page, false)).await?.try_into()
    }

    /// The latest audit entries, at most `limit`, in the order in which they were recorded.
    ///
    /// Errors: as for [`list`](Self::list).
    pub async fn last(&self, filter: &AuditFilter, limit: usize) -> Result<Vec<Audited>> {
        let page = |page| {
            let request = v1::ListAuditRequest::new(filter.clone(), page, true);
            async move { self.0.read(request).await?.try_into() }
        };
        let mut last = if limit == 0 { vec![] } else { pages::collect(String::new(), limit, page).await? };
        last.reverse();
        Ok(last)
    }

    /// All audit entries, at one revision.
    ///
    /// Errors: as for [`list`](Self::list).
    pub async fn list_all(&self, filter: &AuditFilter) -> Result<Vec<Audited>> {
        pages::all(|page| self.list(filter, page)).await
    }

    /// Checks the trail against its seals (SHA-256 hashes over its records), to detect tampering. `known_seal`, unless
    /// it is empty, is a seal that was saved outside the cluster and must occur in the trail. `progress` is called
    /// after each page with the result so far.
    ///
    /// Errors: `InvalidArgument`; `PermissionDenied`; `ViewTooOld` if a page took too long.
    pub async fn verify(
        &self,
        known_seal: &str,
        mut progress: impl FnMut(&AuditVerification),
    ) -> Result<AuditVerification> {
        let mut total = AuditVerification::default();
        loop {
            let cursor = std::mem::take(&mut total.next_cursor);
            let known_seal = known_seal.to_owned();
            let part = self.0.read(v1::VerifyAuditRequest { read: None, cursor, known_seal }).await?;
            total.join(part.try_into()?);
            progress(&total);
            if total.next_cursor.is_empty() {
                return Ok(total);
            }
        }
    }
}
