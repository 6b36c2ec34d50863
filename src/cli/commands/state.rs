//! `meshstore state`: shared state, as bytes by key.

use bytes::Bytes;
use meshstore_client::{Client, HistoryTarget, PageRequest, Stored, Written};

use super::records::{Examples, Keyspace, Names, render};
use crate::{
    failure::Failure,
    input::{
        self,
        keys::{DeleteArgs, KeySelector, ListArgs, print_deleted},
        paging::Paging,
    },
    output::Output,
};

#[derive(Debug)]
pub(crate) struct State;

impl Keyspace for State {
    const NAMES: Names = Names {
        save: "put",
        record: "a value",
        list: "keys and values, ordered by key",
        key_argument: "KEY",
        key_help: "Key, at most 1,024 bytes",
        key_field: "key",
        value_field: "value",
    };
    const EXAMPLES: Examples = Examples {
        save: &["state put greeting hello", "state put logo @logo.png", "state put hosts < /etc/hosts"],
        get: &["state get greeting", "state get logo --raw > logo.png", "state get greeting --read stale:1s"],
        list: &[
            "state list",
            "state list user/ --limit 10",
            "state list --json",
            "state list user/ --null | xargs -0 -n 1 meshstore state get --",
        ],
        delete: &["state delete greeting", "state delete --prefix user/", "state delete --matching 'user/*/draft'"],
    };
    const HISTORY: HistoryTarget = HistoryTarget::State;

    type Value = Bytes;
    type ListArgs = ListArgs;
    type DeleteArgs = DeleteArgs;

    async fn save(client: &Client, key: &str, argument: &str) -> Result<Written, Failure> {
        Ok(client.state().put(key, input::bytes(argument)?).await?)
    }

    async fn get(client: &Client, key: &str) -> meshstore_api::Result<Stored<Bytes>> {
        client.state().get(key).await
    }

    async fn list(client: &Client, arguments: ListArgs, paging: &Paging, out: &Output) -> Result<(), Failure> {
        let ListArgs { prefix, keys_only } = arguments;
        let state = client.state();
        let fetch = |page: PageRequest| state.list(&prefix, page);
        if keys_only.is_set() {
            return keys_only.print_bare(out, paging, fetch, |(key, _)| key.as_str()).await;
        }
        render::list::<Self, _>(out, paging, fetch).await
    }

    async fn delete(client: &Client, arguments: DeleteArgs, out: &Output) -> Result<(), Failure> {
        match arguments.selector() {
            KeySelector::Key(key) => out.written(client.state().delete(&key).await?),
            KeySelector::Matching(pattern) => print_deleted(out, client.state().delete_matching(&pattern).await?),
        }
    }
}
