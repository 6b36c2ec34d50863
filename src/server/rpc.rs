//! Released paths of items that are in [`crate::edges`], [`crate::door`], [`crate::services`] and [`crate::protocol`].

#[doc(hidden)] // Released name.
pub use crate::door::forward;
#[doc(hidden)] // Released name.
pub use crate::door::{call::deadline, principal_of, trace};
#[doc(hidden)] // Released name.
pub use crate::edges::{
    grpc::{forwarded_routes, health},
    multiplex::{self, direct, multiplexed},
    web,
};
#[doc(hidden)] // Released name.
pub use crate::protocol::methods;
#[doc(hidden)] // Released name.
pub use crate::services::{
    ServiceState as Kept,
    cluster::{members_message, status_message},
    handlers,
};

pub mod auth {
    #[doc(hidden)] // Released name.
    pub use crate::door::{
        authenticate::Authenticate,
        authorise::Authorise,
        gate::{Gate, Gated},
    };
}

pub mod authority_header {
    #[doc(hidden)] // Released name.
    pub use crate::edges::listener::authority_header::accept_address_lists as understood;
}

pub mod call_metrics {
    #[doc(hidden)] // Released name.
    pub use crate::door::call_metrics::{CallMetrics as Calls, MetricsLayer as Count, MetricsService as Counted};
}

pub mod etcd {
    #[doc(hidden)] // Released name.
    pub use crate::edges::etcd::Edge;
    #[doc(hidden)] // Released name.
    pub use crate::services::etcd::EtcdState as Kept;
}

pub mod http {
    #[doc(hidden)] // Released name.
    pub use crate::edges::http::{Http, MetricSources as Shown};
}

pub mod insight {
    #[doc(hidden)] // Released name.
    pub use crate::services::insight::InsightState as Kept;
}

pub mod load_limits {
    #[doc(hidden)] // Released name.
    pub use crate::door::load_limits::{LimitLayer as Bound, LimitService as Bounded, LoadLimits as Pressure};
}

pub mod query_stats {
    #[doc(hidden)] // Released name.
    pub use crate::services::documents::query_stats::QueryStats as Remembered;
}

pub mod reflection {
    #[doc(hidden)] // Released name.
    pub use crate::edges::grpc::reflection::{service, v1alpha_service as first_service};
}

pub mod transaction {
    #[doc(hidden)] // Released name.
    pub use crate::door::transaction::{ReportRefusals as Heard, TransactionLayer as Belongs};
}
