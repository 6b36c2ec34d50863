//! Re-exports of server internals under the paths that earlier releases published, so that programs that use them keep
//! compiling. Do not add to this list; see "Released names" in ARCHITECTURE.md.
//!
//! Many of these names are old aliases: the top-level `Kept` is `ServiceState`, for example, and `Shown` is
//! `MetricSources`. `src/server/rpc.rs` maps them to their current names.

pub use meshstore_server::compat::Services;
pub use meshstore_server::rpc::{
    Kept, deadline, forwarded_routes, members_message, multiplexed, principal_of, status_message,
};

pub use crate::rpc::{auth as gate, call_metrics as calls, load_limits as pressure, query_stats as queries};
pub use crate::server::door::{forward, trace};
pub use crate::server::edges::grpc::health;
pub use crate::server::edges::multiplex::direct;
pub use crate::server::edges::{multiplex, web};
pub use crate::server::protocol::methods;
pub use crate::server::services::handlers;

pub mod auth {
    pub use meshstore_server::rpc::auth::{Authenticate, Authorise, Gate, Gated};
}

pub mod authority_header {
    pub use meshstore_server::rpc::authority_header::understood;
}

pub mod call_metrics {
    pub use meshstore_server::rpc::call_metrics::{Calls, Count, Counted};
}

pub mod etcd {
    pub use meshstore_server::rpc::etcd::{Edge, Kept};
}

pub mod http {
    pub use meshstore_server::rpc::http::{Http, Shown};
}

pub mod insight {
    pub use meshstore_server::rpc::insight::Kept;
}

pub mod load_limits {
    pub use meshstore_server::rpc::load_limits::{Bound, Bounded, Pressure};
}

pub mod query_stats {
    pub use meshstore_server::rpc::query_stats::Remembered;
}

pub mod reflection {
    pub use meshstore_server::rpc::reflection::{first_service, service};
}

pub mod transaction {
    pub use meshstore_server::rpc::transaction::{Belongs, Heard};
}
