//! Mailbox settings. Each one is the mailbox's own, or else the common one, which is stored under the empty name, or else the
//! default. So a record holds a [`Layer`]: a change of the inherited settings.
//!
//! A mailbox drops messages only if somebody chose that. The count of a retention rule is such a choice, but only for that count.

use bytes::Bytes;
use meshstore_api::{
    Error, Result,
    error::Fault,
    limits,
    model::{
        Key, Record, features,
        mailbox::{MailboxSettings, WhenFull},
        transaction::{Compare, Operation, Put},
        update_mask::{MailboxSettingsChange, Maskable, UpdateMask},
    },
};
use meshstore_core::View;
use meshstore_store::codec::{self, DecodeError, Kind};
use serde::{Deserialize, Serialize};

use crate::{
    Write,
    check::{check_at_least, check_range},
    mesh::retention,
};

/// A retention rule that inherits nothing. Frozen (kind `Retention`, version 1).
#[derive(Serialize, Deserialize)]
struct StoredRetention {
    max_age_ms: Option<u64>,
    max_count: Option<u64>,
}

/// Settings that inherit nothing. Frozen (kind `MailboxSettings`, version 1).
#[derive(Serialize, Deserialize)]
struct StoredSettings {
    max_age_ms: Option<u64>,
    max_messages: Option<u64>,
    refuses: bool,
    max_deliveries: Option<u32>,
    claim_ms: Option<u64>,
    dedup_window_ms: Option<u64>,
}

/// Settings of which those that are `None` are inherited. Frozen (kind `MailboxSettings`, version 2).
#[derive(Serialize, Deserialize)]
struct StoredOwnSettings {
    max_age_ms: Option<Option<u64>>,
    max_messages: Option<Option<u64>>,
    when_full: Option<StoredWhenFull>,
    max_deliveries: Option<Option<u32>>,
    claim_ms: Option<Option<u64>>,
    dedup_window_ms: Option<Option<u64>>,
}

/// Frozen.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
enum StoredWhenFull {
    Refuse,
    DropOldest,
    /// See [`Layer::drops_by_rule`].
    DropByRule,
}

const OWN_SETTINGS_VERSION: u8 = 2;

/// The settings in one record.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(in crate::mesh) struct Layer {
    pub(in crate::mesh) change: MailboxSettingsChange,
    /// The oldest messages beyond this layer's `max_messages` are dropped, since that is the count of a retention rule. Unlike a
    /// `when_full`, which it excludes, this does not apply to the limit of another layer.
    pub(in crate::mesh) drops_by_rule: bool,
}

impl Layer {
    fn apply(&self, inherited: MailboxSettings) -> MailboxSettings {
        let settings = inherited.changed(self.change.clone());
        if self.drops_by_rule { MailboxSettings { when_full: WhenFull::DropOldest, ..settings } } else { settings }
    }
}

/// What is stored for a mailbox, and what it inherits.
pub(in crate::mesh) struct Layers {
    key: Key,
    pub(in crate::mesh) own: Layer,
    /// Empty if `own` are the common settings.
    pub(in crate::mesh) common: Layer,
}

impl Layers {
    /// Reads the settings of a mailbox, or the common ones for the empty name. Errors: `InvalidArgument`.
    pub(in crate::mesh) fn read(view: &View, mailbox: &str) -> Result<Self> {
        let read = |key: &Key| Result::<_>::Ok(view.setting(key, |record| decode(view, &record))?.unwrap_or_default());
        let key = retention::key(mailbox)?;
        let common = if mailbox.is_empty() { Layer::default() } else { read(&retention::key("")?)? };
        Ok(Self { own: read(&key)?, common, key })
    }

    pub(in crate::mesh) fn effective(&self) -> MailboxSettings {
        inherit(&self.common, &self.own)
    }

    /// The write that stores `own`, if neither layer has changed since the view.
    pub(in crate::mesh) fn store(mut self, view: &View) -> Result<Write> {
        let MailboxSettingsChange { max_messages, when_full, .. } = self.own.change;
        self.own.drops_by_rule &= max_messages.flatten().is_some() && when_full.is_none();
        let mut guards = Vec::new();
        for key in [self.key.clone(), retention::key("")?] {
            let revision = view.record(&key)?.map_or(0, |record| record.mod_revision);
            guards.push(Compare::written_at(key, revision));
        }
        if self.own == Layer::default() {
            return Ok(Write::guarded(guards, vec![Operation::Delete { key: self.key }]));
        }
        let value = if can_inherit(view)? { encode(self.own) } else { encode_for_previous_release(self.effective()) };
        Ok(Write::guarded(guards, vec![Operation::Put { key: self.key, put: Put::value(value) }]))
    }
}

fn can_inherit(view: &View) -> Result<bool> {
    view.has_any(features::SCOPE, &features::INHERITED_SETTINGS.to_be_bytes(), None)
}

pub(in crate::mesh) fn inherit(common: &Layer, own: &Layer) -> MailboxSettings {
    let drops_by_rule = common.drops_by_rule && own.change.max_messages.is_none();
    own.apply(Layer { drops_by_rule, ..common.clone() }.apply(MailboxSettings::default()))
}

/// Changes the settings that a mask names; an empty name stands for the common settings. Without a mask, those that are set replace
/// the mailbox's own, and the others are inherited. Errors: `InvalidArgument`.
pub fn edit(view: &View, mailbox: &str, settings: &MailboxSettings, mask: &UpdateMask) -> Result<Write> {
    let mut layers = Layers::read(view, mailbox)?;
    if *mask == UpdateMask::ALL {
        layers.own = Layer { change: those_set(*settings), drops_by_rule: false };
    } else {
        let change = settings.masked(mask)?;
        let chooses_alone = change.when_full.is_some() && change.max_messages.is_none();
        if chooses_alone && layers.effective().max_messages.is_none() && !can_inherit(view)? {
            let rule = "must be given with when_full until the upgrade is finished (meshstore member finish-upgrade)";
            return Err(Error::invalid("settings.max_messages", "", rule));
        }
        layers.own.drops_by_rule &= change.max_messages.is_none();
        layers.own.change = layers.own.change.followed_by(change);
    }
    check(&layers.effective())?;
    layers.store(view)
}

/// The settings that have a value. `DropOldest` does not count, since it is also what a request without `when_full` has.
fn those_set(settings: MailboxSettings) -> MailboxSettingsChange {
    MailboxSettingsChange {
        max_messages: settings.max_messages.map(Some),
        when_full: Some(settings.when_full).filter(|action| *action == WhenFull::Refuse),
        max_age_ms: settings.max_age_ms.map(Some),
        max_deliveries: settings.max_deliveries.map(Some),
        claim_ms: settings.claim_ms.map(Some),
        dedup_window_ms: settings.dedup_window_ms.map(Some),
    }
}

fn check(settings: &MailboxSettings) -> Result<()> {
    let MailboxSettings { max_messages, max_age_ms, max_deliveries, claim_ms, dedup_window_ms, .. } = *settings;
    check_at_least("settings.max_messages", max_messages, 1)?;
    check_at_least("settings.max_age_ms", max_age_ms, limits::RETENTION_AGE_MIN_MS)?;
    check_at_least("settings.max_deliveries", max_deliveries.map(u64::from), 1)?;
    if let Some(claim_ms) = claim_ms {
        check_range("settings.claim_ms", claim_ms, limits::CLAIM_MIN_MS..=limits::CLAIM_MAX_MS)?;
    }
    if let Some(window_ms) = dedup_window_ms {
        check_range("settings.dedup_window_ms", window_ms, limits::DEDUP_WINDOW_MIN_MS..=limits::DEDUP_WINDOW_MAX_MS)?;
    }
    Ok(())
}

/// The settings that apply to a mailbox. Errors: `InvalidArgument`.
pub fn effective(view: &View, mailbox: &str) -> Result<MailboxSettings> {
    Ok(Layers::read(view, mailbox)?.effective())
}

/// Like [`effective`], as `Show` returns them: without a limit, `when_full` has the value that the protos give an unset field.
pub fn shown(view: &View, mailbox: &str) -> Result<MailboxSettings> {
    let settings = effective(view, mailbox)?;
    Ok(MailboxSettings {
        when_full: if refuses(&settings) { WhenFull::Refuse } else { WhenFull::DropOldest },
        ..settings
    })
}

/// The number of messages at which a mailbox refuses senders, if it does.
pub(super) fn capacity(view: &View, mailbox: &str) -> Result<Option<u64>> {
    let settings = effective(view, mailbox)?;
    Ok(settings.max_messages.filter(|_| refuses(&settings)))
}

pub(in crate::mesh) fn refuses(settings: &MailboxSettings) -> bool {
    settings.max_messages.is_some() && settings.when_full == WhenFull::Refuse
}

/// The duration of a claim: `requested_ms`, or the mailbox's setting if that is 0. Errors: `InvalidArgument`.
pub(super) fn claim_ms(settings: &MailboxSettings, requested_ms: u64) -> Result<u64> {
    if requested_ms == 0 {
        return Ok(settings.claim_ms.unwrap_or(limits::CLAIM_DEFAULT_MS));
    }
    check_range("claim_ms", requested_ms, limits::CLAIM_MIN_MS..=limits::CLAIM_MAX_MS)?;
    Ok(requested_ms)
}

fn encode(own: Layer) -> Bytes {
    let MailboxSettingsChange { max_messages, when_full, max_age_ms, max_deliveries, claim_ms, dedup_window_ms } =
        own.change;
    let when_full = match when_full {
        Some(WhenFull::Refuse) => Some(StoredWhenFull::Refuse),
        Some(WhenFull::DropOldest) => Some(StoredWhenFull::DropOldest),
        None => own.drops_by_rule.then_some(StoredWhenFull::DropByRule),
    };
    let stored = StoredOwnSettings { max_age_ms, max_messages, when_full, max_deliveries, claim_ms, dedup_window_ms };
    codec::seal(Kind::MailboxSettings, OWN_SETTINGS_VERSION, 0, &codec::encode_payload(&stored))
}

/// Until an upgrade is finished, a mailbox gets a copy of the settings that it would inherit.
fn encode_for_previous_release(settings: MailboxSettings) -> Bytes {
    let MailboxSettings { max_messages, max_age_ms, max_deliveries, claim_ms, dedup_window_ms, .. } = settings;
    let refuses = refuses(&settings);
    if !refuses && max_deliveries.is_none() && claim_ms.is_none() && dedup_window_ms.is_none() {
        return codec::encode(Kind::Retention, &StoredRetention { max_age_ms, max_count: max_messages });
    }
    let stored = StoredSettings { max_age_ms, max_messages, refuses, max_deliveries, claim_ms, dedup_window_ms };
    codec::encode(Kind::MailboxSettings, &stored)
}

pub(in crate::mesh) fn decode(view: &View, record: &Record) -> Result<Layer> {
    let damaged = |error| view.fault(Fault::new(format!("the settings of a mailbox are damaged: {error}")));
    decode_value(&record.value).map_err(damaged)
}

fn decode_value(value: &[u8]) -> Result<Layer, DecodeError> {
    if codec::kind(value) != Some(Kind::MailboxSettings as u8) {
        let StoredRetention { max_age_ms, max_count: max_messages } = codec::decode(Kind::Retention, value)?;
        return Ok(inheriting_nothing(
            MailboxSettings { max_age_ms, max_messages, ..MailboxSettings::default() },
            false,
        ));
    }
    let sealed = codec::open(value, Kind::MailboxSettings, OWN_SETTINGS_VERSION)?;
    if sealed.version < OWN_SETTINGS_VERSION {
        let StoredSettings { max_age_ms, max_messages, refuses, max_deliveries, claim_ms, dedup_window_ms } =
            codec::decode_payload(sealed.payload)?;
        let settings = MailboxSettings {
            max_messages,
            max_age_ms,
            max_deliveries,
            claim_ms,
            dedup_window_ms,
            ..Default::default()
        };
        return Ok(inheriting_nothing(settings, refuses));
    }
    let StoredOwnSettings { max_age_ms, max_messages, when_full, max_deliveries, claim_ms, dedup_window_ms } =
        codec::decode_payload(sealed.payload)?;
    let drops_by_rule = when_full == Some(StoredWhenFull::DropByRule);
    let when_full = match when_full {
        Some(StoredWhenFull::Refuse) => Some(WhenFull::Refuse),
        Some(StoredWhenFull::DropOldest) => Some(WhenFull::DropOldest),
        Some(StoredWhenFull::DropByRule) | None => None,
    };
    let change =
        MailboxSettingsChange { max_messages, when_full, max_age_ms, max_deliveries, claim_ms, dedup_window_ms };
    Ok(Layer { change, drops_by_rule })
}

/// The layer of a record of version 1. Dropping was its default, and so counts as a choice only for its own limit.
fn inheriting_nothing(settings: MailboxSettings, refuses: bool) -> Layer {
    let change = MailboxSettingsChange { when_full: refuses.then_some(WhenFull::Refuse), ..settings.into() };
    Layer { change, drops_by_rule: !refuses && settings.max_messages.is_some() }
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
        let encoded = encode_for_previous_release(settings);
        assert_eq!(codec::kind(&encoded), Some(63));
        assert_eq!(encoded.slice(codec::HEADER_BYTES..).as_ref(), [1, 1, 1, 2, 1, 1, 3, 1, 4, 0]);
        assert_eq!(decode_value(&encoded).unwrap().change, settings.into());
    }

    #[test]
    fn own_settings_have_exactly_these_bytes() {
        let change =
            MailboxSettingsChange { max_age_ms: Some(None), max_messages: Some(Some(2)), ..Default::default() };
        let own = Layer { change, drops_by_rule: true };
        let encoded = encode(own.clone());
        assert_eq!(encoded.slice(2..4).as_ref(), [63, 2]);
        assert_eq!(encoded.slice(codec::HEADER_BYTES..).as_ref(), [1, 0, 1, 1, 2, 1, 2, 0, 0, 0]);
        assert_eq!(decode_value(&encoded).unwrap(), own);
    }

    #[test]
    fn a_limit_of_the_previous_release_still_drops_and_a_new_one_refuses() {
        let stored = |max_count| {
            let rule = StoredRetention { max_age_ms: Some(1_000), max_count };
            decode_value(&codec::encode(Kind::Retention, &rule)).unwrap()
        };
        let layer = |change| Layer { change, drops_by_rule: false };
        let common = layer(MailboxSettingsChange {
            when_full: Some(WhenFull::Refuse),
            max_deliveries: Some(Some(5)),
            ..MailboxSettingsChange::default()
        });
        let limited = inherit(&common, &stored(Some(3)));
        assert_eq!((limited.when_full, limited.max_deliveries), (WhenFull::DropOldest, None));

        let new_limit = layer(MailboxSettingsChange { max_messages: Some(Some(9)), ..Default::default() });
        assert_eq!(inherit(&stored(Some(3)), &Layer::default()).when_full, WhenFull::DropOldest);
        assert_eq!(inherit(&stored(Some(3)), &new_limit).when_full, WhenFull::Refuse);
    }
}
