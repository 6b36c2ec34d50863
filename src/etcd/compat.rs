//! Former names of methods. Each forwards to its successor.

use bytes::Bytes;
use meshstore_api::{Result, model::ScopeId};
use meshstore_core::{Commit, View};

use crate::{
    keys::{KeyRef, Keys, Span},
    watch::Watches,
    wire::KeyValue,
};

impl Span {
    /// The former name of [`new`](Self::new).
    #[deprecated(note = "use `new`")]
    pub fn of(key: &Bytes, range_end: &Bytes) -> Self {
        Self::new(key, range_end)
    }
}

impl<'v> Keys<'v> {
    /// The former name of [`new`](Self::new).
    #[deprecated(note = "use `new`")]
    pub fn of(view: &'v View) -> Result<Self> {
        Self::new(view)
    }
}

impl KeyRef<'_> {
    /// The former name of [`decode`](Self::decode).
    #[deprecated(note = "use `decode`")]
    pub fn open(&self) -> Result<KeyValue> {
        self.decode()
    }
}

impl Watches {
    /// The former name of [`dispatch`](Self::dispatch).
    #[deprecated(note = "use `dispatch`")]
    pub fn tell(&mut self, view: &View, commit: &Commit, values: &mut Option<ScopeId>) -> Result<bool> {
        self.dispatch(view, commit, values)
    }

    /// The former name of [`report_progress`](Self::report_progress).
    #[deprecated(note = "use `report_progress`")]
    pub fn report(&mut self, revision: u64) {
        self.report_progress(revision);
    }

    /// The former name of [`notify_idle`](Self::notify_idle).
    #[deprecated(note = "use `notify_idle`")]
    pub fn notify(&mut self, revision: u64) {
        self.notify_idle(revision);
    }
}
