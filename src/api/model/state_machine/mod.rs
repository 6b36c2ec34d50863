//! The data of the replicated core: keys and records, the transactions and proposals that change them, and their outcomes.

pub mod features;
pub mod key;
pub mod keyspace;
pub mod outcome;
pub mod position;
pub mod proposal;
pub mod record;
pub mod transaction;
pub mod zero_copy;
