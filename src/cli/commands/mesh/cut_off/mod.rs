//! The check that keeps a command from cutting off running nodes or services by accident.
//!
//! It reads the observed state just before the change, outside of any transaction. So it guards against mistakes, not against a
//! failure or another change at the same moment.

mod forecast;

use std::collections::BTreeSet;

use clap::Args;
use meshstore_api::{Error, model::health::NodeState};
use meshstore_client::topology::{Edit, Item, Node, Topology};
use serde_json::{Value, json};

pub(super) use self::forecast::CutOff;
use self::forecast::Observed;
use crate::{failure::Failure, session::Session};

/// Max names of nodes, and of services, in a sentence. JSON has all.
const MAX_LISTED: usize = 20;

/// The options of a command that may cut off nodes or services.
#[derive(Args, Clone, Copy, Debug)]
pub(crate) struct Guard {
    /// Change nothing, and only show the effect
    #[arg(long)]
    pub(super) dry_run: bool,
    /// Go ahead even if present nodes would lose their paths, or a service its last ready instance
    #[arg(long)]
    allow_cut_off: bool,
}

impl Guard {
    /// Whether to make this edit of one item. A dry run prints what it would cut off instead. Errors: as for [`check`](Self::check).
    pub(super) async fn admits(self, session: &Session, mesh: &str, edit: Edit) -> Result<bool, Failure> {
        let forecast = async {
            let mut cut_off = forecast(session, mesh, async { Ok(vec![edit.clone()]) }).await?;
            // The user has named this node, and so knows that it goes.
            if let Some(Item::Node(Node { name, .. })) = &edit.before {
                cut_off.nodes.remove(name);
            }
            Ok::<_, Failure>(cut_off)
        };
        if self.dry_run {
            let cut_off = forecast.await?;
            let text = || cut_off.warning().unwrap_or_else(|| "the change would cut off no node or service".into());
            session.out.print(&json!({ "cut_off": cut_off.json() }), text)?;
        } else {
            self.check(session, forecast.await)?;
        }
        Ok(!self.dry_run)
    }

    /// Errors, unless the user allows them: something would be cut off, or that could not be found out.
    pub(super) fn check(self, session: &Session, forecast: Result<CutOff, Failure>) -> Result<(), Failure> {
        match (forecast.map(|cut_off| cut_off.warning()), self.allow_cut_off) {
            (Ok(None), _) => {}
            (Ok(Some(warning)), true) => session.out.assumption(&warning),
            (Ok(Some(warning)), false) => {
                return Err(Failure::Unmet(format!("{warning}; pass --allow-cut-off to go ahead")));
            }
            (Err(failure), true) => session.out.assumption(&format!("what the change cuts off is unknown: {failure}")),
            (Err(failure), false) => return Err(failure),
        }
        Ok(())
    }
}

/// The edit that removes an item.
pub(super) fn removal(item: Item) -> Edit {
    Edit { before: Some(item), after: None }
}

/// What edits would cut off in the mesh with this name. `edits` is awaited only if a node is present.
pub(super) async fn forecast(
    session: &Session,
    mesh: &str,
    edits: impl Future<Output = meshstore_api::Result<Vec<Edit>>>,
) -> Result<CutOff, Failure> {
    match observe(&session.plain_client()?.topology(), mesh).await? {
        Some(observed) => Ok(observed.cut_off_by(&edits.await?)),
        None => Ok(CutOff::default()),
    }
}

/// `None` if no node of the mesh is present.
async fn observe(topology: &Topology, mesh: &str) -> meshstore_api::Result<Option<Observed>> {
    let nodes = match topology.health(mesh).await {
        Ok(health) => health.nodes,
        // The change creates the mesh, or will say what is wrong with its name.
        Err(Error::NotFound { .. } | Error::InvalidArgument { .. }) => return Ok(None),
        Err(error) => return Err(error),
    };
    if nodes.iter().all(|node| node.state != NodeState::Present) {
        return Ok(None);
    }
    let services = nodes.into_iter().map(|node| (node.node_id, node.services)).collect();
    Ok(Some(Observed { graph: topology.graph(mesh).await?, services }))
}

impl CutOff {
    /// A sentence that names what is cut off, if anything is.
    pub(super) fn warning(&self) -> Option<String> {
        let parts: Vec<String> = list("node", &self.nodes).into_iter().chain(list("service", &self.services)).collect();
        (!parts.is_empty()).then(|| format!("the change would cut off {}", parts.join(" and ")))
    }

    pub(super) fn json(&self) -> Value {
        json!({ "nodes": self.nodes, "services": self.services })
    }
}

fn list(noun: &str, names: &BTreeSet<String>) -> Option<String> {
    let listed = names.iter().take(MAX_LISTED).map(String::as_str).collect::<Vec<_>>().join(", ");
    match names.len() {
        0 => None,
        1 => Some(format!("the {noun} {listed}")),
        count @ ..=MAX_LISTED => Some(format!("{count} {noun}s ({listed})")),
        count => Some(format!("{count} {noun}s ({listed}, ...)")),
    }
}
