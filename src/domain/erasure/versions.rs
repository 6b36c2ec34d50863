//! The erasure stage that drops old versions of the values and attributes in key-value namespaces. Like compaction in
//! etcd, it keeps what reads at the cutoff revision, [`Erasure::until`], or later need.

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

/// The position of the scan for old versions. It is kept in memory only.
#[derive(Default)]
pub(super) struct OlderVersions {
    /// The remaining scopes, processed from the end; `None` before the first step.
    scopes: Option<Vec<ScopeId>>,
    /// In the current scope, keys up to and including this one have no versions left to drop.
    after: Option<Key>,
}

impl OlderVersions {
    /// Scans the next batch of keys, and returns a write that drops their old versions, if there are any to drop.
    pub(super) fn step(&mut self, context: &SweepContext<'_>, view: &View, erasure: &Erasure) -> Result<Progress> {
        let scopes = match &mut self.scopes {
            Some(scopes) => scopes,
            None => self.scopes.insert(namespace::all_scopes(view)?),
        };
        // Skip scopes that the erasure was told to keep, and those that have no old versions.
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
            // The floor makes reads before the cutoff fail instead of finding nothing. The position does not advance,
            // so the next step scans these keys again, and retries the write if it was lost.
            operations.push(put_floor(scope, erasure.until()));
            return Ok(Progress::Write(vec![], operations));
        }
        // `last` is `None` once the scope has no more keys.
        scopes.pop_if(|_| last.is_none());
        self.after = last;
        Ok(Progress::More)
    }
}

/// The revision up to which a key's `versions` (oldest first) can be dropped without affecting reads at `until` or
/// later; `None` if none can be dropped.
fn last_replaced(view: &View, key: &Key, versions: &[Version], until: u64) -> Result<Option<u64>> {
    let mut earlier: Vec<&Version> = versions.iter().filter(|version| version.revision() <= until).collect();
    if view.record(key)?.is_none_or(|current| current.mod_revision > until) {
        // Unless it is a deletion, the last of these versions was the key's value at `until`, so it stays.
        earlier.pop_if(|last| matches!(last, Version::Record(_)));
    }
    Ok(earlier.last().map(|version| version.revision()))
}
