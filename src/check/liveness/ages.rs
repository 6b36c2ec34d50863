//! Checks age limits under clock faults: nothing is deleted early, and data written after the faults still expires.
//!
//! One mailbox and one history retain their data for a week; another mailbox and history retain it for two seconds.

use std::time::Duration;

use meshstore_api::{
    Result,
    model::{mailbox::MailboxSettings, millis},
};
use meshstore_client::{Client, HistoryLimits, HistoryTarget};
use tokio::time::sleep;

use super::retry;

const WEEK: Duration = Duration::from_secs(7 * 86_400);
const SHORT_AGE: Duration = Duration::from_secs(2);
/// How many writes are made at the start of the phase, one per second. They may get a wrong timestamp, and so need not expire.
const EARLY_WRITES: u64 = 8;
/// How many writes are made before the phase, and again after it.
const WRITES: u64 = 12;
/// How long data may outlive its age limit.
const EXPIRY_LIMIT: Duration = Duration::from_secs(30);

/// Data with age limits, written before the first fault.
pub struct AgeLimits {
    week: AgeLimitedData,
    short_lived: AgeLimitedData,
    /// The counts of `week` at the start.
    initial_counts: Counts,
}

/// A mailbox, and a namespace with a history, of the same name.
struct AgeLimitedData {
    client: Client,
    name: &'static str,
}

#[derive(Clone, Copy, PartialEq, Eq)]
struct Counts {
    messages: u64,
    changes: u64,
}

impl AgeLimits {
    /// Writes the initial data. The cluster must have no faults yet.
    pub async fn prepare(client: &Client) -> Result<Self> {
        let week = AgeLimitedData::create(client, "liveness-week", WEEK).await?;
        let short_lived = AgeLimitedData::create(client, "liveness-moment", SHORT_AGE).await?;
        for _ in 0..WRITES {
            week.write().await?;
        }
        Ok(Self { initial_counts: week.counts().await?, week, short_lived })
    }

    pub(super) async fn write_for_a_while(&self, limit: Duration) -> Result<(), String> {
        for _ in 0..EARLY_WRITES {
            self.write(limit).await?;
            sleep(Duration::from_secs(1)).await;
        }
        Ok(())
    }

    pub(super) async fn check(&self, limit: Duration) -> Result<(), String> {
        let count =
            async |aged: &AgeLimitedData| retry("a read has not succeeded", limit, async || aged.counts().await).await;
        let left = count(&self.week).await?;
        if left != self.initial_counts {
            return Err(format!(
                "deleted by age too early: of {} messages and {} changes that are kept for a week, {} and {} are left",
                self.initial_counts.messages, self.initial_counts.changes, left.messages, left.changes
            ));
        }
        let early = count(&self.short_lived).await?;
        for _ in 0..WRITES {
            self.write(limit).await?;
        }
        let has_expired = async || match count(&self.short_lived).await? {
            left if left.messages <= early.messages && left.changes <= early.changes => Ok(()),
            Counts { messages, changes } => Err(format!("{messages} messages and {changes} changes are left")),
        };
        retry(&format!("what is kept for {} s has not expired", SHORT_AGE.as_secs()), EXPIRY_LIMIT, has_expired).await
    }

    async fn write(&self, limit: Duration) -> Result<(), String> {
        retry("a small write has not committed", limit, async || self.short_lived.write().await).await
    }
}

impl AgeLimitedData {
    async fn create(client: &Client, name: &'static str, age: Duration) -> Result<Self> {
        let settings = MailboxSettings { max_age_ms: Some(millis(age)), ..MailboxSettings::default() };
        client.mailbox(name).configure(settings).await?;
        client.kv(name).set_json("key", &0).await?;
        let limits = HistoryLimits { max_age_ms: millis(age), ..HistoryLimits::default() };
        client.history(&HistoryTarget::Namespace(name.into())).keep(limits).await?;
        Ok(Self { client: client.clone(), name })
    }

    /// Adds a message and a change.
    async fn write(&self) -> Result<()> {
        self.client.mailbox(self.name).send(self.name, "message").await?;
        self.client.kv(self.name).set_json("key", &self.client.last_seen_revision()).await.map(drop)
    }

    async fn counts(&self) -> Result<Counts> {
        let messages = self.client.mailbox(self.name).status().await?.depth();
        let changes = self.client.history(&HistoryTarget::Namespace(self.name.into())).show().await?.changes;
        Ok(Counts { messages, changes })
    }
}
