//! Flap damping, as in routers: each time a link goes down, its penalty increases, and then decays exponentially. A
//! link with a high penalty stays down in the graph until the penalty is low again. Going down is never delayed.
//!
//! The penalties are stored separately from the link reports, so the flaps of a damped link wake no watcher.

use std::collections::BTreeMap;

use meshstore_api::{
    Result,
    model::{
        ScopeId, keyspace,
        presence::{Link, Links},
        transaction::{Compare, Operation},
    },
};
use meshstore_core::View;
use meshstore_store::codec;
use serde::{Deserialize, Serialize};

use super::links::differs_significantly;
use crate::Write;

pub(super) const SCOPE: ScopeId = ScopeId::new(keyspace::LINK_FLAPS, keyspace::NO_SCOPE);
const HALF_LIFE_MS: f64 = 15_000.0;
/// A link is damped above this penalty, which takes at least five flaps.
const DAMP_ABOVE: f64 = 4.0;
const REUSE_BELOW: f64 = 2.0;
/// Two half-lives above [`REUSE_BELOW`], which bounds the time for which a stable link stays damped.
const MAX_PENALTY: f64 = 8.0;
const FORGET_BELOW: f64 = 0.1;

/// The damping state of a link. Frozen; the record maps the names of peers to these.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
struct Flap {
    penalty: f64,
    /// The log time at which the link had this penalty.
    at_ms: u64,
    is_damped: bool,
    /// The last report, if the link is damped and was reported as up.
    withheld: Option<Withheld>,
}

/// Frozen.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
struct Withheld {
    latency_us: Option<u32>,
    loss: f64,
}

impl From<Withheld> for Link {
    fn from(Withheld { latency_us, loss }: Withheld) -> Self {
        Self { up: true, latency_us, loss }
    }
}

impl Flap {
    fn penalty_at(&self, now_ms: u64) -> f64 {
        self.penalty * (-(now_ms.saturating_sub(self.at_ms) as f64) / HALF_LIFE_MS).exp2()
    }
}

/// The flaps of the links of one node.
#[derive(Default)]
pub(super) struct Flaps {
    by_peer: BTreeMap<String, Flap>,
    /// The stored state, to detect changes.
    stored: BTreeMap<String, Flap>,
    mod_revision: u64,
}

impl Flaps {
    pub(super) fn read(view: &View, node_id: &str) -> Result<Self> {
        let key = SCOPE.key(node_id.as_bytes());
        let Some(record) = view.record(&key)? else { return Ok(Self::default()) };
        let stored: BTreeMap<_, _> = super::decode_payload(view, &key, &record)?;
        Ok(Self { by_peer: stored.clone(), stored, mod_revision: record.mod_revision })
    }

    /// Records a report, and returns the link state to publish in the graph. `published` is the state that the graph
    /// has now. `now_ms` is the current log time.
    pub(super) fn filter(&mut self, peer: &str, published: Option<&Link>, reported: Link, now_ms: u64) -> Link {
        let was_damped = self.by_peer.get(peer).is_some_and(|flap| flap.is_damped);
        let withheld = self.by_peer.get(peer).and_then(|flap| flap.withheld).map(Link::from);
        if !reported.up && withheld.as_ref().or(published).is_some_and(|last| last.up) {
            let flap = self.by_peer.entry(peer.into()).or_default();
            let penalty = (flap.penalty_at(now_ms) + 1.0).min(MAX_PENALTY);
            *flap = Flap { penalty, at_ms: now_ms, is_damped: was_damped || penalty > DAMP_ABOVE, withheld: None };
        }
        let Some(flap) = self.by_peer.get_mut(peer).filter(|_| was_damped) else { return reported };
        if reported.up && withheld.is_none_or(|withheld| differs_significantly(&withheld, &reported)) {
            flap.withheld = Some(Withheld { latency_us: reported.latency_us, loss: reported.loss });
        }
        published.copied().unwrap_or_else(Link::down)
    }

    /// Ends the damping of the links that have been stable for long enough, and returns their withheld reports.
    pub(super) fn release(&mut self, now_ms: u64) -> Links {
        let mut released = Links::new();
        for (peer, flap) in self.by_peer.iter_mut().filter(|(_, flap)| flap.penalty_at(now_ms) <= REUSE_BELOW) {
            flap.is_damped = false;
            released.extend(flap.withheld.take().map(|link| (peer.clone(), link.into())));
        }
        self.by_peer.retain(|_, flap| flap.penalty_at(now_ms) >= FORGET_BELOW);
        released
    }

    /// The peers whose links are reported as up, but shown as down.
    pub(super) fn damped_peers(self) -> Vec<String> {
        self.by_peer.into_iter().filter_map(|(peer, flap)| flap.withheld.map(|_| peer)).collect()
    }

    pub(super) fn has_changed(&self) -> bool {
        self.by_peer != self.stored
    }

    /// Extends `write` to store the changed flaps, with a guard that the stored ones have not changed.
    pub(super) fn add_to(self, write: &mut Write, node_id: &str) {
        let key = SCOPE.key(node_id.as_bytes());
        write.guards.push(Compare::written_at(key.clone(), self.mod_revision));
        if self.has_changed() {
            write.transaction.then.push(match self.by_peer.is_empty() {
                true => Operation::Delete { key },
                false => super::put_with_presence(SCOPE, node_id, codec::encode_payload(&self.by_peer)),
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// How often the graph changes during 100 flaps with this period.
    fn changes(flaps: &mut Flaps, period_ms: u64) -> usize {
        let mut published = Link::up();
        let mut changes = 0;
        for (step, reported) in (0..200).zip([Link::down(), Link::up()].into_iter().cycle()) {
            let now_ms = step * period_ms / 2;
            assert!(flaps.release(now_ms).is_empty());
            let next = flaps.filter("b", Some(&published), reported, now_ms);
            assert!(reported.up || !next.up, "down is never withheld");
            changes += usize::from(next != published);
            published = next;
        }
        changes
    }

    #[test]
    fn only_frequent_flaps_are_damped() {
        assert_eq!([0, 1_000, 60_000].map(|period_ms| changes(&mut Flaps::default(), period_ms)), [9, 9, 200]);
    }

    #[test]
    fn a_stable_link_returns_within_two_half_lives() {
        let mut flaps = Flaps::default();
        changes(&mut flaps, 0);
        assert_eq!(flaps.release(29_000), Links::new());
        assert_eq!(flaps.release(30_000), [("b".into(), Link::up())].into());
        flaps.release(100_000);
        assert!(flaps.by_peer.is_empty());
    }

    #[test]
    fn a_flap_has_exactly_these_bytes() {
        let withheld = Some(Withheld { latency_us: Some(7), loss: 0.0 });
        let bytes = codec::encode_payload(&Flap { penalty: 2.0, at_ms: 9, is_damped: true, withheld });
        assert_eq!(bytes, b"\0\0\0\0\0\0\0\x40\x09\x01\x01\x01\x07\0\0\0\0\0\0\0\0");
    }
}
