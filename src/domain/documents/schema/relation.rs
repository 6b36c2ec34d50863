//! References between documents.
//!
//! They are references of the core, which makes sure that the referenced document exists. It refuses to delete that document
//! (*restrict*), or deletes those that refer to it as well (*cascade*). *Set null* is done here: the transaction that deletes
//! a document also rewrites those that refer to it. To the core such a reference restricts, so if another document comes to
//! refer to the deleted one in the meantime, the deletion is refused.
//!
//! Which collections refer to which is noted in records of their own. Each of them references both collections: so one that
//! others refer to cannot be dropped, and writers need not know who refers to their collection.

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
/// Most collections that refer to the same one.
const SOURCES: usize = 256;
/// Most documents that are deleted or changed because of a deletion.
const TOUCHED: usize = 1_000;

/// A field that refers to documents of a collection. Frozen (in kind `Collection`, version 3).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::documents) struct StoredRelation {
    pub(in crate::documents) field: String,
    /// `service.collection`.
    pub(in crate::documents) collection: String,
    /// The scope of its documents.
    pub(in crate::documents) scope: u32,
}

/// The scope of the records that note which collections refer to which.
pub(in crate::documents) const fn relations() -> ScopeId {
    SCOPE
}

fn front(target: &str) -> Vec<u8> {
    let mut front = Vec::new();
    key::escape(&mut front, target.as_bytes());
    front
}

/// Updates the records that note to which collections `source` refers.
pub(in crate::documents) fn links(source: &str, before: &[StoredRelation], after: &[StoredRelation]) -> Vec<Operation> {
    let of = |relations: &[StoredRelation]| -> BTreeSet<String> {
        relations.iter().map(|relation| relation.collection.clone()).filter(|target| target != source).collect()
    };
    let before = of(before);
    let after = of(after);
    let key = |target: &str| SCOPE.key(&[front(target).as_slice(), source.as_bytes()].concat());
    let gone = before.difference(&after).map(|target| Operation::Delete { key: key(target) });
    let new = after.difference(&before).map(|target| {
        let held = Reference { key: record_key(target), mode: ReferenceMode::Restrict };
        let own = Reference { key: record_key(source), mode: ReferenceMode::Cascade };
        let put = Put { references: vec![held, own], ..Put::value(Bytes::new()) };
        Operation::Put { key: key(target), put }
    });
    gone.chain(new).collect()
}

/// The other collections that refer to a collection.
pub(in crate::documents) fn sources(view: &View, target: &str) -> Result<Vec<String>> {
    let start = front(target);
    let records = view.records(SCOPE, &start, prefix_end(&start).as_deref(), SOURCES)?;
    let name = |(key, _): (Key, Record)| {
        key.user_bytes().get(start.len()..).map(|name| String::from_utf8_lossy(name).into_owned())
    };
    Ok(records.into_iter().filter_map(name).collect())
}

/// A document that is rewritten because a document to which it refers is deleted.
pub(in crate::documents) struct Changed {
    pub(in crate::documents) collection: Collection,
    pub(in crate::documents) key: Key,
    pub(in crate::documents) record: Record,
    pub(in crate::documents) json: String,
}

/// A collection and all that refer to it, directly or through others, by the scopes of their documents. Empty if none of them
/// has references.
pub(in crate::documents) fn around(view: &View, collection: &Collection) -> Result<BTreeMap<u32, Collection>> {
    let mut known: BTreeMap<u32, Collection> = BTreeMap::new();
    let mut open: VecDeque<String> = [collection.name().to_owned()].into();
    let mut seen: BTreeSet<String> = BTreeSet::new();
    while let Some(name) = open.pop_front() {
        if seen.insert(name.clone()) {
            let of = Collection::existing(view, &name)?;
            open.extend(sources(view, &name)?);
            known.insert(of.documents().scope, of);
        }
    }
    Ok(if known.values().all(|one| one.relations().is_empty()) { BTreeMap::new() } else { known })
}

/// The documents that are deleted with a document, including itself; or else the reason why it cannot be deleted.
pub(in crate::documents) fn taken(
    view: &View,
    around: &BTreeMap<u32, Collection>,
    key: &Key,
) -> Result<std::result::Result<BTreeSet<Key>, String>> {
    let mut gone: BTreeSet<Key> = [key.clone()].into();
    let mut queue: VecDeque<Key> = [key.clone()].into();
    let mut holds: Vec<(Key, String)> = Vec::new();
    let mut touched: usize = 0;
    while let Some(target) = queue.pop_front() {
        for source in around.values() {
            for referrer in view.referrers_in(&target, source.documents(), None, TOUCHED + 1)? {
                match how(source, &target, &referrer, view)? {
                    Some(OnDelete::Cascade) if gone.insert(referrer.clone()) => queue.push_back(referrer),
                    Some(OnDelete::Cascade | OnDelete::SetNull) => {}
                    Some(OnDelete::Restrict) | None => {
                        let id = |key: &Key| String::from_utf8_lossy(&key.user_bytes()).into_owned();
                        // The owner of the referenced document may not know documents of another service.
                        let is_own = around.get(&key.scope().scope).is_some_and(|of| of.owner() == source.owner());
                        let who = if is_own { id(&referrer) } else { "a document".into() };
                        let who = format!("{who} of {} refers to {}", source.name(), id(&target));
                        holds.push((referrer, who));
                    }
                }
                touched += 1;
                if touched > TOUCHED {
                    return Ok(Err(format!("more than {TOUCHED} documents refer to it, or go with it")));
                }
            }
        }
    }
    Ok(match holds.into_iter().find(|(referrer, _)| !gone.contains(referrer)) {
        Some((_, who)) => Err(who),
        None => Ok(gone),
    })
}

/// The consequences of a deletion.
pub(in crate::documents) struct Released {
    /// All documents that are deleted.
    pub(in crate::documents) gone: BTreeSet<Key>,
    /// The documents whose references to deleted ones become null, with their new content.
    pub(in crate::documents) changed: Vec<Changed>,
}

/// The consequences of deleting the documents `going`. `known`: the collections [`around`] theirs. `reaches` is called for
/// each document that is deleted or changed because of another, with its collection, the other's key and its own.
///
/// Errors: those of `reaches`; `Refused` if too many documents would be deleted or changed.
pub(in crate::documents) fn release(
    view: &View,
    known: &BTreeMap<u32, Collection>,
    going: &[Key],
    reaches: impl Fn(&Collection, &Key, &Key) -> Result<()>,
) -> Result<Released> {
    let mut gone: BTreeSet<Key> = going.iter().cloned().collect();
    if known.is_empty() {
        return Ok(Released { gone, changed: vec![] });
    }
    let mut queue: VecDeque<Key> = going.iter().cloned().collect();
    let mut nulled: BTreeMap<Key, BTreeSet<Key>> = BTreeMap::new();
    while let Some(target) = queue.pop_front() {
        let mut referrers = Vec::new();
        for source in known.values() {
            referrers.extend(view.referrers_in(&target, source.documents(), None, TOUCHED + 1)?);
        }
        for referrer in referrers {
            let Some(source) = known.get(&referrer.scope().scope) else { continue };
            let how = how(source, &target, &referrer, view)?;
            if matches!(how, Some(OnDelete::Cascade | OnDelete::SetNull)) && !gone.contains(&referrer) {
                reaches(source, &target, &referrer)?;
            }
            match how {
                Some(OnDelete::Cascade) if gone.insert(referrer.clone()) => queue.push_back(referrer),
                Some(OnDelete::SetNull) => {
                    nulled.entry(referrer).or_default().insert(target.clone());
                }
                _ => {}
            }
        }
        if gone.len() + nulled.len() > TOUCHED {
            let rule =
                format!("more than {TOUCHED} documents refer to the deleted ones; delete or change some of them first");
            return Err(Error::Refused(rule));
        }
    }
    nulled.retain(|referrer, _| !gone.contains(referrer));
    let mut changed = Vec::new();
    let mut bytes = 0;
    for (key, targets) in nulled {
        let one = without(view, known, key, &targets)?;
        bytes += one.json.len();
        if bytes > limits::TRANSACTION_BYTES {
            let rule = format!(
                "the documents that refer to the deleted ones are too large to be changed at once: one \
                 transaction holds {} MiB; change some of them first",
                limits::TRANSACTION_BYTES >> 20
            );
            return Err(Error::Refused(rule));
        }
        changed.push(one);
    }
    Ok(Released { gone, changed })
}

/// What happens to a document when another is deleted to which it refers; `None` if it has no such reference.
fn how(source: &Collection, target: &Key, referrer: &Key, view: &View) -> Result<Option<OnDelete>> {
    let Some(record) = view.record(referrer)? else { return Ok(None) };
    let document = value_of(source.opened(view, referrer, &record)?.text());
    let id = String::from_utf8_lossy(&target.user_bytes()).into_owned();
    let refers = |relation: &&StoredRelation| {
        relation.scope == target.scope().scope
            && rules::find(&document, &relation.field).is_some_and(|value| ids(value).contains(&id))
    };
    let Some(schema) = source.schema() else { return Ok(None) };
    let fields = source.relations().iter().zip(schema.references()).filter(|(relation, _)| refers(relation));
    Ok(strictest(fields.map(|(_, (_, _, on_delete))| on_delete)))
}

/// Removes the references to deleted documents from another: a single one becomes null, and in a list its element is removed.
fn without(view: &View, known: &BTreeMap<u32, Collection>, key: Key, targets: &BTreeSet<Key>) -> Result<Changed> {
    let lost = || Error::Conflict("a document that refers to a deleted one".into());
    let collection = known.get(&key.scope().scope).ok_or_else(lost)?.clone();
    let record = view.record(&key)?.ok_or_else(lost)?;
    let text = collection.opened(view, &key, &record)?.text().to_owned();
    let document = value_of(&text);
    let mut tree = Tree::text(text);
    for relation in collection.relations() {
        let gone: Vec<String> = targets
            .iter()
            .filter(|target| target.scope().scope == relation.scope)
            .map(|target| String::from_utf8_lossy(&target.user_bytes()).into_owned())
            .collect();
        let Some(value) = rules::find(&document, &relation.field) else { continue };
        let refers = |value: &serde_json::Value| ids(value).iter().any(|id| gone.contains(id));
        if !refers(value) {
            continue;
        }
        let path = crate::documents::json::path::segments("schema", &relation.field)?;
        let refused = |why| Error::Refused(format!("{}: {why}", relation.field));
        let place = tree.make(&path).map_err(refused)?;
        match (value.as_array(), place.list_mut().map_err(refused)?) {
            (Some(elements), Some(left)) => {
                let mut elements = elements.iter();
                left.retain(|_| !elements.next().is_some_and(refers));
            }
            _ => *place = Tree::text("null"),
        }
    }
    Ok(Changed { collection, key, record, json: tree.to_text() })
}
