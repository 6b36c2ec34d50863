//! Conversions of mailboxes: outgoing messages, deliveries, settings and counts.

use super::{expected, list, required, stored, v1, version_of};
use crate::{
    Error, Result,
    model::{
        mailbox::{
            Ack, Claim, ClaimedMessage, DeadLetter, MailboxSettings, MailboxStatus, MailboxTotals, OutgoingMessage,
            Receive, SentMessage, WhenFull,
        },
        mesh::Transaction,
    },
};

convert_struct!(SentMessage <=> SentMessage { id, duplicate });
convert_struct!(Claim <=> Claim { id, token });
convert_struct!(Receive <=> ReceiveRequest { mailbox, max_messages, wait_ms, claim_ms, lease, request_id });

impl From<MailboxTotals> for v1::MailboxTotals {
    fn from(totals: MailboxTotals) -> Self {
        let MailboxTotals { mailboxes, ready, claimed, delayed, dead_letters, max_depth, oldest_age_ms, partial } =
            totals;
        Self { mailboxes, ready, claimed, delayed, dead_letters, max_depth, oldest_age_ms, partial, discarded: None }
    }
}

impl From<v1::MailboxTotals> for MailboxTotals {
    fn from(totals: v1::MailboxTotals) -> Self {
        let v1::MailboxTotals {
            mailboxes,
            ready,
            claimed,
            delayed,
            dead_letters,
            max_depth,
            oldest_age_ms,
            partial,
            ..
        } = totals;
        Self { mailboxes, ready, claimed, delayed, dead_letters, max_depth, oldest_age_ms, partial }
    }
}

impl From<OutgoingMessage> for v1::OutgoingMessage {
    fn from(OutgoingMessage { message, dedup_key }: OutgoingMessage) -> Self {
        Self { message: Some(message.into()), dedup_key }
    }
}

impl TryFrom<v1::OutgoingMessage> for OutgoingMessage {
    type Error = Error;

    fn try_from(v1::OutgoingMessage { message, dedup_key }: v1::OutgoingMessage) -> Result<Self> {
        Ok(Self { message: required("message", message)?.into(), dedup_key })
    }
}

impl From<ClaimedMessage> for v1::Delivery {
    fn from(ClaimedMessage { stored, token, delivery_count, claim_ms }: ClaimedMessage) -> Self {
        let version = Some(version_of(&stored));
        Self { message: Some(stored.value.into()), version, token, delivery_count, claim_ms, envelope: None }
    }
}

impl TryFrom<v1::Delivery> for ClaimedMessage {
    type Error = Error;

    fn try_from(v1::Delivery { message, version, token, delivery_count, claim_ms, .. }: v1::Delivery) -> Result<Self> {
        Ok(Self { stored: stored(expected("message", message)?.into(), version)?, token, delivery_count, claim_ms })
    }
}

impl From<DeadLetter> for v1::DeadLetter {
    fn from(DeadLetter { stored, delivery_count, reason }: DeadLetter) -> Self {
        let version = Some(version_of(&stored));
        Self { message: Some(stored.value.into()), version, delivery_count, reason, envelope: None }
    }
}

impl TryFrom<v1::DeadLetter> for DeadLetter {
    type Error = Error;

    fn try_from(v1::DeadLetter { message, version, delivery_count, reason, .. }: v1::DeadLetter) -> Result<Self> {
        Ok(Self { stored: stored(expected("message", message)?.into(), version)?, delivery_count, reason })
    }
}

impl v1::AckRequest {
    /// The request for an acknowledgement. Errors: `InvalidArgument` if its transaction requires lists to be unchanged.
    pub fn new(mailbox: String, Ack { claims, send, transaction }: Ack) -> Result<Self> {
        let v1::TransactRequest { attempt, preconditions, changes, unchanged, .. } = transaction.into();
        if !unchanged.is_empty() {
            return Err(Error::invalid("unchanged", "", "cannot be part of an acknowledgement; use preconditions"));
        }
        Ok(Self { attempt, mailbox, claims: list::convert(claims), send: list::convert(send), preconditions, changes })
    }
}

impl TryFrom<v1::AckRequest> for Ack {
    type Error = Error;

    fn try_from(request: v1::AckRequest) -> Result<Self> {
        let v1::AckRequest { claims, send, preconditions, changes, .. } = request;
        let transaction = Transaction::try_from(v1::TransactRequest { preconditions, changes, ..Default::default() })?;
        Ok(Self { claims: list::convert(claims), send: list::try_convert("send", send)?, transaction })
    }
}

impl From<MailboxSettings> for v1::MailboxSettings {
    fn from(settings: MailboxSettings) -> Self {
        let MailboxSettings { max_messages, when_full, max_age_ms, max_deliveries, claim_ms, dedup_window_ms } =
            settings;
        let when_full = match when_full {
            WhenFull::DropOldest => v1::mailbox_settings::WhenFull::DropOldest,
            WhenFull::Refuse => v1::mailbox_settings::WhenFull::Refuse,
        };
        Self { max_messages, when_full: when_full.into(), max_age_ms, max_deliveries, claim_ms, dedup_window_ms }
    }
}

impl TryFrom<v1::MailboxSettings> for MailboxSettings {
    type Error = Error;

    fn try_from(settings: v1::MailboxSettings) -> Result<Self> {
        let v1::MailboxSettings { max_messages, when_full, max_age_ms, max_deliveries, claim_ms, dedup_window_ms } =
            settings;
        let when_full = match v1::mailbox_settings::WhenFull::try_from(when_full) {
            Ok(v1::mailbox_settings::WhenFull::DropOldest) => WhenFull::DropOldest,
            Ok(v1::mailbox_settings::WhenFull::Refuse) => WhenFull::Refuse,
            Err(_) => {
                return Err(Error::invalid(
                    "settings.when_full",
                    when_full.to_string(),
                    "must be DROP_OLDEST or REFUSE",
                ));
            }
        };
        Ok(Self { max_messages, when_full, max_age_ms, max_deliveries, claim_ms, dedup_window_ms })
    }
}

impl From<MailboxStatus> for v1::MailboxStatus {
    fn from(status: MailboxStatus) -> Self {
        let depth = status.depth();
        let MailboxStatus { mailbox, ready, claimed, delayed, dead_letters, oldest_age_ms } = status;
        Self { mailbox, depth, ready, claimed, delayed, dead_letters, oldest_age_ms, ..Self::default() }
    }
}

impl From<v1::MailboxStatus> for MailboxStatus {
    fn from(status: v1::MailboxStatus) -> Self {
        let v1::MailboxStatus { mailbox, ready, claimed, delayed, dead_letters, oldest_age_ms, .. } = status;
        Self { mailbox, ready, claimed, delayed, dead_letters, oldest_age_ms }
    }
}
