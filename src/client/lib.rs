//! The Rust client.
//!
//! The documentation for users is that of `meshstore::client`, in `src/lib.rs`.
//!
//! | for | start with | source |
//! |---|---|---|
//! | connecting, TLS, deadlines | [`Client::connect`], [`Builder`], [`connection_string`] | `builder.rs`, `transport/` |
//! | key-value namespaces | [`Client::kv`], [`Client::namespaces`] | `kv/` |
//! | key-value code that runs on any backend | [`storage`] | `storage/` |
//! | JSON documents | [`Client::broker`], [`Documents`], [`Client::migrations`] | `documents/` |
//! | the records of a mesh | [`Messages`], [`State`], [`NodeStates`], [`Routes`], [`Config`], [`Topology`] | `mesh/` |
//! | work queues, topics | [`Client::mailbox`], [`mailbox`] | `mesh/mailbox/` |
//! | presence, link reports, paths | [`Client::presence`], [`Paths`] | `mesh/` |
//! | transactions, compare-and-set | [`transaction`], [`Client::commit`] | `transaction/` |
//! | watches (change streams) | [`Client::watch`] | `watch/` |
//! | leases, locks, leader election | [`Client::leases`], [`Client::lock`], [`Client::election`] | `coordination/` |
//! | members, backups, RBAC, audit | [`Client::cluster`], [`Client::policy`], [`Client::audit`] | `admin/` |
//! | data contracts | [`repositories`] | `repositories/` |
//! | your tests, on real nodes with faults | [`testing`] | `testing.rs` |
//!
//! The client does not depend on any server code, so it also builds without the feature `server`.

pub mod connection_string;
pub mod repositories;
pub mod storage;
pub mod testing;
pub mod transaction;
pub mod write_back;

#[doc(hidden)]
pub mod mesh_file;

mod admin;
mod builder;
mod cleanups;
mod coordination;
mod credentials;
mod documents;
mod environment;
mod history;
mod json;
mod kv;
mod mesh;
mod pages;
mod shared;
#[cfg(test)]
mod tests;
mod transport;
mod watch;

use std::{
    fmt,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

pub use history::History;
use meshstore_api::{Result, limits, proto::v1};
pub use meshstore_api::{
    model::{
        ReadMode,
        audit::{
            AuditFilter, AuditVerification, Audited, Entry as AuditEntry, Flaw as AuditFlaw, Outcome as AuditOutcome,
        },
        consensus_log::{EntryId, LogEntry},
        document::{
            AccessRequest, AppliedManifest, Collection, CollectionIndex, CollectionSettings, Declaration,
            DeclaredCollection, Document, DocumentQuery, FindAndUpdate, FoundDocuments, Grant, IndexSpec, IndexState,
            Inserted, Modification, Modified, Permission, RequestState, RequestedAccess, TextIndex,
        },
        duplicate::Duplicate,
        filter::{Comparison, Filter, Operator},
        history::{HistoryLimits, HistoryStatus, HistoryTarget, PastChange},
        identity::WhoAmI,
        insight::{
            Archive, CollectionSize, DocumentRetention, IndexUse, PastSize, Queries, RetentionStatus, Shape, ShapeUse,
            Times,
        },
        isolation::{Isolation, TransactionStart},
        kv::{
            DeleteResult, Deletion, Entry, KeyFilter, Metadata, Namespace, NamespaceChange, NamespaceSettings, Saved,
            Set, SetResult, StorageStatus, Value, Version,
        },
        lease::{AttachedKey, Fence, Holder, Lease, Renewals},
        mesh::{
            Change, Condition, Extent, LargeContent, Listed, Message, MessageFilter, Page, PageRequest, RecordId,
            Retention, Stored, Transaction,
        },
        migration::{Migration, MigrationState, NewMigration, Planned, Steer},
        policy::{EffectiveRule, Granted, PolicyExplanation, PolicyGrant, Quota, Resource, Role, Rule, Surface},
        principal::Principal,
        query::{Access, Explanation, Found, Index, SortField},
        update_mask::{CollectionSettingsChange, DocumentRetentionChange, QuotaChange, RetentionChange, RoleChange},
        watch::{Change as Watched, Changed, Keys, NamespaceEvent, Target},
    },
    proto::v1::{
        DiskSpace, KeyspaceStatus, ListMembersResponse as Members, Member, MemberStatus, RemovedMember,
        ScheduledBackups, StatusResponse as Status,
    },
};

pub use self::{
    admin::{
        audit::Audit,
        cluster::{Backup, Cluster, ClusterWide},
        policy::Policy,
    },
    builder::Builder,
    coordination::{
        election::Election,
        lease::{LeaseHandle, Leases},
        lock::{Lock, LockGuard, Observer},
    },
    credentials::{CredentialSource, Tls},
    documents::{
        Documents,
        batches::{
            BatchError, BatchProgress, InBatches, {self},
        },
        broker::{Broker, ManifestOptions},
        cache::Cached,
        data_client::{DataClient, DataClientError, DataQuery},
        find::{Find, FindPages},
        migrations::Migrations,
        retention::ArchiveLocation,
        typed::TypedDocuments,
    },
    json::Json,
    kv::{
        Kv, Namespaces,
        query::{KvQuery, QueryPages},
    },
    mesh::{
        config::Config,
        consensus_log::{
            GroupLog, RaftLog, {self},
        },
        engine::{Engine, EngineBuilder},
        large_messages::{LargeMessage, Progress},
        mailbox::{self, Delivery, Mailbox, Mailboxes},
        messages::Messages,
        node_state::NodeStates,
        presence::{self, Paths, Presence, PresenceBuilder},
        retention::Retentions,
        routes::Routes,
        run,
        state::State,
        topology::{
            Topology, {self},
        },
    },
    transaction::{InteractiveTransaction, OpenTransaction},
    watch::{Event, Watch, WatchBuilder},
};
use self::{
    shared::Shared,
    transport::endpoints::{Endpoint, Preference},
};

/// A handle on a cluster. Clones share connections and the session. The session is kept alive until the last clone is dropped.
///
/// # Errors
///
/// Each method names the variants of [`Error`](meshstore_api::Error) that are particular to it. In addition:
///
/// * **Any call** can fail with `DeadlineExceeded` if no attempt succeeded in time, with `Unauthenticated` or `PermissionDenied`
///   if the nodes authenticate their callers, and with `ResourceExhausted` if a quota or a node's capacity is used up.
/// * **Any read** can fail with `TooStale` if no node is as fresh as the read mode demands.
/// * **Any write** can fail with `Unknown` or `SessionExpired` if its outcome could not be determined, and with `Fenced` if the
///   client has a [fence](Client::with_fence) whose lock was lost.
#[derive(Clone)]
pub struct Client {
    shared: Arc<Shared>,
    mode: ReadMode,
    /// The revision to read at; `None` for the latest.
    revision: Option<u64>,
    deadline: Duration,
    /// The only endpoint to call, if the client is pinned.
    pin: Option<Arc<Endpoint>>,
    /// The lease to which written keys are attached; 0 for none.
    lease: u64,
    /// The lock that must still be held when a write is applied.
    fence: Option<Fence>,
    /// The id of the transaction that all calls are part of.
    transaction: Option<tonic::metadata::AsciiMetadataValue>,
    /// Set if they go through the buffer of an [`OpenTransaction`]. Then `transaction` is an id that only this client knows.
    buffer: Option<Arc<transaction::Buffer>>,
}

/// The outcome of a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Written {
    /// The first revision at which the write is visible.
    pub revision: u64,
    /// The node that was the leader when the write was applied.
    pub leader_id: u64,
}

/// The outcome of a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[must_use = "a transaction whose preconditions did not hold has changed nothing"]
pub struct Transacted {
    /// The revision that the transaction created; if nothing was changed, the revision at which that was decided.
    pub revision: u64,
    /// The node that was the leader when the transaction was applied.
    pub leader_id: u64,
    /// Whether all preconditions held. If not, nothing was changed.
    pub succeeded: bool,
}

impl Client {
    /// Connects to the cluster that these endpoints (`host:port`) belong to, and returns once one of them has responded.
    ///
    /// Errors: `InvalidArgument` if an endpoint is malformed; `Unavailable` if none responds within 10 seconds.
    pub async fn connect(endpoints: impl IntoIterator<Item = impl Into<String>>) -> Result<Self> {
        Self::builder().endpoints(endpoints).connect().await
    }

    /// Connects with the settings of a [connection string](Builder::parse), and returns once a node has responded.
    ///
    /// Errors: `InvalidArgument` if the string is invalid; `Unavailable` if no endpoint responds within its deadline.
    pub async fn connect_to(connection: &str) -> Result<Self> {
        Builder::parse(connection)?.connect().await
    }

    /// Returns a builder, to set TLS, credentials, deadlines and other options before connecting.
    pub fn builder() -> Builder {
        Builder::default()
    }

    fn new(shared: Arc<Shared>) -> Self {
        let mode = shared.mode;
        let deadline = shared.deadline;
        Self {
            shared,
            mode,
            revision: None,
            deadline,
            pin: None,
            lease: 0,
            fence: None,
            transaction: None,
            buffer: None,
        }
    }

    /// Applies changes of any kind atomically: all at one revision if all preconditions hold, otherwise none. Together with
    /// [`Stored::mod_revision`] from earlier reads this is a compare-and-set over several records. For a transaction that keeps
    /// track of what it has read see [`begin`](Self::begin) and [`transact`](Self::transact).
    ///
    /// ```no_run
    /// use meshstore::client::{Client, Condition, RecordId, Transaction};
    ///
    /// # async fn example(client: Client) -> meshstore::Result<()> {
    /// let read = client.state().get("leader").await?;
    /// let take_over = Transaction::default()
    ///     .require(RecordId::State("leader".into()), Condition::ModRevision(read.mod_revision))
    ///     .put_state("leader", "node-2")
    ///     .put_state("leader/before", read.value);
    /// if !client.commit(take_over).await?.succeeded {
    ///     println!("somebody else was faster");
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// Errors: `InvalidArgument` if there are no changes or too many, or two changes of the same record.
    pub async fn commit(&self, transaction: Transaction) -> Result<Transacted> {
        let v1::TransactResponse { revision, leader_id, succeeded } =
            self.execute(v1::TransactRequest::from(transaction)).await?;
        Ok(Transacted { revision, leader_id, succeeded })
    }

    /// Returns a client whose gets, lists and finds read at an earlier revision. These reads fail with `ViewTooOld` if
    /// what they read has changed since, unless its [`history`](Self::history) reaches back that far. Writes, watches
    /// and transactions are not affected.
    #[must_use]
    pub fn at_revision(mut self, revision: u64) -> Self {
        self.revision = Some(revision);
        self
    }

    /// The change history of a namespace, a collection or a table of the mesh.
    pub fn history(&self, target: &HistoryTarget) -> History {
        History::new(Self { revision: None, ..self.clone() }, target)
    }

    /// Returns this client with another read mode.
    #[must_use]
    pub fn with_read(mut self, mode: ReadMode) -> Self {
        self.mode = mode;
        self
    }

    /// Returns this client with another deadline for each call, at most 5 minutes.
    #[must_use]
    pub fn with_deadline(mut self, deadline: Duration) -> Self {
        self.deadline = deadline.clamp(Duration::from_millis(1), Duration::from_millis(limits::DEADLINE_MAX_MS));
        self
    }

    /// Returns this client with all calls going to one endpoint; if it fails, no other is tried.
    ///
    /// Errors: `InvalidArgument` if the endpoint is not `host:port`.
    pub fn pin(mut self, endpoint: &str) -> Result<Self> {
        self.pin = Some(self.shared.endpoints.get_or_open(endpoint)?);
        Ok(self)
    }

    /// Returns this client with a lease attached to the keys that it writes into shared state, node states, the routing table,
    /// configuration and key-value namespaces: they are deleted when the lease ends. Values can then have at most 56 KiB, and a
    /// lease at most 400 keys. For transactions see [`Change::attached_to`].
    ///
    /// A key that is overwritten through a client without the lease is detached from it.
    #[must_use]
    pub fn with_lease(&self, lease: u64) -> Self {
        Self { lease, ..self.clone() }
    }

    /// Returns this client with all its writes fenced: they are refused with `Fenced` unless the lock is still held with this
    /// token when they are applied.
    #[must_use]
    pub fn with_fence(&self, fence: Fence) -> Self {
        Self { fence: Some(fence), ..self.clone() }
    }

    /// This client without its fence.
    fn without_fence(&self) -> Self {
        Self { fence: None, ..self.clone() }
    }

    /// The highest revision that this client or its clones have seen in a response. A read with `ReadMode::AtLeast` of this
    /// revision sees, on any node, everything that they wrote and read before.
    pub fn last_seen_revision(&self) -> u64 {
        self.shared.last_seen.load(Ordering::Acquire)
    }

    /// Messages between mesh nodes.
    pub fn messages(&self) -> Messages {
        Messages::new(self.clone())
    }

    /// A mesh engine: a node of a mesh with its presence, links, paths and mailbox. It begins with [`EngineBuilder::runner`] or
    /// [`EngineBuilder::join`].
    pub fn engine(&self, mesh: impl Into<String>, node: impl Into<String>) -> EngineBuilder {
        EngineBuilder::new(self.presence(mesh, node))
    }

    /// The messages to one receiver, as a work queue.
    pub fn mailbox(&self, name: impl Into<String>) -> Mailbox {
        Mailbox::new(self.clone(), name.into())
    }

    /// All mailboxes: sending for several senders at once, lists, and the common settings.
    pub fn mailboxes(&self) -> Mailboxes {
        Mailboxes::new(self.clone())
    }

    /// How long messages are kept, and how many.
    pub fn retention(&self) -> Retentions {
        Retentions::new(self.clone())
    }

    /// Shared state: bytes by key.
    pub fn state(&self) -> State {
        State::new(self.clone())
    }

    /// Watches for changes. The watch begins with [`WatchBuilder::start`].
    pub fn watch(&self, target: Target) -> WatchBuilder {
        WatchBuilder::new(self.clone(), target)
    }

    /// The key-value store of a namespace. An empty name means the namespace `default`, but [`Kv::clear`] refuses it.
    pub fn kv(&self, namespace: impl Into<String>) -> Kv {
        Kv::new(self.clone(), namespace.into())
    }

    /// The data broker (documents in collections) on behalf of a service. An empty name means the caller itself: the service that
    /// it is authenticated as, or otherwise the operator of the cluster.
    pub fn broker(&self, service: impl Into<String>) -> Broker {
        Broker::new(self.clone(), service.into())
    }

    /// The migrations of the collections of a service.
    pub fn migrations(&self, service: impl Into<String>) -> Migrations {
        Migrations::new(self.clone(), service.into())
    }

    /// Role-based access control (RBAC) and quotas. They are enforced only if the nodes authenticate their callers.
    pub fn policy(&self) -> Policy {
        Policy::new(self.clone())
    }

    /// The audit trail of the data broker. Reading it needs the permission to administer the cluster.
    pub fn audit(&self) -> Audit {
        Audit::new(self.clone())
    }

    /// Creates, lists and deletes key-value namespaces.
    pub fn namespaces(&self) -> Namespaces {
        Namespaces::new(self.clone())
    }

    /// Leases: keys that are attached to a lease are deleted when it ends.
    pub fn leases(&self) -> Leases {
        Leases::new(self.clone())
    }

    /// A lock with fencing tokens. Locks and elections share one set of names.
    pub fn lock(&self, name: impl Into<String>) -> Lock {
        Lock::new(self.clone(), name.into())
    }

    /// A leader election among the processes that use this name.
    pub fn election(&self, name: impl Into<String>) -> Election {
        Election::new(self.clone(), name.into())
    }

    /// The runtime state of mesh nodes: JSON by node id.
    pub fn node_state(&self) -> NodeStates {
        NodeStates::new(self.clone())
    }

    /// The routing table: JSON by destination.
    pub fn routes(&self) -> Routes {
        Routes::new(self.clone())
    }

    /// Runtime configuration: JSON by key.
    pub fn config(&self) -> Config {
        Config::new(self.clone())
    }

    /// The definition of meshes: nodes, routes and regions, with their history.
    pub fn topology(&self) -> Topology {
        Topology::new(self.clone())
    }

    /// The presence of a node in a mesh, both given by name. It begins with [`PresenceBuilder::join`].
    pub fn presence(&self, mesh: impl Into<String>, node: impl Into<String>) -> PresenceBuilder {
        PresenceBuilder::new(self.clone(), mesh.into(), node.into())
    }

    /// The Raft log of the cluster.
    pub fn raft_log(&self) -> RaftLog {
        RaftLog::new(self.clone())
    }

    /// The log of a consensus group that a mesh engine stores in this cluster.
    pub fn group_log(&self, group: &str) -> GroupLog {
        GroupLog::new(self.clone(), group.to_owned())
    }

    /// The cluster itself: its status, its members and backups.
    pub fn cluster(&self) -> Cluster {
        Cluster::new(self.clone())
    }

    /// Closes the session now, instead of letting it expire. The client can still be used: its next write opens a new session.
    ///
    /// It also waits, up to the deadline, until cancelled receives and dropped consumers have released their messages.
    /// So call it before the process exits.
    ///
    /// Errors: as for [any call](crate::Client#errors); the session then expires on its own.
    pub async fn close_session(&self) -> Result<()> {
        let cleanups = tokio::time::timeout(self.deadline, self.shared.cleanups.finished());
        let close = async {
            let Some(session) = self.shared.session.take() else { return Ok(()) };
            self.outside().call(Preference::Leader, v1::CloseSessionRequest { session }).await.map(drop)
        };
        let (_, closed) = tokio::join!(cleanups, close);
        closed
    }
}

impl fmt::Debug for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let endpoints: Vec<_> = self.shared.endpoints.all().iter().map(|endpoint| endpoint.address.clone()).collect();
        f.debug_struct("Client").field("endpoints", &endpoints).field("read", &self.mode).finish_non_exhaustive()
    }
}
