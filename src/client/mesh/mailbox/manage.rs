//! Administration of mailboxes: status, settings, dead letters and purging.

use meshstore_api::{
    Result,
    model::update_mask::Maskable,
    proto::{
        convert::{expected, list},
        v1,
    },
};

use super::{
    DeadLetter, Mailbox, MailboxActivity, MailboxSettings, MailboxSettingsChange, MailboxStatus, MailboxTotals,
    Mailboxes, WhenFull, check_name,
};
use crate::{Page, PageRequest, Written, pages, transport::endpoints::Preference};

impl Mailboxes {
    /// One page of the mailboxes that you may read, that have messages or have discarded some, and whose names start with
    /// `prefix`, in order of their names.
    ///
    /// Errors: `InvalidArgument` if the cursor is not from this list; `ViewTooOld` if its revision can no longer be read.
    pub async fn list(&self, prefix: &str, page: PageRequest) -> Result<Page<MailboxStatus>> {
        let request = v1::ListMailboxesRequest {
            read: None,
            prefix: prefix.into(),
            page: Some(page.into()),
            with_discards: true,
        };
        self.client.read(request).await?.try_into()
    }

    /// All pages of [`list`](Self::list), at one revision.
    ///
    /// Errors: as for [`list`](Self::list).
    pub async fn list_all(&self, prefix: &str) -> Result<Vec<MailboxStatus>> {
        pages::all(|page| self.list(prefix, page)).await
    }

    /// The message totals across all mailboxes that you may read; `None` if the cluster has not used mailboxes yet.
    ///
    /// Errors: as for any read.
    pub async fn totals(&self) -> Result<Option<MailboxTotals>> {
        self.client.read(v1::CountMailboxesRequest { read: None }).await?.totals.map(TryInto::try_into).transpose()
    }

    /// The consumers and rates of the mailboxes that were consumed in the last minute and whose names start with
    /// `prefix`: the first 1,000, in order of their names.
    ///
    /// Errors: `InvalidArgument`.
    pub async fn activity(&self, prefix: &str) -> Result<Vec<MailboxActivity>> {
        let request = v1::ListMailboxActivityRequest { prefix: prefix.into() };
        Ok(list::convert(self.client.call(Preference::Leader, request).await?.mailboxes))
    }

    /// Like [`Mailbox::configure`], for the common settings, which all mailboxes inherit.
    ///
    /// Errors: `InvalidArgument`.
    pub async fn configure(&self, change: impl Into<MailboxSettingsChange>) -> Result<Written> {
        self.client.mailbox("").send_settings(change.into()).await
    }

    /// The common settings, which all mailboxes inherit.
    ///
    /// Errors: as for any read.
    pub async fn settings(&self) -> Result<MailboxSettings> {
        self.client.mailbox("").settings().await
    }
}

impl Mailbox {
    /// One page of the dead letters, in the order of their arrival.
    ///
    /// Errors: `InvalidArgument` if the cursor is not from this list; `ViewTooOld` if its revision can no longer be read.
    pub async fn dead_letters(&self, page: PageRequest) -> Result<Page<DeadLetter>> {
        let request = |page: PageRequest| v1::ListDeadLettersRequest {
            read: None,
            mailbox: self.name.clone(),
            page: Some(page.into()),
        };
        pages::fill(page, async |page| self.client.read(request(page)).await?.try_into()).await
    }

    /// All dead letters, at one revision. They must fit into memory.
    ///
    /// Errors: as for [`dead_letters`](Self::dead_letters).
    pub async fn all_dead_letters(&self) -> Result<Vec<DeadLetter>> {
        pages::all(|page| self.dead_letters(page)).await
    }

    /// Puts up to 1,000 dead letters back into the queue, all or none. Returns their number.
    ///
    /// Errors: `NotFound` if an id is not that of a dead letter of this mailbox.
    pub async fn redrive(&self, ids: Vec<String>) -> Result<u64> {
        if ids.is_empty() { Ok(0) } else { self.redrive_some(ids, None).await }
    }

    /// Like [`redrive`](Self::redrive), to the end of another mailbox. The messages keep their ids and origins.
    pub async fn redrive_to(&self, to: &str, ids: Vec<String>) -> Result<u64> {
        if ids.is_empty() { Ok(0) } else { self.redrive_some(ids, Some(to)).await }
    }

    /// Puts the dead letters back into the queue, in as many transactions as that takes. Returns their number.
    ///
    /// Errors: as for any write.
    pub async fn redrive_all(&self) -> Result<u64> {
        self.redrive_each(None).await
    }

    /// Like [`redrive_all`](Self::redrive_all), to the end of another mailbox.
    pub async fn redrive_all_to(&self, to: &str) -> Result<u64> {
        self.redrive_each(Some(to)).await
    }

    async fn redrive_each(&self, to: Option<&str>) -> Result<u64> {
        // Consumers may dead-letter the messages again immediately, so looping until none is left might never end.
        let dead_letters =
            self.client.clone().with_read(Default::default()).mailbox(&self.name).status().await?.dead_letters;
        let mut total = 0;
        while total < dead_letters {
            match self.redrive_some(Vec::new(), to).await? {
                0 => break,
                count => total += count,
            }
        }
        Ok(total)
    }

    async fn redrive_some(&self, ids: Vec<String>, to: Option<&str>) -> Result<u64> {
        let mailbox = self.name.clone();
        let response = match to {
            Some(to) => {
                self.client.execute(v1::RedriveToRequest { attempt: None, mailbox, ids, to: to.into() }).await?
            }
            None => self.client.execute(v1::RedriveRequest { attempt: None, mailbox, ids }).await?,
        };
        Ok(response.count)
    }

    /// Deletes all messages, claimed ones and dead letters included, in as many transactions as that takes. Messages
    /// that arrive in the meantime are kept. Returns the number of deleted messages.
    ///
    /// Errors: `InvalidArgument`; as for any write, in which case some messages may already have been deleted.
    pub async fn purge(&self) -> Result<u64> {
        self.purge_all(v1::PurgeMailboxRequest { mailbox: self.name.clone(), ..Default::default() }).await
    }

    /// Like [`purge`](Self::purge), for the dead letters only.
    pub async fn purge_dead_letters(&self) -> Result<u64> {
        let mailbox = self.name.clone();
        self.purge_all(v1::PurgeMailboxRequest { mailbox, dead_letters_only: true, ..Default::default() }).await
    }

    async fn purge_all(&self, mut request: v1::PurgeMailboxRequest) -> Result<u64> {
        let mut total = 0;
        loop {
            let response = self.client.execute(request.clone()).await?;
            if response.count == 0 {
                return Ok(total);
            }
            total += response.count;
            request.until_revision = response.until_revision;
        }
    }

    /// Changes the settings that a [`MailboxSettingsChange`] names. Whole [`MailboxSettings`] set all, so none is inherited.
    ///
    /// Errors: `InvalidArgument`.
    pub async fn configure(&self, change: impl Into<MailboxSettingsChange>) -> Result<Written> {
        check_name(&self.name)?;
        self.send_settings(change.into()).await
    }

    async fn send_settings(&self, change: MailboxSettingsChange) -> Result<Written> {
        let (settings, mask) = MailboxSettings::with_mask(change)?;
        let mailbox = self.name.clone();
        let settings = Some(settings.into());
        self.client.write(v1::ConfigureMailboxRequest { attempt: None, mailbox, settings, update_mask: mask.0 }).await
    }

    /// The settings that apply: each is the mailbox's own, or else the common one.
    ///
    /// Errors: as for any read.
    pub async fn settings(&self) -> Result<MailboxSettings> {
        let mut settings = MailboxSettings::try_from(expected("settings", self.show().await?.settings)?)?;
        // Without a limit the field is unset. Whoever adds a limit to these settings has not chosen to drop messages.
        if settings.max_messages.is_none() {
            settings.when_full = WhenFull::Refuse;
        }
        Ok(settings)
    }

    /// How many messages the mailbox has in each state, how old they are, and how many it has discarded.
    ///
    /// Errors: as for any read.
    pub async fn status(&self) -> Result<MailboxStatus> {
        Ok(expected("status", self.show().await?.status)?.into())
    }

    async fn show(&self) -> Result<v1::ShowMailboxResponse> {
        self.client.read(v1::ShowMailboxRequest { read: None, mailbox: self.name.clone() }).await
    }
}
