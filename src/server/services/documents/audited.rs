//! Records the calls of the data broker in the audit trail.
//!
//! The table gives each call's operation, its subject, and how many items it returns. The handlers do not know about the audit
//! trail; what must be recorded with a change is passed along in the request ([`Auditor::begin`]).

use serde_json::json;

use super::Broker;
use crate::{
    middleware::{
        audit::{Audited, Subject, Summary, audited},
        request::Request,
    },
    services::handlers::{self, RpcResult},
};

/// Recorded for a dry run of a manifest.
const DRY_RUN: &str = r#"{"dry_run":true}"#;

/// Builds the audit subject of a call: the collection, and its filter or other identifying fields.
macro_rules! subject {
    ($request:ident.$collection:ident) => {
        Subject::new(&$request.service, &$request.$collection, "")
    };
    ($request:ident.$collection:ident, $filter:ident) => {
        Subject::new(&$request.service, &$request.$collection, &$request.$filter)
    };
    ($request:ident.$collection:ident, $named:expr) => {
        Subject::new(&$request.service, &$request.$collection, &$named.to_string())
    };
}

audited! {
    handlers::Broker, for Broker;
    changes {
        request_collection(RequestCollectionRequest) -> RequestCollectionResponse: "declare", |request| subject!(request.collection);
        drop_collection(DropCollectionRequest) -> WriteResponse: "drop", |request| subject!(request.collection);
        swap_collections(SwapCollectionsRequest) -> WriteResponse:
            "swap", |request| subject!(request.collection, json!({ "with": request.other }));
        insert(InsertRequest) -> InsertResponse: "insert", |request| subject!(request.collection);
        import_documents(ImportDocumentsRequest) -> WriteResponse: "insert", |request| subject!(request.collection);
        update(UpdateRequest) -> UpdateResponse: "update", |request| subject!(request.collection, filter_json);
        find_and_update(FindAndUpdateRequest) -> FindAndUpdateResponse:
            "find-and-update", |request| subject!(request.collection, filter_json);
        replace(ReplaceRequest) -> WriteResponse: "replace", |request| subject!(request.collection, json!({ "_id": request.id }));
        delete_documents(DeleteDocumentsRequest) -> DeleteDocumentsResponse:
            "delete", |request| subject!(request.collection, filter_json);
        grant_access(GrantAccessRequest) -> WriteResponse: "grant", |request| {
            let may = request.permission().as_str_name().trim_start_matches("PERMISSION_").to_lowercase();
            subject!(request.collection, json!({ "service": request.target_service, "may": may }))
        };
        revoke_access(RevokeAccessRequest) -> WriteResponse:
            "revoke", |request| subject!(request.collection, json!({ "service": request.target_service }));
        apply_manifest(ApplyManifestRequest) -> ApplyManifestResponse:
            "apply-manifest", |request| Subject::new(&request.service, "", if request.dry_run { DRY_RUN } else { "" });
        decide_access_request(DecideAccessRequestRequest) -> WriteResponse: "decide-request", |request| {
            subject!(request.collection, json!({ "service": request.target_service, "allow": request.allow }))
        };
    }
    reads {
        show_collection(ShowCollectionRequest) -> ShowCollectionResponse:
            "show", |request| subject!(request.collection), |response| response.collection.iter().len();
        list_collections(ListCollectionsRequest) -> ListCollectionsResponse:
            "list-collections", |request| Subject::new(&request.service, "", &request.owner), |response| response.collections.len();
        validate_collection(ValidateCollectionRequest) -> ValidateCollectionResponse:
            "validate", |request| subject!(request.collection), |response| response.checked;
        export_documents(ExportDocumentsRequest) -> ExportDocumentsResponse:
            "find", |request| subject!(request.collection), |response| response.documents.len();
        get_document(GetDocumentRequest) -> GetDocumentResponse:
            "get", |request| subject!(request.collection, json!({ "_id": request.id })), |response| response.document.iter().len();
        find(FindRequest) -> FindResponse:
            "find", |request| subject!(request.collection, filter_json), |response| response.documents.len();
        count_documents(CountDocumentsRequest) -> CountDocumentsResponse:
            "count", |request| subject!(request.collection, filter_json), |response| response.count;
        distinct(DistinctRequest) -> DistinctResponse:
            "distinct", |request| subject!(request.collection, filter_json), |response| response.values_json.len();
        aggregate(AggregateRequest) -> AggregateResponse:
            "aggregate", |request| subject!(request.collection, pipeline_json), |response| response.documents_json.len();
        list_grants(ListGrantsRequest) -> ListGrantsResponse:
            "list-grants", |request| subject!(request.collection), |response| response.grants.len();
        list_access_requests(ListAccessRequestsRequest) -> ListAccessRequestsResponse:
            "list-requests", |request| Subject::new(&request.service, "", &request.owner), |response| response.requests.len();
    }
    others {}
}
