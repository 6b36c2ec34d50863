//! Actions on a contract other than pushing a new version: status, review, deprecation, rollback.

use std::mem::take;

use meshstore_api::{
    Error, Result,
    model::registry::{Bump, Contract, ContractAction, ContractStatus, ContractVersion, Deprecation, Repository},
};
use meshstore_core::View;
use serde_json::Value;

use super::{
    Stamp, catalog, compare,
    contract::{NewVersion, set, write, write_version},
    odcs::Odcs,
    review::{self, Verdict},
    store::UnitOfWork,
    version::{bump_version, version_id},
};
use crate::{Write, check, registry::contract};

/// Longest text in an action, in bytes.
pub(super) const TEXT_BYTES: usize = 16 << 10;
/// Max reviewers or approvers.
pub(super) const MAX_REVIEWERS: usize = 100;
/// Members that only a new version can change.
const VERSIONED_MEMBERS: [&str; 8] = ["id", "uuid", "version", "kind", "apiVersion", "status", "schema", "dataset"];

/// Executes an action on a contract, and returns the resulting contract. The write is `None` if nothing had to be
/// changed.
///
/// Errors: `NotFound`; `InvalidArgument`; `Refused` for a status transition that is not allowed; `PermissionDenied` if
/// the caller is not a reviewer.
pub fn apply(view: &View, stamp: &Stamp, id: &str, action: &ContractAction) -> Result<(Option<Write>, Contract)> {
    let (written, (changed, contract)) = UnitOfWork::run(view, |work| {
        let mut contract: Contract = work.existing(Repository::Contracts, id)?;
        if let ContractAction::RollBack { version, reason } = action {
            let changed = roll_back(work, stamp, &mut contract, version, reason)?;
            return Ok((changed, contract));
        }
        let before = contract.clone();
        change(work, stamp, &mut contract, action)?;
        if contract == before {
            return Ok((false, contract));
        }
        contract::touch(&mut contract, stamp);
        write(work, &contract, catalog::ids(&before))?;
        Ok((true, contract))
    })?;
    Ok((written.filter(|_| changed), contract))
}

fn change(work: &mut UnitOfWork<'_>, stamp: &Stamp, contract: &mut Contract, action: &ContractAction) -> Result<()> {
    match action {
        ContractAction::SetStatus(ContractStatus::Draft) if review::is_submitter(contract, &stamp.by) => {
            review::withdraw(contract);
        }
        ContractAction::SetStatus(status) => {
            contract::check_transition(contract, *status)?;
            review::check_not_rejected(stamp, contract, *status)?;
            contract::set_status(contract, *status);
        }
        ContractAction::Submit { reviewers, message } => review::submit(stamp, contract, reviewers, message)?,
        ContractAction::Approve { version, feedback } => {
            review::decide(work, stamp, contract, Verdict { version, approved: true, feedback })?;
        }
        ContractAction::Reject { version, feedback } => {
            check_text("feedback", feedback)?;
            review::decide(work, stamp, contract, Verdict { version, approved: false, feedback })?;
        }
        ContractAction::Deprecate { reason, replacement } => deprecate(work, stamp, contract, reason, replacement)?,
        ContractAction::SetCompatibility(compatibility) => {
            contract.compatibility = *compatibility;
            contract.has_own_compatibility = true;
        }
        ContractAction::SetMetadata(members) => {
            review::check_not_in_review(work, contract)?;
            set_metadata(contract, members)?;
        }
        ContractAction::Delete => contract::set_status(contract, ContractStatus::Retired),
        ContractAction::RollBack { .. } => {}
    }
    Ok(())
}

/// Checks a text that must not be empty. Errors: `InvalidArgument`.
pub(super) fn check_text(field: &str, text: &str) -> Result<()> {
    check::check_length(field, text.len(), TEXT_BYTES)?;
    match text.trim().is_empty() {
        true => Err(Error::invalid(field, text, "must not be empty")),
        false => Ok(()),
    }
}

fn deprecate(
    work: &mut UnitOfWork<'_>,
    stamp: &Stamp,
    contract: &mut Contract,
    reason: &str,
    replacement: &str,
) -> Result<()> {
    check_text("reason", reason)?;
    if !replacement.is_empty() {
        let other: Contract = work.existing(Repository::Contracts, replacement)?;
        if other.status != ContractStatus::Active || other.id == contract.id {
            return Err(Error::invalid("replacement", replacement, "must be another contract that is active"));
        }
    }
    contract::check_transition(contract, ContractStatus::Deprecated)?;
    contract::set_status(contract, ContractStatus::Deprecated);
    let by = stamp.by.clone();
    let at_ms = stamp.now_ms;
    contract.deprecation = Some(Deprecation { reason: reason.into(), replacement: replacement.into(), by, at_ms });
    Ok(())
}

fn set_metadata(contract: &mut Contract, members: &Value) -> Result<()> {
    let Some(members) = members.as_object() else {
        return Err(Error::invalid("metadata", "", "must be an object"));
    };
    if let Some(name) = members.keys().find(|name| VERSIONED_MEMBERS.contains(&name.as_str())) {
        return Err(Error::invalid(
            "metadata",
            name,
            "can only be changed by a new version, or by a change of the status",
        ));
    }
    for (name, value) in members {
        match value {
            Value::Null => {
                contract.document.as_object_mut().and_then(|document| document.remove(name));
            }
            value => set(&mut contract.document, name, value.clone()),
        }
    }
    contract.document = Odcs::from_document(take(&mut contract.document))?.document;
    contract::copy_header_from_document(contract);
    Ok(())
}

/// Creates a new version with the content of an earlier one. Returns false if the contract has that content already.
fn roll_back(
    work: &mut UnitOfWork<'_>,
    stamp: &Stamp,
    contract: &mut Contract,
    version: &str,
    reason: &str,
) -> Result<bool> {
    check_text("reason", reason)?;
    contract::check_accepts_version(contract)?;
    let earlier: ContractVersion = work.existing(Repository::Versions, &version_id(&contract.id, version))?;
    let changes = compare::changes(&contract.document, &earlier.document, contract.compatibility);
    let is_breaking = changes.iter().any(|change| change.breaking);
    let bump = if is_breaking { Bump::Major } else { Bump::Minor };
    let mut document = earlier.document;
    contract::copy_member(contract, "status", &mut document);
    if contract::has_content(contract, &document, true) {
        return Ok(false);
    }
    set(&mut document, "version", bump_version(&contract.version, bump));
    let notes = format!("back to {version}: {reason}");
    let entries = catalog::ids(contract);
    review::advance_baseline(contract);
    let next = NewVersion { document, bump: Some(bump), notes: &notes, is_breaking, changes };
    write_version(work, stamp, contract, entries, next)?;
    Ok(true)
}
