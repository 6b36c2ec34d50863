//! Conversions for the use, growth and retention of collections.

use super::{expected, query::fields, required, v1};
use crate::{
    Error, Result,
    model::{
        insight::{
            Archive, CollectionSize, DocumentRetention, IndexUse, PastSize, Queries, Retained, Shape, ShapeUse, Times,
        },
        mesh::Page,
    },
};

impl From<ShapeUse> for v1::QueryShape {
    fn from(seen: ShapeUse) -> Self {
        let ShapeUse { shape, times, examined, returned, scans, index, wanted } = seen;
        let Shape { collection, operation, filter, sort } = shape;
        let Times { total_us, max_us, about } = times;
        let times = about.into_iter().map(|(number, count)| (number.into(), count)).collect();
        let wanted = fields(wanted);
        Self { collection, operation, filter, sort, total_us, max_us, times, examined, returned, scans, index, wanted }
    }
}

impl From<v1::QueryShape> for ShapeUse {
    fn from(sent: v1::QueryShape) -> Self {
        let v1::QueryShape { collection, operation, filter, sort, total_us, max_us, times, .. } = sent;
        let v1::QueryShape { examined, returned, scans, index, wanted, .. } = sent;
        // A number out of range, perhaps from a newer version, counts as the longest time.
        let about = times.into_iter().map(|(number, count)| (u8::try_from(number).unwrap_or(u8::MAX), count));
        let shape = Shape { collection, operation, filter, sort };
        let about = about.collect();
        let times = Times { total_us, max_us, about };
        Self { shape, times, examined, returned, scans, index, wanted: fields(wanted) }
    }
}

impl From<IndexUse> for v1::IndexUse {
    fn from(IndexUse { collection, index, calls }: IndexUse) -> Self {
        Self { collection, index, calls }
    }
}

impl From<v1::IndexUse> for IndexUse {
    fn from(v1::IndexUse { collection, index, calls }: v1::IndexUse) -> Self {
        Self { collection, index, calls }
    }
}

impl From<(u64, Queries)> for v1::ShowQueriesResponse {
    fn from((node_id, seen): (u64, Queries)) -> Self {
        let Queries { since_ms, shapes, indexes, forgotten } = seen;
        Self { node_id, since_ms, shapes: fields(shapes), indexes: fields(indexes), forgotten }
    }
}

impl From<v1::ShowQueriesResponse> for Queries {
    fn from(answer: v1::ShowQueriesResponse) -> Self {
        let v1::ShowQueriesResponse { since_ms, shapes, indexes, forgotten, .. } = answer;
        Self { since_ms, shapes: fields(shapes), indexes: fields(indexes), forgotten }
    }
}

impl From<PastSize> for v1::PastSize {
    fn from(PastSize { ago_ms, documents, bytes }: PastSize) -> Self {
        Self { ago_ms, documents, bytes }
    }
}

impl From<v1::PastSize> for PastSize {
    fn from(v1::PastSize { ago_ms, documents, bytes }: v1::PastSize) -> Self {
        Self { ago_ms, documents, bytes }
    }
}

impl From<CollectionSize> for v1::CollectionSize {
    fn from(size: CollectionSize) -> Self {
        let CollectionSize { collection, indexed_at_ms, day_ago, week_ago, kept_ms } = size;
        let day_ago = day_ago.map(Into::into);
        let week_ago = week_ago.map(Into::into);
        Self { collection: Some(collection.into()), indexed_at_ms, day_ago, week_ago, kept_ms }
    }
}

impl TryFrom<v1::CollectionSize> for CollectionSize {
    type Error = Error;

    fn try_from(sent: v1::CollectionSize) -> Result<Self> {
        let v1::CollectionSize { collection, indexed_at_ms, day_ago, week_ago, kept_ms } = sent;
        let collection = expected("collection", collection)?.try_into()?;
        let day_ago = day_ago.map(Into::into);
        let week_ago = week_ago.map(Into::into);
        Ok(Self { collection, indexed_at_ms, day_ago, week_ago, kept_ms })
    }
}

impl From<(v1::ReadHeader, Page<CollectionSize>)> for v1::ListSizesResponse {
    fn from((header, page): (v1::ReadHeader, Page<CollectionSize>)) -> Self {
        let Page { items, next_cursor, .. } = page;
        Self { header: Some(header), sizes: fields(items), next_cursor }
    }
}

impl TryFrom<v1::ListSizesResponse> for Page<CollectionSize> {
    type Error = Error;

    fn try_from(answer: v1::ListSizesResponse) -> Result<Self> {
        let v1::ListSizesResponse { header, sizes, next_cursor } = answer;
        let items = sizes.into_iter().map(TryInto::try_into).collect::<Result<_>>()?;
        Ok(Self { items, next_cursor, revision: expected("header", header)?.revision })
    }
}

impl From<DocumentRetention> for v1::DocumentRetention {
    fn from(DocumentRetention { after_ms, field, archive }: DocumentRetention) -> Self {
        Self { after_ms, field, archive }
    }
}

impl From<v1::DocumentRetention> for DocumentRetention {
    fn from(v1::DocumentRetention { after_ms, field, archive }: v1::DocumentRetention) -> Self {
        Self { after_ms, field, archive }
    }
}

impl v1::SetDocumentRetentionRequest {
    /// The retention rule in the request. Errors: `InvalidArgument` if it is missing.
    pub fn said(&self) -> Result<DocumentRetention> {
        required("retention", self.retention.clone()).map(Into::into)
    }
}

impl From<(v1::ReadHeader, Retained)> for v1::ShowDocumentRetentionResponse {
    fn from((header, retained): (v1::ReadHeader, Retained)) -> Self {
        let Retained { collection, retention, deleted, archived, held, held_by, undated, problem } = retained;
        let header = Some(header);
        let retention = Some(retention.into());
        Self { header, collection, retention, deleted, archived, held, held_by, undated, problem }
    }
}

impl TryFrom<v1::ShowDocumentRetentionResponse> for Retained {
    type Error = Error;

    fn try_from(answer: v1::ShowDocumentRetentionResponse) -> Result<Self> {
        let v1::ShowDocumentRetentionResponse { collection, retention, deleted, archived, .. } = answer;
        let v1::ShowDocumentRetentionResponse { held, held_by, undated, problem, .. } = answer;
        let retention = expected("retention", retention)?.into();
        Ok(Self { collection, retention, deleted, archived, held, held_by, undated, problem })
    }
}

impl From<Archive> for v1::Archive {
    fn from(Archive { name, at_ms, documents, bytes }: Archive) -> Self {
        Self { name, at_ms, documents, bytes }
    }
}

impl From<v1::Archive> for Archive {
    fn from(v1::Archive { name, at_ms, documents, bytes }: v1::Archive) -> Self {
        Self { name, at_ms, documents, bytes }
    }
}
