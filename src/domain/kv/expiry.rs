//! Values with a time to live. The core deletes them, with their attributes, when log time reaches their expiry.

use meshstore_api::{
    Result, limits,
    model::{Key, Record, isolation::UNCOMMITTED},
};
use meshstore_core::View;

use super::{check_key, namespace::Namespace};
use crate::{check, lease};

/// When a value expires.
pub(super) enum Expiry {
    Never,
    /// At this log time, in milliseconds.
    At(u64),
    /// This many milliseconds after the commit of the transaction that wrote it.
    AfterCommit(u64),
}

impl Expiry {
    pub(super) fn of(view: &View, key: &Key, record: &Record) -> Result<Self> {
        let Some(ms) = record.expires_at_ms else { return Ok(Self::Never) };
        // The expiry of an uncommitted write is relative to log time 0, unless the write has kept the expiry of the committed
        // value.
        let is_absolute = record.mod_revision != UNCOMMITTED
            || view.committed().record(key)?.is_some_and(|committed| committed.expires_at_ms == Some(ms));
        Ok(if is_absolute { Self::At(ms) } else { Self::AfterCommit(ms) })
    }
}

/// Errors: `InvalidArgument`.
pub(super) fn check_ttl(ttl_ms: u64) -> Result<u64> {
    check::check_range("ttl_ms", ttl_ms, 1..=limits::TTL_MAX_MS).map(|()| ttl_ms)
}

/// The keys that exist, each with the milliseconds until it or its lease expires; 0 if it never does. `now_ms` is the current
/// log time. Errors: `InvalidArgument`.
pub fn remaining(view: &View, namespace: &str, keys: Vec<String>, now_ms: u64) -> Result<Vec<(String, u64)>> {
    check::check_count("keys", keys.len(), limits::KEYS)?;
    keys.iter().try_for_each(|key| check_key(key))?;
    let Some(namespace) = Namespace::find(view, namespace)? else { return Ok(vec![]) };
    let mut found = Vec::new();
    for name in keys {
        let key = namespace.value_key(&name);
        let Some(record) = view.record_without_entries(&key)? else { continue };
        let remaining_ms = match Expiry::of(view, &key, &record)? {
            Expiry::Never => match lease::of_record(&record) {
                Some(id) => lease::find(view, id, now_ms)?.map_or(1, |lease| lease.remaining_ms.max(1)),
                None => 0,
            },
            Expiry::At(ms) => ms.saturating_sub(now_ms).max(1),
            Expiry::AfterCommit(ms) => ms,
        };
        found.push((name, remaining_ms));
    }
    Ok(found)
}
