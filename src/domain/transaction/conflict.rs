//! Error messages for conflicts: names the record that made a transaction abort, in the terms of its client.
//!
//! A transaction may also depend on documents that would be deleted or changed along with those it deletes. The message names
//! their collection only if the client may read it, and their ids only if the collection also does not restrict users to their
//! own documents.

use std::collections::{BTreeMap, BTreeSet};

use meshstore_api::{
    Error, Result,
    model::{
        Key, Refusal, ScopeId, keyspace,
        transaction::{Compare, ScopeField},
    },
};
use meshstore_core::{Pending, View, index_range, pending::CommittedState};

use crate::{
    Meaning,
    documents::{
        access,
        collection::Collection,
        index::{duplicate_error, index_name},
        write::{HIDDEN_DOCUMENT, document_id},
    },
    kv::namespace::Namespace,
    list::successor,
    refusal,
    write::UniqueIndex,
};

/// Describes the first guard that does not hold on a view; `None` if all hold. Errors: those of the view.
pub fn describe_conflict(
    committed: &CommittedState<'_>,
    view: &View,
    principal: &str,
    guards: &[Compare],
    since: u64,
) -> Result<Option<String>> {
    // How a key is described may depend on its namespace or collection. If that has changed, it is the better reason.
    let is_definition =
        |guard: &&Compare| matches!(guard.scope().keyspace, keyspace::NAMESPACES | keyspace::COLLECTIONS);
    let (definitions, others): (Vec<_>, Vec<_>) = guards.iter().partition(is_definition);
    for guard in definitions.into_iter().chain(others) {
        if !Pending::holds(committed, guard)? {
            let subject = Names::read(view, principal, guards)?.describe_guard(view, guard)?;
            let advice = match is_whole_scan(guard) {
                true => " (a search without an index depends on all of them: add an index on the fields of its filter)",
                false => "",
            };
            return Ok(Some(format!("{subject} was changed by others after revision {since}{advice}")));
        }
    }
    Ok(None)
}

/// Whether a guard fails after any write to a collection or namespace.
pub fn is_whole_scan(guard: &Compare) -> bool {
    matches!(guard, Compare::Scope { field: ScopeField::LastRevision, .. })
        && matches!(guard.scope().keyspace, keyspace::DOCUMENTS | keyspace::VALUES)
}

/// The error for the client if the core refused the commit. Errors: those of the view.
pub fn commit_error(view: &View, principal: &str, guards: &[Compare], refusal: &Refusal) -> Result<Error> {
    let Names { namespaces, collections, .. } = Names::read(view, principal, guards)?;
    let full_error = match refusal {
        Refusal::ScopeFull(scope) => {
            namespaces.get(scope).map(Namespace::full).or_else(|| collections.get(scope).map(Collection::full))
        }
        _ => None,
    };
    let is_visible = |key: &Key| collections.get(&key.scope()).is_some_and(|found| !found.has_owner_field());
    let involved = match refusal {
        Refusal::UniqueTaken { scope, entry, owner } if owner.scope().keyspace == keyspace::DOCUMENTS => {
            let indexes: Vec<_> = collections.values().flat_map(UniqueIndex::all_of).collect();
            return Ok(match is_visible(owner) {
                true => duplicate_error(&indexes, *scope, Some(entry), &document_id(owner)),
                false => duplicate_error(&indexes, *scope, None, HIDDEN_DOCUMENT),
            });
        }
        Refusal::Restricted { key, referrer } => vec![key, referrer],
        Refusal::MissingReference { referrer, missing } => vec![referrer, missing],
        _ => vec![],
    };
    let hidden = involved.into_iter().filter(|key| !is_visible(key)).map(|key| key.scope().scope).collect();
    Ok(full_error.unwrap_or_else(|| Meaning { hidden, ..Meaning::default() }.refusal_error(refusal)))
}

/// The namespaces and collections that a transaction has used, limited to those that its client may see.
#[derive(Default)]
struct Names {
    /// Namespaces, by the scopes of their values and attributes.
    namespaces: BTreeMap<ScopeId, Namespace>,
    /// The collections that the client may read, by the scopes of their documents.
    collections: BTreeMap<ScopeId, Collection>,
    /// The names of the collections that the client may read, including dropped ones.
    collection_names: BTreeSet<String>,
}

impl Names {
    fn read(view: &View, principal: &str, guards: &[Compare]) -> Result<Self> {
        let mut names = Self::default();
        for guard in guards {
            let (Compare::Number { key, .. } | Compare::Exists { key, .. }) = guard else { continue };
            let name = || String::from_utf8_lossy(&key.user_bytes()).into_owned();
            match key.scope().keyspace {
                keyspace::NAMESPACES => {
                    let Some(found) = Namespace::find(view, &name())? else { continue };
                    names.namespaces.insert(found.attributes(), found.clone());
                    names.namespaces.insert(found.values(), found);
                }
                keyspace::COLLECTIONS if access::may_read(view, principal, &name())? => {
                    let found = Collection::find(view, &name())?;
                    names.collections.extend(found.map(|found| (found.documents(), found)));
                    names.collection_names.insert(name());
                }
                _ => {}
            }
        }
        Ok(names)
    }

    fn describe_guard(&self, view: &View, guard: &Compare) -> Result<String> {
        Ok(match guard {
            Compare::Number { key, .. }
            | Compare::Exists { key, .. }
            | Compare::Value { key, .. }
            | Compare::HasEntry { key, .. } => self.describe_key(key),
            Compare::QueueLength { queue, .. } => {
                format!("the free capacity of the mailbox {}", String::from_utf8_lossy(queue))
            }
            Compare::Unchanged { start, .. } if index_range::is_guard(guard) => self.describe_index(start.scope()),
            Compare::Unchanged { start, end, since, .. } => match first_written_since(view, start, end, *since)? {
                Some(key) => self.describe_key(&key),
                None => format!("the list of {}", self.describe_scope(start.scope())),
            },
            Compare::Scope { scope, field: ScopeField::LastRevision, .. } => {
                format!("the list of {}", self.describe_scope(*scope))
            }
            Compare::Scope { scope, .. } => self.describe_scope(*scope),
        })
    }

    fn describe_key(&self, key: &Key) -> String {
        let plain = refusal::describe_key(key);
        let name = String::from_utf8_lossy(&key.user_bytes()).into_owned();
        match (self.namespaces.get(&key.scope()), self.collections.get(&key.scope())) {
            (Some(namespace), _) => format!("{plain} in namespace {}", namespace.name()),
            // Only the collection is named: the document may be another user's.
            (_, Some(collection)) if collection.has_owner_field() => format!("a document in {}", collection.name()),
            (_, Some(collection)) => format!("the document {name} in {}", collection.name()),
            _ if key.scope().keyspace == keyspace::COLLECTIONS && self.collection_names.contains(&name) => {
                format!("the collection {name}")
            }
            _ => plain,
        }
    }

    /// Describes a range that was read of an index, a unique index, or the referrers of a document.
    fn describe_index(&self, scope: ScopeId) -> String {
        let named = self.collections.values().find_map(|collection| {
            Some(format!("the index {} of {}", index_name(collection, scope)?, collection.name()))
        });
        match named {
            Some(index) => format!("a range that it read of {index}"),
            None if scope.keyspace == keyspace::REFERRERS => {
                "the list of references to a document that it deletes".into()
            }
            None => "a range that it read of an index".into(),
        }
    }

    fn describe_scope(&self, scope: ScopeId) -> String {
        if let Some(collection) = self.collections.get(&ScopeId::new(keyspace::DOCUMENTS, scope.scope)) {
            return format!("documents in {}", collection.name());
        }
        let values = ScopeId::new(keyspace::VALUES, scope.scope);
        let contents = match scope.keyspace {
            keyspace::ENTRIES if scope.scope < keyspace::FIRST_DYNAMIC_SCOPE => "messages".into(),
            keyspace::HISTORY => "older versions".into(),
            keyspace::VALUES => "values".into(),
            keyspace::ENTRIES | keyspace::UNIQUE => "indexes".into(),
            other => keyspace::label(other),
        };
        match self.namespaces.get(&values).or_else(|| self.namespaces.get(&scope)) {
            Some(namespace) => format!("{contents} in namespace {}", namespace.name()),
            None => contents,
        }
    }
}

/// The first record of a range that was written after a revision.
fn first_written_since(view: &View, start: &Key, end: &[u8], since: u64) -> Result<Option<Key>> {
    const READ_BATCH: usize = 64;
    let scope = start.scope();
    let end = Key::from_bytes(bytes::Bytes::copy_from_slice(end));
    let end = end.filter(|end| end.scope() == scope).map(|end| end.user_bytes());
    let mut from = start.user_bytes().to_vec();
    loop {
        let records = view.records(scope, &from, end.as_deref(), READ_BATCH)?;
        if let Some((key, _)) = records.iter().find(|(_, record)| record.mod_revision > since) {
            return Ok(Some(key.clone()));
        }
        match records.last() {
            Some((last, _)) if records.len() == READ_BATCH => from = successor(&last.user_bytes()),
            _ => return Ok(None),
        }
    }
}
