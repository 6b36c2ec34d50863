//! The leader's observation of instances: one that has stopped asking for mail, or has lost its grant, is marked in its engine's record.
//!
//! The mark is for `resolve`, DNS and operators. Mail hardly needs it, since only instances that ask get any; a marked one just loses the
//! head start that the nearest instance has.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use meshstore_api::{
    Result,
    model::{millis, service::Service, transaction::Compare},
};
use meshstore_core::{
    View,
    sweep::{Step, Sweep, SweepContext},
};

use super::engine::{self, Problem, StoredEngine};
use crate::{
    Write,
    topology::{address, item},
};

/// An engine that has asked for no mail for this long is stalled. Clients take less to find a new leader.
pub(super) const STALL: Duration = Duration::from_secs(5);
const PAUSE_MS: u64 = 500;

/// What the leader knows beyond the replicated state.
pub trait Consumers: Send {
    /// How long ago a consumer of a mailbox last asked this node for mail, if one has.
    fn silence(&self, mailbox: &str) -> Option<Duration>;
    /// Whether all nodes can read the marks.
    fn is_upgraded(&self) -> bool;
}

/// The sweep that marks and clears the problems of instances.
pub struct Degradation<C> {
    consumers: C,
    /// When this node began to observe, in milliseconds since 1970.
    began_at_ms: Option<u64>,
}

/// A running engine that advertises services.
struct Advertiser {
    node_id: String,
    engine: StoredEngine,
    /// The revision of the engine's record.
    revision: u64,
}

impl<C: Consumers> Degradation<C> {
    /// The sweep.
    pub fn new(consumers: C) -> Self {
        Self { consumers, began_at_ms: None }
    }

    /// The write for the first engine whose problems have changed. A transaction may write only one engine's record.
    fn decide(&self, view: &View, wall_ms: u64) -> Result<Option<Write>> {
        for advertiser in advertisers(view)?.iter() {
            let Advertiser { node_id, engine, revision } = advertiser;
            let problems = self.problems(view, advertiser, wall_ms)?;
            if problems != engine.problems {
                let guard = Compare::written_at(engine::SCOPE.key(node_id.as_bytes()), *revision);
                let engine = StoredEngine { problems, ..engine.clone() };
                return Ok(Some(Write::guarded(vec![guard], vec![engine.put(node_id)])));
            }
        }
        Ok(None)
    }

    fn problems(&self, view: &View, advertiser: &Advertiser, wall_ms: u64) -> Result<BTreeMap<String, Problem>> {
        let engine = &advertiser.engine;
        let mut problems = engine.denials(view)?;
        if engine.has_handler && self.is_stalled(view, advertiser, wall_ms)? {
            for Service { name, .. } in engine.offered() {
                problems.entry(name).or_insert(Problem::Stalled);
            }
        }
        Ok(problems)
    }

    fn is_stalled(&self, view: &View, Advertiser { node_id, engine, .. }: &Advertiser, wall_ms: u64) -> Result<bool> {
        let address = address::stored(view, node_id)?.unwrap_or_default();
        if self.consumers.silence(&address).is_some_and(|silence| silence < STALL) {
            return Ok(false);
        }
        let was_stalled = engine.problems.values().any(|problem| *problem == Problem::Stalled);
        let joined_at_ms = super::find(view, node_id)?.map(|presence| presence.since_ms);
        let observed_since_ms = joined_at_ms.max(self.began_at_ms).unwrap_or(wall_ms);
        Ok(was_stalled || wall_ms >= observed_since_ms + millis(STALL))
    }
}

/// The engines that have services. They are read again only after one of them has changed.
fn advertisers(view: &View) -> Result<Arc<Vec<Advertiser>>> {
    view.derived(&engine::SCOPE.key(b"\0advertisers"), || {
        let (mut advertisers, mut bytes) = (Vec::new(), 0);
        super::for_each_record(view, engine::SCOPE, |key, record| {
            let engine = StoredEngine::decode(view, key, record)?;
            if !engine.services().is_empty() {
                bytes += size_of::<Advertiser>() + 2 * record.value.len();
                advertisers.push(Advertiser { node_id: item::id_of(key), engine, revision: record.mod_revision });
            }
            Ok(())
        })?;
        Ok((advertisers, bytes))
    })
}

impl<C: Consumers> Sweep for Degradation<C> {
    fn step(&mut self, context: &SweepContext<'_>) -> Result<Step> {
        self.began_at_ms.get_or_insert(context.wall_ms);
        if (context.account)(engine::SCOPE).count == 0 || !self.consumers.is_upgraded() {
            return Ok(Step::Rest(PAUSE_MS));
        }
        let write = self.decide(&(context.view)()?, context.wall_ms)?;
        Ok(write.map_or(Step::Rest(PAUSE_MS), Step::from))
    }

    fn begin_anew(&mut self) {
        self.began_at_ms = None;
    }
}
