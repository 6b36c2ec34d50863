//! Deferred constraints, checked at the end of a transaction: unique entries, references (foreign keys) and the limits of scopes.

use meshstore_api::{
    error::Fault,
    model::{Entry, Key, Record, ReferenceMode, Refusal, ScopeId, keyspace},
};

use super::overlay::{Abort, DisplacedEntry, Overlay};
use crate::base::Base;

impl<B: Base> Overlay<'_, B> {
    /// The checks that must wait for the last operation: unique entries, references and limits of scopes.
    pub(crate) fn check_constraints(&mut self) -> Result<(), Abort> {
        for displaced in &self.displaced {
            let index = ScopeId::new(keyspace::UNIQUE, displaced.index);
            if self.is_live(index) && self.still_claims(displaced)? {
                let DisplacedEntry { index, entry_key, owner } = displaced.clone();
                return Err(Refusal::UniqueTaken { scope: index, entry: entry_key, owner }.into());
            }
        }
        // Each deletion has read all referrers of the records that it deleted, and has deleted the cascading ones. So a
        // referrer can remain only if its mode is `restrict`, or if it was written after the deletion.
        let mut written = self.changed_records.values().filter_map(|change| change.new.as_ref());
        let may_dangle = self.has_seen_restrict || written.any(|record| !record.references.is_empty());
        if may_dangle {
            self.for_each_changed_key(|overlay, record_key| {
                match overlay.changed_records.get(&record_key).and_then(|change| change.new.as_ref()) {
                    Some(record) => overlay.check_references(&record_key, record),
                    None => overlay.check_referrers(&record_key),
                }
            })?;
        }
        self.check_scopes().map_err(Abort::Refused)
    }

    fn still_claims(&self, displaced: &DisplacedEntry) -> Result<bool, Fault> {
        let claims = |record: &Record| {
            let same =
                |entry: &Entry| entry.unique && entry.scope == displaced.index && entry.key == displaced.entry_key;
            record.entries.iter().any(same)
        };
        Ok(match self.changed_records.get(&displaced.owner) {
            Some(change) => change.new.as_ref().is_some_and(claims),
            // The owner still has the entry, unless it was deleted or its scope was dropped.
            None => self.is_live(displaced.owner.scope()) && !self.has_changed(&displaced.owner)?,
        })
    }

    fn check_references(&self, referrer: &Key, record: &Record) -> Result<(), Abort> {
        for reference in &record.references {
            if !self.exists(&reference.key)? {
                let referrer = referrer.clone();
                let missing = reference.key.clone();
                return Err(Refusal::MissingReference { referrer, missing }.into());
            }
        }
        Ok(())
    }

    fn check_referrers(&self, deleted: &Key) -> Result<(), Abort> {
        let key = deleted.clone();
        match self.referrers(deleted, 1)?.pop() {
            None => Ok(()),
            Some((referrer, ReferenceMode::Restrict)) => Err(Refusal::Restricted { key, referrer }.into()),
            Some((referrer, ReferenceMode::Cascade)) => {
                Err(Refusal::MissingReference { referrer, missing: key }.into())
            }
        }
    }

    fn check_scopes(&self) -> Result<(), Refusal> {
        if self.scopes.values().any(Option::is_none) {
            for ((from, to), count) in &self.meta.links {
                let count = count.saturating_add_signed(self.links.get(&(*from, *to)).copied().unwrap_or(0));
                if count > 0 && !self.is_live(*to) && self.is_live(*from) {
                    return Err(Refusal::ScopeReferenced(*to, *from));
                }
            }
        }
        for (id, delta) in &self.deltas {
            let Some(scope) = self.scope(*id) else { continue };
            let settings = scope.settings;
            let after = scope.account.changed(delta, self.revision);
            let exceeds = |grew: bool, max: u64, current: u64| grew && max > 0 && current > max;
            if exceeds(delta.count > 0, settings.max_keys, after.count)
                || exceeds(delta.bytes > 0, settings.max_bytes, after.bytes)
            {
                return Err(Refusal::ScopeFull(*id));
            }
        }
        Ok(())
    }
}
