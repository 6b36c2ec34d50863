//! The contract registry: data contracts, their versions, and related items such as issues and comments.
//!
//! Items are stored as JSON objects; the types here are for reading and writing them. Times are in milliseconds since 1970.
//! Missing members have their default values.

mod change;
mod contract;
mod entry;

use std::{fmt, str::FromStr};

use serde::{Deserialize, Serialize};

pub use self::{
    change::{Change, ChangeKind, Detail, Difference},
    contract::{
        Bump, Compatibility, Contract, ContractAction, ContractFilter, ContractHit, ContractStatus, ContractVersion,
        Defaults, Deprecation, Finding, Push, PushMode, Pushed, Review, SchemaEntry, SchemaFilter, Settings,
    },
    entry::{
        Approval, ApprovalAction, ApprovalFilter, ApprovalRequest, ApprovalStatus, Comment, CommentAction,
        CommentFilter, Issue, IssueAction, IssueFilter, IssueStatus, Rejection, Resolution, Run, RunAction, RunFilter,
        RunStatus, Severity, Statistics, ValidationFilter, ValidationRecord,
    },
};
pub use super::update_mask::SettingsChange;

/// The kinds of items in the registry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Repository {
    /// The current versions of contracts: [`Contract`].
    Contracts,
    /// All versions of contracts: [`ContractVersion`].
    Versions,
    /// The schemas that contracts describe: [`SchemaEntry`].
    Schemas,
    /// The results of validating data against contracts: [`ValidationRecord`].
    Validations,
    /// Runs of pipelines: [`Run`].
    Runs,
    /// Problems with data: [`Issue`].
    Issues,
    /// Comments on contracts: [`Comment`].
    Comments,
    /// Requests to approve contracts: [`ApprovalRequest`].
    Approvals,
}

impl Repository {
    /// All of them.
    pub const ALL: [Self; 8] = [
        Self::Contracts,
        Self::Versions,
        Self::Schemas,
        Self::Validations,
        Self::Runs,
        Self::Issues,
        Self::Comments,
        Self::Approvals,
    ];

    /// The name in text form.
    pub fn name(self) -> &'static str {
        match self {
            Self::Contracts => "contracts",
            Self::Versions => "versions",
            Self::Schemas => "schemas",
            Self::Validations => "validations",
            Self::Runs => "runs",
            Self::Issues => "issues",
            Self::Comments => "comments",
            Self::Approvals => "approvals",
        }
    }
}

impl fmt::Display for Repository {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl FromStr for Repository {
    type Err = String;

    fn from_str(name: &str) -> Result<Self, String> {
        Self::ALL
            .into_iter()
            .find(|repository| repository.name() == name)
            .ok_or_else(|| format!("must be one of {}", Self::ALL.map(Self::name).join(", ")))
    }
}

/// A page of a list, given by limit and offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Part {
    /// The maximum number of items, from 1 to 100.
    pub limit: u32,
    /// How many items to skip.
    pub offset: u64,
}

impl Default for Part {
    fn default() -> Self {
        Self { limit: 50, offset: 0 }
    }
}

/// A page of items, as JSON objects.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Items {
    /// The items.
    pub items: Vec<String>,
    /// The total number of items in the list.
    pub total: u64,
}

/// A call that changes something in the registry.
#[derive(Clone, Debug, PartialEq)]
pub enum Command {
    /// Creates a contract, or a new version of one. Returns [`Pushed`].
    Push {
        /// The contract, in YAML or JSON.
        contract: String,
        /// The options.
        how: Push,
    },
    /// Creates an item other than a contract. Returns the item, with the fields that the registry sets.
    Create {
        /// The kind of the item.
        repository: Repository,
        /// The item as JSON.
        item: String,
    },
    /// Performs an action on an item. Returns the changed item.
    Act {
        /// The kind of the item.
        repository: Repository,
        /// The id of the item.
        id: String,
        /// The action as JSON: a [`ContractAction`], [`RunAction`], [`IssueAction`], [`CommentAction`] or [`ApprovalAction`].
        action: String,
    },
    /// Deletes a comment permanently. Returns null.
    Delete {
        /// The kind of the item.
        repository: Repository,
        /// The id of the item.
        id: String,
    },
    /// Changes the rules that contracts must satisfy. Returns the [`Settings`].
    Configure(SettingsChange),
    /// Rebuilds the catalog of schemas. Returns the number of schemas.
    Rebuild,
    /// Changes the defaults for contracts. Returns the [`Defaults`].
    SetDefaults(Defaults),
}

/// A call that reads from the registry.
#[derive(Clone, Debug, PartialEq)]
pub enum Question {
    /// Reads one item.
    Get {
        /// The kind of the item.
        repository: Repository,
        /// The id of the item. The id of a version is `contract@1.0.0`, and that of a schema `contract#name`.
        id: String,
    },
    /// Lists items, the newest first (comments: the oldest first). Contracts are listed without their schemas, and versions
    /// without the contract.
    List {
        /// The kind of the items.
        repository: Repository,
        /// The filter for this kind as JSON, such as [`ContractFilter`].
        filter: String,
        /// The part of the list.
        part: Part,
    },
    /// Finds contracts that contain any of these words, the best matches first. Returns [`ContractHit`]s.
    Search {
        /// The words. Phrases are in quotes, and a minus sign excludes a word.
        words: String,
        /// Searches only these contracts.
        filter: ContractFilter,
        /// The maximum number of results, from 1 to 100.
        limit: u32,
    },
    /// Compares two versions of a contract. An empty name means the current version. Returns a [`Difference`].
    Diff {
        /// The id of the contract.
        id: String,
        /// The first version.
        from: String,
        /// The second version.
        to: String,
    },
    /// Returns [`Statistics`] of the validations of a contract.
    Statistics {
        /// The id of the contract.
        contract_id: String,
        /// The period, from midnight (UTC) this many days ago; 1 to 365.
        days: u32,
    },
    /// Returns the [`Settings`], followed by the [`Defaults`].
    Settings,
}
