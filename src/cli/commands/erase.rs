//! `meshstore erase`: begins an erasure, waits until every node has finished it, and lists where copies may remain.

use std::{collections::BTreeSet, time::Duration};

use clap::{ArgGroup, Args};
use meshstore_api::proto::v1::ShowErasureResponse as Erasure;
use meshstore_client::Client;
use meshstore_domain::erasure::KEEP_AUDIT;
use meshstore_platform::Environment;
use meshstore_server::backup::Location;
use serde_json::json;

use crate::{
    failure::{CONFLICT, Failure},
    output::{progress::Waiting, time},
    session::Session,
};

/// How often progress is polled. Nodes do not stream it.
const POLL_INTERVAL: Duration = Duration::from_millis(300);

#[derive(Args, Debug)]
#[command(
    group = ArgGroup::new("action").args(["confirm", "status"]),
    after_help = "Delete the data first. The command then discards all histories and older versions up to now, and has every node \
                  rewrite its log and its files. The cluster serves meanwhile, and continues if the command is interrupted. It \
                  deletes no backups, but names those that still have the data.\n\nExamples:\n  \
                  meshstore erase --confirm --audit\n  \
                  meshstore erase --confirm --keep audit --keep config --keep topology\n  \
                  meshstore erase --status --backups /srv/backups"
)]
pub(crate) struct Erase {
    /// Begin an erasure; it cannot be undone
    #[arg(long)]
    confirm: bool,
    /// Show the last erasure instead. Exits with 5 if it is not complete
    #[arg(long, conflicts_with_all = ["keep", "audit", "no_wait"])]
    status: bool,
    /// Keep the history of this target, including its deleted data: namespace:NAME, collection:SERVICE.NAME, state, node-state,
    /// route, config, messages, topology or audit. May be repeated
    #[arg(long, value_name = "TARGET")]
    keep: Vec<String>,
    /// Delete the audit trail up to now, which has the ids and filters of calls; give this or --keep audit
    #[arg(long)]
    audit: bool,
    /// Search this backup location in addition to the one in cluster.toml. May be repeated
    #[arg(long, value_name = "LOCATION")]
    backups: Vec<String>,
    /// Return as soon as the erasure has begun
    #[arg(long, conflicts_with = "backups")]
    no_wait: bool,
}

/// Where erased data may still be.
#[derive(Default)]
struct Copies {
    backups: BTreeSet<String>,
    /// The reasons why `backups` may be incomplete.
    problems: Vec<String>,
    removed_nodes: Vec<u64>,
}

impl Erase {
    pub(crate) async fn run(self, session: &Session) -> Result<(), Failure> {
        if !self.confirm && !self.status {
            return Err(Failure::usage(
                "an erasure gives up all histories and older versions for good, except those named with --keep: add --confirm \
                 to begin one, or --status to see the last one",
            ));
        }
        let client = session.writer()?;
        let disk = Environment::real().disk;
        let locations =
            self.backups.iter().map(|location| Location::open(&disk, location)).collect::<Result<Vec<_>, _>>()?;
        if self.confirm {
            let written = client.cluster().erase(self.keep, self.audit).await?;
            if self.no_wait {
                return session.out.written(written);
            }
        }
        let erasure = if self.confirm { wait(session, &client).await? } else { client.cluster().erasure().await? };
        if erasure.revision == 0 {
            return Err(meshstore_api::Error::Refused("this cluster has had no erasure".into()).into());
        }
        report(session, &client, &erasure, &locations).await
    }
}

/// Waits until the last erasure is complete, even through an outage.
async fn wait(session: &Session, client: &Client) -> Result<Erasure, Failure> {
    let mut waiting = Waiting::default();
    loop {
        match client.cluster().erasure().await {
            Ok(erasure) if erasure.stage.is_empty() => return Ok(erasure),
            Ok(erasure) => waiting.note(&session.out, stages(client, &erasure).await),
            Err(error) => waiting.note_outage(&session.out, error)?,
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// The erasure's cluster-wide stage or, once the nodes are cleaning up individually, the stage of each pending node.
async fn stages(client: &Client, erasure: &Erasure) -> Vec<String> {
    if erasure.clean_revision.is_none() {
        return vec![erasure.stage.clone()];
    }
    let responses = client.cluster().erasure_of_all(false).await;
    let stage = |node: &u64| match responses.get(node) {
        Some(response) if response.node_stage.is_empty() => format!("node {node}: rewriting its files"),
        Some(response) => format!("node {node}: {}", response.node_stage),
        None => format!("node {node} does not respond: start it, or remove it and wipe its disk"),
    };
    erasure.pending_nodes.iter().map(stage).collect()
}

async fn find_copies(client: &Client, erasure: &Erasure, locations: &[Location]) -> Result<Copies, Failure> {
    let cluster = client.cluster();
    let status = cluster.status(false).await?;
    let mut copies = Copies::default();
    // Every node is queried, since a backup directory may be local to each machine.
    let mut responses = cluster.erasure_of_all(true).await;
    for node in status.members.iter().map(|member| member.node_id) {
        match responses.remove(&node) {
            Some(response) if response.backups_problem.is_empty() => copies.backups.extend(response.backups),
            Some(response) => {
                copies.problems.push(format!("node {node} cannot list its backups: {}", response.backups_problem))
            }
            None => copies.problems.push(format!("node {node} did not say which backups it has")),
        }
    }
    for location in locations {
        match location.backups_before(&status.cluster_id, status.revision, erasure.clean_revision).await {
            Ok(backups) => copies.backups.extend(backups),
            Err(fault) => copies.problems.push(fault.to_string()),
        }
    }
    copies.removed_nodes = cluster.members().await?.removed.iter().map(|member| member.node_id).collect();
    Ok(copies)
}

async fn report(session: &Session, client: &Client, erasure: &Erasure, locations: &[Location]) -> Result<(), Failure> {
    let is_complete = erasure.stage.is_empty();
    let stages = stages(client, erasure).await;
    let copies = find_copies(client, erasure, locations).await?;
    let json = json!({
        "complete": is_complete, "revision": erasure.revision, "at_ms": erasure.at_ms, "by": erasure.by, "keep": erasure.keep,
        "audit": erasure.audit, "clean_revision": erasure.clean_revision, "pending_nodes": erasure.pending_nodes, "stages": stages,
        "backups": copies.backups, "problems": copies.problems, "removed_nodes": copies.removed_nodes,
    });
    session.out.print(&json, || {
        let subject = format!("What was deleted before revision {} ({})", erasure.revision, time(erasure.at_ms));
        let indented = |lines: Vec<String>| lines.iter().map(|line| format!("\n  {line}")).collect::<String>();
        match is_complete {
            true => {
                format!(
                    "{subject} is gone from every node.\nIt may still be in:{}",
                    indented(remaining_copies(erasure, copies))
                )
            }
            false => format!("{subject} is not erased yet:{}", indented(stages)),
        }
    })?;
    if is_complete { Ok(()) } else { Err(Failure::Exit(CONFLICT)) }
}

fn remaining_copies(erasure: &Erasure, copies: Copies) -> Vec<String> {
    let kept_histories = erasure.keep.iter().filter(|target| *target != KEEP_AUDIT);
    let mut lines: Vec<String> = kept_histories.map(|target| format!("the past of {target}, which was kept")).collect();
    if !erasure.audit {
        lines.push("the audit trail, which was kept".into());
    }
    lines.extend(
        copies.removed_nodes.iter().map(|node| format!("the disk of node {node}, which is no longer a member")),
    );
    lines.extend(copies.backups.iter().map(|backup| format!("the backup {backup}")));
    lines.extend(copies.problems.iter().map(|problem| format!("backups that could not be listed: {problem}")));
    let clean = erasure.clean_revision.unwrap_or_default();
    lines.push(format!("backups from before revision {clean} in other locations, exports, and archives of documents"));
    lines.push("deleted backups and archives in a bucket with versioning, until you delete their versions".into());
    lines
}
