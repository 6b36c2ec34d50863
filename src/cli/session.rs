//! The context of a running command: its global options, its output, and a client that connects on first use.

use std::{sync::OnceLock, time::Duration};

use meshstore_client::Client;

use crate::{failure::Failure, input::options::Options, output::Output};

/// The options, output and client of a command.
pub(crate) struct Session {
    pub(crate) options: Options,
    pub(crate) out: Output,
    client: OnceLock<Client>,
    transaction: Option<String>,
}

impl Session {
    pub(crate) fn new(options: Options, transaction: Option<String>) -> Self {
        let out = Output { in_transaction: transaction.is_some(), ..Output::chosen(&options) };
        Self { options, out, client: OnceLock::new(), transaction }
    }

    /// The id of the transaction in which the command runs: the one given as argument, or else the one of the option.
    pub(crate) fn transaction(&self, argument: Option<String>) -> Result<String, Failure> {
        let missing = "name the transaction: pass its ID or --transaction, or set MESHSTORE_TRANSACTION";
        argument.or_else(|| self.transaction.clone()).ok_or_else(|| Failure::usage(missing))
    }

    /// The client for a command that reads; in the transaction, if the command runs in one.
    pub(crate) fn reader(&self) -> Result<Client, Failure> {
        if self.options.fence.is_some() {
            return Err(Failure::usage("--fence works only with commands that write"));
        }
        self.client()
    }

    /// The client; in the transaction, if the command runs in one.
    fn client(&self) -> Result<Client, Failure> {
        let client = self.plain_client()?;
        Ok(match &self.transaction {
            Some(transaction) => client.inside(transaction)?,
            None => client,
        })
    }

    /// The client, outside of any transaction.
    pub(crate) fn plain_client(&self) -> Result<Client, Failure> {
        if let Some(client) = self.client.get() {
            return Ok(client.clone());
        }
        let client = self.options.client()?.connect_lazy()?;
        Ok(self.client.get_or_init(|| client).clone())
    }

    /// The client for a command that writes; in the transaction, if the command runs in one.
    pub(crate) fn writer(&self) -> Result<Client, Failure> {
        if self.options.read.is_some() {
            return Err(Failure::usage("--read works only with commands that read"));
        }
        let client = self.client()?;
        Ok(match &self.options.fence {
            Some(fence) => client.with_fence(fence.clone()),
            None => client,
        })
    }

    /// Closes the client session, which the cluster uses to deduplicate retried writes.
    pub(crate) async fn end(&self) {
        if let Some(client) = self.client.get() {
            // Best effort: a session that is not closed expires.
            let _ = client.clone().with_deadline(Duration::from_secs(1)).close_session().await;
        }
    }
}
