//! `meshstore version`: the versions that decide whether this binary can open a data directory or join a cluster.
//!
//! `--version` prints only the name and the release number, because scripts parse it.

use meshstore_api::model::features;
use meshstore_node::identity;
use serde_json::json;

use crate::{
    failure::Failure,
    output::{self, Output},
};

const VERSION: &str = env!("CARGO_PKG_VERSION");

pub(crate) fn run(output: &Output) -> Result<(), Failure> {
    let json = json!({ "version": VERSION, "data_format": identity::FORMAT, "feature_level": features::LEVEL });
    output.print(&json, || {
        output::fields(&[
            ("version", VERSION.to_owned()),
            ("data format", identity::FORMAT.to_string()),
            ("feature level", features::LEVEL.to_string()),
        ])
    })
}
