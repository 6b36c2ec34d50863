//! Released paths of items that are in [`crate::edges`], [`crate::middleware`], [`crate::services`] and [`crate::protocol`].

#[doc(hidden)] // Released name.
pub use crate::compat::{
    layers::{deadline, principal_of},
    multiplex::multiplexed,
};
#[doc(hidden)] // Released name.
pub use crate::edges::{
    grpc::{forwarded_routes, health},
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
    pub use crate::{
        compat::layers::{Gate, Gated},
        middleware::{authenticate::Authenticate, authorise::Authorise},
    };
}

pub mod authority_header {
    #[doc(hidden)] // Released name.
    pub use crate::edges::listener::authority_header::accept_address_lists as understood;
}

pub mod call_metrics {
    #[doc(hidden)] // Released name.
    pub use crate::{
        compat::layers::{MetricsLayer as Count, MetricsService as Counted},
        middleware::call_metrics::CallMetrics as Calls,
    };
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
    pub use crate::{
        compat::layers::{LimitLayer as Bound, LimitService as Bounded},
        middleware::load_limits::LoadLimits as Pressure,
    };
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
    pub use crate::compat::layers::{ReportRefusals as Heard, TransactionLayer as Belongs};
}
