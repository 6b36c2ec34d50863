//! The replicated state of an [erasure](crate::erasure), which the layers read: its record, and the floor of each scope.
//!
//! If the history of a scope is erased, its [`floor`] makes reads at earlier revisions fail. Such reads would otherwise
//! report that the data did not exist.

use bytes::Bytes;
use meshstore_api::{
    Result,
    error::Fault,
    model::{
        Key, Record, ScopeId, keyspace,
        transaction::{Compare, Operation, Put, Relation, Transaction},
    },
};
use meshstore_core::View;
use meshstore_store::codec::{self, Kind};
use serde::{Deserialize, Serialize};

use crate::Write;

const SCOPE: ScopeId = ScopeId::new(keyspace::ERASURE, keyspace::NO_SCOPE);
const LAST: &[u8] = b"last";
const FLOOR_PREFIX: &[u8] = b"floor/";
const MESH_PREFIX: &[u8] = b"mesh/";
const NODE_PREFIX: &[u8] = b"node/";

/// Replaces the stored reason why a migration or an index build failed, which may quote ids and values.
pub(crate) const ERASED_REASON: &str = "the reason was erased; try again to see it";

/// The stage of an erasure. Frozen: new variants need a successor type.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Stage {
    /// Rewrites documents that still store what a migration has removed.
    Documents,
    /// Compacts histories.
    Histories,
    /// Drops the older versions that namespaces keep.
    Versions,
    /// Drops traces that deleted records have left in other scopes, such as their expiry entries, or their keys in
    /// cursors.
    Orphans,
    /// Compacts the history of the topology.
    Topology,
    /// Deletes the contents of large messages that are gone.
    Messages,
    /// Deletes the audit trail, if that was requested.
    Audit,
    /// Clears the outcomes cached in sessions, which may contain keys and values.
    Sessions,
    /// The state is clean, and each node rewrites its files.
    Files,
}

impl Stage {
    fn next(self) -> Self {
        match self {
            Self::Documents => Self::Histories,
            Self::Histories => Self::Versions,
            Self::Versions => Self::Orphans,
            Self::Orphans => Self::Topology,
            Self::Topology => Self::Messages,
            Self::Messages => Self::Audit,
            Self::Audit => Self::Sessions,
            Self::Sessions | Self::Files => Self::Files,
        }
    }

    /// A description of the stage that reveals no user data.
    pub fn describe(self) -> &'static str {
        match self {
            Self::Documents => "looking for fields that migrations have removed",
            Self::Histories => "compacting histories",
            Self::Versions => "dropping older versions of values",
            Self::Orphans => "removing the keys and names that deleted data has left elsewhere",
            Self::Topology => "compacting the history of the topology",
            Self::Messages => "removing the contents of deleted messages",
            Self::Audit => "deleting the audit trail",
            Self::Sessions => "forgetting the results that sessions keep",
            Self::Files => "rewriting the files of the nodes",
        }
    }
}

/// The request for an erasure. Frozen.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Order {
    /// The principal that requested it.
    pub by: String,
    /// The targets that keep their history. Each is a history target, `topology` or `audit`.
    pub keep: Vec<String>,
    /// Whether the audit trail is deleted, too.
    pub audit: bool,
}

/// When an erasure began. Frozen.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Begun {
    /// Its revision.
    pub revision: u64,
    /// Milliseconds since 1970.
    pub at_ms: u64,
}

/// Frozen (kind `Erasure`, version 1).
#[derive(Clone, Debug, Serialize, Deserialize)]
struct StoredErasure {
    order: Order,
    /// The scopes of [`Order::keep`].
    kept_scopes: Vec<ScopeId>,
    stage: Stage,
    /// `None` if the erasure began with the write of this record.
    begun: Option<Begun>,
    /// History up to this revision is dropped. It is set after [`Stage::Documents`], whose writes create history, too.
    until: u64,
}

impl StoredErasure {
    fn put(&self) -> Operation {
        Operation::Put { key: SCOPE.key(LAST), put: Put::value(codec::encode(Kind::Erasure, self)) }
    }
}

/// An erasure, as of one view.
#[derive(Clone, Debug)]
pub struct Erasure {
    stored: StoredErasure,
    record: Record,
}

impl Erasure {
    /// Replaces the last erasure with a new one in its first stage.
    pub(crate) fn begin(order: Order, kept_scopes: Vec<ScopeId>) -> Write {
        let stored = StoredErasure { order, kept_scopes, stage: Stage::Documents, begun: None, until: 0 };
        Write::always(vec![stored.put()])
    }

    /// The last erasure; `None` if there has been none.
    pub fn last(view: &View) -> Result<Option<Self>> {
        let Some(record) = view.record(&SCOPE.key(LAST))? else { return Ok(None) };
        let stored = codec::decode(Kind::Erasure, &record.value)
            .map_err(|error| view.fault(Fault::bug(format!("the erasure cannot be read: {error}"))))?;
        Ok(Some(Self { stored, record }))
    }

    /// The request that started it.
    pub fn order(&self) -> &Order {
        &self.stored.order
    }

    /// When it began.
    pub fn begun(&self) -> Begun {
        self.stored.begun.unwrap_or(Begun { revision: self.record.mod_revision, at_ms: self.record.updated_at_ms })
    }

    /// Its current stage.
    pub fn stage(&self) -> Stage {
        self.stored.stage
    }

    /// The first revision whose state contains no erased data; `None` if it is not reached yet.
    pub fn clean_revision(&self) -> Option<u64> {
        (self.stage() == Stage::Files).then_some(self.record.mod_revision)
    }

    /// The revision up to which history is dropped.
    pub fn until(&self) -> u64 {
        self.stored.until
    }

    /// The revision at which its stage began.
    pub(crate) fn stage_revision(&self) -> u64 {
        self.record.mod_revision
    }

    pub(crate) fn retains(&self, scope: ScopeId) -> bool {
        self.stored.kept_scopes.contains(&scope)
    }

    /// Moves on to the next stage. `view` must show that the current one is done.
    pub fn advance(&self, view: &View) -> Write {
        let until = if self.stage() == Stage::Documents { view.revision() } else { self.until() };
        let next =
            StoredErasure { stage: self.stage().next(), begun: Some(self.begun()), until, ..self.stored.clone() };
        Write::guarded(vec![self.guard()], vec![next.put()])
    }

    pub(crate) fn guard(&self) -> Compare {
        Compare::written_at(SCOPE.key(LAST), self.record.mod_revision)
    }

    /// Whether a node has rewritten its files for this erasure.
    pub fn is_done_on(&self, view: &View, node: u64) -> Result<bool> {
        let rewritten = read_revision(view, &node_key(node))?;
        Ok(self.clean_revision().is_some_and(|clean| rewritten >= clean))
    }
}

/// Records that a node has no file from before a revision, unless a later revision is already recorded.
pub fn note_rewritten(node: u64, revision: u64) -> Transaction {
    let is_noted =
        Compare::Value { key: node_key(node), relation: Relation::GreaterOrEqual, to: encode_revision(revision) };
    Transaction { compares: vec![is_noted], then: vec![], otherwise: vec![put_revision(node_key(node), revision)] }
}

fn node_key(node: u64) -> Key {
    SCOPE.key(&[NODE_PREFIX, &node.to_be_bytes()].concat())
}

/// The revision before which the history of a scope is erased; 0 if none of it is.
pub(crate) fn floor(view: &View, scope: ScopeId) -> Result<u64> {
    read_revision(view, &floor_key(scope))
}

pub(crate) fn put_floor(scope: ScopeId, revision: u64) -> Operation {
    put_revision(floor_key(scope), revision)
}

fn floor_key(scope: ScopeId) -> Key {
    SCOPE.key(&[FLOOR_PREFIX, &scope.prefix()].concat())
}

/// The key that stores the revision of a mesh's last change, in case compaction has removed that change from the
/// history.
pub(crate) fn last_change_key(mesh_id: &str) -> Key {
    SCOPE.key(&[MESH_PREFIX, mesh_id.as_bytes()].concat())
}

fn encode_revision(revision: u64) -> Bytes {
    Bytes::copy_from_slice(&revision.to_be_bytes())
}

pub(crate) fn put_revision(key: Key, revision: u64) -> Operation {
    Operation::Put { key, put: Put::value(encode_revision(revision)) }
}

pub(crate) fn read_revision(view: &View, key: &Key) -> Result<u64> {
    let Some(record) = view.record(key)? else { return Ok(0) };
    let bytes = record.value.as_ref().try_into();
    bytes.map(u64::from_be_bytes).map_err(|_| view.fault(Fault::bug(format!("{key} is not a revision"))))
}

/// The result of one step of a stage. A stage advances only past data that it has seen to be clean, so a lost proposal is retried.
pub(crate) enum Progress {
    /// These guards and operations must be proposed.
    Write(Vec<Compare>, Vec<Operation>),
    /// Nothing to write, but there is more to scan.
    More,
    /// The stage is waiting for something else to finish.
    Wait,
    /// The stage is complete.
    Done,
}
