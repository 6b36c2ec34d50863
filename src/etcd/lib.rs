//! etcd's v3 API as a layer: its messages ([`wire`]), its [`errors`], and what its calls mean for the data.
//!
//! etcd's key-value pairs are stored in the namespace [`NAMESPACE`], and its leases are ordinary meshstore leases. A record has
//! what an etcd key has: the revisions of its creation and of its last write, a version, and a lease. So nothing is stored twice,
//! and the state machine needs no code for etcd.
//!
//! Revisions are those of the whole store: they grow as etcd's do, but with gaps.
//!
//! A transaction is evaluated on a view ([`txn`], [`range`]), and proposed as plain writes that are guarded by all that it read
//! ([`keys`]). Earlier revisions and [`watch`]es come from the namespace's [`history`].
//!
//! Like the other layers this one is pure. The server exposes it through its etcd edge (`edges::etcd`).

pub mod auth;
pub mod chunks;
pub mod counts;
pub mod dns;
pub mod errors;
pub mod history;
pub mod import;
pub mod keys;
pub mod range;
pub mod txn;
pub mod watch;
pub mod wire;

/// The namespace that holds etcd's keys.
pub const NAMESPACE: &str = meshstore_api::model::policy::ETCD_NAMESPACE;

/// The revision of an empty store. It is not 0, which etcd's clients read as "no revision".
/// Our revision 1 has no keys either: it records the feature level.
pub const FIRST_REVISION: u64 = 1;

/// The version of etcd that a node claims to be. Clients use it to decide which calls to make.
pub const VERSION: &str = "3.5.13";
/// That version in the form that etcd reports as its cluster version and storage version.
pub const CLUSTER_VERSION: &str = "3.5.0";
