//! Drops the older versions that namespaces keep of their values and attributes.

use meshstore_api::{
    Result,
    model::{Key, ScopeId, keyspace, transaction::Operation},
};
use meshstore_core::{View, sweep::SweepContext, view::Version};

use super::{Erasure, Progress, put_floor};
use crate::kv::namespace;

/// Max keys that a step examines.
const STEP_KEYS: usize = 128;
/// A step ends once it has read this many bytes of versions.
const STEP_BYTES: usize = 4 << 20;

#[derive(Default)]
pub(super) struct OlderVersions {
    /// The remaining scopes, processed from the end; `None` before the first step.
    scopes: Option<Vec<ScopeId>>,
    /// In the current scope, all keys up to this one are clean.
    after: Option<Key>,
}

impl OlderVersions {
    pub(super) fn step(&mut self, context: &SweepContext<'_>, view: &View, erasure: &Erasure) -> Result<Progress> {
        let scopes = match &mut self.scopes {
            Some(scopes) => scopes,
            None => self.scopes.insert(namespace::all_scopes(view)?),
        };
        let is_clean = |scope: &mut ScopeId| {
            erasure.retains(*scope) || (context.account)(ScopeId::new(keyspace::HISTORY, scope.scope)).count == 0
        };
        while scopes.pop_if(is_clean).is_some() {}
        let Some(&scope) = scopes.last() else { return Ok(Progress::Done) };
        let mut last = self.after.clone().filter(|after| after.scope() == scope);
        let mut operations = Vec::new();
        let mut bytes = 0;
        for _ in 0..STEP_KEYS {
            last = view.next_key_with_versions(scope, last.as_ref())?;
            let Some(key) = &last else { break };
            let versions = view.versions(key)?;
            let until = last_replaced(view, key, &versions, erasure.until())?;
            operations.extend(until.map(|until| Operation::DropVersions { key: key.clone(), until }));
            bytes += versions.into_iter().filter_map(Version::record).map(|record| record.value.len()).sum::<usize>();
            if bytes >= STEP_BYTES {
                break;
            }
        }
        if !operations.is_empty() {
            operations.push(put_floor(scope, erasure.until()));
            return Ok(Progress::Write(vec![], operations));
        }
        scopes.pop_if(|_| last.is_none());
        self.after = last;
        Ok(Progress::More)
    }
}

/// The revision of the newest version that no read at `until` or later needs.
fn last_replaced(view: &View, key: &Key, versions: &[Version], until: u64) -> Result<Option<u64>> {
    let mut earlier: Vec<&Version> = versions.iter().filter(|version| version.revision() <= until).collect();
    if view.record(key)?.is_none_or(|current| current.mod_revision > until) {
        // This version was the current value at `until`, so it stays.
        earlier.pop_if(|last| matches!(last, Version::Record(_)));
    }
    Ok(earlier.last().map(|version| version.revision()))
}
