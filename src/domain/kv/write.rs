//! Writes and deletions of values and attributes: single or in batches, blind or conditional (compare-and-swap).

use std::collections::{BTreeMap, BTreeSet};

use meshstore_api::{
    Error, Result, limits,
    model::{
        Key, OperationResult, Outcome, Record, Reference, ReferenceMode, keyspace, kind,
        kv::{DeleteResult, Deletion, Expiring, Set, SetResult},
        mesh::Condition,
        millis,
        transaction::{Compare, Operation, Put},
    },
};
use meshstore_core::View;
use serde::{Deserialize, Serialize};

use super::{
    check_key, check_value, decode_attributes, display_name, encode, expiry, holds, index, missing,
    namespace::{Creation, Namespace, for_writing},
    unchanged,
};
use crate::{Write, check, json, lease::Attachments};

/// The refused keys of a batch: the error of each, indexed by position in the batch. Frozen: sessions cache it for
/// retries.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Refusals(BTreeMap<usize, String>);

impl Refusals {
    fn of(keys: &[(String, Option<String>)]) -> Self {
        Self(keys.iter().enumerate().filter_map(|(position, (_, error))| Some((position, error.clone()?))).collect())
    }

    fn apply_to(mut self, keys: &mut [(String, Option<String>)]) {
        for (position, (_, error)) in keys.iter_mut().enumerate() {
            *error = self.0.remove(&position);
        }
    }
}

/// A prepared request to write values.
#[derive(Clone, Debug)]
pub struct Sets {
    /// The write; `None` if no value can be written.
    pub write: Option<Write>,
    /// All keys in the order of the request, with the error for those that are refused.
    keys: Vec<(String, Option<String>)>,
    /// Whether some values may be refused while others are written.
    per_key: bool,
}

/// Writes values: all or none, or with `per_key` those that can be written. Errors: `InvalidArgument`; without `per_key` also
/// `AlreadyExists` and `ConditionFailed`.
pub fn set(view: &View, principal: &str, namespace: &str, sets: Vec<Set>, per_key: bool) -> Result<Sets> {
    set_expiring(view, principal, namespace, sets.into_iter().map(Expiring::never).collect(), per_key)
}

/// Like [`set`], for values that may have a time to live.
pub fn set_expiring(
    view: &View,
    principal: &str,
    namespace: &str,
    sets: Vec<Expiring<Set>>,
    per_key: bool,
) -> Result<Sets> {
    check::check_count("sets", sets.len(), limits::CHANGES)?;
    let Creation { namespace, mut guards, mut operations } = for_writing(view, namespace)?;
    let mut keys = Vec::new();
    let mut has_writes = false;
    let mut bytes = 0;
    let mut attached = Attachments::default();
    for set in last_of_each(sets, |set| &set.write.key) {
        let name = set.write.key.clone();
        bytes += name.len() + set.write.value.len();
        match prepare_set(view, principal, &namespace, set) {
            Ok(prepared) => {
                has_writes = true;
                bytes += prepared.bytes;
                guards.extend(prepared.guards);
                operations.extend(prepared.operations);
                attached.join(prepared.attached);
                keys.push((name, None));
            }
            Err(error @ Error::InvalidArgument { .. }) if per_key => keys.push((name, Some(error.to_string()))),
            Err(error @ (Error::AlreadyExists { .. } | Error::ConditionFailed(_))) if per_key => {
                // Guard the key, so that the refusal still holds when the other values are written.
                let key = namespace.value_key(&name);
                guards.push(unchanged(&key, view.record(&key)?.as_ref()));
                keys.push((name, Some(error.to_string())));
            }
            Err(error) => return Err(error),
        }
        if bytes > limits::TRANSACTION_BYTES {
            let rule = format!(
                "must be at most {} bytes together, with their metadata and index entries",
                limits::TRANSACTION_BYTES
            );
            return Err(Error::invalid("sets", "", rule));
        }
    }
    let write = has_writes.then(|| {
        let write = Write::guarded(guards, operations).if_full(namespace.full());
        Write { attached, ..write }
    });
    Ok(Sets { write, keys, per_key })
}

/// If a key occurs several times, keeps only its last item. The order is preserved.
fn last_of_each<T>(items: Vec<T>, key: impl Fn(&T) -> &str) -> Vec<T> {
    if items.len() < 2 {
        return items;
    }
    let mut last = BTreeMap::new();
    for (position, item) in items.iter().enumerate() {
        last.insert(key(item).to_owned(), position);
    }
    let is_last = |position: usize, item: &T| last.get(key(item)) == Some(&position);
    items.into_iter().enumerate().filter(|(position, item)| is_last(*position, item)).map(|(_, item)| item).collect()
}

/// The part of a transaction that writes one value.
struct PreparedSet {
    guards: Vec<Compare>,
    operations: Vec<Operation>,
    attached: Attachments,
    /// Size of attributes and index entries.
    bytes: usize,
}

fn prepare_set(view: &View, principal: &str, namespace: &Namespace, set: Expiring<Set>) -> Result<PreparedSet> {
    let Set { key: name, value, attributes, overwrite, condition, lease } = set.write;
    check_key(&name)?;
    check_value(&value)?;
    let ttl_ms = set.ttl.map(|ttl| expiry::check_ttl(millis(ttl))).transpose()?;
    if ttl_ms.is_some() && lease.is_some() {
        return Err(Error::invalid(
            "ttl_ms",
            "",
            "must be left out with a lease, which decides when the value is deleted",
        ));
    }
    let key = namespace.value_key(&name);
    let mut prepared = PreparedSet { guards: vec![], operations: vec![], attached: Attachments::default(), bytes: 0 };
    if !overwrite || condition.is_some() {
        let record = view.record(&key)?;
        if !overwrite && record.is_some() {
            return Err(Error::already_exists(kind::VALUE, display_name(namespace.name(), &name)));
        }
        check_condition(namespace.name(), &name, condition, record.as_ref())?;
        prepared.guards.push(unchanged(&key, record.as_ref()));
    }
    let entries = index::entries(namespace, &value);
    prepared.bytes += entries.iter().map(|entry| entry.key.len()).sum::<usize>();
    let length = value.len();
    let mut put = Put { entries, ttl_ms, ..Put::value(encode(value, principal)) };
    if let Some(lease) = lease {
        prepared.attached.attach(lease, "value", length, &mut put)?;
    }
    prepared.operations.push(Operation::Put { key: key.clone(), put });
    if let Some(attributes) = attributes {
        let PreparedAttributes { bytes, guard, operation, .. } =
            prepare_attributes(view, namespace, &name, key, &attributes, true)?;
        prepared.bytes += bytes;
        prepared.guards.push(guard);
        prepared.operations.push(operation);
    }
    Ok(prepared)
}

pub(super) fn check_condition(
    namespace: &str,
    name: &str,
    condition: Option<Condition>,
    record: Option<&Record>,
) -> Result<()> {
    match condition {
        Some(condition) if !holds(condition, record) => {
            let found = record.map_or("does not exist".into(), |record| {
                format!("has version {}, revision {}", record.version, record.mod_revision)
            });
            Err(Error::ConditionFailed(format!("{} (it {found})", display_name(namespace, name))))
        }
        _ => Ok(()),
    }
}

/// A prepared write of attributes.
pub(super) struct PreparedAttributes {
    /// Whether the value has attributes already.
    pub(super) had_attributes: bool,
    bytes: usize,
    /// A guard that fails if the attributes have changed since they were read.
    pub(super) guard: Compare,
    pub(super) operation: Operation,
}

/// Prepares a write of attributes; with `merge` they are merged with the existing ones.
pub(super) fn prepare_attributes(
    view: &View,
    namespace: &Namespace,
    name: &str,
    value: Key,
    attributes: &str,
    merge: bool,
) -> Result<PreparedAttributes> {
    json::check_object("metadata", attributes, limits::ATTRIBUTES_BYTES)?;
    let key = namespace.attributes_key(name);
    let before = view.record(&key)?;
    let text = match &before {
        Some(before) if merge => json::merge("metadata", &decode_attributes(view, before)?, attributes)?,
        _ => attributes.to_owned(),
    };
    check::check_length("metadata", text.len(), limits::ATTRIBUTES_BYTES)?;
    let references = vec![Reference { key: value, mode: ReferenceMode::Cascade }];
    let bytes = text.len();
    let guard = unchanged(&key, before.as_ref());
    let operation = Operation::Put { key, put: Put { references, ..Put::value(text) } };
    Ok(PreparedAttributes { had_attributes: before.is_some(), bytes, guard, operation })
}

impl Sets {
    /// For retrying a call that was already executed: holds no write, only the keys needed to interpret the earlier
    /// outcome.
    pub fn executed_before(keys: Vec<String>, per_key: bool) -> Self {
        let keys = last_of_each(keys, String::as_str).into_iter().map(|key| (key, None)).collect();
        Self { write: None, keys, per_key }
    }

    /// The keys that are refused.
    pub fn refusals(&self) -> Refusals {
        Refusals::of(&self.keys)
    }

    /// Replaces the per-key errors with `refusals`, if given.
    #[must_use]
    pub fn with_refusals(mut self, refusals: Option<Refusals>) -> Self {
        if let Some(refusals) = refusals {
            refusals.apply_to(&mut self.keys);
        }
        self
    }

    /// The result for each key, given the `outcome` of the write. For a retry this may be the outcome of the first
    /// attempt, which takes precedence over what this attempt found.
    pub fn results(self, outcome: Option<&Outcome>) -> Vec<SetResult> {
        let Self { keys, per_key, .. } = self;
        let result = |key, version, error: String| SetResult { key, version, error };
        let Some(outcome) = outcome else {
            return keys.into_iter().map(|(key, error)| result(key, 0, error.unwrap_or_default())).collect();
        };
        let Outcome::Applied { results, .. } = outcome else {
            let lost = if per_key { SetResult::LOST } else { "" };
            return keys.into_iter().map(|(key, _)| result(key, 0, lost.into())).collect();
        };
        let written = results.iter().filter_map(|result| match result {
            OperationResult::Put { key, version } if key.scope().keyspace == keyspace::VALUES => {
                Some((key.user_bytes(), *version))
            }
            _ => None,
        });
        let written: BTreeMap<_, _> = written.collect();
        let to_result = |(key, error): (String, Option<String>)| match written.get(key.as_bytes()) {
            Some(version) => result(key, *version, String::new()),
            None => {
                let error = error.unwrap_or_else(|| "the first attempt of this call did not change it".into());
                result(key, 0, error)
            }
        };
        keys.into_iter().map(to_result).collect()
    }
}

/// A prepared request to delete values.
#[derive(Clone, Debug)]
pub struct Deletes {
    /// The write; `None` if there is nothing to do.
    pub write: Option<Write>,
    /// All keys in the order of the request, with the error for those that are refused.
    keys: Vec<(String, Option<String>)>,
}

/// Deletes values in one transaction: all or none, or with `per_key` those that can be deleted. Missing keys are not an error.
///
/// Errors: `InvalidArgument`; without `per_key` also `ConditionFailed`.
pub fn delete(view: &View, namespace: &str, deletions: Vec<Deletion>, per_key: bool) -> Result<Deletes> {
    check::check_count("keys", deletions.len(), limits::CHANGES)?;
    let deletions = distinct(deletions);
    if let Some(invalid) = deletions.iter().find_map(|deletion| check_key(&deletion.key).err()).filter(|_| !per_key) {
        return Err(invalid);
    }
    let found = Namespace::find(view, namespace)?;
    let mut guards: Vec<Compare> = found.iter().map(Namespace::guard).collect();
    let mut keys = Vec::new();
    let mut operations = Vec::new();
    for Deletion { key: name, condition } in deletions {
        let refused = match check_deletion(view, namespace, found.as_ref(), &name, condition, &mut guards) {
            Err(error @ (Error::InvalidArgument { .. } | Error::ConditionFailed(_))) if per_key => {
                Some(error.to_string())
            }
            checked => checked.map(|()| None)?,
        };
        if let Some(found) = &found {
            // A refused deletion becomes a no-op, so that results keep the order of the keys. Retries rely on that. The
            // no-op deletes the empty key, which no value has.
            let key = found.value_key(if refused.is_none() { &name } else { "" });
            operations.push(Operation::Delete { key });
        }
        keys.push((name, refused));
    }
    let has_deletions = found.is_some() && keys.iter().any(|(_, refused)| refused.is_none());
    Ok(Deletes { write: has_deletions.then(|| Write::guarded(guards, operations)), keys })
}

/// Checks the condition of a deletion, and adds a guard that the value does not change meanwhile. Errors: `InvalidArgument`;
/// `ConditionFailed`.
fn check_deletion(
    view: &View,
    namespace: &str,
    found: Option<&Namespace>,
    name: &str,
    condition: Option<Condition>,
    guards: &mut Vec<Compare>,
) -> Result<()> {
    check_key(name)?;
    if condition.is_none() {
        return Ok(());
    }
    let key = found.map(|namespace| namespace.value_key(name));
    let record = key.as_ref().map(|key| view.record(key)).transpose()?.flatten();
    guards.extend(key.map(|key| unchanged(&key, record.as_ref())));
    check_condition(namespace, name, condition, record.as_ref())
}

fn distinct(mut deletions: Vec<Deletion>) -> Vec<Deletion> {
    let mut seen = BTreeSet::new();
    deletions.retain(|deletion| seen.insert(deletion.key.clone()));
    deletions
}

impl Deletes {
    /// For retrying a call that was already executed: holds no write, only the keys needed to interpret the earlier
    /// outcome.
    pub fn executed_before(deletions: Vec<Deletion>) -> Self {
        let keys = distinct(deletions).into_iter().map(|Deletion { key, condition }| {
            let holds_for_missing_key = matches!(
                condition,
                None | Some(Condition::Missing | Condition::Version(0) | Condition::ModRevision(0))
            );
            let refused = (!holds_for_missing_key)
                .then(|| Error::ConditionFailed(format!("{key}, at the first attempt of this call")).to_string());
            (key, refused)
        });
        Self { write: None, keys: keys.collect() }
    }

    /// The keys that are refused.
    pub fn refusals(&self) -> Refusals {
        Refusals::of(&self.keys)
    }

    /// Replaces the per-key errors with `refusals`, if given.
    #[must_use]
    pub fn with_refusals(mut self, refusals: Option<Refusals>) -> Self {
        if let Some(refusals) = refusals {
            refusals.apply_to(&mut self.keys);
        }
        self
    }

    /// The result for each key. `outcome` may be that of an earlier attempt: keys that it deleted are reported as
    /// deleted, whatever this attempt found.
    pub fn results(self, outcome: Option<&Outcome>) -> Vec<DeleteResult> {
        let results = match outcome {
            Some(Outcome::Applied { results, .. }) => results.as_slice(),
            _ => &[],
        };
        if matches!(outcome, Some(Outcome::AppliedEarlier { .. })) {
            let lost = |(key, _)| DeleteResult { key, deleted: false, error: SetResult::LOST.into() };
            return self.keys.into_iter().map(lost).collect();
        }
        let mut results = results.iter();
        let to_result = |(key, refused): (String, Option<String>)| {
            let deleted = matches!(results.next(), Some(OperationResult::Deleted(count)) if *count > 0);
            let error = refused.filter(|_| !deleted).unwrap_or_default();
            DeleteResult { key, deleted, error }
        };
        self.keys.into_iter().map(to_result).collect()
    }
}

/// Sets the attributes of an existing value. Errors: `InvalidArgument`; `NotFound`; `ConditionFailed` if the attributes were last
/// changed at another revision than `if_revision`.
pub fn update_attributes(
    view: &View,
    namespace: &str,
    name: &str,
    attributes: &str,
    merge: bool,
    if_revision: Option<u64>,
) -> Result<Write> {
    check_key(name)?;
    json::check_object("metadata", attributes, limits::ATTRIBUTES_BYTES)?;
    let found = Namespace::find(view, namespace)?;
    let not_found = || missing(namespace, name);
    let namespace = found.as_ref().ok_or_else(not_found)?;
    let key = namespace.value_key(name);
    if view.record(&key)?.is_none() {
        return Err(not_found());
    }
    if let Some(expected) = if_revision {
        let revision = view.record(&namespace.attributes_key(name))?.map_or(0, |record| record.mod_revision);
        if revision != expected {
            let subject =
                format!("the metadata of {} (it has revision {revision})", display_name(namespace.name(), name));
            return Err(Error::ConditionFailed(subject));
        }
    }
    let exists = Compare::Exists { key: key.clone(), exists: true };
    let PreparedAttributes { guard, operation, .. } =
        prepare_attributes(view, namespace, name, key, attributes, merge)?;
    Ok(Write::guarded(vec![namespace.guard(), exists, guard], vec![operation]))
}
