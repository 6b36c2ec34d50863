//! `meshstore route`: the routing table, as JSON by destination.

use clap::Args;
use meshstore_client::{Client, HistoryTarget, Json, Stored, Written};

use super::records::{Examples, KeyArg, Keyspace, Names, render};
use crate::{
    failure::Failure,
    input::{self, paging::Paging},
    output::Output,
};

#[derive(Args, Debug)]
pub(crate) struct ListArgs {
    /// List only destinations with this prefix [default: all]
    #[arg(default_value = "", hide_default_value = true)]
    prefix: String,
}

#[derive(Debug)]
pub(crate) struct Routes;

impl Keyspace for Routes {
    const NAMES: Names = Names {
        save: "save",
        record: "the route to a destination",
        list: "routes, ordered by destination",
        key_argument: "DESTINATION",
        key_help: "Destination, such as 10.0.0.0/8; at most 1,024 bytes",
        key_field: "destination",
        value_field: "route",
    };
    const EXAMPLES: Examples = Examples {
        save: &[r#"route save 10.0.0.0/8 '{"via":"node-2"}'"#, "route save 10.0.0.0/8 @route.json"],
        get: &["route get 10.0.0.0/8", "route get 10.0.0.0/8 --raw | jq ."],
        list: &["route list", "route list 10.", "route list --json"],
        delete: &["route delete 10.0.0.0/8"],
    };
    const HISTORY: HistoryTarget = HistoryTarget::Routes;

    type Value = Json;
    type ListArgs = ListArgs;
    type DeleteArgs = KeyArg<Self>;

    async fn save(client: &Client, key: &str, argument: &str) -> Result<Written, Failure> {
        Ok(client.routes().save_json(key, &input::json(argument)?).await?)
    }

    async fn get(client: &Client, key: &str) -> meshstore_api::Result<Stored<Json>> {
        client.routes().get(key).await
    }

    async fn list(client: &Client, arguments: ListArgs, paging: &Paging, out: &Output) -> Result<(), Failure> {
        let ListArgs { prefix } = arguments;
        let routes = client.routes();
        render::list::<Self, _>(out, paging, |page| routes.list(&prefix, page)).await
    }

    async fn delete(client: &Client, arguments: KeyArg<Self>, out: &Output) -> Result<(), Failure> {
        out.written(client.routes().delete(&arguments.key).await?)
    }
}
