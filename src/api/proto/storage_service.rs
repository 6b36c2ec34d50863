//! The gRPC service `Storage` as Rust traits, so that a request reaches its handler without being encoded.
//!
//! The client builds each request of the storage contract once, whatever the backend. [`StorageRequest::dispatch`] hands it to a
//! [`StorageService`]: either the client's connection to a cluster, or the server's handlers on a store in the same process.
//!
//! The list of calls is generated from `storage.proto` (`calls.rs`), so a new call needs no change here.

use super::v1;
use crate::{Error, Result};

include!(concat!(env!("OUT_DIR"), "/storage_calls.rs"));

/// A request of the service `Storage`.
pub trait StorageRequest: Send + 'static {
    /// The response to it.
    type Response: Send + 'static;
    /// The name of the call in error messages, for example `get_many`.
    const NAME: &'static str;
    /// The gRPC path, for example `/meshstore.v1.Storage/GetMany`.
    const PATH: &'static str;
    /// Whether the call changes stored data.
    const IS_WRITE: bool;

    /// Calls the method of `service` that takes this request.
    fn dispatch<S: StorageService>(self, service: S) -> impl Future<Output = Result<Self::Response>> + Send;
}

macro_rules! is_write {
    (write) => {
        true
    };
    ($other:ident) => {
        false
    };
}

macro_rules! define_service {
    ($($kind:ident $name:ident($request:ident) -> $response:ident, $path:literal;)*) => {
        /// Handles one call of the service `Storage`. The calls are documented in `storage.proto`. Calls that an implementation
        /// does not override are refused.
        pub trait StorageService: Send + Sized {$(
            #[doc = concat!("`", $path, "`.")]
            fn $name(self, _request: v1::$request) -> impl Future<Output = Result<v1::$response>> + Send {
                async { Err(Error::Refused(concat!("this backend does not support ", stringify!($name)).into())) }
            }
        )*}

        $(impl StorageRequest for v1::$request {
            type Response = v1::$response;
            const NAME: &'static str = stringify!($name);
            const PATH: &'static str = $path;
            const IS_WRITE: bool = is_write!($kind);

            fn dispatch<S: StorageService>(self, service: S) -> impl Future<Output = Result<v1::$response>> + Send {
                service.$name(self)
            }
        })*
    };
}

with_storage_calls!(define_service);
