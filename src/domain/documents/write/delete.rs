//! Deletions of documents, including what happens to the documents that refer to them.

use meshstore_api::{
    Result,
    model::{Key, OperationResult, Outcome, Record, transaction::Operation},
};
use meshstore_core::View;

use super::{
    cascade::Reach,
    check_revision, matched,
    target::{AROUND, Target},
    which,
};
use crate::{
    Write,
    documents::{
        access::Actor,
        collection::Collection,
        schema::{self, Changed},
    },
};

/// Deletes the documents that a filter matches. Also answers how many others are deleted with them that the actor is not told
/// of.
///
/// Errors: `InvalidArgument`, of `documents` if they are too many; `NotFound` for the collection; `PermissionDenied`;
/// `ConditionFailed`.
pub fn delete_documents(
    view: &View,
    actor: &Actor,
    name: &str,
    filter: &str,
    limit: u64,
    if_revision: Option<u64>,
) -> Result<(Option<Write>, u64)> {
    let matcher = which(filter)?;
    let target = Target::open(view, actor, name)?;
    let found = matched(view, &target, &matcher, limit)?;
    found.iter().try_for_each(|(key, record)| check_revision(view, &target, key, record, if_revision))?;
    without(view, target, Some(actor), &found)
}

/// The write that deletes these documents, guarded by their being unchanged; `None` if there are none. Documents that refer
/// to them by fields which become null are written anew. Also answers how many documents are deleted that the actor is not
/// told of.
fn without(
    view: &View,
    mut target: Target,
    actor: Option<&Actor>,
    found: &[(Key, Record)],
) -> Result<(Option<Write>, u64)> {
    if found.is_empty() {
        return Ok((None, 0));
    }
    for (key, record) in found {
        target.guard(key, Some(record))?;
        target.weigh(key.as_bytes().len() + AROUND)?;
        target.operations.push(Operation::Delete { key: key.clone() });
    }
    let going: Vec<Key> = found.iter().map(|(key, _)| key.clone()).collect();
    let collection = target.collection.clone();
    let around = schema::around(view, &collection)?;
    let mut reach = Reach::new(view, actor, &collection, &around)?;
    let released =
        schema::release(view, &around, &going, |source, deleted, referrer| reach.check(source, deleted, referrer))?;
    let (reached, hidden) = reach.counted(&released);
    target.guards.extend(reach.guards());
    let mut write = self::released(view, target.all(), released.changed)?;
    write.reached = reached;
    write.meaning.hidden.extend(reach.hidden());
    write.meaning.deleted_from = Some(collection.documents().scope);
    Ok((Some(write), hidden))
}

/// Whether a deletion from a collection may delete others that the actor is not told of. Errors: `NotFound`.
pub fn hides(view: &View, actor: &Actor, name: &str) -> Result<bool> {
    let collection = Collection::existing(view, &actor.full_name(name)?)?;
    let around = schema::around(view, &collection)?;
    Ok(!Reach::new(view, Some(actor), &collection, &around)?.hidden().is_empty())
}

/// Deletes documents that have expired by a retention policy. There is no caller whose permissions would matter. Errors:
/// `Refused` if too many others would be deleted or changed.
pub(in crate::documents) fn expire(
    view: &View,
    collection: Collection,
    found: &[(Key, Record)],
) -> Result<Option<Write>> {
    let owner = collection.owner().to_owned();
    without(view, Target::released(collection, &owner), None, found).map(|(write, _)| write)
}

/// Adds the documents that lose a reference to a deletion.
fn released(view: &View, mut write: Write, changed: Vec<Changed>) -> Result<Write> {
    for Changed { collection, key, record, json } in changed {
        let id = String::from_utf8_lossy(&key.user_bytes()).into_owned();
        let owner = collection.opened(view, &key, &record)?.owner;
        let mut target = Target::released(collection, &owner);
        target.put(view, &id, &json, &record, &owner)?;
        target.guard(&key, Some(&record))?;
        write = write.with(target.all());
    }
    Ok(write)
}

/// The number of deleted documents in an outcome, less the `hidden` ones that the caller is not told of. If that number is no
/// longer known (`None`), only documents that were to be deleted count, and not those deleted with them.
pub fn deleted(outcome: Option<&Outcome>, hidden: Option<u64>) -> u64 {
    let results = match outcome {
        Some(Outcome::Applied { results, .. }) => results.as_slice(),
        _ => &[],
    };
    let deleted = results.iter().map(|result| match result {
        OperationResult::Deleted(count) => {
            if hidden.is_some() {
                *count
            } else {
                1
            }
        }
        _ => 0,
    });
    deleted.sum::<u64>().saturating_sub(hidden.unwrap_or_default())
}
