//! Assigns the numbers of new scopes.
//!
//! The core accepts a new scope only if its number is greater than all earlier ones. So all layers take their numbers
//! from one record. Every write that creates or drops scopes is guarded by that record, so concurrent creations take
//! effect one after the other. The leader serializes such writes ([`Write::changes_scopes`]), since otherwise all but
//! one of the concurrent ones would fail.

use meshstore_api::{
    Error, Result,
    error::Fault,
    limits,
    model::{
        Key, ScopeId, keyspace,
        transaction::{Compare, Operation, Put},
    },
};
use meshstore_core::View;
use meshstore_store::codec::{self, Kind};
use serde::{Deserialize, Serialize};

use crate::Write;

const SCOPE: ScopeId = ScopeId::new(keyspace::SCOPE_NUMBERS, keyspace::NO_SCOPE);

/// The state of the numbering. Frozen (kind `ScopeNumbers`, version 1).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct StoredNumbering {
    /// The number of the newest scope.
    last: u32,
    /// How many scopes exist.
    live: u32,
}

/// The numbering, while a transaction creates and drops scopes.
#[derive(Clone)]
pub(super) struct Scopes {
    stored: StoredNumbering,
    revision: u64,
}

impl Scopes {
    /// Reads the numbering from a view.
    pub(super) fn read(view: &View) -> Result<Self> {
        let Some(record) = view.record(&key())? else {
            return Ok(Self {
                stored: StoredNumbering { last: keyspace::FIRST_DYNAMIC_SCOPE - 1, live: 0 },
                revision: 0,
            });
        };
        let stored = codec::decode(Kind::ScopeNumbers, &record.value);
        let corrupt = |error| view.fault(Fault::bug(format!("the record {} cannot be read: {error}", key())));
        Ok(Self { stored: stored.map_err(corrupt)?, revision: record.mod_revision })
    }

    /// Assigns the number of a new scope. Errors: `Refused` if there are too many.
    pub(super) fn create(&mut self) -> Result<u32> {
        let StoredNumbering { last, live } = self.stored;
        if live >= limits::SCOPES || last == u32::MAX {
            let max = limits::SCOPES / 2;
            return Err(Error::Refused(format!(
                "there are too many namespaces, collections and indexes; at most {max} namespaces are possible; \
                 delete some first"
            )));
        }
        self.stored = StoredNumbering { last: last + 1, live: live + 1 };
        Ok(last + 1)
    }

    /// Lowers the count of live scopes by one. The caller adds the operation that drops the scope.
    pub(super) fn drop(&mut self) {
        self.stored.live = self.stored.live.saturating_sub(1);
    }

    /// A guard that fails if the numbering has changed since it was read.
    pub(super) fn guard(&self) -> Compare {
        Compare::written_at(key(), self.revision)
    }

    /// The operation that stores the numbering.
    pub(super) fn operation(&self) -> Operation {
        Operation::Put { key: key(), put: Put::value(codec::encode(Kind::ScopeNumbers, &self.stored)) }
    }
}

impl Write {
    /// Whether it creates or drops scopes, and so conflicts with every other write that does.
    pub fn changes_scopes(&self) -> bool {
        let is_numbering =
            |operation: &Operation| matches!(operation, Operation::Put { key, .. } if key.scope() == SCOPE);
        self.transaction.then.iter().any(is_numbering)
    }
}

fn key() -> Key {
    SCOPE.key(b"last")
}
