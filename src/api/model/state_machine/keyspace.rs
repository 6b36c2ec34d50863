//! The key schema, on one page. The first byte of every key is its keyspace. The number of a keyspace never changes, and is
//! never reused. The schema is part of `model` because both the core and the domain use it.

/// A numbered table of the core: the first byte of every key.
pub type Keyspace = u8;

/// Messages between mesh nodes, by message id.
pub const MESSAGES: Keyspace = 0x10;
/// Shared state (bytes), by key.
pub const STATE: Keyspace = 0x11;
/// Runtime state of a node (JSON), by node id.
pub const NODE_STATE: Keyspace = 0x12;
/// The dynamic routing table (JSON), by destination.
pub const ROUTING_TABLE: Keyspace = 0x13;
/// Runtime configuration (JSON), by key.
pub const RUNTIME_CONFIG: Keyspace = 0x14;
/// Meshes, nodes, routes and regions, by id. Other keys:
/// * `head`: written by every topology change, so that concurrent changes conflict.
/// * `pending`: an unconfirmed change, which expires if it is not confirmed in time. Further ones are `pending/` and a
///   number.
/// * `identity/` and the id of a storage node: the mesh node to which it belongs.
pub const TOPOLOGY: Keyspace = 0x15;
/// The history of [`TOPOLOGY`]: `revision u64 BE | ordinal u32 BE`.
pub const TOPOLOGY_CHANGES: Keyspace = 0x16;
/// The revision of the topology that a node has applied, by the node's id.
pub const APPLIED_REVISIONS: Keyspace = 0x17;
/// Logs of consensus groups: `escaped group | index u64 BE | term u64 BE` (JSON). The empty group holds the last entry that the
/// application appended to the Raft log.
pub const CONSENSUS_LOG: Keyspace = 0x18;

/// Uploads: large message contents that are stored outside of the messages' records. One record for each upload, complete or
/// not, by its id (16 bytes).
pub const UPLOADS: Keyspace = 0x19;
/// Uploads in progress, by id: the number of bytes that have arrived (i64). They expire.
pub const OPEN_UPLOADS: Keyspace = 0x1A;
/// The chunks of uploads: `upload id | number u32 BE` (bytes).
pub const MESSAGE_CHUNKS: Keyspace = 0x1B;
/// Retention rules and other mailbox settings, by receiver. The empty key holds the defaults for receivers without
/// their own.
pub const RETENTION: Keyspace = 0x1C;

/// The deduplication keys that senders have used: `escaped receiver | escaped sender | key`. They expire.
pub const DEDUP_KEYS: Keyspace = 0x1D;
/// Progress of the backfill for messages stored without a queue entry. `next`: the id at which to resume; `done` (empty).
pub const QUEUE_BACKFILL: Keyspace = 0x1E;

/// Access control. The keys are `r | role name` for a role, `g | escaped grantee | what was granted` for a grant, and
/// `q | principal` for a quota. Every proposal carries the revision of the last change in this keyspace that its
/// permission check saw.
pub const SECURITY: Keyspace = 0x20;

/// Key `agreed`: the state hash on which a majority of the replicas agreed, with its log index. Key `ages`: marks that
/// pair a revision with a log time, from which the age of writes with timestamps in the future is computed.
pub const STATE_CHECKS: Keyspace = 0x21;

/// The highest scope number that was used. Key: `last`. Creating a scope writes this record, so concurrent creations
/// conflict.
pub const SCOPE_NUMBERS: Keyspace = 0x22;
/// How far back the history of a scope reaches, and its limits, by the scope's prefix.
pub const HISTORIES: Keyspace = 0x23;
/// The outcomes of writes that are too large to be kept in their sessions: `session u64 BE | sequence u64 BE`.
pub const RESULTS: Keyspace = 0x24;

/// Every node id that the cluster has ever used: `id u64 BE`. The record holds the intended role of the node; only the Raft
/// membership says who can vote.
pub const MEMBERS: Keyspace = 0x30;

/// The feature levels that all members support: `level u32 BE`. A binary that does not know one of them refuses to run.
pub const FEATURES: Keyspace = 0x31;

/// Scheduled backups. Key `ledger`: their results. Key `claim`: the node that is taking a backup; this record expires.
pub const CLUSTER_BACKUPS: Keyspace = 0x32;

/// The state of erasure. Ids and revisions are u64 BE, except for mesh ids. Keys:
/// * `last`: the progress of the last erasure.
/// * `floor/` and the prefix of a scope: the revision before which the scope's history is erased.
/// * `node/` and a node id: a revision such that the node has no file from before it.
/// * `mesh/` and a mesh id: the revision of the mesh's last change in the erased history.
pub const ERASURE: Keyspace = 0x33;
/// An empty record for each restore or recovery, keyed by the last revision that survived it (u64 BE). The record is
/// written at the first revision of the new cluster.
pub const EPOCHS: Keyspace = 0x34;

/// Namespaces of the storage contract, by name.
pub const NAMESPACES: Keyspace = 0x40;
/// The values of a namespace, by key; a scope for each namespace.
pub const VALUES: Keyspace = 0x41;
/// The attributes of values, by the keys of the values; a scope for each namespace.
pub const ATTRIBUTES: Keyspace = 0x42;
/// The progress of building the indexes of namespaces, by the scope number of the index (u32 BE).
pub const NAMESPACE_INDEXES: Keyspace = 0x44;

/// `compacted`: the revision (u64 BE) before which clients of etcd's API may not read. `history` (empty): a history has been
/// enabled for their keys. `import/` and a revision (u64 BE; empty): an import has raised the revision from there to that of the
/// record. etcd's keys themselves are in [`VALUES`].
pub const ETCD: Keyspace = 0x45;
/// Collections of documents, by `service.collection`.
pub const COLLECTIONS: Keyspace = 0x60;
/// The documents of a collection, by id; a scope for each collection.
pub const DOCUMENTS: Keyspace = 0x61;
/// The progress of building the indexes of collections, by the scope number of the index (u32 BE).
pub const COLLECTION_INDEXES: Keyspace = 0x62;
/// Grants for collections: `escaped service.collection | service`.
pub const GRANTS: Keyspace = 0x63;

/// Requests for access to collections: `escaped service.collection | service`.
pub const ACCESS_REQUESTS: Keyspace = 0x64;

/// References between collections: `escaped service.collection | service.collection that refers to it`.
pub const RELATIONS: Keyspace = 0x65;

/// Migrations. Key `h | service`: the service's current migration state. Key `m | escaped service | version u64 BE`:
/// one migration.
pub const MIGRATIONS: Keyspace = 0x66;
/// Retention of documents, by `service.collection`: its settings, and how many documents were removed.
pub const DOCUMENT_RETENTION: Keyspace = 0x67;
/// The sizes of all collections, one sample for each day: `days since 1970 u32 BE`.
pub const GROWTH: Keyspace = 0x68;

/// The audit trail: `revision u64 BE | ordinal u32 BE`.
pub const AUDIT: Keyspace = 0x70;
/// The seals of the audit trail, each under the key of the last record that it covers.
pub const AUDIT_SEALS: Keyspace = 0x71;
/// Progress marks of the audit trail: `sealed` and `dropped` (the key of a seal), and for each node, by its id (u64 BE), the
/// last group of entries that it recorded.
pub const AUDIT_MARKS: Keyspace = 0x72;

/// Leases, by id (u64 BE). They expire. Attached keys reference their lease, and are deleted with it.
pub const LEASES: Keyspace = 0x50;
/// Locks. `escaped name` exists while the lock is held. The waiters follow it, in queue order: `escaped name | revision
/// u64 BE | ordinal u32 BE`. Both reference the lease of the holder or waiter.
pub const LOCKS: Keyspace = 0x51;
/// An upper bound (i64) on the number of keys that are attached to a lease, by lease id.
pub const LEASE_LOADS: Keyspace = 0x52;
/// The nodes of meshes that are present, by node id. A record references its node and its lease, and the lease references it.
pub const PRESENCE: Keyspace = 0x53;
/// All link reports of a node, by its id. They reference its presence.
pub const LINK_REPORTS: Keyspace = 0x54;

/// Subscriptions: `subject | 0x00 | mailbox`. Those that are not durable reference their lease.
pub const SUBSCRIPTIONS: Keyspace = 0x55;
/// The content and envelope that the copies of a publication share, by publication id. That id is a prefix of the
/// copies' ids.
pub const PUBLICATIONS: Keyspace = 0x56;
/// Counters of the messages that no consumer will get (i64): `cause u8 | mailbox`. The empty name counts all mailboxes.
/// In scope 1, the latest discards: `revision u64 BE | ordinal u32 BE`.
pub const DISCARDED_MAIL: Keyspace = 0x57;
/// The addresses of removed nodes: `FF | address`. Also the moves of mail that an earlier release has left unfinished:
/// `revision u64 BE | ordinal u32 BE`.
pub const MAIL_MOVES: Keyspace = 0x58;
/// The services and settings of a running engine, by the id of its node. They reference its presence.
pub const ENGINES: Keyspace = 0x59;
/// The last presence of a node, and how it has ended, by the id of the node.
pub const LAST_PRESENCES: Keyspace = 0x5A;
/// The flap damping penalties of a node's links that went down recently, by node id. They reference the node's
/// presence.
pub const LINK_FLAPS: Keyspace = 0x5B;
/// The state of each request, with its reply, by its id (16 bytes). They expire.
pub const REQUESTS: Keyspace = 0x5C;
/// How far the outboxes of senders have been sent: `escaped sender | run u64 BE`.
pub const OUTBOX_CURSORS: Keyspace = 0x5F;

/// The first keyspace to which transactions may write records; [`LAST_RECORD`] is the last.
pub const FIRST_RECORD: Keyspace = 0x10;
/// See [`FIRST_RECORD`].
pub const LAST_RECORD: Keyspace = 0xDF;

/// Index entries: `scope | escaped entry key | record key` -> payload. Written only by the core.
pub const ENTRIES: Keyspace = 0xE0;
/// Unique index entries: `scope | entry key` -> owner and payload. Written only by the core.
pub const UNIQUE: Keyspace = 0xE1;
/// Reverse references: `escaped target key | referrer key` -> mode. Written only by the core.
pub const REFERRERS: Keyspace = 0xE2;
/// Expiry times: `log time u64 BE | record key` -> nothing. Written only by the core.
pub const EXPIRY: Keyspace = 0xE3;
/// Older versions of records: `scope | keyspace u8 | escaped key | mod revision u64 BE` -> record.
pub const HISTORY: Keyspace = 0xE4;
/// The lengths of queues: `queue` -> `index u32 BE | entries u64 BE` for each of the [`QUEUE_INDEXES`] in which it has entries.
/// Written only by the core.
pub const QUEUE_LENGTHS: Keyspace = 0xE5;
/// The history of a scope: `revision u64 BE | key` -> time, principal and the replaced record. Its scope number is that
/// of the recorded scope, or the keyspace number if the keyspace has no scopes. Written only by the core.
pub const CHANGES: Keyspace = 0xE6;
/// [`CHANGES`] by key: `escaped key | revision u64 BE` -> the revision that wrote the replaced record. Written only by the core.
pub const REPLACEMENTS: Keyspace = 0xE7;
/// The key index of the scope with the same number: `key` -> the revision that created the record. Written only by the core.
pub const KEYS: Keyspace = 0xE8;

/// The scope of a keyspace that has no scopes.
pub const NO_SCOPE: u32 = 0;
/// Scopes with lower numbers always exist and cannot be dropped. Transactions create scopes with this number or higher ones.
pub const FIRST_DYNAMIC_SCOPE: u32 = 1_024;

/// The first byte of special entries in an index on values or documents, which describe how queries may use the index. All real
/// entries start with a higher byte.
pub const INDEX_MARK: u8 = 1;

/// Index: messages by time: `timestamp i64 (order-preserving)`.
pub const INDEX_MESSAGE_TIME: u32 = 1;
/// Index: messages by sender: `escaped from | timestamp`.
pub const INDEX_MESSAGE_FROM: u32 = 2;
/// Index: messages by receiver: `escaped to | timestamp`.
pub const INDEX_MESSAGE_TO: u32 = 3;
/// Index: messages by pair: `escaped from | escaped to | timestamp`.
pub const INDEX_MESSAGE_PAIR: u32 = 4;
/// Index: nodes by mesh: `escaped mesh id | name`.
pub const INDEX_NODE_MESH: u32 = 5;
/// Index: nodes by region: `escaped region id | name`.
pub const INDEX_NODE_REGION: u32 = 6;
/// Index: routes by source: `escaped source id | target id`.
pub const INDEX_ROUTE_SOURCE: u32 = 7;
/// Index: routes by target: `escaped target id | source id`.
pub const INDEX_ROUTE_TARGET: u32 = 8;
/// Index: messages whose content is an upload: `upload id`.
pub const INDEX_MESSAGE_UPLOAD: u32 = 9;
/// Index: recent messages that are not yet in the four indexes above: `escaped to | timestamp` -> `escaped from`.
pub const INDEX_MESSAGE_UNLISTED: u32 = 10;
/// Index: messages that expire: `milliseconds since 1970 u64 BE`.
pub const INDEX_MESSAGE_EXPIRY: u32 = 11;
/// Index: subscriptions by mailbox: `escaped mailbox`.
pub const INDEX_SUBSCRIPTION_MAILBOX: u32 = 12;
/// Index: routed messages: `escaped id of the current node | escaped first hop` while in transit, and one escaped
/// empty name at the origin and the destination.
pub const INDEX_MESSAGE_ROUTED: u32 = 13;
/// Index: the records of discards, by message: `escaped id`.
pub const INDEX_DISCARD_MESSAGE: u32 = 14;
/// Index: the subscriptions that running engines have declared: `escaped mailbox`.
pub const INDEX_SUBSCRIPTION_DECLARED: u32 = 15;
/// Index: the tombstones of renamed nodes, by their last names: `mesh id/name`, and `/name` for an alias.
pub const INDEX_TOMBSTONE_NAME: u32 = 16;
/// Index: meshes, by the names that they had before.
pub const INDEX_MESH_FORMER_NAME: u32 = 17;

/// Indexes that are ordered by arrival like the [`QUEUE_INDEXES`], but not counted. An entry key ends with `ordinal u32 BE`.
pub const ARRIVAL_INDEXES: std::ops::Range<u32> = 256..QUEUE_INDEXES.start;
/// Arrival index: messages with an ordering key that are not dead letters: `escaped to | escaped ordering key | ordinal`.
pub const INDEX_MESSAGE_ORDER: u32 = 256;
/// Arrival index: routed messages with an ordering key that are on their way, and so not in [`INDEX_MESSAGE_ORDER`]:
/// `escaped first mailbox | escaped ordering key | ordinal`.
pub const INDEX_MESSAGE_IN_TRANSIT: u32 = 257;

/// Indexes that are ordered by arrival, and counted. An entry key is `escaped queue | anything | ordinal u32 BE`. The core stores
/// it with the `mod_revision` of its record (u64 BE) before the ordinal, and counts the entries of each queue.
///
/// They are for records of scopes below [`FIRST_DYNAMIC_SCOPE`]: dropping a scope does not visit its records, so their entries
/// would stay counted.
pub const QUEUE_INDEXES: std::ops::Range<u32> = 512..FIRST_DYNAMIC_SCOPE;
/// Queue index: messages that wait for a consumer: `escaped to | ordinal`.
pub const INDEX_MESSAGE_READY: u32 = 512;
/// Queue index: messages that a consumer has claimed: `escaped to | log time u64 BE at which the claim expires | ordinal`.
pub const INDEX_MESSAGE_CLAIMED: u32 = 513;
/// Queue index: messages that wait for the end of a delay: `escaped to | time u64 BE at which it ends | ordinal`.
pub const INDEX_MESSAGE_DELAYED: u32 = 514;
/// Queue index: dead letters: `escaped to | ordinal`.
pub const INDEX_MESSAGE_DEAD: u32 = 515;
/// Queue index: messages that wait for an earlier one with their ordering key: `escaped to | escaped ordering key | ordinal`.
pub const INDEX_MESSAGE_BLOCKED: u32 = 516;
/// Queue index: messages that wait for a path: `escaped to | escaped destination | ordinal`.
pub const INDEX_MESSAGE_PARKED: u32 = 517;

/// Unique: names of meshes.
pub const UNIQUE_MESH_NAME: u32 = 1;
/// Unique: names of regions.
pub const UNIQUE_REGION_NAME: u32 = 2;
/// Unique: addresses of nodes.
pub const UNIQUE_NODE_NAME: u32 = 3;
/// Unique: routes by source and target: `escaped source id | target id`.
pub const UNIQUE_ROUTE_ENDS: u32 = 4;
/// Unique: the names under which renamed nodes are known outside of their mesh.
pub const UNIQUE_NODE_ALIAS: u32 = 5;

/// A readable label for a keyspace: its name, or its number if this binary does not know it.
pub fn label(keyspace: Keyspace) -> String {
    name(keyspace).map_or_else(|| format!("{keyspace:#04x}"), str::to_owned)
}

/// The readable name of a keyspace that holds records; `None` if this binary does not know it.
pub fn name(keyspace: Keyspace) -> Option<&'static str> {
    match keyspace {
        MESSAGES => Some("mesh_messages"),
        STATE => Some("mesh_state"),
        NODE_STATE => Some("mesh_node_state"),
        ROUTING_TABLE => Some("mesh_routing_table"),
        RUNTIME_CONFIG => Some("mesh_runtime_config"),
        TOPOLOGY => Some("mesh_topology"),
        TOPOLOGY_CHANGES => Some("mesh_topology_changes"),
        APPLIED_REVISIONS => Some("mesh_applied_revisions"),
        CONSENSUS_LOG => Some("mesh_consensus_log"),
        UPLOADS => Some("mesh_message_uploads"),
        OPEN_UPLOADS => Some("mesh_message_open_uploads"),
        MESSAGE_CHUNKS => Some("mesh_message_chunks"),
        RETENTION => Some("mesh_message_retention"),
        DEDUP_KEYS => Some("mesh_message_dedup_keys"),
        QUEUE_BACKFILL => Some("mesh_message_queue_backfill"),
        SECURITY => Some("policy"),
        STATE_CHECKS => Some("state_checks"),
        SCOPE_NUMBERS => Some("scope_numbers"),
        HISTORIES => Some("histories"),
        RESULTS => Some("session_results"),
        MEMBERS => Some("cluster_members"),
        FEATURES => Some("cluster_features"),
        CLUSTER_BACKUPS => Some("cluster_backups"),
        ERASURE => Some("cluster_erasure"),
        EPOCHS => Some("cluster_epochs"),
        NAMESPACES => Some("storage_namespaces"),
        VALUES => Some("storage_values"),
        ATTRIBUTES => Some("storage_attributes"),
        NAMESPACE_INDEXES => Some("storage_indexes"),
        ETCD => Some("etcd_compaction"),
        COLLECTIONS => Some("broker_collections"),
        DOCUMENTS => Some("broker_documents"),
        COLLECTION_INDEXES => Some("broker_indexes"),
        GRANTS => Some("broker_grants"),
        ACCESS_REQUESTS => Some("broker_access_requests"),
        RELATIONS => Some("broker_relations"),
        MIGRATIONS => Some("broker_migrations"),
        DOCUMENT_RETENTION => Some("broker_retention"),
        GROWTH => Some("broker_growth"),
        AUDIT => Some("audit_records"),
        AUDIT_SEALS => Some("audit_seals"),
        AUDIT_MARKS => Some("audit_marks"),
        LEASES => Some("leases"),
        LOCKS => Some("locks"),
        LEASE_LOADS => Some("lease_loads"),
        PRESENCE => Some("mesh_presence"),
        LINK_REPORTS => Some("mesh_link_reports"),
        SUBSCRIPTIONS => Some("mesh_subscriptions"),
        PUBLICATIONS => Some("mesh_publications"),
        DISCARDED_MAIL => Some("mesh_discarded_mail"),
        MAIL_MOVES => Some("mesh_mail_moves"),
        ENGINES => Some("mesh_engines"),
        LAST_PRESENCES => Some("mesh_last_presences"),
        LINK_FLAPS => Some("mesh_link_flaps"),
        REQUESTS => Some("mesh_requests"),
        OUTBOX_CURSORS => Some("mesh_outbox_cursors"),
        _ => None,
    }
}
