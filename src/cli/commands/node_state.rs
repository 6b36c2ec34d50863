//! `meshstore node-state`: the runtime state of mesh nodes, as JSON by node id.

use meshstore_client::{Client, HistoryTarget, Json, Stored, Written};

use super::records::{Examples, KeyArg, Keyspace, Names, render};
use crate::{
    failure::Failure,
    input::{self, paging::Paging},
    output::Output,
};

#[derive(Debug)]
pub(crate) struct NodeStates;

impl Keyspace for NodeStates {
    const NAMES: Names = Names {
        save: "save",
        record: "the state of a node",
        list: "the states of nodes, ordered by node ID",
        key_argument: "NODE_ID",
        key_help: "ID of the mesh node, at most 255 bytes",
        key_field: "node_id",
        value_field: "state",
    };
    const EXAMPLES: Examples = Examples {
        save: &[r#"node-state save node-1 '{"load":0.5}'"#, "node-state save node-1 @node-state.json"],
        get: &["node-state get node-1", "node-state get node-1 --raw | jq ."],
        list: &["node-state list", "node-state list --json"],
        delete: &["node-state delete node-1"],
    };
    const HISTORY: HistoryTarget = HistoryTarget::NodeStates;

    type Value = Json;
    type ListArgs = ();
    type DeleteArgs = KeyArg<Self>;

    async fn save(client: &Client, key: &str, argument: &str) -> Result<Written, Failure> {
        Ok(client.node_state().save_json(key, &input::json(argument)?).await?)
    }

    async fn get(client: &Client, key: &str) -> meshstore_api::Result<Stored<Json>> {
        client.node_state().get(key).await
    }

    async fn list(client: &Client, (): (), paging: &Paging, out: &Output) -> Result<(), Failure> {
        let states = client.node_state();
        render::list::<Self, _>(out, paging, |page| states.list(page)).await
    }

    async fn delete(client: &Client, arguments: KeyArg<Self>, out: &Output) -> Result<(), Failure> {
        out.written(client.node_state().delete(&arguments.key).await?)
    }
}
