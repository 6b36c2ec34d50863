//! Online schema migrations change the schema, indexes and documents of a service's collections. They are applied in
//! version order, and can be undone.
//!
//! A migration that affects no existing documents is one transaction. Otherwise each collection records its target definition
//! ([`migrating`](super::collection::migrating)), and the leader runs a job ([`job`]) through its documents. The job checks
//! that each of them can be migrated, and gives it the index entries and references that it will need. Once all have been
//! checked, a single transaction switches the collections to their target definitions. So at no time are some documents
//! migrated and others not. If one of them cannot be migrated, or the migration is cancelled, everything stays as it was.
//!
//! Writes during a migration must be valid for the collection both before and after it. Otherwise they are refused, and
//! the error names the migration.
//!
//! One record for each service says which version is in effect and how far the work has progressed. Every call that begins,
//! pauses, resumes or cancels a migration is guarded by this record and writes it, so these calls are serialised. Each
//! migration is stored with the changes that undo it, since its file may be lost.

mod datetimes;
mod draft;
mod erase;
mod field_exists;
mod job;
pub mod losses;
pub(super) mod object_filters;
mod plan;
mod removed_rules;

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use meshstore_api::{
    Error, Result,
    error::Fault,
    limits,
    model::{
        Key, Record, ScopeId,
        digits::Digits,
        file_kind::FileKind,
        json::parsed,
        key::{self, prefix_end},
        keyspace::{self, NO_SCOPE},
        kind,
        migration::{Change, Down, Migration, MigrationFile, MigrationState, NewMigration, Planned, Progress, Steer},
        transaction::{Compare, Operation, Put},
    },
};
use meshstore_core::View;
use meshstore_store::codec::{self, Kind};
use serde::{Deserialize, Serialize};

pub(crate) use self::erase::erase_traces;
use self::{draft::Context, losses::Forecast, plan::Plan};
pub use self::{draft::is_within, job::Migrate};
use super::{
    access::Actor,
    collection::{Collection, CollectionBatch, OtherIndexes},
    read::count_documents,
    retention,
};
use crate::{Write, check, list::successor, yaml};

const SCOPE: ScopeId = ScopeId::new(keyspace::MIGRATIONS, NO_SCOPE);
/// The key prefix of the records that hold the migration state of a service ([`Head`]).
const HEAD_PREFIX: u8 = b'h';
/// The key prefix of the records that hold a [`StoredMigration`].
const MIGRATION_PREFIX: u8 = b'm';
/// Largest migration, in bytes.
const MAX_BYTES: usize = 256 << 10;
/// Maximum number of changes of a migration.
const MAX_CHANGES: usize = 256;
/// The value of `down` for a migration that cannot be undone.
const IRREVERSIBLE: &str = "irreversible";
/// The reason that is stored for a migration that was cancelled.
const CANCELLED: &str = "it was cancelled";

/// A service's migration state. Frozen (kind `MigrationHead`, version 1).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Head {
    /// The version that is in effect; 0 if there is none.
    applied: u64,
    work: Option<Work>,
}

/// A migration that is in progress. Frozen as a part of [`Head`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Work {
    version: u64,
    /// Whether it is being undone.
    back: bool,
    paused: bool,
    /// Whether this is the cleanup pass after the migration took effect or was abandoned. It removes the references that
    /// documents needed only during the migration.
    ends: bool,
    tasks: Vec<Task>,
}

/// The progress of a migration in one collection. Frozen as a part of [`Head`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Task {
    /// `service.collection`.
    collection: String,
    /// The number of documents processed so far.
    done: u64,
    /// The id of the last processed document; `None` once all are processed.
    behind: Option<Bytes>,
    /// The oldest shape among the processed documents.
    oldest: u32,
}

/// Frozen (kind `Migration`, version 1).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct StoredMigration {
    name: String,
    /// The migration as it was written: JSON.
    text: String,
    author: String,
    /// The version that was in effect before it.
    after: u64,
    /// Whether the last attempt was to undo it, not to apply it.
    back: bool,
    /// Why the last attempt failed; empty if it did not.
    failed: String,
}

impl Task {
    fn new(collection: &str) -> Self {
        Self { collection: collection.into(), done: 0, behind: Some(Bytes::new()), oldest: u32::MAX }
    }
}

fn head_key(service: &str) -> Key {
    SCOPE.key(&[&[HEAD_PREFIX], service.as_bytes()].concat())
}

fn key_prefix(service: &str) -> Vec<u8> {
    let mut prefix = vec![MIGRATION_PREFIX];
    key::escape(&mut prefix, service.as_bytes());
    prefix
}

fn migration_key(service: &str, version: u64) -> Key {
    SCOPE.key(&[key_prefix(service).as_slice(), &version.to_be_bytes()].concat())
}

/// Reads and decodes a migration record; `None` if it does not exist.
fn read_record<T: serde::de::DeserializeOwned>(view: &View, key: &Key, kind: Kind) -> Result<Option<(T, Record)>> {
    let Some(record) = view.record(key)? else { return Ok(None) };
    let corrupt = |error| view.fault(Fault::bug(format!("the record {key} cannot be read: {error}")));
    Ok(Some((codec::decode(kind, &record.value).map_err(corrupt)?, record)))
}

/// The migration state of a service, and a guard that it is unchanged.
fn read_head(view: &View, service: &str) -> Result<(Head, Compare)> {
    let key = head_key(service);
    let (head, revision) = read_record::<Head>(view, &key, Kind::MigrationHead)?
        .map_or_else(Default::default, |(head, record)| (head, record.mod_revision));
    Ok((head, Compare::written_at(key, revision)))
}

impl Head {
    /// The versions that are in effect: the last one, and each that preceded it. A version that was undone is not among them,
    /// even if a later one is in effect.
    fn in_effect(&self, view: &View, service: &str) -> Result<BTreeSet<u64>> {
        let mut versions = BTreeSet::new();
        let mut last = self.applied;
        while last > 0 && versions.insert(last) {
            let (migration, _) = StoredMigration::find(view, service, last)?;
            last = migration.after;
        }
        Ok(versions)
    }

    fn put(&self, service: &str) -> Operation {
        Operation::Put { key: head_key(service), put: Put::value(codec::encode(Kind::MigrationHead, self)) }
    }
}

impl StoredMigration {
    fn find(view: &View, service: &str, version: u64) -> Result<(Self, Record)> {
        let key = migration_key(service, version);
        let missing = || Error::NotFound { kind: kind::MIGRATION, name: format!("{version} of {service}") };
        read_record(view, &key, Kind::Migration)?.ok_or_else(missing)
    }

    fn put(&self, service: &str, version: u64) -> Operation {
        let put = Put::value(codec::encode(Kind::Migration, self));
        Operation::Put { key: migration_key(service, version), put }
    }

    /// The migration as callers see it. `in_effect` holds all versions that are currently applied.
    fn describe(self, head: &Head, in_effect: &BTreeSet<u64>, version: u64, record: &Record) -> Migration {
        let Self { name, text, author, back, failed, .. } = self;
        let work = head.work.as_ref().filter(|work| work.version == version);
        let state = match work {
            Some(work) if work.paused => MigrationState::Paused,
            Some(work) if !work.ends => MigrationState::Running,
            _ if in_effect.contains(&version) => MigrationState::Applied,
            _ => MigrationState::Withdrawn,
        };
        let progress = |task: &Task| Progress { collection: task.collection.clone(), done: task.done, documents: 0 };
        Migration {
            version,
            name,
            text,
            author,
            state,
            back,
            failed,
            begun_at_ms: record.created_at_ms,
            changed_at_ms: record.updated_at_ms,
            work: work.iter().flat_map(|work| &work.tasks).map(progress).collect(),
        }
    }
}

fn service_of(actor: &Actor) -> Result<&str> {
    actor
        .default_service()
        .ok_or_else(|| Error::invalid("service", "", "must name the service whose migrations are meant"))
}

/// Parses a migration from YAML or JSON. Also returns the exact digits of its numbers. Errors: `InvalidArgument` with the
/// location.
fn parse_file(text: &str) -> Result<(MigrationFile, Digits)> {
    check::check_length("migration", text.len(), MAX_BYTES)?;
    let refused = |error| FileKind::Migration.refused("migration", text, error);
    let unreadable = |error| refused(Error::invalid("migration", "", format!("must be YAML or JSON: {error}")));
    let json = yaml::json(text).map_err(unreadable)?;
    // Parsed once without replacing numbers, so that messages show them as they were written.
    parsed::<MigrationFile>("migration", &json).map_err(refused)?;
    let mut digits = Digits::default();
    let file: MigrationFile = digits.read("migration", &json)?;
    check::check_count("migration.up", file.up.len(), MAX_CHANGES)?;
    match &file.down {
        Down::Changes(changes) => check::check_count("migration.down", changes.len(), MAX_CHANGES)?,
        Down::Never(word) if word != IRREVERSIBLE => {
            let rule = format!("must be a list of changes, or the word {IRREVERSIBLE}");
            return Err(Error::invalid("migration.down", word, rule));
        }
        Down::Never(_) => {}
    }
    Ok((file, digits))
}

fn check_idle(service: &str, head: &Head) -> Result<()> {
    match &head.work {
        Some(work) => Err(Error::Refused(format!(
            "migration {} of {service} is under way: wait until it ends, or cancel it (`meshstore data status`)",
            work.version
        ))),
        None => Ok(()),
    }
}

/// Checks that no migration of a service is running, not even its cleanup pass, and returns a guard on that. Errors:
/// `Refused`.
pub(super) fn check_none_running(view: &View, service: &str) -> Result<Compare> {
    let (head, guard) = read_head(view, service)?;
    check_idle(service, &head).map(|()| guard)
}

/// The migrations of a service that were applied or undone after `revision`, by version, each with the full names of the collections
/// that it changes. One that was first begun after `revision` and is not in effect has changed nothing.
pub(super) fn changed_since(view: &View, service: &str, revision: u64) -> Result<BTreeMap<u64, BTreeSet<String>>> {
    let (head, _) = read_head(view, service)?;
    let in_effect = head.in_effect(view, service)?;
    let full_name = |name: &str| if name.contains('.') { name.to_owned() } else { format!("{service}.{name}") };
    let mut changed = BTreeMap::new();
    let mut start = key_prefix(service);
    let end = prefix_end(&start);
    loop {
        let page = view.records(SCOPE, &start, end.as_deref(), limits::PAGE_DEFAULT)?;
        let Some((last, _)) = page.last() else { return Ok(changed) };
        start = successor(&last.user_bytes());
        for (key, record) in page.iter().filter(|(_, record)| record.mod_revision > revision) {
            let Some(version) = key.user_bytes().last_chunk::<8>().copied().map(u64::from_be_bytes) else { continue };
            let (migration, _) = StoredMigration::find(view, service, version)?;
            if in_effect.contains(&version) || (migration.back && record.create_revision <= revision) {
                let (file, _) = parse_file(&migration.text)?;
                changed.insert(version, file.up.iter().map(changed_collection).map(full_name).collect());
            }
        }
    }
}

/// The collection that a change affects, by its name after the change.
fn changed_collection(change: &Change) -> &str {
    match change {
        Change::CreateCollection(new) => &new.name,
        Change::AddIndex(index) => &index.collection,
        Change::DropCollection(collection)
        | Change::RenameCollection { to: collection, .. }
        | Change::SetSchema { collection, .. }
        | Change::AddField { collection, .. }
        | Change::RenameField { collection, .. }
        | Change::ChangeField { collection, .. }
        | Change::DropField { collection, .. }
        | Change::DropIndex { collection, .. }
        | Change::AddCheck { collection, .. }
        | Change::DropCheck { collection, .. }
        | Change::Update { collection, .. } => collection,
    }
}

/// Begins a migration, whose updates are evaluated under `rules`. Returns the write and the planned changes. The write
/// is `None` if the migration is already in effect.
///
/// Errors: `InvalidArgument`; `PermissionDenied`; `NotFound` for a collection; `Refused` if another migration is in progress,
/// or one that must precede it is missing, or if it differs from the version that was applied, or if its changes cannot be
/// made.
pub fn begin(view: &View, actor: &Actor, new: &NewMigration, author: &str) -> Result<(Option<Write>, Vec<Planned>)> {
    let service = service_of(actor)?;
    let (file, digits) = parse_file(&new.text)?;
    let text = digits.written(&file)?;
    let NewMigration { version, after, .. } = *new;
    check::check_name("name", &new.name, limits::ID_BYTES)?;
    if version == 0 {
        return Err(Error::invalid("version", "0", "must be greater than 0"));
    }
    let (mut head, guard) = read_head(view, service)?;
    if version <= head.applied {
        if !head.in_effect(view, service)?.contains(&version) {
            return Err(Error::Refused(format!(
                "migration {version} of {service} was never applied, but the later migration {} is in effect: give \
                 yours a higher number",
                head.applied
            )));
        }
        let (existing, _) = StoredMigration::find(view, service, version)?;
        return match MigrationFile::is_same(&existing.text, &text) {
            true => Ok((None, vec![])),
            false => Err(Error::Refused(format!(
                "migration {version} of {service} was changed since it was applied: restore its text, and write the \
                 change as a new migration"
            ))),
        };
    }
    check_idle(service, &head)?;
    if after != head.applied {
        let applied = head.applied;
        return Err(Error::Refused(match after > applied {
            true => format!(
                "migration {after} of {service} comes before {version} and is not in effect yet: apply it first"
            ),
            false => format!(
                "migration {applied} of {service} is in effect, but missing from the migrations before {version}"
            ),
        }));
    }
    object_filters::check(&file)?;
    let context = Context { digits, is_undo: false };
    let plan = Plan::new(view, actor, &file.up, context)?;
    let planned = plan.planned.clone();
    let name = new.name.clone();
    let migration = StoredMigration { name, text, author: author.into(), after, back: false, failed: String::new() };
    let write = execute_plan(view, actor, &mut head, guard, version, &migration, plan)?;
    Ok((Some(write), planned))
}

/// Begins to undo a migration. Errors: see [`begin`]; `Refused` if it is not the last one in effect, or cannot be undone.
pub fn undo(view: &View, actor: &Actor, version: u64) -> Result<(Write, Vec<Planned>)> {
    let service = service_of(actor)?;
    let (mut head, guard) = read_head(view, service)?;
    check_idle(service, &head)?;
    if version != head.applied || version == 0 {
        let applied = head.applied;
        return Err(Error::Refused(match applied {
            0 => format!("no migration of {service} is in effect"),
            _ => format!(
                "only the last migration of {service} that is in effect can be undone, which is migration {applied}"
            ),
        }));
    }
    let (migration, _) = StoredMigration::find(view, service, version)?;
    let (MigrationFile { down: Down::Changes(changes), .. }, digits) = parse_file(&migration.text)? else {
        return Err(Error::Refused(format!(
            "migration {version} of {service} is marked {IRREVERSIBLE}: restore a backup, or write a new migration that repairs the data"
        )));
    };
    let plan = Plan::new(view, actor, &changes, Context { digits, is_undo: true })?;
    let planned = plan.planned.clone();
    let migration = StoredMigration { back: true, failed: String::new(), ..migration };
    let write = execute_plan(view, actor, &mut head, guard, version, &migration, plan)?;
    Ok((write, planned))
}

/// Describes the data that undoing a migration would destroy, and the rules that it would remove by omitting them. Errors:
/// `NotFound`; `PermissionDenied`.
pub fn losses_of_undo(view: &View, actor: &Actor, version: u64) -> Result<Vec<String>> {
    let (migration, _) = StoredMigration::find(view, service_of(actor)?, version)?;
    let (MigrationFile { down: Down::Changes(changes), .. }, digits) = parse_file(&migration.text)? else {
        return Ok(vec![]);
    };
    let stored_schema = |name: &str| -> Result<String> {
        let collection = Collection::find(view, &actor.full_name(name)?)?;
        Ok(collection.as_ref().and_then(Collection::schema).map_or("", |schema| schema.text()).to_owned())
    };
    // The stored schemas have their numbers, not placeholders for them.
    let with_numbers: Vec<Change> = parsed("migration", &digits.written(&changes)?)?;
    let mut losses = Forecast::default().removed_rules(&with_numbers, stored_schema)?;
    for risk in Forecast::default().risks(&changes, None) {
        match count_documents(view, actor, &risk.collection, &digits.written(&risk.filter)?) {
            Ok(0) | Err(Error::NotFound { .. }) => {}
            count => losses.push(risk.describe(Some(count?))),
        }
    }
    Ok(losses)
}

/// Carries out a plan in one transaction if no documents are affected, and otherwise begins the job that scans them.
fn execute_plan(
    view: &View,
    actor: &Actor,
    head: &mut Head,
    guard: Compare,
    version: u64,
    migration: &StoredMigration,
    plan: Plan,
) -> Result<Write> {
    let Plan { drafts, dropped, renames, context, .. } = plan;
    let service = service_of(actor)?;
    let mut batch = CollectionBatch::new(view, actor)?;
    if !renames.is_empty() {
        batch.rename(&renames)?;
    }
    let mut affected = Vec::new();
    for draft in &drafts {
        let existing = draft.existing.as_ref();
        let has_documents = existing.map_or(Ok(false), |existing| {
            view.records(existing.documents(), &[], None, 1).map(|documents| !documents.is_empty())
        });
        if has_documents? && draft.affects_documents()? {
            affected.push(draft.name.as_str());
        }
    }
    if affected.is_empty() {
        for name in &dropped {
            batch.drop(name)?;
        }
        for draft in &drafts {
            batch.add(&draft.name, &draft.declaration(&context)?, OtherIndexes::Drop)?;
            // This is only correct while the collection is empty, so guard against concurrent inserts.
            if let Some(existing) = &draft.existing
                && draft.affects_documents().unwrap_or(true)
            {
                batch.extend(vec![Compare::unchanged_since(existing.documents(), view.revision())], vec![]);
            }
        }
        head.applied = if migration.back { migration.after } else { version };
    } else {
        if !dropped.is_empty() || drafts.iter().any(|draft| draft.existing.is_none()) {
            let rule = format!(
                "this migration has to rewrite the documents of {}, so it cannot create or drop collections at the \
                 same time: do that in a migration of its own",
                affected.join(", ")
            );
            return Err(Error::Refused(rule));
        }
        for draft in &drafts {
            batch.begin_migration(&draft.name, version, &draft.target(&context)?)?;
        }
        let tasks = drafts.iter().map(|draft| Task::new(&draft.name)).collect();
        head.work = Some(Work { version, back: migration.back, paused: false, ends: false, tasks });
    }
    for draft in drafts.iter().filter(|draft| draft.existing.is_some() && !draft.steps.is_empty()) {
        let policy_guard = retention::check_field_unchanged(view, &draft.name, &draft.target(&context)?.steps)?;
        batch.extend(vec![policy_guard], vec![]);
    }
    batch.extend(vec![guard], vec![head.put(service), migration.put(service, version)]);
    batch.write().ok_or_else(|| Error::Unexpected("a migration that writes nothing".into()))
}

/// Pauses, resumes or cancels a migration that is in progress. Errors: `Refused` if there is none, or if it has already taken
/// effect.
pub fn steer(view: &View, actor: &Actor, steer: Steer) -> Result<Write> {
    let service = service_of(actor)?;
    let (mut head, guard) = read_head(view, service)?;
    let Some(work) = head.work.as_mut().filter(|work| !work.ends) else {
        return Err(Error::Refused(format!("no migration of {service} is under way")));
    };
    match steer {
        Steer::Pause => work.paused = true,
        Steer::Resume => work.paused = false,
        Steer::Cancel => {
            let (mut guards, operations) = job::abort(view, service, head, CANCELLED)?;
            guards.push(guard);
            return Ok(Write::guarded(guards, operations));
        }
    }
    Ok(Write::guarded(vec![guard], vec![head.put(service)]))
}

/// A page of the migrations that a service has begun, in version order, starting after `version`. Also returns whether
/// there are more.
pub fn list(view: &View, actor: &Actor, version: u64) -> Result<(Vec<Migration>, bool)> {
    let service = service_of(actor)?;
    let (head, _) = read_head(view, service)?;
    let prefix = key_prefix(service);
    let in_effect = head.in_effect(view, service)?;
    let start = [prefix.as_slice(), &version.saturating_add(1).to_be_bytes()].concat();
    let records = view.records(SCOPE, &start, prefix_end(&prefix).as_deref(), limits::PAGE_MAX)?;
    let mut found = Vec::new();
    let mut bytes = 0;
    let count = records.len();
    for (key, record) in records {
        if bytes >= limits::PAGE_BYTES {
            return Ok((found, true));
        }
        let corrupt = |reason: String| view.fault(Fault::bug(format!("the record {key} cannot be read: {reason}")));
        let migration: StoredMigration =
            codec::decode(Kind::Migration, &record.value).map_err(|error| corrupt(error.to_string()))?;
        let user_key = key.user_bytes();
        let version = user_key.last_chunk::<8>().ok_or_else(|| corrupt("its key is malformed".into()))?;
        bytes += record.value.len();
        found.push(migration.describe(&head, &in_effect, u64::from_be_bytes(*version), &record));
    }
    Ok((found, count == limits::PAGE_MAX))
}
