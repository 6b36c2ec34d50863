//! All limits on what a node accepts, in one place. The compiler checks the relations between them. These limits may
//! change with any release. Limits that affect how log entries are applied change only with a new apply version,
//! and are in `core/constants.rs` instead.

/// Largest value of one record, in bytes.
pub const VALUE_BYTES: usize = 1 << 20;
/// Largest content of a message that is sent in chunks, in bytes.
pub const LARGE_MESSAGE_BYTES: usize = 64 << 20;
/// Most chunks of one message.
pub const MESSAGE_CHUNKS: usize = 4_096;
/// Largest chunk of a message, in bytes.
pub const MESSAGE_CHUNK_BYTES: usize = VALUE_BYTES;
/// Most concurrent uploads of large messages that a leader accepts from clients. The same limit applies separately to
/// uploads that other nodes forward.
pub const UPLOADS: usize = 4;
/// Most chunks of one message that are being stored at once.
pub const UPLOAD_CHUNKS: usize = 4;
/// Most open uploads in the whole cluster, including those that were interrupted and have not expired yet.
pub const OPEN_UPLOADS: u64 = 64;
/// Time after which an upload expires, in milliseconds of log time. This removes uploads whose node was killed.
pub const UPLOAD_TTL_MS: u64 = 600_000;
/// Lowest age limit of a retention rule, in milliseconds.
pub const RETENTION_AGE_MIN_MS: u64 = 1_000;
/// Most messages that one call sends, receives or acknowledges.
pub const MAILBOX_BATCH: usize = 1_000;
/// Most outbox cursors of one sender. A new one replaces the one that was moved longest ago.
pub const OUTBOX_CURSORS: usize = 64;
/// Most claims in one mailbox. Further messages wait until a claim ends.
pub const MAILBOX_CLAIMS: usize = 10_000;
/// Shortest claim on a message, in milliseconds of log time.
pub const CLAIM_MIN_MS: u64 = 100;
/// Longest claim on a message, in milliseconds of log time.
pub const CLAIM_MAX_MS: u64 = 43_200_000;
/// Default duration of a claim, in milliseconds of log time. A consumer or mailbox can override it.
pub const CLAIM_DEFAULT_MS: u64 = 30_000;
/// Most headers of a message.
pub const MESSAGE_HEADERS: usize = 64;
/// Largest total size of a message's header names and values, in bytes.
pub const MESSAGE_HEADER_BYTES: usize = 8 << 10;
/// Default hop limit: how many times a message with a destination may be forwarded. The sender can override it.
pub const HOP_LIMIT_DEFAULT: u32 = 64;
/// Most tokens of a subject.
pub const SUBJECT_TOKENS: usize = 16;
/// How many discarded messages stay on record.
pub const DISCARD_RECORDS: u64 = 100_000;
/// For how long the subscriptions and the routed mail of a removed node wait for a rollback, in milliseconds.
pub const SUSPENSION_MS: u64 = 86_400_000;
/// Most mailboxes that have metrics of their own.
pub const METERED_MAILBOXES: usize = 100;
/// Most subscriptions of one mailbox, and of one lease.
pub const SUBSCRIPTIONS: usize = 256;
/// Default number of pending messages at which a mailbox starts to miss publications. A subscription can override it.
pub const SUBSCRIPTION_PENDING_DEFAULT: u64 = 100_000;
/// Most copies that the publications of one call may fan out to.
pub const PUBLISHED_COPIES: usize = 10_000;
/// Longest delay of a message, in milliseconds of log time.
pub const DELAY_MAX_MS: u64 = 2_592_000_000;
/// Shortest time for which a deduplication key is remembered, in milliseconds of log time.
pub const DEDUP_WINDOW_MIN_MS: u64 = 1_000;
/// Longest time for which a deduplication key is remembered, in milliseconds of log time.
pub const DEDUP_WINDOW_MAX_MS: u64 = 604_800_000;
/// Default time for which a deduplication key is remembered, in milliseconds of log time. A mailbox can override it.
pub const DEDUP_WINDOW_DEFAULT_MS: u64 = 120_000;
/// Longest time that one call waits for a message, in milliseconds.
pub const RECEIVE_WAIT_MAX_MS: u64 = 20_000;
/// Largest key of a state, a configuration entry or a route, in bytes.
pub const KEY_BYTES: usize = 1024;
/// Largest id (message id, node id), in bytes.
pub const ID_BYTES: usize = 255;
/// Largest attributes of a value, and largest metadata of a namespace, in bytes of JSON.
pub const ATTRIBUTES_BYTES: usize = 64 << 10;
/// Most keys that one call can read.
pub const KEYS: usize = 1_000;
/// Most namespaces, collections and other items with a scope of their own. Each takes memory on every node.
pub const SCOPES: u32 = 100_000;
/// Longest name of a field in a filter, a sort or an index, in bytes.
pub const FIELD_BYTES: usize = 512;
/// Longest JSON text of a filter, in bytes.
pub const FILTER_BYTES: usize = 256 << 10;
/// Deepest nesting of a filter.
pub const FILTER_DEPTH: usize = 16;
/// Most conditions in a filter, including the lists that combine them.
pub const FILTER_CONDITIONS: usize = 256;
/// Most items in a list with which a field is compared.
pub const FILTER_LIST: usize = 1_000;
/// Most queries that a node processes concurrently. Excess queries are queued.
pub const QUERIES: usize = 64;
/// Most queries of one principal that a node processes at once.
pub const QUERIES_PER_PRINCIPAL: usize = 16;
/// Most fields by which a query sorts.
pub const SORT_FIELDS: usize = 8;
/// Most bytes of keys that a query sorts in memory.
pub const SORT_BYTES: usize = 16 << 20;
/// Most bytes that the groups and sorts of an aggregation pipeline keep in memory.
pub const AGGREGATION_BYTES: usize = 48 << 20;
/// Most bytes that a node uses to cache decoded settings, and the matches of text searches for frequent words.
pub const SEARCH_CACHE_BYTES: usize = 32 << 20;
/// Most indexes of a namespace.
pub const INDEXES: usize = 16;
/// Most fields of an index.
pub const INDEX_FIELDS: usize = 4;
/// Most ranges of one index for the lists in a filter. Beyond that, further fields of the index do not narrow the search.
pub const INDEX_RANGES: usize = 1_024;
/// Most entries of an index that a query reads in order to choose its scan.
pub const INDEX_PROBE: usize = 1_024;
/// Largest encoded transaction, in bytes.
pub const TRANSACTION_BYTES: usize = 4 << 20;
/// Most changes in a transaction that a client sends as one call.
pub const CHANGES: usize = 1_024;
/// Most operations in one branch of a transaction that a layer builds.
pub const LAYER_OPERATIONS: usize = 20_000;
/// Most records that one large deletion removes. A large deletion is that of an etcd key range, of a range of a group's
/// log, or of the keys of a lease that ends.
pub const LARGE_DELETION_RECORDS: u32 = 500_000;
/// Most bytes that one large deletion removes.
pub const LARGE_DELETION_BYTES: u32 = 256 << 20;
/// Most compares in one transaction.
pub const COMPARES: usize = 4_096;
/// Most proposals in one log entry.
pub const ENTRY_PROPOSALS: usize = 512;
/// A log entry is closed at this size, in bytes. A larger proposal gets an entry of its own.
pub const ENTRY_BYTES: usize = 1 << 20;
/// Most bytes of entries in one AppendEntries call.
pub const APPEND_BYTES: usize = 2 << 20;
/// Most bytes of entries in one AppendEntries call to a follower that lags so far that the entries must be read from
/// disk. A smaller limit shortens the time for which each such call delays other writes.
pub const CATCH_UP_BYTES: usize = 256 << 10;
/// Most records that an interactive transaction can write.
pub const TRANSACTION_RECORDS: usize = 4 * CHANGES;
/// Most interactive transactions on a node.
pub const OPEN_TRANSACTIONS: usize = 1_024;
/// Most interactive transactions of one principal on a node.
pub const OPEN_TRANSACTIONS_PER_PRINCIPAL: usize = 256;
/// Most bytes of uncommitted writes in all interactive transactions of a node.
pub const OPEN_TRANSACTIONS_BYTES: usize = 256 << 20;
/// Time limit of an interactive transaction if none is requested, in milliseconds.
pub const TRANSACTION_TIMEOUT_DEFAULT_MS: u64 = 30_000;
/// Longest time limit that can be requested for an interactive transaction, in milliseconds.
pub const TRANSACTION_TIMEOUT_MAX_MS: u64 = 300_000;
/// Largest message accepted from a peer, in bytes.
pub const PEER_DECODE_BYTES: usize = 16 << 20;
/// Largest message accepted from a client, in bytes.
pub const CLIENT_DECODE_BYTES: usize = TRANSACTION_BYTES + (64 << 10);
/// Largest message of the Connect protocol, in bytes. JSON needs more space than protobuf for the same message.
pub const HTTP_MESSAGE_BYTES: usize = 12 << 20;
/// Largest snapshot chunk on the wire, in bytes.
pub const SNAPSHOT_CHUNK_BYTES: usize = 1 << 20;
/// Most concurrent streams (calls) on one client connection.
pub const STREAMS_PER_CONNECTION: u32 = 16_384;
/// Most calls of one multiplexed stream that a node processes concurrently. Excess calls are queued.
pub const MULTIPLEXED_CALLS: usize = 4_096;
/// Largest request that the client sends through a multiplexed stream, in bytes. A larger one would delay the others.
pub const MULTIPLEXED_BYTES: usize = 64 << 10;
/// Most watches on a node.
pub const WATCHES: usize = 10_000;
/// Most watches on one client connection, so that streams remain available for other calls.
pub const WATCHES_PER_CONNECTION: usize = 64;
/// Shortest interval between progress reports of a watch, in milliseconds.
pub const WATCH_PROGRESS_MIN_MS: u64 = 50;
/// Longest interval between progress reports of a watch, in milliseconds.
pub const WATCH_PROGRESS_MAX_MS: u64 = 60_000;
/// Interval between progress reports of a watch if none is requested, in milliseconds.
pub const WATCH_PROGRESS_DEFAULT_MS: u64 = 5_000;
/// The default limit for the in-flight calls of one principal on a node.
pub const CALLS_PER_PRINCIPAL: usize = 10_000;
/// Size of the chunks in which responses are passed to a connection, in bytes.
pub const PIECE_BYTES: usize = 32 << 10;
/// The default memory budget of all calls on a node, in bytes.
pub const MEMORY_BYTES: usize = 1 << 30;
/// The part of [`MEMORY_BYTES`] that the large calls of one principal can fill, for example with unread responses.
pub const UNREAD_BYTES: usize = MEMORY_BYTES / 4;
/// Most bytes of memory that the unauthenticated calls of one connection can reserve.
pub const STRANGER_BYTES: usize = 128 << 10;
/// Most unauthenticated connections per listener. Beyond this, the oldest is closed.
pub const STRANGERS: usize = 1_024;
/// Longest time that a caller may stay idle in the middle of a request, in milliseconds.
pub const SILENCE_MS: u64 = 30_000;
/// Most proposals that wait to be put into a log entry. Beyond this, new ones are refused (backpressure).
pub const QUEUED_PROPOSALS: usize = 16_384;
/// Most bytes of proposals that wait to be put into a log entry. Beyond this, new ones are refused.
pub const QUEUED_BYTES: usize = 64 << 20;
/// Soft limit on the bytes of results retained for retries. Above it, a session must confirm its large results before it makes
/// further writes.
pub const RESULTS_SOFT_BYTES: u64 = 256 << 20;
/// Hard limit on the bytes of results retained for retries. Above it, all writes with a result wait.
pub const RESULTS_BYTES: u64 = 1 << 30;
/// Number of records on a page if none is requested.
pub const PAGE_DEFAULT: usize = 100;
/// Most records on a page.
pub const PAGE_MAX: usize = 1_000;
/// Bytes of values at which a batch is cut off, such as a watch message or a step of a sweep.
pub const PAGE_BYTES: usize = 1 << 20;
/// Largest response that gRPC clients accept by default, in bytes.
pub const ANSWER_BYTES: usize = 4 << 20;
/// Most bytes of items on a page. The rest of a response is left for the envelope.
pub const LIST_BYTES: usize = ANSWER_BYTES - (512 << 10);
/// Most bytes of values that one multi-key read returns.
pub const MANY_BYTES: usize = 3 << 20;
/// Most revisions that a node keeps readable for paginated lists that are in progress.
pub const PAGED_REVISIONS: usize = 65_536;
/// Longest page cursor, in bytes.
pub const CURSOR_BYTES: usize = 8_192;
/// Longest deadline of a call, in milliseconds.
pub const DEADLINE_MAX_MS: u64 = 300_000;
/// Deadline of a call without one, in milliseconds.
pub const DEADLINE_DEFAULT_MS: u64 = 10_000;
/// Shortest lifetime of an idle session, in milliseconds.
pub const SESSION_TTL_MIN_MS: u64 = 1_000;
/// Longest lifetime of an idle session, in milliseconds.
pub const SESSION_TTL_MAX_MS: u64 = 86_400_000;
/// Most open sessions of a principal with restricted access, so that some are left for others.
pub const SESSIONS_PER_PRINCIPAL: usize = 2_500;
/// Longest time to live of a value or a document, in milliseconds of log time: ten years.
pub const TTL_MAX_MS: u64 = 315_360_000_000;
/// Shortest time to live of a lease, in milliseconds of log time.
pub const LEASE_TTL_MIN_MS: u64 = 1_000;
/// Longest time to live of a lease, in milliseconds of log time.
pub const LEASE_TTL_MAX_MS: u64 = 2_592_000_000;
/// Most leases in one keep-alive call.
pub const LEASES: usize = 1_000;
/// Most keys attached to one lease, since all of them are deleted in one transaction.
pub const LEASE_KEYS: usize = 400;
/// Largest value that can be attached to a lease, in bytes.
pub const LEASED_VALUE_BYTES: usize = 56 << 10;
/// Default time to live of a presence, in milliseconds.
pub const PRESENCE_TTL_DEFAULT_MS: u64 = 10_000;
/// Most peers for which one node can have link reports.
pub const LINK_REPORTS: usize = 1_000;
/// Maximum services of one node.
pub const NODE_SERVICES: usize = 32;
/// Maximum tags of a service.
pub const SERVICE_TAGS: usize = 16;
/// Longest service name or tag, in bytes. It is the limit of a DNS label.
pub const SERVICE_NAME_BYTES: usize = 63;
/// The longest time for which a request waits for its reply, in milliseconds.
pub const REQUEST_TIMEOUT_MAX_MS: u64 = 300_000;
/// The longest time for which one call waits for the reply to a request, in milliseconds.
pub const REQUEST_POLL_MS: u64 = 5_000;
/// Longest failure reason that a node can report for a revision it could not apply, in bytes.
pub const FAILURE_BYTES: usize = 1_024;
/// Most calls in one `Transactions/Batch`.
pub const BATCH_CALLS: usize = 1_024;
/// Most former names of a mesh that still lead to it.
pub const FORMER_MESH_NAMES: usize = 16;
/// Most topology changes that can await confirmation at the same time.
pub const PENDING_CHANGES: usize = 64;
/// Most bytes of a request to etcd's API by default, as in etcd.
pub const ETCD_REQUEST_BYTES: usize = 1_536 << 10;
/// Upper bound for the configurable size limit of etcd requests, in bytes. A value must fit into a transaction, and on
/// a page of the native API.
pub const ETCD_REQUEST_MAX_BYTES: usize = 3 << 20;
/// Most operations or compares of an etcd transaction, as in etcd.
pub const ETCD_OPERATIONS: usize = 128;
/// Most bytes of the keys and values in a response of etcd's API that is built entirely in memory: that of a transaction or a
/// sorted range.
pub const ETCD_RANGE_BYTES: usize = 128 << 20;
/// Most keys that etcd's API attaches to one lease.
pub const ETCD_LEASE_KEYS: usize = 60_000;
/// A key counts against [`ETCD_LEASE_KEYS`] once per this many bytes of key and value.
pub const ETCD_LEASE_UNIT_BYTES: usize = 2 << 10;
/// Longest time to live of a lease of etcd's API, in seconds, as in etcd.
pub const ETCD_LEASE_TTL_MAX_S: u64 = 9_000_000_000;

const _: () = assert!(VALUE_BYTES < TRANSACTION_BYTES);
const _: () = assert!(MANY_BYTES + KEYS * KEY_BYTES <= CLIENT_DECODE_BYTES);
const _: () = assert!(LARGE_MESSAGE_BYTES <= MESSAGE_CHUNKS * MESSAGE_CHUNK_BYTES);
const _: () = assert!(UPLOADS * UPLOAD_CHUNKS * MESSAGE_CHUNK_BYTES * 2 <= QUEUED_BYTES);
// An upload must not expire while a call may still use it.
const _: () = assert!(UPLOAD_TTL_MS >= 2 * DEADLINE_MAX_MS);
const _: () = assert!(QUERIES_PER_PRINCIPAL < QUERIES);
const _: () = assert!(CHANGES <= LAYER_OPERATIONS);
const _: () = assert!(PUBLISHED_COPIES + 5 * MAILBOX_BATCH + CHANGES <= LAYER_OPERATIONS);
const _: () = assert!(TRANSACTION_RECORDS <= LAYER_OPERATIONS);
const _: () = assert!(TRANSACTION_BYTES <= OPEN_TRANSACTIONS_BYTES);
const _: () = assert!(TRANSACTION_TIMEOUT_DEFAULT_MS <= TRANSACTION_TIMEOUT_MAX_MS);
const _: () = assert!(TRANSACTION_BYTES * 2 <= PEER_DECODE_BYTES);
// A log entry can hold both a transaction and its result.
const _: () = assert!(APPEND_BYTES + TRANSACTION_BYTES + ENTRY_BYTES + ANSWER_BYTES <= PEER_DECODE_BYTES);
const _: () = assert!(ENTRY_BYTES <= APPEND_BYTES);
const _: () = assert!(CATCH_UP_BYTES <= APPEND_BYTES);
const _: () = assert!(WATCHES_PER_CONNECTION < STREAMS_PER_CONNECTION as usize);
// A watch message ends after the change that takes it over `PAGE_BYTES`. That change may have both the new and the old
// value, with attributes.
const _: () = assert!(PAGE_BYTES + 2 * (VALUE_BYTES + ATTRIBUTES_BYTES + 4 * KEY_BYTES) <= CLIENT_DECODE_BYTES);
const _: () = assert!(PAGE_DEFAULT <= PAGE_MAX);
const _: () = assert!(FILTER_LIST < INDEX_RANGES);
// Each item also carries timestamps, revisions, tags and its owner.
const _: () = assert!(LIST_BYTES + PAGE_MAX * 512 + CURSOR_BYTES < ANSWER_BYTES);
// Everything that can be stored must fit on a page.
const _: () = assert!(VALUE_BYTES + ATTRIBUTES_BYTES + 4 * KEY_BYTES <= LIST_BYTES);
const _: () = assert!(KEY_BYTES * 2 < CURSOR_BYTES);
