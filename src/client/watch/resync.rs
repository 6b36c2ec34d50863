//! Resync of a watch that has missed changes: compares the current content with what the watch has delivered. For that it
//! remembers the key of each delivered record, and the revision of its last write.
//!
//! A watch that did not start with the current content does not know which keys its reader has from elsewhere. Until it has
//! gone through the whole content once, a resync cannot report all deletions. It can always report writes, since each record
//! has the revision of its last write. The same holds if there are too many keys to remember: then all of them are dropped.

use std::collections::BTreeMap;

use meshstore_api::model::{
    presence::GraphChange,
    watch::{Change, Changed, NamespaceEvent, Target},
};

/// Estimated memory for a key in addition to its bytes.
const KEY_OVERHEAD_BYTES: usize = 64;

/// The keys and revisions of the records that a watch has delivered, up to a memory limit.
#[derive(Debug)]
pub(super) struct DeliveredKeys {
    /// The revision of the last write by key. `None` if there were too many keys to remember.
    keys: Option<BTreeMap<Box<str>, u64>>,
    /// Whether `keys` includes every key that the reader may have.
    has_all_keys: bool,
    bytes: usize,
    max_bytes: usize,
}

/// The state of a merge join of the current content with what was delivered, both in order of keys.
#[derive(Debug, Default)]
pub(super) struct Merge {
    /// Records that were written after this revision have not been delivered.
    since: u64,
    /// The last key of the content that was compared so far.
    last: Option<Box<str>>,
}

impl Merge {
    pub(super) fn since(since: u64) -> Self {
        Self { since, last: None }
    }

    /// Restarts the comparison, since the content is reread. Returns whether a part of it had already been compared.
    pub(super) fn restart(&mut self) -> bool {
        self.last.take().is_some()
    }
}

impl DeliveredKeys {
    /// `starts_with_content` says that the watch starts with the whole current content.
    pub(super) fn new(max_bytes: usize, starts_with_content: bool) -> Self {
        Self { keys: Some(BTreeMap::new()), has_all_keys: starts_with_content, bytes: 0, max_bytes }
    }

    /// Whether every key that the reader may have is known, so that all deletions can be reported.
    pub(super) fn is_complete(&self) -> bool {
        self.keys.is_some() && self.has_all_keys
    }

    /// Records changes that are delivered.
    pub(super) fn track(&mut self, changes: &[Change]) {
        for change in changes {
            if let Change::Namespace(NamespaceEvent::Cleared | NamespaceEvent::Deleted) = change {
                self.keys = Some(BTreeMap::new());
                self.bytes = 0;
                self.has_all_keys = true;
            }
            match (change.key(), change.mod_revision()) {
                (Some(key), Some(revision)) => self.insert(key, revision),
                (Some(key), None) => self.remove(key),
                (None, _) => {}
            }
        }
    }

    fn insert(&mut self, key: &str, revision: u64) {
        let Some(keys) = &mut self.keys else { return };
        if let Some(known) = keys.get_mut(key) {
            *known = revision;
            return;
        }
        keys.insert(key.into(), revision);
        self.bytes += key.len() + KEY_OVERHEAD_BYTES;
        if self.bytes > self.max_bytes {
            self.keys = None;
            self.bytes = 0;
            self.has_all_keys = false;
        }
    }

    fn remove(&mut self, key: &str) {
        if self.keys.as_mut().is_some_and(|keys| keys.remove(key).is_some()) {
            self.bytes -= key.len() + KEY_OVERHEAD_BYTES;
        }
    }

    /// Compares a part of the current content with what was delivered, and updates the delivered keys. Returns the
    /// records that differ, and a deletion for each delivered key that is missing from this part. `is_last` says that
    /// this is the last part.
    pub(super) fn difference(
        &mut self,
        merge: &mut Merge,
        target: &Target,
        records: Vec<Change>,
        is_last: bool,
    ) -> Vec<Change> {
        let mut changes = Vec::new();
        for record in records {
            let Some(key) = record.key().map(Box::<str>::from) else { continue };
            let Some(revision) = record.mod_revision() else { continue };
            self.report_deletions(merge, Some(&key), target, &mut changes);
            let delivered_revision = self.keys.as_ref().and_then(|keys| keys.get(&key).copied());
            // A known revision must be equal, not just lower: after a restore to another history a record may be older than the
            // one that was delivered.
            let is_undelivered = match delivered_revision {
                Some(delivered_revision) => delivered_revision != revision,
                None => self.has_all_keys || revision > merge.since,
            };
            if is_undelivered {
                changes.push(record);
            }
            self.insert(&key, revision);
            merge.last = Some(key);
        }
        if is_last {
            self.report_deletions(merge, None, target, &mut changes);
            self.has_all_keys = self.keys.is_some();
        }
        changes
    }

    /// Reports and forgets the delivered keys that the content skips before `next`.
    fn report_deletions(&mut self, merge: &Merge, next: Option<&str>, target: &Target, changes: &mut Vec<Change>) {
        for key in self.missing_keys(merge, next) {
            self.remove(&key);
            changes.push(deletion(target, key));
        }
    }

    /// The delivered keys between the last key that was compared and `next`. They are missing from the content.
    fn missing_keys(&self, merge: &Merge, next: Option<&str>) -> Vec<String> {
        use std::ops::Bound::{Excluded, Unbounded};
        let Some(keys) = &self.keys else { return Vec::new() };
        let from = merge.last.as_deref().map_or(Unbounded, Excluded);
        let until = next.map_or(Unbounded, Excluded);
        if merge.last.as_deref().zip(next).is_some_and(|(last, next)| last >= next) {
            return Vec::new();
        }
        keys.range::<str, _>((from, until)).map(|(key, _)| key.to_string()).collect()
    }
}

/// The deletion of a key. Its previous value is not known.
fn deletion(target: &Target, key: String) -> Change {
    fn deleted<T>(key: String) -> Changed<T> {
        Changed { key, now: None, before: None }
    }
    match target {
        Target::Messages(_) | Target::Mailbox { .. } => Change::Message(deleted(key)),
        Target::State(_) => Change::State(deleted(key)),
        Target::NodeStates(_) => Change::NodeState(deleted(key)),
        Target::Routes(_) => Change::Route(deleted(key)),
        Target::Config(_) => Change::Config(deleted(key)),
        Target::Graph { .. } => Change::Graph(GraphChange::removed(key)),
        Target::Documents { .. } => Change::Document { id: key, now: None, before: None },
        // The history of the topology has no keys and loses no entries, so there are no deletions in it.
        Target::Values { .. } | Target::Topology => Change::Value { key, now: None, before: None },
    }
}

#[cfg(test)]
pub(super) mod testing {
    use meshstore_api::model::mesh::Stored;

    use super::*;

    /// A record of the configuration that was written at a revision.
    pub(in super::super) fn record(key: &str, revision: u64) -> Change {
        let stored = Stored {
            value: "1".to_owned(),
            created_at_ms: 0,
            updated_at_ms: 0,
            create_revision: revision,
            mod_revision: revision,
            version: 1,
        };
        Change::Config(Changed { key: key.into(), now: Some(stored), before: None })
    }
}

#[cfg(test)]
mod tests {
    use meshstore_api::model::watch::Keys;

    use super::{testing::record, *};

    const TARGET: Target = Target::Config(Keys::All);

    fn summary(changes: &[Change]) -> Vec<(&str, Option<u64>)> {
        changes.iter().map(|change| (change.key().unwrap(), change.mod_revision())).collect()
    }

    #[test]
    fn a_difference_has_writes_and_deletions() {
        let mut delivered = DeliveredKeys::new(1 << 20, false);
        delivered.track(&[record("a", 1), record("c", 2), record("d", 3), record("e", 4), record("z", 5)]);
        delivered.track(&[deletion(&TARGET, "e".into())]);
        let mut merge = Merge::since(5);
        let part = vec![record("b", 6), record("c", 2)];
        let first = delivered.difference(&mut merge, &TARGET, part, false);
        assert_eq!(summary(&first), [("a", None), ("b", Some(6))]);
        let last = delivered.difference(&mut merge, &TARGET, vec![record("d", 7), record("f", 4)], true);
        assert_eq!(summary(&last), [("d", Some(7)), ("z", None)]);
        // The same content again: differences that were reported are not reported again.
        let content = || vec![record("b", 6), record("c", 2), record("d", 7), record("f", 4)];
        let repeated = delivered.difference(&mut Merge::since(5), &TARGET, content(), true);
        assert_eq!(summary(&repeated), []);
        // `f` existed before the watch began, but the comparisons went through the whole content, so its deletion is known.
        let deleted = delivered.difference(&mut Merge::since(5), &TARGET, vec![record("b", 6)], true);
        assert_eq!(summary(&deleted), [("c", None), ("d", None), ("f", None)]);
    }

    #[test]
    fn deletions_are_complete_only_after_the_whole_content() {
        let content = || vec![record("a", 1)];
        let mut without_content = DeliveredKeys::new(1 << 20, false);
        without_content.track(&[record("b", 7)]);
        assert!(!without_content.is_complete(), "its reader may have others from a list");
        assert_eq!(summary(&without_content.difference(&mut Merge::since(7), &TARGET, content(), true)), [("b", None)]);
        assert!(without_content.is_complete(), "all was gone through");
        let mut with_content = DeliveredKeys::new(1 << 20, true);
        with_content.difference(&mut Merge::default(), &TARGET, content(), true);
        assert!(with_content.is_complete());
    }

    #[test]
    fn after_a_restore_older_revisions_count_as_changes() {
        let mut delivered = DeliveredKeys::new(1 << 20, true);
        delivered.difference(&mut Merge::default(), &TARGET, vec![record("a", 1), record("k", 90)], true);
        delivered.track(&[record("k", 100), record("l", 101)]);
        // The cluster lost revisions 100 and 101.
        let restored =
            delivered.difference(&mut Merge::since(101), &TARGET, vec![record("a", 1), record("k", 90)], true);
        assert_eq!(summary(&restored), [("k", Some(90)), ("l", None)]);
    }

    #[test]
    fn initial_content_is_delivered_in_full() {
        let mut delivered = DeliveredKeys::new(1 << 20, false);
        let records = vec![record("a", 1), record("b", 2)];
        assert_eq!(delivered.difference(&mut Merge::default(), &TARGET, records.clone(), true), records);
    }

    #[test]
    fn beyond_the_memory_limit_only_writes_are_reported() {
        let mut delivered = DeliveredKeys::new(3 * (KEY_OVERHEAD_BYTES + 1), true);
        delivered.track(&[record("a", 1), record("b", 2), record("c", 3)]);
        delivered.track(&[deletion(&TARGET, "a".into()), record("d", 4)]);
        assert!(delivered.is_complete());
        delivered.track(&[record("e", 5)]);
        assert!(!delivered.is_complete());
        let difference =
            delivered.difference(&mut Merge::since(5), &TARGET, vec![record("b", 2), record("f", 6)], true);
        assert_eq!(summary(&difference), [("f", Some(6))]);
        assert!(!delivered.is_complete(), "it is let go for good");
        delivered.track(&[Change::Namespace(NamespaceEvent::Cleared)]);
        assert!(delivered.is_complete());
    }
}
