//! Conversions of histories.

use crate::{
    Error, Result,
    model::history::{HistoryLimits, HistoryStatus, PastChange},
    proto::v1,
};

convert_struct!(HistoryLimits <=> HistoryLimits { max_age_ms, max_bytes, max_revisions });

impl From<v1::ShowHistoryResponse> for HistoryStatus {
    fn from(response: v1::ShowHistoryResponse) -> Self {
        let v1::ShowHistoryResponse { limits, oldest_revision, oldest_at_ms, changes, bytes, .. } = response;
        Self { limits: limits.unwrap_or_default().into(), oldest_revision, oldest_at_ms, changes, bytes }
    }
}

impl From<PastChange> for v1::PastChange {
    fn from(PastChange { revision, at_ms, principal, change }: PastChange) -> Self {
        Self { revision, at_ms, principal, change: Some(change.into()) }
    }
}

impl TryFrom<v1::PastChange> for PastChange {
    type Error = Error;

    fn try_from(v1::PastChange { revision, at_ms, principal, change }: v1::PastChange) -> Result<Self> {
        Ok(Self { revision, at_ms, principal, change: change.unwrap_or_default().try_into()? })
    }
}
