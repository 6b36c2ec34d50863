//! Implements each generated trait with nothing but its stream types. So no method is required, and no type is added or removed.

#![allow(dead_code, reason = "that it compiles is the test")]

use meshstore::{
    proto::{storage_service::StorageService, v1},
    rpc::handlers,
};
use tonic::codegen::BoxStream;

struct Mock;

impl StorageService for Mock {}
impl v1::audit_server::Audit for Mock {}
impl v1::broker_server::Broker for Mock {}
impl v1::calls_server::Calls for Mock {
    type MultiplexStream = BoxStream<v1::MultiplexResponse>;
}
impl v1::cluster_server::Cluster for Mock {
    type BackupStream = BoxStream<v1::BackupPart>;
}
impl v1::consensus_log_server::ConsensusLog for Mock {}
impl v1::erasure_server::Erasure for Mock {}
impl v1::history_server::History for Mock {}
impl v1::insight_server::Insight for Mock {}
impl v1::lease_server::Lease for Mock {}
impl v1::lock_server::Lock for Mock {}
impl v1::mailbox_server::Mailbox for Mock {}
impl v1::mesh_server::Mesh for Mock {
    type ReadLargeMessageStream = BoxStream<v1::ReadLargeMessageResponse>;
}
impl v1::migrations_server::Migrations for Mock {}
impl v1::peer_server::Peer for Mock {
    type ReplicateStream = BoxStream<v1::AppendResponse>;
    type FetchSnapshotStream = BoxStream<v1::SnapshotChunk>;
    type KeepsFollowingStream = BoxStream<v1::FollowsResponse>;
}
impl v1::policy_server::Policy for Mock {}
impl v1::presence_server::Presence for Mock {}
impl v1::registry_server::Registry for Mock {}
impl v1::session_server::Session for Mock {}
impl v1::storage_server::Storage for Mock {}
impl v1::topology_server::Topology for Mock {}
impl v1::watch_server::Watch for Mock {
    type WatchStream = BoxStream<v1::WatchResponse>;
}
impl handlers::Audit for Mock {}
impl handlers::Broker for Mock {}
impl handlers::Cluster for Mock {}
impl handlers::ConsensusLog for Mock {}
impl handlers::Erasure for Mock {}
impl handlers::History for Mock {}
impl handlers::Insight for Mock {}
impl handlers::Lease for Mock {}
impl handlers::Lock for Mock {}
impl handlers::Mailbox for Mock {}
impl handlers::Mesh for Mock {}
impl handlers::Migrations for Mock {}
impl handlers::Policy for Mock {}
impl handlers::Presence for Mock {}
impl handlers::Registry for Mock {}
impl handlers::Session for Mock {}
impl handlers::Storage for Mock {}
impl handlers::Topology for Mock {}
impl handlers::Watch for Mock {}
