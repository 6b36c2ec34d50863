//! Drops the expiry and referrer entries that the records of dropped scopes have left in other scopes. These entries
//! contain the keys of the dropped records.

use bytes::Bytes;
use meshstore_api::{
    Result,
    model::{ScopeId, key, transaction::Operation},
};
use meshstore_core::{View, sweep::SweepContext};

use super::Progress;

/// How many key-value pairs a step examines.
const STEP_PAIRS: usize = 256;

#[derive(Default)]
pub(super) struct Orphans {
    /// All pairs up to this one are clean.
    after: Option<Bytes>,
}

impl Orphans {
    pub(super) fn step(&mut self, context: &SweepContext<'_>, view: &View) -> Result<Progress> {
        let page = view.expiries_and_referrers(self.after.as_deref(), STEP_PAIRS)?;
        let Some((last, _)) = page.last() else { return Ok(Progress::Done) };
        let is_in_use = |scope: ScopeId| (context.account)(scope).count > 0;
        let orphans =
            page.iter().filter(|(pair, owner)| !is_in_use(*owner) && key::scope_of(pair).is_some_and(is_in_use));
        let pairs: Vec<Bytes> = orphans.map(|(pair, _)| pair.clone()).collect();
        if !pairs.is_empty() {
            return Ok(Progress::Write(vec![], vec![Operation::DropOrphans { pairs }]));
        }
        self.after = Some(last.clone());
        Ok(Progress::More)
    }
}
