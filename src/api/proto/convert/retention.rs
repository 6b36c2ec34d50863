//! Conversions of retention rules.

use super::{expected, stored, v1, version_of};
use crate::{
    Error, Result,
    model::mesh::{Retention, Stored},
};

/// The name of a mailbox and its rule.
type Item = (String, Stored<Retention>);

impl From<Retention> for v1::Retention {
    fn from(Retention { max_age_ms, max_count }: Retention) -> Self {
        Self { max_age_ms, max_count }
    }
}

impl From<v1::Retention> for Retention {
    fn from(v1::Retention { max_age_ms, max_count }: v1::Retention) -> Self {
        Self { max_age_ms, max_count }
    }
}

/// For an item of a list, which has no header of its own.
impl From<Item> for v1::GetRetentionResponse {
    fn from((mailbox, stored): Item) -> Self {
        let version = Some(version_of(&stored));
        Self { header: None, mailbox, retention: Some(stored.value.into()), version }
    }
}

impl From<(v1::ReadHeader, Item)> for v1::GetRetentionResponse {
    fn from((header, item): (v1::ReadHeader, Item)) -> Self {
        Self { header: Some(header), ..item.into() }
    }
}

impl TryFrom<v1::GetRetentionResponse> for Item {
    type Error = Error;

    fn try_from(answer: v1::GetRetentionResponse) -> Result<Self> {
        Ok((answer.mailbox, stored(expected("retention", answer.retention)?.into(), answer.version)?))
    }
}
