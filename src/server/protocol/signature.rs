//! The signature of each gRPC method, for the middleware: the type and size limit of its request, and which sides stream.

use std::{collections::HashMap, sync::LazyLock};

use meshstore_api::{
    limits,
    proto::json::{
        self,
        reflect::{MessageDescriptor, MethodDescriptor},
    },
};
use meshstore_etcd::wire;
use tonic::Status;

use super::etcd;

/// Refuses a request of this many bytes if it exceeds the limit of its protocol.
pub(crate) type SizeCheck = fn(usize) -> Result<(), Status>;

/// What a method takes and returns.
pub(crate) struct Signature {
    /// `None` for health, reflection and unknown calls.
    pub(crate) request_type: Option<MessageDescriptor>,
    pub(crate) check_request_size: SizeCheck,
    pub(crate) is_client_streaming: bool,
    pub(crate) is_server_streaming: bool,
    /// Whether it returns one page of a list.
    pub(crate) is_paged: bool,
}

static BY_PATH: LazyLock<HashMap<String, Signature>> = LazyLock::new(|| {
    let mut signatures = HashMap::new();
    for service in json::descriptors().services().chain(etcd::descriptors().services()) {
        for method in service.methods() {
            let path = format!("/{}/{}", service.full_name(), method.name());
            let signature = Signature::new(&path, &method);
            signatures.insert(path, signature);
        }
    }
    signatures
});

/// The signature of health, reflection and unknown methods: any number of requests, and short responses.
static OTHER: Signature = Signature {
    request_type: None,
    check_request_size,
    is_client_streaming: true,
    is_server_streaming: false,
    is_paged: false,
};

impl Signature {
    /// The signature of the method with this path.
    pub(crate) fn of(path: &str) -> &'static Self {
        BY_PATH.get(path).unwrap_or(&OTHER)
    }

    fn new(path: &str, method: &MethodDescriptor) -> Self {
        // etcd's edge makes a unary call of each message in a stream of keep-alives.
        let may_stream = path != wire::path::KEEP_ALIVE;
        Self {
            request_type: Some(method.input()),
            check_request_size: if wire::is_etcd(path) { etcd::check_request_size } else { check_request_size },
            is_client_streaming: may_stream && method.is_client_streaming(),
            is_server_streaming: may_stream && method.is_server_streaming(),
            is_paged: method.output().get_field_by_name("next_cursor").is_some(),
        }
    }
}

fn check_request_size(bytes: usize) -> Result<(), Status> {
    check_message_size("request", bytes)
}

/// Refuses a request or a response that exceeds the size limit of gRPC messages.
pub(crate) fn check_message_size(what: &str, bytes: usize) -> Result<(), Status> {
    let max = limits::CLIENT_DECODE_BYTES;
    if bytes <= max {
        return Ok(());
    }
    Err(Status::out_of_range(format!("the {what} has {bytes} bytes; at most {max} are allowed")))
}
