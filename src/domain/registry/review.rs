//! Reviews of contracts, which any one of the reviewers decides, and approval requests, which need all approvers to
//! agree.
//!
//! Each is for one version, and never decides another: an approval is for what the reviewer saw.
//!
//! The authors of a contract cannot overrule a rejection. A rejected contract becomes active only if a non-author or the
//! rejector approves it. This holds for every way of activating it. Authors are those who made the current version or submitted
//! it for review.

use meshstore_api::{
    Error, Result,
    model::registry::{ApprovalRequest, ApprovalStatus, Contract, ContractStatus, ContractVersion, Repository, Review},
};

use super::{
    Stamp,
    action::{MAX_REVIEWERS, TEXT_BYTES},
    catalog,
    contract::write,
    odcs::{layout, list, text},
    read,
    store::UnitOfWork,
    version::version_id,
};
use crate::{check, registry::contract};

/// Who has rejected the contract, if nobody has approved it since.
fn rejected_by(contract: &Contract) -> Option<&str> {
    let review = contract.review.as_ref().filter(|review| !review.approved)?;
    let rejector = if review.decided_by.is_empty() { &review.rejected_by } else { &review.decided_by };
    Some(rejector.as_str()).filter(|rejector| !rejector.is_empty())
}

/// Makes the current version the baseline for the next one, if reviewers may take its content for granted.
pub(super) fn advance_baseline(contract: &mut Contract) {
    let is_rejected = rejected_by(contract).is_some();
    let is_accepted = match contract.status {
        ContractStatus::Active | ContractStatus::Deprecated => {
            !is_rejected || contract.review.as_ref().is_some_and(|review| review.version != contract.version)
        }
        _ => !is_rejected && contract.baseline.is_empty(),
    };
    if is_accepted {
        contract.baseline.clone_from(&contract.version);
    }
}

/// Checks a change of the status without a review. Errors: `Refused` if a rejected contract would become active.
pub(super) fn check_not_rejected(stamp: &Stamp, contract: &Contract, status: ContractStatus) -> Result<()> {
    let becomes_active = status == ContractStatus::Active && contract.status != status;
    match rejected_by(contract).filter(|rejector| becomes_active && *rejector != stamp.by) {
        Some(rejector) => Err(Error::Refused(format!(
            "{rejector} has rejected the contract {}: have it reviewed again (`meshstore registry submit`)",
            contract.id
        ))),
        None => Ok(()),
    }
}

/// Checks a change that makes no new version. Reviewers name only the version, so they could approve it unseen. Errors: `Refused`.
pub(super) fn check_not_in_review(work: &UnitOfWork<'_>, contract: &Contract) -> Result<()> {
    let id = &contract.id;
    if contract.status == ContractStatus::PendingReview {
        return Err(Error::Refused(format!(
            "the contract {id} is being reviewed and cannot be changed until the review ends"
        )));
    }
    let was_submitted = contract.status == ContractStatus::Draft && !contract.first_submitted.is_empty();
    if was_submitted || read::has_pending_request(work.view(), contract)? {
        return Err(Error::Refused(format!(
            "reviewers were asked to approve the contract {id}: push the change as a new version"
        )));
    }
    Ok(())
}

/// Splits lists of names that are separated by commas. The name of the team may contain a comma, and is not split.
pub(super) fn split_names(names: &[String], team: &str) -> Vec<String> {
    let split = names.iter().flat_map(|name| match name == team {
        true => vec![name.as_str()],
        false => name.split(',').map(str::trim).collect(),
    });
    split.filter(|name| !name.is_empty()).map(str::to_owned).collect()
}

/// Describes how the review of a contract can end, for error messages.
pub(super) fn describe_review_options(contract: &Contract) -> String {
    let reviewers = "a reviewer must approve or reject it first";
    match contract.review.as_ref().map(|review| review.submitted_by.as_str()) {
        None | Some("") => reviewers.into(),
        Some(submitter) => format!("{reviewers}, or {submitter}, who submitted it, must make it a draft again"),
    }
}

/// Whether a principal submitted the contract for the current review.
pub(super) fn is_submitter(contract: &Contract, principal: &str) -> bool {
    let submitted_by = contract.review.as_ref().map(|review| review.submitted_by.as_str());
    contract.status == ContractStatus::PendingReview && submitted_by == Some(principal)
}

/// Withdraws a contract from review, and makes it a draft again. An earlier rejection remains.
pub(super) fn withdraw(contract: &mut Contract) {
    contract.review = contract.review.take().filter(|review| !review.rejected_by.is_empty());
    contract::set_status(contract, ContractStatus::Draft);
}

/// Submits a draft for review. Errors: `InvalidArgument`; `Refused` if it is not a draft.
pub(super) fn submit(stamp: &Stamp, contract: &mut Contract, reviewers: &[String], message: &str) -> Result<()> {
    let reviewers = split_names(reviewers, &contract.owner);
    check::check_nonempty_count("reviewers", reviewers.len(), MAX_REVIEWERS)?;
    check::check_length("message", message.len(), TEXT_BYTES)?;
    if !matches!(contract.status, ContractStatus::Proposed | ContractStatus::Draft) {
        let id = &contract.id;
        let current = contract.status.name();
        let advice = match contract.status {
            ContractStatus::PendingReview => describe_review_options(contract),
            _ => "only a draft can be reviewed".into(),
        };
        return Err(Error::Refused(format!("the contract {id} is {current}: {advice}")));
    }
    let rejected_by = rejected_by(contract).unwrap_or_default().to_owned();
    if !rejected_by.is_empty() && rejected_by != stamp.by && reviewers.iter().all(|reviewer| *reviewer == stamp.by) {
        let rule = format!("must include somebody else, because {rejected_by} has rejected the contract");
        return Err(Error::invalid("reviewers", &stamp.by, rule));
    }
    contract::set_status(contract, ContractStatus::PendingReview);
    if contract.first_submitted.is_empty() {
        let has_unnamed_review = contract.review.as_ref().is_some_and(|review| review.version.is_empty());
        contract.first_submitted = if has_unnamed_review { "unknown".into() } else { contract.version.clone() };
    }
    contract.review = Some(Review {
        version: contract.version.clone(),
        reviewers,
        submitted_by: stamp.by.clone(),
        submitted_at_ms: stamp.now_ms,
        message: message.into(),
        rejected_by,
        ..Review::default()
    });
    Ok(())
}

/// Whether a principal created the current version, or submitted it for review.
fn is_author(work: &mut UnitOfWork<'_>, contract: &Contract, principal: &str) -> Result<bool> {
    if contract.review.as_ref().is_some_and(|review| review.submitted_by == principal) {
        return Ok(true);
    }
    let id = version_id(&contract.id, &contract.version);
    Ok(work.get::<ContractVersion>(Repository::Versions, &id)?.is_some_and(|version| version.created_by == principal))
}

/// A reviewer's decision.
#[derive(Clone, Copy)]
pub(super) struct Verdict<'v> {
    /// The version that the reviewer has read; empty if they name none.
    pub(super) version: &'v str,
    pub(super) approved: bool,
    pub(super) feedback: &'v str,
}

/// Checks that a reviewer can only mean the version that is under review. Errors: `Refused`.
fn check_reviewed_version(contract: &Contract, named: &str) -> Result<()> {
    let Contract { id, version, first_submitted, .. } = contract;
    let problem = match named {
        "" if first_submitted.is_empty() || first_submitted == version => return Ok(()),
        "" => format!("several versions of the contract {id} were submitted, and {version} is under review now"),
        named if named == version => return Ok(()),
        named => format!("version {version} of the contract {id} is under review, not {named}"),
    };
    Err(Error::Refused(format!("{problem}: read it, and name it in your decision (`--version {version}`)")))
}

/// Approves or rejects a contract under review. Errors: `InvalidArgument`; `Refused`; `PermissionDenied`.
pub(super) fn decide(
    work: &mut UnitOfWork<'_>,
    stamp: &Stamp,
    contract: &mut Contract,
    verdict: Verdict<'_>,
) -> Result<()> {
    let Verdict { version, approved, feedback } = verdict;
    check::check_length("feedback", feedback.len(), TEXT_BYTES)?;
    let id = contract.id.clone();
    let by = &stamp.by;
    let document = layout::to_v3(&contract.document).into_owned();
    let members = document.get("team").map_or(&[][..], |team| list(team, "members"));
    let is_member = members.iter().any(|member| text(member, "username") == by);
    let overruled = rejected_by(contract).filter(|rejector| approved && *rejector != by).map(str::to_owned);
    let is_author = overruled.is_some() && is_author(work, contract, by)?;
    let review = match &contract.review {
        Some(review) if contract.status == ContractStatus::PendingReview => review,
        _ => return Err(Error::Refused(format!("the contract {id} is not being reviewed"))),
    };
    let is_caller = |reviewer: &String| reviewer == by || (is_member && *reviewer == contract.owner);
    if !review.reviewers.iter().any(is_caller) {
        let reviewers = review.reviewers.join(", ");
        return Err(Error::PermissionDenied(format!(
            "{by} is not a reviewer of the contract {id}; the reviewers are: {reviewers}"
        )));
    }
    if let Some(rejector) = overruled.filter(|_| is_author) {
        return Err(self_approval_error(&rejector, by, &id));
    }
    check_reviewed_version(contract, version)?;
    contract.review = Some(Review {
        version: contract.version.clone(),
        decided_by: by.clone(),
        decided_at_ms: stamp.now_ms,
        approved,
        feedback: feedback.into(),
        rejected_by: String::new(),
        ..review.clone()
    });
    contract::set_status(contract, if approved { ContractStatus::Active } else { ContractStatus::Draft });
    Ok(())
}

fn self_approval_error(rejected_by: &str, principal: &str, id: &str) -> Error {
    Error::PermissionDenied(format!(
        "{rejected_by} has rejected the contract {id}, and {principal} is its author: somebody else must approve it"
    ))
}

/// Represents the decision on an approval request as a review.
fn to_review(stamp: &Stamp, request: &ApprovalRequest, verdict: Verdict<'_>) -> Review {
    let Verdict { version, approved, feedback } = verdict;
    Review {
        version: version.into(),
        reviewers: request.approvers.clone(),
        submitted_by: request.requested_by.clone(),
        submitted_at_ms: request.created_at_ms,
        message: request.notes.clone(),
        decided_by: stamp.by.clone(),
        decided_at_ms: stamp.now_ms,
        approved,
        feedback: feedback.into(),
        rejected_by: String::new(),
    }
}

/// Whether a request is for the current version of its contract. One that names no version is for the version that was current
/// when it was made.
fn is_current(work: &mut UnitOfWork<'_>, contract: &Contract, request: &ApprovalRequest) -> Result<bool> {
    if !request.contract_version.is_empty() {
        return Ok(request.contract_version == contract.version);
    }
    let current: ContractVersion = work.existing(Repository::Versions, &version_id(&contract.id, &contract.version))?;
    Ok(current.created_at_ms <= request.created_at_ms)
}

/// Carries an approver's decision on a request over to its contract. A request for an earlier version can only be rejected, which
/// closes it and leaves the contract as it is.
///
/// Errors: `Refused` for an approval of an earlier version; those of [`activate`].
pub(super) fn follow_request(work: &mut UnitOfWork<'_>, stamp: &Stamp, request: &ApprovalRequest) -> Result<()> {
    let contract: Contract = work.existing(Repository::Contracts, &request.contract_id)?;
    match (request.status, is_current(work, &contract, request)?) {
        (ApprovalStatus::Approved, true) => activate(work, stamp, request, contract),
        (ApprovalStatus::Rejected, true) => record_rejection(work, stamp, request, contract),
        (ApprovalStatus::Pending, true) | (ApprovalStatus::Rejected, false) => Ok(()),
        (ApprovalStatus::Pending | ApprovalStatus::Approved, false) => Err(Error::Refused(format!(
            "the request {} is for an earlier version of the contract {}: {} needs a new request, and this one can only be \
             rejected",
            request.id, contract.id, contract.version
        ))),
    }
}

/// Activates a contract after all approvers have agreed, if its status allows that.
///
/// Errors: `PermissionDenied` if the contract was rejected, and only its authors have approved it since.
fn activate(work: &mut UnitOfWork<'_>, stamp: &Stamp, request: &ApprovalRequest, mut contract: Contract) -> Result<()> {
    // A contract under review is left to its reviewers.
    if (contract.status == ContractStatus::Active && rejected_by(&contract).is_none())
        || contract::check_transition(&contract, ContractStatus::Active).is_err()
    {
        return Ok(());
    }
    if let Some(rejector) = rejected_by(&contract).map(str::to_owned) {
        let mut independent_approvals = 0;
        for approval in &request.approvals {
            let approver = &approval.approver;
            let is_independent =
                *approver == rejector || (*approver != request.requested_by && !is_author(work, &contract, approver)?);
            independent_approvals += usize::from(is_independent);
        }
        if independent_approvals == 0 {
            return Err(self_approval_error(&rejector, &stamp.by, &contract.id));
        }
        let verdict = Verdict { version: &contract.version, approved: true, feedback: "" };
        contract.review = Some(to_review(stamp, request, verdict));
    }
    contract::set_status(&mut contract, ContractStatus::Active);
    save(work, stamp, contract)
}

/// Records in a contract that one of the approvers has rejected its current version. Its status stays.
fn record_rejection(
    work: &mut UnitOfWork<'_>,
    stamp: &Stamp,
    request: &ApprovalRequest,
    mut contract: Contract,
) -> Result<()> {
    if !matches!(contract.status, ContractStatus::Proposed | ContractStatus::Draft | ContractStatus::Active) {
        return Ok(());
    }
    let reason = request.rejections.last().map_or("", |rejection| rejection.reason.as_str());
    let verdict = Verdict { version: &contract.version, approved: false, feedback: reason };
    contract.review = Some(to_review(stamp, request, verdict));
    save(work, stamp, contract)
}

fn save(work: &mut UnitOfWork<'_>, stamp: &Stamp, mut contract: Contract) -> Result<()> {
    contract::touch(&mut contract, stamp);
    let entries = catalog::ids(&contract);
    write(work, &contract, entries)
}
