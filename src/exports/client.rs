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
//! ```no_run
//! use meshstore::{Client, client::Message};
//!
//! # async fn example() -> meshstore::Result<()> {
//! let client = Client::connect(["127.0.0.1:7401", "127.0.0.1:7402", "127.0.0.1:7403"]).await?;
//!
//! let hello = Message {
//!     id: "m-1".into(), from: "node-1".into(), to: "node-2".into(), content: "hello".into(), timestamp: 1,
//!     ..Message::default()
//! };
//! let written = client.messages().store(hello).await?;
//! println!("stored at revision {} by leader {}", written.revision, written.leader_id);
//! let message = client.messages().get("m-1").await?.value;
//! assert_eq!(message.content, "hello");
//!
//! client.routes().save("10.0.0.0/8", &serde_json::json!({ "via": "node-2", "metric": 5 })).await?;
//! let route: serde_json::Value = client.routes().get("10.0.0.0/8").await?.value.parse()?;
//! assert_eq!(route["via"], "node-2");
//! # Ok(())
//! # }
//! ```
//!
//! # Where to start
//!
//! | for | start with |
//! |---|---|
//! | connecting, TLS, deadlines | [`Client::connect`], [`Builder`], [`connection_string`] |
//! | key-value namespaces | [`Client::kv`], [`Client::namespaces`] |
//! | key-value code that runs on any backend | [`contract`](crate::contract) |
//! | JSON documents | [`Client::broker`], [`Documents`], [`Client::migrations`] |
//! | the records of a mesh | [`Messages`], [`State`], [`NodeStates`], [`Routes`], [`Config`], [`Topology`] |
//! | work queues, topics | [`Client::mailbox`], [`mailbox`] |
//! | presence, link reports, paths | [`Client::presence`], [`Paths`] |
//! | transactions, compare-and-set | [`transaction`], [`Client::commit`] |
//! | watches (change streams) | [`Client::watch`] |
//! | leases, locks, leader election | [`Client::leases`], [`Client::lock`], [`Client::election`] |
//! | members, backups, RBAC, audit | [`Client::cluster`], [`Client::policy`], [`Client::audit`] |
//! | data contracts | [`registry`](crate::registry) |
//! | your tests, on real nodes with faults | [`testing`] |
//!
//! [`Client`](Client#errors) lists the errors with which any call can fail.
//!
//! The client does not depend on any server code, so it also builds without the feature `server`.

pub use meshstore_client::{
    Access, AccessRequest, AppliedManifest, Archive, ArchiveLocation, AttachedKey, Audit, AuditEntry, AuditFilter,
    AuditFlaw, AuditOutcome, AuditVerification, Audited, Backup, BatchError, BatchProgress, Broker, Builder, Cached,
    Change, Changed, Client, Cluster, ClusterWide, Collection, CollectionIndex, CollectionSettings, CollectionSize,
    Comparison, Condition, Config, CredentialSource, DataClient, DataClientError, DataQuery, Declaration,
    DeclaredCollection, DeleteResult, Deletion, Delivery, DiskSpace, Document, DocumentQuery, DocumentRetention,
    Documents, Duplicate, EffectiveRule, Election, Engine, EngineBuilder, Entry, EntryId, Event, Explanation, Extent,
    Fence, Filter, Find, FindAndUpdate, FindPages, Found, FoundDocuments, Grant, Granted, GroupLog, History,
    HistoryLimits, HistoryStatus, HistoryTarget, Holder, InBatches, Index, IndexSpec, IndexState, IndexUse, Inserted,
    InteractiveTransaction, Isolation, Json, KeyFilter, Keys, KeyspaceStatus, Kv, KvQuery, LargeContent, LargeMessage,
    Lease, LeaseHandle, Leases, Listed, Lock, LockGuard, LogEntry, Mailbox, Mailboxes, ManifestOptions, Member,
    MemberStatus, Members, Message, MessageFilter, Messages, Metadata, Migrations, Modification, Modified, Namespace,
    NamespaceChange, NamespaceEvent, NamespaceSettings, Namespaces, NodeStates, Observer, OpenTransaction, Operator,
    Page, PageRequest, PastChange, PastSize, Paths, Permission, Policy, PolicyExplanation, PolicyGrant, Presence,
    PresenceBuilder, Principal, Progress, Queries, QueryPages, Quota, RaftLog, ReadMode, RecordId, RemovedMember,
    Renewals, RequestState, RequestedAccess, Resource, Retention, RetentionStatus, Retentions, Role, Routes, Rule,
    Saved, ScheduledBackups, Set, SetResult, Shape, ShapeUse, SortField, State, Status, StorageStatus, Stored, Surface,
    Target, TextIndex, Times, Tls, Topology, Transacted, Transaction, TransactionStart, TypedDocuments, Value, Version,
    Watch, WatchBuilder, Watched, Written,
};

pub mod batches {
    //! Bulk inserts, updates and deletions, in batches: one transaction for each, since a single transaction is limited in size.
    //!
    //! Updates and deletions go through the documents in the order of their ids, which never change, and each batch
    //! covers the next range of ids. So each document is changed once, whatever is written in the meantime, and
    //! whichever calls are repeated. **The operation as a whole is not a transaction**: others can see it half done,
    //! and it stays half done if it fails. The error then says how far it got, and the work can be continued from
    //! there.

    pub use meshstore_client::batches::{BatchError, BatchProgress, InBatches, parts};
}

pub mod connection_string {
    //! Connection strings: a client's settings in one line, for an environment variable or a configuration file.
    //!
    //! `meshstore://HOST[:PORT][,HOST[:PORT]...][/][?PARAMETER=VALUE[&...]]`; without a port, [`PORT`] is used. Parameters: `read`
    //! (`linearizable`, `stale`, `at_least`), `max_age` (with `read=stale`), `revision` (with `read=at_least`), `deadline`,
    //! `session_ttl`, `connections`, and `exactly_once`, `streaming` (`true`, `false`). Times are written like
    //! `500ms`, `5s`, `2m`, `1h`. Parameters that are unknown, given twice or contradict each other are refused.

    pub use meshstore_client::connection_string::{PORT, SCHEME, parse_duration};
}

/// Consensus logs: the Raft log of the cluster, and the logs of groups.
pub mod consensus_log {
    pub use meshstore_client::consensus_log::{
        Entry, GroupLog, IndexRange, Indexes, ProposalPosition, RaftEntry, RaftLog, RaftOperation, RaftPart,
        RaftPayload, RaftProposal,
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
    //! | several of these in one transaction | [`MailTransaction`], [`Delivery::commit_mail`] |
    //! | throughput with a handler that takes one message at a time | [`Mailbox::consumer`] |

    pub use meshstore_client::mailbox::{
        Claim, Committed, Consumer, DeadLetter, Delivery, DiscardedMail, Envelope, Mail, MailReceipt, MailTransaction,
        Mailbox, MailboxActivity, MailboxSettings, MailboxStatus, MailboxTotals, Mailboxes, Nack, Recipient, Reply,
        Subscription, WhenFull,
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

    pub use meshstore_client::presence::{
        ApplyFailure, DRAINED, FoundPaths, Graph, GraphChange, GraphItem, Link, Links, Metric, NodePair, Observation,
        Path, PathOptions, PathTree, Paths, Presence, PresenceBuilder, PresenceInfo, ReportedLinks,
    };
}

/// Runners, which hand the messages of an [engine](EngineBuilder::runner) or a [mailbox](Mailbox::runner) to a handler,
/// and survive any outage of the store.
pub mod run {
    pub use meshstore_api::model::service::Service;
    pub use meshstore_client::run::{
        EngineOptions, EngineRunner, HandlerError, Instance, MailboxRunner, PresenceLease, Resolved, RunOptions,
        RunStatus, StopReason, Undeliverable,
    };
}

/// The definition of meshes: nodes, routes and regions, with their history.
pub mod topology {
    pub use meshstore_client::topology::{
        Applied, Cause, Change, Changed, Convergence, Edit, HistoryEntry, Item, ItemKind, JoinPolicy, KeepExisting,
        Mesh, MeshChange, MeshTopology, Node, NodeChange, NodeSpec, Note, Pending, Region, RegionChange, Route,
        RouteChange, RouteSpec, Selector, Spec, Status, Topology,
    };
}

pub mod transaction {
    //! Transactions that read before they write. There are two kinds:
    //!
    //! | | [`OpenTransaction`] (optimistic) | [`InteractiveTransaction`] |
    //! |---|---|---|
    //! | begin with | [`begin`](crate::Client::begin) | [`begin_interactive`](crate::Client::begin_interactive) |
    //! | with retries | [`transact`](crate::Client::transact) | [`transact_interactive`](crate::Client::transact_interactive) |
    //! | writes are buffered | in the client | on the leader |
    //! | covers | mesh storage and group logs | also key-value namespaces, documents and topology |
    //! | isolation | serializable | the chosen [`Isolation`](super::Isolation) |
    //! | error after a conflict | `Conflict` | `TransactionAborted` |
    //!
    //! If the preconditions and changes are known in advance, [`Client::commit`](crate::Client::commit) applies them in one call.

    pub use meshstore_client::transaction::{
        FailedWrites, InteractiveTransaction, OpenTransaction, PendingWrite, UnmetPrecondition,
    };
}
