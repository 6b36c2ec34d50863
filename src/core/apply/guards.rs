//! Optimistic concurrency control: checks that the state on which a proposal was based has not changed.
//!
//! The proposals of a log entry often have the same guards, such as the guard on their namespace's settings. A guard on
//! a record is not evaluated again if it held for the previous proposal, and nothing in the record's scope has changed
//! since.

use meshstore_api::{
    error::Fault,
    model::{ScopeId, keyspace, proposal::Guards, transaction::Compare},
};

use super::overlay::Overlay;
use crate::base::Base;

/// Guards that held at a revision.
#[derive(Clone, Copy, Default)]
pub(super) struct HeldGuards<'a> {
    pub(super) compares: &'a [Compare],
    pub(super) revision: u64,
}

impl<B: Base> Overlay<'_, B> {
    pub(super) fn guards_hold(&mut self, guards: &Guards, held: HeldGuards<'_>) -> Result<bool, Fault> {
        let security = self.scope(ScopeId::new(keyspace::SECURITY, keyspace::NO_SCOPE));
        if security.map_or(0, |scope| scope.account.last_revision) != guards.security_revision {
            return Ok(false);
        }
        for (scope, incarnation) in &guards.incarnations {
            if self.scope(*scope).is_none_or(|scope| scope.incarnation != *incarnation) {
                return Ok(false);
            }
        }
        for (position, compare) in guards.compares.iter().enumerate() {
            let still_holds =
                held.compares.get(position) == Some(compare) && self.is_unchanged_since(compare, held.revision);
            if !still_holds && !self.holds(compare)? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Whether a compare is certain to have the result that it had at a revision.
    fn is_unchanged_since(&self, compare: &Compare, revision: u64) -> bool {
        // `last_revision` advances with every change that readers can see, and these compares depend on nothing else.
        let (Compare::Exists { key, .. } | Compare::Number { key, .. } | Compare::Value { key, .. }) = compare else {
            return false;
        };
        self.scope(key.scope()).is_some_and(|scope| scope.account.last_revision <= revision)
    }
}
