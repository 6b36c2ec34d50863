//! The option `strict_namespaces`: a missing namespace is `NotFound` instead of empty.
//!
//! The option is client-side, so it works with nodes of every release. A call that has found nothing, and so has changed
//! nothing, is followed by `ShowNamespace`, whose error replaces its result. Calls that find something cost no extra request.
//! Only `CreateIndex` is checked in advance, since it would create the namespace.

use std::{any::Any, pin::Pin};

use bytes::Bytes;
use meshstore_api::{
    Error, Result,
    model::{ReadMode, kind, kv::DEFAULT_NAMESPACE},
    proto::{storage_service::StorageRequest, v1},
};
use prost::Message;

use crate::{Client, transport::endpoints::Preference};

/// When and how to check that the namespace of one call exists.
#[derive(Debug)]
pub struct NamespaceCheck {
    /// The gRPC path of the call.
    path: &'static str,
    lookup: v1::ShowNamespaceRequest,
}

impl NamespaceCheck {
    fn new(path: &'static str, namespace: &str, read: Option<v1::ReadOptions>) -> Option<Self> {
        let always_exists = namespace.is_empty() || namespace == DEFAULT_NAMESPACE;
        (!always_exists).then(|| Self { path, lookup: v1::ShowNamespaceRequest { read, name: namespace.into() } })
    }

    /// The request that fails with `NotFound` if the namespace is missing.
    pub fn lookup(&self) -> v1::ShowNamespaceRequest {
        self.lookup.clone()
    }

    /// Whether the lookup must precede the call.
    pub fn is_needed_before(&self) -> bool {
        self.path == v1::CreateIndexRequest::PATH
    }

    /// Whether a missing namespace would explain the outcome of the call. A response may be typed, or encoded as `Bytes`.
    pub fn is_needed_after<T: Any>(&self, outcome: &Result<T>) -> bool {
        match outcome {
            Ok(response) => self.is_empty(response),
            Err(error) => matches!(error, Error::NotFound { kind: kind::VALUE, .. } | Error::ConditionFailed(_)),
        }
    }
}

/// The read options of a lookup, by the kind of its call.
macro_rules! lookup_options {
    (read, $request:ident) => {
        $request.read
    };
    (page, $request:ident) => {{
        // Later pages are read at the revision of the first, at which the namespace existed.
        if !$request.cursor.is_empty() {
            return None;
        }
        $request.read
    }};
    (write, $request:ident) => {
        Some(ReadMode::Linearizable.into())
    };
}

/// Declares the calls that are checked. A call that succeeds on a missing namespace also has a predicate that
/// recognizes its empty response.
macro_rules! checked_calls {
    ($($kind:ident $request:ident $(=> |$name:ident: $response:ident| $is_empty:expr)?;)*) => {
        impl NamespaceCheck {
            /// The check for a request of the service `Storage`, if it needs one.
            pub fn of(request: &dyn Any) -> Option<Self> {
                $(if let Some(request) = request.downcast_ref::<v1::$request>() {
                    return Self::new(v1::$request::PATH, &request.namespace, lookup_options!($kind, request));
                })*
                None
            }

            /// Like [`of`](Self::of). A request that cannot be decoded is left for the node to refuse.
            pub(crate) fn of_encoded(path: &str, request: &[u8]) -> Option<Self> {
                match path {
                    $(v1::$request::PATH => Self::of(&v1::$request::decode(request).ok()?),)*
                    _ => None,
                }
            }

            fn is_empty(&self, response: &dyn Any) -> bool {
                match self.path {
                    $($(v1::$request::PATH => satisfies(response, |$name: &v1::$response| $is_empty),)?)*
                    _ => false,
                }
            }
        }
    };
}

checked_calls! {
    read StorageGetRequest;
    read GetMetadataRequest;
    read StorageHistoryRequest;
    read StorageHasRequest => |response: StorageHasResponse| !response.exists;
    read StorageGetManyRequest => |response: StorageGetManyResponse| response.entries.is_empty();
    read StorageCountRequest => |response: StorageCountResponse| response.count == 0;
    read ListIndexesRequest => |response: ListIndexesResponse| response.indexes.is_empty();
    page StorageListRequest => |response: StorageListResponse| response.keys.is_empty();
    page StorageQueryRequest => |response: StorageQueryResponse| response.entries.is_empty();
    write SetMetadataRequest;
    write StorageRestoreRequest;
    write CreateIndexRequest;
    write StorageDeleteRequest => |response: StorageDeleteResponse| !response.deleted;
    write StorageDeleteManyRequest => |response: StorageDeleteManyResponse| !response.results.iter().any(|key| key.deleted);
}

fn satisfies<M: Message + Default + 'static>(response: &dyn Any, test: fn(&M) -> bool) -> bool {
    match response.downcast_ref::<Bytes>() {
        Some(encoded) => M::decode(encoded.clone()).is_ok_and(|decoded| test(&decoded)),
        None => response.downcast_ref().is_some_and(test),
    }
}

impl Client {
    /// Looks a namespace up, with the freshness of the call that is checked. Boxed, so that callers' futures do not grow.
    pub(crate) fn require_namespace(
        &self,
        check: &NamespaceCheck,
    ) -> Pin<Box<dyn Future<Output = Result<v1::ShowNamespaceResponse>> + Send + '_>> {
        let lookup = check.lookup();
        Box::pin(async move {
            match lookup.read {
                Some(v1::ReadOptions { revision: Some(revision), .. }) => self.read_at(revision, lookup).await,
                Some(options) if options.mode.is_some() => self.read_from(Preference::Leader, options, lookup).await,
                _ => self.read(lookup).await,
            }
        })
    }
}
