//! Conversions of mail: envelopes, transactions and subscriptions. The requests of `Send` and `Ack` become the same
//! [`MailTransaction`] as those of `Commit`.

use super::{list, required, v1};
use crate::{
    Error, Result,
    model::{
        mail::{Envelope, Mail, MailReceipt, MailTransaction, SentMessage, Subscription},
        mesh::{Message, Transaction},
    },
};

convert_struct!(Envelope <=> Envelope {
    headers, origin, destination, hop_limit, hops, expires_at_ms, reply_to, correlation_id, ordering_key, subject,
});
convert_struct!(MailReceipt <=> MailReceipt { id, duplicate, subscribers, missed });
convert_struct!(Subscription <=> Subscription { mailbox, subject, lease, max_pending, declared });
convert_struct!(SentMessage <=> SentMessage { id, duplicate });
convert_page!(ListSubscriptionsResponse, subscriptions, Subscription);

/// Converts a message for `Mail`, `Delivery` and `DeadLetter`, which have the envelope in a field of their own.
pub(super) fn split_envelope(message: Message) -> (Option<v1::Message>, Option<v1::Envelope>) {
    let mut message = v1::Message::from(message);
    let envelope = message.envelope.take().map(|envelope| *envelope);
    (Some(message), envelope)
}

impl From<Mail> for v1::Mail {
    fn from(Mail { message, dedup_key, delay_ms, ttl_ms, forwards, replaces_content, service }: Mail) -> Self {
        let (message, envelope) = split_envelope(message);
        Self { message, dedup_key, envelope, delay_ms, ttl_ms, forwards, replaces_content, service }
    }
}

impl TryFrom<v1::Mail> for Mail {
    type Error = Error;

    fn try_from(mail: v1::Mail) -> Result<Self> {
        let v1::Mail { message, dedup_key, envelope, delay_ms, ttl_ms, forwards, replaces_content, service } = mail;
        // This drops the subject in the message's own envelope. The permission to publish is checked for `envelope` alone.
        let Self { mut message, .. } = Message::from(required("message", message)?).into();
        if let Some(envelope) = envelope {
            message.envelope = envelope.into();
        }
        Ok(Self { message, dedup_key, delay_ms, ttl_ms, forwards, replaces_content, service })
    }
}

impl TryFrom<v1::OutgoingMessage> for Mail {
    type Error = Error;

    fn try_from(v1::OutgoingMessage { message, dedup_key }: v1::OutgoingMessage) -> Result<Self> {
        v1::Mail { message, dedup_key, ..v1::Mail::default() }.try_into()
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

impl TryFrom<v1::AckRequest> for MailTransaction {
    type Error = Error;

    fn try_from(request: v1::AckRequest) -> Result<Self> {
        let v1::AckRequest { claims, send, preconditions, changes, .. } = request;
        let transaction = Transaction::try_from(v1::TransactRequest { preconditions, changes, ..Default::default() })?;
        Ok(Self { claims: list::convert(claims), mail: list::try_convert("send", send)?, transaction })
    }
}
