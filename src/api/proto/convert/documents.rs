//! Conversions of collections, documents and grants.

use super::{expected, list, optional, v1};
use crate::{
    Error, Result,
    model::{
        document::{
            AccessRequest, AppliedManifest, Collection, CollectionIndex, CollectionSettings, Declaration,
            DeclaredCollection, Document, DocumentCopy, DocumentQuery, FindAndUpdate, FoundDocuments, Grant, IndexSpec,
            IndexState, Inserted, Modification, Permission, RequestState, RequestedAccess, TextIndex,
        },
        mesh::Page,
        query::Explanation,
        schema::{Misfit, TypedField},
        update_mask::{CollectionSettingsChange, Maskable, UpdateMask},
    },
};

convert_struct!(CollectionSettings <=> CollectionSettings { ttl_ms, max_documents, max_bytes });
convert_struct!(TextIndex <=> TextIndex { language, weights });
convert_struct!(IndexSpec <=> DocumentIndex { name, fields via list, unique, filter = filter_json, text via optional });

impl From<CollectionIndex> for v1::DocumentIndexStatus {
    fn from(index: CollectionIndex) -> Self {
        let CollectionIndex { spec, state, built } = index;
        let ready = state == IndexState::Ready;
        let failed = if let IndexState::Failed(reason) = state { reason } else { String::new() };
        Self { index: Some(spec.into()), ready, failed, built }
    }
}

impl TryFrom<v1::DocumentIndexStatus> for CollectionIndex {
    type Error = Error;

    fn try_from(wire: v1::DocumentIndexStatus) -> Result<Self> {
        let v1::DocumentIndexStatus { index, ready, failed, built } = wire;
        let state = match (ready, failed.is_empty()) {
            (true, _) => IndexState::Ready,
            (false, true) => IndexState::Building,
            (false, false) => IndexState::Failed(failed),
        };
        Ok(Self { spec: expected("index", index)?.into(), state, built })
    }
}

try_convert_struct!(Collection <=> Collection {
    name, owner, description, schema_hint = schema_hint_json, schema = schema_json, settings via default_settings,
    indexes via list, created_at_ms, create_revision, documents, bytes,
});

impl v1::RequestCollectionRequest {
    /// Creates the request from a declaration.
    pub fn new(service: &str, collection: &str, declaration: Declaration, exactly: bool) -> Self {
        let Declaration {
            description,
            schema_hint: schema_hint_json,
            schema: schema_json,
            settings,
            indexes,
            allow_removal,
        } = declaration;
        // A declaration that changes no limit has no settings.
        let (settings, mask) = CollectionSettings::with_mask(settings).ok().unzip();
        Self {
            attempt: None,
            service: service.into(),
            collection: collection.into(),
            description,
            schema_hint_json,
            schema_json,
            settings: settings.map(Into::into),
            indexes: indexes.map(|indexes| v1::DocumentIndexes { indexes: list::convert(indexes) }),
            exactly,
            allow_removal,
            update_mask: mask.unwrap_or_default().0,
        }
    }

    /// The declaration in the request. Errors: `InvalidArgument` for an unknown field in the mask.
    pub fn declaration(self) -> Result<Declaration> {
        let Self { description, schema_hint_json: schema_hint, schema_json: schema, settings, indexes, .. } = self;
        let settings = match (settings, UpdateMask(self.update_mask)) {
            (None, mask) if mask == UpdateMask::ALL => CollectionSettingsChange::default(),
            (settings, mask) => CollectionSettings::from(settings.unwrap_or_default()).masked(&mask)?,
        };
        let indexes = indexes.map(|declared| list::convert(declared.indexes));
        Ok(Declaration { description, schema_hint, schema, settings, indexes, allow_removal: self.allow_removal })
    }
}

convert_struct!(Document <=> Document {
    id, json, created_at_ms, updated_at_ms, revision, version, owner, score_millionths,
});

convert_struct!(DocumentCopy <=> DocumentCopy { json = document_json, owner, ttl_ms });
convert_struct!(Inserted <=> InsertResult { id, error });

impl v1::FindRequest {
    /// Creates the request from a query.
    pub fn new(service: &str, collection: &str, query: DocumentQuery, explain: bool) -> Self {
        let DocumentQuery { filter: filter_json, include, exclude, related, sort, limit, skip, cursor } = query;
        let projection = projection(include, exclude);
        let service = service.to_owned();
        let collection = collection.to_owned();
        let sort = list::convert(sort);
        Self { read: None, service, collection, filter_json, projection, related, sort, limit, skip, cursor, explain }
    }

    /// The query in the request.
    pub fn query(self) -> DocumentQuery {
        let Self { filter_json: filter, projection, related, sort, limit, skip, cursor, .. } = self;
        let v1::Projection { include, exclude } = projection.unwrap_or_default();
        DocumentQuery { filter, include, exclude, related, sort: list::convert(sort), limit, skip, cursor }
    }
}

/// Creates a projection; `None` if it would change nothing.
pub fn projection(include: Vec<String>, exclude: Vec<String>) -> Option<v1::Projection> {
    (!include.is_empty() || !exclude.is_empty()).then_some(v1::Projection { include, exclude })
}

impl v1::FindResponse {
    /// Builds the response. It has the query plan only with `explain`.
    pub fn new(header: v1::ReadHeader, found: FoundDocuments, explain: bool) -> Self {
        let FoundDocuments { documents, next_cursor, explanation } = found;
        let explanation = explain.then(|| explanation.into());
        Self {
            header: Some(header),
            documents: list::convert(documents),
            next_cursor,
            explanation,
            typed_fields: vec![],
        }
    }
}

impl TryFrom<v1::FindResponse> for Page<Document> {
    type Error = Error;

    fn try_from(response: v1::FindResponse) -> Result<Self> {
        let v1::FindResponse { header, documents, next_cursor, .. } = response;
        Ok(Self { items: list::convert(documents), next_cursor, revision: expected("header", header)?.revision })
    }
}

impl TryFrom<v1::FindResponse> for FoundDocuments {
    type Error = Error;

    fn try_from(response: v1::FindResponse) -> Result<Self> {
        let v1::FindResponse { documents, next_cursor, explanation, .. } = response;
        let explanation: Explanation = expected("explanation", explanation)?.try_into()?;
        Ok(Self { documents: list::convert(documents), next_cursor, explanation })
    }
}

impl From<TypedField> for v1::TypedField {
    fn from(TypedField { path, kind }: TypedField) -> Self {
        Self { path, r#type: serde_json::json!(kind).as_str().unwrap_or_default().into() }
    }
}

read_response!(GetDocumentResponse, Document, |document| Self {
    document: Some(document.into()),
    typed_fields: vec![]
});
convert_page!(ListGrantsResponse, grants, Grant, decode_page_items_first);
convert_page!(ListCollectionsResponse, collections, Collection, decode_page_items_first);
convert_enum!(Permission <=> v1::Permission { Read, Write, Admin });

/// Converts a permission from a request. Errors: `InvalidArgument`.
pub fn permission(wire: i32) -> Result<Permission> {
    Permission::from_wire(wire)
        .ok_or_else(|| Error::invalid("permission", wire.to_string(), "must be READ, WRITE or ADMIN"))
}

try_convert_struct!(Grant <=> AccessGrant {
    collection, service, permission via permission_number, reason, granted_by, granted_at_ms, ttl_ms,
});

impl v1::UpdateRequest {
    /// Creates the request from a modification.
    pub fn new(service: &str, collection: &str, modification: Modification) -> Self {
        let Modification { filter: filter_json, update: update_json, upsert, limit, if_revision, .. } = modification;
        let service = service.to_owned();
        let collection = collection.to_owned();
        Self {
            attempt: None,
            service,
            collection,
            filter_json,
            update_json,
            upsert,
            limit,
            if_revision,
            ..Self::default()
        }
    }

    /// The modification in the request. A document inserted by an upsert gets the id `new_id`.
    pub fn modification(self, new_id: String) -> Modification {
        let Self { filter_json: filter, update_json: update, upsert, limit, if_revision, .. } = self;
        Modification { filter, update, upsert, new_id, limit, if_revision }
    }
}

impl v1::FindAndUpdateRequest {
    /// Creates the request from a modification.
    pub fn new(service: &str, collection: &str, update: FindAndUpdate) -> Self {
        let FindAndUpdate { modification, sort, before } = update;
        let Modification { filter: filter_json, update: update_json, upsert, if_revision, .. } = modification;
        let service = service.to_owned();
        let collection = collection.to_owned();
        let sort = list::convert(sort);
        Self {
            attempt: None,
            service,
            collection,
            filter_json,
            update_json,
            upsert,
            sort,
            before,
            projection: None,
            if_revision,
        }
    }

    /// The modification in the request. A document inserted by an upsert gets the id `new_id`.
    pub fn into_update(self, new_id: String) -> FindAndUpdate {
        let Self { filter_json: filter, update_json: update, upsert, sort, before, if_revision, .. } = self;
        let modification = Modification { filter, update, upsert, new_id, limit: 1, if_revision };
        FindAndUpdate { modification, sort: list::convert(sort), before }
    }
}

convert_enum!(RequestState <=> v1::RequestState { Granted, Pending, Denied });

try_convert_struct!(RequestedAccess <=> RequestedAccess {
    collection, permission via permission_number, state via state_number, error,
});

convert_struct!(DeclaredCollection <=> DeclaredCollection {
    name, created, changed, added_indexes, dropped_indexes, error,
});

impl v1::ApplyManifestResponse {
    /// Builds the response for a manifest that was applied at `revision`.
    pub fn new(revision: u64, leader_id: u64, applied: AppliedManifest) -> Self {
        let AppliedManifest { service, collections, requests, warnings } = applied;
        let collections = list::convert(collections);
        let requests = list::convert(requests);
        Self { revision, leader_id, service, collections, requests, warnings }
    }
}

impl TryFrom<v1::ApplyManifestResponse> for AppliedManifest {
    type Error = Error;

    fn try_from(response: v1::ApplyManifestResponse) -> Result<Self> {
        let v1::ApplyManifestResponse { service, collections, requests, warnings, .. } = response;
        let requests = requests.into_iter().map(TryInto::try_into).collect::<Result<_>>()?;
        Ok(Self { service, collections: list::convert(collections), requests, warnings })
    }
}

try_convert_struct!(AccessRequest <=> AccessRequest {
    collection, service, permission via permission_number, reason, at_ms, denied_by,
});

convert_page!(ListAccessRequestsResponse, requests, AccessRequest, decode_page_items_first);
convert_struct!(Misfit <=> Misfit { id, field, rule });

/// The number of checked documents, the documents that violate the schema, and the cursor for the next page.
type Misfits = (u64, Vec<Misfit>, String);

read_response!(ValidateCollectionResponse, Misfits, |(checked, misfits, next)| Self {
    checked,
    misfits: list::convert(misfits),
    next
});

impl From<v1::ValidateCollectionResponse> for Misfits {
    fn from(wire: v1::ValidateCollectionResponse) -> Self {
        (wire.checked, list::convert(wire.misfits), wire.next)
    }
}

/// Converts a collection's settings. Missing settings decode as the defaults.
mod default_settings {
    use super::{CollectionSettings, Result, v1};

    pub(super) fn convert(value: CollectionSettings) -> Option<v1::CollectionSettings> {
        Some(value.into())
    }

    pub(super) fn try_convert(_field: &str, value: Option<v1::CollectionSettings>) -> Result<CollectionSettings> {
        Ok(value.unwrap_or_default().into())
    }
}

/// A permission in a response.
mod permission_number {
    use super::{Error, Permission, Result, permission, v1};

    pub(super) fn convert(value: Permission) -> i32 {
        v1::Permission::from(value).into()
    }

    pub(super) fn try_convert(_field: &str, value: i32) -> Result<Permission> {
        permission(value).map_err(|error| Error::Unexpected(error.to_string()))
    }
}

/// The state of an access request in a response.
mod state_number {
    use super::{Error, RequestState, Result, v1};

    pub(super) fn convert(value: RequestState) -> i32 {
        v1::RequestState::from(value).into()
    }

    pub(super) fn try_convert(_field: &str, value: i32) -> Result<RequestState> {
        RequestState::from_wire(value)
            .ok_or_else(|| Error::Unexpected(format!("the node returned an unknown state of a request: {value}")))
    }
}
