//! Lets a test stall a node's apply.

use std::sync::atomic::{AtomicBool, Ordering::SeqCst};

use meshstore_api::model::Position;
use meshstore_core::Commit;
use meshstore_raft::state_machine::Observer;

/// An observer that stalls apply between [`Lag::begin`] and [`Lag::end`].
#[derive(Default)]
pub struct Lag(AtomicBool);

impl Lag {
    pub fn begin(&self) {
        self.0.store(true, SeqCst);
    }

    pub fn end(&self) {
        self.0.store(false, SeqCst);
    }
}

impl Observer for Lag {
    fn committed(&self, _: Position, _: &[Commit]) {}

    fn holds_up_apply(&self) -> bool {
        self.0.load(SeqCst)
    }
}
