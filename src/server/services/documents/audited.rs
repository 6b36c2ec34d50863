//! Records the calls of the data broker in the audit trail.
//!
//! The table gives the operation, what a call concerns, and how many items it shows. The handlers do not know about the audit
//! trail; what must be recorded with a change is passed along in the request ([`Auditor::begin`]).

use meshstore_api::proto::v1;
use serde_json::json;
use tonic::Request;

use super::Broker;
use crate::{
    door::audit::{About, Audited, Shown, audited},
    services::handlers::{self, Answer},
};

/// Recorded for a dry run of a manifest.
const DRY_RUN: &str = r#"{"dry_run":true}"#;

/// What a call concerns: the collection, and a filter or what it names instead.
macro_rules! about {
    ($asked:ident.$collection:ident) => {
        About::of(&$asked.service, &$asked.$collection, "")
    };
    ($asked:ident.$collection:ident, $filter:ident) => {
        About::of(&$asked.service, &$asked.$collection, &$asked.$filter)
    };
    ($asked:ident.$collection:ident, $named:expr) => {
        About::of(&$asked.service, &$asked.$collection, &$named.to_string())
    };
}

audited! {
    handlers::Broker, for Broker;
    changes {
        request_collection(RequestCollectionRequest) -> RequestCollectionResponse: "declare", |asked| about!(asked.collection);
        drop_collection(DropCollectionRequest) -> WriteResponse: "drop", |asked| about!(asked.collection);
        swap_collections(SwapCollectionsRequest) -> WriteResponse:
            "swap", |asked| about!(asked.collection, json!({ "with": asked.other }));
        insert(InsertRequest) -> InsertResponse: "insert", |asked| about!(asked.collection);
        update(UpdateRequest) -> UpdateResponse: "update", |asked| about!(asked.collection, filter_json);
        find_and_update(FindAndUpdateRequest) -> FindAndUpdateResponse:
            "find-and-update", |asked| about!(asked.collection, filter_json);
        replace(ReplaceRequest) -> WriteResponse: "replace", |asked| about!(asked.collection, json!({ "_id": asked.id }));
        delete_documents(DeleteDocumentsRequest) -> DeleteDocumentsResponse:
            "delete", |asked| about!(asked.collection, filter_json);
        grant_access(GrantAccessRequest) -> WriteResponse: "grant", |asked| {
            let may = asked.permission().as_str_name().trim_start_matches("PERMISSION_").to_lowercase();
            about!(asked.collection, json!({ "service": asked.target_service, "may": may }))
        };
        revoke_access(RevokeAccessRequest) -> WriteResponse:
            "revoke", |asked| about!(asked.collection, json!({ "service": asked.target_service }));
        apply_manifest(ApplyManifestRequest) -> ApplyManifestResponse:
            "apply-manifest", |asked| About::of(&asked.service, "", if asked.dry_run { DRY_RUN } else { "" });
        decide_access_request(DecideAccessRequestRequest) -> WriteResponse: "decide-request", |asked| {
            about!(asked.collection, json!({ "service": asked.target_service, "allow": asked.allow }))
        };
    }
    reads {
        show_collection(ShowCollectionRequest) -> ShowCollectionResponse:
            "show", |asked| about!(asked.collection), |answer| answer.collection.iter().len();
        list_collections(ListCollectionsRequest) -> ListCollectionsResponse:
            "list-collections", |asked| About::of(&asked.service, "", &asked.owner), |answer| answer.collections.len();
        validate_collection(ValidateCollectionRequest) -> ValidateCollectionResponse:
            "validate", |asked| about!(asked.collection), |answer| answer.checked;
        get_document(GetDocumentRequest) -> GetDocumentResponse:
            "get", |asked| about!(asked.collection, json!({ "_id": asked.id })), |answer| answer.document.iter().len();
        find(FindRequest) -> FindResponse:
            "find", |asked| about!(asked.collection, filter_json), |answer| answer.documents.len();
        count_documents(CountDocumentsRequest) -> CountDocumentsResponse:
            "count", |asked| about!(asked.collection, filter_json), |answer| answer.count;
        distinct(DistinctRequest) -> DistinctResponse:
            "distinct", |asked| about!(asked.collection, filter_json), |answer| answer.values_json.len();
        list_grants(ListGrantsRequest) -> ListGrantsResponse:
            "list-grants", |asked| about!(asked.collection), |answer| answer.grants.len();
        list_access_requests(ListAccessRequestsRequest) -> ListAccessRequestsResponse:
            "list-requests", |asked| About::of(&asked.service, "", &asked.owner), |answer| answer.requests.len();
    }
    others {}
}
