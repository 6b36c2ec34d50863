//! `meshstore recover`: offline disaster recovery, after the loss of a quorum or of a node's log, vote or identity.

use std::path::PathBuf;

use clap::Subcommand;
use meshstore_api::model::Position;
use meshstore_node::{
    identity::LockedDirectory,
    recover::{
        NewCluster, Survey, Survivor, {self},
    },
};
use meshstore_platform::{Environment, config::Config};
use serde_json::{Value, json};

use super::{
    encryption::KeyFileArgs,
    serve::{NodeArgs, Setup},
};
use crate::{
    failure::Failure,
    output::{
        Output,
        ownership::Owner,
        table, {self},
    },
};

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Compare the surviving data directories of a cluster that has lost its quorum; changes nothing
    #[command(
        after_help = "Stop the nodes first, because each directory is locked while it is read completely. Copies of the directories work, too. The command chooses the directory to continue with, and says what may be lost.\n\nExample:\n  meshstore recover plan --data /srv/node-2 --data /mnt/copy-of-node-3"
    )]
    Plan {
        /// Surviving data directory, or a copy of it; repeat --data for each
        #[arg(long, value_name = "DIR", required = true)]
        data: Vec<PathBuf>,
        #[command(flatten)]
        keys: KeyFileArgs,
    },
    /// Turn a surviving data directory into the only node of a new cluster, which old members cannot join
    #[command(
        after_help = "Use this only if a majority of the voters is lost for good. `meshstore recover plan` says which directory to use, and what may be lost. The old files stay in DIR/old-epoch-N. The revision jumps ahead and all sessions end, so that clients notice that the history has changed.\n\nExample:\n  meshstore recover apply --data /srv/node-2 --config new-cluster.toml \\\n    --confirm 35596e1d1da95791add0934733817215"
    )]
    Apply {
        /// Surviving data directory that `recover plan` has chosen
        #[arg(long, value_name = "DIR")]
        data: PathBuf,
        /// The cluster.toml with which you will start the node; it says where the node listens
        #[arg(long, value_name = "FILE")]
        config: PathBuf,
        /// Id of the old cluster, which you abandon; `recover plan` shows it
        #[arg(long, value_name = "CLUSTER")]
        confirm: String,
        /// Continue although the clock is behind the data, so that revisions may repeat those of an earlier restore
        #[arg(long)]
        ignore_clock: bool,
    },
    /// Free the data directory of a node whose log, vote or identity is damaged or lost, so that it can return under a
    /// new id
    #[command(
        after_help = "Without --confirm the command only says what it would do. With it, everything in DIR is moved to DIR/set-aside-N; nothing is deleted.\n\nExample:\n  meshstore recover node --data /srv/node-3 --confirm"
    )]
    Node {
        /// Data directory of the node
        #[arg(long, value_name = "DIR")]
        data: PathBuf,
        /// Move the files; without --confirm nothing is changed
        #[arg(long)]
        confirm: bool,
    },
}

impl Command {
    pub(crate) fn run(self, json: bool) -> Result<(), Failure> {
        let environment = Environment::real();
        let out = Output::new(json);
        match self {
            Self::Plan { data, keys } => {
                let survey = recover::survey(&keys.environment()?, &data)?;
                out.print(&survey_json(&survey), || survey_text(&survey))?;
                match survey.chosen {
                    Some(_) => Ok(()),
                    None => Err(Failure::Failed("none of these directories can be used".into())),
                }
            }
            Self::Apply { data, config, confirm, ignore_clock } => {
                apply(&environment, &out, data, &config, &confirm, ignore_clock)
            }
            Self::Node { data, confirm } => node(&environment, &out, &data, confirm),
        }
    }
}

pub(crate) fn position_text(position: Option<Position>) -> String {
    position.map_or_else(|| "-".into(), |position| position.to_string())
}

pub(crate) fn hex(id: Option<u128>) -> String {
    id.map_or_else(|| "-".into(), |id| format!("{id:032x}"))
}

fn position_json(position: Option<Position>) -> Value {
    position.map_or(Value::Null, |at| json!({ "term": at.term, "index": at.index }))
}

/// The state of a data directory as a JSON object, with one extra member.
pub(crate) fn survivor_json(survivor: &Survivor, extra_name: &str, extra_value: Value) -> Value {
    let mut found = json!({
        "data": survivor.path, "node_id": survivor.node, "cluster_id": survivor.cluster.map(|id| hex(Some(id))),
        "last": position_json(survivor.last), "committed": position_json(survivor.committed), "flushed": position_json(survivor.flushed),
        "flushed_revision": survivor.revision, "damage": survivor.damage,
    });
    if let Some(found) = found.as_object_mut() {
        found.insert(extra_name.into(), extra_value);
    }
    found
}

fn survey_json(survey: &Survey) -> Value {
    let survivors = survey.survivors.iter().map(|survivor| {
        let vote = survivor.vote.map(|vote| json!({ "term": vote.term, "node_id": vote.node }));
        survivor_json(survivor, "vote", vote.into())
    });
    json!({
        "survivors": survivors.collect::<Vec<_>>(),
        "chosen": survey.chosen.and_then(|index| Some(&survey.survivors.get(index)?.path)),
        "absent_voters": survey.absent, "quorum_survives": survey.quorum, "committed": position_json(survey.committed),
    })
}

fn survey_text(survey: &Survey) -> String {
    let rows = survey.survivors.iter().map(|survivor| {
        let vote = survivor.vote.map_or_else(|| "-".into(), |vote| format!("node {}, term {}", vote.node, vote.term));
        let state = if survivor.damage.is_some() { "DAMAGED" } else { "intact" };
        vec![
            survivor.path.display().to_string(),
            survivor.node.to_string(),
            position_text(survivor.last),
            position_text(survivor.committed),
            position_text(survivor.flushed),
            vote,
            state.into(),
        ]
    });
    let columns = ["directory", "node", "last entry", "committed", "flushed", "vote", "state"];
    let mut parts = vec![table(&columns, rows)];
    let damage = survey.survivors.iter().filter_map(|survivor| {
        let damage = survivor.damage.as_ref()?;
        Some(format!("{}: {damage}", survivor.path.display()))
    });
    parts.extend(damage);
    match survey.chosen.and_then(|index| survey.survivors.get(index)) {
        Some(chosen) => parts.push(verdict(survey, chosen)),
        None => parts.push("The cluster cannot be recovered from these directories.".into()),
    }
    parts.join("\n\n")
}

fn verdict(survey: &Survey, chosen: &Survivor) -> String {
    let last = chosen.last.unwrap_or_default();
    let cluster = hex(chosen.cluster);
    if survey.quorum {
        return format!(
            "A quorum of cluster {cluster} survives: no acknowledged write is lost, and no recovery is needed.\n\
             Start these nodes as they are."
        );
    }
    let absent: Vec<String> = survey.absent.iter().map(u64::to_string).collect();
    let mut lines = vec![
        format!("Cluster {cluster} has lost its quorum. Missing voters: {}.", absent.join(", ")),
        format!(
            "Chosen: node {} in {}, whose last entry {last} is the highest (term.index).",
            chosen.node,
            chosen.path.display()
        ),
        format!(
            "May be lost: entries that only the missing voters have. If they acknowledged entries after {last} without a node \
             named here,\n  those writes are lost, although their callers were told that they succeeded."
        ),
    ];
    let others = survey.survivors.iter().filter(|other| other.path != chosen.path && other.damage.is_none());
    for other in others.filter(|other| other.last.map(|at| at.index) > Some(last.index)) {
        let path = other.path.display();
        let at = position_text(other.last);
        lines.push(format!(
            "Discarded: entries of {path} up to {at}, from an older term. Since {last} exists, no quorum can have acknowledged them."
        ));
    }
    match survey.committed {
        Some(committed) if committed >= last => {}
        committed => lines.push(format!(
            "Will be committed: entries after {} up to {last}. Their callers may have been told that the outcome is unknown.",
            position_text(committed)
        )),
    }
    lines.push(format!(
        "If the missing voters are permanently lost:\n  meshstore recover apply --data {} --config NEW-CLUSTER.toml --confirm {cluster}",
        output::shell_quote(&chosen.path)
    ));
    lines.join("\n")
}

fn apply(
    environment: &Environment,
    out: &Output,
    data: PathBuf,
    config: &std::path::Path,
    confirm: &str,
    ignore_clock: bool,
) -> Result<(), Failure> {
    let cluster = Some(confirm).filter(|text| text.len() == 32).and_then(|text| u128::from_str_radix(text, 16).ok());
    let Some(cluster) = cluster else {
        return Err(Failure::usage("--confirm must be the ID of the old cluster, which you give up: 32 hex digits"));
    };
    let owner = Owner::of(&data)?;
    // The node id is read from the data directory.
    let node = {
        let directory = LockedDirectory::hold(environment, &data)?;
        let Some((node, ..)) = directory.identity() else {
            let reason =
                directory.damage.map_or_else(|| "its file IDENTITY is missing".into(), |fault| fault.to_string());
            return Err(Failure::Failed(format!("{} cannot be recovered: {reason}", data.display())));
        };
        node
    };
    let node_args = NodeArgs { config: Some(config.into()), node: Some(node), data: Some(data), ..NodeArgs::default() };
    let setup = Setup::of_first_node(node_args);
    let config = setup.load(setup.flags())?;
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()?;
    let epoch = runtime.block_on(recover::apply(environment, &config, cluster, ignore_clock));
    let epoch = owner.chown_after(out, epoch.map_err(Failure::from))?;
    let new_epoch = &epoch.made;
    let json = json!({
        "node_id": epoch.node, "old_cluster_id": hex(Some(epoch.old_cluster)), "cluster_id": hex(Some(new_epoch.cluster)),
        "last": { "term": epoch.last.term, "index": epoch.last.index }, "revision": new_epoch.revision,
        "before": new_epoch.before,
    });
    out.print(&json, || {
        let mut lines = vec![
            format!("Node {} is the only voter of the new cluster {}.", epoch.node, hex(Some(new_epoch.cluster))),
            format!("It has all entries up to {}; its revision is {}.", epoch.last, new_epoch.revision),
        ];
        lines.extend(next_steps(&setup, &config, new_epoch));
        lines.join("\n")
    })
}

/// The next steps for the first node of a new cluster.
pub(crate) fn next_steps(setup: &Setup, config: &Config, new_cluster: &NewCluster) -> Vec<String> {
    let node = &config.node;
    let before = new_cluster
        .before
        .as_ref()
        .map(|before| format!("The old files are in {}. Delete them when you no longer need them.", before.display()));
    let next = format!("Next: {}", setup.serve_command(config));
    let check = format!(
        "Before clients write, check that `meshstore status` shows cluster {}: in an empty directory a node forms a new one.",
        hex(Some(new_cluster.cluster))
    );
    let old = "Do not start the old members: they cannot join. Clients must open new sessions, and read again whatever they have cached.";
    let others = config.cluster.nodes.iter().filter(|other| other.id != node.id);
    let others = others.map(|other| {
        format!(
            "Then start node {0} with an empty directory: meshstore serve --config FILE --node {0} --data DIR --join {1}",
            other.id, node.peer
        )
    });
    before.into_iter().chain([next]).chain(others).chain([check, old.into()]).collect()
}

fn node(environment: &Environment, out: &Output, data: &std::path::Path, confirm: bool) -> Result<(), Failure> {
    let directory = LockedDirectory::hold(environment, data)?;
    let damage = directory.damage.as_ref().map(ToString::to_string);
    let (node, cluster) = directory.identity().map_or((None, None), |(node, _, cluster)| (Some(node), cluster));
    let moved_to = confirm.then(|| directory.set_aside(environment.disk.as_ref())).transpose()?;
    let json = json!({
        "node_id": node, "cluster_id": cluster.map(|id| hex(Some(id))), "damage": damage, "set_aside": moved_to,
    });
    out.print(&json, || {
        let ownership = match node {
            Some(node) => format!("{} belongs to node {node} of cluster {}.", data.display(), hex(cluster)),
            None => format!("It is not known to which node {} belongs: {}.", data.display(), damage.as_deref().unwrap_or("its file IDENTITY is missing")),
        };
        let old = node.map_or_else(|| "its old id".into(), |node| format!("id {node}"));
        let outcome = match &moved_to {
            Some(moved_to) => format!("Its content was moved to {}; nothing was deleted. The directory is free for a new node.", moved_to.display()),
            None => "Nothing was changed. With --confirm, its content is moved to a new subdirectory set-aside-N.".into(),
        };
        format!(
            "{ownership}\n{outcome}\n\n\
             A node that has lost its log, vote or identity no longer knows what it promised to the others, and must not come back under {old}.\n\
             1. Keep the other nodes running: they serve as long as they are a majority.\n\
             2. Remove the old node: meshstore member remove {}\n\
             3. Start a new node in this directory, with an id that the cluster has never had. --join takes the peer address of any member:\n   \
             meshstore serve --config cluster.toml --node NEW-ID --data {} --join HOST:PORT \\\n     \
             --peer HOST:PORT --client HOST:PORT --http HOST:PORT\n\
             4. It becomes a voter automatically, as `meshstore member list` shows. If the majority is lost, see `meshstore recover plan --help`",
            node.map_or_else(|| "OLD-ID".into(), |node| node.to_string()),
            data.display()
        )
    })
}
