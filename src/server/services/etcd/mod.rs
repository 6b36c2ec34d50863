//! Serves etcd's v3 API at the client address. What its calls mean for the data is in the crate `meshstore_etcd`.
//!
//! There are two parts. The handlers here ([`kv`], [`lease`], [`cluster`], [`watch`]) stand behind the same checks as all others,
//! and answer with our own errors. The [edge](crate::edges::etcd) stands in front of these checks, and behaves as clients of etcd
//! expect: it gives errors their codes and texts, waits for a leader, speaks JSON, and builds locks and elections from the other
//! calls.
//!
//! A caller needs the permissions for the namespace `etcd`, and for leases and the cluster those that our own calls need.

mod audited;
mod cluster;
mod transaction;

mod kv;
mod lease;
mod watch;

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::SeqCst},
    },
    time::Duration,
};

use meshstore_api::model::{
    document::Permission::{self, Read, Write},
    policy::{Resource, Rule, Surface},
};
use meshstore_etcd::{
    FIRST_REVISION, NAMESPACE, txn,
    wire::{self, ResponseHeader, path},
};
use meshstore_node::Node;
use meshstore_platform::{config::Config, security::Access};
use tokio::sync::RwLock;
use tonic::Streaming;

use super::handlers::Handlers;
use crate::door::{audit::Auditor, required_permissions::RequiredPermissions};

/// How long a read or a watch waits for this node to apply what it has acknowledged: several heartbeats.
const CATCH_UP_TIMEOUT: Duration = Duration::from_millis(500);

/// What the handlers of a node share, however they are reached.
#[derive(Clone, Default)]
pub struct EtcdState {
    /// Writes take it shared. One that keeps losing races takes it exclusively.
    write_lock: Arc<RwLock<()>>,
    /// The highest revision that the edge has given to a client. The answer to a forwarded write may come before this node has
    /// applied it, but a member of etcd never shows less than it has acknowledged.
    acknowledged: Arc<AtomicU64>,
    has_tls: bool,
    /// Whether the audit trail records calls on etcd's keys.
    pub(super) is_audited: bool,
}

impl EtcdState {
    /// For a node with this configuration.
    pub fn new(config: &Config) -> Self {
        Self { has_tls: config.tls.is_some(), is_audited: config.audits_etcd, ..Self::default() }
    }

    fn acknowledged(&self) -> u64 {
        self.acknowledged.load(SeqCst)
    }

    pub(crate) fn record_acknowledged(&self, revision: u64) {
        self.acknowledged.fetch_max(revision, SeqCst);
    }

    /// Waits until the node has applied what it has acknowledged, but only a moment: a node that is cut off answers anyway.
    async fn catch_up(&self, node: &Node) {
        let acknowledged = self.acknowledged();
        if acknowledged > node.revision().max(FIRST_REVISION) {
            let _ = tokio::time::timeout(CATCH_UP_TIMEOUT, node.changed_since(acknowledged - 1)).await;
        }
    }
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
    handlers.unary(path::ALARM, etcd, Etcd::alarm);
    handlers.unary(path::STATUS, etcd, Etcd::status);
    handlers.unary(path::DEFRAGMENT, etcd, Etcd::defragment);
    // `Hash` is `HashKV` without a revision in its request and its answer.
    handlers.unary(path::HASH, etcd, Etcd::hash);
    handlers.unary(path::HASH_KV, etcd, Etcd::hash);
}

/// The header of an answer that shows a revision.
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

fn keys_rule(permission: Permission) -> Rule {
    Rule { permission, resource: Resource::one(Surface::Namespaces, NAMESPACE) }
}

/// These calls have no sessions, so they need no hash of the request.
macro_rules! needs {
    ($($request:ty),*) => {$(
        impl RequiredPermissions for $request {
            fn required_rules(&self, access: Access) -> Vec<Rule> {
                match access {
                    Access::Of(permission, Surface::Namespaces) => vec![keys_rule(permission)],
                    Access::Of(permission, surface) => vec![Rule { permission, resource: Resource::all(surface) }],
                    Access::Known | Access::Each(_) | Access::Peer => vec![],
                }
            }

            fn request_hash(&self) -> Option<u64> {
                None
            }
        }
    )*};
}

needs!(wire::RangeRequest, wire::PutRequest, wire::DeleteRangeRequest, wire::CompactionRequest, wire::HashKvRequest);
needs!(wire::LeaseGrantRequest, wire::LeaseRevokeRequest, wire::LeaseKeepAliveRequest, wire::LeaseTimeToLiveRequest);
needs!(wire::MemberAddRequest, wire::MemberRequest, wire::MemberUpdateRequest, wire::MemberListRequest);
needs!(wire::MoveLeaderRequest, wire::Empty, Streaming<wire::WatchRequest>);

impl RequiredPermissions for wire::TxnRequest {
    fn required_rules(&self, _: Access) -> Vec<Rule> {
        vec![keys_rule(if txn::writes(self) { Write } else { Read })]
    }

    fn request_hash(&self) -> Option<u64> {
        None
    }
}
