//! Retention policies: how long the documents of a collection are kept.
//!
//! A collection's policy is a separate record, which is deleted with the collection. It also holds counters, such as
//! the number of deleted and archived documents, which are updated by the transactions that delete documents. So the
//! counters are exact, even across leader changes. Each deletion is guarded by this record, so a deletion computed
//! under an old policy is never applied.
//!
//! [`expiry`] finds and deletes expired documents. `backup` decides when that happens, and archives the documents
//! first if the policy requires it.
//!
//! Unlike a time to live, retention does not use the core's expiry: that counts from the last write, cannot wait for an
//! archive, and would have to be rewritten in every document when the policy changes.

pub mod expiry;

use meshstore_api::{
    Error, Result,
    error::Fault,
    limits,
    model::{
        Key, Record, ScopeId,
        document::Permission,
        insight::{DocumentRetention, RetentionStatus},
        keyspace::{self, NO_SCOPE},
        kind,
        transaction::{Compare, Operation, Put},
        update_mask::UpdateMask,
    },
};
use meshstore_core::View;
use meshstore_store::codec::{self, Kind};
use serde::{Deserialize, Serialize};

use super::{
    access::{self, Actor, row_level},
    collection::{self, Collection},
    json::path::{self, BuiltinField, Path},
    shape::{Step, Steps},
};
use crate::{
    Write,
    erasure_state::{Erasure, Progress},
    list::successor,
};

/// The scope of all policies.
pub const SCOPE: ScopeId = ScopeId::new(keyspace::DOCUMENT_RETENTION, NO_SCOPE);
/// Longest time to keep documents, in milliseconds: a hundred years.
const AFTER_MAX_MS: u64 = 3_155_760_000_000;

/// A policy and its counts; see [`RetentionStatus`] for their meaning. Frozen (kind `DocumentRetention`, version 1).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct StoredPolicy {
    after_ms: u64,
    /// The date field from which a document's age is measured; empty to use its insertion time.
    field: String,
    archive: bool,
    deleted: u64,
    archived: u64,
    held: u64,
    held_by: String,
    undated: u64,
    problem: String,
}

/// The policy of a collection, as of one view.
#[derive(Clone, Debug)]
pub struct Policy {
    /// The policy and its counters.
    pub retained: RetentionStatus,
    /// The revision at which it was last written.
    revision: u64,
}

fn key(collection: &str) -> Key {
    SCOPE.key(collection.as_bytes())
}

fn decode_policy(view: &View, collection: &str, record: &Record) -> Result<Policy> {
    let corrupt = |error| view.fault(Fault::bug(format!("how long {collection} is kept cannot be read: {error}")));
    let StoredPolicy { after_ms, field, archive, deleted, archived, held, held_by, undated, problem } =
        codec::decode(Kind::DocumentRetention, &record.value).map_err(corrupt)?;
    let retention = DocumentRetention { after_ms, field, archive };
    let collection = collection.into();
    let retained = RetentionStatus { collection, retention, deleted, archived, held, held_by, undated, problem };
    Ok(Policy { retained, revision: record.mod_revision })
}

/// The policy of a collection (by its full name); `None` if its documents are kept forever.
pub fn find(view: &View, collection: &str) -> Result<Option<Policy>> {
    view.record(&key(collection))?.map(|record| decode_policy(view, collection, &record)).transpose()
}

/// How long the documents of a collection are kept, in milliseconds; 0 means forever.
pub(super) fn retention_ms(view: &View, collection: &str) -> Result<u64> {
    Ok(find(view, collection)?.map_or(0, |policy| policy.retained.retention.after_ms))
}

/// The policies of all collections.
pub fn all(view: &View) -> Result<Vec<Policy>> {
    let mut found = Vec::new();
    let mut start = Vec::new();
    loop {
        let page = view.records(SCOPE, &start, None, limits::PAGE_DEFAULT)?;
        let Some((last, _)) = page.last() else { return Ok(found) };
        start = successor(&last.user_bytes());
        for (key, record) in &page {
            found.push(decode_policy(view, &String::from_utf8_lossy(&key.user_bytes()), record)?);
        }
    }
}

/// An erasure step that clears the examples of held documents (`held_by`), since these documents may have been deleted.
/// The next retention pass finds new examples.
pub(crate) fn erase_examples(view: &View, _: &Erasure) -> Result<Progress> {
    let mut guards = Vec::new();
    let mut operations = Vec::new();
    for policy in all(view)?.iter().filter(|policy| !policy.retained.held_by.is_empty()).take(limits::PAGE_DEFAULT) {
        let without_example = RetentionStatus { held_by: String::new(), ..policy.retained.clone() };
        if let Some(write) = policy.record_findings(view, without_example)? {
            guards.extend(write.guards);
            operations.extend(write.transaction.then);
        }
    }
    Ok(if operations.is_empty() { Progress::Done } else { Progress::Write(guards, operations) })
}

impl Policy {
    /// The revision at which the collection was last declared, migrated, or swapped with another.
    pub fn collection_revision(&self, view: &View) -> Result<u64> {
        let record = view.record(&collection::record_key(&self.retained.collection))?;
        Ok(record.map_or(0, |record| record.mod_revision))
    }

    /// Writes the policy. The collection must exist.
    fn put(&self, collection: &Collection) -> Operation {
        let RetentionStatus { retention, deleted, archived, held, held_by, undated, problem, .. } =
            self.retained.clone();
        let DocumentRetention { after_ms, field, archive } = retention;
        let stored = StoredPolicy { after_ms, field, archive, deleted, archived, held, held_by, undated, problem };
        let value = codec::encode(Kind::DocumentRetention, &stored);
        Operation::Put {
            key: key(collection.name()),
            put: Put { references: vec![collection.reference()], ..Put::value(value) },
        }
    }

    /// Guards a write: it is refused if the policy has changed since it was read.
    fn guard(&self) -> Compare {
        Compare::written_at(key(&self.retained.collection), self.revision)
    }

    /// Stores the findings of a pass through the documents. `None` if there is nothing new, or the collection is gone.
    pub fn record_findings(&self, view: &View, found: RetentionStatus) -> Result<Option<Write>> {
        let Some(collection) = Collection::find(view, &self.retained.collection)? else { return Ok(None) };
        if found == self.retained {
            return Ok(None);
        }
        let updated = Self { retained: found, revision: self.revision };
        Ok(Some(Write::guarded(vec![collection.guard(), self.guard()], vec![updated.put(&collection)])))
    }
}

/// Opens a collection on which the actor has admin permission, as changing its policy requires. Also returns the guards
/// on the collection and the grant.
fn open_as_admin(view: &View, actor: &Actor, name: &str) -> Result<(Collection, Vec<Compare>)> {
    let (found, grant_guard) = access::open_for(view, actor, &actor.full_name(name)?, Permission::Admin)?;
    let mut guards = vec![found.guard()];
    guards.extend(grant_guard);
    Ok((found, guards))
}

/// Sets the policy of a collection.
///
/// Errors: `InvalidArgument`; `NotFound` for the collection; `PermissionDenied`; `Refused` if a running migration changes the field.
pub fn set(view: &View, actor: &Actor, name: &str, retention: &DocumentRetention) -> Result<Write> {
    let DocumentRetention { after_ms, field, .. } = retention;
    let min_ms = limits::RETENTION_AGE_MIN_MS;
    if !(min_ms..=AFTER_MAX_MS).contains(after_ms) {
        let rule = format!("must be from {min_ms} to {AFTER_MAX_MS} (one second to a hundred years)");
        return Err(Error::invalid("after_ms", after_ms.to_string(), rule));
    }
    let dates = [BuiltinField::CreatedAt, BuiltinField::UpdatedAt].map(Path::Builtin);
    if !field.is_empty()
        && let builtin @ (Path::Id | Path::Builtin(_)) = path::parse("field", field)?
        && !dates.contains(&builtin)
    {
        return Err(Error::invalid("field", field, "must be a field with a date in it"));
    }
    let (collection, mut guards) = open_as_admin(view, actor, name)?;
    if let Some(migration) = collection.pending_migration()
        && !field.is_empty()
        && migration.steps.may_change(&path::parse("field", field)?)
    {
        collection.check_not_migrating()?;
    }
    let before = find(view, collection.name())?;
    let revision = before.as_ref().map_or(0, |policy| policy.revision);
    let retained = RetentionStatus {
        collection: collection.name().into(),
        retention: retention.clone(),
        deleted: before.as_ref().map_or(0, |policy| policy.retained.deleted),
        archived: before.as_ref().map_or(0, |policy| policy.retained.archived),
        ..RetentionStatus::default()
    };
    let policy = Policy { retained, revision };
    guards.push(policy.guard());
    Ok(Write::guarded(guards, vec![policy.put(&collection)]))
}

/// Like [`set`], but the fields that the mask does not name stay as they are.
pub fn edit(view: &View, actor: &Actor, name: &str, retention: &DocumentRetention, mask: &UpdateMask) -> Result<Write> {
    let (collection, _) = open_as_admin(view, actor, name)?;
    let stored = find(view, collection.name())?.map(|policy| policy.retained.retention).unwrap_or_default();
    set(view, actor, name, &mask.merge(retention, stored)?)
}

/// Checks that the steps of a migration do not change the field from which a collection's policy counts, and returns a guard on
/// that. The policy would stop deleting, or delete by other dates, which no rollback undoes. Errors: `Refused`.
pub(super) fn check_field_unchanged(view: &View, name: &str, steps: &[Step]) -> Result<Compare> {
    let Some(policy) = find(view, name)? else { return Ok(Compare::written_at(key(name), 0)) };
    let field = &policy.retained.retention.field;
    if !field.is_empty() && Steps::new(steps)?.may_change(&path::parse("field", field)?) {
        return Err(Error::Refused(format!(
            "the retention rule of {name} counts from {field}, which this migration changes: clear the rule first \
             (`meshstore data retention clear`), and set it again afterwards"
        )));
    }
    Ok(policy.guard())
}

/// Copies the policy of a collection that is renamed, with its counts. The original is deleted with the old name.
pub(super) fn copy_policy(view: &View, old_name: &str, renamed: &Collection) -> Result<Write> {
    Ok(match find(view, old_name)? {
        Some(policy) => Write::guarded(vec![policy.guard()], vec![policy.put(renamed)]),
        None => Write::guarded(vec![Compare::written_at(key(old_name), 0)], vec![]),
    })
}

/// Removes the policy of a collection: its documents are kept forever.
///
/// Errors: `NotFound` for the collection, or if it has no policy; `PermissionDenied`.
pub fn clear(view: &View, actor: &Actor, name: &str) -> Result<Write> {
    let (collection, mut guards) = open_as_admin(view, actor, name)?;
    let policy = find(view, collection.name())?.ok_or_else(|| no_policy(&collection))?;
    guards.push(policy.guard());
    Ok(Write::guarded(guards, vec![Operation::Delete { key: key(collection.name()) }]))
}

/// A collection's policy and its counters. Errors: see [`clear`].
pub fn show(view: &View, actor: &Actor, name: &str) -> Result<RetentionStatus> {
    let (collection, _) = access::open_for(view, actor, &actor.full_name(name)?, Permission::Read)?;
    let RetentionStatus { collection: name, retention, .. } = match find(view, collection.name())? {
        None => return Err(no_policy(&collection)),
        Some(Policy { retained, .. }) if row_level::row_filter(view, actor, &collection)?.is_none() => {
            return Ok(retained);
        }
        Some(Policy { retained, .. }) => retained,
    };
    // Hide the counts from a caller with a row filter: they include documents of other owners.
    Ok(RetentionStatus { collection: name, retention, ..RetentionStatus::default() })
}

fn no_policy(collection: &Collection) -> Error {
    Error::NotFound {
        kind: kind::DOCUMENT_RETENTION,
        name: format!("{} keeps its documents forever", collection.name()),
    }
}

/// The full name of a collection whose archived documents the actor may see. The collection may have been dropped.
///
/// Errors: `InvalidArgument`; `PermissionDenied`.
pub fn authorize_archive_access(view: &View, actor: &Actor, name: &str) -> Result<String> {
    let name = actor.full_name(name)?;
    access::check(view, actor, &name, Permission::Admin)?;
    Ok(name)
}

#[cfg(test)]
mod tests;
