//! The table of all calls and their properties. It is generated from the options in `proto/` (`options.proto`). A call that is
//! not in it is not served.

use std::{
    collections::{BTreeSet, HashMap},
    sync::LazyLock,
};

use meshstore_api::model::{document::Permission, policy::Surface};
use meshstore_platform::security::Access;

/// The properties of a call.
#[derive(Debug)]
pub struct Method {
    /// The path, for example `/meshstore.v1.Mesh/PutState`.
    pub path: &'static str,
    /// The access that it needs.
    pub access: Access,
    /// Whether only the leader can serve it.
    pub is_leaders: bool,
    /// Whether it may be part of an open transaction.
    pub is_transactional: bool,
    /// Whether it waits for an event. Then it is not logged as slow.
    pub waits: bool,
}

/// In the order of the files in `proto/`.
static METHODS: &[Method] = include!(concat!(env!("GENERATED"), "/methods.rs"));

static BY_PATH: LazyLock<HashMap<&str, &Method>> =
    LazyLock::new(|| METHODS.iter().chain(super::etcd::METHODS).map(|method| (method.path, method)).collect());

/// The stream that carries multiplexed calls.
pub(crate) const MULTIPLEX_PATH: &str = "/meshstore.v1.Calls/Multiplex";
/// The path prefix of gRPC's health service.
pub(crate) const HEALTH_PREFIX: &str = "/grpc.health.v1.Health/";

/// gRPC's reflection service, under both its names.
pub(crate) const REFLECTION: [&str; 2] = [
    "/grpc.reflection.v1.ServerReflection/ServerReflectionInfo",
    "/grpc.reflection.v1alpha.ServerReflection/ServerReflectionInfo",
];

/// The call of this path.
pub fn method(path: &str) -> Option<&'static Method> {
    BY_PATH.get(path).copied()
}

/// All calls of our own API that clients may make.
pub fn of_clients() -> impl Iterator<Item = &'static Method> {
    METHODS.iter().filter(|method| method.access != Access::Peer)
}

/// The services of the client listener, for example `meshstore.v1.Mesh`.
pub(crate) fn services() -> impl Iterator<Item = &'static str> {
    let names: BTreeSet<&str> = of_clients().filter_map(|method| method.path[1..].split('/').next()).collect();
    names.into_iter()
}

/// The access that a call needs; `None` if there is no such call.
pub fn access(path: &str) -> Option<Access> {
    if REFLECTION.contains(&path) {
        return Some(Access::Known);
    }
    method(path).map(|method| method.access)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exactly_the_peer_methods_require_peer_access() {
        for method in METHODS {
            assert_eq!(method.access == Access::Peer, method.path.starts_with("/meshstore.v1.Peer/"), "{method:?}");
        }
        assert_eq!(access("/meshstore.v1.Mesh/PutState"), Some(Access::Of(Permission::Write, Surface::State)));
        assert_eq!(access("/meshstore.v1.Mesh/DropEverything"), None);
    }

    #[test]
    fn mutating_methods_are_routed_to_the_leader() {
        // These need more than read access, because of what they reveal.
        let reads =
            ["Audit/List", "Audit/Verify", "Broker/ValidateCollection", "Cluster/Backup", "Insight/ShowQueries"]
                .into_iter()
                .chain(["Insight/ListArchives", "Insight/ReadArchive", "Cluster/Examine", "Erasure/ShowErasure"])
                .chain(["Broker/ExportDocuments"])
                // This changes only the files of the node that is called.
                .chain(["Cluster/RotateKey"]);
        // Only the leader can serve this.
        let leaders_read = "/meshstore.v1.Mailbox/ListActivity";
        let reads: Vec<String> = reads.map(|name| format!("/meshstore.v1.{name}")).collect();
        for method in of_clients() {
            let changes = match method.access {
                Access::Of(permission, _) | Access::Each(permission) => permission > Permission::Read,
                Access::Known | Access::Peer => continue,
            };
            let is_write = changes && !reads.iter().any(|read| read == method.path);
            assert_eq!(is_write || method.path == leaders_read, method.is_leaders, "{method:?}");
        }
    }
}
