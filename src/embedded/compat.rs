//! Superseded APIs, kept for compatibility with released versions.

use std::{ops::Deref, sync::Arc};

use meshstore_api::model::Principal;
use meshstore_server::execution::transactions::{TransactionHost, Transactions};

use crate::storage::{self, Stamps, Store};

/// A backend together with its transactions and its principal. It is superseded by [`storage::Backend`] and [`Store`].
pub trait Backend: Send + Sync + 'static {
    /// The node or local store that executes calls.
    type Core: TransactionHost + Stamps;
    /// An owned handle on the core.
    type Handle: Deref<Target = Self::Core> + Send + Sync + 'static;

    /// Borrows the core.
    fn core(&self) -> &Self::Core;
    /// Returns an owned handle on the core.
    fn handle(&self) -> Self::Handle;
    /// The open transactions.
    fn transactions(&self) -> &Transactions;
    /// The author of the writes.
    fn principal(&self) -> &Principal;
    /// Whether acknowledged writes survive the end of the process.
    fn is_durable(&self) -> bool;

    /// Converts the backend into a `Storage`. A blanket implementation would overlap with the one for every `Transport`.
    fn into_store(self) -> Store<impl storage::Backend>
    where
        Self: Sized,
    {
        Store {
            transactions: self.transactions().clone(),
            principal: self.principal().clone(),
            ..Store::from_backend(Shared(Arc::new(self)))
        }
    }
}

impl<B: storage::Backend> Backend for Store<B> {
    type Core = B::Core;
    type Handle = B::Handle;

    fn core(&self) -> &B::Core {
        self.backend.core()
    }

    fn handle(&self) -> B::Handle {
        self.backend.handle()
    }

    fn transactions(&self) -> &Transactions {
        &self.transactions
    }

    fn principal(&self) -> &Principal {
        &self.principal
    }

    fn is_durable(&self) -> bool {
        self.backend.is_durable()
    }
}

/// Adapts a [`Backend`] to the trait that supersedes it, which must be `Clone`.
struct Shared<B>(Arc<B>);

impl<B> Clone for Shared<B> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<B: Backend> storage::Backend for Shared<B> {
    type Core = B::Core;
    type Handle = B::Handle;

    fn core(&self) -> &B::Core {
        self.0.core()
    }

    fn handle(&self) -> B::Handle {
        self.0.handle()
    }

    fn is_durable(&self) -> bool {
        self.0.is_durable()
    }
}
