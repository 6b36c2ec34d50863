//! Commits that are too large for memory, and are read from disk change by change.
//!
//! Apply leaves the changes of such a revision in a temporary file, which the node keeps among its recent changes.
//! Later they are read from the [histories](crate::history) of their scopes. A reader holds only the key at which it
//! resumes.

use std::sync::Arc;

use bytes::Bytes;
use meshstore_api::{
    Error, Result,
    error::Fault,
    model::{Key, Record, ScopeId, key},
};
use meshstore_store::{Spill, codec};

use crate::{Change, Commit, View, history::History};

/// The changes of records in one revision, wherever they are kept.
pub trait ChangedRecords {
    /// The revision.
    fn revision(&self) -> u64;

    /// Visits the changes of the records with `start <= key < end`, in order, until `visit` returns false. `view` must
    /// be of the current revision.
    ///
    /// Errors: `NoLongerCovered` if the changes were kept in a history that has since dropped them.
    fn scan(
        &self,
        view: &View,
        start: &[u8],
        end: Option<&[u8]>,
        visit: &mut dyn FnMut(Change) -> Result<bool>,
    ) -> Result<()>;

    /// The change of one record. Errors: those of [`scan`](Self::scan).
    fn find(&self, view: &View, key: &Key) -> Result<Option<Change>> {
        let mut found = None;
        self.scan(view, key.as_bytes(), Some(&key::successor(key.as_bytes())), &mut |change| {
            found = Some(change);
            Ok(false)
        })?;
        Ok(found)
    }
}

impl ChangedRecords for Commit {
    fn revision(&self) -> u64 {
        self.revision
    }

    fn scan(
        &self,
        _: &View,
        start: &[u8],
        end: Option<&[u8]>,
        visit: &mut dyn FnMut(Change) -> Result<bool>,
    ) -> Result<()> {
        let is_before = |change: &Change, bound: Option<&[u8]>| match change {
            Change::Record { key, .. } => bound.is_none_or(|bound| key.as_bytes()[..] < *bound),
            Change::ScopeDropped { .. } => false,
        };
        let first = self.changes.partition_point(|change| is_before(change, Some(start)));
        for change in self.changes.iter().skip(first).take_while(|change| is_before(change, end)) {
            if !visit(change.clone())? {
                break;
            }
        }
        Ok(())
    }
}

/// The changes of one revision, on disk.
#[derive(Clone, Debug)]
pub struct LargeCommit {
    revision: u64,
    /// The scopes in which it may have changed records, in order.
    scopes: Vec<ScopeId>,
    /// `None`: the changes are in the histories of the scopes.
    spill: Option<Arc<Spill>>,
}

impl LargeCommit {
    /// A revision whose changes are in a spill, keyed by record key and encoded by [`LargeCommit::encode`].
    pub(crate) fn spilled(revision: u64, scopes: Vec<ScopeId>, spill: Spill) -> Self {
        Self { revision, scopes, spill: Some(Arc::new(spill)) }
    }

    /// A revision whose changes are in the histories of these scopes.
    pub(crate) fn in_histories(revision: u64, scopes: Vec<ScopeId>) -> Self {
        Self { revision, scopes, spill: None }
    }

    pub(crate) fn encode(old: Option<&Record>, new: Option<&Record>) -> Bytes {
        codec::encode_payload(&(old, new)).into()
    }

    /// The scopes in which it may have changed records, in order.
    pub fn scopes(&self) -> &[ScopeId] {
        &self.scopes
    }

    /// The size of its temporary file, in bytes.
    pub fn spilled_bytes(&self) -> usize {
        self.spill.as_ref().map_or(0, |spill| spill.bytes())
    }

    /// Visits the changes of a scope, each as a commit of its own. Errors: those of [`ChangedRecords::scan`].
    pub fn for_each_in(&self, view: &View, scope: ScopeId, mut visit: impl FnMut(&Commit) -> Result<()>) -> Result<()> {
        let prefix = scope.prefix();
        self.scan(view, &prefix, key::prefix_end(&prefix).as_deref(), &mut |change| {
            visit(&Commit { revision: self.revision, changes: vec![change] }).map(|()| true)
        })
    }

    fn scan_histories(
        &self,
        view: &View,
        start: &[u8],
        end: Option<&[u8]>,
        visit: &mut dyn FnMut(Change) -> Result<bool>,
    ) -> Result<()> {
        let before = self.revision.saturating_sub(1);
        for scope in &self.scopes {
            let prefix = scope.prefix();
            let from = match start.strip_prefix(&prefix) {
                Some(name) => name,
                None if *start < prefix[..] => &[],
                None => continue,
            };
            let until = match end.map(|end| (end, end.strip_prefix(&prefix))) {
                Some((_, Some(name))) => Some(name),
                Some((end, None)) if *end < prefix[..] => break,
                _ => None,
            };
            let history = match History::of(view, *scope)? {
                Some(history) if history.start.revision <= before => history,
                shorter => {
                    let oldest = shorter.map_or(view.revision(), |history| history.start.revision);
                    return Err(Error::NoLongerCovered { revision: before, oldest });
                }
            };
            let mut wants_more = true;
            history.scan_revision(view, self.revision, from, until, |change| {
                let new = change.new_record(view)?;
                wants_more = visit(Change::Record { key: change.key, old: change.old, new })?;
                Ok(wants_more)
            })?;
            if !wants_more {
                break;
            }
        }
        Ok(())
    }
}

impl ChangedRecords for LargeCommit {
    fn revision(&self) -> u64 {
        self.revision
    }

    fn scan(
        &self,
        view: &View,
        start: &[u8],
        end: Option<&[u8]>,
        visit: &mut dyn FnMut(Change) -> Result<bool>,
    ) -> Result<()> {
        let Some(spill) = &self.spill else { return self.scan_histories(view, start, end, visit) };
        for pair in spill.range(start, end, false) {
            let (key, value) = pair.map_err(|fault| view.fault(fault))?;
            // Key and records are copied, so that an event does not keep a whole block in memory.
            let key = Key::from_bytes(Bytes::copy_from_slice(&key));
            let records = codec::decode_payload(&value.unwrap_or_default()).ok();
            let Some((key, (old, new))) = key.zip(records) else {
                return Err(view.fault(Fault::bug("a spilled change cannot be read")));
            };
            if !visit(Change::Record { key, old, new })? {
                break;
            }
        }
        Ok(())
    }
}
