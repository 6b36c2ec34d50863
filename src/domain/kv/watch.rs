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
use meshstore_core as state;
use meshstore_core::{Commit, View};

use super::{
    check_key,
    namespace::{self, Namespace, check_name, record_key},
    open, with_attributes,
};
use crate::watch::{Filter, Part};

const NAMESPACES: ScopeId = ScopeId::new(keyspace::NAMESPACES, NO_SCOPE);

/// A watched namespace, as of the watch's position.
#[derive(Debug)]
pub(crate) struct Values {
    name: String,
    /// The key of the namespace's record.
    record: Key,
    attributes: bool,
    now: Option<Namespace>,
}

/// A record before and after a transaction.
type Pair<'a> = (&'a Option<Record>, &'a Option<Record>);

impl Values {
    /// Errors: `InvalidArgument` for a malformed name or key.
    pub(crate) fn open(name: &str, keys: &Keys, attributes: bool) -> Result<Self> {
        if let Keys::One(key) = keys {
            check_key(key)?;
        }
        let name = check_name(name)?;
        Ok(Self { name: name.into(), record: record_key(name), attributes, now: None })
    }

    /// The scope of the records that say where values are stored.
    pub(crate) fn home(&self) -> ScopeId {
        NAMESPACES
    }

    pub(crate) fn scopes(&self) -> Vec<ScopeId> {
        let mut scopes = vec![NAMESPACES];
        scopes.extend(self.now.as_ref().map(Namespace::values));
        scopes.extend(self.now.as_ref().filter(|_| self.attributes).map(Namespace::attributes));
        scopes
    }

    /// Takes the namespace's state from a view.
    pub(crate) fn stand(&mut self, view: &View) -> Result<()> {
        self.now = Namespace::find(view, &self.name)?;
        Ok(())
    }

    /// If a transaction changes the namespace's record, takes the state from before it and returns true.
    pub(crate) fn stand_before(&mut self, view: &View, commit: &Commit) -> Result<bool> {
        for change in &commit.changes {
            if let state::Change::Record { key, old, .. } = change
                && *key == self.record
            {
                self.now = self.opened(view, old)?;
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn opened(&self, view: &View, record: &Option<Record>) -> Result<Option<Namespace>> {
        record.clone().map(|record| namespace::open(view, &self.name, record)).transpose()
    }

    /// Whether a changed record may concern the watcher. A change of attributes is reported with the value if the transaction
    /// changes both.
    pub(crate) fn selects(&self, key: &Key, filter: &Filter, commit: &Commit) -> bool {
        if *key == self.record {
            return true;
        }
        let Some(now) = &self.now else { return false };
        let name = key.user_bytes();
        if key.scope() == now.values() {
            return filter.selects(&name);
        }
        self.attributes
            && key.scope() == now.attributes()
            && filter.selects(&name)
            && changed(commit, &now.values().key(&name)).is_none()
    }

    /// Translates the change of a record into what the watcher is told. If the namespace itself changes, the watch follows it.
    pub(crate) fn open_change(
        &mut self,
        view: &View,
        (key, old, new): (&Key, &Option<Record>, &Option<Record>),
        (commit, previous): (&Commit, bool),
    ) -> Result<Option<Change>> {
        if *key == self.record {
            return self.moves(view, (old, new), commit);
        }
        let Some(now) = &self.now else { return Ok(None) };
        let before = if previous { old } else { &None };
        let name = super::key_text(key);
        if key.scope() == now.values() {
            let attributes = now.attributes().key(&key.user_bytes());
            let attributes = changed(commit, &attributes).filter(|_| self.attributes);
            let entry = |record: &Option<Record>, of: fn(Pair<'_>) -> Option<&Record>| -> Result<Option<Entry>> {
                let Some(record) = record else { return Ok(None) };
                let entry = open(view, name.clone(), record)?;
                // The transaction changed the attributes as well, so both their states are known.
                Ok(Some(match attributes {
                    Some(sides) => with_attributes(view, entry, of(sides))?,
                    None => entry,
                }))
            };
            let now = entry(new, |(_, new)| new.as_ref())?;
            let before = entry(before, |(old, _)| old.as_ref())?;
            return Ok(Some(Change::Value { key: name, now, before }));
        }
        let text =
            |record: &Option<Record>| record.as_ref().map(|record| super::attributes_of(view, record)).transpose();
        let now = text(new)?;
        let before = text(before)?;
        Ok(Some(Change::Attributes { key: name, now, before, revision: commit.revision }))
    }

    /// Follows a change of the namespace's record.
    ///
    /// Errors: `NoLongerCovered` if the name was given to another namespace by a swap. No change describes the content of that
    /// one, so the watcher has to read it.
    fn moves(&mut self, view: &View, (old, new): Pair<'_>, commit: &Commit) -> Result<Option<Change>> {
        let old = self.opened(view, old)?;
        let new = self.opened(view, new)?;
        if let (Some(old), Some(new)) = (&old, &new)
            && old.values() != new.values()
            && !commit.changes.contains(&state::Change::ScopeDropped { scope: old.values() })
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
        self.now = new;
        Ok(event.map(Change::Namespace))
    }

    /// Reads a part of the current values, beginning at a key.
    pub(crate) fn part(&self, view: &View, filter: &Filter, from: &[u8]) -> Result<Part> {
        let Some(namespace) = &self.now else { return Ok(Part::default()) };
        filter.part(view, namespace.values(), from, |key, record| {
            let mut entry = open(view, super::key_text(&key), &record)?;
            if self.attributes {
                let found = view.record(&namespace.attributes().key(&key.user_bytes()))?;
                entry = with_attributes(view, entry, found.as_ref())?;
            }
            Ok(Some(Change::Value { key: entry.key.clone(), now: Some(entry), before: None }))
        })
    }
}

/// The state of a record before and after a transaction; `None` if the transaction does not change it. The search relies on the
/// changes being in order of their keys.
fn changed<'c>(commit: &'c Commit, key: &Key) -> Option<Pair<'c>> {
    let before = |change: &state::Change| matches!(change, state::Change::Record { key: at, .. } if at < key);
    match commit.changes.get(commit.changes.partition_point(before)) {
        Some(state::Change::Record { key: at, old, new }) if at == key => Some((old, new)),
        _ => None,
    }
}
