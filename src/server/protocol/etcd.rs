//! The methods of etcd's API that a node serves, their descriptors, and etcd's limit on the size of a request.

use std::sync::LazyLock;

use meshstore_api::{
    Error, limits,
    model::{
        document::Permission::{Admin, Read, Write},
        policy::Surface,
    },
    proto::json::reflect::DescriptorPool,
};
use meshstore_etcd::{
    errors::TOO_LARGE,
    wire::{self, path},
};
use meshstore_platform::security::Access;
use tonic::Status;

use super::methods::Method;

/// The calls that have handlers.
pub(crate) static METHODS: &[Method] = &[
    on_any_node(path::RANGE, Access::Of(Read, Surface::Namespaces)),
    on_any_node(path::RANGE_STREAM, Access::Of(Read, Surface::Namespaces)),
    at_leader(path::IMPORT, Access::Of(Write, Surface::Namespaces)),
    at_leader(path::PUT, Access::Of(Write, Surface::Namespaces)),
    at_leader(path::DELETE_RANGE, Access::Of(Write, Surface::Namespaces)),
    at_leader(path::TXN, Access::Of(Write, Surface::Namespaces)),
    at_leader(path::COMPACT, Access::Of(Write, Surface::Namespaces)),
    on_any_node(path::WATCH, Access::Of(Read, Surface::Namespaces)),
    at_leader(path::GRANT, Access::Of(Write, Surface::Leases)),
    at_leader(path::REVOKE, Access::Of(Write, Surface::Leases)),
    at_leader(path::KEEP_ALIVE, Access::Of(Write, Surface::Leases)),
    // Only the leader knows the current log time.
    at_leader(path::TIME_TO_LIVE, Access::Of(Read, Surface::Leases)),
    on_any_node(path::LEASES, Access::Of(Read, Surface::Leases)),
    on_any_node(path::MEMBER_LIST, Access::Known),
    at_leader(path::MEMBER_ADD, Access::Of(Admin, Surface::Cluster)),
    at_leader(path::MEMBER_REMOVE, Access::Of(Admin, Surface::Cluster)),
    at_leader(path::MEMBER_UPDATE, Access::Of(Admin, Surface::Cluster)),
    at_leader(path::MEMBER_PROMOTE, Access::Of(Admin, Surface::Cluster)),
    at_leader(path::MOVE_LEADER, Access::Of(Admin, Surface::Cluster)),
    on_any_node(path::SNAPSHOT, Access::Of(Admin, Surface::Cluster)),
    at_leader(path::ALARM, Access::Known),
    on_any_node(path::STATUS, Access::Known),
    on_any_node(path::DEFRAGMENT, Access::Known),
    on_any_node(path::HASH, Access::Of(Read, Surface::Namespaces)),
    on_any_node(path::HASH_KV, Access::Of(Read, Surface::Namespaces)),
    on_any_node(path::AUTH_STATUS, Access::Known),
    at_leader(path::AUTH_DISABLE, Access::Of(Admin, Surface::Policy)),
    at_leader(path::AUTH_ENABLE, Access::Of(Admin, Surface::Policy)),
    at_leader(path::USER_ADD, Access::Of(Admin, Surface::Policy)),
    on_any_node(path::USER_GET, Access::Of(Read, Surface::Policy)),
    on_any_node(path::USER_LIST, Access::Of(Read, Surface::Policy)),
    at_leader(path::USER_DELETE, Access::Of(Admin, Surface::Policy)),
    at_leader(path::USER_CHANGE_PASSWORD, Access::Of(Admin, Surface::Policy)),
    at_leader(path::USER_GRANT_ROLE, Access::Of(Admin, Surface::Policy)),
    at_leader(path::USER_REVOKE_ROLE, Access::Of(Admin, Surface::Policy)),
    at_leader(path::ROLE_ADD, Access::Of(Admin, Surface::Policy)),
    on_any_node(path::ROLE_GET, Access::Of(Read, Surface::Policy)),
    on_any_node(path::ROLE_LIST, Access::Of(Read, Surface::Policy)),
    at_leader(path::ROLE_DELETE, Access::Of(Admin, Surface::Policy)),
    at_leader(path::ROLE_GRANT_PERMISSION, Access::Of(Admin, Surface::Policy)),
    at_leader(path::ROLE_REVOKE_PERMISSION, Access::Of(Admin, Surface::Policy)),
];

const fn on_any_node(path: &'static str, access: Access) -> Method {
    Method { path, access, is_leaders: false, is_transactional: false, waits: false }
}

const fn at_leader(path: &'static str, access: Access) -> Method {
    Method { is_leaders: true, ..on_any_node(path, access) }
}

/// Empty if the descriptors cannot be read; then no call is known, which a test would show.
static DESCRIPTORS: LazyLock<DescriptorPool> =
    LazyLock::new(|| DescriptorPool::decode(wire::FILE_DESCRIPTORS).unwrap_or_default());

/// The descriptors of etcd's services and messages.
pub(crate) fn descriptors() -> &'static DescriptorPool {
    &DESCRIPTORS
}

/// Refuses a request that is longer than any setting allows.
pub(crate) fn check_request_size(bytes: usize) -> Result<(), Status> {
    check_size(bytes, limits::ETCD_REQUEST_MAX_BYTES)
}

/// Refuses a request of more than `max_bytes`, as etcd does.
pub(crate) fn check_size(bytes: usize, max_bytes: usize) -> Result<(), Status> {
    if bytes <= max_bytes { Ok(()) } else { Err(Error::from(TOO_LARGE).into()) }
}
