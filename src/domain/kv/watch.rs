//! Watching the values of a namespace.
//!
//! A namespace is watched by name. Its record says in which scopes its values are stored, so the record is watched, too. When the
//! namespace is cleared, or deleted and created again, the watch continues in the new scopes from that revision on.

use meshstore_api::{
    Error, Result,
    model::{
        Key, Record, ScopeId,
        keyspace::{self, NO_SCOPE},
        kv::Entry,
        watch::{Change, Keys, NamespaceEvent},
    },
};

use meshstore_core::{Commit, Interest, View};

use super::{
    check_key, decode,
    namespace::{self, Namespace, check_name, record_key},
    with_attributes,
};
use crate::watch_filter::{Filter, Part};

const NAMESPACES: ScopeId = ScopeId::new(keyspace::NAMESPACES, NO_SCOPE);

/// A watched namespace, as of the watch's position.
#[derive(Debug)]
pub(crate) struct WatchedNamespace {
    name: String,
    /// The key of the namespace's record.
    record_key: Key,
    include_attributes: bool,
    current: Option<Namespace>,
}

/// A record before and after a transaction.
type OldAndNew<'a> = (&'a Option<Record>, &'a Option<Record>);

impl WatchedNamespace {
    /// Prepares a watch on a namespace. Errors: `InvalidArgument` for a malformed name or key.
    pub(crate) fn open(name: &str, keys: &Keys, include_attributes: bool) -> Result<Self> {
        if let Keys::One(key) = keys {
            check_key(key)?;
        }
        let name = check_name(name)?;
        Ok(Self { name: name.into(), record_key: record_key(name), include_attributes, current: None })
    }

    /// The scope of the namespace definitions.
    pub(crate) fn definition_scope(&self) -> ScopeId {
        NAMESPACES
    }

    pub(crate) fn scopes(&self) -> Vec<ScopeId> {
        let mut scopes = vec![NAMESPACES];
        scopes.extend(self.current.as_ref().map(Namespace::values));
        scopes.extend(self.current.as_ref().filter(|_| self.include_attributes).map(Namespace::attributes));
        scopes
    }

    /// The namespace's record, and the watched keys in its scopes.
    pub(crate) fn interests(&self, filter: &Filter) -> Vec<Interest> {
        let content_scopes = self.scopes().into_iter().filter(|scope| *scope != NAMESPACES);
        content_scopes.map(|scope| filter.interest(scope)).chain([Interest::Key(self.record_key.clone())]).collect()
    }

    /// Loads the namespace's definition from a view.
    pub(crate) fn resolve(&mut self, view: &View) -> Result<()> {
        self.current = Namespace::find(view, &self.name)?;
        Ok(())
    }

    /// If a transaction changes the namespace's record, loads the definition from before that change and returns true.
    pub(crate) fn resolve_before(&mut self, view: &View, commit: &Commit) -> Result<bool> {
        for change in &commit.changes {
            if let meshstore_core::Change::Record { key, old, .. } = change
                && *key == self.record_key
            {
                self.current = self.decode_namespace(view, old)?;
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn decode_namespace(&self, view: &View, record: &Option<Record>) -> Result<Option<Namespace>> {
        record.clone().map(|record| namespace::decode(view, &self.name, record)).transpose()
    }

    /// Whether a changed record may concern the watcher. A change of attributes is reported with the value if the transaction
    /// changes both.
    pub(crate) fn selects(&self, key: &Key, filter: &Filter, commit: &Commit) -> bool {
        if *key == self.record_key {
            return true;
        }
        let Some(namespace) = &self.current else { return false };
        let name = key.user_bytes();
        if key.scope() == namespace.values() {
            return filter.selects(&name);
        }
        self.include_attributes
            && key.scope() == namespace.attributes()
            && filter.selects(&name)
            && find_change(commit, &namespace.values().key(&name)).is_none()
    }

    /// The record whose change is reported together with that of `key`: the attributes of a value, or the reverse.
    pub(crate) fn counterpart(&self, key: &Key) -> Option<Key> {
        let namespace = self.current.as_ref().filter(|_| self.include_attributes)?;
        let other = match key.scope() {
            scope if scope == namespace.values() => namespace.attributes(),
            scope if scope == namespace.attributes() => namespace.values(),
            _ => return None,
        };
        Some(other.key(&key.user_bytes()))
    }

    /// Translates the change of a record into a change event. If the namespace itself changes, the watch follows it.
    pub(crate) fn decode_change(
        &mut self,
        view: &View,
        key: &Key,
        old: &Option<Record>,
        new: &Option<Record>,
        commit: &Commit,
        include_previous: bool,
    ) -> Result<Option<Change>> {
        if *key == self.record_key {
            return self.follow_namespace(view, old, new, commit);
        }
        let Some(namespace) = &self.current else { return Ok(None) };
        let before = if include_previous { old } else { &None };
        let name = super::key_text(key);
        if key.scope() == namespace.values() {
            let attributes_key = namespace.attributes().key(&key.user_bytes());
            let attributes_change = find_change(commit, &attributes_key).filter(|_| self.include_attributes);
            let entry =
                |record: &Option<Record>, side: fn(OldAndNew<'_>) -> Option<&Record>| -> Result<Option<Entry>> {
                    let Some(record) = record else { return Ok(None) };
                    let entry = decode(view, name.clone(), record)?;
                    // The transaction changed the attributes as well, so both their states are known.
                    Ok(Some(match attributes_change {
                        Some(sides) => with_attributes(view, entry, side(sides))?,
                        None => entry,
                    }))
                };
            let now = entry(new, |(_, new)| new.as_ref())?;
            let before = entry(before, |(old, _)| old.as_ref())?;
            return Ok(Some(Change::Value { key: name, now, before }));
        }
        let text =
            |record: &Option<Record>| record.as_ref().map(|record| super::decode_attributes(view, record)).transpose();
        let now = text(new)?;
        let before = text(before)?;
        Ok(Some(Change::Attributes { key: name, now, before, revision: commit.revision }))
    }

    /// Follows a change of the namespace's record.
    ///
    /// Errors: `NoLongerCovered` if the name was given to another namespace by a swap. A swap emits no events for the new
    /// content, so the watcher must reload it.
    fn follow_namespace(
        &mut self,
        view: &View,
        old: &Option<Record>,
        new: &Option<Record>,
        commit: &Commit,
    ) -> Result<Option<Change>> {
        let old = self.decode_namespace(view, old)?;
        let new = self.decode_namespace(view, new)?;
        if let Some(old) = &old
            && let Some(new) = &new
            && old.values() != new.values()
            && !commit.changes.contains(&meshstore_core::Change::ScopeDropped { scope: old.values() })
        {
            let revision = commit.revision;
            return Err(Error::NoLongerCovered { revision: revision.saturating_sub(1), oldest: revision });
        }
        let event = match (&old, &new) {
            (None, Some(_)) => Some(NamespaceEvent::Created),
            (Some(_), None) => Some(NamespaceEvent::Deleted),
            (Some(old), Some(new)) if old.values() != new.values() => Some(NamespaceEvent::Cleared),
            _ => None,
        };
        self.current = new;
        Ok(event.map(Change::Namespace))
    }

    /// Reads a part of the current values, beginning at a key.
    pub(crate) fn part(&self, view: &View, filter: &Filter, from: &[u8]) -> Result<Part> {
        let Some(namespace) = &self.current else { return Ok(Part::default()) };
        filter.part(view, namespace.values(), from, |key, record| {
            let mut entry = decode(view, super::key_text(&key), &record)?;
            if self.include_attributes {
                let found = view.record(&namespace.attributes().key(&key.user_bytes()))?;
                entry = with_attributes(view, entry, found.as_ref())?;
            }
            Ok(Some(Change::Value { key: entry.key.clone(), now: Some(entry), before: None }))
        })
    }
}

/// The state of a record before and after a transaction; `None` if the transaction does not change it. The search relies on the
/// changes being in order of their keys.
fn find_change<'c>(commit: &'c Commit, key: &Key) -> Option<OldAndNew<'c>> {
    let before = |change: &meshstore_core::Change| matches!(change, meshstore_core::Change::Record { key: other, .. } if other < key);
    match commit.changes.get(commit.changes.partition_point(before)) {
        Some(meshstore_core::Change::Record { key: other, old, new }) if other == key => Some((old, new)),
        _ => None,
    }
}
