//! The `Erasure` service, and what each node does for an [erasure](meshstore_domain::erasure) besides the leader's sweep.

use std::{sync::Arc, time::Duration};

use meshstore_api::{Result, model::ReadMode, proto::v1};
use meshstore_domain::erasure::{self, Order, Stage};
use meshstore_node::Node;
use serde_json::json;
use tokio::time::{Instant, sleep};
use tonic::Response;

use super::handlers::{self, RpcResult};
use crate::{
    backup::Archives,
    execution::transactions::Transactions,
    middleware::{
        audit::{Auditor, Subject, Summary},
        call::Call,
        request::Request,
    },
};

/// How often a node checks whether it has work to do for an erasure.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
const PROPOSAL_TIMEOUT: Duration = Duration::from_secs(5);
/// An erasure that takes longer than this many milliseconds raises an alarm.
const ALARM_AFTER_MS: u64 = 3_600_000;

/// The `Erasure` service.
pub(super) struct Erasure {
    pub(super) node: Arc<Node>,
    pub(super) auditor: Auditor,
    pub(super) transactions: Transactions,
    /// The archives in the backup location, if the node has one.
    pub(super) archives: Option<Archives>,
}

impl handlers::Erasure for Erasure {
    async fn erase(self: Arc<Self>, mut request: Request<v1::EraseRequest>) -> RpcResult<v1::WriteResponse> {
        let subject = |request: &v1::EraseRequest| {
            Subject::new("", "", &json!({ "keep": request.keep, "audit": request.audit }).to_string())
        };
        let entry = self.auditor.begin(&mut request, "erase", true, subject);
        let result = async {
            let (call, v1::EraseRequest { attempt, keep, audit }) = Call::open(request).await?;
            let order = Order { by: call.principal.clone(), keep, audit };
            call.change(&self.node, attempt, |view| erasure::begin(view, order.clone())).await
        };
        self.auditor.end(entry, result.await, |_| Summary::default()).await
    }

    async fn show_erasure(
        self: Arc<Self>,
        request: Request<v1::ShowErasureRequest>,
    ) -> RpcResult<v1::ShowErasureResponse> {
        let (call, v1::ShowErasureRequest { with_backups }) = Call::open(request).await?;
        let node = &self.node;
        let (view, _) = node.read(ReadMode::Linearizable, None, call.deadline).await?;
        let empty = v1::ShowErasureResponse { node_id: node.id(), ..Default::default() };
        let Some(last) = erasure::Erasure::last(&view)? else { return Ok(Response::new(empty)) };
        let Order { by, keep, audit } = last.order().clone();
        let mut pending_nodes = Vec::new();
        for member in node.member_ids().await? {
            if !last.is_done_on(&view, member)? {
                pending_nodes.push(member);
            }
        }
        let stage = if pending_nodes.is_empty() { String::new() } else { last.describe(&view)? };
        drop(view);
        let mut response = v1::ShowErasureResponse {
            revision: last.begun().revision,
            at_ms: last.begun().at_ms,
            by,
            keep,
            audit,
            stage,
            clean_revision: last.clean_revision(),
            pending_nodes,
            node_stage: self.node_stage().await?,
            ..empty
        };
        if let Some(archives) = self.archives.as_ref().filter(|_| with_backups) {
            let status = node.status(false);
            let cluster = format!("{:032x}", status.cluster.unwrap_or_default());
            match async { archives.open()?.backups_before(&cluster, status.revision, last.clean_revision()).await }
                .await
            {
                Ok(backups) => response.backups = backups,
                Err(fault) => response.backups_problem = fault.to_string(),
            }
        }
        Ok(Response::new(response))
    }
}

impl Erasure {
    async fn node_stage(&self) -> Result<String> {
        Ok(match self.node.set_aside_directories().await?.as_slice() {
            [] => {
                let stage = self.node.rewrite_stage().unwrap_or_default();
                match self.transactions.owners_before(self.node.rewrite_held_up_before()).as_slice() {
                    [] => stage,
                    owners => format!("{stage}; transactions are open for {}", owners.join(", ")),
                }
            }
            directories => format!(
                "waiting for you to remove what a repair or a recovery has set aside: {}",
                directories.join(", ")
            ),
        })
    }
}

/// An erasure that is not complete.
pub(crate) struct Pending {
    /// The time since the erasure began, in milliseconds; at least 1.
    pub(crate) age_ms: u64,
    /// The current stage. It names no data and no principal, since any caller may request the status.
    pub(crate) stage: String,
}

impl Pending {
    /// The alarm message, if the erasure seems stuck.
    pub(crate) fn alarm(&self) -> Option<String> {
        let alarm = "an erasure has not finished within an hour: `meshstore erase --status` says what it waits for";
        (self.age_ms >= ALARM_AFTER_MS).then(|| alarm.into())
    }
}

/// The last erasure, if this node's state shows it as incomplete. Also `None` if the state cannot be read.
pub(crate) fn pending(node: &Node, members: impl Iterator<Item = u64>) -> Option<Pending> {
    let view = node.local_view().ok()?;
    let last = erasure::Erasure::last(&view).ok()??;
    let waiting = members.filter(|member| last.is_done_on(&view, *member).is_ok_and(|is_done| !is_done));
    let waiting: Vec<String> = waiting.map(|member| format!("node {member}")).collect();
    let stage = match last.stage() {
        Stage::Files if waiting.is_empty() => return None,
        Stage::Files => format!("waiting for {}", waiting.join(", ")),
        stage => stage.describe().into(),
    };
    Some(Pending { age_ms: node.wall_ms().saturating_sub(last.begun().at_ms).max(1), stage })
}

/// Does this node's part of each erasure. Never returns.
pub(crate) async fn run(node: Node) {
    let mut rewritten_for = 0;
    loop {
        sleep(CHECK_INTERVAL).await;
        if let Err(error) = run_step(&node, &mut rewritten_for).await {
            tracing::debug!(%error, "a step of an erasure failed; trying again");
        }
    }
}

/// Runs this node's next step of the current erasure, if any. `rewritten_for` is the clean revision for which this
/// process last rewrote its files.
async fn run_step(node: &Node, rewritten_for: &mut u64) -> Result<()> {
    // No view is held, since it would keep the old files alive.
    let Some(last) = erasure::Erasure::last(&node.local_view()?)? else { return Ok(()) };
    if last.stage() == Stage::Sessions && node.is_current() {
        node.forget_outcomes(last.until()).await?;
        let write = last.advance(&node.local_view()?);
        let request = meshstore_node::Request::own(write.guards, write.transaction);
        return node.propose(request, Instant::now() + PROPOSAL_TIMEOUT).await.map(drop);
    }
    let Some(clean) = last.clean_revision() else { return Ok(()) };
    if last.is_done_on(&node.local_view()?, node.id())? {
        return Ok(());
    }
    if *rewritten_for < clean {
        node.rewrite_files_for_erasure().await?;
        node.watches().forget(last.until());
        *rewritten_for = clean;
        tracing::info!(revision = last.begun().revision, "rewrote all files for an erasure");
    }
    if !node.set_aside_directories().await?.is_empty() {
        return Ok(());
    }
    node.propose_at_leader(erasure::note_rewritten(node.id(), clean), Instant::now() + PROPOSAL_TIMEOUT).await
}
