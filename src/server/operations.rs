//! Released paths of items that are in [`crate::execution`] and [`crate::services`].

#[doc(hidden)] // Released name.
pub use crate::execution::{Caller, Core, Decision, Done, change, result_lost as made_but};

pub mod audit {
    #[doc(hidden)] // Released name.
    pub use crate::execution::audit::{CallResult as Ended, PendingEntry as Slip, Trail};
}

pub mod documents {
    #[doc(hidden)] // Released name.
    pub use crate::compat::documents::*;
    #[doc(hidden)] // Released name.
    pub use crate::services::documents::operations::with_sizes as measured;
}

pub mod fair_queue {
    #[doc(hidden)] // Released name.
    pub use crate::execution::fair_queue::{FairQueue as Turns, Turn};
}

pub mod growth {
    #[doc(hidden)] // Released name.
    pub use crate::services::insight::size_samples::run as keep;
}

pub mod kv {
    #[doc(hidden)] // Released name.
    pub use crate::services::kv::{
        compat::*,
        operations::{clear, delete_namespace, modify_namespace, with_sizes as measured},
    };
}

pub mod lease {
    #[doc(hidden)] // Released name.
    pub use crate::compat::lease::*;
    #[doc(hidden)] // Released name.
    pub use crate::services::lease::operations::keep_alive;
}

pub mod lock {
    #[doc(hidden)] // Released name.
    pub use crate::compat::lock::*;
    #[doc(hidden)] // Released name.
    pub use crate::execution::check_fence;
    #[doc(hidden)] // Released name.
    pub use crate::services::lock::operations::acquire;
}

pub mod migrations {
    #[doc(hidden)] // Released name.
    pub use crate::compat::migrations::*;
    #[doc(hidden)] // Released name.
    pub use crate::services::migrations::operations::{Begin, with_sizes as measured};
}

pub mod permissions {
    #[doc(hidden)] // Released name.
    pub use crate::execution::permissions::{Authority, Permit, Turn, explain, proposal_permit as relied_on};
}

pub mod registry {
    #[doc(hidden)] // Released name.
    pub use crate::services::registry::operations::{answer, execute};
}

pub mod searches {
    #[doc(hidden)] // Released name.
    pub use crate::execution::searches::{CancelOnDrop as Waits, Purpose, SHORT, Search, Searches};
}

pub mod transactions {
    #[doc(hidden)] // Released name.
    pub use crate::execution::transactions::{
        Options, Target as Place, TransactionCall, TransactionHost, Transactions,
    };
}

pub mod watch {
    #[doc(hidden)] // Released name.
    pub use crate::services::watch::operations::Watch;
}
