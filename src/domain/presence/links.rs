//! Link reports: what a node that is present observes about its links to others.
//!
//! All reports of a node are one record. So a node's presence ends with a fixed number of deletions, and a call that reports several
//! links is one change for watchers.
//!
//! Engines report periodically, and measurements never repeat exactly. Each stored report is sent to every engine that
//! watches the paths, so a report that differs little from the stored one is dropped. Reports are compared with the
//! stored one, not with the last one received, so a slow drift is stored once it adds up.

use std::collections::BTreeMap;

use meshstore_api::{
    Error, Result, limits,
    model::{
        Key, Record, ScopeId, keyspace,
        presence::{Link, Links},
        topology::{ItemKind, Node},
        transaction::{Compare, Operation},
    },
};
use meshstore_core::View;
use meshstore_store::codec::{self, Kind};
use serde::{Deserialize, Serialize};

use super::{Reporter, damping::Flaps};
use crate::{
    Write,
    check::{check_count, check_name},
    topology::{item, read::node_id_in_mesh},
};

pub(super) const SCOPE: ScopeId = ScopeId::new(keyspace::LINK_REPORTS, keyspace::NO_SCOPE);
/// A change of latency is not stored if it is at most the stored latency divided by this.
const LATENCY_TOLERANCE_DIVISOR: u32 = 10;
/// The minimum tolerance for latency changes, in microseconds, since a tenth of a very short latency is noise.
const LATENCY_TOLERANCE_US: u32 = 100;
/// A change of the loss rate up to this much is not stored.
const LOSS_TOLERANCE: f64 = 0.01;

/// The link reports of a node. Frozen (kind `LinkReports`, version 1).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct StoredReports {
    /// Stored here for watches, which decode the record without reading its node.
    mesh_id: String,
    /// By the name of the peer.
    links: BTreeMap<String, StoredLink>,
}

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
struct StoredLink {
    up: bool,
    latency_us: Option<u32>,
    loss: f64,
}

/// The link reports of a node, as read.
#[derive(Default)]
pub(super) struct Reports {
    pub(super) mesh_id: String,
    pub(super) links: Links,
    /// 0 if the node has none.
    mod_revision: u64,
}

/// The result of handling a report.
#[derive(Debug)]
pub struct Reported {
    /// `None` if nothing has to be stored.
    pub write: Option<Write>,
    /// The peers that are not in the mesh, and were left out.
    pub unknown_peers: Vec<String>,
}

pub(super) fn key(node_id: &str) -> Key {
    SCOPE.key(node_id.as_bytes())
}

pub(super) fn decode(view: &View, key: &Key, record: &Record) -> Result<Reports> {
    let StoredReports { mesh_id, links } = super::decode(view, Kind::LinkReports, key, record)?;
    let links =
        links.into_iter().map(|(peer, StoredLink { up, latency_us, loss })| (peer, Link { up, latency_us, loss }));
    Ok(Reports { mesh_id, links: links.collect(), mod_revision: record.mod_revision })
}

pub(super) fn read(view: &View, node_id: &str) -> Result<Reports> {
    let key = key(node_id);
    view.record(&key)?.map_or_else(|| Ok(Reports::default()), |record| decode(view, &key, &record))
}

/// Adds reports to those of a node, and damps links that flap. `now_ms` is the current log time.
///
/// Errors: `InvalidArgument`; `Fenced`; `NotFound` for the node or its presence, and if no peer is in the mesh; `Refused` if the node
/// would have too many reports.
pub fn report(view: &View, reporter: &Reporter, reported: &Links, now_ms: u64) -> Result<Reported> {
    check(&reporter.node, reported)?;
    let node = reporter.check(view)?;
    if node.name != reporter.node {
        check(&node.name, reported)?;
    }
    let presence = super::find(view, &node.id)?.ok_or_else(|| reporter.not_present())?;
    let mut known = Links::new();
    let mut unknown_peers = Vec::new();
    for (peer, link) in reported {
        if is_in_mesh_of(view, &node, peer)? {
            known.insert(peer.clone(), effective(*link));
        } else {
            unknown_peers.push(peer.clone());
        }
    }
    if !reported.is_empty() && known.is_empty() {
        return Err(item::missing(ItemKind::Node, &unknown_peers.join(", ")));
    }
    let stored = read(view, &node.id)?;
    let mut write = Write::guarded(vec![super::guard(&node.id, presence.token)], Vec::new());
    let mut flaps = Flaps::read(view, &node.id)?;
    for (peer, link) in &mut known {
        *link = flaps.filter(peer, stored.links.get(peer), *link, now_ms);
    }
    flaps.add_to(&mut write, &node.id);
    stored.update(view, &mut write, &node, known)?;
    Ok(Reported { write: Some(write).filter(|write| !write.transaction.then.is_empty()), unknown_peers })
}

impl Reports {
    /// Extends `write` to store the new reports that differ significantly from these.
    pub(super) fn update(mut self, view: &View, write: &mut Write, node: &Node, mut new: Links) -> Result<()> {
        write.guards.push(Compare::written_at(key(&node.id), self.mod_revision));
        new.retain(|peer, link| self.links.get(peer).is_none_or(|stored| differs_significantly(stored, link)));
        if !new.is_empty() {
            self.links.append(&mut new);
            write.transaction.then.push(put(view, node, self.links)?);
        }
        Ok(())
    }
}

/// A link with 100% loss counts as down.
pub(super) fn effective(link: Link) -> Link {
    Link { up: link.up && link.loss < 1.0, ..link }
}

pub(super) fn check(own_name: &str, reported: &Links) -> Result<()> {
    check_count("links", reported.len(), limits::LINK_REPORTS)?;
    for (peer, link) in reported {
        check_name("links.peer", peer, limits::ID_BYTES)?;
        if peer == own_name {
            return Err(Error::invalid("links.peer", peer, "must be another node than the one that reports"));
        }
        if !(0.0..=1.0).contains(&link.loss) {
            return Err(Error::invalid("links.loss", link.loss.to_string(), "must be from 0 to 1"));
        }
    }
    Ok(())
}

fn is_in_mesh_of(view: &View, node: &Node, peer: &str) -> Result<bool> {
    Ok(node_id_in_mesh(view, &node.mesh_id, peer)?.is_some())
}

pub(super) fn differs_significantly(stored: &Link, reported: &Link) -> bool {
    let latency_differs = match (stored.latency_us, reported.latency_us) {
        (Some(stored), Some(reported)) => {
            stored.abs_diff(reported) > (stored / LATENCY_TOLERANCE_DIVISOR).max(LATENCY_TOLERANCE_US)
        }
        (stored, reported) => stored != reported,
    };
    stored.up != reported.up || latency_differs || (stored.loss - reported.loss).abs() > LOSS_TOLERANCE
}

/// Stores the reports, without those about peers that have left the mesh.
pub(super) fn put(view: &View, node: &Node, links: Links) -> Result<Operation> {
    let mut stored = StoredReports { mesh_id: node.mesh_id.clone(), links: BTreeMap::new() };
    for (peer, Link { up, latency_us, loss }) in links {
        if is_in_mesh_of(view, node, &peer)? {
            stored.links.insert(peer, StoredLink { up, latency_us, loss });
        }
    }
    if stored.links.len() > limits::LINK_REPORTS {
        return Err(Error::Refused(format!(
            "node {} would have link reports about {} peers, of {} allowed: report only its neighbours; joining again \
             removes all its reports",
            node.name,
            stored.links.len(),
            limits::LINK_REPORTS
        )));
    }
    Ok(super::put_with_presence(SCOPE, &node.id, codec::encode(Kind::LinkReports, &stored)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_large_differences_are_stored() {
        let at = |latency_us| Link { latency_us: Some(latency_us), ..Link::up() };
        assert!(!differs_significantly(&at(7_000), &at(7_700)) && !differs_significantly(&at(7_000), &at(6_300)));
        assert!(differs_significantly(&at(7_000), &at(7_701)) && differs_significantly(&at(7_000), &at(6_299)));
        assert!(!differs_significantly(&at(50), &at(150)) && differs_significantly(&at(50), &at(151)));
        assert!(differs_significantly(&at(0), &Link::up()) && differs_significantly(&Link::up(), &at(0)));
        assert!(
            !differs_significantly(&Link::up(), &Link::up().loss(0.01))
                && differs_significantly(&Link::up(), &Link::up().loss(0.02))
        );
        assert!(differs_significantly(&Link::up(), &Link::down()));
    }
}
