//! `meshstore backup restore`: creates the first node of a new cluster from a backup.

use clap::Args;
use meshstore_node::recover::{self, RestoreOptions, Restored};
use meshstore_platform::Environment;
use serde_json::json;

use super::SourceArgs;
use crate::{
    commands::{
        recover::next_steps,
        serve::{NodeArgs, Setup, config_marker},
    },
    failure::Failure,
    output::{
        Output,
        ownership::{Owner, nearest_existing},
    },
};

#[derive(Args, Debug)]
pub(crate) struct Restore {
    #[command(flatten)]
    source: SourceArgs,
    #[command(flatten)]
    node: NodeArgs,
    /// If the directory already holds a node's data, move it to old-epoch-N inside the directory
    #[arg(long)]
    set_aside: bool,
    /// Continue although the clock is behind the data, so that revisions may repeat those of an earlier restore
    #[arg(long)]
    ignore_clock: bool,
}

impl Restore {
    pub(super) async fn run(self, out: &Output) -> Result<(), Failure> {
        let environment = Environment::real();
        let setup = Setup::of_first_node(self.node);
        let config = setup.load(setup.flags())?;
        let data = &config.data_dir;
        let owner = Owner::of(data)?;
        let backup = self.source.open(&environment, &nearest_existing(data)?).await?;
        let title = backup.path.display().to_string();
        let options = RestoreOptions { set_aside: self.set_aside, ignore_clock: self.ignore_clock };
        let restore = async {
            let restored = recover::restore(&environment, &config, backup, options).await?;
            config_marker::set(&environment, data, setup.is_built_in())?;
            Ok(restored)
        };
        let Restored { contents, made } = owner.chown_after(out, restore.await)?;
        let json = json!({
            "backup": title, "node_id": config.node.id, "old_cluster_id": format!("{:032x}", contents.cluster),
            "cluster_id": format!("{:032x}", made.cluster), "restored_revision": contents.revision,
            "revision": made.revision, "before": made.before,
        });
        out.print(&json, || {
            let node = config.node.id;
            let cluster = made.cluster;
            let old_cluster = contents.cluster;
            let mut lines = vec![
                format!("Node {node} is the only voter of the new cluster {cluster:032x}."),
                format!(
                    "It has the data of cluster {old_cluster:032x} at revision {}, from {title}; its own revision is {}.",
                    contents.revision, made.revision
                ),
            ];
            lines.extend(next_steps(&setup, &config, &made));
            lines.join("\n")
        })
    }
}
