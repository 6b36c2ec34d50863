//! The released paths of `meshstore_server::operations`. They are internal, so this list does not grow.

pub use meshstore_server::operations::{Caller, Core, Decision, Done, change, made_but};

pub use crate::operations::{kv as storage, permissions as policy};

pub mod audit {
    pub use meshstore_server::operations::audit::{Ended, Slip, Trail};
}

pub mod documents {
    pub use meshstore_server::operations::documents::{
        apply_manifest, count_all, declare, delete, find_and_update, insert, may_read, measured, replace, update,
    };
}

pub mod fair_queue {
    pub use meshstore_server::operations::fair_queue::{Turn, Turns};
}

pub mod growth {
    pub use meshstore_server::operations::growth::keep;
}

pub mod kv {
    pub use meshstore_server::operations::kv::{
        Freshness, clear, count, create_index, create_namespace, delete, delete_namespace, drop_index, measured,
        modify_namespace, restore, set, set_attributes, show_namespace, status, swap_namespaces,
    };
}

pub mod lease {
    pub use meshstore_server::operations::lease::{grant, keep_alive};
}

pub mod lock {
    pub use meshstore_server::operations::lock::{acquire, check_fence, observe};
}

pub mod migrations {
    pub use meshstore_server::operations::migrations::{Begin, begin, measured};
}

pub mod permissions {
    pub use meshstore_server::operations::permissions::{Authority, Permit, Turn, explain, relied_on};
}

pub mod registry {
    pub use meshstore_server::operations::registry::{answer, execute};
}

pub mod searches {
    pub use meshstore_server::operations::searches::{Purpose, SHORT, Search, Searches, Waits};
}

pub mod transactions {
    pub use meshstore_server::operations::transactions::{
        Options, Place, TransactionCall as Inside, TransactionHost as Home, Transactions,
    };
}

pub mod watch {
    pub use meshstore_server::operations::watch::Watch;
}
