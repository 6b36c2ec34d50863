//! Which revision of the topology a running engine has applied.
//!
//! The leader routes and resolves for an engine that keeps no copy of the graph. Such an engine has nothing to apply, so it is
//! current for as long as it is present, without a watch or a write. An engine with a copy reports the revision of that copy, and is
//! current while no node or route has changed since.
//!
//! A program that reports by itself ([`applied`]) may do more with a revision than its runner knows of. So its reports have a record
//! of their own, which takes precedence, also after a restart.

use meshstore_api::{
    Result,
    model::{
        Key,
        presence::PresenceInfo,
        topology::{Applied, Selector},
        transaction::{Operation, Put},
    },
};
use meshstore_core::View;
use meshstore_store::codec::{self, Kind};

use super::{Reporter, engine};
use crate::{
    Write,
    topology::{
        applied::{self, AppliedRevision, Report},
        history,
    },
};

fn key(node_id: &str) -> Key {
    applied::SCOPE.key(format!("graph/{node_id}").as_bytes())
}

/// The operation that stores the revision of an engine's copy of the graph, until the node is absent.
pub(super) fn put_graph_revision(node_id: &str, revision: u64) -> Operation {
    let value = codec::encode(Kind::AppliedRevision, &AppliedRevision { revision });
    let references = vec![super::cascade(super::key(node_id))];
    Operation::Put { key: key(node_id), put: Put { references, ..Put::value(value) } }
}

/// Stores the revision of an engine's copy of the graph. Errors: `InvalidArgument`; `NotFound`; `Fenced`.
pub fn report_graph_revision(view: &View, reporter: &Reporter, revision: u64) -> Result<Write> {
    let node = reporter.check(view)?;
    let presence = super::find(view, &node.id)?.ok_or_else(|| reporter.not_present())?;
    applied::check_reached(view, revision)?;
    Ok(Write::guarded(vec![super::guard(&node.id, presence.token)], vec![put_graph_revision(&node.id, revision)]))
}

/// Like [`applied::reports`], but with the progress of the running engines whose programs do not report by themselves.
pub fn reports(view: &View, selector: &Selector) -> Result<Vec<Report>> {
    let mut reports = applied::reports(view, selector)?;
    let graph_changed_at = history::last_graph_change_of(view, &selector.mesh_id)?;
    for Report { applied, failure, .. } in &mut reports {
        if applied.revision == 0
            && failure.is_none()
            && engine::is_running(view, &applied.node_id)?
            && let Some(presence) = super::find(view, &applied.node_id)?
        {
            *applied = progress(view, presence, graph_changed_at)?;
        }
    }
    Ok(reports)
}

fn progress(view: &View, presence: PresenceInfo, graph_changed_at: u64) -> Result<Applied> {
    let PresenceInfo { node_id, node_name, token, since_ms, .. } = presence;
    let key = key(&node_id);
    // A process that replaces another overwrites the presence, which leaves the report of the earlier one in place.
    let Some(record) = view.record(&key)?.filter(|record| record.mod_revision >= token) else {
        return Ok(Applied { node_id, node_name, revision: view.revision(), reported_at_ms: since_ms });
    };
    let copy: AppliedRevision = super::decode(view, Kind::AppliedRevision, &key, &record)?;
    let is_current = copy.revision >= graph_changed_at.max(token);
    let revision = if is_current { view.revision() } else { copy.revision };
    Ok(Applied { node_id, node_name, revision, reported_at_ms: record.updated_at_ms })
}
