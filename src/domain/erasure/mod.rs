//! Erasure: removes every copy of what was deleted or overwritten before it began.
//!
//! One record stores the progress of the latest erasure, so it continues under any leader. An erasure passes through
//! [stages](Stage). In the early stages the leader's sweep [`Erase`] drops old versions from the replicated state. In
//! the last stage each node rewrites its own files and records that it has finished; a node that is down does so when
//! it returns. `keyspaces.rs` declares how each keyspace is erased.

mod keyspaces;
mod orphans;
mod sweep;
mod versions;

use meshstore_api::{Error, Result, limits, model::history::HistoryTarget};
use meshstore_core::View;

pub use self::sweep::Erase;
pub use crate::erasure_state::{Begun, Erasure, Order, Stage, note_rewritten};
use crate::{
    Write,
    documents::outdated,
    erasure_state::{Progress, put_floor},
    history, topology,
};

/// The target in [`Order::keep`] that stands for the audit trail.
pub const KEEP_AUDIT: &str = "audit";

/// Begins an erasure, replacing the previous one. Errors: `InvalidArgument` or `NotFound` for a target in `order.keep`;
/// `InvalidArgument` unless the order either deletes the audit trail or keeps it.
pub fn begin(view: &View, order: Order) -> Result<Write> {
    if order.keep.len() > limits::PAGE_DEFAULT {
        let rule = format!("at most {} targets", limits::PAGE_DEFAULT);
        return Err(Error::invalid("keep", format!("{} targets", order.keep.len()), rule));
    }
    let mut kept_scopes = Vec::new();
    for target in &order.keep {
        match target.parse::<HistoryTarget>() {
            Ok(target) => kept_scopes.extend(history::scopes_of(view, &target)?),
            Err(_) if target == "topology" => kept_scopes.push(topology::history::scope()),
            Err(_) if target == KEEP_AUDIT => {}
            Err(_) => {
                let rule = "must be namespace:NAME, collection:SERVICE.NAME, state, node-state, route, config, messages, topology or audit";
                return Err(Error::invalid("keep", target, rule));
            }
        }
    }
    if order.audit == order.keep.iter().any(|target| target == KEEP_AUDIT) {
        let rule = "the audit trail has the ids and filters of calls, and so may have the data: either delete it (--audit), \
                    or keep it (--keep audit)";
        return Err(Error::invalid("audit", "", rule));
    }
    Ok(Erasure::begin(order, kept_scopes))
}

impl Erasure {
    /// The stage, and what may be blocking it, for operators.
    pub fn describe(&self, view: &View) -> Result<String> {
        let mut parts = vec![self.stage().describe().to_owned()];
        match self.stage() {
            Stage::Documents => parts.extend(outdated::obstacles(view, self)?),
            Stage::Topology => parts.extend(topology::compaction::obstacle(view, self.until())?),
            _ => {}
        }
        Ok(parts.join("; "))
    }
}
