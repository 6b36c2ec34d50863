//! Mailbox settings. A mailbox without settings of its own uses the common settings, which are stored under the empty
//! name.

use bytes::Bytes;
use meshstore_api::{
    Error, Result,
    error::Fault,
    limits,
    model::{
        Record,
        mailbox::{MailboxSettings, WhenFull},
        transaction::{Compare, Operation, Put},
        update_mask::UpdateMask,
    },
};
use meshstore_core::View;
use meshstore_store::codec::{self, Kind};
use serde::{Deserialize, Serialize};

use crate::{
    Write,
    check::{check_at_least, check_range},
    mesh::retention,
};

/// Settings that are only a retention rule. Frozen (kind `Retention`, version 1).
#[derive(Serialize, Deserialize)]
struct StoredRetention {
    max_age_ms: Option<u64>,
    max_count: Option<u64>,
}

/// All other settings. Frozen (kind `MailboxSettings`, version 1).
#[derive(Serialize, Deserialize)]
struct StoredSettings {
    max_age_ms: Option<u64>,
    max_messages: Option<u64>,
    refuses: bool,
    max_deliveries: Option<u32>,
    claim_ms: Option<u64>,
    dedup_window_ms: Option<u64>,
}

/// Replaces the settings of a mailbox; an empty name stands for all mailboxes without their own. Errors: `InvalidArgument`.
pub fn configure(mailbox: &str, settings: &MailboxSettings) -> Result<Write> {
    let key = retention::key(mailbox)?;
    let MailboxSettings { max_messages, when_full, max_age_ms, max_deliveries, claim_ms, dedup_window_ms } = *settings;
    check_at_least("settings.max_messages", max_messages, 1)?;
    check_at_least("settings.max_age_ms", max_age_ms, limits::RETENTION_AGE_MIN_MS)?;
    check_at_least("settings.max_deliveries", max_deliveries.map(u64::from), 1)?;
    if when_full == WhenFull::Refuse && max_messages.is_none() {
        return Err(Error::invalid(
            "settings.max_messages",
            "",
            "must be given if a full mailbox is to refuse senders",
        ));
    }
    if let Some(claim_ms) = claim_ms {
        check_range("settings.claim_ms", claim_ms, limits::CLAIM_MIN_MS..=limits::CLAIM_MAX_MS)?;
    }
    if let Some(window_ms) = dedup_window_ms {
        check_range("settings.dedup_window_ms", window_ms, limits::DEDUP_WINDOW_MIN_MS..=limits::DEDUP_WINDOW_MAX_MS)?;
    }
    Ok(Write::always(vec![Operation::Put { key, put: Put::value(encode(settings)) }]))
}

/// Like [`configure`], but the settings that the mask does not name keep their current effective values.
pub fn edit(view: &View, mailbox: &str, settings: &MailboxSettings, mask: &UpdateMask) -> Result<Write> {
    let mut write = configure(mailbox, &mask.merge(settings, effective(view, mailbox)?)?)?;
    for name in [mailbox, ""] {
        let key = retention::key(name)?;
        let revision = view.record(&key)?.map_or(0, |record| record.mod_revision);
        write.guards.push(Compare::written_at(key, revision));
    }
    Ok(write)
}

/// The settings that apply to a mailbox. Errors: `InvalidArgument`.
pub fn effective(view: &View, mailbox: &str) -> Result<MailboxSettings> {
    for name in [mailbox, ""] {
        if let Some(record) = view.record(&retention::key(name)?)? {
            return decode(view, &record);
        }
    }
    Ok(MailboxSettings::default())
}

/// The number of messages at which a mailbox refuses senders, if it does.
pub(super) fn capacity(view: &View, mailbox: &str) -> Result<Option<u64>> {
    let settings = effective(view, mailbox)?;
    Ok(settings.max_messages.filter(|_| settings.when_full == WhenFull::Refuse))
}

/// The duration of a claim: `requested_ms`, or the mailbox's setting if that is 0. Errors: `InvalidArgument`.
pub(super) fn claim_ms(settings: &MailboxSettings, requested_ms: u64) -> Result<u64> {
    if requested_ms == 0 {
        return Ok(settings.claim_ms.unwrap_or(limits::CLAIM_DEFAULT_MS));
    }
    check_range("claim_ms", requested_ms, limits::CLAIM_MIN_MS..=limits::CLAIM_MAX_MS)?;
    Ok(requested_ms)
}

pub(in crate::mesh) fn encode(settings: &MailboxSettings) -> Bytes {
    let MailboxSettings { max_messages, when_full, max_age_ms, max_deliveries, claim_ms, dedup_window_ms } = *settings;
    if *settings == (MailboxSettings { max_messages, max_age_ms, ..MailboxSettings::default() }) {
        return codec::encode(Kind::Retention, &StoredRetention { max_age_ms, max_count: max_messages });
    }
    let refuses = when_full == WhenFull::Refuse;
    let stored = StoredSettings { max_age_ms, max_messages, refuses, max_deliveries, claim_ms, dedup_window_ms };
    codec::encode(Kind::MailboxSettings, &stored)
}

pub(in crate::mesh) fn decode(view: &View, record: &Record) -> Result<MailboxSettings> {
    let damaged = |error| view.fault(Fault::new(format!("the settings of a mailbox are damaged: {error}")));
    if codec::kind(&record.value) != Some(Kind::MailboxSettings as u8) {
        let StoredRetention { max_age_ms, max_count } =
            codec::decode(Kind::Retention, &record.value).map_err(damaged)?;
        return Ok(MailboxSettings { max_age_ms, max_messages: max_count, ..MailboxSettings::default() });
    }
    let StoredSettings { max_age_ms, max_messages, refuses, max_deliveries, claim_ms, dedup_window_ms } =
        codec::decode(Kind::MailboxSettings, &record.value).map_err(damaged)?;
    let when_full = if refuses { WhenFull::Refuse } else { WhenFull::DropOldest };
    Ok(MailboxSettings { max_messages, when_full, max_age_ms, max_deliveries, claim_ms, dedup_window_ms })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settings_have_exactly_these_bytes() {
        let settings = MailboxSettings {
            max_age_ms: Some(1),
            max_messages: Some(2),
            when_full: WhenFull::Refuse,
            max_deliveries: Some(3),
            claim_ms: Some(4),
            dedup_window_ms: None,
        };
        let encoded = encode(&settings);
        assert_eq!(codec::kind(&encoded), Some(63));
        assert_eq!(encoded.slice(codec::HEADER_BYTES..).as_ref(), [1, 1, 1, 2, 1, 1, 3, 1, 4, 0]);
    }
}
