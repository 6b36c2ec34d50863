//! Tables, namespaces, logs and the topology, and the queries and watches on them.

pub mod consensus_log;
pub mod json;
pub mod kv;
pub mod presence;
pub mod query;
pub mod tables;
pub mod topology;
pub mod watch;
