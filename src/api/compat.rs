//! Released signatures that have been superseded. Each forwards to its replacement.
#![allow(missing_docs, reason = "each deprecation names the documented successor")]

use crate::{
    Result,
    model::{
        OperationResult, Outcome,
        audit::AuditFilter,
        digits::Digits,
        document::{
            AppliedManifest, Declaration, DocumentQuery, FindAndUpdate, FoundDocuments, Modification, Modified,
        },
        insight::{DocumentRetention, Queries},
        isolation::TransactionStart,
        keyspace,
        mesh::{Condition, Extent, Listed, PageRequest, RecordId},
        migration::Steer,
        query::Found,
        topology::Pending,
    },
    proto::{ReadResponse, v1},
};

/// `From<(header, body)>`, which forwards to [`ReadResponse::with_header`].
macro_rules! from_header_and_body {
    ($($response:ident,)*) => {$(
        impl From<(v1::ReadHeader, <v1::$response as ReadResponse>::Body)> for v1::$response {
            fn from((header, body): (v1::ReadHeader, <Self as ReadResponse>::Body)) -> Self {
                Self::with_header(header, body)
            }
        }
    )*};
}

from_header_and_body! {
    DiffResponse, ExplainPolicyResponse, GetConfigResponse, GetDocumentResponse, GetEntryResponse,
    GetLocalIdentityResponse, GetMessageResponse, GetMetadataResponse, GetNodeStateResponse, GetRetentionResponse,
    GetRouteResponse, GetRoutesForNodeResponse, GetStateResponse, HistoryResponse, ListAccessRequestsResponse,
    ListAuditResponse, ListCollectionsResponse, ListConfigKeysResponse, ListEntriesResponse, ListGrantsResponse,
    ListIndexesResponse, ListLeasesResponse, ListMeshesResponse, ListMessagesResponse, ListMigrationsResponse,
    ListNamespacesResponse, ListNodeStatesResponse, ListNodesResponse, ListPolicyGrantsResponse, ListQuotasResponse,
    ListRegionsResponse, ListRetentionResponse, ListRolesResponse, ListRoutesResponse, ListSizesResponse,
    ListStateResponse, ReadLargeMessageResponse, RegistryItems, ShowDocumentRetentionResponse, ShowLeaseResponse,
    ShowLockResponse, ShowMeshResponse, ShowNodeResponse, ShowTopologyResponse, StorageGetManyResponse,
    StorageGetResponse, StorageHasResponse, StorageHistoryResponse, StorageListResponse, StorageStatusResponse,
    ValidateCollectionResponse, VerifyAuditResponse,
}

/// Implements `From<(a, b, ...)>` by forwarding to `new(a, b, ...)`.
macro_rules! from_arguments {
    ($($message:ident($($name:ident: $type:ty),*);)*) => {$(
        impl From<($($type),*)> for v1::$message {
            fn from(($($name),*): ($($type),*)) -> Self {
                Self::new($($name),*)
            }
        }
    )*};
}

from_arguments! {
    ApplyManifestResponse(revision: u64, leader_id: u64, applied: AppliedManifest);
    BeginTransactionResponse(leader_id: u64, started: TransactionStart);
    FindResponse(header: v1::ReadHeader, found: FoundDocuments, explain: bool);
    PendingChange(revision: u64, pending: Pending);
    Precondition(record: RecordId, condition: Condition);
    ShowQueriesResponse(node_id: u64, statistics: Queries);
    StorageQueryResponse(header: v1::ReadHeader, found: Found, explain: bool);
    Unchanged(extent: Extent, listed: Listed);
}

impl v1::ListAuditRequest {
    #[deprecated(note = "use `new`")]
    pub fn of(filter: AuditFilter, (page, last_first): (PageRequest, bool)) -> Self {
        Self::new(filter, page, last_first)
    }
}

impl v1::RequestCollectionRequest {
    #[deprecated(note = "use `new`")]
    pub fn of((service, collection): (&str, &str), declaration: Declaration, exactly: bool) -> Self {
        Self::new(service, collection, declaration, exactly)
    }
}

impl v1::FindRequest {
    #[deprecated(note = "use `new`")]
    pub fn of((service, collection): (&str, &str), query: DocumentQuery, explain: bool) -> Self {
        Self::new(service, collection, query, explain)
    }
}

impl v1::UpdateRequest {
    #[deprecated(note = "use `new`")]
    pub fn of((service, collection): (&str, &str), modification: Modification) -> Self {
        Self::new(service, collection, modification)
    }
}

impl v1::FindAndUpdateRequest {
    #[deprecated(note = "use `new`")]
    pub fn of((service, collection): (&str, &str), update: FindAndUpdate) -> Self {
        Self::new(service, collection, update)
    }

    #[deprecated(note = "use `into_update`")]
    pub fn wanted(self, new_id: String) -> FindAndUpdate {
        self.into_update(new_id)
    }
}

impl v1::SteerMigrationRequest {
    #[deprecated(note = "use `action`")]
    pub fn wanted(&self) -> Result<Steer> {
        self.action()
    }
}

impl v1::SetDocumentRetentionRequest {
    #[deprecated(note = "use `required_retention`")]
    pub fn said(&self) -> Result<DocumentRetention> {
        self.required_retention()
    }
}

impl AuditFilter {
    #[deprecated(note = "use `overlaps`")]
    pub fn meets(&self, (from_ms, until_ms): (u64, u64)) -> bool {
        self.overlaps(from_ms, until_ms)
    }
}

impl Digits {
    #[deprecated(note = "use `insert_placeholders`")]
    pub fn held(&mut self, text: &str) -> String {
        self.insert_placeholders(text)
    }
}

impl Modified {
    // The replacement is in a crate that depends on this one, so this function cannot forward to it.
    #[doc(hidden)]
    #[deprecated(note = "use `layers::documents::write::modified_from_outcome`")]
    pub fn before(outcome: Option<&Outcome>) -> Self {
        let mut counts = Self::default();
        let Some(Outcome::Applied { results, .. }) = outcome else { return counts };
        for result in results {
            match result {
                OperationResult::Put { key, version: 1 } if key.scope().keyspace == keyspace::DOCUMENTS => {
                    counts.upserted_id = String::from_utf8_lossy(&key.user_bytes()).into_owned();
                }
                OperationResult::Put { .. } => {
                    counts.matched += 1;
                    counts.modified += 1;
                }
                OperationResult::Records(records) if results.len() == 1 => counts.matched = records.len() as u64,
                _ => {}
            }
        }
        counts
    }
}
