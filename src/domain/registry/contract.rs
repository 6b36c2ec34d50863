//! Creates and updates contracts.
//!
//! A pushed contract replaces the previous one completely; what it leaves out is gone, but remains in the previous version. Each
//! version has its own record with the whole contract. Changes that do not affect the description (status, reviews) make no new
//! version.

use std::collections::BTreeSet;

use meshstore_api::{
    Error, Result,
    model::{
        kind,
        registry::{
            Bump, Change, Contract, ContractStatus, ContractVersion, Defaults, Difference, Push, PushMode, Pushed,
            Repository, Settings,
        },
        update_mask::{Maskable, SettingsChange},
    },
};
use meshstore_core::View;
use serde_json::Value;

use super::{
    Stamp,
    action::TEXT_BYTES,
    catalog, compare, exact, missing,
    odcs::{Odcs, layout, owner, status, text},
    read, review,
    store::UnitOfWork,
    version::{check_version, next_version, version_id},
};
use crate::{Write, check};

/// Max breaking changes that an error lists.
const MAX_LISTED: usize = 10;

/// Sets a member of a contract's document.
pub(super) fn set(document: &mut Value, name: &str, value: impl Into<Value>) {
    if let Some(members) = document.as_object_mut() {
        members.insert(name.into(), value.into());
    }
}

/// Copies name, version and owner from the document.
pub(super) fn copy_header_from_document(contract: &mut Contract) {
    let document = layout::to_v3(&contract.document);
    let member = |name: &str| text(&document, name).to_owned();
    contract.name = member("name");
    contract.version = member("version");
    contract.owner = owner(&document).into();
}

/// Records time and author of a change.
pub(super) fn touch(contract: &mut Contract, stamp: &Stamp) {
    contract.updated_at_ms = stamp.now_ms;
    contract.updated_by = stamp.by.clone();
}

pub(super) fn set_status(contract: &mut Contract, status: ContractStatus) {
    contract.status = status;
    set(&mut contract.document, "status", status.name());
}

/// Whether the contract has the same content as a document, which may leave out the status. With `any_version`, the
/// version is ignored.
pub(super) fn has_content(contract: &Contract, document: &Value, any_version: bool) -> bool {
    let mut document = document.clone();
    if document.get("status").is_none() || status(&document) == Some(contract.status) {
        copy_member(contract, "status", &mut document);
    }
    if any_version {
        copy_member(contract, "version", &mut document);
    }
    exact::normalize_numbers(&contract.document) == exact::normalize_numbers(&document)
}

/// Makes a member of a document the same as in this contract, or removes it.
pub(super) fn copy_member(contract: &Contract, name: &str, document: &mut Value) {
    if let Some(own) = contract.document.get(name) {
        set(document, name, own.clone());
    } else if let Some(members) = document.as_object_mut() {
        members.remove(name);
    }
}

/// Checks that a new version is allowed. Errors: `Refused` during a review, and for a retired contract.
pub(super) fn check_accepts_version(contract: &Contract) -> Result<()> {
    if matches!(contract.status, ContractStatus::PendingReview | ContractStatus::Retired) {
        let id = &contract.id;
        let current = contract.status.name();
        let advice = match contract.status {
            ContractStatus::PendingReview => review::describe_review_options(contract),
            _ => "this status is final".into(),
        };
        return Err(Error::Refused(format!("the contract {id} is {current} and cannot get a new version: {advice}")));
    }
    Ok(())
}

/// Checks a change of the status. Errors: `Refused`, listing the allowed transitions.
pub(super) fn check_transition(contract: &Contract, status: ContractStatus) -> Result<()> {
    if contract.status == status || contract.status.next().contains(&status) {
        return Ok(());
    }
    let next: Vec<&str> = contract.status.next().iter().map(|status| status.name()).collect();
    let advice = match (contract.status, next.is_empty()) {
        (ContractStatus::PendingReview, _) => review::describe_review_options(contract),
        (_, true) => "this status is final".into(),
        (_, false) => format!("it may become {}", next.join(" or ")),
    };
    let id = &contract.id;
    let current = contract.status.name();
    let requested = status.name();
    Err(Error::Refused(format!("the contract {id} is {current} and cannot become {requested}: {advice}")))
}

/// The new content of a contract, and the metadata of that version.
pub(super) struct NewVersion<'n> {
    pub(super) document: Value,
    pub(super) bump: Option<Bump>,
    pub(super) notes: &'n str,
    pub(super) is_breaking: bool,
    pub(super) changes: Vec<Change>,
}

/// Writes a contract and a new version of it. `old_entries` are the ids of its current catalog entries.
pub(super) fn write_version(
    work: &mut UnitOfWork<'_>,
    stamp: &Stamp,
    contract: &mut Contract,
    old_entries: BTreeSet<String>,
    next: NewVersion<'_>,
) -> Result<()> {
    let NewVersion { document, bump, notes, is_breaking, changes } = next;
    contract.document = document;
    copy_header_from_document(contract);
    touch(contract, stamp);
    let version = ContractVersion {
        contract_id: contract.id.clone(),
        version: contract.version.clone(),
        bump,
        notes: notes.into(),
        is_breaking,
        changes,
        created_at_ms: stamp.now_ms,
        created_by: stamp.by.clone(),
        document: contract.document.clone(),
    };
    let id = version_id(&contract.id, &contract.version);
    if work.get::<ContractVersion>(Repository::Versions, &id)?.is_some() {
        return Err(Error::already_exists(kind::CONTRACT_VERSION, id));
    }
    work.put_first(Repository::Versions, &id, None, &version)?;
    write(work, contract, old_entries)
}

/// Frees the name of another contract if that is retired but still occupies it. Returns whether it is retired.
fn free_name_if_retired(work: &mut UnitOfWork<'_>, id: &str) -> Result<bool> {
    let other: Contract = work.existing(Repository::Contracts, id)?;
    if other.status == ContractStatus::Retired {
        work.free_name(Repository::Contracts, id, &other)?;
    }
    Ok(other.status == ContractStatus::Retired)
}

/// Writes a contract and its catalog entries.
pub(super) fn write(work: &mut UnitOfWork<'_>, contract: &Contract, old_entries: BTreeSet<String>) -> Result<()> {
    let settings = work.settings()?;
    // Retired contracts do not occupy their names.
    let occupies_name =
        settings.unique_names && !contract.name.is_empty() && contract.status != ContractStatus::Retired;
    let name = occupies_name.then(|| contract.name.clone());
    // Look up which contract has the name. If two calls take it concurrently, the unique index refuses one of them.
    let other = name.as_ref().map_or(Ok(None), |name| read::find_by_name(work.view(), name))?;
    let other = other.filter(|other| *other != contract.id);
    if let Some(other) = other
        && !free_name_if_retired(work, &other)?
    {
        let contract_name = &contract.name;
        let name = format!(
            "{other}, which is also named {contract_name:?}: names are unique, unless the registry's settings say otherwise"
        );
        return Err(Error::already_exists(kind::CONTRACT, name));
    }
    work.put_first(Repository::Contracts, &contract.id, name, contract)?;
    catalog::update_entries(work, contract, old_entries).map(drop)
}

/// Creates a contract, or makes the pushed one its next version. The write is `None` if nothing has changed, or for a
/// dry run.
///
/// Errors: `AlreadyExists` or `NotFound` according to the mode; `AlreadyExists` for a version that exists, or the name
/// of another contract; `Refused` for breaking changes, for a status transition that is not allowed, and for a contract
/// that is under review or retired.
pub fn push_version(view: &View, stamp: &Stamp, contract: &Odcs, options: &Push) -> Result<(Option<Write>, Pushed)> {
    check::check_length("notes", options.notes.len(), TEXT_BYTES)?;
    let (write, pushed) = UnitOfWork::run(view, |work| {
        let findings = contract.findings.clone();
        if work.settings()?.refuse_findings && !findings.is_empty() {
            let listed =
                findings.iter().take(MAX_LISTED).map(|finding| format!("{}: {}", finding.place, finding.message));
            let listed: Vec<String> = listed.collect();
            return Err(Error::Refused(format!("the registry does not accept this contract: {}", listed.join("; "))));
        }
        let pushed = match work.get::<Contract>(Repository::Contracts, contract.id())? {
            None if options.mode == PushMode::Update => Err(missing(Repository::Contracts, contract.id())),
            None => create(work, stamp, contract, options),
            Some(_) if options.mode == PushMode::Create => Err(Error::already_exists(kind::CONTRACT, contract.id())),
            Some(before) => update(work, stamp, before, &contract.document, options),
        };
        Ok(Pushed { findings, ..pushed? })
    })?;
    Ok((write.filter(|_| !options.dry_run), pushed))
}

fn create(work: &mut UnitOfWork<'_>, stamp: &Stamp, Odcs { document, .. }: &Odcs, options: &Push) -> Result<Pushed> {
    let version = text(document, "version");
    check_version(version)?;
    let status = status(document).unwrap_or_default();
    if matches!(status, ContractStatus::PendingReview | ContractStatus::Retired) {
        return Err(Error::invalid(
            "status",
            status.name(),
            "must be proposed, draft, active or deprecated for a new contract",
        ));
    }
    let id = layout::id(document).to_owned();
    let mut contract = Contract {
        id: id.clone(),
        status,
        created_at_ms: stamp.now_ms,
        created_by: stamp.by.clone(),
        compatibility: work.defaults()?.compatibility,
        ..Contract::default()
    };
    let notes = if options.notes.is_empty() { "first version" } else { &options.notes };
    let next = NewVersion { document: document.clone(), bump: None, notes, is_breaking: false, changes: vec![] };
    write_version(work, stamp, &mut contract, BTreeSet::new(), next)?;
    Ok(Pushed { id, version: version.into(), changed: true, ..Pushed::default() })
}

fn update(
    work: &mut UnitOfWork<'_>,
    stamp: &Stamp,
    mut contract: Contract,
    document: &Value,
    options: &Push,
) -> Result<Pushed> {
    let id = contract.id.clone();
    let before = contract.version.clone();
    if let Some(requested) = status(document) {
        check_transition(&contract, requested)?;
        review::check_not_rejected(stamp, &contract, requested)?;
    }
    check_accepts_version(&contract)?;
    let unchanged = Pushed { id: id.clone(), version: before.clone(), before: before.clone(), ..Pushed::default() };
    if has_content(&contract, document, options.bump.is_some()) {
        return Ok(unchanged);
    }
    let stated_version = text(document, "version");
    let Difference { changes, details, sections, .. } =
        compare::difference(&before, &contract.document, stated_version, document, contract.compatibility);
    let is_breaking = check_breaking(&changes, options.allow_breaking)?;
    let mut document = document.clone();
    let bump = next_version(&mut document, &id, &before, options.bump, is_breaking)?;
    review::advance_baseline(&mut contract);
    if let Some(status) = status(&document) {
        contract.status = status;
    }
    let version = text(&document, "version").to_owned();
    let next = NewVersion { document, bump: Some(bump), notes: &options.notes, is_breaking, changes: changes.clone() };
    let entries = catalog::ids(&contract);
    write_version(work, stamp, &mut contract, entries, next)?;
    Ok(Pushed { version, changed: true, changes, details, sections, ..unchanged })
}

/// Whether there are breaking changes. Errors: `Refused` with a list of them, if they are not allowed.
fn check_breaking(changes: &[Change], allowed: bool) -> Result<bool> {
    let breaking: Vec<&Change> = changes.iter().filter(|change| change.breaking).collect();
    if breaking.is_empty() || allowed {
        return Ok(!breaking.is_empty());
    }
    let describe = |Change { kind, field, from, to, hint, .. }: &&Change| {
        let kind = serde_json::to_string(kind).unwrap_or_default().replace(['"'], "").replace('_', " ");
        let sides = if from.is_null() || to.is_null() {
            String::new()
        } else {
            format!(" {} -> {}", exact::display(from), exact::display(to))
        };
        match field.strip_suffix(')') {
            // The field has a property in brackets already, like `orders.total (maximum)`.
            Some(field) => format!("{field}, {kind}{sides}: {hint})"),
            None => format!("{field} ({kind}{sides}: {hint})"),
        }
    };
    let listed: Vec<String> = breaking.iter().take(MAX_LISTED).map(describe).collect();
    let omitted = breaking.len().saturating_sub(MAX_LISTED);
    let omitted = if omitted == 0 { String::new() } else { format!(", and {omitted} more") };
    Err(Error::Refused(format!(
        "the new version breaks consumers of the old one: {}{omitted}; if they all agree, allow it (`--allow-breaking`)",
        listed.join(", ")
    )))
}

/// Changes some settings. Also returns all settings as they will be.
pub fn edit_settings(view: &View, change: &SettingsChange) -> Result<(Option<Write>, Settings)> {
    UnitOfWork::run(view, |work| {
        let merged = work.settings()?.changed(change.clone());
        work.set_settings(&merged).map(|()| merged)
    })
}

/// Stores the defaults for contracts that state no settings of their own.
pub fn set_defaults(view: &View, defaults: &Defaults) -> Result<Write> {
    let (write, ()) = UnitOfWork::run(view, |work| work.set_defaults(defaults))?;
    write.ok_or_else(|| Error::Unexpected("defaults that write nothing".into()))
}

/// Updates a contract to new defaults, if it had the previous ones, and not by its own choice.
pub fn adopt_defaults(view: &View, id: &str, before: Defaults, after: Defaults) -> Result<(Option<Write>, ())> {
    UnitOfWork::run(view, |work| {
        let mut contract: Contract = work.existing(Repository::Contracts, id)?;
        if contract.has_own_compatibility || contract.compatibility != before.compatibility || before == after {
            return Ok(());
        }
        contract.compatibility = after.compatibility;
        work.put(Repository::Contracts, id, &contract)
    })
}

/// The defaults for contracts that state no settings of their own.
pub fn defaults(view: &View) -> Result<Defaults> {
    match UnitOfWork::run(view, |work| work.defaults()) {
        // The registry was never used.
        Err(Error::NotFound { kind: kind::COLLECTION, .. }) => Ok(Defaults::default()),
        found => Ok(found?.1),
    }
}

/// The registry's settings.
pub fn settings(view: &View) -> Result<Settings> {
    match UnitOfWork::run(view, |work| work.settings()) {
        // The registry was never used.
        Err(Error::NotFound { kind: kind::COLLECTION, .. }) => Ok(Settings::default()),
        found => Ok(found?.1),
    }
}
