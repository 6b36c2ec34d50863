//! Conversions of mail: envelopes, transactions, subscriptions and reports.

use super::{decode_page, list, required, v1};
use crate::{
    Error, Result,
    model::{
        mail::{
            ClaimedMail, DeadMail, DiscardedMail, Envelope, Mail, MailReceipt, MailTransaction, MailboxActivity,
            MailboxReport, Subscription, TotalsReport,
        },
        mailbox::MailboxSettings,
        mesh::{Page, Transaction},
    },
    proto::ReadResponse,
};

convert_struct!(Envelope <=> Envelope {
    headers, origin, destination, hop_limit, hops, expires_at_ms, reply_to, correlation_id, ordering_key, subject,
});
convert_struct!(MailReceipt <=> MailReceipt { id, duplicate, subscribers, missed });
convert_struct!(Subscription <=> Subscription { mailbox, subject, lease, max_pending });
convert_struct!(DiscardedMail <=> DiscardedMail { dropped, expired, missed });
convert_struct!(MailboxActivity <=> MailboxActivity {
    mailbox, consumers, deliveries_per_second, acknowledgements_per_second, redeliveries_per_second,
});
convert_page!(ListSubscriptionsResponse, subscriptions, Subscription);

/// An empty envelope is absent on the wire.
fn to_wire(envelope: Envelope) -> Option<v1::Envelope> {
    (!envelope.is_empty()).then(|| envelope.into())
}

fn from_wire(envelope: Option<v1::Envelope>) -> Envelope {
    envelope.map(Into::into).unwrap_or_default()
}

impl From<Mail> for v1::Mail {
    fn from(
        Mail { message, dedup_key, envelope, delay_ms, ttl_ms, forwards, replaces_content, service }: Mail,
    ) -> Self {
        let message = Some(message.into());
        Self { message, dedup_key, envelope: to_wire(envelope), delay_ms, ttl_ms, forwards, replaces_content, service }
    }
}

impl TryFrom<v1::Mail> for Mail {
    type Error = Error;

    fn try_from(mail: v1::Mail) -> Result<Self> {
        let v1::Mail { message, dedup_key, envelope, delay_ms, ttl_ms, forwards, replaces_content, service } = mail;
        let message = required("message", message)?.into();
        Ok(Self {
            message,
            dedup_key,
            envelope: from_wire(envelope),
            delay_ms,
            ttl_ms,
            forwards,
            replaces_content,
            service,
        })
    }
}

impl v1::CommitMailRequest {
    /// Builds the request for a transaction whose claims belong to `mailbox`. If `mesh` is not empty, the receivers are
    /// node names in that mesh.
    pub fn new(mailbox: String, mesh: String, MailTransaction { claims, mail, transaction }: MailTransaction) -> Self {
        let v1::TransactRequest { attempt, preconditions, changes, unchanged, .. } = transaction.into();
        let claims = list::convert(claims);
        Self { attempt, mailbox, claims, mail: list::convert(mail), mesh, preconditions, changes, unchanged }
    }
}

impl TryFrom<v1::CommitMailRequest> for MailTransaction {
    type Error = Error;

    fn try_from(request: v1::CommitMailRequest) -> Result<Self> {
        let v1::CommitMailRequest { claims, mail, preconditions, changes, unchanged, .. } = request;
        let transaction =
            Transaction::try_from(v1::TransactRequest { preconditions, changes, unchanged, ..Default::default() })?;
        Ok(Self { claims: list::convert(claims), mail: list::try_convert("mail", mail)?, transaction })
    }
}

impl From<ClaimedMail> for v1::Delivery {
    fn from(ClaimedMail { claimed, envelope }: ClaimedMail) -> Self {
        Self { envelope: to_wire(envelope), ..v1::Delivery::from(claimed) }
    }
}

impl TryFrom<v1::Delivery> for ClaimedMail {
    type Error = Error;

    fn try_from(mut delivery: v1::Delivery) -> Result<Self> {
        let envelope = from_wire(delivery.envelope.take());
        Ok(Self { claimed: delivery.try_into()?, envelope })
    }
}

impl From<DeadMail> for v1::DeadLetter {
    fn from(DeadMail { dead_letter, envelope }: DeadMail) -> Self {
        Self { envelope: to_wire(envelope), ..v1::DeadLetter::from(dead_letter) }
    }
}

impl TryFrom<v1::DeadLetter> for DeadMail {
    type Error = Error;

    fn try_from(mut dead_letter: v1::DeadLetter) -> Result<Self> {
        let envelope = from_wire(dead_letter.envelope.take());
        Ok(Self { dead_letter: dead_letter.try_into()?, envelope })
    }
}

impl From<MailboxReport> for v1::MailboxStatus {
    fn from(MailboxReport { status, blocked, discarded }: MailboxReport) -> Self {
        Self { blocked, discarded: Some(discarded.into()), ..v1::MailboxStatus::from(status) }
    }
}

impl From<v1::MailboxStatus> for MailboxReport {
    fn from(status: v1::MailboxStatus) -> Self {
        let blocked = status.blocked;
        let discarded = status.discarded.map(Into::into).unwrap_or_default();
        Self { status: status.into(), blocked, discarded }
    }
}

impl From<TotalsReport> for v1::MailboxTotals {
    fn from(TotalsReport { totals, discarded }: TotalsReport) -> Self {
        Self { discarded: Some(discarded.into()), ..v1::MailboxTotals::from(totals) }
    }
}

impl From<v1::MailboxTotals> for TotalsReport {
    fn from(totals: v1::MailboxTotals) -> Self {
        let discarded = totals.discarded.map(Into::into).unwrap_or_default();
        Self { totals: totals.into(), discarded }
    }
}

impl ReadResponse for v1::ShowMailboxResponse {
    type Body = (MailboxReport, MailboxSettings);

    fn with_header(header: v1::ReadHeader, (report, settings): Self::Body) -> Self {
        Self { header: Some(header), status: Some(report.into()), settings: Some(settings.into()) }
    }
}

impl ReadResponse for v1::ListMailboxesResponse {
    type Body = Page<MailboxReport>;

    fn with_header(header: v1::ReadHeader, page: Self::Body) -> Self {
        Self { header: Some(header), mailboxes: list::convert(page.items), next_cursor: page.next_cursor }
    }
}

impl TryFrom<v1::ListMailboxesResponse> for Page<MailboxReport> {
    type Error = Error;

    fn try_from(response: v1::ListMailboxesResponse) -> Result<Self> {
        decode_page(response.header, response.mailboxes, response.next_cursor)
    }
}

impl ReadResponse for v1::ListDeadLettersResponse {
    type Body = Page<DeadMail>;

    fn with_header(header: v1::ReadHeader, page: Self::Body) -> Self {
        Self { header: Some(header), dead_letters: list::convert(page.items), next_cursor: page.next_cursor }
    }
}

impl TryFrom<v1::ListDeadLettersResponse> for Page<DeadMail> {
    type Error = Error;

    fn try_from(response: v1::ListDeadLettersResponse) -> Result<Self> {
        decode_page(response.header, response.dead_letters, response.next_cursor)
    }
}
