//! [`Rpc`]: all that the middleware needs to know of a gRPC method. It is looked up once for each call.

use std::{collections::HashMap, sync::LazyLock};

use meshstore_api::{
    limits,
    model::{document::Permission, presence::is_urgent_call},
    proto::json::{
        self,
        reflect::{MessageDescriptor, MethodDescriptor},
    },
};
use meshstore_etcd::wire;
use meshstore_platform::security::Access;
use tonic::Status;

use super::{
    etcd,
    methods::{self, HEALTH_PREFIX, MULTIPLEX_PATH, Method, REFLECTION},
};

/// The methods whose calls last for as long as the caller wants.
const ENDLESS: [&str; 3] = ["/meshstore.v1.Watch/Watch", MULTIPLEX_PATH, wire::path::WATCH];

/// Refuses a request of this many bytes if it exceeds the limit of its protocol.
pub(crate) type SizeCheck = fn(usize) -> Result<(), Status>;

/// A gRPC method. All methods of the health service share one instance, and so do all unknown methods.
pub(crate) struct Rpc {
    /// Its position in [`Rpc::all`], and in the tables of handlers and metrics.
    pub(crate) index: usize,
    /// [`HEALTH_PREFIX`] for the health service; empty if the method is unknown.
    pub(crate) path: String,
    /// `None` if the method has no handler of ours.
    pub(crate) method: Option<&'static Method>,
    /// `None` for the health service and for unknown methods.
    pub(crate) access: Option<Access>,
    /// `None` for health, reflection and unknown methods.
    pub(crate) request_type: Option<MessageDescriptor>,
    pub(crate) check_request_size: SizeCheck,
    pub(crate) is_client_streaming: bool,
    pub(crate) is_server_streaming: bool,
    /// Whether it returns one page of a list.
    pub(crate) is_paged: bool,
    /// Whether its calls last for as long as the caller wants.
    pub(crate) is_endless: bool,
    /// Whether its calls keep their callers alive (keep-alives, for example), and so must not queue behind other calls.
    pub(crate) is_urgent: bool,
    pub(crate) is_etcd: bool,
}

/// Sorted by path, so the unknown method comes first.
static ALL: LazyLock<Vec<Rpc>> = LazyLock::new(|| {
    let services = json::descriptors().services().chain(etcd::descriptors().services());
    let described = services.flat_map(|service| service.methods().collect::<Vec<_>>()).map(Rpc::described);
    let others = ["", HEALTH_PREFIX].into_iter().chain(REFLECTION).map(|path| Rpc::new(path.into()));
    let mut all: Vec<Rpc> = described.chain(others).collect();
    all.sort_by(|a, b| a.path.cmp(&b.path));
    all.into_iter().enumerate().map(|(index, rpc)| Rpc { index, ..rpc }).collect()
});

static UNKNOWN: LazyLock<Rpc> = LazyLock::new(|| Rpc::new(String::new()));

static BY_PATH: LazyLock<HashMap<&str, &Rpc>> =
    LazyLock::new(|| ALL.iter().map(|rpc| (rpc.path.as_str(), rpc)).collect());

impl Rpc {
    /// The method with this path.
    pub(crate) fn of(path: &str) -> &'static Self {
        let key = if path.starts_with(HEALTH_PREFIX) { HEALTH_PREFIX } else { path };
        BY_PATH.get(key).copied().unwrap_or(&UNKNOWN)
    }

    pub(crate) fn all() -> &'static [Self] {
        &ALL
    }

    /// A method without a descriptor: it may get any number of requests, and has short responses.
    fn new(path: String) -> Self {
        let is_etcd = wire::is_etcd(&path);
        Self {
            index: 0,
            method: methods::method(&path),
            access: methods::access(&path),
            request_type: None,
            check_request_size: if is_etcd { etcd::check_request_size } else { check_request_size },
            is_client_streaming: true,
            is_server_streaming: false,
            is_paged: false,
            is_endless: ENDLESS.contains(&path.as_str()),
            is_urgent: is_urgent_call(&path),
            is_etcd,
            path,
        }
    }

    fn described(descriptor: MethodDescriptor) -> Self {
        let path = format!("/{}/{}", descriptor.parent_service().full_name(), descriptor.name());
        // etcd's edge makes a unary call of each message in a stream of keep-alives.
        let may_stream = path != wire::path::KEEP_ALIVE;
        Self {
            request_type: Some(descriptor.input()),
            is_client_streaming: may_stream && descriptor.is_client_streaming(),
            is_server_streaming: may_stream && descriptor.is_server_streaming(),
            is_paged: descriptor.output().get_field_by_name("next_cursor").is_some(),
            ..Self::new(path)
        }
    }

    pub(crate) fn is_unary(&self) -> bool {
        !self.is_client_streaming && !self.is_server_streaming
    }

    pub(crate) fn is_health(&self) -> bool {
        self.path == HEALTH_PREFIX
    }

    /// Whether only the leader can serve it.
    pub(crate) fn needs_leader(&self) -> bool {
        self.method.is_some_and(|method| method.is_leaders)
    }

    /// Whether it waits for an event.
    pub(crate) fn waits(&self) -> bool {
        self.method.is_some_and(|method| method.waits)
    }

    /// Whether it needs more than read access.
    pub(crate) fn may_write(&self) -> bool {
        matches!(self.access, Some(Access::Of(permission, _) | Access::Each(permission)) if permission > Permission::Read)
    }
}

fn check_request_size(bytes: usize) -> Result<(), Status> {
    check_message_size("request", bytes)
}

/// Refuses a request or a response that exceeds the size limit of gRPC messages.
pub(crate) fn check_message_size(subject: &str, bytes: usize) -> Result<(), Status> {
    let max = limits::CLIENT_DECODE_BYTES;
    if bytes <= max {
        return Ok(());
    }
    Err(Status::out_of_range(format!("the {subject} has {bytes} bytes; at most {max} are allowed")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_method_is_found_at_its_index() {
        for method in methods::of_clients().chain(etcd::METHODS) {
            let rpc = Rpc::of(method.path);
            assert!(rpc.request_type.is_some() && rpc.method.is_some(), "{}", method.path);
            assert_eq!(Rpc::all()[rpc.index].path, method.path);
        }
        assert!(Rpc::of("/grpc.health.v1.Health/Check").is_health());
        assert_eq!(Rpc::all()[Rpc::of("/meshstore.v1.Mesh/DropEverything").index].path, "");
    }
}
