//! Contracts, and the actions on them.

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::{Change, Detail};

/// A data contract.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Contract {
    /// The id, which the author chooses.
    pub id: String,
    /// The name; empty if it has none.
    pub name: String,
    /// The version, such as `1.2.0`.
    pub version: String,
    /// The state in its life cycle.
    pub status: ContractStatus,
    /// The team that owns it; empty if none is named.
    pub owner: String,
    /// Which changes are forbidden.
    pub compatibility: Compatibility,
    /// Whether `compatibility` was set for this contract, so that it does not follow the registry's default.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_own_compatibility: bool,
    /// The current or last review.
    pub review: Option<Review>,
    /// The earlier version with which reviewers compare this one: the last that was active, or else the first. It is never one
    /// that was rejected. Empty if there is none.
    pub baseline: String,
    /// The first version that was submitted for review; empty if none was, and `unknown` if it was not recorded.
    pub first_submitted: String,
    /// Set if the contract is deprecated.
    pub deprecation: Option<Deprecation>,
    /// When it was created.
    pub created_at_ms: u64,
    /// Who created it.
    pub created_by: String,
    /// When it was last changed.
    pub updated_at_ms: u64,
    /// Who last changed it.
    pub updated_by: String,
    /// The whole contract, according to the Open Data Contract Standard. In lists, the section `schema` is left out.
    pub document: Value,
}

/// The state of a contract in its life cycle.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ContractStatus {
    /// It was requested.
    #[serde(alias = "Proposed")]
    Proposed,
    /// It is being written.
    #[default]
    #[serde(alias = "Draft")]
    Draft,
    /// It is being reviewed.
    PendingReview,
    /// It is in force.
    #[serde(alias = "Active")]
    Active,
    /// It is in force, but should no longer be used.
    #[serde(alias = "Deprecated")]
    Deprecated,
    /// It is no longer in force.
    #[serde(alias = "Retired")]
    Retired,
}

impl ContractStatus {
    /// The name in text form.
    pub fn name(self) -> &'static str {
        match self {
            Self::Proposed => "proposed",
            Self::Draft => "draft",
            Self::PendingReview => "pending_review",
            Self::Active => "active",
            Self::Deprecated => "deprecated",
            Self::Retired => "retired",
        }
    }

    /// The states to which it can change without a review. In addition, every contract can be deleted, which retires it.
    pub fn next(self) -> &'static [Self] {
        match self {
            Self::Proposed => &[Self::Draft, Self::Active, Self::Deprecated],
            Self::Draft => &[Self::Active, Self::Deprecated],
            Self::PendingReview | Self::Retired => &[],
            Self::Active => &[Self::Deprecated],
            Self::Deprecated => &[Self::Retired],
        }
    }
}

/// The changes of a contract that are forbidden, unless they are explicitly allowed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Compatibility {
    /// Forbids changes that make valid data invalid, or remove something that consumers read.
    #[default]
    Backward,
    /// Forbids changes after which programs that only know the old version cannot read the data.
    Forward,
    /// Forbids both kinds of change.
    Full,
    /// Forbids nothing.
    None,
}

/// The review of a contract.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Review {
    /// The version that is or was reviewed; empty if that was not recorded.
    pub version: String,
    /// Who may approve it: names of persons, or of members of the contract's team.
    pub reviewers: Vec<String>,
    /// Who requested the review.
    pub submitted_by: String,
    /// When it was requested.
    pub submitted_at_ms: u64,
    /// The message to the reviewers.
    pub message: String,
    /// Who decided; empty while the review is open.
    pub decided_by: String,
    /// When it was decided.
    pub decided_at_ms: u64,
    /// Whether it was approved.
    pub approved: bool,
    /// The reviewer's feedback.
    pub feedback: String,
    /// Who rejected an earlier version, unless it has been approved since.
    pub rejected_by: String,
}

/// The deprecation of a contract.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Deprecation {
    /// The reason.
    pub reason: String,
    /// The contract to use instead; empty for none.
    pub replacement: String,
    /// Who deprecated it.
    pub by: String,
    /// When it was deprecated.
    pub at_ms: u64,
}

/// The size of a change, in terms of semantic versioning.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Bump {
    /// `1.2.3` becomes `1.2.4`.
    Patch,
    /// `1.2.3` becomes `1.3.0`.
    Minor,
    /// `1.2.3` becomes `2.0.0`.
    Major,
}

/// Whether the contract may or must exist when it is pushed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PushMode {
    /// It is created or updated.
    #[default]
    Any,
    /// It must not exist.
    Create,
    /// It must exist.
    Update,
}

/// The options for pushing a contract.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Push {
    /// Whether the contract may or must exist.
    pub mode: PushMode,
    /// How to increment the version. `None` if the contract itself contains the new version.
    pub bump: Option<Bump>,
    /// A description of the changes.
    pub notes: String,
    /// Whether to allow breaking changes.
    pub allow_breaking: bool,
    /// Whether to change nothing, and only return what would be done.
    pub dry_run: bool,
}

/// The result of pushing a contract.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Pushed {
    /// The id of the contract.
    pub id: String,
    /// Its current version.
    pub version: String,
    /// Its previous version; empty if it is new.
    pub before: String,
    /// Whether anything was changed.
    pub changed: bool,
    /// The structural changes.
    pub changes: Vec<Change>,
    /// The non-structural changes to its schemas and fields.
    pub details: Vec<Detail>,
    /// The names of further sections that have changed. Contains `schema` if that has changed in a way that is not listed
    /// above.
    pub sections: Vec<String>,
    /// Suggestions for improving the contract.
    pub findings: Vec<Finding>,
}

/// A suggestion for improving a contract.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Finding {
    /// The rule that found it, such as `no-owner`.
    pub rule: String,
    /// The path, such as `schema.orders.total`.
    pub place: String,
    /// The problem, and how to solve it.
    pub message: String,
}

/// An old or current version of a contract.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct ContractVersion {
    /// The id of the contract.
    pub contract_id: String,
    /// The version.
    pub version: String,
    /// How the version was incremented; `None` for the first.
    pub bump: Option<Bump>,
    /// A description of the changes.
    pub notes: String,
    /// Whether breaking changes were allowed.
    pub is_breaking: bool,
    /// The structural changes.
    pub changes: Vec<Change>,
    /// When this version was created.
    pub created_at_ms: u64,
    /// Who created it.
    pub created_by: String,
    /// The whole contract; null in lists.
    pub document: Value,
}

/// An action on a contract.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum ContractAction {
    /// Changes the status, which must be one of the [next](ContractStatus::next) ones. The submitter of a contract under
    /// review can also make it a draft again.
    SetStatus(ContractStatus),
    /// Submits a draft for review.
    Submit {
        /// Who may approve it: names of persons, or of members of the contract's team. A text may contain several names,
        /// separated by commas.
        reviewers: Vec<String>,
        /// The message to the reviewers.
        #[serde(default)]
        message: String,
    },
    /// Approves the contract as a reviewer, which makes it active.
    Approve {
        /// The version that the reviewer has read. It may be empty if no other version was ever submitted.
        #[serde(default, skip_serializing_if = "String::is_empty")]
        version: String,
        /// Feedback for the author.
        #[serde(default)]
        feedback: String,
    },
    /// Rejects the contract as a reviewer, which makes it a draft again.
    Reject {
        /// As in [`Approve`](Self::Approve).
        #[serde(default, skip_serializing_if = "String::is_empty")]
        version: String,
        /// The reason.
        feedback: String,
    },
    /// Deprecates the contract.
    Deprecate {
        /// The reason.
        reason: String,
        /// The active contract to use instead; empty for none.
        #[serde(default)]
        replacement: String,
    },
    /// Changes which kinds of changes are forbidden.
    SetCompatibility(Compatibility),
    /// Replaces sections other than `schema`; null removes a section. This creates no new version.
    SetMetadata(Value),
    /// Reverts to an earlier version, by creating a new one with its contents.
    RollBack {
        /// The earlier version.
        version: String,
        /// The reason.
        reason: String,
    },
    /// Retires the contract, whatever its status.
    Delete,
}

/// Selects contracts.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct ContractFilter {
    /// Contracts with this status.
    pub status: Option<ContractStatus>,
    /// Contracts that describe a schema with this name.
    pub schema_name: Option<String>,
    /// Contracts of this team.
    pub owner: Option<String>,
    /// Contracts that contain personal data, or contain none.
    pub has_pii: Option<bool>,
}

/// A contract in the results of a search.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct ContractHit {
    /// The id.
    pub contract_id: String,
    /// The name.
    pub contract_name: String,
    /// The version.
    pub version: String,
    /// The status.
    pub status: ContractStatus,
    /// The relevance, comparable only within one search.
    pub score: f64,
}

/// A schema (table) that a contract describes.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
#[allow(missing_docs, reason = "named as in the standard; `contract_*` fields are copied from the contract")]
pub struct SchemaEntry {
    pub schema_id: String,
    pub name: String,
    pub physical_name: String,
    pub logical_type: String,
    pub physical_type: String,
    pub description: String,
    pub business_name: String,
    pub contract_id: String,
    pub contract_name: String,
    pub contract_version: String,
    pub contract_status: ContractStatus,
    pub field_names: Vec<String>,
    pub field_count: u64,
    pub has_pii: bool,
    pub primary_key_field: String,
    pub updated_at_ms: u64,
}

/// Selects schemas.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct SchemaFilter {
    /// Schemas whose names contain this text, ignoring case.
    pub name: Option<String>,
    /// Schemas whose physical names contain this text, ignoring case.
    pub physical_name: Option<String>,
    /// Schemas that have a field with exactly this name.
    pub field_name: Option<String>,
    /// Schemas that contain personal data, or contain none.
    pub has_pii: Option<bool>,
    /// Schemas of this contract.
    pub contract_id: Option<String>,
}

/// The rules that contracts must satisfy.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Settings {
    /// Whether names must be unique. Applies to contracts that are pushed from now on.
    pub unique_names: bool,
    /// Whether to refuse contracts for which there are suggestions ([`Finding`]).
    pub refuse_findings: bool,
}

/// The defaults for contracts that do not set these values.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Defaults {
    /// Which changes are forbidden.
    pub compatibility: Compatibility,
}

impl Default for Settings {
    fn default() -> Self {
        Self { unique_names: true, refuse_findings: false }
    }
}
