//! The contract registry as repositories: contracts, the catalog of their schemas, validations, runs, issues, comments and
//! approvals.
//!
//! The documentation for users is that of `meshstore::registry`, in `src/lib.rs`.

mod calls;
mod contracts;
mod entries;

use std::sync::Arc;

pub use meshstore_api::model::registry::{
    Approval, ApprovalAction, ApprovalFilter, ApprovalRequest, ApprovalStatus, Bump, Change, ChangeKind, Command,
    Comment, CommentAction, CommentFilter, Compatibility, Contract, ContractAction, ContractFilter, ContractHit,
    ContractStatus, ContractVersion, Defaults, Deprecation, Detail, Difference, Finding, Issue, IssueAction,
    IssueFilter, IssueStatus, Items, Part, Push, PushMode, Pushed, Question, Rejection, Repository, Resolution, Review,
    Run, RunAction, RunFilter, RunStatus, SchemaEntry, SchemaFilter, Settings, SettingsChange, Severity, Statistics,
    ValidationFilter, ValidationRecord,
};
use meshstore_api::{Error, Result, model::json::written};
use serde::{Serialize, de::DeserializeOwned};
use serde_json::Value;

use crate::{Client, storage::async_trait};

/// Executes the registry's calls.
#[async_trait]
pub trait Calls: Send + Sync + 'static {
    /// Executes a command in the name of `by`, or of the caller if that is empty. Returns the response as JSON.
    async fn execute(&self, by: &str, command: Command) -> Result<String>;
    /// Runs a query, and returns items as JSON.
    async fn ask(&self, question: Question) -> Result<Items>;
}

#[async_trait]
impl Calls for Client {
    async fn execute(&self, by: &str, command: Command) -> Result<String> {
        self.execute_in_registry(by, command).await
    }

    async fn ask(&self, question: Question) -> Result<Items> {
        self.ask_registry(question).await
    }
}

/// All repositories of a registry.
///
/// In all of them, reading an item that does not exist returns `None`, and changing it fails with [`Error::NotFound`]. A list
/// returns the requested part and the total number of items. The registry sets ids and times, except for the ids of contracts.
pub trait StorageBackend: Send + Sync {
    /// Contracts, and their versions.
    fn contracts(&self) -> &dyn ContractRepository;
    /// The schemas that contracts describe.
    fn schema_catalog(&self) -> &dyn SchemaCatalogRepository;
    /// The results of validating data against contracts.
    fn validations(&self) -> &dyn ValidationRecordRepository;
    /// Runs of pipelines.
    fn runs(&self) -> &dyn RunRepository;
    /// Issues: problems with data.
    fn issues(&self) -> &dyn IssueRepository;
    /// Comments on contracts.
    fn comments(&self) -> &dyn CommentRepository;
    /// Requests to approve contracts.
    fn approvals(&self) -> &dyn ApprovalRepository;
}

/// Contracts. They are written in YAML or JSON, according to the Open Data Contract Standard.
#[async_trait]
pub trait ContractRepository: Send + Sync {
    /// Creates a contract, or a new version of an existing one.
    ///
    /// Errors: `InvalidArgument` if the text does not conform to the standard; `AlreadyExists` if the version exists, or
    /// another contract has the name; `Refused` if the changes are incompatible for the users of the contract.
    async fn push(&self, contract: &str, how: Push) -> Result<Pushed>;
    /// Creates a contract. Errors: as for [`push`](Self::push); also if it already exists.
    async fn create(&self, contract: &str) -> Result<Contract>;
    /// Creates a new version of an existing contract, and increases its version number by `bump`. Errors: as for
    /// [`push`](Self::push).
    async fn update(&self, contract: &str, bump: Bump, notes: &str) -> Result<Contract>;
    /// The current version of a contract.
    async fn get(&self, id: &str) -> Result<Option<Contract>>;
    /// A given version of a contract.
    async fn get_version(&self, id: &str, version: &str) -> Result<Option<ContractVersion>>;
    /// Retires a contract, and returns whether it existed.
    async fn delete(&self, id: &str) -> Result<bool>;
    /// Contracts without their schemas, the most recently changed first.
    async fn list(&self, filter: ContractFilter, part: Part) -> Result<(Vec<Contract>, u64)>;
    /// Contracts that contain any of these words, the best matches first.
    async fn search(&self, words: &str, filter: ContractFilter, limit: u32) -> Result<Vec<ContractHit>>;
    /// Whether a contract exists.
    async fn exists(&self, id: &str) -> Result<bool>;
    /// The versions of a contract without their contents, the newest first.
    async fn list_versions(&self, id: &str, part: Part) -> Result<(Vec<ContractVersion>, u64)>;
    /// The differences between two versions. An empty name means the current version.
    async fn diff(&self, id: &str, from: &str, to: &str) -> Result<Difference>;
    /// Changes the status or the review of a contract, or reverts it to an earlier version.
    ///
    /// Errors: `Refused` if the action is not possible in the contract's current status; `PermissionDenied` if the caller is
    /// not a reviewer.
    async fn act(&self, id: &str, action: ContractAction) -> Result<Contract>;
    /// The rules that contracts must satisfy.
    async fn settings(&self) -> Result<Settings>;
    /// Changes the rules that contracts must satisfy.
    async fn set_settings(&self, change: SettingsChange) -> Result<()>;
}

/// The catalog of the schemas that contracts describe.
#[async_trait]
pub trait SchemaCatalogRepository: Send + Sync {
    /// Schemas, in the order of their contracts: the most recently changed first.
    async fn find_schemas(&self, filter: SchemaFilter, part: Part) -> Result<(Vec<SchemaEntry>, u64)>;
    /// The ids of the contracts that describe a schema with this name.
    async fn get_contracts_by_schema(&self, name: &str) -> Result<Vec<String>>;
    /// Rebuilds the catalog, and returns the number of schemas.
    async fn rebuild_catalog(&self) -> Result<u64>;
}

/// The results of validating data against contracts.
#[async_trait]
pub trait ValidationRecordRepository: Send + Sync {
    /// Stores the result of a validation.
    async fn record(&self, record: ValidationRecord) -> Result<ValidationRecord>;
    /// Validation results, the newest first.
    async fn list(&self, filter: ValidationFilter, part: Part) -> Result<(Vec<ValidationRecord>, u64)>;
    /// Statistics of the results since midnight (UTC) `days` days ago, from 1 to 365.
    async fn get_stats(&self, contract_id: &str, days: u32) -> Result<Statistics>;
}

/// Runs of pipelines.
#[async_trait]
pub trait RunRepository: Send + Sync {
    /// Stores a run.
    async fn create(&self, run: Run) -> Result<Run>;
    /// A run by its id.
    async fn get(&self, id: &str) -> Result<Option<Run>>;
    /// Changes the status of a run, and its result if one is given.
    async fn update_status(&self, id: &str, status: RunStatus, result: Option<Value>) -> Result<Run>;
    /// Runs, the newest first.
    async fn list(&self, filter: RunFilter, part: Part) -> Result<(Vec<Run>, u64)>;
}

/// Issues: problems with data.
#[async_trait]
pub trait IssueRepository: Send + Sync {
    /// Stores an issue.
    async fn create(&self, issue: Issue) -> Result<Issue>;
    /// An issue by its id.
    async fn get(&self, id: &str) -> Result<Option<Issue>>;
    /// Changes some members of an issue.
    ///
    /// Errors: `Refused` if it cannot change to the given status.
    async fn update(&self, id: &str, members: serde_json::Map<String, Value>) -> Result<Issue>;
    /// Resolves an issue.
    async fn resolve(&self, id: &str, resolution: Resolution, notes: &str) -> Result<Issue>;
    /// Issues, the newest first.
    async fn list(&self, filter: IssueFilter, part: Part) -> Result<(Vec<Issue>, u64)>;
}

/// Comments on contracts.
#[async_trait]
pub trait CommentRepository: Send + Sync {
    /// Stores a comment.
    async fn create(&self, comment: Comment) -> Result<Comment>;
    /// A comment by its id.
    async fn get(&self, id: &str) -> Result<Option<Comment>>;
    /// Replaces the text of a comment.
    async fn update(&self, id: &str, content: &str) -> Result<Comment>;
    /// Deletes a comment permanently, and returns whether it existed.
    async fn delete(&self, id: &str) -> Result<bool>;
    /// The comments of a contract, the oldest first.
    async fn list(&self, filter: CommentFilter, part: Part) -> Result<(Vec<Comment>, u64)>;
    /// Adds a reaction to a comment. Adding the same one again has no effect.
    async fn add_reaction(&self, id: &str, reaction: &str) -> Result<Comment>;
}

/// Requests to approve contracts.
#[async_trait]
pub trait ApprovalRepository: Send + Sync {
    /// Requests the approval of a contract.
    async fn create_request(&self, contract_id: &str, approvers: Vec<String>, notes: &str) -> Result<ApprovalRequest>;
    /// A request by its id.
    async fn get_request(&self, id: &str) -> Result<Option<ApprovalRequest>>;
    /// Approves a request as one of its approvers. Once all of them have approved, the contract becomes active.
    ///
    /// Errors: `PermissionDenied` if the caller is not one of the approvers; `Refused` if the request is already decided.
    async fn approve(&self, id: &str, comments: &str) -> Result<ApprovalRequest>;
    /// Rejects a request as one of its approvers, which decides it.
    async fn reject(&self, id: &str, reason: &str) -> Result<ApprovalRequest>;
    /// Requests, the newest first. Filter by [`ApprovalStatus::Pending`] for those that are not decided yet.
    async fn list(&self, filter: ApprovalFilter, part: Part) -> Result<(Vec<ApprovalRequest>, u64)>;
}

/// A registry on top of any implementation of [`Calls`]. Cheap to clone.
#[derive(Clone)]
pub struct Registry {
    calls: Arc<dyn Calls>,
    by: String,
}

impl Registry {
    /// The registry of a cluster, an embedded node, or a store in memory.
    pub fn new(calls: impl Calls) -> Self {
        Self { calls: Arc::new(calls), by: String::new() }
    }

    /// Returns this registry with calls made on behalf of another user. If the nodes authenticate their callers, this
    /// requires the permission to administer the registry.
    #[must_use]
    pub fn acting_as(self, by: impl Into<String>) -> Self {
        Self { by: by.into(), ..self }
    }

    async fn execute<T: DeserializeOwned>(&self, command: Command) -> Result<T> {
        parse_item(&self.calls.execute(&self.by, command).await?)
    }

    async fn create<T: Serialize + DeserializeOwned>(&self, repository: Repository, item: &T) -> Result<T> {
        self.execute(Command::Create { repository, item: written(item)? }).await
    }

    async fn act<T: DeserializeOwned>(
        &self,
        repository: Repository,
        id: &str,
        action: &(impl Serialize + Sync),
    ) -> Result<T> {
        self.execute(Command::Act { repository, id: id.into(), action: written(action)? }).await
    }

    /// The single item in the response to a question.
    async fn fetch_one<T: DeserializeOwned>(&self, question: Question) -> Result<T> {
        let items = self.calls.ask(question).await?.items;
        parse_item(
            items
                .first()
                .ok_or_else(|| Error::Unexpected("the response does not contain the requested item".into()))?,
        )
    }

    async fn get<T: DeserializeOwned>(&self, repository: Repository, id: &str) -> Result<Option<T>> {
        none_if_not_found(self.fetch_one(Question::Get { repository, id: id.into() }).await)
    }

    /// Reads the requested part of a list, with as many calls as necessary.
    async fn list<T: DeserializeOwned>(
        &self,
        repository: Repository,
        filter: &(impl Serialize + Sync),
        part: Part,
    ) -> Result<(Vec<T>, u64)> {
        let filter = written(filter)?;
        let mut found = Vec::new();
        loop {
            let fetched = u32::try_from(found.len()).unwrap_or(u32::MAX);
            let rest = Part { limit: part.limit - fetched, offset: part.offset + u64::from(fetched) };
            let question = Question::List { repository, filter: filter.clone(), part: rest };
            let Items { items, total } = self.calls.ask(question).await?;
            let received = items.len();
            for item in &items {
                found.push(parse_item(item)?);
            }
            if received == 0 || found.len() >= part.limit as usize || part.offset + found.len() as u64 >= total {
                return Ok((found, total));
            }
        }
    }
}

fn parse_item<T: DeserializeOwned>(json: &str) -> Result<T> {
    serde_json::from_str(json)
        .map_err(|error| Error::Unexpected(format!("the response of the registry cannot be read: {error}")))
}

/// Converts `NotFound` to `None`.
fn none_if_not_found<T>(found: Result<T>) -> Result<Option<T>> {
    match found {
        Ok(found) => Ok(Some(found)),
        Err(Error::NotFound { .. }) => Ok(None),
        Err(error) => Err(error),
    }
}

impl StorageBackend for Registry {
    fn contracts(&self) -> &dyn ContractRepository {
        self
    }

    fn schema_catalog(&self) -> &dyn SchemaCatalogRepository {
        self
    }

    fn validations(&self) -> &dyn ValidationRecordRepository {
        self
    }

    fn runs(&self) -> &dyn RunRepository {
        self
    }

    fn issues(&self) -> &dyn IssueRepository {
        self
    }

    fn comments(&self) -> &dyn CommentRepository {
        self
    }

    fn approvals(&self) -> &dyn ApprovalRepository {
        self
    }
}
