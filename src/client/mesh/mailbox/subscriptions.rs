//! The subscriptions of mailboxes to subjects.

use meshstore_api::{Result, proto::v1};

use super::{Mailbox, Mailboxes, Subscription};
use crate::{Page, PageRequest, Written, pages};

impl Mailboxes {
    /// Subscribes a mailbox to a subject, or replaces that subscription. It covers the publications of all later revisions.
    ///
    /// Errors: `InvalidArgument`; `NotFound` if its lease has ended; `Refused` while a member of the cluster runs a release without
    /// subjects.
    pub async fn subscribe(&self, subscription: Subscription) -> Result<Written> {
        self.client.write(v1::SubscribeRequest { attempt: None, subscription: Some(subscription.into()) }).await
    }

    /// One page of the subscriptions of all mailboxes, ordered by mailbox and subject.
    ///
    /// Errors: as for [`Mailbox::subscriptions`].
    pub async fn subscriptions(&self, page: PageRequest) -> Result<Page<Subscription>> {
        self.client.mailbox("").list_subscriptions(page).await
    }

    /// The subscriptions of all mailboxes, at one revision.
    ///
    /// Errors: as for [`Mailbox::subscriptions`].
    pub async fn all_subscriptions(&self) -> Result<Vec<Subscription>> {
        pages::all(|page| self.subscriptions(page)).await
    }
}

impl Mailbox {
    /// Subscribes durably to a subject, in which the token `*` matches any one token, and a final `>` one or more. For a lease or a
    /// limit see [`Mailboxes::subscribe`].
    ///
    /// Errors: as for [`Mailboxes::subscribe`].
    pub async fn subscribe(&self, subject: impl Into<String>) -> Result<Written> {
        self.client.mailboxes().subscribe(Subscription::new(&self.name, subject)).await
    }

    /// Ends a subscription. Messages that have arrived stay.
    ///
    /// Errors: `NotFound` of the kind `subscription` if there is none with exactly this subject.
    pub async fn unsubscribe(&self, subject: impl Into<String>) -> Result<Written> {
        let mailbox = self.name.clone();
        self.client.write(v1::UnsubscribeRequest { attempt: None, mailbox, subject: subject.into() }).await
    }

    /// One page of the subscriptions, ordered by subject.
    ///
    /// Errors: `InvalidArgument` if the cursor is not from this list; `ViewTooOld` if its revision can no longer be read.
    pub async fn subscriptions(&self, page: PageRequest) -> Result<Page<Subscription>> {
        super::check_name(&self.name)?;
        self.list_subscriptions(page).await
    }

    async fn list_subscriptions(&self, page: PageRequest) -> Result<Page<Subscription>> {
        let request = v1::ListSubscriptionsRequest { read: None, mailbox: self.name.clone(), page: Some(page.into()) };
        self.client.read(request).await?.try_into()
    }

    /// All subscriptions, at one revision.
    ///
    /// Errors: as for [`subscriptions`](Self::subscriptions).
    pub async fn all_subscriptions(&self) -> Result<Vec<Subscription>> {
        pages::all(|page| self.subscriptions(page)).await
    }
}
