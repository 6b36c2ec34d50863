//! Items that are kept alongside contracts: validations, runs, issues, comments and approval requests.
//!
//! All kinds use the same functions ([`create_item`], [`apply_action`]). A kind implements [`Item`], and [`Action`] for its
//! actions. Input is read strictly: unknown members are refused.

use std::collections::BTreeSet;

use meshstore_api::{
    Error, Result,
    model::{
        json,
        registry::{
            Approval, ApprovalAction, ApprovalRequest, ApprovalStatus, Comment, CommentAction, Contract, Issue,
            IssueAction, IssueStatus, Rejection, Repository, Resolution, Run, RunAction, RunStatus, ValidationRecord,
        },
    },
};
use meshstore_core::View;
use serde::{Serialize, de::DeserializeOwned};
use serde_json::{Map, Value};

use super::{
    Stamp,
    action::{MAX_REVIEWERS, TEXT_BYTES, check_text},
    exact::{parsed, written},
    missing, review,
    store::UnitOfWork,
};
use crate::{Write, check};

/// Max sample errors in a validation record.
const MAX_SAMPLE_ERRORS: usize = 100;
/// Longest comment, in characters.
const MAX_COMMENT_CHARS: usize = 5_000;
/// Max different reactions to a comment, and the longest name of one, in bytes.
const MAX_REACTIONS: usize = 50;
const REACTION_BYTES: usize = 64;
/// Members of an issue that callers cannot set.
const READ_ONLY_MEMBERS: [&str; 9] = [
    "id",
    "contract_id",
    "created_at_ms",
    "created_by",
    "updated_at_ms",
    "in_progress_at_ms",
    "resolved_at_ms",
    "resolved_by",
    "resolution",
];

/// An item that belongs to a contract.
trait Item: Serialize + DeserializeOwned {
    const REPOSITORY: Repository;
    /// Members without a sensible default, which the caller must give.
    const REQUIRED_MEMBERS: &'static [&'static str] = &[];
    /// The id of its contract.
    fn contract(&self) -> &str;
    /// Checks a new item, and sets the members that the registry controls.
    fn initialize(&mut self, stamp: &Stamp) -> Result<()>;
    /// Checks a new item against its contract, and sets the members that come from there.
    fn attach(&mut self, _contract: &Contract) -> Result<()> {
        Ok(())
    }
}

/// An action on an item.
trait Action<T>: DeserializeOwned {
    fn apply(&self, item: &mut T, stamp: &Stamp) -> Result<()>;
}

/// Parses an item and refuses unknown members.
fn parse_strict<T: Item>(json: &str) -> Result<T> {
    let location = T::REPOSITORY.name();
    let sent: Map<String, Value> = parsed(location, json)?;
    let item: T = parsed(location, json)?;
    // Serialised items have all their members.
    let known = serde_json::to_value(&item).unwrap_or_default();
    if let Some(name) = T::REQUIRED_MEMBERS.iter().find(|name| sent.get(**name).is_none_or(Value::is_null)) {
        return Err(Error::invalid(format!("{location}.{name}"), "", "is required: true or false"));
    }
    match sent.keys().find(|name| known.get(name).is_none()) {
        Some(other) => Err(Error::invalid(location, other, "is not a known member")),
        None => Ok(item),
    }
}

fn create_typed<T: Item>(view: &View, stamp: &Stamp, json: &str) -> Result<(Option<Write>, String)> {
    let mut item: T = parse_strict(json)?;
    item.initialize(stamp)?;
    UnitOfWork::run(view, |work| {
        let contract: Contract = work.existing(Repository::Contracts, item.contract())?;
        item.attach(&contract)?;
        work.put_first(T::REPOSITORY, &stamp.id, None, &item)?;
        written(&item)
    })
}

/// Creates an item. Returns it as JSON, with the members that the registry sets.
///
/// Errors: `InvalidArgument`; `NotFound` for the contract; `Refused` for kinds that callers cannot create.
pub fn create_item(view: &View, stamp: &Stamp, repository: Repository, json: &str) -> Result<(Option<Write>, String)> {
    match repository {
        Repository::Validations => create_typed::<ValidationRecord>(view, stamp, json),
        Repository::Runs => create_typed::<Run>(view, stamp, json),
        Repository::Issues => create_typed::<Issue>(view, stamp, json),
        Repository::Comments => create_typed::<Comment>(view, stamp, json),
        Repository::Approvals => create_typed::<ApprovalRequest>(view, stamp, json),
        Repository::Contracts | Repository::Versions | Repository::Schemas => {
            Err(Error::Refused(format!("{repository} are created only by pushing a contract")))
        }
    }
}

fn apply_typed<T: Item, A: Action<T>>(
    view: &View,
    stamp: &Stamp,
    id: &str,
    action: &str,
    after_write: impl Fn(&mut UnitOfWork<'_>, &T) -> Result<()>,
) -> Result<(Option<Write>, String)> {
    let action: A = parsed("action", action)?;
    UnitOfWork::run(view, |work| {
        let mut item: T = work.existing(T::REPOSITORY, id)?;
        action.apply(&mut item, stamp)?;
        work.put(T::REPOSITORY, id, &item)?;
        after_write(work, &item)?;
        written(&item)
    })
}

/// Executes an action on an item. Returns the resulting item as JSON.
///
/// Errors: `NotFound`; `InvalidArgument`; `Refused` for an impossible change; `PermissionDenied` if the caller is not an
/// approver.
pub fn apply_action(
    view: &View,
    stamp: &Stamp,
    repository: Repository,
    id: &str,
    action: &str,
) -> Result<(Option<Write>, String)> {
    match repository {
        Repository::Runs => apply_typed::<Run, RunAction>(view, stamp, id, action, |_, _| Ok(())),
        Repository::Issues => apply_typed::<Issue, IssueAction>(view, stamp, id, action, |_, _| Ok(())),
        Repository::Comments => apply_typed::<Comment, CommentAction>(view, stamp, id, action, |_, _| Ok(())),
        Repository::Approvals => {
            apply_typed::<ApprovalRequest, ApprovalAction>(view, stamp, id, action, |work, request| {
                review::follow_request(work, stamp, request)
            })
        }
        _ => Err(Error::Refused(format!("there are no actions for {repository}: they stay as they are"))),
    }
}

/// Deletes a comment permanently. Other items are never deleted. Errors: `NotFound`; `Refused`.
pub fn delete_item(view: &View, repository: Repository, id: &str) -> Result<Write> {
    if repository != Repository::Comments {
        return Err(Error::Refused(format!("{repository} are never deleted; a contract is retired")));
    }
    let (write, existed) = UnitOfWork::run(view, |work| work.delete(repository, id))?;
    write.filter(|_| existed).ok_or_else(|| missing(repository, id))
}

impl Item for ValidationRecord {
    const REPOSITORY: Repository = Repository::Validations;
    const REQUIRED_MEMBERS: &'static [&'static str] = &["passed"];

    fn contract(&self) -> &str {
        &self.contract_id
    }

    fn initialize(&mut self, stamp: &Stamp) -> Result<()> {
        check::check_count("sample_errors", self.sample_errors.len(), MAX_SAMPLE_ERRORS)?;
        if self.row_count > 0 && self.error_rate == 0.0 {
            self.error_rate = self.error_count as f64 / self.row_count as f64;
        }
        self.id = stamp.id.clone();
        self.recorded_at_ms = stamp.now_ms;
        Ok(())
    }
}

impl Item for Run {
    const REPOSITORY: Repository = Repository::Runs;

    fn contract(&self) -> &str {
        &self.contract_id
    }

    fn initialize(&mut self, stamp: &Stamp) -> Result<()> {
        self.id = stamp.id.clone();
        self.created_at_ms = stamp.now_ms;
        self.created_by = stamp.by.clone();
        self.updated_at_ms = None;
        self.completed_at_ms = self.status.is_end().then_some(stamp.now_ms);
        Ok(())
    }
}

impl Action<Run> for RunAction {
    fn apply(&self, run: &mut Run, stamp: &Stamp) -> Result<()> {
        let Self::SetStatus { status, result } = self;
        run.status = *status;
        run.updated_at_ms = Some(stamp.now_ms);
        if matches!(status, RunStatus::Completed | RunStatus::Failed | RunStatus::Cancelled) {
            run.completed_at_ms = Some(stamp.now_ms);
        }
        if let Some(result) = result {
            run.result.clone_from(result);
        }
        Ok(())
    }
}

impl Item for Issue {
    const REPOSITORY: Repository = Repository::Issues;

    fn contract(&self) -> &str {
        &self.contract_id
    }

    fn initialize(&mut self, stamp: &Stamp) -> Result<()> {
        check_text("title", &self.title)?;
        check::check_length("description", self.description.len(), TEXT_BYTES)?;
        if self.resolution.is_some() || self.status == IssueStatus::Resolved {
            return Err(Error::invalid("status", "resolved", "must be open, in_progress or ignored for a new issue"));
        }
        self.id = stamp.id.clone();
        self.created_at_ms = stamp.now_ms;
        self.created_by = stamp.by.clone();
        if self.detected_at_ms == 0 {
            self.detected_at_ms = stamp.now_ms;
        }
        self.updated_at_ms = None;
        Ok(())
    }
}

impl Action<Issue> for IssueAction {
    fn apply(&self, issue: &mut Issue, stamp: &Stamp) -> Result<()> {
        match self {
            Self::Update(fields) => update_issue(issue, fields, stamp)?,
            Self::Resolve { resolution, notes } => resolve(issue, *resolution, notes, stamp)?,
        }
        issue.updated_at_ms = Some(stamp.now_ms);
        Ok(())
    }
}

fn set_issue_status(issue: &mut Issue, status: IssueStatus, stamp: &Stamp) -> Result<()> {
    if issue.status == status {
        return Ok(());
    }
    if !issue.status.next().contains(&status) {
        let next = serde_json::to_string(issue.status.next()).unwrap_or_default();
        let id = &issue.id;
        let current = serde_json::to_string(&issue.status).unwrap_or_default();
        return Err(Error::Refused(format!("the issue {id} is {current}, and can only become one of {next}")));
    }
    match status {
        IssueStatus::InProgress => issue.in_progress_at_ms = Some(stamp.now_ms),
        IssueStatus::Open => {
            issue.resolution = None;
            issue.resolved_at_ms = None;
            issue.resolved_by.clear();
        }
        IssueStatus::Resolved | IssueStatus::Ignored => {}
    }
    issue.status = status;
    Ok(())
}

fn update_issue(issue: &mut Issue, fields: &Map<String, Value>, stamp: &Stamp) -> Result<()> {
    let Ok(Value::Object(mut members)) = serde_json::to_value(&*issue) else {
        return Err(Error::Unexpected("an issue that is no object".into()));
    };
    for (name, value) in fields {
        if READ_ONLY_MEMBERS.contains(&name.as_str()) {
            return Err(Error::invalid("update", name, "is set by the registry"));
        }
        match members.get_mut(name) {
            Some(member) => *member = value.clone(),
            None => return Err(Error::invalid("update", name, "is not a member of an issue")),
        }
    }
    let updated: Issue = json::parsed("update", &Value::Object(members).to_string())?;
    check_text("title", &updated.title)?;
    if updated.status == IssueStatus::Resolved && issue.status != IssueStatus::Resolved {
        return Err(Error::invalid(
            "update",
            "status",
            "cannot be set to resolved here: use the action `resolve`, which records how",
        ));
    }
    let status = updated.status;
    *issue = Issue { status: issue.status, ..updated };
    set_issue_status(issue, status, stamp)
}

fn resolve(issue: &mut Issue, resolution: Resolution, notes: &str, stamp: &Stamp) -> Result<()> {
    check::check_length("notes", notes.len(), TEXT_BYTES)?;
    set_issue_status(issue, IssueStatus::Resolved, stamp)?;
    issue.resolution = Some(resolution);
    issue.resolution_notes = notes.into();
    issue.resolved_by = stamp.by.clone();
    issue.resolved_at_ms = Some(stamp.now_ms);
    Ok(())
}

impl Item for Comment {
    const REPOSITORY: Repository = Repository::Comments;

    fn contract(&self) -> &str {
        &self.contract_id
    }

    fn initialize(&mut self, stamp: &Stamp) -> Result<()> {
        check_comment(&self.content)?;
        self.id = stamp.id.clone();
        self.created_at_ms = stamp.now_ms;
        self.created_by = stamp.by.clone();
        self.updated_at_ms = None;
        self.updated_by = String::new();
        self.reactions.clear();
        Ok(())
    }
}

fn check_comment(content: &str) -> Result<()> {
    match content.chars().count() {
        1..=MAX_COMMENT_CHARS if !content.trim().is_empty() => Ok(()),
        count => Err(Error::invalid(
            "content",
            format!("{count} characters"),
            format!("must be 1 to {MAX_COMMENT_CHARS} characters"),
        )),
    }
}

impl Action<Comment> for CommentAction {
    fn apply(&self, comment: &mut Comment, stamp: &Stamp) -> Result<()> {
        match self {
            Self::Update { content } => {
                check_comment(content)?;
                comment.content.clone_from(content);
                comment.updated_at_ms = Some(stamp.now_ms);
                comment.updated_by = stamp.by.clone();
            }
            Self::React { reaction } => {
                check::check_name("reaction", reaction, REACTION_BYTES)?;
                let users: &mut BTreeSet<String> = comment.reactions.entry(reaction.clone()).or_default();
                users.insert(stamp.by.clone());
                check::check_count("reactions", comment.reactions.len(), MAX_REACTIONS)?;
            }
        }
        Ok(())
    }
}

impl Item for ApprovalRequest {
    const REPOSITORY: Repository = Repository::Approvals;

    fn contract(&self) -> &str {
        &self.contract_id
    }

    fn initialize(&mut self, stamp: &Stamp) -> Result<()> {
        self.approvers = review::split_names(&self.approvers, "");
        check::check_nonempty_count("approvers", self.approvers.len(), MAX_REVIEWERS)?;
        check::check_length("notes", self.notes.len(), TEXT_BYTES)?;
        self.id = stamp.id.clone();
        self.created_at_ms = stamp.now_ms;
        self.requested_by = stamp.by.clone();
        self.status = ApprovalStatus::Pending;
        self.updated_at_ms = None;
        self.completed_at_ms = None;
        self.approvals.clear();
        self.rejections.clear();
        Ok(())
    }

    fn attach(&mut self, contract: &Contract) -> Result<()> {
        let Contract { id, version, .. } = contract;
        if !self.contract_version.is_empty() && self.contract_version != *version {
            let named = &self.contract_version;
            return Err(Error::Refused(format!(
                "the contract {id} is at version {version}, not {named}: only its current version can be approved"
            )));
        }
        self.contract_version.clone_from(version);
        Ok(())
    }
}

impl Action<ApprovalRequest> for ApprovalAction {
    fn apply(&self, request: &mut ApprovalRequest, stamp: &Stamp) -> Result<()> {
        let id = &request.id;
        let by = &stamp.by;
        let now_ms = stamp.now_ms;
        if !request.approvers.contains(by) {
            let approvers = request.approvers.join(", ");
            let message = format!("{by} is not an approver of the request {id}; the approvers are: {approvers}");
            return Err(Error::PermissionDenied(message));
        }
        if request.status != ApprovalStatus::Pending {
            let current = serde_json::to_string(&request.status).unwrap_or_default();
            return Err(Error::Refused(format!("the request {id} was already decided: it is {current}")));
        }
        match self {
            Self::Approve { comments } => {
                check::check_length("comments", comments.len(), TEXT_BYTES)?;
                check::check_count("approvals", request.approvals.len() + 1, MAX_REVIEWERS * 10)?;
                let approval = Approval { approver: by.clone(), comments: comments.clone(), approved_at_ms: now_ms };
                request.approvals.push(approval);
                let has_approved = |approver: &String| request.approvals.iter().any(|one| one.approver == *approver);
                if request.approvers.iter().all(has_approved) {
                    request.status = ApprovalStatus::Approved;
                }
            }
            Self::Reject { reason } => {
                check_text("reason", reason)?;
                let rejection = Rejection { rejector: by.clone(), reason: reason.clone(), rejected_at_ms: now_ms };
                request.rejections.push(rejection);
                request.status = ApprovalStatus::Rejected;
            }
        }
        request.updated_at_ms = Some(now_ms);
        request.completed_at_ms = (request.status != ApprovalStatus::Pending).then_some(now_ms);
        Ok(())
    }
}
