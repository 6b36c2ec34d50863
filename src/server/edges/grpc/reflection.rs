//! gRPC's reflection service, which lists the services for tools such as `grpcurl`. Services between nodes are left out.

use meshstore_api::{error::Fault, proto::FILE_DESCRIPTORS};
use tonic_reflection::server::{Builder, Error, v1, v1alpha};

use crate::protocol::methods;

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
