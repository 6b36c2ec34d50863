//! The native module of the npm package: stores and watches that take and return encoded protobuf messages.
//!
//! The package builds the same messages for every backend, so this module needs only one kind of call. A cluster gets the
//! bytes as they are, through the Rust client; a store in this process passes them to the same handlers as a node.
//!
//! An error of the store is a value here, a [`Refusal`], which the package turns into an exception of the right class. Nothing
//! here keeps the process alive, except a pending call.

mod control;
#[cfg_attr(not(all(unix, feature = "embedded")), path = "no_embedded.rs")]
mod embedded;
mod open;
mod watch;

use std::sync::{Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use meshstore_api::{Error, Result, error::Cause, proto::status_from_error, telemetry};
use napi::{
    Env,
    bindgen_prelude::{Buffer, Either, PromiseRaw},
};
use napi_derive::napi;

use self::open::Backend;
pub use self::{
    control::CallControl,
    open::{Settings, open},
    watch::Watcher,
};

/// An error of the store, in the form in which a node sends it.
#[napi(object)]
pub struct Refusal {
    /// The human-readable message.
    pub message: String,
    /// An encoded `google.rpc.Status`.
    pub status: Buffer,
}

/// An open store.
#[napi]
pub struct Store {
    /// `None` once the store is closed, so that its files and memory do not wait for the garbage collector.
    backend: Mutex<Option<Backend>>,
}

#[napi]
impl Store {
    /// Makes a unary call, in a transaction and within the caller's span if these are given.
    #[napi]
    #[allow(clippy::too_many_arguments, reason = "an object of options would be read member by member, in every call")]
    pub fn call<'env>(
        &self,
        env: &'env Env,
        path: String,
        request: &[u8],
        transaction: Option<String>,
        traceparent: Option<String>,
        tracestate: Option<String>,
        control: Option<&CallControl>,
    ) -> napi::Result<PromiseRaw<'env, Either<Buffer, Refusal>>> {
        let backend = self.backend();
        let request = Bytes::copy_from_slice(request);
        let control = control.cloned().unwrap_or_default();
        let call = |backend: Backend| async move { backend.call(&path, request, transaction.as_deref()).await };
        let response = async move { control.run(backend?, call).await };
        let response = telemetry::within_headers(traceparent.as_deref(), tracestate.as_deref(), response);
        env.spawn_future(async move { Ok(value_or_refusal(response.await.map(Buffer::from))) })
    }

    /// Prepares a watch from an encoded `WatchRequest`.
    #[napi]
    pub fn watch(&self, request: &[u8]) -> Either<Watcher, Refusal> {
        let watching = self.backend().and_then(|backend| backend.watch(Bytes::copy_from_slice(request)));
        value_or_refusal(watching.map(Watcher::new))
    }

    /// Closes files or the session. Later calls are refused.
    #[napi]
    pub async fn close(&self) -> Either<(), Refusal> {
        let backend = self.lock().take();
        match backend {
            Some(backend) => value_or_refusal(backend.close().await),
            None => Either::A(()),
        }
    }
}

impl Store {
    fn new(backend: Backend) -> Self {
        Self { backend: Mutex::new(Some(backend)) }
    }

    fn backend(&self) -> Result<Backend> {
        self.lock().clone().ok_or_else(|| Error::unavailable(Cause::Stopping, "the store is closed"))
    }

    fn lock(&self) -> MutexGuard<'_, Option<Backend>> {
        // A poisoned lock is safe to use: its holders only clone or take the value.
        self.backend.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Converts a result to what JavaScript gets.
fn value_or_refusal<T>(result: Result<T>) -> Either<T, Refusal> {
    match result {
        Ok(response) => Either::A(response),
        Err(error) => {
            let status = status_from_error(&error).details().to_vec().into();
            Either::B(Refusal { message: error.to_string(), status })
        }
    }
}
