//! Transactions: sent in one call, collected by the client (open), or kept by the leader until the commit (interactive).

pub mod failed_writes;
pub mod group_logs;
pub mod interactive;
pub mod interactive_documents;
pub mod interactive_edge_cases;
pub mod interactive_topology;
pub mod one_call;
pub mod open;
