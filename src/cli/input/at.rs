//! `--at`: historical reads.

use clap::Args;
use meshstore_client::{Client, HistoryTarget};

use super::options::point_in_time;
use crate::{failure::Failure, session::Session};

/// The option of commands that support historical reads.
#[derive(Args, Clone, Copy, Debug)]
pub(crate) struct At {
    /// Read as of a revision, a time such as 2026-12-18T12:00:00Z, or how long ago, such as 1h; see `meshstore history`
    #[arg(long, value_name = "REVISION|TIME", value_parser = moment)]
    at: Option<Moment>,
}

/// A point in history: a revision or a time.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Moment {
    Revision(u64),
    /// In milliseconds since 1970.
    Time(u64),
}

pub(crate) fn moment(text: &str) -> Result<Moment, &'static str> {
    text.parse().map(Moment::Revision).or_else(|_| point_in_time(text).map(Moment::Time))
}

impl Moment {
    pub(crate) async fn revision(self, client: &Client, target: &HistoryTarget) -> Result<u64, Failure> {
        match self {
            Self::Revision(revision) => Ok(revision),
            Self::Time(at_ms) => Ok(client.history(target).revision_at(at_ms).await?),
        }
    }
}

impl At {
    /// A client that reads `target` as of `--at`, or its current state if the option is absent.
    pub(crate) async fn reader(self, session: &Session, target: HistoryTarget) -> Result<Client, Failure> {
        let client = session.reader()?;
        let Some(moment) = self.at else { return Ok(client) };
        if session.out.in_transaction {
            return Err(Failure::usage("--at does not work in a transaction, which reads its own revision"));
        }
        let revision = moment.revision(&client, &target).await?;
        // A node would wait for a future revision. If the history cannot be queried, the read goes ahead unchecked.
        if let Moment::Revision(_) = moment
            && let Ok(current) = client.history(&target).revision_at(u64::MAX).await
            && revision > current
        {
            return Err(Failure::usage(format!("--at {revision} is in the future: the node is at revision {current}")));
        }
        Ok(client.at_revision(revision))
    }
}
