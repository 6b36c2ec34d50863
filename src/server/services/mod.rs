//! The services: a module for each gRPC service, and the table of all their [`handlers`](mod@handlers).
//!
//! A handler converts its request, calls one function, and converts the result. For a plain read or write that function is a method of
//! [`Call`](crate::middleware::call::Call). Longer logic is in a file next to the handlers; an `operations.rs` knows no gRPC.

mod audit;
pub mod cluster;
mod coalesced;
mod consensus_log;
pub mod documents;
pub(crate) mod erasure;
pub mod etcd;
pub mod handlers;
mod history;
pub mod insight;
pub mod kv;
pub mod lease;
pub mod lock;
pub(crate) mod mailbox;
mod mesh;
pub mod migrations;
mod policy;
pub(crate) mod presence;
pub mod registry;
mod session;
mod slow_hashes;
#[cfg(test)]
mod testing;
#[cfg(test)]
mod tests;
mod topology;
mod transactions;
pub mod watch;

use std::sync::Arc;

use meshstore_node::Node;

use self::handlers::Handlers;
pub use self::mailbox::owner::Owners as MailboxOwners;
pub(crate) use self::presence::ObservedConsumers;
use crate::{
    backup::Backups,
    execution::{audit::Trail, searches::Searches, transactions::Transactions},
    middleware::{audit::Auditor, authorise::Authorise, batched::Batched},
};

/// State that the services share, whichever listener a call arrives on. Cheap to clone.
#[derive(Clone)]
pub struct ServiceState {
    /// The open transactions.
    pub transactions: Transactions,
    /// The owners of the mailboxes that are being consumed.
    pub mailbox_owners: MailboxOwners,
    /// Records calls for the audit trail.
    pub trail: Trail,
    /// Statistics of queries, and the archives.
    pub insight: insight::InsightState,
    /// The results of scheduled backups.
    pub backups: Backups,
    /// Schedules searches.
    pub searches: Searches,
    /// The URL of the console of this node, if it serves one.
    pub console_url: Option<String>,
    /// State shared by the handlers of etcd's API.
    pub etcd: etcd::EtcdState,
}

/// Creates the handlers of all calls. `authorise` checks the calls within a batch.
pub fn handlers(node: &Arc<Node>, state: ServiceState, authorise: Authorise) -> Handlers {
    let ServiceState { transactions, mailbox_owners, trail, insight, backups, searches, console_url, etcd } = state;
    let node = || Arc::clone(node);
    let searches = || searches.clone();
    let auditor = Auditor::new(node(), trail);
    let broker = documents::Broker::new(node(), searches(), insight.queries.clone());
    let mut handlers = Handlers::default();
    handlers.mesh(&Arc::new(mesh::Mesh::new(node(), mailbox_owners.meshes())));
    handlers.mailbox(&Arc::new(mailbox::Mailbox::new(node(), searches(), mailbox_owners)));
    let storage = kv::Storage::new(node(), transactions.clone(), searches());
    let audits_etcd = etcd.is_audited;
    match audits_etcd {
        true => handlers.storage(&auditor.audited(storage)),
        false => handlers.storage(&Arc::new(storage)),
    }
    handlers.topology(&auditor.audited(topology::Topology::new(node())));
    handlers.presence(&Arc::new(presence::Presence::new(node(), searches())));
    handlers.broker(&auditor.audited(broker));
    handlers.registry(&auditor.audited(registry::Registry::new(node(), searches())));
    handlers.migrations(&auditor.audited(migrations::Migrations::new(node(), searches())));
    let archives = insight.archives.clone();
    handlers.erasure(&Arc::new(erasure::Erasure {
        node: node(),
        auditor: auditor.clone(),
        transactions: transactions.clone(),
        archives,
    }));
    handlers.insight(&auditor.audited(insight::Insight::new(node(), searches(), insight)));
    handlers.policy(&auditor.audited(policy::Policy::new(node())));
    handlers.audit(&Arc::new(audit::Audit::new(node(), searches())));
    handlers.lease(&Arc::new(lease::Lease::new(node())));
    handlers.lock(&Arc::new(lock::Lock::new(node())));
    etcd::register(&mut handlers, node(), auditor.clone(), etcd);
    handlers.history(&Arc::new(history::History { node: node(), auditor: auditor.clone(), audits_etcd }));
    handlers.watch(&Arc::new(watch::Watch { node: node(), auditor, audits_etcd }));
    handlers.consensus_log(&Arc::new(consensus_log::ConsensusLog::new(node())));
    handlers.session(&Arc::new(session::Session::new(node())));
    handlers.cluster(&Arc::new(cluster::Cluster::new(node(), backups, console_url)));
    let calls = Batched { authorise, transactions, handlers: handlers.clone() };
    handlers.transactions(&Arc::new(transactions::Batches { node: node(), calls }));
    handlers
}
