//! What the messages of each call look like, as far as the layers in front of the handlers must know it.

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

/// Refuses a message of so many bytes if it is too long.
pub(crate) type CheckLength = fn(usize) -> Result<(), Status>;

/// The messages of a call.
pub(crate) struct Shape {
    /// `None` for health, reflection and unknown calls.
    pub(crate) request: Option<MessageDescriptor>,
    pub(crate) check_length: CheckLength,
    pub(crate) streams_requests: bool,
    pub(crate) streams_answers: bool,
}

static BY_PATH: LazyLock<HashMap<String, Shape>> = LazyLock::new(|| {
    let mut shapes = HashMap::new();
    for service in json::descriptors().services().chain(etcd::descriptors().services()) {
        for method in service.methods() {
            let path = format!("/{}/{}", service.full_name(), method.name());
            let shape = Shape::new(&path, &method);
            shapes.insert(path, shape);
        }
    }
    shapes
});

/// The shape of health, reflection and unknown methods: any number of requests, and short responses.
static OTHER: Shape = Shape { request: None, check_length, streams_requests: true, streams_answers: false };

impl Shape {
    /// The shape of the call with this path.
    pub(crate) fn of(path: &str) -> &'static Self {
        BY_PATH.get(path).unwrap_or(&OTHER)
    }

    fn new(path: &str, method: &MethodDescriptor) -> Self {
        // etcd's edge makes a unary call of each message in a stream of keep-alives.
        let may_stream = path != wire::path::KEEP_ALIVE;
        Self {
            request: Some(method.input()),
            check_length: if wire::is_etcd(path) { etcd::check_length } else { check_length },
            streams_requests: may_stream && method.is_client_streaming(),
            streams_answers: may_stream && method.is_server_streaming(),
        }
    }
}

fn check_length(bytes: usize) -> Result<(), Status> {
    check_size("request", bytes)
}

/// Refuses a request or an answer that is longer than gRPC carries here.
pub(crate) fn check_size(what: &str, bytes: usize) -> Result<(), Status> {
    let max = limits::CLIENT_DECODE_BYTES;
    if bytes <= max {
        return Ok(());
    }
    Err(Status::out_of_range(format!("the {what} has {bytes} bytes; at most {max} are allowed")))
}
