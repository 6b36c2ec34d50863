//! Retention of messages: how long and how many are kept. A mailbox may have a rule of its own; all others share a common one.
//!
//! A mailbox holds the messages to one receiver. The [age](crate::ages) of a message is the time since it was last
//! stored. If there are too many messages, the *oldest* are deleted: those with the lowest revision, and among the
//! messages of one transaction those with the lowest id. A message's own timestamp is used for neither, since only its
//! sender knows the unit. [`Trim`] applies the rules on the leader in the background, within about a second if there is
//! little to scan.
//!
//! A rule is a part of a mailbox's [settings], and is stored in the same record.

mod oldest;
mod trim;

use meshstore_api::{
    Error, Result, limits,
    model::{
        Key, Record, keyspace, kind,
        mailbox::MailboxSettings,
        mesh::{PageRequest, Retention, Stored},
        transaction::{Compare, Operation, Put},
        update_mask::UpdateMask,
    },
};
use meshstore_core::View;

pub use self::trim::Trim;
use super::{
    mailbox::settings,
    table::{List, Table},
};
use crate::{
    Write,
    check::{check_at_least, check_name, stored},
};

pub(super) const TABLE: Table =
    Table { keyspace: keyspace::RETENTION, kind: kind::RETENTION, key_field: "mailbox", key_bytes: limits::ID_BYTES };

/// Sets the rule of a mailbox and keeps its other settings; an empty name stands for all mailboxes without a rule of their own.
/// Errors: `InvalidArgument`.
pub fn update(view: &View, mailbox: &str, retention: Retention) -> Result<Write> {
    edit(view, mailbox, retention, &UpdateMask::ALL)
}

/// Like [`update`], but also keeps the limits that the mask does not name.
pub fn edit(view: &View, mailbox: &str, retention: Retention, mask: &UpdateMask) -> Result<Write> {
    let key = key(mailbox)?;
    let record = view.record(&key)?;
    let others = record.as_ref().map(|record| settings::decode(view, record)).transpose()?.unwrap_or_default();
    let retention =
        mask.merge(&retention, Retention { max_age_ms: others.max_age_ms, max_count: others.max_messages })?;
    let guards = vec![Compare::written_at(key, record.map_or(0, |record| record.mod_revision))];
    Ok(Write { guards, ..set_with(mailbox, retention, others)? })
}

/// Like [`update`], but drops the other settings.
pub fn set(mailbox: &str, retention: Retention) -> Result<Write> {
    set_with(mailbox, retention, MailboxSettings::default())
}

fn set_with(mailbox: &str, retention: Retention, others: MailboxSettings) -> Result<Write> {
    let key = key(mailbox)?;
    let Retention { max_age_ms, max_count } = retention;
    if max_age_ms.is_none() && max_count.is_none() {
        return Err(Error::invalid("retention", "", "must have a max_age_ms, a max_count, or both"));
    }
    check_at_least("retention.max_age_ms", max_age_ms, limits::RETENTION_AGE_MIN_MS)?;
    check_at_least("retention.max_count", max_count, 1)?;
    let value = settings::encode(&MailboxSettings { max_age_ms, max_messages: max_count, ..others });
    Ok(Write::always(vec![Operation::Put { key, put: Put::value(value) }]))
}

/// Reads a mailbox's own rule. Errors: `InvalidArgument`, `NotFound`.
pub fn get(view: &View, mailbox: &str) -> Result<(String, Stored<Retention>)> {
    let record = view.record(&key(mailbox)?)?.ok_or_else(|| missing(mailbox))?;
    decode(view, mailbox.into(), record)
}

/// Deletes a mailbox's own rule; `NotFound` if it has none. Errors: `InvalidArgument`.
pub fn delete(mailbox: &str) -> Result<Write> {
    let key = key(mailbox)?;
    let delete = Operation::Delete { key: key.clone() };
    Ok(Write::if_exists(key, vec![delete], missing(mailbox)))
}

/// Requests a page of the rules, in order of the mailboxes' names. Errors: `InvalidArgument`.
pub fn list(page: &PageRequest) -> Result<List<(String, Stored<Retention>)>> {
    TABLE.list("", page, decode)
}

fn decode(view: &View, mailbox: String, record: Record) -> Result<(String, Stored<Retention>)> {
    let MailboxSettings { max_age_ms, max_messages: max_count, .. } = settings::decode(view, &record)?;
    Ok((mailbox, stored(&record, Retention { max_age_ms, max_count })))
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
    use super::*;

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
