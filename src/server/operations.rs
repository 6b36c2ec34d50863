//! Released paths of items that are in [`crate::execution`] and [`crate::services`].

#[doc(hidden)] // Released name.
pub use crate::execution::{Caller, Core, Decision, Done, change, made_but};

pub mod audit {
    #[doc(hidden)] // Released name.
    pub use crate::execution::audit::{Ended, Slip, Trail};
}

pub mod documents {
    #[doc(hidden)] // Released name.
    pub use crate::services::documents::operations::measured;
    #[doc(hidden)] // Released name.
    pub use crate::services::documents::operations::{
        apply_manifest, count_all, declare, delete, find_and_update, insert, may_read, replace, update,
    };
}

pub mod fair_queue {
    #[doc(hidden)] // Released name.
    pub use crate::execution::fair_queue::{Turn, Turns};
}

pub mod growth {
    #[doc(hidden)] // Released name.
    pub use crate::services::insight::size_samples::keep;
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
    pub use crate::services::lease::operations::grant;
    #[doc(hidden)] // Released name.
    pub use crate::services::lease::operations::keep_alive;
}

pub mod lock {
    #[doc(hidden)] // Released name.
    pub use crate::execution::check_fence;
    #[doc(hidden)] // Released name.
    pub use crate::services::lock::operations::acquire;
    #[doc(hidden)] // Released name.
    pub use crate::services::lock::operations::observe;
}

pub mod migrations {
    #[doc(hidden)] // Released name.
    pub use crate::services::migrations::operations::begin;
    #[doc(hidden)] // Released name.
    pub use crate::services::migrations::operations::{Begin, measured};
}

pub mod permissions {
    #[doc(hidden)] // Released name.
    pub use crate::execution::permissions::{Authority, Permit, Turn, explain, relied_on};
}

pub mod registry {
    #[doc(hidden)] // Released name.
    pub use crate::services::registry::operations::{answer, execute};
}

pub mod searches {
    #[doc(hidden)] // Released name.
    pub use crate::execution::searches::{Purpose, SHORT, Search, Searches, Waits};
}

pub mod transactions {
    #[doc(hidden)] // Released name.
    pub use crate::execution::transactions::{Home, Inside, Options, Place, Transactions};
}

pub mod watch {
    #[doc(hidden)] // Released name.
    pub use crate::services::watch::operations::Watch;
}
