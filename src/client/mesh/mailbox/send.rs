//! Sending, publishing and acknowledging. Each is a [`MailTransaction`], and one call of `Commit`.

use bytes::Bytes;
use meshstore_api::{
    Error, Result, limits,
    proto::{
        convert::{expected, list},
        v1,
    },
};

use super::{Claim, Mail, MailReceipt, MailTransaction, Mailbox, Mailboxes};
use crate::{Client, Written};

/// The outcome of a [`MailTransaction`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Committed {
    /// The first revision at which the change is visible.
    pub revision: u64,
    /// The outcome of each [`Mail`], in the same order.
    pub receipts: Vec<MailReceipt>,
}

impl Committed {
    /// The receipt of a transaction with one [`Mail`].
    pub(super) fn into_receipt(self) -> Result<MailReceipt> {
        expected("receipts", self.receipts.into_iter().next())
    }
}

/// Whether a request does nothing but send one message that must be uploaded in chunks.
fn is_large_send(request: &v1::CommitMailRequest) -> bool {
    let v1::CommitMailRequest { claims, mail, preconditions, changes, unchanged, .. } = request;
    let [v1::Mail { message: Some(message), dedup_key, envelope, forwards, .. }] = mail.as_slice() else {
        return false;
    };
    message.content.len() > limits::VALUE_BYTES
        && claims.len() + preconditions.len() + changes.len() + unchanged.len() == 0
        && dedup_key.is_empty()
        && forwards.is_empty()
        && envelope.as_ref().is_none_or(|envelope| envelope.subject.is_empty())
}

impl Client {
    /// Makes the call `Commit`, or the upload that does the same for a large message.
    pub(crate) async fn commit_mail(&self, mut request: v1::CommitMailRequest) -> Result<v1::CommitMailResponse> {
        if !is_large_send(&request) {
            return self.execute(request).await;
        }
        let Mail { mut message, delay_ms, ttl_ms, service, .. } = request.mail.swap_remove(0).try_into()?;
        // The response to an upload has no receipt.
        if message.id.is_empty() {
            message.id = format!("{:016x}{:016x}", self.shared.trace_ids.next(), self.shared.trace_ids.next());
        }
        let receipts = vec![v1::MailReceipt { id: message.id.clone(), ..Default::default() }];
        let sending = v1::LargeMail { message: None, delay_ms, ttl_ms, service, mesh: request.mesh };
        let Written { revision, leader_id } = Box::pin(self.messages().send_large(message, sending)).await?;
        Ok(v1::CommitMailResponse { revision, leader_id, succeeded: true, receipts })
    }
}

impl Mailboxes {
    /// Sends and publishes mail from any number of senders, and changes records, in one transaction. To acknowledge
    /// messages in it, too, use [`Mailbox::commit_mail`].
    ///
    /// Errors: as for [`Mailbox::commit_mail`].
    pub async fn commit_mail(&self, transaction: impl Into<MailTransaction>) -> Result<Committed> {
        self.client.mailbox("").commit_mail(transaction).await
    }
}

impl Mailbox {
    /// Mail from this mailbox's owner, to which an envelope or a delay can be added.
    pub fn mail_to(&self, to: impl Into<String>, content: impl Into<Bytes>) -> Mail {
        Mail::new(&self.name, to, content)
    }

    /// A publication of this mailbox's owner, to which an envelope or a delay can be added.
    pub fn publication(&self, subject: impl Into<String>, content: impl Into<Bytes>) -> Mail {
        Mail::publication(&self.name, subject, content)
    }

    /// Sends a message of up to 64 MiB *from* this mailbox's owner to another. Returns its id.
    ///
    /// Errors: as for [`commit_mail`](Self::commit_mail).
    pub async fn send(&self, to: impl Into<String>, content: impl Into<Bytes>) -> Result<String> {
        Ok(self.send_mail(self.mail_to(to, content)).await?.id)
    }

    /// Sends or publishes one [`Mail`]. It can have up to 64 MiB, or 1 MiB if it is a publication or has a deduplication key.
    ///
    /// Errors: as for [`commit_mail`](Self::commit_mail).
    pub async fn send_mail(&self, mail: Mail) -> Result<MailReceipt> {
        self.commit_mail(vec![mail]).await?.into_receipt()
    }

    /// Sends a message from this mailbox's owner to each mailbox that subscribes to the subject.
    ///
    /// Errors: as for [`commit_mail`](Self::commit_mail).
    pub async fn publish(&self, subject: impl Into<String>, content: impl Into<Bytes>) -> Result<MailReceipt> {
        self.send_mail(self.publication(subject, content)).await
    }

    /// Deletes up to 1,000 claimed messages, all or none.
    ///
    /// Errors: `NotFound` of the kind `claim` if one of the claims is lost.
    pub async fn ack(&self, claims: impl IntoIterator<Item = Claim>) -> Result<Committed> {
        self.commit_mail(MailTransaction { claims: claims.into_iter().collect(), ..MailTransaction::default() }).await
    }

    /// Deletes up to 1,000 claimed messages, sends, forwards and publishes up to 1,000 messages of up to 1 MiB in the given
    /// order, and changes records, in one transaction. Without claims it can be part of an
    /// [interactive transaction](crate::InteractiveTransaction::client).
    ///
    /// Errors: `InvalidArgument`; `NotFound` of the kind `claim` if one of the claims is lost; `ConditionFailed` if a
    /// precondition does not hold, and then the claims remain; `AlreadyExists` if an id is that of a message between two other
    /// parties; `ResourceExhausted` with [`Error::is_full`] if a mailbox is full and refuses senders.
    pub async fn commit_mail(&self, transaction: impl Into<MailTransaction>) -> Result<Committed> {
        let request = v1::CommitMailRequest::new(self.name.clone(), self.mesh.clone(), transaction.into());
        let response = self.client.commit_mail(request).await?;
        if !response.succeeded {
            return Err(Error::ConditionFailed("a precondition of the transaction; any claims remain".into()));
        }
        Ok(Committed { revision: response.revision, receipts: list::convert(response.receipts) })
    }
}
