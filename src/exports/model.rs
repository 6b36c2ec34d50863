//! The plain data that calls take and return, by subject. [`client`](crate::client) exports the common types, too.

#[doc(hidden)]
pub use meshstore_api::model::{
    Entry, Key, OperationResult, Outcome, Position, Record, Reference, ReferenceMode, Refusal, ScopeId, millis,
};
pub use meshstore_api::model::{Principal, ReadMode, ReadStamp};

#[doc(hidden)]
pub use crate::model::numbers::{digits, finite};
#[doc(hidden)]
pub use crate::model::zero_copy as shared;

pub mod audit {
    //! The audit trail (audit log): who did what with whose data, and with what result. *Seals*, SHA-256 hashes over its records,
    //! make it tamper-evident.

    #[doc(hidden)]
    pub use meshstore_api::model::audit::Verified;
    pub use meshstore_api::model::audit::{
        AuditFilter, AuditVerification, Audited, Entry, Flaw, OPERATIONS, Outcome, Reads, Rules, is_operation,
    };
}

/// Entries of consensus logs.
pub mod consensus_log {
    #[doc(hidden)]
    pub use meshstore_api::model::consensus_log::Placed;
    pub use meshstore_api::model::consensus_log::{
        EntryId, IndexRange, Indexes, LogEntry, ProposalPosition, RaftEntry, RaftPart, RaftPayload, StoredEntry,
    };
}

#[doc(hidden)]
pub mod declaration {}

/// The data broker's collections and documents, and the requests about them.
pub mod document {
    #[doc(hidden)]
    pub use meshstore_api::model::document::check_said;
    pub use meshstore_api::model::document::{
        AccessRequest, AggregatedPage, AppliedManifest, Collection, CollectionIndex, CollectionSettings, Declaration,
        DeclaredCollection, Document, DocumentQuery, FindAndUpdate, FoundDocuments, Grant, IndexSpec, IndexState,
        Inserted, Modification, Modified, NewDocument, Permission, RequestState, RequestedAccess, TextIndex,
        check_filter_given,
    };
}

/// The details of a uniqueness violation: what a refused document has in common with an existing one.
pub mod duplicate {
    pub use meshstore_api::model::duplicate::Duplicate;
}

#[doc(hidden)]
pub mod features {
    pub use meshstore_api::model::features::{
        APPLICATIONS, AUDIT, BACKUPS, DATA_LAYER, DOCUMENTS, ENGINES, ERASURE, ETCD, HISTORY, LARGE_MESSAGES,
        LEASE_READS, LEASES, LEVEL, LEVELS, MOMENTS, POLICY, REQUESTS, SCHEMAS, SCOPE, STORAGE, TEXT, TRANSACTIONS,
        VALUE_INDEXES, brought, check_known, describe_level, end, key, level_at,
    };
}

#[doc(hidden)]
pub mod file_kind {
    pub use meshstore_api::model::file_kind::FileKind;
}

pub mod filter {
    //! Filters: trees of conditions on the fields of values, and their JSON form.
    //!
    //! ```json
    //! [ {"field": "age", "operator": "gte", "value": 18},
    //!   {"or": [ {"field": "$key", "operator": "startsWith", "value": "user:"},
    //!            {"not": {"field": "address.city", "operator": "in", "value": ["Rome", "Oslo"]}} ]} ]
    //! ```
    //!
    //! A list means that all its conditions hold. `docs/reference/filters.md` documents the operators and the notation
    //! for fields. The operand of a condition is kept as the original JSON text, so that no number is rounded.

    pub use meshstore_api::model::filter::{Comparison, Filter, Operator};
}

#[doc(hidden)]
pub mod glob {
    pub use meshstore_api::model::glob::{Glob, pattern_of_prefix};
}

/// Histories: the changes that a namespace, a collection or a table of the mesh keeps on disk.
pub mod history {
    pub use meshstore_api::model::history::{HistoryLimits, HistoryStatus, HistoryTarget, PastChange};
}

/// How a caller was authenticated, and what it may do: the output of `meshstore whoami`.
pub mod identity {
    pub use meshstore_api::model::identity::{Identity, Method, Roles, WhoAmI};
}

pub mod insight {
    //! Statistics of collections: the shapes (fingerprints) and latency histograms of their queries, their size and growth, and
    //! the retention of their documents.

    #[doc(hidden)]
    pub use meshstore_api::model::insight::Retained;
    pub use meshstore_api::model::insight::{
        Archive, CollectionSize, DocumentRetention, IndexUse, PastSize, Queries, RetentionStatus, Shape, ShapeUse,
        Times,
    };
}

/// The isolation levels of interactive transactions, which the leader keeps open between calls.
pub mod isolation {
    #[doc(hidden)]
    pub use meshstore_api::model::isolation::Begun;
    pub use meshstore_api::model::isolation::{Isolation, TRANSACTION, TransactionStart, UNCOMMITTED};
}

#[doc(hidden)]
pub mod json {
    pub use meshstore_api::model::json::{
        almost_json, describe_error, describe_error_in, locate_error, locate_error_in, one_line, parsed, plain,
        plain_as_written, told, told_in, told_of_line, told_of_line_in, written,
    };
}

#[doc(hidden)]
pub mod key {
    pub use meshstore_api::model::key::{
        Key, PREFIX_BYTES, ScopeId, escape, prefix_end, scope_of, successor, unescape,
    };
}

#[doc(hidden)]
pub mod keyspace {
    pub use meshstore_api::model::keyspace::{
        ACCESS_REQUESTS, APPLIED_REVISIONS, ATTRIBUTES, AUDIT, AUDIT_MARKS, AUDIT_SEALS, CHANGES, CLUSTER_BACKUPS,
        COLLECTION_INDEXES, COLLECTIONS, CONSENSUS_LOG, DEDUP_KEYS, DOCUMENT_RETENTION, DOCUMENTS, ENTRIES, ERASURE,
        ETCD, EXPIRY, FEATURES, FIRST_DYNAMIC_SCOPE, FIRST_RECORD, GRANTS, GROWTH, HISTORIES, HISTORY, INDEX_MARK,
        INDEX_MESSAGE_CLAIMED, INDEX_MESSAGE_DEAD, INDEX_MESSAGE_DELAYED, INDEX_MESSAGE_FROM, INDEX_MESSAGE_PAIR,
        INDEX_MESSAGE_READY, INDEX_MESSAGE_TIME, INDEX_MESSAGE_TO, INDEX_MESSAGE_UPLOAD, INDEX_NODE_MESH,
        INDEX_NODE_REGION, INDEX_ROUTE_SOURCE, INDEX_ROUTE_TARGET, KEYS, Keyspace, LAST_RECORD, LEASE_LOADS, LEASES,
        LINK_REPORTS, LOCKS, MEMBERS, MESSAGE_CHUNKS, MESSAGES, MIGRATIONS, NAMESPACE_INDEXES, NAMESPACES, NO_SCOPE,
        NODE_STATE, OPEN_UPLOADS, PRESENCE, QUEUE_BACKFILL, QUEUE_INDEXES, QUEUE_LENGTHS, REFERRERS, RELATIONS,
        REPLACEMENTS, RETENTION, ROUTING_TABLE, RUNTIME_CONFIG, SCOPE_NUMBERS, SECURITY, STATE, STATE_CHECKS, TOPOLOGY,
        TOPOLOGY_CHANGES, UNIQUE, UNIQUE_MESH_NAME, UNIQUE_NODE_NAME, UNIQUE_REGION_NAME, UNIQUE_ROUTE_ENDS, UPLOADS,
        VALUES, label, name,
    };
}

pub mod kind {
    //! The kinds of items that [`Error::NotFound`](crate::Error::NotFound) and similar errors name.

    pub use meshstore_api::model::kind::{
        ACCESS_REQUEST, APPROVAL_REQUEST, ARCHIVE, CLAIM, COLLECTION, COMMENT, CONFIG, CONTRACT, CONTRACT_SCHEMA,
        CONTRACT_VERSION, DEAD_LETTER, DOCUMENT, DOCUMENT_RETENTION, GRANT, HISTORY, INDEX, ISSUE, ITEM, LEASE,
        LOCAL_IDENTITY, LOCK, LOG_ENTRY, MEMBER, MESH, MESH_ROUTE, MESSAGE, MIGRATION, NAMESPACE, NODE, NODE_STATE,
        PRESENCE, QUOTA, REGION, RETENTION, ROLE, ROUTE, RUN, STATE, VALIDATION, VALUE, known,
    };
}

/// The storage contract's values and namespaces.
pub mod kv {
    pub use meshstore_api::model::kv::{
        DEFAULT_NAMESPACE, DeleteResult, Deletion, Entry, Expiring, KeyFilter, Metadata, Namespace, NamespaceChange,
        NamespaceSettings, Saved, Set, SetResult, StorageStatus, Value, Version,
    };
}

/// Leases, locks and fencing tokens.
pub mod lease {
    #[doc(hidden)]
    pub use meshstore_api::model::lease::Kept;
    pub use meshstore_api::model::lease::{AttachedKey, Fence, Holder, Lease, Renewals};
}

#[doc(hidden)]
pub mod lookalike {
    pub use meshstore_api::model::lookalike::{described, is_odd_space, is_quote, odd_space_in, with_plain_spaces};
}

/// Mailboxes: the messages to one receiver, as a work queue with claims, redelivery and dead letters.
pub mod mailbox {
    pub use meshstore_api::model::mailbox::{
        Ack, Claim, ClaimedMessage, DeadLetter, MailboxSettings, MailboxStatus, MailboxTotals, Nack, OutgoingMessage,
        Receive, SentMessage, WhenFull,
    };
}

/// The entities of mesh storage.
pub mod mesh {
    #[doc(hidden)]
    pub use meshstore_api::model::mesh::Announced;
    pub use meshstore_api::model::mesh::{
        Change, Chunk, Condition, Extent, LargeContent, Listed, Message, MessageFilter, Page, PageRequest, RecordId,
        Retention, Stored, Transaction, UploadHeader,
    };
}

pub mod migration {
    //! Schema migrations: versioned changes to the collections of a service, and how to undo them.
    //!
    //! ```yaml
    //! description: people are called by one name
    //! up:
    //!   - renameField: {collection: users, from: mail, to: email}
    //!   - addField: {collection: users, field: name, rules: {type: string}, using: {template: "{first} {last}"}}
    //!   - dropField: {collection: users, field: first}
    //!   - changeField: {collection: users, field: age, rules: {type: integer, minimum: 0}}      # "42" becomes 42
    //!   - addIndex: {collection: users, fields: [email], unique: true}
    //!   - update: {collection: users, filter: {role: root}, update: {$set: {role: admin}}}
    //! down:
    //!   - ...                            # or, for what cannot be undone, `down: irreversible`
    //! ```
    //!
    //! Further changes are `createCollection`, `renameCollection`, `dropCollection`, `setSchema`, `addCheck`, `dropCheck` and
    //! `dropIndex`.

    pub use meshstore_api::model::migration::{
        Migration, MigrationState, NewCollection, NewMigration, Planned, Progress, Steer, Using, WrittenIndex,
    };
    pub use meshstore_api::model::migration_v1::{Change, Down, MigrationFile};
}

#[doc(hidden)]
pub mod numbers {
    pub mod decimal {
        pub use meshstore_api::model::numbers::decimal::Decimal;
    }

    pub mod digits {
        pub use meshstore_api::model::numbers::digits::{Digits, is_changed, parse_lossless, replaced};
    }

    pub mod finite {
        pub use meshstore_api::model::numbers::finite::{NonFiniteNumber, Wrong, check};
    }

    pub mod tokens {
        pub use meshstore_api::model::numbers::tokens::split_token;
    }
}

#[doc(hidden)]
pub mod outcome {
    pub use meshstore_api::model::outcome::{OperationResult, Outcome, Refusal};
}

pub mod paths {
    //! Shortest paths in the graph of a mesh, with all next hops of equal cost (ECMP).
    //!
    //! Nodes and clients call the same function, and clients in other languages follow the rules at `Paths` in
    //! `presence.proto`. Those rules leave nothing to chance: weights are whole numbers, so that equal costs are
    //! exactly equal, and ties are broken by name. Each weight is at least 1. So every next hop is strictly nearer to
    //! the destination, and engines that forward by the same revision form no loop.

    pub use meshstore_api::model::paths::{FoundPaths, Metric, NodePair, Path, PathOptions, PathTree};
}

#[doc(hidden)]
pub mod pem {
    pub use meshstore_api::model::pem::check_unencrypted;
}

pub mod policy {
    //! Role-based access control (RBAC): rules, roles and grants, and the decision whether they permit a call.
    //!
    //! ```text
    //! write namespace:billing*        change values of the namespaces whose names have this prefix
    //! read config                     see all of the runtime configuration
    //! admin *                         everything, and allow it to others
    //! ```
    //!
    //! The requirements of a call are rules, too, so a refusal can name the rule that would have to be granted. Rules
    //! refer to names and not to contents: otherwise the results of a list would depend on the caller, and no guard
    //! could express what a write relied on. The text of a rule is its only form: it is stored, sent, displayed and
    //! typed.

    pub use meshstore_api::model::policy::{
        ETCD_NAMESPACE, EffectiveRule, Granted, KeyRange, PolicyExplanation, PolicyGrant, Quota, Resource, Role, Rule,
        Surface, check_grantee, decide, grantees,
    };
    #[doc(hidden)]
    pub use meshstore_api::model::policy::{Explained, Held};
}

#[doc(hidden)]
pub mod position {
    pub use meshstore_api::model::position::Position;
}

pub mod presence {
    //! What is observed in a mesh: which nodes are present, what they report about their links, and the graph that joins this with
    //! the configured nodes and routes.

    pub use meshstore_api::model::presence::{
        ApplyFailure, DRAINED, Graph, GraphChange, GraphItem, LINKS_KEY_PREFIX, Link, Links, Observation,
        PRESENCE_KEY_PREFIX, PresenceInfo, fence, fenced_node,
    };
}

pub mod principal {
    //! Principals: the identities of callers.
    //!
    //! The text of a principal (`service/billing`) is stored in proposals and sessions, passed from node to node, and is the name
    //! in a certificate after `meshstore://`. So names contain only characters that are valid in all of these places.
    //!
    //! Services, persons and nodes are separate kinds, since they have different rights: a service owns collections, a person
    //! approves requests, and neither may pass for a node.

    pub use meshstore_api::model::principal::{LOGIN_TOKEN_PREFIX, Principal};
}

#[doc(hidden)]
pub mod proposal {
    pub use meshstore_api::model::proposal::{Action, Batch, Call, Guards, Proposal};
}

/// Queries for the values of a namespace, their plans (EXPLAIN), and secondary indexes.
pub mod query {
    pub use meshstore_api::model::query::{Access, Explanation, Found, Index, Query, SortField};
}

/// Read consistency levels (linearizable, at least a revision, bounded staleness), and the freshness of a response.
pub mod read {
    pub use meshstore_api::model::read::{ReadMode, ReadStamp};
}

#[doc(hidden)]
pub mod record {
    pub use meshstore_api::model::record::{Entry, Record, Reference, ReferenceMode};
}

pub mod registry {
    //! The contract registry: data contracts, their versions, and related items such as issues and comments.
    //!
    //! Items are stored as JSON objects; the types here are for reading and writing them. Times are in milliseconds since 1970.
    //! Missing members have their default values.

    pub use meshstore_api::model::registry::{
        Approval, ApprovalAction, ApprovalFilter, ApprovalRequest, ApprovalStatus, Bump, Change, ChangeKind, Command,
        Comment, CommentAction, CommentFilter, Compatibility, Contract, ContractAction, ContractFilter, ContractHit,
        ContractStatus, ContractVersion, Defaults, Deprecation, Detail, Difference, Finding, Issue, IssueAction,
        IssueFilter, IssueStatus, Items, Part, Push, PushMode, Pushed, Question, Rejection, Repository, Resolution,
        Review, Run, RunAction, RunFilter, RunStatus, SchemaEntry, SchemaFilter, Settings, Severity, Statistics,
        ValidationFilter, ValidationRecord,
    };
}

pub mod schema {
    //! The schema of a collection, which its owner declares: types, constraints and foreign keys that its documents must satisfy.
    //!
    //! ```yaml
    //! level: strict                      # or warn: violations are accepted and logged; or off
    //! closed: true                       # no other fields
    //! primaryKey: email                  # its value is the document's id
    //! ownerField: email                  # callers who do not administer the collection see only their own documents
    //! fields:
    //!   email:   {type: string, required: true, maxLength: 200, pattern: "@"}
    //!   name:    {type: string, unique: true}
    //!   role:    {enum: [admin, user], default: user}
    //!   team_id: {references: teams, onDelete: setNull}
    //!   address.city: {type: string}
    //! checks:
    //!   - {name: dates, that: starts_at <= ends_at}
    //!   - {name: adults, that: age >= 18}
    //!   - {name: admins have names, filter: {$or: [{role: user}, {name: {$exists: true}}]}}
    //! ```

    pub use meshstore_api::model::schema::{
        CollectionSchema, FieldRules, FieldType, GeneratedDefault, Level, Misfit, OnDelete, Rule, TypedField,
    };
}

#[doc(hidden)]
pub mod session {
    pub use meshstore_api::model::session::Attempt;
}

/// JSON texts as callers write and read them, kept exactly as they were stored.
pub mod stored_json {
    pub use meshstore_api::model::stored_json::{Json, text};
}

#[doc(hidden)]
pub mod text {
    pub use meshstore_api::model::text::shortened;
}

#[doc(hidden)]
pub mod text_file {
    pub use meshstore_api::model::text_file::{BEGINNING_BYTES, MARK, Unreadable, Utf8, Values, beginning, text};
}

/// The topology of meshes: their nodes, the regions where these are, and the routes between them.
pub mod topology {
    #[doc(hidden)]
    pub use meshstore_api::model::topology::Kept;
    pub use meshstore_api::model::topology::{
        Applied, Cause, Change, Edit, HistoryEntry, Item, ItemKind, JoinPolicy, KeepExisting, Mesh, MeshChange,
        MeshTopology, NewNode, Node, NodeChange, NodeSpec, Note, Pending, Region, RegionChange, Route, RouteChange,
        RouteSpec, Selector, Spec, Status,
    };
}

/// The trace of a call across nodes: the header `traceparent` of the W3C Trace Context.
pub mod trace {
    pub use meshstore_api::model::trace::{TRACEPARENT, TRACESTATE, TraceId, TraceParent};
}

#[doc(hidden)]
pub mod transaction {
    pub use meshstore_api::model::transaction::{
        Compare, NumberField, Operation, Origin, Put, Relation, ScopeField, ScopeSettings, Transaction,
    };
}

/// Watches (change streams): what can be watched, and the messages about changes.
pub mod watch {
    #[doc(hidden)]
    pub use meshstore_api::model::watch::Told;
    pub use meshstore_api::model::watch::{
        Change, Changed, Keys, NamespaceEvent, Start, Target, WatchMessage, WatchRequest,
    };
}

#[doc(hidden)]
pub mod zero_copy {
    pub use meshstore_api::model::zero_copy::{deserialize, within};
}
