//! Deletions of documents, including what happens to the documents that refer to them.

use meshstore_api::{
    Result,
    model::{Key, OperationResult, Outcome, Record, transaction::Operation},
};
use meshstore_core::View;

use super::{
    cascade_permissions::{Cascade, Initiator},
    check_revision, find_matches, parse_required_filter,
    target::{KEY_OVERHEAD, Target},
};
use crate::{
    Write,
    documents::{
        access::Actor,
        collection::Collection,
        schema::{self, NulledReferrer},
    },
};

/// Deletes the documents that a filter matches: at most `limit`, or all if that is 0. Also returns the number of
/// cascaded deletions that are hidden from the actor.
///
/// Errors: `InvalidArgument`, naming `documents` if too many match; `NotFound` for the collection; `PermissionDenied`;
/// `ConditionFailed`.
pub fn delete_documents(
    view: &View,
    actor: &Actor,
    name: &str,
    filter: &str,
    limit: u64,
    if_revision: Option<u64>,
) -> Result<(Option<Write>, u64)> {
    let matcher = parse_required_filter(filter)?;
    let target = Target::open(view, actor, name)?;
    let found = find_matches(view, &target, &matcher, limit)?;
    found.iter().try_for_each(|(key, record)| check_revision(view, &target, key, record, if_revision))?;
    delete_records(view, target, Initiator::Caller(actor), &found)
}

/// The write that deletes these documents if they are unchanged, and rewrites their `setNull` referrers; `None` if there are
/// no documents. Also returns the number of cascaded deletions that are hidden from the actor.
fn delete_records(
    view: &View,
    mut target: Target,
    initiator: Initiator<'_>,
    found: &[(Key, Record)],
) -> Result<(Option<Write>, u64)> {
    if found.is_empty() {
        return Ok((None, 0));
    }
    for (key, record) in found {
        target.guard(key, Some(record))?;
        target.reserve_bytes(key.as_bytes().len() + KEY_OVERHEAD)?;
        target.operations.push(Operation::Delete { key: key.clone() });
    }
    let roots: Vec<Key> = found.iter().map(|(key, _)| key.clone()).collect();
    let collection = target.collection.clone();
    let collections = schema::referring_collections(view, &collection)?;
    let mut cascade = Cascade::new(view, initiator, &collection, &collections)?;
    let effects = schema::deletion_effects(view, &collections, &roots, |source, deleted, referrer| {
        cascade.check(source, deleted, referrer)
    })?;
    let affected = cascade.count_affected(&effects);
    target.guards.extend(cascade.take_guards());
    let mut write = rewrite_referrers(view, target.into_write(), effects.rewritten)?;
    write.affected = affected.collections;
    write.meaning.hidden.extend(cascade.hidden_scopes());
    write.meaning.deleted_from = Some(collection.documents().scope);
    Ok((Some(write), affected.hidden))
}

/// Deletes documents that have expired by a retention policy. There is no caller whose permissions would matter. Errors:
/// `Refused` if too many others would be deleted or changed.
pub(in crate::documents) fn expire(
    view: &View,
    collection: Collection,
    found: &[(Key, Record)],
) -> Result<Option<Write>> {
    let owner = collection.owner().to_owned();
    let target = Target::without_access_check(collection, &owner);
    delete_records(view, target, Initiator::Retention, found).map(|(write, _)| write)
}

/// Adds to a deletion the writes of the documents that lose a reference.
fn rewrite_referrers(view: &View, mut write: Write, rewritten: Vec<NulledReferrer>) -> Result<Write> {
    for NulledReferrer { collection, key, record, json } in rewritten {
        let id = String::from_utf8_lossy(&key.user_bytes()).into_owned();
        let owner = collection.decode(view, &key, &record)?.owner;
        let mut target = Target::without_access_check(collection, &owner);
        target.put(view, &id, &json, &record, &owner)?;
        target.guard(&key, Some(&record))?;
        write = write.with(target.into_write());
    }
    Ok(write)
}

/// The number of deleted documents in an outcome, minus the `hidden` ones, which must not be revealed to the caller.
pub fn deleted_count(outcome: Option<&Outcome>, hidden: u64) -> u64 {
    let results = match outcome {
        Some(Outcome::Applied { results, .. }) => results.as_slice(),
        _ => &[],
    };
    let deleted = results.iter().map(|result| match result {
        OperationResult::Deleted(count) => *count,
        _ => 0,
    });
    deleted.sum::<u64>().saturating_sub(hidden)
}
