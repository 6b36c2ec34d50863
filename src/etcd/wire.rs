//! etcd's messages, generated from `proto/`, and the paths of its calls.

pub use self::generated::{authpb::*, etcdserverpb::*, mvccpb::*, v3electionpb::*, v3lockpb::*};

/// The protos as an encoded `FileDescriptorSet`, for the JSON gateway.
pub const FILE_DESCRIPTORS: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/descriptors.bin"));

#[allow(missing_docs, unreachable_pub, clippy::all, clippy::allow_attributes_without_reason, reason = "generated")]
mod generated {
    pub mod authpb {
        tonic::include_proto!("authpb");
    }
    pub mod etcdserverpb {
        tonic::include_proto!("etcdserverpb");
    }
    pub mod mvccpb {
        tonic::include_proto!("mvccpb");
    }
    pub mod v3electionpb {
        tonic::include_proto!("v3electionpb");
    }
    pub mod v3lockpb {
        tonic::include_proto!("v3lockpb");
    }
}

macro_rules! paths {
    ($($name:ident $grpc:literal $gateway:literal)*) => {
        /// The gRPC path of each call.
        pub mod path {
            $(#[doc = $grpc] pub const $name: &str = $grpc;)*
        }

        /// The path of each call at the JSON gateway, after `/v3/`; and its gRPC path.
        pub const GATEWAY: &[(&str, &str)] = &[$(($gateway, $grpc)),*];
    };
}

paths! {
    RANGE "/etcdserverpb.KV/Range" "kv/range"
    RANGE_STREAM "/etcdserverpb.KV/RangeStream" "kv/rangestream"
    IMPORT "/etcdserverpb.Meshstore/Import" "meshstore/import"
    PUT "/etcdserverpb.KV/Put" "kv/put"
    DELETE_RANGE "/etcdserverpb.KV/DeleteRange" "kv/deleterange"
    TXN "/etcdserverpb.KV/Txn" "kv/txn"
    COMPACT "/etcdserverpb.KV/Compact" "kv/compaction"
    WATCH "/etcdserverpb.Watch/Watch" "watch"
    GRANT "/etcdserverpb.Lease/LeaseGrant" "lease/grant"
    REVOKE "/etcdserverpb.Lease/LeaseRevoke" "lease/revoke"
    KEEP_ALIVE "/etcdserverpb.Lease/LeaseKeepAlive" "lease/keepalive"
    TIME_TO_LIVE "/etcdserverpb.Lease/LeaseTimeToLive" "lease/timetolive"
    LEASES "/etcdserverpb.Lease/LeaseLeases" "lease/leases"
    MEMBER_ADD "/etcdserverpb.Cluster/MemberAdd" "cluster/member/add"
    MEMBER_REMOVE "/etcdserverpb.Cluster/MemberRemove" "cluster/member/remove"
    MEMBER_UPDATE "/etcdserverpb.Cluster/MemberUpdate" "cluster/member/update"
    MEMBER_LIST "/etcdserverpb.Cluster/MemberList" "cluster/member/list"
    MEMBER_PROMOTE "/etcdserverpb.Cluster/MemberPromote" "cluster/member/promote"
    ALARM "/etcdserverpb.Maintenance/Alarm" "maintenance/alarm"
    STATUS "/etcdserverpb.Maintenance/Status" "maintenance/status"
    DEFRAGMENT "/etcdserverpb.Maintenance/Defragment" "maintenance/defragment"
    HASH "/etcdserverpb.Maintenance/Hash" "maintenance/hash"
    HASH_KV "/etcdserverpb.Maintenance/HashKV" "maintenance/hashkv"
    MOVE_LEADER "/etcdserverpb.Maintenance/MoveLeader" "maintenance/transfer-leadership"
    SNAPSHOT "/etcdserverpb.Maintenance/Snapshot" "maintenance/snapshot"
    AUTH_STATUS "/etcdserverpb.Auth/AuthStatus" "auth/status"
    AUTH_DISABLE "/etcdserverpb.Auth/AuthDisable" "auth/disable"
    AUTHENTICATE "/etcdserverpb.Auth/Authenticate" "auth/authenticate"
    AUTH_ENABLE "/etcdserverpb.Auth/AuthEnable" "auth/enable"
    USER_ADD "/etcdserverpb.Auth/UserAdd" "auth/user/add"
    USER_GET "/etcdserverpb.Auth/UserGet" "auth/user/get"
    USER_LIST "/etcdserverpb.Auth/UserList" "auth/user/list"
    USER_DELETE "/etcdserverpb.Auth/UserDelete" "auth/user/delete"
    USER_CHANGE_PASSWORD "/etcdserverpb.Auth/UserChangePassword" "auth/user/changepw"
    USER_GRANT_ROLE "/etcdserverpb.Auth/UserGrantRole" "auth/user/grant"
    USER_REVOKE_ROLE "/etcdserverpb.Auth/UserRevokeRole" "auth/user/revoke"
    ROLE_ADD "/etcdserverpb.Auth/RoleAdd" "auth/role/add"
    ROLE_GET "/etcdserverpb.Auth/RoleGet" "auth/role/get"
    ROLE_LIST "/etcdserverpb.Auth/RoleList" "auth/role/list"
    ROLE_DELETE "/etcdserverpb.Auth/RoleDelete" "auth/role/delete"
    ROLE_GRANT_PERMISSION "/etcdserverpb.Auth/RoleGrantPermission" "auth/role/grant"
    ROLE_REVOKE_PERMISSION "/etcdserverpb.Auth/RoleRevokePermission" "auth/role/revoke"
    LOCK "/v3lockpb.Lock/Lock" "lock/lock"
    UNLOCK "/v3lockpb.Lock/Unlock" "lock/unlock"
    CAMPAIGN "/v3electionpb.Election/Campaign" "election/campaign"
    PROCLAIM "/v3electionpb.Election/Proclaim" "election/proclaim"
    LEADER "/v3electionpb.Election/Leader" "election/leader"
    OBSERVE "/v3electionpb.Election/Observe" "election/observe"
    RESIGN "/v3electionpb.Election/Resign" "election/resign"
}

/// Whether a gRPC path belongs to one of etcd's services.
pub fn is_etcd(path: &str) -> bool {
    ["/etcdserverpb.", "/v3lockpb.", "/v3electionpb."].iter().any(|package| path.starts_with(package))
}

impl From<RangeRequest> for RequestOp {
    fn from(request: RangeRequest) -> Self {
        Self { request: Some(request_op::Request::RequestRange(request)) }
    }
}

impl From<PutRequest> for RequestOp {
    fn from(request: PutRequest) -> Self {
        Self { request: Some(request_op::Request::RequestPut(request)) }
    }
}

impl From<DeleteRangeRequest> for RequestOp {
    fn from(request: DeleteRangeRequest) -> Self {
        Self { request: Some(request_op::Request::RequestDeleteRange(request)) }
    }
}

impl TxnRequest {
    /// A transaction without conditions.
    pub fn always(success: Vec<RequestOp>) -> Self {
        Self { success, ..Self::default() }
    }
}
