//! Which revision of the topology each node of a mesh has applied.
//!
//! Reports are blind writes to a record of their own, so they neither wait for changes of the topology nor delay them.
//! A report that a revision could *not* be applied replaces that record, and carries over the last applied revision. So
//! the node's next report clears the failure, and a node never has more than one record to be deleted with it.

use bytes::Bytes;
use meshstore_api::{
    Error, Result, limits,
    model::{
        Key, Reference, ReferenceMode, ScopeId, keyspace,
        presence::ApplyFailure,
        topology::{Applied, ItemKind, Node, Selector},
        transaction::{Compare, Operation, Put},
    },
};
use meshstore_core::View;
use meshstore_store::codec::{self, Kind};
use serde::{Deserialize, Serialize};

use super::{
    draft::{Draft, corrupt},
    item,
    read::identity_key,
};
use crate::{Write, check::check_name};

/// The reports of the nodes, by their ids.
pub(crate) const SCOPE: ScopeId = ScopeId::new(keyspace::APPLIED_REVISIONS, keyspace::NO_SCOPE);

/// What a node has reported. Frozen (kind `AppliedRevision`, version 1).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct AppliedRevision {
    pub(crate) revision: u64,
}

/// What a node has reported if it could not apply a revision. Frozen (kind `ApplyFailure`, version 1).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct FailedRevision {
    revision: u64,
    reason: String,
    /// The revision that it had applied before; 0 if there was none.
    applied_revision: u64,
    /// When it reported that, in milliseconds since 1970.
    applied_at_ms: u64,
}

/// What is known of a node's progress.
#[derive(Clone, Debug, PartialEq)]
pub struct Report {
    /// The revision that it has applied.
    pub applied: Applied,
    /// The revision that it could not apply, if that was its last report.
    pub failure: Option<ApplyFailure>,
    /// The revision of the record; 0 if there is none.
    mod_revision: u64,
}

fn key(node_id: &str) -> Key {
    SCOPE.key(node_id.as_bytes())
}

/// Stores the revision that a node has applied. Errors: `InvalidArgument`; `NotFound`.
pub fn report(node_id: &str, revision: u64) -> Result<Write> {
    put_owned_by_node(node_id, key(node_id), codec::encode(Kind::AppliedRevision, &AppliedRevision { revision }))
}

/// Stores that a node could not apply a revision, and why. Errors: `InvalidArgument`; `NotFound`.
pub(crate) fn report_failure(view: &View, node: &Node, revision: u64, reason: &str) -> Result<Write> {
    check_name("failure", reason, limits::FAILURE_BYTES)?;
    let Report { applied, mod_revision, .. } = read_report(view, node.clone())?;
    let failed = FailedRevision {
        revision,
        reason: reason.into(),
        applied_revision: applied.revision,
        applied_at_ms: applied.reported_at_ms,
    };
    let mut write = put_owned_by_node(&node.id, key(&node.id), codec::encode(Kind::ApplyFailure, &failed))?;
    write.guards.push(Compare::written_at(key(&node.id), mod_revision));
    Ok(write)
}

/// Checks that a reported revision exists. Errors: `InvalidArgument`.
pub fn check_reached(view: &View, revision: u64) -> Result<()> {
    if revision <= view.revision() {
        return Ok(());
    }
    let rule = format!("must be an existing revision; the newest is {}", view.revision());
    Err(Error::invalid("revision", revision.to_string(), rule))
}

/// Writes a record that is deleted together with its node. Errors: `InvalidArgument`; `NotFound`.
fn put_owned_by_node(node_id: &str, key: Key, value: impl Into<Bytes>) -> Result<Write> {
    let node = item::key(item::check_id("node_id", node_id, ItemKind::Node)?);
    let references = vec![Reference { key: node.clone(), mode: ReferenceMode::Cascade }];
    let put = Operation::Put { key, put: Put { references, ..Put::value(value) } };
    Ok(Write::if_exists(node, vec![put], item::missing(ItemKind::Node, node_id)))
}

/// What the selected nodes have applied, in order of their names. Errors: `InvalidArgument`; `NotFound` for the mesh or for a
/// given node.
pub fn progress(view: &View, selector: &Selector) -> Result<Vec<Applied>> {
    Ok(reports(view, selector)?.into_iter().map(|report| report.applied).collect())
}

/// Like [`progress`], but also returns the failures that the nodes have reported.
pub fn reports(view: &View, selector: &Selector) -> Result<Vec<Report>> {
    let draft = Draft::open_anyway(view)?;
    let mesh = draft.mesh(&selector.mesh_id)?;
    let mut nodes = match selector.node_ids.as_slice() {
        [] => draft.nodes_of(&mesh.id)?,
        ids => ids.iter().map(|id| draft.member("node_ids", &mesh.id, id)).collect::<Result<_>>()?,
    };
    if !selector.region_id.is_empty() {
        let region = draft.region(&selector.region_id)?;
        nodes.retain(|node| node.region_id.as_ref() == Some(&region.id));
    }
    nodes.sort_by(|a, b| a.name.cmp(&b.name));
    nodes.into_iter().map(|node| read_report(view, node)).collect()
}

fn read_report(view: &View, node: Node) -> Result<Report> {
    let key = key(&node.id);
    let mut applied = Applied { node_id: node.id, node_name: node.name, revision: 0, reported_at_ms: 0 };
    let Some(record) = view.record(&key)? else { return Ok(Report { applied, failure: None, mod_revision: 0 }) };
    let unreadable = |error| corrupt(view, &key, &error);
    let mut failure = None;
    if codec::kind(&record.value) == Some(Kind::ApplyFailure as u8) {
        let failed: FailedRevision = codec::decode(Kind::ApplyFailure, &record.value).map_err(unreadable)?;
        applied.revision = failed.applied_revision;
        applied.reported_at_ms = failed.applied_at_ms;
        failure = Some(ApplyFailure {
            node_id: applied.node_id.clone(),
            node_name: applied.node_name.clone(),
            revision: failed.revision,
            reason: failed.reason,
            reported_at_ms: record.updated_at_ms,
        });
    } else {
        let stored: AppliedRevision = codec::decode(Kind::AppliedRevision, &record.value).map_err(unreadable)?;
        applied.revision = stored.revision;
        applied.reported_at_ms = record.updated_at_ms;
    }
    Ok(Report { applied, failure, mod_revision: record.mod_revision })
}

/// Stores to which node of a mesh a storage node belongs. Errors: `InvalidArgument`; `NotFound`.
pub fn set_local_identity(storage_node: u64, node_id: &str) -> Result<Write> {
    if storage_node == 0 {
        return Err(Error::invalid("storage_node_id", "0", "must be the id of a storage node"));
    }
    put_owned_by_node(node_id, identity_key(storage_node), node_id.to_owned())
}
