//! The data broker: collections of documents, with their schemas, migrations, watches and audit trail.

pub mod aggregation;
pub mod audit;
pub mod bulk;
pub mod documents;
pub mod insight;
pub mod manifests;
pub mod migrations;
pub mod schemas;
pub mod swaps;
pub mod watch;
pub mod wire;
