//! Serves etcd's v3 API at the client address. What its calls mean for the data is in the crate `meshstore_etcd`.
//!
//! There are two parts. The handlers here ([`kv`], [`lease`], [`cluster`], [`watch`]) run behind the same middleware as all others,
//! and return our own errors. The [edge](crate::edges::etcd) sits in front of the middleware, and behaves as clients of etcd
//! expect: it gives errors their codes and texts, waits for a leader, speaks JSON, and builds locks and elections from the other
//! calls.
//!
//! A caller needs permissions for the keys in its request. Lease and cluster calls need the same permissions as in our
//! own API.

mod audited;
mod auth;
mod cluster;
mod kv;
mod lease;
mod passwords;
mod range_stream;
mod snapshot;
mod transaction;
mod watch;

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::SeqCst},
    },
    time::Duration,
};

use meshstore_api::model::policy::{KeyRange, Resource, Rule, Surface};
use meshstore_etcd::{
    FIRST_REVISION,
    auth::{any_user_rule, read_rule, txn_rules, write_rules},
    counts::Counts,
    wire::{self, ResponseHeader, path},
};
use meshstore_node::Node;
use meshstore_platform::{
    config::{self, Config},
    security::Access,
};
use tokio::sync::RwLock;
use tonic::Streaming;

pub(crate) use self::range_stream::RANGE_BYTES;
use super::{handlers::Handlers, slow_hashes::SlowHashes};
use crate::middleware::{audit::Auditor, required_permissions::RequiredPermissions};

/// How long a read or a watch waits for this node to apply what it has acknowledged: several heartbeats.
const CATCH_UP_TIMEOUT: Duration = Duration::from_millis(500);

/// State shared by the etcd handlers of a node, whichever listener a call arrives on.
#[derive(Clone, Default)]
pub struct EtcdState {
    /// Writes hold it in shared mode. A write that keeps losing races takes it exclusively.
    write_lock: Arc<RwLock<()>>,
    /// The highest revision that the edge has given to a client. The response to a forwarded write may come before this node has
    /// applied it, but a member of etcd never serves an older revision than it has acknowledged.
    acknowledged: Arc<AtomicU64>,
    counts: Counts,
    slow_hashes: SlowHashes,
    pub(crate) settings: config::Etcd,
    has_tls: bool,
    /// Whether the audit trail records calls on etcd's keys.
    pub(super) is_audited: bool,
}

impl EtcdState {
    /// Creates the state for a node with this configuration.
    pub fn new(config: &Config) -> Self {
        Self { settings: config.etcd, has_tls: config.tls.is_some(), is_audited: config.audits_etcd, ..Self::default() }
    }

    fn acknowledged(&self) -> u64 {
        self.acknowledged.load(SeqCst)
    }

    pub(crate) fn record_acknowledged(&self, revision: u64) {
        self.acknowledged.fetch_max(revision, SeqCst);
    }

    /// Waits until the node has applied what it has acknowledged, but only briefly: a partitioned node responds anyway.
    pub(crate) async fn catch_up(&self, node: &Node) {
        catch_up_to(node, self.acknowledged()).await;
    }
}

/// Waits briefly for the node to apply a revision.
pub(crate) async fn catch_up_to(node: &Node, revision: u64) {
    if revision > node.revision().max(FIRST_REVISION) {
        let _ = tokio::time::timeout(CATCH_UP_TIMEOUT, node.changed_since(revision - 1)).await;
    }
}

/// Whether the node has been up to date at some time since its start. A member of etcd serves no requests before that,
/// and programs rely on it: Patroni reads with `serializable`, and takes the lock from the new primary if it is shown
/// its own old key.
fn has_caught_up(node: &Node) -> bool {
    node.age_ms() != u64::MAX
}

/// The handlers.
struct Etcd {
    node: Arc<Node>,
    auditor: Auditor,
    state: EtcdState,
}

/// Registers the handlers of etcd's methods.
pub(super) fn register(handlers: &mut Handlers, node: Arc<Node>, auditor: Auditor, state: EtcdState) {
    let etcd = &Arc::new(Etcd { node, auditor, state });
    handlers.unary(path::RANGE, etcd, |etcd, request| etcd.audited(request, Etcd::range));
    handlers.download(path::RANGE_STREAM, etcd, Etcd::range_stream);
    handlers.unary(path::IMPORT, etcd, |etcd, request| etcd.audited(request, Etcd::import));
    handlers.unary(path::PUT, etcd, |etcd, request| etcd.audited(request, Etcd::put));
    handlers.unary(path::DELETE_RANGE, etcd, |etcd, request| etcd.audited(request, Etcd::delete_range));
    handlers.unary(path::TXN, etcd, |etcd, request| etcd.audited(request, Etcd::txn));
    handlers.unary(path::COMPACT, etcd, Etcd::compact);
    handlers.exchange(path::WATCH, etcd, Etcd::watch);
    handlers.unary(path::GRANT, etcd, Etcd::grant);
    handlers.unary(path::REVOKE, etcd, Etcd::revoke);
    // The edge makes a call of each message in the stream.
    handlers.unary(path::KEEP_ALIVE, etcd, Etcd::keep_alive);
    handlers.unary(path::TIME_TO_LIVE, etcd, Etcd::time_to_live);
    handlers.unary(path::LEASES, etcd, Etcd::leases);
    handlers.unary(path::MEMBER_LIST, etcd, Etcd::member_list);
    handlers.unary(path::MEMBER_ADD, etcd, Etcd::member_add);
    handlers.unary(path::MEMBER_REMOVE, etcd, Etcd::member_remove);
    handlers.unary(path::MEMBER_UPDATE, etcd, Etcd::member_update);
    handlers.unary(path::MEMBER_PROMOTE, etcd, Etcd::member_promote);
    handlers.unary(path::MOVE_LEADER, etcd, Etcd::move_leader);
    handlers.download(path::SNAPSHOT, etcd, Etcd::snapshot);
    handlers.unary(path::ALARM, etcd, Etcd::alarm);
    handlers.unary(path::STATUS, etcd, Etcd::status);
    handlers.unary(path::DEFRAGMENT, etcd, Etcd::defragment);
    // `Hash` is `HashKV` without a revision in its request and its response.
    handlers.unary(path::HASH, etcd, Etcd::hash);
    handlers.unary(path::HASH_KV, etcd, Etcd::hash);
    handlers.unary(path::AUTH_STATUS, etcd, Etcd::auth_status);
    handlers.unary(path::AUTH_DISABLE, etcd, Etcd::auth_disable);
    handlers.unary(path::AUTH_ENABLE, etcd, Etcd::auth_enable);
    handlers.unary(path::USER_ADD, etcd, Etcd::user_add);
    handlers.unary(path::USER_GET, etcd, Etcd::user_get);
    handlers.unary(path::USER_LIST, etcd, Etcd::user_list);
    handlers.unary(path::USER_DELETE, etcd, Etcd::user_delete);
    handlers.unary(path::USER_CHANGE_PASSWORD, etcd, Etcd::user_change_password);
    handlers.unary(path::USER_GRANT_ROLE, etcd, Etcd::user_grant_role);
    handlers.unary(path::USER_REVOKE_ROLE, etcd, Etcd::user_revoke_role);
    handlers.unary(path::ROLE_ADD, etcd, Etcd::role_add);
    handlers.unary(path::ROLE_GET, etcd, Etcd::role_get);
    handlers.unary(path::ROLE_LIST, etcd, Etcd::role_list);
    handlers.unary(path::ROLE_DELETE, etcd, Etcd::role_delete);
    handlers.unary(path::ROLE_GRANT_PERMISSION, etcd, Etcd::role_grant_permission);
    handlers.unary(path::ROLE_REVOKE_PERMISSION, etcd, Etcd::role_revoke_permission);
}

/// The header of a response that shows a revision.
pub(crate) fn header(node: &Node, revision: u64) -> ResponseHeader {
    let cluster = node.network().identity().cluster().unwrap_or_default();
    ResponseHeader {
        cluster_id: u64::try_from(cluster >> 64).unwrap_or_default(),
        member_id: node.id(),
        revision: revision.max(FIRST_REVISION).cast_signed(),
        raft_term: node.applied_term(),
    }
}

impl Etcd {
    fn header(&self, revision: u64) -> Option<ResponseHeader> {
        Some(header(&self.node, revision))
    }
}

/// The rules for a call that names no keys.
fn declared_rules(access: Access) -> Vec<Rule> {
    match access {
        Access::Of(permission, Surface::Namespaces) => {
            vec![Rule { permission, resource: Resource::etcd_keys(KeyRange::all()) }]
        }
        Access::Of(permission, surface) => vec![any_user_rule(), Rule { permission, resource: Resource::all(surface) }],
        Access::Known | Access::Each(_) | Access::Peer => vec![],
    }
}

/// Implements `RequiredPermissions` for requests of etcd's API. These calls have no sessions, so they need no hash of the request.
macro_rules! needs {
    (|$request:ident, $access:ident| $rules:expr; $($kind:ty),*) => {$(
        impl RequiredPermissions for $kind {
            fn required_rules(&self, $access: Access) -> Vec<Rule> {
                let $request = self;
                $rules
            }

            fn request_hash(&self) -> Option<u64> {
                None
            }
        }
    )*};
}

needs!(|range, _access| vec![read_rule(&range.key, &range.range_end)]; wire::RangeRequest);
needs!(|put, _access| write_rules(&put.key, &[], put.prev_kv); wire::PutRequest);
needs!(|delete, _access| write_rules(&delete.key, &delete.range_end, delete.prev_kv); wire::DeleteRangeRequest);
needs!(|txn, _access| txn_rules(txn); wire::TxnRequest);
// Each watch is checked when it is created.
needs!(|_requests, _access| vec![any_user_rule()]; Streaming<wire::WatchRequest>);
needs! {
    |_request, access| declared_rules(access);
    wire::CompactionRequest, wire::HashKvRequest, wire::ImportRequest, wire::MoveLeaderRequest, wire::Empty,
    wire::LeaseGrantRequest, wire::LeaseRevokeRequest, wire::LeaseKeepAliveRequest, wire::LeaseTimeToLiveRequest,
    wire::MemberAddRequest, wire::MemberRequest, wire::MemberUpdateRequest, wire::MemberListRequest
}
