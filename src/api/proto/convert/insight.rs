//! Conversions for the query statistics, growth and retention of collections.

use super::{ReadResponse, expected, list, optional, present, required, v1};
use crate::{
    Error, Result,
    model::insight::{
        Archive, CollectionSize, DocumentRetention, IndexUse, PastSize, Queries, RetentionStatus, Shape, ShapeUse,
        Times,
    },
};

impl From<ShapeUse> for v1::QueryShape {
    fn from(statistics: ShapeUse) -> Self {
        let ShapeUse { shape, times, examined, returned, scans, index, wanted } = statistics;
        let Shape { collection, operation, filter, sort } = shape;
        let Times { total_us, max_us, about } = times;
        let times = about.into_iter().map(|(number, count)| (number.into(), count)).collect();
        let wanted = list::convert(wanted);
        Self { collection, operation, filter, sort, total_us, max_us, times, examined, returned, scans, index, wanted }
    }
}

impl From<v1::QueryShape> for ShapeUse {
    fn from(wire: v1::QueryShape) -> Self {
        let v1::QueryShape { collection, operation, filter, sort, total_us, max_us, times, .. } = wire;
        let v1::QueryShape { examined, returned, scans, index, wanted, .. } = wire;
        // A bucket number out of range, perhaps from a newer version, counts as the last bucket.
        let about = times.into_iter().map(|(number, count)| (u8::try_from(number).unwrap_or(u8::MAX), count));
        let shape = Shape { collection, operation, filter, sort };
        let about = about.collect();
        let times = Times { total_us, max_us, about };
        Self { shape, times, examined, returned, scans, index, wanted: list::convert(wanted) }
    }
}

convert_struct!(IndexUse <=> IndexUse { collection, index, calls });

impl v1::ShowQueriesResponse {
    /// Builds the response from one node's statistics.
    pub fn new(node_id: u64, statistics: Queries) -> Self {
        let Queries { since_ms, shapes, indexes, forgotten } = statistics;
        Self { node_id, since_ms, shapes: list::convert(shapes), indexes: list::convert(indexes), forgotten }
    }
}

impl From<v1::ShowQueriesResponse> for Queries {
    fn from(response: v1::ShowQueriesResponse) -> Self {
        let v1::ShowQueriesResponse { since_ms, shapes, indexes, forgotten, .. } = response;
        Self { since_ms, shapes: list::convert(shapes), indexes: list::convert(indexes), forgotten }
    }
}

convert_struct!(PastSize <=> PastSize { ago_ms, documents, bytes });

try_convert_struct!(CollectionSize <=> CollectionSize {
    collection via present, indexed_at_ms, day_ago via optional, week_ago via optional, kept_ms,
});

convert_page!(ListSizesResponse, sizes, CollectionSize, decode_page_items_first);
convert_struct!(DocumentRetention <=> DocumentRetention { after_ms, field, archive });

impl v1::SetDocumentRetentionRequest {
    /// The retention rule in the request. Errors: `InvalidArgument` if it is missing.
    pub fn required_retention(&self) -> Result<DocumentRetention> {
        required("retention", self.retention.clone()).map(Into::into)
    }
}

impl ReadResponse for v1::ShowDocumentRetentionResponse {
    type Body = RetentionStatus;

    fn with_header(header: v1::ReadHeader, status: RetentionStatus) -> Self {
        let RetentionStatus { collection, retention, deleted, archived, held, held_by, undated, problem } = status;
        let header = Some(header);
        let retention = Some(retention.into());
        Self { header, collection, retention, deleted, archived, held, held_by, undated, problem }
    }
}

impl TryFrom<v1::ShowDocumentRetentionResponse> for RetentionStatus {
    type Error = Error;

    fn try_from(response: v1::ShowDocumentRetentionResponse) -> Result<Self> {
        let v1::ShowDocumentRetentionResponse { collection, retention, deleted, archived, .. } = response;
        let v1::ShowDocumentRetentionResponse { held, held_by, undated, problem, .. } = response;
        let retention = expected("retention", retention)?.into();
        Ok(Self { collection, retention, deleted, archived, held, held_by, undated, problem })
    }
}

convert_struct!(Archive <=> Archive { name, at_ms, documents, bytes });
