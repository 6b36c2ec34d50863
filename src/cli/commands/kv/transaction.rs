//! `meshstore kv begin`, `commit` and `rollback`: an interactive transaction that spans several commands.

use std::time::Duration;

use clap::{Args, ValueEnum};
use meshstore_api::model::isolation::TransactionStart;
use meshstore_client::Isolation;
use serde_json::json;

use crate::{failure::Failure, input::options::duration, session::Session};

/// The isolation of a transaction.
#[derive(Clone, Copy, Debug, ValueEnum)]
enum Level {
    /// Read the data of one revision; the commit fails if others have changed what was read
    Serializable,
    /// Read the newest data; the commit checks only what its writes depend on, so updates of others may be lost
    ReadCommitted,
    /// Same as read-committed
    ReadUncommitted,
}

/// A duration longer than zero.
fn positive_duration(text: &str) -> Result<Duration, String> {
    duration(text).and_then(|time| if time.is_zero() { Err("must be longer than 0".into()) } else { Ok(time) })
}

#[derive(Args, Debug)]
#[command(after_help = "\
            Commands take part in the transaction if you pass its ID with --transaction or MESHSTORE_TRANSACTION. \
            Their changes take effect only with `meshstore kv commit`.\n\n\
            This works for kv (except clear, status, index, namespace delete and namespace swap), doc, mesh, log, \
            state, node-state, route, config, message (except large messages), and mailbox send, publish, ack and \
            relay. Other commands that use the cluster fail while MESHSTORE_TRANSACTION is set.\n\n\
            Example:\n  \
            export MESHSTORE_TRANSACTION=$(meshstore kv begin)\n  \
            meshstore kv set user:1 '{\"name\": \"Ada\"}' -n users\n  \
            meshstore state put last-user user:1\n  \
            meshstore kv commit")]
pub(crate) struct Begin {
    /// How the transaction is isolated from others
    #[arg(long, value_enum, default_value = "serializable")]
    isolation: Level,
    /// Time after which the transaction is aborted unless it is committed, at most 5m
    #[arg(long = "open", value_name = "TIME", default_value = "30s", value_parser = positive_duration)]
    time: Duration,
}

impl Begin {
    pub(super) async fn run(self, session: &Session) -> Result<(), Failure> {
        let isolation = match self.isolation {
            Level::Serializable => Isolation::Serializable,
            Level::ReadCommitted => Isolation::ReadCommitted,
            Level::ReadUncommitted => Isolation::ReadUncommitted,
        };
        let TransactionStart { id, revision, expires_in } =
            session.plain_client()?.begin_interactive_id(isolation, self.time).await?;
        let json = json!({ "transaction": id, "revision": revision, "expires_in_ms": expires_in.as_millis() });
        session.out.print(&json, || id)
    }
}

/// Commits the transaction.
pub(super) async fn commit(session: &Session, id: Option<String>, despite_refusals: bool) -> Result<(), Failure> {
    let id = session.transaction(id)?;
    let client = session.plain_client()?;
    let committed = match despite_refusals {
        true => client.commit_interactive_despite_failures(&id).await,
        false => client.commit_interactive_strict(&id).await,
    };
    let revision = committed?.revision;
    session.out.print(&json!({ "revision": revision }), || format!("committed at revision {revision}"))
}

/// Rolls the transaction back.
pub(super) async fn rollback(session: &Session, id: Option<String>) -> Result<(), Failure> {
    session.plain_client()?.rollback_interactive(&session.transaction(id)?).await?;
    session.out.print(&json!({ "rolled_back": true }), || "rolled back".into())
}
