//! The storage contract: values in namespaces, and the queries, filters and key patterns that select them.

pub mod filter;
pub mod glob;
pub mod kv;
pub mod query;
