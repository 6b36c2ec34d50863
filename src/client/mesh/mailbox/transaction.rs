//! The transaction of a delivery, which acknowledges the message when it commits.

use std::{
    ops::Deref,
    sync::{Mutex, PoisonError},
};

use bytes::Bytes;
use meshstore_api::{Error, Result, proto::v1};

use super::{Delivery, Mail, MailTransaction, Recipient};
use crate::OpenTransaction;

/// The transaction of [`Delivery::transaction`]. It dereferences to an [`OpenTransaction`], for documents, namespaces and mesh storage.
///
/// Its mail is from the owner of the mailbox. Up to 1,000 messages are sent with the commit, which reports their errors.
#[derive(Debug)]
pub struct DeliveryTransaction {
    open: OpenTransaction,
    delivery: Delivery,
    mail: Mutex<Vec<Mail>>,
}

impl Delivery {
    /// Runs `body` in a transaction that also acknowledges this message, so that its effects happen exactly once. A request that
    /// gets no reply and is not passed on gets an empty one.
    ///
    /// ```no_run
    /// use meshstore::client::{Delivery, run::HandlerError};
    ///
    /// async fn bill(delivery: Delivery) -> Result<(), HandlerError> {
    ///     let order = delivery.message().id.clone();
    ///     delivery
    ///         .transaction(async |tx| {
    ///             tx.broker("billing").collection("invoices").insert(&serde_json::json!({ "order": order })).await?;
    ///             tx.publish("orders.billed", order.clone());
    ///             Ok(())
    ///         })
    ///         .await?;
    ///     Ok(())
    /// }
    /// ```
    ///
    /// Errors: those of `body`; those of [`OpenTransaction::commit`] and of [`Mailbox::commit_mail`](super::Mailbox::commit_mail).
    /// After a `Conflict` you still have the claim, and a runner repeats its handler.
    pub async fn transaction<T>(&self, body: impl AsyncFnOnce(&DeliveryTransaction) -> Result<T>) -> Result<T> {
        let open = self.mailbox().client.begin();
        let transaction = DeliveryTransaction { open, delivery: self.clone(), mail: Mutex::default() };
        let work = async {
            let value = body(&transaction).await?;
            transaction.commit_with_acknowledgement().await.map(|_| value)
        };
        self.settle(work).await.inspect_err(|error| {
            transaction.open.clone().rollback();
            self.set_conflict(matches!(error, Error::Conflict(_) | Error::TransactionAborted(_)));
        })
    }
}

impl DeliveryTransaction {
    /// Sends a message to a mailbox or a service; see [`Mailbox::send`](super::Mailbox::send).
    pub fn send(&self, to: impl Into<Recipient>, mail: impl Into<Mail>) {
        self.add(self.delivery.mailbox().addressed(to.into(), mail.into()));
    }

    /// Sends a message hop by hop; see [`Mailbox::route`](super::Mailbox::route). Errors: `InvalidArgument`.
    pub fn route(&self, destination: impl Into<Recipient>, mail: impl Into<Mail>) -> Result<()> {
        self.delivery.mailbox().routed(destination.into(), mail.into()).map(|mail| self.add(mail))
    }

    /// Publishes a message; see [`Mailbox::publish`](super::Mailbox::publish).
    pub fn publish(&self, subject: impl Into<String>, mail: impl Into<Mail>) {
        self.add(self.delivery.mailbox().published(subject.into(), mail.into()));
    }

    /// Replies to the message. Errors: `InvalidArgument` if it has no `reply_to`.
    pub fn reply(&self, content: impl Into<Bytes>) -> Result<()> {
        self.delivery.reply_mail(content).map(|mail| self.add(mail))
    }

    /// Adds any mail, such as that of [`Delivery::relayed`].
    pub fn add(&self, mail: Mail) {
        self.mail.lock().unwrap_or_else(PoisonError::into_inner).push(mail);
    }

    async fn commit_with_acknowledgement(&self) -> Result<u64> {
        let Self { open, delivery, .. } = self;
        let mut mail = std::mem::take(&mut *self.mail.lock().unwrap_or_else(PoisonError::into_inner));
        let answers = |mail: &Mail| !mail.forwards.is_empty() || mail.message.to == delivery.envelope().reply_to;
        if delivery.is_request() && !mail.iter().any(answers) {
            mail.push(delivery.reply_mail("")?);
        }
        let mailbox = delivery.mailbox();
        let transaction = MailTransaction::from(mail).ack(delivery.claim());
        open.defer(&v1::CommitMailRequest::new(mailbox.name.clone(), mailbox.mesh.clone(), transaction))?;
        open.clone().commit().await
    }
}

impl Deref for DeliveryTransaction {
    type Target = OpenTransaction;

    fn deref(&self) -> &OpenTransaction {
        &self.open
    }
}
