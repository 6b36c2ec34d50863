//! Conversions of mailboxes: deliveries, dead letters, settings and counts.

use super::{expected, list, mail::split_envelope, present, stored, v1, version_of};
use crate::{
    Error, Result,
    model::{
        mailbox::{
            Claim, ClaimedMessage, DeadLetter, DiscardedMail, MailboxActivity, MailboxSettings, MailboxStatus,
            MailboxTotals, MessageFate, MessageHop, MessageTrace, WhenFull,
        },
        mesh::{Message, Stored},
    },
};

convert_struct!(Claim <=> Claim { id, token });
convert_struct!(DiscardedMail <=> DiscardedMail { dropped, expired, missed });
convert_struct!(MailboxActivity <=> MailboxActivity {
    mailbox, consumers, deliveries_per_second, acknowledgements_per_second, redeliveries_per_second,
    failed_requests_per_second, wait_ms, reply_ms,
});
try_convert_struct!(MailboxTotals <=> MailboxTotals {
    mailboxes, ready, claimed, delayed, dead_letters, max_depth, oldest_age_ms, partial, discarded via present,
});
convert_page!(ListDeadLettersResponse, dead_letters, DeadLetter);
convert_page!(ListMailboxesResponse, mailboxes, MailboxStatus);
read_response!(ShowMailboxResponse, (MailboxStatus, MailboxSettings), |(status, settings)| Self {
    status: Some(status.into()),
    settings: Some(settings.into()),
});
convert_struct!(MessageFate <=> MessageFate {
    id, mailbox, state, explanation, at_ms, sender, origin, hops, delivery_count, last_error,
});
convert_struct!(MessageHop <=> MessageHop { sender, mailbox, revision, at_ms });
read_response!(TraceMessageResponse, MessageTrace, |trace| Self {
    fates: list::convert(trace.fates),
    hops: list::convert(trace.hops),
});

impl From<v1::TraceMessageResponse> for MessageTrace {
    fn from(response: v1::TraceMessageResponse) -> Self {
        Self { fates: list::convert(response.fates), hops: list::convert(response.hops) }
    }
}

/// The inverse of [`split_envelope`] and [`version_of`]. Errors: `Unexpected` if the response is incomplete.
fn stored_message(
    message: Option<v1::Message>,
    envelope: Option<v1::Envelope>,
    version: Option<v1::Version>,
) -> Result<Stored<Message>> {
    let envelope = envelope.map(Into::into).unwrap_or_default();
    stored(Message { envelope, ..expected("message", message)?.into() }, version)
}

impl From<ClaimedMessage> for v1::Delivery {
    fn from(ClaimedMessage { stored, token, delivery_count, excused_deliveries, claim_ms }: ClaimedMessage) -> Self {
        let version = Some(version_of(&stored));
        let (message, envelope) = split_envelope(stored.value);
        Self { message, version, token, delivery_count, claim_ms, envelope, excused_deliveries }
    }
}

impl TryFrom<v1::Delivery> for ClaimedMessage {
    type Error = Error;

    fn try_from(delivery: v1::Delivery) -> Result<Self> {
        let v1::Delivery { message, version, token, delivery_count, claim_ms, envelope, excused_deliveries } = delivery;
        Ok(Self {
            stored: stored_message(message, envelope, version)?,
            token,
            delivery_count,
            excused_deliveries,
            claim_ms,
        })
    }
}

impl From<DeadLetter> for v1::DeadLetter {
    fn from(DeadLetter { stored, delivery_count, reason }: DeadLetter) -> Self {
        let version = Some(version_of(&stored));
        let (message, envelope) = split_envelope(stored.value);
        Self { message, version, delivery_count, reason, envelope }
    }
}

impl TryFrom<v1::DeadLetter> for DeadLetter {
    type Error = Error;

    fn try_from(v1::DeadLetter { message, version, delivery_count, reason, envelope }: v1::DeadLetter) -> Result<Self> {
        Ok(Self { stored: stored_message(message, envelope, version)?, delivery_count, reason })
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
        let MailboxStatus { mailbox, ready, claimed, delayed, dead_letters, oldest_age_ms, blocked, discarded } =
            status;
        let discarded = Some(discarded.into());
        Self { mailbox, depth, ready, claimed, delayed, dead_letters, oldest_age_ms, blocked, discarded }
    }
}

impl From<v1::MailboxStatus> for MailboxStatus {
    fn from(status: v1::MailboxStatus) -> Self {
        let v1::MailboxStatus {
            mailbox,
            depth: _,
            ready,
            claimed,
            delayed,
            dead_letters,
            oldest_age_ms,
            blocked,
            discarded,
        } = status;
        let discarded = discarded.unwrap_or_default().into();
        Self { mailbox, ready, claimed, delayed, dead_letters, oldest_age_ms, blocked, discarded }
    }
}
