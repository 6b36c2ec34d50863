//! Retention of messages: how long they are kept, and how many.

use meshstore_api::{
    Result,
    model::update_mask::{Maskable, RetentionChange},
    proto::v1,
};

use super::mailbox::check_name;
use crate::{Client, Page, PageRequest, ReadMode, Retention, Stored, Written, pages};

/// The retention rules for messages; see [`Client::retention`]. A mailbox holds the messages to one receiver. `None` means the
/// common rule, whose limits all mailboxes inherit.
#[derive(Clone, Debug)]
pub struct Retentions {
    client: Client,
}

impl Retentions {
    pub(crate) fn new(client: Client) -> Self {
        Self { client }
    }

    /// Returns this handle with another read mode.
    #[must_use]
    pub fn with_read(self, mode: ReadMode) -> Self {
        Self { client: self.client.with_read(mode) }
    }

    /// Creates or changes the rule of a mailbox. A whole [`Retention`] replaces it.
    ///
    /// Errors: `InvalidArgument` if the rule limits nothing, has an age of less than a second, or would keep no messages.
    pub async fn set(&self, mailbox: Option<&str>, change: impl Into<RetentionChange>) -> Result<Written> {
        let (retention, mask) = Retention::with_mask(change.into())?;
        let mailbox = mailbox_name(mailbox)?;
        let retention = Some(retention.into());
        self.client.write(v1::SetRetentionRequest { attempt: None, mailbox, retention, update_mask: mask.0 }).await
    }

    /// The rule of a mailbox.
    ///
    /// Errors: `NotFound` if it has none of its own.
    pub async fn get(&self, mailbox: Option<&str>) -> Result<Stored<Retention>> {
        let response =
            self.client.read(v1::GetRetentionRequest { read: None, mailbox: mailbox_name(mailbox)? }).await?;
        <(String, Stored<Retention>)>::try_from(response).map(|(_, stored)| stored)
    }

    /// Deletes the limits of a mailbox, and keeps its other settings.
    ///
    /// Errors: `NotFound` if there is none.
    pub async fn delete(&self, mailbox: Option<&str>) -> Result<Written> {
        self.client.write(v1::DeleteRetentionRequest { attempt: None, mailbox: mailbox_name(mailbox)? }).await
    }

    /// One page of the rules, in order of the mailboxes' names. The rule for all other mailboxes has the empty name and comes
    /// first.
    ///
    /// Errors: `InvalidArgument` if the cursor is not from this list; `ViewTooOld` if its revision can no longer be read.
    pub async fn list(&self, page: PageRequest) -> Result<Page<(String, Stored<Retention>)>> {
        self.client.read(v1::ListRetentionRequest { read: None, page: Some(page.into()) }).await?.try_into()
    }

    /// All rules, at one revision.
    ///
    /// Errors: as for [`list`](Self::list).
    pub async fn list_all(&self) -> Result<Vec<(String, Stored<Retention>)>> {
        pages::all(|page| self.list(page)).await
    }
}

fn mailbox_name(mailbox: Option<&str>) -> Result<String> {
    Ok(mailbox.map(check_name).transpose()?.unwrap_or_default().to_owned())
}
