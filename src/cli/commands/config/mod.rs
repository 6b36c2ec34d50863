//! `meshstore config`: reads and writes runtime configuration (JSON by key), and validates `cluster.toml`.

mod check;

use clap::Subcommand;
use meshstore_client::{Client, HistoryTarget, Json, Stored, Written};

use super::records::{self, Examples, Keyspace, Names};
use crate::{
    failure::Failure,
    input::{
        self,
        keys::{DeleteArgs, KeySelector, ListArgs, print_deleted},
        paging::Paging,
    },
    output::Output,
    session::Session,
};

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    #[command(flatten)]
    Records(records::Command<Config>),
    /// Check a cluster.toml and the certificates that it names, without starting a node
    #[command(
        after_help = "The command contacts no node. It checks all nodes of the file, or the one that you name, and exits with 2 at the first mistake. The options mean the same as for `meshstore serve`.\n\nExamples:\n  meshstore config check\n  meshstore config check /etc/meshstore/cluster.toml --node 2"
    )]
    Check(check::Check),
}

impl Command {
    pub(crate) async fn run(self, session: &Session) -> Result<(), Failure> {
        match self {
            Self::Records(command) => command.run(session).await,
            Self::Check(check) => check.run(&session.out),
        }
    }
}

#[derive(Debug)]
pub(crate) struct Config;

impl Keyspace for Config {
    const NAMES: Names = Names {
        save: "save",
        record: "a configuration value",
        list: "keys in sorted order",
        key_argument: "KEY",
        key_help: "Key, at most 1,024 bytes",
        key_field: "key",
        value_field: "value",
    };
    const EXAMPLES: Examples = Examples {
        save: &["config save retry/limit '5'", "config save retry/limit @config.json"],
        get: &["config get retry/limit", "config get retry/limit --raw | jq ."],
        list: &["config list", "config list retry/", "config list --json", "config list --keys"],
        delete: &["config delete retry/limit", "config delete --prefix retry/", "config delete --matching '*/limit'"],
    };
    const HISTORY: HistoryTarget = HistoryTarget::Config;

    type Value = Json;
    type ListArgs = ListArgs;
    type DeleteArgs = DeleteArgs;

    async fn save(client: &Client, key: &str, argument: &str) -> Result<Written, Failure> {
        Ok(client.config().save_json(key, &input::json(argument)?).await?)
    }

    async fn get(client: &Client, key: &str) -> meshstore_api::Result<Stored<Json>> {
        client.config().get(key).await
    }

    async fn list(client: &Client, arguments: ListArgs, paging: &Paging, out: &Output) -> Result<(), Failure> {
        let ListArgs { prefix, keys_only } = arguments;
        let config = client.config();
        keys_only.print(out, paging, |page| config.list_keys(&prefix, page)).await
    }

    async fn delete(client: &Client, arguments: DeleteArgs, out: &Output) -> Result<(), Failure> {
        match arguments.selector() {
            KeySelector::Key(key) => out.written(client.config().delete(&key).await?),
            KeySelector::Matching(pattern) => print_deleted(out, client.config().delete_matching(&pattern).await?),
        }
    }
}
