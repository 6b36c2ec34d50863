//! The released paths of the Rust API, which must go on compiling. Nothing is ever removed from this file. The generated messages
//! are left out, since `tests/released` checks the protos.

#![allow(unused_imports, deprecated, reason = "that the imports resolve is the test")]

mod root {
    use meshstore::{
        Client, Error, Result, Sqlite, Storage, backends, backup, cli, client, config, contract, environment, error,
        layers, limits, metrics, model, node, operations, proto, raft, registry, rpc, security, server, service,
        sqlite, state, storage, telemetry,
    };
}
mod backends {
    use meshstore::backends::{Embedded, Loopback, Memory, local, sqlite, storage};
}
mod backends_local {
    use meshstore::backends::local::{Handle, Keeper, Local, Pairs, Reader, start};
}
mod backends_sqlite {
    use meshstore::backends::sqlite::{Sqlite, SqliteFile};
}
mod backends_storage {
    use meshstore::backends::storage::{Backend, Stamps, Store};
}
mod cli {
    use meshstore::cli::main;
}
mod client {
    use meshstore::client::{
        Access, AccessRequest, AppliedManifest, Archive, AttachedKey, Audit, AuditEntry, AuditFilter, AuditFlaw,
        AuditOutcome, Audited, Backup, Batched, Begun, Broker, Builder, Cached, Change, Changed, Client, Cluster,
        Collection, CollectionIndex, CollectionSettings, CollectionSize, Comparison, Condition, Config, DataClient,
        DataClientError, DataQuery, Declaration, DeclaredCollection, DeleteResult, Deletion, DiskSpace, Document,
        DocumentQuery, DocumentRetention, Documents, Election, Entry, EntryId, Event, Explained, Explanation, Extent,
        Fence, Filter, Find, FindAndUpdate, FindPages, Found, FoundDocuments, Grant, Granted, GroupLog, Held,
        HeldTransaction, Holder, InBatches, Index, IndexSpec, IndexState, IndexUse, Inserted, Isolation, Json, Kept,
        KeptArchive, KeptLease, KeyFilter, Keys, KeyspaceStatus, Kv, KvQuery, LargeContent, LargeMessage, Lease,
        Leases, Listed, Lock, LockGuard, LogEntry, Member, MemberStatus, Members, Message, MessageFilter, Messages,
        Metadata, Migrations, Modification, Modified, Namespace, NamespaceChange, NamespaceEvent, NamespaceSettings,
        Namespaces, NodeStates, Observer, OfAll, OpenTransaction, Operator, Page, PageRequest, PastSize, Permission,
        Policy, PolicyGrant, Principal, Progress, Queries, QueryPages, Quota, RaftLog, ReadMode, RecordId,
        RemovedMember, RequestState, RequestedAccess, Resource, Retained, Retention, Retentions, Role, Routes, Rule,
        Saved, ScheduledBackups, Set, SetResult, Shape, ShapeUse, SortField, State, Status, StorageStatus, Stored,
        Surface, Target, TextIndex, Times, Tls, Topology, Transacted, Transaction, TypedDocuments, Unfinished, Value,
        Verified, Version, Watch, Watched, Watching, Written, batches, connection_string, consensus_log, repositories,
        storage, topology, transaction,
    };
}
mod client_batches {
    use meshstore::client::batches::{Batched, InBatches, Unfinished, parts};
}
mod client_connection_string {
    use meshstore::client::connection_string::{PORT, SCHEME, time};
}
mod client_consensus_log {
    use meshstore::client::consensus_log::{
        Entry, GroupLog, IndexRange, Indexes, Placed, RaftEntry, RaftLog, RaftOperation, RaftPart, RaftPayload,
        RaftProposal,
    };
}
mod client_repositories {
    use meshstore::client::repositories::{
        Approval, ApprovalAction, ApprovalFilter, ApprovalRepository, ApprovalRequest, ApprovalStatus, Bump, Calls,
        Change, ChangeKind, Command, Comment, CommentAction, CommentFilter, CommentRepository, Compatibility, Contract,
        ContractAction, ContractFilter, ContractHit, ContractRepository, ContractStatus, ContractVersion, Defaults,
        Deprecation, Detail, Difference, Finding, Issue, IssueAction, IssueFilter, IssueRepository, IssueStatus, Items,
        Part, Push, PushMode, Pushed, Question, Registry, Rejection, Repository, Resolution, Review, Run, RunAction,
        RunFilter, RunRepository, RunStatus, SchemaCatalogRepository, SchemaEntry, SchemaFilter, Settings, Severity,
        Statistics, StorageBackend, ValidationFilter, ValidationRecord, ValidationRecordRepository,
    };
}
mod client_storage {
    use meshstore::client::storage::{
        Access, BeginTransactionOptions, Begun, ClearOptions, Condition, CountOptions, CreateNamespaceOptions,
        DeleteManyOptions, DeleteNamespaceOptions, DeleteOptions, DeleteResult, Deletion, Entry, Explanation, Filter,
        Found, GetManyOptions, GetMetadataOptions, GetOptions, HasOptions, HistoryOptions, Index, Isolation,
        ListOptions, Metadata, Modify, Namespace, NamespaceChange, NamespaceSettings, Operator, Page, PageRequest,
        Properties, QueryOptions, Remote, RestoreOptions, Saved, SetEntry, SetManyOptions, SetMetadataOptions,
        SetOptions, SetResult, SortField, Storage, StorageStatus, Typed, TypedEntry, Value, Version, async_trait,
        transfer,
    };
}
mod client_storage_transfer {
    use meshstore::client::storage::transfer::{
        Difference, Exported, Failure, IfExists, Imported, Keys, OnProgress, Progress, compare, compare_parts, copy,
        export, import,
    };
}
mod client_topology {
    use meshstore::client::topology::{
        Applied, Cause, Change, Changed, Convergence, Edit, HistoryEntry, Item, ItemKind, JoinPolicy, Kept, Mesh,
        MeshChange, MeshTopology, Node, NodeChange, NodeSpec, Note, Pending, Region, RegionChange, Route, RouteChange,
        RouteSpec, Selector, Spec, Status, Topology,
    };
}
mod client_transaction {
    use meshstore::client::transaction::{FailedWrites, OpenTransaction, PendingWrite, Unmet};
}
mod environment {
    use meshstore::environment::{
        Clock, Disk, Environment, Executor, Net, Signal, Step, Worker, clock, config, disk, executor, listen_at,
        metrics, net, read_only_disk, reserve, sabotage, security, timeline, unread,
    };
}
mod environment_clock {
    use meshstore::environment::clock::{Clock, RealClock};
}
mod environment_config {
    use meshstore::environment::config::{
        Address, Backup, Cluster, Config, Console, Engine, Flags, Invalid, Limits, Log, Node, Raft, Storage, Tls,
    };
}
mod environment_disk {
    use meshstore::environment::disk::{Disk, File, OpenMode, RealDisk, create_dir_durably, sync_parent};
}
mod environment_executor {
    use meshstore::environment::executor::{
        Executor, Running, Signal, Step, Tasks, Threads, Worker, drive, run_blocking,
    };
}
mod environment_listen_at {
    use meshstore::environment::listen_at::ListenAt;
}
mod environment_metrics {
    use meshstore::environment::metrics::{Histogram, Text, UnderWay, resident_bytes};
}
mod environment_net {
    use meshstore::environment::net::{
        ByteStream, Certified, ChannelOptions, Connection, Io, Listener, Net, Proof, RealNet, accepting, channel,
        file_limit, incoming, next_connection, raise_file_limit,
    };
}
mod environment_read_only_disk {
    use meshstore::environment::read_only_disk::Untouched;
}
mod environment_reserve {
    use meshstore::environment::reserve::Reserve;
}
mod environment_sabotage {
    use meshstore::environment::sabotage::{Sabotage, on};
}
mod environment_security {
    use meshstore::environment::security::{
        Access, Callers, Denied, Reloaded, Security, certificates_in, decide, issue, tokens,
    };
}
mod environment_security_decide {
    use meshstore::environment::security::decide::{Access, Denied, decide};
}
mod environment_security_issue {
    use meshstore::environment::security::issue::{Authority, Issued};
}
mod environment_security_tokens {
    use meshstore::environment::security::tokens::{Token, Tokens, date};
}
mod environment_timeline {
    use meshstore::environment::timeline::{Begun, Period, Timeline};
}
mod environment_unread {
    use meshstore::environment::unread::Unread;
}
mod error {
    use meshstore::error::{Error, Fault, Result, says_damage, says_full};
}
mod layers {
    use meshstore::layers::{
        Decided, Meaning, Reached, Write, audit, backups, consensus_log, documents, json, kv, lease, lock, mesh,
        page_limit, policy, query, refusal, registry, topology, transaction, watch, yaml,
    };
}
mod layers_audit {
    use meshstore::layers::audit::{cut, gathered, list, seal, verify, without};
}
mod layers_audit_list {
    use meshstore::layers::audit::list::{List, list};
}
mod layers_audit_seal {
    use meshstore::layers::audit::seal::Seals;
}
mod layers_audit_verify {
    use meshstore::layers::audit::verify::{Part, part};
}
mod layers_backups {
    use meshstore::layers::backups::{CLAIM_MS, Due, Failed, Ledger, Made, Trial, claim, finish, renew};
}
mod layers_consensus_log {
    use meshstore::layers::consensus_log::{List, append, application, application_entry, delete, get, list};
}
mod layers_documents {
    use meshstore::layers::documents::{
        access, collection, growth, index, manifest, migration, query_shape, read, related, requests, retention, usage,
        write,
    };
}
mod layers_documents_access {
    use meshstore::layers::documents::access::{Actor, Grants, grant, grants, held, may, owned, revoke};
}
mod layers_documents_collection {
    use meshstore::layers::documents::collection::{
        Collection, Declared, List, declare, drop, holds_moments, list, show, swap,
    };
}
mod layers_documents_growth {
    use meshstore::layers::documents::growth::{DAY_MS, all, is_due, sample, sized};
}
mod layers_documents_index {
    use meshstore::layers::documents::index::Build;
}
mod layers_documents_manifest {
    use meshstore::layers::documents::manifest::{Manifest, apply};
}
mod layers_documents_migration {
    use meshstore::layers::documents::migration::{Migrate, Rules, begin, list, steer, text, undo};
}
mod layers_documents_query_shape {
    use meshstore::layers::documents::query_shape::{of_filter, of_sort, wanted};
}
mod layers_documents_read {
    use meshstore::layers::documents::read::{
        Search, check_still, count, distinct, documents_of, get, misfits, search,
    };
}
mod layers_documents_requests {
    use meshstore::layers::documents::requests::{Requests, decide, requests};
}
mod layers_documents_retention {
    use meshstore::layers::documents::retention::{Policy, SCOPE, all, archived_of, clear, due, find, set, show};
}
mod layers_documents_retention_due {
    use meshstore::layers::documents::retention::due::{Deletion, Due, Going, LOOKED, Part, TOGETHER, delete, look};
}
mod layers_documents_usage {
    use meshstore::layers::documents::usage::{added, documents_of};
}
mod layers_documents_write {
    use meshstore::layers::documents::write::{
        CHANGED_BYTES, Inserts, answered, delete, deleted, find_and_update, hides, insert, modified_before, replace,
        update,
    };
}
mod layers_json {
    use meshstore::layers::json::{DEPTH, check, check_depth, check_object, check_readable, is_same, merge};
}
mod layers_kv {
    use meshstore::layers::kv::{index, namespace, query, raw, read, swap, write};
}
mod layers_kv_index {
    use meshstore::layers::kv::index::{build, create, drop, list};
}
mod layers_kv_index_build {
    use meshstore::layers::kv::index::build::Build;
}
mod layers_kv_namespace {
    use meshstore::layers::kv::namespace::{
        List, Namespace, check_name, clear, create, delete, list, matching, modify, show,
    };
}
mod layers_kv_query {
    use meshstore::layers::kv::query::{Search, count, search};
}
mod layers_kv_raw {
    use meshstore::layers::kv::raw::{Raw, is_record_of, lease, scope, scope_in, value};
}
mod layers_kv_read {
    use meshstore::layers::kv::read::{List, count, get, get_many, has, history, list, metadata, values_of};
}
mod layers_kv_swap {
    use meshstore::layers::kv::swap::swap;
}
mod layers_kv_write {
    use meshstore::layers::kv::write::{Deletes, Sets, delete, restore, set, set_attributes};
}
mod layers_lease {
    use meshstore::layers::lease::{
        Attachments, List, check_exists, find, foreign, grant, id_from, id_of_key, keep_alive, keys, list, noted,
        revoke, show,
    };
}
mod layers_lock {
    use meshstore::layers::lock::{Claim, SCOPE, Standing, acquire, check_fence, guard, holder, is_due, release, show};
}
mod layers_mesh {
    use meshstore::layers::mesh::{config, large, message, node_state, retention, route, state, transaction};
}
mod layers_mesh_config {
    use meshstore::layers::mesh::config::{delete, get, list_keys, save};
}
mod layers_mesh_large {
    use meshstore::layers::mesh::large::{
        Assembled, Assembly, Content, Reclaim, UploadId, abandon, begin, chunk, chunk_of, finish, get, is_open,
    };
}
mod layers_mesh_message {
    use meshstore::layers::mesh::message::{List, delete, get, list, store};
}
mod layers_mesh_node_state {
    use meshstore::layers::mesh::node_state::{delete, get, list, save};
}
mod layers_mesh_retention {
    use meshstore::layers::mesh::retention::{Trim, delete, get, list, set};
}
mod layers_mesh_route {
    use meshstore::layers::mesh::route::{delete, get, list, save};
}
mod layers_mesh_state {
    use meshstore::layers::mesh::state::{delete, get, list, put};
}
mod layers_mesh_transaction {
    use meshstore::layers::mesh::transaction::write;
}
mod layers_policy {
    use meshstore::layers::policy::{
        Grants, delete_role, grant, grants, held, is_operator, put_role, quota, revoke, roles, unchanged,
    };
}
mod layers_policy_quota {
    use meshstore::layers::policy::quota::{all, check_room, delete, of, put};
}
mod layers_query {
    use meshstore::layers::query::{Document, Field, decimal, filter, order, value};
}
mod layers_query_decimal {
    use meshstore::layers::query::decimal::Decimal;
}
mod layers_query_filter {
    use meshstore::layers::query::filter::{Check, Matcher, Test, check};
}
mod layers_query_order {
    use meshstore::layers::query::order::{
        By, Held, KEPT, NULL, component, directed, held, key, text_prefix, type_bounds,
    };
}
mod layers_query_value {
    use meshstore::layers::query::value::{Segment, Value, find, path};
}
mod layers_refusal {
    use meshstore::layers::refusal::described;
}
mod layers_registry {
    use meshstore::layers::registry::{Stamp, act, contract, entry, exact, odcs, prepare, read, rebuild};
}
mod layers_registry_act {
    use meshstore::layers::registry::act::act;
}
mod layers_registry_contract {
    use meshstore::layers::registry::contract::{defaults, follow, push, set_defaults, set_settings, settings};
}
mod layers_registry_entry {
    use meshstore::layers::registry::entry::{act, create, delete};
}
mod layers_registry_exact {
    use meshstore::layers::registry::exact::{parsed, written};
}
mod layers_registry_odcs {
    use meshstore::layers::registry::odcs::{Odcs, layout, personal};
}
mod layers_registry_odcs_layout {
    use meshstore::layers::registry::odcs::layout::{id, is_older, today};
}
mod layers_registry_odcs_personal {
    use meshstore::layers::registry::odcs::personal::{is_in, is_said};
}
mod layers_registry_read {
    use meshstore::layers::registry::read::{diff, get, ids, list, search, statistics};
}
mod layers_topology {
    use meshstore::layers::topology::{Draft, applied, apply, change, check_note, confirm, history, show};
}
mod layers_topology_applied {
    use meshstore::layers::topology::applied::{check_reached, progress, report, set_local_identity};
}
mod layers_topology_change {
    use meshstore::layers::topology::change::{
        Ids, add_region, add_route, delete_mesh, delete_region, delete_route, join_key_hash, join_mesh, modify_mesh,
        modify_node, modify_region, modify_route, remove_node, seed_mesh,
    };
}
mod layers_topology_confirm {
    use meshstore::layers::topology::confirm::{
        CONFIRM_MAX_MS, CONFIRM_MIN_MS, check_time, confirm, overdue, pending, rollback,
    };
}
mod layers_topology_history {
    use meshstore::layers::topology::history::{List, diff, is_entry, last_change_of, list, told};
}
mod layers_topology_show {
    use meshstore::layers::topology::show::{
        List, by_name, changed_revision, get, list, list_nodes, local_identity, routes_for_node, topology,
    };
}
mod layers_transaction {
    use meshstore::layers::transaction::{Transaction, bytes_of, conflict, refused};
}
mod layers_watch {
    use meshstore::layers::watch::{Lens, Part, Past};
}
mod layers_yaml {
    use meshstore::layers::yaml::{document, json, read, written};
}
mod limits {
    use meshstore::limits::{
        ANSWER_BYTES, APPEND_BYTES, ATTRIBUTES_BYTES, CALLS_PER_PRINCIPAL, CATCH_UP_BYTES, CHANGES,
        CLIENT_DECODE_BYTES, COMPARES, CURSOR_BYTES, DEADLINE_DEFAULT_MS, DEADLINE_MAX_MS, ENTRY_BYTES,
        ENTRY_PROPOSALS, ETCD_LEASE_KEYS, ETCD_LEASE_UNIT_BYTES, ETCD_OPERATIONS, ETCD_RANGE_BYTES, ETCD_REQUEST_BYTES,
        FIELD_BYTES, FILTER_BYTES, FILTER_CONDITIONS, FILTER_DEPTH, FILTER_LIST, HTTP_MESSAGE_BYTES, ID_BYTES,
        INDEX_FIELDS, INDEX_PICKED, INDEX_RANGES, INDEXES, KEY_BYTES, KEYS, LARGE_MESSAGE_BYTES, LAYER_OPERATIONS,
        LEASE_KEYS, LEASE_TTL_MAX_MS, LEASE_TTL_MIN_MS, LEASED_VALUE_BYTES, LEASES, LIST_BYTES, MANY_BYTES,
        MEMORY_BYTES, MESSAGE_CHUNK_BYTES, MESSAGE_CHUNKS, MULTIPLEXED_BYTES, MULTIPLEXED_CALLS, OPEN_TRANSACTIONS,
        OPEN_TRANSACTIONS_BYTES, OPEN_TRANSACTIONS_PER_PRINCIPAL, OPEN_UPLOADS, PAGE_BYTES, PAGE_DEFAULT, PAGE_MAX,
        PEER_DECODE_BYTES, PIECE_BYTES, QUERIES, QUERIES_PER_PRINCIPAL, QUEUED_BYTES, QUEUED_PROPOSALS,
        RETENTION_AGE_MIN_MS, SCOPES, SEARCH_CACHE_BYTES, SESSION_TTL_MAX_MS, SESSION_TTL_MIN_MS,
        SESSIONS_PER_PRINCIPAL, SILENCE_MS, SNAPSHOT_CHUNK_BYTES, SORT_BYTES, SORT_FIELDS, STRANGER_BYTES, STRANGERS,
        STREAMS_PER_CONNECTION, TRANSACTION_BYTES, TRANSACTION_RECORDS, TRANSACTION_TIMEOUT_DEFAULT_MS,
        TRANSACTION_TIMEOUT_MAX_MS, UNREAD_BYTES, UPLOAD_CHUNKS, UPLOAD_TTL_MS, UPLOADS, VALUE_BYTES,
        WATCH_PROGRESS_DEFAULT_MS, WATCH_PROGRESS_MAX_MS, WATCH_PROGRESS_MIN_MS, WATCHES, WATCHES_PER_CONNECTION,
    };
}
mod model {
    use meshstore::model::{
        Entry, Key, OperationResult, Outcome, Position, Principal, ReadMode, ReadStamp, Record, Reference,
        ReferenceMode, Refusal, ScopeId, audit, consensus_log, declaration, digits, document, features, file_kind,
        filter, finite, glob, insight, isolation, json, key, keyspace, kind, kv, lease, lookalike, mesh, migration,
        outcome, pem, policy, position, principal, proposal, query, read, record, registry, schema, session,
        stored_json, text, text_file, topology, trace, transaction, watch, zero_copy,
    };
}
mod model_audit {
    use meshstore::model::audit::{
        AuditFilter, Audited, Entry, Flaw, OPERATIONS, Outcome, Reads, Rules, Verified, is_operation,
    };
}
mod model_consensus_log {
    use meshstore::model::consensus_log::{
        EntryId, IndexRange, Indexes, LogEntry, Placed, RaftEntry, RaftPart, RaftPayload, StoredEntry,
    };
}
mod model_digits {
    use meshstore::model::digits::{Digits, is_changed, replaced};
}
mod model_document {
    use meshstore::model::document::{
        AccessRequest, AppliedManifest, Collection, CollectionIndex, CollectionSettings, Declaration,
        DeclaredCollection, Document, DocumentQuery, FindAndUpdate, FoundDocuments, Grant, IndexSpec, IndexState,
        Inserted, Modification, Modified, NewDocument, Permission, RequestState, RequestedAccess, TextIndex,
        check_said,
    };
}
mod model_features {
    use meshstore::model::features::{
        AUDIT, BACKUPS, DATA_LAYER, DOCUMENTS, ETCD, LARGE_MESSAGES, LEASE_READS, LEASES, LEVEL, LEVELS, MOMENTS,
        POLICY, REQUESTS, SCHEMAS, SCOPE, STORAGE, TEXT, TRANSACTIONS, VALUE_INDEXES, brought, check_known, end, key,
        level_at,
    };
}
mod model_file_kind {
    use meshstore::model::file_kind::FileKind;
}
mod model_filter {
    use meshstore::model::filter::{Comparison, Filter, Operator};
}
mod model_finite {
    use meshstore::model::finite::{Wrong, check};
}
mod model_glob {
    use meshstore::model::glob::{Glob, pattern_of_prefix};
}
mod model_insight {
    use meshstore::model::insight::{
        Archive, CollectionSize, DocumentRetention, IndexUse, PastSize, Queries, Retained, Shape, ShapeUse, Times,
    };
}
mod model_isolation {
    use meshstore::model::isolation::{Begun, Isolation, TRANSACTION, UNCOMMITTED};
}
mod model_json {
    use meshstore::model::json::{
        almost_json, one_line, parsed, plain, plain_as_written, told, told_in, told_of_line, told_of_line_in, written,
    };
}
mod model_key {
    use meshstore::model::key::{Key, PREFIX_BYTES, ScopeId, escape, prefix_end, scope_of, successor, unescape};
}
mod model_keyspace {
    use meshstore::model::keyspace::{
        ACCESS_REQUESTS, APPLIED_REVISIONS, ATTRIBUTES, AUDIT, AUDIT_MARKS, AUDIT_SEALS, CLUSTER_BACKUPS,
        COLLECTION_INDEXES, COLLECTIONS, CONSENSUS_LOG, DOCUMENT_RETENTION, DOCUMENTS, ENTRIES, ETCD, EXPIRY, FEATURES,
        FIRST_DYNAMIC_SCOPE, FIRST_RECORD, GRANTS, GROWTH, HISTORY, INDEX_MARK, INDEX_MESSAGE_FROM, INDEX_MESSAGE_PAIR,
        INDEX_MESSAGE_TIME, INDEX_MESSAGE_TO, INDEX_MESSAGE_UPLOAD, INDEX_NODE_MESH, INDEX_NODE_REGION,
        INDEX_ROUTE_SOURCE, INDEX_ROUTE_TARGET, Keyspace, LAST_RECORD, LEASE_LOADS, LEASES, LOCKS, MEMBERS,
        MESSAGE_CHUNKS, MESSAGES, MIGRATIONS, NAMESPACE_INDEXES, NAMESPACES, NO_SCOPE, NODE_STATE, OPEN_UPLOADS,
        REFERRERS, RELATIONS, RETENTION, ROUTING_TABLE, RUNTIME_CONFIG, SCOPE_NUMBERS, SECURITY, STATE, STATE_CHECKS,
        TOPOLOGY, TOPOLOGY_CHANGES, UNIQUE, UNIQUE_MESH_NAME, UNIQUE_NODE_NAME, UNIQUE_REGION_NAME, UNIQUE_ROUTE_ENDS,
        UPLOADS, VALUES, label, name,
    };
}
mod model_kind {
    use meshstore::model::kind::{
        ACCESS_REQUEST, APPROVAL_REQUEST, ARCHIVE, COLLECTION, COMMENT, CONFIG, CONTRACT, CONTRACT_SCHEMA,
        CONTRACT_VERSION, DOCUMENT, DOCUMENT_RETENTION, GRANT, INDEX, ISSUE, ITEM, LEASE, LOCAL_IDENTITY, LOCK,
        LOG_ENTRY, MEMBER, MESH, MESH_ROUTE, MESSAGE, MIGRATION, NAMESPACE, NODE, NODE_STATE, QUOTA, REGION, RETENTION,
        ROLE, ROUTE, RUN, STATE, VALIDATION, VALUE, known,
    };
}
mod model_kv {
    use meshstore::model::kv::{
        DEFAULT_NAMESPACE, DeleteResult, Deletion, Entry, KeyFilter, Metadata, Namespace, NamespaceChange,
        NamespaceSettings, Saved, Set, SetResult, StorageStatus, Value, Version,
    };
}
mod model_lease {
    use meshstore::model::lease::{AttachedKey, Fence, Holder, Kept, Lease};
}
mod model_lookalike {
    use meshstore::model::lookalike::{described, is_odd_space, is_quote, odd_space_in, with_plain_spaces};
}
mod model_mesh {
    use meshstore::model::mesh::{
        Announced, Change, Chunk, Condition, Extent, LargeContent, Listed, Message, MessageFilter, Page, PageRequest,
        RecordId, Retention, Stored, Transaction,
    };
}
mod model_migration {
    use meshstore::model::migration::{
        Change, Down, Migration, MigrationFile, MigrationState, NewCollection, NewMigration, Planned, Progress, Steer,
        Using, WrittenIndex,
    };
}
mod model_outcome {
    use meshstore::model::outcome::{OperationResult, Outcome, Refusal};
}
mod model_pem {
    use meshstore::model::pem::check_unencrypted;
}
mod model_policy {
    use meshstore::model::policy::{
        Explained, Granted, Held, PolicyGrant, Quota, Resource, Role, Rule, Surface, check_grantee, decide, grantees,
    };
}
mod model_position {
    use meshstore::model::position::Position;
}
mod model_principal {
    use meshstore::model::principal::Principal;
}
mod model_proposal {
    use meshstore::model::proposal::{Action, Batch, Call, Guards, Proposal};
}
mod model_query {
    use meshstore::model::query::{Access, Explanation, Found, Index, Query, SortField};
}
mod model_read {
    use meshstore::model::read::{ReadMode, ReadStamp};
}
mod model_record {
    use meshstore::model::record::{Entry, Record, Reference, ReferenceMode};
}
mod model_registry {
    use meshstore::model::registry::{
        Approval, ApprovalAction, ApprovalFilter, ApprovalRequest, ApprovalStatus, Bump, Change, ChangeKind, Command,
        Comment, CommentAction, CommentFilter, Compatibility, Contract, ContractAction, ContractFilter, ContractHit,
        ContractStatus, ContractVersion, Defaults, Deprecation, Detail, Difference, Finding, Issue, IssueAction,
        IssueFilter, IssueStatus, Items, Part, Push, PushMode, Pushed, Question, Rejection, Repository, Resolution,
        Review, Run, RunAction, RunFilter, RunStatus, SchemaEntry, SchemaFilter, Settings, Severity, Statistics,
        ValidationFilter, ValidationRecord,
    };
}
mod model_schema {
    use meshstore::model::schema::{CollectionSchema, FieldRules, FieldType, Level, Misfit, OnDelete, Rule};
}
mod model_session {
    use meshstore::model::session::Attempt;
}
mod model_stored_json {
    use meshstore::model::stored_json::{Json, text};
}
mod model_text {
    use meshstore::model::text::shortened;
}
mod model_text_file {
    use meshstore::model::text_file::{BEGINNING_BYTES, MARK, Unreadable, Utf8, Values, beginning, text};
}
mod model_topology {
    use meshstore::model::topology::{
        Applied, Cause, Change, Edit, HistoryEntry, Item, ItemKind, JoinPolicy, Kept, Mesh, MeshChange, MeshTopology,
        NewNode, Node, NodeChange, NodeSpec, Note, Pending, Region, RegionChange, Route, RouteChange, RouteSpec,
        Selector, Spec, Status,
    };
}
mod model_trace {
    use meshstore::model::trace::{TRACEPARENT, TRACESTATE, TraceId, TraceParent};
}
mod model_transaction {
    use meshstore::model::transaction::{
        Compare, NumberField, Operation, Put, Relation, ScopeField, ScopeSettings, Transaction,
    };
}
mod model_watch {
    use meshstore::model::watch::{Change, Changed, Keys, NamespaceEvent, Start, Target, Told, WatchRequest};
}
mod model_zero_copy {
    use meshstore::model::zero_copy::{deserialize, within};
}
mod node {
    use meshstore::node::{
        Asked, Counts, Decide, Faults, Group, Hub, Leader, Listed, ListedMember, Look, Measures, MemberStatus,
        NewAddresses, Node, PagedViews, Parts, Permit, Piece, RemovedMember, Request, Running, Status, Vitals,
        WatchCounts, Watcher, backup, check_encoded, check_size, identity, is_of_another, recover, start,
    };
}
mod node_backup {
    use meshstore::node::backup::{Contents, Kept, Outgoing};
}
mod node_identity {
    use meshstore::node::identity::{
        Address, Directory, Formed, Held, Joining, PAUSE, bootstrap, check_membership, form_cluster, identify,
        join_cluster, lost_log, recognise,
    };
}
mod node_identity_bootstrap {
    use meshstore::node::identity::bootstrap::{
        Address, Formed, PAUSE, check_membership, form_cluster, identify, lost_log,
    };
}
mod node_recover {
    use meshstore::node::recover::{Made, NewEpoch, Restored, Survey, Survivor, apply, rehearse, restore, survey};
}
mod proto {
    use meshstore::proto::{
        FILE_DESCRIPTORS, audit, consensus_log, convert, documents, error_from_status, insight, json, kv, large, lease,
        migrations, policy, query, registry, status, status_from_error, topology, v1, watch,
    };
}
mod proto_consensus_log {
    use meshstore::proto::consensus_log::raft_part;
}
mod proto_convert {
    use meshstore::proto::convert::{expected, list_messages_request, read_header, required, stored, version_of};
}
mod proto_documents {
    use meshstore::proto::documents::{permission, projection};
}
mod proto_json {
    use meshstore::proto::json::{descriptors, from_protobuf, method, reflect, to_protobuf};
}
mod proto_kv {
    use meshstore::proto::kv::{condition, isolation};
}
mod proto_large {
    use meshstore::proto::large::{first_frame, next_chunk};
}
mod proto_lease {
    use meshstore::proto::lease::{FENCE, fence, fence_header};
}
mod proto_policy {
    use meshstore::proto::policy::parsed;
}
mod proto_query {
    use meshstore::proto::query::{fields, filter};
}
mod proto_registry {
    use meshstore::proto::registry::{Commands, Questions};
}
mod proto_status {
    use meshstore::proto::status::{
        CA, DOMAIN, ENDPOINT, at_http_address, at_peer_address, error_from_status, is_of_address, speaks_tls,
        status_from_error,
    };
}
mod proto_topology {
    use meshstore::proto::topology::{
        edits, for_wire, mesh_fields, page, spec, spec_message, stored_mesh, stored_node, stored_region, stored_route,
    };
}
mod raft {
    use meshstore::raft::{
        consensus, divergence, followers, freshness, log, log_store, members, network, offline, peer, quorum_wait,
        runtime, snapshot, space, state_machine, types, vote_hold, wire,
    };
}
mod raft_consensus {
    use meshstore::raft::consensus::{Consensus, Leadership, MetricsWatch, Raft, RaftStatus, Timing};
}
mod raft_divergence {
    use meshstore::raft::divergence::{Check, Checks, Diverged, Verdict, judge};
}
mod raft_followers {
    use meshstore::raft::followers::Followers;
}
mod raft_freshness {
    use meshstore::raft::freshness::{Freshness, Lead, whole_ms};
}
mod raft_log {
    use meshstore::raft::log::{Log, Options, Statistics};
}
mod raft_log_store {
    use meshstore::raft::log_store::LogStore;
}
mod raft_members {
    use meshstore::raft::members::Members;
}
mod raft_network {
    use meshstore::raft::network::{
        Follows, Identity, Lane, PeerConnection, PeerNetwork, Peers, adapter, identity, member_addresses, peers,
        snapshot,
    };
}
mod raft_network_adapter {
    use meshstore::raft::network::adapter::{PeerConnection, PeerNetwork};
}
mod raft_network_identity {
    use meshstore::raft::network::identity::{
        CLUSTER, FROM, FROM_DIRECTORY, FROM_PROCESS, Identity, Introduction, PREFIX, TO, TO_DIRECTORY, from_hex, hex,
    };
}
mod raft_network_member_addresses {
    use meshstore::raft::network::member_addresses::{Moved, process_at};
}
mod raft_network_peers {
    use meshstore::raft::network::peers::{Client, Lane, Peers, said};
}
mod raft_network_snapshot {
    use meshstore::raft::network::snapshot::{SnapshotReader, SnapshotSource, pieces, served};
}
mod raft_offline {
    use meshstore::raft::offline::{begin, look, members};
}
mod raft_peer {
    use meshstore::raft::peer::{
        Addresses, Admission, Adopt, Caller, Consensus, Group, IdentityLayer, Joined, Newcomer, PeerParts, PeerService,
        Process, ReadIndexSource, Scribe, SnapshotReceiver, SnapshotSink, SnapshotStock, Standing, Stocked, Unformed,
        check, receive,
    };
}
mod raft_peer_check {
    use meshstore::raft::peer::check::{Caller, CheckIdentity, IdentityLayer, Process};
}
mod raft_peer_receive {
    use meshstore::raft::peer::receive::{SnapshotReceiver, SnapshotSink, into_sink};
}
mod raft_quorum_wait {
    use meshstore::raft::quorum_wait::is_no_quorum;
}
mod raft_runtime {
    use meshstore::raft::runtime::{PATIENCE, Runtime};
}
mod raft_snapshot {
    use meshstore::raft::snapshot::{Pieces, Receiver, Sink};
}
mod raft_space {
    use meshstore::raft::space::{Level, Room, Space};
}
mod raft_state_machine {
    use meshstore::raft::state_machine::{Machine, Observer, Progress, Snapshot, SnapshotData, SnapshotMeta};
}
mod raft_types {
    use meshstore::raft::types::{
        Applied, Command, CommittedLeaderId, LeaderId, LogEntry, LogId, Member, Membership, NodeId, Payload, Position,
        Runtime, StoredMembers, StoredMembership, StoredMembershipAt, StoredVote, TypeConfig, Vote, log_id_of,
        membership_at_from_stored, membership_at_to_stored, membership_from_stored, membership_to_stored, position_of,
    };
}
mod raft_vote_hold {
    use meshstore::raft::vote_hold::VoteHold;
}
mod raft_wire {
    use meshstore::raft::wire::{
        Append, Appended, Ballot, Balloted, Installed, Snapshot, SnapshotHead, SnapshotMeta, Transfer, Transferred,
        answers, append, append_sum, appended, appended_sum, fetched, follows_sum, installed, lead, open_append,
        open_append_answer, open_appended, open_fetched, open_follows, open_installed, open_read_index, open_snapshot,
        open_state_hash, open_transfer, open_transferred, open_vote, open_voted, open_write, open_written,
        read_index_sum, set_lead, snapshot, state_hash_sum, transfer, transferred, vote, voted, write, written,
    };
}
mod server {
    use meshstore::server::{WhenReady, backup, keep_house, operations, rpc, run, run_in, serve};
}
mod server_backup {
    use meshstore::server::backup::{
        Archives, Backups, Description, Keep, Key, Name, Named, Place, Recipients, Retirement, Schedule, Sealing, Told,
        archive, expendable, find, find_of_cluster, is_directory, make, open,
    };
}
mod server_backup_archive {
    use meshstore::server::backup::archive::{Archives, Of, documents};
}
mod server_operations {
    use meshstore::server::operations::{
        Caller, Core, Decision, Done, audit, change, documents, fair_queue, growth, kv, lease, lock, made_but,
        migrations, permissions, registry, searches, transactions, watch,
    };
}
mod server_operations_audit {
    use meshstore::server::operations::audit::{Ended, Slip, Trail};
}
mod server_operations_documents {
    use meshstore::server::operations::documents::{
        apply_manifest, count_all, declare, delete, find_and_update, insert, may_read, measured, replace, update,
    };
}
mod server_operations_fair_queue {
    use meshstore::server::operations::fair_queue::{Turn, Turns};
}
mod server_operations_growth {
    use meshstore::server::operations::growth::keep;
}
mod server_operations_kv {
    use meshstore::server::operations::kv::{
        Freshness, clear, count, create_index, create_namespace, delete, delete_namespace, drop_index, measured,
        modify_namespace, restore, set, set_attributes, show_namespace, status, swap_namespaces,
    };
}
mod server_operations_lease {
    use meshstore::server::operations::lease::{grant, keep_alive};
}
mod server_operations_lock {
    use meshstore::server::operations::lock::{acquire, check_fence, observe};
}
mod server_operations_migrations {
    use meshstore::server::operations::migrations::{Begin, begin, measured};
}
mod server_operations_permissions {
    use meshstore::server::operations::permissions::{Authority, Permit, Turn, explain, relied_on};
}
mod server_operations_registry {
    use meshstore::server::operations::registry::{answer, execute};
}
mod server_operations_searches {
    use meshstore::server::operations::searches::{Purpose, SHORT, Search, Searches, Waits};
}
mod server_operations_transactions {
    use meshstore::server::operations::transactions::{Home, Inside, Options, Place, Transactions};
}
mod server_operations_watch {
    use meshstore::server::operations::watch::Watch;
}
mod server_rpc {
    use meshstore::server::rpc::{
        Kept, auth, authority_header, call_metrics, deadline, direct, etcd, forward, forwarded_routes, handlers,
        health, http, insight, load_limits, members_message, methods, multiplex, multiplexed, principal_of,
        query_stats, reflection, status_message, trace, transaction, web,
    };
}
mod server_rpc_auth {
    use meshstore::server::rpc::auth::{Authenticate, Authorise, Gate, Gated};
}
mod server_rpc_authority_header {
    use meshstore::server::rpc::authority_header::understood;
}
mod server_rpc_call_metrics {
    use meshstore::server::rpc::call_metrics::{Calls, Count, Counted};
}
mod server_rpc_direct {
    use meshstore::server::rpc::direct::Direct;
}
mod server_rpc_etcd {
    use meshstore::server::rpc::etcd::{Edge, Kept};
}
mod server_rpc_forward {
    use meshstore::server::rpc::forward::{
        AcceptForwarded, AcceptService, Forward, ForwardLayer, ForwardService, Forwarded, LeaderView, Leadership,
    };
}
mod server_rpc_handlers {
    use meshstore::server::rpc::handlers::{
        Audit, Broker, Cluster, ConsensusLog, Handlers, Insight, Lease, Lock, Mesh, Migrations, Policy, Registry,
        Session, Storage, Topology, Watch,
    };
}
mod server_rpc_health {
    use meshstore::server::rpc::health::service;
}
mod server_rpc_http {
    use meshstore::server::rpc::http::{Http, Shown};
}
mod server_rpc_insight {
    use meshstore::server::rpc::insight::Kept;
}
mod server_rpc_load_limits {
    use meshstore::server::rpc::load_limits::{Bound, Bounded, Pressure};
}
mod server_rpc_methods {
    use meshstore::server::rpc::methods::{Method, access, method, of_clients};
}
mod server_rpc_multiplex {
    use meshstore::server::rpc::multiplex::{Exchange, Handlers, Multiplex};
}
mod server_rpc_query_stats {
    use meshstore::server::rpc::query_stats::Remembered;
}
mod server_rpc_reflection {
    use meshstore::server::rpc::reflection::{first_service, service};
}
mod server_rpc_trace {
    use meshstore::server::rpc::trace::{Trace, Traced};
}
mod server_rpc_transaction {
    use meshstore::server::rpc::transaction::{Belongs, Heard};
}
mod server_rpc_web {
    use meshstore::server::rpc::web::{Origins, Translated, Web};
}
mod state {
    use meshstore::state::{
        Applied, Base, Change, Commit, Meta, Pending, State, View, apply, base, batch, cache, change, constants,
        integrity, meta, pending, scope, session, stored, sweep, transaction_view, view,
    };
}
mod state_apply {
    use meshstore::state::apply::{Applied, State};
}
mod state_base {
    use meshstore::state::base::Base;
}
mod state_batch {
    use meshstore::state::batch::{Requests, decode, version};
}
mod state_cache {
    use meshstore::state::cache::{Cache, ScopeCache};
}
mod state_change {
    use meshstore::state::change::{Change, Commit};
}
mod state_constants {
    use meshstore::state::constants::{
        ANSWER_BYTES, APPLY_VERSION, DELETES, EXPIRIES, EXPIRY_PUT_OFF_MS, HISTORY, KEY_OVERHEAD_BYTES, OUTCOME_BYTES,
        PART_HOPS, PART_RECORDS, RANGE_BYTES, RANGE_RECORDS, REPLACED_BYTES, SESSION_OUTCOMES, SESSIONS,
        UNCHANGED_KEYS, UNWEIGHED_RECORDS,
    };
}
mod state_integrity {
    use meshstore::state::integrity::Accounts;
}
mod state_meta {
    use meshstore::state::meta::{Meta, unknown_version};
}
mod state_pending {
    use meshstore::state::pending::{Allowed, Ground, Pending, Scopes, Taken};
}
mod state_scope {
    use meshstore::state::scope::{
        Account, Delta, Scope, Weight, answer_bytes, is_permanent, weigh_derived, weigh_record,
    };
}
mod state_session {
    use meshstore::state::session::{Kept, Known, Session, Sessions};
}
mod state_stored {
    use meshstore::state::stored::{decode, decode_copied, encode};
}
mod state_sweep {
    use meshstore::state::sweep::{Sight, Step, Sweep};
}
mod state_transaction_view {
    use meshstore::state::transaction_view::{Noted, Reads, Room, Shown};
}
mod state_view {
    use meshstore::state::view::{IndexEntry, Source, Version, View};
}
mod storage {
    use meshstore::storage::{
        Archive, Backup, Built, Checkpoint, EngineKind, Incoming, NamedWorker, Options, Pair, Pairs, Prepared,
        ReceiveError, Received, Replaced, Replacement, Snapshot, SnapshotReader, Store, StoreStatus, View, ViewError,
        codec, engine, file, holds_data, integrity, memtable, set_aside,
    };
}
mod storage_codec {
    use meshstore::storage::codec::{
        DecodeError, Envelope, HEADER_BYTES, Kind, decode, decode_payload, decode_shared, encode, encode_payload, kind,
        open, open_any, payload_len, seal, seal_into, seal_parts, sealed_len,
    };
}
mod storage_engine {
    use meshstore::storage::engine::{Engine, PAGE_BYTES, Page, Pair, ROOM_BYTES};
}
mod storage_file {
    use meshstore::storage::file::{CHUNK_BYTES, Chunks, Encoder, FileKind, Header, Reader, Writer, decode_front};
}
mod storage_integrity {
    use meshstore::storage::integrity::{Audit, Auditor};
}
mod storage_memtable {
    use meshstore::storage::memtable::{Memtable, Scan, ScanBack};
}
mod telemetry {
    use meshstore::telemetry::{
        context_of, context_of_headers, context_with_state, current, header_of, is_on, start, state_of, turn_on,
        within, within_headers,
    };
}
