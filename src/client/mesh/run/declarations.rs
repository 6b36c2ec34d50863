//! The desired state that an application has declared for its engine, and the loops that reconcile the store with it.
//!
//! Declaring is local, so it neither blocks nor fails during an outage. Each presence begins with the latest
//! declarations. The store prioritizes links and services over bulk writes, so they have their own loop here too, and
//! do not wait for the node state and the subscriptions.

use std::collections::BTreeSet;

use meshstore_api::{
    Error, Result,
    model::{kind, presence::Links, service::Service},
};
use tokio::sync::watch;

use super::{
    control::{Activity, Control, is_ownership_lost},
    membership::Joined,
};
use crate::{ReadMode, mailbox::Subscription, mesh::presence::report_links};

#[derive(Clone, Debug, Default)]
pub(super) struct Declared {
    /// Incremented by each declaration.
    pub(super) version: u64,
    pub(super) links: Links,
    pub(super) services: Vec<Service>,
    pub(super) state_json: Option<String>,
    pub(super) subjects: BTreeSet<String>,
}

/// The versions of the declarations that have been written for the current presence.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct WrittenVersions {
    reports: Option<u64>,
    records: Option<u64>,
}

impl WrittenVersions {
    pub(super) fn includes(self, version: u64) -> bool {
        self.reports.min(self.records) >= Some(version)
    }
}

/// Writes each change of the declarations during one presence, and publishes the written versions to `written`. Returns
/// when the presence has ended. If the engine `owns_subscriptions`, it ends those that only earlier engines have declared.
pub(super) async fn write(
    control: &Control,
    joined: &Joined,
    joined_with: Declared,
    declared: &watch::Sender<Declared>,
    written: &watch::Sender<WrittenVersions>,
    owns_subscriptions: bool,
) {
    let Declared { version, services, state_json, .. } = joined_with;
    let reports = Reports { joined, services: Some(services), links_version: version };
    let records = Records {
        joined,
        state_json,
        attempted_subjects: BTreeSet::new(),
        subjects: BTreeSet::new(),
        must_list: owns_subscriptions,
    };
    tokio::select! {
        biased;
        () = reports.run(control, declared, |version| written.send_modify(|all| all.reports = Some(version))) => {}
        () = records.run(control, declared, |version| written.send_modify(|all| all.records = Some(version))) => {}
    }
}

/// A loop that writes a part of the declarations.
trait Writer: Sized {
    const ACTIVITY: Activity;

    /// Writes this loop's part of the declarations. If the store refuses one write, the others are still attempted.
    async fn write(&mut self, declared: &Declared) -> Result<()>;

    /// Calls `publish` with each version once it is written. Returns when the presence has ended.
    async fn run(mut self, control: &Control, declared: &watch::Sender<Declared>, publish: impl Fn(u64)) {
        let mut declared = declared.subscribe();
        loop {
            let latest = declared.borrow_and_update().clone();
            match self.write(&latest).await {
                Ok(()) => {
                    publish(latest.version);
                    control.succeed(Self::ACTIVITY);
                    // The sender outlives the run.
                    let _ = declared.changed().await;
                }
                Err(error) if is_ownership_lost(&error) => return,
                Err(error) => control.fail(Self::ACTIVITY, error).await,
            }
        }
    }
}

/// Writes links and services.
struct Reports<'a> {
    joined: &'a Joined,
    /// The value in the store; `None` after a write whose outcome is unknown.
    services: Option<Vec<Service>>,
    /// The version whose links were reported. Unchanged reports are sent again with each version, since their peer may
    /// have joined the mesh meanwhile.
    links_version: u64,
}

impl Writer for Reports<'_> {
    const ACTIVITY: Activity = Activity::Reports;

    async fn write(&mut self, declared: &Declared) -> Result<()> {
        let result = self.write_links(declared).await;
        result.and(self.write_services(&declared.services).await)
    }
}

impl Reports<'_> {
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
}

/// Writes the node state and the subscriptions.
struct Records<'a> {
    joined: &'a Joined,
    /// The value in the store; `None` after a write whose outcome is unknown.
    state_json: Option<String>,
    /// The subjects that may be subscribed in the store. `subjects` holds the ones that are known to be.
    attempted_subjects: BTreeSet<String>,
    subjects: BTreeSet<String>,
    /// Whether the subscriptions of earlier engines have yet to be added to `attempted_subjects`.
    must_list: bool,
}

impl Writer for Records<'_> {
    const ACTIVITY: Activity = Activity::Records;

    async fn write(&mut self, declared: &Declared) -> Result<()> {
        let mut result = self.write_state(declared.state_json.as_ref()).await;
        for subject in &declared.subjects - &self.subjects {
            result = result.and(self.subscribe(subject).await);
        }
        result = result.and(self.list_earlier().await);
        for subject in &self.attempted_subjects - &declared.subjects {
            result = result.and(self.unsubscribe(subject).await);
        }
        result
    }
}

impl Records<'_> {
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

    async fn list_earlier(&mut self) -> Result<()> {
        if self.must_list {
            let Joined { mailbox, fence, .. } = self.joined;
            // The token is the revision of the join.
            let reader = mailbox.client.without_fence().with_read(ReadMode::AtLeast(fence.token));
            let stored = reader.mailbox(mailbox.name()).all_subscriptions().await?;
            self.attempted_subjects.extend(stored.into_iter().filter(|one| one.declared).map(|one| one.subject));
            self.must_list = false;
        }
        Ok(())
    }

    async fn subscribe(&mut self, subject: String) -> Result<()> {
        let mailbox = &self.joined.mailbox;
        self.attempted_subjects.insert(subject.clone());
        let subscription = Subscription { declared: true, ..Subscription::new(mailbox.name(), &subject) };
        mailbox.client.mailboxes().subscribe(subscription).await?;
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
