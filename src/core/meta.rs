//! The part of the state that is not stored as pairs. Checkpoints carry it, and the state hash covers it.

use std::collections::BTreeMap;

use bytes::Bytes;
use meshstore_api::{
    error::Fault,
    model::{ScopeId, keyspace},
};
use meshstore_store::codec::{self, Kind};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_128;

use crate::{
    constants::APPLY_VERSION,
    scope::{self, Scope},
    session::{Session, Sessions},
};

/// Everything that apply keeps in addition to the stored pairs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Meta {
    /// The apply version in force; see [`crate::constants`].
    pub apply_version: u32,
    /// Grows by one with every transaction that changed something.
    pub revision: u64,
    /// Log time in milliseconds. It never goes back, and does not advance while there is no leader.
    pub log_time_ms: u64,
    /// The highest number of any scope created so far. Numbers are never reused.
    pub last_scope: u32,
    /// All scopes that were created, and the permanent ones that hold data.
    pub scopes: BTreeMap<ScopeId, Scope>,
    /// The number of references from records of one scope to records of another. A scope cannot be dropped while others refer to
    /// it.
    pub links: BTreeMap<(ScopeId, ScopeId), u64>,
    /// All sessions.
    pub sessions: Sessions,
}

impl Default for Meta {
    fn default() -> Self {
        Self {
            apply_version: APPLY_VERSION,
            revision: 0,
            log_time_ms: 0,
            last_scope: keyspace::FIRST_DYNAMIC_SCOPE - 1,
            scopes: BTreeMap::new(),
            links: BTreeMap::new(),
            sessions: Sessions::default(),
        }
    }
}

#[derive(Serialize, Deserialize)]
struct MetaV1 {
    apply_version: u32,
    revision: u64,
    log_time_ms: u64,
    last_scope: u32,
    scopes: BTreeMap<ScopeId, Scope>,
    links: BTreeMap<(ScopeId, ScopeId), u64>,
    sessions: BTreeMap<u64, Session>,
}

impl Meta {
    /// Encodes the persisted form.
    pub fn encode(&self) -> Bytes {
        codec::encode(Kind::Meta, &self.to_v1())
    }

    /// Decodes the persisted form.
    pub fn decode(bytes: &[u8]) -> Result<Self, Fault> {
        let meta: MetaV1 = codec::decode(Kind::Meta, bytes)
            .map_err(|error| Fault::new(format!("the state of a checkpoint cannot be read: {error}")))?;
        if meta.apply_version > APPLY_VERSION {
            return Err(unknown_version(meta.apply_version));
        }
        Ok(Self {
            apply_version: meta.apply_version,
            revision: meta.revision,
            log_time_ms: meta.log_time_ms,
            last_scope: meta.last_scope,
            scopes: meta.scopes,
            links: meta.links,
            sessions: Sessions::from_all(meta.sessions),
        })
    }

    fn to_v1(&self) -> MetaV1 {
        MetaV1 {
            apply_version: self.apply_version,
            revision: self.revision,
            log_time_ms: self.log_time_ms,
            last_scope: self.last_scope,
            scopes: self.scopes.clone(),
            links: self.links.clone(),
            sessions: self.sessions.all().clone(),
        }
    }

    /// The hash of the whole state. If it differs between two replicas at the same log index, they have diverged. Records are
    /// covered through the accounts of their scopes. The time it takes is proportional to the number of sessions.
    pub fn state_hash(&self) -> u128 {
        xxh3_128(&codec::encode_payload(&self.to_v1()))
    }

    /// Whether a scope exists.
    pub fn is_live(&self, scope: ScopeId) -> bool {
        scope::is_permanent(scope) || self.scopes.contains_key(&scope)
    }

    /// The revision at which permissions last changed. Each proposal carries the security revision against which it was
    /// authorized.
    pub fn security_revision(&self) -> u64 {
        self.scopes
            .get(&ScopeId::new(keyspace::SECURITY, keyspace::NO_SCOPE))
            .map_or(0, |scope| scope.account.last_revision)
    }
}

/// The fault of a node whose binary is too old for the log.
pub fn unknown_version(version: u32) -> Fault {
    Fault::new(format!(
        "the log needs apply version {version}, but this program supports only up to {APPLY_VERSION}: run a newer \
         meshstore on this node"
    ))
}
