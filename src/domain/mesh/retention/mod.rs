//! Retention of messages: how long and how many are kept. Each limit is a mailbox's own, or else the common one.
//!
//! A mailbox holds the messages to one receiver. The [age](crate::ages) of a message is the time since it was last
//! stored. If there are too many messages, the *oldest* are deleted: those with the lowest revision, and among the
//! messages of one transaction those that were sent first. A message's own timestamp is used for neither, since only its
//! sender knows the unit. [`Trim`] applies the rules on the leader in the background, within about a second if there is
//! little to scan.
//!
//! A rule is a part of a mailbox's [settings], and is stored in the same record.

mod excess;
mod rules;
mod trim;

use meshstore_api::{
    Error, Result, limits,
    model::{
        Key, Record, keyspace, kind,
        mesh::{PageRequest, Retention, Stored},
        update_mask::{MailboxSettingsChange, Maskable, UpdateMask},
    },
};
use meshstore_core::View;

pub use self::trim::Trim;
use super::{
    mailbox::settings::{self, Layer, Layers},
    table::{List, Table},
};
use crate::{
    Write,
    check::{check_at_least, check_name, stored},
};

pub(super) const TABLE: Table =
    Table { keyspace: keyspace::RETENTION, kind: kind::RETENTION, key_field: "mailbox", key_bytes: limits::ID_BYTES };

/// Changes the limits of a mailbox that the mask names, and keeps its other settings. An empty name stands for the common rule.
/// Errors: `InvalidArgument`.
pub fn edit(view: &View, mailbox: &str, retention: Retention, mask: &UpdateMask) -> Result<Write> {
    let mut layers = Layers::read(view, mailbox)?;
    let rule = retention.masked(mask)?;
    if rule == Retention::default().into() {
        return Err(Error::invalid("retention", "", "must have a max_age_ms, a max_count, or both"));
    }
    if rule.max_count.is_some() {
        // A rule says which messages to keep, so its count drops the others, unless the mailbox is set to refuse senders.
        let is_chosen = layers.own.change.when_full.or(layers.common.change.when_full).is_some();
        layers.own.drops_by_rule |= !is_chosen && !settings::refuses(&layers.effective());
    }
    let change =
        MailboxSettingsChange { max_age_ms: rule.max_age_ms, max_messages: rule.max_count, ..Default::default() };
    layers.own.change = layers.own.change.followed_by(change);
    let Retention { max_age_ms, max_count } = rule_of(&layers.own);
    check_at_least("retention.max_age_ms", max_age_ms, limits::RETENTION_AGE_MIN_MS)?;
    check_at_least("retention.max_count", max_count, 1)?;
    layers.store(view)
}

/// Errors: `NotFound` if a mailbox inherits both limits.
fn check_has_rule(mailbox: &str, Layer { change, .. }: &Layer) -> Result<()> {
    if change.max_age_ms.is_none() && change.max_messages.is_none() { Err(missing(mailbox)) } else { Ok(()) }
}

fn rule_of(Layer { change, .. }: &Layer) -> Retention {
    Retention { max_age_ms: change.max_age_ms.flatten(), max_count: change.max_messages.flatten() }
}

/// Reads a mailbox's own rule. Errors: `InvalidArgument`, `NotFound`.
pub fn get(view: &View, mailbox: &str) -> Result<(String, Stored<Retention>)> {
    let record = view.record(&key(mailbox)?)?.ok_or_else(|| missing(mailbox))?;
    check_has_rule(mailbox, &settings::decode(view, &record)?)?;
    decode(view, mailbox.into(), record)
}

/// Deletes a mailbox's own limits, and keeps the other settings that have a value. Errors: `InvalidArgument`; `NotFound` if it has no
/// limits of its own.
pub fn delete(view: &View, mailbox: &str) -> Result<Write> {
    let mut layers = Layers::read(view, mailbox)?;
    check_has_rule(mailbox, &layers.own)?;
    let own = &layers.own.change;
    layers.own.change = MailboxSettingsChange {
        max_messages: None,
        when_full: own.when_full,
        max_age_ms: None,
        max_deliveries: own.max_deliveries.filter(Option::is_some),
        claim_ms: own.claim_ms.filter(Option::is_some),
        dedup_window_ms: own.dedup_window_ms.filter(Option::is_some),
    };
    layers.store(view)
}

/// Requests a page of the rules, in order of the mailboxes' names. Errors: `InvalidArgument`.
pub fn list(page: &PageRequest) -> Result<List<(String, Stored<Retention>)>> {
    TABLE.list("", page, decode)
}

fn decode(view: &View, mailbox: String, record: Record) -> Result<(String, Stored<Retention>)> {
    Ok((mailbox, stored(&record, rule_of(&settings::decode(view, &record)?))))
}

pub(super) fn key(mailbox: &str) -> Result<Key> {
    if !mailbox.is_empty() {
        check_name(TABLE.key_field, mailbox, TABLE.key_bytes)?;
    }
    Ok(TABLE.scope().key(mailbox.as_bytes()))
}

fn missing(mailbox: &str) -> Error {
    let name = if mailbox.is_empty() { "for all other mailboxes" } else { mailbox };
    Error::NotFound { kind: kind::RETENTION, name: name.into() }
}

#[cfg(test)]
mod tests {
    use meshstore_api::model::transaction::Operation;

    use super::*;
    use crate::testing::Pairs;

    fn set(mailbox: &str, retention: Retention) -> Result<Write> {
        edit(&Pairs::default().view(1), mailbox, retention, &UpdateMask::ALL)
    }

    #[test]
    fn a_rule_has_exactly_these_bytes() {
        let rule = Retention { max_age_ms: Some(1_000), max_count: Some(7) };
        let write = set("m", rule).unwrap();
        let Some(Operation::Put { key, put }) = write.transaction.then.first() else { panic!("{write:?}") };
        assert_eq!(key.as_bytes().as_ref(), b"\x1C\0\0\0\0m");
        assert_eq!(put.value.as_ref(), &b"MS\x38\x01\0\x06\0\0\0\xA4\x71\x7F\xE1\x01\xFB\xE8\x03\x01\x07"[..]);
    }

    #[test]
    fn a_rule_is_checked() {
        let rule = |max_age_ms, max_count| set("m", Retention { max_age_ms, max_count });
        for (wrong, named) in [
            (rule(None, None), "retention"),
            (rule(Some(999), None), "retention.max_age_ms"),
            (rule(Some(1_000), Some(0)), "retention.max_count"),
            (set(&"m".repeat(limits::ID_BYTES + 1), Retention { max_age_ms: None, max_count: Some(1) }), "mailbox"),
        ] {
            assert!(matches!(&wrong, Err(Error::InvalidArgument { field, .. }) if field == named), "{wrong:?}");
        }
        assert!(rule(Some(1_000), None).is_ok() && rule(None, Some(1)).is_ok());
    }
}
