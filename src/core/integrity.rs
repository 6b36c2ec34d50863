//! The integrity check that storage runs on its files and its index: recomputes key count, bytes and hash of each scope from the
//! stored pairs, and compares them with the scope's account.

use std::{
    collections::BTreeMap,
    sync::{Mutex, PoisonError},
};

use meshstore_api::{
    error::Fault,
    model::{ScopeId, key, keyspace},
};
use meshstore_store::integrity::{Audit, Auditor, ScopeAccount};

use crate::{
    meta::Meta,
    scope::{self, Account, Delta},
    stored,
};

/// Compares pairs with the accounts in the [`Meta`] of a checkpoint.
pub struct Accounts;

impl Auditor for Accounts {
    fn begin(&self, meta: &[u8]) -> Result<Box<dyn Audit>, Fault> {
        Ok(Box::new(AccountAudit { meta: Meta::decode(meta)?, totals: Mutex::default() }))
    }
}

struct AccountAudit {
    meta: Meta,
    totals: Mutex<BTreeMap<ScopeId, Delta>>,
}

impl Audit for AccountAudit {
    fn is_live(&self, key: &[u8]) -> bool {
        key::scope_of(key).is_some_and(|scope| self.meta.is_live(scope))
    }

    fn account(&self, prefix: &[u8]) -> Option<ScopeAccount> {
        let account = self.meta.scopes.get(&key::scope_of(prefix)?).map(|scope| scope.account).unwrap_or_default();
        Some(ScopeAccount { pairs: account.count, bytes: account.bytes })
    }

    fn accounted_bytes(&self) -> Option<u64> {
        Some(self.meta.scopes.values().map(|scope| scope.account.bytes).sum())
    }

    fn count(&self, pair_key: &[u8], value: &[u8]) -> Result<(), Fault> {
        let scope = key::scope_of(pair_key).ok_or_else(|| Fault::new("a stored key is too short to have a scope"))?;
        let weight = if scope.keyspace <= keyspace::LAST_RECORD || scope.keyspace == keyspace::HISTORY {
            scope::weigh_record(pair_key, &stored::decode_copied(pair_key, value)?)
        } else {
            scope::weigh_derived(pair_key, value)
        };
        self.totals.lock().unwrap_or_else(PoisonError::into_inner).entry(scope).or_default().add(weight);
        Ok(())
    }

    fn finish(self: Box<Self>) -> Result<(), String> {
        let mut totals = self.totals.into_inner().unwrap_or_else(PoisonError::into_inner);
        for (id, scope) in &self.meta.scopes {
            let actual = Account::default().changed(&totals.remove(id).unwrap_or_default(), 0);
            let expected = Account { last_revision: 0, ..scope.account };
            if actual != expected {
                return Err(format!(
                    "scope {id} should hold {} keys, {} bytes, hash {:032x}, but holds {} keys, {} bytes, hash {:032x}",
                    expected.count, expected.bytes, expected.hash, actual.count, actual.bytes, actual.hash
                ));
            }
        }
        match totals.first_key_value() {
            Some((id, delta)) => Err(format!("scope {id} should be empty, but holds {} keys", delta.count)),
            None => Ok(()),
        }
    }
}
