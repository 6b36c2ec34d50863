//! gRPC's reflection service, which lists the services for tools such as `grpcurl`. Services between nodes are left out.

use std::sync::LazyLock;

use meshstore_api::{error::Fault, proto::FILE_DESCRIPTORS};
use tonic::{Status, body::Body, service::Routes};
use tonic_reflection::server::{Builder, Error, v1, v1alpha};
use tower::{ServiceExt as _, service_fn};

use crate::{middleware::dispatch::Handlers, protocol::methods};

/// Both versions of the service. Each decodes all protos and keeps them, so they are created by the first call.
static SERVICES: LazyLock<Result<Routes, Fault>> =
    LazyLock::new(|| Ok(Routes::new(service()?).add_service(v1alpha_service()?).prepare()));

/// Registers both versions of the service.
pub(crate) fn register(handlers: &mut Handlers) {
    let reflect = service_fn(|request: http::Request<Body>| async {
        match &*SERVICES {
            Ok(services) => services.clone().oneshot(request).await,
            Err(fault) => Ok(Status::internal(fault.to_string()).into_http()),
        }
    });
    for path in methods::REFLECTION {
        handlers.service(path, reflect);
    }
}

/// Creates the service. Errors: the descriptors in this build cannot be read.
pub fn service() -> Result<v1::ServerReflectionServer<impl v1::ServerReflection>, Fault> {
    builder().build_v1().map_err(unreadable)
}

/// The reflection service under its original name, which most tools use. Errors: like [`service`].
pub fn v1alpha_service() -> Result<v1alpha::ServerReflectionServer<impl v1alpha::ServerReflection>, Fault> {
    builder().build_v1alpha().map_err(unreadable)
}

fn unreadable(error: Error) -> Fault {
    Fault::bug(format!("the protos of this build cannot be read: {error}"))
}

fn builder() -> Builder<'static> {
    let builder = Builder::configure()
        .register_encoded_file_descriptor_set(FILE_DESCRIPTORS)
        .register_encoded_file_descriptor_set(tonic_health::pb::FILE_DESCRIPTOR_SET);
    let names = methods::services().chain(["grpc.health.v1.Health"]);
    names.fold(builder, |builder, service| builder.with_service_name(service))
}
