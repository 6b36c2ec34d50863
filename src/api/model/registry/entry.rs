//! The registry's other items: validations, runs, issues, comments and approval requests.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

/// The result of validating data against a contract.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
#[allow(missing_docs, reason = "the names say it")]
pub struct ValidationRecord {
    /// Set by the registry.
    pub id: String,
    pub contract_id: String,
    pub contract_version: String,
    pub schema_name: String,
    pub passed: bool,
    pub row_count: u64,
    pub error_count: u64,
    /// `error_count` divided by `row_count`.
    pub error_rate: f64,
    pub duration_ms: Option<f64>,
    pub environment: String,
    pub pipeline_id: String,
    pub run_id: String,
    /// At most 100 objects, such as `{"field", "row", "value", "constraint", "message"}`.
    pub sample_errors: Vec<Value>,
    /// Set by the registry.
    pub recorded_at_ms: u64,
}

/// Selects validation results.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[allow(missing_docs, reason = "each is the field of that name")]
pub struct ValidationFilter {
    pub contract_id: Option<String>,
    pub schema_name: Option<String>,
    pub run_id: Option<String>,
    pub passed: Option<bool>,
    /// Recorded at or after this time.
    pub from_ms: Option<u64>,
    /// Recorded at or before this time.
    pub to_ms: Option<u64>,
}

/// Statistics of the validations of a contract.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
#[allow(missing_docs, reason = "the names say it")]
pub struct Statistics {
    pub contract_id: String,
    /// The period begins at midnight (UTC) this many days ago.
    pub period_days: u32,
    pub total_runs: u64,
    pub passed_runs: u64,
    pub failed_runs: u64,
    /// From 0 to 1; 0 if there were no validations.
    pub pass_rate: f64,
    pub total_rows: u64,
    pub total_errors: u64,
    /// The average over the validations that have a duration.
    pub avg_duration_ms: f64,
}

/// The status of a run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[allow(missing_docs, reason = "the names say it")]
pub enum RunStatus {
    #[default]
    Pending,
    Running,
    Completed,
    Failed,
    Cancelled,
}

impl RunStatus {
    /// Whether the run has ended.
    pub fn is_end(self) -> bool {
        matches!(self, Self::Completed | Self::Failed | Self::Cancelled)
    }
}

/// A run of a pipeline.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
#[allow(missing_docs, reason = "the names say it")]
pub struct Run {
    /// Set by the registry.
    pub id: String,
    pub contract_id: String,
    pub contract_version: String,
    pub schema_name: String,
    pub pipeline_id: String,
    pub environment: String,
    pub trigger: String,
    pub status: RunStatus,
    pub result: Value,
    pub metadata: Map<String, Value>,
    pub created_at_ms: u64,
    pub created_by: String,
    pub updated_at_ms: Option<u64>,
    pub completed_at_ms: Option<u64>,
}

/// An action on a run.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum RunAction {
    /// Changes the status.
    SetStatus {
        /// The new status.
        status: RunStatus,
        /// The result; `None` keeps the current one.
        #[serde(default)]
        result: Option<Value>,
    },
}

/// Selects runs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[allow(missing_docs, reason = "each is the field of that name")]
pub struct RunFilter {
    pub contract_id: Option<String>,
    pub status: Option<RunStatus>,
    /// Created at or after this time.
    pub from_ms: Option<u64>,
    /// Created at or before this time.
    pub to_ms: Option<u64>,
}

/// The severity of an issue.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[allow(missing_docs, reason = "the names say it")]
pub enum Severity {
    Critical,
    #[default]
    Warning,
    Info,
}

/// The status of an issue.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[allow(missing_docs, reason = "the names say it")]
pub enum IssueStatus {
    #[default]
    Open,
    InProgress,
    Resolved,
    Ignored,
}

impl IssueStatus {
    /// The states to which it can change.
    pub fn next(self) -> &'static [Self] {
        match self {
            Self::Open => &[Self::InProgress, Self::Resolved, Self::Ignored],
            Self::InProgress => &[Self::Resolved, Self::Ignored, Self::Open],
            Self::Resolved | Self::Ignored => &[Self::Open],
        }
    }
}

/// How an issue was resolved.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[allow(missing_docs, reason = "the names say it")]
pub enum Resolution {
    Fixed,
    WontFix,
    FalsePositive,
    Deferred,
}

/// A problem with data.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
#[allow(missing_docs, reason = "the names say it")]
pub struct Issue {
    /// Set by the registry.
    pub id: String,
    pub contract_id: String,
    pub run_id: String,
    pub title: String,
    pub description: String,
    pub severity: Severity,
    /// Such as `pii_exposure`, `schema_drift`, `sla_breach`, `quality_failure` or `other`.
    pub category: String,
    pub table: String,
    pub field: String,
    pub quality_rule_id: String,
    pub assigned_team: String,
    pub assigned_user: String,
    pub status: IssueStatus,
    pub resolution: Option<Resolution>,
    pub resolution_notes: String,
    pub resolved_by: String,
    pub tags: Vec<String>,
    pub metadata: Map<String, Value>,
    /// Set by the issue's reporter; by default the time of its creation.
    pub detected_at_ms: u64,
    pub in_progress_at_ms: Option<u64>,
    pub resolved_at_ms: Option<u64>,
    pub created_at_ms: u64,
    pub created_by: String,
    pub updated_at_ms: Option<u64>,
}

/// An action on an issue.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum IssueAction {
    /// Changes some fields. The status can change only to one of the [next](IssueStatus::next) ones.
    Update(Map<String, Value>),
    /// Resolves the issue.
    Resolve {
        /// How it was resolved.
        resolution: Resolution,
        /// Notes on the resolution.
        #[serde(default)]
        notes: String,
    },
}

/// Selects issues.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[allow(missing_docs, reason = "each is the field of that name")]
pub struct IssueFilter {
    pub contract_id: Option<String>,
    pub run_id: Option<String>,
    pub status: Option<IssueStatus>,
    pub severity: Option<Severity>,
    pub category: Option<String>,
    pub assigned_user: Option<String>,
    pub assigned_team: Option<String>,
    /// Issues whose title or description contains this text, ignoring case.
    pub search: Option<String>,
    /// Detected at or after this time.
    pub from_ms: Option<u64>,
    /// Detected at or before this time.
    pub to_ms: Option<u64>,
}

/// A comment on a contract.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
#[allow(missing_docs, reason = "the names say it")]
pub struct Comment {
    /// Set by the registry.
    pub id: String,
    pub contract_id: String,
    /// From 1 to 5,000 characters.
    pub content: String,
    /// The comment to which this one replies.
    pub thread_id: String,
    pub section: String,
    pub field_path: String,
    /// The users who added each reaction.
    pub reactions: BTreeMap<String, BTreeSet<String>>,
    pub created_at_ms: u64,
    pub created_by: String,
    pub updated_at_ms: Option<u64>,
    pub updated_by: String,
}

/// An action on a comment.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum CommentAction {
    /// Replaces the text.
    Update {
        /// The new text.
        content: String,
    },
    /// Adds a reaction. Adding the same one again has no effect.
    React {
        /// The reaction, such as `+1`.
        reaction: String,
    },
}

/// Selects comments.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[allow(missing_docs, reason = "each is the field of that name")]
pub struct CommentFilter {
    /// Required.
    pub contract_id: Option<String>,
    pub thread_id: Option<String>,
}

/// The status of an approval request.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[allow(missing_docs, reason = "the names say it")]
pub enum ApprovalStatus {
    #[default]
    Pending,
    Approved,
    Rejected,
}

/// A request to approve one version of a contract. Once all approvers have approved it, the contract becomes active.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
#[allow(missing_docs, reason = "the names say it")]
pub struct ApprovalRequest {
    /// Set by the registry.
    pub id: String,
    pub contract_id: String,
    /// The version to approve, which must be the current one. The registry sets it if it is empty.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub contract_version: String,
    pub requested_by: String,
    /// At least one.
    pub approvers: Vec<String>,
    pub notes: String,
    pub status: ApprovalStatus,
    pub approvals: Vec<Approval>,
    pub rejections: Vec<Rejection>,
    pub created_at_ms: u64,
    pub updated_at_ms: Option<u64>,
    pub completed_at_ms: Option<u64>,
}

/// An approval.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[allow(missing_docs, reason = "the names say it")]
pub struct Approval {
    pub approver: String,
    pub comments: String,
    pub approved_at_ms: u64,
}

/// A rejection.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[allow(missing_docs, reason = "the names say it")]
pub struct Rejection {
    pub rejector: String,
    pub reason: String,
    pub rejected_at_ms: u64,
}

/// An action on an approval request, by one of its approvers.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum ApprovalAction {
    /// Approves the request.
    Approve {
        /// A comment.
        #[serde(default)]
        comments: String,
    },
    /// Rejects the request, which decides it.
    Reject {
        /// The reason.
        reason: String,
    },
}

/// Selects approval requests.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[allow(missing_docs, reason = "each is the field of that name")]
pub struct ApprovalFilter {
    pub contract_id: Option<String>,
    pub status: Option<ApprovalStatus>,
    /// Requests with this person among the approvers.
    pub approver: Option<String>,
}
