//! Administration of a cluster: membership and backups, role-based access control, and the audit trail.

pub(crate) mod audit;
pub(crate) mod cluster;
pub(crate) mod policy;
