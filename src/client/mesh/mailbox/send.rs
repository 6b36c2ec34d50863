//! Sending, publishing and acknowledging: the transactions of mailboxes.
//!
//! `Commit` can express all of them. Plain messages still use `Send` and `Ack`, which older nodes also support.

use bytes::Bytes;
use meshstore_api::{
    Error, Result,
    proto::{
        convert::{expected, list},
        v1,
    },
};

use super::{Ack, Claim, Mail, MailReceipt, MailTransaction, Mailbox, Mailboxes, OutgoingMessage, SentMessage};

/// The outcome of sending, or of an acknowledgement.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Sent {
    /// The first revision at which the change is visible.
    pub revision: u64,
    /// The outcome of each message that was to be sent.
    pub messages: Vec<SentMessage>,
}

/// The outcome of a [`MailTransaction`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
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

    pub(super) fn into_sent(self) -> Sent {
        Sent { revision: self.revision, messages: list::convert(self.receipts) }
    }

    fn from_response(response: v1::CommitMailResponse) -> Result<Self> {
        if !response.succeeded {
            return Err(Error::ConditionFailed("a precondition of the transaction; any claims remain".into()));
        }
        Ok(Self { revision: response.revision, receipts: list::convert(response.receipts) })
    }
}

impl Mailboxes {
    /// Sends up to 1,000 messages of up to 1 MiB, all or none, in this order.
    ///
    /// Errors: `InvalidArgument`; `ResourceExhausted` with [`Error::is_full`] if a mailbox is full and refuses senders.
    pub async fn send(&self, messages: Vec<OutgoingMessage>) -> Result<Sent> {
        let response =
            self.client.execute(v1::SendRequest { attempt: None, messages: list::convert(messages) }).await?;
        Ok(Sent { revision: response.revision, messages: list::convert(response.sent) })
    }

    /// Sends and publishes mail from any number of senders, and changes records, in one transaction. To acknowledge
    /// messages in it, too, use [`Mailbox::commit_mail`].
    ///
    /// Errors: as for [`Mailbox::commit_mail`].
    pub async fn commit_mail(&self, transaction: impl Into<MailTransaction>) -> Result<Committed> {
        self.client.mailbox("").commit_mail(transaction).await
    }
}

impl Mailbox {
    /// A message from this mailbox's owner, for [`Mailboxes::send`] and [`Ack::send`].
    pub fn message_to(&self, to: impl Into<String>, content: impl Into<Bytes>) -> OutgoingMessage {
        OutgoingMessage::new(&self.name, to, content)
    }

    /// Mail from this mailbox's owner, to which an envelope or a delay can be added.
    pub fn mail_to(&self, to: impl Into<String>, content: impl Into<Bytes>) -> Mail {
        Mail::new(&self.name, to, content)
    }

    /// A publication of this mailbox's owner, to which an envelope or a delay can be added.
    pub fn publication(&self, subject: impl Into<String>, content: impl Into<Bytes>) -> Mail {
        Mail::publication(&self.name, subject, content)
    }

    /// Sends a message *from* this mailbox's owner to another. Returns its id.
    ///
    /// Errors: as for [`Mailboxes::send`].
    pub async fn send(&self, to: impl Into<String>, content: impl Into<Bytes>) -> Result<String> {
        let messages = vec![self.message_to(to, content)];
        let in_mesh = || Ack { send: messages.clone(), ..Ack::default() };
        let sent = match self.commit_in_mesh(in_mesh).await? {
            Some(sent) => sent,
            None => self.client.mailboxes().send(messages).await?,
        };
        Ok(expected("sent", sent.messages.into_iter().next())?.id)
    }

    /// Sends or publishes one [`Mail`].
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
    pub async fn ack(&self, claims: impl IntoIterator<Item = Claim>) -> Result<Sent> {
        self.commit(Ack { claims: claims.into_iter().collect(), ..Ack::default() }).await
    }

    /// Deletes claimed messages, sends others and changes records, in one transaction.
    ///
    /// Errors: `NotFound` of the kind `claim` if one of the claims is lost; `ConditionFailed` if a precondition does not hold, and
    /// then the claims remain; as for [`Mailboxes::send`].
    pub async fn commit(&self, ack: Ack) -> Result<Sent> {
        // An acknowledgement that sends nothing has no receiver to look up, and `AckRequest` refuses one with `unchanged`.
        if !ack.send.is_empty()
            && ack.transaction.unchanged.is_empty()
            && let Some(sent) = self.commit_in_mesh(|| ack.clone()).await?
        {
            return Ok(sent);
        }
        let response = self.client.execute(v1::AckRequest::new(self.name.clone(), ack)?).await?;
        if !response.succeeded {
            return Err(Error::ConditionFailed("a precondition of the acknowledgement; the claims remain".into()));
        }
        Ok(Sent { revision: response.revision, messages: list::convert(response.sent) })
    }

    /// Deletes claimed messages, sends, forwards and publishes mail, and changes records, in one transaction. Without claims it can
    /// be part of an [interactive transaction](crate::InteractiveTransaction::client).
    ///
    /// Errors: as for [`commit`](Self::commit); `AlreadyExists` if an id is that of a message between two other parties; `Refused`
    /// while a member of the cluster runs a release without envelopes.
    pub async fn commit_mail(&self, transaction: impl Into<MailTransaction>) -> Result<Committed> {
        Committed::from_response(self.client.execute(self.commit_request(transaction.into())).await?)
    }

    /// Commits plain messages whose receivers are names in a mesh. Returns `None`, and does nothing, if the names are addresses:
    /// this handle has no mesh, or a node is so old that the cluster cannot have two nodes with one name.
    async fn commit_in_mesh(&self, plain: impl FnOnce() -> Ack) -> Result<Option<Sent>> {
        if self.mesh.is_empty() {
            return Ok(None);
        }
        let response = self.client.execute_if_implemented(self.commit_request(plain().into())).await?;
        Ok(response.map(Committed::from_response).transpose()?.map(Committed::into_sent))
    }

    fn commit_request(&self, transaction: MailTransaction) -> v1::CommitMailRequest {
        v1::CommitMailRequest::new(self.name.clone(), self.mesh.clone(), transaction)
    }
}
