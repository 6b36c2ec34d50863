//! References between documents: foreign keys, with `onDelete` restrict, cascade or set null.
//!
//! They are implemented as references in the core, which ensures that the referenced document exists. It refuses to
//! delete that document (*restrict*), or also deletes the documents that refer to it (*cascade*). *Set null* is
//! implemented here: the transaction that deletes a document also rewrites the documents that refer to it. The core
//! treats such a reference as restricting, so if another document gains a reference to the deleted one in the meantime,
//! the deletion is refused.
//!
//! Which collections refer to which is stored in separate relation records, each of which references both collections.
//! That way a referenced collection cannot be dropped, and writers need not know which collections refer to theirs.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;
use meshstore_api::{
    Error, Result, limits,
    model::{
        Key, Record, Reference, ReferenceMode, ScopeId,
        key::{self, prefix_end},
        keyspace::{self, NO_SCOPE},
        schema::OnDelete,
        transaction::{Operation, Put},
    },
};
use meshstore_core::View;
use serde::{Deserialize, Serialize};

use super::{ids, rules, strictest, value_of};
use crate::documents::{
    collection::{Collection, record_key},
    json::tree::Tree,
};

const SCOPE: ScopeId = ScopeId::new(keyspace::RELATIONS, NO_SCOPE);
/// Maximum number of documents that are deleted or changed because of a deletion.
const MAX_AFFECTED: usize = 1_000;

/// A field that refers to documents of a collection. Frozen (in kind `Collection`, version 3).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::documents) struct StoredRelation {
    pub(in crate::documents) field: String,
    /// `service.collection`.
    pub(in crate::documents) collection: String,
    /// The scope of its documents.
    pub(in crate::documents) scope: u32,
}

/// The scope of the records that store which collections refer to which.
pub(in crate::documents) const fn relations_scope() -> ScopeId {
    SCOPE
}

fn key_prefix(target: &str) -> Vec<u8> {
    let mut key_prefix = Vec::new();
    key::escape(&mut key_prefix, target.as_bytes());
    key_prefix
}

/// Updates the records that store to which collections `source` refers.
pub(in crate::documents) fn update_relation_records(
    source: &str,
    before: &[StoredRelation],
    after: &[StoredRelation],
) -> Vec<Operation> {
    let targets = |relations: &[StoredRelation]| -> BTreeSet<String> {
        relations.iter().map(|relation| relation.collection.clone()).filter(|target| target != source).collect()
    };
    let before = targets(before);
    let after = targets(after);
    let key = |target: &str| SCOPE.key(&[key_prefix(target).as_slice(), source.as_bytes()].concat());
    let deleted = before.difference(&after).map(|target| Operation::Delete { key: key(target) });
    let new = after.difference(&before).map(|target| {
        let to_target = Reference { key: record_key(target), mode: ReferenceMode::Restrict };
        let to_source = Reference { key: record_key(source), mode: ReferenceMode::Cascade };
        let put = Put { references: vec![to_target, to_source], ..Put::value(Bytes::new()) };
        Operation::Put { key: key(target), put }
    });
    deleted.chain(new).collect()
}

/// All other collections that refer to a collection. None may be left out: a deletion would cascade into it unchecked.
pub(in crate::documents) fn direct_referrers(view: &View, target: &str) -> Result<Vec<String>> {
    let start = key_prefix(target);
    let records = view.records(SCOPE, &start, prefix_end(&start).as_deref(), limits::SCOPES as usize)?;
    let name = |(key, _): (Key, Record)| {
        key.user_bytes().get(start.len()..).map(|name| String::from_utf8_lossy(name).into_owned())
    };
    Ok(records.into_iter().filter_map(name).collect())
}

/// A document that is rewritten because a document to which it refers is deleted.
pub(in crate::documents) struct NulledReferrer {
    pub(in crate::documents) collection: Collection,
    pub(in crate::documents) key: Key,
    pub(in crate::documents) record: Record,
    pub(in crate::documents) json: String,
}

/// A collection and all collections that refer to it, directly or transitively, keyed by the scope of their documents.
/// Empty if none of them has references.
pub(in crate::documents) fn referring_collections(
    view: &View,
    collection: &Collection,
) -> Result<BTreeMap<u32, Collection>> {
    let mut collections: BTreeMap<u32, Collection> = BTreeMap::new();
    let mut queue: VecDeque<String> = [collection.name().to_owned()].into();
    let mut seen: BTreeSet<String> = BTreeSet::new();
    while let Some(name) = queue.pop_front() {
        if seen.insert(name.clone()) {
            let source = Collection::existing(view, &name)?;
            queue.extend(direct_referrers(view, &name)?);
            collections.insert(source.documents().scope, source);
        }
    }
    Ok(if collections.values().all(|referrer| referrer.relations().is_empty()) { BTreeMap::new() } else { collections })
}

/// The documents that are deleted with a document, including itself; or else the reason why it cannot be deleted.
pub(in crate::documents) fn cascade_set(
    view: &View,
    collections: &BTreeMap<u32, Collection>,
    key: &Key,
) -> Result<std::result::Result<BTreeSet<Key>, String>> {
    let mut deleted: BTreeSet<Key> = [key.clone()].into();
    let mut queue: VecDeque<Key> = [key.clone()].into();
    let mut blockers: Vec<(Key, String)> = Vec::new();
    let mut affected: usize = 0;
    while let Some(target) = queue.pop_front() {
        for source in collections.values() {
            for referrer in view.referrers_in(&target, source.documents(), None, MAX_AFFECTED + 1)? {
                match on_delete_mode(source, &target, &referrer, view)? {
                    Some(OnDelete::Cascade) if deleted.insert(referrer.clone()) => queue.push_back(referrer),
                    Some(OnDelete::Cascade | OnDelete::SetNull) => {}
                    Some(OnDelete::Restrict) | None => {
                        let id = |key: &Key| String::from_utf8_lossy(&key.user_bytes()).into_owned();
                        // Do not reveal the ids of another service's documents to the owner of the referenced one.
                        let same_owner = collections
                            .get(&key.scope().scope)
                            .is_some_and(|collection| collection.owner() == source.owner());
                        let blocker = if same_owner { id(&referrer) } else { "a document".into() };
                        let reason = format!("{blocker} of {} refers to {}", source.name(), id(&target));
                        blockers.push((referrer, reason));
                    }
                }
                affected += 1;
                if affected > MAX_AFFECTED {
                    return Ok(Err(format!("more than {MAX_AFFECTED} documents refer to it, or go with it")));
                }
            }
        }
    }
    Ok(match blockers.into_iter().find(|(referrer, _)| !deleted.contains(referrer)) {
        Some((_, reason)) => Err(reason),
        None => Ok(deleted),
    })
}

/// The consequences of a deletion.
pub(in crate::documents) struct DeletionEffects {
    /// All documents that are deleted.
    pub(in crate::documents) deleted: BTreeSet<Key>,
    /// The documents whose references to deleted ones become null, with their new content.
    pub(in crate::documents) rewritten: Vec<NulledReferrer>,
}

/// The effects of deleting the documents `roots`. `collections` comes from [`referring_collections`]. `check_referrer` is
/// called for each document that the deletion cascades to, with its collection, the deleted key and its own key.
///
/// Errors: those of `check_referrer`; `Refused` if too many documents would be deleted or changed.
pub(in crate::documents) fn deletion_effects(
    view: &View,
    collections: &BTreeMap<u32, Collection>,
    roots: &[Key],
    check_referrer: impl Fn(&Collection, &Key, &Key) -> Result<()>,
) -> Result<DeletionEffects> {
    let mut deleted: BTreeSet<Key> = roots.iter().cloned().collect();
    if collections.is_empty() {
        return Ok(DeletionEffects { deleted, rewritten: vec![] });
    }
    let mut queue: VecDeque<Key> = roots.iter().cloned().collect();
    let mut nulled: BTreeMap<Key, BTreeSet<Key>> = BTreeMap::new();
    while let Some(target) = queue.pop_front() {
        let mut referrers = Vec::new();
        for source in collections.values() {
            referrers.extend(view.referrers_in(&target, source.documents(), None, MAX_AFFECTED + 1)?);
        }
        for referrer in referrers {
            let Some(source) = collections.get(&referrer.scope().scope) else { continue };
            let mode = on_delete_mode(source, &target, &referrer, view)?;
            if matches!(mode, Some(OnDelete::Cascade | OnDelete::SetNull)) && !deleted.contains(&referrer) {
                check_referrer(source, &target, &referrer)?;
            }
            match mode {
                Some(OnDelete::Cascade) if deleted.insert(referrer.clone()) => queue.push_back(referrer),
                Some(OnDelete::SetNull) => {
                    nulled.entry(referrer).or_default().insert(target.clone());
                }
                _ => {}
            }
        }
        if deleted.len() + nulled.len() > roots.len() + MAX_AFFECTED {
            let rule = format!(
                "more than {MAX_AFFECTED} documents refer to the deleted ones; delete or change some of them first"
            );
            return Err(Error::Refused(rule));
        }
    }
    nulled.retain(|referrer, _| !deleted.contains(referrer));
    let mut rewritten = Vec::new();
    let mut bytes = 0;
    for (key, targets) in nulled {
        let referrer = remove_references(view, collections, key, &targets)?;
        bytes += referrer.json.len();
        if bytes > limits::TRANSACTION_BYTES {
            let rule = format!(
                "the documents that refer to the deleted ones are too large to be changed at once: one \
                 transaction holds {} MiB; change some of them first",
                limits::TRANSACTION_BYTES >> 20
            );
            return Err(Error::Refused(rule));
        }
        rewritten.push(referrer);
    }
    Ok(DeletionEffects { deleted, rewritten })
}

/// What happens to `referrer` when `target` is deleted; `None` if it does not refer to it.
fn on_delete_mode(source: &Collection, target: &Key, referrer: &Key, view: &View) -> Result<Option<OnDelete>> {
    let Some(record) = view.record(referrer)? else { return Ok(None) };
    let document = value_of(source.decode(view, referrer, &record)?.text());
    let id = String::from_utf8_lossy(&target.user_bytes()).into_owned();
    let refers = |relation: &&StoredRelation| {
        relation.scope == target.scope().scope
            && rules::find(&document, &relation.field).is_some_and(|value| ids(value).contains(&id))
    };
    let Some(schema) = source.schema() else { return Ok(None) };
    let fields = source.relations().iter().zip(schema.references()).filter(|(relation, _)| refers(relation));
    Ok(strictest(fields.map(|(_, field)| field.on_delete)))
}

/// Removes a document's references to deleted documents: a single reference becomes null, and a list loses the element.
fn remove_references(
    view: &View,
    collections: &BTreeMap<u32, Collection>,
    key: Key,
    targets: &BTreeSet<Key>,
) -> Result<NulledReferrer> {
    let conflict = || Error::Conflict("a document that refers to a deleted one".into());
    let collection = collections.get(&key.scope().scope).ok_or_else(conflict)?.clone();
    let record = view.record(&key)?.ok_or_else(conflict)?;
    let text = collection.decode(view, &key, &record)?.text().to_owned();
    let document = value_of(&text);
    let mut tree = Tree::text(text);
    for relation in collection.relations() {
        let deleted: Vec<String> = targets
            .iter()
            .filter(|target| target.scope().scope == relation.scope)
            .map(|target| String::from_utf8_lossy(&target.user_bytes()).into_owned())
            .collect();
        let Some(value) = rules::find(&document, &relation.field) else { continue };
        let refers = |value: &serde_json::Value| ids(value).iter().any(|id| deleted.contains(id));
        if !refers(value) {
            continue;
        }
        let path = crate::documents::json::path::segments("schema", &relation.field)?;
        let refused = |reason| Error::Refused(format!("{}: {reason}", relation.field));
        let node = tree.get_or_create(&path).map_err(refused)?;
        match (value.as_array(), node.list_mut().map_err(refused)?) {
            (Some(elements), Some(remaining)) => {
                let mut elements = elements.iter();
                remaining.retain(|_| !elements.next().is_some_and(refers));
            }
            _ => *node = Tree::text("null"),
        }
    }
    Ok(NulledReferrer { collection, key, record, json: tree.to_text() })
}
