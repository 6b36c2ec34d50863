//! The released paths of `meshstore_server`. They are internal, so this list does not grow.

pub use meshstore_server::{Hooks, WhenReady, keep_house, run, run_in, run_with_hooks, serve, start_leader_jobs};

pub use crate::{backup, operations, rpc};

pub mod door {
    pub use meshstore_server::compat::layers::principal_of;

    pub mod authenticate {
        pub use meshstore_server::middleware::authenticate::Authenticate;
    }

    pub mod authorise {
        pub use meshstore_server::middleware::authorise::Authorise;
    }

    pub mod call {
        pub use meshstore_server::compat::layers::deadline;
    }

    pub mod call_metrics {
        pub use meshstore_server::compat::layers::{MetricsLayer, MetricsService};
        pub use meshstore_server::middleware::call_metrics::CallMetrics;
    }

    pub mod forward {
        pub use meshstore_server::compat::layers::{Forward, ForwardLayer, ForwardService};
        pub use meshstore_server::middleware::forward::{
            AcceptForwarded, AcceptService, Forwarded, LeaderView, Leadership,
        };
    }

    pub mod gate {
        pub use meshstore_server::compat::layers::{Gate, Gated};
    }

    pub mod load_limits {
        pub use meshstore_server::compat::layers::{LimitLayer, LimitService};
        pub use meshstore_server::middleware::load_limits::LoadLimits;
    }

    pub mod trace {
        pub use meshstore_server::compat::layers::{Trace, Traced};
    }

    pub mod transaction {
        pub use meshstore_server::compat::layers::{ReportRefusals, TransactionLayer};
    }
}

pub mod edges {
    pub mod etcd {
        pub use meshstore_server::edges::etcd::{Edge, EdgeService};
    }

    pub mod grpc {
        pub use meshstore_server::edges::grpc::forwarded_routes;

        pub mod health {
            pub use meshstore_server::edges::grpc::health::service;
        }

        pub mod reflection {
            pub use meshstore_server::edges::grpc::reflection::{service, v1alpha_service};
        }
    }

    pub mod http {
        pub use meshstore_server::edges::http::{Http, MetricSources};
    }

    pub mod listener {
        pub mod authority_header {
            pub use meshstore_server::edges::listener::authority_header::accept_address_lists;
        }
    }

    pub mod multiplex {
        pub use meshstore_server::compat::multiplex::{Handlers, multiplexed};
        pub use meshstore_server::edges::multiplex::{Exchange, Multiplex};

        pub mod direct {
            pub use meshstore_server::compat::layers::Direct;
        }
    }

    pub mod web {
        pub use meshstore_server::edges::web::{Origins, Translated, Web};
    }
}

pub mod execution {
    pub use meshstore_server::execution::{Caller, Core, Decision, Done, change, check_fence, result_lost};

    pub mod audit {
        pub use meshstore_server::execution::audit::{CallResult, PendingEntry, Trail};
    }

    pub mod fair_queue {
        pub use meshstore_server::execution::fair_queue::{FairQueue, Turn};
    }

    pub mod permissions {
        pub use meshstore_server::execution::permissions::{Authority, Permit, Turn, explain, proposal_permit};
    }

    pub mod searches {
        pub use meshstore_server::execution::searches::{CancelOnDrop, Purpose, SHORT, Search, Searches};
    }

    pub mod transactions {
        pub use meshstore_server::execution::transactions::{
            Options, Target, TransactionCall as Inside, TransactionHost as Home, Transactions,
        };
    }
}

pub mod protocol {
    pub mod methods {
        pub use meshstore_server::protocol::methods::{Method, access, method, of_clients};
    }
}

pub mod services {
    pub use meshstore_server::compat::handlers;
    pub use meshstore_server::services::ServiceState;

    pub mod cluster {
        pub use meshstore_server::services::cluster::{members_message, status_message};
    }

    pub mod documents {
        pub mod in_process {
            pub use meshstore_server::services::documents::in_process::InProcess;
        }

        pub mod operations {
            pub use meshstore_server::services::documents::operations::{
                apply_manifest, count_all, declare, delete, find_and_update, insert, may_read, replace, update,
                with_sizes,
            };
        }

        pub mod query_stats {
            pub use meshstore_server::services::documents::query_stats::QueryStats;
        }
    }

    pub mod etcd {
        pub use meshstore_server::services::etcd::EtcdState;
    }

    pub mod handlers {
        pub use meshstore_server::compat::handler_traits::{
            Audit, Broker, Cluster, ConsensusLog, Erasure, History, Insight, Lease, Lock, Mailbox, Mesh, Migrations,
            Policy, Presence, Registry, Session, Storage, Topology, Watch,
        };
        pub use meshstore_server::services::handlers::Handlers;
    }

    pub mod insight {
        pub use meshstore_server::services::insight::InsightState;

        pub mod size_samples {
            pub use meshstore_server::services::insight::size_samples::run;
        }
    }

    pub mod kv {
        pub use meshstore_server::services::kv::Handler;

        pub mod operations {
            pub use meshstore_server::services::kv::operations::{
                Freshness, clear, count, create_index, create_namespace, delete, delete_namespace, drop_index,
                modify_namespace, restore, set, set_attributes, show_namespace, status, swap_namespaces, with_sizes,
            };
        }
    }

    pub mod lease {
        pub mod operations {
            pub use meshstore_server::services::lease::operations::{grant, keep_alive};
        }
    }

    pub mod lock {
        pub mod operations {
            pub use meshstore_server::services::lock::operations::{acquire, observe};
        }
    }

    pub mod migrations {
        pub mod operations {
            pub use meshstore_server::services::migrations::operations::{Begin, begin, with_sizes};
        }
    }

    pub mod registry {
        pub mod operations {
            pub use meshstore_server::services::registry::operations::{answer, execute};
        }
    }

    pub mod watch {
        pub mod operations {
            pub use meshstore_server::services::watch::operations::Watch;
        }
    }
}
