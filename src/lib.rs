//! A Raft-replicated storage node for service meshes: mailboxes, mesh topology, key-value namespaces, JSON documents,
//! locks and watches, in one log with transactions across all of them.
//!
//! Start a local cluster with `meshstore dev`, and run this program with the variables that it prints:
//!
//! ```no_run
//! use meshstore::client::Builder;
//!
//! # async fn example() -> meshstore::Result<()> {
//! let client = Builder::from_env()?.connect().await?;
//!
//! client.kv("users").set_json("ada", &serde_json::json!({ "born": 1815 })).await?;
//!
//! client.mailbox("shop").send("billing", "order 17").await?;
//! let delivery = client.mailbox("billing").next().await?;
//! println!("{} sent {:?}", delivery.message().from, delivery.message().content);
//! delivery.ack().await?;
//! # Ok(())
//! # }
//! ```
//!
//! | To | Start with |
//! |---|---|
//! | call a cluster | [`Client`], [`client`] |
//! | consume a work queue, or run a mesh engine | [`client::mailbox`], [`client::run`] |
//! | write key-value code that runs on any backend | [`Storage`], [`contract`] |
//! | run a store inside your process | `backends`, `Sqlite` |
//! | manage data contracts | [`registry`] |
//! | test against real nodes, with faults | [`testing`] |
//! | use gRPC directly | [`proto`] |
//!
//! # Errors
//!
//! Every call fails with an [`Error`], whose variant names your next step. The client has already retried what it safely
//! could. [`Error::may_have_applied`] says whether a failed write may have taken effect, and [`Error::cause`] gives a
//! [`Cause`] such as a full mailbox. Messages are for people, and may change.
//!
//! # Cargo features
//!
//! | Feature | Adds |
//! |---|---|
//! | none | the client, which needs a Tokio runtime |
//! | `server` (default) | `backends`: a node or a store inside your process |
//! | `cli` (default) | the `meshstore` binary |
//! | `sqlite` | `Sqlite`: a store in one SQLite file |

// This file is the whole public API: what the manual names, and the types that it takes and returns.

pub use meshstore_api::error::{Cause, Error, Result};
#[cfg(feature = "sqlite")]
pub use meshstore_embedded::sqlite::Sqlite;

#[doc(no_inline)]
pub use crate::{client::Client, contract::Storage};

pub mod client {
    //! The Rust client.
    //!
    //! A [`Client`] is a handle on a whole cluster, and cheap to clone. It is given a few endpoints, learns the others from the
    //! nodes, finds and follows the leader, and retries what can be retried until the call's deadline.
    //!
    //! * **Writes happen once.** They are made in a session, so that an attempt whose response was lost can be
    //!   repeated without being executed twice. A call that ends with an unknown outcome says so:
    //!   [`Error::may_have_applied`](crate::Error::may_have_applied).
    //! * **Reads say how fresh they must be**: [`ReadMode`].
    //! * **Every call has a deadline**, which is sent along with it.
    //!
    //! # Where to start
    //!
    //! | for | start with |
    //! |---|---|
    //! | connecting, TLS, deadlines | [`Client::connect`], [`Builder::from_env`], [`Builder::parse`], [`Tls`] |
    //! | key-value namespaces | [`Client::kv`], [`Client::namespaces`] |
    //! | key-value code that runs on any backend | [`contract`](crate::contract) |
    //! | JSON documents | [`Client::broker`], [`Documents`], [`Client::migrations`] |
    //! | the records of a mesh | [`Messages`], [`State`], [`NodeStates`], [`Routes`], [`Config`], [`topology`] |
    //! | work queues, topics | [`Client::mailbox`], [`mailbox`] |
    //! | presence, link reports, paths | [`Client::presence`], [`presence`] |
    //! | mesh engines, services | [`Client::engine`], [`run`] |
    //! | transactions, compare-and-set | [`transaction`], [`Client::commit`] |
    //! | watches (change streams) | [`Client::watch`] |
    //! | leases, locks, leader election | [`Client::leases`], [`Client::lock`], [`Client::election`] |
    //! | members, backups, RBAC, audit | [`Client::cluster`], [`Client::policy`], [`Client::audit`] |
    //! | data contracts | [`registry`](crate::registry) |
    //! | your tests, on real nodes with faults | [`testing`](crate::testing) |
    //!
    //! [`Client`](Client#errors) lists the errors with which any call can fail.

    pub use meshstore_api::model::{
        identity::{Identity, Method},
        policy::KeyRange,
        query::Query,
        schema::Misfit,
    };
    #[rustfmt::skip]
    pub use meshstore_client::{
        // Connecting, and what all calls share
        Builder, Client, CredentialSource, Json, Page, PageRequest, Principal, ReadMode, Stored, Tls, Written,
        // Mesh storage
        Config, LargeContent, LargeMessage, Message, MessageFilter, Messages, NodeStates, Progress, Retention,
        RetentionChange, Retentions, Routes, State,
        // Engines
        Delivery, Engine, EngineBuilder,
        // Key-value namespaces
        DeleteResult, Deletion, Entry, KeyFilter, Kv, Metadata, Namespace, NamespaceChange, NamespaceSettings,
        Namespaces, Saved, Set, SetResult, StorageStatus, Value,
        // Queries and indexes
        Access, Comparison, Explanation, Filter, Found, Index, KvQuery, Operator, QueryPages, SortField,
        // Documents
        BatchError, BatchProgress, Broker, Cached, DataClient, DataClientError, DataQuery, Document, DocumentQuery,
        Documents, Duplicate, Find, FindAndUpdate, FindPages, FoundDocuments, InBatches, Inserted, Modification,
        Modified, TypedDocuments,
        // Declaring and sharing collections
        AccessRequest, AppliedManifest, Collection, CollectionIndex, CollectionSettings, CollectionSettingsChange,
        Declaration, DeclaredCollection, Grant, IndexSpec, IndexState, ManifestOptions, Permission, RequestState,
        RequestedAccess, TextIndex,
        // Migrations
        Migration, MigrationState, Migrations, NewMigration, Planned, Steer,
        // Statistics and retention of collections
        Archive, ArchiveLocation, CollectionSize, DocumentRetention, DocumentRetentionChange, IndexUse, PastSize,
        Queries, RetentionStatus, Shape, ShapeUse, Times,
        // Transactions
        Change, Condition, Extent, InteractiveTransaction, Isolation, Listed, OpenTransaction, RecordId, Transacted,
        Transaction, TransactionStart,
        // Watches and history
        Changed, Event, History, HistoryLimits, HistoryStatus, HistoryTarget, Keys, NamespaceEvent, PastChange, Target,
        Watch, WatchBuilder, Watched,
        // Leases, locks and elections
        AttachedKey, Election, Fence, Holder, Lease, LeaseHandle, Leases, Lock, LockGuard, Observer, Renewals,
        // Administration
        Backup, Cluster, ClusterWide, Members, Status,
        // Access control and audit
        Audit, AuditEntry, AuditFilter, AuditFlaw, AuditOutcome, AuditVerification, Audited, EffectiveRule, Granted,
        Policy, PolicyExplanation, PolicyGrant, Quota, QuotaChange, Resource, Role, RoleChange, Rule, Surface, WhoAmI,
    };

    /// Consensus logs: the Raft log of the cluster, and the logs of groups.
    pub mod consensus_log {
        pub use meshstore_client::{
            EntryId, LogEntry,
            consensus_log::{Entry, GroupLog, IndexRange, Indexes, ProposalPosition, RaftLog, RaftPart},
        };
    }

    pub mod mailbox {
        //! Mailboxes: the messages to one receiver, as a work queue.
        //!
        //! ```no_run
        //! # async fn example(client: meshstore::Client) -> meshstore::Result<()> {
        //! client.mailbox("de1").send("nl1", "hello").await?;
        //!
        //! let delivery = client.mailbox("nl1").next().await?;
        //! println!("{} says {:?}", delivery.message().from, delivery.message().content);
        //! delivery.ack().await?;
        //! # Ok(())
        //! # }
        //! ```
        //!
        //! | for | start with |
        //! |---|---|
        //! | headers, destination, expiry, ordering key, delay | [`Mailbox::mail_to`], [`Mailbox::send_mail`], [`Delivery::envelope`] |
        //! | a handler with retries, through outages | [`Mailbox::runner`] |
        //! | requests | [`Mailbox::request`], [`Delivery::reply`] |
        //! | passing a message on | [`Delivery::relay`] |
        //! | topics | [`Mailbox::subscribe`], [`Mailbox::publish`] |
        //! | several of these in one transaction, also with documents and other data | [`Delivery::transaction`] |
        //! | your own loop, as fast as a runner | [`Mailbox::consumer`] |
        //!
        //! [`Delivery::envelope`]: super::Delivery::envelope
        //! [`Delivery::reply`]: super::Delivery::reply
        //! [`Delivery::relay`]: super::Delivery::relay
        //! [`Delivery::transaction`]: super::Delivery::transaction

        pub use meshstore_client::mailbox::{
            Claim, Committed, Consumer, DeadLetter, DeliveryTransaction, DiscardedMail, Envelope, Mail, MailReceipt,
            MailTransaction, Mailbox, MailboxActivity, MailboxSettings, MailboxSettingsChange, MailboxStatus,
            MailboxTotals, Mailboxes, MessageFate, MessageHop, MessageTrace, Nack, Recipient, Reply, Subscription,
            WhenFull,
        };

        /// Another name for [`Mail`].
        pub type OutgoingMessage = Mail;
    }

    pub mod presence {
        //! Presence, link reports and paths: what is observed in a mesh, as opposed to what is configured.
        //!
        //! A [`Presence`] is a lease, which is renewed like any other, and a fence. The store ends the lease when another
        //! process takes the node's name or the node is removed. So the process learns of that at its next renewal, and
        //! until then its fenced writes are rejected.

        pub use meshstore_api::model::health::{Backlog, Health, MeshHealth, NodeHealth, NodeState};
        pub use meshstore_client::presence::{
            ApplyFailure, DRAINED, FoundPaths, Graph, GraphChange, GraphItem, Link, Links, Metric, NodePair,
            Observation, Path, PathOptions, PathTree, Paths, Presence, PresenceBuilder, PresenceInfo, ReportedLinks,
        };
    }

    /// Runners, which hand the messages of an [engine](EngineBuilder::runner) or a [mailbox](mailbox::Mailbox::runner) to
    /// a handler, and survive any outage of the store.
    pub mod run {
        pub use meshstore_client::run::{
            EngineOptions, EngineRunner, HandlerError, Instance, MailboxRunner, OutboxStatus, PresenceLease,
            RefusedMail, Resolved, RunOptions, RunStatus, Service, StopReason, Undeliverable,
        };
    }

    /// The definition of meshes: nodes, routes and regions, with their history.
    pub mod topology {
        pub use meshstore_client::topology::{
            Applied, Cause, Change, Changed, Convergence, Edit, HistoryEntry, Item, ItemKind, JoinPolicy, KeepExisting,
            Mesh, MeshChange, MeshTopology, Node, NodeChange, NodeSpec, Pending, Region, RegionChange, Route,
            RouteChange, RouteSpec, Selector, Spec, Status, Topology,
        };
    }

    pub mod transaction {
        //! Transactions that read before they write. [`Client::transact`](crate::Client::transact) runs one with retries, and
        //! [`begin`](crate::Client::begin) without. If other clients are to take part by its id, use
        //! [`begin_interactive`](crate::Client::begin_interactive).
        //!
        //! If the preconditions and changes are known in advance, [`Client::commit`](crate::Client::commit) applies them in one call.

        pub use meshstore_client::transaction::UnmetPrecondition;
    }
}

pub mod contract {
    //! The storage contract as a Rust trait: one interface for all backends.
    //!
    //! A program holds an `Arc<dyn `[`Storage`]`>`, which may be a store in memory, a SQLite file, a node inside the process, or a
    //! cluster. [`Remote`] is a cluster, accessed through the client. The other backends need the feature `server`, and are in
    //! `meshstore::backends`. Every call has the same effect on all of them, because they run the same code: it
    //! becomes a request, which the server's handlers serve, in a cluster or in this process.
    //!
    //! Two things are built on the trait, and so work with every backend: [`Typed`] for values of a Rust type, with
    //! read-modify-write, and [`transfer`], which exports a namespace to a file of JSON lines, imports such a file, or copies a
    //! namespace to another backend.
    //!
    //! ```no_run
    //! use std::sync::Arc;
    //!
    //! use meshstore::{
    //!     Client,
    //!     contract::{Remote, SetOptions, Storage, Value},
    //! };
    //!
    //! # async fn example() -> meshstore::Result<()> {
    //! let client = Client::connect_to("meshstore://127.0.0.1:7401").await?;
    //! let storage: Arc<dyn Storage> = Arc::new(Remote::new(client));
    //!
    //! let ada = Value::json(&serde_json::json!({ "name": "Ada", "born": 1815 }))?;
    //! storage.set("user:1", ada, SetOptions { overwrite: false, ..SetOptions::from("users") }).await?;
    //! let entry = storage.get("user:1", "users".into()).await?;
    //! println!("version {}: {:?}", entry.metadata.version, entry.value);
    //! # Ok(())
    //! # }
    //! ```

    pub use meshstore_client::storage::{
        BeginTransactionOptions, ClearOptions, CountOptions, CreateNamespaceOptions, DeleteManyOptions,
        DeleteNamespaceOptions, DeleteOptions, Expiring, GetManyOptions, GetMetadataOptions, GetOptions, HasOptions,
        HistoryOptions, IncrementOptions, ListOptions, Modify, Properties, QueryOptions, Remote, RestoreOptions,
        SetEntry, SetManyOptions, SetMetadataOptions, SetOptions, Storage, TimeToLiveOptions, Typed, TypedEntry,
        Version, async_trait,
    };

    // The types that it shares with the client, so that this module has all that a backend needs.
    #[doc(no_inline)]
    pub use crate::client::{
        Access, Condition, DeleteResult, Deletion, Entry, Explanation, Filter, Found, Index, Isolation, Metadata,
        Namespace, NamespaceChange, NamespaceSettings, Operator, Page, PageRequest, Saved, SetResult, SortField,
        StorageStatus, TransactionStart, Value,
    };

    pub mod transfer {
        //! Exports a namespace to a file of JSON lines, imports such a file, or copies a namespace to another backend.
        //!
        //! ```text
        //! {"meshstore_export":1,"namespace":"users","revision":42}            what this is, and of which revision
        //! {"key":"logo","bytes":"iVBORw0KGgo="}                                bytes, in base64
        //! {"key":"user:1","value":{"name": "Ada"},"metadata":{"source":"x"}}   JSON, exactly as it is stored
        //! {"key":"user:2","json":"{\n  \"name\": \"Alan\"\n}"}                 JSON with line breaks, as a string
        //! {"end":true,"values":3}                                              so a file that was cut off is noticed
        //! ```
        //!
        //! An export shows one revision. An import checks the whole file before it writes anything, so a mistake is reported with its
        //! line, and nothing has changed. Then it writes in batches, each at one revision. If it is interrupted it can simply be
        //! repeated: values that were already written are written again with the same result, or skipped. Files that are written by
        //! hand may omit the header and trailer lines of an export.
        //!
        //! **What is included**: values, their attributes, their `lease`, and as `ttl_ms` the time that they or
        //! their lease had left. A copy is attached to the same lease if the target has it, the caller may use it, and it is not
        //! full. Otherwise the copy expires after `ttl_ms`. Times, version numbers and older versions are managed by the store,
        //! and start over.

        pub use meshstore_client::storage::transfer::{
            Difference, Exported, Failure, IfExists, Imported, Keys, OnProgress, Progress, compare_namespaces,
            copy_namespace, export, import,
        };
    }
}

#[cfg(feature = "server")]
pub mod backends {
    //! The backends of the [storage contract](crate::contract) that need no cluster.
    //!
    //! * [`Embedded`]: one node inside the process, with the same data directory as `meshstore serve`. Calls go to it directly, not
    //!   through gRPC.
    //! * [`Memory`]: a store in memory, for tests, caches, and programs that provide their own data.
    //! * [`Loopback`]: a complete server inside the process, for tests of code that takes a client.
    //! * `meshstore::Sqlite` (feature `sqlite`): a single SQLite file.
    //!
    //! They behave like a cluster because they run the same code: only where the key-value pairs are stored differs. Open
    //! transactions are kept in memory, and end when the store is closed.
    //!
    //! `Memory`, `Embedded` and `Sqlite` serve key-value namespaces and the [registry](crate::registry). Everything else
    //! needs a [`Client`](crate::Client), and therefore a cluster or a `Loopback`.

    pub use meshstore_api::error::Fault;
    pub use meshstore_embedded::{Embedded, Loopback, Memory, storage::Store};
    pub use meshstore_platform::config::Config;
}

pub mod registry {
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
        Approval, ApprovalAction, ApprovalFilter, ApprovalRepository, ApprovalRequest, ApprovalStatus, Bump, Calls,
        Change, ChangeKind, Command, Comment, CommentAction, CommentFilter, CommentRepository, Compatibility, Contract,
        ContractAction, ContractFilter, ContractHit, ContractRepository, ContractStatus, ContractVersion, Defaults,
        Deprecation, Detail, Difference, Finding, Issue, IssueAction, IssueFilter, IssueRepository, IssueStatus, Items,
        Part, Push, PushMode, Pushed, Question, Registry, Rejection, Repository, Resolution, Review, Run, RunAction,
        RunFilter, RunRepository, RunStatus, SchemaCatalogRepository, SchemaEntry, SchemaFilter, Settings,
        SettingsChange, Severity, Statistics, StorageBackend, ValidationFilter, ValidationRecord,
        ValidationRecordRepository,
    };
}

pub mod testing {
    //! A cluster of real nodes for your tests, with faults: a fixture around `meshstore dev`.
    //!
    //! It runs the binary that `MESHSTORE_BINARY` names, or else `meshstore` from the `PATH`. Its methods block until a fault is in
    //! effect, and panic if they fail. If tasks must run meanwhile, use a multi-threaded runtime.
    //!
    //! ```no_run
    //! use meshstore::testing::Cluster;
    //!
    //! # async fn test() -> meshstore::Result<()> {
    //! let cluster = Cluster::start(3);
    //! let client = cluster.client();
    //! cluster.partition(cluster.leader());
    //! client.state().put("greeting", "hello").await?;
    //! cluster.heal();
    //!
    //! let _chaos = cluster.chaos(7);
    //! assert_eq!(client.state().get("greeting").await?.value, "hello");
    //! # Ok(())
    //! # }
    //! ```
    //!
    //! Wherever a method takes `nodes`, pass an id, or a text like `"1,3"`, `"leader"`, `"follower"`, `"followers"` or `"all"`.

    pub use meshstore_client::testing::{Chaos, Cluster};
}

/// The wire protocol, for programs that use gRPC directly. It is generated, so its types grow with the protos.
pub mod proto {
    pub use meshstore_api::proto::v1;
}

/// The examples of the documentation, which are compiled with the tests.
#[cfg(doctest)]
mod examples {
    #[doc = include_str!("../README.md")]
    mod readme {}
    #[doc = include_str!("../docs/guides/rust.md")]
    mod rust {}
    #[doc = include_str!("../docs/guides/registry.md")]
    mod registry {}
    #[doc = include_str!("../docs/guides/presence.md")]
    mod presence {}
    #[doc = include_str!("../docs/guides/services.md")]
    mod services {}
    #[doc = include_str!("../docs/guides/engines.md")]
    mod engines {}
    #[doc = include_str!("../docs/guides/mailboxes.md")]
    mod mailboxes {}
}
