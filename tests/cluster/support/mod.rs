//! What the tests share: clusters, writers that record each outcome, the final check of the nodes' data, and an object store.

pub mod bucket;
pub mod fixture;
pub mod load;
pub mod verify;
