//! A cluster as a backend: the [`Transport`] that sends requests through the client.

use meshstore_api::{
    Result,
    proto::{
        storage_service::{StorageRequest, StorageService},
        v1,
    },
    with_storage_calls,
};

use super::transport::Transport;
use crate::{
    Client,
    transport::{endpoints::Preference, rpc::Read},
};

/// A cluster as a [`Storage`](super::Storage). The client's settings decide how fresh reads are, how long calls may take, and
/// whether retried writes are executed only once.
#[derive(Clone, Debug)]
pub struct Remote {
    client: Client,
}

impl Remote {
    /// The cluster to which this client is connected.
    pub fn new(client: Client) -> Self {
        Self { client }
    }

    /// The client.
    pub fn client(&self) -> &Client {
        &self.client
    }
}

impl Transport for Remote {
    fn is_durable(&self) -> bool {
        true
    }

    fn remote_client(&self) -> Option<&Client> {
        Some(&self.client)
    }

    async fn call<R: StorageRequest>(&self, transaction: Option<&str>, request: R) -> Result<R::Response> {
        // `inside` returns a client whose calls carry the transaction's id.
        let transaction_client = transaction.map(|id| self.client.inside(id)).transpose()?;
        let client = transaction_client.as_ref().unwrap_or(&self.client);
        request.dispatch(Stub(client)).await
    }

    async fn open_transaction(&self, request: v1::BeginTransactionRequest) -> Result<v1::BeginTransactionResponse> {
        // Transactions do not nest: if this client is part of one, the new one begins outside of it.
        Stub(&self.client.outside()).begin_transaction(request).await
    }

    async fn commit_transaction(&self, id: &str, despite_failures: bool) -> Result<u64> {
        let written = match despite_failures {
            true => self.client.commit_interactive_despite_failures(id).await?,
            false => self.client.commit_interactive(id).await?,
        };
        Ok(written.revision)
    }

    async fn roll_back_transaction(&self, id: &str) -> Result<()> {
        self.client.rollback_interactive(id).await
    }
}

/// The client stub of the service `Storage`.
struct Stub<'a>(&'a Client);

/// Reads at the revision that `options` name, or else in the client's read mode.
async fn read<R: Read>(client: &Client, options: v1::ReadOptions, request: R) -> Result<R::Response> {
    match options.revision {
        Some(revision) => client.read_at(revision, request).await,
        None if options.keep => client.read_and_keep_snapshot(request).await,
        None => client.read(request).await,
    }
}

/// Sends a request according to its kind in `storage.proto`:
///
/// * `read`: with read options.
/// * `write`: with a sequence number of the session, by which retries are deduplicated.
/// * `repeatable`, which means idempotent (not the isolation level): unchanged, to the leader.
macro_rules! send {
    (read, $client:expr, $request:ident) => {
        read($client, $request.read.unwrap_or_default(), $request)
    };
    (write, $client:expr, $request:ident) => {
        $client.execute($request)
    };
    (repeatable, $client:expr, $request:ident) => {
        $client.call(Preference::Leader, $request)
    };
}

macro_rules! implement_stub {
    ($($kind:ident $name:ident($request:ident) -> $response:ident, $path:literal;)*) => {
        impl StorageService for Stub<'_> {$(
            fn $name(self, request: v1::$request) -> impl Future<Output = Result<v1::$response>> + Send {
                send!($kind, self.0, request)
            }
        )*}
    };
}

with_storage_calls!(implement_stub);
