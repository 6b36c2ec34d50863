//! `meshstore verify`: checks the data directories of stopped nodes for damage.

use std::path::PathBuf;

use clap::Args;
use meshstore_node::recover::{self, Survivor};
use serde_json::Value;

use super::{
    encryption::KeyFileArgs,
    recover::{hex, position_text, survivor_json},
};
use crate::{
    failure::Failure,
    output::{Output, fields},
};

#[derive(Args, Debug)]
#[command(
    after_help = "The command checks the node's identity, every record of its log, and every entry of its data files against \
                  checksums, and the entries against the numbers and sizes recorded for them. It changes nothing. The index is not \
                  checked: the node compares it with the data files at every start, and rebuilds it if it differs.\n\nStop the \
                  node first, because its directory is locked during the check. Or check a copy.\n\nExample:\n  \
                  meshstore verify .cluster/node-1 .cluster/node-2"
)]
pub(crate) struct Verify {
    /// Data directory of a stopped node, or a copy of one
    #[arg(value_name = "DIR", required = true)]
    directories: Vec<PathBuf>,
    #[command(flatten)]
    keys: KeyFileArgs,
}

impl Verify {
    pub(crate) fn run(self, json: bool) -> Result<(), Failure> {
        let environment = self.keys.environment()?;
        let mut found = Vec::new();
        for directory in self.directories {
            found.extend(recover::survey(&environment, &[directory])?.survivors);
        }
        let items: Vec<Value> = found.iter().map(directory_json).collect();
        let texts: Vec<String> = found.iter().map(text).collect();
        Output::new(json).print(&Value::Array(items), || texts.join("\n\n"))?;
        match found.iter().filter(|survivor| survivor.damage.is_some()).count() {
            0 => Ok(()),
            damaged => Err(Failure::Failed(format!("{damaged} of {} directories are damaged", found.len()))),
        }
    }
}

fn directory_json(survivor: &Survivor) -> Value {
    survivor_json(survivor, "whole", survivor.damage.is_none().into())
}

fn text(survivor: &Survivor) -> String {
    let state = match &survivor.damage {
        None => "intact".into(),
        Some(damage) => format!("DAMAGED: {damage}"),
    };
    fields(&[
        ("directory", survivor.path.display().to_string()),
        ("node", format!("{}, of cluster {}", survivor.node, hex(survivor.cluster))),
        (
            "log",
            format!(
                "up to {}, known to be committed up to {}",
                position_text(survivor.last),
                position_text(survivor.committed)
            ),
        ),
        ("files", format!("up to {}, revision {}", position_text(survivor.flushed), survivor.revision)),
        ("state", state),
    ])
}
