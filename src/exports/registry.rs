//! The contract registry as repositories: contracts, the catalog of their schemas, validations, runs, issues, comments and
//! approvals.
//!
//! A program holds a [`StorageBackend`], and does not know what is behind it. [`Registry`] implements it on top of any
//! implementation of [`Calls`]: a cluster through the client, or with the feature `server` a node inside the process or
//! a store in memory (`meshstore::backends`). A call has the same effect on each of them, because they run the same
//! code.
//!
//! There are only a few calls, which take and return JSON, since a contract is a document whose members are defined by a
//! standard. The repositories here add the types.
//!
//! ```no_run
//! use meshstore::{
//!     Client,
//!     registry::{ContractFilter, Part, Push, Registry, StorageBackend},
//! };
//!
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! let client = Client::connect_to("meshstore://127.0.0.1:7401").await?;
//! let registry = Registry::new(client).acting_as("ada");
//! let contract = std::fs::read_to_string("orders.odcs.yaml")?;
//! let pushed = registry.contracts().push(&contract, Push::default()).await?;
//! println!("{} {}: {} changes", pushed.id, pushed.version, pushed.changes.len());
//! let (contracts, total) = registry.contracts().list(ContractFilter::default(), Part::default()).await?;
//! println!("{} of {total}", contracts.len());
//! # Ok(())
//! # }
//! ```

pub use meshstore_client::repositories::{
    Approval, ApprovalAction, ApprovalFilter, ApprovalRepository, ApprovalRequest, ApprovalStatus, Bump, Calls, Change,
    ChangeKind, Command, Comment, CommentAction, CommentFilter, CommentRepository, Compatibility, Contract,
    ContractAction, ContractFilter, ContractHit, ContractRepository, ContractStatus, ContractVersion, Defaults,
    Deprecation, Detail, Difference, Finding, Issue, IssueAction, IssueFilter, IssueRepository, IssueStatus, Items,
    Part, Push, PushMode, Pushed, Question, Registry, Rejection, Repository, Resolution, Review, Run, RunAction,
    RunFilter, RunRepository, RunStatus, SchemaCatalogRepository, SchemaEntry, SchemaFilter, Settings, Severity,
    Statistics, StorageBackend, ValidationFilter, ValidationRecord, ValidationRecordRepository,
};
