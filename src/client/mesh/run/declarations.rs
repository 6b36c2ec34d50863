//! What a program has declared about its engine, and the loop that makes the store agree.
//!
//! Declaring is local, so it neither blocks nor fails during an outage. Each presence begins with the latest declarations.

use std::collections::BTreeSet;

use meshstore_api::{
    Error, Result,
    model::{kind, presence::Links, service::Service},
};
use tokio::sync::watch;

use super::{
    control::{Activity, Control, is_loss},
    membership::Joined,
};
use crate::{mailbox::Subscription, mesh::presence::report_links};

#[derive(Clone, Debug, Default)]
pub(super) struct Declared {
    /// Grows with each declaration.
    pub(super) version: u64,
    pub(super) links: Links,
    pub(super) services: Vec<Service>,
    pub(super) state_json: Option<String>,
    pub(super) subjects: BTreeSet<String>,
}

/// Writes the declarations for one presence.
pub(super) struct Writer<'a> {
    joined: &'a Joined,
    /// What the store has; `None` after a write whose outcome is unknown.
    services: Option<Vec<Service>>,
    state_json: Option<String>,
    /// The subjects that the store may have, and those that it is known to have.
    attempted_subjects: BTreeSet<String>,
    subjects: BTreeSet<String>,
    /// The version whose links were reported. Equal reports are repeated, since their peer may have joined the mesh meanwhile.
    links_version: u64,
}

impl<'a> Writer<'a> {
    /// `joined_with`: the declarations in the request that has joined.
    pub(super) fn new(joined: &'a Joined, joined_with: Declared) -> Self {
        Self {
            joined,
            services: Some(joined_with.services),
            state_json: joined_with.state_json,
            attempted_subjects: BTreeSet::new(),
            subjects: BTreeSet::new(),
            links_version: joined_with.version,
        }
    }

    /// Writes each change, and publishes the version that the store has. Returns when the presence has ended.
    pub(super) async fn run(
        mut self,
        control: &Control,
        mut declared: watch::Receiver<Declared>,
        written: &watch::Sender<Option<u64>>,
    ) {
        loop {
            let latest = declared.borrow_and_update().clone();
            match self.write(&latest).await {
                Ok(()) => {
                    written.send_replace(Some(latest.version));
                    control.succeed(Activity::Declarations);
                    // The sender outlives the run.
                    let _ = declared.changed().await;
                }
                Err(error) if is_loss(&error) => return,
                Err(error) => control.fail(Activity::Declarations, error).await,
            }
        }
    }

    /// What the store refuses does not hold up the rest.
    async fn write(&mut self, declared: &Declared) -> Result<()> {
        let mut result = self.write_links(declared).await;
        result = result.and(self.write_services(&declared.services).await);
        result = result.and(self.write_state(declared.state_json.as_ref()).await);
        for subject in &declared.subjects - &self.subjects {
            result = result.and(self.subscribe(subject).await);
        }
        for subject in &self.attempted_subjects - &declared.subjects {
            result = result.and(self.unsubscribe(subject).await);
        }
        result
    }

    async fn write_links(&mut self, declared: &Declared) -> Result<()> {
        let Joined { mailbox, fence, .. } = self.joined;
        if self.links_version != declared.version && !declared.links.is_empty() {
            match report_links(&mailbox.client, mailbox.name(), fence.token, declared.links.clone()).await {
                Ok(_) | Err(Error::NotFound { kind: kind::NODE, .. }) => self.links_version = declared.version,
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    async fn write_services(&mut self, services: &[Service]) -> Result<()> {
        if self.services.take().as_deref() != Some(services) {
            self.joined.advertise(services).await?;
        }
        self.services = Some(services.into());
        Ok(())
    }

    async fn write_state(&mut self, state_json: Option<&String>) -> Result<()> {
        let Joined { mailbox, lease, .. } = self.joined;
        if self.state_json.take().as_ref() != state_json
            && let Some(state_json) = state_json
        {
            mailbox.client.with_lease(*lease).node_state().save_json(mailbox.name(), state_json).await?;
        }
        self.state_json = state_json.cloned();
        Ok(())
    }

    async fn subscribe(&mut self, subject: String) -> Result<()> {
        let Joined { mailbox, lease, .. } = self.joined;
        self.attempted_subjects.insert(subject.clone());
        mailbox.client.mailboxes().subscribe(Subscription::new(mailbox.name(), &subject).with_lease(*lease)).await?;
        self.subjects.insert(subject);
        Ok(())
    }

    async fn unsubscribe(&mut self, subject: String) -> Result<()> {
        self.subjects.remove(&subject);
        match self.joined.mailbox.unsubscribe(&subject).await {
            Ok(_) | Err(Error::NotFound { .. } | Error::InvalidArgument { .. }) => {
                self.attempted_subjects.remove(&subject)
            }
            Err(error) => return Err(error),
        };
        Ok(())
    }
}
