//! Sending, publishing and acknowledging. Each is a [`MailTransaction`], and one call of `Commit`.

use bytes::Bytes;
use meshstore_api::{
    Error, Result, limits,
    proto::{
        convert::{expected, list},
        v1,
    },
};

use super::{Claim, Mail, MailReceipt, MailTransaction, Mailbox, Mailboxes, Recipient};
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

    /// Sends a message of up to 64 MiB *from* this mailbox's owner to a mailbox or a service. `mail` is the content, or a
    /// [`Mail::of`] with options. Returns its id.
    ///
    /// Errors: `NotFound` for the service; those of [`commit_mail`](Self::commit_mail).
    pub async fn send(&self, to: impl Into<Recipient>, mail: impl Into<Mail>) -> Result<String> {
        Ok(self.send_mail(self.addressed(to.into(), mail.into())).await?.id)
    }

    /// Like [`send`](Self::send), from a node's mailbox, but the engines forward the message hop by hop.
    pub async fn route(&self, destination: impl Into<Recipient>, mail: impl Into<Mail>) -> Result<String> {
        Ok(self.send_mail(self.routed(destination.into(), mail.into())?).await?.id)
    }

    pub(in crate::mesh) fn addressed(&self, to: Recipient, mut mail: Mail) -> Mail {
        mail.message.from.clone_from(&self.name);
        (mail.message.to, mail.service) = match to {
            Recipient::Mailbox(to) => (to, String::new()),
            Recipient::Service(service) => (String::new(), service),
        };
        mail
    }

    /// Errors: `InvalidArgument`.
    pub(in crate::mesh) fn routed(&self, destination: Recipient, mail: Mail) -> Result<Mail> {
        let mut mail = self.addressed(destination, mail);
        if mail.message.to.is_empty() && mail.service.is_empty() {
            return Err(Error::invalid("destination", "", "must be the name of a node or a service"));
        }
        mail.message.envelope.destination = std::mem::replace(&mut mail.message.to, self.name.clone());
        Ok(mail)
    }

    pub(in crate::mesh) fn published(&self, subject: String, mail: Mail) -> Mail {
        let mut mail = self.addressed(Recipient::Mailbox(String::new()), mail);
        mail.message.envelope.subject = subject;
        mail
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
    pub async fn publish(&self, subject: impl Into<String>, mail: impl Into<Mail>) -> Result<MailReceipt> {
        self.send_mail(self.published(subject.into(), mail.into())).await
    }

    /// Deletes up to 1,000 claimed messages, all or none.
    ///
    /// Errors: `NotFound` of the kind `claim` if one of the claims is lost.
    pub async fn ack(&self, claims: impl IntoIterator<Item = Claim>) -> Result<Committed> {
        self.commit_mail(MailTransaction { claims: claims.into_iter().collect(), ..MailTransaction::default() }).await
    }

    /// Deletes up to 1,000 claimed messages, sends, forwards and publishes up to 1,000 messages of up to 1 MiB in the given
    /// order, and changes records, in one transaction. It can be part of a [larger one](crate::OpenTransaction).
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
